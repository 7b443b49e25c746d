//! Converts values from PostgreSQL's text, in the formats that the session has set, to the JSON of change events.

use cdc::{Envelope, Row};

use crate::types::{Scalar, Type};

/// PostgreSQL's limit for the dimensions of an array.
const DIMENSIONS_MAX: usize = 6;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cell<'a> {
    Null,
    /// A value that is stored outside its row (TOAST) and that the change has not touched.
    Unchanged,
    Text(&'a [u8]),
}

#[derive(Debug)]
pub(crate) struct Converter {
    /// The number of decimal places that the type `money` has in this database.
    money_scale: usize,
    /// Whether a value was not UTF-8, which is possible in a database with the encoding `SQL_ASCII`.
    pub(crate) has_invalid_text: bool,
    bytes: Vec<u8>,
    element: Row,
    unquoted: String,
    array: String,
}

impl Converter {
    pub(crate) fn new(money_scale: usize) -> Self {
        Self {
            money_scale,
            has_invalid_text: false,
            bytes: Vec::new(),
            element: Row::new(Envelope::Debezium),
            unquoted: String::new(),
            array: String::new(),
        }
    }

    /// Appends one column to `row`.
    pub(crate) fn push(&mut self, kind: Type, cell: Cell<'_>, row: &mut Row) {
        let bytes = match cell {
            Cell::Null => return row.null(),
            Cell::Unchanged => return row.absent(),
            Cell::Text(bytes) => bytes,
        };
        let Ok(text) = std::str::from_utf8(bytes) else {
            self.has_invalid_text = true;
            return row.bytes(bytes);
        };
        if !kind.is_array {
            scalar(kind.scalar, text, self.money_scale, &mut self.bytes, row);
        } else if !text.starts_with('{') || self.array(kind.scalar, text).is_none() {
            // JSON has no place for the bounds of an array such as `[0:1]={1,2}`.
            row.text(text);
        } else if row.envelope() == Envelope::Canal {
            row.text(&self.array);
        } else {
            row.raw(|out| out.push_str(&self.array));
        }
    }

    /// Converts an array literal to JSON in `self.array`. Returns `None` if the literal is malformed.
    fn array(&mut self, kind: Scalar, mut rest: &str) -> Option<()> {
        self.array.clear();
        let mut depth = 0;
        let mut follows_value = false;
        while let Some(first) = rest.bytes().next() {
            (depth, follows_value) = match (first, follows_value) {
                (b'{', false) if depth < DIMENSIONS_MAX => (depth + 1, false),
                (b'}', _) if depth > 0 && !self.array.ends_with(',') => (depth - 1, true),
                (b',', true) if depth > 0 => (depth, false),
                (b'{' | b'}' | b',', _) | (_, true) => return None,
                (_, false) => (depth, true),
            };
            if let Some(at) = b"{},".iter().position(|it| *it == first) {
                self.array.push(['[', ']', ','][at]);
                rest = &rest[1..];
                continue;
            }
            let text = if first == b'"' {
                rest = unquote(&rest[1..], &mut self.unquoted)?;
                Some(self.unquoted.as_str())
            } else {
                let word;
                (word, rest) = rest.split_at(rest.find([',', '}'])?);
                Some(word).filter(|word| *word != "NULL")
            };
            self.element.clear();
            match text {
                Some(text) => {
                    scalar(kind, text, self.money_scale, &mut self.bytes, &mut self.element)
                }
                None => self.element.null(),
            }
            self.array.push_str(self.element.get(0)?);
        }
        (depth == 0).then_some(())
    }
}

/// Reads up to the closing quote, and returns the text behind it.
fn unquote<'a>(text: &'a str, out: &mut String) -> Option<&'a str> {
    out.clear();
    let mut characters = text.chars();
    loop {
        match characters.next()? {
            '"' => return Some(characters.as_str()),
            '\\' => out.push(characters.next()?),
            other => out.push(other),
        }
    }
}

fn scalar(kind: Scalar, text: &str, money_scale: usize, buffer: &mut Vec<u8>, row: &mut Row) {
    // This excludes `NaN`, the infinities and dates before Christ, which keep PostgreSQL's text.
    let is_ordinary = text.as_bytes().last().is_some_and(u8::is_ascii_digit);
    match kind {
        Scalar::Boolean => row.boolean(text == "t"),
        Scalar::Number if is_json_number(text.as_bytes()) => row.number(text),
        Scalar::Bytes if decode_hex(text, buffer).is_some() => row.bytes(buffer),
        Scalar::Money => row.raw(|out| money(text, money_scale, out)),
        Scalar::Timestamp if is_ordinary => row.timestamp(text, ""),
        Scalar::TimestampWithZone if text.ends_with("+00") => {
            row.timestamp(&text[..text.len() - 3], "Z")
        }
        _ => row.text(text),
    }
}

fn is_json_number(text: &[u8]) -> bool {
    fn after_digits(text: &[u8]) -> Option<&[u8]> {
        let count = text.iter().take_while(|byte| byte.is_ascii_digit()).count();
        (count > 0).then(|| &text[count..])
    }
    let rest = match text {
        [b'-', b'0', rest @ ..] | [b'0', rest @ ..] => Some(rest),
        [b'-', digits @ ..] | digits => after_digits(digits),
    };
    let rest = match rest {
        Some([b'.', digits @ ..]) => after_digits(digits),
        other => other,
    };
    let rest = match rest {
        Some([b'e', b'+' | b'-', digits @ ..] | [b'e', digits @ ..]) => after_digits(digits),
        other => other,
    };
    matches!(rest, Some([]))
}

fn decode_hex(text: &str, out: &mut Vec<u8>) -> Option<()> {
    let digits = text.strip_prefix("\\x")?;
    out.resize(digits.len() / 2, 0);
    const_hex::decode_to_slice(digits, out).ok()
}

/// The digits of `-$1,234.50` are the stored integer, whatever the database's currency is.
fn money(text: &str, scale: usize, out: &mut String) {
    out.push_str(if text.starts_with('-') { "\"-" } else { "\"" });
    let digits = text.chars().filter(char::is_ascii_digit).skip_while(|digit| *digit == '0');
    let zeros = (scale + 1).saturating_sub(digits.clone().count());
    out.extend(std::iter::repeat_n('0', zeros).chain(digits));
    if scale > 0 {
        out.insert(out.len() - scale, '.');
    }
    out.push('"');
}

#[test]
fn values_keep_their_meaning() {
    for (oid, arrays, money_scale, text, json) in [
        (701, 0, 2, "-1e+100", "-1e+100"),
        (701, 0, 2, "-Infinity", r#""-Infinity""#),
        (17, 0, 2, r"\x00ff", r#""AP8=""#),
        (790, 0, 2, "-$1,234.50", r#""-1234.50""#),
        (790, 0, 0, "$0.05", r#""5""#),
        (790, 0, 3, "$0.05", r#""0.005""#),
        (1184, 0, 2, "2026-01-31 08:15:00.5+00", r#""2026-01-31T08:15:00.5Z""#),
        (1184, 0, 2, "0044-03-15 12:00:00+00 BC", r#""0044-03-15 12:00:00+00 BC""#),
        (23, 1, 2, "{{1,NULL},{3,4}}", "[[1,null],[3,4]]"),
        (23, 1, 2, "{}", "[]"),
        (701, 1, 2, "{-0,0.5,1.5e-05,NaN}", r#"[-0,0.5,1.5e-05,"NaN"]"#),
        // Text that would not be valid JSON stays a string.
        (23, 0, 2, "1-2", r#""1-2""#),
        (23, 0, 2, "007", r#""007""#),
        (23, 1, 2, "{1}},2", r#""{1}},2""#),
        (23, 1, 2, "{1,}", r#""{1,}""#),
        (23, 1, 2, "{{1}", r#""{{1}""#),
        (23, 1, 2, "{{{{{{{1}}}}}}}", r#""{{{{{{{1}}}}}}}""#),
        (23, 1, 2, "[0:1]={1,2}", r#""[0:1]={1,2}""#),
        (25, 1, 2, r#"{"NULL","a\"\\}",名,""}"#, r#"["NULL","a\"\\}","名",""]"#),
    ] {
        let mut row = Row::new(Envelope::Debezium);
        Converter::new(money_scale).push(
            Type::new(oid, arrays),
            Cell::Text(text.as_bytes()),
            &mut row,
        );
        assert_eq!(row.get(0), Some(json));
    }
}
