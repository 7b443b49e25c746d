//! The topics and groups that mirrors manage. Clusters store these names, so they must not change.

pub use protocol::mirrors::{GROUP, held_topic, is_of_mirrors, state_topic};

/// The topic over which proxies exchange heartbeats.
pub const HEARTBEAT_TOPIC: &str = "MIRROR_PULSE";
