//! Reads the checkpoints of source queues, and changes them for a switch or an operator.
//!
//! The checkpoint of a queue is on its target broker if that broker can append copies, and otherwise on the home broker.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use futures_util::future::try_join_all;
use mirror::checkpoint::{self, Checkpoint};
use remoting::clock;
use tracing::warn;
use worker::Queue;

use crate::context::{Context, Link};
use crate::table::{Row, Rows, Table};

/// A change competes with the task of the queue, which writes as fast as it can while it has a backlog.
const ATTEMPTS_MAX: usize = 200;
/// The error of a proxy that still works on an earlier switch.
pub(crate) const RESTARTED: &str = "the mirror was restarted after this switch";

/// The key of one queue, and its newest value.
#[derive(Debug)]
pub(crate) struct Slot {
    pub(crate) table: Arc<Table>,
    pub(crate) key: String,
    /// Whether the copies and the checkpoint are written in one append.
    pub(crate) is_atomic: bool,
    /// The offset that the next write expects.
    pub(crate) offset: Option<i64>,
    pub(crate) checkpoint: Option<Checkpoint>,
}

impl Slot {
    pub(crate) async fn read(context: &Context, link: &Link) -> worker::Result<Self> {
        let Link { source, target, .. } = link;
        let key = checkpoint::key(&source.topic, &source.broker, source.id);
        if !stores_copies(context, &target.broker).await? {
            return Self::read_from(context.home.clone(), key, false).await;
        }
        let own = Self::read_from(context.target_table(&target.broker), key, true).await?;
        if own.checkpoint.is_some() || Arc::ptr_eq(&own.table, &context.home) {
            return Box::pin(own.follow(context)).await;
        }
        // The target may have been a RocketMQ broker when the copy began.
        let earlier = Self::read_from(context.home.clone(), own.key.clone(), false).await?;
        let is_here = earlier.checkpoint.as_ref().is_some_and(|it| it.handed_to.is_none());
        Ok(if is_here { earlier } else { own })
    }

    /// Returns the slot to which this one was handed over, and completes a handover that was interrupted.
    async fn follow(mut self, context: &Context) -> worker::Result<Self> {
        while let Some(broker) = self.checkpoint.as_mut().and_then(|it| it.handed_to.take()) {
            // A retirement can copy the value to the broker that it names.
            if broker == self.table.stored.broker {
                break;
            }
            let table = context.target_table(&broker);
            let handed = self.checkpoint.unwrap_or_default();
            self = Self::read_from(table, self.key, true).await?;
            while self.checkpoint.as_ref().is_none_or(|it| it.handovers < handed.handovers) {
                self.table.write(&self.key, self.offset, &handed.encode()).await?;
                self = Self::read_from(self.table, self.key, true).await?;
            }
        }
        Ok(self)
    }

    async fn read_from(table: Arc<Table>, key: String, is_atomic: bool) -> worker::Result<Self> {
        let row = table.read(&key).await?;
        let checkpoint = row.as_ref().map(|row| Checkpoint::decode(&row.value)).transpose()?;
        Ok(Self { table, key, is_atomic, offset: row.map(|row| row.offset), checkpoint })
    }

    /// Returns false if another writer has changed the key.
    pub(crate) async fn write(&mut self, checkpoint: Checkpoint) -> worker::Result<bool> {
        let checkpoint = Checkpoint { written_ms: clock::now_ms(), ..checkpoint };
        let offset = self.table.write(&self.key, self.offset, &checkpoint.encode()).await?;
        if offset.is_some() {
            (self.offset, self.checkpoint) = (offset, Some(checkpoint));
        }
        Ok(offset.is_some())
    }
}

/// The checkpoints by source queue, and the rows from which they were decoded.
#[derive(Debug, Default)]
pub(crate) struct Decoded {
    /// The rows of each table.
    rows: Vec<Rows>,
    checkpoints: Arc<HashMap<Queue, Checkpoint>>,
}

/// Returns the checkpoints of all queues that have one, by source queue. Only the changes since the previous call are
/// transferred, and the source is not asked.
pub(crate) async fn read_all(context: &Context) -> worker::Result<Arc<HashMap<Queue, Checkpoint>>> {
    let topics = context.topics();
    let links = topics.values().flat_map(|topic| &topic.links);
    let brokers: BTreeSet<&str> = links.map(|link| link.target.broker.as_str()).collect();
    let mut tables = vec![context.home.clone()];
    for broker in brokers {
        let table = context.target_table(broker);
        if !Arc::ptr_eq(&table, &context.home) && stores_copies(context, broker).await? {
            tables.push(table);
        }
    }
    let scans: Vec<_> =
        tables.iter().map(|table| table.scan_shared(checkpoint::KEY_PREFIX)).collect();
    let rows = try_join_all(scans).await?;

    // Several tasks ask every few seconds, also while the mirror is idle.
    let mut decoded = context.checkpoints.lock();
    if !decoded.rows.iter().map(Arc::as_ptr).eq(rows.iter().map(Arc::as_ptr)) {
        *decoded = Decoded { checkpoints: Arc::new(decode(&rows.concat())?), rows };
    }
    Ok(decoded.checkpoints.clone())
}

fn decode(rows: &[(String, Row)]) -> worker::Result<HashMap<Queue, Checkpoint>> {
    let mut all = HashMap::new();
    for (key, row) in rows {
        if let Some((topic, broker, id)) = checkpoint::parse_key(key) {
            let source = Queue { topic: topic.to_owned(), broker: broker.to_owned(), id };
            let found = Checkpoint::decode(&row.value)?;
            let rank = |it: &Checkpoint| (it.handovers, it.handed_to.is_none());
            if all.get(&source).is_none_or(|known| rank(known) <= rank(&found)) {
                all.insert(source, found);
            }
        }
    }
    Ok(all)
}

/// Moves a checkpoint to the broker that has its target queue now, because both are written in one append. Returns whether
/// the checkpoint is there.
pub(crate) async fn hand_over(
    context: &Context,
    link: &Link,
    broker: &str,
) -> worker::Result<bool> {
    for _ in 0..ATTEMPTS_MAX {
        let slot = Slot::read(context, link).await?;
        let Some(current) = slot.checkpoint.filter(|_| slot.is_atomic) else { return Ok(false) };
        let is_there = slot.table.stored.broker == broker;
        if is_there || !stores_copies(context, broker).await? {
            return Ok(is_there);
        }
        let handovers = current.handovers + 1;
        let handed_to = Some(broker.to_owned());
        let handed = Checkpoint { handovers, handed_to, ..current };
        slot.table.write(&slot.key, slot.offset, &handed.encode()).await?;
    }
    Err(contended(link).into())
}

/// Ends the copying of a queue until the next restart, and returns its final checkpoint. The source is not asked.
pub(crate) async fn fence(context: &Context, link: &Link) -> worker::Result<Checkpoint> {
    for _ in 0..ATTEMPTS_MAX {
        let slot = Slot::read(context, link).await?;
        let current = slot.checkpoint.clone().unwrap_or_default();
        let restarts = context.mirror.restarts;
        if current.restarts > restarts {
            return Err(RESTARTED.into());
        }
        if current.stopped && current.restarts == restarts {
            return Ok(current);
        }
        // The time stays, because it says when the end of the source was known.
        let stopped = Checkpoint { stopped: true, restarts, ..current };
        if slot.table.write(&slot.key, slot.offset, &stopped.encode()).await?.is_some() {
            return Ok(stopped);
        }
    }
    Err(contended(link).into())
}

/// Makes every commit fail that the task of a queue has prepared.
pub(crate) async fn interrupt(context: &Context, link: &Link) -> worker::Result<()> {
    for _ in 0..ATTEMPTS_MAX {
        let slot = Slot::read(context, link).await?;
        let Some(value) = slot.checkpoint.as_ref().map(Checkpoint::encode) else { return Ok(()) };
        if slot.table.write(&slot.key, slot.offset, &value).await?.is_some() {
            return Ok(());
        }
    }
    Err(contended(link).into())
}

/// Continues a queue behind the gap or the refused message that blocks it. Returns the number of skipped offsets, which is
/// 0 if the queue is not blocked.
pub(crate) async fn skip_gap(context: &Context, link: &Link) -> worker::Result<u64> {
    for _ in 0..ATTEMPTS_MAX {
        if let Some(skipped) = skip(context, link, &mut Slot::read(context, link).await?).await? {
            return Ok(skipped);
        }
    }
    Err(contended(link).into())
}

/// Makes one attempt of [`skip_gap`]. Returns `None` if another writer has changed the key.
pub(crate) async fn skip(
    context: &Context,
    link: &Link,
    slot: &mut Slot,
) -> worker::Result<Option<u64>> {
    let blocked = slot.checkpoint.as_ref().filter(|it| !it.stopped);
    let Some((from, after)) = blocked.and_then(|it| Some((it.next, it.after_block()?))) else {
        return Ok(Some(0));
    };
    let until = after.next;
    let skipped = after.next.abs_diff(from);
    if !slot.write(after).await? {
        return Ok(None);
    }
    context.counters.skipped_messages.add(skipped);
    let mirror = &context.definition().name;
    let topic = &link.source.topic;
    warn!(mirror, topic, queue = link.source.text(), from, until, "the mirror skips messages");
    Ok(Some(skipped))
}

async fn stores_copies(context: &Context, broker: &str) -> worker::Result<bool> {
    let kind = context.target.kind(broker).await;
    kind.map(|kind| kind.stores_copies).map_err(|failed| context.target.describe(&failed))
}

pub(crate) fn contended(Link { source, .. }: &Link) -> String {
    format!(
        "a proxy keeps changing the checkpoint of {}/{}; try again",
        source.topic,
        source.text()
    )
}
