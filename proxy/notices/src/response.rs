//! Adds the field `notices` to a JSON response.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::Value;

use crate::reading::{self, Reading};

/// A longer text gets no notice.
const SENTENCE_BYTES_MAX: usize = 8 * 1024;
/// The work for all sentences of one response.
const STEPS_MAX: usize = 400_000;
/// The fields that hold the data of users.
const DATA: [&str; 10] = [
    "body",
    "bodyBase64",
    "data",
    "definition",
    "description",
    "event",
    "headers",
    "properties",
    "rows",
    "schema",
];

/// A sentence of a server, in the form that a program can use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Notice {
    pub code: &'static str,
    /// The variable parts, in the order of the English sentence.
    pub values: Vec<String>,
    /// The whole sentence in Chinese.
    pub zh: String,
}

/// Returns `None` for a sentence that the tables do not describe.
pub fn describe(sentence: &str) -> Option<Notice> {
    let mut steps_left = STEPS_MAX;
    reading::read(sentence, &mut steps_left).map(|reading| notice(&reading))
}

/// Returns a JSON object with the further field `notices`, unless it has no sentences.
///
/// The other fields keep their bytes, and thus the digits of their numbers.
pub fn annotate(object: &[u8]) -> Option<Vec<u8>> {
    let open = object.trim_ascii_end().strip_suffix(b"}")?;
    let parsed: Value = serde_json::from_slice(object).ok()?;
    let mut sentences = Vec::new();
    collect("", &parsed, &mut sentences);
    // A long text can use many steps, so the short ones come first.
    sentences.sort_unstable_by_key(|sentence| (sentence.len(), *sentence));
    sentences.dedup();

    let mut steps_left = STEPS_MAX;
    let mut notices = BTreeMap::new();
    for sentence in sentences {
        if let Some(reading) = reading::read(sentence, &mut steps_left) {
            add(sentence, &reading, &mut notices);
        }
    }
    if notices.is_empty() {
        return None;
    }

    let mut annotated = open.to_vec();
    annotated.extend_from_slice(b",\"notices\":");
    serde_json::to_writer(&mut annotated, &notices).ok()?;
    annotated.extend_from_slice(&object[open.len()..]);
    Some(annotated)
}

/// Finds the texts of several words. The subject of a check can be one word.
fn collect<'v>(field: &str, value: &'v Value, sentences: &mut Vec<&'v str>) {
    match value {
        Value::String(text) => {
            if text.len() <= SENTENCE_BYTES_MAX && (text.contains(' ') || field == "subject") {
                sentences.push(text);
            }
        }
        Value::Array(items) => items.iter().for_each(|item| collect(field, item, sentences)),
        Value::Object(fields) => {
            for (name, inner) in fields.iter().filter(|(name, _)| !DATA.contains(&name.as_str())) {
                collect(name, inner, sentences);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// A value that is a notice itself gets an entry of its own.
fn add<'t>(sentence: &'t str, reading: &Reading<'t>, notices: &mut BTreeMap<&'t str, Notice>) {
    notices.insert(sentence, notice(reading));
    for value in &reading.values {
        if let Some(inner) = &value.reading {
            add(value.text, inner, notices);
        }
    }
}

fn notice(reading: &Reading<'_>) -> Notice {
    let values = reading.values.iter().map(|value| value.text.to_owned()).collect();
    Notice { code: reading.template.code, values, zh: reading.in_chinese() }
}
