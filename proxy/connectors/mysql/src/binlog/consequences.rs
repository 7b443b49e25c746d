//! Finds the other tables that a change reaches, in the text of foreign keys and triggers.

use connector::Cascade;

use super::tokens::{Token, table_name, tokens};
use crate::column::TableName;

/// The rules in the result of `SHOW CREATE TABLE`, which has one constraint on each line.
pub(crate) fn cascades(definition: &str, database: &str) -> Vec<Cascade> {
    let columns = |tokens: &[Token]| -> Vec<String> {
        let list = tokens.iter().take_while(|it| it.nesting() >= 0);
        list.filter_map(Token::name).map(str::to_lowercase).collect()
    };
    let mut found = Vec::new();
    for line in definition.lines().filter(|it| it.contains(" FOREIGN KEY ")).map(tokens) {
        let behind = |word: &str| line.split(|it| it.is(word)).nth(1).unwrap_or_default();
        let Some((parent, rest)) = table_name(behind("REFERENCES"), database) else { continue };
        let is_rule = |it: &&[Token]| it[0].is("ON") && (it[2].is("CASCADE") || it[2].is("SET"));
        found.extend(rest.windows(3).filter(is_rule).map(|rule| Cascade {
            columns: columns(behind("KEY")),
            parent: (&parent).into(),
            referenced: columns(rest),
            is_on_delete: rule[1].is("DELETE"),
            sets_null: rule[2].is("SET"),
        }));
    }
    found
}

/// Everything that could be a table to which the body of a trigger writes.
pub(crate) fn written_tables(body: &str, database: &str) -> Vec<TableName> {
    let mut all = tokens(body);
    all.retain(|it| !["INTO", "FROM", "IGNORE", "LOW_PRIORITY"].iter().any(|word| it.is(word)));
    let parts =
        all.split(|it| ["INSERT", "REPLACE", "UPDATE", "DELETE"].iter().any(|verb| it.is(verb)));
    parts.skip(1).filter_map(|it| Some(table_name(it, database)?.0)).collect()
}
