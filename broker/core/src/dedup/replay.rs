//! Derives the receipts of the last sends from their messages in the log.

use std::collections::BTreeMap;
use std::io;

use protocol::properties::{self, name as property};
use protocol::record::{Record, sys_flag};

use super::receipt::{Receipt, is_holder};
use crate::broker::Broker;

/// The receipts of the messages behind a log position, by topic. It blocks.
///
/// Copies from another cluster, and the deliveries of delayed and committed messages, look like sends. Their receipts
/// are true as well.
pub(super) fn receipts_from(
    broker: &Broker,
    position: u64,
) -> io::Result<BTreeMap<String, Vec<u8>>> {
    let mut by_topic = BTreeMap::<String, Vec<u8>>::new();
    crate::log_scan::each_from(broker, position, &mut |record| {
        if let Some(topic) = store::deleted_topic(record) {
            by_topic.remove(topic);
        } else if let Some(topic) = sent_to(record).and_then(|name| broker.state.topics.made(name))
            && let Some(rule) = &topic.dedup
            && let Some(hash) =
                rule.hash(record.properties, properties::get(record.properties, property::UNIQ_KEY))
        {
            Receipt::of(record, rule)
                .write(by_topic.entry(topic.name.to_string()).or_default(), hash);
        }
    })?;
    Ok(by_topic)
}

/// The topic to which a message was sent; `None` for a record that is not a message.
fn sent_to<'r>(record: &Record<'r>) -> Option<&'r str> {
    if !is_holder(record.topic) {
        return (!sys_flag::is_kafka_batch(record.sys_flag)).then_some(record.topic);
    }
    let is_recall = properties::contains(record.properties, property::TIMER_DEL_UNIQKEY);
    properties::get_str(record.properties, property::REAL_TOPIC).filter(|_| !is_recall)
}
