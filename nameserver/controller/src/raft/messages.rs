//! The JSON between controllers. Controllers of two releases share a group, so these forms must not follow openraft's.

use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use serde::{Deserialize, Serialize};

use super::chunks::Chunk;
use super::types::{LogId, NodeId, Types, Vote};

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Envelope {
    pub(super) group: String,
    pub(super) to: To,
    pub(super) asked: Asked,
}

/// The intended recipient. Another controller at the same address refuses the request.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum To {
    Name(String),
    Id(NodeId),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Asked {
    Hello,
    Vote { vote: Vote, last_log_id: Option<LogId> },
    Append(AppendEntriesRequest<Types>),
    Install(Box<Chunk>),
}

/// The identity of a controller, and the index of the last entry of its log.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Hello {
    pub(super) id: NodeId,
    pub(super) last: Option<u64>,
    /// It is the only voter of its log.
    #[serde(default)]
    pub(super) is_alone: bool,
}

/// The reply to every request but `Hello`. The caller repeats its request after any error, and does not interpret it.
pub(super) type Reply<T> = Result<T, serde_json::Value>;

/// The reply to `Append`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum AppendReply {
    Success,
    /// The follower does not have the entry that precedes those of the request.
    Conflict,
    HigherVote(Vote),
}

impl AppendReply {
    pub(super) fn new(result: AppendResult<Types>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }

    /// The result of a request for the entries after `previous`, up to `last`. Returns `None` for a conflict before the
    /// first entry, which no correct follower reports.
    pub(super) fn into_result(
        self,
        previous: Option<LogId>,
        last: Option<LogId>,
    ) -> Option<AppendResult<Types>> {
        Some(match self {
            Self::Success => Ok(last),
            Self::Conflict => Err(AppendError::Conflict { log_id: previous?, hint: None }),
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}
