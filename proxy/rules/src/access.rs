//! The parts of the event bridge that other crates use: buses, rules, schemas and sinks.

use std::sync::Arc;

use api::Result;
use backend::Entry;
use connector::{Connector, Context, SinkError, SourceConnector};
use definitions::IfExists;
use events::event::Event;
use events::rule::{Bus, Rule, Target};
use events::schema::{Saving, Schema};
use serde_json::Value;
use tokio::sync::watch;

use crate::bridge::Bridge;
use crate::bus::stored::partition_key;
use crate::control::references::References;
use crate::plan::standby::Sources;

impl Bridge {
    /// The [sources](events::standby::Source) of the mirrors that copy to this cluster, by the ids of the mirrors. After
    /// [`definitions::Definitions::catch_up`], it has the source of every copy that was read before.
    pub fn mirror_sources(&self) -> watch::Receiver<Sources> {
        self.configuration.sources.subscribe()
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

    /// Creates a bus with its topic. It fails if the bus exists.
    pub async fn create_bus(&self, bus: Bus) -> Result<Bus> {
        self.control.save_bus(bus, IfExists::Fail).await
    }

    /// Visits the rules of a bus, without blocking changes to them.
    pub fn visit_rules(&self, bus: &str, mut visit: impl FnMut(&Rule)) {
        let rules = self.configuration.plan().rules(bus);
        rules.iter().for_each(|compiled| visit(&compiled.rule));
    }

    pub async fn save_schema(&self, saving: &Saving) -> Result<Schema> {
        Ok(self.control.save_schema(saving).await?.0)
    }

    /// The stored schema, and the one that [`Bridge::save_schema`] would store. The bus need not exist yet.
    pub fn try_schema(&self, saving: &Saving) -> Result<(Option<Schema>, Schema)> {
        self.control.try_schema(saving, true).map(|diff| (diff.before, diff.after))
    }

    /// Fails if a bus has no room for all of these schemas, each of which is given by its bus and its type.
    pub fn check_schema_room(&self, schemas: &[(&str, &str)]) -> Result<()> {
        self.control.check_room(schemas)
    }

    /// The name and the description of each event source of Apache's API.
    pub fn event_sources(&self) -> Vec<(String, String)> {
        let text =
            |source: &Value, field: &str| source[field].as_str().unwrap_or_default().to_owned();
        let sources = self.definitions.sealed_under("source/");
        sources.iter().map(|(_, it)| (text(it, "name"), text(it, "description"))).collect()
    }
}
