//! Validates JSON, and finds the value at a path as the operator `->>` does. Neither builds a tree.

use json::plain_end;
use json::scan::{next_token, string, tokens, value_end};
use serde::de::IgnoredAny;

use crate::value::Value;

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
    // This validator is the faster one, but it refuses deep nesting and unpaired surrogates.
    if json::check(text).is_ok() {
        return true;
    }

    let mut depth = 0;
    let is_shallow = |token| {
        match token {
            "{" | "[" => depth += 1,
            "}" | "]" => depth -= 1,
            _ => {}
        }
        depth <= DEPTH_MAX
    };
    serde_json::from_str::<IgnoredAny>(text).is_ok()
        && (text.len() <= 2 * DEPTH_MAX || tokens(text).all(is_shallow))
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
        self.find(json).map_or(Value::Null, Value::of_json)
    }

    /// The JSON text of that value.
    pub(crate) fn find<'a>(&self, json: &'a [u8]) -> Option<&'a str> {
        let start =
            self.0.iter().try_fold(next_token(json, 0), |at, step| child(json, at, step))?;
        str::from_utf8(json.get(start..value_end(json, start))?).ok()
    }
}

/// The start of a member or an element of the value at `at`. Of equal keys, the first counts. The end of the found
/// value is not needed, so that a path reads each byte once.
fn child(json: &[u8], mut at: usize, step: &Step) -> Option<usize> {
    if !matches!((json.get(at)?, step), (b'{', Step::Key(_)) | (b'[', Step::Index(_))) {
        return None;
    }
    at = next_token(json, at + 1);
    let mut index = 0;
    while !matches!(json.get(at)?, b'}' | b']') {
        let is_found = match step {
            Step::Index(wanted) => *wanted == index,
            Step::Key(wanted) => {
                let key = &json[at..value_end(json, at)];
                at = next_token(json, at + key.len());
                match plain_end(key, 1) + 1 == key.len() {
                    true => key[1..key.len() - 1] == *wanted.as_bytes(),
                    false => string(&String::from_utf8_lossy(key))
                        .is_some_and(|it| it == wanted.as_str()),
                }
            }
        };
        if is_found {
            return Some(at);
        }
        (at, index) = (next_token(json, value_end(json, at)), index + 1);
    }
    None
}
