//! The JSON body of a request, and the field in which parsing it failed.

use bytes::Bytes;
use events::unknown::{self, UnknownField};
use schemars::JsonSchema;

use crate::error::{Error, Result};

/// Converts a body to UTF-8 without a byte-order mark, so that permissions and handlers read the same text.
pub(crate) fn decode(body: &Bytes) -> Result<Bytes> {
    protocol::text::decode_body(body).map_err(|error| {
        Error::invalid(format!("cannot read the request body: {error}")).code("invalidBody")
    })
}

/// An empty body is an empty object.
pub(crate) fn text(body: &[u8]) -> &[u8] {
    if body.trim_ascii().is_empty() { b"{}" } else { body }
}

/// Refuses a body with a field that `T` does not have. Other mistakes are left to the parser.
pub fn check_fields<T: JsonSchema>(body: &[u8]) -> Result<()> {
    let Ok(given) = serde_json::from_slice::<serde_json::Value>(text(body)) else { return Ok(()) };
    unknown::check::<T>(&given).map_err(|unknown| Error::from(unknown).code("invalidBody"))
}

impl From<UnknownField> for Error {
    fn from(unknown: UnknownField) -> Self {
        Self::invalid(unknown.to_string()).with("field", unknown.path())
    }
}

pub(crate) fn invalid(text: &[u8], error: &serde_json::Error) -> Error {
    let lines = text.split_inclusive(|byte| *byte == b'\n').take(error.line().saturating_sub(1));
    let end = lines.map(<[u8]>::len).sum::<usize>() + error.column();
    let field =
        if error.is_data() { field_at(&text[..end.min(text.len())]) } else { String::new() };
    let message = match field.as_str() {
        "" => format!("the request body is invalid: {error}"),
        field => format!("the field `{field}` of the request body is invalid: {error}"),
    };
    Error::invalid(message).code("invalidBody").with("field", field)
}

/// The path of the value in which this beginning of a JSON text ends, such as `entries[1].actions`.
fn field_at(text: &[u8]) -> String {
    enum Step<'a> {
        Key(Option<&'a [u8]>),
        Index(usize),
    }
    let mut steps = Vec::new();
    let mut at = 0;
    while let Some(byte) = text.get(at) {
        at += 1;
        match (byte, steps.last_mut()) {
            (b'{', _) => steps.push(Step::Key(None)),
            (b'[', _) => steps.push(Step::Index(0)),
            (b'}' | b']', _) => drop(steps.pop()),
            (b',', Some(Step::Index(index))) => *index += 1,
            (b',', Some(Step::Key(key))) => *key = None,
            (b'"', step) => {
                let start = at;
                while text.get(at).is_some_and(|byte| *byte != b'"') {
                    at += if text[at] == b'\\' { 2 } else { 1 };
                }
                if let Some(Step::Key(key @ None)) = step {
                    *key = text.get(start..at);
                }
                at += 1;
            }
            _ => {}
        }
    }
    let parts = steps.iter().map(|step| match step {
        Step::Key(Some(key)) => format!(".{}", String::from_utf8_lossy(key)),
        Step::Key(None) => String::new(),
        Step::Index(index) => format!("[{index}]"),
    });
    parts.collect::<String>().trim_start_matches('.').to_owned()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn an_error_names_its_field() {
        for (body, expected) in [
            (r#"{"a": [{"b": 1}, {"c\"[,": 2, "d": "x"}]}"#, "a[1].d"),
            ("{\r\n\"a\": [],\r\n\"b\": [{\"c\": 300, \"d\": 1}]}", "b[0].c"),
            (r#"{"a": true}"#, "a"),
            ("7", ""),
            (r#"{"a": ["#, ""),
        ] {
            let text = text(body.as_bytes());
            let read = serde_json::from_slice::<BTreeMap<String, Vec<BTreeMap<String, u8>>>>(text);
            assert_eq!(invalid(text, &read.unwrap_err()).values["field"], expected, "{body}");
        }
    }
}
