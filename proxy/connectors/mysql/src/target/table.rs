//! The description of a target table.

use cdc::{Destination, Mode};
use connector::Finding;

use crate::column::TableName;
use crate::schema::{self, Definition};
use crate::session::{Failure, Session, quote};

const NAME_CHARS_MAX: usize = 64;
const ENGINE: &str = "SELECT t.ENGINE, e.TRANSACTIONS FROM information_schema.TABLES t \
    JOIN information_schema.ENGINES e ON e.ENGINE = t.ENGINE WHERE t.TABLE_SCHEMA = ? AND t.TABLE_NAME = ?";
const FOREIGN_KEYS: &str = "SELECT 1 FROM information_schema.KEY_COLUMN_USAGE \
    WHERE TABLE_SCHEMA = ? AND (TABLE_NAME = ? AND REFERENCED_TABLE_NAME IS NOT NULL OR REFERENCED_TABLE_NAME = ?)";
const TRIGGERS: &str = "SELECT 1 FROM information_schema.TRIGGERS WHERE EVENT_OBJECT_SCHEMA = ? AND EVENT_OBJECT_TABLE = ?";

#[derive(Debug)]
pub(super) struct Table {
    pub name: TableName,
    pub destination: Destination,
    pub columns: Vec<Definition>,
    /// Whether a row can collide with another row in an index other than the key.
    pub has_other_unique_index: bool,
}

pub(super) fn check_name(name: &str) -> Result<(), String> {
    let is_allowed = |letter: char| letter != '\0' && letter <= '\u{ffff}';
    if name.eq_ignore_ascii_case(super::positions::TABLE) {
        return Err(format!("the table `{name}` is reserved for the positions of flows"));
    }
    if !(1..=NAME_CHARS_MAX).contains(&name.chars().count())
        || name.ends_with(' ')
        || !name.chars().all(is_allowed)
    {
        return Err(format!(
            "the name of a table must have 1 to {NAME_CHARS_MAX} characters from U+0001 to U+FFFF, and cannot end with \
             a space"
        ));
    }
    Ok(())
}

/// A table whose changes cannot be rolled back would get a repeated batch twice.
pub(super) async fn check_engine(
    session: &mut Session,
    name: &TableName,
) -> Result<Option<Finding>, Failure> {
    let rows = session.select::<2>(ENGINE, &[&name.database, &name.table]).await?;
    Ok(rows.iter().find(|[_, has_transactions]| has_transactions != "YES").map(|[engine, _]| {
        Finding::error(format!(
            "the table {name} uses the engine {engine}, which has no transactions"
        ))
        .fixed_by(format!("ALTER TABLE {} ENGINE = InnoDB;", name.quoted()))
    }))
}

impl Table {
    /// The finding says why the table cannot be written. `key` is the parameter of that name.
    pub(super) async fn read(
        session: &mut Session,
        name: TableName,
        mode: Mode,
        key: &[String],
    ) -> Result<Result<Self, Finding>, Failure> {
        let columns = schema::columns(session, &name).await?;
        if columns.is_empty() {
            let problem =
                format!("the table {name} does not exist, or the account has no privileges on it");
            return Ok(Err(Finding::error(problem)));
        }
        if let Some(finding) = check_engine(session, &name).await? {
            return Ok(Err(finding));
        }
        let destination =
            Destination { name: name.to_string(), key: key.to_vec(), is_independent: false };
        let mut table = Self { name, destination, columns, has_other_unique_index: false };
        if mode == Mode::Insert {
            return Ok(Ok(table));
        }
        if key.is_empty() {
            let primary = table.columns.iter().filter(|it| it.is_key);
            table.destination.key = primary.map(|it| it.name.clone()).collect();
        }
        let indexes = schema::unique_indexes(session, &table.name).await?;
        if let Some(finding) = table.check_key(&indexes) {
            return Ok(Err(finding));
        }
        let (database, name) = (table.name.database.as_str(), table.name.table.as_str());
        let is_linked =
            !session.select::<1>(FOREIGN_KEYS, &[database, name, name]).await?.is_empty()
                || !session.select::<1>(TRIGGERS, &[database, name]).await?.is_empty();
        // Under most collations, different texts can be the same key.
        let mut key = table.destination.key.iter().filter_map(|name| table.column(name));
        let is_exact = key.all(|column| column.collation.is_empty());
        table.has_other_unique_index = indexes.len() > 1;
        table.destination.is_independent = is_exact && !is_linked && indexes.len() == 1;
        Ok(Ok(table))
    }

    /// The servers ignore the case of column names.
    pub(super) fn column(&self, name: &str) -> Option<&Definition> {
        let exact = self.columns.iter().find(|it| it.name == name);
        exact.or_else(|| self.columns.iter().find(|it| it.name.eq_ignore_ascii_case(name)))
    }

    fn check_key(&self, indexes: &[Vec<String>]) -> Option<Finding> {
        let (name, key) = (&self.name, &self.destination.key);
        if key.is_empty() {
            let problem = format!(
                "the table {name} has no primary key; add one, or name a unique index's columns in `key`"
            );
            return Some(Finding::error(problem));
        }
        let is_key = |column: &String| key.iter().any(|it| it.eq_ignore_ascii_case(column));
        if indexes.iter().any(|index| index.len() == key.len() && index.iter().all(is_key)) {
            return None;
        }
        let columns = key.iter().map(|it| quote(it)).collect::<Vec<_>>().join(", ");
        let finding = Finding::error(format!("the table {name} has no unique index on {columns}"));
        Some(finding.fixed_by(format!("ALTER TABLE {} ADD UNIQUE ({columns});", name.quoted())))
    }
}
