//! The error of background work, and of requests about it.

use backend::Failed;

pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A sentence for users, with the kind of the failure. A plain sentence converts to
/// [`Self::Unavailable`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The request cannot succeed as it is.
    #[error("{0}")]
    Invalid(String),
    /// A broker or another service is not available or not ready. The request can be repeated.
    #[error("{0}")]
    Unavailable(String),
}

impl Error {
    pub fn as_str(&self) -> &str {
        let (Self::Invalid(sentence) | Self::Unavailable(sentence)) = self;
        sentence
    }
}

impl From<Failed> for Error {
    fn from(failed: Failed) -> Self {
        Self::Unavailable(failed.to_string())
    }
}

impl From<String> for Error {
    fn from(sentence: String) -> Self {
        Self::Unavailable(sentence)
    }
}

impl From<&str> for Error {
    fn from(sentence: &str) -> Self {
        Self::Unavailable(sentence.to_owned())
    }
}

impl From<Error> for String {
    fn from(error: Error) -> Self {
        let (Error::Invalid(sentence) | Error::Unavailable(sentence)) = error;
        sentence
    }
}
