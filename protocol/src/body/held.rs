//! The states of messages that wait outside their topic until they are due or committed.

use serde::{Deserialize, Serialize};

/// An item of the reply to `GetHeldMessages`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HeldMessage {
    #[serde(default)]
    pub topic: String,
    pub id: String,
    /// The address of the producer.
    #[serde(default)]
    pub sender: String,
    pub state: HeldState,
    /// The store time of its newest record.
    pub stored_ms: i64,
    /// The delivery time of a delayed message.
    #[serde(default)]
    pub due_ms: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum HeldState {
    /// The message waits for its delivery time.
    Delayed,
    /// The message was recalled or cancelled, or its topic was deleted.
    Cancelled,
    /// The transaction has no outcome yet.
    Open,
    RolledBack,
    /// The broker has stopped asking for the outcome of the transaction.
    Discarded,
    /// The message has entered its topic.
    Delivered,
    /// The transaction was rolled back, or its message has left the topic again.
    Ended,
}
