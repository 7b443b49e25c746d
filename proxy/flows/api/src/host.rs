//! Gives the runner access to buses, API destinations and the stored flows.

use connector::{CompiledTarget, SinkError, SourceConnector};
use events::event::Event;
use events::rule::Target;
use flow_runner::{BusMessage, Flow, Host};
use futures_util::future::BoxFuture;

use crate::compiler::compile_target;
use crate::record::{Record, Store};
use crate::role;

impl Host for Store {
    fn bus_topic(&self, bus: &str) -> Option<String> {
        self.definitions.bus_topic(bus)
    }

    fn bus_message<'a>(
        &'a self,
        bus: &'a str,
        event: Event,
    ) -> BoxFuture<'a, Result<BusMessage, SinkError>> {
        Box::pin(async move {
            let missing = || SinkError::retryable(format!("there is no bus `{bus}`"));
            let topic = self.definitions.bus_topic(bus).ok_or_else(missing)?;
            let (key, entry) = self.bridge.bus_entry(bus, event)?;
            Ok(BusMessage { topic, key, entry })
        })
    }

    fn compile_target(&self, flow: &str, target: &Target) -> Result<CompiledTarget, String> {
        let complete = |name: &str| match self.definitions.destination(name) {
            Ok(destination) => Ok(destination.complete(target)),
            Err(error) => Err(error.message),
        };
        let completed = target.destination.as_deref().map(complete).transpose()?;
        compile_target(self.bridge.connectors(), flow, target, completed)
            .map_err(|it| it.to_string())
    }

    fn sources(&self) -> &'static [SourceConnector] {
        self.bridge.sources()
    }

    fn follows<'a>(&'a self, flow: &'a Flow) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            self.definitions.catch_up().await;
            let record = self.read(flow.plan.name()).ok().and_then(|slot| slot.record);
            let roles = record.map(|it| it.roles).unwrap_or_default();
            let sources = self.bridge.mirror_sources().borrow().clone();
            role::followed(&flow.plan, &roles, &sources).is_some()
        })
    }

    fn pause<'a>(&'a self, flow: &'a Flow, reason: &'a str) -> BoxFuture<'a, Result<(), String>> {
        let pause = move |record: &Record| {
            // A user may have corrected the function since this revision started.
            let is_same =
                record.identity.id == flow.identity.id && record.revision == flow.revision;
            let pause_reason = Some(reason.to_owned());
            is_same.then(|| Record { paused: true, pause_reason, ..record.next() })
        };
        Box::pin(async move { self.update(flow.plan.name(), pause).await.map_err(|it| it.message) })
    }
}
