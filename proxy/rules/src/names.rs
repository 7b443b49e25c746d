//! The topics and consumer groups of the event bridge. Clusters store these names, so they must not change.

pub(crate) use events::rule::dead_letter_topic;
use events::rule::reader_group;
use protocol::internal;
use worker::WorkerGroup;

/// The consumer group in which proxies register. It is also used for pulls that commit no offset.
pub(crate) const GROUP: &str = protocol::name::EVENT_BRIDGE_GROUP;
pub(crate) const WORKERS: WorkerGroup =
    WorkerGroup { name: GROUP, heartbeat_topic: internal::EVENT_HEARTBEAT_TOPIC };
/// The topic of deliveries that wait for a retry.
pub(crate) const RETRY_TOPIC: &str = internal::EVENT_RETRY_TOPIC;
/// The number of queues per broker in a new bus, retry or dead-letter topic.
pub(crate) const QUEUES: i32 = 4;

/// A consumer of a topic. Each reader has its own consumer group, and therefore its own offsets.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Reader {
    /// Reads a bus once for all rules that have no reader of their own.
    Bus(String),
    /// Reads a bus for one rule that was paused or that starts in the past.
    Rule {
        bus: String,
        rule: String,
    },
    /// Reads a bus for one target that needs its events in order.
    Target {
        bus: String,
        rule: String,
        target: String,
    },
    Replay {
        bus: String,
        replay: String,
    },
    /// Copies events of a bus to `copy_topic`, or else keeps the retention of the bus raised.
    Archive {
        archive: String,
        copy_topic: Option<String>,
    },
    /// Reads stored retries, and the deliveries that schedules create.
    Retries,
    /// Fires scheduled rules. It runs on the proxy that is assigned the configuration topic's only queue.
    Schedules,
}

impl Reader {
    /// The bus to whose rules this reader delivers, if any.
    pub(crate) fn bus(&self) -> Option<&str> {
        match self {
            Self::Bus(bus)
            | Self::Rule { bus, .. }
            | Self::Target { bus, .. }
            | Self::Replay { bus, .. } => Some(bus),
            Self::Archive { .. } | Self::Retries | Self::Schedules => None,
        }
    }

    /// The consumer group that stores this reader's offsets.
    pub(crate) fn group(&self) -> String {
        match self {
            Self::Bus(bus) => reader_group(&[bus]),
            Self::Rule { bus, rule } => reader_group(&[bus, rule]),
            Self::Target { bus, rule, target } => reader_group(&[bus, rule, target]),
            Self::Replay { bus, replay } => reader_group(&[bus, "", replay]),
            Self::Archive { archive, .. } => reader_group(&["", "ARCHIVE", archive]),
            Self::Retries => internal::EVENT_RETRY_GROUP.to_owned(),
            Self::Schedules => reader_group(&["", "SCHEDULES"]),
        }
    }
}
