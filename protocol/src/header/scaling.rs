//! Headers of the requests that retire a broker group. These requests are FerroMQ extensions.

use crate::header;

header! {
    /// Stores the records in the body, which were pulled from a queue of a retiring group. The broker skips the records
    /// that it has stored before, and answers with an `ImportCursor`.
    pub struct ImportRecords {
        pub source: String,
        pub retirement: i64,
        pub topic: String,
        pub queue_id: i32,
    }
}

header! {
    /// Stores the records in the body at their own offsets, which a queue with its own retention has passed. A request
    /// without records is answered with [`AdoptionProgress`].
    pub struct AdoptRecords {
        pub topic: String,
        pub queue_id: i32,
    }
}

header! {
    /// Two positions in the log of a broker.
    pub struct AdoptionProgress {
        /// All messages that the broker has adopted so far are before this position.
        pub appended: i64,
        /// The adopted messages before this position can be read.
        pub readable: i64,
    }
}

header! {
    /// Changes the `Registration` in the body, and answers with `Registered`.
    pub struct RegisterMirror {
        /// The group in whose name the mirror reads. The request needs the same permissions as its pulls.
        pub consumer_group: String,
        pub with_offsets: Option<bool>,
    }
}

header! {
    /// Lists the registrations of mirrors, with their positions in one topic or in all.
    pub struct ListMirrors {
        pub topic: Option<String>,
    }
}

header! {
    /// Reads the records that a broker keeps beside the messages of a topic, a page at a time.
    pub struct ExportTopicRecords {
        pub topic: String,
        /// The recorded deliveries, instead of the receipts of the deduplication window.
        pub of_deliveries: bool,
        pub offset: i64,
    }
}

header! {
    pub struct ExportTopicRecordsReply {
        /// Absent after the last page.
        pub next_offset: Option<i64>,
    }
}

header! {
    /// Stores a page of [`ExportTopicRecords`] from another broker group.
    pub struct ImportTopicRecords {
        pub topic: String,
        pub of_deliveries: bool,
        /// The queue of this broker group that continues queue 0 of the other one.
        pub first_queue_id: i32,
    }
}
