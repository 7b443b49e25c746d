//! Reads and writes the compacted topic with the states of producers.

use std::io;
use std::sync::Arc;

use broker_state::error::{invalid, not_pushed};
use broker_state::topics::{self, Topic};
use bytes::Bytes;
use protocol::attributes::{CLEANUP_POLICY, COMPACTION_RETENTION_MS};
use protocol::kafka::producer_state::{EXPIRY_MS, POSITION_KEY, QUEUES, State};
use protocol::kafka::{PENDING_FLAG, producers_topic};
use protocol::perm;
use protocol::properties::{self, name};
use protocol::record::Record;
use protocol::reply::Refusal;
use remoting::clock;
use store::{Access, Batch, NewMessage, QueueRef, ReadError};
use tracing::warn;

use super::table::Key;
use crate::broker::Broker;

/// The size of one append of states. It fits into the smallest log file.
const APPEND_BYTES: usize = 16 << 10;

pub(super) fn topic_name(broker: &Broker) -> String {
    producers_topic(&broker.config.load().name)
}

/// Finds or creates the topic.
pub(super) fn topic(broker: &Broker) -> Result<Arc<Topic>, Refusal> {
    let name = topic_name(broker);
    if let Some(topic) = broker.state.topics.made(&name) {
        return Ok(topic);
    }

    let mut config = topics::plain(&name, QUEUES, perm::READ_WRITE);
    config.attributes.insert(CLEANUP_POLICY.to_owned(), "COMPACTION".to_owned());
    config.attributes.insert(COMPACTION_RETENTION_MS.to_owned(), EXPIRY_MS.to_string());
    broker.create_topic(config)
}

/// The stored state, or the default one.
pub(super) fn read_state(broker: &Broker, key: &Key, access: Access) -> Result<State, ReadError> {
    let bytes = read(broker, &key.text(), access)?;
    let Ok((record, size)) = Record::decode(&bytes) else { return Ok(State::default()) };
    if record.is_tombstone() {
        return Ok(State::default());
    }

    let group = &broker.config.load().name;
    let mut state = State::decode(record.body, group).map_err(io::Error::other)?;
    if state.is_followed_by_batch(&record) {
        if access == Access::Cached {
            return Err(ReadError::Cold);
        }
        let position = record.physical_offset.cast_unsigned() + size as u64;
        let next = broker.store.appended_message_at(position).ok().flatten().unwrap_or_default();
        state.take_last_offset(&record, &next, &key.topic);
    }
    Ok(state)
}

/// The stored position. It blocks.
pub(super) fn read_position(broker: &Broker) -> Option<u64> {
    let bytes = match read(broker, POSITION_KEY, Access::Blocking) {
        Ok(bytes) => bytes,
        Err(error) => {
            warn!(%error, "cannot read the position of the producers' states; reading the whole log");
            return Some(0);
        }
    };
    let (record, _) = Record::decode(&bytes).ok().filter(|(record, _)| !record.is_tombstone())?;
    Some(serde_json::from_slice(record.body).unwrap_or(0))
}

/// The newest record of a key; empty if there is none.
fn read(broker: &Broker, key: &str, access: Access) -> Result<Bytes, ReadError> {
    let Some(topic) = broker.state.topics.made(&topic_name(broker)) else {
        // The caller then creates the topic.
        return if access == Access::Cached { Err(ReadError::Cold) } else { Ok(Bytes::new()) };
    };
    let queue = queue_of(broker, &topic, key).map_err(io::Error::other)?;
    let newest = broker.state.compaction.newest(&broker.store, queue, key.as_bytes(), access)?;
    Ok(newest.unwrap_or_default())
}

/// It also succeeds while the disk is full, because retention may wait for it.
pub(super) fn write_states<'s>(
    broker: &Broker,
    states: impl Iterator<Item = (&'s Key, &'s State)>,
) -> Result<(), Refusal> {
    let mut batch = Batch::new();
    let mut states = states.peekable();
    while let Some((key, state)) = states.next() {
        push_state(broker, &mut batch, key, state)?;
        if batch.bytes() >= APPEND_BYTES || states.peek().is_none() {
            broker.append_own(&mut batch)?;
            batch.clear();
        }
    }
    Ok(())
}

/// `None` deletes the key.
pub(super) fn write_position(broker: &Broker, position: Option<u64>) -> Result<(), Refusal> {
    let body = position.map(|position| position.to_string()).unwrap_or_default();
    let mut batch = Batch::new();
    // The flag keeps the position from expiring.
    push(broker, &mut batch, POSITION_KEY, position.map_or(0, |_| PENDING_FLAG), body.as_bytes())?;
    broker.append_own(&mut batch).map(drop)
}

/// Adds the record of a state to an append.
pub(crate) fn push_state(
    broker: &Broker,
    batch: &mut Batch,
    key: &Key,
    state: &State,
) -> Result<(), Refusal> {
    let value = state.stored_value(broker.store.level(), &broker.config.load().name);
    push(broker, batch, &key.text(), state.flag(), &value)
}

fn push(
    broker: &Broker,
    batch: &mut Batch,
    key: &str,
    flag: i32,
    body: &[u8],
) -> Result<(), Refusal> {
    let topic = topic(broker)?;
    let queue = queue_of(broker, &topic, key)?;
    let keys = properties::encode([(name::KEYS, key)]);

    let plain = NewMessage::plain(broker.store_host, clock::now_ms(), body);
    let message = NewMessage { flag, properties: &[&keys], ..plain };
    broker.store.push(batch, queue, &message).map_err(not_pushed)
}

fn queue_of(broker: &Broker, topic: &Topic, key: &str) -> Result<QueueRef, Refusal> {
    let name = &topic.name;
    let queue_id = topic.queue_of_key(key.as_bytes());
    let queue_id =
        queue_id.ok_or_else(|| invalid(format_args!("topic {name} has no write queue")))?;
    topic.queue(&broker.store, queue_id)
}
