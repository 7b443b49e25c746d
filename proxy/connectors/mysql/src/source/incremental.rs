//! Reads the chunks of the snapshots that run beside the stream. The stream pauses only while one
//! chunk is read. `cdc/src/snapshots.rs` describes the protocol.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use cdc::{Op, SchemaChange, Step};
use connector::{CHUNK_BYTES_MAX, CHUNK_EVENTS_MAX, Shape, SourceError};
use remoting::clock;

use super::capture::{Capture, SpareSession};
use super::cascades::Cascades;
use super::convert::Record;
use super::facts::Facts;
use super::layout::{KEYLESS, Layout, versioned_tables};
use super::output::Output;
use super::position::Boundary;
use crate::column::TableName;
use crate::select::Key;
use crate::session::{Failure, RawRow, Session};
use crate::tables::{KEYS_PER_STATEMENT, object};

const FIRST_CHUNK_ROWS: usize = 4;
/// A chunk gets fewer rows if the last one took longer than this.
const READ_TIME_MAX: Duration = Duration::from_millis(250);
const SETTLE_TIMEOUT: Duration = Duration::from_millis(500);
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(1);
/// A shorter wait for the stream is not shown.
const PATIENCE: Duration = Duration::from_secs(5);

pub(super) struct Incremental<'a> {
    capture: &'a Capture,
    facts: &'a Facts,
    spare: SpareSession,
    /// The end of the binlog after the last read, and the time of that read. The stream must pass it first.
    mark: Option<(Boundary, Instant)>,
    /// The table of the last read, with its definition if it existed. Rows are passed on only once the stream has
    /// reached this definition.
    table: Option<(TableName, Option<Shape>)>,
    /// By their ids, the reasons why held events are dead letters.
    faults: HashMap<String, String>,
    limit: usize,
    retry_at: Option<Instant>,
}

impl<'a> Incremental<'a> {
    pub(super) fn new(capture: &'a Capture, facts: &'a Facts) -> Self {
        let spare = SpareSession::default();
        let faults = HashMap::new();
        let limit = FIRST_CHUNK_ROWS;
        Self { capture, facts, spare, mark: None, table: None, faults, limit, retry_at: None }
    }

    /// Call this when the stream passes a statement that defines a table.
    pub(super) fn forget(&mut self, name: &TableName, output: &mut Output<'_>) {
        if self.table.take_if(|(it, _)| name.includes(it)).is_some() {
            output.snapshots.discard();
        }
    }

    /// Continues the snapshots until they must wait. Call this between two transactions.
    pub(super) async fn advance(
        &mut self,
        cascades: &mut Cascades,
        output: &mut Output<'_>,
    ) -> Result<(), SourceError> {
        loop {
            if let Some((mark, since)) = &self.mark {
                if !output.position.at.covers(mark) {
                    if since.elapsed() > PATIENCE {
                        output.set_waiting(Some(format!(
                            "a snapshot waits until the stream has reached {mark}"
                        )));
                    }
                    return Ok(());
                }
                self.mark = None;
                self.release(output).await?;
            }
            output.snapshots.sweep_next(output.tables.keys().map(Into::into));
            let running = output.snapshots.table().map(|it| TableName::from(&it));
            let is_idle = running.is_none();
            cascades.is_repairing &= !is_idle;
            let Some(name) =
                running.or_else(|| Some(output.position.cascaded.first()?.table.clone()))
            else {
                output.set_waiting(None);
                return Ok(());
            };
            let started = clock::instant();
            if self.retry_at.is_some_and(|it| started < it) {
                return Ok(());
            }
            let result = match is_idle {
                true => Box::pin(cascades.repair(self.capture, output)).await.map_err(Failure::new),
                false => Box::pin(self.step(&name, output)).await,
            };
            if result.is_err() {
                output.snapshots.discard();
                // The stream gets most of the time.
                self.retry_at = Some(clock::instant() + RETRY_PAUSE_MIN.max(3 * started.elapsed()));
            } else if output.snapshots.is_holding() && !cascades.of(&name).is_empty() {
                // A cascade has no event that would replace a held row, so all later changes must follow the rows.
                self.release(output).await?;
            }
            output.set_waiting(
                result.err().map(|why| format!("the snapshot of {name} waits: {}", why.message)),
            );
        }
    }

    async fn release(&mut self, output: &mut Output<'_>) -> Result<(), SourceError> {
        output.pause(false).await?;
        let events = output.snapshots.release().into_iter();
        let records: Vec<Record> = events
            .map(|event| {
                let fault = self.faults.remove(&event.id);
                (event, fault)
            })
            .collect();
        if records.is_empty() {
            return Ok(());
        }
        output.add(records, clock::now_ms());
        // A change would have to wait behind all chunks that are read ahead.
        output.commit().await
    }

    async fn step(&mut self, name: &TableName, output: &mut Output<'_>) -> Result<(), Failure> {
        let known =
            self.table.as_ref().filter(|(it, _)| it == name).map(|(_, shape)| shape.as_ref());
        if matches!(known, Some(None)) || !self.capture.captures(name) {
            self.table = None;
            output.snapshots.remove(&name.into());
            return Ok(());
        }
        // Changes must not wait for this step, and the keys of a copy must include those of all earlier events.
        output.commit_events().await.map_err(Failure::new)?;
        if known.flatten().is_some_and(|shape| output.leaves_out(name, shape)) {
            self.table = None;
            output.snapshots.remove(&name.into());
            return Ok(());
        }
        let step = match known.flatten() {
            Some(shape) => output.snapshots.next(&shape.key).await.map_err(Failure::new)?,
            None => None,
        };
        let mut session = self.spare.take(self.capture).await?;
        session.run("SET lock_wait_timeout = 1").await?;
        if step.is_some() {
            self.facts.settle(&mut session, &output.position.at, SETTLE_TIMEOUT).await?;
        }
        let layout = Layout::begin(self.capture, self.facts, &mut session, name).await?;
        if layout.is_none() && versioned_tables(&mut session).await?.contains(name) {
            output.omit_versioned(name).map_err(Failure::new)?;
        }
        let found = Some((name.clone(), layout.as_ref().map(|it| it.shape.clone())));
        match layout.zip(step).filter(|_| found == self.table) {
            Some((layout, Step::Page { after, truncates })) => {
                self.page(&mut session, name, layout, (after, truncates), output).await?;
            }
            Some((layout, Step::Keys { keys, writes_rows })) => {
                look_up(&mut session, name, layout, (&keys, writes_rows), output).await?;
            }
            None => self.limit = FIRST_CHUNK_ROWS,
        }
        session.run("COMMIT").await?;
        self.mark =
            Some((self.facts.mark(&mut session, &output.position.at).await?, clock::instant()));
        self.table = found;
        self.spare.put(session);
        Ok(())
    }

    async fn page(
        &mut self,
        session: &mut Session,
        name: &TableName,
        mut layout: Layout,
        (after, truncates): (Option<String>, bool),
        output: &mut Output<'_>,
    ) -> Result<(), Failure> {
        let key: Key =
            after.as_deref().and_then(|it| serde_json::from_str(it).ok()).unwrap_or_default();
        let started = clock::instant();
        let (rows, is_last) =
            layout.rows(session, &layout.select.behind(&key)?, self.limit, CHUNK_BYTES_MAX).await?;
        let is_slow = started.elapsed() > READ_TIME_MAX;
        let is_keyless = layout.shape.key.is_empty();
        if is_keyless
            && !rows.is_empty()
            && (self.capture.takes_snapshot || self.capture.has_copies || output.is_requested(name))
        {
            return Err(Failure::new(KEYLESS));
        }
        let first = after.is_none().then_some(SchemaChange::Create);
        if output.describe(name, &layout.shape, first) == Some(SchemaChange::Alter) {
            // The snapshot may have begun again.
            return Ok(());
        }
        if truncates {
            output.truncate(name, layout.header(Op::Truncate, event_id(name, &layout, "truncate")));
        }
        if is_keyless {
            output.snapshots.remove(&name.into());
            return Ok(());
        }
        let mut events = Vec::new();
        let mut bytes = 0;
        self.faults.clear();
        for row in &rows {
            let (event, fault) = record(name, &mut layout, row);
            bytes += event.data.as_ref().map_or(0, |it| it.bytes().len());
            self.faults.extend(fault.map(|reason| (event.id.clone(), reason)));
            events.push(event);
            if bytes >= CHUNK_BYTES_MAX {
                break;
            }
        }
        let last = rows[..events.len()].last().filter(|_| !is_last || events.len() < rows.len());
        let last = last.and_then(|row| serde_json::to_string(&layout.select.key_of(row)).ok());
        let fitting = CHUNK_BYTES_MAX * events.len() / bytes.max(1);
        let limit =
            if is_slow { (self.limit / 2).max(CHUNK_EVENTS_MAX / 16) } else { 8 * self.limit };
        self.limit = fitting.min(limit).clamp(1, CHUNK_EVENTS_MAX);
        output.snapshots.hold(events, last);
        Ok(())
    }
}

/// Writes a delete for each key that the table lacks, and with `writes_rows` the rows of the other keys.
///
/// A collation can make different keys equal, which [`cdc::Snapshots::observe`] would not notice. So these events are not
/// held back, and all later changes follow them. A row whose key is spelled differently follows the delete of that key.
async fn look_up(
    session: &mut Session,
    name: &TableName,
    mut layout: Layout,
    (keys, writes_rows): (&[String], bool),
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    let mut records = Vec::new();
    for keys in keys.chunks(KEYS_PER_STATEMENT) {
        let select = &layout.select_key;
        let literals: Vec<_> = keys.iter().map(|key| select.literals(key)).collect();
        let sql = select.rows(&select.any(literals.iter().flatten()), keys.len());
        let (rows, _) = session.page(&sql, usize::MAX).await?;
        let found: HashSet<_> = rows
            .iter()
            .filter_map(|row| select.literals(&object(select, &layout.shape.key, row)))
            .collect();
        let is_missing =
            |it: &Option<Vec<String>>| !it.as_ref().is_some_and(|it| found.contains(it));
        let wanted =
            select.any(literals.iter().filter(|it| writes_rows || is_missing(it)).flatten());
        let (rows, _) = layout.rows(session, &wanted, keys.len(), usize::MAX).await?;
        for (key, _) in keys.iter().zip(&literals).filter(|(_, it)| is_missing(it)) {
            let header = layout
                .header(Op::Delete, event_id(name, &layout, &format!("delete-{}", records.len())));
            records.extend(layout.converter.stale(header, &layout.select, key));
        }
        records.extend(rows.iter().map(|row| record(name, &mut layout, row)));
    }
    output.add(records, layout.read_ms);
    output.snapshots.hold(Vec::new(), None);
    output.snapshots.release();
    Ok(())
}

fn record(name: &TableName, layout: &mut Layout, row: &RawRow) -> Record {
    let header = layout.header(Op::Read, event_id(name, layout, &layout.select.key_text(row)));
    let mut record = layout.converter.incremental(header, row);
    record.0.extensions.extend(crate::schema::key_collations(&layout.shape));
    record
}

fn event_id(name: &TableName, layout: &Layout, end: &str) -> String {
    format!("incremental-{}/{}/{end}", layout.read_ms, name.to_string().escape_debug())
}
