//! The error codes of Apache's API. Its clients tell errors apart by the code, because nearly all have status 409.

use api::Error;
use definitions::kind::items;
use remoting::http::StatusCode;

use crate::bus::PublishError;

/// An error response of Apache's API.
#[derive(Debug, Clone)]
pub(super) struct Failure {
    pub(super) status: StatusCode,
    pub(super) code: &'static str,
    pub(super) message: String,
}

impl Failure {
    pub(super) fn new(code: &'static str, message: impl Into<String>) -> Self {
        Self { status: StatusCode::CONFLICT, code, message: message.into() }
    }
}

/// Converts an error for which Apache's API has no specific code.
impl From<Error> for Failure {
    fn from(Error { status, message, .. }: Error) -> Self {
        if status.is_server_error() {
            Self { status, code: "InternalError", message }
        } else {
            Self::new("RequestParameterInvalid", message)
        }
    }
}

impl From<PublishError> for Failure {
    fn from(error: PublishError) -> Self {
        let status = match error.is_retryable() {
            true => StatusCode::SERVICE_UNAVAILABLE,
            false => StatusCode::BAD_REQUEST,
        };
        Error::new(status, error.to_string()).into()
    }
}

pub(super) trait WithCode<T> {
    /// Gives `code` to an error that the request caused. A server error becomes `InternalError`.
    fn code(self, code: &'static str) -> Result<T, Failure>;

    /// Gives `code` only to the error that a resource already exists.
    fn code_if_exists(self, code: &'static str) -> Result<T, Failure>;

    /// Gives a refused deletion the code of the first kind in `codes` that is among its dependents.
    fn code_if_used(self, codes: &[(&str, &'static str)]) -> Result<T, Failure>;
}

impl<T, E: Into<Error>> WithCode<T> for Result<T, E> {
    fn code(self, code: &'static str) -> Result<T, Failure> {
        self.map_err(|error| match error.into() {
            problem if problem.status.is_server_error() => problem.into(),
            problem => Failure::new(code, problem.message),
        })
    }

    fn code_if_exists(self, code: &'static str) -> Result<T, Failure> {
        self.map_err(|error| match error.into() {
            Error { status: StatusCode::CONFLICT, message, .. } => Failure::new(code, message),
            problem => problem.into(),
        })
    }

    fn code_if_used(self, codes: &[(&str, &'static str)]) -> Result<T, Failure> {
        self.map_err(|error| {
            let error: Error = error.into();
            let dependents = error.values.get("dependents").map(items).unwrap_or_default();
            match codes.iter().find(|(kind, _)| dependents.iter().any(|it| it["kind"] == *kind)) {
                Some((_, code)) => Failure::new(code, error.message),
                None => error.into(),
            }
        })
    }
}
