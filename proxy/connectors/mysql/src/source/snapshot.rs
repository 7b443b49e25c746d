//! The first snapshot: copies tables before the stream, in the order of their keys, with one transaction for each page.

use std::time::Duration;

use connector::SourceError;
use events::event::Event;

use super::capture::Capture;
use super::facts::Facts;
use super::layout::{KEYLESS, Layout, versioned_tables};
use super::output::Output;
use super::position::Progress;
use crate::column::TableName;
use crate::select::Key;
use crate::session::{Failure, RawRow, Session};

const FIRST_PAGE_ROWS: usize = 128;
const PAGE_ROWS_MAX: usize = 16_384;
/// A page is read completely before its events are passed on, so a slow flow keeps no transaction open.
const PAGE_BYTES_MAX: usize = 8 << 20;
const SETTLE_TIMEOUT: Duration = Duration::from_secs(20);
/// The position lists each table that waits for a snapshot beside the stream, and has no room for many more.
const ADDED_TABLES_MAX: usize = 200;

pub(super) struct Snapshot<'a> {
    pub capture: &'a Capture,
    pub facts: &'a Facts,
    pub session: &'a mut Session,
}

impl Snapshot<'_> {
    /// Finishes an interrupted snapshot, and then arranges those of the tables that were added to the flow.
    pub(super) async fn run(&mut self, output: &mut Output<'_>) -> Result<(), SourceError> {
        let wanted = &self.capture.selection;
        while self.capture.takes_snapshot
            && (output.position.snapshot.is_some()
                || output.position.copied.as_ref() != Some(wanted))
        {
            let fresh =
                || Progress { selection: wanted.clone(), table: None, key: Vec::new(), rows: 0 };
            let mut progress = output.position.snapshot.clone().unwrap_or_else(fresh);
            if progress.table.is_none() {
                progress = fresh();
            }
            let tables = self.remaining(&progress, output).await?;
            if progress.table.is_none()
                && output.position.copied.is_some()
                && tables.len() <= ADDED_TABLES_MAX
            {
                tables
                    .iter()
                    .for_each(|it| output.snapshots.add(&it.into(), self.capture.has_copies));
                break;
            }
            if !tables.is_empty() && progress.table.is_none() {
                let settled =
                    self.facts.settle(self.session, &output.position.at, SETTLE_TIMEOUT).await;
                settled.map_err(|it| it.during("the snapshot waits"))?;
            }
            for table in tables {
                if progress.table.as_ref() != Some(&table) {
                    (progress.table, progress.key, progress.rows) =
                        (Some(table.clone()), Vec::new(), 0);
                }
                let copied = self.copy(&table, &mut progress, output).await;
                copied
                    .map_err(|why| SourceError(format!("the snapshot of {table} failed: {why}")))?;
            }
            if self.capture.has_copies {
                output.position.overlap =
                    Some(self.facts.mark(self.session, &output.position.at).await?);
            }
            if self.capture.was_reset && output.position.copied.is_none() {
                output.snapshots.sweep_all();
            }
            (output.position.copied, output.position.snapshot) = (Some(progress.selection), None);
        }
        (output.position.copied, output.position.snapshot) = (Some(wanted.clone()), None);
        output.flush(false).await
    }

    /// The first rows of the tables.
    pub(super) async fn sample(&mut self, count: usize) -> Result<Vec<Event>, SourceError> {
        let mut events = Vec::new();
        for table in self.capture.list_tables(self.session).await?.0 {
            if events.len() >= count {
                break;
            }
            let page = self.page(&table, &Key::new(), count - events.len()).await?;
            let Some((mut layout, rows, _)) = page else { continue };
            for row in &rows {
                let records = layout.records(format!("sample/{}", events.len()), row);
                events.extend(records.into_iter().map(|(event, _)| event));
            }
        }
        Ok(events)
    }

    async fn remaining(
        &mut self,
        progress: &Progress,
        output: &mut Output<'_>,
    ) -> Result<Vec<TableName>, SourceError> {
        let (mut tables, unmatched) = self.capture.list_tables(self.session).await?;
        // The binlog also has the tables that the account cannot see. Their snapshot would be missing without notice.
        if let (Some(pattern), None) = (unmatched.first(), &progress.table) {
            return Err(SourceError(format!(
                "no table matches `{pattern}`; create the table, grant SELECT on it, or remove it from `tables`"
            )));
        }
        let selected = self.capture.patterns_of(&progress.selection)?;
        let copied = output.position.copied.as_ref();
        let copied = copied.map(|it| self.capture.patterns_of(it)).transpose()?;
        tables.retain(|name| {
            Some(name) >= progress.table.as_ref()
                && selected.matches(&name.database, &name.table)
                && !copied.as_ref().is_some_and(|it| it.matches(&name.database, &name.table))
        });
        Ok(tables)
    }

    async fn copy(
        &mut self,
        table: &TableName,
        progress: &mut Progress,
        output: &mut Output<'_>,
    ) -> Result<(), SourceError> {
        let mut limit = FIRST_PAGE_ROWS;
        let prefix =
            format!("snapshot-{}/{}", self.capture.started_ms, table.to_string().escape_debug());
        loop {
            let Some((mut layout, rows, is_last)) = self.page(table, &progress.key, limit).await?
            else {
                if versioned_tables(self.session).await?.contains(table) {
                    output.omit_versioned(table)?;
                }
                return Ok(());
            };
            if output.leaves_out(table, &layout.shape) {
                return Ok(());
            }
            if layout.shape.key.is_empty() && !rows.is_empty() {
                return Err(SourceError::new(KEYLESS));
            }
            let first = progress.key.is_empty().then_some(cdc::SchemaChange::Create);
            output.describe(table, &layout.shape, first);
            let mut bytes = 0;
            for (index, row) in rows.iter().enumerate() {
                let id = format!("{prefix}/{}", layout.select.key_text(row));
                output.add(layout.records(id, row), layout.read_ms);
                bytes += row.iter().flatten().map(|it| it.len() + size_of_val(it)).sum::<usize>();
                progress.rows += 1;
                if output.is_full() || index + 1 == rows.len() {
                    progress.key = layout.select.key_of(row);
                    output.position.snapshot = Some(progress.clone());
                }
                if output.is_full() {
                    output.flush(false).await?;
                }
            }
            if is_last {
                // The last rows are committed together with the end of the snapshot, or with the next table.
                return Ok(());
            }
            output.pause(false).await?;
            let fitting = PAGE_BYTES_MAX / 2 * rows.len() / bytes.max(1);
            limit = fitting.clamp(1, PAGE_ROWS_MAX.min(4 * limit));
        }
    }

    /// Returns rows and whether they are the last ones, or `None` if the table no longer exists.
    async fn page(
        &mut self,
        table: &TableName,
        after: &Key,
        limit: usize,
    ) -> Result<Option<(Layout, Vec<RawRow>, bool)>, Failure> {
        let Some(layout) = Layout::begin(self.capture, self.facts, self.session, table).await?
        else {
            return Ok(None);
        };
        let (rows, is_last) =
            layout.rows(self.session, &layout.select.behind(after)?, limit, PAGE_BYTES_MAX).await?;
        self.session.run("COMMIT").await?;
        Ok(Some((layout, rows, is_last)))
    }
}
