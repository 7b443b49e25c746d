//! Limits the topics and groups of a broker by its memory.
//!
//! The limit applies only to creation, so a store always opens. The retry and dead-letter topics of
//! a group, and the system's own topics and groups, are created beyond it.

use std::sync::LazyLock;

use broker_state::State;
use protocol::internal;
use protocol::reply::{Refusal, ReplyCode};

/// The memory of a group that consumes one queue, with its retry topic and its statistics.
const GROUP_BYTES: u64 = 6144;
/// The peak memory of a topic that has messages.
const TOPIC_BYTES: u64 = 4608;

static MEMORY_BYTES: LazyLock<u64> = LazyLock::new(machine::memory_bytes);

/// Whether the limit applies to the creation of this topic.
pub fn counts(topic: &str) -> bool {
    !internal::is_of_group(topic) && !internal::is_of_proxies(topic)
}

/// Refuses new groups and topics unless they fit into half of the memory with the existing ones.
pub fn check(state: &State, new_groups: usize, new_topics: usize) -> Result<(), Refusal> {
    let groups = state.groups.len();
    // Each group has a retry topic.
    let topics = state.topics.len().saturating_sub(groups);
    if new_groups + new_topics == 0 || fits(groups + new_groups, topics + new_topics, *MEMORY_BYTES)
    {
        return Ok(());
    }

    let remark = format!(
        "the broker has {groups} groups and {topics} topics, and its {} MiB of memory have no \
         room for more; delete unused ones, or give the broker more memory",
        *MEMORY_BYTES >> 20
    );
    Err(Refusal::new(ReplyCode::SystemError, remark))
}

fn fits(groups: usize, topics: usize, memory_bytes: u64) -> bool {
    groups as u64 * GROUP_BYTES + topics as u64 * TOPIC_BYTES <= memory_bytes / 2
}
