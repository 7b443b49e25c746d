//! The reasons why an event, a window or a stored record cannot be processed.

use crate::time;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error(
        "the event is late: its time is {}, and the watermark has reached {}; increase `time.lateness` or \
         `time.idle` to accept such events",
        time::format(*.time_ms),
        time::format(*.watermark_ms)
    )]
    Late { time_ms: i64, watermark_ms: i64 },
    #[error(
        "the event is late for some of its windows, and is counted in the others: its time is {}, and the watermark \
         has reached {}; increase `time.lateness` or `time.idle` to count such events in all windows",
        time::format(*.time_ms),
        time::format(*.watermark_ms)
    )]
    PartlyLate { time_ms: i64, watermark_ms: i64 },
    #[error(
        "the state of the key would have {bytes} bytes, and the limit is {limit}; keep less data, or use a key \
         with more distinct values"
    )]
    TooLarge { bytes: usize, limit: usize },
    #[error(
        "the old row of this change was never added to the total, so only its new row counts; reset the flow to a \
         position that includes the snapshot of the table"
    )]
    UnknownRow,
    #[error(
        "the total has a negative count, or a sum without rows, because a row was subtracted that had not been added; \
         reset the flow to a position that includes the snapshot of the table"
    )]
    ImpossibleTotal,
    #[error("{0}")]
    Invalid(String),
    /// An error of the user's JavaScript or SQL.
    #[error("{message}")]
    Code { message: String, line: Option<u32> },
    #[error("the record has format {0}, which this release cannot read; upgrade the proxy")]
    Version(u8),
    #[error("the stored record is damaged")]
    Damaged,
}
