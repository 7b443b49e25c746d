//! Decides whether a YAML scalar is null, a boolean, a number or a string.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use granit_parser::Tag;

use crate::node::Value;
use crate::number;

/// The meaning of rare spellings, on which existing files depend. In both dialects, the country code `NO` and the
/// postcode `01067` are strings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// For flows and API documents. `0x1F`, `1_000` and `1.` are strings, and unknown tags are refused.
    Strict,
    /// For the other resources of `ferromq apply`. These spellings are numbers, and unknown tags are ignored.
    Lenient,
}

pub(super) fn read(
    text: &str,
    is_plain: bool,
    tag: Option<&Tag>,
    dialect: Dialect,
) -> Result<Value, &'static str> {
    let string = || Value::Text(text.to_owned());
    let tag = tag.map(|tag| [tag.handle(), tag.suffix()].concat()).unwrap_or_default();
    match tag.trim_start_matches("tag:yaml.org,2002:") {
        "null" | "bool" | "int" | "float" => {}
        "binary" => {
            let bytes = BASE64_STANDARD.decode(text.replace(char::is_whitespace, "")).ok();
            let text = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
            return text.map(Value::Text).ok_or("a `!!binary` value must be UTF-8 text in Base64");
        }
        "str" | "!" => return Ok(string()),
        _ if !is_plain => return Ok(string()),
        _ => {}
    }
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    let decimal = match unsigned.as_bytes() {
        [b'0', b'0'..=b'9', ..] => None,
        _ => number::to_json(text),
    };
    Ok(match text {
        "" | "~" | "null" | "Null" | "NULL" => Value::Null,
        "true" | "True" | "TRUE" => Value::Bool(true),
        "false" | "False" | "FALSE" => Value::Bool(false),
        _ if dialect == Dialect::Strict => decimal.map_or_else(string, Value::Number),
        _ if matches!(unsigned, ".inf" | ".Inf" | ".INF")
            || matches!(text, ".nan" | ".NaN" | ".NAN") =>
        {
            return Err("a number must be finite; put the value in quotes to make it a string");
        }
        _ => decimal.or_else(|| rare_number(text, unsigned)).map_or_else(string, Value::Number),
    })
}

/// Converts numbers such as `0x1F`, `1_000`, `1.` and `01.5` to JSON's syntax.
fn rare_number(text: &str, unsigned: &str) -> Option<String> {
    let (radix, digits) = match unsigned.as_bytes() {
        [b'0', b'x' | b'X', ..] => (16, &unsigned[2..]),
        [b'0', b'o' | b'O', ..] => (8, &unsigned[2..]),
        [b'0', b'b' | b'B', ..] => (2, &unsigned[2..]),
        [b'0'..=b'9', ..] if text.contains(['.', 'e', 'E']) => {
            return number::to_json(text).or_else(|| number::to_json(&text.replacen('.', ".0", 1)));
        }
        [b'1'..=b'9', ..] => (10, unsigned),
        _ => return None,
    };
    let is_group = |group: &str| !group.is_empty() && group.chars().all(|c| c.is_digit(radix));
    let value = u128::from_str_radix(&digits.replace('_', ""), radix).ok()?;
    let sign = if text.starts_with('-') { "-" } else { "" };
    digits.split('_').all(is_group).then(|| format!("{sign}{value}"))
}
