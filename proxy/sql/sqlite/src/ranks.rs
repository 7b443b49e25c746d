//! The functions that compare and order a text that holds a number as that number. [`crate::ranking`] puts them into
//! queries.
//!
//! As in expressions, two texts are equal only if they are the same, because `007` and `7` may be different ids.

use std::cmp::Ordering;

use json::decimal::Decimal;
use rusqlite::Connection;
use rusqlite::functions::Context;
use rusqlite::types::ValueRef;

use crate::exact::{Numbers, SharedNumbers};
use crate::functions::FLAGS;
use crate::value::Value;

/// Orders texts only. SQLite puts all of them after the numbers.
pub(crate) const COLLATION: &str = "ferromq_rank";
/// The sign of the first value's distance from the second, or from the range of the other two.
pub(crate) const COMPARE: &str = "ferromq_compare";
/// 0 if two values are equal, and otherwise 1.
pub(crate) const DIFFER: &str = "ferromq_differ";
/// `nullif`, with the equality of [`DIFFER`].
pub(crate) const NULL_IF: &str = "ferromq_nullif";
/// The number that a text holds, or else the value itself. Equal numbers give equal results.
pub(crate) const NUMERIC: &str = "ferromq_numeric";
/// A blob that sorts like its value: numbers first, then other texts, then blobs.
pub(crate) const SORT_KEY: &str = "ferromq_sort_key";
/// A sort key from which [`UNWRAP`] restores the value.
pub(crate) const WRAP: &str = "ferromq_wrap";
pub(crate) const UNWRAP: &str = "ferromq_unwrap";

/// A sort key has the rank of a number, if its value holds one, then one of these types, and then the value.
const RANKED: u8 = 0;
const INTEGER: u8 = 1;
const REAL: u8 = 2;
const TEXT: u8 = 3;
const BLOB: u8 = 4;

pub(crate) fn register(connection: &Connection, numbers: &SharedNumbers) -> rusqlite::Result<()> {
    connection.create_collation(COLLATION, |a, b| {
        match (Decimal::of_text(a), Decimal::of_text(b)) {
            (Some(x), Some(y)) => x.cmp(&y).then_with(|| a.cmp(b)),
            (x, y) => (x.is_none(), a).cmp(&(y.is_none(), b)),
        }
    })?;

    let shared = numbers.clone();
    connection.create_scalar_function(COMPARE, -1, FLAGS, move |context| {
        Ok(distance(context, &shared.lock()).map(|order| order as i64))
    })?;
    let shared = numbers.clone();
    connection.create_scalar_function(DIFFER, 2, FLAGS, move |context| {
        Ok(differ(context, &shared.lock()))
    })?;
    let shared = numbers.clone();
    connection.create_scalar_function(NULL_IF, 2, FLAGS, move |context| {
        Ok((differ(context, &shared.lock()) != Some(false)).then(|| context.get_arg(0)))
    })?;
    let shared = numbers.clone();
    connection.create_scalar_function(NUMERIC, 1, FLAGS, move |context| {
        Ok(numeric(context.get_raw(0), &shared.lock()))
    })?;

    for (name, keeps_value) in [(SORT_KEY, false), (WRAP, true)] {
        let shared = numbers.clone();
        connection.create_scalar_function(name, 1, FLAGS, move |context| {
            Ok(sort_key(context.get_raw(0), keeps_value, &shared.lock()))
        })?;
    }
    connection.create_scalar_function(UNWRAP, 1, FLAGS, |context| {
        Ok(match context.get_raw(0) {
            ValueRef::Blob(key) => restore(key).map(Value::into_owned),
            _ => None,
        })
    })
}

fn decimal(value: ValueRef<'_>, numbers: &Numbers) -> Option<Decimal> {
    match value {
        ValueRef::Null | ValueRef::Blob(_) => None,
        ValueRef::Integer(integer) => Some(integer.into()),
        ValueRef::Real(float) => match numbers.original(float) {
            Some(digits) => Decimal::of_text(digits),
            None => Decimal::parse(&format!("{:e}", float.clamp(f64::MIN, f64::MAX))),
        },
        ValueRef::Text(text) => Decimal::of_text(str::from_utf8(text).ok()?),
    }
}

fn differ(context: &Context<'_>, numbers: &Numbers) -> Option<bool> {
    match (context.get_raw(0), context.get_raw(1)) {
        (ValueRef::Null, _) | (_, ValueRef::Null) => None,
        (ValueRef::Text(a), ValueRef::Text(b)) => Some(a != b),
        (a, b) => Some(compare(a, b, numbers) != Some(Ordering::Equal)),
    }
}

fn distance(context: &Context<'_>, numbers: &Numbers) -> Option<Ordering> {
    let to = |index: usize| {
        let other = (index < context.len()).then(|| context.get_raw(index))?;
        compare(context.get_raw(0), other, numbers)
    };
    let low = to(1);
    if context.len() <= 2 || low == Some(Ordering::Less) {
        return low;
    }
    match to(2)? {
        Ordering::Greater => Some(Ordering::Greater),
        _ => low.map(|_| Ordering::Equal),
    }
}

/// A number is neither above nor below a text that holds none, so the result is then `None`, as for NULL.
fn compare(a: ValueRef<'_>, b: ValueRef<'_>, numbers: &Numbers) -> Option<Ordering> {
    // The stand-in of a computed number may not be in the order of its neighbours.
    let plain = |value: ValueRef<'_>| match value {
        ValueRef::Integer(integer) => Some(integer as f64),
        ValueRef::Real(float) => numbers.original(float).is_none().then_some(float),
        _ => None,
    };
    match (a, b) {
        (ValueRef::Null, _) | (_, ValueRef::Null) => return None,
        (ValueRef::Integer(a), ValueRef::Integer(b)) => return Some(a.cmp(&b)),
        (ValueRef::Blob(a), ValueRef::Blob(b)) => return Some(a.cmp(b)),
        (ValueRef::Blob(_), _) => return Some(Ordering::Greater),
        (_, ValueRef::Blob(_)) => return Some(Ordering::Less),
        _ => {}
    }
    let floats = plain(a).zip(plain(b));
    if let Some((a, b)) = floats.filter(|(a, b)| a != b) {
        return a.partial_cmp(&b);
    }

    match (decimal(a, numbers).zip(decimal(b, numbers)), a, b) {
        (Some((x, y)), ..) if x != y || x.is_exact() => Some(x.cmp(&y)),
        (_, ValueRef::Text(a), ValueRef::Text(b)) => Some(a.cmp(b)),
        // The numbers are equal in all the digits that a `Decimal` has.
        (Some(_), ..) => Some(digits(a, numbers)?.cmp(&digits(b, numbers)?)),
        (None, ..) => None,
    }
}

fn digits(value: ValueRef<'_>, numbers: &Numbers) -> Option<String> {
    match numeric(value, numbers) {
        Value::Text(digits) => Some(digits.into_owned()),
        _ => None,
    }
}

fn numeric(value: ValueRef<'_>, numbers: &Numbers) -> Value<'static> {
    let of_text = |text: &str| match json::number::to_json(text) {
        Some(json) => Value::of_number(&json).into_owned(),
        None => Value::Text(text.to_owned().into()),
    };
    match value {
        ValueRef::Null => Value::Null,
        ValueRef::Integer(integer) => Value::Integer(integer),
        ValueRef::Real(float) => numbers.original(float).map_or(Value::Real(float), of_text),
        ValueRef::Text(text) => of_text(&String::from_utf8_lossy(text)),
        ValueRef::Blob(bytes) => Value::Blob(bytes.to_vec().into()),
    }
}

/// Without `keeps_value`, 3, 3.0 and `'3.00'` have the same key.
fn sort_key(value: ValueRef<'_>, keeps_value: bool, numbers: &Numbers) -> Option<Vec<u8>> {
    let bits;
    let (kind, bytes) = match value {
        ValueRef::Null => return None,
        ValueRef::Integer(integer) => {
            bits = integer.to_be_bytes();
            (INTEGER, &bits[..])
        }
        ValueRef::Real(float) => {
            bits = float.to_be_bytes();
            (REAL, &bits[..])
        }
        ValueRef::Text(text) => (TEXT, text),
        ValueRef::Blob(bytes) => (BLOB, bytes),
    };

    let mut key = Vec::with_capacity(2 + Decimal::RANK_BYTES + bytes.len());
    if let Some(decimal) = decimal(value, numbers) {
        key.push(RANKED);
        key.extend(decimal.rank());
        // An id such as `007` is not mixed with 7.
        let is_padded = kind == TEXT && matches!(bytes, [b'0', b'0'..=b'9', ..]);
        if !keeps_value && !is_padded {
            key.push(u8::MAX);
            return Some(key);
        }
    }
    key.push(kind);
    key.extend_from_slice(bytes);
    Some(key)
}

fn restore(key: &[u8]) -> Option<Value<'_>> {
    let start = if *key.first()? == RANKED { 1 + Decimal::RANK_BYTES } else { 0 };
    let (kind, bytes) = key.get(start..)?.split_first()?;
    Some(match *kind {
        INTEGER => Value::Integer(i64::from_be_bytes(bytes.try_into().ok()?)),
        REAL => Value::Real(f64::from_be_bytes(bytes.try_into().ok()?)),
        TEXT => Value::Text(String::from_utf8_lossy(bytes)),
        _ => Value::Blob(bytes.into()),
    })
}
