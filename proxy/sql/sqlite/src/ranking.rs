//! Makes a query rank a text that holds a number as that number, without changing the text.
//!
//! A collation orders the texts of a column. SQLite ranks every text above every number, so comparisons are also
//! rewritten: `price > 100` becomes `ferromq_compare(price, 100) > 0`.

use std::cmp::Ordering;

use json::decimal::Decimal;
use rusqlite::Connection;
use rusqlite::functions::Context;
use rusqlite::types::ValueRef;

use crate::functions::FLAGS;
use crate::tokens::{Kind, Token, tokens};

pub(crate) const COLLATION: &str = "ferromq_rank";
const COMPARE: &str = "ferromq_compare";
/// The tokens after which a whole comparison can begin.
const OPENERS: [&str; 16] = [
    "(", ",", "select", "distinct", "all", "where", "on", "having", "by", "and", "or", "not",
    "case", "when", "then", "else",
];

pub(crate) fn register(connection: &Connection) -> rusqlite::Result<()> {
    // As for the aggregates of a window, numbers come first, and different texts are never equal.
    connection.create_collation(COLLATION, |a, b| match (number(a), number(b)) {
        (Some(x), Some(y)) => x.cmp(&y).then_with(|| a.cmp(b)),
        (x, y) => (x.is_none(), a).cmp(&(y.is_none(), b)),
    })?;
    // The result is the sign of the first value's distance from the second, or from the range of the other two.
    connection.create_scalar_function(COMPARE, -1, FLAGS, |context| {
        let low = compare(context, 1);
        let order = match if context.len() > 2 { compare(context, 2) } else { low } {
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
fn compare(context: &Context<'_>, index: usize) -> Option<Ordering> {
    if index >= context.len() {
        return None;
    }
    let rank = |value| match value {
        ValueRef::Null => None,
        ValueRef::Integer(integer) => Some((number(&integer.to_string()), (0, &[][..]))),
        ValueRef::Real(float) => {
            Some((number(&format!("{:e}", float.clamp(f64::MIN, f64::MAX))), (0, &[][..])))
        }
        ValueRef::Text(text) => Some((str::from_utf8(text).ok().and_then(number), (1, text))),
        ValueRef::Blob(bytes) => Some((None, (2, bytes))),
    };
    match (context.get_raw(0), context.get_raw(index)) {
        (ValueRef::Integer(a), ValueRef::Integer(b)) => Some(a.cmp(&b)),
        (ValueRef::Real(a), ValueRef::Real(b)) => a.partial_cmp(&b),
        (a, b) => Some(match (rank(a)?, rank(b)?) {
            ((Some(a), _), (Some(b), _)) if a != b || a.is_exact() => a.cmp(&b),
            ((_, a), (_, b)) => a.cmp(&b),
        }),
    }
}

/// Rewrites the comparisons of a valid query. An equality is rewritten only next to a numeric literal, so that joins
/// keep their indexes.
pub(crate) fn rewrite(select: &str) -> String {
    let (tokens, mut edits) = (tokens(select), Vec::new());
    // A function would ignore the collation that the query names.
    if !(0..tokens.len()).any(|at| is(&tokens, at, &["collate"])) {
        for at in (1..tokens.len()).filter(|at| is(&tokens, at - 1, &OPENERS)) {
            edits.extend(comparison(&tokens, at).into_iter().flatten());
        }
    }
    edits.sort_by_key(|(start, end, _)| (*start, *end));
    let (mut out, mut done) = (String::new(), 0);
    for (start, end, text) in edits {
        out.extend([&select[done.min(start)..start], &text]);
        done = end;
    }
    out + &select[done..]
}

/// The replacements for a comparison that begins at this token, each with its range of bytes.
fn comparison(tokens: &[Token<'_>], start: usize) -> Option<Vec<(usize, usize, String)>> {
    let comma = |from: usize, to: usize| (tokens[from].start, tokens[to - 1].end(), ",".to_owned());
    let middle = operand_end(tokens, start)?;
    let negations = usize::from(is(tokens, middle, &["not"]));
    let (mut edits, end, test) = if is(tokens, middle + negations, &["between"]) {
        let low = middle + negations + 1;
        let and = operand_end(tokens, low).filter(|at| is(tokens, *at, &["and"]))?;
        let test = ["=", "<>"][negations].to_owned();
        (vec![comma(middle, low), comma(and, and + 1)], operand_end(tokens, and + 1)?, test)
    } else {
        let right = (middle..).find(|at| !is(tokens, *at, &["<", ">", "=", "!"]))?;
        let test: String = tokens[middle..right].iter().map(|it| it.text).collect();
        let end = operand_end(tokens, right)?;
        let is_literal = |tokens: &[Token<'_>]| {
            number(&tokens.iter().map(|it| it.text).collect::<String>()).is_some()
        };
        let applies = match &*test {
            "<" | "<=" | ">" | ">=" => true,
            "=" | "==" | "<>" | "!=" => {
                is_literal(&tokens[start..middle]) || is_literal(&tokens[right..end])
            }
            _ => false,
        };
        applies.then(|| (vec![comma(middle, right)], end, test))?
    };
    if is(tokens, end, &["<", ">", "&", "|"]) {
        return None;
    }
    let (start, end) = (tokens[start].start, tokens[end - 1].end());
    edits.extend([(start, start, format!(" {COMPARE}(")), (end, end, format!(") {test} 0 "))]);
    Some(edits)
}

/// The end of the names, literals, calls and parentheses from `at` on that arithmetic joins.
fn operand_end(tokens: &[Token<'_>], mut at: usize) -> Option<usize> {
    loop {
        at = (at..).find(|at| !is(tokens, *at, &["-", "+", "."]))?;
        if !is(tokens, at, &["("]) {
            tokens.get(at).filter(|it| it.kind != Kind::Symbol && !is(tokens, at, &OPENERS))?;
            at += 1;
        }
        let mut depth = 0;
        while depth > 0 || is(tokens, at, &["("]) {
            depth += i32::from(tokens.get(at)?.text == "(") - i32::from(tokens[at].text == ")");
            at += 1;
        }
        if !is(tokens, at, &["+", "-", "*", "/", "%", "||", "->", "->>", ".", "over", "filter"]) {
            return Some(at);
        }
        at += 1;
    }
}

fn is(tokens: &[Token<'_>], at: usize, texts: &[&str]) -> bool {
    tokens.get(at).is_some_and(|token| texts.iter().any(|it| it.eq_ignore_ascii_case(token.text)))
}
