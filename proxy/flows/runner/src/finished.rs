//! Marks the finished messages in the outboxes and shuffles of a flow, and compares the others with
//! the flow's limit.
//!
//! A mark is an offset of [`names::GROUP`]. Brokers keep the messages from the mark on, and purge
//! the earlier ones. Any proxy may move a mark, because it follows from stored checkpoints.
//!
//! **Invariant.** No reader needs a message before the mark. The reader of an outbox may have an
//! earlier position, since it does not need the messages of other readers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use backend::{Failed, PullResult};
use futures_util::future::join_all;
use tokio::sync::watch;
use tracing::debug;
use worker::{Queue, offsets, topics};

use crate::checkpoint::{Checkpoint, OLDEST};
use crate::log::BrokerLog;
use crate::shared::Instance;
use crate::topology::{Kind, Spec, Topology};
use crate::{large, names};

/// The shortest time between two rounds. An idle flow has none.
const PERIOD: Duration = Duration::from_secs(1);
/// The pause after a round that has failed.
pub(crate) const FAILURE_PAUSE: Duration = Duration::from_secs(10);
/// One round's search for the next message of a reader ends after this many pulls.
const PULLS_MAX: usize = 1024;

/// The tasks of a flow, each with its checkpoint or the reason why that cannot be read.
type Checkpoints<'s> = Vec<(&'s Spec, worker::Result<Option<Checkpoint>>)>;

/// A queue with messages after its mark.
struct Unmarked {
    queue: Queue,
    mark: i64,
    end: i64,
}

/// The result of one round on one broker.
struct Round {
    /// The size of the unfinished work.
    bytes: u64,
    /// Whether the marks are up to date.
    is_marked: bool,
}

/// Moves the marks after the commits of this proxy's tasks. Never returns.
pub(crate) async fn run(instance: &Arc<Instance>, mut topologies: watch::Receiver<Topology>) {
    loop {
        let topology = topologies.borrow_and_update().clone();
        let specs = topology.tasks(&instance.flow);
        let capable = topology.brokers().filter(|(_, is_capable)| *is_capable);
        let rounds = capable.map(|(broker, _)| round(instance, &specs, broker));
        let outcomes = join_all(rounds.collect::<Vec<_>>()).await;

        let bytes: u64 = outcomes.iter().map(|round| round.bytes).sum();
        let is_full = bytes > instance.backlog_bytes_max();
        instance.set_backlog_full(is_full);

        tokio::time::sleep(PERIOD).await;
        let has_failed = outcomes.iter().any(|round| !round.is_marked);
        // The tasks that empty the queues may run in other proxies.
        if !is_full {
            tokio::select! {
                () = instance.commits.notified() => {}
                Ok(()) = topologies.changed() => {}
                () = tokio::time::sleep(FAILURE_PAUSE), if has_failed => {}
            }
        }
    }
}

/// The outbox, and then the shuffle of each stateful stage.
pub(crate) fn work_topics(instance: &Instance) -> Vec<String> {
    let flow = &instance.flow;
    let shuffles = (1..flow.plan.stages()).map(|stage| names::shuffle_topic(&flow.identity, stage));
    [names::outbox_topic(&flow.identity)].into_iter().chain(shuffles).collect()
}

/// Moves the marks on one broker, and measures its unfinished work.
async fn round(instance: &Arc<Instance>, specs: &[Spec], broker: &str) -> Round {
    let outcome = Box::pin(move_marks(instance, specs, broker)).await;
    if let Err(reason) = &outcome {
        debug!(flow = instance.flow.plan.name(), broker, %reason, "cannot mark finished work");
    }

    let mut bytes = 0;
    for topic in work_topics(instance) {
        let backend = &instance.shared.brokers.backend;
        let Ok(more) = topics::work_bytes(backend, broker, &topic).await else {
            return Round { bytes, is_marked: false };
        };
        bytes += more;
    }
    Round { bytes, is_marked: outcome.is_ok() }
}

async fn move_marks(instance: &Arc<Instance>, specs: &[Spec], broker: &str) -> worker::Result<()> {
    // The ends come first, so that the checkpoints include the commits of all messages before them.
    let unmarked = unmarked(instance, broker).await?;
    if unmarked.is_empty() {
        return Ok(());
    }

    let is_reader = |spec: &Spec| matches!(spec.kind, Kind::Keyed { .. } | Kind::Forward);
    let involved =
        specs.iter().filter(|spec| spec.has_checkpoint && (spec.home == broker || is_reader(spec)));
    let reads =
        involved.map(|spec| async move { (spec, BrokerLog::checkpoint(instance, spec).await) });
    let checkpoints: Checkpoints<'_> = join_all(reads.collect::<Vec<_>>()).await;

    let mut outcome = Ok(());
    for unmarked in &unmarked {
        let queue = &unmarked.queue;
        let found = if !queue.topic.starts_with(names::OUTBOX_PREFIX) {
            shuffle_mark(&checkpoints, queue)
        } else if specs.iter().any(|spec| matches!(spec.kind, Kind::Source { .. })) {
            outbox_mark(instance, &checkpoints, unmarked).await
        } else {
            Err("the tasks that write the outbox are unknown".into())
        };

        match found.map(|mark| mark.min(unmarked.end)) {
            Ok(mark) if mark > unmarked.mark => {
                offsets::commit(&instance.shared.brokers.backend, names::GROUP, queue, mark)
                    .await?;
            }
            Ok(_) => {}
            Err(reason) => outcome = Err(reason),
        }
    }
    outcome
}

async fn unmarked(instance: &Instance, broker: &str) -> Result<Vec<Unmarked>, Failed> {
    let brokers = &instance.shared.brokers;
    let partitions = instance.flow.plan.options().partitions.cast_signed();

    let mut all = Vec::new();
    for topic in work_topics(instance) {
        if topics::config(&brokers.backend, broker, &topic).await?.is_none() {
            continue;
        }

        let queues = if topic.starts_with(names::OUTBOX_PREFIX) { 1 } else { partitions };
        for id in 0..queues {
            let queue = Queue { topic: topic.clone(), broker: broker.to_owned(), id };
            let end = offsets::max(&brokers.backend, &queue).await?;
            if end == 0 {
                continue;
            }

            let mark = brokers.mark(&queue).await?;
            all.extend((mark < end).then_some(Unmarked { queue, mark, end }));
        }
    }
    Ok(all)
}

/// A queue of a shuffle has one reader.
fn shuffle_mark(checkpoints: &Checkpoints<'_>, queue: &Queue) -> worker::Result<i64> {
    match checkpoints.iter().find(|(spec, _)| spec.inputs.contains(queue)) {
        Some((_, Ok(Some(checkpoint)))) => Ok(position(checkpoint, queue)),
        Some((_, Err(reason))) => Err(reason.clone()),
        _ => Ok(0),
    }
}

/// The first message that a reader of an outbox needs. Messages for a removed target have no
/// reader.
async fn outbox_mark(
    instance: &Instance,
    checkpoints: &Checkpoints<'_>,
    Unmarked { queue, mark, end }: &Unmarked,
) -> worker::Result<i64> {
    let flow = &instance.flow;
    let mut receivers: BTreeSet<&String> = flow.identity.homes.iter().collect();
    let mut positions = BTreeMap::new();
    let mut first = *end;
    for (spec, stored) in checkpoints {
        let checkpoint = match stored {
            Ok(checkpoint) => checkpoint.as_ref(),
            // The reader on another broker may be down for long, and have nothing to read.
            Err(_) if spec.home != queue.broker => None,
            Err(reason) => return Err(reason.clone()),
        };
        if let Some(tag) = spec.outbox_tag(flow).filter(|_| spec.inputs.contains(queue)) {
            let offset = checkpoint.map_or(OLDEST, |checkpoint| position(checkpoint, queue));
            positions.insert(tag, offset);
        }

        let Some(Checkpoint { revision, work, .. }) = checkpoint else { continue };
        if *revision > flow.revision {
            return Err("a newer revision of the flow may have other targets".into());
        }
        if spec.home == queue.broker {
            first = first.min(large::first_needed(work).unwrap_or(first));
            // The cluster does not list a broker that is down, but its messages must wait for it.
            receivers.extend(work.layouts.values().flat_map(BTreeMap::keys));
            receivers.extend(work.lanes.values().flat_map(BTreeMap::keys));
        }
    }

    receivers.retain(|broker| **broker != queue.broker && !flow.identity.retired.contains(broker));
    for broker in receivers {
        positions.entry(names::broker_tag(broker)).or_insert(OLDEST);
    }

    let min = offsets::min(&instance.shared.brokers.backend, queue).await?;
    for (tag, position) in positions {
        let start = if position == OLDEST { min } else { position };
        first = next_with_tag(instance, queue, &tag, start.max(*mark), first).await?;
    }
    Ok(first)
}

/// The offset of a task's next message in a queue, or [`OLDEST`].
fn position(checkpoint: &Checkpoint, queue: &Queue) -> i64 {
    let name = names::queue_name(queue);
    let position = checkpoint.work.positions.iter().find(|position| position.queue == name);
    position.map_or(OLDEST, |position| position.offset)
}

/// Passes the messages with other tags, up to `end`. It stops before a gap, which the reader must
/// report.
async fn next_with_tag(
    instance: &Instance,
    queue: &Queue,
    tag: &str,
    mut offset: i64,
    end: i64,
) -> Result<i64, Failed> {
    for _ in 0..PULLS_MAX {
        if offset >= end {
            break;
        }
        match instance.shared.local.pull(queue, offset, 1, Some(tag), Duration::ZERO).await? {
            PullResult::Nothing { next_offset } if next_offset > offset => offset = next_offset,
            PullResult::Found { records, .. } => {
                offset = topics::decode(&records).next().map_or(offset, |first| first.queue_offset);
                break;
            }
            PullResult::Nothing { .. } | PullResult::Moved { .. } => break,
        }
    }
    Ok(offset.min(end))
}
