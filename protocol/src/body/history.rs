//! The bodies of FerroMQ's requests for history and health. Times are milliseconds since 1970.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::level::Level;

/// The time between two samples.
pub const SAMPLE_MS: i64 = 10_000;
/// The time that one summary covers.
pub const SUMMARY_MS: i64 = 300_000;
/// Limit (History): Points of a series in one query.
pub const POINTS_MAX: usize = 1000;
/// The limit on the selections in one query.
pub const SELECTIONS_MAX: usize = 100;

/// The subject of a series. It determines the meaning of the names and of the three counts.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "camelCase")]
pub enum SeriesKind {
    /// The name is a topic. The counts are stored messages and their bytes.
    #[default]
    Topic,
    /// The name is a group, and the part is a topic. The counts are delivered messages and their bytes.
    Subscription,
    /// The name is a bus, the part a rule, and the detail a target. The counts are delivered, failed and dead events.
    Target,
    /// The name is a flow. The counts are read, written and dead events.
    Flow,
}

/// Identifies a series. An empty name stands for the total of a kind.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct SeriesKey {
    pub kind: SeriesKind,
    pub name: String,
    pub part: String,
    pub detail: String,
}

impl SeriesKey {
    pub fn new(kind: SeriesKind, name: &str, part: &str, detail: &str) -> Self {
        Self { kind, name: name.to_owned(), part: part.to_owned(), detail: detail.to_owned() }
    }
}

/// The series that are added up into one line. If it has neither names nor a part, it selects the total of its kind.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Selection {
    pub kind: SeriesKind,
    pub names: Option<Vec<String>>,
    pub part: Option<String>,
    pub detail: Option<String>,
}

/// The body of `ReadHistory`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HistoryRequest {
    pub from_ms: i64,
    pub step_ms: i64,
    pub points: usize,
    pub selections: Vec<Selection>,
    /// Whether the reply lists the names that have series in the period.
    pub list_names: bool,
}

/// The reply to `ReadHistory`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HistoryReply {
    /// False with `enableHistory=false`.
    pub is_recording: bool,
    /// The points of each selection. A point is missing if the broker has no data for its interval.
    pub lines: Vec<Vec<Option<Point>>>,
    pub disk_percent: Vec<Option<f64>>,
    pub names: Vec<(SeriesKind, String)>,
}

/// The counts of one interval, and the lag and the longest wait in milliseconds at its end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Point(pub [f64; 3], pub i64, pub i64);

/// The body of `ReadChanges`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ChangesRequest {
    pub from_ms: i64,
    pub to_ms: i64,
    pub limit: usize,
}

/// An administrative request, an election, or the start or end of a server. The reply to `ReadChanges` lists them, newest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ChangeRecord {
    pub time_ms: i64,
    /// The name of a request, or one of the constants of this type.
    pub operation: String,
    pub object: String,
    pub user: String,
    pub source: String,
    pub outcome: String,
    /// The broker group or the proxy that served the request.
    pub server: String,
}

impl ChangeRecord {
    pub const ELECTION: &str = "MasterElected";
    pub const START: &str = "MasterStarted";
    pub const PROXY_START: &str = "ProxyStarted";
    pub const PROXY_STOP: &str = "ProxyStopped";
    /// The reports of a proxy have ended without notice. The time is that of its last report.
    pub const PROXY_LOSS: &str = "ProxyLost";
    /// The outcome of a successful change.
    pub const DONE: &str = "done";
    pub const DENIED: &str = "denied";

    pub fn of_proxy(operation: &str, report: &ProxyReport, time_ms: i64) -> Self {
        let object = format!("proxy={} address={}", report.id, report.addresses.join(","));
        let operation = operation.to_owned();
        let outcome = Self::DONE.to_owned();
        Self {
            time_ms,
            operation,
            object: object.chars().take(512).collect(),
            outcome,
            ..Self::default()
        }
    }
}

/// The body of `ReportProxy`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ProxyUpdate {
    /// The current state. Every master gets it.
    pub report: Option<ProxyReport>,
    /// The proxy is shutting down, so no further report follows.
    pub is_last: bool,
    /// The counts and changes since the last update. Only one master gets them.
    pub counts: Vec<(SeriesKey, [u64; 3])>,
    pub changes: Vec<ChangeRecord>,
}

/// The state of one proxy. The reply to `ListProxies` is a list of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ProxyReport {
    pub id: String,
    pub name: String,
    /// The addresses of its listeners.
    pub addresses: Vec<String>,
    pub version: String,
    /// The highest cluster level that it supports.
    pub level: Level,
    pub started_ms: i64,
    /// The number of gRPC clients. `clients` has at most 10,000 of them.
    pub client_count: usize,
    pub clients: Vec<GrpcClient>,
    pub failing_targets: Vec<FailingTarget>,
    pub certificates: Vec<CertificateExpiry>,
    /// The URLs of its HTTP API. A master replaces an unspecified host with the address from which the report came.
    pub urls: Vec<String>,
    /// For each broker group whose master has a different time, the milliseconds by which the proxy's clock is ahead.
    pub clock_differences: BTreeMap<String, i64>,
    pub secrets: SecretsReport,
}

/// The stored definitions whose secrets need attention, as `KIND/NAME`. Each list has at most 100 of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SecretsReport {
    /// The id of the key with which the proxy seals; empty if it has none, and `None` if it runs no event bridge.
    pub key: Option<String>,
    /// The file of that key, or an empty string.
    pub key_file: String,
    /// They have a secret in plain text.
    pub unsealed: Vec<String>,
    /// They are sealed with a key that the proxy lacks.
    pub unreadable: Vec<String>,
    /// They are sealed with a key that the proxy has only for opening them.
    pub of_old_key: Vec<String>,
}

/// The certificate whose expiry makes a PEM file unusable.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CertificateExpiry {
    /// Empty for a certificate that was read in a handshake.
    pub file: String,
    pub subject: String,
    pub expires_ms: i64,
    /// Whether the file lists trusted authorities.
    pub is_authority: bool,
}

/// A gRPC client of a proxy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GrpcClient {
    pub id: String,
    pub address: String,
    pub user: Option<String>,
    pub language: String,
    pub version: String,
    /// The client type of the gRPC protocol, such as `PRODUCER` or `SIMPLE_CONSUMER`.
    pub kind: String,
    pub group: Option<String>,
    /// The topics to which a producer sends.
    pub topics: Vec<String>,
    /// The filter expression of a consumer for each topic.
    pub subscriptions: BTreeMap<String, String>,
}

/// An event target whose latest attempts have all failed.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct FailingTarget {
    pub bus: String,
    pub rule: String,
    pub target: String,
    pub error: String,
}

/// The reply to `GetHealth`: the observations of one master.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BrokerHealth {
    /// The cluster level of its store. An empty slave allows the newest level.
    pub level: Level,
    /// The counts per second over the last 10 to 20 seconds, for the totals and the busiest series.
    pub rates: Vec<(SeriesKey, [f64; 3])>,
    pub dead_letters: Vec<UnhandledDeadLetters>,
    pub failing_targets: Vec<FailingTarget>,
    /// The replicas that are not in sync, by broker id, with the bytes that they lack.
    pub lagging_replicas: Vec<(i64, u64)>,
    /// The number of delayed messages that are not yet due.
    pub delayed: u64,
    /// The reports of the proxies, without their clients and targets.
    pub proxies: Vec<ProxyReport>,
    /// The names and URLs of the proxies whose reports have expired. They may hang, or may have ended.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub silent_proxies: Vec<ProxyReport>,
}

/// The dead letters of a bus that arrived after its last redrive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct UnhandledDeadLetters {
    /// The name of the bus as a topic.
    pub topic: String,
    pub count: u64,
    /// The age of the newest one.
    pub age_ms: i64,
}
