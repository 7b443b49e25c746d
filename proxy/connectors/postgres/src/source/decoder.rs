//! Turns the changes of rows in the stream into events.

use cdc::{Header, Op, Row};
use remoting::clock;

use super::config::{Config, Session};
use super::output::Output;
use super::pgoutput::{RowChange, Transaction, Tuple};
use super::position::{Due, Lsn};
use super::table::Table;
use super::visibility;
use crate::client::{Error, Result};
use crate::tables;
use crate::values::{Cell, Converter};

/// The stream can have a transaction before other sessions see it, for example while it waits for a standby.
const VISIBILITY_ATTEMPTS: u32 = 6000;

#[derive(Debug)]
pub(super) struct Decoder {
    converter: Converter,
    before: Row,
    after: Row,
    log: String,
    /// The last transaction that other sessions are known to see.
    visible: Option<Lsn>,
    has_copies: bool,
}

/// The result of reading the values that a change lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Completion {
    Done,
    /// A later change has deleted the row or changed its key.
    NoRow,
    /// The table is locked, or it has been altered since the change.
    Unreadable,
}

/// The place of one change.
#[derive(Debug, Clone, Copy)]
pub(super) struct Place {
    pub(super) transaction: Transaction,
    /// The number of the change in its transaction, starting at 1.
    pub(super) row: u64,
    pub(super) lsn: Lsn,
}

impl Place {
    pub(super) fn id(&self, suffix: &str) -> String {
        format!("{:X}-{}{suffix}", self.transaction.commit.0, self.row)
    }
}

impl Decoder {
    pub(super) fn new(config: &Config, money_scale: usize) -> Self {
        let before = Row::new(config.format.envelope);
        let after = Row::new(config.format.envelope);
        Self {
            converter: Converter::new(money_scale),
            before,
            after,
            log: String::new(),
            visible: None,
            has_copies: config.setup.has_copies,
        }
    }

    pub(super) fn truncation(&mut self, table: &mut Table, place: Place, output: &mut Output) {
        self.converter.has_invalid_text = false;
        let id = place.id(&format!("-t{}", table.oid));
        self.emit(Op::Truncate, id, false, table, place, output);
    }

    /// `session` reads values that the stream omits.
    pub(super) async fn change(
        &mut self,
        session: &mut Session,
        table: &mut Table,
        change: RowChange<'_>,
        place: Place,
        output: &mut Output,
    ) -> Result<()> {
        if change
            .old
            .iter()
            .chain(&change.new)
            .any(|tuple| tuple.count != table.layout.identity.len())
        {
            return Err(Error::malformed());
        }
        self.converter.has_invalid_text = false;
        if change.old.is_some() {
            let cells = table.layout.project(old_cells(table, &change));
            convert(&mut self.converter, table, cells, &mut self.before);
        }
        let Some(new) = &change.new else {
            self.after.clear();
            self.emit(Op::Delete, place.id(""), true, table, place, output);
            return Ok(());
        };
        convert(&mut self.converter, table, new_cells(table, &change, new), &mut self.after);
        let is_moved =
            change.old.is_some() && table.writer.is_key_changed(&self.before, &self.after);
        let is_changed = |at: &usize| self.before.get(*at) != self.after.get(*at);
        if self.has_copies && change.is_old_complete && table.deferrable.iter().any(is_changed) {
            // The row can overwrite another one in a copy, which gives up this key later in the transaction.
            output.renew(table.root, Due::Stale);
        }
        // A consumer has no earlier row with a new key, or before the table's snapshot has ended.
        let is_partial = (0..table.types.len()).any(|at| self.after.get(at).is_none());
        let is_pending = is_partial && is_pending(table, output);
        let mut completion = Completion::Done;
        if is_pending || is_partial && is_moved {
            let cells: Vec<_> = new_cells(table, &change, new).collect();
            let completing = self.complete(session, table, &cells, place.transaction, is_pending);
            completion = Box::pin(completing).await?;
        }
        if is_moved {
            self.emit(Op::Delete, place.id("-d"), true, table, place, output);
        }
        if completion != Completion::Done {
            if self.has_copies {
                // A copy would get nulls. A later change or the snapshot has the whole row, if it still exists.
                if completion == Completion::Unreadable || !is_pending {
                    output.renew(table.root, Due::Stale);
                }
                return Ok(());
            }
            output.snapshots.discard();
        }
        let op = if change.is_insert || is_moved { Op::Insert } else { Op::Update };
        self.emit(op, place.id(""), change.is_old_complete && !is_moved, table, place, output);
        Ok(())
    }

    fn emit(
        &mut self,
        op: Op,
        id: String,
        has_before: bool,
        table: &mut Table,
        place: Place,
        output: &mut Output,
    ) {
        self.log.clear();
        for (label, number) in
            [(",\"txId\":", place.transaction.xid.into()), (",\"lsn\":", place.lsn.0)]
        {
            self.log.push_str(label);
            self.log.push_str(itoa::Buffer::new().format::<u64>(number));
        }
        let changed_ms = place.transaction.committed_ms;
        let header = Header { op, id, changed_ms, now_ms: clock::now_ms(), log: &self.log };
        let after = Some(&self.after)
            .filter(|it| op != Op::Truncate && (op != Op::Delete || it.size() > 0));
        let event = table.writer.event(header, has_before.then_some(&self.before), after);
        output.push_change(table, event, self.converter.has_invalid_text);
        output.chunk.stored_ms = Some(changed_ms);
    }

    /// Reads the unchanged large values of a row. If the row has changed again, later events correct the result.
    async fn complete(
        &mut self,
        session: &mut Session,
        table: &Table,
        cells: &[Cell<'_>],
        transaction: Transaction,
        is_pending: bool,
    ) -> Result<Completion> {
        let Some(query) = table.query_for_unchanged(cells) else {
            return Ok(Completion::Unreadable);
        };
        if self.visible != Some(transaction.commit) {
            visibility::wait(session, &mut vec![transaction.xid], VISIBILITY_ATTEMPTS).await?;
            self.visible = Some(transaction.commit);
        }
        let wait = if is_pending { "1ms" } else { "30s" };
        let query = format!("SET LOCAL lock_timeout = '{wait}'; {query}");
        let rows = match tables::read(&mut session.client, &query, 1).await {
            Ok(rows) => rows,
            // The table or a column has been dropped, renamed or given another type since the change.
            Err(error)
                if matches!(error.code.as_str(), "42P01" | "42703" | "3F000" | "22P02")
                    || is_pending && error.code == "55P03" =>
            {
                return Ok(Completion::Unreadable);
            }
            Err(error) => return Err(error.during("read the unchanged large values of a row")),
        };
        let Some(row) = rows.first().filter(|it| tables::is_found(it)) else {
            return Ok(Completion::NoRow);
        };
        let mut found = tables::cells(row)?.into_iter().skip(1 + table.shape.key.len());
        let cells = cells.iter().map(|cell| match cell {
            Cell::Unchanged => found.next().unwrap_or(Cell::Unchanged),
            known => *known,
        });
        convert(&mut self.converter, table, cells, &mut self.after);
        Ok(Completion::Done)
    }
}

fn is_pending(table: &Table, output: &Output) -> bool {
    let mut names = table.child.iter().chain([&table.name]);
    [table.oid, table.root].iter().any(|oid| output.position.due.contains_key(oid))
        || names.any(|name| output.snapshots.is_pending(name))
}

fn convert<'a>(
    converter: &mut Converter,
    table: &Table,
    cells: impl Iterator<Item = Cell<'a>>,
    row: &mut Row,
) {
    row.clear();
    for (kind, cell) in table.types.iter().zip(cells) {
        converter.push(*kind, cell, row);
    }
}

/// The old values, without the nulls that stand for columns outside the key.
fn old_cells<'a>(table: &Table, change: &RowChange<'a>) -> impl Iterator<Item = Cell<'a>> {
    let cells = change.old.clone().into_iter().flatten().zip(&table.layout.identity);
    let is_complete = change.is_old_complete;
    cells.map(
        move |(cell, is_identity)| {
            if is_complete || *is_identity { cell } else { Cell::Unchanged }
        },
    )
}

/// The new values. An unchanged value is taken from the old row if that has it.
fn new_cells<'a>(
    table: &Table,
    change: &RowChange<'a>,
    new: &Tuple<'a>,
) -> impl Iterator<Item = Cell<'a>> {
    let mut old = old_cells(table, change);
    table.layout.project(new.clone().map(move |cell| match (cell, old.next()) {
        (Cell::Unchanged, Some(old @ Cell::Text(_))) => old,
        _ => cell,
    }))
}
