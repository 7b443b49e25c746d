//! Derives the receipts of the last sends from their messages in the log.

use std::collections::BTreeMap;
use std::io;

use protocol::properties::{self, name as property};
use protocol::record::{Record, sys_flag};

use super::receipt::{Receipt, is_holder};
use crate::broker::Broker;

/// The receipts of the messages behind a log position, by topic. It blocks.
///
/// Copies from another cluster look like sends. Their receipts are true as well.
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

/// The topic to which a message was sent; `None` for a record that is not a send.
///
/// The broker's copies of a delayed or transactional message would replace its receipt, and begin its window again.
fn sent_to<'r>(record: &Record<'r>) -> Option<&'r str> {
    let real_topic = properties::get_str(record.properties, property::REAL_TOPIC);
    if !is_holder(record.topic) {
        let transaction = record.sys_flag & sys_flag::TRANSACTION_MASK;
        let was_held =
            real_topic == Some(record.topic) || transaction == sys_flag::TRANSACTION_COMMIT;
        return (!was_held && !sys_flag::is_kafka_batch(record.sys_flag)).then_some(record.topic);
    }

    let marks = [
        property::TIMER_DEL_UNIQKEY,
        property::TIMER_ROLL_TIMES,
        property::TRANSACTION_PREPARED_QUEUE_OFFSET,
    ];
    let is_recall_or_copy =
        marks.into_iter().any(|name| properties::contains(record.properties, name));
    real_topic.filter(|_| !is_recall_or_copy)
}
