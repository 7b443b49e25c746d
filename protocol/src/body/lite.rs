//! Bodies for lite topics: subscriptions, and information for tools.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{OffsetWrapper, TopicOffset};

/// What clients subscribe to and do not any more (200071).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LiteSubscriptionCtlRequestBody {
    pub subscription_set: Vec<LiteSubscription>,
}

/// A change of one client's subscriptions below a parent topic.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LiteSubscription {
    pub action: LiteSubscriptionAction,
    pub client_id: String,
    pub group: String,
    pub lite_topic_set: Option<BTreeSet<String>>,
    /// Where the group begins, if not where it was.
    pub offset_option: Option<OffsetOption>,
    pub topic: String,
    pub version: i64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum LiteSubscriptionAction {
    #[default]
    PartialAdd,
    PartialRemove,
    /// These and no others.
    CompleteAdd,
    /// The client leaves.
    CompleteRemove,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct OffsetOption {
    pub r#type: OffsetOptionType,
    pub value: i64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum OffsetOptionType {
    /// 0 where the group was, 1 the oldest message, 2 the end.
    #[default]
    Policy,
    Offset,
    /// So many messages before where the group was.
    TailN,
    Timestamp,
}

/// The answer to 200074.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GetBrokerLiteInfoResponseBody {
    pub cq_table_size: i32,
    pub current_lmq_num: i32,
    pub event_map_size: i32,
    /// Groups by the parent topic that they are bound to.
    pub group_meta: BTreeMap<String, BTreeSet<String>>,
    pub lite_subscription_count: i32,
    pub max_lmq_num: i32,
    pub offset_table_size: i32,
    pub order_info_count: i32,
    pub store_type: String,
    /// Minutes that lite topics last, by parent topic.
    pub topic_meta: BTreeMap<String, i32>,
}

/// The answer to 200075.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GetParentTopicInfoResponseBody {
    pub groups: Option<BTreeSet<String>>,
    pub lite_topic_count: i32,
    pub lmq_num: i32,
    pub topic: String,
    pub ttl: i32,
}

/// A client and its group.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClientGroup {
    pub client_id: String,
    pub group: String,
}

/// The answer to 200076.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GetLiteTopicInfoResponseBody {
    pub lite_topic: String,
    pub parent_topic: String,
    /// Whether producers send the lite topic to this broker.
    pub sharding_to_broker: bool,
    pub subscriber: BTreeSet<ClientGroup>,
    pub topic_offset: TopicOffset,
}

/// The answer to 200077.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GetLiteClientInfoResponseBody {
    pub client_id: String,
    pub group: String,
    pub last_access_time: i64,
    pub last_consume_time: i64,
    /// -1 for a client that is not known.
    pub lite_topic_count: i32,
    pub lite_topic_set: Option<BTreeSet<String>>,
    pub parent_topic: String,
}

/// The answer to 200078.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GetLiteGroupInfoResponseBody {
    pub earliest_unconsumed_timestamp: i64,
    pub group: String,
    pub lag_count_top_k: Option<Vec<LiteLagInfo>>,
    pub lag_timestamp_top_k: Option<Vec<LiteLagInfo>>,
    pub lite_topic: Option<String>,
    pub lite_topic_offset_wrapper: Option<OffsetWrapper>,
    pub parent_topic: String,
    pub total_lag_count: i64,
}

/// How far a group is behind in one lite topic.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LiteLagInfo {
    pub earliest_unconsumed_timestamp: i64,
    pub lag_count: i64,
    pub lite_topic: String,
}
