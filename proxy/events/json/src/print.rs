//! Writes JSON strings, and changes the white space of JSON text.

use crate::scan;

/// Text as a JSON string.
pub fn quoted(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    write_text(text, &mut out);
    out
}

/// Writes text as a JSON string with its quotes.
#[inline]
pub fn write_text(text: &str, out: &mut String) {
    out.push('"');
    escape(text, out);
    out.push('"');
}

/// Writes text as a JSON string without its quotes.
pub fn escape(text: &str, out: &mut String) {
    let mut rest = text;
    while let Some(at) = rest.find(|c: char| c < ' ' || c == '"' || c == '\\') {
        out.push_str(&rest[..at]);
        match rest.as_bytes()[at] {
            b'"' => out.push_str("\\\""),
            b'\\' => out.push_str("\\\\"),
            b'\n' => out.push_str("\\n"),
            b'\r' => out.push_str("\\r"),
            b'\t' => out.push_str("\\t"),
            other => {
                const HEX: &[u8; 16] = b"0123456789abcdef";
                out.push_str("\\u00");
                out.push(char::from(HEX[usize::from(other >> 4)]));
                out.push(char::from(HEX[usize::from(other & 15)]));
            }
        }
        rest = &rest[at + 1..];
    }
    out.push_str(rest);
}

/// Valid JSON without its white space.
pub fn compact(json: &str) -> String {
    let mut out = String::with_capacity(json.len());
    out.extend(scan::tokens(json));
    out
}

/// Valid JSON with one line for each member and element.
pub fn indented(json: &str) -> String {
    let mut out = String::new();
    let mut depth = 0_usize;
    let mut previous = "";
    for token in scan::tokens(json) {
        let is_first = matches!(previous, "{" | "[");
        let closes = matches!(token, "}" | "]");
        depth = (depth + usize::from(is_first)).saturating_sub(usize::from(closes));
        if is_first != closes || previous == "," {
            new_line(depth, &mut out);
        }
        out.push_str(if token == ":" { ": " } else { token });
        previous = token;
    }
    out
}

pub(crate) fn new_line(depth: usize, out: &mut String) {
    out.push('\n');
    out.extend(std::iter::repeat_n("  ", depth));
}

/// The start of the character at a byte position, for cutting the text of a message.
pub fn boundary(text: &str, at: usize) -> usize {
    let back = (0..=at.min(text.len())).rev().find(|at| text.is_char_boundary(*at));
    back.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indenting_changes_only_white_space() {
        let json = r#"{"a":[1,{},[],{"b":null}],"text":"{ \"x\": [,] \\"}"#;
        let value: serde_json::Value = serde_json::from_str(json).unwrap();
        assert_eq!(indented(json), format!("{value:#}"));
        assert_eq!(compact(&indented(json)), json);
        assert_eq!(compact(" [ ] \r\n"), "[]");
        assert_eq!(indented("[12345678901234567890.123]"), "[\n  12345678901234567890.123\n]");
    }
}
