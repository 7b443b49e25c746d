//! Converts between text and Debezium's encodings of decimals, dates and times.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use formats::connect::Schema;
use jiff::civil::{Date, DateTime};
use json::scan;
use num_bigint::BigInt;

use crate::value::{Field, Value};

const EPOCH: Date = Date::constant(1970, 1, 1);

/// The form in which Debezium writes the values of a column, where that is not their text.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Encoding {
    /// The unscaled number in Base64.
    Decimal,
    /// The same in an object that also has the scale.
    VariableDecimal,
    Date,
    /// With the number of fractional digits of the column, if its type tells it.
    Time(Option<usize>),
    Timestamp(Option<usize>),
    /// It stays text, but gets this number of fractional digits.
    ZonedTimestamp(usize),
}

/// Replaces the encoded values in `row` by their text. `schema` describes the whole envelope.
pub(crate) fn decode(schema: &Schema, row: &mut [Field<'_>]) -> Result<(), String> {
    let Some(columns) = schema.field("after") else { return Ok(()) };

    // One buffer has all values, so that its size limit applies to the whole row.
    let mut decoded = String::new();
    for field in row.iter_mut().filter(|field| field.value != Value::Null) {
        let Some(column) = columns.field(&field.name) else { continue };
        let mut encoded = String::new();
        field.value.write(&mut encoded);

        let start = decoded.len();
        column.decode(&field.name, &encoded, &mut decoded)?;
        let json = &decoded[start..];
        field.value = Value::Text(scan::string(json).as_deref().unwrap_or(json).to_owned().into());
    }
    Ok(())
}

impl Encoding {
    /// `type_name` is the name of a type, or of an array of it, as the server writes it.
    pub(crate) fn of(type_name: &str, is_postgres: bool) -> Option<Self> {
        let size = type_name.split(['(', ')']).nth(1);
        let digits = size.and_then(|size| size.parse().ok()).or_else(|| is_postgres.then_some(6));
        let has_zone = type_name.contains("with time zone");

        Some(match type_name.split(['(', ' ', '[']).next()? {
            "numeric" if size.is_none() => Self::VariableDecimal,
            // The text of a value does not show a negative scale.
            "numeric" if type_name.contains('-') => return None,
            "numeric" | "decimal" | "money" => Self::Decimal,
            "date" => Self::Date,
            "time" if !has_zone => Self::Time(digits),
            "timestamp" if has_zone => Self::ZonedTimestamp(digits.filter(|digits| *digits > 0)?),
            // MySQL's `timestamp` has a zone, and all its digits.
            "timestamp" if !is_postgres => return None,
            "timestamp" | "datetime" => Self::Timestamp(digits),
            _ => return None,
        })
    }

    pub(crate) fn is_decimal(self) -> bool {
        matches!(self, Self::Decimal | Self::VariableDecimal)
    }

    /// Appends the JSON `value` in this encoding. A value that has none, such as `NaN`, stays text.
    pub(crate) fn write(self, value: &str, out: &mut String) {
        if value.starts_with('[') {
            out.push('[');
            for element in scan::elements(value) {
                scan::separate(out);
                self.write(element, out);
            }
            out.push(']');
        } else {
            let encoded = scan::string(value).and_then(|text| self.encode(&text));
            out.push_str(encoded.as_deref().unwrap_or(value));
        }
    }

    fn encode(self, text: &str) -> Option<String> {
        let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
        let unscaled = || {
            let number: BigInt = [whole, fraction].concat().parse().ok()?;
            Some(BASE64_STANDARD.encode(number.to_signed_bytes_be()))
        };
        let in_unit = |microseconds: i128, digits: usize| {
            (microseconds / if digits <= 3 { 1000 } else { 1 }).to_string()
        };

        Some(match self {
            Self::Decimal => format!("\"{}\"", unscaled()?),
            Self::VariableDecimal => {
                format!(r#"{{"scale":{},"value":"{}"}}"#, fraction.len(), unscaled()?)
            }
            Self::Date => (text.parse::<Date>().ok()? - EPOCH).get_days().to_string(),
            Self::Time(digits) => in_unit(microseconds(whole, fraction)?, digits.unwrap_or(6)),
            Self::Timestamp(_) if text == "infinity" => i64::MAX.to_string(),
            Self::Timestamp(_) if text == "-infinity" => i64::MIN.to_string(),
            Self::ZonedTimestamp(digits) => {
                let text = text.strip_suffix('Z')?;
                let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
                format!("\"{whole}.{fraction:0<digits$}Z\"")
            }
            // MySQL's values always have all digits of their column.
            Self::Timestamp(digits) => {
                let since_epoch = text.parse::<DateTime>().ok()?.duration_since(EPOCH.into());
                in_unit(since_epoch.as_micros(), digits.unwrap_or(fraction.len()))
            }
        })
    }
}

/// `whole` is a time of day, or one of MySQL's durations such as `-838:59:59`.
fn microseconds(whole: &str, fraction: &str) -> Option<i128> {
    let sign = if whole.starts_with('-') { -1 } else { 1 };
    let mut parts = whole.trim_start_matches('-').split(':');
    let seconds =
        parts.try_fold(0, |sum: i128, part| Some(60 * sum + part.parse::<i128>().ok()?))?;
    Some(sign * (seconds * 1_000_000 + format!("{fraction:0<6}").parse::<i128>().ok()?))
}

#[test]
fn values_get_debeziums_encoding() {
    for (type_name, is_postgres, value, encoded) in [
        ("numeric(12,2)", true, r#""-1.28""#, r#""gA==""#),
        ("numeric", true, r#""128""#, r#"{"scale":0,"value":"AIA="}"#),
        ("numeric", true, r#""NaN""#, r#""NaN""#),
        ("date[]", true, r#"["9999-12-31",null]"#, "[2932896,null]"),
        ("time(0) without time zone", true, r#""08:15:01""#, "29701000"),
        ("timestamp without time zone", true, r#""1970-01-01T00:00:01""#, "1000000"),
        (
            "timestamp(2) with time zone",
            true,
            r#""2026-02-03T08:15:00Z""#,
            r#""2026-02-03T08:15:00.00Z""#,
        ),
        ("time", false, r#""-25:00:00.5""#, "-90000500000"),
        ("datetime", false, r#""1969-12-31T23:59:59.500""#, "-500"),
        ("datetime", false, r#""1970-01-01T00:00:00.0001""#, "100"),
    ] {
        let mut out = String::new();
        Encoding::of(type_name, is_postgres).unwrap().write(value, &mut out);
        assert_eq!(out, encoded, "{type_name}");
    }
}
