//! Finds the topics whose order keys a change would move. A producer chooses the queue for a key from the list of all
//! writable queues, so any change of that list moves keys.

use std::collections::{BTreeMap, BTreeSet};

use protocol::attributes::is_compacted;
use protocol::attributes::{KAFKA_ID, MESSAGE_TYPE};
use protocol::body::TopicConfig;
use protocol::{internal, ordering, perm};

use crate::error::Error;
use crate::handle::Admin;
use crate::hazard::Hazard;

/// The write queues of one topic on each broker group, before and after a change.
#[derive(Debug, Default)]
pub(crate) struct QueueChange {
    before: Layout,
    after: Layout,
    is_declared_ordered: bool,
}

/// The number of write queues on each broker group, and whether the group accepts messages.
type Layout = BTreeMap<String, (i32, bool)>;

impl QueueChange {
    /// Adds a broker group. `old` is `None` if the group lacks the topic, and `new` if the group is not changed.
    pub(crate) fn add(
        &mut self,
        broker: &str,
        old: Option<&TopicConfig>,
        new: Option<&TopicConfig>,
    ) {
        // Brokers refuse to change the queues of a compacted topic that has keys.
        if old.is_some_and(|it| is_compacted(&it.attributes)) {
            return;
        }
        let entry =
            |it: &TopicConfig| (broker.to_owned(), (it.write_queue_nums, perm::may_write(it.perm)));
        self.before.extend(old.map(entry));
        self.after.extend(new.or(old).map(entry));
        self.is_declared_ordered |= old.is_some_and(is_declared_ordered);
    }

    fn moves_keys(&self) -> bool {
        !self.before.is_empty() && queues_for_keys(&self.before) != queues_for_keys(&self.after)
    }
}

/// The writable queues. A topic that accepts no messages has the queues that it gets when it is opened again.
fn queues_for_keys(layout: &Layout) -> Vec<(&String, i32)> {
    let is_closed = layout.values().all(|(_, is_writable)| !is_writable);
    let open = layout.iter().filter(|(_, (_, is_writable))| *is_writable || is_closed);
    open.map(|(broker, (queues, _))| (broker, *queues)).collect()
}

/// The hazards of changing the queues of `ordered` topics, which need a confirmation, and of `others`.
pub(crate) fn moved_keys(ordered: Vec<String>, others: Vec<String>) -> Vec<Hazard> {
    let ordered = Hazard::if_any(ordered, |topics| Hazard::MovedOrderKeys { topics });
    let others = Hazard::if_any(others, |topics| Hazard::MovedOtherKeys { topics });
    ordered.into_iter().chain(others).collect()
}

/// Kafka's clients rely on the order of keys in every topic.
pub(crate) fn is_declared_ordered(topic: &TopicConfig) -> bool {
    topic.order
        || topic.attributes.contains_key(KAFKA_ID) && !topic.is_compacted()
        || topic.attributes.get(MESSAGE_TYPE).is_some_and(|it| it == "FIFO" || it == "LITE")
}

impl Admin {
    /// The hazard of a broker group that stops or starts to accept messages. A cluster that cannot list its ordered topics
    /// must not prevent such a change. `with_fifo` is false for a drain, which leaves FIFO topics writable, and
    /// the buses of ordered targets too.
    pub(crate) async fn rerouted_keys(&self, broker: &str, with_fifo: bool) -> Option<Hazard> {
        let topics = Box::pin(self.ordered_topics_on(broker, with_fifo)).await;
        let topics = topics.unwrap_or_else(|_| vec![format!("any ordered topics of {broker}")]);
        Hazard::if_any(topics, |topics| Hazard::ReroutedOrderKeys { topics })
    }

    async fn ordered_topics_on(&self, broker: &str, with_fifo: bool) -> Result<Vec<String>, Error> {
        let masters = self.cluster.masters().await?;
        let Some(master) = masters.iter().find(|it| it.name == broker || it.address == broker)
        else {
            return Ok(Vec::new());
        };
        let mut topics = self.cluster.topic_configs(&master.address).await?.topic_config_table;
        for name in self.static_topics().await? {
            topics.remove(&name);
        }
        let consumed = self.read_in_order(with_fifo).await?;
        topics.retain(|name, it| {
            (is_declared_ordered(it) || consumed.contains(name))
                && !internal::is_of_proxies(name)
                && (with_fifo || !ordering::is_fifo(&it.attributes))
        });
        Ok(topics.into_keys().collect())
    }

    /// The topics that an ordered consumer group or an ordered target of a rule reads.
    pub(crate) async fn consumed_in_order(&self) -> Result<BTreeSet<String>, Error> {
        self.read_in_order(true).await
    }

    async fn read_in_order(&self, with_targets: bool) -> Result<BTreeSet<String>, Error> {
        // An ordered target reads its bus as the group `EVENTBRIDGE%BUS%RULE%TARGET`.
        let is_of_target = |group: &str| {
            group.starts_with("EVENTBRIDGE%")
                && !group.contains("%%")
                && group.matches('%').count() == 3
        };
        let figures = Box::pin(self.figures()).await?;
        let ordered =
            figures.groups.iter().filter(|it| it.ordered || with_targets && is_of_target(&it.name));
        let consumed = ordered.flat_map(|it| &it.subscriptions);
        Ok(consumed.map(|it| it.topic.clone()).collect())
    }

    pub(crate) async fn moved_keys(
        &self,
        mut changes: BTreeMap<String, QueueChange>,
    ) -> Vec<Hazard> {
        changes.retain(|_, it| it.moves_keys());
        let consumed = match changes.values().all(|it| it.is_declared_ordered) {
            true => BTreeSet::new(),
            // A user who may change a topic need not have the permission to list groups.
            false => self.consumed_in_order().await.unwrap_or_default(),
        };
        let mut ordered = Vec::new();
        let mut others = Vec::new();
        for (topic, change) in changes {
            let is_ordered = change.is_declared_ordered || consumed.contains(&topic);
            if is_ordered && self.may_have_messages(&topic).await {
                ordered.push(topic);
            } else {
                others.push(topic);
            }
        }
        moved_keys(ordered, others)
    }

    pub(crate) async fn may_have_messages(&self, topic: &str) -> bool {
        let stats = self.cluster.topic_stats(topic).await.ok();
        stats.is_none_or(|stats| stats.offset_table.values().any(|it| it.max_offset > 0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_move_if_the_writable_queues_change() {
        // Each broker group has its queues and permission before and after; 0 queues mean that it lacks the topic.
        for (groups, expected) in [
            (&[((4, 6), (4, 6)), ((0, 0), (0, 0))][..], false),
            (&[((4, 6), (8, 6))], true),
            (&[((4, 6), (4, 6)), ((0, 0), (4, 6))], true),
            (&[((4, 6), (4, 4)), ((4, 6), (4, 4))], false),
            (&[((4, 4), (4, 6))], false),
            (&[((4, 4), (8, 4))], true),
            (&[((4, 6), (4, 6)), ((4, 4), (4, 6))], true),
            (&[((0, 0), (4, 6))], false),
        ] {
            let config = |(write_queue_nums, perm)| {
                (write_queue_nums > 0).then_some(TopicConfig {
                    write_queue_nums,
                    perm,
                    ..TopicConfig::default()
                })
            };
            let mut change = QueueChange::default();
            for (at, (old, new)) in groups.iter().enumerate() {
                change.add(&at.to_string(), config(*old).as_ref(), config(*new).as_ref());
            }
            assert_eq!(change.moves_keys(), expected, "{groups:?}");
        }
    }
}
