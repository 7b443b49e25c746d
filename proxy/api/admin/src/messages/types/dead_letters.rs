//! The types of the routes for dead letters.

use admin::record::Parts;
use api_types::dead_letters::{self, ConsumerKind};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub(crate) type DeadLetterItem = dead_letters::DeadLetterItem<Parts>;
pub(crate) type DeadLetterPage = dead_letters::DeadLetterPage<Parts>;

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
