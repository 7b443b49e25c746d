//! The keys of a proxy, with which it seals the secrets of a record before it is stored, and opens them when it is read.
//! Brokers never get the key of a file.

use std::io;
use std::path::{Path, PathBuf};

use auth::{Credentials, InvalidKeyFile, Key, KeyId, Seal};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use json::Exact;
use machine::atomic_file::write_secret;
use protocol::level::{Feature, Level};
use protocol::text::NotText;

use crate::secret_fields::{self, Stored};

/// The first key seals, and every key opens.
#[derive(Debug, Default)]
pub struct Vault {
    keys: Vec<Key>,
    /// The file of the first key; empty if that is derived from the cluster credentials.
    file: String,
    /// Whether that file is `eventKeyFile`, the only key that a cluster of level 1 uses.
    is_configured: bool,
}

/// The state in which a proxy found the secrets of a record.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct SecretState {
    pub(crate) is_plain: bool,
    pub(crate) is_unreadable: bool,
    pub(crate) has_old_key: bool,
    /// A secret does not name its key.
    pub(crate) is_unnamed: bool,
}

/// The reason why a key file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum KeyFileError {
    /// The failure concerns the file of this setting.
    #[error("`eventKeyFile`")]
    Configured(#[source] Box<Self>),
    #[error(
        "cannot read {path}; create it once with `openssl rand -base64 32 > {path}` and copy it to every proxy"
    )]
    Unreadable { path: PathBuf, source: io::Error },
    #[error("{path}")]
    NotText { path: PathBuf, source: NotText },
    #[error("{path}")]
    Invalid { path: PathBuf, source: InvalidKeyFile },
    #[error("cannot write {path}")]
    Unwritable { path: PathBuf, source: io::Error },
    #[error("cannot generate a random key")]
    NoRandomness,
}

/// The reason why a record cannot be stored.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SealingError {
    #[error(
        "the definition contains a secret, but the proxy has no key to seal it; create a key with `openssl rand \
         -base64 32 > events.key` and set `eventKeyFile` on every proxy, or give them \
         `innerClientAuthenticationCredentials`"
    )]
    NoKey,
    #[error(
        "a secret is sealed with a key that this proxy does not have; give the proxies of both clusters the same \
         `eventKeyFile`, or provide the secret itself"
    )]
    ForeignKey,
    #[error("the operating system's random number generator failed")]
    NoRandomness,
}

impl From<SealingError> for api::Error {
    fn from(error: SealingError) -> Self {
        match error {
            SealingError::NoKey | SealingError::ForeignKey => Self::conflict(error.to_string()),
            SealingError::NoRandomness => Self::internal(error.to_string()),
        }
    }
}

impl Vault {
    /// Takes the keys of `file`, which is the setting `eventKeyFile`, and then those of the cluster credentials.
    pub fn new(file: Option<&Path>, cluster: Option<&Credentials>) -> Result<Self, KeyFileError> {
        let mut vault = Self::default();
        if let Some(path) = file {
            vault.add_file(path).map_err(|error| KeyFileError::Configured(Box::new(error)))?;
            vault.is_configured = true;
        }

        let secrets =
            cluster.filter(|it| it.is_lasting()).into_iter().flat_map(Credentials::secrets);
        vault.keys.extend(secrets.map(Key::of_cluster));
        Ok(vault)
    }

    /// Adds the key of a proxy that shares its process with its only broker. It is created if there is no other key.
    pub fn with_own_key(mut self, path: &Path) -> Result<Self, KeyFileError> {
        if self.keys.is_empty() {
            make_key(path)?;
        }
        if path.exists() {
            self.add_file(path)?;
        }
        Ok(self)
    }

    fn add_file(&mut self, path: &Path) -> Result<(), KeyFileError> {
        let unreadable = |source| KeyFileError::Unreadable { path: path.to_owned(), source };
        let bytes = std::fs::read(path).map_err(unreadable)?;
        let text = protocol::text::decode(&bytes)
            .map_err(|source| KeyFileError::NotText { path: path.to_owned(), source })?;
        let keys = Key::read_lines(&text)
            .map_err(|source| KeyFileError::Invalid { path: path.to_owned(), source })?;

        if self.keys.is_empty() {
            self.file = std::path::absolute(path).map_err(unreadable)?.display().to_string();
        }
        self.keys.extend(keys);
        Ok(())
    }

    /// The key that seals, and its file.
    pub(crate) fn current(&self) -> Option<(&KeyId, &str)> {
        self.keys.first().map(|key| (&key.id, self.file.as_str()))
    }

    /// The value of a record with its secrets in plain text. A secret that no key opens stays sealed.
    pub(crate) fn open(&self, key: &str, value: Exact) -> (Exact, SecretState) {
        let mut state = SecretState::default();
        let opened = secret_fields::change(key, value, &mut |purpose, stored| {
            let Stored::Sealed(sealed) = stored else {
                state.is_plain = true;
                return None;
            };
            let Some((at, text)) = self.open_one(purpose, sealed) else {
                state.is_unreadable = true;
                return None;
            };
            state.has_old_key |= at > 0;
            state.is_unnamed |= KeyId::of_sealed(sealed).is_none();
            Some(Stored::Plain(text))
        });
        (opened, state)
    }

    /// The value to store in place of `before`, in a cluster of this level. An unchanged secret keeps its sealed text,
    /// so that a mirror sees no change.
    pub(crate) fn seal(
        &self,
        key: &str,
        value: Exact,
        before: Option<Exact>,
        level: Level,
    ) -> Result<Exact, SealingError> {
        let before = before.map(|before| secret_fields::all(key, before)).unwrap_or_default();
        let is_whole = secret_fields::is_sealed_whole(key);
        let mut failure = None;
        let sealed = secret_fields::change(key, value, &mut |purpose, given| {
            let known = before.iter().filter(|(known, _)| known == purpose);
            let known = Vec::from_iter(known.map(|(_, stored)| stored));
            match self.seal_one(purpose, given, &known, is_whole, level) {
                Ok(stored) => Some(stored).filter(|stored| stored != given),
                Err(error) => {
                    failure = Some(error);
                    None
                }
            }
        });
        failure.map_or(Ok(sealed), Err)
    }

    fn seal_one(
        &self,
        purpose: &str,
        given: &Stored,
        known: &[&Stored],
        is_whole: bool,
        level: Level,
    ) -> Result<Stored, SealingError> {
        let text = match given {
            Stored::Plain(text) => text.clone(),
            Stored::Sealed(sealed) => match self.open_one(purpose, sealed) {
                Some((_, text)) => text,
                None if known.contains(&given) => return Ok(given.clone()),
                None => return Err(SealingError::ForeignKey),
            },
        };
        let Some(key) = self.keys.first() else {
            return if known.contains(&given) {
                Ok(given.clone())
            } else {
                Err(SealingError::NoKey)
            };
        };

        let names_key = level.allows(Feature::SealedDefinitions);
        let is_reusable = |sealed: &str| {
            (!names_key || KeyId::of_sealed(sealed).as_ref() == Some(&key.id))
                && key.open(purpose, sealed).is_ok_and(|opened| opened.reveal() == text)
        };
        for stored in known {
            if let Stored::Sealed(sealed) = stored
                && is_reusable(sealed)
            {
                return Ok(Stored::Sealed(sealed.clone()));
            }
        }

        let sealed = if names_key {
            key.seal(purpose, &text)
        } else if is_whole && self.is_configured {
            key.seal_unnamed(purpose, &text)
        } else {
            return Ok(Stored::Plain(text));
        };
        sealed.map(Stored::Sealed).map_err(|_| SealingError::NoRandomness)
    }

    /// The position of the key that opens a secret, and the secret.
    fn open_one(&self, purpose: &str, sealed: &str) -> Option<(usize, String)> {
        let mut keys = self.keys.iter().enumerate();
        keys.find_map(|(at, key)| Some((at, key.open(purpose, sealed).ok()?.reveal().to_owned())))
    }
}

/// Creates a key file with a random key, unless the file already exists.
pub fn make_key(path: &Path) -> Result<(), KeyFileError> {
    if path.exists() {
        return Ok(());
    }
    let key = Seal::random_key().ok_or(KeyFileError::NoRandomness)?;
    write_secret(path, format!("{}\n", BASE64.encode(key)).as_bytes())
        .map_err(|source| KeyFileError::Unwritable { path: path.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn records() -> Vec<(&'static str, Exact)> {
        let config = json!({"url": "http://shop:hunter2@host/", "header.Authorization": "hunter2"});
        let targets = json!([{"name": "t", "type": "http", "config": config}]);
        let flow = json!({"name": "f", "targets": targets}).to_string();
        let source = json!({"Token": "hunter2", "PublicWebHookUrl": ["http://a/b?token=hunter2"]});
        let all = [
            (
                "connection/crm",
                json!({"name": "crm", "auth": {"type": "bearer", "token": "hunter2"}}),
            ),
            (
                "webhook/b/w",
                json!({"name": "w", "verify": {"type": "github", "secret": "hunter2"}}),
            ),
            ("destination/d", json!({"name": "d", "url": "https://host/?token=hunter2"})),
            ("rule/b/r", json!({"name": "r", "targets": targets})),
            ("flow/f", json!({"revision": 1, "definition": flow})),
            ("source/b/s", json!({"className": "HttpEvent", "config": source})),
        ];
        all.into_iter().map(|(key, value)| (key, Exact::from(value))).collect()
    }

    fn of_cluster(secrets: &str) -> Vault {
        let text = format!(r#"{{"accessKey":"cluster",{secrets}}}"#);
        Vault::new(None, Credentials::read(&text).as_ref()).unwrap()
    }

    #[test]
    fn every_kind_of_record_is_sealed_and_survives_a_rotation() {
        let old = of_cluster(r#""secretKey":"old""#);
        let both = of_cluster(r#""secretKey":"new","secondSecretKey":"old""#);
        let new = of_cluster(r#""secretKey":"new""#);
        for (key, plain) in records() {
            let seal = |vault: &Vault, value: &Exact, before: Option<&Exact>| {
                vault.seal(key, value.clone(), before.cloned(), Level::NEWEST)
            };
            let first = seal(&old, &plain, None).unwrap();
            assert!(!first.to_string().contains("hunter2"), "{first}");
            assert_eq!(old.open(key, first.clone()), (plain.clone(), SecretState::default()));
            assert_eq!(seal(&old, &plain, Some(&first)).as_ref(), Ok(&first), "{key}");
            assert!(old.open(&format!("{key}2"), first.clone()).1.is_unreadable, "{key}");

            assert!(new.open(key, first.clone()).1.is_unreadable, "{key}");
            assert_eq!(seal(&new, &first, None), Err(SealingError::ForeignKey));
            assert_eq!(seal(&new, &first, Some(&first)).as_ref(), Ok(&first), "{key}");

            assert!(both.open(key, first.clone()).1.has_old_key, "{key}");
            let second = seal(&both, &first, Some(&first)).unwrap();
            assert_eq!(new.open(key, second), (plain, SecretState::default()));
        }
    }

    #[test]
    fn a_proxy_without_a_key_refuses_only_new_secrets() {
        let of_one_run = Credentials::new(auth::OF_ONE_RUN, "secret");
        let vault = Vault::new(None, Some(&of_one_run)).unwrap();
        for (key, plain) in records() {
            let seal = |before| vault.seal(key, plain.clone(), before, Level::NEWEST);
            assert_eq!(seal(None), Err(SealingError::NoKey), "{key}");
            assert_eq!(seal(Some(plain.clone())).as_ref(), Ok(&plain), "{key}");
        }

        let public = Exact::from(json!({"name": "tls", "auth": {"type": "none"}}));
        assert_eq!(vault.seal("connection/tls", public.clone(), None, Level::NEWEST), Ok(public));
    }

    #[test]
    fn level_one_seals_only_connections_and_webhooks_with_the_key_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("new/events.key");
        let error = Vault::new(Some(&path), None).unwrap_err();
        assert!(
            matches!(error, KeyFileError::Configured(cause) if matches!(*cause, KeyFileError::Unreadable { .. }))
        );
        let own = Vault::default().with_own_key(&path).unwrap();
        let configured = Vault::new(Some(&path), None).unwrap();

        for (key, plain) in records() {
            let stored =
                |vault: &Vault| vault.seal(key, plain.clone(), None, Level::FIRST).unwrap();
            assert_eq!(stored(&own), plain);
            assert_eq!(stored(&of_cluster(r#""secretKey":"one""#)), plain);

            let (opened, state) = own.open(key, stored(&configured));
            let is_whole = secret_fields::is_sealed_whole(key);
            assert_eq!(opened, plain);
            assert_eq!((state.is_unnamed, state.is_plain), (is_whole, !is_whole), "{key}");
        }
    }
}
