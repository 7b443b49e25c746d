//! Pending delayed messages.

use serde::{Deserialize, Serialize};

/// One part of those that wait.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TimerList {
    pub timers: Vec<Timer>,
}

/// A message that waits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Timer {
    pub born_timestamp: i64,
    /// Bytes of the stored message.
    pub bytes: u32,
    /// The value of `after` that continues the list after this message.
    pub cursor: String,
    pub due_timestamp: i64,
    pub keys: String,
    pub message_id: String,
    pub queue_id: i32,
    pub tags: String,
    pub topic: String,
}
