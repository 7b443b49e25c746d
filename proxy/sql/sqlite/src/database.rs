//! Runs a query on the rows of one window.

use std::fmt;

use rusqlite::Connection;

use crate::budget;
use crate::error::{Error, ErrorKind, failed};
use crate::exact::{Numbers, SharedNumbers};
use crate::query::{self, Query};
use crate::rows::Table;

/// Runs one query. The database is opened at the first run, and replaced after an error.
pub struct Database {
    query: Query,
    numbers: SharedNumbers,
    connection: Option<Connection>,
}

impl Database {
    pub fn new(query: &Query) -> Self {
        Self { query: query.clone(), numbers: SharedNumbers::default(), connection: None }
    }

    /// Each input row is a JSON array with one value for each column. Each result row is a JSON object.
    pub fn run<R: AsRef<[u8]>>(
        &mut self,
        rows: impl IntoIterator<Item = R>,
    ) -> Result<Vec<String>, Error> {
        let query = &self.query;
        let numbers = &self.numbers;
        let slot = &mut self.connection;
        let result = budget::within(&query.limits, || {
            let open = || query::open(&query.columns, &query.limits, numbers).map_err(failed);
            let connection = slot.take().map_or_else(open, Ok)?;
            let connection = slot.insert(connection);
            execute(connection, "BEGIN")?;
            let table = Table::load(connection, &query.columns, numbers, rows)?;
            let result = select(connection, query, &table)?;
            execute(connection, "ROLLBACK")?;
            Ok(result)
        });
        *self.numbers.lock() = Numbers::default();
        if result.is_err() {
            self.connection = None;
        }
        result
    }
}

impl fmt::Debug for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Database").field("query", &self.query).finish_non_exhaustive()
    }
}

fn execute(connection: &Connection, sql: &str) -> Result<usize, Error> {
    connection.prepare_cached(sql).and_then(|mut statement| statement.execute([])).map_err(failed)
}

fn select(connection: &Connection, query: &Query, table: &Table<'_>) -> Result<Vec<String>, Error> {
    let too_large = |limit: usize, unit: &str| {
        let message = format!(
            "the query's result exceeds the limit of {limit} {unit}; add a LIMIT or a GROUP BY"
        );
        Error::new(ErrorKind::Result, message)
    };
    let mut statement = connection.prepare_cached(&query.select).map_err(failed)?;
    let mut rows = statement.raw_query();
    let mut result = Vec::new();
    let mut bytes = 0;
    while let Some(row) = rows.next().map_err(failed)? {
        if result.len() == query.limits.result_rows {
            return Err(too_large(query.limits.result_rows, "rows"));
        }
        let mut object = String::new();
        for (index, name) in query.result_columns().iter().enumerate() {
            object.push(if index == 0 { '{' } else { ',' });
            json::write_text(name, &mut object);
            object.push(':');
            let value = row.get_ref(index).map_err(failed)?;
            table.write(value, query.origins[index], &mut object).map_err(|problem| {
                Error::new(ErrorKind::Result, format!("the result column `{name}` {problem}"))
            })?;
            if bytes + object.len() >= query.limits.result_bytes {
                return Err(too_large(query.limits.result_bytes, "bytes"));
            }
        }
        object.push('}');
        bytes += object.len();
        result.push(object);
    }
    Ok(result)
}
