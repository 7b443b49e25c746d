//! The leader epochs of a topic, by which a consumer notices that a failover has replaced records.
//!
//! All partitions of a topic have one epoch, and a new master of any of its broker groups begins the next. Each fetched
//! batch has the epoch of its *fetch*, and a master serves a fetch only if [`LeaderEpochs::masters`] names it. A consumer
//! that has read beyond the offset at which a later epoch begins has therefore read records that were lost.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A running consumer checks its position in each new epoch, so a few are enough.
const STARTS_MAX: usize = 4;
/// The time for which a proxy may still hear of a master that has been replaced.
const OUTDATED_SECONDS_MAX: u32 = 30;
/// The Unix time of 2026-01-01, from which epochs count seconds.
const SINCE_SECONDS: i64 = 1_767_225_600;

/// This is a stored form.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderEpochs {
    pub current: i32,
    /// The epoch of the master of each broker group with a partition.
    pub masters: BTreeMap<String, i32>,
    /// For the latest epochs, the first offset of each partition that got a new master.
    starts: BTreeMap<i32, BTreeMap<i32, i64>>,
}

impl LeaderEpochs {
    /// Begins an epoch in which these partitions continue at these offsets.
    ///
    /// Clients ignore the metadata of an earlier epoch for as long as they run. The number follows the time, so that it
    /// also grows if the failover has lost the last change of this record.
    pub fn begin(&mut self, offsets: BTreeMap<i32, i64>, now_ms: i64) {
        self.current = by_time(now_ms).max(self.current.saturating_add(1));
        self.starts.insert(self.current, offsets);
        if self.starts.len() > STARTS_MAX {
            self.starts.pop_first();
        }
    }

    /// Whether a master with this epoch follows the known one. A lower epoch is usually outdated news, but the epochs of
    /// a group also begin anew when its controllers have lost their state.
    pub fn is_new_master(&self, known: i32, epoch: i32, now_ms: i64) -> bool {
        epoch > known
            || epoch < known && by_time(now_ms).abs_diff(self.current) > OUTDATED_SECONDS_MAX
    }

    /// The offset up to which the records that were fetched in an epoch still exist, or `None` if all of them do.
    pub fn end_of(&self, epoch: i32, partition: i32) -> Option<i64> {
        let later = self.starts.iter().filter(|(number, _)| **number > epoch);
        later.filter_map(|(_, offsets)| offsets.get(&partition)).copied().min()
    }
}

fn by_time(now_ms: i64) -> i32 {
    i32::try_from(now_ms / 1000 - SINCE_SECONDS).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_epoch_ends_at_the_lowest_start_of_a_later_one() {
        let mut epochs = LeaderEpochs::default();
        for offsets in [vec![], vec![(0, 50), (1, 7)], vec![(0, 30)], vec![(1, 9)]] {
            epochs.begin(offsets.into_iter().collect(), 0);
        }

        let ends = |partition| [1, 2, 3, 4].map(|epoch| epochs.end_of(epoch, partition));
        assert_eq!(ends(0), [Some(30), Some(30), None, None]);
        assert_eq!(ends(1), [Some(7), Some(9), Some(9), None]);
    }

    #[test]
    fn an_epoch_grows_when_the_record_or_the_clock_has_gone_back() {
        let now_ms = (SINCE_SECONDS + 100) * 1000;
        let mut epochs = LeaderEpochs::default();
        let mut restored = epochs.clone();

        epochs.begin(BTreeMap::new(), now_ms);
        restored.begin(BTreeMap::new(), now_ms + 1000);
        assert_eq!((epochs.current, restored.current), (100, 101));

        epochs.begin(BTreeMap::new(), 0);
        assert_eq!(epochs.current, 101);
    }

    #[test]
    fn a_master_with_a_lower_epoch_is_new_only_after_a_while() {
        let now_ms = (SINCE_SECONDS + 100) * 1000;
        let mut epochs = LeaderEpochs::default();
        epochs.begin(BTreeMap::new(), now_ms);

        let are_new = |at_ms| [4, 5, 6].map(|epoch| epochs.is_new_master(5, epoch, at_ms));
        assert_eq!(are_new(now_ms + 30_000), [false, false, true]);
        assert_eq!(are_new(now_ms + 31_000), [true, false, true]);
    }

    #[test]
    fn the_stored_form_is_stable() {
        let json = r#"{"current":9,"masters":{"broker-a":3},"starts":{"9":{"0":50}}}"#;
        let epochs: LeaderEpochs = serde_json::from_str(json).unwrap();
        assert_eq!(epochs.end_of(8, 0), Some(50));
        assert_eq!(serde_json::to_string(&epochs).unwrap(), json);
    }
}
