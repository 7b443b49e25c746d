//! The SASL mechanisms, and the arithmetic of SCRAM (RFC 5802), without I/O.

use std::num::NonZeroU32;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use protocol::kafka::error::{Error, Result};
use ring::rand::{SecureRandom as _, SystemRandom};
use ring::{digest, hmac, pbkdf2};

/// Kafka accepts 4,096 to 16,384 iterations. Fewer would make the proof easier to attack.
const ITERATIONS: std::ops::RangeInclusive<u32> = 4096..=100_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mechanism {
    Plain,
    ScramSha256,
    ScramSha512,
}

impl Mechanism {
    pub const ALL: [Self; 3] = [Self::Plain, Self::ScramSha256, Self::ScramSha512];
    pub const CHOICES: &[&str] = &["plain", "scram-sha-256", "scram-sha-512"];

    pub fn of(choice: Option<&str>) -> Self {
        let is_chosen =
            |known: &Self| choice.is_some_and(|name| name.eq_ignore_ascii_case(known.name()));
        [Self::ScramSha256, Self::ScramSha512].into_iter().find(is_chosen).unwrap_or(Self::Plain)
    }

    /// The size of a salted password.
    pub fn key_bytes(self) -> usize {
        self.algorithms().0.digest_algorithm().output_len()
    }

    fn algorithms(self) -> (hmac::Algorithm, pbkdf2::Algorithm) {
        match self {
            Self::ScramSha512 => (hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
            _ => (hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256),
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::ScramSha512 => "SCRAM-SHA-512",
        }
    }
}

/// Like Kafka, this does not normalize the password.
pub fn salted_password(
    mechanism: Mechanism,
    password: &str,
    salt: &[u8],
    rounds: NonZeroU32,
) -> Vec<u8> {
    let mut salted = vec![0; mechanism.key_bytes()];
    pbkdf2::derive(mechanism.algorithms().1, rounds, salt, password.as_bytes(), &mut salted);
    salted
}

/// The keys that both sides of SCRAM derive from a password.
#[derive(Clone)]
pub struct ScramKeys {
    client: hmac::Tag,
    stored: hmac::Key,
    server: hmac::Key,
}

impl std::fmt::Debug for ScramKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ScramKeys").finish_non_exhaustive()
    }
}

impl ScramKeys {
    pub fn derive(mechanism: Mechanism, password: &str, salt: &[u8], rounds: NonZeroU32) -> Self {
        Self::of_salted(mechanism, &salted_password(mechanism, password, salt, rounds))
    }

    pub fn of_salted(mechanism: Mechanism, salted: &[u8]) -> Self {
        let (hmac, _) = mechanism.algorithms();
        let key = |bytes: &[u8]| hmac::Key::new(hmac, bytes);

        let client = hmac::sign(&key(salted), b"Client Key");
        let server = key(hmac::sign(&key(salted), b"Server Key").as_ref());
        let stored = key(digest::digest(hmac.digest_algorithm(), client.as_ref()).as_ref());
        Self { client, stored, server }
    }

    /// The proofs of the client and of the server for an exchange, in Base64.
    pub fn proofs(&self, transcript: &str) -> (String, String) {
        let signature = hmac::sign(&self.stored, transcript.as_bytes());
        let proof: Vec<u8> =
            self.client.as_ref().iter().zip(signature.as_ref()).map(|(a, b)| a ^ b).collect();
        (BASE64.encode(proof), BASE64.encode(hmac::sign(&self.server, transcript.as_bytes())))
    }
}

/// The client's side of an exchange.
#[derive(Debug)]
pub struct Scram {
    mechanism: Mechanism,
    nonce: String,
    /// The first message without its header.
    first: String,
}

pub fn nonce() -> Result<String> {
    let mut bytes = [0; 24];
    SystemRandom::new().fill(&mut bytes).map_err(|_| Error::new("cannot get random numbers"))?;
    Ok(BASE64.encode(bytes))
}

impl Scram {
    /// Returns `None` if the mechanism is not SCRAM.
    pub fn new(mechanism: Mechanism, user: &str, nonce: &str) -> Option<Self> {
        let first = format!("n={},r={nonce}", user.replace('=', "=3D").replace(',', "=2C"));
        (mechanism != Mechanism::Plain).then(|| Self { mechanism, nonce: nonce.to_owned(), first })
    }

    pub fn first_message(&self) -> String {
        format!("n,,{}", self.first)
    }

    /// Returns the final message, and the answer by which the server proves that it knows the
    /// password.
    pub fn answer(&self, password: &str, challenge: &str) -> Result<(String, String)> {
        let field = |name| challenge.split(',').find_map(|field| field.strip_prefix(name));
        let nonce = field("r=").filter(|nonce| nonce.starts_with(&self.nonce));
        let salt = field("s=").and_then(|salt| BASE64.decode(salt).ok());
        let iterations = field("i=").and_then(|count| count.parse().ok());
        let iterations =
            iterations.filter(|count| ITERATIONS.contains(count)).and_then(NonZeroU32::new);
        let (Some(nonce), Some(salt), Some(iterations)) = (nonce, salt, iterations) else {
            return Err(Error::new(format!(
                "the broker's SCRAM challenge is invalid, or does not ask for {} to {} iterations",
                ITERATIONS.start(),
                ITERATIONS.end()
            )));
        };

        let keys = ScramKeys::derive(self.mechanism, password, &salt, iterations);
        let last = format!("c=biws,r={nonce}");
        let (proof, expected) = keys.proofs(&format!("{},{challenge},{last}", self.first));
        Ok((format!("{last},p={proof}"), format!("v={expected}")))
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
