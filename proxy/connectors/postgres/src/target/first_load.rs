//! Writes the upserts of a table that was empty as inserts, for which `COPY` is much faster.
//!
//! If a row exists after all, the primary key refuses the insert. The transaction is then repeated with upserts.

use std::collections::HashSet;

use cdc::{Action, Statement};
use parking_lot::Mutex;

use super::statements::COPY_ROWS_MIN;
use super::table::Table;
use crate::client::{Client, Result};
use crate::sql::literal;

const TABLES_MAX: usize = 4096;

/// The names of the tables that were empty, and have since had no change of an existing row.
#[derive(Default)]
pub(super) struct FirstLoads(Mutex<HashSet<String>>);

impl FirstLoads {
    /// Takes note of a description that was just read.
    pub(super) async fn observe(&self, client: &mut Client, table: &Table) -> Result<()> {
        let name = &table.destination.name;
        if !table.is_loadable {
            self.0.lock().remove(name);
            return Ok(());
        }

        let is_empty = format!("SELECT pg_relation_size({}) = 0", literal(name));
        if client.query_one(&is_empty).await?.flag(0) && self.0.lock().len() < TABLES_MAX {
            self.0.lock().insert(name.clone());
        }
        Ok(())
    }

    /// Turns a large upsert into an insert if its table is being loaded, and returns whether it has.
    pub(super) fn convert(&self, statement: &mut Statement<'_>) -> bool {
        let mut names = self.0.lock();
        let table = statement.table;
        // A small batch shows that the backlog is written. Updates follow, and the server would log their conflict.
        let is_loading = statement.action == Action::Upsert
            && statement.rows.len() >= COPY_ROWS_MIN
            && names.contains(&table.name);
        if is_loading {
            statement.action = Action::Insert;
        } else {
            names.remove(&table.name);
        }
        is_loading
    }

    pub(super) fn end(&self) {
        self.0.lock().clear();
    }
}
