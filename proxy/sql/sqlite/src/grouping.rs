//! Rewrites a `GROUP BY`, so that most rows are added up in the hash table of [`crate::groups`] instead of being sorted.
//!
//! `SELECT k, sum(x) FROM t GROUP BY k` becomes
//! `SELECT k, ferromq_sum(x, ferromq_group, 0) FROM t CROSS JOIN ferromq_groups(k, x) GROUP BY k`.
//! SQLite keeps the right side of a `CROSS JOIN` in the innermost loop, so it sees each row that meets the conditions once.
//!
//! Only the outermost `SELECT` is rewritten, because another one can run several times.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::ops::Range;

use rusqlite::{Connection, Statement};

use crate::comparisons::{self, is, list};
use crate::exact::SharedNumbers;
use crate::groups::{self, ARGUMENTS_MAX, GROUP, Layout, Role, TABLE};
use crate::selects::{self, Select};
use crate::sum::KINDS;
use crate::tokens::{Kind, Token, tokens};

/// With the first three, SQLite can test a condition after the last table. The others differ between two evaluations.
const EXCLUDED: [&str; 5] = ["exists", "right", "full", "random", "randomblob"];
/// Where aggregates can stand, these words change the rows that an aggregate gets.
const EXCLUDED_BESIDE_AGGREGATES: [&str; 4] = ["select", "values", "over", "filter"];

/// Prepares a valid query with the rewrite, at most once for a connection. Returns `None` if the rewrite does not apply.
pub fn prepare<'c>(
    connection: &'c Connection,
    numbers: &SharedNumbers,
    sql: &str,
) -> Option<Statement<'c>> {
    // Only an aggregate can have a filter.
    let is_aggregate = |name: &str| {
        let call = |arguments| format!("SELECT {name}({arguments}) FILTER (WHERE 1)");
        ["1", "1, 1", "1, 1, 1"].into_iter().any(|it| connection.prepare(&call(it)).is_ok())
    };
    let (rewritten, layout) = rewrite(sql, &is_aggregate)?;

    groups::register(connection, numbers, layout).ok()?;
    connection.prepare(&rewritten).ok()
}

fn rewrite(sql: &str, is_aggregate: &dyn Fn(&str) -> bool) -> Option<(String, Layout)> {
    let tokens = tokens(sql);
    let select = selects::find(&tokens).pop()?;
    let is_outermost = tokens.get(select.span.end).is_none_or(|token| token.text == ";");
    let is_excluded = tokens.iter().any(|token| {
        token.kind != Kind::String && EXCLUDED.contains(&&*token.unquoted().to_ascii_lowercase())
    });
    // In a join, SQLite drops the order of a subquery, which decides the row that a bare column comes from.
    let has_inner_order =
        (0..tokens.len()).any(|at| is(&tokens, at, &["order"]) && select.order != Some(at));
    if !is_outermost || select.is_compound || is_excluded || has_inner_order {
        return None;
    }
    let group = clause(&tokens, &select, "group")?;
    let from = clause(&tokens, &select, "from")?;
    let tables_end = tokens[clause(&tokens, &select, "where").unwrap_or(group)].start;

    let text = |range: &Range<usize>| &sql[tokens[range.start].start..tokens[range.end - 1].end()];
    let mut keys = Vec::new();
    for term in list(&tokens, group + 2, &["having", "order", "limit"]) {
        keys.push(text(&key(&tokens, &select, term)?));
    }

    let mut values: Vec<(Role, &str)> = Vec::new();
    let mut edits = Vec::new();
    let mut other_functions = BTreeSet::new();
    for at in (select.span.start + 1..from).chain(group..select.span.end) {
        if is(&tokens, at, &EXCLUDED_BESIDE_AGGREGATES) {
            return None;
        }
        if tokens[at].kind == Kind::Symbol || !is(&tokens, at + 1, &["("]) {
            continue;
        }
        let Some(role) = role_of(&tokens[at]) else {
            other_functions.insert(tokens[at].text);
            continue;
        };
        let arguments = list(&tokens, at + 2, &[]);
        // With more arguments, `min` and `max` are not aggregates.
        if arguments.len() > 1 {
            continue;
        }
        let argument = arguments.first()?;
        if is(&tokens, argument.start, &["distinct"]) {
            // SQLite then gets a row for each different value.
            keys.push(text(&(argument.start + 1..argument.end)));
            continue;
        }

        let value = (role, Some(text(argument)).filter(|it| *it != "*").unwrap_or("1"));
        let index = values.iter().position(|it| *it == value).unwrap_or(values.len());
        if index == values.len() {
            values.push(value);
        }
        if let Role::Total(_) = role {
            let call = format!(" ferromq_{}({}, {GROUP}, {index}", tokens[at].text, value.1);
            edits.push((tokens[at].start, tokens[argument.end - 1].end(), call));
        }
    }
    if keys.len() + values.len() > ARGUMENTS_MAX || other_functions.into_iter().any(is_aggregate) {
        return None;
    }

    let layout = Layout { keys: keys.len(), roles: values.iter().map(|it| it.0).collect() };
    keys.extend(values.iter().map(|it| it.1));
    edits.push((tables_end, tables_end, format!(" CROSS JOIN {TABLE}({}) ", keys.join(", "))));
    Some((comparisons::apply(sql, edits), layout))
}

/// The position of the keyword that begins a clause of `select`.
fn clause(tokens: &[Token<'_>], select: &Select, keyword: &str) -> Option<usize> {
    let mut depth = 0;
    select.span.clone().find(|&at| {
        depth += i32::from(is(tokens, at, &["("])) - i32::from(is(tokens, at, &[")"]));
        depth == 0 && is(tokens, at, &[keyword]) && !is(tokens, at - 1, &["distinct"])
    })
}

/// The expression that a term of `GROUP BY` stands for.
fn key(tokens: &[Token<'_>], select: &Select, term: Range<usize>) -> Option<Range<usize>> {
    // `(1)` and `1 COLLATE NOCASE` are positions too.
    let first = tokens[term.clone()].iter().find(|token| token.kind != Kind::Symbol)?;
    if !first.text.starts_with(|letter: char| letter.is_ascii_digit()) {
        return Some(term);
    }

    let position = first.text.parse::<usize>().ok().filter(|_| term.len() == 1)?;
    let columns = select.columns.get(..position)?;
    let has_star = columns.iter().any(|column| is(tokens, column.expression.end - 1, &["*"]));
    columns.last().filter(|_| !has_star).map(|column| column.expression.clone())
}

fn role_of(function: &Token<'_>) -> Option<Role> {
    match function.text.to_ascii_lowercase().as_str() {
        "min" => Some(Role::Extreme(Ordering::Less)),
        "max" => Some(Role::Extreme(Ordering::Greater)),
        name => KINDS.iter().find(|it| it.0 == name).map(|it| Role::Total(it.1)),
    }
}
