//! The queues from which a sender chooses for order keys, including those that are down.

use protocol::body::{MessageQueue, TopicRouteData};
use protocol::ordering::{self, KeyQueues};
use protocol::record::JavaHash;

use crate::cluster::{BrokerQueue, Cluster};
use crate::error::Error;
use crate::placement;

/// The queues of a topic in a fixed order. A queue keeps its index even if the route changes.
#[derive(Debug, Clone)]
pub struct OrderedQueues {
    /// Sorted, unless the topic is static. A queue that has had no master so far has an empty address.
    queues: Vec<BrokerQueue>,
    /// A broker group that is down, and whose queues are unknown.
    unknown_group: Option<String>,
    is_fifo: bool,
}

impl OrderedQueues {
    /// `available` are the queues of `route` that accept messages. There must be at least one.
    pub async fn read(
        cluster: &Cluster,
        route: &TopicRouteData,
        available: &[BrokerQueue],
    ) -> Result<Self, Error> {
        let attributes = placement::attributes(cluster, &available[0].queue.topic, route).await?;
        Ok(Self::new(route, available, attributes.is_some_and(|it| ordering::is_fifo(&it))))
    }

    /// Like [`Self::read`], for a caller that knows the type of the topic.
    pub fn new(route: &TopicRouteData, available: &[BrokerQueue], is_fifo: bool) -> Self {
        let mut ordered = Self { queues: available.to_vec(), unknown_group: None, is_fifo };
        match KeyQueues::of(route) {
            Some(KeyQueues { queues, is_complete: true }) => {
                let topic = available[0].queue.topic.as_str();
                let down = |(group, id): (String, i32)| BrokerQueue {
                    queue: MessageQueue::new(topic, group.as_str(), id),
                    address: String::new(),
                };
                ordered.queues = queues.into_iter().map(down).collect();
                ordered.follow_masters(available);
            }
            Some(KeyQueues { queues, .. }) => ordered.unknown_group = Some(queues[0].0.clone()),
            None => {}
        }
        ordered
    }

    /// Takes the addresses from a newer list.
    pub fn follow(&mut self, newer: Self, is_static: bool) {
        if self.unknown_group.is_some() {
            *self = newer;
        } else if let Some(moved) = newer.queues.get(..self.queues.len()).filter(|_| is_static) {
            self.queues.clone_from_slice(moved);
        } else {
            self.follow_masters(&newer.queues);
        }
    }

    fn follow_masters(&mut self, found: &[BrokerQueue]) {
        for known in &mut self.queues {
            if let Ok(at) = found.binary_search_by(|it| it.queue.cmp(&known.queue)) {
                known.address.clone_from(&found[at].address);
            }
        }
    }

    /// The index of the queue for an order key: in a FIFO topic the one that proxies choose, and otherwise that of the Java
    /// client's `SelectMessageQueueByHash`. The error is temporary.
    pub fn of_key(&self, key: &str) -> Result<usize, Error> {
        match &self.unknown_group {
            Some(group) => Err(waits_for(group)),
            None if self.is_fifo => Ok(ordering::index_of_key(key, self.queues.len())),
            None => Ok(java_hash(key) % self.queues.len()),
        }
    }

    /// The index of the queue for a copy of a message: the same queue if the topic has it, or else one that depends only on
    /// the broker and the queue.
    pub fn like(&self, broker: &str, queue: i32) -> usize {
        let place = |it: &BrokerQueue| {
            (it.queue.broker_name.as_str(), it.queue.queue_id).cmp(&(broker, queue))
        };
        let other = |_| (java_hash(broker) + queue.unsigned_abs() as usize) % self.queues.len();
        self.queues.binary_search_by(place).unwrap_or_else(other)
    }

    /// The queue with this index. The error is temporary, because an ordered message waits for its queue.
    pub fn locate(&self, index: usize) -> Result<BrokerQueue, Error> {
        let found = &self.queues[index % self.queues.len()];
        if found.address.is_empty() {
            return Err(waits_for(&found.queue.broker_name));
        }
        Ok(found.clone())
    }
}

fn java_hash(text: &str) -> usize {
    JavaHash::default().with(text.as_bytes()).for_index() as usize
}

fn waits_for(group: &str) -> Error {
    let refusal = ordering::waits_for(group);
    Error::refusal(refusal.code, refusal.remark)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(broker: &str, address: &str) -> BrokerQueue {
        BrokerQueue { queue: MessageQueue::new("t", broker, 0), address: address.to_owned() }
    }

    #[test]
    fn messages_in_order_wait_for_their_queue() {
        let whole = TopicRouteData::default();
        let partial =
            TopicRouteData { order_topic_conf: Some("a:1;b:1".to_owned()), ..whole.clone() };
        let mut ordered = OrderedQueues::new(&partial, &[queue("b", "b:1")], true);
        assert!(ordered.locate(0).unwrap_err().is_temporary());
        assert_eq!(ordered.locate(1).unwrap(), queue("b", "b:1"));

        let returned = [queue("a", "a:1"), queue("added", "c:1"), queue("b", "b:2")];
        ordered.follow(OrderedQueues::new(&whole, &returned, true), false);
        assert_eq!(ordered.queues, [queue("a", "a:1"), queue("b", "b:2")]);
    }
}
