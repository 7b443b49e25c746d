//! The time and the origin of an event, which decide its place in the order of events.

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
    const PRIME: u128 = 0x0100_0000_0000_0000_0000_013b;
    let bytes = parts.iter().flat_map(|part| part.iter().copied().chain([0xff]));
    bytes.fold(0x6c62_272e_07bb_0142_62b8_2175_6295_c58d, |hash, byte| {
        (hash ^ u128::from(byte)).wrapping_mul(PRIME)
    })
}
