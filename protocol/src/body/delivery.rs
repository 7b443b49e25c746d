//! The recorded deliveries of a message.

use serde::{Deserialize, Serialize};

/// An item of the reply to `GetDeliveries`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RecordedDelivery {
    pub group: String,
    pub client: String,
    /// Empty if the consumer has named no user.
    pub user: String,
    pub at_ms: i64,
    /// Counted from 1.
    pub attempt: i32,
    pub outcome: DeliveryOutcome,
    #[serde(default)]
    pub outcome_ms: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum DeliveryOutcome {
    /// The consumer has not answered yet.
    Open,
    /// The consumer pulls, so it acknowledges no single messages.
    Pulled,
    Acknowledged,
    /// The consumer has asked for a later delivery, or its proxy has done so after losing it.
    Returned,
    /// The message was given back untried, so the delivery does not count as an attempt.
    Released,
    /// The message was delivered again, because its invisible time had ended.
    Expired,
    /// The message has become a dead letter.
    Dead,
}
