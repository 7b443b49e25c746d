//! Chooses the partition of a message as Kafka's Java producer does, and tells which topics want that.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};

use sha2::{Digest as _, Sha256};

use super::{CONFIG_TOPIC, TopicRecord, partition_of, records};
use crate::attributes::{KAFKA_NAME, KEY_PARTITIONER, is_compacted};
use crate::body::known_groups::KnownGroups;
use crate::migration;
use crate::record::Record;
use crate::reply::ReplyCode;

/// With `true` in this field, READ_KEY returns the key's newest message in any queue. Otherwise it reads only the queue
/// to which the condition of an append refers.
pub const ANY_QUEUE: &str = "anyQueue";

/// With this field, a send to a compacted topic with Kafka's placement stays in the queue that it names. Not all of
/// Kafka's producers use Java's hash, and only a message in the same partition replaces a value.
pub const KEEPS_QUEUE: &str = "keepsQueue";

/// Whether writers must place the keys of a topic with [`Partitions`]. In a compacted topic, the broker places them.
pub fn has_kafka_placement(
    topic: &str,
    attributes: &BTreeMap<String, String>,
    is_static: bool,
) -> bool {
    if is_compacted(attributes) {
        return false;
    }
    attributes.contains_key(KEY_PARTITIONER)
        || attributes.contains_key(KAFKA_NAME)
        || is_static && migration::has_random_kafka_id(topic, attributes)
}

/// The id for a topic that existed before a Kafka client used it. `previous` is the id of a deleted namesake, or empty.
pub fn derived_id(topic: &str, previous: &str) -> String {
    const_hex::encode(&Sha256::digest(format!("{topic}/{previous}"))[..16])
}

/// The partition for the key that a Kafka consumer gets from a message. `None` if the record has no key.
pub fn partition(properties: &[u8], body: &[u8], is_compacted: bool, count: i32) -> Option<i32> {
    let host = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
    let message = Record {
        body_crc: 0,
        queue_id: 0,
        flag: 0,
        queue_offset: 0,
        physical_offset: 0,
        // A long key follows the compressed part of a body, so nothing needs to be decompressed.
        sys_flag: 0,
        born_timestamp: 0,
        born_host: host,
        store_timestamp: 0,
        store_host: host,
        reconsume_times: 0,
        prepared_transaction_offset: 0,
        body,
        topic: "",
        properties,
    };

    let key = records::to_record(&message, is_compacted).ok()?.key?;
    (count > 0).then(|| partition_of(&key, count))
}

/// The broker group and the queue of each partition, including those that are down.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Partitions(Vec<(String, i32)>);

impl Partitions {
    /// The partitions of a static topic are its queues. Their groups can change at any time, so they are left empty.
    pub fn of_static(queues: usize) -> Self {
        Self((0..).take(queues).map(|queue| (String::new(), queue)).collect())
    }

    /// The partitions in a topic's record, followed by the other queues of `groups`, which must be sorted by name. A
    /// Kafka client gets the same numbers.
    pub fn of_groups<'g>(
        mut record: TopicRecord,
        groups: impl IntoIterator<Item = (&'g str, i32)>,
    ) -> Self {
        for (group, queues) in groups {
            record.add_queues(group, queues);
        }
        Self(record.partitions)
    }

    /// The broker group and the queue for a finished message. `None` if it has no key.
    pub fn place(&self, properties: &[u8], body: &[u8]) -> Option<(&str, i32)> {
        let count = i32::try_from(self.0.len()).ok()?;
        let (group, queue) = &self.0[partition(properties, body, false, count)? as usize];
        Some((group, *queue))
    }
}

/// Why the numbers of a route may not be those of Kafka's clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Doubt {
    /// The topic has no record, and these broker groups outside its route may have queues of it.
    Absent(Vec<String>),
    /// The user may not read the topic's record, or the list of brokers.
    Hidden,
}

impl Doubt {
    /// The broker groups that are [`Self::Absent`] unless they confirm that they lack the topic.
    pub fn groups_to_ask(known: KnownGroups, is_routed: impl Fn(&str) -> bool) -> Vec<String> {
        let members = known.groups.into_iter().filter(|(_, group)| !group.has_left());
        members.map(|(name, _)| name).filter(|name| !is_routed(name)).collect()
    }

    /// On a single broker group, the partitions are the queues, so a hidden record leaves no doubt.
    pub fn of_hidden_record(known: &KnownGroups) -> Option<Self> {
        (known.groups.len() > 1).then_some(Self::Hidden)
    }

    /// The code and the reason with which a message that has a key is refused. `is_known` tells whether the caller
    /// remembers the queues of a broker group that the route lacks.
    pub fn refusal(&self, is_known: impl Fn(&str) -> bool) -> Option<(ReplyCode, String)> {
        match self {
            Self::Absent(groups) => {
                let group = groups.iter().find(|group| !is_known(group))?;
                let remark = format!(
                    "the partition of a key is unknown while the broker group `{group}` has no master; try again"
                );
                Some((ReplyCode::ServiceNotAvailable, remark))
            }
            Self::Hidden => {
                let remark = format!(
                    "the partition of a key is unknown; the user needs Get on Topic:{CONFIG_TOPIC} and on the cluster"
                );
                Some((ReplyCode::NoPermission, remark))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::attributes::{CLEANUP_POLICY, KAFKA_ID};
    use crate::properties;

    #[test]
    fn reading_a_topic_with_a_kafka_client_does_not_change_its_placement() {
        let random = "5d41402abc4b2a76b9719d911017c592";
        let first = derived_id("orders", "");
        let second = derived_id("orders", &first);

        for (attributes, is_static, expected) in [
            (&[][..], true, false),
            (&[(KAFKA_ID, &*first)], true, false),
            (&[(KAFKA_ID, &*second)], true, false),
            (&[(KAFKA_ID, random)], false, false),
            (&[(KAFKA_ID, random)], true, true),
            (&[(KAFKA_ID, &*first), (KAFKA_NAME, "orders")], false, true),
            (&[(KEY_PARTITIONER, "murmur2")], false, true),
            (&[(KEY_PARTITIONER, "murmur2"), (CLEANUP_POLICY, "COMPACTION")], false, false),
        ] {
            let owned = |(name, value): &(&str, &str)| (name.to_string(), value.to_string());
            let attributes = attributes.iter().map(owned).collect();
            let found = has_kafka_placement("orders", &attributes, is_static);
            assert_eq!(found, expected, "{attributes:?}");
        }
    }

    #[test]
    fn a_message_has_the_partition_of_the_key_that_a_consumer_gets() {
        for key in [&b"New York"[..], b"", b"\0\0\0\x07", b"base64:AA==", &[b'k'; 9000]] {
            let key = Bytes::copy_from_slice(key);
            let record = records::Record { key: Some(key.clone()), ..Default::default() };
            let mut stored = Vec::new();
            let message = records::to_message(record, false, &mut stored);

            let found = partition(&stored, &message.body, false, 1000);
            assert_eq!(found, Some(partition_of(&key, 1000)));
        }

        let grouped = properties::encode([("KEYS", "other"), ("__SHARDINGKEY", "acct-7")]);
        assert_eq!(partition(&grouped, b"x", false, 6), Some(4));
        assert_eq!(partition(b"", b"x", false, 6), None);
    }

    #[test]
    fn a_key_is_refused_while_an_unknown_group_may_have_partitions() {
        let mut known = KnownGroups::default();
        for name in ["down", "remembered", "retired", "routed"] {
            known.groups.insert(name.to_owned(), Default::default());
        }
        known.set_left("retired", true);

        let absent = Doubt::groups_to_ask(known, |name| name == "routed");
        assert_eq!(absent, ["down", "remembered"]);

        let doubt = Doubt::Absent(absent);
        let (code, remark) = doubt.refusal(|name| name == "remembered").unwrap();
        assert_eq!(code, ReplyCode::ServiceNotAvailable);
        assert!(remark.contains("`down`"), "{remark}");
        assert_eq!(doubt.refusal(|_| true), None);
    }

    #[test]
    fn a_partition_keeps_its_number_while_its_group_is_down() {
        let mut record = TopicRecord::default();
        record.add_queues("c", 2);
        record.add_queues("b", 3);

        let partitions = Partitions::of_groups(record, [("a", 1), ("c", 2)]);
        let stored = properties::encode([("KEYS", "acct-7")]);
        assert_eq!(partitions.place(&stored, b"x"), Some(("b", 2)));
    }
}
