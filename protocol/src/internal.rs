//! The topics and groups that belong to brokers and proxies. Clusters store these names, so they must not change.

use crate::flows::{self, is_of_flows};
use crate::kafka::is_of_kafka;
use crate::mirrors::{self, is_of_mirrors};
use crate::name::{self, EVENT_BRIDGE_GROUP, EVENT_RULES_TOPIC};

/// The topic that exists on the broker groups that do not have [`EVENT_RULES_TOPIC`].
pub const RULES_MARKER_TOPIC: &str = "EVENTBRIDGE_RULES_ELSEWHERE";
pub const EVENT_HEARTBEAT_TOPIC: &str = "EVENTBRIDGE_PULSE";
pub const EVENT_PROBE_PREFIX: &str = "EVENTBRIDGE_PROBE";
pub const EVENT_RETRY_TOPIC: &str = "EVENTBRIDGE_RETRY";
pub const EVENT_RETRY_GROUP: &str = "EVENTBRIDGE%%RETRY";
pub const EVENT_HISTORY_TOPIC: &str = "EVENTBRIDGE_HISTORY";
pub const EVENT_DEAD_PREFIX: &str = "EVENTBRIDGE_DLQ_";
pub const ARCHIVE_PREFIX: &str = "EVENTBRIDGE_ARCHIVE_";
pub const ARCHIVE_CHECKPOINT_PREFIX: &str = "EVENTBRIDGE_ARCHIVED_";

/// The consumer groups whose offsets tell a broker where the unfinished work in a topic begins; see [`work_group`].
pub const WORK_GROUPS: [&str; 3] = [EVENT_RETRY_GROUP, flows::GROUP, mirrors::GROUP];

/// The contents of the topics that a broker needs for itself.
pub const BROKER_DATA: &str = "data that the brokers or their clients depend on";

enum Names {
    Prefix(&'static str),
    Matching(fn(&str) -> bool),
}

/// All internal topics, with their contents.
const TOPICS: [(Names, &str); 15] = [
    (Names::Prefix(name::DEAD_LETTER_PREFIX), "the dead letters of a group"),
    (Names::Prefix(name::RETRY_PREFIX), "the messages that a group has yet to retry"),
    (Names::Matching(has_undecided_transactions), "the transactions that had no outcome"),
    (Names::Matching(name::is_system_topic), BROKER_DATA),
    (Names::Prefix(EVENT_RULES_TOPIC), "the definitions of rules, flows and mirrors"),
    (Names::Prefix(EVENT_HEARTBEAT_TOPIC), "the heartbeats of proxies"),
    (Names::Prefix(EVENT_PROBE_PREFIX), "the probes of proxies"),
    (Names::Prefix(EVENT_RETRY_TOPIC), "the deliveries of events that wait for a retry"),
    (Names::Prefix(EVENT_HISTORY_TOPIC), "the history of deliveries"),
    (Names::Prefix(EVENT_DEAD_PREFIX), "the dead letters of a bus"),
    (Names::Prefix(ARCHIVE_PREFIX), "the events of an archive"),
    (Names::Prefix(ARCHIVE_CHECKPOINT_PREFIX), "the checkpoints of an archive"),
    (Names::Matching(is_of_flows), "checkpoints, state or dead letters of flows"),
    (Names::Matching(is_of_mirrors), "checkpoints or held messages of mirrors"),
    (
        Names::Matching(is_of_kafka),
        "the partition tables, groups, producers or transactions of Kafka clients",
    ),
];

/// Describes the contents of an internal topic; `None` for a topic of a user.
pub fn contents(topic: &str) -> Option<&'static str> {
    let row = TOPICS.into_iter().find(|(names, _)| match names {
        Names::Prefix(prefix) => topic.starts_with(prefix),
        Names::Matching(matches) => matches(topic),
    });
    row.map(|(_, contents)| contents)
}

/// Whether a group belongs to the brokers, the event bridge, a flow or a mirror.
pub fn is_group(group: &str) -> bool {
    const PREFIXES: [&str; 4] = ["EVENTBRIDGE%", "FLOW_GROUP_", "FLOW_REDRIVE_", flows::GROUP];
    name::is_system_group(group)
        || group == EVENT_BRIDGE_GROUP
        || is_of_mirrors(group)
        || group == crate::kafka::GROUP
        || PREFIXES.iter().any(|prefix| group.starts_with(prefix))
}

/// Whether a topic or group has a name that is reserved for the event bridge, flows, mirrors or the Kafka protocol.
#[inline]
pub fn is_of_proxies(name: &str) -> bool {
    match name.as_bytes().first() {
        Some(b'E') => name
            .strip_prefix(EVENT_BRIDGE_GROUP)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with(['_', '%'])),
        Some(b'F') => is_of_flows(name),
        Some(b'K') => is_of_kafka(name),
        Some(b'M') => is_of_mirrors(name),
        _ => false,
    }
}

/// Whether a topic holds configuration of the proxies, which is flushed before the response in either flush mode.
#[inline]
pub fn is_configuration(topic: &str) -> bool {
    matches!(topic, EVENT_RULES_TOPIC | crate::kafka::CONFIG_TOPIC)
}

/// The group that marks the finished messages of a topic, if proxies store their waiting work in it. Once the group has
/// an offset in the topic, a broker keeps the messages from the group's offsets on, and purges the earlier ones.
pub fn work_group(topic: &str) -> Option<&'static str> {
    if topic == EVENT_RETRY_TOPIC {
        return Some(EVENT_RETRY_GROUP);
    }
    if topic.starts_with(flows::OUTBOX_PREFIX) || topic.starts_with(flows::SHUFFLE_PREFIX) {
        return Some(flows::GROUP);
    }

    let has_arrivals =
        mirrors::mirror_id(topic).is_some_and(|id| topic == mirrors::arrivals_topic(id));
    has_arrivals.then_some(mirrors::GROUP)
}

/// Whether a topic holds the retries or the dead letters of a consumer group.
pub fn is_of_group(topic: &str) -> bool {
    topic.starts_with(name::RETRY_PREFIX) || topic.starts_with(name::DEAD_LETTER_PREFIX)
}

/// Whether a topic holds the dead letters of a consumer group, a bus or a flow.
pub fn has_dead_letters(topic: &str) -> bool {
    const PREFIXES: [&str; 3] =
        [name::DEAD_LETTER_PREFIX, EVENT_DEAD_PREFIX, crate::flows::DEAD_PREFIX];
    PREFIXES.iter().any(|prefix| topic.strip_prefix(prefix).is_some_and(|owner| !owner.is_empty()))
}

/// Whether a topic holds the transactions that a broker has stopped checking.
pub fn has_undecided_transactions(topic: &str) -> bool {
    topic == name::TRANSACTION_EXPIRED_TOPIC
}

/// Whether the messages of a topic wait for the decision of an operator.
pub fn awaits_operator(topic: &str) -> bool {
    has_dead_letters(topic) || has_undecided_transactions(topic)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_topics_with_waiting_work_have_a_group_that_marks_it() {
        for (topic, expected) in [
            ("EVENTBRIDGE_RETRY", Some("EVENTBRIDGE%%RETRY")),
            ("FLOW_OUTBOX_a", Some("FLOW_WORKERS")),
            ("FLOW_SHUFFLE_a_0_1", Some("FLOW_WORKERS")),
            ("MIRROR_HELD_0123456789abcdef", Some("MIRROR_WORKERS")),
            ("MIRROR_HELD_0123456789abcdef_broker-a", None),
            ("FLOW_DLQ_a", None),
            ("orders", None),
        ] {
            assert_eq!(work_group(topic), expected, "{topic}");
        }
    }

    #[test]
    fn a_similar_name_belongs_to_a_user() {
        for topic in [RULES_MARKER_TOPIC, "EVENTBRIDGE_DLQ_shop", "FLOW_TASKS_a", "MIRROR_PULSE"] {
            assert!(contents(topic).is_some() && is_of_proxies(topic), "{topic}");
        }
        for topic in ["orders", "EVENTBRIDGES", "FLOW_CONTROL", "MIRROR_STATE_x", ""] {
            assert!(contents(topic).is_none() && !is_of_proxies(topic), "{topic}");
        }
    }
}
