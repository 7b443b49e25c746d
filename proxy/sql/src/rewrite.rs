//! Replaces `body ->> 'path'` with a hidden column that the cursor fills, and `json_each(body, 'path')` with the table
//! of [`crate::elements`].
//!
//! SQLite's sorter stores the columns that a `GROUP BY` uses, not the values computed from them. Without the rewrite,
//! it would store whole bodies.

use std::ops::Range;

use sqlite::comparisons::{self, is};
use sqlite::tokens::{Kind, Token, tokens};
use sqlite::value::{QUOTE_LONG, SCALAR};

use crate::path::Path;
use crate::tables::{TABLES, Type};
use crate::value::Value;

/// SQLite's table of elements, and ours.
pub(crate) const EACH: &str = "json_each";
pub(crate) const ELEMENTS: &str = "ferromq_elements";
/// Their column with an element.
pub(crate) const ELEMENT: &str = "value";
/// A hidden column with an element that is no array or object.
pub(crate) const ATOM: &str = "_atom";

const PREFIX: &str = "_field";
/// Further expressions of a query are left to SQLite.
const SITES_MAX: usize = 200;

/// The value at a path in a JSON column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct JsonField {
    pub(crate) column: &'static str,
    pub(crate) path: Path,
    /// The value stays JSON text.
    is_json: bool,
}

impl JsonField {
    /// The value of the hidden column, if the JSON column has this document.
    pub(crate) fn of<'a>(&self, json: &'a [u8]) -> Value<'a> {
        match self.is_json {
            true => self.path.find(json).map_or(Value::Null, |text| Value::Text(text.into())),
            false => self.path.extract(json),
        }
    }
}

/// An expression that may be replaced.
#[derive(Debug)]
pub(crate) struct Site {
    range: Range<usize>,
    replacement: String,
    /// Such sites are replaced all together or not at all.
    pub(crate) is_of_elements: bool,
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
    /// Reads a text that [`sqlite::arithmetic`] has rewritten. New fields follow the known `fields`.
    pub(crate) fn find(sql: &str, fields: Vec<JsonField>) -> Self {
        let tokens = tokens(sql);
        let mut rewrite = Self { fields, sites: Vec::new() };

        // Other JSON functions would miss SQLite's mark on an element that is JSON, and these joins name no columns.
        let is_relevant = |token: &Token<'_>| {
            let word = token.unquoted().to_ascii_lowercase();
            token.kind != Kind::String
                && (word.starts_with("json") || ["natural", "using"].contains(&word.as_str()))
        };
        let relevant = (0..tokens.len()).filter(|at| is_relevant(&tokens[*at])).take(SITES_MAX + 1);
        let each: Option<Vec<Site>> = relevant.map(|at| rewrite.each(sql, &tokens[at..])).collect();
        rewrite.sites = each.filter(|sites| sites.len() <= SITES_MAX).unwrap_or_default();

        let has_elements = !rewrite.sites.is_empty();
        for (at, _) in tokens.iter().enumerate().filter(|(_, token)| token.text == SCALAR) {
            if rewrite.sites.len() == SITES_MAX {
                break;
            }
            let site = rewrite.scalar(sql, &tokens[at..], has_elements);
            rewrite.sites.extend(site);
        }
        rewrite
    }

    /// The column from which a hidden column is computed, or else `column` itself.
    pub(crate) fn original<'a>(&self, column: &'a str) -> &'a str {
        let index = column.strip_prefix(PREFIX).and_then(|digits| digits.parse::<usize>().ok());
        index.and_then(|index| self.fields.get(index)).map_or(column, |field| field.column)
    }

    /// Reads `ferromq_scalar(body -> 'path')` at the start of `call`.
    fn scalar(&mut self, sql: &str, call: &[Token<'_>], has_elements: bool) -> Option<Site> {
        let (qualifier, rest) = qualified(sql, call.get(2..)?)?;
        let [name, Token { text: "->", .. }, path, end @ Token { text: ")", .. }, ..] = rest else {
            return None;
        };
        let is_of_elements = has_elements && is(rest, 0, &[ELEMENT]);
        let column = if is_of_elements { ELEMENT } else { json_column(name)? };
        let parsed = Path::parse(&string(path)?)?;
        let field = self.hidden_column(JsonField { column, path: parsed, is_json: false });

        // The plus removes the column's affinity, which the result of `->>` does not have. An element that is a string
        // may hold any text, so SQLite reads that.
        let replacement = match is_of_elements {
            true => {
                let of_atom = format!("{SCALAR}({qualifier}{ATOM} -> {})", path.text);
                format!(" coalesce({qualifier}{field}, {of_atom})")
            }
            false => format!("(+{qualifier}{field})"),
        };
        Some(Site { range: call[0].start..end.end(), replacement, is_of_elements })
    }

    /// Reads `json_each(ferromq_quote_long(body, 2), 'path')` at the start of `call`. The path is optional.
    fn each(&mut self, sql: &str, call: &[Token<'_>]) -> Option<Site> {
        if !is(call, 0, &[EACH]) || !is(call, 2, &[QUOTE_LONG]) {
            return None;
        }
        let (qualifier, rest) = qualified(sql, call.get(4..)?)?;
        let [name, Token { text: ",", .. }, _, Token { text: ")", .. }, rest @ ..] = rest else {
            return None;
        };
        let (path, end) = match rest {
            [end @ Token { text: ")", .. }, ..] => ("$".to_owned(), end),
            [_, path, end @ Token { text: ")", .. }, ..] => (string(path)?, end),
            _ => return None,
        };
        let path = Path::parse(&path).filter(|_| path.starts_with('$'))?;
        let field = JsonField { column: json_column(name)?, path, is_json: true };

        let replacement = format!(" {ELEMENTS}({qualifier}{})", self.hidden_column(field));
        Some(Site { range: call[0].start..end.end(), replacement, is_of_elements: true })
    }

    fn hidden_column(&mut self, field: JsonField) -> String {
        let index = self.fields.iter().position(|it| *it == field).unwrap_or(self.fields.len());
        if index == self.fields.len() {
            self.fields.push(field);
        }
        column_name(index)
    }
}

/// The text with these sites replaced.
pub(crate) fn apply(sql: &str, sites: &[&Site]) -> String {
    let edits = sites.iter().map(|it| (it.range.start, it.range.end, it.replacement.clone()));
    comparisons::apply(sql, edits.collect())
}

/// Splits off the name of a table with its dot, if the tokens begin with one.
fn qualified<'s, 't, 'q>(
    sql: &'s str,
    tokens: &'t [Token<'q>],
) -> Option<(&'s str, &'t [Token<'q>])> {
    let rest = tokens.get(if is(tokens, 1, &["."]) { 2 } else { 0 }..)?;
    Some((&sql[tokens.first()?.start..rest.first()?.start], rest))
}

fn string(token: &Token<'_>) -> Option<String> {
    (token.kind == Kind::String).then(|| token.unquoted())
}

fn json_column(token: &Token<'_>) -> Option<&'static str> {
    let name = (token.kind != Kind::String).then(|| token.unquoted())?;
    let mut columns = TABLES.iter().flat_map(|table| table.columns());
    Some(columns.find(|it| it.kind == Type::Json && it.name.eq_ignore_ascii_case(&name))?.name)
}
