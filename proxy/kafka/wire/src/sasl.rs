//! The SASL mechanisms, and the client's side of SCRAM (RFC 5802), without I/O.

use std::num::NonZeroU32;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::rand::{SecureRandom as _, SystemRandom};
use ring::{digest, hmac, pbkdf2};

use crate::error::{Error, Result};

/// Kafka accepts 4,096 to 16,384 iterations. Fewer would make the proof easier to attack.
const ITERATIONS: std::ops::RangeInclusive<u32> = 4096..=100_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mechanism {
    Plain,
    ScramSha256,
    ScramSha512,
}

impl Mechanism {
    pub(crate) const CHOICES: &[&str] = &["plain", "scram-sha-256", "scram-sha-512"];

    pub(crate) fn of(choice: Option<&str>) -> Self {
        let is_chosen = |it: &Self| choice.is_some_and(|name| name.eq_ignore_ascii_case(it.name()));
        [Self::ScramSha256, Self::ScramSha512].into_iter().find(is_chosen).unwrap_or(Self::Plain)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::ScramSha512 => "SCRAM-SHA-512",
        }
    }
}

pub(crate) struct Scram {
    hmac: hmac::Algorithm,
    derivation: pbkdf2::Algorithm,
    nonce: String,
    /// The first message without its header.
    first: String,
}

pub(crate) fn nonce() -> Result<String> {
    let mut bytes = [0; 24];
    SystemRandom::new().fill(&mut bytes).map_err(|_| Error::new("cannot get random numbers"))?;
    Ok(BASE64.encode(bytes))
}

impl Scram {
    /// Returns `None` if the mechanism is not SCRAM.
    pub(crate) fn new(mechanism: Mechanism, user: &str, nonce: &str) -> Option<Self> {
        let (hmac, derivation) = match mechanism {
            Mechanism::Plain => return None,
            Mechanism::ScramSha256 => (hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256),
            Mechanism::ScramSha512 => (hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
        };
        let first = format!("n={},r={nonce}", user.replace('=', "=3D").replace(',', "=2C"));
        Some(Self { hmac, derivation, nonce: nonce.to_owned(), first })
    }

    pub(crate) fn first_message(&self) -> String {
        format!("n,,{}", self.first)
    }

    /// Returns the final message, and the answer by which the server proves that it knows the password. Like Kafka, this
    /// does not normalize the password.
    pub(crate) fn answer(&self, password: &str, challenge: &str) -> Result<(String, String)> {
        let field = |name| challenge.split(',').find_map(|it| it.strip_prefix(name));
        let nonce = field("r=").filter(|nonce| nonce.starts_with(&self.nonce));
        let salt = field("s=").and_then(|salt| BASE64.decode(salt).ok());
        let iterations = field("i=").and_then(|it| it.parse().ok());
        let iterations = iterations.filter(|it| ITERATIONS.contains(it)).and_then(NonZeroU32::new);
        let (Some(nonce), Some(salt), Some(iterations)) = (nonce, salt, iterations) else {
            return Err(Error::new(format!(
                "the broker's SCRAM challenge is invalid, or does not ask for {} to {} iterations",
                ITERATIONS.start(),
                ITERATIONS.end()
            )));
        };
        let hash = self.hmac.digest_algorithm();
        let mut salted = vec![0; hash.output_len()];
        pbkdf2::derive(self.derivation, iterations, &salt, password.as_bytes(), &mut salted);
        let sign =
            |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(self.hmac, key), text.as_bytes());
        let last = format!("c=biws,r={nonce}");
        let transcript = format!("{},{challenge},{last}", self.first);
        let key = sign(&salted, "Client Key");
        let signature = sign(digest::digest(hash, key.as_ref()).as_ref(), &transcript);
        let proof: Vec<u8> =
            key.as_ref().iter().zip(signature.as_ref()).map(|(a, b)| a ^ b).collect();
        let expected = sign(sign(&salted, "Server Key").as_ref(), &transcript);
        Ok((format!("{last},p={}", BASE64.encode(proof)), format!("v={}", BASE64.encode(expected))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scram_agrees_with_the_example_of_rfc_7677() {
        let scram = Scram::new(Mechanism::ScramSha256, "user", "rOprNGfwEbeRWgbNEkqO").unwrap();
        let nonce = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        let challenge = |iterations| format!("{nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i={iterations}");
        let (answer, expected) = scram.answer("pencil", &challenge(4096)).unwrap();
        assert_eq!(
            answer,
            format!("c=biws,{nonce},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=")
        );
        assert_eq!(expected, "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
        for refused in [challenge(1), challenge(2_000_000_000), "r=other,s=AA==,i=4096".to_owned()]
        {
            assert!(scram.answer("pencil", &refused).is_err(), "{refused}");
        }
    }
}
