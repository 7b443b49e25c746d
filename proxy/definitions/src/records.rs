//! The stored records of one kind, for the crate that owns it.

use std::sync::Arc;

use api::{Error, Result};
use json::Exact;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::watch;
use worker::Versioned;

use crate::authors;
use crate::keys::key;
use crate::store::{Definitions, Snapshot};

/// The maximum number of attempts to change a record that other requests change at the same time.
pub const ATTEMPTS_MAX: usize = 32;

/// The records with the keys `KIND/NAME`.
#[derive(Debug, Clone)]
pub struct Records {
    definitions: Arc<Definitions>,
    kind: &'static str,
}

/// A record as it was read. A write succeeds only if the stored record is still the same.
#[derive(Debug)]
pub struct Slot<T> {
    pub record: Option<T>,
    revision: Option<i64>,
}

impl Records {
    pub fn new(definitions: &Arc<Definitions>, kind: &'static str) -> Self {
        definitions.claim(kind);
        Self { definitions: definitions.clone(), kind }
    }

    /// All records by name. The value changes only after the configuration has been read to its end.
    pub fn watch(&self) -> watch::Receiver<Snapshot> {
        self.definitions.watch(self.kind)
    }

    /// One record, with the revision that [`Self::replace`] expects.
    pub fn get(&self, name: &str) -> Option<Versioned> {
        self.definitions.opened(&self.key(name))
    }

    /// The records whose names start with `prefix`, each with the rest of its name.
    pub fn under(&self, prefix: &str) -> Vec<(String, Exact)> {
        self.definitions.opened_under(&self.key(prefix))
    }

    pub fn count(&self, prefix: &str) -> usize {
        self.definitions.count(&self.key(prefix))
    }

    /// Writes a record (`None` deletes it) if its revision is still `revision`. Returns false on a conflict.
    pub async fn replace(
        &self,
        name: &str,
        value: Option<Exact>,
        revision: Option<i64>,
    ) -> Result<bool> {
        self.definitions.replace(&self.key(name), value, revision).await
    }

    /// Fails unless the record is in the state that the current request expects. The error names `kind` and `shown`.
    pub fn check_version(&self, kind: &'static str, shown: &str, name: &str) -> Result<()> {
        self.definitions.check_version(kind, shown, &self.key(name))
    }

    /// Fails if the secrets of a record could not be stored.
    pub fn check_secrets(&self, name: &str, record: &Value) -> Result<()> {
        self.definitions.check_secrets(&self.key(name), record)
    }

    /// Deletes a record, if it exists.
    pub async fn delete(&self, name: &str) -> Result<()> {
        self.definitions.delete(&self.key(name)).await
    }

    pub fn parse<T: DeserializeOwned>(&self, name: &str, value: &Value) -> Result<T> {
        let kind = self.kind;
        T::deserialize(value).map_err(|error| {
            Error::internal(format!(
                "the stored record of the {kind} `{name}` is malformed: {error}"
            ))
        })
    }

    pub fn read<T: DeserializeOwned>(&self, name: &str) -> Result<Slot<T>> {
        let stored = self.get(name);
        let record = stored.as_ref().map(|it| self.parse(name, &it.value)).transpose()?;
        Ok(Slot { record, revision: stored.map(|it| it.revision) })
    }

    /// Stores a record, or deletes it. Returns false if another request has changed it since `slot` was read.
    pub async fn write<T: Serialize>(
        &self,
        name: &str,
        slot: &Slot<T>,
        record: Option<&T>,
    ) -> Result<bool> {
        self.definitions.replace(&self.key(name), record, slot.revision).await
    }

    /// Records that a user has saved these definitions.
    pub async fn add_author(&self, user: Option<&str>, names: &[&str]) -> Result<()> {
        let keys = Vec::from_iter(names.iter().map(|name| self.key(name)));
        authors::record(&self.definitions, user, &keys).await
    }

    pub async fn forget_authors(&self, name: &str) -> Result<()> {
        authors::forget(&self.definitions, &self.key(name)).await
    }

    /// The error for a change that other requests have overtaken.
    pub fn contended(&self, name: &str) -> Error {
        let kind = self.kind;
        Error::conflict(format!(
            "another request changed the {kind} `{name}` at the same time; try again"
        ))
    }

    fn key(&self, name: &str) -> String {
        key(self.kind, &[name])
    }
}
