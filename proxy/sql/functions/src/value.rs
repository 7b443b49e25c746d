//! The values of expressions and functions, and the conversions between their types.

use std::borrow::Cow;
use std::cmp::Ordering;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use json::big_decimal::{BigDecimal, Rounding};

use crate::failure::Failure;

#[derive(Debug, Clone)]
pub enum Value<'a> {
    Null,
    Bool(bool),
    Number(BigDecimal),
    Text(Cow<'a, str>),
    /// An object, an array, or a number that is too long for arithmetic.
    Json(Cow<'a, str>),
}

impl Value<'_> {
    pub fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    pub fn to_json(&self) -> String {
        match self {
            Self::Text(text) => json::quoted(text),
            other => other.text().into_owned(),
        }
    }

    /// The text of a string, or the JSON of any other value.
    pub fn text(&self) -> Cow<'_, str> {
        match self {
            Self::Null => "null".into(),
            Self::Bool(truth) => truth.to_string().into(),
            Self::Number(number) => number.to_string().into(),
            Self::Text(text) | Self::Json(text) => Cow::Borrowed(text),
        }
    }

    /// The length of a value that can be long.
    pub fn bytes(&self) -> usize {
        if let Self::Text(text) | Self::Json(text) = self { text.len() } else { 0 }
    }

    pub fn number(&self) -> Result<Cow<'_, BigDecimal>, Failure> {
        self.as_number().ok_or_else(|| self.is_not("a number"))
    }

    pub fn integer(&self) -> Result<i64, Failure> {
        let number = self.number()?.into_owned().normalized()?;
        number.to_i64().ok_or_else(|| self.is_not("an integer of 64 bits"))
    }

    /// Returns `None` for NULL.
    pub fn truth(&self) -> Result<Option<bool>, Failure> {
        Ok(Some(match self {
            Self::Null => return Ok(None),
            Self::Bool(truth) => *truth,
            Self::Text(text) if text.eq_ignore_ascii_case("true") => true,
            Self::Text(text) if text.eq_ignore_ascii_case("false") => false,
            _ => self.as_number().ok_or_else(|| self.is_not("a boolean"))?.sign() != 0,
        }))
    }

    /// Reads milliseconds since 1970, or a date or time. A time without an offset is in `zone`.
    pub fn time(&self, zone: &TimeZone) -> Result<Timestamp, Failure> {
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
    pub fn equals(&self, other: &Value<'_>) -> Option<bool> {
        Some(match (self, other) {
            (Value::Null, _) | (_, Value::Null) => return None,
            (Value::Text(a) | Value::Json(a), Value::Text(b) | Value::Json(b)) => a == b,
            (Value::Bool(a), Value::Text(b)) | (Value::Text(b), Value::Bool(a))
                if b.eq_ignore_ascii_case(if *a { "true" } else { "false" }) =>
            {
                true
            }
            _ => self.as_number().zip(other.as_number()).is_some_and(|(a, b)| a == b),
        })
    }

    /// Returns `None` if a value is NULL.
    pub fn compare(&self, other: &Value<'_>) -> Result<Option<Ordering>, Failure> {
        Ok(Some(match (self, other, self.as_number().zip(other.as_number())) {
            (Value::Null, ..) | (_, Value::Null, _) => return Ok(None),
            (.., Some((a, b))) => a.cmp(&b),
            (Value::Text(a), Value::Text(b), _) => a.cmp(b),
            _ => return Err(self.number().err().unwrap_or_else(|| other.is_not("a number"))),
        }))
    }

    fn as_number(&self) -> Option<Cow<'_, BigDecimal>> {
        match self {
            Self::Number(number) => Some(Cow::Borrowed(number)),
            Self::Bool(truth) => Some(Cow::Owned(i64::from(*truth).into())),
            Self::Text(text) => BigDecimal::parse(text.trim()).map(Cow::Owned),
            Self::Null | Self::Json(_) => None,
        }
    }

    pub fn is_not(&self, wanted: &str) -> Failure {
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
