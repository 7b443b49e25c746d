//! Starts and stops this proxy's share of the tasks of one flow, as queues, brokers and proxies come and go.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use remoting::clock;
use remoting::process::Shutdown;
use tokio::task::{AbortHandle, JoinSet};
use tracing::{error, warn};
use worker::{Members, Seat};

use crate::shared::Instance;
use crate::store::Task;
use crate::task;
use crate::topology::{Kind, Spec, Topology};

/// How often a flow looks for new queues and brokers.
const DISCOVERY_PERIOD: Duration = Duration::from_secs(10);
/// The period while a source is missing or unreachable, and while the flow is new.
const PROBLEM_PERIOD: Duration = Duration::from_secs(1);

struct Running {
    spec: Spec,
    stop: Shutdown,
    handle: AbortHandle,
}

struct Supervisor {
    instance: Arc<Instance>,
    members: Arc<Members>,
    seats: HashMap<String, Arc<Seat>>,
    running: BTreeMap<String, Running>,
    tasks: JoinSet<()>,
    stop: Shutdown,
}

/// Runs until `stop` is cancelled and the flow's tasks have ended.
pub(crate) async fn run(instance: Arc<Instance>, members: Arc<Members>, stop: Shutdown) {
    let mut changed = members.changed.subscribe();
    let (seats, running, tasks) = (HashMap::new(), BTreeMap::new(), JoinSet::new());
    let mut supervisor = Supervisor {
        instance: instance.clone(),
        members,
        seats,
        running,
        tasks,
        stop: stop.clone(),
    };
    let supervising = async {
        let (mut topology, mut specs, mut discover_at) =
            (Topology::default(), Vec::new(), clock::instant());
        loop {
            if clock::instant() >= discover_at {
                let before = topology.clone();
                Box::pin(topology.refresh(&instance)).await;
                for problem in topology.problems.iter().filter(|it| !before.problems.contains(it)) {
                    warn!(flow = instance.flow.plan.name(), reason = ?problem, "a flow is waiting");
                }
                let is_stable = topology == before;
                if !is_stable {
                    specs = topology.tasks(&instance.flow);
                }
                instance.meter.set_problems(topology.problems.len());
                let is_calm = is_stable && topology.problems.is_empty();
                discover_at =
                    clock::instant() + if is_calm { DISCOVERY_PERIOD } else { PROBLEM_PERIOD };
            }
            supervisor.assign(&specs);
            tokio::select! {
                _ = changed.changed() => {}
                () = tokio::time::sleep_until(discover_at.into()) => {}
                Some(ended) = supervisor.tasks.join_next_with_id() => {
                    let id = ended.as_ref().map_or_else(|error| error.id(), |(id, ())| *id);
                    supervisor.running.retain(|_, running| running.handle.id() != id);
                    if ended.is_err() {
                        error!(flow = instance.flow.plan.name(), "a flow's task panicked and will be restarted");
                        tokio::time::sleep(PROBLEM_PERIOD).await;
                    }
                }
            }
        }
    };
    stop.run_until_cancelled(supervising).await;
    instance.meter.set_problems(0);
    while supervisor.tasks.join_next().await.is_some() {}
}

impl Supervisor {
    fn assign(&mut self, specs: &[Spec]) {
        let mut owned = BTreeMap::new();
        for spec in specs {
            let seat = self
                .seats
                .entry(spec.home.clone())
                .or_insert_with(|| self.members.seat(&spec.home));
            if seat.owns(&spec.key(&self.instance.flow)) {
                // The checkpoint cannot undo a delivery or a plain send, so such a task waits until its previous owner has stopped.
                // Two readers of an outside source would disconnect each other.
                let is_fenced = spec.has_checkpoint
                    && spec.partition.is_none()
                    && !matches!(spec.kind, Kind::Deliver { .. });
                owned.insert(&spec.name, (spec, is_fenced || seat.is_settled()));
            }
        }
        for (name, running) in &self.running {
            if owned.get(name).is_none_or(|(spec, _)| **spec != running.spec) {
                running.stop.cancel();
            }
        }
        for (name, (spec, may_start)) in owned {
            if may_start && !self.running.contains_key(name) {
                let (task, stop) =
                    (Task::new(&self.instance, spec.clone()), self.stop.child_token());
                let handle = self.tasks.spawn(task::run(task, stop.clone()));
                self.running.insert(name.clone(), Running { spec: spec.clone(), stop, handle });
            }
        }
    }
}
