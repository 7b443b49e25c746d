//! Checks a query, and opens a database for it.

use std::sync::Arc;

use rusqlite::{Connection, Statement};

use crate::budget::{self, Limits};
use crate::error::{Error, ErrorKind, failed};
use crate::exact::SharedNumbers;
use crate::tokens::quoted;
use crate::{arithmetic, engine, ranking, ranks};

/// Limit (SQL text): Length of a query.
pub const SELECT_BYTES_MAX: usize = 64 << 10;
pub const COLUMNS_MAX: usize = 200;
/// The declared type of a column is this prefix and its index. SQLite does not convert the values of a `BLOB`
/// column, and reports the type for each result column that is a plain copy.
const TYPE_PREFIX: &str = "BLOB_";
const ONLY_SELECT: &str = "the query must be one SELECT statement that reads the table `events`";

/// A valid, read-only `SELECT` over the table `events`.
#[derive(Debug, Clone)]
pub struct Query {
    pub(crate) select: Arc<str>,
    pub(crate) columns: Arc<[String]>,
    pub(crate) limits: Limits,
    result_columns: Arc<[String]>,
    /// For each result column, the column of `events` that it copies.
    pub(crate) origins: Arc<[Option<usize>]>,
}

impl Query {
    /// Checks the query against a table with these columns, without running it.
    pub fn compile(select: &str, columns: &[String], limits: Limits) -> Result<Self, Error> {
        check_columns(columns)?;
        if select.len() > SELECT_BYTES_MAX {
            return Err(invalid(format!(
                "the query is longer than the limit of {SELECT_BYTES_MAX} bytes"
            )));
        }
        if let Some(offset) = select.find('\0') {
            return Err(invalid("the query contains a zero byte").at(select, offset));
        }
        budget::within(&limits, || {
            let mut connection =
                open(columns, &limits, &SharedNumbers::default()).map_err(failed)?;
            // Only this text is ever run, so the authorizer is not needed again.
            connection.authorizer(Some(engine::authorize)).map_err(failed)?;
            let statement =
                connection.prepare(select).map_err(|error| refusal(error, select, columns))?;
            let origin = |column: rusqlite::Column<'_>| {
                column.decl_type()?.strip_prefix(TYPE_PREFIX)?.parse().ok()
            };
            let names = result_columns(&statement)?;
            let is_valid = |text: &str| connection.prepare(text).is_ok();
            let ranked = ranking::rewrite(select, &names, &|_| None, &is_valid);
            let exact = Some(arithmetic::rewrite(&ranked)).filter(|text| is_valid(text));

            Ok(Self {
                select: exact.unwrap_or(ranked).into(),
                columns: columns.into(),
                limits,
                result_columns: names.into(),
                origins: statement.columns().map(origin).collect(),
            })
        })
    }

    /// The names of the fields of a result row.
    pub fn result_columns(&self) -> &[String] {
        &self.result_columns
    }
}

/// Opens a database with an empty table `events`.
pub(crate) fn open(
    columns: &[String],
    limits: &Limits,
    numbers: &SharedNumbers,
) -> rusqlite::Result<Connection> {
    let connection = engine::open(limits.result_bytes, numbers)?;
    let definitions = columns.iter().enumerate().map(|(index, name)| {
        format!("{} {TYPE_PREFIX}{index} COLLATE {}", quoted(name), ranks::COLLATION)
    });
    // A table needs at least one column.
    let definitions =
        if columns.is_empty() { "_".into() } else { definitions.collect::<Vec<_>>().join(", ") };
    connection.execute_batch(&format!("CREATE TABLE events ({definitions})"))?;
    Ok(connection)
}

fn check_columns(columns: &[String]) -> Result<(), Error> {
    let refuse = |message: String| Err(Error::new(ErrorKind::Columns, message));
    if columns.len() > COLUMNS_MAX {
        return refuse(format!(
            "there are {} columns, but the limit is {COLUMNS_MAX}",
            columns.len()
        ));
    }
    for (index, name) in columns.iter().enumerate() {
        if name.is_empty()
            || name.contains(char::is_control)
            || name.eq_ignore_ascii_case("_rowid_")
        {
            return refuse(format!("{name:?} cannot be the name of a column"));
        }
        if let Some(other) = columns[..index].iter().find(|other| other.eq_ignore_ascii_case(name))
        {
            return refuse(format!(
                "the columns `{other}` and `{name}` have the same name in SQL; rename one"
            ));
        }
    }
    Ok(())
}

fn result_columns(statement: &Statement<'_>) -> Result<Vec<String>, Error> {
    if !engine::is_select(statement) {
        return Err(invalid(ONLY_SELECT));
    }
    if statement.parameter_count() > 0 {
        return Err(invalid("the query cannot have parameters; name JSON paths in `columns`"));
    }
    let mut names: Vec<String> = Vec::new();
    for name in statement.column_names() {
        if names.iter().any(|other| other == name) {
            return Err(invalid(format!(
                "the result has two columns named `{name}`; rename one with AS"
            )));
        }
        names.push(name.into());
    }
    Ok(names)
}

fn refusal(error: rusqlite::Error, select: &str, columns: &[String]) -> Error {
    let (message, offset) = match error {
        rusqlite::Error::SqlInputError { msg, offset, .. } => (msg, usize::try_from(offset).ok()),
        rusqlite::Error::MultipleStatement => return invalid(ONLY_SELECT),
        other => (other.to_string(), None),
    };
    let error =
        invalid(if message.contains("not authorized") || message.ends_with("is prohibited") {
            ONLY_SELECT.into()
        } else if message.starts_with("no such column") {
            format!("{message}; the columns of `events` are: {}", columns.join(", "))
        } else if message.starts_with("no such table") {
            format!("{message}; the rows of the window are in the table `events`")
        } else {
            message
        });
    match offset {
        Some(offset) => error.at(select, offset),
        None => error,
    }
}

fn invalid(message: impl Into<String>) -> Error {
    Error::new(ErrorKind::Sql, message)
}
