//! Responses whose numbers and field order must be kept, because they contain events, state or definitions.

use anyhow::Result;
use events::json::{self, Json, Value};

use crate::events::print::say_lines;
use crate::events::server::{JSON, Server};
use crate::failure::Failure;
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
    let said = value["error"].as_str().map(str::to_owned);
    let said = said.unwrap_or_else(|| format!("the proxy responded with HTTP status {status}"));
    Err(Failure::Http { status, said }.into())
}

impl Response {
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

/// Indents compact JSON text.
pub(crate) fn indented(json: &str) -> String {
    let (mut out, mut depth, mut in_string) = (String::new(), 0_usize, false);
    let new_line = |out: &mut String, depth: usize| out.extend(["\n", &"  ".repeat(depth)]);
    let mut characters = json.chars().peekable();
    while let Some(character) = characters.next() {
        if !in_string && character.is_whitespace() {
            continue;
        }
        if !in_string && matches!(character, '}' | ']') {
            depth = depth.saturating_sub(1);
            new_line(&mut out, depth);
        }
        out.push(character);
        match character {
            '"' => in_string = !in_string,
            '\\' => out.extend(characters.next()),
            _ if in_string => {}
            '{' | '[' => match characters.next_if(|next| matches!(next, '}' | ']')) {
                Some(end) => out.push(end),
                None => {
                    depth += 1;
                    new_line(&mut out, depth);
                }
            },
            ',' => new_line(&mut out, depth),
            ':' => out.push(' '),
            _ => {}
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indenting_changes_only_white_space() {
        let json = r#"{"a":[1,{},[],{"b":null}],"text":"{ \"x\": [,] \\"}"#;
        let value: serde_json::Value = serde_json::from_str(json).unwrap();
        assert_eq!(indented(json), format!("{value:#}"));
        assert_eq!(indented("[12345678901234567890.123]"), "[\n  12345678901234567890.123\n]");
    }
}
