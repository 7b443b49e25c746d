//! Bodies for consumer groups and their permissions.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{DataVersion, SubscriptionData};

/// The rules of a consumer group (200, 352, and within 201).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SubscriptionGroupConfig {
    pub attributes: BTreeMap<String, String>,
    pub broker_id: i64,
    pub consume_broadcast_enable: bool,
    pub consume_enable: bool,
    pub consume_from_min_enable: bool,
    pub consume_message_orderly: bool,
    pub consume_timeout_minute: i32,
    pub group_name: String,
    pub group_retry_policy: GroupRetryPolicy,
    pub group_sys_flag: i32,
    pub notify_consumer_ids_changed_enable: bool,
    pub retry_max_times: i32,
    pub retry_queue_nums: i32,
    pub subscription_data_set: Option<BTreeSet<SimpleSubscriptionData>>,
    pub which_broker_when_consume_slowly: i64,
}

impl Default for SubscriptionGroupConfig {
    fn default() -> Self {
        Self {
            attributes: BTreeMap::new(),
            broker_id: 0,
            consume_broadcast_enable: true,
            consume_enable: true,
            consume_from_min_enable: true,
            consume_message_orderly: false,
            consume_timeout_minute: 15,
            group_name: String::new(),
            group_retry_policy: GroupRetryPolicy::default(),
            group_sys_flag: 0,
            notify_consumer_ids_changed_enable: true,
            retry_max_times: 16,
            retry_queue_nums: 1,
            subscription_data_set: None,
            which_broker_when_consume_slowly: 1,
        }
    }
}

impl SubscriptionGroupConfig {
    /// Gives the retry settings the meaning that their author intends. In Java's remoting client, a negative number of
    /// retries selects the default.
    #[must_use]
    pub fn normalized(mut self) -> Self {
        if self.retry_max_times < 0 {
            self.retry_max_times = Self::default().retry_max_times;
        }
        self.group_retry_policy.infer_type();
        self
    }
}

/// How long a message that failed waits for its next attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GroupRetryPolicy {
    pub customized_retry_policy: Option<CustomizedRetryPolicy>,
    pub exponential_retry_policy: Option<ExponentialRetryPolicy>,
    pub r#type: GroupRetryPolicyType,
}

impl GroupRetryPolicy {
    /// If only one of the two policies is given, selects that one.
    pub fn infer_type(&mut self) {
        match (&self.customized_retry_policy, &self.exponential_retry_policy) {
            (Some(_), None) => self.r#type = GroupRetryPolicyType::Customized,
            (None, Some(_)) => self.r#type = GroupRetryPolicyType::Exponential,
            _ => {}
        }
    }
}

/// Which of the two policies holds. The order is Java's: ordinals count in it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum GroupRetryPolicyType {
    Exponential,
    #[default]
    Customized,
}

/// Each wait is `multiplier` times the last one; in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ExponentialRetryPolicy {
    pub initial: i64,
    pub max: i64,
    pub multiplier: i64,
}

impl Default for ExponentialRetryPolicy {
    fn default() -> Self {
        Self { initial: 5_000, max: 2 * 60 * 60 * 1000, multiplier: 2 }
    }
}

/// The waits one by one, in milliseconds; the last repeats.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CustomizedRetryPolicy {
    pub next: Vec<i64>,
}

impl Default for CustomizedRetryPolicy {
    fn default() -> Self {
        const SECONDS: [i64; 18] =
            [1, 5, 10, 30, 60, 120, 180, 240, 300, 360, 420, 480, 540, 600, 1200, 1800, 3600, 7200];
        Self { next: SECONDS.iter().map(|seconds| seconds * 1000).collect() }
    }
}

/// A subscription that a group is held to, or that one member has.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SimpleSubscriptionData {
    pub expression: String,
    pub expression_type: String,
    pub topic: String,
    pub version: i64,
}

/// The version is left out, because it differs between members that have the same subscription.
impl From<&SubscriptionData> for SimpleSubscriptionData {
    fn from(data: &SubscriptionData) -> Self {
        Self {
            expression: data.sub_string.clone(),
            expression_type: data.expression_type.clone(),
            topic: data.topic.clone(),
            version: 0,
        }
    }
}

/// All groups of a broker and in which state they are (201); also `subscriptionGroup.json`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SubscriptionGroupWrapper {
    pub data_version: DataVersion,
    /// Bits of what is forbidden, by group and topic.
    pub forbidden_table: BTreeMap<String, BTreeMap<String, i32>>,
    pub subscription_group_table: BTreeMap<String, SubscriptionGroupConfig>,
}

/// Groups to be created at once (225).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SubscriptionGroupList {
    pub group_config_list: Vec<SubscriptionGroupConfig>,
}

/// Groups to be deleted at once (5003).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DeleteSubscriptionGroupListRequestBody {
    pub clean_offset: bool,
    pub group_name_list: Vec<String>,
}

/// Whether a group may read a topic (353).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GroupForbidden {
    pub group: String,
    pub readable: Option<bool>,
    pub topic: String,
}

/// Names of groups (300).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GroupList {
    pub group_list: BTreeSet<String>,
}

/// What a group subscribes to in a topic (345).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct QuerySubscriptionResponseBody {
    pub group: String,
    pub subscription_data: Option<SubscriptionData>,
    pub topic: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn negative_retries_are_the_default_and_a_single_policy_needs_no_type() {
        use GroupRetryPolicyType::{Customized, Exponential};

        for (given, retries, kind) in [
            (r#"{"retryMaxTimes":-1}"#, 16, Customized),
            (r#"{"retryMaxTimes":0,"groupRetryPolicy":{"type":"EXPONENTIAL"}}"#, 0, Exponential),
            (r#"{"groupRetryPolicy":{"exponentialRetryPolicy":{"initial":9}}}"#, 16, Exponential),
        ] {
            let config: SubscriptionGroupConfig = crate::json::read(given.as_bytes()).unwrap();
            let config = config.normalized();
            assert_eq!((config.retry_max_times, config.group_retry_policy.r#type), (retries, kind));
        }
    }
}
