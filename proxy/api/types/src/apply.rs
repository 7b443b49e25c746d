//! The response of `POST /v1/apply`.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "AppliedManifest")]
pub struct Response {
    pub applied: Counts,
    /// The effect on each resource except the flows.
    pub changes: Vec<Change>,
    /// Likely mistakes in the rules and mirrors. The field is absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The archived and the waiting events that the changes drop. The field is absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<String>,
}

/// The number of resources of each kind in the manifest.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ManifestCounts")]
pub struct Counts(pub BTreeMap<String, usize>);

/// The effect of saving one resource.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ManifestChange")]
pub struct Change {
    /// `bus`, `connection`, `destination`, `schema`, `rule`, `webhook`, `archive`, `mirror`, `team`, `service`, `channel` or `type`.
    pub kind: String,
    /// The name, as `BUS/NAME` for a resource of a bus.
    pub name: String,
    /// `create`, `update` or `none`.
    #[schemars(with = "String")]
    pub change: Action,
    /// For an update, the stored resource with its secrets masked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<Value>,
    /// For an update, the new resource with its secrets masked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<Value>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Action {
    Create,
    Update,
    /// Only the command line reports deletions, for `--prune`.
    Delete,
    None,
}

impl Change {
    /// Compares the stored resource, if there is one, with the new one. `shown` must mask the secrets of a resource.
    pub fn new<T: PartialEq>(
        kind: &str,
        name: String,
        (before, after): (Option<T>, T),
        shown: impl Fn(&T) -> Value,
    ) -> Self {
        match before {
            None => Self::plain(kind, name, Action::Create),
            Some(before) if before == after => Self::plain(kind, name, Action::None),
            Some(before) => Self::update(kind, name, shown(&before), shown(&after)),
        }
    }

    /// A change without the values of the resource.
    pub fn plain(kind: &str, name: String, change: Action) -> Self {
        Self { kind: kind.to_owned(), name, change, before: None, after: None }
    }

    pub fn update(kind: &str, name: String, before: Value, after: Value) -> Self {
        Self { before: Some(before), after: Some(after), ..Self::plain(kind, name, Action::Update) }
    }
}
