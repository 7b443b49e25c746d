//! Responses whose numbers and field order must be kept, because they contain events, state or definitions.

use anyhow::{Context as _, Result};
use json::{Json, Value, indented};
use serde::de::DeserializeOwned;

use crate::events::print::say_lines;
use crate::events::server::{JSON, Server, UNREADABLE, encoded, refusal};
use crate::output::Format;

/// A response as text, and parsed for the fields that need not be exact.
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) text: String,
    pub(crate) value: serde_json::Value,
}

/// An error response that names the mistake in a definition.
#[derive(Debug, thiserror::Error, serde::Deserialize)]
#[error("{error}")]
pub(super) struct Mistake {
    error: String,
    pub(super) flow: String,
    pub(super) field: String,
    pub(super) reason: String,
}

pub(crate) fn flow_path(name: &str) -> String {
    format!("/v1/flows/{}", encoded(name))
}

/// Sends a request that changes nothing, so `--dry-run` does not stop it.
pub(crate) fn send(server: &Server, method: &str, path: &str, body: &str) -> Result<Response> {
    let (status, body) = server.send(method, path, JSON, body)?;
    let value: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
    if status < 300 {
        return Ok(Response { text: String::from_utf8_lossy(&body).into_owned(), value });
    }
    if let Ok(mistake) = serde_json::from_slice::<Mistake>(&body) {
        return Err(mistake.into());
    }
    Err(refusal(status, &value))
}

/// An event, a state or a definition in the type of a response.
pub(super) type Raw = Box<serde_json::value::RawValue>;

impl Response {
    /// The response as the type that its route returns.
    pub(in crate::events) fn read<T: DeserializeOwned>(&self) -> Result<T> {
        serde_json::from_str(&self.text).context(UNREADABLE)
    }

    pub(crate) fn json(&self) -> Result<Json<'_>> {
        Ok(json::parse(self.text.as_bytes())?)
    }
}

pub(crate) fn member<'j, 'a>(object: &'j Json<'a>, key: &str) -> Option<&'j Json<'a>> {
    let Value::Object(members) = &object.value else { return None };
    members.iter().find(|member| member.key == key).map(|member| &member.value)
}

/// The elements of the array `key` in an object.
pub(crate) fn items<'j, 'a>(object: &'j Json<'a>, key: &str) -> &'j [Json<'a>] {
    match member(object, key).map(|array| &array.value) {
        Some(Value::Array(items)) => items,
        _ => &[],
    }
}

/// A member as a table cell: a string without its quotes, nothing for `null`, and JSON for other values.
pub(crate) fn cell(object: &Json<'_>, key: &str) -> String {
    match member(object, key) {
        None | Some(Json { value: Value::Null, .. }) => String::new(),
        Some(Json { value: Value::Text(text), .. }) => text.to_string(),
        Some(other) => other.to_text(),
    }
}

/// Prints `json` in the formats JSON and YAML, and calls `otherwise` for the other formats.
pub(super) fn print(
    server: &Server,
    json: &str,
    otherwise: impl FnOnce() -> Result<()>,
) -> Result<()> {
    match server.out.format() {
        // JSON is valid YAML.
        Format::Json | Format::Yaml => say_lines(&indented(json)),
        Format::Table | Format::Wide | Format::Csv => otherwise(),
    }
}
