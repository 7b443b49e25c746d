//! `POST /v1/groups/{group}/receive`: pops messages from any broker of a topic.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use admin::record::{Contents, Parts};
use api::{Call, Error, Json, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use protocol::broadcast::{self, NAME_BYTES_MAX};
use protocol::compression::{PLAIN_BYTES_MAX, decompress};
use protocol::grpc::receive_message_response::Content;
use protocol::grpc::{
    Broker, ClientType, Code, Encoding, FilterExpression, FilterType, Message, MessageQueue,
    ReceiveMessageRequest,
};
use protocol::kafka::records::Body;
use protocol::record::sys_flag;
use proxy_gateway::grpc::direct::receive_message;
use proxy_gateway::grpc::sessions::Consumer;
use proxy_gateway::grpc::status::Failure;
use proxy_gateway::grpc::{check, time};
use proxy_gateway::lite;
use proxy_gateway::message::STORED_PROPERTIES;
use registry::{KeyFormat, Reading, TopicFormats};
use remoting::budget::{self, Reservation};
use remoting::clock;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::new_groups::NewGroups;
use super::receipt::Receipt;
use super::request::{checked, context, definitions, error, resource};
use crate::proxy::Proxy;

/// While a request waits on a topic with several brokers, it asks each of them within about this time. Waiting at all
/// of them at once would leave pops behind that take messages from other consumers.
const ROUND: Duration = Duration::from_millis(500);
/// The time that a broker gets beyond the wait, before the next broker is asked.
const GRACE: Duration = Duration::from_secs(3);
/// The pause after a round without messages, because a broker answers a short wait at once.
const PAUSE: Duration = Duration::from_millis(20);

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct ReceiveQuery {
    /// The topic to receive from.
    topic: String,
    /// Tags such as `paid||refunded`, or an SQL92 expression. The group skips the messages that do not match.
    filter: Option<String>,
    /// The language of `filter`; the default is `tag`.
    filter_type: Option<ReceiveFilterType>,
    /// The maximum number of messages; the default is 1.
    #[schemars(range(min = 1, max = 32))]
    max: Option<i32>,
    /// The time to wait if there is no message. The default is 0, and the limit is 20,000 unless the proxy sets another.
    wait_ms: Option<u32>,
    /// The time after which an unacknowledged message is delivered again. The default is 60,000, and the range is 10,000
    /// to 43,200,000, unless the proxy sets others.
    invisible_ms: Option<u32>,
    /// The name of this consumer, with at most 256 bytes. A broadcasting group needs it, and keeps a position for each
    /// name. Lanes and recorded deliveries use it as the client id, which is otherwise the caller's address.
    instance: Option<String>,
    /// A body that has a schema is replaced by its JSON, and the key of a record is decoded to `decodedKey`.
    decode: Option<bool>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
enum ReceiveFilterType {
    Tag,
    Sql,
}

/// The list is empty if no message arrived in time.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct ReceivedMessages {
    messages: Vec<ReceivedMessage>,
}

/// A message that is invisible to the other consumers of the group.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct ReceivedMessage {
    id: String,
    /// Send it to `ack` or `change-invisible` on any proxy.
    receipt: String,
    topic: String,
    tag: Option<String>,
    keys: Vec<String>,
    properties: BTreeMap<String, String>,
    order_by: Option<String>,
    /// The W3C `traceparent` of the producer.
    #[serde(skip_serializing_if = "Option::is_none")]
    traceparent: Option<String>,
    /// The number of this delivery, starting at 1.
    attempt: i32,
    born_ms: Option<i64>,
    stored_ms: Option<i64>,
    /// The body, if it is UTF-8 text.
    #[serde(skip_serializing_if = "Option::is_none")]
    body: Option<String>,
    /// The body, if it is not text.
    #[serde(skip_serializing_if = "Option::is_none")]
    body_base64: Option<String>,
    /// The body is still compressed, because it is damaged, or because it or the earlier bodies of the answer exceed 64 MiB.
    compressed: bool,
    /// With `decode`, the reason why the body is still the stored one.
    #[serde(skip_serializing_if = "Option::is_none")]
    decode_error: Option<String>,
    #[serde(flatten)]
    kafka: RecordFields,
}

#[derive(Debug, Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct RecordFields {
    /// True if the value is null. An empty value lacks this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    tombstone: Option<bool>,
    /// Set if the message was written as a Kafka record.
    #[serde(skip_serializing_if = "Option::is_none")]
    record: Option<Parts>,
    /// With `decode`, the key of a record if it has a schema.
    #[serde(skip_serializing_if = "Option::is_none")]
    decoded_key: Option<Reading>,
}

/// Messages, and the memory for their response.
#[derive(Default)]
struct Popped {
    messages: Vec<Message>,
    reservation: Reservation,
}

pub(super) async fn receive(
    proxy: Arc<Proxy>,
    new_groups: Arc<NewGroups>,
    call: Call<ReceiveQuery>,
) -> Result<Json<ReceivedMessages>> {
    let group = call.param("group");
    let topic = call.query.topic.as_str();
    // A filter or a time in the body would otherwise be ignored without notice.
    if !matches!(call.request.body.trim_ascii(), b"" | b"{}") {
        return Err(Error::invalid("this route takes no body; put its parameters in the query"));
    }
    let (request, wait) = call.query.to_grpc(&proxy, group)?;
    let definitions = (call.query.decode == Some(true)).then(|| definitions(&proxy)).transpose()?;
    let Popped { messages, reservation: _reservation } =
        poll(&proxy, &new_groups, &call, request, wait)
            .await
            .map_err(|it| error(it, topic, group))?;
    let is_compressed = |it: &Message| {
        it.system_properties.as_ref().is_some_and(|it| it.body_encoding() == Encoding::Gzip)
    };
    let formats = match definitions.filter(|_| !messages.is_empty()) {
        Some(definitions) => Some(
            definitions
                .current_formats()
                .await
                .of_topic(topic, &|it| call.caller.may(api::Kind::Topic, it, api::READ)),
        ),
        None => None,
    };
    let is_slow = formats.is_some() || messages.iter().any(is_compressed);
    let convert = move || {
        let mut room = PLAIN_BYTES_MAX as usize;
        messages
            .into_iter()
            .map(|it| ReceivedMessage::new(it, &mut room, formats.as_ref()))
            .collect()
    };
    let messages = if is_slow {
        let converted = budget::decompress(convert).await;
        converted.map_err(|error| Error::unavailable(error.to_string()))?
    } else {
        convert()
    };
    Ok(Json(ReceivedMessages { messages }))
}

impl ReceiveQuery {
    /// The request for a broker that is not chosen yet, and the time to wait.
    fn to_grpc(&self, proxy: &Proxy, group: &str) -> Result<(ReceiveMessageRequest, Duration)> {
        let config = &proxy.gateway.config;
        let wait_ms = i64::from(self.wait_ms.unwrap_or(0));
        check_range("waitMs", wait_ms, 0, config.polling_max.as_millis() as i64)?;
        let min = config.invisible_on_receive_min_ms;
        let max = config.invisible_max_ms;
        let invisible_ms =
            self.invisible_ms.map_or_else(|| config.invisible_default_ms.max(min), i64::from);
        check_range("invisibleMs", invisible_ms, min, max)?;
        if self.instance.as_ref().is_some_and(|name| !(1..=NAME_BYTES_MAX).contains(&name.len())) {
            let message = format!("the parameter `instance` must have 1 to {NAME_BYTES_MAX} bytes");
            return Err(Error::invalid_parameter("instance", message));
        }
        let is_sql = self.filter_type == Some(ReceiveFilterType::Sql);
        if !is_sql && self.filter.as_ref().is_some_and(|it| it.contains(',') && !it.contains("||"))
        {
            // The group would skip every message for good.
            let message = "the parameter `filter` separates tags with `||`, not with commas; \
                           to select a tag that contains a comma, end the filter with `||`";
            return Err(Error::invalid_parameter("filter", message));
        }
        let filter = FilterExpression {
            r#type: if is_sql { FilterType::Sql } else { FilterType::Tag }.into(),
            expression: self.filter.clone().unwrap_or_default(),
        };
        let queue =
            MessageQueue { topic: resource(&self.topic), id: -1, ..MessageQueue::default() };
        let request = ReceiveMessageRequest {
            group: resource(group),
            message_queue: Some(queue),
            filter_expression: Some(filter),
            batch_size: self.max.unwrap_or(1),
            invisible_duration: Some(time::duration(invisible_ms)),
            ..ReceiveMessageRequest::default()
        };
        Ok((request, Duration::from_millis(wait_ms.unsigned_abs())))
    }
}

fn check_range(name: &str, value: i64, min: i64, max: i64) -> Result<()> {
    if (min..=max).contains(&value) {
        return Ok(());
    }
    let message = format!("the parameter `{name}` must be from {min} to {max}, not {value}");
    Err(Error::invalid_parameter(name, message))
}

/// Asks the brokers of the topic in turn, until one has messages or the time is over. Each broker is asked at least once.
async fn poll(
    proxy: &Arc<Proxy>,
    new_groups: &NewGroups,
    call: &Call<ReceiveQuery>,
    request: ReceiveMessageRequest,
    wait: Duration,
) -> Result<Popped, Failure> {
    let until = clock::instant() + wait;
    let topic = resource(&call.query.topic);
    let group = check::group(request.group.as_ref())?;
    let topic = check::topic(topic.as_ref())?;
    let route = proxy.gateway.route(topic).await?;
    new_groups.prepare(&proxy.gateway.backend, call.written("group")).await;
    // Lite topics need a subscription, which only a gRPC client can hold.
    let config = proxy.gateway.backend.group(group).await?;
    lite::reads(ClientType::SimpleConsumer, group, &config)?;
    if call.query.instance.is_none() && broadcast::is_on(&config.attributes) {
        let message = format!(
            "the group `{group}` broadcasts; name this consumer with the parameter `instance`"
        );
        return Err(Failure::new(Code::BadRequest, message));
    }
    let mut brokers: Vec<_> = route.brokers.iter().filter(|it| it.readable).collect();
    let count = brokers.len();
    if count == 0 {
        return Err(Failure::new(
            Code::Forbidden,
            format!("the topic `{topic}` has no readable queue"),
        ));
    }
    brokers.rotate_left(proxy.gateway.turn.fetch_add(1, Ordering::Relaxed) % count);
    // The first round does not wait, unless there is no other broker that could have messages.
    let mut share = if count == 1 { wait } else { Duration::ZERO };
    loop {
        let mut failures = Vec::new();
        for holder in &brokers {
            let wait = share.min(until.saturating_duration_since(clock::instant()));
            match pop(proxy, call, request.clone(), &holder.broker, wait).await {
                Ok(popped) if popped.messages.is_empty() => {}
                Ok(popped) => return Ok(popped),
                Err(failure) => failures.push(failure),
            }
        }
        if failures.len() == count {
            return Err(failures.swap_remove(0));
        }
        if clock::instant() >= until || proxy.gateway.ending.is_cancelled() {
            return Ok(Popped::default());
        }
        tokio::time::sleep(PAUSE).await;
        if count > 1 {
            share = ROUND / count as u32;
        }
    }
}

async fn pop(
    proxy: &Arc<Proxy>,
    call: &Call<ReceiveQuery>,
    mut request: ReceiveMessageRequest,
    broker: &str,
    wait: Duration,
) -> Result<Popped, Failure> {
    let broker = Broker { name: broker.to_owned(), ..Broker::default() };
    request.message_queue.get_or_insert_default().broker = Some(broker);
    request.long_polling_timeout = Some(time::duration(wait.as_millis() as i64));
    let mut context = context(&call.request, Some(wait + GRACE));
    let source = call.caller.source();
    context.consumer = call.caller.session().cloned().map(|session| Consumer { session, source });
    context.consumer_user = call.caller.session().map(|session| session.name().to_owned());
    context.instance = Some(call.query.instance.clone().unwrap_or_else(|| source.to_string()));
    context.copies = call.caller.copy_check(&call.query.topic);
    context.wants_stored_properties = true;
    let mut answers = receive_message(&proxy.gateway, &context, request).await;
    let reservation = std::mem::take(&mut answers.reservation);

    let mut messages = Vec::new();
    for answer in answers {
        match answer.content {
            Some(Content::Status(it)) if it.code() != Code::MessageNotFound => checked(Some(it))?,
            Some(Content::Message(message)) => messages.push(message),
            _ => {}
        }
    }
    Ok(Popped { messages, reservation })
}

impl ReceivedMessage {
    /// `room` is the number of bytes that the answer still has for decompressed and decoded bodies.
    fn new(mut message: Message, room: &mut usize, formats: Option<&TopicFormats>) -> Self {
        let stored_properties = message.user_properties.remove(STORED_PROPERTIES);
        let system = message.system_properties.unwrap_or_default();
        let was_compressed = system.body_encoding() == Encoding::Gzip;
        let plain = (was_compressed && *room > 0).then(|| decompress(&message.body).ok()).flatten();
        *room = room.saturating_sub(plain.as_ref().map_or(0, Vec::len));
        let compressed = was_compressed && plain.is_none();
        let born_ms = system.born_timestamp.as_ref().map(time::timestamp_ms);
        let kafka = match &stored_properties {
            Some(stored) => RecordFields::new(
                stored.as_bytes(),
                &message.body,
                was_compressed,
                born_ms,
                formats,
            ),
            None => RecordFields {
                tombstone: message.body.is_empty().then_some(true),
                ..RecordFields::default()
            },
        };
        let decoded = formats.and_then(|formats| {
            if compressed || *room == 0 {
                return Some(Err(
                    "the body cannot be decompressed, or the answer exceeds 64 MiB".to_owned()
                ));
            }
            let own = message.user_properties.iter().map(|(name, value)| (name.as_str(), value));
            let all = own.chain(system.tag.iter().map(|it| (protocol::properties::name::TAGS, it)));
            let properties: String =
                all.flat_map(|(name, value)| [name, "\u{1}", value.as_str(), "\u{2}"]).collect();
            let body = plain.as_deref().unwrap_or(&message.body);
            let value = Body::of(properties.as_bytes(), body).value;
            let reading = formats.read_value(properties.as_bytes(), value)?;
            Some(reading.json.ok_or_else(|| reading.error.unwrap_or_default()))
        });
        let (json, decode_error) =
            decoded.transpose().map_or_else(|it| (None, Some(it)), |it| (it, None));
        *room = room.saturating_sub(json.as_ref().map_or(0, String::len));
        let plain = json.map(String::into_bytes).or(plain);
        let (body, body_base64) =
            match String::from_utf8(plain.unwrap_or_else(|| message.body.to_vec())) {
                Ok(text) => (Some(text), None),
                Err(error) => (None, Some(STANDARD.encode(error.as_bytes()))),
            };
        let topic = message.topic.unwrap_or_default().name;
        let handle = system.receipt_handle.unwrap_or_default();
        Self {
            id: system.message_id,
            receipt: Receipt { topic: topic.clone(), handle }.encode(),
            topic,
            tag: system.tag,
            keys: system.keys,
            properties: message.user_properties.into_iter().collect(),
            order_by: system.message_group,
            traceparent: system.trace_context,
            attempt: system.delivery_attempt.unwrap_or(1),
            born_ms,
            stored_ms: system.store_timestamp.as_ref().map(time::timestamp_ms),
            body,
            body_base64,
            compressed,
            decode_error,
            kafka,
        }
    }
}

impl RecordFields {
    fn new(
        properties: &[u8],
        body: &[u8],
        is_compressed: bool,
        born_ms: Option<i64>,
        formats: Option<&TopicFormats>,
    ) -> Self {
        let mut stored = admin::record::stored(properties, body, born_ms.unwrap_or_default());
        stored.sys_flag = if is_compressed { sys_flag::COMPRESSED } else { 0 };
        let contents = Contents::of(&stored);

        let key = formats.zip(contents.key());
        let key = key.map(|(formats, key)| formats.decode_key(properties, key, KeyFormat::Auto));
        Self {
            tombstone: contents.is_tombstone.then_some(true),
            record: contents.parts(None, usize::MAX),
            decoded_key: key.and_then(Reading::of_key),
        }
    }
}
