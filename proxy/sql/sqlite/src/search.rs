//! Replaces SQLite's functions that search text. They can take quadratic time, and cannot be interrupted.

use std::collections::BTreeSet;

use memchr::{memchr, memchr2, memmem};
use rusqlite::functions::Context;
use rusqlite::types::{Assign, ToSql, Type, ValueRef};
use rusqlite::{Connection, Result, ffi};

use crate::budget;
use crate::error::in_function;
use crate::functions::FLAGS;

/// Limit (SQL text): Pattern of `LIKE` or `GLOB`.
const PATTERN_BYTES_MAX: usize = 1000;
const ATTEMPTS_PER_CHECK: usize = 4096;

pub(crate) fn register(connection: &Connection, value_bytes_max: usize) -> Result<()> {
    connection.create_scalar_function("instr", 2, FLAGS, |context| Ok(position(context)))?;
    connection.create_scalar_function("replace", 3, FLAGS, move |context| {
        Ok(replace(context, value_bytes_max))
    })?;
    for name in ["trim", "ltrim", "rtrim"] {
        connection
            .create_scalar_function(name, 2, FLAGS, move |context| Ok(trim(context, name)))?;
    }
    for (name, count) in [("like", 2), ("like", 3), ("glob", 2)] {
        connection
            .create_scalar_function(name, count, FLAGS, move |it| like(it, name == "glob"))?;
    }
    Ok(())
}

/// SQLite's text need not be valid UTF-8.
struct Text(Vec<u8>);

impl ToSql for Text {
    fn to_sql(&self, target: Assign<'_>) -> Result<()> {
        ValueRef::Text(&self.0).to_sql(target)
    }
}

/// An argument as text, or `None` for NULL.
#[expect(unsafe_code, reason = "rusqlite does not wrap SQLite's conversion of numbers to text")]
#[expect(clippy::multiple_unsafe_ops_per_block, reason = "one invariant covers the block")]
pub(crate) fn text<'a>(context: &'a Context<'_>, index: usize) -> Option<&'a [u8]> {
    let value = std::ptr::from_ref::<rusqlite::types::RawValue>(&context[index]).cast_mut().cast();
    // SAFETY: A `RawValue` is an `sqlite3_value`. Its text stays valid during the call, in which nothing converts
    // the argument to another form.
    unsafe {
        let start = ffi::sqlite3_value_text(value);
        let length = ffi::sqlite3_value_bytes(value);
        (!start.is_null()).then(|| std::slice::from_raw_parts(start, length as usize))
    }
}

/// In patterns and the text that they match, a zero byte is the end.
fn before_zero(text: &[u8]) -> &[u8] {
    &text[..memchr(0, text).unwrap_or(text.len())]
}

fn characters(text: &[u8]) -> impl DoubleEndedIterator<Item = &[u8]> {
    text.chunk_by(|before, byte| !before.is_ascii() && byte & 0xc0 == 0x80)
}

fn position(context: &Context<'_>) -> Option<i64> {
    let is_binary = (0..2).all(|index| context[index].data_type() == Type::Blob);
    let part = text(context, 1)?;
    let text = text(context, 0)?;
    let count = |at| if is_binary { at } else { characters(&text[..at]).count() };
    Some(memmem::find(text, part).map_or(0, |at| count(at) as i64 + 1))
}

fn replace(context: &Context<'_>, bytes_max: usize) -> Option<Text> {
    let whole = text(context, 0)?;
    let old = text(context, 1)?;
    let mut out = Vec::new();
    let mut copied = 0;
    if !before_zero(old).is_empty() {
        let new = text(context, 2)?;
        // SQLite refuses a result that is over the limit.
        for at in memmem::find_iter(whole, old) {
            if out.len() > bytes_max {
                break;
            }
            out.extend_from_slice(&whole[copied..at]);
            out.extend_from_slice(new);
            copied = at + old.len();
        }
    }
    out.extend_from_slice(&whole[copied..]);
    Some(Text(out))
}

fn trim(context: &Context<'_>, name: &str) -> Option<Text> {
    let mut rest = text(context, 0)?;
    let mut set = BTreeSet::new();
    set.extend(characters(before_zero(text(context, 1)?)));
    let length = |it: &[u8]| set.contains(it).then_some(it.len());
    if name != "rtrim" {
        rest = &rest[characters(rest).map_while(length).sum::<usize>()..];
    }
    if name != "ltrim" {
        rest = &rest[..rest.len() - characters(rest).rev().map_while(length).sum::<usize>()];
    }
    Some(Text(rest.to_vec()))
}

/// A part of a pattern.
enum Part {
    AnyText,
    /// A character in its two cases.
    Letter(char, char),
    /// One character that is within the ranges, or outside them.
    Set {
        ranges: Vec<(char, char)>,
        is_inverted: bool,
    },
}

fn like(context: &Context<'_>, is_glob: bool) -> Result<Option<bool>> {
    let argument = |index| text(context, index).map(|it| String::from_utf8_lossy(before_zero(it)));
    let (Some(pattern), Some(text)) = (argument(0), argument(1)) else { return Ok(None) };
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(in_function(format!(
            "the pattern of LIKE or GLOB is longer than the limit of {PATTERN_BYTES_MAX} bytes; use instr()"
        )));
    }
    let escape = match (context.len() > 2).then(|| argument(2)) {
        Some(None) => return Ok(None),
        given => given.flatten().map(|it| it.parse::<char>()).transpose(),
    };
    let escape = escape.map_err(|_| in_function("ESCAPE expression must be a single character"))?;
    parse(&pattern, is_glob, escape).map_or(Ok(false), |parts| matches(&parts, &text)).map(Some)
}

/// Returns `None` for an incomplete pattern, which matches nothing.
fn parse(pattern: &str, is_glob: bool, escape: Option<char>) -> Option<Vec<Part>> {
    let mut rest = pattern.chars().peekable();
    let mut parts = Vec::with_capacity(pattern.len());
    let any_case = |it: char| Part::Letter(it.to_ascii_lowercase(), it.to_ascii_uppercase());
    while let Some(next) = rest.next() {
        parts.push(match (next, is_glob) {
            _ if Some(next) == escape => any_case(rest.next()?),
            ('%', false) | ('*', true) => Part::AnyText,
            ('_', false) | ('?', true) => Part::Set { ranges: Vec::new(), is_inverted: true },
            ('[', true) => {
                let is_inverted = rest.next_if_eq(&'^').is_some();
                let mut low = None;
                let mut ranges = Vec::from_iter(rest.next_if_eq(&']').map(|it| (it, it)));
                while rest.next_if_eq(&']').is_none() {
                    ranges.push(match (low.take(), rest.next()?) {
                        (Some(low), '-') if rest.peek() != Some(&']') => (low, rest.next()?),
                        (_, single) => (*low.insert(single), single),
                    });
                }
                Part::Set { ranges, is_inverted }
            }
            (_, true) => Part::Letter(next, next),
            (_, false) => any_case(next),
        });
    }
    Some(parts)
}

/// Matches each run of parts between wildcards at its first possible place.
fn matches(parts: &[Part], mut text: &str) -> Result<bool> {
    let mut runs = parts.split(|it| matches!(it, Part::AnyText));
    let first = runs.next().unwrap_or_default();
    let last = runs.next_back();
    let mut rest = text.chars();
    let ends_fit = first.iter().all(|part| fits(part, rest.next()))
        && match last {
            Some(last) => last.iter().rev().all(|part| fits(part, rest.next_back())),
            None => rest.as_str().is_empty(),
        };
    text = rest.as_str();
    for run in runs.filter(|_| ends_fit) {
        for attempt in 1.. {
            if attempt % ATTEMPTS_PER_CHECK == 0 && budget::must_stop() {
                return Err(in_function("interrupted"));
            }
            if let [Part::Letter(a @ '\0'..='\x7f', b), ..] = *run {
                text = &text[memchr2(a as u8, b as u8, text.as_bytes()).unwrap_or(text.len())..];
            }
            rest = text.chars();
            if run.iter().all(|part| fits(part, rest.next())) {
                break;
            }
            let Some(skipped) = text.chars().next() else { return Ok(false) };
            text = &text[skipped.len_utf8()..];
        }
        text = rest.as_str();
    }
    Ok(ends_fit)
}

fn fits(part: &Part, character: Option<char>) -> bool {
    character.is_some_and(|it| match part {
        Part::AnyText => true,
        Part::Letter(a, b) => it == *a || it == *b,
        Part::Set { ranges, is_inverted } => {
            ranges.iter().any(|(low, high)| (*low..=*high).contains(&it)) != *is_inverted
        }
    })
}
