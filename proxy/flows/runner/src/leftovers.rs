//! Removes what a flow has created at the servers of its source and its targets.

use std::sync::Arc;
use std::time::Duration;

use connector::{CompiledTarget, Guarantee};
use futures_util::future::join_all;
use remoting::clock;

use crate::log::BrokerLog;
use crate::outside::{CALL_TIMEOUT, limited};
use crate::shared::Instance;
use crate::topology::Topology;

/// How long a removal is repeated. A server needs a moment to notice that the flow's readers have gone.
const PATIENCE: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// The time in which other proxies learn that a flow is paused, and stop its tasks.
const STOP_PAUSE: Duration = Duration::from_millis(500);

pub(crate) fn of_source(instance: &Instance) -> Option<String> {
    let outside = instance.outside.as_ref().filter(|_| instance.flow.follows.is_none());
    let title = outside?.as_ref().ok()?.row.title;
    Some(format!(
        "the positions of the flow `{}` in its {title} source, and anything that it has created at that server",
        instance.flow.plan.name()
    ))
}

pub(crate) fn of_targets(instance: &Instance) -> Vec<String> {
    let describe = |target: CompiledTarget| {
        format!(
            "the record of delivered positions at the server of the target `{}` (the delivered data is kept)",
            target.target.name
        )
    };
    let targets =
        exact_targets(instance).filter(|it| it.connector.guarantee == Guarantee::Positions);
    targets.map(describe).collect()
}

/// The targets that recognize repeated deliveries.
pub(crate) fn exact_targets(instance: &Instance) -> impl Iterator<Item = CompiledTarget> {
    let all = 0..instance.flow.plan.targets().len();
    let compiled = all.filter_map(|index| instance.compile_target(index).ok());
    compiled.filter(|target| target.connector.guarantee != Guarantee::AtLeastOnce)
}

/// Waits until the tasks of a paused flow have stopped.
pub(crate) async fn await_stop(instance: &Instance) {
    let started = clock::instant();
    tokio::time::sleep(STOP_PAUSE).await;
    while !instance.meter.tasks().is_empty() && started.elapsed() < PATIENCE {
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Whether the flow of another site may use what this flow has created at the server of its source.
pub(crate) async fn has_successor(instance: &Arc<Instance>) -> bool {
    if instance.outside.is_none() || instance.flow.follows.is_some() {
        return instance.outside.is_some();
    }
    let tasks = Topology::discover(instance).await.tasks(&instance.flow);
    let Some(first) = tasks.first() else { return false };
    matches!(BrokerLog::handover(instance, first).await, Ok(Some(_)))
}

pub(crate) async fn remove_source(instance: &Instance) -> worker::Result<()> {
    let Some(outside) = instance.outside.clone().transpose()? else { return Ok(()) };
    let started = clock::instant();
    loop {
        let removed = limited(CALL_TIMEOUT, outside.source.remove()).await;
        match removed.and_then(|outcome| outcome.map_err(|error| error.0.into())) {
            Ok(()) => return Ok(()),
            Err(_) if started.elapsed() < PATIENCE => tokio::time::sleep(RETRY_PAUSE).await,
            Err(reason) => {
                let title = outside.row.title;
                return Err(format!(
                    "cannot clean up at the server of the {title} source: {reason}"
                )
                .into());
            }
        }
    }
}

pub(crate) async fn forget_targets(instance: &Instance) -> worker::Result<()> {
    let forgetting: Vec<_> = exact_targets(instance).map(|it| forget(instance, it)).collect();
    join_all(forgetting).await.into_iter().collect()
}

async fn forget(instance: &Instance, target: CompiledTarget) -> worker::Result<()> {
    let target = Arc::new(target);
    let failed = |reason: String| {
        format!("cannot clean up at the server of the target `{}`: {reason}", target.target.name)
    };
    let sink = (target.connector.open)(target.clone(), instance.shared.context.clone());
    let sink = sink.map_err(|invalid| failed(invalid.reason))?;
    let forgotten = limited(CALL_TIMEOUT, sink.forget(&instance.flow.identity.id)).await;
    forgotten
        .and_then(|outcome| outcome.map_err(|error| error.message.into()))
        .map_err(|error| failed(error.into()).into())
}
