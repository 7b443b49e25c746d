//! Decides how long a fetch waits, and when it returns. It does no I/O.

use std::time::Instant;

use crate::reads::Slice;

/// The time for which a fetch with a shorter wait may look for a record behind replaced values.
const SEARCH_MIN_MS: u32 = 2000;
/// The version of Fetch that kafka-go sends. sarama can send it too, and takes a cut batch for an
/// oversized record.
pub(super) const KAFKA_GO_VERSION: i16 = 10;

/// The wait that a client has asked for.
#[derive(Debug, Clone, Copy)]
pub(super) struct Wait {
    pub(super) started: Instant,
    /// The client's `fetch.max.wait.ms`.
    pub(super) wait_ms: u32,
    /// The client's `fetch.min.bytes`.
    pub(super) bytes_min: u32,
    /// The version of the request.
    pub(super) version: i16,
}

impl Wait {
    /// The time for which the next read may wait at the brokers.
    pub(super) fn left_ms(&self, now: Instant) -> u32 {
        self.wait_ms.saturating_sub(self.elapsed_ms(now))
    }

    /// Whether a fetch that has found `bytes` reads on, after a partition had only offsets without
    /// records.
    pub(super) fn searches_on(&self, bytes: usize, now: Instant) -> bool {
        // Soon after the wait, kafka-go closes its connection, and the search would have to begin
        // again.
        let search_ms = match self.version {
            KAFKA_GO_VERSION => self.wait_ms / 2,
            _ => self.wait_ms.max(SEARCH_MIN_MS),
        };
        bytes == 0 && self.elapsed_ms(now) < search_ms
    }

    /// Whether a fetch that has found `bytes` has enough, or has no time left.
    pub(super) fn is_over(&self, bytes: usize, now: Instant) -> bool {
        self.left_ms(now) == 0 || bytes >= self.bytes_min as usize
    }

    fn elapsed_ms(&self, now: Instant) -> u32 {
        now.duration_since(self.started).as_millis() as u32
    }
}

/// Whether waiting can add records to a partition. One that has more than it may return is
/// reported at once.
pub(super) fn can_grow(slice: &Slice, bytes_max: u32) -> bool {
    slice.next >= slice.end && slice.bytes() < bytes_max as usize
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use remoting::clock;

    use super::*;

    #[test]
    fn a_fetch_waits_for_its_minimum_and_searches_until_it_has_a_record() {
        let started = clock::instant();
        for (version, wait_ms, elapsed_ms, bytes, left_ms, is_over, searches_on) in [
            (12, 500, 0, 0, 500, false, true),
            (12, 500, 499, 99, 1, false, false),
            (12, 500, 10, 100, 490, true, false),
            (12, 500, 500, 0, 0, true, true),
            (12, 0, 1999, 0, 0, true, true),
            (12, 0, 2000, 0, 0, true, false),
            (12, 5000, 4999, 0, 1, false, true),
            (12, 5000, 5000, 0, 0, true, false),
            (KAFKA_GO_VERSION, 500, 249, 0, 251, false, true),
            (KAFKA_GO_VERSION, 500, 250, 0, 250, false, false),
        ] {
            let wait = Wait { started, wait_ms, bytes_min: 100, version };
            let now = started + Duration::from_millis(elapsed_ms);

            let found = (wait.left_ms(now), wait.is_over(bytes, now), wait.searches_on(bytes, now));
            assert_eq!(found, (left_ms, is_over, searches_on), "{wait:?} {elapsed_ms} {bytes}");
        }
    }

    #[test]
    fn only_a_partition_that_was_read_to_its_end_and_has_room_can_grow() {
        for (end, next, bytes, expected) in [
            (10, 10, 0, true),
            (10, 10, 99, true),
            (10, 10, 100, false),
            (10, 9, 1, false),
            // The broker group has not answered yet.
            (-1, 5, 0, true),
        ] {
            let slice = Slice { start: 0, end, next, records: vec![vec![0_u8; bytes].into()] };
            assert_eq!(can_grow(&slice, 100), expected, "{end} {next} {bytes}");
        }
    }
}
