//! Headers of the requests about the dead letters of consumer groups and buses. These requests are FerroMQ extensions.

use crate::header;

header! {
    /// Requests the dead letters that have not been redriven or purged: of one group, or of all groups.
    pub struct GetDeadLetters {
        pub consumer_group: Option<String>,
    }
}

header! {
    /// Redrives or purges the pending dead letters at the offsets in the body.
    pub struct SettleDeadLetters {
        pub consumer_group: String,
        /// Copies the dead letters to the group's retry topic. Otherwise they are purged.
        pub redrive: bool = false,
    }
}

header! {
    pub struct SettleDeadLettersReply {
        pub settled: i64 = 0,
        /// The dead letters that stay pending, because they do not name the topic that they came from.
        pub skipped: i64 = 0,
        /// The request was too large for one append, and must be repeated for the offsets from this one on.
        pub next_offset: Option<i64>,
    }
}

header! {
    /// Makes a message that a group has popped, and not acknowledged, a dead letter.
    pub struct RejectMessage {
        pub consumer_group: String,
        /// The topic that stores the message, which can be the group's retry topic.
        pub topic: String,
        pub queue_id: i32,
        pub offset: i64,
        pub dry_run: bool = false,
    }
}

header! {
    /// Requests the offsets that [`MarkSettled`] has recorded for a queue.
    pub struct GetSettled {
        pub topic: String,
        pub queue_id: i32,
    }
}

header! {
    /// Records that a proxy has redriven or purged the dead letters of a bus at the offsets in the body.
    pub struct MarkSettled {
        pub topic: String,
        pub queue_id: i32,
        pub dry_run: bool = false,
    }
}
