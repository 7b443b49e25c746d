//! Turns MySQL's binary JSON into the text that `SELECT` returns.

use std::fmt::Write;

use base64::Engine;

use super::cursor::{Cursor, Decoded, malformed};
use super::packed;
use crate::column::float_text;

/// The server allows 100 levels.
const DEPTH_MAX: usize = 128;
/// No valid document grows more than this. Offsets that point to the same value could make one grow without end.
const GROWTH_MAX: usize = 16;
const BASE64_LINE: usize = 76;

pub(crate) fn text(document: &[u8]) -> Decoded<String> {
    // The server reads an empty value, which a statement outside strict mode can store, as null.
    let Some((kind, value)) = document.split_first() else { return Ok("null".to_owned()) };
    let mut writer = Writer { out: String::new(), bytes_max: 64 + document.len() * GROWTH_MAX };
    writer.value(*kind, Cursor(value), 0)?;
    Ok(writer.out)
}

struct Writer {
    out: String,
    bytes_max: usize,
}

impl Writer {
    fn value(&mut self, kind: u8, mut input: Cursor<'_>, depth: usize) -> Decoded<()> {
        if depth > DEPTH_MAX || self.out.len() > self.bytes_max {
            return Err(malformed());
        }
        let text = match kind {
            0..=3 => return self.container(kind, input.0, depth),
            4 => match input.byte()? {
                0 => "null".to_owned(),
                1 => "true".to_owned(),
                2 => "false".to_owned(),
                _ => return Err(malformed()),
            },
            5 | 7 | 9 => input.signed(1 << ((kind - 3) / 2))?.to_string(),
            6 | 8 | 10 => input.little(1 << ((kind - 4) / 2))?.to_string(),
            11 => float_text(f64::from_bits(input.little(8)?)).ok_or_else(malformed)?,
            12 => return self.string(variable(&mut input)?),
            15 => opaque(input.byte()?, Cursor(variable(&mut input)?))?,
            _ => return Err(malformed()),
        };
        self.out.push_str(&text);
        Ok(())
    }

    fn container(&mut self, kind: u8, bytes: &[u8], depth: usize) -> Decoded<()> {
        let is_object = kind < 2;
        let width = if kind & 1 == 0 { 2 } else { 4 };
        let at = |offset: u64| bytes.get(offset as usize..).map(Cursor).ok_or_else(malformed);
        let mut entries = Cursor(bytes);
        let count = entries.little(width)? as usize;
        entries.take(width)?;
        let mut keys = Cursor(entries.take(if is_object { count * (width + 2) } else { 0 })?);
        self.out.push(if is_object { '{' } else { '[' });
        for index in 0..count {
            if index > 0 {
                self.out.push_str(", ");
            }
            if is_object {
                self.string(at(keys.little(width)?)?.take(keys.little(2)? as usize)?)?;
                self.out.push_str(": ");
            }
            let kind = entries.byte()?;
            let mut entry = Cursor(entries.take(width)?);
            let is_inline = matches!((kind, width), (4..=6, _) | (7 | 8, 4));
            let value = if is_inline { entry } else { at(entry.little(width)?)? };
            self.value(kind, value, depth + 1)?;
        }
        self.out.push(if is_object { '}' } else { ']' });
        Ok(())
    }

    fn string(&mut self, bytes: &[u8]) -> Decoded<()> {
        let text = std::str::from_utf8(bytes).map_err(|_| malformed())?;
        self.out.push_str(&serde_json::to_string(text).map_err(|_| malformed())?);
        Ok(())
    }
}

/// Bytes behind a length that has seven bits in each byte.
fn variable<'a>(input: &mut Cursor<'a>) -> Decoded<&'a [u8]> {
    let mut length = 0;
    for shift in [0, 7, 14, 21, 28] {
        let byte = input.byte()?;
        length |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return input.take(length);
        }
    }
    Err(malformed())
}

/// A value of an SQL type that JSON does not have.
fn opaque(column_type: u8, mut input: Cursor<'_>) -> Decoded<String> {
    let mut text = match column_type {
        246 => {
            let precision = input.byte()?;
            let scale = input.byte()?;
            return packed::decimal(&mut input, precision, scale);
        }
        10 => packed::datetime(input.little(8)?, 0).chars().take_while(|it| *it != ' ').collect(),
        11 => packed::time(input.signed(8)?, 6),
        7 | 12 => packed::datetime(input.little(8)?, 6),
        _ => {
            let mut text = String::new();
            let _ = write!(text, "base64:type{column_type}:");
            for (index, line) in input.0.chunks(BASE64_LINE / 4 * 3).enumerate() {
                text.push_str(if index > 0 { "\\n" } else { "" });
                base64::engine::general_purpose::STANDARD.encode_string(line, &mut text);
            }
            text
        }
    };
    text.insert(0, '"');
    text.push('"');
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OBJECT: &[u8] = b"\x00\x02\x00\x1c\x00\x12\x00\x01\x00\x13\x00\x01\x00\x05\xfb\xff\x0a\x14\x00ab\xff\xff\xff\xff\xff\xff\xff\xff";

    #[test]
    fn integers_keep_all_digits() {
        assert_eq!(text(OBJECT).unwrap(), r#"{"a": -5, "b": 18446744073709551615}"#);
    }

    #[test]
    fn a_document_that_is_cut_or_contains_itself_is_an_error() {
        for end in 1..OBJECT.len() {
            assert!(text(&OBJECT[..end]).is_err(), "{end}");
        }
        assert!(text(b"\x02\x02\x00\x0a\x00\x02\x00\x00\x02\x00\x00").is_err());
    }
}
