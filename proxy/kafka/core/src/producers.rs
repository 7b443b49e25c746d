//! The appends of producers. Brokers judge their sequence numbers (`batches`). Transactions, and
//! idempotent producers at cluster level 1, use appends that are conditional on the stored state.

mod batches;
mod decision;

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use backend::Backend;
use backend::append::{AppendError, Appended, Condition, CopyEntry, GroupEntry};
use futures_util::future::BoxFuture;
use kafka_protocol::ResponseError::InvalidTxnState;
use parking_lot::Mutex;
use protocol::kafka::{GUARD_PROPERTY, Guard, producer_state, producers_topic};
use protocol::properties::{self, name};
use worker::Queue;
use worker::topics::unavailable;

use crate::error::Refusal;
use crate::topics::{Target, Topic};
pub use batches::{Produced, earliest_start_ms};
pub use decision::Decision;
pub use protocol::kafka::producer_state::{Judgement, Sequence, Staging, State};

/// An id has the minute of its creation above these bits, and a counter in them.
pub const COUNTER_BITS: u32 = 36;
const CACHED_MAX: usize = 100_000;
const ATTEMPTS_MAX: usize = 5;

/// The answer for a batch, unless its append has failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// The batch is stored at this offset, which is -1 if it is no longer known.
    Stored(i64),
    OldEpoch,
    OutOfOrder,
    /// The batch does not fit the state of its transaction.
    Refused(Refusal),
}

impl Verdict {
    /// Returns `None` for a batch that is to be appended.
    pub fn of(judgement: Judgement) -> Option<Self> {
        match judgement {
            Judgement::Append => None,
            Judgement::Stored(offset) => Some(Self::Stored(offset)),
            Judgement::OldEpoch => Some(Self::OldEpoch),
            Judgement::OutOfOrder => Some(Self::OutOfOrder),
        }
    }

    fn in_transaction() -> Self {
        let message = "the producer has an open transaction, and the batch is not part of it";
        Self::Refused(Refusal::new(InvalidTxnState, message))
    }
}

/// Reads the states that the cache lacks.
pub trait StateSource: std::fmt::Debug + Send + Sync {
    /// Reads the newest state, also from the groups that had the partition before.
    fn load<'a>(
        &'a self,
        topic: &'a Topic,
        queue: &'a Queue,
        producer: i64,
        key: &'a str,
    ) -> BoxFuture<'a, Result<Loaded, AppendError>>;
}

#[derive(Debug)]
pub struct Producers {
    backend: Arc<Backend>,
    source: Arc<dyn StateSource>,
    /// The last confirmed write of each key on each broker group.
    cache: Mutex<HashMap<StateSlot, Row>>,
}

#[derive(Debug, Default)]
pub struct Row {
    /// The offset that the next write of the key expects.
    pub offset: Option<i64>,
    pub state: State,
}

/// The newest state that could be found.
#[derive(Debug)]
pub struct Loaded {
    pub row: Row,
    /// No newer state can have expired or been lost.
    pub is_complete: bool,
}

/// The place of a producer's state for one partition.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct StateSlot {
    /// The broker group.
    pub group: String,
    pub key: String,
}

pub fn slot(producer: i64, topic: &str, partition: i32, group: &str) -> StateSlot {
    StateSlot { group: group.to_owned(), key: producer_state::key(producer, topic, partition) }
}

/// Supplies the state for each attempt to store a batch: first from the cache, and after a conflict
/// from the brokers.
#[derive(Debug)]
pub struct Attempts<'a> {
    pub slot: StateSlot,
    cached: Option<Row>,
    left: Range<usize>,
    producers: &'a Producers,
    topic: &'a Topic,
    queue: &'a Queue,
    producer: i64,
}

impl Attempts<'_> {
    /// The state for the next attempt. Fails when the attempts are used up.
    pub async fn row(&mut self) -> Result<Loaded, AppendError> {
        if self.left.next().is_none() {
            return Err(AppendError::Conflict(
                "other connections use the same producer id".to_owned(),
            ));
        }
        match self.cached.take() {
            Some(row) => Ok(Loaded { row, is_complete: true }),
            None => {
                let source = &self.producers.source;
                source.load(self.topic, self.queue, self.producer, &self.slot.key).await
            }
        }
    }
}

impl Producers {
    pub(crate) fn new(backend: Arc<Backend>, source: Arc<dyn StateSource>) -> Self {
        Self { backend, source, cache: Mutex::default() }
    }

    /// Stores a batch unless its sequence number forbids that.
    pub(crate) async fn append(
        &self,
        target: Target<'_>,
        batch: Sequence,
        copies: &[CopyEntry<'_>],
    ) -> Result<Verdict, AppendError> {
        let Target { topic, queue, .. } = target;
        let mut attempts = self.attempts(target, batch);
        let id = topic.id as u64;
        attempts.cached.take_if(|row| row.state.is_pending());

        loop {
            let Loaded { mut row, is_complete } = attempts.row().await?;
            if row.state.is_pending() {
                return Ok(Verdict::in_transaction());
            }
            if let Some(verdict) = Verdict::of(row.state.judge(id, batch, is_complete)) {
                return Ok(verdict);
            }
            row.state.push(id, batch);

            let key = &attempts.slot.key;
            let written = write(&self.backend, &queue.broker, key, None, &row, copies).await;
            let appended = match written {
                Err(AppendError::Conflict(_)) => continue,
                appended => appended?,
            };

            let offset = appended.messages[1].queue_offset;
            row.state.set_last_offset(offset);
            self.keep(attempts.slot, Row { offset: appended.key_offset, ..row });
            return Ok(Verdict::Stored(offset));
        }
    }

    pub fn attempts<'a>(
        &'a self,
        Target { topic, partition, queue }: Target<'a>,
        batch: Sequence,
    ) -> Attempts<'a> {
        let producer = batch.producer;
        let id = topic.id as u64;
        let slot = slot(producer, &topic.name, partition, &queue.broker);

        // Only an append proves that the cache is current, so all other verdicts need the stored
        // state.
        let cached =
            self.take(&slot).filter(|row| row.state.judge(id, batch, true) == Judgement::Append);
        Attempts { slot, cached, left: 0..ATTEMPTS_MAX, producers: self, topic, queue, producer }
    }

    pub fn take(&self, slot: &StateSlot) -> Option<Row> {
        self.cache.lock().remove(slot)
    }

    pub fn keep(&self, slot: StateSlot, row: Row) {
        let mut cache = self.cache.lock();
        if cache.len() >= CACHED_MAX {
            cache.clear();
        }
        cache.insert(slot, row);
    }
}

/// Appends a producer's state and `copies` atomically, unless the key has changed since `row` was
/// read.
pub async fn write(
    backend: &Backend,
    broker: &str,
    key: &str,
    guard: Option<&Guard>,
    row: &Row,
    copies: &[CopyEntry<'_>],
) -> Result<Appended, AppendError> {
    let topic = producers_topic(broker);
    let value = row.state.encode();
    let mut keys = Vec::with_capacity(name::KEYS.len() + key.len() + 2);
    properties::append(&mut keys, name::KEYS, key.as_bytes());
    if let Some(guard) = guard {
        properties::append(&mut keys, GUARD_PROPERTY, &coordinator::encode(guard));
    }

    let flag = row.state.flag();
    let state = GroupEntry { flag, ..GroupEntry::plain(&topic, -1, &value, &keys) };
    let all = [&[state.into()], copies].concat();

    let condition = Condition { topic: &topic, key, expected: row.offset };
    confirmed(backend.append_copies(broker, Some(condition), &all).await?)
}

/// Fails if a failover can still remove the append.
pub(crate) fn confirmed(appended: Appended) -> Result<Appended, AppendError> {
    match appended.code {
        0 => Ok(appended),
        _ => Err(unconfirmed()),
    }
}

fn unconfirmed() -> AppendError {
    AppendError::Unknown(unavailable("the flush or replication was not confirmed"))
}
