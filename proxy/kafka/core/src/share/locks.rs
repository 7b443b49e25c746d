//! The records that one share session holds, as ranges of offsets. It does no I/O.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use kafka_protocol::error::ResponseError;
use protocol::pop_queues::{Decision, Delivery, SettledRange};

use crate::error::Refusal;

/// The offsets at which a consumer sees the messages of retry topics begin here. No partition ever
/// grows that far.
const RETRIES_FROM: i64 = 1 << 62;
/// Each queue of a retry topic has this many bits for its offsets. The bits above are a hash of
/// the queue's name, with this many values.
const RETRY_OFFSET_BITS: u32 = 42;
const RETRY_SLOTS: i64 = 1 << 19;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionId {
    pub topic: u128,
    pub index: i32,
}

/// The pop from which records came. An acknowledgement names only their partition and offsets.
#[derive(Debug, PartialEq, Eq)]
pub struct Origin {
    pub partition: PartitionId,
    pub broker: String,
    pub delivery: Delivery,
    /// The offset in the partition minus the offset in the broker's queue.
    pub shift: i64,
}

/// The records from `first` to `last` of one delivery, with the offsets that the consumer sees.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lock {
    pub origin: Arc<Origin>,
    pub first: i64,
    pub last: i64,
    pub until: Instant,
}

/// Records on their way from the session to their broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decided {
    pub lock: Lock,
    pub decision: Decision,
}

#[derive(Debug, Default)]
pub struct Locks {
    /// By partition and first offset. The ranges do not overlap.
    ranges: BTreeMap<(PartitionId, i64), Lock>,
    records: usize,
    /// No lock expires before this time.
    earliest: Option<Instant>,
}

impl Origin {
    pub fn new(partition: PartitionId, broker: String, delivery: Delivery) -> Self {
        let mut shift = 0;
        if delivery.is_retry {
            // Every proxy derives the same offset for a message, and none that another record has.
            let name = broker.bytes().chain(delivery.queue_id.to_be_bytes());
            let slot = i64::from(protocol::fnv::hash32(name)) % RETRY_SLOTS;
            shift = RETRIES_FROM + (slot << RETRY_OFFSET_BITS);
        }
        Self { partition, broker, delivery, shift }
    }
}

impl Lock {
    fn count(&self) -> usize {
        (self.last - self.first + 1) as usize
    }
}

impl Decided {
    /// The range with the offsets of the broker's queue.
    pub fn at_broker(&self) -> SettledRange {
        let Lock { origin, first, last, .. } = &self.lock;
        let decision = self.decision;
        SettledRange { first: first - origin.shift, last: last - origin.shift, decision }
    }
}

impl Locks {
    /// The number of records, including those that have expired since the last [`Self::expire`].
    pub fn records(&self) -> usize {
        self.records
    }

    /// Whether a record is on its last delivery.
    pub fn has_last_delivery(&self) -> bool {
        self.ranges.values().any(|lock| lock.origin.delivery.is_last)
    }

    /// Adds a lock. It replaces the locks of earlier deliveries of the same records.
    pub fn insert(&mut self, lock: Lock) {
        self.cut(lock.origin.partition, lock.first, lock.last);
        self.earliest = self.earliest.into_iter().chain([lock.until]).min();
        self.put(lock);
    }

    /// Forgets the locks that have expired. The broker delivers their records again by itself.
    pub fn expire(&mut self, now: Instant) {
        if self.earliest.is_some_and(|earliest| earliest <= now) {
            self.ranges.retain(|_, lock| lock.until > now);
            self.records = self.ranges.values().map(Lock::count).sum();
            self.earliest = self.ranges.values().map(|lock| lock.until).min();
        }
    }

    /// Removes the records that a consumer has acknowledged in one partition. As in Kafka, nothing
    /// changes unless the session holds all of them. The ranges must not overlap.
    pub fn acknowledge(
        &mut self,
        partition: PartitionId,
        ranges: &[SettledRange],
    ) -> Result<Vec<Decided>, Refusal> {
        if let Some(offset) = ranges.iter().find_map(|range| self.first_missing(partition, range)) {
            let message = format!(
                "this member does not hold the record at offset {offset}; its lock may have \
                 expired (`share.record.lock.duration.ms`)"
            );
            return Err(Refusal::new(ResponseError::InvalidRecordState, message));
        }

        let mut decided = Vec::new();
        for &SettledRange { first, last, decision } in ranges {
            let locks = self.cut(partition, first, last);
            decided.extend(locks.into_iter().map(|lock| Decided { lock, decision }));
        }
        Ok(decided)
    }

    /// Removes all records, at the end of the session.
    pub fn release_all(&mut self) -> Vec<Decided> {
        let locks = std::mem::take(self).ranges.into_values();
        locks.map(|lock| Decided { lock, decision: Decision::Release }).collect()
    }

    fn first_missing(&self, partition: PartitionId, range: &SettledRange) -> Option<i64> {
        let mut next = range.first;
        for lock in self.overlapping(partition, range.first, range.last) {
            if lock.first > next {
                break;
            }
            next = lock.last + 1;
        }
        (next <= range.last).then_some(next)
    }

    fn overlapping(
        &self,
        partition: PartitionId,
        first: i64,
        last: i64,
    ) -> impl Iterator<Item = &Lock> {
        let before = self.ranges.range((partition, i64::MIN)..(partition, first)).next_back();
        let before = before.filter(|(_, lock)| lock.last >= first);
        let within = self.ranges.range((partition, first)..=(partition, last));
        before.into_iter().chain(within).map(|(_, lock)| lock)
    }

    /// Removes the records of a range, and returns their locks.
    fn cut(&mut self, partition: PartitionId, first: i64, last: i64) -> Vec<Lock> {
        let mut locks = Vec::from_iter(self.overlapping(partition, first, last).cloned());
        for lock in &mut locks {
            self.ranges.remove(&(partition, lock.first));
            self.records -= lock.count();

            if lock.first < first {
                self.put(Lock { last: first - 1, ..lock.clone() });
                lock.first = first;
            }
            if lock.last > last {
                self.put(Lock { first: last + 1, ..lock.clone() });
                lock.last = last;
            }
        }
        locks
    }

    fn put(&mut self, lock: Lock) {
        self.records += lock.count();
        self.ranges.insert((lock.origin.partition, lock.first), lock);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use remoting::clock;

    use super::*;

    fn origin(index: i32, broker: &str, delivery: Delivery) -> Arc<Origin> {
        Arc::new(Origin::new(PartitionId { topic: 1, index }, broker.to_owned(), delivery))
    }

    #[test]
    fn the_offsets_of_a_retry_queue_never_change() {
        let delivery = Delivery { is_retry: true, queue_id: 3, ..Delivery::default() };
        assert_eq!(origin(0, "broker-a", delivery).shift, (1 << 62) + (448_027 << 42));
    }

    #[test]
    fn ranges_behave_like_one_lock_for_each_record() {
        for seed in 1..=200_u64 {
            let mut state = seed;
            let mut random = |below: i64| {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                (state >> 33) as i64 % below
            };
            let started = clock::instant();
            let mut locks = Locks::default();
            // The step at which each record was delivered. A lock lasts ten steps.
            let mut model = BTreeMap::<(i32, i64), i64>::new();

            for step in 0..100 {
                let at = |step: i64| started + Duration::from_secs(step as u64);
                locks.expire(at(step));
                model.retain(|_, popped| *popped + 10 > step);

                let index = random(2) as i32;
                let first = random(20);
                let last = first + random(6);
                let origin =
                    origin(index, "a", Delivery { popped_ms: step, ..Delivery::default() });
                if random(2) == 0 {
                    locks.insert(Lock { origin, first, last, until: at(step + 10) });
                    model.extend((first..=last).map(|offset| ((index, offset), step)));
                    continue;
                }

                let held = |offset| Some((offset, *model.get(&(index, offset))?));
                let expected: Option<Vec<_>> = (first..=last).map(held).collect();
                let range = SettledRange { first, last, decision: Decision::Accept };
                let records = |Decided { lock, .. }| {
                    (lock.first..=lock.last).map(move |at| (at, lock.origin.delivery.popped_ms))
                };
                let found = locks.acknowledge(origin.partition, &[range]).ok();
                let found = found.map(|all| Vec::from_iter(all.into_iter().flat_map(records)));
                assert_eq!(found, expected, "seed {seed}");

                for (offset, _) in expected.into_iter().flatten() {
                    model.remove(&(index, offset));
                }
                assert_eq!(locks.records(), model.len(), "seed {seed}");
            }
        }
    }

    #[test]
    fn each_retry_queue_has_its_own_offsets_beyond_those_of_the_partition() {
        let shift = |broker, is_retry, queue_id| {
            origin(0, broker, Delivery { is_retry, queue_id, ..Delivery::default() }).shift
        };
        assert_eq!(shift("broker-a", false, 3), 0);

        let mut shifts = [("broker-a", 0), ("broker-a", 1), ("broker-b", 0), ("broker-b", 1)]
            .map(|(broker, queue_id)| shift(broker, true, queue_id));
        shifts.sort_unstable();
        assert!(shifts[0] >= RETRIES_FROM);
        assert!(shifts.windows(2).all(|pair| pair[1] - pair[0] >= 1 << RETRY_OFFSET_BITS));
    }
}
