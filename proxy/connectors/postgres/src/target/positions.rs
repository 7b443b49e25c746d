//! The table in which a target stores how far it has written each stream of a flow.

use cdc::{Origin, StoredPosition};
use connector::{Finding, Place};

use crate::client::{Client, Result};
use crate::sql::{list, literal};

pub(super) const TABLE: &str = "ferromq_positions";
const CREATE: &str = "CREATE TABLE IF NOT EXISTS ferromq_positions (stream text PRIMARY KEY, position bigint NOT NULL)";

async fn exists(client: &mut Client) -> Result<bool> {
    Ok(client.query_one(&format!("SELECT to_regclass('{TABLE}') IS NOT NULL")).await?.flag(0))
}

/// Creates the table if necessary. `IF NOT EXISTS` alone would need the right to create it.
pub(super) async fn ensure(client: &mut Client) -> Result<()> {
    if !exists(client).await?
        && let Err(error) = client.query(CREATE).await
        // Another writer may have created it at the same time.
        && !exists(client).await?
    {
        return Err(error.during(&format!("create the table {TABLE}")));
    }
    Ok(())
}

/// Runs `begin`, and locks the row of a stream until the transaction ends. Returns that row, and
/// the rows of the stream's tables if it can have any.
pub(super) async fn lock(
    client: &mut Client,
    begin: &str,
    stream: &str,
    has_tables: bool,
) -> Result<Vec<StoredPosition>> {
    let mut query = format!(
        "{begin}; INSERT INTO {TABLE} AS p (stream, position) VALUES ({}, -1)
         ON CONFLICT (stream) DO UPDATE SET position = p.position RETURNING p.stream, p.position",
        literal(stream)
    );
    if has_tables {
        let prefix = literal(&StoredPosition::table_prefix(stream));
        query +=
            &format!("; SELECT stream, position FROM {TABLE} WHERE starts_with(stream, {prefix})");
    }

    // `begin` can return a row too.
    let records = client.query(&query).await?;
    let own = records.iter().filter(|record| record.text(0).starts_with(stream));
    own.map(|record| Ok(StoredPosition { name: record.text(0), position: record.parsed(1)? }))
        .collect()
}

/// The statement that stores positions, if there are any.
pub(super) fn store(rows: &[StoredPosition]) -> Option<String> {
    let values = list(rows.iter().map(|row| format!("({}, {})", literal(&row.name), row.position)));
    (!rows.is_empty()).then(|| {
        format!(
            "INSERT INTO {TABLE} (stream, position) VALUES {values} \
             ON CONFLICT (stream) DO UPDATE SET position = excluded.position"
        )
    })
}

/// The statement that records the origins of a batch, if it has any.
pub(super) fn mark(origins: &[Origin], place: Place<'_>) -> Option<String> {
    let rows = list(origins.iter().map(|it| format!("({}, 0)", literal(&it.mark(place)))));
    (!rows.is_empty()).then(|| {
        format!("INSERT INTO {TABLE} (stream, position) VALUES {rows} ON CONFLICT DO NOTHING")
    })
}

/// Whether all rows of a table come from this origin. If the table is empty, its other origins are forgotten.
pub(super) async fn claim(
    client: &mut Client,
    table: &str,
    origin: Origin,
    place: Place<'_>,
) -> Result<bool> {
    let others = format!(
        "FROM {TABLE} WHERE stream LIKE {} AND stream <> {}",
        literal(&origin.pattern()),
        literal(&origin.mark(place))
    );
    let query = format!(
        "DELETE {others} AND NOT EXISTS (SELECT FROM {table}); SELECT NOT EXISTS (SELECT {others})"
    );
    Ok(client.query_one(&query).await?.flag(0))
}

/// Whether a table has origins in other flows than those with the ids `own`.
pub(super) async fn is_shared(client: &mut Client, table: &str, own: &[&str]) -> Result<bool> {
    let query = format!(
        "SELECT stream FROM {TABLE} WHERE stream LIKE {}",
        literal(&Origin::pattern_of(table))
    );
    let marks = if exists(client).await? { client.query(&query).await? } else { Vec::new() };
    Ok(marks.iter().any(|mark| !own.iter().any(|id| mark.text(0).starts_with(id))))
}

pub(super) async fn forget(client: &mut Client, prefix: &str) -> Result<()> {
    if exists(client).await? {
        client
            .query(&format!("DELETE FROM {TABLE} WHERE starts_with(stream, {})", literal(prefix)))
            .await?;
    }
    Ok(())
}

pub(super) async fn check(client: &mut Client) -> Result<Option<Finding>> {
    let query = format!(
        "SELECT quote_ident(current_user), coalesce(
           (SELECT bool_and(has_table_privilege(to_regclass('{TABLE}'), privilege))
            FROM unnest('{{SELECT,INSERT,UPDATE,DELETE}}'::text[]) privilege),
           has_schema_privilege(current_schema(), 'CREATE'))"
    );
    let record = client.query_one(&query).await?;
    let user = record.text(0);
    Ok((!record.flag(1)).then(|| {
        Finding::error(format!("the user {user} can neither use nor create the table {TABLE}"))
            .fixed_by(format!(
                "{CREATE}; GRANT SELECT, INSERT, UPDATE, DELETE ON {TABLE} TO {user};"
            ))
    }))
}

#[test]
fn the_stored_form_does_not_change() {
    assert!(
        CREATE.ends_with("ferromq_positions (stream text PRIMARY KEY, position bigint NOT NULL)")
    );
    let stored = store(&[StoredPosition { name: "f.0".to_owned(), position: 7 }]).unwrap();
    assert!(stored.contains("ferromq_positions (stream, position) VALUES (E'f.0', 7)"), "{stored}");
}
