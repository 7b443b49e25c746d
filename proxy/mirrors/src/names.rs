//! The topics and groups that mirrors manage. Clusters store these names, so they must not change.

use protocol::flows::fit;
pub use protocol::mirrors::is_of_mirrors;
use protocol::name::TOPIC_BYTES_MAX;

/// The consumer group in which proxies register, and in whose name they read the state topics.
pub const GROUP: &str = "MIRROR_WORKERS";
/// The topic over which proxies exchange heartbeats.
pub const HEARTBEAT_TOPIC: &str = "MIRROR_PULSE";
const STATE_PREFIX: &str = "MIRROR_STATE_";
const HELD_PREFIX: &str = "MIRROR_HELD_";

/// The compacted topic with the checkpoints and the other state of a mirror on one broker group. The name differs for
/// each group, because only one group can have a given compacted topic.
pub fn state_topic(id: &str, broker: &str) -> String {
    fit(format!("{STATE_PREFIX}{id}_{broker}"), TOPIC_BYTES_MAX)
}

/// The compacted topic with the delayed messages that a mirror holds on one broker group.
pub fn held_topic(id: &str, broker: &str) -> String {
    fit(format!("{HELD_PREFIX}{id}_{broker}"), TOPIC_BYTES_MAX)
}
