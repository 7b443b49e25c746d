//! The errors of requests to the event bridge.

use events::rule::Invalid;
use http::StatusCode;
use remoting::http::Refused;

use backend::Failed;

/// An error response: the HTTP status, and a message for the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Problem {
    pub(crate) status: StatusCode,
    pub(crate) message: String,
}

impl Problem {
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into() }
    }

    pub(crate) fn bad(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    pub(crate) fn missing(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, message)
    }

    pub(crate) fn conflict(message: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, message)
    }
}

impl From<Problem> for api::Error {
    fn from(problem: Problem) -> Self {
        Self::new(problem.status, problem.message)
    }
}

impl From<api::Error> for Problem {
    fn from(error: api::Error) -> Self {
        Self::new(error.status, error.message)
    }
}

impl From<Problem> for Refused {
    fn from(Problem { status, message }: Problem) -> Self {
        Self { status, message }
    }
}

impl From<Refused> for Problem {
    fn from(Refused { status, message }: Refused) -> Self {
        Self { status, message }
    }
}

impl From<Invalid> for Problem {
    fn from(invalid: Invalid) -> Self {
        Self::bad(invalid.to_string())
    }
}

impl From<Failed> for Problem {
    fn from(failed: Failed) -> Self {
        Self::new(
            StatusCode::SERVICE_UNAVAILABLE,
            format!("a request to the brokers failed; try again later: {failed}"),
        )
    }
}

/// A number with its noun, such as `1 day` or `2 days`.
pub(crate) fn counted(count: impl std::fmt::Display, noun: &str) -> String {
    let count = count.to_string();
    format!("{count} {noun}{}", if count == "1" { "" } else { "s" })
}
