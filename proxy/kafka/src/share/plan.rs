//! Finds the queues behind the partitions of a share session, on each broker group.

use std::collections::BTreeMap;
use std::sync::Arc;

use auth::Action;
use kafka_core::error::Refusal;
use kafka_core::share::locks::PartitionId;
use kafka_core::topics::Topic;
use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use protocol::pop_queues::{Delivery, FailedQueue, TopicQueues};

use crate::context::Context;
use crate::share_sessions::Session;

/// The places from which a fetch can take records.
#[derive(Default)]
pub(super) struct Plan {
    /// By broker group, stored name of the topic, and queue id.
    sources: BTreeMap<String, BTreeMap<String, BTreeMap<i32, Source>>>,
    pub(super) topics: BTreeMap<u128, Arc<Topic>>,
    /// The partitions that cannot be read.
    pub(super) errors: BTreeMap<PartitionId, Refusal>,
}

#[derive(Clone, Copy)]
struct Source {
    partition: PartitionId,
    /// The partition gets its new records here. The other sources have only its earlier ones.
    is_current: bool,
}

impl Plan {
    pub(super) async fn new(context: &Context, session: &Mutex<Session>) -> Self {
        let mut plan = Self::default();
        let names = find_names(context, session).await;
        let topics = session.lock().topics.clone();

        for (id, wanted) in topics {
            let partition = |index| PartitionId { topic: id, index };
            let found = match (&wanted.name, &names) {
                (Some(name), _) => find_topic(context, name, id).await,
                (None, Err(refusal)) => Err(refusal.clone()),
                (None, Ok(())) => Err(unknown_id()),
            };
            let topic = match found {
                Ok(topic) => topic,
                Err(refusal) => {
                    let error = |index| (partition(index), refusal.clone());
                    plan.errors.extend(wanted.partitions.into_iter().map(error));
                    continue;
                }
            };

            // A pop reads each segment of a static queue from the broker group that stores it.
            let mut holders = Vec::new();
            if topic.is_static
                && let Ok(Some(route)) = context.server.backend.route(&topic.name).await
            {
                holders.extend(route.brokers.iter().map(|holder| holder.broker.clone()));
            }

            for index in wanted.partitions {
                plan.add(&topic, partition(index), &holders);
            }
            context.session.profile.lock().add_topic(&topic.name);
            plan.topics.insert(id, topic);
        }
        plan
    }

    fn add(&mut self, topic: &Topic, partition: PartitionId, holders: &[String]) {
        let mut add_source = |broker: &str, queue_id: i32, is_current| {
            let topics = self.sources.entry(broker.to_owned()).or_default();
            let queues = topics.entry(topic.name.clone()).or_default();
            queues.insert(queue_id, Source { partition, is_current });
        };

        let index = partition.index;
        if let Some(found) = topic.partitions.get(index as usize) {
            for broker in holders {
                add_source(broker, found.queue.id, false);
            }
            for (queue, _) in &found.earlier {
                add_source(&queue.broker, queue.id, false);
            }
        }

        match topic.queue(index) {
            Ok(queue) => add_source(&queue.broker, queue.id, true),
            Err(_) if topic.is_removed(index) => {}
            Err(refusal) => {
                self.errors.insert(partition, refusal);
            }
        }
    }

    pub(super) fn brokers(&self) -> Vec<String> {
        self.sources.keys().cloned().collect()
    }

    /// The queues to pop on a broker group.
    pub(super) fn queues(&self, broker: &str) -> Vec<TopicQueues> {
        let topics = self.sources.get(broker).into_iter().flatten();
        let queues = |(topic, queues): (&String, &BTreeMap<i32, Source>)| TopicQueues {
            topic: topic.clone(),
            queue_ids: queues.keys().copied().collect(),
        };
        topics.map(queues).collect()
    }

    /// The partition in which a consumer sees the messages of a delivery. A retry has no partition
    /// of its own, and appears in the first one of its topic on that broker group.
    pub(super) fn partition(&self, broker: &str, delivery: &Delivery) -> Option<PartitionId> {
        let queues = self.sources.get(broker)?.get(&delivery.topic)?;
        let source = if delivery.is_retry {
            queues.values().min_by_key(|source| (!source.is_current, source.partition))
        } else {
            queues.get(&delivery.queue_id)
        };
        source.map(|source| source.partition)
    }

    /// Records that a broker group has refused a queue.
    pub(super) fn fail_queue(&mut self, broker: &str, failed: FailedQueue) {
        let queues = self.sources.get(broker).and_then(|topics| topics.get(&failed.topic));
        let source = queues.and_then(|queues| queues.get(&failed.queue_id).copied());
        if let Some(Source { partition, is_current: true }) = source {
            self.errors.insert(partition, Refusal::unavailable(failed.outcome.remark));
        }
    }

    /// Records that a broker group has failed, and leaves it out for the rest of the fetch.
    pub(super) fn fail_broker(&mut self, broker: &str, refusal: &Refusal) {
        let topics = self.sources.remove(broker).unwrap_or_default();
        let sources = topics.into_values().flat_map(BTreeMap::into_values);
        for source in sources.filter(|source| source.is_current) {
            self.errors.insert(source.partition, refusal.clone());
        }
    }
}

/// Finds the names of the topics that the session knows only by their ids.
async fn find_names(context: &Context, session: &Mutex<Session>) -> Result<(), Refusal> {
    if session.lock().topics.values().all(|topic| topic.name.is_some()) {
        return Ok(());
    }

    let mut names = context.server.topics.names_by_id().await?;
    for (id, topic) in &mut session.lock().topics {
        topic.name = names.remove(id);
    }
    Ok(())
}

async fn find_topic(context: &Context, name: &str, id: u128) -> Result<Arc<Topic>, Refusal> {
    let mut found = context.topic(name, &[Action::Sub]).await;
    if found.as_ref().is_ok_and(|topic| topic.id != id) {
        found = context.current_topic(name, &[Action::Sub]).await;
    }

    match found {
        Ok(topic) if topic.id == id => Ok(topic),
        Err(refusal) if refusal.code != ResponseError::UnknownTopicOrPartition => Err(refusal),
        _ => Err(unknown_id()),
    }
}

fn unknown_id() -> Refusal {
    Refusal::new(ResponseError::UnknownTopicId, "no topic has this id")
}
