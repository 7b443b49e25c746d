//! Converts the fields of events to the values that are bound to a statement.

use cdc::{Field, Value as Json, field, parse_row};
use mysql_async::Value;

use crate::schema::Definition;

/// MySQL stores the numbers in a JSON column as 64-bit integers or as doubles, which have at most this many digits.
const DOUBLE_DIGITS_MAX: usize = 17;

/// The error says what the column needs. The server checks everything that it would not alter silently.
pub(crate) fn bind(column: &Definition, field: &Field<'_>) -> Result<Value, String> {
    let Some(text) = field.value.text() else { return Ok(Value::NULL) };
    let needs = |what: &str| {
        format!(
            "the field `{}` must be {what}, because its column is {}",
            column.name, column.data_type
        )
    };
    let value = match column.data_type.as_str() {
        "tinyint" | "smallint" | "mediumint" | "int" | "bigint" | "year" => {
            integer(text).ok_or_else(|| needs("an integer"))?
        }
        "bit" => bits(column, field, text)
            .ok_or_else(|| needs("an integer, a boolean or a string of bits"))?,
        "float" | "double" => {
            let number = match column.data_type.as_str() {
                "float" => text.parse::<f32>().map(f64::from),
                _ => text.parse::<f64>(),
            };
            let number = number.ok().filter(|it| it.is_finite());
            Value::Double(number.ok_or_else(|| needs("a number within the range of the type"))?)
        }
        "date" | "time" | "datetime" | "timestamp" => {
            let time = matches!(field.value, Json::Text(_)).then(|| in_utc(text)).flatten();
            let time = time.ok_or_else(|| needs("a string in ISO 8601"))?;
            let fraction =
                time.split_once('.').map_or("", |(_, digits)| digits.trim_end_matches('0'));
            if fraction.len() > column.scale {
                return Err(needs(&format!(
                    "a time with at most {} fractional digits",
                    column.scale
                )));
            }
            time.into()
        }
        "json" => {
            let document = field.json().unwrap_or_default();
            if json::parse(document.as_bytes()).is_ok_and(|it| has_long_number(&it)) {
                return Err(needs(&format!(
                    "JSON whose numbers have at most {DOUBLE_DIGITS_MAX} digits"
                )));
            }
            document.into_owned().into()
        }
        _ if column.is_geometry() && matches!(field.value, Json::Json(_)) => {
            geometry(text).ok_or_else(|| needs("an object with `wkb` and `srid`"))?.into()
        }
        name if name.ends_with("binary") || name.ends_with("blob") || column.is_geometry() => {
            field.bytes()?.into()
        }
        _ => text.into(),
    };
    Ok(value)
}

fn integer(text: &str) -> Option<Value> {
    let text = match text.split_once('.') {
        Some((whole, fraction)) if fraction.bytes().all(|digit| digit == b'0') => whole,
        _ if text == "true" => "1",
        _ if text == "false" => "0",
        _ => text,
    };
    text.parse().map(Value::Int).or_else(|_| text.parse().map(Value::UInt)).ok()
}

/// PostgreSQL's bits are a string of 0 and 1. Canal writes a decimal number as a string, which has fewer digits than
/// the column has bits.
fn bits(column: &Definition, field: &Field<'_>, text: &str) -> Option<Value> {
    let may_be_binary =
        field.envelope != Some(cdc::Envelope::Canal) || text.len() == column.precision;
    match (&field.value, u64::from_str_radix(text, 2)) {
        (Json::Text(_), Ok(bits)) if may_be_binary => Some(Value::UInt(bits)),
        _ => integer(text).filter(|it| !matches!(it, Value::Int(..0))),
    }
}

/// Sessions use UTC, and MariaDB understands no offsets. Zero dates and times without a date remain as they are.
fn in_utc(text: &str) -> Option<String> {
    let Some((date, time)) = text.split_once(['T', ' ']) else { return Some(text.to_owned()) };
    if !time.contains(['+', '-']) {
        return Some(format!("{date} {}", time.trim_end_matches('Z')));
    }
    let utc = text.parse::<jiff::Timestamp>().ok()?.to_string();
    Some(utc.trim_end_matches('Z').replacen('T', " ", 1))
}

/// The servers store the SRID in four bytes before the well-known binary.
fn geometry(object: &str) -> Option<Vec<u8>> {
    let members = parse_row(object.as_bytes()).ok()?;
    let srid: u32 =
        field(&members, "srid").and_then(|it| it.value.text()).unwrap_or("0").parse().ok()?;
    Some([&srid.to_le_bytes()[..], &field(&members, "wkb")?.bytes().ok()?].concat())
}

fn has_long_number(document: &json::Json<'_>) -> bool {
    match &document.value {
        json::Value::Number(text) => {
            let digits = text.split(['e', 'E']).next().unwrap_or_default().replace(['-', '.'], "");
            let is_integer = text.parse::<i64>().is_ok() || text.parse::<u64>().is_ok();
            !is_integer && digits.trim_matches('0').len() > DOUBLE_DIGITS_MAX
        }
        json::Value::Array(items) => items.iter().any(has_long_number),
        json::Value::Object(members) => members.iter().any(|it| has_long_number(&it.value)),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_exact_or_refused() {
        let cases = [
            ("bigint", "18446744073709551615", Some(Value::UInt(u64::MAX))),
            ("bigint", "\"-7.00\"", Some(Value::Int(-7))),
            ("int", "1.5", None),
            ("tinyint", "true", Some(Value::Int(1))),
            ("decimal", "12345678901234567890.123", Some("12345678901234567890.123".into())),
            ("float", "3.4028235e38", Some(Value::Double(f32::MAX.into()))),
            ("double", "\"NaN\"", None),
            ("bit", "\"0101\"", Some(Value::UInt(5))),
            ("bit", "101", Some(Value::Int(101))),
            ("datetime", "\"2026-01-01T01:00:00.50+08:00\"", Some("2025-12-31 17:00:00.5".into())),
            ("timestamp", "\"0000-00-00T00:00:00Z\"", Some("0000-00-00 00:00:00".into())),
            ("datetime", "\"2026-01-01T01:00:00.55\"", None),
            ("datetime", "1798402675000", None),
            ("time", "\"-838:59:59\"", Some("-838:59:59".into())),
            ("blob", "\"AP8=\"", Some(vec![0_u8, 255].into())),
            ("point", r#"{"wkb":"AQ==","srid":2}"#, Some(vec![2_u8, 0, 0, 0, 1].into())),
            ("json", "[1790000000000000001]", Some("[1790000000000000001]".into())),
            ("json", "[12345678901234567890.123]", None),
            ("json", "null", Some(Value::NULL)),
        ];
        for (data_type, json, value) in cases {
            let column =
                Definition { data_type: data_type.into(), scale: 1, ..Definition::default() };
            let data = format!("{{\"a\":{json}}}");
            let row = parse_row(data.as_bytes()).unwrap();
            assert_eq!(bind(&column, &row[0]).ok(), value, "{data_type} {json}");
        }
    }
}
