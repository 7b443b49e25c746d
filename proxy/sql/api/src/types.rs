//! The JSON of the routes.

use api::Raw;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct SqlRequest {
    /// One SELECT statement.
    pub(crate) sql: String,
    /// The most rows to return. If the result has more, the last line has `truncated: true`.
    pub(crate) limit: Option<u64>,
    /// The time limit. The default is one minute, and the maximum one hour.
    pub(crate) timeout_ms: Option<u64>,
    /// Broker groups to leave out, for example because they have been removed.
    #[serde(default)]
    pub(crate) without_brokers: Vec<String>,
    /// With `false`, the query reads all messages instead of using indexes and filters.
    pub(crate) pushdown: Option<bool>,
}

/// One line of a result, with exactly one of these fields. A result without the line `done` is incomplete.
#[derive(Debug, Default, Serialize, JsonSchema)]
pub(crate) struct SqlLine {
    /// The first line.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) columns: Option<Vec<SqlResultColumn>>,
    /// Some rows. A value is null, a number, a string, or `{"base64": "…"}` for bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<Vec<Vec<Raw>>>")]
    pub(crate) rows: Option<Box<RawValue>>,
    /// It is sent twice a second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) progress: Option<SqlProgress>,
    /// The last line.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) done: Option<SqlSummary>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct SqlResultColumn {
    pub(crate) name: String,
    #[serde(rename = "type")]
    pub(crate) kind: SqlType,
}

#[derive(Debug, Clone, Copy, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) enum SqlType {
    Integer,
    /// Milliseconds since 1970.
    Timestamp,
    Text,
    /// A string that contains JSON.
    Json,
    Bytes,
    /// The column is computed, and its values can have any type.
    Any,
}

impl From<sql::Type> for SqlType {
    fn from(kind: sql::Type) -> Self {
        match kind {
            sql::Type::Integer => Self::Integer,
            sql::Type::Timestamp => Self::Timestamp,
            sql::Type::Text => Self::Text,
            sql::Type::Json => Self::Json,
            sql::Type::Bytes => Self::Bytes,
        }
    }
}

#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SqlProgress {
    /// The messages that brokers have returned.
    pub(crate) messages: u64,
    /// Their size after decompression.
    pub(crate) bytes: u64,
    /// The offsets that have been covered, including those that a tag filter skipped.
    pub(crate) scanned: u64,
    /// The offsets in the scans that have begun. A query with a LIMIT may end before it has covered them.
    pub(crate) total: u64,
    pub(crate) elapsed_ms: u64,
}

#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SqlSummary {
    /// The number of rows that were returned.
    pub(crate) rows: u64,
    /// The result has more rows than the request's `limit`.
    pub(crate) truncated: bool,
    #[serde(flatten)]
    pub(crate) read: SqlProgress,
    /// The messages whose `body` or `data` the query used, and which are not JSON.
    pub(crate) not_json: u64,
    /// The messages that cannot be decoded as events or delivery attempts.
    pub(crate) unreadable: u64,
    /// The messages whose `body` or `data` the query used, and which do not fit their Protobuf or Avro format.
    pub(crate) damaged: u64,
    /// The position of the first of them, and the reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) first_damage: Option<String>,
    /// The broker groups whose queues the query covered.
    pub(crate) brokers: Vec<String>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct SqlSchema {
    pub(crate) tables: Vec<SqlTable>,
    pub(crate) functions: Vec<SqlFunction>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct SqlTable {
    pub(crate) name: &'static str,
    /// The kind of object that the table's argument names: `topic`, `bus` or `archive`.
    pub(crate) argument: &'static str,
    pub(crate) description: &'static str,
    pub(crate) columns: Vec<SqlColumn>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct SqlColumn {
    pub(crate) name: &'static str,
    #[serde(rename = "type")]
    pub(crate) kind: SqlType,
    /// `SELECT *` omits the column.
    pub(crate) hidden: bool,
    /// A condition on the column reduces what is read from brokers.
    pub(crate) indexed: bool,
    pub(crate) description: &'static str,
}

#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct SqlFunction {
    pub(crate) name: &'static str,
    /// A call with typical arguments.
    pub(crate) example: &'static str,
    pub(crate) description: &'static str,
}
