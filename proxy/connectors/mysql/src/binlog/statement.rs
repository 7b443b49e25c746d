//! Classifies the statements in a binlog by their first words, and finds the tables that they change.

use super::cursor::{Cursor, Decoded};
use super::ddl::{self, Effect};
use super::table_map::Dialect;
use super::tokens::{Token, names, tokens, until};
use crate::charset::Charset;
use crate::column::TableName;

/// Only the beginning of a statement is examined, unless it defines tables.
const EXAMINED_BYTES_MAX: usize = 64 * 1024;
const MODIFIERS: &[&str] = &[
    "LOW_PRIORITY",
    "HIGH_PRIORITY",
    "DELAYED",
    "QUICK",
    "IGNORE",
    "INTO",
    "TABLE",
    "FROM",
    "OR",
    "REPLACE",
    "IF",
    "NOT",
    "EXISTS",
    "ONLINE",
];

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Statement {
    Begin,
    Commit,
    Rollback,
    Savepoint(String),
    RollbackTo(String),
    /// These three have the text of the XA transaction's identifier.
    XaEnd(String),
    XaCommit(String),
    XaRollback(String),
    Truncate(TableName),
    /// The statement was logged instead of its rows. It may have changed these tables, or any table.
    Write(Option<Vec<TableName>>),
    Define(Vec<(TableName, Effect)>),
    Other,
}

impl Statement {
    /// Decodes a query event. `extra` is the number of additional bytes in the fixed part of its type.
    pub(crate) fn of_event(
        event: &[u8],
        extra: usize,
        is_compressed: bool,
        dialect: &Dialect,
    ) -> Decoded<Self> {
        let mut input = Cursor(event);
        input.take(8)?;
        let database_length = input.byte()?;
        input.take(2)?;
        let variables_length = input.little(2)? as usize;
        input.take(extra)?;
        let collation = client_collation(Cursor(input.take(variables_length)?));
        let charset = collation.and_then(|it| Charset::named(dialect.charsets.get(&it)?).ok());
        let database = String::from_utf8_lossy(input.take(database_length.into())?);
        input.take(1)?;
        let sql = input.rest(is_compressed)?;
        let parse = |sql: &[u8]| {
            let text = charset.and_then(|it| it.decode(sql));
            Self::parse(&text.unwrap_or_else(|| String::from_utf8_lossy(sql)), &database)
        };
        Ok(match parse(&sql[..sql.len().min(EXAMINED_BYTES_MAX)]) {
            Self::Define(_) if sql.len() > EXAMINED_BYTES_MAX => parse(&sql),
            statement => statement,
        })
    }

    fn parse(sql: &str, database: &str) -> Self {
        // The server itself writes these statements.
        match sql.strip_prefix("XA ").and_then(|rest| rest.split_once(' ')) {
            Some(("START", _)) => return Self::Begin,
            Some(("END", xid)) => return Self::XaEnd(xid.to_owned()),
            Some(("COMMIT", xid)) => return Self::XaCommit(xid.to_owned()),
            Some(("ROLLBACK", xid)) => return Self::XaRollback(xid.to_owned()),
            _ => {}
        }
        let all = tokens(sql);
        let mut tokens = &all[..];
        // MariaDB: SET STATEMENT variable = value FOR statement
        if matches!(tokens, [set, next, ..] if set.is("SET") && next.is("STATEMENT")) {
            tokens = &tokens[until(tokens, &["FOR"]).len()..];
            tokens = tokens.get(1..).unwrap_or_default();
        }
        let Some((Token::Word(verb), rest)) = tokens.split_first() else { return Self::Other };
        let has = |word: &str| rest.iter().any(|it| it.is(word));
        let is_modifier = |token: &&Token| MODIFIERS.iter().any(|word| token.is(word));
        let object = &rest[rest.iter().take_while(is_modifier).count()..];
        let first = |tokens: &[Token]| names(tokens, database).into_iter().next();
        let write = |tokens: &[Token]| Self::Write(first(tokens).map(|name| vec![name]));
        let savepoint = || rest.last().and_then(Token::name).unwrap_or_default().to_lowercase();
        match verb.to_ascii_uppercase().as_str() {
            "BEGIN" => Self::Begin,
            "COMMIT" => Self::Commit,
            "ROLLBACK" if has("TO") => Self::RollbackTo(savepoint()),
            "ROLLBACK" => Self::Rollback,
            "SAVEPOINT" => Self::Savepoint(savepoint()),
            "TRUNCATE" => first(object).map_or(Self::Write(None), Self::Truncate),
            "INSERT" | "REPLACE" => write(object),
            "LOAD" => write(rest[until(rest, &["TABLE"]).len()..].get(1..).unwrap_or_default()),
            "UPDATE" => Self::Write(Some(names(until(object, &["SET"]), database))),
            "DELETE" => Self::Write(Some(names(until(object, &["WHERE"]), database))),
            "SELECT" | "DO" | "CALL" | "WITH" => Self::Write(None),
            "CREATE" if has("SELECT") => {
                let modifiers = &rest[..rest.len() - object.len()];
                if modifiers.iter().any(|it| it.is("TABLE")) { write(object) } else { Self::Other }
            }
            verb => ddl::effects(verb, rest, database).map_or(Self::Other, Self::Define),
        }
    }
}

/// The collation of the statement's text. At most four other status variables precede it.
fn client_collation(mut variables: Cursor<'_>) -> Option<usize> {
    loop {
        match variables.byte().ok()? {
            0 | 3 => variables.take(4),
            1 => variables.take(8),
            6 => variables.prefixed(1),
            4 => return variables.little(2).ok().map(|it| it as usize),
            _ => return None,
        }
        .ok()?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(database: &str, table: &str) -> TableName {
        TableName { database: database.into(), table: table.into() }
    }

    #[test]
    fn statements_are_classified_despite_comments_and_quotes() {
        let write = |database, table| Statement::Write(Some(vec![name(database, table)]));
        let cases = [
            ("/* x */ truncate -- y\n `a``b`", Statement::Truncate(name("d", "a`b"))),
            ("TRUNCATE TABLE \"e\" . 表", Statement::Truncate(name("e", "表"))),
            ("SET STATEMENT a=1 FOR TRUNCATE t", Statement::Truncate(name("d", "t"))),
            ("INSERT /*!50000 IGNORE */ INTO mysql.beat SELECT * FROM t", write("mysql", "beat")),
            ("LOAD DATA INFILE 'a\\' TABLE' INTO TABLE `t`", write("d", "t")),
            ("update t set a = (select 1 from u)", write("d", "t")),
            ("DELETE FROM e.t WHERE a = 1", write("e", "t")),
            ("CREATE TABLE IF NOT EXISTS t AS SELECT 1", write("d", "t")),
            ("SELECT `d`.`f`()", Statement::Write(None)),
            ("CREATE VIEW v AS SELECT 1", Statement::Other),
            (
                "CREATE TABLE t (a INT COMMENT 'select')",
                Statement::Define(vec![(name("d", "t"), Effect::Create { replaces: false })]),
            ),
            ("ROLLBACK TO `One`", Statement::RollbackTo("one".into())),
            ("XA COMMIT X'61',X'',1", Statement::XaCommit("X'61',X'',1".into())),
            ("", Statement::Other),
        ];
        for (sql, statement) in cases {
            assert_eq!(Statement::parse(sql, "d"), statement, "{sql}");
        }
        let joined = Statement::parse("UPDATE a JOIN e.b ON 1 SET x = 1", "d");
        assert!(matches!(joined, Statement::Write(Some(it)) if it.contains(&name("e", "b"))));
    }
}
