//! Writes nodes as YAML.

use crate::node::{Node, Value};
use crate::print::{new_line, quoted};

/// Words that YAML 1.1 or 1.2 does not read as strings.
const RESERVED: [&str; 9] = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];
/// YAML needs `?` before a key of more than 1,024 characters.
const SIMPLE_KEY_BYTES_MAX: usize = 1000;

/// Writes one document, which ends with a line break. Within its limits of depth and size, [`super::read`] returns an
/// equal node.
pub fn write(node: &Node) -> String {
    let mut out = String::new();
    value(node, 0, &mut out);
    out + "\n"
}

/// Escapes the characters of JSON text that a YAML reader would refuse or change.
pub fn portable(json: &str) -> String {
    let mut out = String::with_capacity(json.len());
    for letter in json.chars() {
        match letter {
            '\u{7f}'..='\u{9f}'
            | '\u{2028}'
            | '\u{2029}'
            | '\u{feff}'
            | '\u{fffe}'
            | '\u{ffff}' => {
                out.push_str(&format!("\\u{:04x}", u32::from(letter)));
            }
            _ => out.push(letter),
        }
    }
    out
}

fn is_block(node: &Node) -> bool {
    matches!(&node.value, Value::List(items) if !items.is_empty())
        || matches!(&node.value, Value::Map(entries) if !entries.is_empty())
}

/// Continues the current line, which is already indented.
fn value(node: &Node, depth: usize, out: &mut String) {
    match &node.value {
        Value::List(items) if is_block(node) => {
            for (at, item) in items.iter().enumerate() {
                if at > 0 {
                    new_line(depth, out);
                }
                out.push_str("- ");
                value(item, depth + 1, out);
            }
        }
        Value::Map(entries) if is_block(node) => {
            for (at, (key, member)) in entries.iter().enumerate() {
                if at > 0 {
                    new_line(depth, out);
                }
                let start = out.len();
                string(key, out);
                if out.len() - start > SIMPLE_KEY_BYTES_MAX {
                    out.insert_str(start, "? ");
                    new_line(depth, out);
                }
                out.push(':');
                if is_block(member) {
                    new_line(depth + 1, out)
                } else {
                    out.push(' ')
                }
                value(member, depth + 1, out);
            }
        }
        Value::Text(text) => string(text, out),
        _ => out.push_str(&node.to_json()),
    }
}

fn string(text: &str, out: &mut String) {
    let is_plain = text.starts_with(|it: char| it.is_alphabetic() || it == '$' || it == '/')
        && text.chars().all(|it| it.is_alphanumeric() || " $()+,-./;=_".contains(it))
        && !text.ends_with(' ')
        && !RESERVED.iter().any(|it| it.eq_ignore_ascii_case(text));
    if is_plain { out.push_str(text) } else { out.push_str(&portable(&quoted(text))) }
}
