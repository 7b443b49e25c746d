//! The stored form of a mirror, and changes to it with compare-and-set.

use std::sync::Arc;

use api::{Error, Result};
use futures_util::future::BoxFuture;
use mirror::definition::Definition;
use mirror::report::Phase;
use mirror_runner::{Host, Identity, Mirror, Switch};
use remoting::http::StatusCode;
use rules::Bridge;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

/// The maximum number of attempts to change a record that other requests change at the same time.
pub(crate) const ATTEMPTS_MAX: usize = 32;

/// One mirror in the configuration. Proxies of different releases read and rewrite these records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Record {
    pub(crate) identity: Identity,
    /// Increases with every change, starting at 1.
    pub(crate) revision: i64,
    /// It stays JSON, so that this proxy can still list, pause and delete a mirror that a newer release has saved.
    pub(crate) definition: Value,
    pub(crate) phase: Phase,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) switch: Option<Switch>,
    #[serde(default)]
    pub(crate) restarts: u32,
    pub(crate) modified_ms: i64,
    /// The fields of newer releases, which a change must keep.
    #[serde(flatten)]
    pub(crate) others: Map<String, Value>,
}

impl Record {
    pub(crate) fn parse(name: &str, value: &Value) -> Result<Self> {
        Self::deserialize(value).map_err(|error| {
            let message = format!("the stored record of the mirror `{name}` is malformed: {error}");
            Error::new(StatusCode::INTERNAL_SERVER_ERROR, message)
        })
    }

    pub(crate) fn new(identity: Identity, definition: &Definition, phase: Phase) -> Self {
        let (definition, modified_ms) = (json!(definition), identity.created_ms);
        let (switch, restarts, others) = (None, 0, Map::new());
        Self { identity, revision: 1, definition, phase, switch, restarts, modified_ms, others }
    }

    /// The mirror as the runner needs it.
    pub(crate) fn mirror(&self) -> Result<Mirror> {
        let definition = Definition::deserialize(&self.definition).map_err(|error| {
            Error::conflict(format!(
                "this proxy cannot run the mirror, which a newer release may have saved: {error}"
            ))
        })?;
        let Self { revision, phase, switch, restarts, .. } = *self;
        Ok(Mirror {
            definition,
            revision,
            phase,
            identity: self.identity.clone(),
            switch,
            restarts,
        })
    }
}

/// A record as it was read. A write succeeds only if the stored record is still the same.
#[derive(Debug)]
pub(crate) struct Slot {
    pub(crate) record: Option<Record>,
    offset: Option<i64>,
}

/// Reads and writes the records of mirrors.
#[derive(Debug, Clone)]
pub(crate) struct Store(pub(crate) Arc<Bridge>);

impl Store {
    pub(crate) fn read(&self, name: &str) -> Result<Slot> {
        let stored = self.0.mirror_record(name);
        let record = stored.as_ref().map(|it| Record::parse(name, &it.value)).transpose()?;
        Ok(Slot { record, offset: stored.map(|it| it.revision) })
    }

    pub(crate) fn get(&self, name: &str) -> Result<Record> {
        self.read(name)?.record.ok_or_else(|| Error::no_such("mirror", name))
    }

    /// All records that this proxy can parse, in the order of their names.
    pub(crate) fn all(&self) -> Vec<(String, Record)> {
        let records = self.0.mirror_records().borrow().clone();
        let parse = |(name, value): (String, Arc<Value>)| {
            Record::parse(&name, &value).ok().map(|record| (name, record))
        };
        records.into_iter().filter_map(parse).collect()
    }

    /// Stores a record, or deletes it. Returns false if another request has changed it since `slot` was read.
    pub(crate) async fn write(
        &self,
        name: &str,
        slot: &Slot,
        record: Option<&Record>,
    ) -> Result<bool> {
        let value = record.map(|record| json!(record));
        Ok(self.0.replace_mirror_record(name, value, slot.offset).await?)
    }

    /// Changes an existing record, and returns the result. `change` is called again after a conflict. If it changes
    /// nothing, nothing is written.
    pub(crate) async fn update(
        &self,
        name: &str,
        change: impl Fn(Record) -> Result<Record>,
    ) -> Result<Record> {
        for _ in 0..ATTEMPTS_MAX {
            let slot = self.read(name)?;
            let before = slot.record.as_ref().ok_or_else(|| Error::no_such("mirror", name))?;
            let mut after = change(before.clone())?;
            if after == *before {
                return Ok(after);
            }
            (after.revision, after.modified_ms) = (before.revision + 1, remoting::clock::now_ms());
            if self.write(name, &slot, Some(&after)).await? {
                return Ok(after);
            }
        }
        Err(contended(name))
    }
}

impl Host for Store {
    fn set_phase<'a>(
        &'a self,
        mirror: &'a Mirror,
        phase: Phase,
    ) -> BoxFuture<'a, Result<(), String>> {
        let change = move |record: Record| {
            let is_same = (&record.identity.id, record.phase, record.switch)
                == (&mirror.identity.id, mirror.phase, mirror.switch);
            Ok(if is_same { Record { phase, ..record } } else { record })
        };
        Box::pin(async move {
            match self.update(&mirror.definition.name, change).await {
                Err(error) if error.status != StatusCode::NOT_FOUND => Err(error.message),
                _ => Ok(()),
            }
        })
    }
}

/// The error for a change that other requests have overtaken.
pub(crate) fn contended(name: &str) -> Error {
    Error::conflict(format!(
        "another request changed the mirror `{name}` at the same time; try again"
    ))
}

/// The response to an error of the runner.
pub(crate) fn refusal(error: mirror_runner::Error) -> Error {
    match error {
        mirror_runner::Error::Invalid(message) => Error::invalid(message),
        mirror_runner::Error::Unavailable(message) => Error::unavailable(message),
    }
}
