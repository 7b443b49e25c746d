//! The queues of broker groups that have no master, so that order keys keep their queues; see [`protocol::ordering`].
//!
//! Brokers name the other groups of their cluster in each registration. A group that they name is expected back until an
//! operator retires or forgets it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use protocol::ordering::KeyQueues;
use protocol::{internal, perm};

use super::{MASTER, TOPICS_MAX, Table};

/// The number of departed groups whose queues are remembered.
const DEPARTED_MAX: usize = 1024;

/// The write queues that each topic had on a group when its last member left.
pub(super) type Departed = BTreeMap<Arc<str>, HashMap<Arc<str>, i32>>;

impl Table {
    /// Whether a registered group has the topic with the type FIFO.
    pub fn is_fifo(&self, topic: &str) -> bool {
        self.topics.get(topic).is_some_and(|groups| groups.values().any(|queues| queues.is_fifo))
    }

    /// The value of `orderTopicConf`, if a group without a master has or may have writable queues of the topic.
    pub fn key_queues(&self, topic: &str) -> Option<String> {
        let holders = self.topics.get(topic).filter(|_| !self.mappings.contains_key(topic))?;
        let peers = holders.keys().flat_map(|name| self.groups[name].peers.iter());
        let mut absent =
            BTreeSet::from_iter(peers.map(String::as_str).filter(|it| !self.leads(it)));
        // A broker of RocketMQ names no peers, and cannot be forgotten.
        let names = holders.keys().map(|name| &**name);
        absent
            .extend(names.filter(|name| !self.leads(name) && !self.groups[*name].peers.is_empty()));

        let mut listed = BTreeMap::new();
        for name in absent {
            let count = if self.groups.contains_key(name) {
                holders.get(name).map(|queues| queues.for_keys)
            } else {
                let Some(departed) = self.departed.get(name) else {
                    return Some(KeyQueues::encode([(name, 1)]));
                };
                departed.get(topic).copied()
            };
            listed.extend(count.filter(|count| *count > 0).map(|count| (name, count)));
        }
        if listed.is_empty() {
            return None;
        }

        for (name, queues) in holders.iter() {
            if self.leads(name) && perm::may_write(queues.perm) && queues.write > 0 {
                listed.insert(&**name, queues.write);
            }
        }
        Some(KeyQueues::encode(listed))
    }

    fn leads(&self, name: &str) -> bool {
        self.groups.get(name).is_some_and(|group| group.members.contains_key(&MASTER))
    }

    /// Remembers the queues of a group that is about to leave the table.
    pub(super) fn remember(&mut self, name: &str) {
        let is_expected = |(own, group): (&Arc<str>, &super::Group)| {
            group.peers.iter().any(|peer| **own == *name || peer == name)
        };
        if !self.groups.iter().any(is_expected) {
            return;
        }

        let hosted = self.hosted.get(name).into_iter().flatten();
        let hosted = hosted.filter(|topic| !internal::is_of_group(topic));
        let queues = hosted.map(|topic| (topic.clone(), self.topics[topic][name].for_keys));
        let queues: HashMap<Arc<str>, i32> = queues.collect();

        let remembered: usize = self.departed.values().map(HashMap::len).sum();
        if self.departed.len() >= DEPARTED_MAX || remembered + queues.len() > TOPICS_MAX {
            // The keys of a group that is still expected then wait for it, and none moves.
            self.departed.clear();
        }
        self.departed.insert(name.into(), queues);
    }
}

#[cfg(test)]
mod tests {
    use protocol::body::TopicConfig;

    use super::*;
    use crate::routes::{Leaving, Registration};

    fn register(table: &mut Table, name: &str, id: i64, topics: [&str; 2], peers: &[&str]) {
        let config = |topic: &str| TopicConfig {
            topic_name: topic.to_owned(),
            write_queue_nums: 4,
            perm: perm::READ_WRITE,
            ..TopicConfig::default()
        };
        let registration = Registration {
            cluster: "C".to_owned(),
            name: name.to_owned(),
            id,
            address: format!("{name}:{id}"),
            acting_master: Some(true),
            topics: topics.map(|topic| (topic.to_owned(), config(topic))).into(),
            peers: peers.iter().map(|peer| (*peer).to_owned()).collect(),
            ..Registration::default()
        };
        table.register(&registration, false, 0).unwrap();
    }

    fn leave(table: &mut Table, name: &str, id: i64) {
        table.leave([Leaving { name: name.to_owned(), address: format!("{name}:{id}") }]);
    }

    #[test]
    fn the_queues_of_a_group_are_listed_until_it_returns_or_is_forgotten() {
        let mut table = Table::default();
        register(&mut table, "a", 0, ["both", "only-a"], &["b"]);
        register(&mut table, "b", 0, ["both", "only-b"], &["a"]);
        register(&mut table, "b", 1, ["both", "only-b"], &["a"]);
        assert_eq!(table.key_queues("both"), None);

        for id in [0, 1] {
            leave(&mut table, "b", id);
            assert_eq!(table.key_queues("both").as_deref(), Some("a:4;b:4"));
            assert_eq!(table.key_queues("only-a"), None);
        }

        register(&mut table, "b", 0, ["both", "only-b"], &["a"]);
        assert_eq!(table.key_queues("both"), None);

        leave(&mut table, "b", 0);
        register(&mut table, "a", 0, ["both", "only-a"], &[]);
        assert_eq!(table.key_queues("both"), None);
    }

    #[test]
    fn all_keys_wait_for_a_group_that_this_nameserver_has_never_seen() {
        let mut table = Table::default();
        register(&mut table, "a", 0, ["both", "only-a"], &["b"]);
        assert_eq!(table.key_queues("both").as_deref(), Some("b:1"));
    }
}
