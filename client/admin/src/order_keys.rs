//! Finds the topics whose order keys a change would move. A producer chooses the queue for a key from the list of all
//! writable queues, so any change of that list moves keys.

use std::collections::{BTreeMap, BTreeSet};

use protocol::attributes::MESSAGE_TYPE;
use protocol::body::TopicConfig;
use protocol::perm;
use serde::Serialize;

use crate::error::Error;
use crate::handle::Admin;
use crate::query::is_compacted;
use crate::setup::is_of_event_runtime;

/// The number of topics that a description names.
const LISTED_MAX: usize = 10;

/// The topics whose order keys move to other queues.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct MovedKeys {
    /// The ordered topics that have received messages. The user must confirm their change.
    pub ordered: Vec<String>,
    /// The other topics. Remoting producers can use order keys with a topic of any type.
    pub others: Vec<String>,
}

impl MovedKeys {
    /// Describes the change of the ordered topics for a prompt; `None` if there are none.
    pub fn action(&self) -> Option<String> {
        (!self.ordered.is_empty()).then(|| describe(&self.ordered))
    }

    /// A warning about the topics that need no confirmation.
    pub fn warning(&self) -> Option<String> {
        (!self.others.is_empty()).then(|| {
            let topics = listed(&self.others);
            format!("the queues of {topics} change, so any order keys move to other queues")
        })
    }
}

/// Describes the effect on ordered topics, as a phrase that can follow "this will".
pub fn describe(topics: &[String]) -> String {
    format!(
        "move order keys to other queues in {}, so that a new message can overtake an unread one with the same key",
        listed(topics)
    )
}

fn listed(names: &[String]) -> String {
    match names.split_at_checked(LISTED_MAX).filter(|(_, rest)| !rest.is_empty()) {
        Some((first, rest)) => format!("{} and {} more", first.join(", "), rest.len()),
        None => names.join(", "),
    }
}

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

pub(crate) fn is_declared_ordered(topic: &TopicConfig) -> bool {
    topic.order || topic.attributes.get(MESSAGE_TYPE).is_some_and(|it| it == "FIFO" || it == "LITE")
}

impl Admin {
    /// The ordered topics whose keys move when a broker group stops or starts to accept messages.
    pub async fn ordered_topics_on(&self, broker: &str) -> Result<Vec<String>, Error> {
        let masters = self.cluster.masters().await?;
        let Some(master) = masters.iter().find(|it| it.name == broker || it.address == broker)
        else {
            return Ok(Vec::new());
        };
        let mut topics = self.cluster.topic_configs(&master.address).await?.topic_config_table;
        for name in self.static_topics().await? {
            topics.remove(&name);
        }
        let consumed = self.consumed_in_order().await?;
        topics.retain(|name, it| {
            (is_declared_ordered(it) || consumed.contains(name)) && !is_of_event_runtime(name)
        });
        Ok(topics.into_keys().collect())
    }

    /// The topics that an ordered consumer group reads.
    pub(crate) async fn consumed_in_order(&self) -> Result<BTreeSet<String>, Error> {
        let figures = Box::pin(self.figures()).await?;
        let consumed =
            figures.groups.iter().filter(|it| it.ordered).flat_map(|it| &it.subscriptions);
        Ok(consumed.map(|it| it.topic.clone()).collect())
    }

    pub(crate) async fn moved_keys(&self, mut changes: BTreeMap<String, QueueChange>) -> MovedKeys {
        changes.retain(|_, it| it.moves_keys());
        let consumed = match changes.values().all(|it| it.is_declared_ordered) {
            true => BTreeSet::new(),
            // A user who may change a topic need not have the permission to list groups.
            false => self.consumed_in_order().await.unwrap_or_default(),
        };
        let mut moved = MovedKeys::default();
        for (topic, change) in changes {
            let is_ordered = change.is_declared_ordered || consumed.contains(&topic);
            if is_ordered && self.may_have_messages(&topic).await {
                moved.ordered.push(topic);
            } else {
                moved.others.push(topic);
            }
        }
        moved
    }

    async fn may_have_messages(&self, topic: &str) -> bool {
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
                Some(TopicConfig { write_queue_nums, perm, ..TopicConfig::default() })
                    .filter(|_| write_queue_nums > 0)
            };
            let mut change = QueueChange::default();
            for (at, (old, new)) in groups.iter().enumerate() {
                change.add(&at.to_string(), config(*old).as_ref(), config(*new).as_ref());
            }
            assert_eq!(change.moves_keys(), expected, "{groups:?}");
        }
    }
}
