//! Seals the secrets of each record that is written, and seals stored records again when they are in plain text or have
//! an old key. The latter happens by itself once the cluster level allows it and all proxies seal with the same key.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use backend::{Backend, Failed};
use json::Exact;
use parking_lot::Mutex;
use protocol::body::history::SecretsReport;
use protocol::level::{Feature, Level};
use tracing::{debug, info};
use worker::{ConfigStore, PutError};

use crate::secret_fields;
use crate::vault::{SecretState, Vault};

/// The interval at which a proxy looks whether it can seal records again.
const PERIOD: Duration = Duration::from_secs(2);
/// The maximum number of names in each list of a report.
const NAMES_MAX: usize = 100;

#[derive(Debug)]
pub(crate) struct Sealing {
    vault: Vault,
    backend: Arc<Backend>,
    /// The records whose secrets are not simply sealed with the current key.
    states: Mutex<BTreeMap<String, SecretState>>,
    /// A level is never lowered, so the brokers are asked only until it allows everything.
    is_allowed: AtomicBool,
}

impl Sealing {
    pub(crate) fn new(vault: Vault, backend: Arc<Backend>) -> Self {
        Self { vault, backend, states: Mutex::default(), is_allowed: AtomicBool::new(false) }
    }

    /// The value of a record with its secrets in plain text, as far as this proxy has their keys.
    pub(crate) fn open(&self, key: &str, value: Exact) -> Exact {
        self.vault.open(key, value).0
    }

    /// Like [`Self::open`], for the newest value of a record; `None` if it was deleted.
    pub(crate) fn open_change(&self, key: &str, value: Option<Exact>) -> Option<Exact> {
        let (value, state) = value.map(|value| self.vault.open(key, value)).unzip();
        let mut states = self.states.lock();
        match state.filter(|it| *it != SecretState::default()) {
            Some(state) => states.insert(key.to_owned(), state),
            None => states.remove(key),
        };
        value
    }

    /// Fails if a record could not be stored because the proxy has no key.
    pub(crate) fn check(&self, store: &ConfigStore, key: &str, value: Exact) -> api::Result<()> {
        let before = store.get(key).map(|record| record.value);
        self.vault.seal(key, value, before, Level::FIRST)?;
        Ok(())
    }

    /// The form in which a record is stored.
    pub(crate) async fn seal(
        &self,
        store: &ConfigStore,
        key: &str,
        value: Exact,
    ) -> api::Result<Exact> {
        if !secret_fields::may_have_secrets(key)
            || secret_fields::all(key, value.clone()).is_empty()
        {
            return Ok(value);
        }
        let level = self.level().await?;
        let before = store.get(key).map(|record| record.value);
        Ok(self.vault.seal(key, value, before, level)?)
    }

    async fn level(&self) -> Result<Level, Failed> {
        if self.is_allowed.load(Ordering::Relaxed) {
            return Ok(Level::NEWEST);
        }
        let level = Box::pin(self.backend.level()).await?;
        self.is_allowed.store(level.allows(Feature::SealedDefinitions), Ordering::Relaxed);
        Ok(level)
    }

    /// Never returns.
    pub(crate) async fn reseal_periodically(&self, store: &ConfigStore) {
        loop {
            let keys = self.keys(|it| it.is_plain || it.has_old_key || it.is_unnamed);
            // The proxy reports them meanwhile, so the broker learns that its log has secrets in plain text.
            tokio::time::sleep(PERIOD).await;
            if !keys.is_empty()
                && let Err(failed) = self.reseal(store, &keys).await
            {
                debug!(%failed, "cannot seal the stored secrets; retrying");
            }
        }
    }

    async fn reseal(&self, store: &ConfigStore, keys: &[String]) -> Result<(), Failed> {
        let Some((id, _)) = self.vault.current() else { return Ok(()) };
        let level = self.level().await?;
        if !level.allows(Feature::SealedDefinitions) {
            return Ok(());
        }
        // Another proxy might lack the key, or would seal the records again with its own.
        let id = id.to_string();
        let proxies = Box::pin(self.backend.proxies()).await?;
        if proxies.iter().any(|it| it.secrets.key.as_ref().is_some_and(|other| *other != id)) {
            return Ok(());
        }

        for key in keys {
            let Some(record) = store.get(key) else { continue };
            let before = &record.value;
            let sealed = self.vault.seal(key, before.clone(), Some(before.clone()), level);
            let Some(sealed) = sealed.ok().filter(|sealed| sealed != before) else { continue };
            match Box::pin(store.put(key, Some(sealed), Some(record.revision))).await {
                Ok(_) => info!(definition = key, key = id, "sealed the secrets of a definition"),
                Err(PutError::Conflict) => {}
                Err(PutError::Failed(failed)) => return Err(failed),
            }
        }
        Ok(())
    }

    pub(crate) fn report(&self) -> SecretsReport {
        let current = self.vault.current();
        let names =
            |has: fn(&SecretState) -> bool| self.keys(has).into_iter().take(NAMES_MAX).collect();
        SecretsReport {
            key: Some(current.map(|(id, _)| id.to_string()).unwrap_or_default()),
            key_file: current.map(|(_, file)| file.to_owned()).unwrap_or_default(),
            unsealed: names(|it| it.is_plain),
            unreadable: names(|it| it.is_unreadable),
            of_old_key: names(|it| it.has_old_key),
        }
    }

    fn keys(&self, has: fn(&SecretState) -> bool) -> Vec<String> {
        let states = self.states.lock();
        states.iter().filter(|(_, it)| has(it)).map(|(key, _)| key.clone()).collect()
    }
}
