//! Assigns the ids of idempotent producers, and reads their stored states.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use backend::append::AppendError;
use backend::{Backend, Failed};
use futures_util::future::BoxFuture;
use kafka_core::error::Refusal;
use kafka_core::producers::{
    COUNTER_BITS, Loaded, Row, State, StateSlot, StateSource, earliest_start_ms,
};
use kafka_core::topics::Topic;
use protocol::attributes::COMPACTION_RETENTION_MS;
use protocol::header::query::ViewMessage;
use protocol::header::send::ReadKey;
use protocol::header::topic::CreateTopic;
use protocol::kafka::producer_state::{self, EXPIRY_MS};
use protocol::kafka::producers_topic;
use protocol::record::Record;
use protocol::reply::ReplyCode;
use remoting::clock;
use worker::topics::{create_on, unavailable};
use worker::{ConfigStore, PutError, Queue};

use crate::staged::{Writer, count_unsaved};
use crate::topics::loader::Loader;

const BLOCK_IDS: i64 = 1 << 16;
const COUNTER_KEY: &str = "producers";
const RESERVATION_ATTEMPTS_MAX: usize = 5;

#[derive(Debug)]
pub(crate) struct ProducerIds {
    store: Arc<ConfigStore>,
    /// The counters that this proxy has reserved.
    block: tokio::sync::Mutex<Range<i64>>,
}

impl ProducerIds {
    pub(crate) fn new(store: Arc<ConfigStore>) -> Self {
        Self { store, block: tokio::sync::Mutex::default() }
    }

    pub(crate) async fn new_id(&self) -> Result<i64, PutError> {
        let mut block = self.block.lock().await;
        for _ in 0..RESERVATION_ATTEMPTS_MAX {
            if let Some(counter) = block.next() {
                let minute = clock::now_ms() / 60_000;
                return Ok((minute << COUNTER_BITS) | (counter & ((1 << COUNTER_BITS) - 1)));
            }

            self.store.read_all().await?;
            let stored = self.store.get(COUNTER_KEY);
            // A failover can lose a reservation. The random gap makes it unlikely that its block is
            // used twice.
            let gap = rand::random_range(0..1024) * BLOCK_IDS;
            let start = stored.as_ref().and_then(|entry| entry.value.as_i64()).unwrap_or(0) + gap;
            let end = serde_json::Value::from(start + BLOCK_IDS).into();
            match self.store.put(COUNTER_KEY, Some(end), stored.map(|entry| entry.revision)).await {
                Ok(_) => *block = start..start + BLOCK_IDS,
                Err(PutError::Conflict) => {}
                Err(failed) => return Err(failed),
            }
        }
        Err(PutError::Conflict)
    }
}

#[derive(Debug)]
pub(crate) struct StoredStates {
    backend: Arc<Backend>,
    loader: Arc<Loader>,
}

impl StateSource for StoredStates {
    fn load<'a>(
        &'a self,
        topic: &'a Topic,
        queue: &'a Queue,
        producer: i64,
        key: &'a str,
    ) -> BoxFuture<'a, Result<Loaded, AppendError>> {
        Box::pin(self.newest(topic, queue, producer, key))
    }
}

impl StoredStates {
    pub(crate) fn new(backend: Arc<Backend>, loader: Arc<Loader>) -> Self {
        Self { backend, loader }
    }

    async fn newest(
        &self,
        topic: &Topic,
        queue: &Queue,
        producer: i64,
        key: &str,
    ) -> Result<Loaded, AppendError> {
        let mut row = self.read(&queue.broker, key, queue).await?;
        if row.offset.is_some() && row.state.moved.is_none() {
            return Ok(Loaded { row, is_complete: true });
        }

        // The state may be on a group that has had the partition since the producer began. In
        // `groups`, `None` stands for those that have left the cluster.
        let born_ms = earliest_start_ms(producer);
        let recent = topic.former.iter().filter(|(_, at_ms)| *at_ms > born_ms);
        let mut groups = BTreeSet::from_iter(recent.map(|(group, _)| group.clone()));
        // The group that has taken the state may have been retired since.
        let taker = row.state.moved.clone().filter(|group| *group != queue.broker);
        let mut is_known = topic.former.iter().any(|(group, _)| *group == taker);
        if let Some(taker) = taker.as_ref().filter(|_| !is_known) {
            // The cached table may predate a move to that group and back. A group that is
            // down still counts.
            let groups = self.loader.groups().await;
            is_known = groups.map_err(|refusal| unavailable(&refusal.message))?.contains_key(taker);
        }
        groups.extend(taker.map(|group| is_known.then_some(group)));
        let has_lost = groups.remove(&None);
        groups.remove(&Some(queue.broker.clone()));

        for group in groups.into_iter().flatten() {
            // This failure says nothing about the partition's own group.
            let failed = |error: AppendError| {
                unavailable(&format!(
                    "{group} has the producer's state: {}",
                    Refusal::from(error).message
                ))
            };
            let mut other =
                self.read(&group, key, queue).await.map_err(|error| failed(error.into()))?;
            if other.offset.is_some() && other.state.moved.is_none() {
                // The mark invalidates all cached copies, in case the partition returns to that
                // group.
                other.state.moved = Some(queue.broker.clone());
                let slot = &StateSlot { group: group.clone(), key: key.to_owned() };
                let writer = Writer { backend: &self.backend, slot, guard: None };
                Box::pin(writer.save(&mut other)).await.map_err(failed)?;
            }
            if other.state.serial > row.state.serial {
                row.state.take_over(other.state);
            }
        }

        let has_expired = row.state.serial == 0 && clock::now_ms() - born_ms > EXPIRY_MS;
        Ok(Loaded { row, is_complete: !has_lost && !has_expired })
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
        let state = State::decode(record.body, broker);
        let mut state = state.map_err(|error| Failed::Unreadable(error.to_string()))?;

        if state.is_followed_by_batch(&record) {
            let next = ViewMessage { topic: None, offset: record.physical_offset + size as i64 };
            if let Ok((_, reply)) = self.backend.ask(broker, &next, Vec::new()).await {
                state.take_last_offset(&record, &reply.body, &queue.topic);
            }
        }

        let mut row = Row { offset: Some(record.queue_offset), state };
        Box::pin(count_unsaved(&self.backend, broker, key, &mut row)).await?;
        Ok(row)
    }
}

fn state_topic(name: &str) -> CreateTopic {
    let attributes = format!("+cleanup.policy=COMPACTION,+{COMPACTION_RETENTION_MS}={EXPIRY_MS}");
    CreateTopic { attributes: Some(attributes), ..CreateTopic::plain(name, producer_state::QUEUES) }
}
