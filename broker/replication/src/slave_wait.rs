//! Decides whether the senders of a master without a `brokerRole` wait for a slave.
//!
//! Such a master flushes each message, so it needs no slave. It waits for one that keeps up, so
//! that a promotion loses no confirmed message. A slave that hangs or copies a backlog must not
//! stop the senders.

/// Limit (Replication): Time for which a master without a `brokerRole` waits for a slave that has
/// stopped or fallen behind.
const BEHIND_MAX_MS: u64 = 1000;
/// A slave is awaited again when it is at most this far behind. The limit is lower than
/// `BEHIND_MAX_MS`, so that a slow slave does not alternate between the two states.
const NEAR_MS: u64 = 200;

#[derive(Debug, Default)]
pub(crate) struct SlaveWait {
    is_awaited: bool,
    /// An end of the log that no slave has reached yet.
    target: Option<Target>,
}

#[derive(Clone, Copy, Debug)]
struct Target {
    end: u64,
    at_ms: u64,
}

impl SlaveWait {
    /// Takes the end of the master's log and the highest position of a connected slave. Returns
    /// that position if senders wait for it.
    pub(crate) fn observe(&mut self, end: u64, copied: Option<u64>, now_ms: u64) -> Option<u64> {
        let Some(copied) = copied else {
            *self = Self::default();
            return None;
        };

        let next = Target { end, at_ms: now_ms };
        let target = *self.target.get_or_insert(next);
        let behind_ms = now_ms.saturating_sub(target.at_ms);
        if copied >= end {
            *self = Self { is_awaited: true, target: None };
        } else if copied >= target.end {
            self.is_awaited |= behind_ms <= NEAR_MS;
            self.target = Some(next);
        } else if behind_ms > BEHIND_MAX_MS {
            self.is_awaited = false;
        }
        self.is_awaited.then_some(copied)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_slave_that_keeps_up_is_awaited() {
        let mut wait = SlaveWait::default();
        for (step, now_ms, end, copied, is_awaited) in [
            ("no slave", 0, 100, None, false),
            ("it copies a backlog", 10, 200, Some(0), false),
            ("it is still far behind", 500, 300, Some(200), false),
            ("it is close", 600, 400, Some(300), true),
            ("it has everything", 700, 400, Some(400), true),
            ("a message after a long pause", 60_000, 500, Some(400), true),
            ("it hangs", 61_000, 600, Some(400), true),
            ("it has hung for too long", 61_001, 600, Some(400), false),
            ("it resumes", 65_000, 700, Some(500), false),
            ("it has caught up", 65_001, 700, Some(700), true),
            ("it disconnects", 65_002, 800, None, false),
        ] {
            let expected = copied.filter(|_| is_awaited);
            assert_eq!(wait.observe(end, copied, now_ms), expected, "{step}");
        }
    }
}
