//! Changes the fields of valid JSON text while copying it. Values that do not change keep their bytes.

use std::fmt::Debug;

use crate::print::write_text;
use crate::scan;

/// A change to a field. Values are JSON text.
#[derive(Debug, Clone, Copy)]
pub enum Change<'a> {
    /// Sets the field, and creates the objects that lead to it.
    Insert(&'a str),
    /// Sets the field only if it exists.
    Update(&'a str),
    Delete,
    /// Gives the field another key, and removes a field that already has this key.
    Rename(&'a str),
    /// Converts every string, number and boolean at or below the field. `null` stays `null`.
    Convert(&'a dyn Convert),
}

/// A conversion of strings, numbers and booleans.
pub trait Convert: Debug {
    /// Appends exactly one JSON value for the JSON text `scalar`, or returns the reason why it cannot.
    fn write(&self, scalar: &str, out: &mut String) -> Result<(), String>;
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EditError {
    #[error("the result is larger than the limit of {} MiB", .0 >> 20)]
    TooLong(usize),
    #[error("{0}")]
    Conversion(String),
}

/// Replaces `out` with the changed text, and returns whether the change applied to a field. `json` must not begin with
/// white space. If the keys lead through an array, the change applies to each element.
pub fn apply(
    json: &str,
    keys: &[String],
    change: Change<'_>,
    bytes_max: usize,
    out: &mut String,
) -> Result<bool, EditError> {
    out.clear();
    out.reserve(json.len() + 64);
    let mut writer = Writer { change, out, bytes_max, is_changed: false };
    writer.value(json, keys).map(|()| writer.is_changed)
}

/// Replaces all but the last `keep` characters with asterisks.
/// A text of at most `keep` characters is hidden completely, because its end would be all of it.
pub fn mask(text: &str, keep: usize) -> String {
    let length = text.chars().count();
    let hidden = if length > keep { length - keep } else { length };
    text.chars().enumerate().map(|(index, c)| if index < hidden { '*' } else { c }).collect()
}

struct Writer<'a> {
    change: Change<'a>,
    out: &'a mut String,
    bytes_max: usize,
    is_changed: bool,
}

impl Writer<'_> {
    fn value(&mut self, json: &str, keys: &[String]) -> Result<(), EditError> {
        match (keys.split_first(), self.change) {
            (None, Change::Insert(value) | Change::Update(value)) => self.out.push_str(value),
            (Some((key, rest)), _) if json.starts_with('{') => self.object(json, key, rest)?,
            // These two cases do not recurse into arrays, because each level would scan its contents again.
            (Some(_), _) if json.starts_with('[') => {
                let (bytes, mut at) = (json.as_bytes(), 0);
                while let Some(&byte) = bytes.get(at) {
                    let is_single = matches!(byte, b'[' | b']' | b',' | ..=b' ');
                    let end = if is_single { at + 1 } else { scan::value_end(bytes, at) };
                    match byte {
                        b'{' => self.value(&json[at..end], keys)?,
                        ..=b' ' => {}
                        _ => self.out.push_str(&json[at..end]),
                    }
                    at = end;
                }
            }
            (None, Change::Convert(_)) if json.starts_with(['[', '{']) => {
                let mut tokens = scan::tokens(json).peekable();
                while let Some(token) = tokens.next() {
                    let is_key = tokens.peek() == Some(&":");
                    if is_key || matches!(token, "{" | "}" | "[" | "]" | "," | ":") {
                        self.out.push_str(token);
                    } else {
                        self.value(token, keys)?;
                    }
                }
            }
            (None, Change::Convert(conversion)) if json != "null" => {
                conversion.write(json, self.out).map_err(EditError::Conversion)?;
            }
            _ => self.out.push_str(json),
        }
        self.is_changed |= keys.is_empty();
        if self.out.len() > self.bytes_max {
            Err(EditError::TooLong(self.bytes_max))
        } else {
            Ok(())
        }
    }

    /// If the object has the key several times, the change applies to each of them.
    fn object(&mut self, json: &str, key: &str, rest: &[String]) -> Result<(), EditError> {
        let change = rest.is_empty().then_some(self.change);
        let new_key = match change {
            Some(Change::Rename(to)) if scan::members(json).any(|it| it.has_key(key)) => Some(to),
            _ => None,
        };
        let mut is_found = false;
        self.out.push('{');
        for member in scan::members(json) {
            if !member.has_key(key) {
                if !new_key.is_some_and(|to| member.has_key(to)) {
                    scan::separate(self.out);
                    self.out.extend([member.raw_key, ":", member.value]);
                }
                continue;
            }
            is_found = true;
            if matches!(change, Some(Change::Delete)) {
                self.is_changed = true;
            } else {
                self.member(new_key.unwrap_or(key), member.value, rest)?;
            }
        }
        if !is_found && matches!(self.change, Change::Insert(_)) {
            self.member(key, "{}", rest)?;
        }
        self.out.push('}');
        Ok(())
    }

    fn member(&mut self, key: &str, value: &str, rest: &[String]) -> Result<(), EditError> {
        scan::separate(self.out);
        write_text(key, self.out);
        self.out.push(':');
        self.value(value, rest)
    }
}
