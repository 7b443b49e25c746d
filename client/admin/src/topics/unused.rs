//! Prepares the changes that a topic allows only before its first message: gaining or losing
//! compaction, and another number of queues while it is compacted.
//!
//! The broker that has the queues makes such a change, and excludes a concurrent first message.
//! This file checks the conditions that one broker cannot see.

use std::time::Duration;

use protocol::attributes::CLEANUP_POLICY;
use protocol::body::TopicConfig;
use protocol::header::topic::DeleteTopic;
use remoting::clock;

use super::waiting::Waiting;
use crate::cluster::{Cluster, Master};
use crate::error::Error;
use crate::kafka_transactions::Change;
use crate::validate::refusal;

/// How long the nameservers may take to remove the spare groups from the route.
const ROUTE_WAIT: Duration = Duration::from_secs(10);
const ROUTE_PAUSE: Duration = Duration::from_millis(50);

/// A topic that has never had a message, and whose queues are on one broker group.
#[derive(Debug)]
pub struct UnusedTopic {
    name: String,
    /// The master with the queues.
    pub home: Master,
    /// The masters that have a static topic without any of its queues.
    spares: Vec<Master>,
}

/// Whether the signed attributes of the request `new` start or end the compaction of a topic.
pub fn changes_compaction(old: &TopicConfig, new: &TopicConfig) -> bool {
    let is_named = |sign| new.attributes.contains_key(&format!("{sign}{CLEANUP_POLICY}"));
    (is_named('+') || is_named('-')) && new.is_compacted() != old.is_compacted()
}

impl UnusedTopic {
    /// Fails with advice if the topic is not unused. `property` names the subject of the change.
    pub async fn find(cluster: &Cluster, topic: &str, property: &str) -> Result<Self, Error> {
        let refuse = |reason: &str, advice: &str| {
            refusal(format!("topic {topic} {reason}, so its {property} cannot change; {advice}"))
        };

        let mut homes = Vec::new();
        let mut spares = Vec::new();
        for master in cluster.masters().await? {
            let Some(config) = cluster.topic_config(&master.address, topic).await? else {
                continue;
            };
            let queues = cluster.topic_stats_at(&master.address, topic).await?.offset_table;
            if queues.values().any(|queue| queue.max_offset > 0) {
                let advice = "create a new topic, and copy the messages to it";
                return Err(refuse("has had messages", advice));
            }

            if config.read_queue_nums > 0 || config.write_queue_nums > 0 {
                homes.push(master);
            } else {
                spares.push(master);
            }
        }

        let Ok([home]) = <[Master; 1]>::try_from(homes) else {
            let advice = "delete the empty topic, and create it with the new settings";
            return Err(refuse("does not have all its queues on one broker group", advice));
        };

        // These messages were accepted by the old rules, and would enter the queues later.
        let waiting = Waiting::count(cluster, std::slice::from_ref(&home), &[topic]).await;
        if let Some(messages) = waiting.describe() {
            return Err(refuse(&format!("has {messages}"), "create a new topic"));
        }
        if Change::DeleteTopics(&[topic]).hazard(cluster).await.is_some() {
            let advice = "try again when the transaction has ended";
            return Err(refuse("is used by an open Kafka transaction", advice));
        }
        Ok(Self { name: topic.to_owned(), home, spares })
    }

    /// Deletes the topic on the groups that have none of its queues, because a compacted topic must
    /// be on one group. A static topic also works without them, so an interruption does no harm.
    pub async fn confine(&self, cluster: &Cluster) -> Result<(), Error> {
        for Master { address, .. } in &self.spares {
            cluster.ask(address, &DeleteTopic { topic: self.name.clone() }).await?;
        }

        let started = clock::instant();
        loop {
            let route = cluster.route(&self.name).await?;
            let mut groups = route.queue_datas.iter().map(|queues| &queues.broker_name);
            let Some(other) = groups.find(|group| **group != self.home.name) else { return Ok(()) };
            if started.elapsed() > ROUTE_WAIT {
                return Err(refusal(format!(
                    "the route of topic {} still has the broker group {other}; try again in a \
                     minute",
                    self.name
                )));
            }
            tokio::time::sleep(ROUTE_PAUSE).await;
        }
    }
}
