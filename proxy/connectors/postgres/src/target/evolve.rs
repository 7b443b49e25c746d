//! Creates and alters tables according to schema events.

use cdc::{Alteration, Description, Engine, NewColumn, SCHEMAS_TABLE, SqlType, TargetOptions};
use connector::SinkError;

use super::table::{Table, TableName};
use crate::client::Client;
use crate::sql::{check_name, identifier, list, literal};

/// Runs in the transaction that stores the event's position. `limit_ms` is the time limit of the attempt.
pub(super) async fn apply(
    client: &mut Client,
    name: &TableName,
    description: &Description,
    options: &TargetOptions,
    limit_ms: u128,
) -> Result<(), SinkError> {
    let quoted = name.quoted();
    for column in description.column_names() {
        check_name(column).map_err(|why| {
            SinkError::refused(format!(
                "{quoted} cannot have the column `{}`: {why}",
                column.escape_debug()
            ))
        })?;
    }
    // The server must give up first, so that the error names the statement. `IF NOT EXISTS` would need the right to
    // create the object.
    let query = format!(
        "SET LOCAL statement_timeout = {}; SELECT to_regclass('{SCHEMAS_TABLE}') IS NULL, {}",
        limit_ms * 4 / 5,
        name.schema.as_ref().map_or_else(
            || "false".to_owned(),
            |it| format!("to_regnamespace({}) IS NULL", literal(&identifier(it)))
        )
    );
    let missing = client.query_one(&query).await?;
    if missing.flag(0) {
        run(
            client,
            &format!("CREATE TABLE {SCHEMAS_TABLE} (id text PRIMARY KEY, history text NOT NULL)"),
        )
        .await?;
    }
    if let Some(schema) = name.schema.as_ref().filter(|_| missing.flag(1)) {
        run(client, &format!("CREATE SCHEMA {}", identifier(schema))).await?;
    }
    let id = literal(&description.id(&quoted));
    let lock = format!(
        "INSERT INTO {SCHEMAS_TABLE} AS s VALUES ({id}, '') ON CONFLICT (id) DO UPDATE SET id = s.id RETURNING history"
    );
    let stored = client.query_one(&lock).await?.text(0);
    let table = Table::find(client, name, &options.key).await?;
    let target = table.as_ref().map_or(&quoted, |it| &it.destination.name);
    let evolution = description.evolve(
        Engine::Postgres,
        options,
        table.as_ref().map(Table::as_copy),
        &stored,
        &|alteration| statement(target, table.as_ref(), alteration),
    )?;
    for statement in &evolution.statements {
        run(client, statement).await?;
    }
    let history = literal(&evolution.history);
    client
        .query(&format!("UPDATE {SCHEMAS_TABLE} SET history = {history} WHERE id = {id}"))
        .await?;
    Ok(())
}

/// `name` is quoted, and `table` is its description if it exists.
pub(super) fn statement(name: &str, table: Option<&Table>, alteration: &Alteration) -> String {
    let names = |columns: &[String]| list(columns.iter().map(|it| identifier(it)));
    let definition =
        |it: &NewColumn| format!("{} {}", identifier(&it.name), it.sql_type.name(Engine::Postgres));
    let actions = match alteration {
        Alteration::Create { columns, key } => {
            let key = (!key.is_empty()).then(|| format!("PRIMARY KEY ({})", names(key)));
            return format!(
                "CREATE TABLE {name} ({})",
                list(columns.iter().map(definition).chain(key))
            );
        }
        Alteration::Add(column) => format!("ADD COLUMN {}", definition(column)),
        Alteration::Widen {
            column,
            sql_type: Some(SqlType::Labels { labels, .. }),
            drops_not_null,
        } => {
            let own = table.and_then(|it| it.columns.iter().find(|own| own.name == *column));
            let (known, type_name) = match own.map(|it| (&it.sql_type, it.declared_type.as_str())) {
                Some((SqlType::Labels { labels, .. }, type_name)) => (labels.len(), type_name),
                _ => (labels.len(), ""),
            };
            let add = |label: &String| {
                format!("ALTER TYPE {type_name} ADD VALUE IF NOT EXISTS {}", literal(label))
            };
            let rest =
                Alteration::Widen { column: column.clone(), sql_type: None, drops_not_null: true };
            let rest = drops_not_null.then(|| statement(name, table, &rest));
            return labels.iter().skip(known).map(add).chain(rest).collect::<Vec<_>>().join("; ");
        }
        Alteration::Widen { column, sql_type, drops_not_null } => {
            let retype = sql_type.as_ref().map(|it| format!("TYPE {}", it.name(Engine::Postgres)));
            let actions =
                retype.into_iter().chain(drops_not_null.then(|| "DROP NOT NULL".to_owned()));
            list(actions.map(|it| format!("ALTER COLUMN {} {it}", identifier(column))))
        }
        Alteration::AddUnique(columns) => format!("ADD UNIQUE ({})", names(columns)),
        Alteration::Drop(column) => format!("DROP COLUMN {}", identifier(column)),
        Alteration::Rename(old, new) => {
            format!("RENAME COLUMN {} TO {}", identifier(old), identifier(new))
        }
        Alteration::Convert(column) | Alteration::Retype(column) => {
            let own = table.and_then(|it| it.columns.iter().find(|own| own.name == column.name));
            // Of the integers, only this one has a cast from a boolean.
            let is_counted = own.is_some_and(|own| own.sql_type == SqlType::Boolean)
                && matches!(column.sql_type, SqlType::Integer { .. });
            let step = if is_counted { "::integer" } else { "" };

            let name = identifier(&column.name);
            let type_name = column.sql_type.name(Engine::Postgres);
            format!("ALTER COLUMN {name} TYPE {type_name} USING {name}{step}::{type_name}")
        }
        Alteration::DeleteKeyless(columns) => {
            let tests = Vec::from_iter(columns.iter().map(|it| identifier(it) + " IS NULL"));
            return format!("DELETE FROM {name} WHERE {}", tests.join(" OR "));
        }
        Alteration::Rekey(key) => {
            let old = table.map(|it| &it.primary_key).filter(|it| !it.is_empty());
            let old = old.map(|it| format!("DROP CONSTRAINT {}", identifier(it)));
            list(
                old.into_iter()
                    .chain((!key.is_empty()).then(|| format!("ADD PRIMARY KEY ({})", names(key)))),
            )
        }
    };
    format!("ALTER TABLE {name} {actions}")
}

pub(super) async fn run(client: &mut Client, statement: &str) -> Result<(), SinkError> {
    // The attempt has a time limit of its own, which the user can raise.
    let answer = client.query_within(statement, std::time::Duration::MAX).await;
    Ok(answer.map(drop).map_err(|error| error.during(&format!("run `{statement}`")))?)
}
