//! Finds out whether a group has consumers at a site.

use std::collections::BTreeSet;

use backend::Failed;
use futures_util::future::join_all;
use mirror::report::GroupStatus;
use protocol::body::{ConsumerConnection, MessageModel};
use protocol::header::client::GetConsumerConnectionList;
use protocol::header::pop::PollingInfo;
use protocol::language::version;
use protocol::name::RETRY_PREFIX;
use protocol::reply::ReplyCode;
use worker::Queue;

use super::round::concurrently;
use crate::context::{Context, Link, Topics};
use crate::site::{self, Site, unless_denied};

pub(super) async fn at_source(
    context: &Context,
    topics: &Topics,
    group: &GroupStatus,
) -> Result<bool, Failed> {
    let links: Vec<&Link> =
        group.topics.iter().filter_map(|it| topics.get(it)).flat_map(|it| &it.links).collect();
    if pops(&context.source, links.iter().map(|link| &link.source).collect(), &group.group).await {
        return Ok(true);
    }
    let brokers: BTreeSet<_> =
        links.iter().map(|it| context.source.current_broker(&it.source)).collect();
    let members =
        members(&context.source, brokers.iter().map(String::as_str).collect(), &group.group)
            .await?;
    let is_mirrored = |full: &String| {
        context.source.short_name(full).is_some_and(|it| group.topics.contains(&it))
    };
    Ok(members.is_some_and(|it| {
        it.subscription_table.is_empty() || it.subscription_table.keys().any(is_mirrored)
    }))
}

/// The search for waiting pops takes a request for each topic, so it is optional.
pub(super) async fn at_target(
    context: &Context,
    group: &str,
    links: &[Link],
    with_pops: bool,
) -> Result<bool, Failed> {
    let queues = links.iter().map(|link| &link.target).collect();
    if with_pops && pops(&context.target, queues, group).await {
        return Ok(true);
    }
    let brokers = links.iter().map(|link| link.target.broker.as_str()).collect();
    Ok(members(&context.target, brokers, group).await?.is_some())
}

/// Whether a pop of the group waits for one of these topics. A consumer that pops need not register with the broker.
async fn pops(site: &Site, queues: Vec<&Queue>, group: &str) -> bool {
    let places: BTreeSet<(&str, &str)> =
        queues.iter().map(|it| (&*it.broker, &*it.topic)).collect();
    let mut asks = Vec::new();
    for (broker, topic) in places.into_iter().filter(|it| !it.1.starts_with(RETRY_PREFIX)) {
        let consumer_group = site.full_name(group);
        let topic = topic.to_owned();
        let request = PollingInfo { consumer_group, topic, queue_id: -1 };
        asks.push(async move {
            site.kind(broker).await.is_ok_and(|kind| kind.version >= version::V5_0_0)
                && site.ask(broker, &request).await.is_ok_and(|(reply, _)| reply.polling_num > 0)
        });
    }
    concurrently(asks).await.contains(&true)
}

/// The broadcasting consumers of a group that read mirrored topics at the source.
pub(super) enum Broadcasting {
    /// Their number, and these topics.
    Consumers(usize, Vec<String>),
    None,
    /// The source shows no consumers of the group, of either kind.
    Hidden,
}

pub(super) async fn broadcasting(
    context: &Context,
    brokers: &BTreeSet<&str>,
    group: &str,
) -> Result<Broadcasting, Failed> {
    let (found, is_hidden) = connections(&context.source, brokers.clone(), group).await?;
    let Some(found) = found.filter(|it| it.message_model == MessageModel::Broadcasting) else {
        return Ok(if is_hidden { Broadcasting::Hidden } else { Broadcasting::None });
    };
    let names = found.subscription_table.keys().filter_map(|it| context.source.short_name(it));
    let topics: Vec<_> = names.filter(|it| context.definition().has_topic(it)).collect();
    Ok(match topics.is_empty() {
        true => Broadcasting::None,
        false => Broadcasting::Consumers(found.connection_set.len(), topics),
    })
}

/// Returns the consumers that commit offsets at the broker, which broadcasting consumers do not.
async fn members(
    site: &Site,
    brokers: BTreeSet<&str>,
    group: &str,
) -> Result<Option<ConsumerConnection>, Failed> {
    let (found, _) = connections(site, brokers, group).await?;
    Ok(found.filter(|it| it.message_model != MessageModel::Broadcasting))
}

/// Consumers connect to all brokers of their topics, so one response is enough. Also returns whether all brokers refuse.
async fn connections(
    site: &Site,
    brokers: BTreeSet<&str>,
    group: &str,
) -> Result<(Option<ConsumerConnection>, bool), Failed> {
    let request = GetConsumerConnectionList { consumer_group: site.full_name(group) };
    let asks: Vec<_> = brokers.into_iter().map(|broker| site.ask(broker, &request)).collect();
    let mut lists = Vec::new();
    let mut failure = None;
    let mut is_hidden = !asks.is_empty();
    for outcome in join_all(asks).await {
        let outcome = unless_denied(outcome);
        is_hidden &= matches!(outcome, Ok(None));
        match outcome {
            Ok(Some((_, reply))) => lists.push(site::read(&reply)?),
            Err(failed) if !failed.has_code(ReplyCode::ConsumerNotOnline) => failure = Some(failed),
            _ => lists.push(ConsumerConnection::default()),
        }
    }
    match failure {
        Some(failed) if lists.is_empty() => Err(failed),
        _ => Ok((ConsumerConnection::merge(lists), is_hidden)),
    }
}
