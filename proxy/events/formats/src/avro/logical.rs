//! The logical types of Avro, and their JSON.

use jiff::civil::date;
use jiff::fmt::temporal::Pieces;
use num_bigint::BigInt;
use serde_json::Value;

use crate::input::{Damage, Input};
use crate::output::date_time;

const DAY_SECONDS: i64 = 86_400;
/// Limit (Formats): Avro decimal.
///
/// The time to convert a number to decimal digits grows with the square of its size.
pub(super) const DECIMAL_BYTES_MAX: usize = 512;
/// A decimal with a larger or negative scale is written with an exponent.
const PLAIN_SCALE_MAX: usize = 100;

/// The number in a variant for times is the count of digits after the second.
#[derive(Debug, Clone, Copy)]
pub(super) enum Logical {
    Date,
    Time(u32),
    Timestamp(u32),
    LocalTimestamp(u32),
    Decimal { precision: u64, scale: u32 },
    BigDecimal,
    Uuid,
    Duration,
}

impl Logical {
    /// As the specification demands, an unknown or invalid logical type is ignored.
    pub(super) fn of(base: &str, json: &Value) -> Option<Self> {
        Some(match (base, json["logicalType"].as_str()?) {
            ("int", "date") => Self::Date,
            ("int", "time-millis") => Self::Time(3),
            ("long", "time-micros") => Self::Time(6),
            ("long", "timestamp-millis") => Self::Timestamp(3),
            ("long", "timestamp-micros") => Self::Timestamp(6),
            ("long", "timestamp-nanos") => Self::Timestamp(9),
            ("long", "local-timestamp-millis") => Self::LocalTimestamp(3),
            ("long", "local-timestamp-micros") => Self::LocalTimestamp(6),
            ("long", "local-timestamp-nanos") => Self::LocalTimestamp(9),
            ("bytes" | "fixed", "decimal") => {
                let scale = json.get("scale").map_or(Some(0), Value::as_u64)?;
                let precision = json["precision"].as_u64().filter(|it| *it >= scale.max(1))?;
                Self::Decimal { precision, scale: scale.try_into().ok()? }
            }
            ("bytes", "big-decimal") => Self::BigDecimal,
            ("fixed", "uuid") if json["size"] == 16 => Self::Uuid,
            ("fixed", "duration") if json["size"] == 12 => Self::Duration,
            _ => return None,
        })
    }

    /// The text of a date or time. A value outside the calendar has none, and stays a number.
    pub(super) fn of_integer(self, number: i64) -> Option<String> {
        let time = |digits: u32| {
            let unit = 10_i64.pow(digits);
            let width = digits as usize;
            let seconds = number.div_euclid(unit);
            let fraction = number.rem_euclid(unit);
            Some(format!("{}.{fraction:0width$}", date_time(seconds)?))
        };
        match self {
            Self::Date => Some(date_time(number.checked_mul(DAY_SECONDS)?)?.date().to_string()),
            Self::Time(digits) => time(digits)?.strip_prefix("1970-01-01T").map(str::to_owned),
            Self::Timestamp(digits) => Some(time(digits)? + "Z"),
            Self::LocalTimestamp(digits) => time(digits),
            _ => None,
        }
    }

    /// The reverse of [`Self::of_integer`]. A timestamp can have any offset.
    pub(super) fn to_integer(self, text: &str) -> Result<i64, &'static str> {
        let nanos = |digits: u32| 10_i128.pow(9 - digits);
        let (day, unit, form) = match self {
            Self::Time(it) => ("1970-01-01T", nanos(it), "must be a time such as 09:30:00"),
            Self::Timestamp(it) => ("", nanos(it), "must be a time such as 2026-01-31T09:30:00Z"),
            Self::LocalTimestamp(it) => {
                ("", nanos(it), "must be a time such as 2026-01-31T09:30:00")
            }
            _ => ("", nanos(0) * i128::from(DAY_SECONDS), "must be a date such as 2026-01-31"),
        };
        let text = [day, text].concat();
        let pieces = Pieces::parse(&text).map_err(|_| form)?;
        let offset = pieces.to_numeric_offset().map(|it| i128::from(it.seconds()) * nanos(0));
        // The parser would change a leap second to the second before it.
        if offset.is_some() != matches!(self, Self::Timestamp(_)) || text.contains(":60") {
            return Err(form);
        }
        let time = pieces.date().to_datetime(pieces.time().unwrap_or_default());
        let since = time.duration_since(date(1970, 1, 1).into()).as_nanos() - offset.unwrap_or(0);
        if since % unit != 0 {
            return Err("is more precise than its type; round it first");
        }
        (since / unit).try_into().map_err(|_| "is outside the range of its type")
    }

    /// The JSON text of a value of the type `bytes` or `fixed`.
    pub(super) fn of_bytes(self, bytes: &[u8]) -> Result<String, Damage> {
        let mut input = Input(bytes);
        match self {
            Self::Decimal { scale, .. } => decimal(bytes, scale.into()),
            Self::BigDecimal => {
                let length = input.count()?;
                decimal(input.take(length)?, input.signed()?)
            }
            Self::Uuid => {
                let hex = format!("{:032x}", u128::from_be_bytes(input.array()?));
                let parts = [0..8, 8..12, 12..16, 16..20, 20..32].map(|range| &hex[range]);
                Ok(format!("\"{}\"", parts.join("-")))
            }
            _ => {
                let mut next = || input.array().map(u32::from_le_bytes);
                let months = next()?;
                let days = next()?;
                let millis = next()?;
                Ok(format!(r#"{{"months":{months},"days":{days},"milliseconds":{millis}}}"#))
            }
        }
    }
}

fn decimal(unscaled: &[u8], scale: i64) -> Result<String, Damage> {
    if unscaled.len() > DECIMAL_BYTES_MAX {
        return Err("a decimal has more than 512 bytes");
    }
    let text = BigInt::from_signed_bytes_be(unscaled).to_string();
    let (sign, digits) = text.split_at(usize::from(text.starts_with('-')));
    Ok(match usize::try_from(scale) {
        Ok(0) => text,
        Ok(scale @ ..=PLAIN_SCALE_MAX) => {
            let padded = format!("{digits:0>width$}", width = scale + 1);
            let (whole, fraction) = padded.split_at(padded.len() - scale);
            format!("{sign}{whole}.{fraction}")
        }
        _ => format!("{text}e{}", -i128::from(scale)),
    })
}
