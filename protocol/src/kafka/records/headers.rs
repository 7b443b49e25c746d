//! The headers that can be properties, and the JSON form of the others.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::properties::{self, name};

/// The name and the value of a header.
pub type Header<F = Bytes> = (F, Option<F>);

/// The names that a broker or a client interprets, in addition to the reserved ones.
const SYSTEM_NAMES: &[&str] = &[
    name::EXPECTED_KEY_OFFSET,
    name::CHECK_IMMUNITY_TIME_IN_SECONDS,
    name::FORWARD_QUEUE_ID,
    name::ORIGIN_GROUP,
    name::REDIRECT,
    name::TIMER_ENGINE_TYPE,
    name::TRANSACTION_CHECK_TIMES,
    name::TRANS_OFFSET,
];
const SYSTEM_PREFIXES: &[&str] = &["__", "_SYS_", "INNER_", "KAFKA", "MIRROR_", "TIMER_", "TRAN_"];

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Field {
    Text(String),
    Binary { base64: String },
}

/// Whether a property with this name is a header, and the reverse.
pub fn is_shared(key: &str) -> bool {
    let is_system = || {
        properties::is_reserved(key)
            || SYSTEM_NAMES.contains(&key)
            || SYSTEM_PREFIXES.iter().any(|it| key.starts_with(it))
    };
    key.starts_with(|it: char| it.is_ascii_lowercase()) || key == name::TAGS || !is_system()
}

/// The bytes as text, if a property can hold them and RocketMQ's clients leave them unchanged.
pub(super) fn printable(bytes: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(bytes).ok()?;
    (!text.is_empty() && text.trim() == text && !text.contains(char::is_control)).then_some(text)
}

/// Appends headers to `out` while it stays within `end`. Returns the others as JSON: `[[index, name, value], …]`.
pub(super) fn split(headers: &[Header], out: &mut Vec<u8>, end: usize) -> Option<Vec<u8>> {
    let mut names = Vec::from_iter(headers.iter().map(|it| &it.0));
    let mut others = Vec::new();
    names.sort_unstable();
    let field = |bytes: &Bytes| match std::str::from_utf8(bytes) {
        Ok(text) if !text.contains('\0') => Field::Text(text.to_owned()),
        _ => Field::Binary { base64: BASE64.encode(bytes) },
    };
    for (index, (key, value)) in headers.iter().enumerate() {
        let is_unique = names.get(names.partition_point(|it| *it < key) + 1) != Some(&key);
        match (printable(key), value.as_deref().and_then(printable)) {
            (Some(key), Some(value))
                if is_unique && is_shared(key) && out.len() + key.len() + value.len() < end =>
            {
                properties::append(out, key, value.as_bytes());
            }
            _ => others.push((index, field(key), value.as_ref().map(field))),
        }
    }
    (!others.is_empty()).then(|| serde_json::to_vec(&others).expect("arrays can be written"))
}

/// Inserts the headers in `json` between those from properties. Returns `None` if `json` is malformed.
pub fn merge<'a>(
    plain: &[Header<Cow<'a, [u8]>>],
    json: &[u8],
) -> Option<Vec<Header<Cow<'a, [u8]>>>> {
    let bytes = |field| match field {
        Field::Text(text) => Ok(Cow::<[u8]>::Owned(text.into_bytes())),
        Field::Binary { base64 } => BASE64.decode(base64).map(Cow::Owned),
    };
    let others: Vec<(usize, Field, Option<Field>)> = serde_json::from_slice(json).ok()?;
    let mut plain = plain.iter().cloned();
    let mut all = Vec::new();
    for (index, key, value) in others {
        all.extend(plain.by_ref().take(index.saturating_sub(all.len())));
        all.push((bytes(key).ok()?, value.map(bytes).transpose().ok()?));
    }
    all.extend(plain);
    Some(all)
}
