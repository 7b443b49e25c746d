//! The record of the events of an archive that a retirement has moved off a broker group.

use serde::{Deserialize, Serialize};

use crate::record::Record;

/// The events that one move has taken from one broker group. Each keeps its queue number, and its offset as
/// [`position`](super::position), however often the part moves again.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Part {
    /// The broker group that first stored the events.
    pub origin: String,
    /// Counts the parts from `origin`, from 1. A group has several if it returns to service, or if its name is reused.
    pub number: u32,
    /// The end of each queue of `origin` at the move, and a time after the store times of all its events.
    pub ends: Vec<i64>,
    pub until_ms: i64,
    /// The broker group and the topic that store the events now.
    pub holder: String,
    pub topic: String,
}

impl Part {
    /// The newest of the parts from a broker group.
    pub fn last<'a>(parts: &'a [Self], origin: &str) -> Option<&'a Self> {
        parts.iter().rfind(|it| it.origin == origin)
    }

    /// The name that readers show as the broker of these events. They had the same name before the move.
    pub fn label(&self) -> String {
        match self.number {
            1 => self.origin.clone(),
            number => format!("{}~{number}", self.origin),
        }
    }

    /// The name that readers show for the events that a broker group has stored after its last move.
    pub fn label_of_unmoved(parts: &[Self], broker: &str) -> String {
        let next = |it: &Self| format!("{broker}~{}", it.number.saturating_add(1));
        Self::last(parts, broker).map_or_else(|| broker.to_owned(), next)
    }

    /// The end of a queue of `origin` at the move.
    pub fn end(&self, queue_id: i32) -> i64 {
        usize::try_from(queue_id).ok().and_then(|id| self.ends.get(id)).copied().unwrap_or(0)
    }

    /// Whether this part or an earlier one replaces a message that `origin` still stores. The offset alone does not show
    /// this in a queue that has started again at 0, nor the time alone after a clock was set back.
    pub fn replaces(&self, record: &Record<'_>) -> bool {
        !super::is_moved(record.topic)
            && record.queue_offset < self.end(record.queue_id)
            && super::stored_ms(record) < self.until_ms
    }
}
