//! The set-up of SQLite, which the queries of flows share with SQL over topics.

use rusqlite::config::DbConfig;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::limits::Limit;
use rusqlite::{Connection, Statement};

use crate::budget;
pub use crate::budget::{MemoryPool, grant, release};
pub use crate::exact::SharedNumbers;
use crate::{functions, operators, ranks, search, shared, sum, value};

/// Limit (SQL text): Levels of nested expressions in a query.
///
/// SQLite recurses over expressions, so their depth is bounded well within a thread's stack.
pub(crate) const EXPRESSION_DEPTH_MAX: i32 = 200;
const INSTRUCTIONS_PER_CHECK: i32 = 1000;

/// Opens an empty database in memory, with the added functions.
///
/// The call must be within [`MemoryPool::run`] or another budget, which installs the allocator before SQLite starts.
pub fn open(value_bytes_max: usize, numbers: &SharedNumbers) -> rusqlite::Result<Connection> {
    let mut connection = Connection::open_in_memory()?;
    // Otherwise a misspelled name in double quotes is taken for a string.
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DQS_DML, false)?;
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DQS_DDL, false)?;
    connection.execute_batch("PRAGMA temp_store = MEMORY")?;
    connection.set_limit(Limit::SQLITE_LIMIT_ATTACHED, 0)?;
    connection
        .set_limit(Limit::SQLITE_LIMIT_LENGTH, value_bytes_max.try_into().unwrap_or(i32::MAX))?;
    connection.set_limit(Limit::SQLITE_LIMIT_EXPR_DEPTH, EXPRESSION_DEPTH_MAX)?;
    connection.progress_handler(INSTRUCTIONS_PER_CHECK, Some(budget::must_stop))?;
    functions::register(&connection, numbers)?;
    operators::register(&connection, numbers)?;
    ranks::register(&connection, numbers)?;
    value::register(&connection)?;
    shared::register(&connection, numbers)?;
    search::register(&connection, value_bytes_max)?;
    sum::register(&connection, numbers)?;
    Ok(connection)
}

/// An authorizer that allows only selects, recursion, and functions that load no code.
pub fn authorize(context: AuthContext<'_>) -> Authorization {
    let allowed = match context.action {
        AuthAction::Select | AuthAction::Recursive => true,
        AuthAction::Read { table_name, .. } => {
            let name = table_name.to_ascii_lowercase();
            !["pragma_", "sqlite_", "dbstat", "fts3", "fts4"]
                .iter()
                .any(|prefix| name.starts_with(prefix))
        }
        AuthAction::Function { function_name } => {
            !matches!(function_name, "load_extension" | "fts3_tokenizer")
        }
        _ => false,
    };
    if allowed { Authorization::Allow } else { Authorization::Deny }
}

/// Whether a statement returns rows and changes nothing. The authorizer is not asked about `VACUUM` and `EXPLAIN`.
pub fn is_select(statement: &Statement<'_>) -> bool {
    statement.column_count() > 0 && statement.readonly() && statement.is_explain() == 0
}
