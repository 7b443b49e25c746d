//! The types of the routes for dead letters.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::trace::{ConsumerKind, ConsumerName};

/// The query of `GET /v1/dead-letters`.
#[derive(Debug, Clone, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DeadLetterSourceQuery {
    /// Lists only the consumers whose name contains this text.
    pub(crate) q: Option<String>,
    pub(crate) kind: Option<ConsumerKind>,
    /// `name`, `count`, `oldestMs` or `newestMs`, with a leading `-` for descending order. The default is `-newestMs`.
    pub(crate) sort: Option<String>,
    /// The number of items: 50 by default, at most 1,000.
    pub(crate) limit: Option<usize>,
    /// The `next` of the previous page.
    pub(crate) after: Option<String>,
}

/// The answer of `GET /v1/dead-letters`: the groups, rule targets and flows that have dead letters.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DeadLetterSources {
    pub(crate) items: Vec<DeadLetterSource>,
    pub(crate) next: Option<String>,
    /// The number of items on all pages.
    pub(crate) total: usize,
    /// The number of their dead letters.
    pub(crate) dead_letters: i64,
    /// The brokers that did not answer.
    pub(crate) missing: Vec<api::Missing>,
    /// The buses and flows whose dead letters could not be read, or not counted completely.
    pub(crate) warnings: Vec<String>,
}

/// A consumer with dead letters that have not been redriven or purged.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DeadLetterSource {
    #[serde(flatten)]
    pub(crate) consumer: ConsumerName,
    pub(crate) count: i64,
    pub(crate) oldest_ms: Option<i64>,
    pub(crate) newest_ms: Option<i64>,
    /// The most frequent reasons among the dead letters that were read. Brokers record no reason for a group.
    pub(crate) reasons: Vec<DeadLetterReason>,
}

#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DeadLetterReason {
    pub(crate) reason: String,
    pub(crate) count: i64,
}

/// The query of a list or an export of dead letters.
#[derive(Debug, Clone, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DeadLetterQuery {
    /// The earliest time at which a message became a dead letter, in milliseconds since 1970.
    pub(crate) from_ms: Option<i64>,
    /// The latest such time.
    pub(crate) to_ms: Option<i64>,
    /// Lists only the dead letters of this target of a rule.
    pub(crate) target: Option<String>,
    /// Lists only the dead letters that were consumed from this topic.
    pub(crate) topic: Option<String>,
    /// Terms that must all match, as in a search for messages. For a rule or a flow, text also matches the reason.
    pub(crate) q: Option<String>,
    /// Lists only the dead letter that has this position, or for a group this message id. It can be repeated.
    #[serde(default)]
    pub(crate) id: Vec<String>,
    /// The number of items: for a list 50 by default and at most 1,000; for an export unlimited by default.
    pub(crate) limit: Option<usize>,
    /// The `next` of the previous page. An export has no pages.
    pub(crate) after: Option<String>,
}

/// The query of a list of the dead letters of a bus or a rule.
#[derive(Debug, Clone, Deserialize, JsonSchema)]
pub(crate) struct RuleDeadLetterQuery {
    #[serde(flatten)]
    pub(crate) selection: DeadLetterQuery,
    /// Lists the newest dead letters first.
    #[serde(default)]
    pub(crate) newest: bool,
}

/// The dead letters of one consumer that have not been redriven or purged, oldest first.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DeadLetterPage {
    pub(crate) items: Vec<DeadLetterItem>,
    pub(crate) next: Option<String>,
    pub(crate) total: i64,
    /// Present if the filter was applied to only this many of the oldest dead letters of a rule or a flow.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) searched: Option<usize>,
    /// The brokers that did not answer.
    pub(crate) missing: Vec<api::Missing>,
}

#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DeadLetterItem {
    /// `BROKER:QUEUE:OFFSET` in the dead-letter topic. It selects the dead letter for a redrive or a purge.
    pub(crate) position: String,
    /// The id of the message or event.
    pub(crate) id: String,
    /// The topic from which the message was consumed, if it is known.
    pub(crate) topic: Option<String>,
    pub(crate) died_ms: i64,
    pub(crate) attempts: Option<i64>,
    /// The last error of a rule's target, or the error of a flow's step.
    pub(crate) reason: Option<String>,
    /// The target of a rule, or the step of a flow, such as `2 (function)`.
    pub(crate) stage: Option<String>,
    /// For a rule, the reason why the delivery was abandoned. For a flow, `error`, `late` or `future`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cause: Option<String>,
    /// The rule whose target has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rule: Option<String>,
    /// The id of a rule's delivery.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) delivery: Option<String>,
    /// The HTTP status of the last attempt of a rule's target.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) status: Option<u16>,
    /// The tag of a message, or the type of an event.
    pub(crate) tag: Option<String>,
    pub(crate) keys: Vec<String>,
    /// The size of the whole body or event data.
    pub(crate) size: usize,
    /// Whether only the first 512 bytes are included. An export has whole bodies.
    pub(crate) truncated: bool,
    /// The body is absent if the user may read neither the original topic nor the dead-letter topic, or is denied the
    /// original topic.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) body: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) body_base64: Option<String>,
    /// The data of an event as JSON, if a schema has decoded it. It is shortened like the body.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) decoded: Option<String>,
    /// The attributes of an event. Only an export has them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) attributes: Option<BTreeMap<String, String>>,
    /// The source message of a flow, as `TOPIC/BROKER/QUEUE/OFFSET`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) origin: Option<String>,
    /// The line in the JavaScript or SQL of the flow's step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) line: Option<u32>,
    /// True if the value of a group's dead letter is null.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) tombstone: Option<bool>,
    /// Set if a group's dead letter was written as a Kafka record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) record: Option<admin::record::Parts>,
}

/// The body of a redrive or a purge. `{}` selects all dead letters.
#[derive(Debug, Clone, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct DeadLetterSelection {
    /// The positions of at most 1,000 dead letters. For a group, they can also be message ids.
    pub(crate) ids: Option<Vec<String>>,
    /// The earliest time at which a message became a dead letter, in milliseconds since 1970.
    pub(crate) from_ms: Option<i64>,
    /// The latest such time.
    pub(crate) to_ms: Option<i64>,
    /// The topic from which the dead letters were consumed.
    pub(crate) topic: Option<String>,
    /// Terms that must all match, as in a search for messages. They select only dead letters that the user may read.
    pub(crate) q: Option<String>,
}

/// The result of a redrive or a purge.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DeadLetterChange {
    /// The number of dead letters that were redriven or purged, or that a dry run selects.
    pub(crate) count: i64,
    /// The number of dead letters that the group has afterwards.
    pub(crate) remaining: i64,
    pub(crate) warnings: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) hazards: Vec<admin::hazard::Hazard>,
}

/// The query of a redrive for a rule.
#[derive(Debug, Clone, Deserialize, JsonSchema)]
pub(crate) struct RuleRedriveQuery {
    #[serde(flatten)]
    pub(crate) from: TargetQuery,
    #[serde(flatten)]
    pub(crate) to: rules::Redirection,
}

/// The query of a purge for a rule.
#[derive(Debug, Clone, Default, Deserialize, JsonSchema)]
pub(crate) struct TargetQuery {
    /// Selects only the dead letters of this target.
    pub(crate) target: Option<String>,
}

/// The result of a redrive or a purge for a rule or a flow.
#[derive(Debug, Clone, Default, Serialize, JsonSchema)]
pub(crate) struct SettledEvents {
    /// The number of dead letters that were redriven or purged, or that a dry run selects.
    pub(crate) count: u64,
    /// The number of selected dead letters of a rule that stay, because they cannot be delivered.
    pub(crate) kept: u64,
    /// The reasons why dead letters stay.
    pub(crate) warnings: Vec<String>,
    /// The number of events that a flow has stored as dead letters again. A rule delivers later, so it reports 0.
    pub(crate) failed: u64,
    /// The number of those that are late for their stateful step.
    pub(crate) late: u64,
    /// In a dry run, the data that the redriven events would overwrite.
    pub(crate) losses: Vec<String>,
    /// Present if the filter was applied to only this many of the oldest dead letters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) searched: Option<usize>,
}
