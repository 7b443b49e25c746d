//! Finds the comparisons in the tokens of a query, for rewrites.

use std::ops::Range;

use crate::engine::EXPRESSION_DEPTH_MAX;
use crate::tokens::{Kind, Token};

/// The tokens after which a whole comparison can begin.
const OPENERS: [&str; 16] = [
    "(", ",", "select", "distinct", "all", "where", "on", "having", "by", "and", "or", "not",
    "case", "when", "then", "else",
];
const OPERATOR_WORDS: [&str; 10] =
    ["<", ">", "=", "!", "is", "not", "between", "in", "distinct", "from"];
const JOINERS: [&str; 12] =
    ["+", "-", "*", "/", "%", "||", "->", "->>", ".", "over", "filter", "collate"];

/// Positions are indexes of tokens.
#[derive(Debug)]
pub struct Comparison {
    /// Each item in the list of an `IN` is an operand.
    pub operands: Vec<Range<usize>>,
    /// In lower case and without spaces, such as `<=` or `notbetween`.
    pub operator: String,
    pub end: usize,
}

pub fn find(tokens: &[Token<'_>]) -> Vec<Comparison> {
    let mut found = Vec::new();
    // The levels of parentheses at which a `BETWEEN` waits for its `AND`.
    let mut ranges = Vec::new();
    let mut depth = 0;
    let mut is_start = false;
    for at in 0..tokens.len() {
        if is_start {
            found.extend(comparison(tokens, at));
        }
        depth += i32::from(is(tokens, at, &["("])) - i32::from(is(tokens, at, &[")"]));
        if is(tokens, at, &["between"]) {
            ranges.push(depth);
        }
        is_start = match is(tokens, at, &["not"]) {
            // After an operand, it is a part of an operator such as `IS NOT`.
            true => is_start,
            false if is(tokens, at, &["and"]) => ranges.pop_if(|it| *it == depth).is_none(),
            false if is(tokens, at, &["distinct"]) => !is(tokens, at + 1, &["from"]),
            false => is(tokens, at, &OPENERS),
        };
    }
    found
}

/// The items from `at` on that commas separate, up to a closing parenthesis or one of the keywords.
pub(crate) fn list(tokens: &[Token<'_>], at: usize, ends: &[&str]) -> Vec<Range<usize>> {
    let mut items = Vec::new();
    let mut start = at;
    let mut depth = 0;
    for at in at..=tokens.len() {
        // A keyword can also be a name, or a part of `IS DISTINCT FROM`.
        let is_keyword =
            at > start && is(tokens, at, ends) && !is(tokens, at - 1, &[".", "distinct"]);
        let is_end =
            at == tokens.len() || depth == 0 && (is_keyword || is(tokens, at, &[")", ";"]));
        if is_end || depth == 0 && is(tokens, at, &[","]) {
            items.extend((start < at).then_some(start..at));
            start = at + 1;
        }
        if is_end {
            break;
        }
        depth += i32::from(is(tokens, at, &["("])) - i32::from(is(tokens, at, &[")"]));
    }
    items
}

fn comparison(tokens: &[Token<'_>], start: usize) -> Option<Comparison> {
    let operand = |at| Some(at..operand_end(tokens, at)?);
    let left = operand(start)?;
    let right = (left.end..).take(5).find(|at| !is(tokens, *at, &OPERATOR_WORDS))?;
    let operator: String =
        tokens[left.end..right].iter().map(|it| it.text.to_lowercase()).collect();
    let operator = match operator.as_str() {
        "isnotdistinctfrom" => "is".to_owned(),
        "isdistinctfrom" => "isnot".to_owned(),
        _ => operator,
    };
    let mut end = operand_end(tokens, right)?;
    let mut operands = vec![left, right..end];
    match &*operator {
        "<" | "<=" | ">" | ">=" | "=" | "==" | "<>" | "!=" => {}
        "is" | "isnot" if !is(tokens, right, &["null"]) => {}
        "between" | "notbetween" if is(tokens, end, &["and"]) => {
            operands.push(operand(end + 1)?);
            end = operands[2].end;
        }
        "in" | "notin" if is(tokens, right, &["("]) => {
            if !is(tokens, right + 1, &["select", "with", "values"]) {
                let next =
                    |it: &Range<usize>| is(tokens, it.end, &[","]).then(|| operand(it.end + 1))?;
                operands.truncate(1);
                operands.extend(std::iter::successors(operand(right + 1), next));
            }
        }
        _ => return None,
    }
    (!is(tokens, end, &["<", ">", "&", "|"])).then_some(Comparison { operands, operator, end })
}

/// The end of the names, literals, calls, parentheses and `CASE` expressions from `at` on that arithmetic joins.
pub(crate) fn operand_end(tokens: &[Token<'_>], mut at: usize) -> Option<usize> {
    loop {
        at = (at..).find(|at| !is(tokens, *at, &["-", "+", "."]))?;
        let [open, close] = if is(tokens, at, &["case"]) { ["case", "end"] } else { ["(", ")"] };
        if !is(tokens, at, &[open]) {
            tokens.get(at).filter(|it| it.kind != Kind::Symbol && !is(tokens, at, &OPENERS))?;
            let is_blob = is(tokens, at, &["x"])
                && tokens.get(at + 1).is_some_and(|it| it.kind == Kind::String);
            at += 1 + usize::from(is_blob);
        }
        let mut depth = 0;
        while depth > 0 || is(tokens, at, &[open]) {
            tokens.get(at).filter(|_| depth <= EXPRESSION_DEPTH_MAX)?;
            // `t.end` is a column.
            let closes = is(tokens, at, &[close]) && (close == ")" || !is(tokens, at - 1, &["."]));
            depth += i32::from(is(tokens, at, &[open])) - i32::from(closes);
            at += 1;
            if depth == 0 {
                break;
            }
        }
        if !is(tokens, at, &JOINERS) {
            return Some(at);
        }
        at += 1;
    }
}

/// Whether an operand is a row value, such as `(a, b)`.
pub fn is_row(operand: &[Token<'_>]) -> bool {
    is(operand, 0, &["("]) && operand_end(operand, 1).is_some_and(|at| is(operand, at, &[","]))
}

/// Replaces ranges of bytes, each given by its start and end.
pub fn apply(sql: &str, mut edits: Vec<(usize, usize, String)>) -> String {
    edits.sort_by_key(|(start, end, _)| (*start, *end));
    let mut out = String::new();
    let mut done = 0;
    for (start, end, text) in edits {
        out.extend([&sql[done.min(start)..start], &text]);
        done = end;
    }
    out + &sql[done..]
}

/// Whether the token at this index is one of the keywords or symbols.
pub fn is(tokens: &[Token<'_>], at: usize, texts: &[&str]) -> bool {
    tokens.get(at).is_some_and(|token| texts.iter().any(|it| it.eq_ignore_ascii_case(token.text)))
}
