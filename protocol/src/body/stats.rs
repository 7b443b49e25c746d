//! Bodies with statistics: the progress of topics, groups and brokers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::MessageQueue;

/// Name and value pairs: the broker's runtime figures (28), a namespace of settings (219, 103).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct KVTable {
    pub table: BTreeMap<String, String>,
}

/// The time of a broker's clock by its runtime figures. It is up to a second early.
///
/// It is the start time plus the uptime, which has the form `[ 1 days, 2 hours, 3 minutes, 4 seconds ]`.
pub fn broker_time_ms(runtime: &BTreeMap<String, String>) -> Option<i64> {
    let words = runtime.get("runtime")?.split(|it: char| !it.is_ascii_digit());
    let numbers: Vec<i64> = words.filter_map(|it| it.parse::<u32>().ok()).map(i64::from).collect();
    let [days, hours, minutes, seconds] = numbers.try_into().ok()?;
    let uptime_ms = (((days * 24 + hours) * 60 + minutes) * 60 + seconds) * 1000;
    runtime.get("bootTimestamp")?.parse::<i64>().ok()?.checked_add(uptime_ms)
}

/// How far the queues of a topic reach (202).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TopicStatsTable {
    pub offset_table: BTreeMap<MessageQueue, TopicOffset>,
    pub topic_put_tps: f64,
}

/// How far one queue reaches.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TopicOffset {
    pub last_update_timestamp: i64,
    pub max_offset: i64,
    pub min_offset: i64,
    /// A FerroMQ extension: how many offsets between `min_offset` and `max_offset` lie in gaps, as after a restore.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gap_offsets: Option<i64>,
}

/// How far a group has consumed (208).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ConsumeStats {
    pub consume_tps: f64,
    pub offset_table: BTreeMap<MessageQueue, OffsetWrapper>,
}

/// How far a group has consumed one queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct OffsetWrapper {
    pub broker_offset: i64,
    pub consumer_offset: i64,
    /// The store time of the last consumed message.
    pub last_timestamp: i64,
    pub pull_offset: i64,
    /// A FerroMQ extension: how many of the messages after `consumer_offset` retention has deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted_unread: Option<i64>,
    /// A FerroMQ extension: when the committed offset last advanced, if it did since the broker started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub advanced_timestamp: Option<i64>,
}

/// How far every group of a broker has consumed (317).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ConsumeStatsList {
    pub broker_addr: Option<String>,
    /// One map for each group, from its name to its topics' figures.
    pub consume_stats_list: Vec<BTreeMap<String, Vec<ConsumeStats>>>,
    pub total_diff: i64,
    pub total_inflight_diff: i64,
}

/// One figure over three spans of time (315).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BrokerStatsData {
    pub stats_day: Option<BrokerStatsItem>,
    pub stats_hour: Option<BrokerStatsItem>,
    pub stats_minute: Option<BrokerStatsItem>,
}

/// A figure over one span.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BrokerStatsItem {
    /// The average for one operation.
    pub avgpt: f64,
    pub sum: i64,
    pub tps: f64,
}

/// How far a reset put a queue back, as old versions of RocketMQ answered.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RollbackStats {
    pub broker_name: String,
    pub broker_offset: i64,
    pub consumer_offset: i64,
    pub queue_id: i64,
    pub rollback_offset: i64,
    pub timestamp_offset: i64,
}

/// The thresholds for cold reads, and what groups have read in the current five seconds (2003).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ColdDataFlowCtrInfo {
    pub cg_cold_read_threshold: i64,
    pub config_table: BTreeMap<String, i64>,
    pub global_acc: i64,
    pub global_cold_read_threshold: i64,
    pub runtime_table: BTreeMap<String, AccAndTimeStamp>,
}

/// The cold reads of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct AccAndTimeStamp {
    pub cold_acc: i64,
    pub create_time_mills: i64,
    pub last_cold_read_time_mills: i64,
}
