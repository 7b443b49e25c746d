//! The responses about dead letters. `R` is the type that describes a Kafka record.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::lists::Missing;

/// The type of a consumer of messages.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "camelCase")]
pub enum ConsumerKind {
    Group,
    Rule,
    Flow,
}

/// A consumer group, a rule or one of its targets, or a flow.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConsumerName {
    pub kind: ConsumerKind,
    pub name: String,
    /// The bus of a rule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bus: Option<String>,
    /// The target of a rule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
}

impl ConsumerName {
    pub fn new(kind: ConsumerKind, name: String) -> Self {
        Self { kind, name, bus: None, target: None }
    }
}

/// The answer of `GET /v1/dead-letters`: the groups, rule targets and flows that have dead letters.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DeadLetterSources {
    pub items: Vec<DeadLetterSource>,
    pub next: Option<String>,
    /// The number of items on all pages.
    pub total: usize,
    /// The number of their dead letters.
    pub dead_letters: i64,
    /// The brokers that did not answer.
    pub missing: Vec<Missing>,
    /// The buses and flows whose dead letters could not be read, or not counted completely.
    pub warnings: Vec<String>,
}

/// A consumer with dead letters that have not been redriven or purged.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DeadLetterSource {
    #[serde(flatten)]
    pub consumer: ConsumerName,
    pub count: i64,
    pub oldest_ms: Option<i64>,
    pub newest_ms: Option<i64>,
    /// The most frequent reasons among the dead letters that were read. Brokers record no reason for a group.
    pub reasons: Vec<DeadLetterReason>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DeadLetterReason {
    pub reason: String,
    pub count: i64,
}

/// The dead letters of one consumer that have not been redriven or purged, oldest first.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "DeadLetterPage")]
pub struct DeadLetterPage<R = Value> {
    pub items: Vec<DeadLetterItem<R>>,
    pub next: Option<String>,
    pub total: i64,
    /// Present if the filter was applied to only this many of the oldest dead letters of a rule or a flow.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub searched: Option<usize>,
    /// The brokers that did not answer.
    pub missing: Vec<Missing>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "DeadLetterItem")]
pub struct DeadLetterItem<R = Value> {
    /// `BROKER:QUEUE:OFFSET` in the dead-letter topic. It selects the dead letter for a redrive or a purge.
    pub position: String,
    /// The id of the message or event.
    pub id: String,
    /// The topic from which the message was consumed, if it is known.
    pub topic: Option<String>,
    pub died_ms: i64,
    pub attempts: Option<i64>,
    /// The last error of a rule's target, or the error of a flow's step.
    pub reason: Option<String>,
    /// The target of a rule, or the step of a flow, such as `2 (function)`.
    pub stage: Option<String>,
    /// For a rule, the reason why the delivery was abandoned. For a flow, `error`, `late` or `future`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// The rule whose target has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule: Option<String>,
    /// The id of a rule's delivery.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delivery: Option<String>,
    /// The HTTP status of the last attempt of a rule's target.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<u16>,
    /// The tag of a message, or the type of an event.
    pub tag: Option<String>,
    pub keys: Vec<String>,
    /// The size of the whole body or event data.
    pub size: usize,
    /// Whether only the first 512 bytes are included. An export has whole bodies.
    pub truncated: bool,
    /// The body is absent if the user may read neither the original topic nor the dead-letter topic, or is denied the
    /// original topic.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub body: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub body_base64: Option<String>,
    /// The data of an event as JSON, if a schema has decoded it. It is shortened like the body.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decoded: Option<String>,
    /// The attributes of an event. Only an export has them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attributes: Option<BTreeMap<String, String>>,
    /// The source message of a flow, as `TOPIC/BROKER/QUEUE/OFFSET`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<String>,
    /// The line in the JavaScript or SQL of the flow's step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub line: Option<u32>,
    /// True if the value of a group's dead letter is null.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tombstone: Option<bool>,
    /// Set if a group's dead letter was written as a Kafka record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub record: Option<R>,
}

/// The result of a redrive or a purge for a rule or a flow.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct SettledEvents {
    /// The number of dead letters that were redriven or purged, or that a dry run selects.
    pub count: u64,
    /// The number of selected dead letters of a rule that stay, because they cannot be delivered.
    pub kept: u64,
    /// The reasons why dead letters stay.
    pub warnings: Vec<String>,
    /// The number of events that a flow has stored as dead letters again. A rule delivers later, so it reports 0.
    pub failed: u64,
    /// The number of those that are late for their stateful step.
    pub late: u64,
    /// In a dry run, the data that the redriven events would overwrite.
    pub losses: Vec<String>,
    /// Present if the filter was applied to only this many of the oldest dead letters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub searched: Option<usize>,
}
