//! The errors of the SDK, and what a user can do about each.

use std::time::Duration;

use protocol::grpc::{self, Code};

/// The reason why a call failed.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// An argument is invalid. The same call will fail again.
    #[error("{what} cannot be used: {why}")]
    Invalid { what: &'static str, why: String },
    /// No proxy could be reached. The SDK keeps reconnecting in the background.
    #[error(
        "no server could be reached at {endpoints} ({reason}); check the address and the TLS \
         setting, and that a proxy is running"
    )]
    Unreachable { endpoints: String, reason: String },
    /// The server did not respond in time. It may still have carried out the request.
    #[error("the request timed out after {0:?}; the server may still have carried it out")]
    TimedOut(Duration),
    /// A rate limit or a quota of the server is exceeded.
    #[error("the server throttled the request ({reason}); reduce the rate or retry later")]
    Throttled { reason: String },
    /// The topic does not exist.
    #[error("topic {topic} does not exist; create it or check its name")]
    TopicNotFound { topic: String },
    /// The consumer group does not exist.
    #[error("the consumer group does not exist ({reason}); create it first")]
    GroupNotFound { reason: String },
    /// The server did not accept the credentials.
    #[error("authentication failed ({reason}); check the access key and secret")]
    Unauthenticated { reason: String },
    /// The user lacks the permission for this request.
    #[error("permission denied ({reason}); ask an administrator to grant the permission")]
    Forbidden { reason: String },
    /// The message is already acknowledged, or its invisible duration ended and it will be
    /// redelivered.
    #[error(
        "the receipt is no longer valid ({reason}); the message is already acknowledged or will be \
         redelivered"
    )]
    ReceiptInvalid { reason: String },
    /// The topic does not accept this type of message, or has no writable queue.
    #[error(
        "the topic does not accept this message type ({reason}); use a topic of the matching type"
    )]
    WrongMessageType { reason: String },
    /// The message was not stored; see
    /// [`Builder::expected_offset`](crate::message::Builder::expected_offset).
    #[error("the key has changed ({reason}); read its latest message and retry with that offset")]
    Conflict { reason: String },
    /// The message is stored, but not yet flushed or replicated as configured. Resending it creates
    /// a duplicate.
    #[error(
        "the message is stored, but not yet flushed or replicated as configured ({code:?}: \
         {reason})"
    )]
    StoredUnsafely { code: Code, reason: String },
    /// The server failed. A later attempt may succeed.
    #[error("server error ({code}: {reason}); retry later, and see the server's log for details")]
    Server { code: i32, reason: String },
    /// The server rejected the request for a reason that has no variant of its own.
    #[error("the server rejected the request ({code}: {reason})")]
    Refused { code: i32, reason: String },
    /// The response does not follow the protocol.
    #[error("invalid response from the server: {0}")]
    Answer(String),
    /// The client has been shut down.
    #[error("the client has been shut down")]
    Closed,
}

impl Error {
    pub(crate) fn invalid(what: &'static str, why: impl Into<String>) -> Self {
        Self::Invalid { what, why: why.into() }
    }

    /// The name of the variant, for the span attribute `error.type`.
    #[cfg(feature = "opentelemetry")]
    pub(crate) fn kind(&self) -> String {
        format!("{self:?}").chars().take_while(char::is_ascii_alphabetic).collect()
    }

    /// Whether a retry of the same call may succeed.
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Unreachable { .. }
            | Self::TimedOut(_)
            | Self::Throttled { .. }
            | Self::StoredUnsafely { .. }
            | Self::Server { .. } => true,
            Self::Invalid { .. }
            | Self::TopicNotFound { .. }
            | Self::GroupNotFound { .. }
            | Self::Unauthenticated { .. }
            | Self::Forbidden { .. }
            | Self::ReceiptInvalid { .. }
            | Self::WrongMessageType { .. }
            | Self::Conflict { .. }
            | Self::Refused { .. }
            | Self::Answer(_)
            | Self::Closed => false,
        }
    }
}

/// Converts the status of a response to a result. `topic` is used in the error for a missing topic.
pub(crate) fn check(status: Option<&grpc::Status>, topic: &str) -> Result<(), Error> {
    let Some(status) = status else {
        return Err(Error::Answer("the response has no status".to_owned()));
    };

    let reason = status.message.clone();
    let Ok(code) = Code::try_from(status.code) else {
        return Err(unknown(status.code, reason));
    };
    Err(match code {
        Code::Ok | Code::MultipleResults => return Ok(()),
        Code::TooManyRequests
        | Code::LiteTopicQuotaExceeded
        | Code::LiteSubscriptionQuotaExceeded => Error::Throttled { reason },
        Code::TopicNotFound => Error::TopicNotFound { topic: topic.to_owned() },
        Code::ConsumerGroupNotFound => Error::GroupNotFound { reason },
        Code::Unauthorized => Error::Unauthenticated { reason },
        Code::Forbidden => Error::Forbidden { reason },
        Code::InvalidReceiptHandle => Error::ReceiptInvalid { reason },
        Code::MessagePropertyConflictWithType => Error::WrongMessageType { reason },
        Code::PreconditionFailed => Error::Conflict { reason },
        Code::MasterPersistenceTimeout | Code::SlavePersistenceTimeout | Code::HaNotAvailable => {
            Error::StoredUnsafely { code, reason }
        }
        _ => unknown(status.code, reason),
    })
}

/// The error for a code that has no variant of its own.
fn unknown(code: i32, reason: String) -> Error {
    const SERVER: std::ops::Range<i32> = 50_000..50_100;
    const SERVER_TIMEOUT: std::ops::Range<i32> = 50_400..50_500;
    match code {
        code if SERVER.contains(&code) || SERVER_TIMEOUT.contains(&code) => {
            Error::Server { code, reason }
        }
        code => Error::Refused { code, reason },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(code: i32) -> Result<(), Error> {
        check(Some(&grpc::Status { code, message: "why".to_owned() }), "orders")
    }

    #[test]
    fn an_error_of_the_server_is_tried_again_and_one_of_the_caller_is_not() {
        for code in [42900, 50000, 50001, 50002, 50400, 50401, 50402, 50099] {
            assert!(of(code).unwrap_err().is_retryable(), "{code}");
        }
        for code in [40000, 40002, 40014, 40100, 40300, 40402, 41301, 43101, 50100, 50500, 60000] {
            assert!(!of(code).unwrap_err().is_retryable(), "{code}");
        }
        assert!(of(20000).is_ok() && of(30000).is_ok());
    }

    #[test]
    fn a_code_of_a_later_protocol_is_an_error_like_its_kind() {
        assert!(matches!(of(40999), Err(Error::Refused { code: 40999, .. })));
        assert!(matches!(of(0), Err(Error::Refused { code: 0, .. })));
        assert!(matches!(check(None, "orders"), Err(Error::Answer(_))));
    }

    #[test]
    fn a_missing_topic_is_named() {
        let error = of(40402).unwrap_err();
        assert!(error.to_string().contains("topic orders does not exist"), "{error}");
    }
}
