//! Finds the `SELECT`s in the tokens of a query, with their result columns and aliases. Positions are indexes of tokens.

use std::ops::Range;

use crate::comparisons::{is, list, operand_end};
use crate::tokens::{Kind, Token};

const COMPOUNDS: [&str; 3] = ["union", "intersect", "except"];
const AFTER_COLUMNS: [&str; 9] =
    ["from", "where", "group", "having", "order", "limit", "union", "intersect", "except"];

#[derive(Debug)]
pub(crate) struct Select {
    /// From the keyword to the closing parenthesis, or to the operator before the next part of a compound query.
    pub(crate) span: Range<usize>,
    pub(crate) columns: Vec<ResultColumn>,
    /// Whether it follows `UNION`, `INTERSECT` or `EXCEPT`. Its `ORDER BY` can then only name columns.
    pub(crate) is_compound: bool,
    /// The position of the keyword of its `ORDER BY`.
    pub(crate) order: Option<usize>,
}

#[derive(Debug)]
pub(crate) struct ResultColumn {
    /// It can include an alias that has no `AS`, unless it `is_delimited`.
    pub(crate) expression: Range<usize>,
    pub(crate) is_delimited: bool,
    /// In lower case, as is the next name.
    pub(crate) alias: Option<String>,
    /// The name in the list of a common table, such as `a` in `WITH t(a) AS (…)`.
    pub(crate) listed_name: Option<String>,
}

/// Each `SELECT` comes after those that are nested in it.
pub(crate) fn find(tokens: &[Token<'_>]) -> Vec<Select> {
    let mut found = Vec::new();
    // The unfinished `SELECT` of each level of parentheses.
    let mut open: Vec<Option<Select>> = vec![None];
    for at in 0..=tokens.len() {
        let Some(level) = open.last_mut() else { break };
        let is_closed = at == tokens.len() || is(tokens, at, &[")", ";"]);
        if is_closed || is(tokens, at, &COMPOUNDS) {
            found.extend(level.take().map(|it| Select { span: it.span.start..at, ..it }));
        } else if is(tokens, at, &["select"]) {
            *level = Some(begin(tokens, at));
        } else if let Some(select) = level.as_mut().filter(|_| is(tokens, at, &["order"])) {
            select.order = Some(at);
        }

        if is_closed {
            open.pop();
        } else if is(tokens, at, &["("]) {
            open.push(None);
        }
    }
    found
}

/// The name in lower case, if the tokens are a column such as `a` or `t."a"`.
pub(crate) fn name(tokens: &[Token<'_>]) -> Option<String> {
    let ([name] | [_, Token { text: ".", .. }, name]) = tokens else { return None };
    let is_name = |it: &Token<'_>| match it.kind {
        Kind::Word => !it.text.starts_with(|letter: char| letter.is_ascii_digit()),
        kind => kind == Kind::QuotedName,
    };
    (is_name(&tokens[0]) && is_name(name)).then(|| lowercase(name))
}

fn begin(tokens: &[Token<'_>], at: usize) -> Select {
    let first = at + 1 + usize::from(is(tokens, at + 1, &["distinct", "all"]));
    let mut names = listed_names(&tokens[..at]).into_iter();
    let columns = list(tokens, first, &AFTER_COLUMNS).into_iter().map(|whole| {
        let last = whole.end - 1;
        let operand_end = operand_end(tokens, whole.start);
        let end = match whole.len() {
            3.. if is(tokens, last - 1, &["as"]) => last - 1,
            _ if operand_end == Some(last) && !is(tokens, last, &["isnull", "notnull"]) => last,
            _ => whole.end,
        };
        ResultColumn {
            expression: whole.start..end,
            is_delimited: end < whole.end || operand_end == Some(end),
            alias: (end < whole.end).then(|| lowercase(&tokens[last])),
            listed_name: names.next(),
        }
    });

    let follows = |texts: &[&str]| at > 0 && is(tokens, at - 1, texts);
    let is_compound = follows(&COMPOUNDS) || follows(&["all"]);
    Select { span: at..at, columns: columns.collect(), is_compound, order: None }
}

/// The names `a` and `b`, if the tokens end with `(a, b) AS (`.
fn listed_names(before: &[Token<'_>]) -> Vec<String> {
    let mut backwards =
        (0..before.len()).rev().filter(|at| !is(before, *at, &["not", "materialized"]));
    if !["(", "as", ")"]
        .iter()
        .all(|text| backwards.next().is_some_and(|at| is(before, at, &[*text])))
    {
        return Vec::new();
    }

    let within = backwards.take_while(|at| !is(before, *at, &["("]));
    let mut names = Vec::from_iter(within.step_by(2).map(|at| lowercase(&before[at])));
    names.reverse();
    names
}

fn lowercase(name: &Token<'_>) -> String {
    name.unquoted().to_ascii_lowercase()
}
