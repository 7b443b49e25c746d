//! The parts of the event bridge that the catalogue uses: the configuration store, buses, rules and schemas.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use api::Caller;
use events::rule::{Bus, Rule};
use events::schema::{Saving, Schema};
use remoting::http::Refused;
use serde_json::Value;
use worker::Versioned;

use crate::bridge::{Bridge, CatalogApi, SavedDeclaration};
use crate::control::IfExists;
use crate::plan::keys::{CATALOG, decode_part, key};
use crate::problem::Problem;

impl Bridge {
    /// A number that increases whenever the configuration changes.
    pub fn configuration_changes(&self) -> u64 {
        self.configuration.changes.load(Ordering::Relaxed)
    }

    /// The records of the catalogue that have one kind, such as `team`.
    pub fn catalog_records(&self, kind: &str) -> Vec<Value> {
        self.configuration.records.under(&key(CATALOG, &[kind, ""]))
    }

    /// The same records with their names.
    pub fn named_catalog_records(&self, kind: &str) -> Vec<(String, Value)> {
        let mut records = self.configuration.records.entries_under(&key(CATALOG, &[kind, ""]));
        records.iter_mut().for_each(|it| it.0 = decode_part(&it.0));
        records
    }

    pub fn catalog_record_count(&self, kind: &str) -> usize {
        self.configuration.records.count(&key(CATALOG, &[kind, ""]))
    }

    /// One record of the catalogue, with the revision that [`Bridge::replace_catalog_record`] expects.
    pub fn catalog_record(&self, kind: &str, name: &str) -> Option<Versioned> {
        self.configuration.records.get(&record(kind, name))
    }

    /// Writes a record (`None` deletes it) if its revision is still `revision`. Returns false on a conflict.
    pub async fn replace_catalog_record(
        &self,
        kind: &str,
        name: &str,
        value: Option<Value>,
        revision: Option<i64>,
    ) -> Result<bool, Refused> {
        Ok(self.configuration.replace(&record(kind, name), value, revision).await?)
    }

    /// Deletes a record, if it exists.
    pub async fn delete_catalog_record(&self, kind: &str, name: &str) -> Result<(), Refused> {
        Ok(self.configuration.delete(&record(kind, name)).await?)
    }

    pub fn all_buses(&self) -> Vec<Bus> {
        self.configuration.plan().buses()
    }

    /// Creates a bus with its topic. It fails if the bus exists.
    pub async fn create_bus(&self, bus: Bus) -> Result<Bus, Refused> {
        Ok(self.control.save_bus(bus, IfExists::Fail).await?)
    }

    /// Visits the rules of a bus, without blocking changes to them.
    pub fn visit_rules(&self, bus: &str, mut visit: impl FnMut(&Rule)) {
        let rules = self.configuration.plan().rules(bus);
        rules.iter().for_each(|compiled| visit(&compiled.rule));
    }

    pub fn all_schemas(&self) -> Vec<Schema> {
        self.configuration.list("schema/")
    }

    pub fn schema(&self, bus: &str, kind: &str) -> Option<Schema> {
        self.control.schema(bus, kind).ok()
    }

    pub async fn save_schema(&self, saving: &Saving) -> Result<Schema, Refused> {
        Ok(self.control.save_schema(saving).await?.0)
    }

    /// The stored schema, and the one that [`Bridge::save_schema`] would store. The bus need not exist yet.
    pub fn try_schema(&self, saving: &Saving) -> Result<(Option<Schema>, Schema), Refused> {
        let trial = self.control.try_schema(saving, true)?;
        Ok((trial.before, trial.after))
    }

    /// Fails if a bus has no room for all of these schemas, each of which is given by its bus and its type.
    pub fn check_schema_room(&self, schemas: &[(&str, &str)]) -> Result<(), Refused> {
        Ok(self.control.check_room(schemas)?)
    }

    /// The name and the description of each event source of Apache's API.
    pub fn event_sources(&self) -> Vec<(String, String)> {
        let text =
            |source: &Value, field: &str| source[field].as_str().unwrap_or_default().to_owned();
        let sources = self.configuration.records.under("source/");
        sources.iter().map(|it| (text(it, "name"), text(it, "description"))).collect()
    }

    /// Adds the catalogue to manifests. Only the first call has an effect.
    pub fn set_catalog_api(&self, api: Weak<dyn CatalogApi>) {
        self.catalog_api.get_or_init(|| api);
    }

    /// The declared Protobuf and Avro formats. It waits for a broker only until the configuration has been read once.
    pub async fn formats(&self) -> Arc<formats::Formats> {
        Box::pin(self.configuration.catch_up_for(events::rule::DEFAULT_BUS)).await;
        self.catalog_api.get().and_then(Weak::upgrade).map(|api| api.formats()).unwrap_or_default()
    }

    pub(crate) fn loop_warnings(
        &self,
        rules: &[Rule],
        buses: &[Bus],
        caller: Option<&Caller>,
    ) -> Vec<String> {
        let api = self.catalog_api.get().and_then(Weak::upgrade);
        api.map(|api| api.loop_warnings(rules, buses, caller)).unwrap_or_default()
    }

    pub(crate) async fn apply_catalog(
        &self,
        manifest: &[u8],
        dry_run: bool,
    ) -> Result<Vec<SavedDeclaration>, Problem> {
        let api = self.catalog_api.get().and_then(Weak::upgrade);
        let api = api.ok_or_else(|| Problem::bad("this proxy has no catalogue"))?;
        Ok(api.apply(manifest, dry_run).await?)
    }
}

/// The name is percent-encoded, because a type may contain any character.
fn record(kind: &str, name: &str) -> String {
    let name = percent_encoding::utf8_percent_encode(name, percent_encoding::NON_ALPHANUMERIC);
    key(CATALOG, &[kind, &name.to_string()])
}
