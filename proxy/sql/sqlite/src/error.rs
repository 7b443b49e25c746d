//! The errors of queries.

/// Why a query was refused or failed. It prints as its message, without the position.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    pub kind: ErrorKind,
    pub message: String,
    /// The line within the SQL text, starting at 1.
    pub line: Option<u32>,
    /// The character within the line, starting at 1.
    pub column: Option<u32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The names of the columns are invalid.
    Columns,
    /// The SQL text is invalid or not allowed.
    Sql,
    /// The query failed on these rows.
    Failed,
    Time,
    Memory,
    /// The result is too large or cannot be written as JSON.
    Result,
}

impl Error {
    pub(crate) fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), line: None, column: None }
    }

    /// Adds the position of a byte of the SQL text.
    pub fn at(self, sql: &str, offset: usize) -> Self {
        let Some(before) = sql.get(..offset) else { return self };
        let line = before.matches('\n').count() + 1;
        let column = before.chars().rev().take_while(|&it| it != '\n').count() + 1;
        Self { line: line.try_into().ok(), column: column.try_into().ok(), ..self }
    }
}

/// SQLite's message can quote data, so it is cut.
pub(crate) fn failed(error: rusqlite::Error) -> Error {
    Error::new(ErrorKind::Failed, format!("the query failed: {:.1000}", error.to_string()))
}

/// An error of one of our SQL functions.
pub(crate) fn in_function(message: impl Into<String>) -> rusqlite::Error {
    rusqlite::Error::UserFunctionError(message.into().into())
}
