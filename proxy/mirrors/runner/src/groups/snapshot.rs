//! The state of a group at the source at one time: its offsets, and the ledgers of the queues that it pops.

use worker::Queue;

use super::offsets::Offsets;
use super::pop_state::Ledgers;

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Snapshot {
    pub(super) offsets: Offsets,
    pub(super) ledgers: Ledgers,
    /// The offsets in the queues of retired broker groups, which the source no longer has.
    pub(super) retired: Offsets,
}

impl Snapshot {
    /// The offsets and the ledgers are read at different times. A queue of a popped topic gets the offset of its ledger,
    /// because a commit beyond that offset would empty the ledger at the target.
    pub(super) fn new(mut offsets: Offsets, ledgers: Ledgers) -> Self {
        for (queue, by_topic) in &ledgers {
            if let Some((offset, ledger)) = offsets.get_mut(queue).zip(by_topic.get(&queue.topic)) {
                *offset = ledger.state.committed();
            }
        }
        Self { offsets, ledgers, retired: Offsets::new() }
    }

    /// A queue without an offset gets one before its first message, because a consumer might otherwise start at its end.
    pub(super) fn committed(&self, queue: &Queue) -> i64 {
        self.offsets.get(queue).or_else(|| self.retired.get(queue)).copied().unwrap_or(0)
    }

    /// Removes the progress that a reset has undone in a later snapshot.
    pub(super) fn limit_to(&mut self, later: &Self) {
        for (queue, offset) in &mut self.offsets {
            *offset = later.offsets.get(queue).map_or(*offset, |it| (*it).min(*offset));
        }
        self.ledgers.retain(|queue, by_topic| {
            let later = later.ledgers.get(queue);
            by_topic.retain(|topic, ledger| {
                later
                    .and_then(|it| it.get(topic))
                    .is_some_and(|it| it == ledger || it.continues(ledger))
            });
            !by_topic.is_empty()
        });
    }
}
