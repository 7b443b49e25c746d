//! The queries and answers of the routes. Times are milliseconds since 1970.

use std::collections::BTreeMap;

use admin::doctor::{BrokerCheck, FindingCode};
use admin::figures::GroupState;
use api::Missing;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The query of `GET /v1/history`. Without a topic, group, bus or flow, the series cover all that the caller may see.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct HistoryQuery {
    /// Metrics, separated by commas. The default is every metric that applies to the selection.
    pub metrics: Option<String>,
    /// Up to 50 topics, separated by commas. Each gets its own series.
    pub topic: Option<String>,
    /// Up to 50 groups, separated by commas. Each gets its own series. With `topic`, only that topic is counted.
    pub group: Option<String>,
    /// The bus whose deliveries are counted.
    pub bus: Option<String>,
    /// A rule of `bus`.
    pub rule: Option<String>,
    /// A target of `rule`.
    pub target: Option<String>,
    /// The flow whose events and lag are counted.
    pub flow: Option<String>,
    /// Count only this broker group.
    pub broker: Option<String>,
    /// The length of the period, such as `15m`, `1h` or `3d`. The default is `1h`. It cannot be used with `from`.
    pub period: Option<String>,
    /// The start of the period.
    pub from: Option<i64>,
    /// The end of the period. The default is now.
    pub to: Option<i64>,
    /// The largest number of points in a series: 360 by default, at most 1,000.
    pub points: Option<u32>,
}

/// A measured quantity. Rates are per second.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "HistoryMetric")]
pub(crate) enum Metric {
    MessagesIn,
    BytesIn,
    MessagesOut,
    BytesOut,
    /// The number of messages that are not consumed.
    Lag,
    /// The age of the oldest message that is not consumed.
    WaitMs,
    EventsDelivered,
    /// Events in failed delivery attempts.
    EventsFailed,
    /// Events that became dead letters.
    EventsDead,
    FlowRead,
    FlowWritten,
    FlowDead,
    /// The used share of the fullest master's disk.
    DiskPercent,
}

/// The answer of `GET /v1/history`.
#[derive(Debug, Clone, Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct History {
    /// The length of the interval that each point covers.
    pub step_ms: i64,
    /// The end of each interval.
    pub times: Vec<i64>,
    pub series: Vec<Series>,
    /// Elections, restarts and successful changes in the period that concern the selection, newest first; at most 50.
    pub changes: Vec<Change>,
    /// The broker groups that did not answer.
    pub missing: Vec<Missing>,
    /// The broker groups that record no history: stock brokers, and those with `enableHistory=false`.
    pub not_recording: Vec<String>,
}

/// One line of a plot.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "HistorySeries")]
pub(crate) struct Series {
    pub metric: Metric,
    pub topic: Option<String>,
    pub group: Option<String>,
    /// One value for each entry of `times`. An idle interval is 0, and an interval without data is null.
    pub values: Vec<Option<f64>>,
    /// For a rate, the number of messages, bytes or events in the whole period.
    pub total: Option<f64>,
}

/// The answer of `GET /v1/history/rates`: the rules and flows that were active in the last 10 seconds.
#[derive(Debug, Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "HistoryRates")]
pub(crate) struct Rates {
    pub targets: Vec<TargetRates>,
    pub flows: Vec<FlowRates>,
    pub missing: Vec<Missing>,
}

/// The events per second of one target, in all proxies together.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct TargetRates {
    pub bus: String,
    pub rule: String,
    pub target: String,
    pub delivered: f64,
    pub failed: f64,
    pub dead: f64,
}

/// The events per second of one flow, in all proxies together.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct FlowRates {
    pub flow: String,
    pub read: f64,
    pub written: f64,
    pub dead: f64,
}

/// The query of `GET /v1/changes`.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct ChangesQuery {
    /// Text that the user, operation, object or server must contain.
    pub q: Option<String>,
    /// `-time` (the default) lists the newest change first, and `time` the oldest.
    pub sort: Option<String>,
    /// The size of the page: 50 by default, at most 1,000.
    pub limit: Option<u32>,
    /// The value of `next` in the previous page.
    pub after: Option<String>,
    pub from: Option<i64>,
    pub to: Option<i64>,
}

/// An administrative change, an election or a restart.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "ClusterChange")]
pub(crate) struct Change {
    pub time: i64,
    pub kind: ChangeKind,
    /// Empty without access control, and for elections and restarts.
    pub user: String,
    /// The address of the client.
    pub source: String,
    /// A request, such as `PUT /v1/topics/orders` or `UpdateTopic`.
    pub operation: String,
    /// Details such as `topic=orders`. For an election, the address and epoch of the new master.
    pub object: String,
    /// `done`, `denied`, `unknown`, or `failed: ` and a reason.
    pub outcome: String,
    /// The broker groups or the proxy that recorded the change.
    pub servers: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "ClusterChangeKind")]
pub(crate) enum ChangeKind {
    Request,
    Election,
    Start,
    ProxyStart,
    ProxyStop,
    ProxyLoss,
}

/// The answer of `GET /v1/findings`.
#[derive(Debug, Clone, Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Findings {
    /// Problems first, then warnings; at most 1,000.
    pub items: Vec<Finding>,
    pub total: usize,
    /// The number of checks that found nothing.
    pub passed: usize,
    pub checked_at: i64,
    pub missing: Vec<Missing>,
}

/// A condition that needs attention.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Finding {
    pub code: FindingCode,
    pub severity: Severity,
    /// The subject in English, such as `group shipping`. With `code`, it identifies the finding.
    pub subject: String,
    /// The names and measurements, as text or numbers. The description of each code lists them.
    pub values: BTreeMap<String, serde_json::Value>,
    /// The observation, in English.
    pub evidence: String,
    /// How to fix the cause, in English.
    pub advice: String,
    pub action: Action,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "FindingSeverity")]
pub(crate) enum Severity {
    Warning,
    Problem,
}

/// The next step for a finding: the object to open, and the command that shows or fixes it.
#[derive(Debug, Clone, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "FindingAction")]
pub(crate) struct Action {
    pub open: Place,
    /// The name of the group, broker group, flow or mirror; `BUS/RULE` for a rule; the bus for a rule's dead letters. Empty for the cluster.
    pub name: String,
    pub command: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "FindingPlace")]
pub(crate) enum Place {
    Cluster,
    Broker,
    Topic,
    Group,
    GroupDeadLetters,
    Rule,
    RuleDeadLetters,
    Flow,
    FlowDeadLetters,
    Mirror,
}

/// The query of `GET /v1/overview`.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct OverviewQuery {
    /// The period of the plots, as for `/v1/history`.
    pub period: Option<String>,
    pub from: Option<i64>,
    pub to: Option<i64>,
}

/// The answer of `GET /v1/overview`. It counts only what the caller may see. An unknown figure is null.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Overview {
    pub cluster: String,
    /// The rates per second over the last minute.
    pub messages_in: Option<f64>,
    pub bytes_in: Option<f64>,
    pub messages_out: Option<f64>,
    pub bytes_out: Option<f64>,
    /// The topics that are receiving messages, and the groups that are consuming.
    pub active_topics: usize,
    pub active_groups: usize,
    pub counts: Counts,
    /// The series `messagesIn`, `messagesOut`, `waitMs`, `eventsDelivered` and `eventsFailed`.
    pub history: History,
    /// At most 20 findings.
    pub findings: Findings,
    /// The 10 subscriptions with the longest wait. The first one has the longest wait of the cluster.
    pub groups: Vec<OverviewGroup>,
    pub brokers: Vec<BrokerCheck>,
    /// The broker groups that did not answer.
    pub missing: Vec<Missing>,
}

/// The numbers of objects, without internal ones.
#[derive(Debug, Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "OverviewCounts")]
pub(crate) struct Counts {
    pub topics: Option<u64>,
    pub groups: Option<u64>,
    pub rules: Option<u64>,
    pub flows: Option<u64>,
    /// Of groups, rules and flows.
    pub dead_letters: Option<u64>,
    pub delayed: Option<u64>,
}

/// The progress of one group in one topic.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct OverviewGroup {
    pub group: String,
    pub topic: String,
    pub members: i32,
    pub lag: i64,
    pub wait_ms: Option<i64>,
    pub state: GroupState,
    /// For the state `stuck`.
    pub stuck_queues: i32,
    /// For the state `catchingUp`.
    pub catch_up_ms: Option<i64>,
    /// The lag at each entry of `history.times`.
    pub lags: Vec<Option<f64>>,
}
