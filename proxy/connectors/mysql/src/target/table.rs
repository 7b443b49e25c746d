//! The description of a target table.

use cdc::{CopyShape, Destination, Mode, SCHEMAS_TABLE, TargetOptions};
use connector::{ColumnShape, Finding, Shape};

use crate::binlog::consequences::written_tables;
use crate::column::TableName;
use crate::schema::{self, Definition};
use crate::session::{Failure, Session, quote};

const NAME_CHARS_MAX: usize = 64;
const ENGINE: &str = "SELECT t.ENGINE, e.TRANSACTIONS FROM information_schema.TABLES t \
    JOIN information_schema.ENGINES e ON e.ENGINE = t.ENGINE WHERE t.TABLE_SCHEMA = ? AND t.TABLE_NAME = ?";
const FOREIGN_KEYS: &str = "SELECT REFERENCED_TABLE_NAME FROM information_schema.KEY_COLUMN_USAGE \
    WHERE TABLE_SCHEMA = ? AND (TABLE_NAME = ? AND REFERENCED_TABLE_NAME IS NOT NULL OR REFERENCED_TABLE_NAME = ?)";
pub(super) const TRIGGERS: &str = "SELECT TRIGGER_NAME, ACTION_STATEMENT FROM information_schema.TRIGGERS WHERE EVENT_OBJECT_SCHEMA = ? AND EVENT_OBJECT_TABLE = ?";
/// MySQL hides triggers from an account without this privilege.
const SEES_TRIGGERS: &str = "SELECT 1 FROM (SELECT GRANTEE, PRIVILEGE_TYPE FROM information_schema.USER_PRIVILEGES \
    UNION SELECT GRANTEE, PRIVILEGE_TYPE FROM information_schema.SCHEMA_PRIVILEGES WHERE TABLE_SCHEMA = ?) p \
    WHERE PRIVILEGE_TYPE = 'TRIGGER' AND REPLACE(GRANTEE, '''', '') = CURRENT_USER()";
/// A trigger whose name begins with this text is meant for copied changes.
pub(super) const INTENDED: &str = "ferromq_";

#[derive(Debug)]
pub(super) struct Table {
    pub name: TableName,
    pub destination: Destination,
    pub columns: Vec<Definition>,
    /// Whether a row can collide with another row in an index other than the key.
    pub has_other_unique_index: bool,
    /// Whether a trigger can alter the rows of a copy, and the other tables to which the triggers' text writes.
    pub may_have_triggers: bool,
    pub triggered: Vec<TableName>,
    is_key_unique: bool,
    shape: Shape,
}

pub(super) fn check_name(name: &str) -> Result<(), String> {
    let is_allowed = |letter: char| letter != '\0' && letter <= '\u{ffff}';
    if [super::positions::TABLE, SCHEMAS_TABLE].iter().any(|it| name.eq_ignore_ascii_case(it)) {
        return Err(format!("the table `{name}` is reserved for the state of flows"));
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

pub(super) async fn exists(session: &mut Session, name: &TableName) -> Result<bool, Failure> {
    let sql = "SELECT 1 FROM information_schema.TABLES WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ?";
    Ok(!session.select::<1>(sql, &[&name.database, &name.table]).await?.is_empty())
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
    /// The finding says why the table cannot be written.
    pub(super) async fn read(
        session: &mut Session,
        name: TableName,
        options: &TargetOptions,
    ) -> Result<Result<Self, Finding>, Failure> {
        let Some(table) = Self::find(session, name.clone(), options).await? else {
            return Ok(Err(Finding::error(format!(
                "the table {name} does not exist, or the account has no privileges on it; {}",
                options.creation_advice()
            ))));
        };
        let unusable_key = || table.check_key().filter(|_| options.mode != Mode::Insert);
        let finding = check_engine(session, &name).await?.or_else(unusable_key);
        Ok(finding.map_or(Ok(table), Err))
    }

    pub(super) async fn find(
        session: &mut Session,
        name: TableName,
        options: &TargetOptions,
    ) -> Result<Option<Self>, Failure> {
        let columns = schema::columns(session, &name).await?;
        if columns.is_empty() {
            return Ok(None);
        }
        let destination = Destination { name: name.to_string(), ..Destination::default() };
        let mut table = Self {
            name,
            destination,
            columns,
            has_other_unique_index: false,
            may_have_triggers: false,
            triggered: Vec::new(),
            is_key_unique: false,
            shape: Shape::default(),
        };
        if options.mode == Mode::Insert {
            return Ok(Some(table));
        }
        let spelled = |name: &String| table.column(name).map_or(name, |it| &it.name).clone();
        let mut key: Vec<String> = options.key.iter().map(spelled).collect();
        if key.is_empty() {
            key.extend(table.columns.iter().filter(|it| it.is_key).map(|it| it.name.clone()));
        }
        let mut unique = schema::unique_indexes(session, &table.name).await?;
        let count = unique.len();
        let is_key = |column: &String| key.iter().any(|it| it.eq_ignore_ascii_case(column));
        unique.retain(|index| index.len() != key.len() || !index.iter().all(is_key));
        (table.has_other_unique_index, table.is_key_unique) = (count > 1, unique.len() < count);
        let database = table.name.database.as_str();
        let name = table.name.table.as_str();
        let referenced = session.select::<1>(FOREIGN_KEYS, &[database, name, name]).await?;
        let mut triggers = session.select::<2>(TRIGGERS, &[database, name]).await?;
        let is_linked = !referenced.is_empty() || !triggers.is_empty();
        if options.mode == Mode::Cdc {
            let is_blind = triggers.is_empty()
                && session.select::<1>(SEES_TRIGGERS, &[database]).await?.is_empty();
            triggers.retain(|[name, _]| !name.starts_with(INTENDED));
            table.may_have_triggers = is_blind || !triggers.is_empty();
            table.triggered.extend(triggers.iter().flat_map(|it| written_tables(&it[1], database)));
        }
        // Under most collations, different texts can be the same key.
        let is_exact =
            key.iter().filter_map(|name| table.column(name)).all(|it| it.collation.is_empty());
        // The server computes a generated column, so a copy needs nothing of it.
        let shape = |it: &Definition| match it.is_generated {
            true => {
                ColumnShape { name: it.name.clone(), is_nullable: true, ..ColumnShape::default() }
            }
            false => it.shape(),
        };
        let columns = table.columns.iter().map(shape).collect();
        table.shape =
            Shape { engine: "mysql".to_owned(), key: key.clone(), identity: Vec::new(), columns };
        table.destination = Destination {
            key,
            unique,
            is_independent: is_exact && !is_linked && count == 1,
            has_cascades: referenced.iter().any(|[it]| it.eq_ignore_ascii_case(name)),
            ..table.destination
        };
        Ok(Some(table))
    }

    /// The refusal of a change for which a trigger alters the rows of the table `altered`.
    pub(super) fn trigger_refusal(&self, altered: &TableName) -> connector::SinkError {
        let advice =
            format!("let its name begin with `{INTENDED}`, and grant TRIGGER to the account");
        Destination::triggered(&self.destination.name, &altered.to_string(), &advice)
    }

    pub(super) fn as_copy(&self) -> CopyShape<'_> {
        CopyShape {
            name: &self.destination.name,
            shape: &self.shape,
            unique: &self.destination.unique,
        }
    }

    pub(super) fn generated(&self) -> impl Iterator<Item = &Definition> {
        self.columns.iter().filter(|column| column.is_generated)
    }

    /// The servers ignore the case of column names.
    pub(super) fn column(&self, name: &str) -> Option<&Definition> {
        let exact = self.columns.iter().find(|it| it.name == name);
        exact.or_else(|| self.columns.iter().find(|it| it.name.eq_ignore_ascii_case(name)))
    }

    fn check_key(&self) -> Option<Finding> {
        let name = &self.name;
        let key = &self.destination.key;
        if key.is_empty() {
            let problem = format!(
                "the table {name} has no primary key; add one, or name a unique index's columns in `key`"
            );
            return Some(Finding::error(problem));
        }
        if self.is_key_unique {
            return None;
        }
        let columns = key.iter().map(|it| quote(it)).collect::<Vec<_>>().join(", ");
        let finding = Finding::error(format!("the table {name} has no unique index on {columns}"));
        Some(finding.fixed_by(format!("ALTER TABLE {} ADD UNIQUE ({columns});", name.quoted())))
    }
}
