//! The events that persist the broker's state: one line of text each, batched into records of the log.
//!
//! The tables of topics, groups and offsets are built by replaying these events; see [`journal`](crate::journal).

use std::collections::BTreeMap;
use std::ops::Range;

use auth::Acl;
use auth::role::Role;
use auth::sessions::EndedSessions;
use protocol::body::known_groups::KnownGroups;
use protocol::body::mirrors::Registration;
use protocol::body::scaling::{GroupStatus, ImportCursor};
use protocol::body::{
    LockBatchRequestBody, SetMessageRequestModeRequestBody, SubscriptionGroupConfig, TopicConfig,
    TopicQueueMappingDetail,
};
use protocol::json::{self, Dialect};
use protocol::level::Level;
use store::Restore;
use timer::Change;

use super::filters::StoredFilters;
use super::migration;
use super::readers::Activity;
use super::records::stored::Stored;
use super::users::StoredUser;

/// A change of the broker's state.
#[derive(Debug, Clone, PartialEq)]
pub enum Event {
    Topic(TopicConfig),
    /// Which queues of a static topic this broker holds; the topic is there already.
    StaticTopic(TopicQueueMappingDetail),
    /// A static topic becomes an ordinary one.
    MappingRemoved(String),
    TopicDeleted(String),
    /// The messages of a queue before this offset can no longer be read.
    Purged {
        topic: String,
        queue_id: i32,
        offset: i64,
    },
    Group(SubscriptionGroupConfig),
    GroupDeleted(String),
    /// The group was created for Kafka clients, and expires until it is changed or kept.
    GroupExpires(String),
    /// An expiring group has had no members and no commits for this long.
    GroupIdle {
        group: String,
        idle_ms: i64,
    },
    /// An operator or a client of another protocol has used an expiring group.
    GroupKept(String),
    /// Bits of what a group may not do with a topic.
    Forbidden {
        group: String,
        topic: String,
        bits: i32,
    },
    Offset {
        group: String,
        topic: String,
        queue_id: i32,
        offset: i64,
    },
    /// The group began to consume the topic at this time and log position, or earlier.
    Subscribed {
        group: String,
        topic: String,
        time_ms: i64,
        earliest_ms: i64,
        position: u64,
    },
    /// The members of a group consume a topic with different filters, or no longer do.
    Filters(Box<StoredFilters>),
    /// A group that pops a moved queue has consumed all segments up to this offset.
    Floor {
        group: String,
        topic: String,
        queue_id: i32,
        offset: i64,
    },
    /// All offsets of a group, or those of one topic.
    OffsetsRemoved {
        group: String,
        topic: Option<String>,
    },
    User(StoredUser),
    UserDeleted(String),
    /// The key with which secrets are sealed, for those who have the credentials of this cluster.
    UsersKey(String),
    /// All that a user may do; without policies nothing.
    Acl(Acl),
    Role(Box<Role>),
    RoleDeleted(String),
    /// The version of a record of the whole cluster.
    Record(Box<Stored>),
    /// Entries to merge into the table of ended sessions.
    SessionsEnded(EndedSessions),
    /// Settings that were changed for all replicas.
    Settings(BTreeMap<String, String>),
    /// How a group consumes a topic.
    RequestMode(SetMessageRequestModeRequestBody),
    /// How far a delay level has been delivered.
    Delayed {
        level: i32,
        offset: i64,
    },
    /// What became of messages that wait for their time.
    Timers(Change),
    /// Queues that a client has for itself, and those it has no longer.
    Locked(LockBatchRequestBody),
    Unlocked(LockBatchRequestBody),
    /// The dead letters at these offsets of the group's dead-letter queue were redriven or purged.
    DeadLettersSettled {
        group: String,
        offsets: Range<i64>,
    },
    /// The retry topic of this group has received its first redriven dead letters.
    DeadLettersRedriven(String),
    /// This broker group is drained, retiring or in service again.
    GroupStatus(GroupStatus),
    /// Entries to merge into the list of broker groups.
    KnownGroups(KnownGroups),
    /// The messages before this event came from a retiring broker group.
    Imported(ImportCursor),
    /// A mirror that reads this broker group has registered, has advanced, or is gone.
    Mirror(Box<Registration>),
    /// A reader of a topic is known, idle, abandoned, active again, or has ended.
    Reader(Box<Activity>),
    /// The committed offset of a group that pops, for replicas. Unlike `Offset`, it does not move the ledger.
    Popped {
        group: String,
        topic: String,
        queue_id: i32,
        offset: i64,
    },
    /// The log was restored from a backup, or the operator has let it expire again.
    Restored(Restore),
    /// The log may have the forms of this cluster level from here on.
    Level(Level),
}

impl Event {
    /// Appends this event and a line end. Names hold no blanks, JSON no raw line ends.
    pub fn write(&self, out: &mut Vec<u8>) {
        let line = match self {
            Self::Topic(config) => return json_line(out, "topic", config),
            Self::StaticTopic(mapping) => return json_line(out, "static-topic", mapping),
            Self::Group(config) => return json_line(out, "group", config),
            Self::RequestMode(mode) => return json_line(out, "request-mode", mode),
            Self::User(user) => return json_line(out, "user", user),
            Self::Acl(acl) => return json_line(out, "acl", acl),
            Self::Role(role) => return json_line(out, "role", role),
            Self::Record(stored) => return json_line(out, "record", stored),
            Self::RoleDeleted(name) => format!("role-deleted {name}\n"),
            Self::SessionsEnded(ended) => return json_line(out, "sessions-ended", ended),
            Self::Settings(changes) => return json_line(out, "settings", changes),
            Self::Locked(held) => return json_line(out, "locked", held),
            Self::Unlocked(held) => return json_line(out, "unlocked", held),
            Self::GroupStatus(status) => return json_line(out, "group-status", status),
            Self::KnownGroups(known) => return json_line(out, "known-groups", known),
            Self::Imported(cursor) => return json_line(out, "imported", cursor),
            Self::Mirror(change) => return json_line(out, "mirror", change),
            Self::Filters(filters) => return json_line(out, "filters", filters),
            Self::Reader(activity) => return json_line(out, "reader", activity),
            Self::Popped { group, topic, queue_id, offset } => {
                format!("popped {group} {topic} {queue_id} {offset}\n")
            }
            Self::Restored(restore) => restored_line(restore),
            Self::Level(level) => format!("level {level}\n"),
            Self::UsersKey(sealed) => format!("users-key {sealed}\n"),
            // A name from `plain_acl.yml` or the configuration may hold any character.
            Self::UserDeleted(name) if name.is_empty() || name.contains(char::is_whitespace) => {
                return json_line(out, "user-deleted-quoted", name);
            }
            Self::UserDeleted(name) => format!("user-deleted {name}\n"),
            Self::TopicDeleted(name) => format!("topic-deleted {name}\n"),
            Self::Purged { topic, queue_id, offset } => {
                format!("purged {topic} {queue_id} {offset}\n")
            }
            Self::MappingRemoved(topic) => format!("mapping-removed {topic}\n"),
            Self::GroupDeleted(name) => format!("group-deleted {name}\n"),
            Self::GroupExpires(group) => format!("group-expires {group}\n"),
            Self::GroupIdle { group, idle_ms } => format!("group-idle {group} {idle_ms}\n"),
            Self::GroupKept(group) => format!("group-kept {group}\n"),
            Self::Forbidden { group, topic, bits } => format!("forbidden {group} {topic} {bits}\n"),
            Self::Offset { group, topic, queue_id, offset } => {
                format!("offset {group} {topic} {queue_id} {offset}\n")
            }
            Self::Subscribed { group, topic, time_ms, earliest_ms, position } => {
                format!("subscribed {group} {topic} {time_ms} {earliest_ms} {position}\n")
            }
            Self::Floor { group, topic, queue_id, offset } => {
                format!("floor {group} {topic} {queue_id} {offset}\n")
            }
            Self::OffsetsRemoved { group, topic: None } => format!("offsets-removed {group}\n"),
            Self::OffsetsRemoved { group, topic: Some(topic) } => {
                format!("offsets-removed {group} {topic}\n")
            }
            Self::Delayed { level, offset } => format!("delayed {level} {offset}\n"),
            Self::Timers(Change::Delivered { due_ms, position, end }) => {
                format!("timers-delivered {due_ms} {position} {end}\n")
            }
            Self::Timers(Change::Rolled { from, to }) => format!("timers-rolled {from} {to}\n"),
            Self::DeadLettersSettled { group, offsets: Range { start, end } } => {
                format!("dead-letters-settled {group} {start} {end}\n")
            }
            Self::DeadLettersRedriven(group) => format!("dead-letters-redriven {group}\n"),
        };
        out.extend_from_slice(line.as_bytes());
    }

    /// Reads one line; `None` when it is none of ours.
    pub fn read(line: &str) -> Option<Self> {
        let (kind, rest) = line.split_once(' ')?;
        let mut words = rest.split(' ');
        let mut word = || words.next().filter(|word| !word.is_empty()).map(str::to_owned);
        Some(match migration::current_kind(kind) {
            "topic" => Self::Topic(json::read(rest.as_bytes()).ok()?),
            "static-topic" => Self::StaticTopic(json::read(rest.as_bytes()).ok()?),
            "group" => Self::Group(json::read(rest.as_bytes()).ok()?),
            "request-mode" => Self::RequestMode(json::read(rest.as_bytes()).ok()?),
            "user" => Self::User(json::read(rest.as_bytes()).ok()?),
            "acl" => Self::Acl(json::read(rest.as_bytes()).ok()?),
            "role" => Self::Role(json::read(rest.as_bytes()).ok()?),
            "record" => Self::Record(json::read(rest.as_bytes()).ok()?),
            "role-deleted" => Self::RoleDeleted(word()?),
            "sessions-ended" => Self::SessionsEnded(json::read(rest.as_bytes()).ok()?),
            "settings" => Self::Settings(json::read(rest.as_bytes()).ok()?),
            "locked" => Self::Locked(json::read(rest.as_bytes()).ok()?),
            "unlocked" => Self::Unlocked(json::read(rest.as_bytes()).ok()?),
            "group-status" => Self::GroupStatus(json::read(rest.as_bytes()).ok()?),
            "known-groups" => Self::KnownGroups(json::read(rest.as_bytes()).ok()?),
            "imported" => Self::Imported(json::read(rest.as_bytes()).ok()?),
            "mirror" => Self::Mirror(json::read(rest.as_bytes()).ok()?),
            "filters" => Self::Filters(json::read(rest.as_bytes()).ok()?),
            "reader" => Self::Reader(json::read(rest.as_bytes()).ok()?),
            "popped" => Self::Popped {
                group: word()?,
                topic: word()?,
                queue_id: word()?.parse().ok()?,
                offset: word()?.parse().ok()?,
            },
            "restored" => Self::Restored(read_restored(rest)?),
            "level" => Self::Level(word()?.parse().ok()?),
            "users-key" => Self::UsersKey(word()?),
            "user-deleted" => Self::UserDeleted(rest.to_owned()),
            "user-deleted-quoted" => Self::UserDeleted(json::read(rest.as_bytes()).ok()?),
            "topic-deleted" => Self::TopicDeleted(word()?),
            "purged" => Self::Purged {
                topic: word()?,
                queue_id: word()?.parse().ok()?,
                offset: word()?.parse().ok()?,
            },
            "mapping-removed" => Self::MappingRemoved(word()?),
            "group-deleted" => Self::GroupDeleted(word()?),
            "group-expires" => Self::GroupExpires(word()?),
            "group-idle" => Self::GroupIdle { group: word()?, idle_ms: word()?.parse().ok()? },
            "group-kept" => Self::GroupKept(word()?),
            "forbidden" => {
                Self::Forbidden { group: word()?, topic: word()?, bits: word()?.parse().ok()? }
            }
            "offset" => Self::Offset {
                group: word()?,
                topic: word()?,
                queue_id: word()?.parse().ok()?,
                offset: word()?.parse().ok()?,
            },
            "subscribed" => Self::Subscribed {
                group: word()?,
                topic: word()?,
                time_ms: word()?.parse().ok()?,
                earliest_ms: word()?.parse().ok()?,
                position: word()?.parse().ok()?,
            },
            "floor" => Self::Floor {
                group: word()?,
                topic: word()?,
                queue_id: word()?.parse().ok()?,
                offset: word()?.parse().ok()?,
            },
            "offsets-removed" => Self::OffsetsRemoved { group: word()?, topic: word() },
            "delayed" => {
                Self::Delayed { level: word()?.parse().ok()?, offset: word()?.parse().ok()? }
            }
            "timers-delivered" => Self::Timers(Change::Delivered {
                due_ms: word()?.parse().ok()?,
                position: word()?.parse().ok()?,
                end: word()?.parse().ok()?,
            }),
            "timers-rolled" => Self::Timers(Change::Rolled {
                from: word()?.parse().ok()?,
                to: word()?.parse().ok()?,
            }),
            "dead-letters-settled" => Self::DeadLettersSettled {
                group: word()?,
                offsets: word()?.parse().ok()?..word()?.parse().ok()?,
            },
            "dead-letters-redriven" => Self::DeadLettersRedriven(word()?),
            _ => return None,
        })
    }
}

fn restored_line(restore: &Restore) -> String {
    let Restore { position, first_offsets, until_ms, suspends_expiry } = restore;
    let offsets = Vec::from_iter(first_offsets.iter().map(i64::to_string)).join(",");
    format!("restored {position} {offsets} {until_ms} {suspends_expiry}\n")
}

fn read_restored(rest: &str) -> Option<Restore> {
    let mut words = rest.split(' ');
    Some(Restore {
        position: words.next()?.parse().ok()?,
        first_offsets: words.next()?.split(',').map(|it| it.parse().ok()).collect::<Option<_>>()?,
        until_ms: words.next()?.parse().ok()?,
        suspends_expiry: words.next()?.parse().ok()?,
    })
}

fn json_line(out: &mut Vec<u8>, kind: &str, config: &impl serde::Serialize) {
    out.extend_from_slice(kind.as_bytes());
    out.push(b' ');
    out.extend_from_slice(&json::write(config, Dialect::Standard));
    out.push(b'\n');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_event_reads_back_as_itself() {
        let group = "g|1".to_owned();
        let topic = "t%a".to_owned();
        let mut config = TopicConfig { topic_name: "ünicode\n".into(), ..TopicConfig::default() };
        config.attributes.insert("message.type".into(), "FIFO".into());
        for event in [
            Event::Topic(config),
            Event::StaticTopic(TopicQueueMappingDetail::default()),
            Event::TopicDeleted(topic.clone()),
            Event::Purged { topic: topic.clone(), queue_id: 2, offset: 70 },
            Event::Group(SubscriptionGroupConfig::default()),
            Event::MappingRemoved(topic.clone()),
            Event::GroupDeleted(group.clone()),
            Event::GroupExpires(group.clone()),
            Event::GroupIdle { group: group.clone(), idle_ms: 7 },
            Event::GroupKept(group.clone()),
            Event::Forbidden { group: group.clone(), topic: topic.clone(), bits: 4 },
            Event::Offset { group: group.clone(), topic: topic.clone(), queue_id: 3, offset: 9 },
            Event::Subscribed {
                group: "g".into(),
                topic: "t".into(),
                time_ms: 5,
                earliest_ms: 4,
                position: 8,
            },
            Event::Filters(Box::new(StoredFilters {
                filters: vec![("SQL92".into(), "a = 'b'\n".into())],
                ..StoredFilters::default()
            })),
            Event::Floor { group: group.clone(), topic: topic.clone(), queue_id: 3, offset: 9 },
            Event::Popped { group: group.clone(), topic: topic.clone(), queue_id: 3, offset: 9 },
            Event::Reader(Box::new(Activity { has_ended: true, ..Activity::new(&group, &topic) })),
            Event::OffsetsRemoved { group: group.clone(), topic: Some(topic) },
            Event::OffsetsRemoved { group, topic: None },
            Event::RequestMode(SetMessageRequestModeRequestBody::default()),
            Event::User(StoredUser { username: "ann".into(), ..StoredUser::default() }),
            Event::Role(Box::new(Role { groups: ["a b".into()].into(), ..Role::default() })),
            Event::RoleDeleted("shop".into()),
            Event::UserDeleted("ann".into()),
            Event::UserDeleted("ann lee\n".into()),
            Event::UsersKey("sealed:a+/=".into()),
            Event::Acl(Acl { subject: "User:ann".into(), policies: Vec::new() }),
            Event::Delayed { level: 18, offset: i64::MAX },
            Event::Timers(Change::Delivered { due_ms: -1, position: u64::MAX, end: 7 }),
            Event::Timers(Change::Rolled { from: 0, to: u64::MAX }),
            Event::Locked(LockBatchRequestBody { client_id: "a b".into(), ..Default::default() }),
            Event::Unlocked(LockBatchRequestBody::default()),
            Event::DeadLettersSettled { group: "g".into(), offsets: 3..9 },
            Event::DeadLettersRedriven("g".into()),
            Event::GroupStatus(GroupStatus { drained_ms: 7, ..GroupStatus::default() }),
            Event::Imported(ImportCursor { source: "a b".into(), ..ImportCursor::default() }),
        ] {
            let mut text = Vec::new();
            event.write(&mut text);
            let text = String::from_utf8(text).unwrap();
            assert_eq!(text.matches('\n').count(), 1, "{text}");
            assert_eq!(Event::read(text.trim_end_matches('\n')), Some(event));
        }
    }

    #[test]
    fn a_mapping_with_a_moved_queue_is_one_line() {
        let line = r#"moved-topic {"bname":"b","hostedQueues":{"0":[{"bname":"a"},{"bname":"b","gen":1,"logicOffset":7}]}}"#;
        let event = Event::read(line).unwrap();
        let mut text = Vec::new();
        event.write(&mut text);

        let text = String::from_utf8(text).unwrap();
        assert!(text.starts_with("static-topic ") && text.lines().count() == 1, "{text}");
        assert_eq!(Event::read(text.trim_end()), Some(event));
    }

    #[test]
    fn a_purge_keeps_its_stored_form() {
        let event = Event::Purged { topic: "orders".to_owned(), queue_id: 2, offset: 70 };
        assert_eq!(Event::read("purged orders 2 70"), Some(event));
    }

    #[test]
    fn the_lines_of_a_retirement_and_of_kafka_clients_keep_their_format() {
        for line in [
            "mapping-removed t",
            "level 2",
            "restored 900 5000,9000 7 true",
            "group-expires g",
            "group-idle g 21600000",
            "group-kept g",
            r#"group-status {"phase":"closed","drainedMs":7,"retirement":{"id":5,"target":"b","moving":{"t":6}},"hasReleasedTimers":true}"#,
            r#"known-groups {"groups":{"a":{"version":1,"cluster":"c"}}}"#,
            r#"imported {"source":"a","retirement":5,"topic":"t","queueId":1,"position":901,"offset":4,"count":3,"storedMs":7}"#,
            r#"mirror {"id":"00000000000000ab","positions":{"t":{"1":{"next":4,"storedMs":7}}},"releasedMs":9}"#,
        ] {
            let mut text = Vec::new();
            Event::read(line).unwrap().write(&mut text);
            assert_eq!(String::from_utf8(text).unwrap().trim_end(), line);
        }
    }

    #[test]
    fn other_lines_are_none() {
        for line in ["", "offset g t x 1", "offset g", "topic {", "strange 1 2", "delayed 1"] {
            assert_eq!(Event::read(line), None, "{line}");
        }
    }
}
