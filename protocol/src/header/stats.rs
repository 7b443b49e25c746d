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
/// The broker ids of the slaves that are in sync, separated by commas. A slave of RocketMQ has a negative id. The field
/// [`IN_SYNC_REPLICAS`] tells whether a broker knows this one, which can be empty.
pub const IN_SYNC_SLAVES: &str = "inSyncSlaves";
/// The number of brokers that can confirm a new message, the master among them.
pub const IN_SYNC_REPLICAS: &str = "inSyncReplicas";
/// With this field, GET_BROKER_CONFIG returns [`KAFKA_ADDRESS`], and no settings.
pub const AS_KAFKA_NODE: &str = "asKafkaNode";
/// The address at which Kafka clients reach the broker. It is absent if the broker does not serve them.
pub const KAFKA_ADDRESS: &str = "kafkaAddress";
/// The broker's `kafkaRack`, if it has one.
pub const KAFKA_RACK: &str = "kafkaRack";
/// The epoch of a master's log, if it has one.
pub const MASTER_EPOCH: &str = "masterEpoch";
/// This field is present if a failover of the master's group can lose messages that consumers have read.
pub const MAY_BE_UNCLEAN: &str = "mayBeUnclean";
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
