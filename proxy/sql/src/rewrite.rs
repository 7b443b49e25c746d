//! Replaces `body ->> 'path'` with a hidden column that the cursor fills.
//!
//! SQLite's sorter stores the columns that a `GROUP BY` uses, not the values computed from them. Without the rewrite,
//! it would store whole bodies.

use std::ops::Range;

use sqlite::tokens::{Kind, Token, tokens};

use crate::path::Path;
use crate::tables::{TABLES, Type};

const PREFIX: &str = "_field";
/// Further expressions of a query are left to SQLite.
const SITES_MAX: usize = 200;
/// The keywords after which `+` or `-` is a sign.
const BEFORE_EXPRESSION: &str = "ALL AND BETWEEN BY CASE DISTINCT ELSE ESCAPE FROM GLOB GROUPS HAVING IS LIKE LIMIT \
                                 MATCH NOT OFFSET ON OR RANGE REGEXP ROWS SELECT THEN WHEN WHERE";

/// The value at a path in a JSON column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct JsonField {
    pub(crate) column: &'static str,
    pub(crate) path: Path,
}

/// An expression that may be replaced.
#[derive(Debug)]
pub(crate) struct Site {
    /// From the qualifier or the column to the end of the path.
    range: Range<usize>,
    column_start: usize,
    field: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Rewrite {
    pub(crate) fields: Vec<JsonField>,
    pub(crate) sites: Vec<Site>,
}

/// The name of the hidden column for a field.
pub(crate) fn column_name(field: usize) -> String {
    format!("{PREFIX}{field}")
}

impl Rewrite {
    pub(crate) fn find(sql: &str) -> Self {
        let tokens = tokens(sql);
        let mut rewrite = Self::default();
        for (at, window) in tokens.windows(3).enumerate() {
            let [name, arrow, path] = window else { continue };
            if arrow.text != "->>" || path.kind != Kind::String || name.kind == Kind::String {
                continue;
            }
            let is_qualified = at >= 2 && tokens[at - 1].text == ".";
            let first = if is_qualified { at - 2 } else { at };
            let (Some(column), Some(parsed)) = (json_column(name), Path::parse(&path.unquoted()))
            else {
                continue;
            };
            if takes_next_operand(&tokens[..first]) || rewrite.sites.len() == SITES_MAX {
                continue;
            }
            let wanted = JsonField { column, path: parsed };
            let field = rewrite.fields.iter().position(|it| *it == wanted).unwrap_or_else(|| {
                rewrite.fields.push(wanted);
                rewrite.fields.len() - 1
            });
            let range = tokens[first].start..path.end();
            rewrite.sites.push(Site { range, column_start: name.start, field });
        }
        rewrite
    }

    /// The column from which a hidden column is computed, or else `column` itself.
    pub(crate) fn original<'a>(&self, column: &'a str) -> &'a str {
        let index = column.strip_prefix(PREFIX).and_then(|digits| digits.parse::<usize>().ok());
        index.and_then(|index| self.fields.get(index)).map_or(column, |field| field.column)
    }
}

/// The text with these sites replaced. They must be in the order of the text.
pub(crate) fn apply(sql: &str, sites: &[&Site]) -> String {
    let mut text = String::new();
    let mut copied = 0;
    for Site { range, column_start, field } in sites {
        // The plus removes the column's affinity, which the result of `->>` does not have.
        let before = &sql[copied..range.start];
        let qualifier = &sql[range.start..*column_start];
        text += &format!("{before}(+{qualifier}{})", column_name(*field));
        copied = range.end;
    }
    text + &sql[copied..]
}

fn json_column(token: &Token<'_>) -> Option<&'static str> {
    let name = token.unquoted();
    let mut columns = TABLES.iter().flat_map(|table| table.columns());
    Some(columns.find(|it| it.kind == Type::Json && it.name.eq_ignore_ascii_case(&name))?.name)
}

/// Whether the tokens end with an operator that binds at least as tightly as `->>`, as in `a || body ->> 'x'`.
fn takes_next_operand(before: &[Token<'_>]) -> bool {
    let ends_operand = |token: &Token<'_>| match token.kind {
        Kind::Symbol => token.text == ")",
        Kind::Word => !BEFORE_EXPRESSION.split(' ').any(|it| it.eq_ignore_ascii_case(token.text)),
        Kind::QuotedName | Kind::String => true,
    };
    let Some((last, earlier)) = before.split_last() else { return false };
    match last.text {
        "||" | "->" | "->>" | "~" | "." => true,
        "+" | "-" => !earlier.last().is_some_and(ends_operand),
        _ => false,
    }
}
