//! The harmful effects that a plan can have. The command line and the HTTP API only display them.
//!
//! A new hazard needs a variant, its rows in [`Hazard::summary`] and `hazards.tsv`, and code in a
//! plan that detects it.

use std::collections::BTreeMap;

use protocol::body::ClusterInfo;
use protocol::internal;
use schemars::JsonSchema;
use serde::Serialize;

use crate::error::{Error, ErrorKind, MissingBroker};
use crate::inspector::TopicUser;
use crate::masters;
use crate::query::is_internal;
use crate::text::counted;

/// The number of names in one sentence.
const LISTED_MAX: usize = 10;

/// A harmful effect of a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(into = "Summary")]
#[schemars(with = "Summary")]
pub enum Hazard {
    /// Each place describes the messages of one topic on one broker that consumers can no longer read.
    HiddenMessages {
        topics: Vec<String>,
        places: Vec<String>,
    },
    /// Each place describes the messages of one topic on one broker that a registered mirror has not copied.
    UncopiedMessages {
        places: Vec<String>,
    },
    /// Each place names a topic, and a mirror that copies into it.
    RemovedCopies {
        places: Vec<String>,
    },
    /// Each loss names a topic with its new retention, and counts the stored and unread messages that it deletes.
    ShortenedRetention {
        losses: Vec<String>,
        /// The same without the names of groups, for a user who may not list them.
        without_groups: Vec<String>,
    },
    /// The topic has received messages.
    ChangedType {
        topic: String,
        from: String,
        to: String,
    },
    /// The queues of ordered topics change.
    MovedOrderKeys {
        topics: Vec<String>,
    },
    /// The queues of other topics change. Remoting producers can use order keys with a topic of any type.
    MovedOtherKeys {
        topics: Vec<String>,
    },
    /// A broker group with these ordered topics stops or starts to accept messages.
    ReroutedOrderKeys {
        topics: Vec<String>,
    },
    /// Each row names data that a retirement neither moves nor waits for, and counts its messages.
    LeftMessages {
        broker: String,
        rows: Vec<String>,
    },
    /// Kafka clients have used these topics, whose records on a retiring group do not move.
    LeftRecords {
        broker: String,
        topics: Vec<String>,
    },
    /// These topics name their retention, but their messages on a retiring group cannot move.
    LeftRetained {
        broker: String,
        topics: Vec<String>,
    },
    /// The target of a retirement lacks these topics, so their queues close without a grace period.
    InterruptedSends {
        topics: Vec<String>,
    },
    /// No other broker group has these topics.
    StoppedSends {
        broker: String,
        topics: Vec<String>,
    },
    /// `kind` is `topic` or `group`.
    InternalObject {
        kind: &'static str,
        name: String,
        contents: &'static str,
    },
    /// A retry or dead-letter topic is deleted.
    DiscardedGroupMessages {
        topic: String,
        contents: &'static str,
    },
    /// `kind` is `flow` or `mirror`.
    StateInUse {
        topic: String,
        kind: &'static str,
        name: String,
    },
    /// A topic that these rules, flows and mirrors use is deleted.
    TopicInUse {
        users: Vec<TopicUser>,
    },
    /// Each loss, here and in the next two variants, names an archive and counts its events.
    EmptiedArchives {
        losses: Vec<String>,
    },
    /// Queues with archived events become unreadable.
    HiddenArchivedEvents {
        losses: Vec<String>,
    },
    /// A topic gets a shorter retention than its archives have.
    ShortenedArchives {
        losses: Vec<String>,
    },
    /// The definitions of the archives could not be read.
    UncheckedArchives {
        reason: String,
        /// The user lacks the permission, so a proxy may be able to tell.
        is_refused: bool,
    },
    /// These broker groups keep their old state.
    SkippedBrokers {
        brokers: Vec<String>,
    },
    /// These broker groups have no master, and keep the old state of a topic or group.
    AbsentMasters {
        brokers: Vec<MissingBroker>,
    },
    /// A broker group without a master may have the topic or group (`kind`) that is deleted.
    RevivedObject {
        kind: &'static str,
        name: String,
        broker: String,
    },
    /// The cluster level is raised.
    EndedRollback,
    /// `compacted` are the compacted topics of the group.
    ForgottenBroker {
        broker: String,
        compacted: Vec<String>,
    },
    /// No replica that stays in the group is known to have all messages.
    RemovedInSyncReplicas {
        broker: String,
    },
    /// All replicas of a group in service are removed.
    UnretiredBroker {
        broker: String,
        /// What depends on the group; `None` if it has no master to ask.
        dependents: Option<Vec<String>>,
    },
    /// `messages` counts the delayed messages, retries and open transactions of deleted topics, in words.
    OrphanedMessages {
        messages: String,
        topics: Vec<String>,
    },
    /// Kafka transactions that may still commit, and the consequence for them.
    OpenTransactions {
        ids: Vec<String>,
        effect: &'static str,
    },
    /// The number of popped messages that consumer groups have not acknowledged.
    DiscardedRetries {
        count: i64,
    },
    /// Retries of a forgotten topic follow retries of other topics in the queues that they share.
    KeptRetries {
        count: i64,
    },
    /// These broker groups have the topic of a reset, but not its group.
    SkippedQueues {
        brokers: Vec<String>,
    },
    DiscardedDeadLetters {
        group: String,
        count: i64,
    },
    /// Each loss counts the events that wait for one target of a rule.
    DroppedEvents {
        losses: Vec<String>,
    },
    /// A topic gains a deduplication window, and becomes read-only on these broker groups.
    ConfinedTopic {
        topic: String,
        brokers: Vec<String>,
    },
    /// A retirement moves the deduplication windows of these topics.
    PausedSends {
        topics: Vec<String>,
    },
    /// A group with a backlog begins to broadcast.
    SkippedBacklog {
        group: String,
        count: i64,
    },
    /// A group with these members begins to broadcast, or gets lanes.
    RefusedConsumers {
        clients: Vec<String>,
    },
    /// A FerroMQ broker gets a value for a key that only RocketMQ uses.
    IgnoredSetting {
        key: String,
    },
}

/// The consent that a hazard needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "HazardSeverity")]
pub enum Severity {
    /// The change is made.
    Warning,
    /// The command line makes the change with a warning. The HTTP API answers 503, so that a program repeats it.
    Incomplete,
    /// The change needs `force`, or a confirmation on the command line.
    Confirmation,
    /// The change is a repair that only the command line makes, after a confirmation.
    Repair,
    /// The change is never made.
    Refusal,
}

impl Severity {
    /// Whether the command line only prints a warning.
    pub fn is_warning(self) -> bool {
        matches!(self, Self::Warning | Self::Incomplete)
    }
}

/// A harmful effect of a change.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "HazardSummary")]
pub struct Summary {
    /// A stable name, such as `hidesMessages`. It is also the code of the error that refuses the change.
    pub kind: &'static str,
    pub severity: Severity,
    /// A phrase in English that can follow "the change would".
    pub effect: String,
}

impl Hazard {
    pub fn summary(&self) -> Summary {
        use Severity::{Confirmation, Incomplete, Refusal, Repair, Warning};

        #[rustfmt::skip]
        let (kind, severity, effect) = match self {
            Self::HiddenMessages { places, .. } => ("hidesMessages", Confirmation,
                format!("hide messages from consumers ({})", listed(places, "; "))),
            Self::UncopiedMessages { places } => ("losesUncopiedMessages", Confirmation,
                format!("keep messages from mirrors that have not copied them ({})", listed(places, "; "))),
            Self::RemovedCopies { places } => ("removesCopies", Confirmation,
                format!("remove copies that are not made again, so that they are missing after a switch ({})", listed(places, "; "))),
            Self::ShortenedRetention { losses, .. } => ("shortensRetention", Confirmation, listed(losses, "; ")),
            Self::ChangedType { topic, from, to } => ("changesType", Confirmation,
                format!("change the type of {topic} from {from} to {to}, so that its gRPC and HTTP producers can send only {to} messages")),
            Self::MovedOrderKeys { topics } => ("movesOrderKeys", Confirmation, keys(topics)),
            Self::MovedOtherKeys { topics } => ("mayMoveOrderKeys", Warning,
                format!("change the queues of {}, so that any order keys move to other queues", listed(topics, ", "))),
            Self::ReroutedOrderKeys { topics } => ("reroutesOrderKeys", Warning, keys(topics)),
            Self::LeftMessages { broker, rows } => ("leavesMessages", Confirmation,
                format!("leave messages on {broker} that are lost when it is switched off ({})", listed(rows, "; "))),
            Self::LeftRecords { broker, topics } => ("leavesRecords", Confirmation,
                format!("leave the records of {} on {broker} without waiting for Kafka readers that commit no offsets, such as Spark; they move if the topic has its own retention", listed(topics, ", "))),
            Self::LeftRetained { broker, topics } => ("leavesRetainedMessages", Confirmation,
                format!("leave messages of {} on {broker} before their retention ends, because those of lite topics, priority topics and archived buses cannot move with their offsets", listed(topics, ", "))),
            Self::InterruptedSends { topics } => ("interruptsSends", Confirmation,
                format!("refuse RocketMQ's sends to {} until each producer refreshes its route; `ferromq cluster broker add` for the target avoids that, but adds Kafka partitions", listed(topics, ", "))),
            Self::StoppedSends { broker, topics } => ("stopsSends", Warning,
                format!("make sends fail for the topics that exist only on {broker}: {}", listed(topics, ", "))),
            Self::InternalObject { kind, name, contents } => ("systemObject", Repair,
                format!("affect the system {kind} `{name}`, which is reserved for {contents}")),
            Self::DiscardedGroupMessages { topic, contents } => ("discardsGroupMessages", Warning,
                format!("discard {contents}, because {topic} is a system topic")),
            Self::StateInUse { topic, kind, name } => ("discardsState", Refusal,
                format!("discard the state that the {kind} `{name}` keeps in {topic}; first run `ferromq {kind} delete {name}`")),
            Self::TopicInUse { users } => ("deletesUsedTopic", Confirmation,
                format!("take the topic away from {}", listed(&Vec::from_iter(users.iter().map(|user| user.title.clone())), ", "))),
            Self::EmptiedArchives { losses } => ("emptiesArchives", Confirmation, listed(losses, ", ")),
            Self::HiddenArchivedEvents { losses } => ("hidesArchivedEvents", Confirmation,
                format!("hide {}", listed(losses, ", "))),
            Self::ShortenedArchives { losses } => ("shortensArchives", Confirmation,
                format!("let {}", listed(losses, ", and "))),
            Self::UncheckedArchives { reason, .. } => ("mayEmptyArchives", Warning,
                format!("take events from any archive that has its events there; the archives cannot be read: {reason}")),
            Self::SkippedBrokers { brokers } => ("skipsBrokers", Warning, skipped(brokers)),
            Self::AbsentMasters { brokers } => ("missesMasters", Incomplete,
                skipped(&Vec::from_iter(brokers.iter().map(|it| it.broker.clone())))),
            Self::RevivedObject { kind, name, broker } => ("comesBack", Confirmation,
                format!("leave the {kind} `{name}` on {broker}, which has no master, so that it comes back; repeat the deletion when {broker} has a master")),
            Self::ForgottenBroker { broker, compacted } => ("forgetsBroker", Confirmation,
                format!("give up all messages, delayed messages, offsets and archived events on {broker}{}, so that queries, replays, exports and backups succeed without them, and move its order keys to other groups",
                    if compacted.is_empty() { String::new() } else { format!(", and its compacted topics ({})", listed(compacted, ", ")) })),
            Self::EndedRollback => ("endsRollback", Confirmation,
                "make a rollback to the previous release impossible".to_owned()),
            Self::RemovedInSyncReplicas { broker } => ("removesInSyncReplicas", Refusal,
                format!("risk the messages of {broker}: the group must have a master, and a replica that stays must be running and in sync; see `ferromq cluster broker replicas`")),
            Self::UnretiredBroker { broker, dependents } => ("removesUnretiredBroker", Refusal,
                unretired(broker, dependents.as_deref())),
            Self::OrphanedMessages { messages, topics } => ("orphansMessages", Warning,
                format!("cancel {messages} of {}", listed(topics, ", "))),
            Self::OpenTransactions { ids, effect } => ("affectsTransactions", Warning,
                format!("affect open Kafka transactions ({}): {effect}", listed(ids, ", "))),
            Self::DiscardedRetries { count } => ("discardsRetries", Warning,
                format!("discard {count} popped message{} an acknowledgement or a retry", if *count == 1 { " that awaits" } else { "s that await" })),
            Self::KeptRetries { count } => ("keepsRetries", Warning,
                format!("leave {count} of the topic's retries, which follow retries of other topics; repeat the change when the group has consumed those")),
            Self::SkippedQueues { brokers } => ("skipsQueues", Warning,
                format!("leave out the queues on {}, where the group does not exist; save the group to create it there", listed(brokers, ", "))),
            Self::DiscardedDeadLetters { group, count } => ("discardsDeadLetters", Warning,
                format!("discard {} of the group {group}", counted(count, "dead letter"))),
            Self::DroppedEvents { losses } => ("dropsWaitingEvents", Confirmation,
                format!("drop {}", listed(losses, ", "))),
            Self::ConfinedTopic { topic, brokers } => ("confinesTopic", Confirmation,
                format!("make {topic} read-only on {}, because one broker group must see all sends of a deduplication window", listed(brokers, ", "))),
            Self::PausedSends { topics } => ("pausesSends", Confirmation,
                format!("refuse sends to {} until their deduplication windows have moved and each producer has refreshed its route", listed(topics, ", "))),
            Self::SkippedBacklog { group, count } => ("skipsBacklog", Confirmation,
                format!("skip {} of the group {group}, because an instance gets only the messages that follow its start", counted(count, "unread message"))),
            Self::RefusedConsumers { clients } => ("refusesConsumers", Confirmation,
                format!("refuse the consumers that pull or use Kafka's protocol ({}), because they choose their messages themselves", listed(clients, ", "))),
            Self::IgnoredSetting { key } => ("hasNoEffect", Warning,
                format!("have no effect, because FerroMQ ignores the setting `{key}`")),
        };
        Summary { kind, severity, effect }
    }

    /// The hazard of changing an internal topic. Retry and dead-letter topics belong to a user's group, and have none.
    pub(crate) fn of_topic(info: &ClusterInfo, topic: &str) -> Option<Self> {
        let of_broker = || is_internal(info, topic).then_some(internal::BROKER_DATA);
        let contents = internal::contents(topic).or_else(of_broker)?;
        let hazard = Self::InternalObject { kind: "topic", name: topic.to_owned(), contents };
        (!internal::is_of_group(topic)).then_some(hazard)
    }

    /// The hazard of a change whose effect on archives is unknown because of this error.
    pub(crate) fn of_unread_archives(error: &Error) -> Self {
        let is_refused = error.kind() == ErrorKind::PermissionDenied;
        Self::UncheckedArchives { reason: error.to_string(), is_refused }
    }

    /// The hazard of changing an internal group or its offsets.
    pub(crate) fn of_group(group: &str) -> Option<Self> {
        let contents = "the brokers, the event bridge, a flow or a mirror";
        let hazard = || Self::InternalObject { kind: "group", name: group.to_owned(), contents };
        internal::is_group(group).then(hazard)
    }

    /// The hazard of a change for all broker groups, if some of them have no master.
    pub(crate) fn of_brokers(info: &ClusterInfo) -> Option<Self> {
        Self::of_missing(&masters::split(info).1)
    }

    /// The hazard of a change that leaves out these broker groups.
    pub(crate) fn of_missing(missing: &[MissingBroker]) -> Option<Self> {
        let brokers = missing.iter().map(|it| it.broker.clone());
        Self::if_any(brokers, |brokers| Self::SkippedBrokers { brokers })
    }

    /// The hazard of removing the messages that these groups have popped and not acknowledged.
    pub(crate) fn of_unacknowledged(counts: &BTreeMap<String, i64>) -> Option<Self> {
        (!counts.is_empty()).then(|| Self::DiscardedRetries { count: counts.values().sum() })
    }

    /// A hazard for these names, unless there are none.
    pub fn if_any(
        names: impl IntoIterator<Item = String>,
        hazard: impl FnOnce(Vec<String>) -> Self,
    ) -> Option<Self> {
        Some(Vec::from_iter(names)).filter(|it| !it.is_empty()).map(hazard)
    }
}

impl From<Hazard> for Summary {
    fn from(hazard: Hazard) -> Self {
        hazard.summary()
    }
}

fn keys(topics: &[String]) -> String {
    format!(
        "move order keys to other queues in {}, so that a new message can overtake an unread one with the same key",
        listed(topics, ", ")
    )
}

fn skipped(brokers: &[String]) -> String {
    format!(
        "be incomplete: {} is skipped because it has no master that answers; repeat the change when it has one",
        listed(brokers, " is skipped, ")
    )
}

fn unretired(broker: &str, dependents: Option<&[String]>) -> String {
    let retire = format!("`ferromq cluster broker retire {broker} --wait`");
    let remedy = match dependents {
        Some([]) => format!("first run {retire}"),
        Some(all) => format!("these depend on it: {}; first run {retire}", listed(all, ", ")),
        None => format!(
            "start its brokers and run {retire}, or give up its data with \
             `ferromq cluster broker forget {broker}`"
        ),
    };
    format!("remove the last replicas of {broker}, which is not retired; {remedy}")
}

/// Joins the first names, and counts the others.
pub fn listed(names: &[String], separator: &str) -> String {
    match names.split_at_checked(LISTED_MAX).filter(|(_, rest)| !rest.is_empty()) {
        Some((first, rest)) => format!("{} and {} more", first.join(separator), rest.len()),
        None => names.join(separator),
    }
}
