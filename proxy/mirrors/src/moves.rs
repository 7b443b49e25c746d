//! The messages that a retirement at the source has moved after they were copied, and the offsets of groups in them.
//!
//! The copies stay in the target queue of their old source queue, but groups read the messages in the new one. A group's
//! offset in the old queue is therefore derived from its offset in the new queue.

use protocol::mirrors::Moved;
use serde::{Deserialize, Serialize};

/// Limit (Mirror offsets): Queues whose messages a retirement has moved into one source queue.
/// Offsets in the copies of further ones no longer advance.
///
/// One checkpoint has a run for each. Without its run, an offset stays before the moved messages.
const RUNS_MAX: usize = 64;

/// The messages that one retirement has moved from one queue. Clusters store its JSON, so it must not change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    pub retirement: i64,
    pub broker: String,
    pub queue: i32,
    /// The old offsets of the first message, and after the last.
    pub first: i64,
    pub next: i64,
    /// The new offset after the last message. Other messages may lie between those of the run.
    pub until: i64,
}

/// Adds the message at `offset` of the new queue. Returns false if it only carries the property of an earlier one, as a
/// dead letter does that was redriven and has failed again.
pub fn note(runs: &mut Vec<Run>, moved: &Moved<'_>, offset: i64) -> bool {
    let Moved { retirement, broker, queue, .. } = *moved;
    let next = moved.offset + 1;
    let until = offset + 1;
    let is_same =
        |it: &&mut Run| (it.retirement, &*it.broker, it.queue) == (retirement, broker, queue);
    match runs.iter_mut().find(is_same) {
        // A batch that is stored in part has noted its later messages too.
        Some(run) if next <= run.next => return until <= run.until,
        Some(run) => (run.next, run.until) = (next, until),
        None => {
            runs.drain(..runs.len().saturating_sub(RUNS_MAX - 1));
            let broker = broker.to_owned();
            let first = moved.offset;
            runs.push(Run { retirement, broker, queue, first, next, until });
        }
    }
    true
}

impl Run {
    /// Corrects a group's offset `old` in the old queue, given its offset `new` in the new queue. The offset rises only
    /// if this retirement has ended the old queue, because another queue with its name has other messages.
    pub fn offset(&self, old: i64, new: i64, has_ended_queue: bool) -> i64 {
        let passed = self.next - (self.until - new).max(0);
        let old = if has_ended_queue && passed > self.first { old.max(passed) } else { old };
        if passed < self.next { old.min(passed.max(self.first)) } else { old }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn moved(offset: i64) -> Moved<'static> {
        Moved { broker: "a", queue: 1, offset, retirement: 5, mirrors: "" }
    }

    #[test]
    fn a_message_counts_as_moved_again_only_at_its_own_offset() {
        let mut runs = Vec::new();
        assert!((0..3).all(|at| note(&mut runs, &moved(10 + at), 100 + at)));
        assert!(note(&mut runs, &moved(11), 101));
        assert!(!note(&mut runs, &moved(11), 103));
        let stored =
            r#"[{"retirement":5,"broker":"a","queue":1,"first":10,"next":13,"until":103}]"#;
        assert_eq!(serde_json::to_string(&runs).unwrap(), stored);
    }

    #[test]
    fn an_offset_passes_only_the_messages_that_the_group_has_passed_in_the_new_queue() {
        let broker = "a".to_owned();
        let run = Run { retirement: 5, broker, queue: 1, first: 10, next: 20, until: 110 };
        for (old, new, has_ended_queue, expected) in [
            (0, 0, true, 0),
            (0, 104, true, 14),
            (0, 500, true, 20),
            (20, 0, false, 10),
            (20, 104, false, 14),
            (25, 110, false, 25),
            (3, 110, false, 3),
        ] {
            assert_eq!(run.offset(old, new, has_ended_queue), expected, "{old} {new}");
        }
    }
}
