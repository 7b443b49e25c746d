//! The errors of the client, and the error codes of Kafka that it acts on.

use connector::{SinkError, SourceError};
use kafka_protocol::error::ResponseError;

pub(crate) type Result<T> = std::result::Result<T, Error>;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(crate) struct Error {
    pub(crate) message: String,
    /// The error that a broker has answered with, if any.
    pub(crate) code: Option<ResponseError>,
}

impl Error {
    pub(crate) fn new(message: impl ToString) -> Self {
        Self { message: message.to_string(), code: None }
    }

    /// Fails unless `code` is zero. `action` completes the sentence "Kafka refuses to …".
    pub(crate) fn check(code: i16, action: impl FnOnce() -> String) -> Result<()> {
        let Some(error) = ResponseError::try_from_code(code) else { return Ok(()) };
        let reason = match error {
            ResponseError::UnknownTopicOrPartition => "the topic or partition does not exist",
            ResponseError::TopicAuthorizationFailed => "the user has no right to this topic",
            ResponseError::GroupAuthorizationFailed => "the user has no right to this group",
            ResponseError::UnknownMemberId => "other consumers are running in this group",
            ResponseError::MessageTooLarge => "the record exceeds the topic's `max.message.bytes`",
            ResponseError::NotEnoughReplicas => "fewer than `min.insync.replicas` are in sync",
            _ => "the broker reports an error",
        };
        let message = format!("Kafka refuses to {}: {reason} ({error}, code {code})", action());
        Err(Self { message, code: Some(error) })
    }

    /// Whether the request can succeed with fresh metadata.
    pub(crate) fn is_stale_metadata(&self) -> bool {
        use ResponseError as E;
        matches!(
            self.code,
            Some(
                E::NotLeaderOrFollower
                    | E::LeaderNotAvailable
                    | E::ReplicaNotAvailable
                    | E::UnknownTopicOrPartition
                    | E::UnknownTopicId
                    | E::InconsistentTopicId
                    | E::FencedLeaderEpoch
                    | E::UnknownLeaderEpoch
                    | E::OffsetNotAvailable
                    | E::NotCoordinator
                    | E::CoordinatorNotAvailable
                    | E::CoordinatorLoadInProgress
            )
        )
    }

    /// Whether the broker has rejected a record batch because of its contents.
    pub(crate) fn is_bad_record(&self) -> bool {
        use ResponseError as E;
        matches!(
            self.code,
            Some(
                E::MessageTooLarge | E::RecordListTooLarge | E::InvalidRecord | E::InvalidTimestamp
            )
        )
    }
}

pub(crate) fn malformed() -> Error {
    Error::new("the server has sent data that does not follow Kafka's protocol")
}

impl From<kafka_wire::Error> for Error {
    fn from(error: kafka_wire::Error) -> Self {
        match error {
            kafka_wire::Error::Malformed => malformed(),
            kafka_wire::Error::OldFormat(_) => {
                Self::new(format!("{error}; set `start` to a later time"))
            }
            _ => Self::new(error),
        }
    }
}

impl From<SinkError> for Error {
    fn from(error: SinkError) -> Self {
        Self::new(error.message)
    }
}

impl From<Error> for SinkError {
    fn from(error: Error) -> Self {
        Self::retryable(error.message)
    }
}

impl From<Error> for SourceError {
    fn from(error: Error) -> Self {
        Self(error.message)
    }
}
