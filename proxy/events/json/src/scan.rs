//! Walks through valid JSON text without building a tree. Every value is a slice of the text.

use std::borrow::Cow;

use crate::lexer::{plain_end, unescape};

/// A member of an object.
#[derive(Debug, Clone, Copy)]
pub struct Member<'a> {
    /// The key as it is written, with its quotes.
    pub raw_key: &'a str,
    has_escapes: bool,
    pub value: &'a str,
}

impl Member<'_> {
    #[inline]
    pub fn has_key(&self, key: &str) -> bool {
        let inner = &self.raw_key[1..self.raw_key.len() - 1];
        if self.has_escapes { unescape(inner) == key } else { inner == key }
    }
}

/// The members of an object. Any other value has none.
#[inline]
pub fn members(json: &str) -> impl Iterator<Item = Member<'_>> {
    let bytes = json.as_bytes();
    let mut at = if json.starts_with('{') { 1 } else { json.len() };
    std::iter::from_fn(move || {
        let key_start = next_token(bytes, at);
        if bytes.get(key_start) != Some(&b'"') {
            return None;
        }
        let plain = plain_end(bytes, key_start + 1);
        let has_escapes = bytes.get(plain) == Some(&b'\\');
        let key_end = if has_escapes { string_end(bytes, key_start) } else { plain + 1 };
        let start = next_token(bytes, key_end);
        at = value_end(bytes, start);
        let raw_key = json.get(key_start..key_end)?;
        let value = json.get(start..at)?;
        Some(Member { raw_key, has_escapes, value })
    })
}

/// The elements of an array. Any other value has none.
#[inline]
pub fn elements(json: &str) -> impl Iterator<Item = &str> {
    let bytes = json.as_bytes();
    let mut at = if json.starts_with('[') { 1 } else { json.len() };
    std::iter::from_fn(move || {
        let start = next_token(bytes, at);
        if matches!(bytes.get(start), None | Some(b']')) {
            return None;
        }
        at = value_end(bytes, start);
        json.get(start..at)
    })
}

/// The text of a JSON string. Returns `None` for any other value.
#[inline]
pub fn string(json: &str) -> Option<Cow<'_, str>> {
    let inner = json.strip_prefix('"')?.strip_suffix('"')?;
    Some(if inner.contains('\\') { unescape(inner) } else { Cow::Borrowed(inner) })
}

/// Writes the comma before a member or an element, unless it is the first of its object or array.
#[inline]
pub fn separate(out: &mut String) {
    if !out.ends_with(['{', '[']) {
        out.push(',');
    }
}

/// The strings, literals, brackets, commas and colons of a text.
#[inline]
pub fn tokens(json: &str) -> impl Iterator<Item = &str> {
    let mut rest = json;
    std::iter::from_fn(move || {
        rest = rest.trim_ascii_start();
        let end = match rest.as_bytes().first()? {
            b'{' | b'}' | b'[' | b']' | b',' | b':' => 1,
            _ => value_end(rest.as_bytes(), 0),
        };
        let token;
        (token, rest) = rest.split_at_checked(end)?;
        Some(token)
    })
}

/// Skips white space, commas and colons.
#[inline]
pub fn next_token(bytes: &[u8], mut at: usize) -> usize {
    while matches!(bytes.get(at), Some(b',' | b':' | b' ' | b'\n' | b'\r' | b'\t')) {
        at += 1;
    }
    at
}

#[inline]
fn string_end(bytes: &[u8], start: usize) -> usize {
    let mut at = plain_end(bytes, start + 1);
    while bytes.get(at) == Some(&b'\\') {
        at = plain_end(bytes, at + 2);
    }
    at + 1
}

/// The position after the value or the key that begins at `start`.
pub fn value_end(bytes: &[u8], start: usize) -> usize {
    let mut at = start + 1;
    match bytes.get(start) {
        Some(b'"') => return string_end(bytes, start),
        Some(b'{' | b'[') => {
            let mut depth = 1_usize;
            while depth > 0 {
                match bytes.get(at) {
                    Some(b'"') => at = string_end(bytes, at) - 1,
                    Some(b'{' | b'[') => depth += 1,
                    Some(b'}' | b']') => depth -= 1,
                    Some(_) => {}
                    None => break,
                }
                at += 1;
            }
        }
        _ => {
            while bytes.get(at).is_some_and(|byte| !matches!(byte, b',' | b'}' | b']' | ..=b' ')) {
                at += 1;
            }
        }
    }
    at
}
