//! The reasons why Kafka's bytes cannot be decoded or encoded.

pub type Result<T> = std::result::Result<T, Error>;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("the data does not follow Kafka's protocol")]
    Malformed,
    #[error("the request has more than {0} topics, partitions or other elements; split it")]
    TooManyElements(usize),
    #[error("the record at offset {0} has a format from before Kafka 0.11, which is not supported")]
    OldFormat(i64),
    #[error("the record batch at offset {0} has a wrong checksum")]
    Checksum(i64),
    #[error("it has more than {0} bytes after decompression")]
    TooLarge(usize),
    #[error("the {size} {what} exceed the limit of {max}; send less at once")]
    Exceeds { what: &'static str, size: usize, max: usize },
    #[error("{0}")]
    Other(String),
}

impl Error {
    pub fn new(message: impl ToString) -> Self {
        Self::Other(message.to_string())
    }

    /// Whether the data exceeds a limit, instead of being malformed.
    pub fn is_too_large(&self) -> bool {
        matches!(self, Self::TooLarge(_) | Self::Exceeds { .. })
    }

    pub fn check_size(what: &'static str, size: usize, max: usize) -> Result<()> {
        if size > max { Err(Self::Exceeds { what, size, max }) } else { Ok(()) }
    }
}
