//! Headers of requests that end or check a transaction.

use crate::header;

/// FerroMQ's field of a [`CheckTransactionState`] that counts: the number of the check. A proxy that cannot deliver the
/// check returns this field in an [`EndTransaction`] without an outcome.
pub const CHECK_NUMBER_FIELD: &str = "ferromqCheckNumber";
/// FerroMQ's field of a [`CheckTransactionState`] that numbers the attempts to deliver it. A proxy returns it too, and
/// the broker then asks the next member of the producer group.
pub const CHECK_STEP_FIELD: &str = "ferromqCheckStep";
/// FerroMQ's field of a [`CheckTransactionState`] that a proxy may deliver only to the sender of the half message.
pub const ONLY_SENDER_FIELD: &str = "ferromqOnlySender";

/// The property of a half message with the id of the gRPC client that sent it.
pub const SENDER_ID: &str = "__SENDER_ID";
/// The property of a half message with the user that sent it.
pub const SENDER_USER: &str = "__SENDER_USER";

header! {
    pub struct CheckTransactionState {
        pub topic: Option<String>,
        pub tran_state_table_offset: i64,
        pub commit_log_offset: i64,
        pub msg_id: Option<String>,
        pub transaction_id: Option<String>,
        pub offset_msg_id: Option<String>,
    }
}

header! {
    pub struct CheckTransactionStateReply {
        pub producer_group: String,
        pub tran_state_table_offset: i64,
        pub commit_log_offset: i64,
        pub commit_or_rollback: i32,
    }
}

header! {
    pub struct EndTransaction {
        pub topic: Option<String>,
        pub producer_group: String,
        pub tran_state_table_offset: i64,
        pub commit_log_offset: i64,
        pub commit_or_rollback: i32,
        pub from_transaction_check: Option<bool>,
        pub msg_id: String,
        pub transaction_id: Option<String>,
    }
}

header! {
    pub struct ResumeCheckHalfMessage {
        pub topic: Option<String>,
        pub msg_id: Option<String>,
    }
}
