//! The error for corrupt data in the object store.

use std::io;

/// What an object is not, when it cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the object is damaged: {0}")]
pub struct Damaged(pub(crate) &'static str);

impl From<Damaged> for io::Error {
    fn from(error: Damaged) -> Self {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}
