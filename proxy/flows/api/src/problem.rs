//! The errors of requests about flows.

use flow::DefinitionError;
use remoting::http::{Refused, StatusCode};
use serde_json::{Value, json};

/// An error response.
#[derive(Debug, Clone)]
pub(crate) struct Problem {
    pub(crate) status: StatusCode,
    pub(crate) message: String,
    /// The place of a mistake in a definition. A client can use it to find the line in its own file.
    place: Option<Box<DefinitionError>>,
}

impl Problem {
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into(), place: None }
    }

    pub(crate) fn bad(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    pub(crate) fn conflict(message: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, message)
    }

    pub(crate) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, message)
    }

    pub(crate) fn no_flow(name: &str) -> Self {
        Self::new(StatusCode::NOT_FOUND, format!("there is no flow `{name}`"))
    }
}

impl From<DefinitionError> for Problem {
    fn from(error: DefinitionError) -> Self {
        Self { place: Some(Box::new(error.clone())), ..Self::bad(error.to_string()) }
    }
}

impl From<flow_runner::Error> for Problem {
    fn from(error: flow_runner::Error) -> Self {
        match error {
            flow_runner::Error::Invalid(message) => Self::bad(message),
            flow_runner::Error::Unavailable(message) => Self::unavailable(message),
        }
    }
}

impl From<Refused> for Problem {
    fn from(refused: Refused) -> Self {
        Self::new(refused.status, refused.message)
    }
}

impl From<Problem> for api::Error {
    fn from(problem: Problem) -> Self {
        let error = Self::new(problem.status, problem.message);
        let Value::Object(place) = json!(problem.place) else { return error };
        Self { values: place.clone(), fields: place, ..error.code("invalidDefinition") }
    }
}
