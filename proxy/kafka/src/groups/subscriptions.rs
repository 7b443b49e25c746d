//! Finds the topics of a subscription in the consumer protocol or in a share group.

use std::collections::BTreeSet;

use auth::Action;
use coordinator::heartbeats::{Lookup, TOPICS_MAX, Topic, TopicId, Topics};
use kafka_core::context::concurrently;
use kafka_core::error::Refusal;
use kafka_protocol::ResponseError;

use crate::context::{Context, DESCRIBE};

/// Fails unless the caller may see each of the topics that it names.
pub(super) async fn permit(context: &Context, names: &BTreeSet<String>) -> Result<(), Refusal> {
    if names.len() > TOPICS_MAX {
        let message = format!("a group can subscribe to {TOPICS_MAX} topics; use several groups");
        return Err(Refusal::new(ResponseError::GroupMaxSizeReached, message));
    }
    if context.caller.is_none() {
        return Ok(());
    }

    let topics = concurrently(names, |name| context.topic(name, DESCRIBE)).await;
    let mut refusals = topics.into_iter().filter_map(Result::err);
    let denial = refusals.find(|refusal| refusal.code == ResponseError::TopicAuthorizationFailed);
    denial.map_or(Ok(()), Err)
}

/// The existing topics of a subscription. A regular expression selects only those that the caller
/// may consume. A topic that cannot be looked up stays as it is known, so that an outage takes no
/// partition from its owner.
pub(super) async fn look_up(context: &Context, lookup: Lookup) -> Result<Topics, Refusal> {
    let Lookup { subscription, known } = &lookup;
    let mut names = subscription.names.clone();
    if !subscription.pattern.is_empty() {
        let regex = kafka_core::pattern::compile(&subscription.pattern)?;
        let all: Vec<String> = match Box::pin(context.server.topics.list()).await {
            Ok(listed) => listed.into_keys().collect(),
            Err(_) => known.keys().cloned().collect(),
        };
        names.extend(all.into_iter().filter(|name| regex.is_match(name.as_bytes())));
    }

    let find = |name: String| async move {
        let is_named = subscription.names.contains(&name);
        let actions: &[Action] = if is_named { DESCRIBE } else { &[Action::Sub] };
        let known = known.get(&name);

        let topic = match find_topic(context, &name, actions, known).await {
            Ok(topic) => Some(topic),
            Err(refusal) => match refusal.code {
                ResponseError::UnknownTopicOrPartition | ResponseError::InvalidTopicException => {
                    None
                }
                ResponseError::TopicAuthorizationFailed if !is_named => None,
                _ => known.cloned(),
            },
        };
        topic.map(|topic| (name, topic))
    };
    Ok(concurrently(names, find).await.into_iter().flatten().collect())
}

/// The cache of this proxy may be behind the coordinator's knowledge, so a difference is read
/// again.
async fn find_topic(
    context: &Context,
    name: &str,
    actions: &[Action],
    known: Option<&Topic>,
) -> Result<Topic, Refusal> {
    let summary = |topic: &kafka_core::topics::Topic| Topic {
        id: TopicId(topic.id),
        stored: topic.name.clone(),
        partitions: topic.partitions.len() as i32,
    };

    if let Some(known) = known
        && context.topic(name, actions).await.is_ok_and(|cached| summary(&cached) == *known)
    {
        return Ok(known.clone());
    }
    let current = context.current_topic(name, actions).await?;
    Ok(summary(&current))
}
