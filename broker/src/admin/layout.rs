//! Tells [`placement`] which topics an admin request is about to create or delete.

use std::sync::Arc;

use broker_core::access::quotas::exchange;
use broker_core::broker::Broker;
use broker_core::placement::{self, Check, NewTopics};
use protocol::body::{CreateTopicListRequestBody, TopicConfig};
use protocol::frame::Command;
use protocol::header::topic::{CreateTopic, DeleteTopic};
use protocol::json;

use super::topics;

/// Before codes 17 and 513. A malformed request is left to its handler, which refuses it.
pub fn precheck(broker: &Arc<Broker>, request: &Command<'_>) -> Option<Check> {
    let request: CreateTopic = request.fields.read().ok()?;
    creation(broker, vec![topics::wanted(request).ok()?])
}

/// Before code 18.
pub fn precheck_list(broker: &Arc<Broker>, request: &Command<'_>) -> Option<Check> {
    let list: CreateTopicListRequestBody = json::read(&request.body).ok()?;
    creation(broker, list.topic_config_list)
}

/// Before code 215.
pub fn precheck_deletion(broker: &Arc<Broker>, request: &Command<'_>) -> Option<Check> {
    placement::before_deletion(broker, [request.fields.read::<DeleteTopic>().ok()?.topic].into())
}

/// Before code 5002. A list that the handler will refuse keeps its claims.
pub fn precheck_deletions(broker: &Arc<Broker>, request: &Command<'_>) -> Option<Check> {
    let list = json::read(&request.body).ok()?;
    placement::before_deletion(broker, topics::deletable(broker, list).ok()?)
}

fn creation(broker: &Arc<Broker>, wanted: Vec<TopicConfig>) -> Option<Check> {
    let mut new = NewTopics::default();
    for config in &wanted {
        let known = broker.state.topics.made(&config.topic_name);
        // A topic that becomes compacted needs a claim like a new one.
        if config.is_compacted() && known.as_ref().is_none_or(|known| !known.is_compacted) {
            new.compacted.push(config.topic_name.clone());
        } else if known.is_none() {
            new.plain.push(config.topic_name.clone());
        }
    }
    let names = Vec::from_iter(wanted.iter().map(|config| config.topic_name.clone()));
    // A request that the handler will refuse must not leave a claim.
    if !new.compacted.is_empty() && topics::changes(broker, wanted, false).is_err() {
        return None;
    }
    let check = placement::before_creation(broker, new);
    exchange::before_change(broker, names.iter().map(String::as_str), check)
}
