//! Saves, checks and deletes the event schemas of a bus.

use std::collections::{BTreeMap, BTreeSet};

use api::{Error, Result};
use events::schema::{Fault, SCHEMAS_MAX, Saving, Schema, impact};
use json::Exact;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use remoting::clock;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;

use crate::control::Control;
use crate::control::trial::Trial;
use crate::plan::keys::key;

/// Maximum number of broken rules that one response reports.
const BROKEN_MAX: usize = 100;
/// The check of a schema against the rules yields to other tasks after this many rules.
const YIELD_AFTER_RULES: usize = 64;

/// A rule that depends on a field or value that the new schema no longer provides.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(crate) struct BrokenRule {
    rule: String,
    #[serde(flatten)]
    fault: Fault,
}

/// The incompatibilities of a new schema with earlier versions and with the rules of the bus.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "SchemaCheck")]
pub(crate) struct CompatibilityReport {
    pub(crate) compatible: bool,
    pub(crate) faults: Vec<Fault>,
    rules: Vec<BrokenRule>,
}

/// The record key of a schema. The event type is percent-encoded because it may contain any character.
fn record(bus: &str, kind: &str) -> String {
    key("schema", &[bus, &utf8_percent_encode(kind, NON_ALPHANUMERIC).to_string()])
}

impl Control {
    pub(crate) fn schemas(&self, bus: &str) -> Result<Vec<Schema>> {
        self.configuration.bus(bus)?;
        Ok(self.configuration.list(&key("schema", &[bus, ""])))
    }

    /// Finds the first schema version on a bus whose id satisfies `accepts`. Returns its id and its JSON Schema.
    pub(crate) fn schema_with_id(
        &self,
        bus: &str,
        accepts: impl Fn(&str) -> bool,
    ) -> Result<Option<(String, Exact)>> {
        self.configuration.bus(bus)?;
        let of = |schema: &Exact| {
            let mut versions = schema["versions"].as_array()?.iter();
            let at = versions.position(|it| it["id"].as_str().is_some_and(&accepts))?;
            let found = schema.read::<Schema>().ok()?.versions.into_iter().nth(at)?;
            Some((found.id, found.schema))
        };
        Ok(self.configuration.records.find(&key("schema", &[bus, ""]), of))
    }

    pub(crate) fn schema(&self, bus: &str, kind: &str) -> Result<Schema> {
        self.configuration.bus(bus)?;
        let schema = self.configuration.get(&record(bus, kind))?.0;
        schema.ok_or_else(|| {
            Error::not_found(format!("the bus `{bus}` has no schema of the type `{kind}`"))
        })
    }

    /// Creates or updates a schema, and returns the rules that the new version breaks. This proxy enforces the schema
    /// as soon as the call returns; other proxies do so shortly afterwards.
    pub(crate) async fn save_schema(&self, saving: &Saving) -> Result<(Schema, Vec<BrokenRule>)> {
        saving.check()?;
        let bus = self.configuration.bus(&saving.bus)?;
        let record = record(&bus.name, &saving.kind);
        self.check_room(&[(bus.name.as_str(), saving.kind.as_str())])?;
        let mut old = None;
        self.configuration
            .update(&record, |before: Option<Schema>| {
                old = before.as_ref().and_then(Schema::newest).cloned();
                Ok(Some(saving.apply(before, clock::now_ms())?))
            })
            .await?;
        let saved = self.schema(&saving.bus, &saving.kind)?;
        let new = saved.newest().filter(|new| old.as_ref().is_none_or(|old| old.id != new.id));
        let broken = match new {
            Some(new) => {
                let old = old.as_ref().map(|old| &*old.schema);
                self.broken_rules(&saving.bus, &saving.kind, old, &new.schema).await
            }
            None => Vec::new(),
        };
        Ok((saved, broken))
    }

    /// Fails if a bus has no room for all of these schemas, each of which is given by its bus and its type.
    pub(crate) fn check_room(&self, schemas: &[(&str, &str)]) -> Result<()> {
        let records = &self.configuration.records;
        let mut new = BTreeMap::<&str, BTreeSet<&str>>::new();
        for &(bus, kind) in schemas.iter().filter(|it| records.get(&record(it.0, it.1)).is_none()) {
            new.entry(bus).or_default().insert(kind);
        }
        for (bus, kinds) in new {
            let excess = (records.count(&key("schema", &[bus, ""])) + kinds.len())
                .saturating_sub(SCHEMAS_MAX);
            if excess > 0 {
                return Err(Error::invalid(format!(
                    "the bus `{bus}` would exceed the limit of {SCHEMAS_MAX} schemas; delete {excess} first"
                )));
            }
        }
        Ok(())
    }

    /// Checks that a schema could be saved now. `is_new` means that the same request will create the bus.
    pub(crate) fn try_schema(&self, saving: &Saving, is_new: bool) -> Result<Trial<Schema>> {
        saving.check()?;
        if !is_new {
            self.configuration.bus(&saving.bus)?;
        }
        let record = record(&saving.bus, &saving.kind);
        self.check_room(&[(saving.bus.as_str(), saving.kind.as_str())])?;
        let before: Option<Schema> = self.configuration.get(&record)?.0;
        Ok(Trial { after: saving.apply(before.clone(), clock::now_ms())?, before })
    }

    /// Checks a new schema against earlier versions and the rules of the bus, without saving it.
    pub(crate) async fn check_schema(&self, saving: &Saving) -> Result<CompatibilityReport> {
        saving.check()?;
        self.configuration.bus(&saving.bus)?;
        let Some(new) = &saving.schema else {
            return Err(Error::invalid("`schema` is missing; set it to the JSON Schema to check"));
        };
        let known: Option<Schema> = self.configuration.get(&record(&saving.bus, &saving.kind))?.0;
        let old = known.as_ref().and_then(Schema::newest).map(|newest| &*newest.schema);
        let broken = known.as_ref().and_then(|known| {
            known.broken_by(saving.compatibility.unwrap_or(known.compatibility), new)
        });
        let faults = broken.map(|(_, faults)| faults).unwrap_or_default();
        let rules = self.broken_rules(&saving.bus, &saving.kind, old, new).await;
        Ok(CompatibilityReport { compatible: faults.is_empty(), faults, rules })
    }

    async fn broken_rules(
        &self,
        bus: &str,
        kind: &str,
        old: Option<&Value>,
        new: &Value,
    ) -> Vec<BrokenRule> {
        let rules = self.configuration.plan().rules(bus);
        let mut all = Vec::new();
        for some in rules.chunks(YIELD_AFTER_RULES) {
            for compiled in some {
                let faults = impact::broken(old, new, kind, &compiled.asks()).into_iter();
                let rule = &compiled.rule.name;
                all.extend(faults.map(|fault| BrokenRule { rule: rule.clone(), fault }));
            }
            if all.len() >= BROKEN_MAX {
                all.truncate(BROKEN_MAX);
                break;
            }
            tokio::task::yield_now().await;
        }
        all
    }

    pub(crate) async fn delete_schema(&self, bus: &str, kind: &str) -> Result<()> {
        self.schema(bus, kind)?;
        self.configuration.delete(&record(bus, kind)).await
    }

    /// Deletes an old version of a schema. Its version number is never reused.
    pub(crate) async fn delete_schema_version(
        &self,
        bus: &str,
        kind: &str,
        version: &str,
    ) -> Result<()> {
        self.schema(bus, kind)?;
        let remove =
            |before: Option<Schema>| before.map(|it| without_version(it, version)).transpose();
        self.configuration.update(&record(bus, kind), remove).await
    }
}

/// Removes an old version from a schema.
pub(crate) fn without_version(mut schema: Schema, version: &str) -> Result<Schema> {
    let number = schema.version(version).map(|found| found.version);
    let number = number.ok_or_else(|| no_version(&schema.kind, version))?;
    if schema.newest().is_some_and(|newest| newest.version == number) {
        let message = "the newest version of a schema cannot be deleted; save a newer version first, or delete the whole schema";
        return Err(Error::conflict(message));
    }
    schema.versions.retain(|known| known.version != number);
    Ok(schema)
}

pub(crate) fn no_version(kind: &str, version: &str) -> Error {
    Error::not_found(format!("the schema of `{kind}` has no version `{version}`"))
}
