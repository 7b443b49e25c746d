//! Creates a topic at the target like that of the source, and adds queues to it.

use std::collections::BTreeMap;

use backend::Failed;
use mirror::map::{self, Layout, Place, QueueMap};
use protocol::attributes::{self, Changes, MAX_MESSAGE_BYTES, MESSAGE_TYPE, MIN_INSYNC_REPLICAS};
use protocol::body::TopicConfig;
use protocol::frame::Command;
use protocol::header::offset::GetMinOffset;
use protocol::header::topic::{CreateTopic, GetTopicConfig, IS_COPY};
use protocol::request::Request as _;
use protocol::retention::Fallback;
use protocol::{flows, perm};
use remoting::pool::read_reply;
use tracing::warn;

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
    let site = &context.target;
    let topic = &map.target.clone();
    let mut found = catalog.find(site, topic).await.map_err(|failed| site.describe(&failed))?;
    if found.is_none() && catalog.has_tables() {
        // A request to create a topic would change one that a user has just created.
        found = catalog.find_route(site, topic).await.unwrap_or_default();
    }
    let found = found.unwrap_or_default();
    if found.is_static() {
        Box::pin(moves::follow_target(context, &found, map)).await?;
    }
    let unused = map.unused(&found.writable());
    let map = &*map;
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
    // On one broker, the queues of a Kafka topic also keep their partition numbers.
    if model.needs_one_group() || source.is_static() && source.is_of_kafka() {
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
    let mut config = match found.holders.is_empty() {
        true => config(&context.source, &map.source, source).await?,
        false => config(&context.target, &map.target, found).await?,
    };
    if let Some(config) = config.as_mut().filter(|_| found.holders.is_empty()) {
        // The target can have fewer replicas, and must also take the messages from before a change of the size limit.
        config.attributes.remove(MIN_INSYNC_REPLICAS);
        config.attributes.remove(MAX_MESSAGE_BYTES);
    }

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
            site.ask(broker, &request).await?;
        } else {
            create(site, broker, request, additions(&model.attributes)).await?;
        }
    }
    Ok(())
}

/// Creates a topic on one broker, without the attributes that the broker refuses and the copy does not depend on.
async fn create(
    site: &Site,
    broker: &str,
    mut request: CreateTopic,
    mut changes: Changes,
) -> Result<(), Failed> {
    loop {
        let edits = Vec::from_iter(changes.iter().map(|(name, value)| format!("{name}={value}")));
        request.attributes = (!edits.is_empty()).then(|| edits.join(","));
        let mut command = Command::request(CreateTopic::CODE.to_wire(), &request);
        command.fields = command.fields.with(IS_COPY, "true");

        let reply = site.call(broker, command, site::TIMEOUT).await;
        let Err(failed) = reply.and_then(read_reply::<CreateTopic>) else { return Ok(()) };
        let Failed::Refused { remark, .. } = &failed else { return Err(failed) };

        let refused = changes.clone();
        if remark.contains("MIXED message type") {
            // A broker can be configured to refuse this type.
            changes.remove(&format!("+{MESSAGE_TYPE}"));
        } else if remark.contains("unsupported key: kafka.") {
            // RocketMQ does not know these attributes. The others change the contents of the topic.
            changes.retain(|name, _| !name.starts_with("+kafka."));
        } else if let Some(fallback) = Fallback::after(remark, &changes) {
            if !fallback.unobserved.is_empty() {
                let limits = fallback.unobserved.join(", ");
                warn!(site = site.name(), broker, topic = %request.topic, %limits, "the target runs RocketMQ, which does not observe these limits of the source's topic");
            }
            changes = fallback.changes;
        }
        if changes == refused {
            return Err(failed);
        }
    }
}

/// The attributes in the form of a request. Those that brokers would refuse, such as a vendor's own, are left out.
fn additions(all: &BTreeMap<String, String>) -> Changes {
    let is_known = |edit: &(String, String)| {
        attributes::alter(&attributes::TOPIC, None, &Changes::from([edit.clone()])).is_ok()
    };
    all.iter().map(|(name, value)| (format!("+{name}"), value.clone())).filter(is_known).collect()
}
