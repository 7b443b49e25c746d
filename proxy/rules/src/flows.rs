//! The parts of the event bridge that flows use: the configuration store, buses, API destinations and sinks.

use std::sync::{Arc, Weak};

use backend::Entry;
use connector::{Connector, Context, SinkError, SourceConnector};
use events::event::Event;
use events::rule::{Destination, Target};
use remoting::http::Refused;
use serde_json::Value;
use tokio::sync::watch;
use worker::Versioned;

use crate::bridge::{Bridge, FlowApi};
use crate::bus::stored::partition_key;
use crate::control::references::References;
use crate::plan::configuration::FlowRecords;
use crate::plan::keys::{FLOW, key};
use crate::problem::Problem;

impl Bridge {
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

    /// The likely mistakes in the targets of a flow: a missing connection, or a topic of an unsuitable type.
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
        let validator = self.configuration.plan().validator(bus);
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

    /// The records of all flows. The value changes only after the configuration has been read to its end.
    pub fn flow_records(&self) -> watch::Receiver<FlowRecords> {
        self.configuration.flows.subscribe()
    }

    /// The record of one flow, with the revision that [`Bridge::replace_flow_record`] expects.
    pub fn flow_record(&self, name: &str) -> Option<Versioned> {
        self.configuration.records.get(&key(FLOW, &[name]))
    }

    /// Writes the record of a flow (`None` deletes it) if its revision is still `revision`. Returns false on a conflict.
    pub async fn replace_flow_record(
        &self,
        name: &str,
        record: Option<Value>,
        revision: Option<i64>,
    ) -> Result<bool, Refused> {
        Ok(self.configuration.replace(&key(FLOW, &[name]), record, revision).await?)
    }

    /// Adds flows to manifests and to the OpenAPI document. Only the first call has an effect.
    pub fn set_flow_api(&self, api: Weak<dyn FlowApi>) {
        self.flow_api.get_or_init(|| api);
    }

    pub(crate) fn flow_api(&self) -> Option<Arc<dyn FlowApi>> {
        self.flow_api.get()?.upgrade()
    }

    pub(crate) async fn apply_flows(&self, manifest: &[u8], dry_run: bool) -> Result<(), Problem> {
        let api =
            self.flow_api().ok_or_else(|| Problem::bad("this proxy does not support flows"))?;
        Ok(api.apply(manifest, dry_run).await?)
    }
}
