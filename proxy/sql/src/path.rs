//! Validates JSON, and finds the value at a path as SQLite's operator `->>` does. Neither builds a tree.

use std::borrow::Cow;

use events::json::plain_end;
use serde::de::IgnoredAny;

use crate::row::Value;

/// SQLite's JSON functions fail on deeper documents.
const DEPTH_MAX: usize = 1000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Path(Vec<Step>);

#[derive(Debug, Clone, PartialEq, Eq)]
enum Step {
    Key(String),
    Index(usize),
}

/// Whether SQLite can read the text as standard JSON.
pub(crate) fn is_json(text: &str) -> bool {
    serde_json::from_str::<IgnoredAny>(text).is_ok()
        && (text.len() <= 2 * DEPTH_MAX
            || skip(text.as_bytes(), space(text.as_bytes(), 0)).1 <= DEPTH_MAX)
}

impl Path {
    /// Parses the common forms of a path. Other forms are left to SQLite.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        if text.contains(['\\', '\0']) {
            return None;
        }
        let Some(mut rest) = text.strip_prefix('$') else {
            let is_label = !text.is_empty() && !text.contains(['"', '[']);
            return is_label.then(|| Self(vec![Step::Key(text.to_owned())]));
        };
        let mut steps = Vec::new();
        while !rest.is_empty() {
            let (step, after) = if let Some(quoted) = rest.strip_prefix(".\"") {
                let (key, after) = quoted.split_once('"')?;
                (Step::Key(key.to_owned()), after)
            } else if let Some(plain) = rest.strip_prefix('.') {
                let (key, after) = plain.split_at(plain.find(['.', '[']).unwrap_or(plain.len()));
                (Some(key).filter(|key| !key.is_empty()).map(|key| Step::Key(key.into()))?, after)
            } else {
                let (digits, after) = rest.strip_prefix('[')?.split_once(']')?;
                let index = digits.parse::<u16>().ok().filter(|_| !digits.starts_with('+'))?;
                (Step::Index(index.into()), after)
            };
            steps.push(step);
            rest = after;
        }
        Some(Self(steps))
    }

    /// The value in a document that [`is_json`] accepts.
    pub(crate) fn extract<'a>(&self, json: &'a [u8]) -> Value<'a> {
        let start = self.0.iter().try_fold(space(json, 0), |at, step| child(json, at, step));
        let Some(start) = start else { return Value::Null };
        let text = std::str::from_utf8(&json[start..skip(json, start).0]).unwrap_or_default();
        match text.as_bytes().first() {
            None | Some(b'n') => Value::Null,
            Some(b't') => Value::Integer(1),
            Some(b'f') => Value::Integer(0),
            Some(b'"') => Value::Text(unquoted(text)),
            Some(b'{' | b'[') => Value::Text(minified(text).into()),
            Some(_) => {
                let real = |_| text.parse().map_or(Value::Null, Value::Real);
                text.parse().map_or_else(real, Value::Integer)
            }
        }
    }
}

/// The start of a member or an element of the value at `at`. Of equal keys, the first counts.
fn child(json: &[u8], mut at: usize, step: &Step) -> Option<usize> {
    if !matches!((json.get(at)?, step), (b'{', Step::Key(_)) | (b'[', Step::Index(_))) {
        return None;
    }
    let mut index = 0;
    loop {
        at = space(json, at + 1);
        if matches!(json.get(at)?, b'}' | b']') {
            return None;
        }
        let is_found = match step {
            Step::Index(wanted) => *wanted == index,
            Step::Key(wanted) => {
                let key = &json[at..string_end(json, at)];
                at = space(json, space(json, at + key.len()) + 1);
                match plain_end(key, 1) + 1 == key.len() {
                    true => key[1..key.len() - 1] == *wanted.as_bytes(),
                    false => unquoted(&String::from_utf8_lossy(key)) == wanted.as_str(),
                }
            }
        };
        if is_found {
            return Some(at);
        }
        (at, index) = (space(json, skip(json, at).0), index + 1);
        if json.get(at) != Some(&b',') {
            return None;
        }
    }
}

/// The end and the depth of the value at `at`.
fn skip(json: &[u8], mut at: usize) -> (usize, usize) {
    let (mut depth, mut deepest) = (0, 0);
    while let Some(byte) = json.get(at) {
        match byte {
            b'"' => at = string_end(json, at) - 1,
            b'{' | b'[' => (depth, deepest) = (depth + 1, deepest.max(depth + 1)),
            b'}' | b']' | b',' | b' ' | b'\n' | b'\r' | b'\t' if depth == 0 => break,
            b'}' | b']' => depth -= 1,
            _ => {}
        }
        at += 1;
    }
    (at, deepest)
}

/// The position after the closing quote of the string at `at`.
fn string_end(json: &[u8], mut at: usize) -> usize {
    loop {
        at = plain_end(json, at + 1);
        match json.get(at) {
            Some(b'"') => return at + 1,
            Some(_) => at += 1,
            None => return json.len(),
        }
    }
}

fn space(json: &[u8], mut at: usize) -> usize {
    while matches!(json.get(at), Some(b' ' | b'\n' | b'\r' | b'\t')) {
        at += 1;
    }
    at
}

/// A string with an unpaired surrogate has no UTF-8 form, and keeps its escapes.
fn unquoted(string: &str) -> Cow<'_, str> {
    let inner = &string[1..string.len() - 1];
    let unescaped = inner.contains('\\').then(|| serde_json::from_str::<String>(string).ok());
    unescaped.flatten().map_or(Cow::Borrowed(inner), Cow::Owned)
}

fn minified(text: &str) -> String {
    let (json, mut at, mut out) = (text.as_bytes(), 0, String::with_capacity(text.len()));
    while at < json.len() {
        let end = if json[at] == b'"' { string_end(json, at) } else { at + 1 };
        out.push_str(&text[at..end]);
        at = space(json, end);
    }
    out
}
