//! Finds the subscriptions of a group or of a topic.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::RwLock;
use protocol::{light, name};
use store::{QueueRef, Store};

use super::queue::Kind;
use super::subscription::PopSubscription;

#[derive(Debug, Default)]
pub(super) struct Index {
    /// By group, then topic.
    groups: RwLock<HashMap<Box<str>, Topics>>,
    /// The subscriptions by topic, so that an append finds the requests to wake.
    by_topic: RwLock<HashMap<Box<str>, Vec<Arc<PopSubscription>>>>,
}

/// The subscriptions of one group, by topic.
type Topics = HashMap<Box<str>, Arc<PopSubscription>>;

impl Index {
    #[inline]
    pub(super) fn find(&self, group: &str, topic: &str) -> Option<Arc<PopSubscription>> {
        self.groups.read().get(group)?.get(topic).cloned()
    }

    pub(super) fn of_group(&self, group: &str) -> Vec<Arc<PopSubscription>> {
        self.groups.read().get(group).into_iter().flat_map(HashMap::values).cloned().collect()
    }

    pub(super) fn groups_of(&self, topic: &str) -> Vec<String> {
        let by_topic = self.by_topic.read();
        let subscriptions = by_topic.get(topic).into_iter().flatten();
        subscriptions.map(|subscription| subscription.group.to_string()).collect()
    }

    pub(super) fn all(&self) -> Vec<Arc<PopSubscription>> {
        self.groups.read().values().flat_map(HashMap::values).cloned().collect()
    }

    /// Wakes the pops that wait for these queues.
    pub(super) fn wake(&self, store: &Store, queues: impl Iterator<Item = QueueRef>) {
        let by_topic = self.by_topic.read();
        let mut last = None;
        for queue in queues {
            if last.replace(queue) == Some(queue) {
                continue;
            }
            let (topic, queue_id) = store.queue_name(queue);
            for subscription in by_topic.get(topic).into_iter().flatten() {
                let kind = if *subscription.topic == *topic { Kind::Topic } else { Kind::Retry };
                subscription.wait_queues.wake(kind, queue_id);
                if let Some(instances) = subscription.instances.get() {
                    instances.for_each(|instance| instance.wait_queues.wake(kind, queue_id));
                }
            }
        }
    }

    /// Adds a subscription, unless it exists.
    pub(super) fn insert(&self, group: &str, topic: &str, nonce: i32) -> Arc<PopSubscription> {
        let mut groups = self.groups.write();
        let topics = groups.entry(group.into()).or_default();
        if let Some(known) = topics.get(topic) {
            return known.clone();
        }

        let subscription = Arc::new(PopSubscription::new(group, topic, nonce, None));
        topics.insert(topic.into(), subscription.clone());

        let mut by_topic = self.by_topic.write();
        by_topic.entry(topic.into()).or_default().push(subscription.clone());
        // A group may have many lite topics, and none of them has retries.
        if light::lite_topic(topic).is_none() {
            let retries = name::retry_topic(group);
            by_topic.entry(retries.into()).or_default().push(subscription.clone());
        }
        subscription
    }

    /// Removes subscriptions from the tables, without visiting those of other topics or groups.
    pub(super) fn remove(
        &self,
        group: Option<&str>,
        topic: Option<&str>,
    ) -> Vec<Arc<PopSubscription>> {
        let mut groups = self.groups.write();
        let mut by_topic = self.by_topic.write();
        let gone: Vec<Arc<PopSubscription>> = match (group, topic) {
            (_, Some(topic)) => {
                let of_topic = by_topic.get(topic).into_iter().flatten();
                let is_meant = |known: &&Arc<PopSubscription>| {
                    *known.topic == *topic && group.is_none_or(|group| *known.group == *group)
                };
                of_topic.filter(is_meant).cloned().collect()
            }
            (Some(group), None) => {
                groups.get(group).into_iter().flat_map(HashMap::values).cloned().collect()
            }
            (None, None) => groups.values().flat_map(HashMap::values).cloned().collect(),
        };

        for subscription in &gone {
            if let Some(topics) = groups.get_mut(&subscription.group) {
                topics.remove(&subscription.topic);
                if topics.is_empty() {
                    groups.remove(&subscription.group);
                }
            }
            let retries = name::retry_topic(&subscription.group);
            for topic in [&*subscription.topic, &retries] {
                if let Some(of_topic) = by_topic.get_mut(topic) {
                    of_topic.retain(|known| !Arc::ptr_eq(known, subscription));
                    if of_topic.is_empty() {
                        by_topic.remove(topic);
                    }
                }
            }
        }
        gone
    }
}
