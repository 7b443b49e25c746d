//! Secrets. HMAC needs their plain text, so they are stored encrypted instead of hashed.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use protocol::mac::Mac;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use ring::rand::{SecureRandom as _, SystemRandom};

/// A secret key; it is neither printed nor serialized.
#[derive(Clone)]
pub struct Secret {
    text: String,
    /// What every code by this key begins with.
    mac: Mac,
}

impl Secret {
    pub fn new(text: impl Into<String>) -> Self {
        let text = text.into();
        Self { mac: Mac::new(text.as_bytes()), text }
    }

    /// A code by this key, of nothing yet.
    pub(crate) fn mac(&self) -> Mac {
        self.mac.clone()
    }

    /// One that nobody can guess: 32 letters and digits.
    pub fn random() -> Option<Self> {
        const LETTERS: &[u8; 64] =
            b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789Qz";
        let mut bytes = [0; 32];
        SystemRandom::new().fill(&mut bytes).ok()?;
        let letter = |byte: &u8| char::from(LETTERS[usize::from(byte & 63)]);
        Some(Self::new(bytes.iter().map(letter).collect::<String>()))
    }

    /// Takes as long for a wrong one as for a right one.
    pub fn is_same(&self, other: &Self) -> bool {
        let key = |secret: &Self| hmac::Key::new(hmac::HMAC_SHA256, secret.text.as_bytes());
        let code = hmac::sign(&key(self), b"the same");
        hmac::verify(&key(other), b"the same", code.as_ref()).is_ok()
    }

    /// The text, for whoever has to write it down or sign with it.
    pub fn reveal(&self) -> &str {
        &self.text
    }
}

impl PartialEq for Secret {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Secret {}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret(…)")
    }
}

/// Seals secrets with a key that lies in a file of its own.
pub struct Seal(LessSafeKey);

/// A sealed secret cannot be opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "a stored secret cannot be decrypted with this key; check whether the key file belongs to another store"
)]
pub struct SealError;

impl Seal {
    pub const KEY_BYTES: usize = 32;

    pub fn new(key: &[u8; Self::KEY_BYTES]) -> Self {
        let key = UnboundKey::new(&CHACHA20_POLY1305, key).expect("the key has the right length");
        Self(LessSafeKey::new(key))
    }

    /// A new key.
    pub fn random_key() -> Option<[u8; Self::KEY_BYTES]> {
        let mut key = [0; Self::KEY_BYTES];
        SystemRandom::new().fill(&mut key).ok()?;
        Some(key)
    }

    /// The secret of `user` as text that only this seal opens.
    pub fn close(&self, user: &str, secret: &Secret) -> Result<String, SealError> {
        let mut nonce = [0; NONCE_LEN];
        SystemRandom::new().fill(&mut nonce).map_err(|_| SealError)?;
        let mut bytes = secret.text.as_bytes().to_vec();
        let about = Aad::from(user.as_bytes());
        let sealed =
            self.0.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), about, &mut bytes);
        sealed.map_err(|_| SealError)?;
        Ok(STANDARD.encode([&nonce[..], &bytes].concat()))
    }

    pub fn open(&self, user: &str, sealed: &str) -> Result<Secret, SealError> {
        let bytes = STANDARD.decode(sealed).map_err(|_| SealError)?;
        let (nonce, rest) = bytes.split_first_chunk::<NONCE_LEN>().ok_or(SealError)?;
        let mut rest = rest.to_vec();
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let about = Aad::from(user.as_bytes());
        let text = self.0.open_in_place(nonce, about, &mut rest).map_err(|_| SealError)?;
        String::from_utf8(text.to_vec()).map(Secret::new).map_err(|_| SealError)
    }
}

impl std::fmt::Debug for Seal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Seal(…)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_is_that_of_every_other_program() {
        for length in [0, 1, 63, 64, 65, 200] {
            let key = "k".repeat(length);
            let text = "what is asked".repeat(length);
            let mut mac = Secret::new(&*key).mac();
            text.as_bytes().chunks(7).for_each(|part| mac.add(part));
            let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, key.as_bytes());
            assert_eq!(mac.code(), hmac::sign(&key, text.as_bytes()).as_ref(), "{length}");
        }
    }

    #[test]
    fn a_sealed_secret_opens_for_its_user_and_key_only() {
        let seal = Seal::new(&[7; 32]);
        let secret = Secret::random().unwrap();
        let sealed = seal.close("ann", &secret).unwrap();
        assert!(
            !sealed.contains(secret.reveal()) && !format!("{secret:?}").contains(secret.reveal())
        );
        assert!(secret.is_same(&secret.clone()) && !secret.is_same(&Secret::new("")));
        assert_eq!(seal.open("ann", &sealed), Ok(secret));
        assert_eq!(seal.open("bob", &sealed), Err(SealError));
        assert_eq!(Seal::new(&[8; 32]).open("ann", &sealed), Err(SealError));
        assert_eq!(seal.open("ann", "AAAA"), Err(SealError));
    }
}
