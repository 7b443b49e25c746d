//! The errors of the store.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use protocol::level::LevelTooLow;
use protocol::light::NotLight;
use protocol::record::EncodeError;
use rustix::io::Errno;

#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("{} is in use by another broker (its lock file is held)", .0.display())]
    InUse(PathBuf),
    #[error("cannot {what} {}: {error}", path.display())]
    Io { what: &'static str, path: PathBuf, error: io::Error },
    #[error("{} is not a log file: {why}", path.display())]
    NotALog { path: PathBuf, why: String },
    #[error(
        "the log lacks the positions {start} to {end}, so {} is missing; put the file back, or move the store away \
         and let the broker copy it from another replica, or restore a backup",
        path.display()
    )]
    MissingFile { path: PathBuf, start: u64, end: u64 },
    #[error(
        "the log ends at position {end}, but it was durable up to {durable}; restore the missing files, or \
         remove {} to start with the remaining data",
        state.display()
    )]
    LogTooShort { end: u64, durable: u64, state: PathBuf },
    #[error(
        "cannot truncate the log at position {position}, because it starts at {min}; replicate it again from another broker"
    )]
    CutTooEarly { position: u64, min: u64 },
    #[error(transparent)]
    Queues(#[from] TooManyQueues),
}

impl OpenError {
    pub(crate) fn io(
        what: &'static str,
        path: impl Into<PathBuf>,
    ) -> impl FnOnce(io::Error) -> OpenError {
        let path = path.into();
        move |error| OpenError::Io { what, path, error }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the store has reached its limit of {max} queues")]
pub struct TooManyQueues {
    pub max: u32,
}

/// Whether the error means that the file system is out of space.
pub(crate) fn is_full(error: &io::Error) -> bool {
    let full = [Errno::NOSPC, Errno::DQUOT, Errno::FBIG];
    full.iter().any(|errno| error.raw_os_error() == Some(errno.raw_os_error()))
}

/// The reason why a message was not added to a batch. The batch is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PushError {
    #[error(transparent)]
    Encode(#[from] EncodeError),
    #[error("the stored message would take {bytes} bytes; the limit is {max}")]
    MessageTooLarge { bytes: usize, max: usize },
    #[error("the batch would take {bytes} bytes; the limit is {max}")]
    GroupTooLarge { bytes: usize, max: usize },
    #[error("a Kafka batch must have 1 to 65,535 records, and at most one for each of its bytes")]
    BatchCount,
    #[error(transparent)]
    Level(#[from] LevelTooLow),
    #[error(transparent)]
    NotLight(#[from] NotLight),
    #[error(transparent)]
    Queues(#[from] TooManyQueues),
}

/// The reason why a batch was not appended. None of its messages is stored, and the append can be retried.
#[derive(Clone, Debug, thiserror::Error)]
pub enum AppendError {
    #[error("the store is closed")]
    Closed,
    #[error("this broker is a replica and accepts messages only from its master")]
    IsCopy,
    #[error(
        "a queue is moving to another broker or is changing, so the messages were not stored; send them again"
    )]
    Sealed,
    #[error("the disk is full ({used_percent}% used, {available_bytes} bytes left){}", waits_for.as_deref().unwrap_or_default())]
    DiskFull { used_percent: u8, available_bytes: u64, waits_for: Option<Arc<str>> },
    #[error(
        "appends are paused: {bytes} bytes of queue and key index data cannot be written to the disk"
    )]
    Unwritten { bytes: usize },
    #[error(
        "{unsynced_bytes} bytes are not yet flushed; retry when the log is durable up to position {wait_for}"
    )]
    Unsynced { unsynced_bytes: u64, wait_for: u64 },
    #[error("the log cannot be written: {0}")]
    Write(Arc<io::Error>),
    #[error(transparent)]
    Flush(#[from] FlushError),
}

/// A flush failed. After a disk error the log accepts no more appends, because its contents on disk are unknown.
#[derive(Clone, Debug, thiserror::Error)]
pub enum FlushError {
    #[error("flushing the log failed, so the store accepts no more writes: {0}")]
    Disk(Arc<io::Error>),
    #[error("the store was closed before position {0} was durable")]
    Closed(u64),
}
