//! Reads the existing rows of tables in the order of their keys.

use cdc::{Header, Op, Row};
use events::event::Event;
use remoting::clock;

use super::catalog;
use super::config::{Config, Session};
use super::output::Output;
use super::position::Lsn;
use super::slot;
use super::table::Table;
use crate::client::{Cursor, Error, Message, Result};
use crate::values::{Cell, Converter};

/// A longer key does not fit into the position. A snapshot that resumes then repeats rows from an earlier key on.
const KEY_BYTES_MAX: usize = 3000;

/// Turns the rows of one table into events.
struct Scan {
    table: Table,
    converter: Converter,
    row: Row,
    /// The beginning of each event's id.
    prefix: String,
    log: String,
    started_ms: i64,
    count: u64,
}

/// Reads all pending tables. Needs a session for replication, which cannot be used afterwards.
pub(super) async fn read(mut session: Session, config: &Config, output: &mut Output) -> Result<()> {
    let lsn = slot::begin_snapshot(&mut session, config).await?;
    // A sort would write the whole table to temporary files before it returns the first row.
    session.client.query("SET LOCAL enable_sort = off").await?;
    while let Some(&oid) = output.position.pending.first() {
        if let Some(table) = Table::current(&mut session, config, oid).await? {
            let action =
                format!("read the snapshot of {}.{}", table.relation.schema, table.relation.name);
            let scan = Scan::new(table, &session, config, lsn);
            copy(&mut session, config, output, scan, lsn)
                .await
                .map_err(|error| error.during(&action))?;
        }
        output.position.pending.remove(0);
        output.position.after.clear();
        output.send().await;
    }
    Ok(())
}

/// The first rows of the tables that can be read.
pub(super) async fn sample(config: &Config, count: usize) -> Result<Vec<Event>> {
    let (mut session, mut events) = (config.connect().await?, Vec::new());
    for candidate in catalog::candidates(&mut session, config).await? {
        if events.len() >= count {
            break;
        }
        let Some(table) = Table::current(&mut session, config, candidate.oid).await? else {
            continue;
        };
        session
            .client
            .start(&format!("{} LIMIT {}", table.scan(&[]), count - events.len()))
            .await?;
        let mut scan = Scan::new(table, &session, config, Lsn(0));
        while let Some(message) = next_row(&mut session).await? {
            if !message.is_cut && events.len() < count {
                events.push(scan.event(&message)?);
            }
        }
    }
    Ok(events)
}

async fn copy(
    session: &mut Session,
    config: &Config,
    output: &mut Output,
    mut scan: Scan,
    lsn: Lsn,
) -> Result<()> {
    lock(session, &scan.table).await?;
    let position = &mut output.position;
    if !scan.table.key_names().eq(position.after.iter().map(|(name, _)| name)) {
        position.after.clear();
    }
    let since = position.tables.entry(scan.table.relation.oid).or_default();
    let is_resumed = *since != Lsn(0);
    if is_resumed && scan.table.key.is_empty() {
        // Without a key, neither the rest of the rows nor a repeated row can be recognized.
        let header = Header {
            op: Op::Truncate,
            id: format!("{}0", scan.prefix),
            changed_ms: scan.started_ms,
            now_ms: scan.started_ms,
            log: &scan.log,
        };
        *since = lsn;
        output.push(scan.table.writer.event(header, None, None), &scan.converter);
    } else if !is_resumed {
        // A resumed table keeps its first place: the rows that were read then need all later changes.
        *since = lsn;
    }
    let after: Vec<String> = output.position.after.iter().map(|(_, value)| value.clone()).collect();
    session.client.start(&scan.table.scan(&after)).await?;
    while let Some(message) = next_row(session).await? {
        if message.is_cut {
            let (id, relation) = (scan.next_id(), &scan.table.relation);
            output.reject_large_row(config, id, &format!("{}.{}", relation.schema, relation.name));
            continue;
        }
        output.push(scan.event(&message)?, &scan.converter);
        if output.is_full() {
            if let Some(key) = scan.key(&message) {
                output.position.after = key;
            }
            output.chunk.stored_ms = Some(scan.started_ms);
            output.send().await;
        }
    }
    Ok(())
}

/// Keeps the table from being rewritten. A table that was rewritten after the snapshot began would appear empty.
async fn lock(session: &mut Session, table: &Table) -> Result<()> {
    let (from, oid) = (&table.from, table.relation.oid);
    let name = crate::sql::literal(from.strip_prefix("ONLY ").unwrap_or(from));
    let query = format!(
        "SET LOCAL search_path = pg_catalog; LOCK TABLE {from} IN ACCESS SHARE MODE;
         SELECT FROM pg_class WHERE (oid = {oid} OR oid IN (SELECT relid FROM pg_partition_tree({oid})))
           AND (relfilenode <> pg_relation_filenode(oid) OR {name}::regclass <> {oid})"
    );
    if session.client.query(&query).await?.is_empty() {
        return Ok(());
    }
    Err(Error::new(
        "the table was rewritten, truncated or replaced meanwhile; the snapshot continues shortly",
    ))
}

async fn next_row(session: &mut Session) -> Result<Option<Message>> {
    loop {
        let message = session.client.receive().await?;
        match message.tag {
            b'D' => return Ok(Some(message)),
            b'Z' => return Ok(None),
            _ => {}
        }
    }
}

impl Scan {
    fn new(table: Table, session: &Session, config: &Config, lsn: Lsn) -> Self {
        Self {
            prefix: format!("{:X}-r{}-", lsn.0, table.relation.oid),
            table,
            converter: Converter::new(session.money_scale),
            row: Row::new(config.envelope),
            log: format!(",\"txId\":null,\"lsn\":{}", lsn.0),
            started_ms: clock::now_ms(),
            count: 0,
        }
    }

    fn next_id(&mut self) -> String {
        self.count += 1;
        [&self.prefix, itoa::Buffer::new().format(self.count)].concat()
    }

    fn event(&mut self, message: &Message) -> Result<Event> {
        let mut cursor = Cursor(&message.body);
        cursor.u16()?;
        self.row.clear();
        self.converter.has_invalid_text = false;
        for kind in &self.table.types {
            self.converter.push(
                *kind,
                cursor.value()?.map_or(Cell::Null, Cell::Text),
                &mut self.row,
            );
        }
        let id = self.next_id();
        let header = Header {
            op: Op::Read,
            id,
            changed_ms: self.started_ms,
            now_ms: clock::now_ms(),
            log: &self.log,
        };
        Ok(self.table.writer.event(header, None, Some(&self.row)))
    }

    /// The key of a row, if a position can hold it.
    fn key(&self, message: &Message) -> Option<Vec<(String, String)>> {
        let mut cursor = Cursor(&message.body);
        let values: Vec<_> =
            (0..cursor.u16().ok()?).map(|_| cursor.value().ok().flatten()).collect();
        let text = |at: &usize| String::from_utf8(values.get(*at).copied()??.to_vec()).ok();
        let key: Vec<String> = self.table.key.iter().map(text).collect::<Option<_>>()?;
        let fits = key.iter().map(String::len).sum::<usize>() <= KEY_BYTES_MAX;
        fits.then(|| self.table.key_names().cloned().zip(key).collect())
    }
}
