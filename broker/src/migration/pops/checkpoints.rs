//! Matches a stock broker's pop checkpoints with its acknowledgements, to find the unacknowledged messages.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use tracing::warn;

pub(super) const CHECKPOINT_TAG: &str = "ck";
/// Of one message, and of several.
pub(super) const ACK_TAGS: [&str; 2] = ["ack", "bAck"];

/// What both kinds of records name a pop by.
#[derive(Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Pop {
    #[serde(rename = "c")]
    pub(super) group: String,
    #[serde(rename = "t")]
    pub(super) topic: String,
    #[serde(rename = "q")]
    pub(super) queue_id: i32,
    #[serde(rename = "so")]
    start_offset: i64,
    #[serde(rename = "pt")]
    pop_ms: i64,
}

/// Messages of a queue that were popped together.
#[derive(Debug, Deserialize)]
pub(super) struct Checkpoint {
    #[serde(flatten)]
    pop: Pop,
    #[serde(rename = "it")]
    invisible_ms: i64,
    #[serde(rename = "n")]
    count: u8,
    /// How far each is from the start; old brokers have none, and no gaps.
    #[serde(rename = "d", default)]
    distances: Vec<i64>,
    /// A bit for each that was acknowledged before this was written.
    #[serde(rename = "bm", default)]
    acknowledged: i32,
}

#[derive(Debug, Deserialize)]
struct Ack {
    #[serde(flatten)]
    pop: Pop,
    #[serde(rename = "ao", default)]
    offset: i64,
    #[serde(rename = "aol")]
    offsets: Option<Vec<i64>>,
}

impl Checkpoint {
    pub(super) fn read(body: &[u8]) -> Option<Self> {
        let read = serde_json::from_slice(body);
        read.inspect_err(
            |error| warn!(%error, "skipping an unreadable pop record of the previous RocketMQ broker"),
        )
        .ok()
    }

    pub(super) fn visible_ms(&self) -> i64 {
        self.pop.pop_ms.saturating_add(self.invisible_ms)
    }

    fn open_offsets(&self) -> BTreeSet<i64> {
        let is_open =
            |index: &u8| self.acknowledged.checked_shr((*index).into()).unwrap_or(0) & 1 == 0;
        let distance = |index: u8| {
            self.distances.get(usize::from(index)).copied().unwrap_or_else(|| index.into())
        };
        (0..self.count)
            .filter(is_open)
            .map(|index| self.pop.start_offset.saturating_add(distance(index)))
            .collect()
    }
}

/// Offsets by pop, with when they are visible again. Is told of all pops before any acknowledgement.
#[derive(Debug, Default)]
pub(super) struct Unacknowledged(BTreeMap<Pop, (BTreeSet<i64>, i64)>);

impl Unacknowledged {
    pub(super) fn popped(&mut self, checkpoint: Checkpoint) {
        let open = checkpoint.open_offsets();
        let visible_ms = checkpoint.visible_ms();
        self.0
            .entry(checkpoint.pop)
            .or_insert_with(|| (BTreeSet::new(), visible_ms))
            .0
            .extend(open);
    }

    /// One that cannot be read costs a second delivery.
    pub(super) fn acknowledged(&mut self, body: &[u8]) {
        let Ok(ack) = serde_json::from_slice::<Ack>(body) else { return };
        if let Some((open, _)) = self.0.get_mut(&ack.pop) {
            for offset in ack.offsets.unwrap_or_else(|| vec![ack.offset]) {
                open.remove(&offset);
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.values().all(|(open, _)| open.is_empty())
    }

    /// Each with its offset, and when it is visible again.
    pub(super) fn messages(&self) -> impl Iterator<Item = (&Pop, i64, i64)> {
        self.0.iter().flat_map(|(pop, (open, visible_ms))| {
            open.iter().map(move |offset| (pop, *offset, *visible_ms))
        })
    }
}
