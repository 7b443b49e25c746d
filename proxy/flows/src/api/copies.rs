//! The requests and responses about the copies of a database's tables.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct FlowSnapshot {
    pub table: String,
    /// The number of rows that have been read.
    pub rows: u64,
}

/// A table that a flow does not read, although its source selects the table or its former name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct FlowOmission {
    pub table: String,
    /// The cause and the remedy.
    pub reason: String,
    /// Whether the flow has read the table earlier, so that its copies are out of date.
    pub stale: bool,
}

/// The part of a database's log that a flow still needs.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default)]
pub struct FlowSourceLog {
    pub bytes: u64,
    /// Whether the database keeps this part only for the flow.
    pub held: bool,
    /// How much more the database can write before the flow loses changes, if it has such a limit.
    pub bytes_left: Option<u64>,
    /// The time until the flow can lose changes, if the database has such a limit.
    pub seconds_left: Option<u64>,
    /// Set if the database's disk or the flow's position is at risk.
    pub warning: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct FlowTableList {
    pub tables: Vec<String>,
    /// The names of the targets in the mode `cdc`.
    pub targets: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub omitted: Vec<FlowOmission>,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FlowSnapshotRequest {
    /// Names such as `shop.orders`. A `*` stands for any text.
    pub tables: Vec<String>,
    /// Reads only the rows with these keys, each a JSON object as text. There can be 1000, all of one table.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<String>,
    #[serde(default)]
    pub removal: FlowRemoval,
}

/// The way in which a snapshot removes the rows that a table no longer has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum FlowRemoval {
    /// A delete for each such row that a target of the type `postgres` or `mysql` has.
    #[default]
    Deletes,
    /// A truncation before the rows.
    Truncation,
    None,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct FlowSnapshotPlan {
    pub tables: Vec<String>,
    /// The rows that the snapshots remove.
    pub losses: Vec<String>,
    pub warnings: Vec<String>,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FlowVerifyRequest {
    pub table: String,
    pub target: String,
    /// The value of `next` in the previous response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
}

/// The result of comparing a part of a table with its copy.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct FlowVerification {
    /// The table at the target. It is null if the target does not get this table.
    pub copy: Option<String>,
    /// The number of the source's rows that were compared.
    pub rows: u64,
    pub differences: Vec<FlowDifference>,
    /// The number of rows that changed too often to be compared.
    pub changing: u64,
    /// The reason why differences may be changes that the flow has yet to deliver.
    pub behind: Option<String>,
    /// What was not compared, and why.
    pub warnings: Vec<String>,
    /// It is null after the last part.
    pub next: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FlowDifference {
    /// A JSON object with the columns of the key, as text.
    pub key: String,
    pub kind: FlowDifferenceKind,
    /// The columns whose values differ.
    pub columns: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum FlowDifferenceKind {
    /// The copy lacks the row.
    Missing,
    /// Only the copy has the row.
    Extra,
    Different,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FlowSkipRequest {
    pub target: String,
    /// Skips the waiting events with this subject, such as a table. Without it, those that the target refuses are skipped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
}

/// The statements for which the copy of a table waits.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default)]
pub struct FlowAlteration {
    pub target: String,
    /// The name at the source.
    pub table: String,
    pub statements: Vec<String>,
    /// Whether a snapshot of the table must follow.
    pub needs_snapshot: bool,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FlowAlterRequest {
    /// Entries of `alterations` in the flow's status. Nothing runs unless the flow still waits for
    /// each of them. Without this field, all entries run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alterations: Option<Vec<FlowAlteration>>,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(!default)]
pub struct FlowAlterations {
    pub alterations: Vec<FlowAlteration>,
    pub warnings: Vec<String>,
}
