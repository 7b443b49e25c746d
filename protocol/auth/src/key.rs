//! The keys that seal stored secrets, and the fingerprints by which operators tell them apart.
//!
//! A sealed secret has the form `sealed~ID~DATA`. It names its key, and it can stand anywhere in a URL or a header.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ring::hmac;
use serde::{Deserialize, Serialize};

use crate::secret::{Seal, SealError, Secret};

/// The maximum number of keys in a key file.
const KEYS_MAX: usize = 16;
const PREFIX: &str = "sealed~";
const OF_FILE: &str = "file-";
const OF_CLUSTER: &str = "cluster-";
const FINGERPRINT_BYTES: usize = 8;
const FOR_KEY: &str = "the key of the users";

/// The origin and the fingerprint of a key, such as `file-9f86d081884c7d65`. It does not reveal the key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct KeyId(String);

/// A key from a file, or one that is derived from the cluster credentials.
#[derive(Debug)]
pub struct Key {
    pub id: KeyId,
    seal: Seal,
}

/// The text of a key file is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidKeyFile {
    #[error("line {0} must be a key of 32 bytes in Base64")]
    Line(usize),
    #[error("the file must contain 1 to {KEYS_MAX} keys")]
    Count,
}

impl KeyId {
    /// The key that a sealed secret names. Returns `None` for any other text.
    pub fn of_sealed(text: &str) -> Option<Self> {
        split(text).map(|(id, _)| Self(id.to_owned()))
    }

    /// An id that another process has reported.
    pub fn reported(text: String) -> Self {
        Self(text)
    }

    /// The keys of all sealed secrets in a text.
    pub fn all_in(text: &str) -> Vec<Self> {
        text.match_indices(PREFIX).filter_map(|(at, _)| Self::of_sealed(&text[at..])).collect()
    }

    /// Whether the key is derived from the cluster credentials.
    pub fn is_of_cluster(&self) -> bool {
        self.0.starts_with(OF_CLUSTER)
    }
}

impl fmt::Display for KeyId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.0)
    }
}

impl Key {
    pub fn of_file(bytes: &[u8; Seal::KEY_BYTES]) -> Self {
        Self::new(OF_FILE, bytes)
    }

    /// The key of a cluster with this secret key in its credentials.
    pub fn of_cluster(secret: &Secret) -> Self {
        Self::new(OF_CLUSTER, &derive(secret.reveal().as_bytes(), "stored secrets of a cluster"))
    }

    fn new(origin: &str, bytes: &[u8; Seal::KEY_BYTES]) -> Self {
        let fingerprint = const_hex::encode(&derive(bytes, "fingerprint")[..FINGERPRINT_BYTES]);
        Self { id: KeyId(format!("{origin}{fingerprint}")), seal: Seal::new(bytes) }
    }

    /// Parses a key file, which has one key in Base64 on each line.
    pub fn read_lines(text: &str) -> Result<Vec<Self>, InvalidKeyFile> {
        let lines = text.lines().map(str::trim).enumerate().filter(|(_, line)| !line.is_empty());
        let key = |(at, line): (usize, &str)| {
            let bytes: Option<[u8; Seal::KEY_BYTES]> =
                STANDARD.decode(line).ok().and_then(|bytes| bytes.try_into().ok());
            bytes.as_ref().map(Self::of_file).ok_or(InvalidKeyFile::Line(at + 1))
        };

        let keys = lines.map(key).collect::<Result<Vec<_>, _>>()?;
        if (1..=KEYS_MAX).contains(&keys.len()) { Ok(keys) } else { Err(InvalidKeyFile::Count) }
    }

    /// Seals a text. It opens only for the same `purpose`, so a copy is useless in another place.
    pub fn seal(&self, purpose: &str, text: &str) -> Result<String, SealError> {
        let bytes = STANDARD.decode(self.seal_unnamed(purpose, text)?).map_err(|_| SealError)?;
        Ok(format!("{PREFIX}{}~{}", self.id, URL_SAFE_NO_PAD.encode(bytes)))
    }

    /// Like [`Self::seal`], in the form of cluster level 1, which does not name the key.
    pub fn seal_unnamed(&self, purpose: &str, text: &str) -> Result<String, SealError> {
        self.seal.close(purpose, &Secret::new(text))
    }

    /// Seals the key of a broker's users for a backup.
    pub fn seal_key(&self, key: &[u8; Seal::KEY_BYTES]) -> Result<String, SealError> {
        self.seal(FOR_KEY, &STANDARD.encode(key))
    }

    /// The reverse of [`Self::seal_key`].
    pub fn open_key(&self, sealed: &str) -> Result<[u8; Seal::KEY_BYTES], SealError> {
        let bytes = STANDARD.decode(self.open(FOR_KEY, sealed)?.reveal()).map_err(|_| SealError)?;
        bytes.try_into().map_err(|_| SealError)
    }

    /// Opens a secret of either form.
    pub fn open(&self, purpose: &str, sealed: &str) -> Result<Secret, SealError> {
        let Some((id, data)) = split(sealed) else { return self.seal.open(purpose, sealed) };
        if id != self.id.0 {
            return Err(SealError);
        }

        let bytes = URL_SAFE_NO_PAD.decode(data).map_err(|_| SealError)?;
        self.seal.open(purpose, &STANDARD.encode(bytes))
    }
}

/// The id and the data of a sealed secret.
fn split(text: &str) -> Option<(&str, &str)> {
    let (id, data) = text.strip_prefix(PREFIX)?.split_once('~')?;
    let digits = id.strip_prefix(OF_FILE).or_else(|| id.strip_prefix(OF_CLUSTER))?;
    let is_id =
        digits.len() == 2 * FINGERPRINT_BYTES && digits.bytes().all(|it| it.is_ascii_hexdigit());
    is_id.then_some((id, data))
}

pub(crate) fn derive(key: &[u8], purpose: &str) -> [u8; Seal::KEY_BYTES] {
    let code = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), purpose.as_bytes());
    *code.as_ref().first_chunk().expect("SHA-256 gives as many bytes as a seal needs")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sealed_secret_names_its_key_and_opens_only_for_its_purpose() {
        let key = Key::of_file(&[1; 32]);
        let other = Key::of_cluster(&Secret::new("secret"));
        let sealed = key.seal("here", "hunter2").unwrap();

        assert!(sealed.bytes().all(|it| it.is_ascii_alphanumeric() || b"~-_".contains(&it)));
        assert_eq!(key.open("here", &sealed), Ok(Secret::new("hunter2")));
        assert_eq!(key.open("there", &sealed), Err(SealError));
        assert_eq!(other.open("here", &sealed), Err(SealError));

        let url = format!("http://a:{sealed}@host/sealed~x~y");
        assert_eq!(KeyId::all_in(&url), std::slice::from_ref(&key.id));
        assert!(other.id.is_of_cluster() && !key.id.is_of_cluster());

        let unnamed = key.seal_unnamed("here", "hunter2").unwrap();
        assert_eq!(KeyId::of_sealed(&unnamed), None);
        assert_eq!(key.open("here", &unnamed), Ok(Secret::new("hunter2")));
    }

    /// Stored secrets and backups have these ids.
    #[test]
    fn the_id_of_a_key_never_changes() {
        assert_eq!(Key::of_file(&[1; 32]).id.to_string(), "file-d0b2f868470e3a31");
        assert_eq!(
            Key::of_cluster(&Secret::new("secret")).id.to_string(),
            "cluster-538335084a21a79e"
        );
    }

    #[test]
    fn a_key_file_has_one_key_on_each_line() {
        let line = STANDARD.encode([1; 32]);
        let count = |text: &str| Key::read_lines(text).map(|keys| keys.len());

        assert_eq!(count(&format!("{line}\n\n{line}\n")), Ok(2));
        assert_eq!(count(""), Err(InvalidKeyFile::Count));
        assert_eq!(count(&format!("{line}\nAAAA")), Err(InvalidKeyFile::Line(2)));
    }
}
