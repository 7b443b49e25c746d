//! Keys for channels, messages and schemas. Tools skip or refuse keys with other characters than `A-Za-z0-9._-`.

use std::collections::{HashMap, HashSet};

/// Joins the key of a schema and the name of one of its definitions. No key contains it.
pub(crate) const SEPARATOR: &str = "__";
/// The content types of the binary formats.
pub(crate) const PROTOBUF: &str = "application/protobuf";
pub(crate) const AVRO: &str = "application/avro";
const KEY_BYTES_MAX: usize = 120;

/// The ASCII letters and digits of a text. Each gap becomes its first character if `kept` has that, and else `_`.
pub(crate) fn simplified(text: &str, kept: &str) -> String {
    let mut out = String::new();
    let mut gap = None;
    for letter in text.chars() {
        if out.len() >= KEY_BYTES_MAX {
            break;
        } else if letter.is_ascii_alphanumeric() {
            out.extend(gap.take().filter(|_| !out.is_empty()));
            out.push(letter);
        } else if gap.is_none() {
            gap = Some(if kept.contains(letter) { letter } else { '_' });
        }
    }
    out
}

/// Gives out keys that differ from each other.
#[derive(Debug, Default)]
pub(crate) struct Keys {
    taken: HashSet<String>,
    counts: HashMap<String, usize>,
}

impl Keys {
    pub(crate) fn add(&mut self, name: &str) -> String {
        let mut stem = simplified(name, ".-");
        if stem.is_empty() {
            stem.push_str("unnamed");
        }
        let mut key = stem.clone();
        let count = self.counts.entry(stem.clone()).or_insert(1);
        while !self.taken.insert(key.clone()) {
            *count += 1;
            // The key must stay short enough to pass through this function unchanged.
            key = format!("{}-{count}", simplified(&stem[..stem.len().min(100)], ".-"));
        }
        key
    }
}
