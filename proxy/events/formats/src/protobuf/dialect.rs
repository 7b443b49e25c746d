//! Converts single JSON values to Protobuf's numbers, bytes and times, in one of two dialects.

use std::borrow::Cow;

use base64::alphabet;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use jiff::civil::datetime;
use jiff::fmt::temporal::Pieces;
use json::Value;
use json::number::{LongDecimal, is_json};
use prost_reflect::prost_types::{Duration, Timestamp};

use super::model::Kind;
use crate::output::date_time;

/// From this number on, a double does not hold every integer.
const INEXACT_MIN: f64 = 9_007_199_254_740_992.0;
/// Ten thousand years, the range of `google.protobuf.Duration`.
const DURATION_SECONDS_MAX: u64 = 315_576_000_000;

const ANY_PADDING: GeneralPurposeConfig = GeneralPurposeConfig::new()
    .with_decode_allow_trailing_bits(true)
    .with_decode_padding_mode(DecodePaddingMode::Indifferent);

/// The JSON that an encoder accepts.
///
/// | input | `Exact` | `Standard` |
/// | --- | --- | --- |
/// | a number that its `float` or `double` rounds | refused | rounded |
/// | a number in a `string` field | refused | its digits |
/// | a `float` or `double` as a string | only `NaN` and the infinities | any |
/// | `bytes` | standard Base64 | also URL-safe, also without padding |
/// | a time with more than 9 decimals, a leap second | refused | truncated |
/// | the paths of a `FieldMask` | as written | from camel case to snake case |
/// | a second value for a field or a key | refused | the last one counts |
/// | a missing `required` field | refused | accepted |
/// | an `Any` of an unknown type | Base64 in `value` | refused |
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    /// The JSON that decoding writes. Encoding never alters a value. The registry uses it.
    Exact,
    /// Protobuf's JSON mapping. The gRPC target uses it.
    Standard,
}

/// The two fields of a `Timestamp` or a `Duration`.
pub(super) struct Time {
    pub(super) seconds: i64,
    pub(super) nanos: i64,
}

impl Dialect {
    /// Protobuf's own JSON has long integers and the keys of maps as strings.
    pub(super) fn integer(self, kind: Kind, value: &Value<'_>) -> Result<i128, String> {
        let number = match (self, value) {
            (_, Value::Number(digits)) => digits.parse().ok().or_else(|| exact_integer(digits)),
            (Self::Exact, Value::Text(digits)) if is_json(digits) => exact_integer(digits),
            (Self::Standard, Value::Text(digits)) => digits.parse().ok(),
            _ => None,
        };

        let (min, max) = kind.range().unwrap_or_default();
        number
            .filter(|number| (i128::from(min)..=max.into()).contains(number))
            .ok_or_else(|| format!("must be an integer from {min} to {max}"))
    }

    pub(super) fn double(self, value: &Value<'_>) -> Result<f64, String> {
        match (self, value) {
            (Self::Exact, _) => exact_float(value),
            (Self::Standard, Value::Number(digits)) => at_most(digits, f64::MAX),
            (Self::Standard, _) => quoted_float(value),
        }
    }

    pub(super) fn float(self, value: &Value<'_>) -> Result<f32, String> {
        match (self, value) {
            (Self::Exact, _) => exact_float(value),
            (Self::Standard, Value::Number(digits)) => Ok(at_most(digits, f32::MAX.into())? as f32),
            (Self::Standard, _) => quoted_float(value),
        }
    }

    pub(super) fn string<'v>(self, value: &'v Value<'_>) -> Result<&'v str, String> {
        match (self, value) {
            // A string is Protobuf's way to carry an exact decimal number.
            (Self::Standard, Value::Number(digits)) => Ok(digits),
            _ => text(value),
        }
    }

    /// Appends the bytes that a string in Base64 stands for.
    pub(super) fn bytes(self, value: &Value<'_>, out: &mut Vec<u8>) -> Result<(), String> {
        const STANDARD: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, ANY_PADDING);
        const URL_SAFE: GeneralPurpose = GeneralPurpose::new(&alphabet::URL_SAFE, ANY_PADDING);

        let encoded = text(value)?;
        let engine = match self {
            Self::Exact => &BASE64_STANDARD,
            Self::Standard if encoded.contains(['-', '_']) => &URL_SAFE,
            Self::Standard => &STANDARD,
        };
        engine.decode_vec(encoded, out).map_err(|_| "must be Base64".to_owned())
    }

    pub(super) fn timestamp(self, value: &Value<'_>) -> Result<Time, String> {
        let time = match self {
            Self::Exact => exact_timestamp(text(value)?),
            Self::Standard => standard_timestamp(text(value)?),
        };
        time.filter(|time| date_time(time.seconds).is_some())
            .ok_or_else(|| expected_time("2026-12-28T09:30:00.250Z"))
    }

    pub(super) fn duration(self, value: &Value<'_>) -> Result<Time, String> {
        let time = match self {
            Self::Exact => exact_duration(text(value)?),
            Self::Standard => standard_duration(text(value)?),
        };
        time.ok_or_else(|| expected_time("1.500s"))
    }

    /// The paths of a `FieldMask`.
    pub(super) fn paths<'v>(self, value: &'v Value<'_>) -> Result<Vec<Cow<'v, str>>, String> {
        let mask = text(value)?;
        let paths = mask.split_terminator(',');
        match self {
            Self::Exact => Ok(paths.map(Cow::Borrowed).collect()),
            Self::Standard if mask.contains('_') => {
                Err("must have its paths in camel case".to_owned())
            }
            Self::Standard => {
                let paths = paths.filter(|path| !path.is_empty());
                Ok(paths.map(|path| Cow::Owned(snake_case(path))).collect())
            }
        }
    }
}

pub(super) fn expected(kind: &str, value: &Value<'_>) -> String {
    format!("must be {kind}, but is {}", value.kind())
}

pub(super) fn text<'v>(value: &'v Value<'_>) -> Result<&'v str, String> {
    if let Value::Text(text) = value { Ok(text) } else { Err(expected("a string", value)) }
}

/// Whether a double alters the digits of a number from 2^53 on.
pub(super) fn is_large_and_rounded(number: &str) -> bool {
    number.parse().is_ok_and(|double: f64| {
        double.abs() >= INEXACT_MIN
            && significant_digits(&format!("{double:e}")) != significant_digits(number)
    })
}

fn significant_digits(number: &str) -> String {
    let mantissa = number.split(['e', 'E']).next().unwrap_or_default();
    mantissa.replace(['-', '.'], "").trim_matches('0').to_owned()
}

fn exact_integer(number: &str) -> Option<i128> {
    LongDecimal::parse(number).filter(LongDecimal::is_integer)?.truncated(0)?.parse().ok()
}

/// The float must give back all digits of the number.
fn exact_float<F: std::str::FromStr + std::fmt::LowerExp>(value: &Value<'_>) -> Result<F, String> {
    let text = match value {
        Value::Number(text) => *text,
        Value::Text(text) if matches!(&**text, "NaN" | "Infinity" | "-Infinity") => text,
        _ => return Err(expected("a number", value)),
    };

    let decimals = significant_digits(text).len().clamp(1, 800) - 1;
    let is_equal = |printed: String| LongDecimal::parse(&printed) == LongDecimal::parse(text);
    let is_exact = |float: &F| {
        !is_json(text) || is_equal(format!("{float:e}")) || is_equal(format!("{float:.decimals$e}"))
    };

    text.parse()
        .ok()
        .filter(is_exact)
        .ok_or_else(|| "would be rounded; round it first, or use a wider type".to_owned())
}

fn at_most(number: &str, max: f64) -> Result<f64, String> {
    let double = number.parse::<f64>().ok().filter(|double| double.abs() <= max);
    double.ok_or_else(|| "is too large for its type".to_owned())
}

fn quoted_float<F: std::str::FromStr>(value: &Value<'_>) -> Result<F, String> {
    let float = text(value).ok().and_then(|digits| digits.parse().ok());
    float.ok_or_else(|| expected("a number", value))
}

fn expected_time(example: &str) -> String {
    format!("must have the form `{example}`, with at most 9 decimals")
}

fn exact_timestamp(text: &str) -> Option<Time> {
    // The parser would turn a leap second into the second before it.
    let pieces = Pieces::parse(text).ok().filter(|_| !text.contains(":60"))?;
    let time = pieces.time()?;

    let local = pieces.date().to_datetime(time).duration_since(datetime(1970, 1, 1, 0, 0, 0, 0));
    let local_seconds = local.as_nanos().div_euclid(1_000_000_000) as i64;
    let offset = i64::from(pieces.to_numeric_offset()?.seconds());
    Some(Time { seconds: local_seconds - offset, nanos: time.subsec_nanosecond().into() })
}

fn standard_timestamp(text: &str) -> Option<Time> {
    // The parser takes more than RFC 3339. It would read a time without an offset as UTC.
    let has_offset = matches!(text.as_bytes(), [.., b'Z'] | [.., b'+' | b'-', _, _, b':', _, _]);
    if !has_offset || text.as_bytes().get(10) != Some(&b'T') || text.contains(' ') {
        return None;
    }

    let time: Timestamp = text.parse().ok()?;
    Some(Time { seconds: time.seconds, nanos: time.nanos.into() })
}

fn exact_duration(text: &str) -> Option<Time> {
    let number = format!("{}e9", text.strip_suffix('s')?);
    if !is_json(&number) {
        return None;
    }

    let nanos = exact_integer(&number)?;
    let seconds = (nanos / 1_000_000_000).try_into().ok()?;
    Some(Time { seconds, nanos: (nanos % 1_000_000_000) as i64 })
}

fn standard_duration(text: &str) -> Option<Time> {
    let time: Duration = text.parse().ok()?;
    let is_in_range = time.seconds.unsigned_abs() <= DURATION_SECONDS_MAX;
    is_in_range.then(|| Time { seconds: time.seconds, nanos: time.nanos.into() })
}

fn snake_case(camel_case: &str) -> String {
    let mut name = String::new();
    for letter in camel_case.chars() {
        if letter.is_ascii_uppercase() {
            name.push('_');
        }
        name.push(letter.to_ascii_lowercase());
    }
    name
}
