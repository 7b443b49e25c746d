//! Headers of requests that look up single messages.

use crate::fields::{Fields, Sink as _};
use crate::header;

/// A FerroMQ extension of [`QueryMessage`]: the answer contains only messages before this log position. The answer has the
/// same field, with the position at which the query continues, or 0 if there are no more messages.
pub const BEFORE_POSITION: &str = "beforePosition";
/// A FerroMQ extension of [`QueryMessage`]: the time for which the broker may scan Kafka's batches, which have no key
/// index. With this field, an answer with [`Unsearched`] is a success even if it has no message.
pub const SCAN_MS: &str = "scanMs";

const UNSEARCHED_UNTIL: &str = "unsearchedUntil";
const UNSEARCHED_MESSAGES: &str = "unsearchedMessages";

/// The fields of an answer to [`QueryMessage`] that tell which part of the query is left. A query with
/// [`BEFORE_POSITION`] scans nothing, so all batches within its times are left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Unsearched {
    /// All messages with a later store time have been searched. A query that ends at this time continues the search.
    pub until_ms: i64,
    pub messages: u64,
}

impl Unsearched {
    /// Returns `None` if the answer is complete.
    pub fn of(fields: &Fields<'_>) -> Option<Self> {
        Some(Self {
            until_ms: fields.get(UNSEARCHED_UNTIL)?.parse().ok()?,
            messages: fields.get(UNSEARCHED_MESSAGES)?.parse().ok()?,
        })
    }

    pub fn put(self, fields: &mut Fields<'_>) {
        fields.put(UNSEARCHED_UNTIL, self.until_ms.to_string().as_bytes());
        fields.put(UNSEARCHED_MESSAGES, self.messages.to_string().as_bytes());
    }
}

header! {
    pub struct QueryConsumeQueue {
        pub topic: Option<String>,
        pub queue_id: i32 = 0,
        pub index: i64 = 0,
        pub count: i32 = 0,
        pub consumer_group: Option<String>,
    }
}

header! {
    pub struct QueryMessage {
        pub topic: String,
        pub key: String,
        pub max_num: i32,
        pub begin_timestamp: i64,
        pub end_timestamp: i64,
        pub index_type: Option<String>,
        pub last_key: Option<String>,
    }
}

header! {
    pub struct QueryMessageReply {
        pub index_last_update_timestamp: i64,
        pub index_last_update_phyoffset: i64,
    }
}

header! {
    pub struct ViewMessage {
        pub topic: Option<String>,
        pub offset: i64,
    }
}
