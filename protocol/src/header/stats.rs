//! Headers of requests for statistics.

use crate::header;

header! {
    pub struct CheckRocksdbCqWriteProgress {
        pub topic: String,
        pub check_store_time: i64 = 0,
    }
}

header! {
    pub struct ExportRocksdbConfigToJson {
        pub config_type: String,
    }
}

/// With this field, GET_BROKER_CONFIG also returns [`REPLICAS`] and [`CONFIRMING_REPLICAS`]. A broker that does not
/// return them lacks the topic attributes for retention, replicas and message size.
pub const WITH_REPLICAS: &str = "withReplicas";
/// The number of brokers in the group, including those that are absent.
pub const REPLICAS: &str = "replicas";
/// The number of brokers that have each confirmed message, whatever its topic.
pub const CONFIRMING_REPLICAS: &str = "confirmingReplicas";
/// The reply to UPDATE_BROKER_CONFIG has this field if the group's log has the change, so that every replica gets it.
pub const IN_GROUP_LOG: &str = "inGroupLog";

header! {
    pub struct GetBrokerConfigReply {
        pub version: String,
    }
}

header! {
    pub struct GetConsumeStatsInBroker {
        pub is_order: bool,
    }
}

header! {
    pub struct GetConsumeStats {
        pub consumer_group: String,
        pub topic: Option<String>,
        pub topic_list: Option<String>,
    }
}

header! {
    pub struct QueryConsumeTimeSpan {
        pub topic: String,
        pub group: String,
    }
}

header! {
    pub struct ViewBrokerStatsData {
        pub stats_name: String,
        pub stats_key: String,
    }
}
