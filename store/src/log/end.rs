//! The end of the log, where appends take place.

use std::sync::Arc;

use crate::log::segment::Segment;

/// The store time may be at most this far ahead of the clock. After a small backward clock step, store times stay
/// monotonic. After a larger step they follow the clock, so that a wrong clock has no lasting effect.
pub const STORE_TIME_LEAD_MAX_MS: i64 = 1000;

/// The state of the log end. Its mutex is the log lock, which orders all appends.
#[derive(Debug)]
pub(crate) struct Log {
    pub(crate) segment: Arc<Segment>,
    pub(crate) position: u64,
    /// The store time of the last message. It decreases only if the clock is set back by more than the allowed lead.
    pub(crate) store_timestamp: i64,
    pub(crate) next_prepared: bool,
    pub(crate) closed: bool,
    pub(crate) messages: u64,
    /// The current log file has been written up to this position, with records or with zeros.
    pub(crate) zeroed: u64,
    /// Whether the log is a replica, which accepts only records from its master.
    pub(crate) is_replica: bool,
}
