//! Compares times that are text. SQLite alone ignores their offsets, and ranks every text above every number.
//!
//! A collation orders the column `time`. A rewrite converts that column where it is compared with milliseconds, and
//! adds a check to other comparisons that may mix the two forms. They stay in the query, and so keep their indexes.

use std::ops::Range;

use rusqlite::functions::FunctionFlags;
use rusqlite::types::{Value, ValueRef};
use rusqlite::{Connection, Result};
use sqlite::comparisons::{self, Comparison, is};
use sqlite::tokens::{Kind, Token, tokens};

use crate::functions::{error, parse_time};

pub(crate) const COLLATION: &str = "ferromq_time";
const MILLISECONDS: [&str; 8] =
    ["ago", "ms", "now_ms", "bucket", "parse_time", "stored_ms", "at_ms", "timestamp_ms"];
const OTHER_TIMES: [&str; 8] =
    ["time", "iso", "format_time", "date", "datetime", "strftime", "unixepoch", "julianday"];
/// A number with this many digits may be a date or a time.
const TIME_DIGITS_MIN: usize = 8;
/// Further items of an `IN` are not checked.
const OPERANDS_MAX: usize = 10;

pub(crate) fn register(connection: &Connection) -> Result<()> {
    // Times are written in UTC for a comparison with other text, such as '2026-01'.
    connection.create_collation(COLLATION, |a, b| match (time(a), time(b)) {
        (Some(a), Some(b)) => a.cmp(&b),
        (Some(a), None) => format!("{a:.9}").as_str().cmp(b),
        (None, Some(b)) => a.cmp(format!("{b:.9}").as_str()),
        (None, None) => a.cmp(b),
    })?;
    let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_DETERMINISTIC;
    connection.create_scalar_function("ferromq_ms", 1, flags, |context| {
        let time = context.get_raw(0).as_str().ok().and_then(time);
        time.map_or_else(|| context.get(0), |it| Ok(Value::Integer(it.as_millisecond())))
    })?;
    // The first argument says whether every text is a time, as the digits from `strftime` are.
    connection.create_scalar_function("ferromq_comparable", -1, flags, |context| {
        let is_formatted: bool = context.get(0)?;
        let values = || (1..context.len()).map(|index| context.get_raw(index));
        if values().any(|it| matches!(it, ValueRef::Integer(_) | ValueRef::Real(_)))
            && let Some(text) = values().filter_map(|it| it.as_str().ok())
                .find(|it| is_formatted || time(it).is_some())
        {
            return Err(error(format!(
                "the time '{text:.40}' is text and cannot be compared with a number; convert it to milliseconds \
                 with ms(), as in ms(data ->> '$.at') > ago('1h'), or convert digits with CAST(… AS INTEGER)"
            )));
        }
        Ok(true)
    })
}

/// Digits alone, such as `20260131`, are not taken for a date.
fn time(text: &str) -> Option<jiff::Timestamp> {
    (text.as_bytes().get(4) == Some(&b'-')).then(|| parse_time(text))?
}

pub(crate) fn rewrite(sql: &str) -> String {
    let tokens = tokens(sql);
    let mut edits = Vec::new();
    let bytes = |it: &Range<usize>| tokens[it.start].start..tokens[it.end - 1].end();
    let mut wrap = |range: Range<usize>, before: String| {
        edits.extend([(range.start, range.start, before), (range.end, range.end, ") ".to_owned())]);
    };
    for Comparison { operands, operator, end } in comparisons::find(&tokens) {
        let whole = operands[0].start..end;
        let others: Vec<_> =
            operands.iter().filter(|&it| !is_milliseconds(&tokens[it.clone()])).collect();
        let is_time = |it: &&Range<usize>| is_column(&tokens[it.start..it.end], &["time"]);
        if others.len() < operands.len() && others.iter().all(is_time) {
            others.into_iter().for_each(|it| wrap(bytes(it), " ferromq_ms(".to_owned()));
        } else if needs_check(&tokens[whole.clone()], &operator)
            && !operands.iter().any(|it| comparisons::is_row(&tokens[it.clone()]))
        {
            let texts: Vec<_> =
                operands.iter().take(OPERANDS_MAX).map(|it| &sql[bytes(it)]).collect();
            // SQLite converts digits that are compared with a cast or with a column of integers.
            let converts = |it: &Range<usize>| {
                is(&tokens, it.start, &["cast"]) || is_column(&tokens[it.clone()], &MILLISECONDS)
            };
            let is_formatted = operands.iter().any(|it| is(&tokens, it.start, &["strftime"]))
                && !operands.iter().any(converts);
            wrap(
                bytes(&whole),
                format!(" (ferromq_comparable({is_formatted}, {}) AND ", texts.join(", ")),
            );
        }
    }
    comparisons::apply(sql, edits)
}

fn is_column(operand: &[Token<'_>], names: &[&str]) -> bool {
    matches!(operand, [name] | [_, Token { text: ".", .. }, name] if is_named(name, names))
}

fn is_named(token: &Token<'_>, names: &[&str]) -> bool {
    let name = token.text.trim_matches(['"', '`', '[', ']']);
    names.iter().any(|it| it.eq_ignore_ascii_case(name))
}

fn is_milliseconds(operand: &[Token<'_>]) -> bool {
    let (functions, columns) = MILLISECONDS.split_at(5);
    let is_scaled = operand.iter().any(|it| it.text == "/");
    is_column(operand, columns) || is(operand, 0, functions) && is(operand, 1, &["("]) && !is_scaled
}

/// A check evaluates the operands again, so it is left out of `tag = 'a'`, `total > 100` and most subqueries.
fn needs_check(comparison: &[Token<'_>], operator: &str) -> bool {
    let is_number = |it: &Token<'_>| it.text.starts_with(|c: char| c.is_ascii_digit());
    let is_time_text = |it: &Token<'_>| {
        is_named(it, &OTHER_TIMES) || it.kind == Kind::String && time(&it.unquoted()).is_some()
    };
    let is_time_number = |it: &Token<'_>| {
        is_named(it, &MILLISECONDS)
            || is_number(it) && (it.text.len() >= TIME_DIGITS_MIN || it.text.contains('e'))
    };
    let has_subquery = comparison.iter().any(|it| is_named(it, &["select"]));
    let is_order = matches!(operator, "<" | "<=" | ">" | ">=" | "between" | "notbetween");
    // The table checks the values with which `stored_ms` is compared.
    let is_checked =
        has_subquery && comparison.iter().take(3).any(|it| is_named(it, &["stored_ms"]));
    comparison.iter().any(|it| is_time_text(it) || is_time_number(it) && !is_checked)
        || is_order && !has_subquery && !comparison.iter().any(is_number)
}
