//! The cache of SCRAM keys.

use std::collections::HashMap;
use std::num::NonZeroU32;

use auth::Secret;
use kafka_core::session::Challenge;
use kafka_wire::sasl::ScramKeys;
use parking_lot::Mutex;
use remoting::blocking::spawn_blocking;
use ring::hmac;

/// The minimum that Kafka's clients accept. The keys are never stored.
pub(crate) const SCRAM_ROUNDS: NonZeroU32 = NonZeroU32::new(4096).expect("it is not zero");
const CACHED_KEYS_MAX: usize = 10_000;

/// By mechanism, user, and the place of the secret among those of the user.
type Keys = HashMap<(&'static str, String, usize), (Secret, ScramKeys)>;

#[derive(Debug)]
pub(crate) struct KeyCache {
    salts: hmac::Key,
    keys: Mutex<Keys>,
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

    pub(crate) async fn get(
        &self,
        of: &Challenge,
        place: usize,
        secret: &Secret,
    ) -> Option<ScramKeys> {
        let mechanism = of.mechanism;
        let key = (of.mechanism.name(), of.user.clone(), place);
        if let Some((_, keys)) = self.keys.lock().get(&key).filter(|(cached, _)| cached == secret) {
            return Some(keys.clone());
        }

        let salt = self.salt(&of.user);
        let password = secret.clone();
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
