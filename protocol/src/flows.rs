//! The names of the topics and groups that flows manage. Clusters store these names, so they must not change.

use crate::fnv;
use crate::name::TOPIC_BYTES_MAX;

/// The consumer group in which proxies register. Its offsets mark the finished messages of outboxes and shuffles.
pub const GROUP: &str = "FLOW_WORKERS";
pub const SHUFFLE_PREFIX: &str = "FLOW_SHUFFLE_";
pub const OUTBOX_PREFIX: &str = "FLOW_OUTBOX_";
pub const DEAD_PREFIX: &str = "FLOW_DLQ_";
/// Appends to one queue of a compacted topic are serialized, so the keys of tasks are spread over several.
pub const KEY_QUEUES: u32 = 8;

/// Whether flows manage a topic or group. Other names that begin with `FLOW_` belong to users.
pub fn is_of_flows(name: &str) -> bool {
    const KINDS: [&str; 7] = ["DLQ", "GROUP", "OUTBOX", "REDRIVE", "SHUFFLE", "STATE", "TASKS"];
    let kind = name.strip_prefix("FLOW_").and_then(|rest| rest.split_once('_'));
    matches!(name, "FLOW_PULSE" | GROUP) || kind.is_some_and(|(kind, _)| KINDS.contains(&kind))
}

/// Returns the topic that holds the dead letters of a flow.
pub fn dead_letter_topic(flow: &str) -> String {
    fit(format!("{DEAD_PREFIX}{flow}"), TOPIC_BYTES_MAX)
}

/// The compacted topic with the checkpoints of all stateless tasks on a broker. The name differs for each broker group,
/// because only one group can have a given compacted topic.
pub fn checkpoint_topic(broker: &str) -> String {
    fit(format!("FLOW_TASKS_{broker}"), TOPIC_BYTES_MAX)
}

/// The compacted topic with the checkpoints and the state of a flow's stateful tasks on a broker.
pub fn state_topic(id: &str, state_resets: u32, broker: &str) -> String {
    fit(format!("FLOW_STATE_{id}_{state_resets}_{broker}"), TOPIC_BYTES_MAX)
}

/// The topic that a stateful stage reads.
pub fn shuffle_topic(id: &str, state_resets: u32, stage: usize) -> String {
    format!("{SHUFFLE_PREFIX}{id}_{state_resets}_{stage}")
}

pub fn outbox_topic(id: &str) -> String {
    format!("{OUTBOX_PREFIX}{id}")
}

/// The tag of the outbox messages for a target outside this cluster.
pub fn target_tag(target: &str) -> String {
    format!("target:{target}")
}

/// The tag of the outbox messages for another broker group.
pub fn broker_tag(broker: &str) -> String {
    format!("broker:{:016x}", hash(&[broker.as_bytes()]))
}

/// Hashes parts with FNV-1a and mixes the result. Partitions, owners and ids depend on it, so it must never change.
pub fn hash(parts: &[&[u8]]) -> u64 {
    let mut hash = fnv::hash64(fnv::separated(parts.iter().copied()));
    hash = (hash ^ hash >> 32).wrapping_mul(0xd6e8_feb8_6659_fd93);
    hash = (hash ^ hash >> 32).wrapping_mul(0xd6e8_feb8_6659_fd93);
    hash ^ hash >> 32
}

/// Makes a text a valid name of at most `bytes_max` bytes. Different texts keep different names.
pub fn fit(text: String, bytes_max: usize) -> String {
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || matches!(it, '_' | '-' | '|' | '%');
    // Names cannot contain dots. A dot becomes `|`, which the names of flows cannot contain.
    let name = text.replace('.', "|");
    if name.len() <= bytes_max && name.chars().all(is_allowed) {
        return name;
    }
    let start: String = name.chars().filter(|it| is_allowed(*it)).take(bytes_max - 17).collect();
    format!("{start}_{:016x}", hash(&[text.as_bytes()]))
}
