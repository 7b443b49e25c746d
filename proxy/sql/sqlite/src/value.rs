//! An SQL value, and the value that `->>` and `json_extract` give for a part of a JSON document.
//!
//! SQLite's own versions round a long number to a float, which merges different ids. Ours return its digits as text.

use std::borrow::Cow;
use std::ffi::c_uint;

use rusqlite::Connection;
use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::types::{Assign, ToSql, ValueRef};

use crate::exact::{self, Number};
use crate::functions::FLAGS;

/// `a ->> b` is rewritten to this function of `a -> b`.
pub const SCALAR: &str = "ferromq_scalar";
/// The same for `json_extract(a, b)`, whose objects and arrays stay JSON for other JSON functions.
pub(crate) const EXTRACT: &str = "ferromq_extract";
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
    let flags = FLAGS | FunctionFlags::SQLITE_RESULT_SUBTYPE;
    connection.create_scalar_function(EXTRACT, 1, flags, |context| {
        let json = argument(context);
        let subtype = json.starts_with(['{', '[']).then_some(JSON_SUBTYPE);
        Ok((Value::of_json(&json).into_owned(), subtype))
    })
}

/// The text is empty for NULL.
fn argument<'a>(context: &'a Context<'_>) -> Cow<'a, str> {
    match context.get_raw(0) {
        ValueRef::Text(json) => String::from_utf8_lossy(json),
        _ => Cow::Borrowed(""),
    }
}
