//! Counters that operators ask for: sums since the start and rates of the last minute, hour and day.

mod counter;
mod flow;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use protocol::light;
use remoting::latency::Latencies;

use crate::metrics::tiered::Reads;
use crate::metrics::traffic::Traffic;
pub use counter::Counter;
pub use flow::{Flow, NotTaken, Sums};

/// The counters of one name, by key.
type Table = RwLock<HashMap<Box<str>, Arc<Counter>>>;

/// Counters by name and key, under the names that tools ask for.
#[derive(Debug, Default)]
pub struct Stats {
    pub flow: Flow,
    /// How long requests took.
    pub latencies: Arc<Latencies>,
    /// What groups got from the object store.
    pub tiered: Reads,
    /// One table for each name in [`kind::ALL`], so that a pass over the counters of topics does not delay pulls.
    tables: [Table; kind::ALL.len()],
    /// The keys of the form `topic@group`, in order, so that deleting a topic does not visit every counter.
    group_keys: Mutex<BTreeSet<String>>,
    /// By topic.
    traffic: Mutex<HashMap<Box<str>, Arc<Traffic>>>,
}

/// What a topic or a group is counted as: a lite topic as its parent, other light ones all together. There may be
/// many, and none for long.
pub fn counted_as(name: &str) -> &str {
    match light::lite_topic(name) {
        Some((parent, _)) => parent,
        None if light::is_light(name) => light::PREFIX,
        None => name,
    }
}

/// Names of counters; the key of a group's counter is `topic@group`.
pub mod kind {
    pub const TOPIC_PUT_NUMS: &str = "TOPIC_PUT_NUMS";
    pub const TOPIC_PUT_SIZE: &str = "TOPIC_PUT_SIZE";
    /// Delayed messages when they are sent. RocketMQ does not have this counter.
    pub const TOPIC_DELAYED_NUMS: &str = "TOPIC_DELAYED_NUMS";
    pub const GROUP_GET_NUMS: &str = "GROUP_GET_NUMS";
    pub const GROUP_GET_SIZE: &str = "GROUP_GET_SIZE";
    pub const SEND_BACK_PUT_NUMS: &str = "SNDBCK_PUT_NUMS";
    pub const BROKER_PUT_NUMS: &str = "BROKER_PUT_NUMS";
    pub const BROKER_GET_NUMS: &str = "BROKER_GET_NUMS";
    pub const ALL: [&str; 8] = [
        TOPIC_PUT_NUMS,
        TOPIC_PUT_SIZE,
        TOPIC_DELAYED_NUMS,
        GROUP_GET_NUMS,
        GROUP_GET_SIZE,
        SEND_BACK_PUT_NUMS,
        BROKER_PUT_NUMS,
        BROKER_GET_NUMS,
    ];
}

impl Stats {
    /// With the counters of a broker as a whole, whose key is its cluster.
    pub fn new(cluster: &str) -> Self {
        let mut stats = Self::default();
        stats.flow.sent = stats.counter(kind::BROKER_PUT_NUMS, cluster);
        stats.flow.got = stats.counter(kind::BROKER_GET_NUMS, cluster);
        stats
    }

    /// The counter, made when first asked for.
    #[inline]
    pub fn counter(&self, kind: &'static str, key: &str) -> Arc<Counter> {
        let table = self.table(kind).expect("the name is one of `kind::ALL`");
        if let Some(counter) = table.read().get(key) {
            return counter.clone();
        }
        let counter = table.write().entry(key.into()).or_default().clone();
        if key.contains('@') {
            self.group_keys.lock().insert(key.to_owned());
        }
        counter
    }

    #[inline]
    fn table(&self, kind: &str) -> Option<&Table> {
        kind::ALL.iter().position(|known| *known == kind).map(|index| &self.tables[index])
    }

    /// Counts what a group was given of a topic.
    #[inline]
    pub fn given(&self, group: &str, topic: &str, messages: usize, bytes: usize) {
        let key = [counted_as(topic), "@", counted_as(group)].concat();
        self.counter(kind::GROUP_GET_NUMS, &key).add(messages as u64);
        self.counter(kind::GROUP_GET_SIZE, &key).add(bytes as u64);
    }

    /// The counter, if anything was ever counted.
    pub fn find(&self, kind: &str, key: &str) -> Option<Arc<Counter>> {
        self.table(kind)?.read().get(key).cloned()
    }

    /// What every counter of a kind stands at, by key.
    pub fn sums(&self, kind: &str) -> BTreeMap<String, u64> {
        let Some(table) = self.table(kind) else { return BTreeMap::new() };
        table.read().iter().map(|(key, counter)| (key.to_string(), counter.sum())).collect()
    }

    /// The counters of a kind that have grown since the last call, by key, with their increase.
    pub fn take_increases(&self, kind: &str) -> Vec<(String, u64)> {
        let Some(table) = self.table(kind).map(RwLock::read) else { return Vec::new() };
        let grown = table.iter().filter_map(|(key, it)| Some((key, it.take_increase()?)));
        grown.map(|(key, increase)| (key.to_string(), increase)).collect()
    }

    /// The traffic of a topic, kept over changes of its configuration.
    pub fn traffic(&self, topic: &str) -> Arc<Traffic> {
        self.traffic.lock().entry(topic.into()).or_default().clone()
    }

    /// Called every ten seconds.
    pub fn sample(&self, now_ms: i64) {
        for table in &self.tables {
            let grown: Vec<_> =
                table.read().values().filter(|it| it.needs_sample()).cloned().collect();
            grown.iter().for_each(|counter| counter.sample(now_ms));
        }
    }

    /// Forgets what belongs to a topic that is gone.
    pub fn forget_topic(&self, topic: &str) {
        self.traffic.lock().remove(topic);
        let mut group_keys = self.group_keys.lock();
        // `A` follows `@`.
        let of_topic = group_keys.range(format!("{topic}@")..format!("{topic}A"));
        for key in of_topic.cloned().chain([topic.to_owned()]).collect::<Vec<_>>() {
            group_keys.remove(&key);
            self.tables.iter().for_each(|table| drop(table.write().remove(key.as_str())));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_cover_the_last_minute() {
        let stats = Stats::default();
        let counter = stats.counter(kind::TOPIC_PUT_NUMS, "t");
        for second in 0..=120 {
            counter.add(5);
            if second % 10 == 0 {
                stats.sample(second * 1000);
            }
        }
        let rates = stats.find("TOPIC_PUT_NUMS", "t").unwrap().rates(120_000);
        let minute = rates.stats_minute.unwrap();
        assert_eq!((minute.sum, minute.tps), (300, 5.0));
        assert_eq!(rates.stats_hour.unwrap().sum, 605);
        assert!(stats.find("TOPIC_PUT_NUMS", "other").is_none());
        let new = stats.counter(kind::TOPIC_PUT_NUMS, "new");
        new.add(20);
        assert_eq!(new.rates(120_000).stats_day.unwrap().sum, 20);
    }
}
