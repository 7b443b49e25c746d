//! JSON values as keys and as members of a set: their normal form and their order.

use std::borrow::Cow;

use json::Value;
use json::big_decimal::BigDecimal;

use crate::error::Error;
use crate::layout::KEY_BYTES_MAX;
use crate::number;

/// Turns a JSON value into the key of a shuffle record.
pub fn key(json: &str) -> Result<Vec<u8>, Error> {
    let key = normalized(json);
    if key.len() > KEY_BYTES_MAX {
        let bytes = key.len();
        return Err(Error::Invalid(format!(
            "the key has {bytes} bytes, and the limit is {KEY_BYTES_MAX}; use a shorter value, such as a hash"
        )));
    }
    Ok(key.into_owned().into_bytes())
}

/// Writes each number of valid JSON in its shortest form without an exponent, so that `2.50` and `25e-1` become `2.5`.
/// Stored keys have this form, so it must never change.
pub fn with_plain_numbers(json: &str) -> Cow<'_, str> {
    if json.starts_with('"') || !json.contains(['.', 'e', 'E', '-']) {
        return json.into();
    }

    let mut plain = String::with_capacity(json.len());
    for token in json::scan::tokens(json) {
        // A key that is already too long needs no further digits.
        let is_skipped = token.starts_with('"') || plain.len() > KEY_BYTES_MAX;
        match if is_skipped { None } else { BigDecimal::parse(token) } {
            Some(number) => plain += &number.trimmed().to_string(),
            None => plain += token,
        }
    }
    plain.into()
}

/// The text of a JSON string, or the JSON of any other value.
pub fn unquoted(json: &str) -> Cow<'_, str> {
    match json.starts_with('"').then(|| json::parse(json.as_bytes()).map(|json| json.value)) {
        Some(Ok(Value::Text(text))) => text,
        _ => json.into(),
    }
}

/// Removes white space and optional escapes, which differ between producers. Numbers stay as written.
pub(crate) fn normalized(json: &str) -> Cow<'_, str> {
    if !json.starts_with(['[', '{']) && !json.contains('\\') {
        return json.into();
    }
    json::parse(json.as_bytes()).map_or(Cow::Borrowed(json), |parsed| parsed.to_text().into())
}

/// The order of `min`, `max` and `distinct`: numbers, then text, then other values.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank<'a> {
    Number(BigDecimal),
    Text(Cow<'a, str>),
    Other,
}

/// Values of equal rank, such as `1` and `1.0`, are ordered by their JSON.
pub(crate) fn rank(json: &str) -> (Rank<'_>, &str) {
    let rank = match number::parse(json) {
        Some(number) => Rank::Number(number),
        None if json.starts_with('"') => Rank::Text(unquoted(json)),
        None => Rank::Other,
    };
    (rank, json)
}
