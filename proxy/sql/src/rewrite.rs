//! Replaces `body ->> 'path'` with a hidden column that the cursor fills.
//!
//! SQLite's sorter stores the columns that a `GROUP BY` uses, not the values computed from them. Without the rewrite,
//! it would store whole bodies.

use std::ops::Range;

use sqlite::tokens::{Kind, Token, tokens};
use sqlite::value::SCALAR;

use crate::path::Path;
use crate::tables::{TABLES, Type};

const PREFIX: &str = "_field";
/// Further expressions of a query are left to SQLite.
const SITES_MAX: usize = 200;

/// The value at a path in a JSON column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct JsonField {
    pub(crate) column: &'static str,
    pub(crate) path: Path,
}

/// An expression that may be replaced.
#[derive(Debug)]
pub(crate) struct Site {
    range: Range<usize>,
    /// The name of the table with its dot, or nothing.
    qualifier: Range<usize>,
    field: usize,
}

#[derive(Debug)]
pub(crate) struct Rewrite {
    pub(crate) fields: Vec<JsonField>,
    pub(crate) sites: Vec<Site>,
}

/// The name of the hidden column for a field.
pub(crate) fn column_name(field: usize) -> String {
    format!("{PREFIX}{field}")
}

impl Rewrite {
    /// Reads a text in which [`sqlite::arithmetic`] has turned `body ->> 'path'` into `ferromq_scalar(body -> 'path')`.
    /// New fields follow the known `fields`.
    pub(crate) fn find(sql: &str, fields: Vec<JsonField>) -> Self {
        let tokens = tokens(sql);
        let mut rewrite = Self { fields, sites: Vec::new() };
        for (at, call) in tokens.iter().enumerate().filter(|(_, token)| token.text == SCALAR) {
            let is_qualified = tokens.get(at + 3).is_some_and(|token| token.text == ".");
            let rest = tokens.get(at + if is_qualified { 4 } else { 2 }..).unwrap_or_default();
            let [name, Token { text: "->", .. }, path, end @ Token { text: ")", .. }, ..] = rest
            else {
                continue;
            };
            if path.kind != Kind::String || name.kind == Kind::String {
                continue;
            }
            let (Some(column), Some(parsed)) = (json_column(name), Path::parse(&path.unquoted()))
            else {
                continue;
            };
            if rewrite.sites.len() == SITES_MAX {
                break;
            }
            let wanted = JsonField { column, path: parsed };
            let field = rewrite.fields.iter().position(|it| *it == wanted).unwrap_or_else(|| {
                rewrite.fields.push(wanted);
                rewrite.fields.len() - 1
            });
            let qualifier = tokens[at + 2].start..name.start;
            rewrite.sites.push(Site { range: call.start..end.end(), qualifier, field });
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
    for Site { range, qualifier, field } in sites {
        // The plus removes the column's affinity, which the result of `->>` does not have.
        let before = &sql[copied..range.start];
        let qualifier = &sql[qualifier.clone()];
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
