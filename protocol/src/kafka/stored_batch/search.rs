//! Tells whether a stored batch may have a message that a search wants, without converting its
//! records.

use super::head::Head;
use super::prepare::PLAIN_BYTES_MAX;
use crate::kafka::batch::{Error, RawRecord};
use crate::kafka::field::take_field;
use crate::kafka::records::{HASHED_KEY_PREFIX, hashed_key, key_bytes};
use crate::properties::{KEY_SEPARATOR, name};

/// False only if no message has `text` as its value of `KEYS`, or as a word of that value.
pub fn may_have_key(body: &[u8], text: &str) -> bool {
    let wanted = key_bytes(text.as_bytes());
    let is_hash = text.starts_with(HASHED_KEY_PREFIX);
    let has_key = |key: &[u8]| {
        key == &wanted[..]
            || key.len() > text.len()
                && key.split(|byte| *byte == KEY_SEPARATOR).any(|word| word == text.as_bytes())
            || is_hash && hashed_key(key) == text
    };
    may_have(body, |record| record.key.is_some_and(has_key))
}

/// False only if no message has this tag.
pub fn may_have_tag(body: &[u8], tag: &str) -> bool {
    may_have(body, |RawRecord { mut headers, .. }| {
        while let Some(key) = take_field(&mut headers) {
            let value = take_field(&mut headers).flatten();
            if key == Some(name::TAGS.as_bytes()) && value == Some(tag.as_bytes()) {
                return true;
            }
        }
        false
    })
}

/// A malformed batch may have any record, so that the caller opens it and reports the defect.
fn may_have(body: &[u8], is_wanted: impl Fn(RawRecord<'_>) -> bool) -> bool {
    let Some(head) = Head::of(body) else { return true };
    let found = head.codec.with_plain(head.records(body), PLAIN_BYTES_MAX, |mut rest| {
        while !rest.is_empty() {
            if is_wanted(RawRecord::take(&mut rest).ok_or(Error::Malformed)?) {
                return Ok(true);
            }
        }
        Ok(false)
    });
    found.unwrap_or(true)
}
