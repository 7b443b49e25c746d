//! Headers of admin requests about pending delayed messages. These requests are FerroMQ extensions.

use crate::header;

header! {
    /// Messages that wait, in the order in which they are due.
    pub struct ListTimers {
        pub topic: Option<String>,
        /// Due at this time or later, and before the other.
        pub from_ms: Option<i64>,
        pub until_ms: Option<i64>,
        pub max_num: i32 = 32,
        /// Goes on behind what an earlier answer ended with.
        pub after: Option<String>,
        /// Selects the messages with this message id or key.
        pub key: Option<String>,
    }
}

header! {
    pub struct ListTimersReply {
        /// All that wait in this broker, whatever was asked for; with very many, recalled ones count until they are due.
        pub pending: i64,
        /// When the next of all is due.
        pub next_ms: Option<i64>,
        /// There may be more behind this.
        pub after: Option<String>,
    }
}

header! {
    /// Takes back what waits for a topic and has this message id or key.
    pub struct CancelTimers {
        pub topic: String,
        pub key: String,
    }
}

header! {
    pub struct CancelTimersReply {
        pub cancelled: i32,
    }
}

header! {
    /// Asks what has become of the delayed and transactional messages that have this message id or key.
    pub struct GetHeldMessages {
        /// Without it, the answer covers all topics that the caller may read.
        pub topic: Option<String>,
        pub key: String,
    }
}
