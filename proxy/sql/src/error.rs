//! The errors of queries.

/// Why a query was refused or failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    pub kind: ErrorKind,
    pub message: String,
    /// The line and the character within the SQL text, both starting at 1.
    pub position: Option<(u32, u32)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The SQL text is invalid or not allowed.
    Invalid,
    /// The query failed on the data.
    Failed,
    Forbidden,
    NotFound,
    /// Some messages cannot be read at present.
    Unavailable,
    /// The query reached the limit with this name.
    Limit(&'static str),
    Cancelled,
}

impl Error {
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), position: None }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Invalid, message)
    }

    pub fn cancelled() -> Self {
        Self::new(ErrorKind::Cancelled, "the query was cancelled")
    }

    /// Adds the position of a byte of the SQL text.
    pub(crate) fn at(self, sql: &str, offset: usize) -> Self {
        let kind = sqlite::ErrorKind::Sql;
        let message = String::new();
        let located = sqlite::Error { kind, message, line: None, column: None }.at(sql, offset);
        Self { position: located.line.zip(located.column), ..self }
    }
}
