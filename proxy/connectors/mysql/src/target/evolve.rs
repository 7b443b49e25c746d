//! Creates and alters tables according to schema events.

use cdc::{Alteration, Description, Engine, NewColumn, SCHEMAS_TABLE, SqlType, TargetOptions};
use connector::SinkError;

use super::table::Table;
use crate::column::TableName;
use crate::session::{Failure, Session, quote};

/// The first of these that the server has. Only the last one, which every server has, ignores trailing spaces.
const EXACT_COLLATION: &str = "SELECT COLLATION_NAME FROM information_schema.COLLATIONS \
    WHERE COLLATION_NAME IN ('utf8mb4_0900_bin', 'utf8mb4_nopad_bin', 'utf8mb4_bin') \
    ORDER BY COLLATION_NAME = 'utf8mb4_bin', COLLATION_NAME DESC";

/// Writes the statements that alter one table.
pub(super) struct Statements<'a> {
    name: &'a TableName,
    table: Option<&'a Table>,
    /// The result of `SHOW CREATE TABLE`.
    definition: String,
    collation: String,
    /// MySQL 5.7 renames a column only together with its definition.
    can_rename: bool,
}

/// Alters the table, and returns the statement that stores its history, with its values. The server commits before and
/// after each alteration, so all of them are derived from the table as it is, and a repeated event finds less to do.
pub(super) async fn apply(
    session: &mut Session,
    name: &TableName,
    description: &Description,
    options: &TargetOptions,
) -> Result<(String, Vec<mysql_async::Value>), SinkError> {
    let histories = TableName { table: SCHEMAS_TABLE.to_owned(), ..name.clone() }.quoted();
    let id = description.id(&name.table);
    let stored = match session
        .select::<1>(&format!("SELECT history FROM {histories} WHERE id = ?"), &[&id])
        .await
    {
        Err(failure) if failure.is_missing_table() => {
            let columns = "id CHAR(16) CHARACTER SET ascii PRIMARY KEY, history LONGTEXT CHARACTER SET utf8mb4 NOT NULL";
            run(
                session,
                &format!("CREATE TABLE IF NOT EXISTS {histories} ({columns}) ENGINE = InnoDB"),
            )
            .await?;
            Vec::new()
        }
        result => result?,
    };
    let table = Table::find(session, name.clone(), options).await?;
    let statements = Statements::new(session, name, table.as_ref()).await?;
    let evolution = description.evolve(
        Engine::MySql,
        options,
        table.as_ref().map(Table::as_copy),
        stored.first().map_or("", |it| &it[0]),
        &|alteration| statements.write(alteration),
    )?;
    for statement in &evolution.statements {
        run(session, statement).await?;
    }
    Ok((
        format!("REPLACE INTO {histories} (id, history) VALUES (?, ?)"),
        vec![id.into(), evolution.history.into()],
    ))
}

impl<'a> Statements<'a> {
    pub(super) async fn new(
        session: &mut Session,
        name: &'a TableName,
        table: Option<&'a Table>,
    ) -> Result<Self, Failure> {
        let [collation] = session.one(EXACT_COLLATION, &[]).await?;
        let [version] = session.one("SELECT VERSION()", &[]).await?;
        let mut definition = String::new();
        if table.is_some() {
            session.run("SET sql_quote_show_create = 1").await?;
            // A view, or a table without privileges, has no definition to keep.
            match session.one::<2>(&format!("SHOW CREATE TABLE {}", name.quoted()), &[]).await {
                Err(failure) if failure.is_denial() => {}
                result => [_, definition] = result?,
            }
        }
        Ok(Self { name, table, definition, collation, can_rename: !version.starts_with("5.") })
    }

    pub(super) fn write(&self, alteration: &Alteration) -> String {
        let names =
            |columns: &[String]| columns.iter().map(|it| quote(it)).collect::<Vec<_>>().join(", ");
        let name = self.name.quoted();
        let action = match alteration {
            Alteration::Create { columns, key } => {
                let key = (!key.is_empty()).then(|| format!("PRIMARY KEY ({})", names(key)));
                let parts: Vec<String> =
                    columns.iter().map(|it| self.column(it)).chain(key).collect();
                return format!(
                    "CREATE TABLE {name} ({}) ENGINE = InnoDB ROW_FORMAT = DYNAMIC CHARACTER SET utf8mb4",
                    parts.join(", ")
                );
            }
            Alteration::Add(column) => format!("ADD COLUMN {}", self.column(column)),
            Alteration::Widen { column, sql_type, drops_not_null } => {
                format!(
                    "MODIFY COLUMN {}",
                    self.widened(column, sql_type.as_ref(), *drops_not_null)
                )
            }
            Alteration::AddUnique(columns) => format!("ADD UNIQUE ({})", names(columns)),
            Alteration::Drop(column) => format!("DROP COLUMN {}", quote(column)),
            Alteration::Rename(old, new) if !self.can_rename => {
                let definition =
                    self.widened(old, None, false).replacen(&quote(old), &quote(new), 1);
                format!("CHANGE COLUMN {} {definition}", quote(old))
            }
            Alteration::Rename(old, new) => {
                format!("RENAME COLUMN {} TO {}", quote(old), quote(new))
            }
            Alteration::Convert(column) | Alteration::Retype(column) => {
                format!("MODIFY COLUMN {}", self.column(column))
            }
            Alteration::DeleteKeyless(columns) => {
                let tests = Vec::from_iter(columns.iter().map(|it| quote(it) + " IS NULL"));
                return format!("DELETE FROM {name} WHERE {}", tests.join(" OR "));
            }
            Alteration::Rekey(key) => {
                let old = self
                    .definition
                    .contains("\n  PRIMARY KEY (")
                    .then(|| "DROP PRIMARY KEY".to_owned());
                let new = (!key.is_empty()).then(|| format!("ADD PRIMARY KEY ({})", names(key)));
                old.into_iter().chain(new).collect::<Vec<_>>().join(", ")
            }
        };
        format!("ALTER TABLE {name} {action}")
    }

    fn column(&self, column: &NewColumn) -> String {
        // Without `NULL` or a default, some versions of MySQL and MariaDB set a timestamp at every update.
        let attributes = match (&column.sql_type, column.is_indexed) {
            (SqlType::Text { .. }, true) => {
                format!(" CHARACTER SET utf8mb4 COLLATE {}", self.collation)
            }
            (SqlType::Text { .. }, false) => " CHARACTER SET utf8mb4".to_owned(),
            (SqlType::Timestamp { has_zone: true, .. }, true) => " DEFAULT '2000-01-01'".to_owned(),
            (SqlType::Timestamp { has_zone: true, .. }, false) => " NULL".to_owned(),
            _ => String::new(),
        };
        format!("{} {}{attributes}", quote(&column.name), column.sql_type.name(Engine::MySql))
    }

    /// `MODIFY` removes every attribute that it does not repeat, such as a collation or a default.
    fn widened(&self, name: &str, sql_type: Option<&SqlType>, drops_not_null: bool) -> String {
        let old =
            self.table.and_then(|it| it.column(name)).map_or("", |it| it.column_type.as_str());
        let line = self.definition.split_once(&format!("\n  {} {old}", quote(name)));
        let attributes =
            line.and_then(|it| it.1.lines().next()).unwrap_or_default().trim_end_matches(',');
        let attributes = attributes.replacen(" NOT NULL", " NULL", drops_not_null.into());
        let new = sql_type.map_or_else(|| old.to_owned(), |it| it.name(Engine::MySql));
        format!("{} {new}{attributes}", quote(name))
    }
}

pub(super) async fn run(session: &mut Session, statement: &str) -> Result<(), Failure> {
    session
        .run(statement)
        .await
        .map_err(|failure| failure.during(&format!("cannot run `{statement}`")))
}
