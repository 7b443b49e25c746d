//! Starts and stops this proxy's share of the tasks of one flow, as queues, brokers and proxies
//! come and go.

use std::sync::Arc;
use std::time::Duration;

use backend::Failed;
use flow::SourceKind;
use futures_util::future::join;
use remoting::clock;
use remoting::process::Shutdown;
use tokio::sync::watch;
use tracing::warn;
use worker::{Members, SharedTask, Stop, Supervisor};

use crate::shared::Instance;
use crate::source_check::Rounds;
use crate::store::Task;
use crate::topology::{Kind, Spec, Topology};
use crate::{finished, task};

/// How often a flow looks for new queues and brokers.
const DISCOVERY_PERIOD: Duration = Duration::from_secs(10);
/// The period while a source is missing or unreachable, and while the flow is new.
const PROBLEM_PERIOD: Duration = Duration::from_secs(1);

/// Runs until `stop` is cancelled and the flow's tasks have ended.
pub(crate) async fn run(instance: Arc<Instance>, members: Arc<Members>, stop: Shutdown) {
    if instance.flow.paused {
        let keeping = join(
            Box::pin(crate::migration::mark_waiting_work(&instance)),
            Box::pin(keep_source(&instance)),
        );
        stop.run_until_cancelled(keeping).await;
        return stop.cancelled().await;
    }

    let subject = format!("the flow `{}`", instance.flow.plan.name());
    let mut supervisor = Supervisor::new(subject, Stop::Cancel);
    let rounds = Arc::<Rounds>::default();
    let topologies = watch::Sender::new(Topology::default());
    let marking = Box::pin(finished::run(&instance, topologies.subscribe()));

    let supervising = async {
        let mut topology = Topology::default();
        let mut specs = Vec::new();
        let mut discover_at = clock::instant();
        loop {
            if clock::instant() >= discover_at {
                let before = topology.clone();
                Box::pin(topology.refresh(&instance)).await;
                for problem in
                    topology.problems.iter().filter(|problem| !before.problems.contains(problem))
                {
                    warn!(flow = instance.flow.plan.name(), reason = ?problem, "a flow is waiting");
                }

                let is_stable = topology == before;
                if !is_stable {
                    specs = topology.tasks(&instance.flow);
                    topologies.send_replace(topology.clone());
                }

                instance.meter.set_problems(topology.problems.len());
                let is_healthy = is_stable && topology.problems.is_empty();
                let period = if is_healthy { DISCOVERY_PERIOD } else { PROBLEM_PERIOD };
                discover_at = clock::instant() + period;
            }

            supervisor.assign(&members, specs.iter().map(|spec| shared_task(&instance, spec)));
            supervisor.start(|spec, stop| {
                Box::pin(task::run(Task::new(&instance, spec.clone()), rounds.clone(), stop))
            });

            let pause = async {
                let has_new_queues =
                    tokio::time::timeout_at(discover_at.into(), instance.new_queues.notified())
                        .await
                        .is_ok();
                if has_new_queues {
                    discover_at = clock::instant();
                }
            };
            supervisor.wait(pause).await;
        }
    };

    stop.run_until_cancelled(join(supervising, marking)).await;
    instance.meter.set_problems(0);
    supervisor.finish().await;
}

fn shared_task<'s>(instance: &Instance, spec: &'s Spec) -> SharedTask<'s, Spec> {
    // The checkpoint cannot undo a delivery or a plain send, so such a task waits until its
    // previous owner has stopped. Two readers of an outside source would disconnect each other.
    let is_fenced = spec.has_checkpoint
        && spec.partition.is_none()
        && !matches!(spec.kind, Kind::Deliver { .. });
    SharedTask { name: spec.key(&instance.flow), home: &spec.home, is_fenced, spec: spec.clone() }
}

/// Commits the start of a paused flow in each source queue that it has not read since its creation or its last reset.
/// Brokers keep unread messages only for a reader that they know.
async fn keep_source(instance: &Arc<Instance>) {
    let source = &instance.source;
    let identity = &instance.flow.identity;
    let attempt = async || -> Result<bool, Failed> {
        let topology = Topology::discover(instance).await;
        let mut specs = topology.tasks(&instance.flow);
        specs.retain(|spec| matches!(spec.kind, Kind::Source { .. }) && spec.partition.is_none());

        let was_reset = identity.position_resets > 0;
        let group = if was_reset { source.offset_group(identity) } else { source.group.clone() };
        for queue in specs.iter().map(|spec| &spec.inputs[0]) {
            if source.cluster.committed(&group, queue).await?.is_none() {
                let start = source.start(identity, queue).await?;
                let backend = source.cluster.backend()?;
                worker::offsets::commit(&backend, &source.group, queue, start.offset).await?;
            }
        }
        Ok(topology.problems.is_empty())
    };

    // An outside source keeps its own data.
    let is_outside = matches!(instance.flow.plan.source().kind, SourceKind::Outside);
    while !is_outside && !Box::pin(attempt()).await.unwrap_or(false) {
        tokio::time::sleep(DISCOVERY_PERIOD).await;
    }
}
