//! Reads and stops the flow of the same name in another cluster.
//!
//! A snapshot needs no pause of that flow. The checkpoints are read against the direction of the events, so a task is
//! never saved with input that its sender's saved checkpoint lacks. The messages between the two are read last.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use protocol::reply::ReplyCode;
use remoting::clock;
use worker::{Commit, Outcome, Queue, offsets};

use super::in_flight;
use super::snapshot::{Saved, Snapshot};
use crate::checkpoint::{Checkpoint, Handover, Work};
use crate::journal;
use crate::log::BrokerLog;
use crate::names;
use crate::shared::Instance;
use crate::store::{Task, complete_positions};
use crate::topology::{Kind, Spec, Topology};

const TASKS_AT_ONCE: usize = 32;
/// How long the list of tasks is reused.
const DISCOVERY_PERIOD: Duration = Duration::from_secs(5);
/// How long a flow whose steps are stopped may take to deliver the events in its outbox.
const DELIVERY_PATIENCE: Duration = Duration::from_secs(10);
const CHECK_PERIOD: Duration = Duration::from_millis(200);
/// A busy task replaces its checkpoint continuously, so the first attempts to stop it may conflict.
const STOP_ATTEMPTS: usize = 200;

/// A flow of another cluster.
#[derive(Debug)]
pub struct RemoteFlow {
    /// Has the plan of this cluster's flow, and the identity and the brokers of the other one.
    instance: Arc<Instance>,
    /// The names of the other flow's targets.
    targets: Vec<String>,
    topology: Topology,
    discovered_at: Option<Instant>,
    /// The tasks at the last reading, by name. A later reading transfers only the state that was added.
    known: HashMap<String, Reading>,
}

/// The last commit of a task.
#[derive(Debug, Clone)]
struct Reading {
    checkpoint: Checkpoint,
    /// The work of the checkpoint, with a position for each input.
    work: Work,
    state: Bytes,
}

impl RemoteFlow {
    pub(crate) fn new(instance: Arc<Instance>, targets: Vec<String>) -> Self {
        let topology = Topology::default();
        Self { instance, targets, topology, discovered_at: None, known: HashMap::new() }
    }

    /// Reads the last commit of each task. Returns false if none has made progress since the last call.
    pub async fn read(&mut self) -> worker::Result<bool> {
        let mut tasks = self.tasks().await?;
        tasks.sort_by_key(|task| Reverse(stage(&task.spec)));
        let mut known = HashMap::<String, Reading>::new();
        for tasks in tasks.chunk_by(|one, other| stage(&one.spec) == stage(&other.spec)) {
            let reads: Vec<_> =
                tasks.iter().map(|task| read(task, self.known.get(&task.spec.name))).collect();
            let readings: Vec<Reading> =
                stream::iter(reads).buffered(TASKS_AT_ONCE).try_collect().await?;
            known.extend(tasks.iter().map(|task| task.spec.name.clone()).zip(readings));
        }
        let is_same = |(name, now): (&String, &Reading)| {
            self.known.get(name).is_some_and(|before| before.work == now.work)
        };
        let has_changed = !known.iter().all(is_same);
        self.known = known;
        Ok(has_changed)
    }

    /// The site that has taken the flow over, as of the last [`Self::read`].
    pub fn successor(&self) -> Option<&str> {
        let mut handovers = self.known.values().filter_map(|it| it.work.handover.as_ref());
        handovers.next().map(|handover| handover.site.as_str())
    }

    /// Returns a snapshot with the commits of the last [`Self::read`]. `site` is the name of the other cluster.
    pub async fn snapshot(&self, site: &str, mirror: &str) -> worker::Result<Snapshot> {
        let instance = &self.instance;
        let mut room = in_flight::BYTES_MAX;
        let mut snapshot = Snapshot::new(&instance.flow, site, mirror);
        let specs = self.topology.tasks(&instance.flow);
        let read: Vec<_> =
            specs.iter().filter_map(|it| Some((it, self.known.get(&it.name)?))).collect();
        for (spec, Reading { work, state, .. }) in &read {
            snapshot.dead += work.counts.dead;
            snapshot.tasks.extend((stage(spec) != OUTBOX).then(|| Saved {
                name: spec.name.clone(),
                stage: stage(spec),
                partition: spec.partition.clone(),
                work: work.clone(),
                translation: None,
                state: state.clone(),
                messages: Vec::new(),
            }));
        }
        for (spec, reading) in read.into_iter().filter(|(spec, _)| stage(spec) > 0) {
            let task = Task::new(instance, spec.clone());
            for queue in Box::pin(in_flight::unread(&task, &reading.work, &mut room)).await? {
                match spec.kind {
                    Kind::Keyed { stage, .. } => {
                        in_flight::add_shuffle(&mut snapshot.tasks, stage - 1, queue)?;
                        continue;
                    }
                    Kind::Deliver { .. } if is_delivering(&task, &reading.checkpoint) => {
                        snapshot.undelivered += queue.len() as u64;
                        snapshot.in_delivery += queue.len() as u64;
                    }
                    Kind::Deliver { .. } => snapshot.undelivered += queue.len() as u64,
                    _ => {}
                }
                in_flight::add_outbox(&mut snapshot.tasks, instance.flow.plan.stages() - 1, queue);
            }
        }
        Ok(snapshot)
    }

    /// The offset of the last message that the flow had read in a source queue at the last [`Self::read`], and the latest
    /// store time up to it.
    pub fn last_read(&self, queue: &Queue) -> Option<(i64, i64)> {
        let task = self.known.get(&names::source_task(queue))?;
        task.work.positions.first()?.last
    }

    /// The offset after the last message of a source queue.
    pub async fn end(&self, queue: &Queue) -> worker::Result<i64> {
        Ok(offsets::max(&*self.instance.source.cluster.backend()?, queue).await?)
    }

    /// Whether [`Self::stop`] has the permission to write. Nothing is stored, because the condition never holds.
    pub async fn may_stop(&mut self) -> worker::Result<bool> {
        let mut tasks = self.tasks().await?;
        tasks.retain(|task| task.spec.has_checkpoint);
        tasks.dedup_by_key(|task| stage(&task.spec));
        for task in tasks {
            match write(&task, Some(i64::MAX), &Checkpoint::default()).await {
                Err(worker::Error::Invalid(_)) => return Ok(false),
                outcome => outcome?,
            };
        }
        Ok(true)
    }

    /// Stops all tasks until the flow is reset or takes the work back. `site` is the name of this cluster.
    pub async fn stop(&mut self, site: &str) -> worker::Result<()> {
        self.discovered_at = None;
        let mut tasks = self.tasks().await?;
        tasks.retain(|task| task.spec.has_checkpoint);
        let (deliveries, others): (Vec<_>, Vec<_>) =
            tasks.iter().partition(|task| matches!(task.spec.kind, Kind::Deliver { .. }));
        let stops: Vec<_> = others.into_iter().map(|task| stop(task, site)).collect();
        stream::iter(stops).buffered(TASKS_AT_ONCE).try_collect::<()>().await?;
        let started = clock::instant();
        for task in deliveries {
            // A delivery that is stopped before its commit would be repeated.
            while started.elapsed() < DELIVERY_PATIENCE && Box::pin(is_busy(task)).await? {
                tokio::time::sleep(CHECK_PERIOD).await;
            }
            stop(task, site).await?;
        }
        Ok(())
    }

    async fn tasks(&mut self) -> worker::Result<Vec<Task>> {
        let instance = &self.instance;
        let topology = &mut self.topology;
        let has_problems = !topology.problems.is_empty();
        if has_problems || self.discovered_at.is_none_or(|at| at.elapsed() > DISCOVERY_PERIOD) {
            Box::pin(topology.update(instance)).await;
            self.discovered_at = Some(clock::instant());
        }
        // A topic that does not exist has no position to copy. The caller knows the queues that must have one.
        let is_complete = topology.brokers().next().is_some() && instance.flow.reads_own_cluster();
        if let Some(problem) = topology.problems.first().filter(|_| !is_complete) {
            return Err(problem.clone().into());
        }
        let targets = instance.flow.plan.targets();
        let mut specs = topology.tasks(&instance.flow);
        specs.retain(|spec| match spec.kind {
            Kind::Deliver { target } => self.targets.contains(&targets[target].target.name),
            _ => true,
        });
        Ok(specs.into_iter().map(|spec| Task::new(instance, spec)).collect())
    }
}

/// The stage of the tasks that read an outbox.
const OUTBOX: usize = usize::MAX;

fn stage(spec: &Spec) -> usize {
    match spec.kind {
        Kind::Source { .. } | Kind::Redrive { .. } => 0,
        Kind::Keyed { stage, .. } => stage,
        Kind::Forward | Kind::Deliver { .. } => OUTBOX,
    }
}

async fn read(task: &Task, before: Option<&Reading>) -> worker::Result<Reading> {
    let checkpoint = Box::pin(task.stored()).await?.unwrap_or_default();
    if checkpoint.has_overflow() {
        return Err(unfinished(task));
    }
    let has_all_inputs = |it: &Reading| it.work.positions.len() >= task.spec.inputs.len();
    if let Some(before) = before.filter(|it| it.checkpoint == checkpoint && has_all_inputs(it)) {
        return Ok(before.clone());
    }
    let mut work = checkpoint.work.clone();
    let mut state = Vec::<u8>::new();
    Box::pin(complete_positions(task, &mut work)).await?;
    if matches!(task.spec.kind, Kind::Keyed { .. }) {
        let log = BrokerLog::new(&task.instance, &task.spec, None);
        let key = task.spec.key(&task.instance.flow);
        let before = before.filter(|it| it.checkpoint.snapshots == checkpoint.snapshots);
        let added = journal::read_changes(&log, &key, &checkpoint, before.map(|it| &it.checkpoint));
        let added = Box::pin(added).await;
        if Box::pin(task.stored()).await?.unwrap_or_default().snapshots != checkpoint.snapshots {
            return Err("the state has changed while it was read".into());
        }
        state = before.map(|it| it.state.to_vec()).unwrap_or_default();
        state.extend(added?);
    }
    Ok(Reading { checkpoint, work, state: state.into() })
}

fn unfinished(task: &Task) -> worker::Error {
    let name = &task.spec.name;
    format!("the task `{name}` has not finished a large commit; resume the flow if it is paused")
        .into()
}

/// Whether a task delivers each event as soon as it can.
fn is_delivering(task: &Task, checkpoint: &Checkpoint) -> bool {
    let Kind::Deliver { target } = task.spec.kind else { return false };
    let is_batched = task.instance.compile_target(target).is_ok_and(|it| it.target.batch.is_some());
    !is_batched && may_deliver(task, checkpoint)
}

fn may_deliver(task: &Task, checkpoint: &Checkpoint) -> bool {
    !task.instance.flow.paused && checkpoint.waiting.is_none()
}

/// Whether a task has events to deliver, and is able to deliver them.
async fn is_busy(task: &Task) -> worker::Result<bool> {
    let Reading { checkpoint, work, .. } = read(task, None).await?;
    let mut room = usize::MAX;
    Ok(may_deliver(task, &checkpoint)
        && in_flight::unread(task, &work, &mut room).await?.iter().any(|it| !it.is_empty()))
}

/// Marks the checkpoint of a task as handed over. The write fences the owner.
async fn stop(task: &Task, site: &str) -> worker::Result<()> {
    let flow = &task.instance.flow;
    let log = BrokerLog::new(&task.instance, &task.spec, None);
    let handover = Handover { site: site.to_owned(), state_resets: flow.identity.state_resets };
    for _ in 0..STOP_ATTEMPTS {
        let stored = journal::read_checkpoint(&log, &task.spec.key(flow)).await?;
        let offset = stored.as_ref().map(|it| it.0);
        let mut checkpoint = stored.unwrap_or_default().1;
        if checkpoint.work.handover.as_ref() == Some(&handover) {
            return Ok(());
        }
        if checkpoint.has_overflow() {
            return Err(unfinished(task));
        }
        checkpoint.revision = checkpoint.revision.max(flow.revision + 1);
        (checkpoint.owner, checkpoint.waiting) = (String::new(), Some(handover.reason()));
        checkpoint.work.handover = Some(handover.clone());
        if write(task, offset, &checkpoint).await? {
            return Ok(());
        }
    }
    Err(format!("the task `{}` keeps changing its checkpoint", task.spec.name).into())
}

/// Returns false after a conflict, and `Invalid` without the permission. A table that does not exist has no task to stop.
async fn write(task: &Task, offset: Option<i64>, checkpoint: &Checkpoint) -> worker::Result<bool> {
    let instance = &task.instance;
    let spec = &task.spec;
    let log = BrokerLog::new(instance, spec, None);
    let key = spec.key(&instance.flow);
    let value = checkpoint.encode();
    let commit = Commit::new(&key, offset, &value);
    match Box::pin(log.table.commit(&instance.shared.brokers.backend, commit)).await {
        Err(error) if error.outcome == Outcome::Conflict => Ok(false),
        Err(error) if error.refusal(ReplyCode::TopicNotExist).is_none() => {
            let reason = format!("cannot write to the topic `{}`: {error}", log.table.topic);
            let is_denied = error.refusal(ReplyCode::NoPermission).is_some();
            Err(if is_denied { worker::Error::Invalid(reason) } else { reason.into() })
        }
        _ => Ok(true),
    }
}
