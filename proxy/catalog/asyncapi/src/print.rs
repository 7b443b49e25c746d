//! Writes a document as YAML or JSON.

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::tree::digits;

/// These keys come first, in this order. Others follow alphabetically.
const FIRST_KEYS: &str = "asyncapi openapi info defaultContentType servers channels operations paths webhooks \
    name title address action summary description type";
/// Words that YAML 1.1 or 1.2 does not read as strings.
const RESERVED: [&str; 9] = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];
/// YAML needs `?` before a key of more than 1,024 characters.
const SIMPLE_KEY_BYTES_MAX: usize = 1000;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum Syntax {
    #[default]
    Yaml,
    Json,
}

pub(crate) fn document(value: &Value, syntax: Syntax) -> String {
    let mut out = String::new();
    match syntax {
        Syntax::Yaml => yaml(value, 0, &mut out),
        Syntax::Json => json(value, Some(0), &mut out),
    }
    out + "\n"
}

/// JSON without white space.
pub(crate) fn compact(value: &Value) -> String {
    let mut out = String::new();
    json(value, None, &mut out);
    out
}

fn ordered(members: &Map<String, Value>) -> Vec<(&String, &Value)> {
    let first = FIRST_KEYS.split(' ').filter_map(|key| members.get_key_value(key));
    let mut all = Vec::from_iter(first);
    let count = all.len();
    for member in members {
        if all[..count].iter().all(|it| it.0 != member.0) {
            all.push(member);
        }
    }
    all
}

fn new_line(depth: Option<usize>, out: &mut String) {
    if let Some(depth) = depth {
        out.push('\n');
        out.extend(std::iter::repeat_n("  ", depth));
    }
}

fn json(value: &Value, depth: Option<usize>, out: &mut String) {
    let (parts, brackets): (Vec<_>, _) = match (value, digits(value)) {
        (_, Some(digits)) => return out.push_str(digits),
        (Value::String(text), _) => return quoted(text, out),
        (Value::Array(items), _) if !items.is_empty() => {
            (items.iter().map(|it| (None, it)).collect(), ['[', ']'])
        }
        (Value::Object(members), _) if !members.is_empty() => {
            (ordered(members).into_iter().map(|(key, it)| (Some(key), it)).collect(), ['{', '}'])
        }
        _ => return out.push_str(&value.to_string()),
    };
    let inner = depth.map(|it| it + 1);
    for (at, (key, part)) in parts.into_iter().enumerate() {
        out.push(if at == 0 { brackets[0] } else { ',' });
        new_line(inner, out);
        if let Some(key) = key {
            quoted(key, out);
            out.push_str(if depth.is_some() { ": " } else { ":" });
        }
        json(part, inner, out);
    }
    new_line(depth, out);
    out.push(brackets[1]);
}

fn is_block(value: &Value) -> bool {
    value.as_array().is_some_and(|it| !it.is_empty())
        || value.as_object().is_some_and(|it| !it.is_empty() && digits(value).is_none())
}

/// Continues the current line, which is already indented.
fn yaml(value: &Value, depth: usize, out: &mut String) {
    match value {
        Value::Array(items) if is_block(value) => {
            for (at, item) in items.iter().enumerate() {
                new_line((at > 0).then_some(depth), out);
                out.push_str("- ");
                yaml(item, depth + 1, out);
            }
        }
        Value::Object(members) if is_block(value) => {
            for (at, (key, member)) in ordered(members).into_iter().enumerate() {
                new_line((at > 0).then_some(depth), out);
                let start = out.len();
                yaml_text(key, out);
                if out.len() - start > SIMPLE_KEY_BYTES_MAX {
                    out.insert_str(start, "? ");
                    new_line(Some(depth), out);
                }
                out.push_str(if is_block(member) { ":" } else { ": " });
                new_line(is_block(member).then_some(depth + 1), out);
                yaml(member, depth + 1, out);
            }
        }
        Value::String(text) => yaml_text(text, out),
        _ if value.is_number() || digits(value).is_some() => yaml_number(&compact(value), out),
        _ => json(value, None, out),
    }
}

/// YAML 1.1 reads a number with an exponent only if it has a point and the exponent has a sign.
fn yaml_number(digits: &str, out: &mut String) {
    let Some((mantissa, exponent)) = digits.split_once(['e', 'E']) else {
        return out.push_str(digits);
    };
    let point = if mantissa.contains('.') { "" } else { ".0" };
    let sign = if exponent.starts_with(['+', '-']) { "" } else { "+" };
    out.extend([mantissa, point, "e", sign, exponent]);
}

fn yaml_text(text: &str, out: &mut String) {
    let is_plain = text.starts_with(|it: char| it.is_alphabetic() || it == '$' || it == '/')
        && text.chars().all(|it| it.is_alphanumeric() || " $()+,-./;=_".contains(it))
        && !text.ends_with(' ')
        && !RESERVED.iter().any(|it| it.eq_ignore_ascii_case(text));
    if is_plain { out.push_str(text) } else { quoted(text, out) }
}

/// A string that JSON and YAML read alike.
fn quoted(text: &str, out: &mut String) {
    out.push('"');
    for letter in text.chars() {
        match letter {
            '"' | '\\' => out.extend(['\\', letter]),
            '\n' => out.push_str("\\n"),
            '\0'..='\u{1f}'
            | '\u{7f}'..='\u{9f}'
            | '\u{2028}'
            | '\u{2029}'
            | '\u{feff}'
            | '\u{fffe}'
            | '\u{ffff}' => out.push_str(&format!("\\u{:04x}", u32::from(letter))),
            _ => out.push(letter),
        }
    }
    out.push('"');
}
