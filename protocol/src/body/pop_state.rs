//! Bodies of the FerroMQ requests that copy the pop state of a group (300056 and 300057).

use serde::{Deserialize, Serialize};

/// The answer to 300056.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PopState {
    /// Further ledgers follow. Repeat the request with a larger `skip`.
    pub has_more: bool,
    /// Dead letters were redriven to the group.
    pub is_redriven: bool,
    pub ledgers: Vec<PopLedger>,
    /// Changes with any ledger of the group and the topic.
    pub version: i64,
}

/// The progress of a group in one queue, and the body of 300057. The messages before `next` that are not in
/// `unacknowledged` are acknowledged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PopLedger {
    /// The queue belongs to a static topic and has moved, so the ledger covers only this broker's part.
    pub is_partial: bool,
    /// The queue belongs to the group's retry topic, of which the ledger covers the retries of one topic.
    pub is_retry: bool,
    /// The first offset that was never delivered.
    pub next: i64,
    pub queue_id: i32,
    /// In ascending order of offsets.
    pub unacknowledged: Vec<Unacknowledged>,
    pub version: i64,
}

/// A delivered message that the group will receive again. The names are short, because a ledger can have 65,536.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Unacknowledged {
    /// The deliveries so far.
    #[serde(rename = "a")]
    pub attempts: i32,
    /// An ordered consumer has acknowledged the message before an earlier one, and receives it again only with that one.
    #[serde(rename = "e", skip_serializing_if = "std::ops::Not::not")]
    pub is_early: bool,
    #[serde(rename = "o")]
    pub offset: i64,
    /// The rest of the invisible time. It is a duration, because the clocks of two sites differ.
    #[serde(rename = "w")]
    pub wait_ms: i64,
}

impl PopLedger {
    /// The offset of the first message that is not acknowledged.
    pub fn committed(&self) -> i64 {
        self.unacknowledged.first().map_or(self.next, |first| first.offset)
    }

    /// The number of acknowledged offsets after [`Self::committed`].
    pub fn acknowledged_ahead(&self) -> i64 {
        self.next.saturating_sub(self.committed()).saturating_sub(self.unacknowledged.len() as i64)
    }
}
