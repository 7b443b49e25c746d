//! The checkpoint of one source queue. Clusters store its JSON and its key, so these must not change.

use protocol::record::Record;
use serde::{Deserialize, Serialize};

use crate::moves::Run;

/// The prefix of the keys in the state topic.
pub const KEY_PREFIX: &str = "copy/";

/// How far a source queue is copied.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Checkpoint {
    /// The source offset to continue from. Each message from `first` up to here was copied, was not meant for the target,
    /// or is counted in `skipped`.
    pub next: i64,
    /// The source offset at which this generation began.
    pub first: i64,
    /// Increases when the source queue was truncated or created again. Offsets below `first` then still refer to the
    /// messages of earlier generations.
    pub generation: u32,
    /// The number of copies so far, which is also the sequence number of the next one.
    pub sequence: u64,
    /// The bytes by which these copies exceed their originals, since the first record of a Kafka batch.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub excess: u64,
    /// Every message from this source offset on was meant for the target. It bounds the search for the copies of other
    /// sites' messages when offsets are translated.
    #[serde(default)]
    pub filtered_before: i64,
    /// The last message that was read in this generation, or else the one before `first`. If the source no longer had
    /// that one, the store time is only an upper bound for the messages before `first`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<LastRead>,
    /// The end of the source queue, as it was known at `written_ms`.
    pub source_end: i64,
    /// The time of this checkpoint, by the clock of the proxy that wrote it.
    pub written_ms: i64,
    /// The number of source offsets that were skipped because of a gap or a refusal.
    #[serde(default)]
    pub skipped: u64,
    /// The reason why the copy cannot continue at `next`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocked: Option<Block>,
    /// Set by a switch. No task copies from this queue until the mirror is restarted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stopped: bool,
    /// The number of the mirror's restarts when `stopped` was last set or cleared. A proxy that has missed a restart
    /// cannot stop the queue, and one that has missed a switch cannot continue it.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub restarts: u32,
    /// The messages of this generation that were not copied, because they had been copied from a retired group.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub moved: Vec<Run>,
    /// The value of `sequence` when a retirement at the target last replaced the target queue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub earlier_copies: Option<u64>,
    /// Set if that retirement has left the earlier copies in their queue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former: Option<Former>,
    /// How often the checkpoint has followed its target queue, of a static topic, to another broker.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub handovers: u32,
    /// Set in the value that stays on the earlier broker, which then no longer changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handed_to: Option<String>,
    /// The broker groups that had the source queue, with the same offsets, before a retirement moved it. The marks of
    /// earlier copies name them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier_sources: Vec<String>,
}

/// The target queue that a retirement has replaced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Former {
    pub broker: String,
    /// The id of the present target queue, minus the id of this one.
    pub shift: i32,
    /// The queue has the copies of the source offsets before this one.
    pub until: i64,
}

pub(crate) fn is_zero<N: Default + PartialEq>(count: &N) -> bool {
    *count == N::default()
}

/// Identifies a source message, so that another message at the same offset is recognized.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LastRead {
    pub offset: i64,
    pub stored_ms: i64,
    pub body_crc: u32,
}

/// The reason why a queue is not copied further.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", tag = "kind")]
pub enum Block {
    /// The source has deleted the messages from `next` up to, but not including, `until`.
    Gap { until: i64 },
    /// The target refuses the message at `next`. The task offers it again from time to time.
    Refused { reason: String },
}

impl LastRead {
    pub fn of(record: &Record<'_>) -> Self {
        let Record { queue_offset: offset, store_timestamp: stored_ms, body_crc, .. } = *record;
        Self { offset, stored_ms, body_crc }
    }
}

impl Checkpoint {
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a checkpoint consists of numbers and strings")
    }

    pub fn decode(body: &[u8]) -> Result<Self, String> {
        serde_json::from_slice(body).map_err(|error| format!("invalid checkpoint: {error}"))
    }

    /// The number of copies that the present target queue has received, but at most the offsets of this generation.
    pub fn copies_in_target(&self) -> i64 {
        let copies = self.sequence.saturating_sub(self.earlier_copies.unwrap_or(0));
        i64::try_from(copies).unwrap_or(i64::MAX).min(self.next - self.first)
    }

    /// Returns the checkpoint after the messages that block this one, or `None` if it is not blocked.
    pub fn after_block(&self) -> Option<Self> {
        let next = match self.blocked.as_ref()? {
            Block::Gap { until } => *until,
            Block::Refused { .. } => self.next + 1,
        };
        let skipped = self.skipped + next.abs_diff(self.next);
        Some(Self { next, skipped, blocked: None, ..self.clone() })
    }

    /// Returns the checkpoint for a source queue that has other messages from `offset` on.
    #[must_use]
    pub fn restarted_at(&self, offset: i64) -> Self {
        let generation = self.generation + 1;
        let next = offset;
        let first = offset;
        let source_end = offset;
        let filtered_before = offset;
        Self {
            next,
            filtered_before,
            first,
            source_end,
            generation,
            last: None,
            blocked: None,
            moved: Vec::new(),
            former: self.former.clone().map(|it| Former { until: it.until.min(offset), ..it }),
            ..self.clone()
        }
    }

    /// Returns the checkpoint for the same queue after it has left the source group `broker`.
    #[must_use]
    pub fn after_move_from(&self, broker: &str) -> Self {
        let mut earlier_sources = self.earlier_sources.clone();
        earlier_sources.push(broker.to_owned());
        // Moved messages have new store times, so the last one would look replaced.
        Self { earlier_sources, last: None, ..self.clone() }
    }

    /// Describes the block for an operator, or returns `None` if there is none.
    pub fn problem(&self, topic: &str, broker: &str, queue: i32) -> Option<String> {
        let next = self.next;
        let place = format!("queue {broker}/{queue} of topic `{topic}`");
        Some(match self.blocked.as_ref()? {
            Block::Gap { until } => format!(
                "the source deleted the offsets {next} to {} of {place} before they were copied, so the topic is \
                 stopped; run `ferromq mirror skip-gap` to continue without these messages",
                until - 1
            ),
            Block::Refused { reason } => format!(
                "the target refuses the message at offset {next} of {place}: {reason}; remove the cause at the target, \
                 or run `ferromq mirror skip-gap` to continue without this message"
            ),
        })
    }
}

/// Returns the key of a source queue.
pub fn key(topic: &str, broker: &str, queue: i32) -> String {
    format!("{KEY_PREFIX}{topic}/{broker}/{queue}")
}

/// Returns the topic, the broker and the queue of a key.
pub fn parse_key(key: &str) -> Option<(&str, &str, i32)> {
    let (topic, rest) = key.strip_prefix(KEY_PREFIX)?.split_once('/')?;
    let (broker, queue) = rest.rsplit_once('/')?;
    Some((topic, broker, queue.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORED: &str = r#"{"next":7,"first":2,"generation":1,"sequence":5,"filteredBefore":3,"last":{"offset":6,"storedMs":10,"bodyCrc":11},"sourceEnd":20,"writtenMs":12,"skipped":1,"blocked":{"kind":"gap","until":9},"stopped":true}"#;

    #[test]
    fn the_stored_format_does_not_change() {
        assert_eq!(Checkpoint::decode(STORED.as_bytes()).unwrap().encode(), STORED.as_bytes());
        assert_eq!(key("orders", "a/b", 3), "copy/orders/a/b/3");
        assert_eq!(parse_key("copy/orders/a/b/3"), Some(("orders", "a/b", 3)));
    }

    #[test]
    fn skipping_counts_every_offset_that_is_left_out() {
        let gap = Checkpoint::decode(STORED.as_bytes()).unwrap();
        let after = gap.after_block().unwrap();
        assert_eq!((after.next, after.skipped, after.after_block()), (9, 3, None));
        let refused = Checkpoint { blocked: Some(Block::Refused { reason: "no".into() }), ..gap };
        assert_eq!(refused.after_block().map(|it| (it.next, it.skipped)), Some((8, 2)));
    }
}
