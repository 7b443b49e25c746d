//! Finds the unread messages that a change of a topic hides from consumers.
//!
//! RocketMQ's tools cannot confirm such a change, so the broker makes it and warns. No message is deleted.

use auth::Sight;
use broker_core::broker::Broker;
use broker_core::consume::readable::Readable;
use protocol::body::TopicConfig;
use protocol::perm;

/// Groups that one warning names.
const NAMED_MAX: usize = 10;

/// A warning if a topic that changed from `old` to `new` has unread messages in queues that consumers no longer read.
pub(super) fn warning(
    broker: &Broker,
    sight: &Sight,
    old: &TopicConfig,
    new: &TopicConfig,
) -> Option<String> {
    let store = &broker.store;
    let topic = &new.topic_name;
    let mut hidden = Vec::new();
    let stops_reading = perm::may_read(old.perm) && !perm::may_read(new.perm);
    let remaining = if stops_reading { 0 } else { new.read_queue_nums };
    for queue_id in remaining..old.read_queue_nums {
        let Some(queue) = store.find_queue(topic, queue_id) else { continue };
        let offsets = Readable::new(broker, queue).min_offset()..store.max_offset(queue);
        if !offsets.is_empty() {
            hidden.push((queue_id, offsets));
        }
    }
    if hidden.is_empty() {
        return None;
    }
    let unread_by = |group: Option<&str>| -> i64 {
        let committed = |id| broker.state.offsets.committed(group?, topic, id);
        let from = |id, min| committed(id).unwrap_or(min).max(min);
        hidden.iter().map(|(id, offsets)| (offsets.end - from(*id, offsets.start)).max(0)).sum()
    };
    let mut groups = broker.state.offsets.groups_of(topic);
    groups.sort_unstable();
    let mut readers = Vec::new();
    if groups.is_empty() {
        readers.push(format!("{} that no group has read", unread_by(None)));
    }
    let counts = groups.iter().map(|group| (group, unread_by(Some(group))));
    let behind = counts.filter(|(_, count)| *count > 0).take(NAMED_MAX);
    readers.extend(behind.map(|(group, count)| match sight.group(group) {
        true => format!("{count} for group {group}"),
        false => format!("{count} for another group"),
    }));
    (!readers.is_empty()).then(|| {
        format!(
            "the change to topic {topic} hides unread messages: {}. Restore readQueueNums={} and perm={} to make \
             them readable again",
            readers.join(", "),
            old.read_queue_nums,
            old.perm
        )
    })
}

/// A warning if producers can write to queues that consumers do not read.
pub(super) fn unread_queues(config: &TopicConfig) -> Option<String> {
    let TopicConfig { topic_name, read_queue_nums, write_queue_nums, .. } = config;
    (write_queue_nums > read_queue_nums && perm::may_write(config.perm)).then(|| {
        format!(
            "producers write to {write_queue_nums} queues of topic {topic_name}, but consumers read only \
             {read_queue_nums}. Set readQueueNums={write_queue_nums} to make all messages readable"
        )
    })
}
