//! Converts Debezium's encoded decimals, bits, dates and times to text, if a message includes its schema.

use std::collections::HashMap;

use json::Json;
use remoting::clock;

use crate::value::{Field, Value, field, parse_row};

/// The size limit of an encoded decimal. The time to convert one grows with the square of its size.
const DECIMAL_BYTES_MAX: usize = 1024;
/// The bits of a wider column are not filled with zeros.
const BITS_MAX: usize = 65_536;
const SCALE_MAX: u32 = 16_383;
/// The size limit of the decoded values of a row. A scale or a length can make a short value very long.
const DECODED_BYTES_MAX: usize = 16 << 20;
/// The seconds from 1970 to the years 1 and 10000.
const SECONDS: std::ops::Range<i64> = -62_135_596_800..253_402_207_200;

/// Replaces the encoded values in `row`. `schema` describes the whole envelope.
pub(crate) fn decode(schema: &Json<'_>, row: &mut [Field<'_>]) -> Result<(), String> {
    let after = children(schema).iter().find(|it| text(it, "field") == Some("after"));
    let mut columns = HashMap::new();
    for column in after.map(children).unwrap_or_default() {
        if let (Some(name), Some(kind)) = (text(column, "field"), text(column, "name")) {
            columns.insert(name, (kind, column));
        }
    }
    let mut bytes = 0;
    for field in row.iter_mut().filter(|it| it.value != Value::Null) {
        let Some((name, (kind, column))) = columns.remove_entry(&*field.name) else { continue };
        let kind = kind
            .strip_prefix("io.debezium.")
            .or_else(|| kind.strip_prefix("org.apache.kafka.connect."));
        let number = || field.value.text()?.parse::<i64>().ok();
        let decoded = match (kind.unwrap_or_default(), &field.value) {
            ("data.Decimal", Value::Text(_)) => {
                let scale = member(column, "parameters").and_then(|it| text(it, "scale"));
                scale.and_then(|scale| decimal(&field.bytes().ok()?, scale))
            }
            ("data.VariableScaleDecimal", Value::Json(object)) => variable_decimal(object),
            ("data.Bits", Value::Text(_)) => {
                let length = member(column, "parameters").and_then(|it| text(it, "length"));
                length.and_then(|length| bits(&field.bytes().ok()?, length.parse().ok()?))
            }
            ("time.Date" | "data.Date", _) => number().and_then(date),
            ("time.Timestamp" | "data.Timestamp", _) => number().and_then(|it| timestamp(it, 3)),
            ("time.MicroTimestamp", _) => number().and_then(|it| timestamp(it, 6)),
            ("time.NanoTimestamp", _) => number().and_then(|it| timestamp(it, 9)),
            ("time.Time" | "data.Time", _) => number().map(|it| time(it, 3)),
            ("time.MicroTime" | "time.MicroDuration", _) => number().map(|it| time(it, 6)),
            ("time.NanoTime", _) => number().map(|it| time(it, 9)),
            _ => continue,
        };
        let invalid = || format!("the field `{name}` is out of range or does not match its schema");
        let decoded = decoded.ok_or_else(invalid)?;
        bytes += decoded.len();
        if bytes > DECODED_BYTES_MAX {
            return Err(format!(
                "with the field `{name}`, the decoded values of the row exceed {DECODED_BYTES_MAX} bytes"
            ));
        }
        field.value = Value::Text(decoded.into());
    }
    Ok(())
}

fn member<'j, 'a>(object: &'j Json<'a>, name: &str) -> Option<&'j Json<'a>> {
    let json::Value::Object(members) = &object.value else { return None };
    members.iter().find(|member| member.key == name).map(|member| &member.value)
}

fn text<'j>(object: &'j Json<'_>, name: &str) -> Option<&'j str> {
    let json::Value::Text(text) = &member(object, name)?.value else { return None };
    Some(text)
}

fn children<'j, 'a>(schema: &'j Json<'a>) -> &'j [Json<'a>] {
    match member(schema, "fields").map(|it| &it.value) {
        Some(json::Value::Array(items)) => items,
        _ => &[],
    }
}

fn variable_decimal(object: &str) -> Option<String> {
    let parts = parse_row(object.as_bytes()).ok()?;
    decimal(&field(&parts, "value")?.bytes().ok()?, field(&parts, "scale")?.value.text()?)
}

/// `bytes` is the unscaled value in two's complement, most significant byte first.
fn decimal(bytes: &[u8], scale: &str) -> Option<String> {
    let scale = scale.parse::<i32>().ok().filter(|it| it.unsigned_abs() <= SCALE_MAX)?;
    let is_negative = *bytes.first().filter(|_| bytes.len() <= DECIMAL_BYTES_MAX)? >= 0x80;
    // The least significant digit is first.
    let mut digits: Vec<u8> = Vec::new();
    let mut multiply_and_add = |factor: u32, mut carry: u32| {
        for digit in &mut digits {
            carry += u32::from(*digit) * factor;
            (*digit, carry) = ((carry % 10) as u8, carry / 10);
        }
        while carry > 0 {
            digits.push((carry % 10) as u8);
            carry /= 10;
        }
    };
    for byte in bytes {
        multiply_and_add(256, u32::from(if is_negative { !byte } else { *byte }));
    }
    multiply_and_add(1, u32::from(is_negative));
    let places = scale.max(0) as usize;
    digits.resize(digits.len().max(places + 1), 0);
    let mut text: String = digits.iter().rev().map(|digit| char::from(b'0' + digit)).collect();
    match places {
        0 => text.push_str(&"0".repeat(scale.unsigned_abs() as usize)),
        _ => text.insert(text.len() - places, '.'),
    }
    Some(if is_negative { format!("-{text}") } else { text })
}

/// `bytes` has the least significant byte first. A column without a limit has the length 2^31 - 1.
fn bits(bytes: &[u8], length: usize) -> Option<String> {
    let length = if length > BITS_MAX { 8 * bytes.len() } else { length };
    let is_set = |at: usize| bytes.get(at / 8).is_some_and(|byte| byte >> (at % 8) & 1 == 1);
    let digits = (0..length).rev().map(|at| if is_set(at) { '1' } else { '0' });
    (!(length..8 * bytes.len()).any(is_set)).then(|| digits.collect())
}

fn date(days: i64) -> Option<String> {
    Some(timestamp(days.checked_mul(86_400_000)?, 3)?.get(..10)?.to_owned())
}

/// `ticks` counts units of ten to the power of `-places` seconds.
fn timestamp(ticks: i64, places: usize) -> Option<String> {
    let unit = 10_i64.pow(places as u32);
    let seconds = Some(ticks.div_euclid(unit)).filter(|it| SECONDS.contains(it))?;
    let whole = clock::rfc3339(seconds * 1000);
    Some(format!("{}.{:0places$}", whole.get(..19)?, ticks.rem_euclid(unit)))
}

fn time(ticks: i64, places: usize) -> String {
    let sign = if ticks < 0 { "-" } else { "" };
    let unit = 10_u64.pow(places as u32);
    let seconds = ticks.unsigned_abs() / unit;
    let fraction = ticks.unsigned_abs() % unit;
    let hours = seconds / 3600;
    let minutes = seconds / 60 % 60;
    format!("{sign}{hours:02}:{minutes:02}:{:02}.{fraction:0places$}", seconds % 60)
}
