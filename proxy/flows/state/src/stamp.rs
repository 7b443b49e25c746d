//! The time and the origin of an event, which decide its place in the order of events.

use protocol::fnv;

/// An event that is further ahead of its store time has a wrong date.
pub const FUTURE_MS_MAX: i64 = 3_600_000;

/// The time and the origin of an event. Events are ordered by time, then queue, then offset, so the order does not
/// depend on how the inputs of a task are interleaved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stamp {
    pub time_ms: i64,
    /// The watermark of the source queue before this event, or `i64::MIN`.
    pub watermark_ms: i64,
    /// A number for the source queue that stays the same for the life of the flow, or [`Stamp::NO_QUEUE`].
    pub queue: u32,
    /// The offset of the source message.
    pub offset: i64,
}

impl Stamp {
    /// The queue of an event that no source message caused, such as the result of a window.
    pub const NO_QUEUE: u32 = u32::MAX;
    /// The stamp of a record that cannot be read.
    pub const UNKNOWN: Self =
        Self { time_ms: 0, watermark_ms: i64::MIN, queue: Self::NO_QUEUE, offset: 0 };

    /// The stamp of a result of a window or a timer. Results of the same time are ordered by a hash of their key.
    pub(crate) fn of_result(time_ms: i64, key: &[u8]) -> Self {
        let offset = hash(&[key]) as i64;
        Self { time_ms, watermark_ms: i64::MIN, queue: Self::NO_QUEUE, offset }
    }

    /// The queue and the offset of the source message, if the event has one.
    pub fn position(&self) -> Option<(u32, i64)> {
        (self.queue != Self::NO_QUEUE).then_some((self.queue, self.offset))
    }
}

/// A hash that is the same in every release: 128-bit FNV-1a, with a separator after each part.
pub fn hash(parts: &[&[u8]]) -> u128 {
    fnv::hash128(fnv::separated(parts.iter().copied()))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_hash_that_state_stores_never_changes() {
        let parts = ["orders", "", "上海"].map(str::as_bytes);
        assert_eq!(super::hash(&parts), 0xd1f7_87f4_e0a3_3167_b660_577b_d6c5_89a7);
    }
}
