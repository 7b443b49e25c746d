//! The parts of the event bridge that other crates use: the configuration store, buses, rules, schemas and sinks.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use api::{Caller, Result};
use backend::Entry;
use connector::{Connector, Context, SinkError, SourceConnector};
use events::event::Event;
use events::rule::{Bus, Destination, Rule, Target};
use events::schema::{Saving, Schema};
use futures_util::future::BoxFuture;
use registry::{Formats, Operation, Registry, Update};
use serde_json::Value;
use tokio::sync::watch;

use crate::bridge::Bridge;
use crate::bus::stored::partition_key;
use crate::control::IfExists;
use crate::control::references::References;
use crate::enforcement::SendCheck;
use crate::plan::standby::Sources;
use crate::records::Records;

impl api::owners::Owners for Bridge {
    fn has_neighbours(&self) -> bool {
        !self.buses.backend.other_clusters().is_empty()
    }

    fn catch_up(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.configuration.catch_up())
    }

    fn other_cluster(&self, key: &str) -> Option<String> {
        self.configuration.records.other_cluster(key)
    }

    fn revision(&self, key: &str) -> Option<i64> {
        let stored = self.configuration.records.get(key).map(|record| record.revision);
        stored.or_else(|| (key == "bus/default").then_some(-1))
    }
}

impl Bridge {
    /// The part of the configuration store whose keys start with `KIND/`.
    pub fn records(&self, kind: &'static str) -> Records {
        Records::new(self.configuration.clone(), kind)
    }

    /// The [sources](events::standby::Source) of the mirrors that copy to this cluster, by the ids of the mirrors. After
    /// [`Self::catch_up`], it has the source of every copy that was read before.
    pub fn mirror_sources(&self) -> watch::Receiver<Sources> {
        self.configuration.sources.subscribe()
    }

    /// A number that increases whenever the configuration changes.
    pub fn configuration_changes(&self) -> u64 {
        self.configuration.changes.load(Ordering::Relaxed)
    }

    /// The resources that sinks share.
    pub fn sink_context(&self) -> Arc<Context> {
        self.deliveries.context.clone()
    }

    /// The types of targets.
    pub fn connectors(&self) -> &'static [Connector] {
        self.configuration.connectors
    }

    /// The types of sources in other systems.
    pub fn sources(&self) -> &'static [SourceConnector] {
        self.sources
    }

    pub fn bus_topic(&self, bus: &str) -> Option<String> {
        self.configuration.plan().bus(bus).map(|bus| bus.topic().to_owned())
    }

    pub fn destination(&self, name: &str) -> Option<Destination> {
        self.configuration.plan().destination(name).cloned()
    }

    /// The likely mistakes in targets that belong to no rule: a missing connection, or a topic of an unsuitable type.
    pub async fn target_warnings(&self, targets: &[&Target]) -> Vec<String> {
        let checks = self.control.warnings(References::stored(&self.configuration), &[]);
        let mut warnings = Vec::new();
        for target in targets {
            let found = checks.of_target(target).await;
            warnings.extend(found.iter().map(|it| format!("the target `{}` {it}", target.name)));
        }
        warnings
    }

    /// Validates an event against the schemas of a bus and encodes it. Also returns the key that selects its queue.
    pub fn bus_entry(
        &self,
        bus: &str,
        mut event: Event,
    ) -> Result<(Option<String>, Entry), SinkError> {
        let validator = self.configuration.validator(bus);
        if let Some(validator) = validator {
            validator.validate(&mut event).map_err(SinkError::permanent)?;
        }
        let entry = self.buses.entry(&event).map_err(SinkError::permanent)?;
        Ok((partition_key(&event).map(str::to_owned), entry))
    }

    /// Reads the configuration changes that any proxy has acknowledged so far.
    pub async fn catch_up(&self) {
        self.configuration.catch_up().await;
    }

    pub fn has_connection(&self, name: &str) -> bool {
        self.configuration.connection(name).is_ok()
    }

    pub fn all_buses(&self) -> Vec<Bus> {
        self.configuration.plan().buses()
    }

    /// Creates a bus with its topic. It fails if the bus exists.
    pub async fn create_bus(&self, bus: Bus) -> Result<Bus> {
        self.control.save_bus(bus, IfExists::Fail).await
    }

    /// Visits the rules of a bus, without blocking changes to them.
    pub fn visit_rules(&self, bus: &str, mut visit: impl FnMut(&Rule)) {
        let rules = self.configuration.plan().rules(bus);
        rules.iter().for_each(|compiled| visit(&compiled.rule));
    }

    /// The schema registry, as far as this proxy has read it.
    pub fn registry(&self) -> Arc<Registry> {
        self.configuration.registry()
    }

    /// The check for the messages of one request; `None` if no topic has an enforced subject.
    #[inline]
    pub fn send_check(&self, dry_run: bool) -> Option<SendCheck<'_>> {
        SendCheck::new(&self.configuration, dry_run)
    }

    /// Changes a subject of the registry. Without a caller, no permission is checked.
    pub async fn change_subject(
        &self,
        operation: Operation,
        caller: Option<&Caller>,
        dry_run: bool,
    ) -> Result<Update> {
        Ok(Box::pin(self.control.change_subject(operation, caller, dry_run)).await?)
    }

    pub async fn save_schema(&self, saving: &Saving) -> Result<Schema> {
        Ok(self.control.save_schema(saving).await?.0)
    }

    /// The stored schema, and the one that [`Bridge::save_schema`] would store. The bus need not exist yet.
    pub fn try_schema(&self, saving: &Saving) -> Result<(Option<Schema>, Schema)> {
        self.control.try_schema(saving, true).map(|trial| (trial.before, trial.after))
    }

    /// Fails if a bus has no room for all of these schemas, each of which is given by its bus and its type.
    pub fn check_schema_room(&self, schemas: &[(&str, &str)]) -> Result<()> {
        self.control.check_room(schemas)
    }

    /// The name and the description of each event source of Apache's API.
    pub fn event_sources(&self) -> Vec<(String, String)> {
        let text =
            |source: &Value, field: &str| source[field].as_str().unwrap_or_default().to_owned();
        let sources = self.configuration.records.under("source/");
        sources.iter().map(|it| (text(it, "name"), text(it, "description"))).collect()
    }

    /// The schemas and formats, with every change that any proxy has acknowledged so far.
    pub async fn formats(&self) -> Arc<Formats> {
        Box::pin(self.catch_up()).await;
        self.known_formats()
    }
}
