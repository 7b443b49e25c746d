//! The data of an event: immutable bytes, and their detected format.

use std::fmt;
use std::ops::Deref;
use std::sync::OnceLock;

use bytes::Bytes;

/// Bytes, looked through once: whoever asks whether they are JSON asks for all others.
#[derive(Clone, Default)]
pub struct Data {
    bytes: Bytes,
    shape: OnceLock<Shape>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shape {
    Bytes,
    Text,
    Json,
    /// Some object may have a key twice.
    JsonWithTwins,
}

impl Data {
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Whether no object of the JSON has a key twice.
    pub(crate) fn has_unique_keys(&self) -> bool {
        self.shape() == Shape::Json
    }

    pub(crate) fn shape(&self) -> Shape {
        *self.shape.get_or_init(|| match std::str::from_utf8(&self.bytes) {
            Err(_) => Shape::Bytes,
            Ok(text) => match json::check(text) {
                Ok(json::Keys::Unique) => Shape::Json,
                Ok(json::Keys::Twins) => Shape::JsonWithTwins,
                Err(_) => Shape::Text,
            },
        })
    }
}

impl Deref for Data {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

impl<B: Into<Bytes>> From<B> for Data {
    fn from(bytes: B) -> Self {
        Self { bytes: bytes.into(), shape: OnceLock::new() }
    }
}

impl PartialEq for Data {
    fn eq(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }
}

impl Eq for Data {}

impl fmt::Debug for Data {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.bytes.fmt(f)
    }
}
