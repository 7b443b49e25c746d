//! The state of one connection, and the cache of SCRAM keys.

use std::collections::HashMap;
use std::num::NonZeroU32;

use auth::{Credentials, Secret};
use kafka_wire::sasl::{Mechanism, ScramKeys};
use parking_lot::Mutex;
use remoting::blocking::spawn_blocking;
use ring::hmac;

use crate::gaps::Gaps;
use crate::nodes::Node;
use crate::reads::OpenReads;

/// The minimum that Kafka's clients accept. The keys are never stored.
pub(crate) const SCRAM_ROUNDS: NonZeroU32 = NonZeroU32::new(4096).expect("it is not zero");
const CACHED_KEYS_MAX: usize = 10_000;

pub(crate) struct Session {
    pub(crate) listener: String,
    pub(crate) node: Node,
    pub(crate) login: Mutex<Login>,
    pub(crate) reads: Mutex<OpenReads>,
    pub(crate) gaps: Mutex<Gaps>,
}

#[derive(Debug, Default)]
pub(crate) struct Login {
    pub(crate) stage: Stage,
    /// After version 0 of the handshake, the frames of the exchange have no headers.
    pub(crate) is_bare: bool,
    /// Each request checks these again, because the user can be changed and a temporary key expires.
    pub(crate) credentials: Option<Credentials>,
}

/// The progress of the SASL exchange.
#[derive(Debug, Default)]
pub(crate) enum Stage {
    #[default]
    Start,
    Chosen(Mechanism),
    Challenged(Challenge),
    Complete,
    /// The connection closes after the response.
    Failed,
}

#[derive(Debug)]
pub(crate) struct Challenge {
    pub(crate) mechanism: Mechanism,
    pub(crate) user: String,
    pub(crate) nonce: String,
    /// The first message of each side.
    pub(crate) transcript: String,
}

type KeysByMechanismAndUser = HashMap<(&'static str, String), (Secret, ScramKeys)>;

#[derive(Debug)]
pub(crate) struct KeyCache {
    salts: hmac::Key,
    keys: Mutex<KeysByMechanismAndUser>,
}

impl KeyCache {
    pub(crate) fn new() -> Self {
        let salts = hmac::Key::new(hmac::HMAC_SHA256, &rand::random::<[u8; 32]>());
        Self { salts, keys: Mutex::default() }
    }

    /// Every name has a salt, so a challenge does not show whether a user exists.
    pub(crate) fn salt(&self, user: &str) -> hmac::Tag {
        hmac::sign(&self.salts, user.as_bytes())
    }

    pub(crate) async fn get(&self, of: &Challenge, secret: &Secret) -> Option<ScramKeys> {
        let (mechanism, key) = (of.mechanism, (of.mechanism.name(), of.user.clone()));
        if let Some((_, keys)) = self.keys.lock().get(&key).filter(|it| it.0 == *secret) {
            return Some(keys.clone());
        }
        let (salt, password) = (self.salt(&of.user), secret.clone());
        let derive =
            move || ScramKeys::derive(mechanism, password.reveal(), salt.as_ref(), SCRAM_ROUNDS);
        let derived = spawn_blocking(derive).await.ok()?;
        let mut keys = self.keys.lock();
        if keys.len() >= CACHED_KEYS_MAX {
            keys.clear();
        }
        keys.insert(key, (secret.clone(), derived.clone()));
        Some(derived)
    }
}
