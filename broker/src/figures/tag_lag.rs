//! Applies the tag filters of groups to the lag in the metrics, with the same samples and time limits as the figures.

use std::collections::{BTreeMap, HashMap};

use broker_core::broker::Broker;
use broker_core::consume::filter::Tags;
use broker_state::figures::{Budget, QueueMemory};
use protocol::body::SubscriptionData;
use store::{Backlog, QueueRef};

use super::groups::{filter, members};
use super::queue::TagCounter;

/// An estimate stops using a sample after this time, so that a shortage of time cannot hide a growing lag.
const SAMPLE_AGE_MAX_MS: i64 = 60_000;

/// The samples of the last scrape, with the time at which each was last known to be current.
#[derive(Debug, Default)]
pub struct Samples(HashMap<(Box<str>, QueueRef), (QueueMemory, i64)>);

/// The tag filters of one group, by topic.
#[derive(Debug)]
pub struct GroupTags<'a> {
    broker: &'a Broker,
    group: &'a str,
    subscriptions: BTreeMap<String, SubscriptionData>,
}

impl<'a> GroupTags<'a> {
    pub fn new(broker: &'a Broker, group: &'a str) -> Self {
        Self { broker, group, subscriptions: members(broker, group).subscriptions }
    }

    pub fn of(&self, topic: &str) -> Tags {
        let pops = self.broker.state.pops.find(self.group, topic);
        let request = pops.map(|it| it.last_request.lock().clone()).unwrap_or_default();
        let pulled = self.broker.figures.pull_filters.get(self.group, topic);
        match filter(&request, self.subscriptions.get(topic), &pulled) {
            (_, true) => Tags::All,
            (tags, false) => Tags::parse("TAG", tags).unwrap_or(Tags::All),
        }
    }
}

/// The counting of one scrape.
#[derive(Debug)]
pub struct TagLag<'a> {
    broker: &'a Broker,
    budget: Budget,
    now_ms: i64,
    known: Samples,
    used: Samples,
}

impl<'a> TagLag<'a> {
    pub fn start(broker: &'a Broker, known: Samples, now_ms: i64) -> Self {
        Self { broker, budget: Budget::start(), now_ms, known, used: Samples::default() }
    }

    /// Reduces the unacknowledged messages of a queue, and the undelivered ones among them, to those that match.
    pub fn matching(
        &mut self,
        (group, tags): (&str, &Tags),
        queue: QueueRef,
        [unread, new]: [Backlog; 2],
    ) -> [Backlog; 2] {
        if *tags == Tags::All || unread.messages == 0 {
            return [unread, new];
        }
        let key = (Box::from(group), queue);
        let known = self.known.0.remove(&key).filter(|it| self.now_ms - it.1 < SAMPLE_AGE_MAX_MS);
        let (mut memory, read_ms) = known.unwrap_or_else(|| (QueueMemory::default(), self.now_ms));
        let before = memory.sample.map(|it| it.key);
        let counter = TagCounter { broker: self.broker, budget: &self.budget, tags };
        let (sample, is_estimate) = counter.matches(queue, unread, new, &mut memory);
        let is_current = !is_estimate || memory.sample.map(|it| it.key) != before;
        self.used.0.insert(key, (memory, if is_current { self.now_ms } else { read_ms }));
        [
            Backlog { first: sample.first, messages: sample.matched },
            Backlog {
                first: sample.first.max(new.first),
                messages: sample.matched - sample.delivered,
            },
        ]
    }

    pub fn finish(self) -> Samples {
        self.used
    }
}
