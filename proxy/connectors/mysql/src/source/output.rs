//! Collects events into chunks, and passes each chunk on with the current position.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use cdc::{Header, Op, SchemaChange, Snapshots};
use connector::{
    CHUNK_BYTES_MAX, CHUNK_EVENTS_MAX, Chunk, Omission, OmissionCause, Outlet, POSITION_BYTES_MAX,
    Reading, Shape, SourceError,
};
use events::event::Event;
use remoting::clock;

use super::capture::Capture;
use super::convert::{Converter, Record};
use super::omissions;
use super::position::Position;
use crate::column::TableName;
use crate::schema::{Table, VERSIONED};

/// A position without events is passed on at most this often.
const INTERVAL: Duration = Duration::from_secs(1);
/// The time that a failing source waits for the commit of what it has read.
const LAST_COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Output<'a> {
    /// Whenever a method of this type waits, the position must be behind exactly the added events.
    pub position: Position,
    pub snapshots: Snapshots,
    /// Whether the position remembers the definitions of tables.
    pub tracks_shapes: bool,
    /// The tables that are known to exist, each with its last definition if that was noted since the start.
    pub tables: HashMap<TableName, Option<Shape>>,
    capture: &'a Capture,
    is_mariadb: bool,
    reading: Reading,
    /// The number of schema events since the start.
    described: u64,
    /// The tables of those events. A target that was added since an earlier event has not seen it.
    published: HashSet<TableName>,
    outlet: Outlet,
    chunk: Chunk,
    bytes: usize,
    sent: u64,
    /// The number of the last chunk that had events.
    filled: u64,
    sent_at: Instant,
    was_at_end: bool,
}

impl<'a> Output<'a> {
    pub(super) fn new(
        capture: &'a Capture,
        is_mariadb: bool,
        reading: Reading,
        outlet: Outlet,
        position: Position,
    ) -> Self {
        Self {
            snapshots: Snapshots::new(position.snapshots.clone(), &reading, capture.has_copies),
            position,
            tracks_shapes: false,
            tables: HashMap::new(),
            capture,
            is_mariadb,
            reading,
            described: 0,
            published: HashSet::new(),
            outlet,
            chunk: Chunk::default(),
            bytes: 0,
            sent: 0,
            filled: 0,
            sent_at: clock::instant(),
            was_at_end: false,
        }
    }

    pub(super) fn set_waiting(&self, reason: Option<String>) {
        let unread = || {
            // The user expects the events of such a table, although it has no copy to become stale.
            let is_missed = |omission: &&Omission| {
                omission.is_stale() && (self.capture.has_copies || omission.is_versioned())
            };
            self.snapshots.omitted().iter().find(is_missed).map(ToString::to_string)
        };
        self.outlet.set_waiting(reason.or_else(unread));
    }

    /// See [`omissions::leaves_out`].
    pub(super) fn leaves_out(&mut self, name: &TableName, shape: &Shape) -> bool {
        let is_unread = self.is_unread(name);
        omissions::leaves_out(self.capture, &mut self.snapshots, name, shape, is_unread)
    }

    /// Leaves out a system-versioned table. If it can have had events, or `tables` names it, the
    /// flow shows that as a reason for waiting.
    pub(super) fn omit_versioned(&mut self, name: &TableName) -> Result<(), SourceError> {
        if omissions::is_versioned(&self.snapshots, name) {
            return Ok(());
        }

        let is_named = self.capture.patterns.names(&name.database, &name.table);
        let cause = OmissionCause::Versioned { was_read: is_named || !self.is_unread(name) };
        if self.snapshots.omit(Omission { table: name.into(), cause }) {
            return Ok(());
        }
        Err(SourceError(format!(
            "{name} is system-versioned, and the flow can leave out no further tables; list the \
             table in `exclude`"
        )))
    }

    /// Whether a table has certainly had no events. The stream begins after the first snapshot.
    /// Later, only the definitions tell.
    fn is_unread(&self, name: &TableName) -> bool {
        (self.position.copied.is_none() || self.position.has_all_shapes)
            && !self.snapshots.is_described(&name.into())
    }

    pub(super) fn is_requested(&self, name: &TableName) -> bool {
        self.reading.snapshots.iter().any(|it| it.table == name.into())
    }

    /// Notes the definition of a table, and writes its event if it has changed or `unchanged` names one.
    pub(super) fn describe(
        &mut self,
        name: &TableName,
        shape: &Shape,
        unchanged: Option<SchemaChange>,
    ) -> Option<SchemaChange> {
        self.tables.insert(name.clone(), self.tracks_shapes.then(|| shape.clone()));
        let change =
            self.tracks_shapes.then(|| self.snapshots.describe(&name.into(), shape)).flatten();
        let shape = &self.position.renames.apply(name, shape);
        let published = change.or(unchanged);
        if let Some(published) = published.filter(|_| self.capture.reports_schemas) {
            let now_ms = clock::now_ms();
            self.described += 1;
            self.published.insert(name.clone());
            let id = format!("schema-{now_ms}-{}", self.described);
            let header = Header { op: Op::Read, id, changed_ms: now_ms, now_ms, log: "" };
            let event = Converter::named(self.capture, self.is_mariadb, name)
                .writer
                .schema(header, published, shape);
            self.add(vec![(event, None)], self.chunk.stored_ms.unwrap_or(now_ms));
        }
        change
    }

    pub(super) fn describe_table(
        &mut self,
        name: &TableName,
        table: &Table,
    ) -> Option<SchemaChange> {
        if table.kind == VERSIONED {
            // If the position has no room, the table's first change reports that.
            self.omit_versioned(name).ok();
            return None;
        }

        let table = table.clone().without_excluded(name, &self.capture.patterns).ok()?;
        let shape = table.shape(self.is_mariadb);
        if self.leaves_out(name, &shape) {
            return None;
        }
        self.describe(name, &shape, None)
    }

    /// Notes the columns of rows from the binlog, unless the last definition has them. The first snapshot is ahead of
    /// the stream, and earlier rows must not look as if a column had been dropped.
    pub(super) fn describe_rows(&mut self, name: &TableName, shape: &Shape) {
        let base =
            |it: &connector::ColumnShape| it.type_name.split(['(', ' ']).next().map(str::to_owned);
        let fits = |known: &Shape| {
            known.key == shape.key
                && shape.columns.iter().all(|it| known.column(&it.name).map(base) == Some(base(it)))
        };
        let known = self.tables.get(name).cloned().flatten().filter(fits);
        let repeated = (!self.published.contains(name)).then_some(SchemaChange::Repeat);
        self.describe(name, known.as_ref().unwrap_or(shape), repeated);
    }

    /// Notes that a table or a database no longer exists.
    pub(super) fn remove(&mut self, name: &TableName) {
        self.position.renames.remove(name);
        let removed = self.tables.extract_if(|it, _| name.includes(it)).map(|(it, _)| it);
        for name in removed.chain([name.clone()]) {
            self.position.gone.insert(&name, "");
            self.published.remove(&name);
            self.snapshots.remove(&(&name).into());
        }
    }

    pub(super) fn truncate(&mut self, name: &TableName, header: Header<'_>) {
        if omissions::is_left_out(&self.snapshots, name)
            || omissions::is_versioned(&self.snapshots, name)
        {
            return;
        }

        let changed_ms = header.changed_ms;
        let event =
            Converter::named(self.capture, self.is_mariadb, name).writer.event(header, None, None);
        self.add(vec![(event, None)], changed_ms);
    }

    pub(super) fn add(&mut self, records: Vec<Record>, stored_ms: i64) {
        self.chunk.stored_ms = Some(stored_ms);
        for (event, fault) in records {
            self.snapshots.observe(&event);
            self.bytes += event.data.as_ref().map_or(0, |data| data.bytes().len());
            match fault {
                Some(reason) => self.chunk.rejected.push((event, reason)),
                None => self.chunk.events.push(event),
            }
        }
    }

    /// Handles changes that cannot be read: the flow waits, or continues after a dead letter that describes the gap.
    pub(super) fn gap(
        &mut self,
        source: &str,
        id: String,
        reason: &str,
    ) -> Result<(), SourceError> {
        if !self.reading.skips_gaps {
            return Err(SourceError(format!(
                "changes are missing: {reason}; reset the flow to take a new snapshot, or set `onGap: skip` to \
                 continue without them"
            )));
        }
        let reason = format!("changes were skipped: {reason}");
        self.chunk.rejected.push((Event::new(id, source, "mysql.gap"), reason));
        Ok(())
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= CHUNK_BYTES_MAX || self.count() >= CHUNK_EVENTS_MAX
    }

    pub(super) fn is_due(&self) -> bool {
        self.is_full() || self.sent_at.elapsed() >= INTERVAL
    }

    /// Call this before waiting for the server.
    pub(super) async fn pause(&mut self, is_at_end: bool) -> Result<(), SourceError> {
        if self.count() > 0 || self.is_due() || (is_at_end && !self.was_at_end) {
            self.flush(is_at_end).await?;
        }
        Ok(())
    }

    pub(super) async fn flush(&mut self, is_at_end: bool) -> Result<(), SourceError> {
        self.position.snapshots.clone_from(self.snapshots.progress());
        let position = self.position.text();
        if position.len() > POSITION_BYTES_MAX {
            return Err(SourceError(format!(
                "the position has {} bytes, and the limit is {POSITION_BYTES_MAX}; it lists {} prepared XA \
                 transactions, the tables of a partly read transaction, and those with a definition or a pending \
                 snapshot; divide the tables among several flows",
                position.len(),
                self.position.prepared.len()
            )));
        }
        let chunk = Chunk { position, is_at_end, ..std::mem::take(&mut self.chunk) };
        let has_events = !chunk.events.is_empty();
        self.sent = self.outlet.send(chunk).await;
        self.filled = if has_events { self.sent } else { self.filled };
        (self.bytes, self.sent_at, self.was_at_end) = (0, clock::instant(), is_at_end);
        Ok(())
    }

    /// Passes the events on, and waits until the flow has committed them.
    pub(super) async fn commit(&mut self) -> Result<(), SourceError> {
        self.flush(false).await?;
        self.outlet.commits().reach(self.sent).await;
        Ok(())
    }

    /// The same without waiting for a position alone, whose commit can take a second.
    pub(super) async fn commit_events(&mut self) -> Result<(), SourceError> {
        self.pause(false).await?;
        self.outlet.commits().reach(self.filled).await;
        Ok(())
    }

    /// Passes on what was read before an error, so that the flow stops directly before its cause.
    pub(super) async fn close(mut self) {
        let _ = tokio::time::timeout(LAST_COMMIT_TIMEOUT, self.commit()).await;
    }

    fn count(&self) -> usize {
        self.chunk.events.len() + self.chunk.rejected.len()
    }
}
