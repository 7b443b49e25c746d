//! Keeps the topics at the target read-only for applications, and makes them writable again.
//!
//! Brokers enforce the topic attribute [`MIRROR_READ_ONLY`], whose value names the mirror. The permission of a topic
//! stays the operator's. The mirror notes each topic in its state before it sets the attribute, so it can always find
//! the topics to release.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use backend::Failed;
use futures_util::{StreamExt as _, stream};
use mirror::names;
use mirror::report::ProblemKind;
use protocol::attributes::MIRROR_READ_ONLY;
use protocol::body::TopicConfig;
use protocol::header::topic::{CreateTopic, GetTopicConfig};
use protocol::reply::ReplyCode;
use worker::Error;

use crate::context::Context;
use crate::site::{self, Site};

pub(crate) const TASK: &str = "readOnly";
const KEY_PREFIX: &str = "readOnly/";
const PERIOD: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// The number of topics that are changed at the same time.
const CONCURRENCY: usize = 16;

/// The result of releasing a topic.
#[derive(Debug)]
enum Release {
    Done,
    /// Another mirror keeps the topic read-only, as the warning says.
    Shared(String),
    /// A broker cannot be asked now, as the warning says.
    Incomplete(String),
}

/// Follows the definition and the topics until it is dropped. The queue maps must have been loaded.
pub(crate) async fn run(context: &Context) {
    let mut maps = context.topics.subscribe();
    loop {
        // The supervisor reports a failure to read the state.
        let Ok(noted) = noted(context).await else {
            tokio::time::sleep(RETRY_DELAY).await;
            continue;
        };
        maps.mark_unchanged();
        let pause = match Box::pin(round(context, &noted)).await {
            Ok(()) => {
                context.problems.clear(TASK);
                if !context.definition().read_only {
                    return;
                }
                PERIOD
            }
            Err(reason) => {
                context.problems.set(TASK, ProblemKind::Target, None, reason);
                RETRY_DELAY
            }
        };
        let _ = tokio::time::timeout(pause, maps.changed()).await;
    }
}

async fn round(context: &Context, noted: &BTreeSet<String>) -> worker::Result<()> {
    let maps = context.topics();
    let mapped =
        maps.values().filter_map(|topic| Some(topic.all_links().next()?.target.topic.clone()));
    let topics: BTreeSet<String> =
        mapped.filter(|topic| is_wanted(context, topic)).chain(noted.iter().cloned()).collect();
    let update = |topic: String| async move {
        if !is_wanted(context, &topic) {
            return match release_topic(context, &topic).await? {
                Release::Incomplete(warning) => Err(Error::from(warning)),
                Release::Done | Release::Shared(_) => Ok(()),
            };
        }
        if !noted.contains(&topic) {
            note(context, &topic).await?;
        }
        set(context, &topic, true).await.map(drop)
    };
    let updates: Vec<_> = topics.into_iter().map(update).collect();
    let outcomes: Vec<_> = stream::iter(updates).buffered(CONCURRENCY).collect().await;
    outcomes.into_iter().collect()
}

/// Whether a target topic must be read-only. The topics of retries and dead letters stay writable for consumers.
fn is_wanted(context: &Context, topic: &str) -> bool {
    let definition = context.definition();
    definition.read_only
        && context.target.short_name(topic).is_some_and(|name| definition.has_topic(&name))
}

/// Gives the settings for a topic that the mirror creates the attribute, so that the topic is never writable.
pub(crate) async fn mark(
    context: &Context,
    topic: &str,
    model: &mut TopicConfig,
) -> worker::Result<()> {
    // The source may be the standby of another mirror.
    model.attributes.remove(MIRROR_READ_ONLY);
    if is_wanted(context, topic) {
        note(context, topic).await?;
        model.attributes.insert(MIRROR_READ_ONLY.to_owned(), context.definition().name.clone());
    }
    Ok(())
}

/// Makes all topics writable. Returns a warning for each that is still read-only somewhere.
pub(crate) async fn release(context: &Context) -> worker::Result<Vec<String>> {
    let topics = noted(context).await?;
    let releases: Vec<_> = topics.iter().map(|topic| release_topic(context, topic)).collect();
    let outcomes: Vec<_> = stream::iter(releases).buffered(CONCURRENCY).collect().await;
    let mut warnings = Vec::new();
    for outcome in outcomes {
        if let Release::Shared(warning) | Release::Incomplete(warning) = outcome? {
            warnings.push(warning);
        }
    }
    Ok(warnings)
}

/// The advice for topics that a mirror could not release.
pub(crate) fn advice() -> String {
    format!("remove the attribute `{MIRROR_READ_ONLY}` with `ferromq topic update`")
}

/// Refuses a target whose brokers cannot keep topics read-only. A target that does not answer passes.
pub(crate) async fn check_target(target: &Site) -> worker::Result<()> {
    for broker in target.brokers().await.unwrap_or_default() {
        if matches!(is_supported(target, &broker).await, Ok(false)) {
            return Err(Error::Invalid(format!(
                "readOnly: the broker `{broker}` of the site `{}` runs RocketMQ, which cannot refuse \
                 applications while it accepts copies; upgrade it, or remove `readOnly`",
                target.name()
            )));
        }
    }
    Ok(())
}

async fn is_supported(target: &Site, broker: &str) -> Result<bool, Failed> {
    if !target.kind(broker).await?.stores_copies {
        return Ok(false);
    }
    // The last attribute makes every broker refuse the request. It names the first one that it does not know.
    let attributes = Some(format!("+{MIRROR_READ_ONLY}=probe,+unknown=probe"));
    let probe = CreateTopic { attributes, ..CreateTopic::plain(names::GROUP, 1) };
    let unsupported = format!("unsupported key: {MIRROR_READ_ONLY}");
    Ok(!target.ask(broker, &probe).await.is_err_and(|it| it.to_string().contains(&unsupported)))
}

async fn noted(context: &Context) -> worker::Result<BTreeSet<String>> {
    let rows = context.home.scan(KEY_PREFIX).await?;
    Ok(rows.into_iter().map(|(key, _)| key[KEY_PREFIX.len()..].to_owned()).collect())
}

async fn note(context: &Context, topic: &str) -> worker::Result<()> {
    context.home.put(&format!("{KEY_PREFIX}{topic}"), b"{}").await
}

async fn release_topic(context: &Context, topic: &str) -> worker::Result<Release> {
    let holders = set(context, topic, false).await?;
    let topics = context.topics();
    let name = context.target.short_name(topic);
    let links = name.and_then(|name| topics.get(&name)).map_or(&[][..], |it| &it.links);
    let masters = context.target.brokers().await.map_err(|it| context.target.describe(&it))?;
    // A route omits a broker that is down.
    let mut brokers = links.iter().map(|it| &it.target.broker);
    if let Some(broker) = brokers.find(|it| !holders.contains_key(*it) && !masters.contains(it)) {
        return Ok(Release::Incomplete(format!(
            "The topic `{topic}` is still read-only on the broker `{broker}`, which has no master; when it has one, {}.",
            advice()
        )));
    }
    context.home.put(&format!("{KEY_PREFIX}{topic}"), b"").await?;
    Ok(holders.into_values().flatten().next().map_or(Release::Done, |other| {
        Release::Shared(format!("The mirror `{other}` still keeps the topic `{topic}` read-only."))
    }))
}

/// Sets or removes the attribute on all brokers of a topic. Returns these brokers, each with the name of another mirror
/// that has set it there.
async fn set(
    context: &Context,
    topic: &str,
    is_read_only: bool,
) -> worker::Result<BTreeMap<String, Option<String>>> {
    let site = &context.target;
    let own = &context.definition().name;
    let cannot = |failed: Failed| {
        let state = if is_read_only { "read-only" } else { "writable" };
        format!("cannot make the topic `{topic}` {state}: {}", site.describe(&failed))
    };
    let route = site.route_data(topic).await.map_err(cannot)?.unwrap_or_default();
    let mut holders = BTreeMap::new();
    for broker in route.queue_datas.into_iter().map(|it| it.broker_name) {
        site.find_broker(&broker, topic).await;
        let reply = match site.ask(&broker, &GetTopicConfig { topic: topic.to_owned() }).await {
            Err(failed) if failed.has_code(ReplyCode::TopicNotExist) => continue,
            asked => asked.map_err(cannot)?.1,
        };
        let config: TopicConfig = site::read(&reply).map_err(cannot)?;
        let holder = config.attributes.get(MIRROR_READ_ONLY);
        let edit = match holder {
            None if is_read_only => Some(format!("+{MIRROR_READ_ONLY}={own}")),
            Some(name) if name == own && !is_read_only => Some(format!("-{MIRROR_READ_ONLY}")),
            _ => None,
        };
        if edit.is_some() {
            site.ask(&broker, &request(&config, edit)).await.map_err(cannot)?;
        }
        holders.insert(broker, holder.filter(|name| *name != own).cloned());
    }
    Ok(holders)
}

/// The request that changes only the attributes of a topic.
fn request(config: &TopicConfig, attributes: Option<String>) -> CreateTopic {
    CreateTopic {
        read_queue_nums: config.read_queue_nums,
        perm: config.perm,
        topic_filter_type: config.topic_filter_type.name().to_owned(),
        topic_sys_flag: Some(config.topic_sys_flag),
        order: config.order,
        attributes,
        ..CreateTopic::plain(&config.topic_name, config.write_queue_nums)
    }
}
