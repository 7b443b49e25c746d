//! Changes the fields of valid JSON text while copying it. Values that do not change keep their bytes.

use std::fmt::Debug;
use std::ops::Range;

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
    let mut writer = Writer { change, out, bytes_max, is_deep: false, is_changed: false };
    writer.value(json, keys).map(|()| writer.is_changed)
}

/// Like [`apply`], but the last key is found at any depth below the others. An insertion only updates.
pub fn apply_at_any_depth(
    json: &str,
    keys: &[String],
    change: Change<'_>,
    bytes_max: usize,
    out: &mut String,
) -> Result<bool, EditError> {
    out.clear();
    let mut writer = Writer { change, out, bytes_max, is_deep: true, is_changed: false };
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
    is_deep: bool,
    is_changed: bool,
}

impl Writer<'_> {
    fn value(&mut self, json: &str, keys: &[String]) -> Result<(), EditError> {
        match (keys.split_first(), self.change) {
            (None, Change::Insert(value) | Change::Update(value)) => self.out.push_str(value),
            (Some((key, [])), _) if self.is_deep => _ = self.descend(json, 0, key)?,
            (Some((key, rest)), _) if json.starts_with('{') => self.object(json, key, rest)?,
            // These two cases do not recurse into arrays, because each level would scan its contents again.
            (Some(_), _) if json.starts_with('[') => {
                let bytes = json.as_bytes();
                let mut at = 0;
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

    /// Copies the value at `start` in one pass, and changes each field with this key in it. Returns the end of the value.
    fn descend(&mut self, json: &str, start: usize, key: &str) -> Result<usize, EditError> {
        let bytes = json.as_bytes();
        let Some(&bracket @ (b'{' | b'[')) = bytes.get(start) else {
            let end = scan::value_end(bytes, start);
            self.out.push_str(&json[start..end]);
            return Ok(end);
        };
        self.out.push(bracket.into());
        // The places in the output of the fields that a renamed field replaces.
        let mut replaced = Vec::new();
        let mut is_found = false;
        let mut at = scan::next_token(bytes, start + 1);
        while !matches!(bytes.get(at), None | Some(b'}' | b']')) {
            let written = self.out.len();
            let mut name = None;
            if bracket == b'{' {
                let end = scan::value_end(bytes, at);
                (name, at) = (Some(&json[at..end]), scan::next_token(bytes, end));
            }
            let has_key = |key: &str| name.and_then(scan::string).is_some_and(|it| it == key);
            let change = has_key(key).then_some(self.change);
            is_found |= change.is_some();
            match (change, name) {
                (Some(Change::Delete), _) | (_, None) => {}
                (Some(Change::Rename(to)), _) => {
                    write_text(to, self.out);
                    self.out.push(':');
                }
                (_, Some(name)) => self.out.extend([name, ":"]),
            }
            let end = match change {
                None | Some(Change::Rename(_)) => self.descend(json, at, key)?,
                Some(Change::Delete) => scan::value_end(bytes, at),
                Some(_) => {
                    let end = scan::value_end(bytes, at);
                    self.value(&json[at..end], &[]).map(|()| end)?
                }
            };
            if self.out.len() > self.bytes_max {
                return Err(EditError::TooLong(self.bytes_max));
            }
            self.out.extend((self.out.len() > written).then_some(','));
            if change.is_none() && matches!(self.change, Change::Rename(to) if has_key(to)) {
                replaced.push(written..self.out.len());
            }
            at = scan::next_token(bytes, end);
        }
        if is_found {
            self.is_changed = true;
            remove_ranges(self.out, &replaced);
        }
        self.out.truncate(self.out.trim_end_matches(',').len());
        self.out.push(if bracket == b'{' { '}' } else { ']' });
        Ok(at + 1)
    }

    fn member(&mut self, key: &str, value: &str, rest: &[String]) -> Result<(), EditError> {
        scan::separate(self.out);
        write_text(key, self.out);
        self.out.push(':');
        self.value(value, rest)
    }
}

/// Removes ascending ranges from a text.
fn remove_ranges(text: &mut String, ranges: &[Range<usize>]) {
    let Some(&Range { start: base, .. }) = ranges.first() else { return };
    let tail = text.split_off(base);
    let mut from = 0;
    for range in ranges {
        text.push_str(&tail[from..range.start - base]);
        from = range.end - base;
    }
    text.push_str(&tail[from..]);
}
