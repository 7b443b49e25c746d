//! The headers that can be properties, and the JSON form of the others.

use std::borrow::Cow;
use std::ops::Deref;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use serde::Deserialize;

use crate::properties::{self, NAME_END, VALUE_END, name};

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

#[derive(Deserialize)]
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

/// Whether the bytes are text that a property can hold, and that RocketMQ's clients leave unchanged.
#[inline]
pub(super) fn is_printable(bytes: &[u8]) -> bool {
    // A fold has no branch for each byte, so it compiles to vector instructions.
    if bytes.iter().fold(true, |all, byte| all & matches!(byte, b' '..=b'~')) {
        return !matches!(bytes, [] | [b' ', ..] | [.., b' ']);
    }
    std::str::from_utf8(bytes).is_ok_and(|it| it.trim() == it && !it.contains(char::is_control))
}

/// Appends headers to the properties in `out` while it stays within `end`. If others remain, it
/// writes them to the empty `others`, as JSON: `[[index, name, value], …]`.
pub(super) fn split<F: Deref<Target = [u8]>>(
    headers: &[Header<F>],
    out: &mut Vec<u8>,
    end: usize,
    others: &mut Vec<u8>,
) {
    /// Up to this number, comparing all pairs of names is faster than sorting them.
    const FEW: usize = 16;

    let names = || headers.iter().map(|header| &header.0[..]);
    let mut sorted = Vec::<&[u8]>::new();
    if headers.len() > FEW {
        sorted.extend(names());
        sorted.sort_unstable();
    }
    let is_unique = |key: &[u8]| match sorted.is_empty() {
        true => names().filter(|it| *it == key).count() == 1,
        false => sorted.get(sorted.partition_point(|it| *it < key) + 1).is_none_or(|it| *it != key),
    };

    for (index, (key, value)) in headers.iter().enumerate() {
        let key = &key[..];
        match value.as_deref() {
            Some(value)
                if out.len() + key.len() + value.len() < end
                    && is_property_name(key)
                    && is_printable(value)
                    && is_unique(key) =>
            {
                if out.last().is_some_and(|last| *last != VALUE_END) {
                    out.push(VALUE_END);
                }
                out.extend_from_slice(key);
                out.push(NAME_END);
                out.extend_from_slice(value);
                out.push(VALUE_END);
            }
            value => put_json(others, index, key, value),
        }
    }
    if !others.is_empty() {
        others.push(b']');
    }
}

fn is_property_name(key: &[u8]) -> bool {
    is_printable(key)
        && (key[0].is_ascii_lowercase() || std::str::from_utf8(key).is_ok_and(is_shared))
}

fn put_json(out: &mut Vec<u8>, index: usize, key: &[u8], value: Option<&[u8]>) {
    out.extend_from_slice(if out.is_empty() { b"[[" } else { b",[" });
    out.extend_from_slice(itoa::Buffer::new().format(index).as_bytes());
    for field in [Some(key), value] {
        out.push(b',');
        match field.map(|bytes| (bytes, std::str::from_utf8(bytes))) {
            None => out.extend_from_slice(b"null"),
            Some((_, Ok(text))) if !text.contains('\0') => {
                serde_json::to_writer(&mut *out, text).expect("a vector accepts all bytes");
            }
            Some((bytes, _)) => {
                out.extend_from_slice(b"{\"base64\":\"");
                put_base64(out, bytes);
                out.extend_from_slice(b"\"}");
            }
        }
    }
    out.push(b']');
}

pub(super) fn put_base64(out: &mut Vec<u8>, bytes: &[u8]) {
    let start = out.len();
    out.resize(start + bytes.len().div_ceil(3) * 4, 0);
    BASE64.encode_slice(bytes, &mut out[start..]).expect("three bytes take four characters");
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
