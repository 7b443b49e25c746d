//! The values of SQL expressions, and the conversions between their types.

use std::borrow::Cow;
use std::cmp::Ordering;

use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::decimal::{Decimal, Rounding};
use crate::failure::Failure;
use crate::path::Found;

#[derive(Debug, Clone)]
pub(super) enum Value<'a> {
    Null,
    Bool(bool),
    Number(Decimal),
    Text(Cow<'a, str>),
    /// An object, an array, or a number that is too long for arithmetic.
    Json(Cow<'a, str>),
}

impl<'a> Value<'a> {
    pub(super) fn of(found: Found<'a>) -> Self {
        let json = match found {
            Found::Text(text) => return Self::Text(text.into()),
            Found::Json(Cow::Owned(json)) if json.starts_with('"') => {
                return json::scan::string(&json).unwrap_or_default().into_owned().into();
            }
            Found::Json(json) => json,
        };
        match (&json, json.as_bytes().first()) {
            (Cow::Borrowed(json), Some(b'"')) => {
                Self::Text(json::scan::string(json).unwrap_or_default())
            }
            (_, Some(b'n')) => Self::Null,
            (_, Some(first @ (b't' | b'f'))) => Self::Bool(*first == b't'),
            (_, Some(b'{' | b'[')) => Self::Json(json),
            _ => Decimal::parse(&json).map_or(Self::Json(json), Self::Number),
        }
    }

    pub(super) fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    pub(super) fn to_json(&self) -> String {
        match self {
            Self::Text(text) => json::quoted(text),
            other => other.text().into_owned(),
        }
    }

    /// The text of a string, or the JSON of any other value.
    pub(super) fn text(&self) -> Cow<'_, str> {
        match self {
            Self::Null => "null".into(),
            Self::Bool(truth) => truth.to_string().into(),
            Self::Number(number) => number.to_string().into(),
            Self::Text(text) | Self::Json(text) => Cow::Borrowed(text),
        }
    }

    /// The length of a value that can be long.
    pub(super) fn bytes(&self) -> usize {
        if let Self::Text(text) | Self::Json(text) = self { text.len() } else { 0 }
    }

    pub(super) fn number(&self) -> Result<Cow<'_, Decimal>, Failure> {
        self.as_number().ok_or_else(|| self.is_not("a number"))
    }

    pub(super) fn integer(&self) -> Result<i64, Failure> {
        let number = self.number()?.into_owned().normalized()?;
        number.to_i64().ok_or_else(|| self.is_not("an integer of 64 bits"))
    }

    /// Returns `None` for NULL.
    pub(super) fn truth(&self) -> Result<Option<bool>, Failure> {
        Ok(Some(match self {
            Self::Null => return Ok(None),
            Self::Bool(truth) => *truth,
            Self::Text(text) if text.eq_ignore_ascii_case("true") => true,
            Self::Text(text) if text.eq_ignore_ascii_case("false") => false,
            _ => self.as_number().ok_or_else(|| self.is_not("a boolean"))?.sign() != 0,
        }))
    }

    /// Reads milliseconds since 1970, or a date or time. A time without an offset is in `zone`.
    pub(super) fn time(&self, zone: &TimeZone) -> Result<Timestamp, Failure> {
        let time = match self.as_number() {
            Some(ms) => ms
                .rounded(0, Rounding::Floor)
                .to_i64()
                .and_then(|ms| Timestamp::from_millisecond(ms).ok()),
            None => {
                let text = self.text();
                text.parse().ok().or_else(|| zone.to_timestamp(text.parse().ok()?).ok())
            }
        };
        time.ok_or_else(|| self.is_not("a time in RFC 3339 or in milliseconds"))
    }

    /// Returns `None` if a value is NULL. Two strings are equal only if they are the same, because `007` and `7` may
    /// be different ids.
    pub(super) fn equals(&self, other: &Value<'_>) -> Option<bool> {
        Some(match (self, other) {
            (Value::Null, _) | (_, Value::Null) => return None,
            (Value::Text(a) | Value::Json(a), Value::Text(b) | Value::Json(b)) => a == b,
            (Value::Bool(a), Value::Text(b)) | (Value::Text(b), Value::Bool(a))
                if b.eq_ignore_ascii_case(if *a { "true" } else { "false" }) =>
            {
                true
            }
            _ => {
                self.as_number().zip(other.as_number()).is_some_and(|(a, b)| a.compare(&b).is_eq())
            }
        })
    }

    /// Returns `None` if a value is NULL.
    pub(super) fn compare(&self, other: &Value<'_>) -> Result<Option<Ordering>, Failure> {
        Ok(Some(match (self, other, self.as_number().zip(other.as_number())) {
            (Value::Null, ..) | (_, Value::Null, _) => return Ok(None),
            (.., Some((a, b))) => a.compare(&b),
            (Value::Text(a), Value::Text(b), _) => a.cmp(b),
            _ => return Err(self.number().err().unwrap_or_else(|| other.is_not("a number"))),
        }))
    }

    fn as_number(&self) -> Option<Cow<'_, Decimal>> {
        match self {
            Self::Number(number) => Some(Cow::Borrowed(number)),
            Self::Bool(truth) => Some(Cow::Owned(i64::from(*truth).into())),
            Self::Text(text) => Decimal::parse(text.trim()).map(Cow::Owned),
            Self::Null | Self::Json(_) => None,
        }
    }

    pub(super) fn is_not(&self, wanted: &str) -> Failure {
        let shown: String = self.text().chars().take(64).collect();
        Failure::new(format!("{shown:?} is not {wanted}"))
    }
}

impl From<String> for Value<'_> {
    fn from(text: String) -> Self {
        Self::Text(text.into())
    }
}

impl From<i64> for Value<'_> {
    fn from(integer: i64) -> Self {
        Self::Number(integer.into())
    }
}

impl From<Option<bool>> for Value<'_> {
    fn from(truth: Option<bool>) -> Self {
        truth.map_or(Self::Null, Self::Bool)
    }
}
