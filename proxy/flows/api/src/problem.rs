//! The errors of requests about flows.

use api::Error;
use flow::{Definition, DefinitionError};
use serde_json::{Value, json};

pub(crate) fn no_flow(name: &str) -> Error {
    Error::not_found(format!("there is no flow `{name}`"))
}

/// The error has the place of the mistake, so that a client can find the line in its own file.
pub(crate) fn invalid(mistake: DefinitionError) -> Error {
    let error = Error::invalid(mistake.to_string());
    let Value::Object(place) = json!(mistake) else { return error };
    Error { values: place.clone(), fields: place, ..error.code("invalidDefinition") }
}

/// The error for a mistake in one field of a definition.
pub(crate) fn invalid_field(
    definition: &Definition,
    field: &str,
    reason: impl Into<String>,
) -> Error {
    invalid(definition.locate(field, reason.into()))
}

/// The response to an error of the runner.
pub(crate) fn refusal(error: flow_runner::Error) -> Error {
    match error {
        flow_runner::Error::Invalid(message) => Error::invalid(message),
        flow_runner::Error::Unavailable(message) => Error::unavailable(message),
    }
}
