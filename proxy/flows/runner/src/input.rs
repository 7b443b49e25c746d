//! Reads the queues of a task, and hands out their messages while it moves the task's positions.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use backend::{Failed, PullResult};
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use protocol::archives::RecordPlace;
use protocol::properties;
use protocol::record::Record;
use protocol::reply::ReplyCode;
use remoting::clock;
use remoting::workers::give_way_in_bulk;
use tracing::warn;
use worker::{Queue, offsets, topics};

use crate::brokers::Brokers;
use crate::checkpoint::{OLDEST, Position, Work};
use crate::meter::{BROKER_PAUSE_MAX, Retry, TaskMeter};
use crate::names;
use crate::source::Cluster;

const PULL_MESSAGES: i64 = 1024;
/// How long a pull waits. Idle flows cost one request for each queue in this period.
const POLLING: Duration = Duration::from_secs(60);
/// Networks between clusters often drop silent connections, so pulls from another cluster wait
/// less.
const POLLING_REMOTE: Duration = Duration::from_secs(15);

/// The reader of one queue.
#[derive(Debug)]
pub(crate) struct Input {
    pub(crate) cluster: Cluster,
    pub(crate) queue: Queue,
    pub(crate) tags: Option<String>,
    pub(crate) position: Position,
    /// If set, the reader ends at this offset.
    pub(crate) end: Option<i64>,
    pub(crate) gaps: Gaps,
    /// Whether the topic is compacted. For a source topic, it is unknown until a filter or a gap
    /// makes it matter.
    pub(crate) is_compacted: Option<bool>,
    /// For an internal topic, the means to create it and its number of queues.
    pub(crate) creates: Option<(Arc<Brokers>, u32)>,
}

/// The reaction to messages that were deleted before the task read them.
#[derive(Debug, Clone)]
pub(crate) struct Gaps {
    /// The task continues after a gap that begins before this offset.
    pub(crate) skipped_before: i64,
    /// The remedy that the task shows at any other gap.
    pub(crate) advice: String,
}

/// The result of one pull.
#[derive(Debug)]
pub(crate) struct Pulled {
    /// The index of the input, and of its position.
    input: usize,
    read: Read,
    /// The position after the records.
    next: Position,
}

/// The messages between two positions of a reader.
#[derive(Debug, Default)]
struct Read {
    /// All of them can be decoded.
    records: Bytes,
    /// Whether one of them has the property of a mirror's copy.
    has_marks: bool,
    missed: Missed,
}

/// The numbers of messages that a reader has passed because they no longer exist.
#[derive(Debug, Default)]
struct Missed {
    /// Retention has deleted them.
    skipped: u64,
    /// Compaction has removed them.
    compacted: u64,
}

/// The result of checking a queue at a reader's position.
struct Inspection {
    /// The lowest offset that can be read.
    min: i64,
    /// The first offset that has a new message although the reader has passed it.
    replaced: Option<i64>,
    /// Whether the queue ends before the position.
    is_short: bool,
}

/// The messages that a task has pulled and not processed.
#[derive(Debug, Default)]
pub(crate) struct Backlog(VecDeque<Pulled>);

impl Input {
    /// Yields the messages of the queue. Failed requests are repeated, and `meter` shows the reason
    /// meanwhile.
    pub(crate) fn read(self, index: usize, meter: &Arc<TaskMeter>) -> BoxStream<'static, Pulled> {
        let start = (self, meter.retry(BROKER_PAUSE_MAX), true);
        let next = move |(mut input, mut retry, is_first): (Self, Retry, bool)| async move {
            if input.end.is_some_and(|end| input.position.offset >= end) {
                return None;
            }

            let read = input.next(&mut retry, is_first).await;
            let pulled = Pulled { input: index, read, next: input.position.clone() };
            Some((pulled, (input, retry, false)))
        };
        stream::unfold(start, next).boxed()
    }

    /// Waits until the position changes. Returns the records and the missing messages that it has
    /// passed.
    async fn next(&mut self, retry: &mut Retry, mut is_in_doubt: bool) -> Read {
        loop {
            let before = (self.position.offset, self.position.last);
            let outcome = if is_in_doubt {
                let without_records =
                    |skipped| Read { missed: Missed { skipped, compacted: 0 }, ..Read::default() };
                Box::pin(self.verify()).await.map(|skipped| skipped.map(without_records))
            } else {
                self.pull().await.map_err(|failed| self.describe(&failed).into())
            };
            is_in_doubt = !matches!(outcome, Ok(Some(_)));

            if outcome.is_ok() {
                while self.lacks_time()
                    && let Err(failed) = Box::pin(self.add_time()).await
                {
                    retry.failed(self.describe(&failed)).await;
                }
                retry.succeeded();
            }

            match outcome {
                Ok(Some(read)) => {
                    if (self.position.offset, self.position.last) != before {
                        return read;
                    }
                }
                // The offset is outside the queue. The pause matters if it stays beyond the end.
                Ok(None) => tokio::time::sleep(BROKER_PAUSE_MAX / 4).await,
                Err(reason) => retry.failed(reason).await,
            }
        }
    }

    async fn pull(&mut self) -> Result<Option<Read>, Failed> {
        // The broker's filter would leave gaps that look like those of compaction. The task applies
        // the filter itself.
        if self.tags.is_some() && self.is_compacted().await? {
            self.tags = None;
        }

        let offset = self.position.offset;
        let count = self.end.map_or(PULL_MESSAGES, |end| PULL_MESSAGES.min(end - offset)) as i32;
        let polling = if self.cluster.is_remote() { POLLING_REMOTE } else { POLLING };
        let pulling = self.cluster.pull(&self.queue, offset, count, self.tags.as_deref(), polling);
        let (records, next_offset) = match pulling.await? {
            PullResult::Found { records, next_offset } => (records, next_offset),
            PullResult::Nothing { next_offset } if next_offset >= offset => {
                (Bytes::new(), next_offset)
            }
            PullResult::Nothing { .. } | PullResult::Moved { .. } => return Ok(None),
        };
        give_way_in_bulk(records.len());

        let mut position = self.position.clone();
        let mut absent = (next_offset - offset).max(0).unsigned_abs();
        let mut has_marks = false;
        let mut rest = &records[..];
        while !rest.is_empty() {
            let (record, bytes) =
                Record::decode(rest).map_err(|error| Failed::Unreadable(error.to_string()))?;
            position.pass(record.queue_offset, record.store_timestamp);
            has_marks |= properties::contains(record.properties, mirror::mark::FROM);
            absent = absent.saturating_sub(1);
            rest = &rest[bytes..];
        }

        let compacted = if absent > 0 && self.is_compacted().await? { absent } else { 0 };
        self.position = Position { offset: next_offset, ..position };
        give_way_in_bulk(records.len());
        Ok(Some(Read { records, has_marks, missed: Missed { skipped: 0, compacted } }))
    }

    async fn is_compacted(&mut self) -> Result<bool, Failed> {
        if self.is_compacted.is_none() {
            let lag_ms = Box::pin(self.cluster.compaction_lag_ms(&self.queue.topic)).await?;
            self.is_compacted = Some(lag_ms.is_some());
        }
        Ok(self.is_compacted == Some(true))
    }

    /// Whether a source task has passed offsets without reading a message, as after a purge or with
    /// a filter. Only a store time lets it notice that the queue was created again.
    fn lacks_time(&self) -> bool {
        let is_source = self.creates.is_none() && self.end.is_none();
        is_source && self.position.offset > 0 && self.position.last.is_none()
    }

    /// Takes the store time of the message before the position, or the present if that is gone.
    async fn add_time(&mut self) -> Result<(), Failed> {
        let offset = self.position.offset;
        let found = self.cluster.position(&self.queue, offset).await?;
        self.position.last = found.last.or_else(|| Some((offset - 1, clock::now_ms())));
        Ok(())
    }

    /// Checks that the queue still continues at the position. Returns the number of messages that
    /// are skipped, or `None` while the queue ends before the position.
    async fn verify(&mut self) -> worker::Result<Option<u64>> {
        let Inspection { min, replaced, is_short } =
            self.inspect().await.map_err(|failed| self.describe(&failed))?;
        let queue = &self.position.queue;
        let offset = self.position.offset;

        // The position never moves back only because the queue is shorter: a replica that lags
        // looks the same.
        if let Some(replaced) = replaced {
            warn!(
                queue,
                offset,
                replaced,
                "a queue has lost messages that a flow had read; reading the new ones"
            );
            self.position.offset = replaced;
            self.position.last = None;
            return Ok(Some(0));
        }
        if offset >= min {
            // A pull would not notice that a short queue has just grown beyond the position.
            return Ok((!is_short).then_some(0));
        }

        let mark = self.outbox_mark().await.map_err(|failed| self.describe(&failed))?;
        let first = offset.max(mark).min(min);
        let missing = if offset == OLDEST { 0 } else { min.abs_diff(first) };
        if missing > 0 && first >= self.gaps.skipped_before {
            return Err(format!(
                "the messages from offset {first} to {} of the queue `{queue}` were deleted before \
                 the flow read them; {}",
                min - 1,
                self.gaps.advice
            )
            .into());
        }

        if missing > 0 {
            warn!(queue, missing, "messages were deleted before a flow read them");
        }
        self.position.offset = min;
        Ok(Some(missing))
    }

    /// The mark of an outbox, before which this reader needs no message. Other queues have 0.
    async fn outbox_mark(&self) -> Result<i64, Failed> {
        match &self.creates {
            Some((brokers, _)) if self.queue.topic.starts_with(names::OUTBOX_PREFIX) => {
                brokers.mark(&self.queue).await
            }
            _ => Ok(0),
        }
    }

    async fn inspect(&self) -> Result<Inspection, Failed> {
        let cluster = &self.cluster;
        let queue = &self.queue;
        let backend = self.cluster.backend()?;
        if let Some((brokers, queues)) = &self.creates {
            brokers.ensure(&queue.broker, &queue.topic, *queues).await?;
        }

        // Unlike a query for offsets, a pull checks the topic and the permissions. It also accepts
        // an offset that compaction has removed.
        let offset = self.position.offset;
        let pulled = cluster.pull(queue, offset.max(0), 1, None, Duration::ZERO).await;
        if let (Err(failed), Some((brokers, _))) = (&pulled, &self.creates)
            && failed.has_code(ReplyCode::TopicNotExist)
        {
            brokers.forget(&queue.broker);
        }

        let pulled = pulled?;
        let is_short = matches!(
            pulled,
            PullResult::Moved { next_offset } | PullResult::Nothing { next_offset }
                if next_offset < offset
        );
        let min = match pulled {
            PullResult::Moved { .. } => offsets::min(&backend, queue).await?,
            _ => offset.max(0),
        };

        let replaced = cluster.first_replaced(queue, &self.position).await?;
        Ok(Inspection { min, replaced, is_short })
    }

    fn describe(&self, failed: &Failed) -> String {
        format!("cannot read the queue `{}`: {failed}", self.position.queue)
    }
}

impl Pulled {
    pub(crate) fn bytes(&self) -> usize {
        self.read.records.len()
    }

    /// Whether a message may be a mirror's copy.
    pub(crate) fn may_have_copies(&self) -> bool {
        self.read.has_marks
    }

    /// The store time of the first message.
    pub(crate) fn stored_ms(&self) -> Option<i64> {
        topics::decode(&self.read.records).next().map(|record| record.store_timestamp)
    }
}

impl Backlog {
    pub(crate) fn extend(&mut self, pulls: Vec<Pulled>) {
        self.0.extend(pulls);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The index of the input from which the last message came.
    pub(crate) fn input(&self) -> Option<usize> {
        self.0.front().map(|pulled| pulled.input)
    }

    /// Whether the pull from which the last message came may have a mirror's copies.
    pub(crate) fn may_have_copies(&self) -> bool {
        self.0.front().is_none_or(Pulled::may_have_copies)
    }

    /// Returns the bytes of the next message and moves the position past it. [`record()`] decodes
    /// the bytes.
    pub(crate) fn next(&mut self, work: &mut Work) -> Option<Bytes> {
        loop {
            let pulled = self.0.front_mut()?;
            let position = &mut work.positions[pulled.input];
            if let Ok(place) = RecordPlace::of(&pulled.read.records) {
                position.pass(place.queue_offset, place.store_timestamp);
                return Some(pulled.read.records.split_to(place.bytes));
            }

            let pulled = self.0.pop_front()?;
            *position = pulled.next;
            work.counts.skipped += pulled.read.missed.skipped;
            work.counts.compacted += pulled.read.missed.compacted;
        }
    }
}

/// Decodes a result of [`Backlog::next`].
pub(crate) fn record(bytes: &[u8]) -> Record<'_> {
    Record::decode(bytes).expect("the pull has decoded these bytes").0
}
