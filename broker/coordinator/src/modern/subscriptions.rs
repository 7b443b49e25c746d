//! The different subscriptions of a group, and their topics. Members with the same subscription
//! share its record and its lookups.

use std::collections::{BTreeMap, BTreeSet};

use super::keys::Key;
use crate::heartbeats::{
    Assignment, Heartbeat, Lookup, PARTITIONS_MAX, SUBSCRIPTIONS_BYTES_MAX, Subscribed,
    Subscription, TOPICS_MAX, Topic, Topics,
};
use crate::messages::{Error, encode};

/// The age at which the topics of a subscription are looked up again. It is a little less than the
/// interval of heartbeats.
const LOOKUP_AFTER_MS: i64 = 4000;
/// The same for a regular expression, whose lookup lists all topics.
const PATTERN_LOOKUP_AFTER_MS: i64 = 9000;

#[derive(Clone, Debug, Default)]
pub(super) struct Subscriptions {
    all: BTreeMap<u32, Entry>,
    /// The topics of all subscriptions.
    pub(super) topics: Topics,
}

#[derive(Clone, Debug)]
struct Entry {
    stored: Subscribed,
    bytes: usize,
    lookup_due_ms: i64,
}

impl Entry {
    fn new(stored: Subscribed) -> Self {
        Self { bytes: encode(&stored).len(), stored, lookup_due_ms: 0 }
    }

    fn postpone_lookup(&mut self, now_ms: i64) {
        let has_pattern = !self.stored.subscription.pattern.is_empty();
        let pause_ms = if has_pattern { PATTERN_LOOKUP_AFTER_MS } else { LOOKUP_AFTER_MS };
        self.lookup_due_ms = now_ms + pause_ms;
    }
}

impl Subscriptions {
    pub(super) fn restore(&mut self, id: u32, stored: Subscribed) {
        self.all.insert(id, Entry::new(stored));
    }

    /// The id of a subscription to these names. A new one assumes that its topics exist, so that a
    /// member keeps its partitions until its lookup.
    pub(super) fn assume(&mut self, names: BTreeSet<String>, unsaved: &mut BTreeSet<Key>) -> u32 {
        let subscription = Subscription { names: names.clone(), ..Subscription::default() };
        self.find(&subscription).unwrap_or_else(|| {
            let id = self.unused_id();
            self.restore(id, Subscribed { subscription, topics: names });
            unsaved.insert(Key::Subscription(id));
            id
        })
    }

    /// The keys of all stored parts.
    pub(super) fn keys(&self) -> impl Iterator<Item = Key> {
        let topics = self.topics.keys().cloned().map(Key::Topic);
        self.all.keys().copied().map(Key::Subscription).chain(topics)
    }

    pub(super) fn get(&self, id: u32) -> Option<&Subscribed> {
        self.all.get(&id).map(|entry| &entry.stored)
    }

    pub(super) fn find(&self, wanted: &Subscription) -> Option<u32> {
        self.all.iter().find(|(_, entry)| entry.stored.subscription == *wanted).map(|(id, _)| *id)
    }

    pub(super) fn ids(&self) -> BTreeSet<u32> {
        self.all.keys().copied().collect()
    }

    pub(super) fn describe(&self) -> BTreeMap<u32, Subscribed> {
        self.all.iter().map(|(id, entry)| (*id, entry.stored.clone())).collect()
    }

    /// The subscription that a heartbeat asks for, unless it is `old`.
    pub(super) fn changed_by(&self, request: &Heartbeat, old: Option<u32>) -> Option<Subscription> {
        let old = old.and_then(|id| self.get(id)).map(|old| &old.subscription);
        if old.is_some() && request.names.is_none() && request.pattern.is_none() {
            return None;
        }

        // A client that joins again states its whole subscription.
        let kept = old.filter(|_| request.epoch != Heartbeat::JOIN);
        let names = request.names.as_ref().or_else(|| kept.map(|kept| &kept.names));
        let pattern = request.pattern.as_ref().or_else(|| kept.map(|kept| &kept.pattern));
        let pattern = pattern.cloned().unwrap_or_default();

        let user = if pattern.is_empty() { String::new() } else { request.user.clone() };
        let new = Subscription { names: names.cloned().unwrap_or_default(), pattern, user };
        (old != Some(&new)).then_some(new)
    }

    /// Returns a lookup if one is due. The other members of the subscription then get none.
    pub(super) fn due_lookup(&mut self, id: u32, now_ms: i64) -> Option<Lookup> {
        let entry = self.all.get_mut(&id).filter(|entry| now_ms >= entry.lookup_due_ms)?;
        entry.postpone_lookup(now_ms);

        let subscription = entry.stored.subscription.clone();
        Some(Lookup { subscription, known: self.topics_of(id) })
    }

    /// Records the topics of the subscription `id`, or else adds the subscription `new` with them.
    /// Returns its id.
    pub(super) fn update(
        &mut self,
        id: Option<u32>,
        new: Subscription,
        found: &Topics,
        unsaved: &mut BTreeSet<Key>,
        now_ms: i64,
    ) -> Result<u32, Error> {
        let id = id.unwrap_or_else(|| self.unused_id());
        let subscription = self.get(id).map_or(new, |known| known.subscription.clone());
        let mut entry =
            Entry::new(Subscribed { subscription, topics: found.keys().cloned().collect() });
        entry.postpone_lookup(now_ms);

        // A topic never shrinks, so a lower count comes from a proxy that lags.
        let is_news = |(name, topic): &(&String, &Topic)| {
            let known = self.topics.get(*name);
            known.is_none_or(|known| known.id != topic.id || known.partitions < topic.partitions)
        };
        let news: BTreeMap<&String, &Topic> = found.iter().filter(is_news).collect();

        let is_changed = self.get(id) != Some(&entry.stored);
        if is_changed || !news.is_empty() {
            self.check_limits(id, entry.bytes, &news)?;
        }
        unsaved.extend(is_changed.then_some(Key::Subscription(id)));
        self.all.insert(id, entry);

        for (name, topic) in news {
            self.topics.insert(name.clone(), topic.clone());
            unsaved.insert(Key::Topic(name.clone()));
        }
        Ok(id)
    }

    /// Forgets the subscriptions that are not `used`, and the topics that no other one has.
    pub(super) fn retain(&mut self, used: &BTreeSet<u32>, unsaved: &mut BTreeSet<Key>) {
        let unused = self.all.keys().filter(|id| !used.contains(id));
        unsaved.extend(unused.map(|id| Key::Subscription(*id)));
        self.all.retain(|id, _| used.contains(id));

        let needed = BTreeSet::from_iter(self.all.values().flat_map(|entry| &entry.stored.topics));
        let unneeded = self.topics.keys().filter(|name| !needed.contains(*name));
        unsaved.extend(unneeded.map(|name| Key::Topic(name.clone())));
        self.topics.retain(|name, _| needed.contains(name));
    }

    pub(super) fn topics_of(&self, id: u32) -> Topics {
        let names = self.get(id).into_iter().flat_map(|known| &known.topics);
        names.filter_map(|name| Some((name.clone(), self.topics.get(name)?.clone()))).collect()
    }

    pub(super) fn all_partitions(&self, id: u32) -> Assignment {
        let topics = self.topics_of(id).into_values();
        topics.map(|topic| (topic.id, (0..topic.partitions).collect())).collect()
    }

    pub(super) fn partition_count(&self) -> usize {
        self.topics.values().map(|topic| topic.partitions as usize).sum()
    }

    fn unused_id(&self) -> u32 {
        let mut id = 0;
        while self.all.contains_key(&id) {
            id += 1;
        }
        id
    }

    fn check_limits(
        &self,
        id: u32,
        bytes: usize,
        news: &BTreeMap<&String, &Topic>,
    ) -> Result<(), Error> {
        let others = self.all.iter().filter(|(other, _)| **other != id);
        let bytes = bytes + others.map(|(_, entry)| entry.bytes).sum::<usize>();

        let kept = self.topics.iter().filter(|(name, _)| !news.contains_key(name));
        let topics = kept.map(|(_, topic)| topic).chain(news.values().copied());
        let counts = Vec::from_iter(topics.map(|topic| topic.partitions as usize));

        let fits = bytes <= SUBSCRIPTIONS_BYTES_MAX
            && counts.len() <= TOPICS_MAX
            && counts.iter().sum::<usize>() <= PARTITIONS_MAX;
        if fits { Ok(()) } else { Err(Error::SubscriptionsTooLarge) }
    }
}
