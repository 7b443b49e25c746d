//! Consumer groups.

use crate::header;

header! {
    pub struct DeleteSubscriptionGroup {
        pub group_name: String,
        pub clean_offset: bool = false,
    }
}

header! {
    /// FerroMQ's own: removes the progress of a group in one topic.
    pub struct DeleteSubscription {
        pub group: String,
        pub topic: String,
    }
}

header! {
    /// A FerroMQ extension: like [`DeleteSubscription`], but it also drops the group's retries of the topic.
    pub struct ForgetTopic {
        pub group: String,
        pub topic: String,
        /// Checks the request and counts, but changes nothing.
        pub dry_run: bool = false,
    }
}

header! {
    pub struct ForgetTopicReply {
        /// The group has offsets or pop state in the topic.
        pub has_position: bool = false,
        /// The messages that the group has not acknowledged.
        pub unread: i64 = 0,
        /// The messages in the retry topic or on their way to it that are dropped.
        pub retries: i64 = 0,
        /// The messages that stay in the retry topic, because retries of other topics precede them.
        pub kept_retries: i64 = 0,
        /// The time since the group last popped the topic.
        pub idle_ms: Option<i64>,
    }
}

header! {
    pub struct GetAllSubscriptionGroup {
        pub group_seq: Option<i32>,
        pub data_version: Option<String>,
        pub max_group_num: Option<i32>,
    }
}

header! {
    pub struct GetAllSubscriptionGroupReply {
        pub total_group_num: i32,
    }
}

header! {
    pub struct GetSubscriptionGroupConfig {
        pub group: String,
    }
}

header! {
    pub struct QuerySubscriptionByConsumer {
        pub group: String,
        pub topic: Option<String>,
    }
}

header! {
    pub struct UpdateGroupForbidden {
        pub group: String,
        pub topic: String,
        pub readable: Option<bool>,
    }
}
