//! The first snapshot of a flow, which reads all tables in one transaction and in the order of their keys.

use events::event::Event;

use super::catalog::{self, Candidate};
use super::config::{Config, Session};
use super::output::Output;
use super::position::{Due, Lsn};
use super::scan::Scan;
use super::slot::{self, SLOT_WAIT};
use crate::client::{Error, Message, Result};
use crate::definition::{DEFINITIONS_MAX, Definition};
use crate::tables;
use crate::values::Cell;

/// A longer key does not fit into the position. A snapshot that resumes then repeats rows from an earlier key on.
const KEY_BYTES_MAX: usize = 3000;

/// Reads all pending tables. Needs a session for replication, which cannot be used afterwards.
pub(super) async fn read(
    mut session: Session,
    config: &Config,
    tables: &[Candidate],
    output: &mut Output,
) -> Result<()> {
    let lsn = output.explain(SLOT_WAIT, slot::begin_snapshot(&mut session, config)).await?;
    // A sort would write the whole table to temporary files before it returns the first row.
    session.client.query("SET LOCAL enable_sort = off").await?;
    let mut pending = Vec::new();
    for oid in &output.position.pending {
        pending.push(tables.iter().find(|it| it.oid == *oid).ok_or_else(Error::malformed)?);
    }

    let mut definitions = Vec::new().into_iter();
    for (place, &table) in pending.iter().enumerate() {
        // The transaction sees the same catalog at any time, so definitions can be read ahead.
        if place.is_multiple_of(DEFINITIONS_MAX) {
            let next = &pending[place..pending.len().min(place + DEFINITIONS_MAX)];
            definitions = catalog::define_all(&mut session, config, next).await?.into_iter();
        }
        match definitions.next().flatten() {
            Some(definition) => {
                let scan = open(&session, config, table, definition, lsn)?;
                let copied = copy(&mut session, config, output, table, scan, lsn).await;
                copied.map_err(|it| it.during(&format!("read the snapshot of {}", table.name)))?;
            }
            None => output.renew(table.root, Due::Stale),
        }
        output.position.pending.remove(0);
        output.position.after.clear();
        output.send().await;
    }
    Ok(())
}

/// The first rows of the tables that can be read.
pub(super) async fn sample(config: &Config, count: usize) -> Result<Vec<Event>> {
    let mut session = config.connect().await?;
    let mut events = Vec::new();
    for table in catalog::candidates(&mut session, config).await? {
        if events.len() >= count {
            break;
        }
        let Some(definition) = table.define(&mut session, config).await? else { continue };
        let mut scan = open(&session, config, &table, definition, Lsn(0))?;
        let query = format!("{} LIMIT {}", scan.query(&[]), count - events.len());
        session.client.start(&query).await?;
        while let Some(message) = session.client.next_row().await? {
            if !message.is_cut && events.len() < count {
                events.push(scan.event(&message)?);
            }
        }
    }
    Ok(events)
}

/// The scan leaves out the table's children, because each of them has its own.
fn open(
    session: &Session,
    config: &Config,
    table: &Candidate,
    mut definition: Definition,
    lsn: Lsn,
) -> Result<Scan> {
    definition.restrict(&table.name);
    Scan::new(definition, session, config, lsn, format!("{:X}-r{}", lsn.0, table.oid))
}

async fn copy(
    session: &mut Session,
    config: &Config,
    output: &mut Output,
    table: &Candidate,
    mut scan: Scan,
    lsn: Lsn,
) -> Result<()> {
    let reason = format!("the snapshot of {} waits for a lock on the table", table.name);
    output.explain(&reason, lock(session, &scan.definition.from, table.oid)).await?;
    let position = &mut output.position;
    if !scan.table.shape.key.iter().eq(position.after.iter().map(|(name, _)| name)) {
        position.after.clear();
    }
    let since = position.tables.entry(table.oid).or_default();
    // Without a key, neither the rest of the rows nor a repeated row can be recognized.
    let restarts = *since != Lsn(0) && scan.key.is_empty();
    if restarts && (table.is_child() || scan.definition.from.starts_with("ONLY ")) {
        // A truncation also removes the rows of the other children.
        output.renew(table.root, Due::Replaced);
        return Ok(());
    }
    // A resumed table keeps its first place: the rows that were read then need all later changes.
    if restarts || *since == Lsn(0) {
        *since = lsn;
    }
    output.snapshots.describe(&scan.table.name, &scan.table.shape);
    scan.begin(output, restarts);
    let after: Vec<String> = output.position.after.iter().map(|(_, value)| value.clone()).collect();
    session.client.start(&scan.query(&after)).await?;
    while let Some(message) = session.client.next_row().await? {
        scan.push(&message, config, output)?;
        if output.is_full() {
            if let Some(key) = key(&scan, &message) {
                output.position.after = key;
            }
            output.chunk.stored_ms = Some(scan.started_ms);
            output.send().await;
        }
    }
    Ok(())
}

/// Keeps the table from being rewritten. A table that was rewritten after the snapshot began would appear empty.
async fn lock(session: &mut Session, from: &str, oid: u32) -> Result<()> {
    let name = crate::sql::literal(from.strip_prefix("ONLY ").unwrap_or(from));
    let query = format!(
        "SET LOCAL search_path = pg_catalog; LOCK TABLE {from} IN ACCESS SHARE MODE;
         SELECT FROM pg_class WHERE oid = ANY ({oid}::oid || ARRAY(SELECT relid::oid FROM pg_partition_tree({oid})))
           AND (relfilenode <> pg_relation_filenode(oid) OR {name}::regclass <> {oid})"
    );
    if session.client.query(&query).await?.is_empty() {
        return Ok(());
    }
    Err(Error::new(
        "the table was rewritten, truncated or replaced meanwhile; the snapshot continues shortly",
    ))
}

/// The key of a row, if a position can hold it.
fn key(scan: &Scan, message: &Message) -> Option<Vec<(String, String)>> {
    let cells = tables::cells(message).ok()?;
    let text = |at: &usize| match cells.get(*at)? {
        Cell::Text(bytes) => String::from_utf8(bytes.to_vec()).ok(),
        _ => None,
    };
    let key: Vec<String> = scan.key.iter().map(text).collect::<Option<_>>()?;
    let fits = key.iter().map(String::len).sum::<usize>() <= KEY_BYTES_MAX;
    fits.then(|| scan.table.shape.key.iter().cloned().zip(key).collect())
}
