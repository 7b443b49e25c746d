//! Encodes the Avro values that contain no other type.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use json::Value;
use json::number::{LongDecimal, is_json};
use num_bigint::BigInt;
use protocol::varint;

use super::logical::{DECIMAL_BYTES_MAX, Logical};
use super::schema::{Kind, Node};

/// No double has more significant digits.
const FLOAT_DIGITS_MAX: usize = 767;

/// How well a value suits a type. A union takes the branch that suits it best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fit {
    Converted,
    Direct,
}

impl Fit {
    pub(super) fn new(is_direct: bool) -> Self {
        if is_direct { Self::Direct } else { Self::Converted }
    }
}

pub(super) fn long(number: i64, out: &mut Vec<u8>) {
    varint::put_signed(out, number);
}

pub(super) fn delimited(bytes: &[u8], out: &mut Vec<u8>) {
    long(bytes.len() as i64, out);
    out.extend(bytes);
}

/// Returns `None` if the type takes another kind of JSON value. A default has the form that Avro specifies: it ignores
/// logical types, and has one character for each byte.
pub(super) fn write(
    node: &Node,
    value: &Value<'_>,
    is_default: bool,
    out: &mut Vec<u8>,
) -> Result<Option<Fit>, String> {
    let mut fit = Fit::Direct;
    match (&node.kind, node.logical.filter(|_| !is_default), value) {
        (Kind::Null, _, Value::Null) => {}
        (Kind::Boolean, _, Value::Bool(truth)) => out.push((*truth).into()),
        (Kind::String, _, Value::Text(text)) => delimited(text.as_bytes(), out),
        (Kind::Enum(symbols), _, Value::Text(text)) => {
            long(
                symbols.iter().position(|it| it == text).ok_or("is not a symbol of its enum")?
                    as i64,
                out,
            );
        }
        (Kind::Int | Kind::Long, logical, Value::Number(text)) => {
            let plain = text.parse::<i64>().ok();
            let number = plain.or_else(|| scaled(text, 0)?.parse().ok());
            let number =
                number.filter(|it| matches!(node.kind, Kind::Long) || i32::try_from(*it).is_ok());
            long(
                number
                    .ok_or_else(|| format!("is not an integer in the range of `{}`", node.name))?,
                out,
            );
            fit = Fit::new(plain.is_some() && logical.is_none());
        }
        (Kind::Int | Kind::Long, Some(logical), Value::Text(text)) => {
            let number = logical.to_integer(text)?;
            long(number, out);
            fit = Fit::new(logical.of_integer(number).is_some_and(|it| it == *text));
        }
        (Kind::Float | Kind::Double, _, Value::Number(text)) => {
            fit = float(node, text, is_default, out)?
        }
        (Kind::Float | Kind::Double, _, Value::Text(text))
            if is_default || matches!(&**text, "NaN" | "Infinity" | "-Infinity") =>
        {
            fit = float(node, text, true, out)?;
        }
        (Kind::Bytes | Kind::Fixed(_), logical, _) => {
            let Some(bytes) = content(logical, value, is_default)? else { return Ok(None) };
            let length = bytes.len() as u64;
            let is_decimal = matches!(logical, Some(Logical::Decimal { .. }));
            match node.kind {
                Kind::Fixed(size) if size == length => {}
                Kind::Fixed(size)
                    if is_decimal && (length..=DECIMAL_BYTES_MAX as u64).contains(&size) =>
                {
                    out.extend((length..size).map(|_| if bytes[0] < 0x80 { 0 } else { 0xff }));
                }
                Kind::Fixed(size) => return Err(format!("has {length} bytes instead of {size}")),
                _ => long(length.cast_signed(), out),
            }
            out.extend(bytes);
            fit = Fit::new(!matches!(value, Value::Text(_)));
        }
        _ => return Ok(None),
    }
    Ok(Some(fit))
}

/// A number fits if the nearest float, printed with as many digits, is that number.
fn float(node: &Node, text: &str, may_round: bool, out: &mut Vec<u8>) -> Result<Fit, String> {
    let (wide, narrow) =
        text.parse::<f64>().ok().zip(text.parse::<f32>().ok()).ok_or("is not a number")?;
    let (stored, shortest) = if matches!(node.kind, Kind::Float) {
        out.extend(narrow.to_le_bytes());
        (narrow.into(), format!("{narrow:e}"))
    } else {
        out.extend(wide.to_le_bytes());
        (wide, format!("{wide:e}"))
    };
    let mantissa = text.split(['e', 'E']).next().unwrap_or_default().trim_matches(['-', '0', '.']);
    let places = mantissa.bytes().filter(u8::is_ascii_digit).count().clamp(1, FLOAT_DIGITS_MAX) - 1;
    let is_same = |printed: &str| LongDecimal::parse(printed) == LongDecimal::parse(text);
    if !(may_round || is_same(&shortest) || is_same(&format!("{stored:.places$e}"))) {
        return Err(format!(
            "would be rounded as a `{}`; round it first, or use a wider type",
            node.name
        ));
    }
    Ok(Fit::new(stored == wide && text.contains(['.', 'e', 'E'])))
}

/// The bytes of a value of the type `bytes` or `fixed`.
fn content(
    logical: Option<Logical>,
    value: &Value<'_>,
    is_default: bool,
) -> Result<Option<Vec<u8>>, String> {
    let number = match value {
        Value::Number(text) => Some(*text),
        Value::Text(text) => Some(&**text).filter(|it| is_json(it)),
        _ => None,
    };
    Ok(Some(match (logical, value, number) {
        (None, Value::Text(text), _) if is_default => text
            .chars()
            .map(u8::try_from)
            .collect::<Result<_, _>>()
            .map_err(|_| "has a character above U+00FF")?,
        (None, Value::Text(text), _) => {
            BASE64_STANDARD.decode(&**text).map_err(|_| "is not Base64")?
        }
        (Some(Logical::Decimal { precision, scale }), _, Some(text)) => {
            unscaled(text, precision, scale.into()).ok_or_else(|| {
                format!(
                    "does not fit a decimal with the precision {precision} and the scale {scale}"
                )
            })?
        }
        (Some(Logical::BigDecimal), _, Some(text)) => {
            big_decimal(text).ok_or("has more than 1000 digits")?
        }
        (Some(Logical::Uuid), Value::Text(text), _) => {
            let is_uuid =
                text.split('-').map(str::len).eq([8, 4, 4, 4, 12]) && !text.starts_with('+');
            let number = u128::from_str_radix(&text.replace('-', ""), 16).ok().filter(|_| is_uuid);
            number.ok_or("is not a UUID")?.to_be_bytes().into()
        }
        (Some(Logical::Duration), Value::Object(members), _) => {
            let part = |key| match members.iter().find(|it| it.key == key)?.value.value {
                Value::Number(text) if members.len() == 3 => {
                    text.parse().ok().map(u32::to_le_bytes)
                }
                _ => None,
            };
            let parts: Option<Vec<_>> =
                ["months", "days", "milliseconds"].into_iter().map(part).collect();
            parts
                .ok_or(
                    "must have only `months`, `days` and `milliseconds`, each from 0 to 4294967295",
                )?
                .concat()
        }
        _ => return Ok(None),
    }))
}

/// The digits of a number times `10^scale`, if that is an integer.
fn scaled(text: &str, scale: i64) -> Option<String> {
    let number = LongDecimal::parse(text)?;
    let digits = number.truncated(scale)?;
    (LongDecimal::parse(&format!("{digits}e{}", -scale))? == number).then_some(digits)
}

fn unscaled(text: &str, precision: u64, scale: i64) -> Option<Vec<u8>> {
    let digits =
        scaled(text, scale).filter(|it| it.trim_start_matches('-').len() as u64 <= precision)?;
    Some(digits.parse::<BigInt>().ok()?.to_signed_bytes_be())
}

/// The value keeps the scale with which it is written.
fn big_decimal(text: &str) -> Option<Vec<u8>> {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let places = mantissa.split_once('.').map_or(0, |it| it.1.len()) as i64;
    let scale = places - i64::from(exponent.parse::<i32>().ok()?);
    let mut bytes = Vec::new();
    delimited(&unscaled(text, u64::MAX, scale)?, &mut bytes);
    long(scale, &mut bytes);
    Some(bytes)
}
