//! Counts the messages that Kafka's consumers fetch. A Fetch names no group, so a group's traffic is counted when it
//! commits, with the help of these sums.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// The fetches from one topic.
#[derive(Debug, Default)]
pub struct Fetched {
    messages: AtomicU64,
    bytes: AtomicU64,
    /// The part of `messages` that commits have attributed to groups.
    attributed: AtomicU64,
}

impl Fetched {
    #[inline]
    pub fn add(&self, messages: usize, bytes: usize) {
        self.messages.fetch_add(messages as u64, Relaxed);
        self.bytes.fetch_add(bytes as u64, Relaxed);
    }

    /// The messages that no commit accounts for. They limit the first commit of a group, which may have started at the
    /// end of its queue.
    pub fn unattributed(&self) -> u64 {
        self.messages.load(Relaxed).saturating_sub(self.attributed.load(Relaxed))
    }

    /// Attributes messages to a group, and returns their estimated bytes.
    pub fn attribute(&self, messages: u64) -> u64 {
        self.attributed.fetch_add(messages.min(self.unattributed()), Relaxed);

        let mean_bytes = self.bytes.load(Relaxed).checked_div(self.messages.load(Relaxed));
        messages.saturating_mul(mean_bytes.unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_has_the_mean_size_and_uses_up_only_fetched_messages() {
        let fetched = Fetched::default();
        assert_eq!(fetched.attribute(5), 0);

        fetched.add(10, 2000);
        assert_eq!((fetched.attribute(4), fetched.unattributed()), (800, 6));
        assert_eq!((fetched.attribute(7), fetched.unattributed()), (1400, 0));
    }
}
