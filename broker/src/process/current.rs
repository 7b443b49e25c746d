//! The broker of the current role, for the parts of the process that outlive a role.

use std::fmt::Debug;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use broker_core::broker::Broker;
use broker_core::{delay, readers};
use broker_state::metrics::tiered::Counts;
use parking_lot::Mutex;
use protocol::naming::Name;
use protocol::retention::Time;
use replication::replica_set::ReplicaSet;
use store::tier::{Owner, Role, Search};

/// The store is opened before the broker and asks it about retention and tiered storage. Metrics and probes read it.
#[derive(Debug, Default)]
pub struct CurrentBroker {
    broker: Mutex<Weak<Broker>>,
    /// Whether a slave may delete messages by its tables, which may otherwise be incomplete or outdated.
    may_expire: AtomicBool,
    /// What becomes of its object store, over all roles.
    pub counts: Arc<Counts>,
}

impl CurrentBroker {
    pub fn set(&self, broker: &Arc<Broker>) {
        self.set_may_expire(false);
        // Another one replaces it when its role changes.
        *self.broker.lock() = Arc::downgrade(broker);
    }

    pub(crate) fn set_may_expire(&self, may_expire: bool) {
        self.may_expire.store(may_expire, Ordering::Release);
    }

    /// Nobody between two roles.
    pub fn broker(&self) -> Option<Arc<Broker>> {
        self.broker.lock().upgrade()
    }
}

impl Owner for CurrentBroker {
    fn role(&self) -> Role {
        let Some(broker) = self.broker() else { return Role::Starting };
        if broker.follows {
            return Role::Reader;
        }
        let term = broker.config.load().state_version;
        Role::Writer { term: u64::try_from(term).unwrap_or(0) }
    }

    fn kept_position(&self) -> u64 {
        let Some(broker) = self.broker() else { return 0 };
        match broker.leader.get() {
            // A new master shows its whole log at once, also what the others do not have yet.
            Some(leader) if leader.is_of_an_epoch() && leader.waits() => leader.safe_position(),
            None if broker.config.load().state_version > 0 => 0,
            _ => u64::MAX,
        }
    }

    fn followed_position(&self) -> u64 {
        let Some(broker) = self.broker() else { return 0 };
        let lowest =
            |set: &ReplicaSet| set.followers().map(|(_, progress, _)| progress.received).min();
        broker.leader.get().and_then(|leader| leader.ask(lowest)).unwrap_or(u64::MAX)
    }

    fn refresh(&self) -> bool {
        let Some(broker) = self.broker() else { return false };
        // Connections can keep a broker alive after its role has ended and its tables were handed over.
        if broker.shutdown.is_cancelled() {
            return false;
        }
        if !broker.follows {
            return true;
        }

        // The flag is read first, because it speaks of the part of the log that is applied next.
        let may_expire = self.may_expire.load(Ordering::Acquire);
        let state = &broker.state;
        // The log of a RocketMQ master has no state; its slave copies the tables.
        let is_read =
            state.journal_end() == 0 || state.read_on().is_ok() && state.has_read_beyond(0);
        may_expire && is_read && !state.settings.has_pending()
    }

    fn reserved_ms(&self, topic: &str) -> Option<i64> {
        // The role may end while the store looks for what has expired. The default time could be the shorter one.
        let Some(broker) = self.broker() else { return Some(i64::MAX) };
        // A pending setting may be a longer retention.
        if broker.store.is_expiry_suspended() || broker.state.settings.has_pending() {
            return Some(i64::MAX);
        }
        if topic == broker_core::dedup::stored::TOPIC {
            return broker_core::dedup::stored::reserved_ms(&broker);
        }
        let topic = broker.state.topics.made(topic)?;
        let retention = topic.retention;
        match retention.time {
            _ if retention.is_until_purged() => Some(i64::MAX),
            Time::AtLeast(time_ms) => Some(time_ms),
            _ => crate::work::marking_group(&broker, &topic).map(|_| i64::MAX),
        }
    }

    fn awaited_from(&self, topic: &str, queue_id: i32) -> i64 {
        let Some(broker) = self.broker() else { return 0 };

        // Tables that are outdated, or were handed to the next role, may lack a reader.
        let is_current =
            !broker.changes_role() && (!broker.follows || self.may_expire.load(Ordering::Acquire));
        if !is_current && readers::keeps_unread(&broker, topic) {
            return 0;
        }
        readers::awaited_from(&broker, topic, queue_id)
    }

    fn holders(&self, topic: &str) -> Vec<String> {
        self.broker().map(|broker| readers::holders(&broker, topic)).unwrap_or_default()
    }

    fn shows_names(&self) -> bool {
        self.broker().is_some_and(|broker| !broker.config.load().authorizes)
    }

    fn compacted_topics(&self) -> Vec<String> {
        let Some(broker) = self.broker() else { return Vec::new() };
        let special = broker.state.topics.special();
        let compacted = special.iter().filter(|topic| topic.is_compacted);
        compacted.map(|topic| topic.name.to_string()).collect()
    }

    fn preserved_bytes(&self, topic: &str) -> u64 {
        self.broker().map_or(0, |it| it.state.compaction.preserved_bytes(&it.store, topic))
    }

    fn delayed_bytes(&self) -> Vec<(String, u64)> {
        self.broker().map(|broker| delay::usage::bytes_by_topic(&broker)).unwrap_or_default()
    }

    fn shares_first_offsets(&self, topic: &str) -> bool {
        let Some(broker) = self.broker() else { return false };

        // Compaction preserves earlier messages, and a moved queue can import some.
        let known = broker.state.topics.made(topic);
        known.is_some_and(|known| !known.is_compacted && known.mapping.is_none())
            && (readers::keeps_unread(&broker, topic)
                || readers::keeps_dead_letters(&broker, topic))
    }

    fn shown_name(&self, topic: &str) -> String {
        let known = self.broker().and_then(|broker| broker.state.topics.made(topic));
        let name = known.map(|known| Name::of_topic(topic, &known.config.attributes));
        name.as_ref().map_or(topic, Name::written).to_owned()
    }

    fn answered(&self, search: Search, topic: &str, took_ms: u64) {
        self.counts.searched(search, topic, took_ms);
    }

    fn moved(&self, topic: &str, queue_id: i32, messages: u64) {
        self.counts.moved(topic, queue_id, messages);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_expires_while_no_broker_tells_the_times_of_topics() {
        assert_eq!(CurrentBroker::default().reserved_ms("orders"), Some(i64::MAX));
        assert_eq!(CurrentBroker::default().awaited_from("orders", 0), 0);
    }
}
