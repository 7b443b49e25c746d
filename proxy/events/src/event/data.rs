//! The data of an event: immutable bytes, their detected format, and the JSON that a schema makes of them.

use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use json::Outline;

/// Bytes, looked through once: whoever asks whether they are JSON asks for all others.
#[derive(Clone, Default)]
pub struct Data {
    bytes: Bytes,
    findings: OnceLock<Findings>,
    decoded: Option<Arc<Result<Self, String>>>,
}

#[derive(Clone)]
struct Findings {
    shape: Shape,
    outline: Option<Outline>,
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
        self.findings().shape
    }

    /// The places of the members, if the bytes are a JSON object that has an outline.
    pub(crate) fn outline(&self) -> Option<&Outline> {
        self.findings().outline.as_ref()
    }

    /// The bytes and their shape, if they are UTF-8.
    pub(crate) fn text(&self) -> Option<(&str, Shape)> {
        let text = str::from_utf8(&self.bytes).ok()?;
        Some((text, self.findings.get_or_init(|| Findings::of(Some(text))).shape))
    }

    fn findings(&self) -> &Findings {
        self.findings.get_or_init(|| Findings::of(str::from_utf8(&self.bytes).ok()))
    }
}

impl Findings {
    /// `text` is `None` for bytes that are not UTF-8.
    fn of(text: Option<&str>) -> Self {
        let (shape, outline) = match text.map(json::check_with_outline) {
            None => (Shape::Bytes, None),
            Some(Err(_)) => (Shape::Text, None),
            Some(Ok((json::Keys::Unique, outline))) => (Shape::Json, outline),
            Some(Ok((json::Keys::Twins, outline))) => (Shape::JsonWithTwins, outline),
        };
        Self { shape, outline }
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
        Self { bytes: bytes.into(), findings: OnceLock::new(), decoded: None }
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
