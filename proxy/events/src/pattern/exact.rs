//! Patterns inside other JSON documents. `serde_json` rounds numbers and drops a key that is there twice, so a pattern
//! that it would change is passed to it as text.

use std::collections::HashSet;

use json::decimal::Decimal;
use json::{Json, Value};

/// The document with each such `pattern` as a string, at its top and in its `rules` and `archives`; none if there is no such pattern.
pub fn keep_exact(document: &[u8]) -> Option<String> {
    let top = json::parse(document).ok()?;
    let mut patterns: Vec<&Json<'_>> = top.get("pattern").into_iter().collect();
    for list in ["rules", "archives"] {
        if let Some(Json { value: Value::Array(entries), .. }) = top.get(list) {
            patterns.extend(entries.iter().filter_map(|entry| entry.get("pattern")));
        }
    }
    patterns.retain(|pattern| !survives(pattern));
    if patterns.is_empty() {
        return None;
    }
    patterns.sort_by_key(|pattern| pattern.at);
    let text = std::str::from_utf8(document).ok()?;
    let (mut out, mut done) = (String::new(), 0);
    for pattern in patterns {
        out.push_str(&text[done..pattern.at]);
        json::write_text(&pattern.to_text(), &mut out);
        done = pattern.end;
    }
    Some(out + &text[done..])
}

fn survives(json: &Json<'_>) -> bool {
    match &json.value {
        Value::Null | Value::Bool(_) | Value::Text(_) => true,
        Value::Number(number) => {
            let reread = |text: &str| Some(text.parse::<serde_json::Number>().ok()?.to_string());
            // Once in the request, and again when the rule is loaded.
            let last = reread(number).and_then(|stored| reread(&stored));
            last.is_some_and(|last| Decimal::parse(&last) == Decimal::parse(number))
        }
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
                r#"{"rules": [{"pattern": {"a": [1]}}, {"pattern": {"a": [1], "a": [2]}}]}"#,
                Some(
                    r#"{"rules": [{"pattern": {"a": [1]}}, {"pattern": "{\"a\":[1],\"a\":[2]}"}]}"#,
                ),
            ),
        ] {
            assert_eq!(keep_exact(document.as_bytes()).as_deref(), expected, "{document}");
        }
    }
}
