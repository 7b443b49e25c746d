//! Idempotent producers: their ids, and appends that are conditional on their stored state.

mod state;

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;

use backend::append::{AppendError, Appended, Condition, CopyEntry, GroupEntry};
use backend::{Backend, Failed};
use kafka_protocol::ResponseError::InvalidTxnState;
use parking_lot::Mutex;
use protocol::attributes::COMPACTION_RETENTION_MS;
use protocol::header::query::ViewMessage;
use protocol::header::send::ReadKey;
use protocol::header::topic::CreateTopic;
use protocol::kafka::{GUARD_PROPERTY, Guard, PENDING_FLAG, producers_topic};
use protocol::properties::{self, name};
use protocol::record::Record;
use protocol::reply::ReplyCode;
use remoting::clock;
use worker::topics::{create_on, unavailable};
use worker::{ConfigStore, PutError, Queue};

use crate::error::Refusal;
use crate::topics::Topic;
use crate::topics::loader::Loader;
use crate::topics::table::PRODUCER_EXPIRY_MS;
pub(crate) use state::{Sequence, Staging, State, Verdict};

/// An id has the minute of its creation above these bits, and a counter in them.
const COUNTER_BITS: u32 = 36;
const BLOCK_IDS: i64 = 1 << 16;
const COUNTER_KEY: &str = "producers";
/// The allowance for differences between the clocks of servers.
const SKEW_MS: i64 = 600_000;
/// Appends to one queue of a compacted topic are serialized.
const STATE_QUEUES: i32 = 8;
const CACHED_MAX: usize = 100_000;
const ATTEMPTS_MAX: usize = 5;

#[derive(Debug)]
pub(crate) struct Producers {
    backend: Arc<Backend>,
    store: Arc<ConfigStore>,
    loader: Arc<Loader>,
    /// The counters that this proxy has reserved.
    block: tokio::sync::Mutex<Range<i64>>,
    /// The last confirmed write of each key on each broker group.
    cache: Mutex<HashMap<StateSlot, Row>>,
}

#[derive(Debug, Default)]
pub(crate) struct Row {
    /// The offset that the next write of the key expects.
    pub(crate) offset: Option<i64>,
    pub(crate) state: State,
}

/// A broker group, and the key of a producer's state in one partition.
pub(crate) type StateSlot = (String, String);

pub(crate) fn slot(producer: i64, topic: &str, partition: i32, group: &str) -> StateSlot {
    (group.to_owned(), format!("{producer}/{topic}/{partition}"))
}

/// Supplies the state for each attempt to store a batch: first from the cache, and after a conflict from the brokers.
pub(crate) struct Attempts<'a> {
    pub(crate) slot: StateSlot,
    cached: Option<Row>,
    left: Range<usize>,
    producers: &'a Producers,
    topic: &'a Topic,
    queue: &'a Queue,
    producer: i64,
}

impl Attempts<'_> {
    /// The state, and whether it is complete.
    pub(crate) async fn row(&mut self) -> Result<(Row, bool), AppendError> {
        if self.left.next().is_none() {
            return Err(AppendError::Conflict(
                "other connections use the same producer id".to_owned(),
            ));
        }
        match self.cached.take() {
            Some(row) => Ok((row, true)),
            None => {
                Box::pin(self.producers.load(self.topic, self.queue, self.producer, &self.slot.1))
                    .await
            }
        }
    }
}

impl Producers {
    pub(crate) fn new(backend: Arc<Backend>, store: Arc<ConfigStore>, loader: Arc<Loader>) -> Self {
        Self {
            backend,
            store,
            loader,
            block: tokio::sync::Mutex::default(),
            cache: Mutex::default(),
        }
    }

    pub(crate) async fn new_id(&self) -> Result<i64, PutError> {
        let mut block = self.block.lock().await;
        for _ in 0..ATTEMPTS_MAX {
            if let Some(counter) = block.next() {
                let minute = clock::now_ms() / 60_000;
                return Ok((minute << COUNTER_BITS) | (counter & ((1 << COUNTER_BITS) - 1)));
            }
            self.store.read_all().await?;
            let stored = self.store.get(COUNTER_KEY);
            // A failover can lose a reservation. The random gap makes it unlikely that its block is used twice.
            let gap = rand::random_range(0..1024) * BLOCK_IDS;
            let start = stored.as_ref().and_then(|it| it.value.as_i64()).unwrap_or(0) + gap;
            let end = serde_json::Value::from(start + BLOCK_IDS).into();
            match self.store.put(COUNTER_KEY, Some(end), stored.map(|it| it.revision)).await {
                Ok(_) => *block = start..start + BLOCK_IDS,
                Err(PutError::Conflict) => {}
                Err(failed) => return Err(failed),
            }
        }
        Err(PutError::Conflict)
    }

    /// Stores a batch unless its sequence number forbids that. The result is never [`Verdict::Append`].
    pub(crate) async fn append(
        &self,
        (topic, partition, queue): (&Topic, i32, &Queue),
        batch: Sequence,
        copies: &[CopyEntry<'_>],
    ) -> Result<Verdict, AppendError> {
        let (mut attempts, id) = (self.attempts((topic, partition, queue), batch), topic.id as u64);
        attempts.cached.take_if(|it| it.state.is_pending());
        loop {
            let (mut row, is_complete) = attempts.row().await?;
            match row.state.judge(id, batch, is_complete) {
                _ if row.state.is_pending() => {
                    let message =
                        "the producer has an open transaction, and the batch is not part of it";
                    return Ok(Verdict::Refused(Refusal::new(InvalidTxnState, message)));
                }
                Verdict::Append => row.state.push(id, batch),
                verdict => return Ok(verdict),
            }
            let appended =
                match self.write(&queue.broker, &attempts.slot.1, None, &row, copies).await {
                    Err(AppendError::Conflict(_)) => continue,
                    appended => appended?,
                };
            let offset = appended.messages[1].queue_offset;
            row.state.set_last_offset(offset);
            self.keep(attempts.slot, Row { offset: appended.key_offset, ..row });
            return Ok(Verdict::Stored(offset));
        }
    }

    pub(crate) fn attempts<'a>(
        &'a self,
        (topic, partition, queue): (&'a Topic, i32, &'a Queue),
        batch: Sequence,
    ) -> Attempts<'a> {
        let (producer, id) = (batch.producer, topic.id as u64);
        let slot = slot(producer, &topic.name, partition, &queue.broker);
        // Only an append proves that the cache is current, so all other verdicts need the stored state.
        let cached =
            self.take(&slot).filter(|it| it.state.judge(id, batch, true) == Verdict::Append);
        Attempts { slot, cached, left: 0..ATTEMPTS_MAX, producers: self, topic, queue, producer }
    }

    pub(crate) fn take(&self, slot: &StateSlot) -> Option<Row> {
        self.cache.lock().remove(slot)
    }

    pub(crate) fn keep(&self, slot: StateSlot, row: Row) {
        let mut cache = self.cache.lock();
        if cache.len() >= CACHED_MAX {
            cache.clear();
        }
        cache.insert(slot, row);
    }

    /// Reads the newest state, also from the groups that had the partition before. Returns whether it is complete.
    pub(crate) async fn load(
        &self,
        topic: &Topic,
        queue: &Queue,
        producer: i64,
        key: &str,
    ) -> Result<(Row, bool), AppendError> {
        let mut row = self.read(&queue.broker, key, queue).await?;
        if row.offset.is_some() && row.state.moved.is_none() {
            return Ok((row, true));
        }
        let born_ms = (producer >> COUNTER_BITS) * 60_000 - SKEW_MS;
        let recent = topic.former.iter().filter(|(_, at_ms)| *at_ms > born_ms);
        let mut groups = BTreeSet::from_iter(recent.map(|(group, _)| group.clone()));
        // The group that has taken the state may have been retired since.
        let taker = row.state.moved.clone().filter(|it| *it != queue.broker);
        let mut is_known = topic.former.iter().any(|it| it.0 == taker);
        if let Some(taker) = taker.as_ref().filter(|_| !is_known) {
            // The cached table may be older than a move to that group and back. A group that is down still counts.
            is_known = self
                .loader
                .groups()
                .await
                .map_err(|it| unavailable(&it.message))?
                .contains_key(taker);
        }
        groups.extend(taker.map(|it| is_known.then_some(it)));
        let has_lost = groups.remove(&None);
        groups.remove(&Some(queue.broker.clone()));
        for group in groups.into_iter().flatten() {
            // This failure says nothing about the partition's own group.
            let failed = |it: AppendError| {
                unavailable(&format!(
                    "{group} has the producer's state: {}",
                    Refusal::from(it).message
                ))
            };
            let mut other = self.read(&group, key, queue).await.map_err(|it| failed(it.into()))?;
            if other.offset.is_some() && other.state.moved.is_none() {
                // The mark invalidates all cached copies, in case the partition returns to that group.
                other.state.moved = Some(queue.broker.clone());
                self.write(&group, key, None, &other, &[]).await.map_err(failed)?;
            }
            if other.state.serial > row.state.serial {
                row.state.take_over(other.state);
            }
        }
        let has_expired = row.state.serial == 0 && clock::now_ms() - born_ms > PRODUCER_EXPIRY_MS;
        Ok((row, !has_lost && !has_expired))
    }

    pub(crate) async fn read(&self, broker: &str, key: &str, queue: &Queue) -> Result<Row, Failed> {
        let topic = producers_topic(broker);
        let request = ReadKey { broker_name: Some(broker.into()), topic, key: key.into() };
        let reply = match self.backend.ask(broker, &request, Vec::new()).await {
            Err(failed) if failed.has_code(ReplyCode::TopicNotExist) => {
                if broker == queue.broker {
                    create_on(&self.backend, broker, &state_topic(&request.topic)).await?;
                }
                return Ok(Row::default());
            }
            reply => reply?.1,
        };
        let Ok((record, size)) = Record::decode(&reply.body) else { return Ok(Row::default()) };
        let state = serde_json::from_slice::<State>(record.body);
        let mut state = state.map_err(|it| Failed::Unreadable(it.to_string()))?;
        if state.moved.is_none()
            && let Some((_, _, offset @ -1)) = state.batches.last_mut()
            && record.reconsume_times == 0
        {
            // The batch follows its state in the log, unless compaction has rewritten the state.
            let next = ViewMessage { topic: None, offset: record.physical_offset + size as i64 };
            if let Ok((_, reply)) = self.backend.ask(broker, &next, Vec::new()).await
                && let Ok((first, _)) = Record::decode(&reply.body)
                && (first.topic, first.store_timestamp) == (&queue.topic, record.store_timestamp)
            {
                *offset = first.queue_offset;
            }
        }
        Ok(Row { offset: Some(record.queue_offset), state })
    }

    pub(crate) async fn write(
        &self,
        broker: &str,
        key: &str,
        guard: Option<&Guard>,
        row: &Row,
        copies: &[CopyEntry<'_>],
    ) -> Result<Appended, AppendError> {
        let (topic, value) = (producers_topic(broker), row.state.encode());
        let mut keys = properties::encode([(name::KEYS, key)]);
        if let Some(guard) = guard {
            properties::append(&mut keys, GUARD_PROPERTY, &coordinator::encode(guard));
        }
        let flag = if row.state.is_pending() { PENDING_FLAG } else { 0 };
        let state = GroupEntry { flag, ..GroupEntry::plain(&topic, -1, &value, &keys) };
        let all = [&[state.into()], copies].concat();
        let condition = Condition { topic: &topic, key, expected: row.offset };
        confirmed(self.backend.append_copies(broker, Some(condition), &all).await?)
    }
}

fn state_topic(name: &str) -> CreateTopic {
    let attributes =
        format!("+cleanup.policy=COMPACTION,+{COMPACTION_RETENTION_MS}={PRODUCER_EXPIRY_MS}");
    CreateTopic { attributes: Some(attributes), ..CreateTopic::plain(name, STATE_QUEUES) }
}

/// Fails if a failover can still remove the append.
pub(crate) fn confirmed(appended: Appended) -> Result<Appended, AppendError> {
    match appended.code {
        0 => Ok(appended),
        _ => Err(AppendError::Unknown(unavailable("the flush or replication was not confirmed"))),
    }
}
