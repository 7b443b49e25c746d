//! Restores the unsaved states of producers from the headers of the batches in the log.

use std::collections::HashMap;
use std::io;

use broker_state::compaction::key_of;
use protocol::kafka::producer_state::{Sequence, State, partition_of_flag};
use protocol::kafka::short_id;
use protocol::kafka::stored_batch::Head;
use protocol::record::{Record, sys_flag};
use store::Access;
use tracing::warn;

use super::stored;
use super::table::Key;
use crate::broker::Broker;
use crate::log_scan;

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

fn read_headers(broker: &Broker, position: u64) -> io::Result<Unsaved> {
    let states_topic = stored::topic_name(broker);
    let mut unsaved = Unsaved::new();
    log_scan::each_from(broker, position, &mut |record| see(&mut unsaved, &states_topic, record))?;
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
