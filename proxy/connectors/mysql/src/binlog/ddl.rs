//! Finds out what a statement such as `ALTER TABLE` does to tables. The binlog has no rows for such a statement.

use std::collections::BTreeMap;

use super::tokens::{Token, table_name, until};
use crate::column::TableName;

/// After `ADD` or `DROP`, these words show that the object is not a column.
const NO_COLUMN: &[&str] =
    &["INDEX", "KEY", "UNIQUE", "FULLTEXT", "SPATIAL", "FOREIGN", "CHECK", "CONSTRAINT", "PRIMARY"];
const CONDITION: &[&str] = &["IF", "NOT", "EXISTS"];

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Effect {
    Create {
        replaces: bool,
    },
    /// A name without a table stands for a database.
    Drop,
    RenameTo(TableName),
    RenameFrom(TableName),
    Alter(Alteration),
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Alteration {
    pub columns: Columns,
    pub rows: Rows,
    /// Whether the statement drops or empties partitions. It cannot have other clauses then.
    pub only_removes: bool,
    /// The names of the dropped columns and the old names of the renamed ones, in lowercase.
    pub dropped: Vec<String>,
    /// The new name of each of `dropped` that is renamed, by its old name, in lowercase.
    pub renamed: BTreeMap<String, String>,
    /// Everything that could be the name of an added column, in lowercase.
    pub added: Vec<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Columns {
    #[default]
    Kept,
    /// The old columns are the first ones of the new definition.
    Appended,
    Changed,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rows {
    #[default]
    Kept,
    /// Only the old and the new definition can tell whether values have changed.
    Converted,
    /// Values have changed.
    Changed,
    /// Rows are gone.
    Removed,
    /// The table has received rows.
    Received,
}

type Effects = Vec<(TableName, Effect)>;

impl Effect {
    pub(crate) fn columns(&self) -> Columns {
        if let Self::Alter(it) = self { it.columns } else { Columns::Changed }
    }

    fn alter(columns: Columns, rows: Rows) -> Self {
        Self::Alter(Alteration { columns, rows, ..Alteration::default() })
    }
}

/// `verb` is in uppercase, and `tokens` follow it. Temporary tables are left out.
pub(crate) fn effects(verb: &str, tokens: &[Token], database: &str) -> Option<Effects> {
    let has = |words: &[Token], word: &str| words.iter().any(|it| it.is(word));
    let rest =
        skip(tokens, &["OR", "REPLACE", "ONLINE", "IGNORE", "UNIQUE", "FULLTEXT", "SPATIAL"]);
    let modifiers = &tokens[..tokens.len() - rest.len()];
    let object = rest.first()?.name()?.to_ascii_uppercase();
    let rest = skip(&rest[1..], CONDITION);
    let name = |it: &[Token]| Some(table_name(it, database)?.0);
    let replaces = has(modifiers, "REPLACE");
    Some(match (verb, object.as_str()) {
        ("CREATE", "TABLE") => vec![(name(rest)?, Effect::Create { replaces })],
        ("DROP", "TABLE" | "TABLES") => {
            list(rest).filter_map(|it| Some((name(it)?, Effect::Drop))).collect()
        }
        (_, "DATABASE" | "SCHEMA") if verb == "DROP" || replaces => {
            let database = rest.first()?.name()?.to_owned();
            vec![(TableName { database, table: String::new() }, Effect::Drop)]
        }
        ("CREATE" | "DROP", "INDEX") => {
            let columns = if verb == "DROP" { Columns::Changed } else { Columns::Kept };
            vec![(name(behind(rest, "ON"))?, Effect::alter(columns, Rows::Kept))]
        }
        ("RENAME", "TABLE" | "TABLES") => list(rest)
            .filter_map(|it| Some(rename(name(it)?, name(behind(it, "TO"))?)))
            .flatten()
            .collect(),
        ("ALTER", "TABLE") => {
            let (table, rest) = table_name(rest, database)?;
            let rest =
                if rest.first()?.is("WAIT") { rest.get(2..)? } else { skip(rest, &["NOWAIT"]) };
            // With `IGNORE`, MariaDB deletes the rows that violate a new index.
            let rows = if has(modifiers, "IGNORE") { Rows::Removed } else { Rows::Kept };
            let mut alteration = Alteration { rows, ..Alteration::default() };
            let mut others = Vec::new();
            for clause in list(rest) {
                let (columns, rows) = alteration.read(clause);
                (alteration.columns, alteration.rows) =
                    (alteration.columns.max(columns), alteration.rows.max(rows));
                others.extend(other_table(&table, clause, database).into_iter().flatten());
            }
            [vec![(table, Effect::Alter(alteration))], others].concat()
        }
        _ => return None,
    })
}

impl Alteration {
    /// Notes the columns that one clause adds or drops, and returns its effect on the table itself.
    fn read(&mut self, clause: &[Token]) -> (Columns, Rows) {
        let [Token::Word(verb), rest @ ..] = clause else { return Default::default() };
        let has = |words: &[&str]| rest.iter().any(|it| words.iter().any(|word| it.is(word)));
        let is = |words: &[&str]| skip(rest, words).len() < rest.len();
        let column = skip(skip(rest, &["COLUMN"]), CONDITION);
        let mut names = column.iter().filter_map(Token::name).map(str::to_lowercase);
        match verb.to_ascii_uppercase().as_str() {
            "EXCHANGE" | "IMPORT" => (Columns::Kept, Rows::Received),
            "CONVERT" if is(&["TABLE"]) => (Columns::Kept, Rows::Received),
            "DROP" | "TRUNCATE" | "DISCARD" | "CONVERT" if is(&["PARTITION"]) => {
                self.only_removes = true;
                (Columns::Kept, Rows::Removed)
            }
            "ADD" if is(NO_COLUMN) && has(&["PRIMARY"]) => (Columns::Changed, Rows::Converted),
            "ADD" if is(NO_COLUMN) || is(&["PARTITION"]) => Default::default(),
            "ADD" => {
                self.added.extend(names);
                let is_filled = |it: &[Token]| {
                    it[0].is("NOT") && it[1].is("NULL") || it[0].is("DEFAULT") && !it[1].is("NULL")
                };
                let fills = has(&["AS", "AUTO_INCREMENT", "SERIAL", "PRIMARY"])
                    || column.windows(2).any(is_filled);
                let columns = if has(&["FIRST", "AFTER", "PRIMARY"]) {
                    Columns::Changed
                } else {
                    Columns::Appended
                };
                (columns, if fills { Rows::Changed } else { Rows::Kept })
            }
            "DROP" if is(&["CHECK"]) => Default::default(),
            // A source that is behind has not seen this foreign key, and has missed its cascades.
            "DROP" if is(&["FOREIGN"]) => (Columns::Kept, Rows::Changed),
            "DROP" if is(&["CONSTRAINT"]) => (Columns::Changed, Rows::Changed),
            // An index can have a hidden column, or be the key.
            "DROP" => {
                self.dropped.extend(names.next().filter(|_| !is(NO_COLUMN)));
                (Columns::Changed, Rows::Kept)
            }
            "RENAME" if is(&["COLUMN"]) => {
                self.rename(names.next(), names.nth(1));
                (Columns::Changed, Rows::Changed)
            }
            "CHANGE" if names.clone().next() != names.clone().nth(1) => {
                self.rename(names.next(), names.next());
                (Columns::Changed, Rows::Changed)
            }
            // `AUTO_INCREMENT` gives new numbers to the rows that have a zero.
            "CHANGE" | "MODIFY" if has(&["AS", "AUTO_INCREMENT", "SERIAL"]) => {
                (Columns::Changed, Rows::Changed)
            }
            "CHANGE" | "MODIFY" | "CONVERT" => (Columns::Changed, Rows::Converted),
            _ => Default::default(),
        }
    }

    fn rename(&mut self, old: Option<String>, new: Option<String>) {
        self.dropped.extend(old.clone());
        self.renamed.extend(old.zip(new));
    }
}

/// The effects of a clause of `ALTER TABLE` that names a second table.
fn other_table(table: &TableName, clause: &[Token], database: &str) -> Option<Effects> {
    let [Token::Word(verb), object, ..] = clause else { return None };
    let name = |tokens: &[Token]| Some(table_name(tokens, database)?.0);
    let other = name(behind(clause, "TABLE"));
    Some(match verb.to_ascii_uppercase().as_str() {
        "RENAME" if ["COLUMN", "INDEX", "KEY"].iter().any(|it| object.is(it)) => return None,
        "RENAME" => {
            let new = clause[1..].strip_prefix(&[Token::Sign('=')]).unwrap_or_else(|| &clause[1..]);
            rename(table.clone(), name(skip(new, &["TO", "AS"]))?)
        }
        "EXCHANGE" => vec![(other?, Effect::alter(Columns::Kept, Rows::Received))],
        "CONVERT" if object.is("TABLE") => vec![(other?, Effect::Drop)],
        "CONVERT" => vec![(other?, Effect::RenameFrom(table.clone()))],
        _ => return None,
    })
}

fn rename(old: TableName, new: TableName) -> Effects {
    if old == new {
        return Vec::new();
    }
    vec![(old.clone(), Effect::RenameTo(new.clone())), (new, Effect::RenameFrom(old))]
}

fn skip<'t>(tokens: &'t [Token], words: &[&str]) -> &'t [Token] {
    &tokens[tokens.iter().take_while(|it| words.iter().any(|word| it.is(word))).count()..]
}

fn behind<'t>(tokens: &'t [Token], word: &str) -> &'t [Token] {
    tokens.get(until(tokens, &[word]).len() + 1..).unwrap_or_default()
}

/// The parts between the commas that are outside parentheses.
fn list(tokens: &[Token]) -> impl Iterator<Item = &[Token]> {
    let mut depth = 0;
    tokens.split(move |token| {
        depth += token.nesting();
        depth == 0 && *token == Token::Sign(',')
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::binlog::tokens::tokens;

    fn summary(sql: &str) -> String {
        let all = tokens(sql);
        let effects = effects(all[0].name().unwrap(), &all[1..], "d").unwrap_or_default();
        let text = |(name, effect): &(TableName, Effect)| match effect {
            Effect::Alter(it) => {
                format!("{name} {:?} {:?}{}", it.columns, it.rows, it.dropped.concat())
            }
            Effect::RenameTo(other) => format!("{name} to {other}"),
            Effect::RenameFrom(other) => format!("{name} from {other}"),
            Effect::Create { replaces } => format!("{name} new {replaces}"),
            Effect::Drop => format!("{name} gone"),
        };
        effects.iter().map(text).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn statements_name_the_tables_whose_rows_or_columns_they_change() {
        let cases = [
            ("DROP TABLE IF EXISTS `a`,e.b /* generated by server */", "d.a gone, e.b gone"),
            ("DROP /*!40005 TEMPORARY */ TABLE a", ""),
            ("DROP SCHEMA IF EXISTS e", "e. gone"),
            ("CREATE DATABASE e", ""),
            ("CREATE OR REPLACE TABLE a (b int)", "d.a new true"),
            ("CREATE UNIQUE INDEX i ON a (b)", "d.a Kept Kept"),
            (
                "RENAME TABLE a NOWAIT TO b, e.c TO a",
                "d.a to d.b, d.b from d.a, e.c to d.a, d.a from e.c",
            ),
            ("ALTER TABLE a RENAME AS e.b", "d.a Kept Kept, d.a to e.b, e.b from d.a"),
            ("ALTER TABLE a RENAME KEY i TO j, ADD INDEX (b, c), ENGINE = InnoDB", "d.a Kept Kept"),
            ("ALTER TABLE a WAIT 5 ADD b decimal(9, 2) DEFAULT NULL", "d.a Appended Kept"),
            ("ALTER TABLE a ADD COLUMN IF NOT EXISTS b int AFTER c", "d.a Changed Kept"),
            ("ALTER TABLE a ADD b text DEFAULT 'x'", "d.a Appended Changed"),
            ("ALTER TABLE a DROP COLUMN B, DROP KEY i", "d.a Changed Keptb"),
            ("ALTER TABLE a CHANGE b B bigint", "d.a Changed Converted"),
            ("ALTER TABLE a CHANGE b c int", "d.a Changed Changedb"),
            ("ALTER TABLE a TRUNCATE PARTITION p, q", "d.a Kept Removed"),
            (
                "ALTER TABLE a EXCHANGE PARTITION p WITH TABLE b",
                "d.a Kept Received, d.b Kept Received",
            ),
            ("ALTER TABLE a CONVERT TO CHARACTER SET latin1", "d.a Changed Converted"),
        ];
        for (sql, expected) in cases {
            assert_eq!(summary(sql), expected, "{sql}");
        }
    }
}
