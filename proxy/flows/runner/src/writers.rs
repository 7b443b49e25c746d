//! Limits the watermark of a flow by the flows that write its source.
//!
//! A writer mixes the queues of its own source, and it can be paused or behind, so its target shows
//! neither order nor silence. The reader therefore waits until each task of the writer has
//! processed the input that it had at the start of a round. A task that is further behind says in
//! its checkpoint how far its output has come in event time.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use protocol::reply::ReplyCode;
use remoting::clock;
use worker::offsets;

use crate::batch::SourceCheck;
use crate::checkpoint::Work;
use crate::host::Flow;
use crate::links::Links;
use crate::names;
use crate::shared::Instance;
use crate::store::{Task, complete_positions};
use crate::topology::{self, Kind, Topology};

/// How long a round waits for one stage of a writer. A task without output commits once a second.
/// The time doubles after each round without a result.
const TIMEOUT_MIN: Duration = Duration::from_secs(2);
const DOUBLINGS_MAX: u32 = 5;
const POLL_MIN: Duration = Duration::from_millis(50);
const POLL_MAX: Duration = Duration::from_secs(1);
/// An event passes at most this many flows.
const DEPTH_MAX: usize = 8;

#[derive(Debug, Default)]
pub(crate) struct Writers {
    links: Arc<Links>,
    /// The writers and their own writers, by id.
    known: HashMap<String, (Arc<Instance>, Topology)>,
    doublings: u32,
    /// The last flow in this round that is paused and has unprocessed messages.
    paused: Option<String>,
}

/// A task of a writer at the end of the wait for it.
#[derive(Debug)]
pub(crate) struct Observation {
    pub(crate) kind: Kind,
    pub(crate) work: Work,
    /// Whether the task has processed the input that it had when the wait began.
    pub(crate) is_done: bool,
}

/// The progress of a writer in one round.
#[derive(Debug)]
pub(crate) struct WriterProgress {
    pub(crate) tasks: Vec<Observation>,
    /// Whether the flows that write the writer's own source are done, if there are any.
    pub(crate) is_upstream_done: Option<bool>,
}

impl Writers {
    /// Lowers the limit of a source check, which then holds once the source is read to its present end.
    /// Returns whether the source has writers.
    pub(crate) async fn limit(
        &mut self,
        reader: &Instance,
        source_check: &mut SourceCheck,
    ) -> bool {
        let links = reader.shared.links.lock().clone();
        if !Arc::ptr_eq(&links, &self.links) {
            *self = Self { links: links.clone(), ..Self::default() };
        }

        let writers = links.writers(&reader.flow);
        for writer in writers {
            let observed = self.observe(reader, writer, 1).await;
            let limit_ms = limit_of(&reader.flow, writer, &observed, clock::now_ms());
            source_check.limit_ms = source_check.limit_ms.min(limit_ms);
            if writer.paused && limit_ms <= source_check.limit_ms
                || limit_ms == i64::MIN && self.doublings > 1
            {
                source_check.awaited = Some(writer.plan.name().to_owned());
            }
        }

        source_check.awaited = self.paused.take().or_else(|| source_check.awaited.take());
        let doubled = DOUBLINGS_MAX.min(self.doublings + 1);
        self.doublings = if source_check.limit_ms == i64::MIN { doubled } else { 0 };
        !writers.is_empty()
    }

    /// Follows the present input of a flow through its stages.
    async fn observe(&mut self, reader: &Instance, flow: &Flow, depth: usize) -> WriterProgress {
        let links = self.links.clone();
        let mut upstream = None;
        for writer in links.writers(flow).iter().filter(|_| depth < DEPTH_MAX) {
            let observed = Box::pin(self.observe(reader, writer, depth + 1)).await;
            upstream = Some(upstream.unwrap_or(true) && observed.is_done());
        }

        let (instance, topology) =
            self.known.entry(flow.identity.id.clone()).or_insert_with(|| {
                let instance = Instance::new(reader.shared.clone(), flow.clone(), Arc::default());
                (instance, Topology::default())
            });
        topology::refresh_routes(instance).await;
        Box::pin(topology.update(instance)).await;

        let stage_of = |kind: &Kind| match kind {
            Kind::Source { .. } => Some(0),
            Kind::Keyed { stage, .. } => Some(*stage),
            Kind::Forward => Some(flow.plan.stages()),
            Kind::Deliver { .. } | Kind::Redrive { .. } => None,
        };

        let specs = topology.tasks(flow);
        let timeout = TIMEOUT_MIN * (1 << self.doublings);
        let mut tasks = Vec::new();
        for stage in 0..=flow.plan.stages() {
            let specs = specs.iter().filter(|spec| stage_of(&spec.kind) == Some(stage));
            let waits =
                specs.map(|spec| await_task(Task::new(instance, spec.clone()), timeout, &links));
            tasks.extend(join_all(waits.collect::<Vec<_>>()).await);
        }

        if flow.paused && !tasks.iter().all(|task| task.is_done) {
            self.paused = Some(flow.plan.name().to_owned());
        }
        WriterProgress { tasks, is_upstream_done: upstream }
    }
}

impl WriterProgress {
    fn is_done(&self) -> bool {
        self.is_upstream_done.unwrap_or(true) && self.tasks.iter().all(|task| task.is_done)
    }
}

/// The watermark that a reader can have without missing an event that the writer has yet to store.
pub(crate) fn limit_of(
    reader: &Flow,
    writer: &Flow,
    observed: &WriterProgress,
    now_ms: i64,
) -> i64 {
    let options = reader.plan.options();
    let is_done = observed.is_done();
    let is_stateful = writer.plan.stages() > 1;
    let all_or_nothing = |is_done: bool| if is_done { i64::MAX } else { i64::MIN };

    let of_task = |Observation { kind, work, is_done: is_task_done }: &Observation| match kind {
        Kind::Keyed { .. } => {
            let has_time = !is_done && writer.has_event_time();
            let reached_ms =
                work.progress.filter(|_| has_time).map(|progress| progress.watermark_ms);
            let limit_ms = reached_ms.unwrap_or_else(|| all_or_nothing(is_done));
            let limit_ms = limit_ms.min(work.deadline_ms.unwrap_or(i64::MAX));
            limit_ms.saturating_sub(writer.plan.reach_ms() + 1)
        }
        Kind::Source { .. } if is_stateful => i64::MAX,
        // The queues of this source are out of order themselves.
        Kind::Source { .. } if observed.is_upstream_done.is_some() => all_or_nothing(is_done),
        Kind::Source { .. } => match work.written.get(&reader.identity.id) {
            Some(newest) if !is_task_done || now_ms - newest.at_ms < options.idle_ms => {
                newest.time_ms.saturating_sub(reader.plan.lateness_ms_max())
            }
            _ => all_or_nothing(*is_task_done),
        },
        _ => all_or_nothing(*is_task_done),
    };

    observed.tasks.iter().map(of_task).min().unwrap_or(i64::MAX)
}

/// Waits until a task has processed its present input. It gives up when a flow changes.
async fn await_task(task: Task, timeout: Duration, links: &Arc<Links>) -> Observation {
    let started = clock::instant();
    let started_ms = clock::now_ms();
    let mut ends = HashMap::new();
    let mut pause = POLL_MIN;

    loop {
        let (work, is_done) =
            Box::pin(examine(&task, &mut ends, started_ms)).await.unwrap_or_default();
        let has_changed = !Arc::ptr_eq(links, &task.instance.shared.links.lock());
        if is_done || has_changed || started.elapsed() >= timeout {
            return Observation { kind: task.spec.kind, work, is_done };
        }
        tokio::time::sleep(pause).await;
        pause = POLL_MAX.min(pause * 3 / 2);
    }
}

/// Returns the work of a task, and whether it has reached the `ends` of its inputs. These are found
/// in the first call.
async fn examine(
    task: &Task,
    ends: &mut HashMap<String, i64>,
    started_ms: i64,
) -> worker::Result<(Work, bool)> {
    let checkpoint = task.stored().await?.unwrap_or_default();
    let flow = &task.instance.flow;

    // Output that did not fit into its commit is not in the target yet, although the checkpoint
    // describes it.
    if checkpoint.has_overflow() {
        return Ok((Work::default(), false));
    }

    let is_reading = checkpoint.revision >= flow.revision && checkpoint.waiting.is_none();
    let mut work = checkpoint.work;
    complete_positions(task, &mut work).await?;
    if task.spec.partition.is_some() {
        let bookmark = work.partition.clone().unwrap_or_default();
        let is_done = is_reading && bookmark.is_at_end || bookmark.stored_ms >= Some(started_ms);
        return Ok((work, is_done));
    }

    let cluster = task.cluster();
    let mut is_done = true;
    for position in work.positions.iter().filter(|position| !task.is_retired(position)) {
        let Some(queue) = names::parse_queue(&position.queue) else { continue };
        if !ends.contains_key(&position.queue) {
            let end = match offsets::max(&*cluster.backend()?, &queue).await {
                Err(failed) if failed.has_code(ReplyCode::TopicNotExist) => 0,
                end => end?,
            };
            ends.insert(position.queue.clone(), end);
        }

        let offset = position.offset.max(0);
        let end = ends[&position.queue];
        if is_done && offset < end {
            let next = cluster.peek(&queue, offset, task.tags().as_deref()).await?;
            is_done = next.is_none_or(|(offset, _)| offset >= end);
        }
    }
    Ok((work, is_done))
}
