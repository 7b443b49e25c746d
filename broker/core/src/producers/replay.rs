//! Restores the unsaved states of producers from the headers of the batches in the log.

use std::collections::HashMap;
use std::io;

use broker_state::compaction::key_of;
use protocol::kafka::producer_state::{Sequence, State, partition_of_flag};
use protocol::kafka::short_id;
use protocol::kafka::stored_batch::Head;
use protocol::record::{Record, sys_flag};
use store::{Access, CopyError};
use tracing::warn;

use super::stored;
use super::table::Key;
use crate::broker::Broker;

const READ_BYTES: usize = 4 << 20;

/// For each key, the batches behind the last record of its state. `serial` counts them.
type Unsaved = HashMap<Key, State>;

/// Puts the states into memory that have batches behind `position`. It blocks.
pub(super) fn restore(broker: &Broker, position: u64) -> io::Result<()> {
    for (key, recent) in read_headers(broker, position)? {
        let topic = broker.state.topics.made(&key.topic);
        let Some(topic_id) = topic.and_then(|topic| short_id(&topic.config.attributes)) else {
            continue;
        };

        // One damaged state must not stop all producers, and the headers have its newest part.
        let mut state =
            stored::read_state(broker, &key, Access::Blocking).unwrap_or_else(|error| {
                warn!(key = key.text(), %error, "cannot read the saved state of a Kafka producer");
                State::default()
            });
        state.extend(topic_id, &recent);
        broker.producers.shard(key.producer).set_unsaved(key, state);
    }
    Ok(())
}

fn read_headers(broker: &Broker, mut position: u64) -> io::Result<Unsaved> {
    let store = &broker.store;
    let states_topic = stored::topic_name(broker);
    let end = store.appended_position();
    let mut unsaved = Unsaved::new();

    while position < end {
        if broker.shutdown.is_cancelled() {
            return Err(io::ErrorKind::Interrupted.into());
        }
        position = match store.log(position, READ_BYTES, Access::Blocking) {
            Ok(None) => break,
            Ok(Some(range)) => {
                let mut rest = &range.bytes[..];
                while let Ok((record, size)) = Record::decode(rest) {
                    see(&mut unsaved, &states_topic, &record);
                    rest = &rest[size..];
                }
                range.end()
            }
            Err(CopyError::Gone { min, .. }) if min > position => min,
            Err(error @ CopyError::Damaged { .. }) => {
                warn!(%error, "the states of Kafka's producers may lack the rest of this log file");
                (position + 1).next_multiple_of(store.file_bytes())
            }
            Err(error) => return Err(io::Error::other(error)),
        };
    }
    Ok(unsaved)
}

fn see(unsaved: &mut Unsaved, states_topic: &str, record: &Record<'_>) {
    if sys_flag::is_kafka_batch(record.sys_flag) {
        if let Some(partition) = partition_of_flag(record.flag)
            && let Some(head) = Head::of(record.body)
            && record.check_body().is_ok()
        {
            let key = Key { producer: head.producer, topic: record.topic.into(), partition };
            let recent = unsaved.entry(key).or_default();
            recent.push(0, Sequence::of(&head));
            recent.set_last_offset(record.queue_offset);
        }
    } else if record.topic == states_topic {
        // Trimming and expiry write records too, which know nothing of the batches before them.
        let is_new = record.reconsume_times == 0 && !record.is_tombstone();
        let key = std::str::from_utf8(key_of(record)).ok().and_then(Key::parse);
        if let Some(key) = key.filter(|_| is_new) {
            unsaved.remove(&key);
        }
    } else if let Some(topic) = store::deleted_topic(record) {
        unsaved.retain(|key, _| *key.topic != *topic);
    }
}
