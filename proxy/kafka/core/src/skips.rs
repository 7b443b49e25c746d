//! The offsets without records that the fetches of a connection have already passed.
//!
//! KafkaJS and kafka-go advance only behind a record, and otherwise repeat their offset. Such a
//! fetch continues where the last one has stopped, so it passes a run of any length, and waits if
//! the run reaches the end of the partition.

use std::collections::HashMap;
use std::ops::Range;

use crate::error::Refusal;
use crate::reads::Slice;

const PARTITIONS_MAX: usize = 20_000;

/// The id of a topic, and the number of a partition.
type Key = (u128, i32);

#[derive(Debug, Default)]
pub(crate) struct Skips(HashMap<Key, Range<i64>>);

impl Skips {
    /// The offset at which to read for a client that asks for `offset`.
    pub(crate) fn start(&self, key: Key, offset: i64) -> i64 {
        self.0.get(&key).filter(|run| run.contains(&offset)).map_or(offset, |run| run.end)
    }

    /// Records the result of a read. Returns true if it passed only offsets without records, and
    /// more offsets follow.
    pub(crate) fn record(&mut self, key: Key, offset: i64, read: &Result<Slice, Refusal>) -> bool {
        let start = self.start(key, offset);
        match read {
            Ok(slice) if slice.next > offset && slice.bytes() == 0 => {
                if self.0.len() >= PARTITIONS_MAX && !self.0.contains_key(&key) {
                    self.0.clear();
                }
                self.0.insert(key, offset..slice.next);
                start < slice.next && slice.next < slice.end
            }
            // A failover or a restore may give the offsets to other records.
            Err(_) => {
                self.0.remove(&key);
                false
            }
            Ok(_) => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_offset_continues_behind_its_run_until_an_error() {
        let mut skips = Skips::default();
        let until = |next| Ok(Slice::empty(0, 100, next));

        assert!(skips.record((1, 0), 10, &until(50)));
        assert!(!skips.record((1, 0), 10, &until(50)), "the broker had no room");
        assert_eq!([9, 10, 49, 60].map(|offset| skips.start((1, 0), offset)), [9, 50, 50, 60]);
        assert_eq!(skips.start((2, 0), 10), 10, "the topic was created again");

        assert!(!skips.record((1, 0), 10, &until(100)), "the partition ends");
        assert_eq!(skips.start((1, 0), 10), 100);

        skips.record((1, 0), 10, &Err(Refusal::unavailable("")));
        assert_eq!(skips.start((1, 0), 10), 10);
    }
}
