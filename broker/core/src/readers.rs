//! The known readers of each queue, and the messages that time must not delete because they await them.
//!
//! A reader is a consumer group or a mirror. Rules, archives and flows store their positions in groups. All answers follow
//! from the broker's state, so a replica gives the same ones as its master.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use broker_state::compaction::Unread;
use broker_state::dead_letters::key_of_topic;
use broker_state::events::Event;
use broker_state::readers::{Activity, mirror_id, name_of_mirror};
use protocol::attributes::{self, COMPACTION_RETENTION_MS};
use protocol::body::{MessageModel, dead_letter_index, dead_letter_offsets};
use protocol::offsets::Offsets;
use protocol::retention::Time;
use protocol::{flows, internal, light, name};
use tracing::debug;

use crate::broker::Broker;

pub const REDRIVEN_PREFIX: &str = "EVENTBRIDGE%%REDRIVEN%";
const FLOW_REDRIVE_PREFIX: &str = "FLOW_REDRIVE_";
const FLOW_PREFIX: &str = "FLOW_GROUP_";
const RULE_PREFIX: &str = "EVENTBRIDGE%";

/// The position of a reader in one queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The first offset that the reader may still need.
    pub offset: i64,
    /// Whether the reader has an offset in the queue, and can read it.
    pub is_started: bool,
}

/// The idle time after which a reader is abandoned. It is `None` if this broker deletes unread messages by time.
pub fn idle_timeout(broker: &Broker) -> Option<Duration> {
    broker.config.load().reader_idle_timeout(broker.store.default_retention_ms())
}

/// The topic under which the activity in a queue is recorded. Lite topics count as queues of their parent.
pub fn subject(topic: &str) -> &str {
    light::lite_topic(topic).map_or(topic, |(parent, _)| parent)
}

/// Whether a group only records positions: of redrives, of waiting work, or a second copy of those of a flow.
pub fn is_bookmark(group: &str) -> bool {
    let is_private = |rest: &str| {
        rest.split_once('_').is_some_and(|(id, resets)| {
            id.len() == 16 && u64::from_str_radix(id, 16).is_ok() && resets.parse::<u32>().is_ok()
        })
    };
    group.starts_with(REDRIVEN_PREFIX)
        || group.starts_with(FLOW_REDRIVE_PREFIX)
        || protocol::mirrors::is_of_mirrors(group)
        || group == protocol::kafka::GROUP
        || group == flows::GROUP
        || group.strip_prefix(FLOW_PREFIX).is_some_and(is_private)
}

/// Whether a group reads a bus for rules or for a replay.
pub fn is_of_rules(group: &str) -> bool {
    group.strip_prefix(RULE_PREFIX).is_some_and(|bus| !bus.starts_with('%'))
}

/// Whether a topic has messages of users. The brokers and the proxies manage their other topics themselves.
fn has_readers(topic: &str) -> bool {
    internal::contents(topic).is_none()
        || internal::is_of_group(topic)
        || internal::has_dead_letters(topic)
}

/// Whether the operator has set no limit of time for the topic itself.
pub fn lacks_time_limit(broker: &Broker, topic: &str) -> bool {
    broker.state.topics.made(subject(topic)).is_none_or(|known| {
        matches!(known.retention.time, Time::Default | Time::AtLeast(_))
            && attributes::number(&known.config.attributes, COMPACTION_RETENTION_MS).is_none()
    })
}

/// Whether the unread messages of a topic stay when their time is over.
pub fn keeps_unread(broker: &Broker, topic: &str) -> bool {
    has_readers(topic) && idle_timeout(broker).is_some() && lacks_time_limit(broker, topic)
}

/// Whether no rule uses a group any longer.
pub fn has_ended(broker: &Broker, group: &str, topic: &str) -> bool {
    broker.state.readers.get(group, topic).is_some_and(|activity| activity.has_ended)
}

/// The readers of a topic or a light queue, including the abandoned ones.
pub fn of_topic(broker: &Broker, topic: &str) -> BTreeSet<String> {
    if !has_readers(topic) {
        return BTreeSet::new();
    }

    let state = &broker.state;
    let subject = subject(topic);
    let mut readers = BTreeSet::from_iter(state.offsets.groups_of(topic));
    // The subscribers of a parent read its lite topics, and have no offsets in its own queues.
    if !state.topics.made(topic).is_some_and(|known| known.is_lite()) {
        readers.extend(state.subscriptions.groups_of(subject));
        readers.extend(state.readers.of_topic(subject));
    }
    readers.extend(name::retry_group(topic).map(str::to_owned));

    // A deleted group may have left its offsets. A rule creates its group only with the first commit.
    readers.retain(|group| {
        let activity = state.readers.get(group, subject);
        let exists =
            broker.known_group(group).is_some() || is_of_rules(group) && activity.is_some();
        exists
            && !activity.is_some_and(|activity| activity.has_ended)
            && !name::is_system_group(group)
            && !is_bookmark(group)
    });

    if !light::is_light(topic) {
        readers.extend(state.mirrors.reading(topic).iter().map(|id| name_of_mirror(id)));
    }
    readers
}

/// Without an offset, a reader may need any message: its client chooses where it starts.
pub fn position(broker: &Broker, reader: &str, topic: &str, queue_id: i32) -> Position {
    let state = &broker.state;
    let offset = match mirror_id(reader) {
        Some(id) => state.mirrors.position(id, topic, queue_id),
        None => {
            let committed = state.offsets.committed(reader, topic, queue_id);
            let of_own_retries = (name::retry_group(topic) == Some(reader)).then_some(0);
            committed.max(state.floors.get(reader, topic, queue_id)).or(of_own_retries)
        }
    };

    let is_readable =
        state.topics.made(topic).is_none_or(|known| queue_id < known.readable_count());
    Position { offset: offset.unwrap_or(0), is_started: offset.is_some() && is_readable }
}

pub fn is_abandoned(broker: &Broker, reader: &str, topic: &str, is_started: bool) -> bool {
    let activity = broker.state.readers.get(reader, subject(topic));
    activity.is_some_and(|activity| activity.idleness(is_started).is_abandoned)
}

/// The position of a reader that is not abandoned.
fn live_position(broker: &Broker, reader: &str, topic: &str, queue_id: i32) -> Option<Position> {
    let position = position(broker, reader, topic, queue_id);
    (!is_abandoned(broker, reader, topic, position.is_started)).then_some(position)
}

/// The first offset of a queue that must stay when its time is over, or `i64::MAX`. The store calls this while it has
/// locked a catalog, so it must not count messages.
pub fn awaited_from(broker: &Broker, topic: &str, queue_id: i32) -> i64 {
    let readers =
        if keeps_unread(broker, topic) { of_topic(broker, topic) } else { BTreeSet::new() };
    let positions =
        readers.iter().filter_map(|reader| live_position(broker, reader, topic, queue_id));

    let offsets = positions.map(|position| position.offset);
    // The gap of a restore counts as pending only until the earlier letters before it have expired.
    let pending = unsettled(broker, topic, queue_id).first().map(|range| range.start);
    offsets.chain(pending).min().unwrap_or(i64::MAX)
}

/// Whether a topic has dead letters that stay until they are settled.
pub fn keeps_dead_letters(broker: &Broker, topic: &str) -> bool {
    internal::has_dead_letters(topic) && lacks_time_limit(broker, topic)
}

/// Whether a topic has undecided transactions that stay until it is purged. It is a system topic, so the retention of the
/// broker counts as its own.
pub fn keeps_transactions(broker: &Broker, topic: &str) -> bool {
    internal::has_undecided_transactions(topic)
        && idle_timeout(broker).is_some()
        && lacks_time_limit(broker, topic)
}

/// The offsets of a queue that stay until an operator settles them. A range may be a gap without messages.
fn unsettled(broker: &Broker, topic: &str, queue_id: i32) -> Vec<Range<i64>> {
    let store = &broker.store;
    let is_kept = keeps_dead_letters(broker, topic) || keeps_transactions(broker, topic);
    let Some(queue) = is_kept.then(|| store.find_queue(topic, queue_id)).flatten() else {
        return Vec::new();
    };

    let stored = store.oldest_offset(queue)..store.max_offset(queue);
    pending_dead_letters(broker, topic, queue_id, stored)
}

/// The parts of a range in a dead-letter topic that have been neither redriven nor purged.
pub fn pending_dead_letters(
    broker: &Broker,
    topic: &str,
    queue_id: i32,
    offsets: Range<i64>,
) -> Vec<Range<i64>> {
    let state = &broker.state;
    if topic.starts_with(flows::DEAD_PREFIX) {
        let mut groups = state.offsets.groups_of(topic);
        groups.retain(|group| group.starts_with(FLOW_REDRIVE_PREFIX));
        let ends =
            groups.iter().filter_map(|group| state.offsets.committed(group, topic, queue_id));
        return Offsets::from_iter(ends.min().map(|end| 0..end)).gaps(offsets);
    }

    let settled = match topic.strip_prefix(name::DEAD_LETTER_PREFIX) {
        Some(group) => state.dead_letters.of(group),
        None => state.dead_letters.of(&key_of_topic(topic)),
    };
    let index = |offset| dead_letter_index(queue_id, offset);
    let gaps = settled.gaps(index(offsets.start)..index(offsets.end));
    gaps.iter().map(|indexes| dead_letter_offsets(indexes).1).collect()
}

/// The messages of a compacted queue that a reader must see even if their keys have newer ones. A reader that has not
/// started needs only the last value of each key.
pub(crate) fn unread_changes(broker: &Broker, topic: &str, queue_id: i32) -> Option<Unread> {
    let of_reader = |reader: &String| {
        let position = live_position(broker, reader, topic, queue_id)?;
        let since = broker.state.subscriptions.since(reader, topic);
        let since_ms = since.map_or(0, |since| since.time_ms);
        position.is_started.then_some(Unread { from: position.offset, since_ms })
    };
    of_topic(broker, topic).iter().filter_map(of_reader).reduce(|one, other| Unread {
        from: one.from.min(other.from),
        since_ms: one.since_ms.min(other.since_ms),
    })
}

/// Describes the readers for which a topic keeps messages, those with the most unread messages first.
pub fn holders(broker: &Broker, topic: &str) -> Vec<String> {
    let store = &broker.store;
    let mut queues = store.queues_of(topic);
    if broker.state.topics.made(topic).is_some_and(|known| known.is_lite()) {
        store.each_light_queue(&light::lite_queues_of(topic), |_, queue| {
            queues.push((light::QUEUE_ID, queue));
            true
        });
    }

    let mut is_unsettled = false;
    let mut unread = BTreeMap::<String, i64>::new();
    for (queue_id, queue) in queues {
        let (name, _) = store.queue_name(queue);
        let has_message =
            |range: &Range<i64>| store.backlog(queue, [range.start])[0].first < range.end;
        is_unsettled |= unsettled(broker, name, queue_id).iter().any(has_message);
        for reader in of_topic(broker, name).into_iter().filter(|_| keeps_unread(broker, name)) {
            if let Some(position) = live_position(broker, &reader, name, queue_id) {
                let [backlog] = store.backlog(queue, [position.offset]);
                *unread.entry(reader).or_default() += backlog.messages;
            }
        }
    }

    let mut readers = Vec::from_iter(unread.into_iter().filter(|(_, messages)| *messages > 0));
    readers.sort_by_key(|(_, messages)| -messages);
    let readers = readers.iter().map(|(reader, _)| description(broker, reader));
    let remedy = if internal::has_undecided_transactions(topic) {
        "a purge of its undecided transactions"
    } else {
        "a redrive or a purge of its dead letters"
    };
    let settlement = is_unsettled.then(|| remedy.to_owned());
    settlement.into_iter().chain(readers).collect()
}

/// The name of a reader in metrics and in the log.
pub fn label(broker: &Broker, reader: &str) -> String {
    let Some(id) = mirror_id(reader) else { return reader.to_owned() };
    let known = broker.state.mirrors.get(id).and_then(|registration| registration.reader);
    format!("mirror {}", known.as_ref().map_or(id, |mirror| &mirror.name))
}

/// A reader as users know it, such as `the group billing` or `the rule default/crm`.
pub fn description(broker: &Broker, reader: &str) -> String {
    if mirror_id(reader).is_some() {
        return format!("the {}", label(broker, reader));
    }

    // The names of these groups have a bar in place of a dot.
    let written = reader.replace('|', ".");
    if let Some(flow) = written.strip_prefix(FLOW_PREFIX) {
        return format!("the flow {flow}");
    }
    let parts = written.strip_prefix(RULE_PREFIX).map(|rest| Vec::from_iter(rest.split('%')));
    match parts.as_deref() {
        Some(["", "ARCHIVE", archive]) => format!("the archive {archive}"),
        Some([bus]) => format!("the rules of the bus {bus}"),
        Some([bus, "", replay]) => format!("the replay {bus}/{replay}"),
        Some([bus, rule, ..]) if !bus.is_empty() => format!("the rule {bus}/{rule}"),
        _ => format!("the group {reader}"),
    }
}

/// Whether a connected member of a group subscribes to a topic. Broadcasting members keep their own offsets.
pub fn is_connected(broker: &Broker, group: &str, topic: &str) -> bool {
    let direct = broker.clients.subscription(group, topic);
    let reports = broker.grpc_consumers.of_group(group);
    direct.is_some_and(|(model, known)| known.is_some() && model != MessageModel::Broadcasting)
        || reports.iter().any(|report| report.subscription_table.contains_key(topic))
}

/// Makes a group a reader of the topics to which a member subscribes, before its first commit.
pub fn record_subscriptions<'t>(
    broker: &Broker,
    group: &str,
    topics: impl Iterator<Item = &'t str>,
) {
    if broker.follows || name::is_system_group(group) || internal::is_group(group) {
        return;
    }

    let state = &broker.state;
    let is_new = |topic: &&str| {
        internal::contents(topic).is_none()
            && state.subscriptions.since(group, topic).is_none()
            && state.readers.get(group, topic).is_none()
            && state.topics.made(topic).is_some()
            && broker.known_group(group).is_some()
    };
    let event = |topic| Event::Reader(Box::new(Activity::new(group, topic)));
    let events = Vec::from_iter(topics.filter(is_new).map(event));

    // Consumers must not fail because the log takes no records. Their first commit has the same effect.
    if !events.is_empty()
        && let Err(error) = broker.record(&events)
    {
        debug!(group, %error, "cannot record the subscriptions of a group");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{RESTORED_OFFSET, blank, delete_expired, put, put_body, restore};

    const DEAD: &str = "%DLQ%g";

    fn settle(broker: &Broker, offset: i64) {
        let index = dead_letter_index(0, offset);
        let offsets = index..index + 1;
        broker.record(&[Event::DeadLettersSettled { group: "g".to_owned(), offsets }]).unwrap();
    }

    #[test]
    fn an_undecided_transaction_stays_until_its_topic_is_purged() {
        let dir = tempfile::tempdir().unwrap();
        let broker = blank(dir.path());
        let topic = name::TRANSACTION_EXPIRED_TOPIC;
        put(&broker, topic, "");
        assert_eq!(awaited_from(&broker, topic, 0), 0);
        assert_eq!(holders(&broker, topic), ["a purge of its undecided transactions"]);

        broker
            .record(&[Event::Purged { topic: topic.to_owned(), queue_id: 0, offset: 1 }])
            .unwrap();
        assert_eq!(awaited_from(&broker, topic, 0), i64::MAX);
        assert_eq!(holders(&broker, topic), [""; 0]);
    }

    #[test]
    fn the_gap_of_a_restore_is_no_pending_dead_letter() {
        let dir = tempfile::tempdir().unwrap();
        let broker = blank(dir.path());
        put(&broker, DEAD, "");
        settle(&broker, 0);
        (0..25).for_each(|_| put_body(&broker, "filler", "", &vec![0; 100_000]));
        restore(&broker);
        put(&broker, DEAD, "");
        assert_eq!(holders(&broker, DEAD).len(), 1);

        settle(&broker, RESTORED_OFFSET);
        assert_eq!(holders(&broker, DEAD), [""; 0]);

        delete_expired(&broker);
        assert_eq!(broker.store.first_offset(broker.queue(DEAD, 0).unwrap()), RESTORED_OFFSET);
        assert_eq!(awaited_from(&broker, DEAD, 0), i64::MAX);
        put(&broker, DEAD, "");
        assert_eq!(awaited_from(&broker, DEAD, 0), RESTORED_OFFSET + 1);
    }
}
