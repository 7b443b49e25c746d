//! Describes everything that still depends on a retiring broker group.

use std::collections::BTreeMap;

use protocol::attributes::is_compacted;
use protocol::body::scaling::{Dependents, Phase, StoredRange, Unread};
use protocol::internal::{is_of_group, is_of_proxies};
use protocol::name::{self, EVENT_RULES_TOPIC};
use serde::Serialize;

use super::spread::Spread;
use crate::stored::Definitions;

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RetireReport {
    pub broker: String,
    /// The group that receives the data.
    pub target: String,
    pub phase: Phase,
    /// The group can be switched off.
    pub ready: bool,
    pub dependents: Vec<Dependent>,
    /// The data that is lost when the group is switched off. It does not delay the retirement.
    pub left_behind: Vec<Dependent>,
    pub warnings: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Dependent {
    pub kind: DependentKind,
    pub name: String,
    pub count: Option<i64>,
    pub action: Handling,
    pub detail: String,
}

impl Dependent {
    /// The kind with the name, such as `unread billing in orders`.
    pub fn title(&self) -> String {
        let kind = serde_json::json!(self.kind);
        let kind = format!("{} ", kind.as_str().unwrap_or_default());

        // The name of a registered mirror begins with its kind.
        format!("{kind}{}", self.name.trim_start_matches(&kind)).trim().to_owned()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum DependentKind {
    Producers,
    Unread,
    Transactions,
    Timers,
    DeadLetters,
    Unconsumed,
    Archive,
    PastEvents,
    ReadMessages,
    LightQueue,
    Broadcasting,
    History,
    Topic,
    Group,
    User,
    Role,
    CompactedTopic,
    StaticTopic,
    Partitions,
    /// A topic that names its retention. The name is part of the JSON output.
    UnlimitedTopic,
    Rules,
    Flow,
    Mirror,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Handling {
    /// The retirement moves it.
    Move,
    /// It ends by itself.
    Wait,
    /// An operator must act.
    Manual,
    /// It stays on the group.
    Stay,
}

/// The number of messages in some ranges of `all`, by topic.
pub(super) fn counts<'a>(all: &Dependents, ranges: &'a [StoredRange]) -> BTreeMap<&'a str, i64> {
    let mut counts = BTreeMap::<&str, i64>::new();
    ranges.iter().for_each(|it| *counts.entry(&it.topic).or_default() += it.end - it.start);
    counts
        .iter_mut()
        .for_each(|(topic, count)| *count -= all.gap_offsets.get(*topic).unwrap_or(&0));
    counts
}

/// Collects the rows of a report.
#[derive(Debug, Default)]
pub struct Rows(pub Vec<Dependent>);

impl Rows {
    pub fn add(
        &mut self,
        kind: DependentKind,
        name: &str,
        count: Option<i64>,
        how: (Handling, &str),
    ) {
        self.0.push(Dependent {
            kind,
            name: name.to_owned(),
            count,
            action: how.0,
            detail: how.1.to_owned(),
        });
    }

    pub fn add_unread(&mut self, unread: &Unread, how: (Handling, &str)) {
        let name = format!("{} in {}", unread.group, unread.topic);
        self.add(DependentKind::Unread, &name, Some(unread.messages), how);
    }

    pub(super) fn add_messages(&mut self, all: &Dependents) {
        for it in &all.unread {
            let how = match it.active {
                true => (Handling::Wait, "its consumers are reading them"),
                false => (
                    Handling::Manual,
                    "no consumer is running; start one, make the group forget the topic, or reset or delete the group",
                ),
            };
            self.add_unread(it, how);
        }
        if all.transactions > 0 {
            let how = (
                Handling::Wait,
                "their producers must commit them or roll them back; discarded ones first need `ferromq message transaction check`",
            );
            self.add(DependentKind::Transactions, "", Some(all.transactions), how);
        }
        let timers = all.timers + all.released_timers.end - all.released_timers.start;
        if timers > 0 {
            self.add(
                DependentKind::Timers,
                "",
                Some(timers),
                (Handling::Move, "delayed messages and retries"),
            );
        }
        self.add_ranges(DependentKind::DeadLetters, counts(all, &all.dead_letters), "");
        self.add_ranges(
            DependentKind::Unconsumed,
            counts(all, &all.unconsumed),
            "no consumer group reads these messages",
        );
    }

    fn add_ranges(&mut self, kind: DependentKind, counts: BTreeMap<&str, i64>, detail: &str) {
        for (topic, count) in counts {
            let name = topic.strip_prefix(name::DEAD_LETTER_PREFIX).unwrap_or(topic);
            self.add(kind, name, Some(count), (Handling::Move, detail));
        }
    }

    pub(super) fn add_configuration(&mut self, spread: &Spread, stored: &Definitions) {
        let missing = (Handling::Move, "the target lacks it");
        let topics =
            of_users(spread.topics.keys()).into_iter().map(|it| (DependentKind::Topic, it));
        let groups =
            of_users(spread.groups.keys()).into_iter().map(|it| (DependentKind::Group, it));
        let users = spread.users.keys().map(|it| (DependentKind::User, it.clone()));
        topics
            .chain(groups)
            .chain(users)
            .chain(spread.roles.keys().map(|it| (DependentKind::Role, it.clone())))
            .for_each(|(kind, name)| self.add(kind, &name, None, missing));
        for (topic, config) in &spread.compacted {
            if !is_compacted(&config.attributes) {
                let advice = "RocketMQ created this topic without compaction; export the rules, delete the topic and its marker, and import them";
                self.add(DependentKind::Rules, topic, None, (Handling::Manual, advice));
            } else if topic == EVENT_RULES_TOPIC {
                let counts = stored.counts();
                let kinds = counts.iter().map(|(kind, count)| format!("{kind}: {count}"));
                let count = counts.values().sum::<usize>() as i64;
                self.add(
                    DependentKind::Rules,
                    topic,
                    Some(count),
                    (Handling::Move, &Vec::from_iter(kinds).join(", ")),
                );
            } else {
                let detail = "it moves when it has no open transaction, unless the target has a topic with this name; \
                              consumers may receive some values again, unless it is a topic of Kafka clients";
                self.add(DependentKind::CompactedTopic, topic, None, (Handling::Move, detail));
            }
        }
    }
}

/// The names that do not belong to a consumer group, the event bridge, a flow or a mirror.
pub(super) fn of_users<'a>(names: impl Iterator<Item = &'a String>) -> Vec<String> {
    names.filter(|it| !is_of_group(it) && !is_of_proxies(it)).cloned().collect()
}
