//! The open transactions of a broker.

use serde::{Deserialize, Serialize};

/// The `offset` of a discarded transaction is this number plus its offset in `TRANS_CHECK_MAX_TIME_TOPIC`, so these
/// transactions end a list. JavaScript's numbers still hold the sum exactly.
pub const DISCARDED_FROM: i64 = 1 << 52;

/// The body of `ListTransactions`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TransactionQuery {
    pub topic: Option<String>,
    /// Selects the transactions with this message id, key or producer group.
    pub key: Option<String>,
    /// Continues after the transaction with this `offset`.
    pub after: Option<i64>,
    pub max: usize,
    /// Also lists the discarded transactions whose checks can be restarted.
    pub with_discarded: bool,
}

/// The reply to `ListTransactions`: open transactions, the oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TransactionList {
    pub transactions: Vec<OpenTransaction>,
    /// The number of all open transactions of the broker, and of the discarded ones if they are listed.
    pub open: u64,
    /// The `offset` after which the list continues, if it is incomplete.
    pub after: Option<i64>,
}

/// A half message that is neither committed nor rolled back. It is also the reply to `CheckTransactionNow`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct OpenTransaction {
    /// The offset of its first half message, which identifies the transaction on its broker.
    pub offset: i64,
    pub topic: String,
    pub producer_group: String,
    pub message_id: String,
    pub keys: String,
    pub tags: String,
    pub begin_timestamp: i64,
    /// The number of checks that were sent to its producers.
    pub checks: u32,
    /// The number of checks after which the broker discards the transaction.
    pub checks_max: u32,
    /// The number of connected producers that can answer a check.
    pub producers: usize,
    /// For a Kafka transaction, its state. The id is then its transactional id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kafka_state: Option<String>,
    /// The reason why a Kafka transaction cannot complete, or why its commit lacks records.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

impl OpenTransaction {
    pub fn is_discarded(&self) -> bool {
        self.offset >= DISCARDED_FROM
    }
}

/// The body of `CheckTransactionNow`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TransactionCheck {
    pub topic: String,
    pub offset: i64,
}
