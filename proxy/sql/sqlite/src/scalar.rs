//! Calls single functions of SQLite for the expressions of flows.

use std::cell::RefCell;

use rusqlite::Connection;
pub use rusqlite::types::Value as Scalar;

use crate::budget::{self, Limits};
use crate::engine;
use crate::error::{Error, ErrorKind};
use crate::exact::SharedNumbers;

const CACHED_STATEMENTS_MAX: usize = 128;

thread_local! {
    /// A database without tables.
    static CONNECTION: RefCell<Option<Connection>> = const { RefCell::new(None) };
}

/// Checks a statement such as `SELECT substr(?, ?)`. Its text must not come from a user.
pub fn check(select: &str) -> Result<(), Error> {
    with_connection(|connection| connection.prepare_cached(select).map(drop))
}

/// Runs a statement that [`check`] has accepted.
pub fn call(select: &str, arguments: impl Iterator<Item = Scalar>) -> Result<Scalar, Error> {
    with_connection(|connection| {
        let mut statement = connection.prepare_cached(select)?;
        for (index, argument) in arguments.enumerate() {
            statement.raw_bind_parameter(index + 1, argument)?;
        }
        statement.raw_query().next()?.map_or(Ok(Scalar::Null), |row| row.get(0))
    })
}

fn with_connection<T>(work: impl FnOnce(&Connection) -> rusqlite::Result<T>) -> Result<T, Error> {
    let limits = Limits::default();
    let run = |slot: &mut Option<Connection>| {
        let open = || engine::open(limits.result_bytes, &SharedNumbers::default());
        let connection = slot.take().map_or_else(open, Ok)?;
        connection.set_prepared_statement_cache_capacity(CACHED_STATEMENTS_MAX);
        work(slot.insert(connection))
    };
    budget::within(&limits, || {
        CONNECTION.with_borrow_mut(run).map_err(|error| match error {
            rusqlite::Error::SqlInputError { msg, .. } => Error::new(ErrorKind::Sql, msg),
            other => Error::new(ErrorKind::Failed, format!("{:.200}", other.to_string())),
        })
    })
}
