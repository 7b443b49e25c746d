//! Creates a topic at the target like that of the source, and adds queues to it.

use std::collections::BTreeMap;

use backend::Failed;
use mirror::map::{self, Layout, Place, QueueMap};
use protocol::attributes::{self, MESSAGE_TYPE};
use protocol::body::TopicConfig;
use protocol::header::offset::GetMinOffset;
use protocol::header::topic::{CreateTopic, GetTopicConfig};
use protocol::{flows, perm};

use super::catalog::{Catalog, Found};
use super::moves;
use crate::context::Context;
use crate::site::{self, Site, unless_denied};

/// Makes sure that the target has the queues of `map` and `more` others, and returns the others.
pub(super) async fn prepare(
    context: &Context,
    catalog: &Catalog,
    source: &Found,
    map: &mut QueueMap,
    more: usize,
) -> worker::Result<Vec<Place>> {
    let (site, topic) = (&context.target, &map.target.clone());
    let mut found = catalog.find(site, topic).await.map_err(|failed| site.describe(&failed))?;
    if found.is_none() && catalog.has_tables() {
        // A request to create a topic would change one that a user has just created.
        found = catalog.find_route(site, topic).await.unwrap_or_default();
    }
    let found = found.unwrap_or_default();
    if found.is_static() {
        Box::pin(moves::follow_target(context, &found, map)).await?;
    }
    let (unused, map) = (map.unused(&found.writable()), &*map);
    // The topic may have been deleted at the target, or may have lost queues.
    let mut missing = map.target_layout();
    missing.retain(|broker, count| {
        let is_smaller = |it: &TopicConfig| it.write_queue_nums.min(it.read_queue_nums) < *count;
        !found.is_static() && found.holders.get(broker).is_none_or(is_smaller)
    });
    if unused.len() >= more && missing.is_empty() {
        return Ok(unused);
    }
    let cannot = |reason: &dyn std::fmt::Display| {
        format!(
            "the topic `{topic}` needs {} writable queues at the site `{}`, and the mirror cannot create them: {reason}",
            map.pairs.len() + more,
            site.name()
        )
    };
    if found.is_static() {
        return Err(cannot(&"the topic is static; add the queues yourself").into());
    }
    let brokers = catalog.open_brokers(site).await.map_err(|failed| cannot(&failed))?;
    // The copy tasks report a broker that is down.
    missing.retain(|broker, _| brokers.contains(broker));
    let mut model = model(context, source, map, &found).await.map_err(|failed| cannot(&failed))?;
    crate::read_only::mark(context, topic, &mut model).await?;
    let mut layout = found.writable_layout();
    layout.extend(missing);
    let lacking = more.saturating_sub(map.unused(&map::places(&layout)).len());
    if lacking > 0 {
        layout =
            map::grown(topic, &layout, lacking, &allowed(topic, &model, (source, &found), brokers));
    }
    let unused = map.unused(&map::places(&layout));
    if unused.len() < more {
        return Err(cannot(
            &"no broker is available for them; create the topic yourself, with permission 6",
        )
        .into());
    }
    update(site, topic, &model, &found, &layout).await.map_err(|failed| cannot(&failed))?;
    Ok(unused)
}

/// The brokers over which a topic may be spread.
fn allowed(
    topic: &str,
    model: &TopicConfig,
    (source, found): (&Found, &Found),
    mut brokers: Vec<String>,
) -> Vec<String> {
    // The permission of an existing topic is the operator's choice.
    brokers.retain(|it| found.holders.get(it).is_none_or(|config| perm::may_write(config.perm)));
    let is_closed = !found.holders.is_empty() && found.writable_layout().is_empty();
    if is_closed {
        return Vec::new();
    }
    // A compacted topic must be on one broker. There, the queues of a Kafka topic also keep their partition numbers.
    if model.is_compacted() || source.is_static() && source.is_of_kafka() {
        let rank = |it: &String| {
            (found.holders.contains_key(it), flows::hash(&[topic.as_bytes(), it.as_bytes()]))
        };
        return brokers.into_iter().max_by_key(rank).into_iter().collect();
    }
    brokers
}

/// The settings for the brokers that do not have the topic yet. They are those of the target if it has the topic.
async fn model(
    context: &Context,
    source: &Found,
    map: &QueueMap,
    found: &Found,
) -> Result<TopicConfig, Failed> {
    let config = match found.holders.is_empty() {
        true => config(&context.source, &map.source, source).await?,
        false => config(&context.target, &map.target, found).await?,
    };
    Ok(config.unwrap_or_else(|| {
        // The type is hidden by a proxy or a missing permission, so the topic must accept every type.
        let attributes = BTreeMap::from([(MESSAGE_TYPE.to_owned(), "MIXED".to_owned())]);
        TopicConfig { attributes, ..TopicConfig::default() }
    }))
}

/// The configuration of a topic on one of its brokers, or `None` if the site does not show it.
pub(super) async fn config(
    site: &Site,
    topic: &str,
    found: &Found,
) -> Result<Option<TopicConfig>, Failed> {
    let mut outcome = Ok(None);
    for (broker, known) in &found.holders {
        if found.is_complete {
            return Ok(Some(known.clone()));
        }
        let asked = site.ask(broker, &GetTopicConfig { topic: topic.to_owned() }).await;
        outcome = unless_denied(asked.and_then(|(_, reply)| site::read(&reply)));
        if matches!(outcome, Ok(None)) {
            // Wrong credentials cause the same refusal, and must not give the topic a wrong type for good.
            let request = GetMinOffset { topic: topic.to_owned(), queue_id: 0 };
            outcome = site.ask(broker, &request).await.map(|_| None);
        }
        if outcome.is_ok() {
            break;
        }
    }
    outcome
}

/// Sends the changes to the brokers that have fewer queues than `layout`.
async fn update(
    site: &Site,
    topic: &str,
    model: &TopicConfig,
    found: &Found,
    layout: &Layout,
) -> Result<(), Failed> {
    for (broker, &queues) in layout {
        let known = found.holders.get(broker);
        if known.is_some_and(|it| it.read_queue_nums.min(it.write_queue_nums) >= queues) {
            continue;
        }
        let mut request = CreateTopic {
            topic_filter_type: model.topic_filter_type.name().to_owned(),
            topic_sys_flag: Some(model.topic_sys_flag),
            order: model.order,
            ..CreateTopic::plain(topic, queues)
        };
        if let Some(known) = known {
            request.read_queue_nums = known.read_queue_nums.max(queues);
            request.write_queue_nums = known.write_queue_nums.max(queues);
            request.perm = known.perm;
        } else {
            request.attributes = changes(&model.attributes);
        }
        match site.ask(broker, &request).await {
            // A broker can be configured to refuse this type.
            Err(Failed::Refused { remark, .. }) if remark.contains("MIXED message type") => {
                let mut others = model.attributes.clone();
                others.remove(MESSAGE_TYPE);
                site.ask(broker, &CreateTopic { attributes: changes(&others), ..request }).await?
            }
            // RocketMQ and earlier releases do not know these attributes. The others change the contents of the topic.
            Err(Failed::Refused { remark, .. }) if remark.contains("unsupported key: kafka.") => {
                let mut others = model.attributes.clone();
                others.retain(|name, _| !name.starts_with("kafka."));
                site.ask(broker, &CreateTopic { attributes: changes(&others), ..request }).await?
            }
            outcome => outcome?,
        };
    }
    Ok(())
}

/// The attributes in the form of a request. Those that brokers would refuse, such as a vendor's own, are left out.
fn changes(all: &BTreeMap<String, String>) -> Option<String> {
    let is_known = |(name, value): &(&String, &String)| {
        let change = attributes::Changes::from([(format!("+{name}"), (*value).clone())]);
        attributes::alter(&attributes::TOPIC, None, &change).is_ok()
    };
    let parts: Vec<String> =
        all.iter().filter(is_known).map(|(name, value)| format!("+{name}={value}")).collect();
    (!parts.is_empty()).then(|| parts.join(","))
}
