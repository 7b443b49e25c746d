//! An SQL value, and the value that `->>`, `json_extract` and `json_each` give for a part of a JSON document.
//!
//! SQLite's own versions round a long number to a float, which merges different ids. Ours return its digits as text.

use std::borrow::Cow;
use std::ffi::c_uint;

use json::big_decimal::{BigDecimal, FLOAT_DIGITS};
use rusqlite::Connection;
use rusqlite::functions::{Context, FunctionFlags, SqlFnArg};
use rusqlite::types::{Assign, ToSql, ValueRef};

use crate::exact::{self, Number};
use crate::functions::FLAGS;

/// `a ->> b` is rewritten to this function of `a -> b`.
pub const SCALAR: &str = "ferromq_scalar";
/// The same for `json_extract(a, b)`, whose objects and arrays stay JSON for other JSON functions.
pub(crate) const EXTRACT: &str = "ferromq_extract";
/// Wraps the document of `json_each` and `json_tree`. It turns the long numbers at a depth into strings, or all for 0.
pub const QUOTE_LONG: &str = "ferromq_quote_long";
/// A longer number, such as `1e999`, keeps its exponent.
const PLAIN_BYTES_MAX: usize = 100;
/// The subtype with which SQLite marks JSON.
const JSON_SUBTYPE: c_uint = b'J' as c_uint;

#[derive(Debug, Clone, PartialEq)]
pub enum Value<'a> {
    Null,
    Integer(i64),
    Real(f64),
    Text(Cow<'a, str>),
    Blob(Cow<'a, [u8]>),
}

impl<'a> Value<'a> {
    /// Converts valid JSON. An object or an array becomes compact text.
    pub fn of_json(json: &'a str) -> Self {
        match json.as_bytes().first() {
            None | Some(b'n') => Self::Null,
            Some(b't') => Self::Integer(1),
            Some(b'f') => Self::Integer(0),
            Some(b'"') => {
                // A string with an unpaired surrogate has no UTF-8 form, and keeps its escapes.
                let text = json::scan::string(json).filter(|text| !text.is_empty());
                Self::Text(text.unwrap_or_else(|| json.trim_matches('"').into()))
            }
            Some(b'{' | b'[') => Self::Text(json::compact(json).into()),
            Some(_) => Self::of_number(json),
        }
    }

    /// Converts a number in JSON's syntax. A long one is text, without zeros at the end of its fraction.
    pub(crate) fn of_number(json: &'a str) -> Self {
        match exact::ordinary(json) {
            Some(Number::Integer(integer)) => Self::Integer(integer),
            Some(Number::Float(float)) => Self::Real(float),
            None if json.contains('.') && !json.contains(['e', 'E']) => {
                let digits = json.trim_end_matches('0').trim_end_matches('.');
                digits.parse().map_or(Self::Text(Cow::Borrowed(digits)), Self::Integer)
            }
            None if json.contains(['e', 'E']) => {
                let plain = BigDecimal::parse(json).map(|number| number.trimmed().to_string());
                let plain = plain.filter(|digits| digits.len() <= PLAIN_BYTES_MAX);
                let text = plain.map_or(Cow::Borrowed(json), Cow::Owned);
                let integer = text.parse().ok();
                integer.map_or(Self::Text(text), Self::Integer)
            }
            None => Self::Text(Cow::Borrowed(json)),
        }
    }

    pub(crate) fn into_owned(self) -> Value<'static> {
        match self {
            Self::Null => Value::Null,
            Self::Integer(integer) => Value::Integer(integer),
            Self::Real(float) => Value::Real(float),
            Self::Text(text) => Value::Text(text.into_owned().into()),
            Self::Blob(bytes) => Value::Blob(bytes.into_owned().into()),
        }
    }
}

impl ToSql for Value<'_> {
    fn to_sql(&self, target: Assign<'_>) -> rusqlite::Result<()> {
        let value = match self {
            Self::Null => ValueRef::Null,
            Self::Integer(integer) => ValueRef::Integer(*integer),
            Self::Real(float) => ValueRef::Real(*float),
            Self::Text(text) => ValueRef::Text(text.as_bytes()),
            Self::Blob(bytes) => ValueRef::Blob(bytes),
        };
        value.to_sql(target)
    }
}

pub(crate) fn register(connection: &Connection) -> rusqlite::Result<()> {
    connection.create_scalar_function(SCALAR, 1, FLAGS, |context| {
        Ok(Value::of_json(&argument(context)).into_owned())
    })?;
    connection.create_scalar_function(QUOTE_LONG, 2, FLAGS, |context| {
        let quoted = with_long_numbers_quoted(&argument(context), context.get(1)?);
        Ok(quoted.map_or_else(|| Document::Unchanged(context.get_arg(0)), Document::Quoted))
    })?;
    let flags = FLAGS | FunctionFlags::SQLITE_RESULT_SUBTYPE;
    connection.create_scalar_function(EXTRACT, 1, flags, |context| {
        let json = argument(context);
        let subtype = json.starts_with(['{', '[']).then_some(JSON_SUBTYPE);
        Ok((Value::of_json(&json).into_owned(), subtype))
    })
}

enum Document {
    Unchanged(SqlFnArg),
    Quoted(String),
}

impl ToSql for Document {
    fn to_sql(&self, target: Assign<'_>) -> rusqlite::Result<()> {
        match self {
            Self::Unchanged(argument) => argument.to_sql(target),
            Self::Quoted(json) => json.to_sql(target),
        }
    }
}

/// Returns `None` if there is nothing to change.
fn with_long_numbers_quoted(json: &str, wanted_depth: i64) -> Option<String> {
    if !has_many_digits(json.as_bytes()) || json::check(json).is_err() {
        return None;
    }

    let mut quoted = String::with_capacity(json.len());
    let mut depth = 0;
    for token in json::scan::tokens(json) {
        depth += i64::from(matches!(token, "{" | "[")) - i64::from(matches!(token, "}" | "]"));
        let is_number = token.starts_with(|letter: char| letter == '-' || letter.is_ascii_digit());
        match (is_number && [0, depth].contains(&wanted_depth)).then(|| Value::of_number(token)) {
            Some(Value::Text(digits)) => json::write_text(&digits, &mut quoted),
            _ => quoted += token,
        }
    }
    Some(quoted)
}

/// Whether more digits and points are adjacent than a float holds. Such a run includes one of the bytes that are tested.
fn has_many_digits(text: &[u8]) -> bool {
    const RUN: usize = FLOAT_DIGITS as usize + 1;
    let is_digit = |byte: &&u8| byte.is_ascii_digit() || **byte == b'.';
    (0..text.len()).step_by(RUN).any(|at| {
        let after = text[at..].iter().take(RUN).take_while(is_digit).count();
        after > 0 && after + text[..at].iter().rev().take(RUN).take_while(is_digit).count() >= RUN
    })
}

/// The text is empty for NULL and for a blob.
fn argument<'a>(context: &'a Context<'_>) -> Cow<'a, str> {
    match context.get_raw(0) {
        // The lossy conversion is much slower, also for valid text.
        ValueRef::Text(json) => {
            str::from_utf8(json).map_or_else(|_| String::from_utf8_lossy(json), Cow::Borrowed)
        }
        _ => Cow::Borrowed(""),
    }
}
