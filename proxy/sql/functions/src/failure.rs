//! The failure of an expression or a step on one event, and the limit on a computed value.

use std::fmt;

use json::big_decimal::ArithmeticError;

/// Limit (Expressions): One computed text or other value.
///
/// A larger one would not fit into a request to a broker.
pub const VALUE_BYTES_MAX: usize = 6 << 20;

/// The reason why an expression or a step cannot process an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    pub reason: String,
    /// The line in the step's JavaScript or SQL, counted from 1.
    pub line: Option<u32>,
}

impl Failure {
    pub fn new(reason: impl ToString) -> Self {
        Self { reason: reason.to_string(), line: None }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            Some(line) => write!(f, "line {line}: {}", self.reason),
            None => f.write_str(&self.reason),
        }
    }
}

impl std::error::Error for Failure {}

impl From<ArithmeticError> for Failure {
    fn from(error: ArithmeticError) -> Self {
        Self::new(error)
    }
}

/// Stops a value that is being written from growing beyond what could be stored.
pub fn check_length(text: &str) -> Result<(), Failure> {
    if text.len() > VALUE_BYTES_MAX {
        let limit = VALUE_BYTES_MAX >> 20;
        return Err(Failure::new(format!("the result is larger than the limit of {limit} MiB")));
    }
    Ok(())
}
