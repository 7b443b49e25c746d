//! `POST /v1/topics/{topic}/publish`: stores the request body as one message.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use api::{Call, Error, Json, Result};
use protocol::grpc::{Message, SendMessageRequest, SystemProperties};
use proxy_gateway::grpc::direct::send_message;
use proxy_gateway::grpc::time;
use remoting::clock;
use remoting::http::{Request, StatusCode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::request::{checked, context, definitions, error, resource};
use crate::proxy::Proxy;

/// The time in which a broker must confirm the message.
const TIMEOUT: Duration = Duration::from_secs(10);
/// An earlier `deliverAtMs` (September 2001) is almost certainly a time in seconds.
const DELIVER_AT_MIN_MS: i64 = 1_000_000_000_000;

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct PublishQuery {
    /// The tag, by which consumers can filter.
    tag: Option<String>,
    /// A key by which the message can be found. Repeat the parameter for several keys.
    #[serde(default)]
    key: Vec<String>,
    /// A property as `NAME=VALUE`. Repeat the parameter for several properties.
    #[serde(default)]
    property: Vec<String>,
    /// Delivers the message after this time, such as `500ms`, `10s`, `5m`, `2h` or `1d`. The topic must have the type DELAY.
    delay: Option<String>,
    /// Delivers the message at this time, in milliseconds since 1970. The topic must have the type DELAY.
    deliver_at_ms: Option<i64>,
    /// Messages with the same value are delivered in order. The topic must have the type FIFO.
    order_by: Option<String>,
    /// Messages with a higher priority are delivered first. The topic must have the type PRIORITY.
    #[schemars(range(min = 0))]
    priority: Option<i32>,
    /// The lite topic of the message. The topic must have the type LITE.
    lite_topic: Option<String>,
    /// The body is JSON, and is stored in the format of the registry's schema that has this id.
    schema_id: Option<u32>,
    /// Like `schemaId`, with the newest schema of this subject.
    subject: Option<String>,
    /// With `schemaId`, whether the stored body gets Confluent's prefix; the default is true.
    prefix: Option<bool>,
    /// With `schemaId`, a Protobuf message other than the first.
    message: Option<String>,
}

/// A message that a broker has stored.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct PublishedMessage {
    id: String,
    /// The delivery time of a delayed message.
    #[serde(skip_serializing_if = "Option::is_none")]
    due_ms: Option<i64>,
}

pub(super) async fn publish(
    proxy: Arc<Proxy>,
    call: Call<PublishQuery>,
) -> Result<Json<PublishedMessage>> {
    let topic = call.param("topic");
    let query = &call.query;
    let now_ms = clock::now_ms();
    query.check()?;
    check_encoding(&call.request)?;
    let own_id = new_id(now_ms);
    let delay_ms = query.delay_ms()?;
    let due_ms = delay_ms.map(|it| now_ms.saturating_add(it)).or(query.deliver_at_ms);
    let system = SystemProperties {
        message_id: own_id.clone(),
        tag: query.tag.clone(),
        keys: query.key.clone(),
        born_timestamp: Some(time::timestamp(now_ms)),
        delivery_timestamp: due_ms.map(time::timestamp),
        invisible_duration: delay_ms.map(time::duration),
        message_group: query.order_by.clone(),
        priority: query.priority,
        lite_topic: query.lite_topic.clone(),
        trace_context: header(&call.request, "traceparent").map(str::to_owned),
        ..SystemProperties::default()
    };
    let mut body = call.request.body.clone();
    let mut schema_id = query.schema_id;
    if let Some(subject) = &query.subject {
        let encoder =
            registry_api::subject_encoder(definitions(&proxy)?, &call.caller, "subject", subject);
        schema_id = Some(Box::pin(encoder).await?.id());
    }
    if let Some(schema) = schema_id.map(|id| (id, query.message.clone())) {
        body = Box::pin(registry_api::encode_body(
            definitions(&proxy)?,
            &call.caller,
            schema,
            query.prefix != Some(false),
            body,
        ))
        .await?;
    }
    let message = Message {
        topic: resource(topic),
        user_properties: query.properties()?,
        system_properties: Some(system),
        body,
    };
    let request = SendMessageRequest { messages: vec![message] };
    let mut context = context(&call.request, Some(TIMEOUT));
    context.user = call.caller.name().map(str::to_owned);
    context.places_key = !query.key.is_empty() || query.order_by.is_some();
    let sent = send_message(&proxy.gateway, &context, request).await;
    let stored = sent.and_then(|mut sent| {
        let entry = sent.entries.pop().unwrap_or_default();
        checked(entry.status).map(|()| entry.message_id)
    });
    let id = stored.map_err(|failure| error(failure, topic, ""))?;
    Ok(Json(PublishedMessage { due_ms: due_ms.filter(|_| id == own_id), id }))
}

impl PublishQuery {
    /// Refuses parameters that would silently lose their effect.
    fn check(&self) -> Result<()> {
        if self.schema_id.is_some() && self.subject.is_some() {
            let message = "the parameters `schemaId` and `subject` cannot be combined";
            return Err(Error::invalid_parameter("subject", message));
        }
        if self.schema_id.is_none()
            && self.subject.is_none()
            && (self.prefix.is_some() || self.message.is_some())
        {
            return Err(Error::invalid_parameter(
                "schemaId",
                "the parameters `prefix` and `message` need `schemaId` or `subject`",
            ));
        }
        let kinds = [
            ("delay", self.delay.is_some()),
            ("deliverAtMs", self.deliver_at_ms.is_some()),
            ("orderBy", self.order_by.is_some()),
            ("priority", self.priority.is_some()),
            ("liteTopic", self.lite_topic.is_some()),
        ];
        let mut given = kinds.into_iter().filter(|(_, is_given)| *is_given);
        if let (Some((first, _)), Some((second, _))) = (given.next(), given.next()) {
            let message = format!("the parameters `{first}` and `{second}` cannot be combined");
            return Err(Error::invalid_parameter(second, message));
        }
        for (name, value) in [("orderBy", &self.order_by), ("liteTopic", &self.lite_topic)] {
            if value.as_deref() == Some("") {
                return Err(Error::invalid_parameter(
                    name,
                    format!("the parameter `{name}` is empty"),
                ));
            }
        }
        if let Some(time) = self.deliver_at_ms.filter(|it| *it < DELIVER_AT_MIN_MS) {
            let message = format!(
                "the parameter `deliverAtMs` must be in milliseconds since 1970, but {time} is before 2002"
            );
            return Err(Error::invalid_parameter("deliverAtMs", message));
        }
        if self.key.iter().any(|key| key.contains(' ')) {
            let message =
                "a key cannot contain a space; repeat the parameter `key` for several keys";
            return Err(Error::invalid_parameter("key", message));
        }
        Ok(())
    }

    fn delay_ms(&self) -> Result<Option<i64>> {
        let Some(text) = &self.delay else { return Ok(None) };
        let delay_ms = protocol::duration::parse_ms(text.strip_prefix('+').unwrap_or(text));
        let delay_ms = delay_ms.ok_or_else(|| {
            let message = format!("the parameter `delay` must have a form such as 500ms, 10s, 5m, 2h or 1d, not `{text}`");
            Error::invalid_parameter("delay", message)
        })?;
        Ok(Some(delay_ms))
    }

    fn properties(&self) -> Result<HashMap<String, String>> {
        let mut properties = HashMap::new();
        for text in &self.property {
            let invalid = |message: String| Error::invalid_parameter("property", message);
            let (name, value) =
                text.split_once('=').filter(|(_, value)| !value.is_empty()).ok_or_else(|| {
                    invalid(format!(
                        "the parameter `property` must have the form NAME=VALUE, not `{text}`"
                    ))
                })?;
            if properties.insert(name.to_owned(), value.to_owned()).is_some() {
                return Err(invalid(format!("the property `{name}` is given twice")));
            }
        }
        Ok(properties)
    }
}

fn header<'r>(request: &'r Request, name: &str) -> Option<&'r str> {
    request.headers.get(name)?.to_str().ok()
}

/// Consumers would get a compressed body without any sign that it is compressed.
fn check_encoding(request: &Request) -> Result<()> {
    match header(request, "content-encoding") {
        Some(encoding) if !encoding.eq_ignore_ascii_case("identity") => Err(Error::new(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "the body is stored unchanged, so the request cannot have a Content-Encoding; remove the header",
        )),
        _ => Ok(()),
    }
}

/// An id in the layout of the gRPC clients: a version, eight bytes for the process, seconds since 2021, and a counter.
fn new_id(now_ms: i64) -> String {
    const EPOCH_SECONDS: i64 = 1_609_459_200;
    static PROCESS: LazyLock<[u8; 8]> = LazyLock::new(rand::random);
    static COUNTER: AtomicU32 = AtomicU32::new(0);
    let seconds = ((now_ms / 1000 - EPOCH_SECONDS) as u32).to_be_bytes();
    let counter = COUNTER.fetch_add(1, Ordering::Relaxed).to_be_bytes();
    const_hex::encode_upper([&[1][..], &*PROCESS, &seconds, &counter].concat())
}
