//! The bodies of FerroMQ's requests for the catalogue: what a master has observed. Times are milliseconds since 1970.

use serde::{Deserialize, Serialize};

/// The header field in which a proxy names the client of a send: `u` and a user, or `a` and an IP address.
pub const CLIENT_FIELD: &str = "producer";
/// An observation is forgotten this long after it was last made.
pub const EXPIRY_MS: i64 = 35 * 86_400_000;
/// Limit (Discovery): Types of a topic on one broker. The rest is counted as `other`.
pub const TYPES_MAX: usize = 1000;
/// Limit (Discovery): Size of a shape as JSON.
pub const SHAPE_BYTES_MAX: usize = 32 * 1024;

/// The origin of a producer's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ProducerKind {
    /// The attribute `source` of an event.
    Source,
    User,
    Group,
    Address,
    /// A rule or a flow. It has no name.
    Cluster,
    /// All producers beyond the limit. They have no name.
    #[serde(other)]
    Other,
}

/// The messages of one type from one producer.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Sent {
    /// The event type or the tag; `None` for all types beyond the limit.
    #[serde(rename = "type")]
    pub type_name: Option<String>,
    pub kind: ProducerKind,
    pub producer: String,
    pub first_ms: i64,
    pub last_ms: i64,
    pub messages: u64,
    /// The size of the bodies.
    pub bytes: u64,
    /// The queue of the newest message.
    pub queue_id: i32,
    /// The rate of the last minute.
    pub per_second: f64,
}

/// The subscription of a consumer group to a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Subscribed {
    pub group: String,
    /// Tags or SQL92; empty for all messages, and `None` if the filter is unknown.
    pub filter: Option<String>,
    pub is_sql: bool,
    /// When the group last had a member; 0 if only its offsets are known.
    pub last_ms: i64,
}

/// The shape of a type, which a proxy has sampled. Brokers do not read the shape.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Sampled {
    #[serde(rename = "type")]
    pub type_name: String,
    pub last_ms: i64,
    /// A hash of the shape without its counts. A broker writes a shape at once only if this value has changed.
    pub digest: u32,
    pub shape: String,
}

/// The observations about one topic. This is also the body of `ReportShapes`, and a line of a stored record.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Observed {
    pub topic: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sent: Vec<Sent>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub subscribed: Vec<Subscribed>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sampled: Vec<Sampled>,
}

/// The body of `ReadObservations`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ObservationsRequest {
    /// The reply begins with the next topic by name.
    pub after: String,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ObservationsReply {
    pub topics: Vec<Observed>,
    pub has_more: bool,
    /// False with `enableDiscovery=false`.
    pub is_discovering: bool,
}
