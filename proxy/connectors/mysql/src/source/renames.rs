//! Remembers the columns that logged statements have renamed, until their table is next described.
//!
//! A source that is behind does not know the definition between two statements, so one schema event
//! can stand for several of them.

use std::collections::BTreeMap;

use connector::Shape;
use serde::{Deserialize, Serialize};

use crate::binlog::ddl::Alteration;
use crate::column::TableName;

/// Limit (Connectors): Dropped and renamed columns that a MySQL source remembers until it next
/// describes their tables. Further renames look like a dropped and a new column.
const COLUMNS_MAX: usize = 64;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Renames(Vec<Renamed>);

/// The columns of one table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Renamed {
    table: TableName,
    /// The present name by the name in the last definition, in lowercase, or `None` after a drop.
    columns: BTreeMap<String, Option<String>>,
}

impl Renames {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn note(&mut self, table: &TableName, alteration: &Alteration) {
        let mut columns = self.take(table);

        // All clauses of a statement refer to the names before it.
        let mut untouched: Vec<&String> = alteration.dropped.iter().collect();
        for present in columns.values_mut() {
            if let Some(name) = present.take_if(|name| alteration.dropped.contains(name)) {
                untouched.retain(|other| **other != name);
                *present = alteration.renamed.get(&name).cloned();
            }
        }
        // If the name is known already, it now belongs to a column that was added later.
        for name in untouched {
            columns.entry(name.clone()).or_insert_with(|| alteration.renamed.get(name).cloned());
        }

        let others: usize = self.0.iter().map(|renamed| renamed.columns.len()).sum();
        if !columns.is_empty() && others + columns.len() <= COLUMNS_MAX {
            self.0.push(Renamed { table: table.clone(), columns });
        }
    }

    /// Returns the definition with the former names of its columns, and forgets them.
    pub(super) fn apply(&mut self, table: &TableName, shape: &Shape) -> Shape {
        let mut shape = shape.clone();
        for (former, present) in self.take(table) {
            let mut columns = shape.columns.iter_mut();
            if let Some(column) = columns.find(|column| Some(column.name.to_lowercase()) == present)
            {
                column.former_name = Some(former);
            }
        }
        shape
    }

    /// Forgets a table, or the tables of a database.
    pub(super) fn remove(&mut self, name: &TableName) {
        self.0.retain(|renamed| !name.includes(&renamed.table));
    }

    fn take(&mut self, table: &TableName) -> BTreeMap<String, Option<String>> {
        let place = self.0.iter().position(|renamed| renamed.table == *table);
        place.map(|at| self.0.remove(at).columns).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::binlog::ddl::{Effect, effects};
    use crate::binlog::tokens::tokens;

    #[test]
    fn a_column_has_the_name_of_the_last_definition_as_its_former_name() {
        for (statements, expected) in [
            ("DROP a; RENAME COLUMN b TO c", "b>c"),
            ("CHANGE `A` b int; RENAME COLUMN b TO c", "a>c"),
            ("RENAME COLUMN a TO b, RENAME COLUMN b TO a", "a>b b>a"),
            ("RENAME COLUMN a TO b; DROP b", ""),
            ("DROP a; ADD a int; CHANGE a b int", ""),
        ] {
            let mut renames = Renames::default();
            for clauses in statements.split("; ") {
                let found = effects("ALTER", &tokens(&format!("TABLE t {clauses}")), "d").unwrap();
                let (table, Effect::Alter(alteration)) = &found[0] else { panic!("{clauses}") };
                renames.note(table, alteration);
            }

            let columns = renames.0[0].columns.iter();
            let pairs = columns.filter_map(|(old, new)| Some(format!("{old}>{}", new.as_ref()?)));
            assert_eq!(pairs.collect::<Vec<_>>().join(" "), expected, "{statements}");
        }
    }
}
