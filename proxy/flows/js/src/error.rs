//! The errors of scripts and calls.

/// Why a script was refused or a call failed. It prints as its message, without the position.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    pub kind: ErrorKind,
    pub message: String,
    /// The line within the script, starting at 1.
    pub line: Option<u32>,
    /// The column within the line, starting at 1.
    pub column: Option<u32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The script cannot be compiled, or lacks an export.
    Script,
    /// The script threw an exception.
    Thrown,
    /// The key's state is not valid JSON.
    Input,
    /// The returned value or the new state is invalid or too large.
    Result,
    Time,
    Memory,
    Stack,
}

impl Error {
    pub(crate) fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), line: None, column: None }
    }
}

/// An exception is pending in the engine.
#[derive(Debug)]
pub(crate) struct Thrown;

/// Why a call ended early.
#[derive(Debug)]
pub(crate) enum Failure {
    Thrown,
    Refused(Error),
}

impl Failure {
    pub(crate) fn result(message: impl Into<String>) -> Self {
        Self::Refused(Error::new(ErrorKind::Result, message))
    }

    pub(crate) fn script(message: impl Into<String>) -> Self {
        Self::Refused(Error::new(ErrorKind::Script, message))
    }
}

impl From<Thrown> for Failure {
    fn from(_: Thrown) -> Self {
        Self::Thrown
    }
}
