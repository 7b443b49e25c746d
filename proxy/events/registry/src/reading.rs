//! A decoded key or value, as the HTTP API and the command line show it.

use formats::FormatKind;
use schemars::JsonSchema;
use serde::Serialize;

use crate::key::Key;

/// A key or a body as JSON. It has exactly one of `json` and `error`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(rename = "DecodedBody")]
pub struct Reading {
    /// It is absent for an integer key, and if the schema is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub format: Option<FormatKind>,
    /// The JSON text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub json: Option<String>,
    /// Whether only the start of the text is included. Lists include at most 512 bytes.
    pub truncated: bool,
    /// The reason why the bytes cannot be decoded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl Reading {
    pub fn new(format: Option<FormatKind>, json: Result<String, String>) -> Self {
        Self { format, error: json.as_ref().err().cloned(), json: json.ok(), truncated: false }
    }

    /// `None` for a key that needs no decoding.
    pub fn of_key(key: Result<Key, String>) -> Option<Self> {
        match key {
            Ok(Key::Text(_) | Key::Binary) => None,
            Ok(Key::Json { json, format }) => Some(Self::new(format, Ok(json))),
            Err(reason) => Some(Self::new(None, Err(reason))),
        }
    }

    /// Keeps only the first bytes of the text.
    pub fn shortened(mut self, bytes_max: usize) -> Self {
        if let Some(json) = self.json.as_mut().filter(|json| json.len() > bytes_max) {
            json.truncate((0..=bytes_max).rfind(|end| json.is_char_boundary(*end)).unwrap_or(0));
            self.truncated = true;
        }
        self
    }
}
