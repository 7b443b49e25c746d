//! Tracks which delayed messages are finished, in a few numbers regardless of the message count.
//!
//! Messages are delivered in their order, so one that was delivered says that all before it were, of those that were
//! known then. What comes late, or when the clock was set back, is not among those.

use crate::Entry;

/// What a broker writes into its log, in the same group as the messages it is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Everything up to this message is delivered, of what lies before `end` in the log.
    Delivered { due_ms: i64, position: u64, end: u64 },
    /// What waits in this range of the log was written again further on.
    Rolled { from: u64, to: u64 },
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// `(due_ms, position, end)`: each is due before the one in front of it and ends behind it.
    steps: Vec<(i64, u64, u64)>,
    /// Apart from each other, in order.
    rolled: Vec<(u64, u64)>,
}

impl Progress {
    pub fn apply(&mut self, change: Change) {
        match change {
            Change::Delivered { due_ms, position, end } => {
                let covered = |step: &(i64, u64, u64)| {
                    (step.0, step.1) <= (due_ms, position) && step.2 <= end
                };
                self.steps.retain(|step| !covered(step));
                self.steps.push((due_ms, position, end));
            }
            Change::Rolled { from, to } => {
                let mut from = from;
                let mut to = to;
                self.rolled.retain(|range| {
                    let touches = range.0 <= to && from <= range.1;
                    if touches {
                        (from, to) = (from.min(range.0), to.max(range.1));
                    }
                    !touches
                });
                let at = self.rolled.partition_point(|range| range.0 < from);
                self.rolled.insert(at, (from, to));
            }
        }
    }

    pub fn is_done(&self, entry: &Entry) -> bool {
        let position = entry.position();
        let delivered = self.steps.iter().any(|(due_ms, last, end)| {
            // A recall counts until everything is delivered that is due with it.
            let passed = if entry.is_recall() {
                entry.due_ms < *due_ms
            } else {
                (entry.due_ms, position) <= (*due_ms, *last)
            };
            passed && position < *end
        });
        delivered || self.rolled.iter().any(|range| (range.0..range.1).contains(&position))
    }

    /// Whether a change says nothing new.
    pub fn covers(&self, change: &Change) -> bool {
        match *change {
            Change::Delivered { due_ms, position, end } => {
                let mut steps = self.steps.iter();
                steps.any(|step| (step.0, step.1) >= (due_ms, position) && step.2 >= end)
            }
            Change::Rolled { from, to } => {
                self.rolled.iter().any(|range| range.0 <= from && to <= range.1)
            }
        }
    }

    /// Up to when everything was delivered that lies before this end.
    pub(crate) fn delivered_ms(&self, end: u64) -> Option<i64> {
        self.steps.iter().filter(|step| end <= step.2).map(|step| step.0).max()
    }

    /// Up to where everything is done with, or was written again.
    pub fn rolled_to(&self) -> u64 {
        self.rolled.first().filter(|range| range.0 == 0).map_or(0, |range| range.1)
    }

    /// The whole, for a snapshot: applied to nothing, they give this again.
    pub fn changes(&self) -> impl Iterator<Item = Change> {
        let steps = self.steps.iter();
        let steps =
            steps.map(|&(due_ms, position, end)| Change::Delivered { due_ms, position, end });
        steps.chain(self.rolled.iter().map(|&(from, to)| Change::Rolled { from, to }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_came_late_is_not_taken_for_delivered() {
        let mut progress = Progress::default();
        progress.apply(Change::Delivered { due_ms: 100, position: 7, end: 50 });
        let done = |progress: &Progress, due_ms, position| {
            progress.is_done(&Entry::message(due_ms, position, 0, 0))
        };
        for (due_ms, position, expected) in
            [(99, 49, true), (100, 7, true), (100, 8, false), (99, 50, false), (101, 1, false)]
        {
            assert_eq!(done(&progress, due_ms, position), expected, "{due_ms} {position}");
        }
        // It is delivered itself, which says nothing of what is due later.
        progress.apply(Change::Delivered { due_ms: 90, position: 50, end: 60 });
        assert!(done(&progress, 90, 50) && done(&progress, 99, 49));
        assert!(!done(&progress, 95, 55), "it came after the first and is due after the second");
        progress.apply(Change::Delivered { due_ms: 200, position: 3, end: 70 });
        assert_eq!(progress.changes().count(), 1);
        assert!(done(&progress, 95, 55));
        let mut again = Progress::default();
        progress.apply(Change::Rolled { from: 10, to: 20 });
        progress.apply(Change::Rolled { from: 0, to: 5 });
        progress.changes().for_each(|change| again.apply(change));
        assert_eq!(again, progress);
        assert!(done(&progress, 900, 4) && !done(&progress, 900, 5) && done(&progress, 900, 19));
        assert_eq!(progress.rolled_to(), 5);
        progress.apply(Change::Rolled { from: 5, to: 10 });
        assert_eq!(progress.rolled_to(), 20);
    }

    #[test]
    fn a_recall_counts_until_its_millisecond_is_over() {
        let mut progress = Progress::default();
        let recall = Entry::recall(100, 9, 0, 0);
        progress.apply(Change::Delivered { due_ms: 100, position: 7, end: 50 });
        assert!(!progress.is_done(&recall));
        progress.apply(Change::Delivered { due_ms: 101, position: 8, end: 50 });
        assert!(progress.is_done(&recall));
    }
}
