//! The names of the topics and groups that mirrors manage. Clusters store these names, so they must not change.

mod moved;
mod size;

pub use moved::{MOVED, Moved};
pub use size::{CopySize, FROM, NewCopy, SIZE};

use crate::flows::fit;
use crate::name::TOPIC_BYTES_MAX;

/// The consumer group in which proxies register, and in whose name they read.
pub const GROUP: &str = "MIRROR_WORKERS";
/// The number of queues of a state topic.
pub const STATE_QUEUES: usize = 4;

/// The compacted topic with the checkpoints and the other state of a mirror on one broker group. The name differs for
/// each group, because only one group can have a given compacted topic.
pub fn state_topic(id: &str, broker: &str) -> String {
    fit(format!("MIRROR_STATE_{id}_{broker}"), TOPIC_BYTES_MAX)
}

/// The compacted topic with the delayed messages that a mirror holds on one broker group.
pub fn held_topic(id: &str, broker: &str) -> String {
    fit(format!("MIRROR_HELD_{id}_{broker}"), TOPIC_BYTES_MAX)
}

/// Returns the topic for notes of arrivals. It has one queue on each broker group that has checkpoints.
pub fn arrivals_topic(id: &str) -> String {
    format!("MIRROR_HELD_{id}")
}

/// Whether a text has the form of a mirror's id: 16 lowercase hexadecimal digits.
pub fn is_id(text: &str) -> bool {
    text.len() == 16 && text.bytes().all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f'))
}

/// Whether mirrors manage a topic or group. Other names that begin with `MIRROR_` belong to users.
pub fn is_of_mirrors(name: &str) -> bool {
    matches!(name, "MIRROR_PULSE" | GROUP) || mirror_id(name).is_some()
}

/// The id of the mirror that owns a topic: `MIRROR_STATE_ID_BROKER`, `MIRROR_HELD_ID_BROKER` or `MIRROR_HELD_ID`.
pub fn mirror_id(topic: &str) -> Option<&str> {
    let (kind, rest) = topic.strip_prefix("MIRROR_")?.split_once('_')?;
    let (id, broker) = rest.split_once('_').unwrap_or((rest, ""));
    (is_id(id) && (kind == "HELD" || (kind == "STATE" && !broker.is_empty()))).then_some(id)
}
