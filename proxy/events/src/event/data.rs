//! The data of an event: immutable bytes, their detected format, and the JSON that a schema makes of them.

use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;

/// Bytes, looked through once: whoever asks whether they are JSON asks for all others.
#[derive(Clone, Default)]
pub struct Data {
    bytes: Bytes,
    shape: OnceLock<Shape>,
    decoded: Option<Arc<Result<Self, String>>>,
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

    /// For data that has a schema, its JSON or the reason why it cannot be decoded.
    pub fn decoded(&self) -> Option<Result<&Self, &str>> {
        self.decoded.as_deref().map(|it| it.as_ref().map_err(String::as_str))
    }

    /// Sets the JSON that patterns and paths read. The bytes remain the form that is stored and delivered.
    pub fn set_decoded(&mut self, json: Option<Result<String, String>>) {
        self.decoded = json.map(|it| Arc::new(it.map(Self::from)));
    }

    /// The size of the bytes and of their JSON.
    pub fn memory(&self) -> usize {
        self.len() + self.decoded().map_or(0, |it| it.map_or(0, |json| json.len()))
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
        Self { bytes: bytes.into(), shape: OnceLock::new(), decoded: None }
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
