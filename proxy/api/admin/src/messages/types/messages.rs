//! The types of the routes below `/v1/topics/{topic}` that read and write messages.

use std::collections::BTreeMap;

use admin::record::Parts;
use registry::{KeyFormat, Reading};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A stored message. It has the fields of `ferromq sub -o json`, and exactly one of `body` and `bodyBase64`.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Message {
    pub(crate) topic: String,
    pub(crate) broker: String,
    pub(crate) queue: i32,
    pub(crate) offset: i64,
    /// The id that the producer assigned. Copies of a message share it.
    pub(crate) id: String,
    /// The id that encodes the broker's address and the position in its log.
    pub(crate) offset_id: String,
    /// `BROKER:QUEUE:OFFSET`. It names exactly this copy, and is accepted wherever an id is.
    pub(crate) position: String,
    pub(crate) stored_ms: i64,
    pub(crate) born_ms: i64,
    /// The address of the producer. Its port is 0 for an imported message, and for an event that was sent over HTTP.
    pub(crate) born_host: String,
    /// The number of failed deliveries before this copy was stored.
    pub(crate) reconsume_times: i32,
    pub(crate) tag: Option<String>,
    pub(crate) keys: Vec<String>,
    pub(crate) properties: BTreeMap<String, String>,
    /// The size of the whole body in bytes, after decompression.
    pub(crate) size: usize,
    /// Whether only the start of the body is included. Lists include at most 512 bytes.
    pub(crate) truncated: bool,
    /// The body, if it is UTF-8 text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) body: Option<String>,
    /// The body, if it is not text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) body_base64: Option<String>,
    /// True if the value is null, which deletes the key in a compacted topic. An empty value lacks this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) tombstone: Option<bool>,
    /// Set if the message was written as a Kafka record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) record: Option<Parts>,
    /// Set if the body has a schema in the registry, or a format in the catalogue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) decoded: Option<Reading>,
    /// Set if the key of a record has a schema, or if the request has `keyFormat`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) decoded_key: Option<Reading>,
    /// The JSON text of each requested field that the body has, by its path. Long values end after 512 bytes.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) fields: BTreeMap<String, String>,
    /// Set if the message is not in its topic. Its offset is then -1, and its position is its offset id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) held: Option<Held>,
    /// The state of a message that is not in its topic. Brokers of RocketMQ do not report it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) held_state: Option<HeldState>,
}

/// The state of a delayed or transactional message that is not in its topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) enum HeldState {
    /// The message waits for its delivery time.
    Delayed,
    /// The message was recalled or cancelled, or its topic was deleted.
    Cancelled,
    /// The transaction has no outcome yet.
    Open,
    /// The transaction was rolled back.
    RolledBack,
    /// No check of the transaction had an outcome. `POST /v1/transactions/check` restarts the checks.
    Discarded,
    /// The message has entered its topic, which no longer has it.
    Delivered,
    /// The transaction was rolled back, or the topic no longer has its message.
    Ended,
}

impl From<protocol::body::HeldState> for HeldState {
    fn from(state: protocol::body::HeldState) -> Self {
        use protocol::body::HeldState as Stored;
        match state {
            Stored::Delayed => Self::Delayed,
            Stored::Cancelled => Self::Cancelled,
            Stored::Open => Self::Open,
            Stored::RolledBack => Self::RolledBack,
            Stored::Discarded => Self::Discarded,
            Stored::Delivered => Self::Delivered,
            Stored::Ended => Self::Ended,
        }
    }
}

/// The reason why a message has not entered its topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Held {
    /// The message is not due yet, or was cancelled.
    Delayed,
    /// The transaction is open, or was rolled back.
    Transaction,
}

/// The query of `GET /v1/topics/{topic}/messages`, `…/tail` and `…/export`.
#[derive(Debug, Clone, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MessageQuery {
    /// Terms that must all match: text, `"a phrase"`, `tag:A`, `key:K`, `id:ID`, `PROPERTY=VALUE` and `$.path > 5`. A
    /// leading `-` excludes a term.
    pub(crate) q: Option<String>,
    /// The earliest store time, in milliseconds since 1970. A tail ignores it.
    pub(crate) from_ms: Option<i64>,
    /// The latest store time, in milliseconds since 1970. A tail ignores it.
    pub(crate) to_ms: Option<i64>,
    /// Reads only the queues of this broker group.
    pub(crate) broker: Option<String>,
    /// Reads only the queues with this number.
    pub(crate) queue: Option<i32>,
    /// The offset at which a search or an export begins. It requires `queue`.
    pub(crate) offset: Option<i64>,
    /// The messages with which a search begins; the default is `newest`. A tail and an export ignore it.
    pub(crate) order: Option<MessageOrder>,
    /// Paths into JSON bodies, separated by commas, such as `$.order.id,$.total`. An export ignores them.
    pub(crate) fields: Option<String>,
    /// Decodes the keys of records as integers, to `decodedKey`.
    pub(crate) key_format: Option<KeyFormat>,
    /// The number of messages: for a search 50 by default and at most 1,000; for a tail or an export unlimited by default.
    pub(crate) limit: Option<usize>,
    /// The `next` of a search, to continue it. For a tail, the `newest` of a search, to start exactly after it.
    pub(crate) after: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) enum MessageOrder {
    Newest,
    Oldest,
}

/// The answer of `GET /v1/topics/{topic}/messages`.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MessagePage {
    /// The matching messages, in the requested order.
    pub(crate) items: Vec<Message>,
    /// The cursor that continues the search. It is null when the whole range has been searched.
    pub(crate) next: Option<String>,
    /// The cursor at which a tail continues after the newest message of this search.
    pub(crate) newest: Option<String>,
    /// The number of messages in the searched range, whether they match or not.
    pub(crate) total: i64,
    /// The number of messages that this request and the earlier pages have searched.
    pub(crate) scanned: i64,
    /// The store time as far as which all queues have been searched. It is null at the end of the search.
    pub(crate) reached_ms: Option<i64>,
    pub(crate) stopped: Stop,
    /// Whether messages were left out, because they are copies from a topic that the user may not read.
    pub(crate) has_hidden: bool,
    /// The brokers that did not answer. Their messages are not included.
    pub(crate) missing: Vec<api::Missing>,
}

/// The reason why a search ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Stop {
    /// The whole range has been searched.
    End,
    /// The page is full.
    Limit,
    /// The search has run for 5 seconds.
    Time,
    /// The search has read 256 MiB.
    Bytes,
}

/// One line of `GET /v1/topics/{topic}/tail`. The first line, and one line each second, have no message.
#[derive(Debug, Clone, Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TailLine {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) message: Option<Message>,
    /// The number of messages that were left out since the previous line, because they arrived too fast.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) skipped: Option<i64>,
    /// The brokers that do not answer at present.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) missing: Option<Vec<api::Missing>>,
}

/// A message to send with `POST /v1/topics/{topic}/messages`. The other fields of an exported message are ignored.
#[derive(Debug, Clone, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NewMessage {
    /// The body as text.
    pub(crate) body: Option<String>,
    /// The body as Base64, instead of `body`.
    pub(crate) body_base64: Option<String>,
    pub(crate) tag: Option<String>,
    pub(crate) keys: Option<Vec<String>>,
    /// Properties that describe an earlier delivery, delay or transaction are left out.
    pub(crate) properties: Option<BTreeMap<String, String>>,
    /// Messages with the same value go to one queue and stay in order.
    pub(crate) order_by: Option<String>,
    pub(crate) delay_ms: Option<i64>,
    /// Makes the message a Kafka record. Its headers follow those that `tag` and `properties` give.
    pub(crate) record: Option<Parts>,
    /// Writes a record with a null value. It has no body.
    pub(crate) tombstone: Option<bool>,
    /// The partition in a compacted topic of Kafka's clients. By default, a tombstone or the only message of a request goes to the partition that has its key.
    pub(crate) partition: Option<i32>,
    /// It is used only with `keepIds=true`.
    pub(crate) id: Option<String>,
    /// Messages with the same broker and queue go to one queue and stay in order.
    pub(crate) broker: Option<String>,
    pub(crate) queue: Option<i32>,
    /// A message from a list, whose body is incomplete, is refused.
    pub(crate) truncated: Option<bool>,
    #[serde(flatten)]
    #[schemars(skip)]
    pub(crate) others: BTreeMap<String, serde::de::IgnoredAny>,
}

/// The query of `POST /v1/topics/{topic}/messages`.
#[derive(Debug, Clone, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ImportQuery {
    /// Keeps the `id` of each message instead of assigning a new one.
    pub(crate) keep_ids: Option<bool>,
    /// Encodes each JSON body with the newest schema of this subject. The messages become Kafka records.
    pub(crate) subject: Option<String>,
    /// With `subject`, a Protobuf message other than the first.
    pub(crate) message: Option<String>,
    /// Encodes each key, which is JSON or text, with the newest schema of this subject.
    pub(crate) key_subject: Option<String>,
    /// Encodes each key as an integer, instead of `keySubject`.
    pub(crate) key_format: Option<KeyFormat>,
}

/// The answer of `POST /v1/topics/{topic}/messages`.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Imported {
    /// The number of messages that were stored, or that a dry run would store.
    pub(crate) count: usize,
    /// The size of their bodies.
    pub(crate) bytes: usize,
    /// The ids of the stored messages, in the order of the request. A dry run has none.
    pub(crate) ids: Vec<String>,
    /// The number of stored messages that the disk or the replicas did not confirm in time.
    pub(crate) unconfirmed: usize,
    /// The properties that were left out, because brokers and clients set them for each send.
    pub(crate) ignored_properties: Vec<String>,
}

/// The message that a group is to receive again, or to reject.
#[derive(Debug, Clone, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct MessageOfGroup {
    pub(crate) topic: String,
    /// The id, the offset id or the position of the message.
    pub(crate) id: String,
}

/// The message that has become a dead letter, or would become one after a dry run.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(crate) struct MessageRejected {
    pub(crate) id: String,
}

/// The message that the group receives again, or would receive after a dry run.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub(crate) struct MessageResent {
    /// The topic to which its producer sent it.
    pub(crate) topic: String,
    pub(crate) id: String,
    /// The copy is stored, but the disk or the replicas did not confirm it in time.
    pub(crate) unconfirmed: bool,
}
