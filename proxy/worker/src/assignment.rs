//! Divides tasks evenly among the live proxies, and runs this proxy's share.
//!
//! There is no leader: all proxies get the same member list from a queue's broker, and compute the
//! same queue owner.

mod liveness;
mod members;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use backend::Backend;
use backend::route::Route;
use futures_util::FutureExt as _;
use remoting::process::Shutdown;
use tokio::task::JoinSet;
use tracing::{debug, error};

use crate::topics::{self, Queue};
pub use liveness::WorkerGroup;
pub use members::Membership;

/// How often the queues and the member lists are fetched.
const REBALANCE_PERIOD: Duration = Duration::from_secs(1);

/// Work on a topic. One instance of the task runs for each readable queue of the topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Task {
    /// The hash of this name selects the proxy that owns the first queue, so it must be equal on
    /// all proxies.
    pub name: String,
    pub topic: String,
    /// If set, a missing topic is created with this many queues on each broker.
    pub create_queues: Option<i32>,
}

/// The tasks that an [`Assignment`] distributes, and the code that runs them.
///
/// A task for one queue normally runs on one proxy. It can run on two for a short time, for example
/// when a frozen proxy resumes, so tasks must tolerate duplicate work.
pub trait Workload {
    /// Identifies a task. To restart a task whose definition has changed, give it a new key.
    type Key: Clone + Ord + Send + 'static;

    /// Returns the current tasks of the whole group. Called before every rebalance.
    fn tasks(&mut self) -> Arc<BTreeMap<Self::Key, Task>>;

    /// Resolves when the tasks may have changed. A change made since the last call to `tasks` must
    /// not be missed.
    fn changed(&self) -> impl Future<Output = ()> + Send;

    /// Runs a task for one queue. The future should end within two seconds after `stop` is
    /// cancelled, because the next owner starts soon afterwards. If it returns early or panics, the
    /// next rebalance starts it again.
    fn run(
        &self,
        key: Self::Key,
        queue: Queue,
        stop: Shutdown,
    ) -> impl Future<Output = ()> + Send + 'static;
}

/// Runs each task of a [`Workload`] on one live proxy. Without tasks it sends no requests.
#[derive(Debug)]
pub struct Assignment<W: Workload> {
    backend: Arc<Backend>,
    workload: W,
    membership: Membership,
    /// The stop signal of each task that runs on this proxy, by task and queue.
    running: BTreeMap<(W::Key, Queue), Shutdown>,
    instances: JoinSet<(W::Key, Queue)>,
    shutdown: Shutdown,
}

impl<W: Workload> Assignment<W> {
    /// `proxy_id` becomes the first part of the client id that brokers list for this member.
    pub fn new(
        backend: Arc<Backend>,
        group: WorkerGroup,
        proxy_id: &str,
        workload: W,
        shutdown: Shutdown,
    ) -> Self {
        let membership = Membership::new(backend.clone(), group, proxy_id, shutdown.clone());
        let running = BTreeMap::new();
        let instances = JoinSet::new();
        Self { backend, workload, membership, running, instances, shutdown }
    }

    /// Runs until shutdown. Then waits for the running tasks and leaves the group, so that other
    /// proxies take over immediately.
    pub async fn run(mut self) {
        loop {
            let tasks = self.workload.tasks();
            self.rebalance(&tasks).await;
            let idle = tasks.is_empty() && self.running.is_empty();
            tokio::select! {
                () = self.workload.changed() => {}
                () = self.membership.changed() => {}
                () = tokio::time::sleep(REBALANCE_PERIOD), if !idle => {}
                () = self.shutdown.cancelled() => break,
            }
        }

        while self.instances.join_next().await.is_some() {}
        self.membership.leave().await;
    }

    async fn rebalance(&mut self, tasks: &BTreeMap<W::Key, Task>) {
        while let Some(ended) = self.instances.try_join_next() {
            if let Ok(instance) = ended {
                self.running.remove(&instance);
            }
        }

        if tasks.is_empty() {
            for stop in self.running.values() {
                stop.cancel();
            }
            if self.running.is_empty() {
                self.membership.leave().await;
            }
            return;
        }

        let assigned = self.assigned(tasks).await;
        for (instance, stop) in &self.running {
            if !assigned.contains(instance) {
                stop.cancel();
            }
        }

        for instance in assigned {
            if !self.running.contains_key(&instance) {
                self.start(instance);
            }
        }
    }

    /// Returns the tasks, each with its queue, that this proxy should run now.
    async fn assigned(&mut self, tasks: &BTreeMap<W::Key, Task>) -> BTreeSet<(W::Key, Queue)> {
        let mut assigned = BTreeSet::new();
        let mut reachable: BTreeMap<String, bool> = BTreeMap::new();
        for (key, task) in tasks {
            let Some((queues, route)) = queues(&self.backend, task).await else {
                // The topic's route is unavailable, so keep running this task for the same queues.
                assigned.extend(self.running.keys().filter(|(other, _)| other == key).cloned());
                continue;
            };

            // A broker must know all members before it decides about a queue that has moved to it.
            let is_static = !route.leaders.is_empty();
            if is_static {
                for holder in &route.brokers {
                    self.join(&holder.broker, &mut reachable).await;
                }
            }

            for (index, queue) in queues.into_iter().enumerate() {
                let index = if is_static { queue.id.unsigned_abs() as usize } else { index };
                let leader = route.leader(queue.id);
                let leader = leader.filter(|_| reachable.get(&queue.broker) != Some(&true));
                let broker = leader.unwrap_or(&queue.broker).to_owned();
                self.join(&broker, &mut reachable).await;
                let is_owner = self.membership.is_owner(&broker, &task.name, index);

                let instance = (key.clone(), queue);
                let runs_here = if self.running.contains_key(&instance) {
                    is_owner || !reachable[&broker]
                } else {
                    is_owner && self.membership.may_take_over(&broker)
                };
                if runs_here {
                    assigned.insert(instance);
                }
            }
        }

        self.membership.retain_heartbeats(|broker| reachable.contains_key(broker));
        assigned
    }

    /// Refreshes the member list of a broker once in each rebalance, and records whether the broker
    /// has answered.
    async fn join(&mut self, broker: &str, reachable: &mut BTreeMap<String, bool>) {
        if !reachable.contains_key(broker) {
            reachable.insert(broker.to_owned(), self.membership.join_group(broker).await);
        }
    }

    fn start(&mut self, instance: (W::Key, Queue)) {
        let stop = self.shutdown.child_token();
        self.running.insert(instance.clone(), stop.clone());

        let (key, queue) = instance.clone();
        let work = self.workload.run(key, queue, stop);
        self.instances.spawn(async move {
            if AssertUnwindSafe(work).catch_unwind().await.is_err() {
                let (_, queue) = &instance;
                let topic = &queue.topic;
                let queue = queue.text();
                error!(topic, queue, "a background task panicked and will be restarted");
            }
            instance
        });
    }
}

/// Returns the queues and the route of a task's topic, or `None` if the lookup fails.
async fn queues(backend: &Backend, task: &Task) -> Option<(Vec<Queue>, Arc<Route>)> {
    let topic = &task.topic;
    let route = match task.create_queues {
        Some(count) => topics::ensure(backend, topic, count).await.map(Some),
        None => backend.route(topic).await,
    };
    let route = route.inspect_err(|failed| debug!(topic, %failed, "cannot get a topic's route"));
    let route = route.ok()?.unwrap_or_default();

    let queues = topics::named_queues(backend, topic, &route).await;
    let queues = queues.inspect_err(|failed| debug!(topic, %failed, "cannot get a topic's queues"));
    Some((queues.ok()?, route))
}
