//! Makes a flow that follows a reader of its source queues, so that the messages that it needs after a switch do not
//! expire.
//!
//! The offsets are in the flow's default group, from which no task takes its start. A flow that runs overwrites them, or
//! deletes that group if its source names another one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use protocol::header::group::DeleteSubscriptionGroup;
use worker::{Queue, offsets};

use crate::names;
use crate::shared::Instance;
use crate::topology::{Kind, Topology};

const RETRY_PERIOD: Duration = Duration::from_secs(5);

/// The default group of a flow that uses it only while it follows.
pub(crate) fn extra_group(instance: &Instance) -> Option<String> {
    let flow = &instance.flow;
    let has_extra = flow.reads_own_cluster() && flow.plan.source().group.is_some();
    has_extra
        .then(|| names::default_group(flow.plan.name()))
        .filter(|group| *group != instance.source.group)
}

/// Commits these offsets. Another source queue keeps its offset, or gets the flow's own start.
pub(crate) async fn hold(
    instance: &Arc<Instance>,
    starts: &BTreeMap<Queue, i64>,
) -> worker::Result<()> {
    let source = &instance.source;
    let backend = source.cluster.backend()?;
    let group = extra_group(instance).unwrap_or_else(|| source.group.clone());

    let specs = Topology::discover(instance).await.tasks(&instance.flow);
    for spec in specs.iter().filter(|spec| matches!(spec.kind, Kind::Source { .. })) {
        let queue = &spec.inputs[0];
        let offset = match starts.get(queue) {
            Some(offset) => *offset,
            None if source.cluster.committed(&group, queue).await?.is_some() => continue,
            None => Box::pin(source.start(&instance.flow.identity, queue)).await?.offset,
        };
        offsets::commit(&backend, &group, queue, offset.max(0)).await?;
    }
    Ok(())
}

/// Deletes the [`extra_group`] of a flow that does not follow. It returns when all brokers have answered.
pub(crate) async fn release(instance: Arc<Instance>) {
    let Some(group_name) = extra_group(&instance) else { return };
    let request = DeleteSubscriptionGroup { group_name, clean_offset: true };
    let backend = &instance.shared.brokers.backend;

    loop {
        let topology = Topology::discover(&instance).await;
        let mut is_done = topology.problems.is_empty();
        for (broker, _) in topology.brokers() {
            is_done &= backend.ask(broker, &request, Vec::new()).await.is_ok();
        }
        if is_done {
            return;
        }
        tokio::time::sleep(RETRY_PERIOD).await;
    }
}
