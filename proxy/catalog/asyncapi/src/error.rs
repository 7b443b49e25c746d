//! The refusal of a document, and the limits on its size.

use std::cell::Cell;
use std::fmt;

/// Limit (AsyncAPI): An exported document, or an imported one with its files.
pub const DOCUMENT_BYTES_MAX: usize = 16 << 20;
/// Limit (AsyncAPI): Estimated memory of a document with its aliases and references expanded.
const MEMORY_BYTES_MAX: usize = 256 << 20;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// The reason why a document cannot be read or written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    /// A file and a JSON Pointer, such as `orders.yaml#/channels/paid`. It is empty for the whole document.
    pub place: String,
    pub reason: String,
}

impl Error {
    pub(crate) fn new(place: &dyn fmt::Display, reason: impl Into<String>) -> Self {
        Self { place: place.to_string(), reason: reason.into() }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let colon = if self.place.is_empty() { "" } else { ": " };
        write!(f, "{}{colon}{}", self.place, self.reason)
    }
}

impl std::error::Error for Error {}

/// Counts the memory that one conversion has used, which also bounds its time.
#[derive(Debug, Default)]
pub(crate) struct Budget(Cell<usize>);

impl Budget {
    pub(crate) fn spend(&self, bytes: usize, place: &dyn fmt::Display) -> Result<()> {
        self.0.set(self.0.get().saturating_add(bytes));
        if self.0.get() <= MEMORY_BYTES_MAX {
            return Ok(());
        }
        let reason = format!(
            "the document needs more than {} MiB with its aliases and references expanded; split it by service, topic or bus",
            MEMORY_BYTES_MAX >> 20
        );
        Err(Error::new(place, reason))
    }
}
