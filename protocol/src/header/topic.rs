//! Headers of requests about topics and their consumers.

use crate::{header, name};

/// A field of FerroMQ beside two requests. In [`PurgeTopic`], `true` leaves the committed offsets of groups as they are,
/// and the broker must lead each queue. In `ImportRecords`, it stores each record at its own queue offset.
pub const KEEP_OFFSETS: &str = "keepOffsets";
/// With `true` in this field of [`GetTopicSize`], the body of the reply has the size of each queue,
/// as a JSON object by queue id.
pub const BY_QUEUE: &str = "byQueue";

/// A field of FerroMQ beside the requests that create or change topics. With `true`, the attributes are those of the same
/// topic on another broker, and are stored as they are: a `reserve.time` that stands alone does not become a limit.
pub const IS_COPY: &str = "isCopy";

header! {
    pub struct CreateTopic {
        pub topic: String,
        pub default_topic: String,
        pub read_queue_nums: i32,
        pub write_queue_nums: i32,
        pub perm: i32,
        pub topic_filter_type: String,
        pub topic_sys_flag: Option<i32>,
        pub order: bool,
        pub attributes: Option<String>,
        pub force: Option<bool>,
    }
}

impl CreateTopic {
    /// A topic with so many queues, readable and writable.
    pub fn plain(topic: &str, queues: i32) -> CreateTopic {
        CreateTopic {
            topic: topic.to_owned(),
            default_topic: name::DEFAULT_TOPIC.to_owned(),
            read_queue_nums: queues,
            write_queue_nums: queues,
            perm: crate::perm::READ_WRITE,
            topic_filter_type: "SINGLE_TAG".to_owned(),
            topic_sys_flag: Some(0),
            order: false,
            attributes: None,
            force: None,
        }
    }
}

header! {
    pub struct DeleteTopic {
        pub topic: String,
    }
}

header! {
    pub struct GetAllTopicConfig {
        pub topic_seq: Option<i32>,
        pub data_version: Option<String>,
        pub max_topic_num: Option<i32>,
    }
}

header! {
    pub struct GetAllTopicConfigReply {
        pub total_topic_num: Option<i32>,
    }
}

header! {
    pub struct GetTopicConfig {
        pub topic: String,
    }
}

header! {
    pub struct GetTopicStatsInfo {
        pub topic: String,
    }
}

header! {
    pub struct QueryTopicConsumeByWho {
        pub topic: String,
    }
}

header! {
    pub struct QueryTopicsByConsumer {
        pub group: String,
    }
}

header! {
    /// A FerroMQ extension of [`GetTopicStatsInfo`]: the broker also counts the open transactions of the topic.
    pub struct CountTransactions {
        pub topic: String,
        pub count_transactions: Option<bool>,
    }
}

header! {
    pub struct CountTransactionsReply {
        pub open_transactions: Option<i64>,
    }
}

header! {
    /// A FerroMQ extension: removes the oldest messages of a topic. The body is a JSON object that maps each queue id to the
    /// offset of the first message to keep.
    pub struct PurgeTopic {
        pub topic: String,
        /// Checks the request and counts the messages, but removes none.
        pub dry_run: bool = false,
    }
}

header! {
    pub struct PurgeTopicReply {
        pub messages: i64 = 0,
    }
}

header! {
    /// A FerroMQ extension: requests the total size of a topic's stored messages.
    pub struct GetTopicSize {
        pub topic: String,
    }
}

header! {
    pub struct GetTopicSizeReply {
        pub bytes: i64 = 0,
        /// The size was computed from a sample of the messages.
        pub estimated: bool = false,
    }
}

header! {
    /// A form of [`GetTopicSize`] that measures only the unfinished work of proxies; see [`crate::internal::work_group`].
    pub struct GetWorkSize {
        pub topic: String,
        pub work: bool = false,
    }
}

header! {
    pub struct GetWorkSizeReply {
        /// An estimate, which includes delayed messages.
        pub work_bytes: i64,
    }
}
