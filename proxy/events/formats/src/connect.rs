//! Reads the messages of Kafka Connect's `JsonConverter`, which are Debezium's default.
//!
//! Such a message has a `schema` beside its `payload`. Only the schema tells that a string is a
//! decimal in Base64, or that a number is a date.

use std::collections::HashMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use json::{Json, scan};
use num_bigint::BigInt;

use crate::output::date_time;

/// The size limit of an encoded decimal. The time to convert one grows with the square of its size.
const DECIMAL_BYTES_MAX: usize = 1024;
const SCALE_MAX: u32 = 16_383;
/// The bits of a wider column are not filled with zeros.
const BITS_MAX: usize = 65_536;
/// The size limit of the decoded JSON. A scale or a length can make a short value very long.
const DECODED_BYTES_MAX: usize = 80 << 20;
/// Debezium writes a number of at least this size for PostgreSQL's infinities.
const INFINITE_TICKS_MIN: u64 = 9_223_372_036_825_200_000;

/// The schema of a value, reduced to the parts that need a conversion.
#[derive(Debug)]
pub enum Schema {
    Struct(HashMap<String, Schema>),
    Array(Box<Schema>),
    Logical(Logical),
}

/// The number in a variant for times is the count of digits after the second.
#[derive(Debug, Clone, Copy)]
pub enum Logical {
    Decimal { scale: Option<i32> },
    VariableDecimal,
    Bits { length: Option<usize> },
    Date,
    Time(usize),
    Timestamp(usize),
}

/// The payload of a message as plain JSON, or `None` if the text is not such a message.
pub fn payload(message: &str) -> Result<Option<String>, String> {
    let Ok(parsed) = json::parse(message.as_bytes()) else { return Ok(None) };
    let has_two = matches!(&parsed.value, json::Value::Object(members) if members.len() == 2);
    let (true, Some(schema), Some(payload)) =
        (has_two, member(&parsed, "schema"), member(&parsed, "payload"))
    else {
        return Ok(None);
    };
    if schema.value != json::Value::Null && text(schema, "type").is_none() {
        return Ok(None);
    }

    let payload = &message[payload.at..payload.end];
    let mut out = String::with_capacity(payload.len());
    match Schema::of(schema) {
        Some(schema) => schema.decode("payload", payload, &mut out)?,
        None => out.push_str(payload),
    }
    Ok(Some(out))
}

impl Schema {
    /// Returns `None` if the values of this schema are plain JSON.
    pub fn of(schema: &Json<'_>) -> Option<Self> {
        if let Some(logical) = Logical::of(schema) {
            return Some(Self::Logical(logical));
        }
        if let Some(items) = member(schema, "items") {
            return Some(Self::Array(Box::new(Self::of(items)?)));
        }

        let json::Value::Array(fields) = &member(schema, "fields")?.value else { return None };
        let named = |field: &Json<'_>| Some((text(field, "field")?.to_owned(), Self::of(field)?));
        let fields: HashMap<_, _> = fields.iter().filter_map(named).collect();
        (!fields.is_empty()).then_some(Self::Struct(fields))
    }

    pub fn field(&self, name: &str) -> Option<&Self> {
        let Self::Struct(fields) = self else { return None };
        fields.get(name)
    }

    /// Appends the valid JSON `value` of the field `name` in its plain form. Decimals become
    /// numbers; dates, times and bits become strings.
    pub fn decode(&self, name: &str, value: &str, out: &mut String) -> Result<(), String> {
        match self {
            Self::Struct(fields) if value.starts_with('{') => {
                out.push('{');
                for member in scan::members(value) {
                    scan::separate(out);
                    out.extend([member.raw_key, ":"]);

                    let name = scan::string(member.raw_key).unwrap_or_default();
                    match fields.get(&*name) {
                        Some(field) => field.decode(&name, member.value, out)?,
                        None => out.push_str(member.value),
                    }
                }
                out.push('}');
            }
            Self::Array(items) if value.starts_with('[') => {
                out.push('[');
                for element in scan::elements(value) {
                    scan::separate(out);
                    items.decode(name, element, out)?;
                }
                out.push(']');
            }
            Self::Logical(logical) if value != "null" => {
                let invalid =
                    || format!("the field `{name}` is out of range or does not match its schema");
                out.push_str(&logical.decode(value).ok_or_else(invalid)?);
            }
            _ => out.push_str(value),
        }

        if out.len() > DECODED_BYTES_MAX {
            return Err(format!(
                "with the field `{name}`, the decoded values exceed {DECODED_BYTES_MAX} bytes"
            ));
        }
        Ok(())
    }
}

impl Logical {
    fn of(schema: &Json<'_>) -> Option<Self> {
        let name = text(schema, "name")?;
        let name = name
            .strip_prefix("io.debezium.")
            .or_else(|| name.strip_prefix("org.apache.kafka.connect."))?;
        let parameter = |name: &str| text(member(schema, "parameters")?, name);

        Some(match name {
            "data.Decimal" => {
                Self::Decimal { scale: parameter("scale").and_then(|scale| scale.parse().ok()) }
            }
            "data.VariableScaleDecimal" => Self::VariableDecimal,
            "data.Bits" => {
                Self::Bits { length: parameter("length").and_then(|length| length.parse().ok()) }
            }
            "time.Date" | "data.Date" => Self::Date,
            "time.Timestamp" | "data.Timestamp" => Self::Timestamp(3),
            "time.MicroTimestamp" => Self::Timestamp(6),
            "time.NanoTimestamp" => Self::Timestamp(9),
            "time.Time" | "data.Time" => Self::Time(3),
            "time.MicroTime" | "time.MicroDuration" => Self::Time(6),
            "time.NanoTime" => Self::Time(9),
            _ => return None,
        })
    }

    fn decode(self, value: &str) -> Option<String> {
        let plain = match self {
            Self::Decimal { scale } if value.starts_with('"') => return decimal(value, scale?),
            Self::VariableDecimal if value.starts_with('{') => {
                let part = |name| Some(scan::members(value).find(|part| part.has_key(name))?.value);
                return decimal(part("value")?, part("scale")?.parse().ok()?);
            }
            // With `decimal.format=NUMERIC`, a decimal is a number already.
            Self::Decimal { .. } | Self::VariableDecimal => return Some(value.to_owned()),
            Self::Bits { length } => bits(&bytes(value)?, length?)?,
            Self::Date => {
                date_time(value.parse::<i64>().ok()?.checked_mul(86_400)?)?.date().to_string()
            }
            Self::Time(places) => time(value.parse().ok()?, places),
            Self::Timestamp(places) => timestamp(value.parse().ok()?, places)?,
        };
        Some(json::quoted(&plain))
    }
}

fn member<'j, 'a>(object: &'j Json<'a>, name: &str) -> Option<&'j Json<'a>> {
    let json::Value::Object(members) = &object.value else { return None };
    members.iter().find(|member| member.key == name).map(|member| &member.value)
}

fn text<'j>(object: &'j Json<'_>, name: &str) -> Option<&'j str> {
    let json::Value::Text(text) = &member(object, name)?.value else { return None };
    Some(text)
}

fn bytes(value: &str) -> Option<Vec<u8>> {
    BASE64_STANDARD.decode(scan::string(value)?.as_bytes()).ok()
}

/// `value` has the unscaled number in two's complement, most significant byte first.
fn decimal(value: &str, scale: i32) -> Option<String> {
    let bytes = bytes(value).filter(|bytes| (1..=DECIMAL_BYTES_MAX).contains(&bytes.len()))?;
    let places = Some(scale.unsigned_abs()).filter(|places| *places <= SCALE_MAX)?;
    let unscaled = BigInt::from_signed_bytes_be(&bytes);
    if scale <= 0 {
        return Some((unscaled * BigInt::from(10).pow(places)).to_string());
    }

    let unscaled = unscaled.to_string();
    let (sign, digits) = unscaled.split_at(usize::from(unscaled.starts_with('-')));
    let padded = format!("{digits:0>width$}", width = places as usize + 1);
    let (whole, fraction) = padded.split_at(padded.len() - places as usize);
    Some(format!("{sign}{whole}.{fraction}"))
}

/// `bytes` has the least significant byte first. A column without a limit has the length 2^31 - 1.
fn bits(bytes: &[u8], length: usize) -> Option<String> {
    let length = if length > BITS_MAX { 8 * bytes.len() } else { length };
    let is_set = |at: usize| bytes.get(at / 8).is_some_and(|byte| byte >> (at % 8) & 1 == 1);
    let digits = (0..length).rev().map(|at| if is_set(at) { '1' } else { '0' });
    (!(length..8 * bytes.len()).any(is_set)).then(|| digits.collect())
}

/// `ticks` counts units of ten to the power of `-places` seconds.
fn timestamp(ticks: i64, places: usize) -> Option<String> {
    if ticks.unsigned_abs() >= INFINITE_TICKS_MIN {
        return Some(if ticks < 0 { "-infinity" } else { "infinity" }.to_owned());
    }

    let unit = 10_i64.pow(places as u32);
    let whole = date_time(ticks.div_euclid(unit))?;
    Some(format!("{whole}.{:0places$}", ticks.rem_euclid(unit)))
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
