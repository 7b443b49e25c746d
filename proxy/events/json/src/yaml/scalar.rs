//! Decides whether a YAML scalar is null, a boolean, a number or a string.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use granit_parser::Tag;

use crate::node::Value;
use crate::number;

/// Only decimal numbers are numbers: `0x1F`, `1_000`, the postcode `01067` and the country code `NO` are strings.
pub(super) fn read(text: &str, is_plain: bool, tag: Option<&Tag>) -> Result<Value, &'static str> {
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
        _ => decimal.map_or_else(string, Value::Number),
    })
}
