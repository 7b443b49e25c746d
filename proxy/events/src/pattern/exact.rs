//! Patterns inside other JSON documents. `serde_json` rounds numbers and drops a key that is there twice, so a pattern
//! that it would change is passed to it as text.

use std::collections::HashSet;

use json::number::is_long;
use json::{Json, Value};

/// The document with such a `pattern` as a string, or `None` if its `pattern` needs no change.
pub fn keep_exact(document: &[u8]) -> Option<String> {
    let top = json::parse(document).ok()?;
    let pattern = top.get("pattern").filter(|pattern| !survives(pattern))?;
    let text = std::str::from_utf8(document).ok()?;
    Some([&text[..pattern.at], &json::quoted(&pattern.to_text()), &text[pattern.end..]].concat())
}

fn survives(json: &Json<'_>) -> bool {
    match &json.value {
        Value::Null | Value::Bool(_) | Value::Text(_) => true,
        Value::Number(number) => !is_long(number),
        Value::Array(items) => items.iter().all(survives),
        Value::Object(members) => {
            let mut keys = HashSet::new();
            members.iter().all(|member| keys.insert(&member.key) && survives(&member.value))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_pattern_that_would_change_becomes_text() {
        for (document, expected) in [
            (r#"{"pattern": {"a": [1.10, 3e2, -0, 18446744073709551615]}}"#, None),
            (r#"{"other": {"a": [123456789012345678901]}}"#, None),
            (
                r#"{"pattern": {"a": [123456789012345678901]}, "b": 1}"#,
                Some(r#"{"pattern": "{\"a\":[123456789012345678901]}", "b": 1}"#),
            ),
            (
                r#"{"pattern": {"a": [1], "a": [2]}}"#,
                Some(r#"{"pattern": "{\"a\":[1],\"a\":[2]}"}"#),
            ),
        ] {
            assert_eq!(keep_exact(document.as_bytes()).as_deref(), expected, "{document}");
        }
    }
}
