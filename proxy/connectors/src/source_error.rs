//! The error of a source, and of a request that reads a database.

/// The reason why a source cannot continue for now. Users see it, so it must not contain secrets.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SourceError(pub String);

impl SourceError {
    pub fn new(message: impl ToString) -> Self {
        Self(message.to_string())
    }
}
