//! Decides whether a source queue was truncated or created again since a checkpoint. It does no
//! I/O.
//!
//! Pull responses do not report such a change. The task therefore reads the last copied message
//! again, and recognizes new messages at old offsets by their store time.

use mirror::checkpoint::LastRead;

/// If the clock of a new master is behind, the messages of this period are copied again rather than
/// lost.
const SKEW_MAX_MS: i64 = 10_000;

/// The relation between a source queue and a checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum History {
    /// The queue continues the messages that were read.
    Same,
    /// The queue ends before the checkpoint, and has no new messages yet. The broker may be a slave
    /// that lags.
    Shorter,
    /// The queue has other messages from this offset on.
    Replaced(i64),
}

/// A checkpoint, and the result of reading its last message again.
#[derive(Debug, Clone, Copy)]
pub(super) struct Probe {
    /// The offset from which the checkpoint continues.
    pub(super) next: i64,
    /// The last message that the checkpoint records.
    pub(super) last: Option<LastRead>,
    /// The message that the queue now has at the offset of `last`.
    pub(super) found: Option<LastRead>,
    /// The current end of the queue.
    pub(super) end: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Known(History),
    /// The caller must search for the first message that was stored at this time or later.
    Search {
        since_ms: i64,
    },
}

impl Probe {
    /// `searches` has the offset that each earlier [`Step::Search`] has found. There are at most
    /// two.
    pub(super) fn step(&self, searches: &[Option<i64>]) -> Step {
        let replaced = |offset| Step::Known(History::Replaced(offset));
        let is_shorter = self.end < self.next;
        let unchanged = Step::Known(if is_shorter { History::Shorter } else { History::Same });

        let Some(last) = self.last else {
            return if is_shorter { replaced(self.end) } else { unchanged };
        };
        if self.found == Some(last) {
            return unchanged;
        }

        match *searches {
            [] => Step::Search { since_ms: last.stored_ms + 1 },
            [Some(newer)] if newer <= last.offset => replaced(newer),
            // The message is missing, but nothing has replaced it.
            [_] if self.found.is_none() => unchanged,
            // Another message has replaced it without a later store time, so the clock is behind.
            [_] => Step::Search { since_ms: last.stored_ms - SKEW_MAX_MS },
            [.., earlier] => replaced(earlier.unwrap_or(last.offset).min(last.offset)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAST: LastRead = LastRead { offset: 9, stored_ms: 50_000, body_crc: 1 };

    #[test]
    fn a_queue_counts_as_replaced_from_its_first_new_message_at_an_old_offset() {
        let probe = |found, end| Probe { next: 10, last: Some(LAST), found, end };
        let without_last = |end| Probe { next: 10, last: None, found: None, end };
        let other = Some(LastRead { body_crc: 2, ..LAST });

        let same = Step::Known(History::Same);
        let replaced = |offset| Step::Known(History::Replaced(offset));
        let search = |since_ms| Step::Search { since_ms };

        for (case, probe, searches, expected) in [
            ("the message is still there", probe(Some(LAST), 20), vec![], same),
            ("it is missing", probe(None, 20), vec![], search(50_001)),
            ("retention has deleted it", probe(None, 20), vec![Some(15)], same),
            ("a slave lags", probe(None, 5), vec![None], Step::Known(History::Shorter)),
            ("the queue was created again", probe(None, 3), vec![Some(0)], replaced(0)),
            ("a new master lacked the tail", probe(other, 20), vec![Some(7)], replaced(7)),
            ("it lacked one message", probe(other, 20), vec![Some(9)], replaced(9)),
            ("its clock is behind", probe(other, 20), vec![Some(12)], search(40_000)),
            ("that period is copied again", probe(other, 20), vec![Some(12), Some(4)], replaced(4)),
            ("the clock is far behind", probe(other, 20), vec![Some(15), Some(12)], replaced(9)),
            ("no search finds a message", probe(other, 20), vec![None, None], replaced(9)),
            ("nothing was read yet", without_last(10), vec![], same),
            ("truncated before the first read", without_last(4), vec![], replaced(4)),
        ] {
            assert_eq!(probe.step(&searches), expected, "{case}");
        }
    }
}
