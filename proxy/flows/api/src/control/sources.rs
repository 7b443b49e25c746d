//! Decides whether a flow's positions still fit after its source has changed, and cleans up at outside servers.

use api::{Error, Result};
use connector::SourceConnector;
use flow::{Definition, OutsideSource, Plan, Source};
use flow_runner::Flow;

use super::Control;
use crate::record::Record;

impl Control {
    /// The field by which `plan` reads something else than the stored flow, so that its positions cannot be kept.
    pub(crate) fn changed_source_field(&self, before: &Record, plan: &Plan) -> Option<String> {
        let old = source_of(before)?;
        let (old, new) = match (&old.outside, &plan.source().outside) {
            (None, None) => return None,
            (Some(old), Some(new)) if old.kind == new.kind => (old, new),
            _ => return Some("source.type".to_owned()),
        };
        let row = SourceConnector::find(self.store.bridge.sources(), &new.kind).ok()?;
        let value = |source: &OutsideSource, key: &str| match source.config.get(key) {
            // The options of this URL only say how to connect.
            Some(value) if (row.name, key) == ("postgres", "url") => {
                value.constant()?.split('?').next().map(String::from)
            }
            Some(value) => value.constant().map(String::from),
            None => row.parameters.iter().find(|it| it.name == key)?.default.map(String::from),
        };
        let key = row.identifying.iter().find(|key| value(old, key) != value(new, key))?;
        Some(format!("source.config.{key}"))
    }

    /// The likely mistakes in the connection of an outside source.
    pub(super) fn source_warning(&self, plan: &Plan) -> Option<String> {
        let outside = plan.source().outside.as_ref()?;
        let name = plan.source().connection.as_ref()?;
        let row = SourceConnector::find(self.store.bridge.sources(), &outside.kind).ok()?;
        let connection = self.store.bridge.sink_context().services.connection(name);
        let reason = connection.and_then(|connection| row.accepts(&connection)).err()?;
        Some(format!("the source waits for a suitable connection: {reason}"))
    }

    /// Pauses a flow and waits for its tasks, which would otherwise create again what is removed.
    pub(super) async fn stop(&self, flow: &Flow) -> Result<()> {
        self.set_paused(flow.plan.name(), true).await?;
        self.runner.await_stop(flow).await;
        Ok(())
    }

    /// Cleans up at the servers of a flow that is about to be deleted. After an error, the flow is as it was.
    pub(super) async fn clean_up(&self, flow: &Flow, is_forced: bool) -> Result<()> {
        let name = flow.plan.name();
        if self.runner.leftovers(flow, true).is_empty() {
            return Ok(());
        }
        self.stop(flow).await?;
        let Err(reason) = self.runner.remove_leftovers(flow, true).await else { return Ok(()) };
        if is_forced {
            // An unreachable target must not leave a replication slot behind.
            let of_source = self.runner.remove_leftovers(flow, false).await.err();
            let id = &flow.identity.id;
            let of_source = of_source.as_deref();
            tracing::warn!(
                flow = name,
                id,
                reason,
                of_source,
                "deleting a flow without cleaning up"
            );
            return Ok(());
        }
        if !flow.paused {
            self.set_paused(name, false).await?;
        }
        Err(Error::conflict(format!(
            "the flow `{name}` was not deleted: {reason}; try again when the server is available, or add `--skip-cleanup` \
             (over HTTP: `force=true`) and {}",
            advice(flow)
        )))
    }
}

pub(super) fn is_outside(record: &Record) -> bool {
    source_of(record).is_some_and(|source| source.outside.is_some())
}

/// Reads the source of a stored flow, even if this proxy cannot compile the flow.
fn source_of(record: &Record) -> Option<Source> {
    Source::of(&Definition::from_json(&record.definition).ok()?)
}

/// What a user must do if a flow cannot clean up at a server.
pub(super) fn advice(flow: &Flow) -> String {
    format!(
        "remove the objects whose names contain the flow's id {} at the server yourself, because a forgotten \
         replication slot or queue can fill its disk",
        flow.identity.lineage().0
    )
}
