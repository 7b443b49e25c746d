//! Makes a query rank a text that holds a number as that number, without changing the text.
//!
//! A collation orders the texts of a column. SQLite ranks every text above every number, so comparisons are also
//! rewritten: `price > 100` becomes `ferromq_compare(price, 100) > 0`.

use std::cmp::Ordering;
use std::ops::Range;

use json::decimal::Decimal;
use rusqlite::Connection;
use rusqlite::functions::Context;
use rusqlite::types::ValueRef;

use crate::comparisons::{self, Comparison, is};
use crate::exact::SharedNumbers;
use crate::functions::FLAGS;
use crate::tokens::{Token, tokens};

pub(crate) const COLLATION: &str = "ferromq_rank";
const COMPARE: &str = "ferromq_compare";

pub(crate) fn register(connection: &Connection, numbers: &SharedNumbers) -> rusqlite::Result<()> {
    // As for the aggregates of a window, numbers come first, and different texts are never equal.
    connection.create_collation(COLLATION, |a, b| match (number(a), number(b)) {
        (Some(x), Some(y)) => x.cmp(&y).then_with(|| a.cmp(b)),
        (x, y) => (x.is_none(), a).cmp(&(y.is_none(), b)),
    })?;

    let numbers = numbers.clone();
    // The result is the sign of the first value's distance from the second, or from the range of the other two.
    connection.create_scalar_function(COMPARE, -1, FLAGS, move |context| {
        let low = compare(context, 1, &numbers);
        let order = match if context.len() > 2 { compare(context, 2, &numbers) } else { low } {
            _ if low == Some(Ordering::Less) => low,
            Some(Ordering::Greater) => Some(Ordering::Greater),
            high => low.and(high).map(|_| Ordering::Equal),
        };
        Ok(order.map(|order| order as i64))
    })
}

fn number(text: &str) -> Option<Decimal> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let is_digit = |c: char| c.is_ascii_digit();
    let may_be_number = unsigned.trim_start_matches('.').starts_with(is_digit);
    may_be_number.then(|| Decimal::parse(text.trim_start_matches('+'))).flatten()
}

/// Compares the first argument with another one. Values that are not both numbers have SQLite's order.
fn compare(context: &Context<'_>, index: usize, numbers: &SharedNumbers) -> Option<Ordering> {
    if index >= context.len() {
        return None;
    }

    // The stand-in of a computed number may not be in the order of its neighbours.
    let numbers = numbers.lock();
    let long = |float: f64| numbers.original(float).and_then(number).filter(Decimal::is_exact);
    let rank = |value| match value {
        ValueRef::Null => None,
        ValueRef::Integer(integer) => Some((number(&integer.to_string()), (0, &[][..]))),
        ValueRef::Real(float) => {
            let shortest = || number(&format!("{:e}", float.clamp(f64::MIN, f64::MAX)));
            Some((long(float).or_else(shortest), (0, &[][..])))
        }
        ValueRef::Text(text) => Some((str::from_utf8(text).ok().and_then(number), (1, text))),
        ValueRef::Blob(bytes) => Some((None, (2, bytes))),
    };
    match (context.get_raw(0), context.get_raw(index)) {
        (ValueRef::Integer(a), ValueRef::Integer(b)) => Some(a.cmp(&b)),
        (ValueRef::Real(a), ValueRef::Real(b)) if long(a).or_else(|| long(b)).is_none() => {
            a.partial_cmp(&b)
        }
        (a, b) => Some(match (rank(a)?, rank(b)?) {
            ((Some(a), _), (Some(b), _)) if a != b || a.is_exact() => a.cmp(&b),
            ((_, a), (_, b)) => a.cmp(&b),
        }),
    }
}

/// Rewrites the comparisons of a valid query. An equality is rewritten only next to a numeric literal, so that joins
/// keep their indexes.
pub(crate) fn rewrite(select: &str) -> String {
    let tokens = tokens(select);
    let mut edits = Vec::new();
    // A function would ignore the collation that the query names.
    if !(0..tokens.len()).any(|at| is(&tokens, at, &["collate"])) {
        edits.extend(comparisons::find(&tokens).iter().flat_map(|it| replacements(&tokens, it)));
    }
    comparisons::apply(select, edits)
}

fn replacements(tokens: &[Token<'_>], comparison: &Comparison) -> Vec<(usize, usize, String)> {
    let Comparison { operands, operator, end } = comparison;
    let is_literal = |operand: &Range<usize>| {
        number(&tokens[operand.clone()].iter().map(|it| it.text).collect::<String>()).is_some()
    };
    let test = match operator.as_str() {
        "between" => "=",
        "notbetween" => "<>",
        "<" | "<=" | ">" | ">=" => operator,
        "=" | "==" | "<>" | "!=" if operands.iter().any(is_literal) => operator,
        _ => return Vec::new(),
    };
    let comma = |pair: &[Range<usize>]| {
        (tokens[pair[0].end].start, tokens[pair[1].start - 1].end(), ",".to_owned())
    };
    let start = tokens[operands[0].start].start;
    let end = tokens[end - 1].end();
    let call = [(start, start, format!(" {COMPARE}(")), (end, end, format!(") {test} 0 "))];
    operands.windows(2).map(comma).chain(call).collect()
}
