//! The errors of backups.

use std::io;
use std::path::PathBuf;

use admin::ErrorKind;
use protocol::reply::ReplyCode;

/// Why an operation failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The request cannot be carried out as it was made. Nothing was changed.
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    NotFound(String),
    /// A stored object is missing or has wrong contents. `defect` completes the sentence.
    #[error("the object {object} {defect}")]
    Damaged { object: String, defect: String },
    #[error("cannot {action} in {location}: {reason}")]
    Storage { action: String, location: String, reason: String },
    #[error(transparent)]
    Cluster(#[from] admin::Error),
    #[error("cannot copy the broker group {broker}")]
    Broker { broker: String, source: admin::Error },
    /// A condition that may end soon, such as a failover.
    #[error("{0}")]
    Interrupted(String),
    /// `point` names the restored state, as the next run must select it.
    #[error("the restore of `{topic}` is incomplete; repeat the command with {point} to finish it")]
    Unfinished { topic: String, point: String, source: Box<Self> },
    #[error("cannot write {}", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl Error {
    pub(crate) fn damaged(object: impl Into<String>, defect: impl Into<String>) -> Self {
        Self::Damaged { object: object.into(), defect: defect.into() }
    }

    pub(crate) fn file(path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::File { path: path.into(), source }
    }

    /// Whether another attempt of a backup may succeed.
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Self::Interrupted(_) => true,
            Self::Broker { source, .. } => {
                // A system error is a failed read, as of an object that tiered storage has just deleted.
                let codes = [ReplyCode::ServiceNotAvailable, ReplyCode::SystemError];
                source.kind() == ErrorKind::Unreachable || codes.iter().any(|it| source.is(*it))
            }
            _ => false,
        }
    }
}
