//! The settings of a group in which every instance receives every message.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

/// The attribute of a group that says whether its consumers divide the messages.
pub const MODEL: &str = "message.model";
pub const BROADCASTING: &str = "BROADCASTING";
pub const CLUSTERING: &str = "CLUSTERING";

/// The attribute with the time for which an absent instance keeps its position.
pub const EXPIRY_MS: &str = "broadcast.expiry.ms";
pub const EXPIRY_MS_DEFAULT: i64 = 600_000;
pub const EXPIRY_MS_RANGE: RangeInclusive<i64> = 10_000..=7 * 24 * 3_600_000;

/// Limit (Consuming): Instances of one broadcasting group in one topic. Further ones are refused.
pub const INSTANCES_MAX: usize = 10_000;
/// Limit (Consuming): Name of an instance of a broadcasting group.
pub const NAME_BYTES_MAX: usize = 256;

#[inline]
pub fn is_on(attributes: &BTreeMap<String, String>) -> bool {
    attributes.get(MODEL).is_some_and(|model| model == BROADCASTING)
}

pub fn expiry_ms(attributes: &BTreeMap<String, String>) -> i64 {
    attributes.get(EXPIRY_MS).and_then(|ms| ms.parse().ok()).unwrap_or(EXPIRY_MS_DEFAULT)
}

/// An item of the reply to `ListInstances`: the progress of one instance in one topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct InstanceProgress {
    pub instance: String,
    pub topic: String,
    /// The messages that it has not acknowledged, including those that its filter will skip.
    pub lag: i64,
    pub in_flight: i64,
    /// The time since it was last connected, or has last asked for messages.
    pub absent_ms: i64,
    /// The time since it has first connected.
    pub age_ms: i64,
}
