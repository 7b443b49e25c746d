//! Extends the denial of a topic to the copies of its messages in other topics, in buses and in flows.

use std::fmt::Debug;
use std::net::IpAddr;

use protocol::properties::{self, name as property};
use protocol::{flows, internal, light, mirrors, name};

use crate::need::{Action, Kind, Named};
use crate::permissions::{Breadth, CompiledEntry, Permissions};
use crate::policy::Decision;

/// The property of a stored delivery that names its bus.
const BUS: &str = "EB_BUS";
/// A flow can read the archive of a bus, and so on. A longer chain counts as unknown.
const DEPTH_MAX: usize = 4;

/// Tells where the messages of buses, flows and their internal topics come from.
pub trait Lineage: Debug + Send + Sync {
    /// The topics whose messages a bus, a flow, or the topic of an archive, a bus's dead letters or a flow contains.
    /// `None` if the proxy does not know the resource. The call must not wait for other processes.
    fn sources(&self, resource: Named<'_>) -> Option<Vec<String>>;
}

/// The denials of one user, applied to the contents of one resource.
#[derive(Debug, Clone, Copy)]
pub struct Denials<'a> {
    pub permissions: &'a Permissions,
    pub source: IpAddr,
    pub lineage: Option<&'a dyn Lineage>,
    /// The resource that the user asks for, and the actions of which one is required.
    pub holder: Named<'a>,
    pub any: &'a [Action],
}

/// Whether a permission gives access to messages that other topics have too. `Get` on a flow shows only its definition.
pub fn reads_copies(Named { kind, name }: Named<'_>, any: &[Action]) -> bool {
    let reads = any.contains(&Action::Sub) && !any.contains(&Action::Pub) && !name.is_empty();
    reads
        && match kind {
            Kind::Bus => true,
            Kind::Flow => !any.contains(&Action::Get),
            Kind::Topic => is_derived(name),
            _ => false,
        }
}

/// Whether all messages of a topic come from the sources of one bus, flow or mirror.
pub(crate) fn is_derived(topic: &str) -> bool {
    const PREFIXES: [&str; 6] = [
        internal::ARCHIVE_PREFIX,
        internal::EVENT_DEAD_PREFIX,
        flows::DEAD_PREFIX,
        flows::OUTBOX_PREFIX,
        flows::SHUFFLE_PREFIX,
        "FLOW_STATE_",
    ];
    PREFIXES.iter().any(|prefix| topic.starts_with(prefix))
        || topic.starts_with("MIRROR_HELD_") && mirrors::is_of_mirrors(topic)
}

/// Whether each message of a topic names the topic that it belongs to.
pub fn is_mixed(topic: &str) -> bool {
    internal::is_of_group(topic)
        || name::is_system_topic(topic)
        || topic == internal::EVENT_RETRY_TOPIC
        || light::is_light(topic)
}

/// The resource whose policy applies to a topic. The policy of a group covers its retry topic.
pub fn resource_of(topic: &str) -> Named<'_> {
    match name::retry_group(topic) {
        Some(group) => Named { kind: Kind::Group, name: group },
        None => Named { kind: Kind::Topic, name: topic },
    }
}

/// The topic from which a retry or a dead letter was consumed, also while the retry waits for its time.
pub fn consumed_topic<'m>(topic: &'m str, stored: &'m [u8]) -> Option<&'m str> {
    let original = properties::get_str(stored, property::RETRY_TOPIC);
    original.filter(|_| internal::is_of_group(destination(topic, stored)))
}

/// The topic that a delayed or uncommitted message will enter, or else the topic of the message.
fn destination<'m>(topic: &'m str, stored: &'m [u8]) -> &'m str {
    let real = properties::get_str(stored, property::REAL_TOPIC);
    real.filter(|_| name::is_system_topic(topic)).unwrap_or(topic)
}

impl Denials<'_> {
    /// A denied topic whose messages the holder may contain.
    pub fn of_holder(&self) -> Option<String> {
        // This spares most users the search for the sources.
        self.any_topic()?;
        self.of_sources(self.holder, 0)
    }

    /// A denied topic to which a message of a [mixed](is_mixed) topic belongs.
    pub fn of_message(&self, stored_in: &str, stored: &[u8]) -> Option<String> {
        let topic = destination(stored_in, stored);
        if topic == internal::EVENT_RETRY_TOPIC {
            let bus = properties::get_str(stored, BUS)?;
            return self.of_sources(Named { kind: Kind::Bus, name: bus }, 0);
        }
        match (consumed_topic(stored_in, stored), name::retry_group(topic)) {
            (Some(original), _) => self.of_topic(original, 0),
            // A stock broker keeps the retries of pops in `%RETRY%GROUP_TOPIC` or `%RETRY%GROUP+TOPIC`.
            (None, Some(rest)) => {
                rest.match_indices(['_', '+']).find_map(|(at, _)| self.of_topic(&rest[at + 1..], 0))
            }
            (None, None) => self.of_topic(topic, 0),
        }
    }

    fn of_topic(&self, topic: &str, depth: usize) -> Option<String> {
        if let Some(denial) = self.denial(topic) {
            return Some(denial.shown_name(topic).to_owned());
        }
        let named = Named { kind: Kind::Topic, name: topic };
        is_derived(topic).then(|| self.of_sources(named, depth + 1)).flatten()
    }

    fn of_sources(&self, resource: Named<'_>, depth: usize) -> Option<String> {
        let lineage = self.lineage.filter(|_| depth < DEPTH_MAX);
        match lineage.and_then(|it| it.sources(resource)) {
            Some(topics) if !topics.iter().any(|topic| is_mixed(topic)) => {
                topics.iter().find_map(|topic| self.of_topic(topic, depth))
            }
            _ => self.of_unknown_source(),
        }
    }

    /// Messages of an unknown source can belong to any denied topic. An entry with the holder's exact name states that
    /// they may be read.
    pub fn of_unknown_source(&self) -> Option<String> {
        let entry = self.permissions.deciding_entry(self.holder, self.any, self.source);
        let is_named = entry.is_some_and(|entry| entry.breadth == Breadth::Name);
        self.any_topic().filter(|_| !is_named)
    }

    /// The name or the pattern of the first denied topic.
    pub(crate) fn any_topic(&self) -> Option<String> {
        let mut denials = self.permissions.entries().filter(|compiled| {
            compiled.entry.decision == Decision::Deny && compiled.kind == Some(Kind::Topic)
        });

        // A pattern matches its own text.
        let effective = denials.find(|compiled| {
            compiled.spellings.patterns.iter().any(|pattern| self.denial(pattern).is_some())
        });
        effective.map(|compiled| compiled.entry.name().to_owned())
    }

    /// A denial of all topics is a default, so it yields to a permission for the holder unless that is `*`.
    fn denial(&self, topic: &str) -> Option<&CompiledEntry> {
        let deciding = |named| self.permissions.deciding_entry(named, self.any, self.source);
        let has_no_kind = |compiled: &CompiledEntry| compiled.kind.is_none();

        deciding(Named { kind: Kind::Topic, name: topic }).filter(|compiled| {
            compiled.entry.decision == Decision::Deny
                && (compiled.breadth != Breadth::All
                    || compiled.is_of_kafka()
                    || deciding(self.holder).is_some_and(has_no_kind))
        })
    }
}
