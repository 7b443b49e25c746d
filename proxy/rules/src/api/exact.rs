//! Keeps the digits of numbers in patterns and in the parameters of targets, which `serde_json` would round.

use std::collections::BTreeMap;

use events::pattern::keep_exact;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

type Fields<'a> = BTreeMap<String, &'a RawValue>;

/// Parses one resource. A pattern or a constant that would change is passed as a string that contains its JSON, which
/// has the same meaning.
pub(super) fn parse<T: DeserializeOwned>(json: &[u8]) -> serde_json::Result<T> {
    // If parsing fails, parse the original, so that the line number in the error is correct.
    let read = quoted(json).and_then(|text| serde_json::from_str(&text).ok());
    read.map_or_else(|| serde_json::from_slice(json), Ok)
}

/// The warning about a resource that [`parse`] cannot keep. The values of edits and the keywords of schemas have no
/// form as a string.
pub(super) fn warning(kind: &str, name: &str, json: &[u8]) -> Option<String> {
    let text = quoted(json).unwrap_or_else(|| String::from_utf8_lossy(json).into_owned());
    would_change(text.trim_start_matches('\u{feff}')).then(|| {
        format!(
            "the {kind} `{name}` is not saved exactly, because it repeats a key or has a number that a 64-bit float \
             cannot represent; write such a number as a string"
        )
    })
}

/// The text of a resource with those strings, or `None` if it needs none.
fn quoted(json: &[u8]) -> Option<String> {
    let json = json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json);
    let with_pattern = keep_exact(json);
    let text = with_pattern.as_deref().or_else(|| std::str::from_utf8(json).ok())?;
    quote_constants(text).or(with_pattern)
}

/// `text` is a rule or a target.
fn quote_constants(text: &str) -> Option<String> {
    let top = fields(text)?;
    let targets =
        top.get("targets").and_then(|it| serde_json::from_str::<Vec<&RawValue>>(it.get()).ok());
    let targets = targets.into_iter().flatten().filter_map(|target| fields(target.get()));
    let configs = targets.chain([top]).filter_map(|target| fields(target.get("config")?.get()));
    let is_transform = |it: Fields<'_>| it.contains_key("form") || it.contains_key("Form");
    let mut constants: Vec<&str> =
        configs.flat_map(Fields::into_values).map(RawValue::get).collect();
    constants.retain(|it| would_change(it) && !fields(it).is_some_and(is_transform));
    constants.sort_unstable_by_key(|it| it.as_ptr());
    let (mut out, mut done) = (String::new(), 0);
    for constant in constants {
        let start = constant.as_ptr().addr() - text.as_ptr().addr();
        out.push_str(&text[done..start]);
        out.push_str(&serde_json::to_string(constant).ok()?);
        done = start + constant.len();
    }
    (done > 0).then(|| out + &text[done..])
}

fn fields(object: &str) -> Option<Fields<'_>> {
    serde_json::from_str(object).ok()
}

/// Whether `serde_json` would round a number of this value, or drop a repeated key.
fn would_change(value: &str) -> bool {
    keep_exact(format!(r#"{{"pattern":{value}}}"#).as_bytes()).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_constant_that_would_change_becomes_text() {
        for (resource, expected) in [
            (r#"{"config": {"a": 1.10, "b": [18446744073709551615]}}"#, None),
            (r#"{"config": {"a": {"form": "CONSTANT", "value": 123456789012345678901}}}"#, None),
            (
                r#"{"config": {"b": 123456789012345678901, "a": [123456789012345678902]}}"#,
                Some(
                    r#"{"config": {"b": "123456789012345678901", "a": "[123456789012345678902]"}}"#,
                ),
            ),
            (
                r#"{"targets": [{"config": {"a": 1}}, {"config": {"a": 123456789012345678901}}]}"#,
                Some(
                    r#"{"targets": [{"config": {"a": 1}}, {"config": {"a": "123456789012345678901"}}]}"#,
                ),
            ),
        ] {
            assert_eq!(quoted(resource.as_bytes()).as_deref(), expected, "{resource}");
            assert_eq!(
                warning("rule", "r", resource.as_bytes()).is_some(),
                resource.contains("form")
            );
        }
    }
}
