//! Sends events as messages to a topic of this or another cluster.

use std::sync::Arc;

use auth::{Credentials, Kind};
use backend::{Backend, Entry, Failed};
use events::rule::{Auth, AuthKind, Invalid, Target};
use futures_util::future::BoxFuture;
use protocol::name;
use protocol::naming::Name;
use protocol::properties::{self, name as property};
use registry::Formats;
use registry::name::Owner;
use worker::topics;

use crate::connector::{Connector, publish_permission};
use crate::context::Context;
use crate::parameter::Parameter;
use crate::sink::{Delivery, Outgoing, Receipt, Sink, SinkError};
use crate::target::CompiledTarget;

pub(super) const CONNECTOR: Connector = Connector {
    name: "rocketmq",
    title: "RocketMQ topic",
    help: "Sends each event as a message to a topic of this or another cluster.",
    parameters: &[
        Parameter::new("topic", "The topic. Deliveries are retried until it exists.")
            .required()
            .checked(|topic| parse_topic(topic).map(drop)),
        Parameter::new(
            "nameserver",
            "The nameservers of another cluster, 4.x or 5.x: `HOST:PORT;…`.",
        ),
        Parameter::new("body", "The message body. The default is the data of the event."),
        Parameter::new("tags", "The tag of the message."),
        Parameter::new("keys", "The keys of the message."),
        Parameter::new("group", "The message group. The default is the event's `partitionkey`."),
        Parameter::new("property.NAME", "A user property of the message."),
    ],
    credentials: &[AuthKind::Rocketmq],
    check,
    permissions: |target| publish_permission(target, "topic", Kind::Topic),
    open: |target, context| Ok(Box::new(TopicSink { target, context })),
    ..Connector::DEFAULT
};

struct TopicSink {
    target: Arc<CompiledTarget>,
    context: Arc<Context>,
}

impl TopicSink {
    fn message(&self, delivery: &Delivery<'_>) -> Result<TopicMessage, SinkError> {
        let message = topic_message(&self.target, &self.context, delivery)?;
        if message.nameservers.is_none() {
            check_schema(&self.context.services.formats(), &message.topic, &message.entry)?;
        }
        Ok(message)
    }
}

impl Sink for TopicSink {
    fn write<'a>(&'a self, batch: &'a [Delivery<'a>]) -> BoxFuture<'a, Result<Receipt, SinkError>> {
        Box::pin(async move {
            let (target, context) = (&self.target, &self.context);
            let signer = match context.connection(target)?.as_deref().map(|it| &it.auth) {
                Some(Auth::Rocketmq { access_key, secret_key }) => {
                    Some(Credentials::new(access_key.clone(), secret_key.clone()))
                }
                _ => None,
            };
            // All messages are built first, so that nothing is sent if one event is refused.
            let messages: Result<Vec<_>, _> =
                batch.iter().map(|delivery| self.message(delivery)).collect();
            for TopicMessage { nameservers, name, group, entry, .. } in messages? {
                let remote_cluster =
                    nameservers.map(|it| context.clusters.get(&it, signer.clone()));
                let backend = remote_cluster.as_deref().unwrap_or(&context.backend);
                let unavailable = |failed: Failed| {
                    SinkError::retryable(format!("cannot send to the topic `{name}`: {failed}"))
                };

                let topic = topics::resolve(backend, &name).await.map_err(unavailable)?;
                if topic != name.stored() && remote_cluster.is_none() {
                    check_schema(&context.services.formats(), &topic, &entry)?;
                }
                send(backend, &topic, group, entry).await.map_err(unavailable)?;
            }
            Ok(Receipt::default())
        })
    }

    fn preview(&self, delivery: &Delivery<'_>) -> Result<Outgoing, SinkError> {
        let TopicMessage { name: topic, entry, .. } = match delivery.event.data {
            Some(_) => self.message(delivery)?,
            // In a flow, this event can be a deletion, which needs to fit no schema.
            None => topic_message(&self.target, &self.context, delivery)?,
        };
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        let headers =
            properties::pairs(&entry.properties).map(|(name, value)| (text(name), text(value)));
        Ok(Outgoing {
            head: format!("topic {topic}"),
            headers: headers.collect(),
            body: entry.body.clone(),
        })
    }
}

/// A message that a target of type `rocketmq` sends.
#[derive(Debug)]
pub struct TopicMessage {
    /// The nameservers of another cluster.
    pub nameservers: Option<String>,
    /// The topic as the target spells it.
    pub name: Name,
    /// The stored name. A sender replaces it with the result of [`topics::resolve`].
    pub topic: String,
    /// The message group, which selects the queue.
    pub group: Option<String>,
    pub entry: Entry,
}

/// Builds the message that a target of type `rocketmq` sends for a delivery.
pub fn topic_message(
    target: &CompiledTarget,
    context: &Context,
    delivery: &Delivery<'_>,
) -> Result<TopicMessage, SinkError> {
    let event = target.forwarded(delivery)?;
    let topic = target.required("topic", &event)?;
    let name = parse_topic(&topic).map_err(SinkError::permanent)?;
    let topic = name.stored().to_owned();
    let (mut stored, body) = match target.body(&event)? {
        Some(text) => (event.properties_for_other_body(), text.into()),
        None => event.to_message(),
    };
    let mut set = |name: &str, value: &str| {
        properties::remove(&mut stored, name);
        if !value.is_empty() {
            properties::append(&mut stored, name, value.as_bytes());
        }
    };
    for (parameter, name) in [("tags", property::TAGS), ("keys", property::KEYS)] {
        if let Some(value) = target.text(parameter, &event)? {
            set(name, &without_separators(&value));
        }
    }
    let given = target.prefixed("property.", &event)?;
    for (name, value) in given.into_iter().filter(|(name, _)| !properties::is_reserved(name)) {
        set(&without_separators(name), &without_separators(&value));
    }
    let group = target.text("group", &event)?;
    let group = group.or_else(|| event.attribute("partitionkey").map(str::to_owned));
    if let Some(group) = &group {
        set(property::SHARDING_KEY, &without_separators(group));
    }
    set("EB_DELIVERY_ID", delivery.id);
    set(property::UNIQ_KEY, &context.services.message_id());
    let entry = Entry { body, properties: stored, reconsume_times: 0 };
    Ok(TopicMessage { nameservers: target.text("nameserver", &event)?, name, topic, group, entry })
}

/// Refuses a message that violates an enforced subject of a topic of this cluster. An empty body is a deletion.
pub fn check_schema(formats: &Formats, topic: &str, entry: &Entry) -> Result<(), SinkError> {
    if entry.body.is_empty() || !formats.registry().enforces(Owner::Topic(topic)) {
        return Ok(());
    }
    registry::check_message(formats, topic, &entry.properties, &entry.body)
        .map_err(SinkError::refused)
}

async fn send(
    backend: &Backend,
    topic: &str,
    group: Option<String>,
    entry: Entry,
) -> Result<(), Failed> {
    let mut outcomes = topics::produce(backend, topic, vec![(group, entry)]).await?;
    outcomes.pop().unwrap_or_else(|| Err(topics::no_broker()))?.confirmed().map(|_| ())
}

/// Removes the two characters that separate the properties of a stored message.
fn without_separators(text: &str) -> String {
    text.replace(['\u{1}', '\u{2}'], "")
}

fn check(target: &Target) -> Result<(), Invalid> {
    if target.connection.is_some() && !target.config.contains_key("nameserver") {
        let reason = "a connection is used only for another cluster; set `config.nameserver` too";
        return Err(Invalid::new("connection", reason));
    }
    Ok(())
}

fn parse_topic(written: &str) -> Result<Name, String> {
    let topic = Name::topic(written).map_err(|error| error.to_string())?;
    if !name::may_send_to(topic.stored()) || name::is_system_topic(topic.stored()) {
        return Err(format!("`{topic}` is a system topic; choose another topic"));
    }
    Ok(topic)
}
