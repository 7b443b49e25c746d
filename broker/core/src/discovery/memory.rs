//! The state of discovery that is not in the log.

use parking_lot::Mutex;
use store::Store;

use super::table::Table;
use super::tally::{Pending, Tally};
use crate::per_thread::PerThread;

/// A thread whose tally has more keys merges it, unless the table is in use.
const TALLY_KEYS_MAX: usize = 4096;
/// A pass over a large table takes long, so sends wait for the table only beyond this number of keys.
const WAITING_KEYS_MAX: usize = 64 * TALLY_KEYS_MAX;
/// The table is visited once in a period for up to this number of topics, and proportionally less often for more.
const TOPICS_PER_PERIOD: usize = 100_000;
/// A snapshot in a closed log file is renewed at this age, well before the usual retention deletes it on a replica.
const SNAPSHOT_AGE_MAX_MS: i64 = 12 * 3_600_000;
const CHANGES_MIN: usize = 1000;

#[derive(Debug, Default)]
pub struct Discovery {
    pub(crate) tallies: PerThread<Mutex<Tally>>,
    pub table: Mutex<Table>,
    /// Locked before `table`, while records are read or written.
    pub(super) log: Mutex<Log>,
}

/// The records that a start would read.
#[derive(Debug, Default)]
pub(super) struct Log {
    pub is_loaded: bool,
    /// The log position and the time of the first one.
    pub first: Option<(u64, i64)>,
    /// The rows that were written after the last snapshot.
    pub changes: usize,
    pub has_failed: bool,
    /// The periods since the last pass over the table.
    periods: usize,
}

impl Log {
    /// Counts a period, and returns whether it includes a pass over the table.
    pub(super) fn is_pass_due(&mut self, topics: usize) -> bool {
        self.periods =
            if self.periods >= topics / TOPICS_PER_PERIOD { 0 } else { self.periods + 1 };
        self.periods == 0
    }

    pub(super) fn needs_snapshot(&self, store: &Store, rows: usize, now_ms: i64) -> bool {
        let file = |position: u64| position / store.file_bytes();
        let is_at_risk = self.first.is_some_and(|(position, written_ms)| {
            position < store.min_position()
                || now_ms - written_ms > SNAPSHOT_AGE_MAX_MS
                    && file(position) != file(store.appended_position())
        });
        self.has_failed || self.changes > CHANGES_MIN + 2 * rows || is_at_risk && rows > 0
    }
}

impl Discovery {
    /// Counts the messages of a commit. Other threads lock `tally` only to merge it.
    pub(crate) fn stored(&self, tally: &Mutex<Tally>, pending: &Pending, now_ms: i64) {
        if pending.is_empty() {
            return;
        }
        let keys = {
            let mut tally = tally.lock();
            tally.add(pending, now_ms);
            tally.len()
        };
        if keys > WAITING_KEYS_MAX || keys > TALLY_KEYS_MAX && !self.table.is_locked() {
            self.merge_one(tally);
        }
    }

    pub(super) fn merge(&self) {
        self.tallies.all().iter().for_each(|tally| self.merge_one(tally));
    }

    fn merge_one(&self, tally: &Mutex<Tally>) {
        let taken = std::mem::take(&mut *tally.lock());
        let mut table = self.table.lock();
        taken.visit(|topic, name, producer, counts| table.count(topic, name, producer, counts));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::discovery::tally::{Labels, Producer};

    #[test]
    fn sends_to_many_topics_do_not_wait_for_a_pass_over_the_table() {
        let discovery = Discovery::default();
        let tally = discovery.tallies.here();
        let mut pending = Pending::new([127, 0, 0, 1].into());
        let producer = Producer(protocol::body::catalog::ProducerKind::Group, b"g");
        for topic in 0..=TALLY_KEYS_MAX {
            pending.change_topic();
            pending.add(&topic.to_string(), Labels::default(), producer, 0, 1);
        }
        let pass = discovery.table.lock();
        discovery.stored(&tally, &pending, 1);
        drop(pass);
        discovery.stored(&tally, &pending, 1);
        let (topics, _) = discovery.table.lock().page("", usize::MAX, 1);
        assert_eq!(topics.len(), TALLY_KEYS_MAX + 1);
        assert!(topics.iter().all(|topic| topic.sent[0].messages == 2));
    }

    #[test]
    fn a_large_table_is_visited_less_often() {
        for (topics, passes) in [(0, 20), (99_999, 20), (100_000, 10), (990_000, 2)] {
            let mut log = Log::default();
            assert_eq!((0..20).filter(|_| log.is_pass_due(topics)).count(), passes, "{topics}");
        }
    }
}
