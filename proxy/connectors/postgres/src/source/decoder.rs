//! Turns the changes of rows in the stream into events.

use std::time::Duration;

use cdc::{Header, Op, Row};
use remoting::clock;

use super::config::{Config, Session};
use super::output::Output;
use super::pgoutput::{RowChange, Transaction, Tuple};
use super::position::Lsn;
use super::table::Table;
use crate::client::{Error, Record, Result, within};
use crate::values::{Cell, Converter};

/// The stream can have a transaction before other sessions see it, for example while it waits for a standby.
const VISIBILITY_WAIT: Duration = Duration::from_secs(30);
const VISIBILITY_PAUSE: Duration = Duration::from_millis(5);

#[derive(Debug)]
pub(super) struct Decoder {
    converter: Converter,
    before: Row,
    after: Row,
    log: String,
    /// The last transaction that other sessions are known to see.
    visible: Option<Lsn>,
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
        let (before, after) = (Row::new(config.envelope), Row::new(config.envelope));
        Self {
            converter: Converter::new(money_scale),
            before,
            after,
            log: String::new(),
            visible: None,
        }
    }

    pub(super) fn truncation(&mut self, table: &mut Table, place: Place, output: &mut Output) {
        self.converter.has_invalid_text = false;
        let id = place.id(&format!("-t{}", table.relation.oid));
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
        if change.old.iter().chain(&change.new).any(|tuple| tuple.count != table.types.len()) {
            return Err(Error::malformed());
        }
        self.converter.has_invalid_text = false;
        if change.old.is_some() {
            convert(&mut self.converter, table, old_cells(table, &change), &mut self.before);
        }
        let Some(new) = &change.new else {
            self.emit(Op::Delete, place.id(""), true, table, place, output);
            return Ok(());
        };
        convert(&mut self.converter, table, new_cells(table, &change, new), &mut self.after);
        if change.old.is_none() || !table.writer.is_key_changed(&self.before, &self.after) {
            let op = if change.is_insert { Op::Insert } else { Op::Update };
            self.emit(op, place.id(""), change.is_old_complete, table, place, output);
            return Ok(());
        }
        if (0..table.types.len()).any(|at| self.after.get(at).is_none()) {
            let cells: Vec<_> = new_cells(table, &change, new).collect();
            Box::pin(self.complete(session, table, &cells, place.transaction)).await?;
        }
        self.emit(Op::Delete, place.id("-d"), true, table, place, output);
        self.emit(Op::Insert, place.id(""), false, table, place, output);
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
        let after = matches!(op, Op::Insert | Op::Update).then_some(&self.after);
        output.push(
            table.writer.event(header, has_before.then_some(&self.before), after),
            &self.converter,
        );
        output.chunk.stored_ms = Some(changed_ms);
    }

    /// Reads the unchanged large values of a row whose key has changed, because a consumer has no earlier row with the
    /// new key. If the row has changed again, later events correct the result.
    async fn complete(
        &mut self,
        session: &mut Session,
        table: &Table,
        cells: &[Cell<'_>],
        transaction: Transaction,
    ) -> Result<()> {
        let text = |at: &usize| match cells[*at] {
            Cell::Text(bytes) => String::from_utf8(bytes.to_vec()).ok(),
            _ => None,
        };
        let key: Option<Vec<String>> = table.key.iter().map(text).collect();
        let Some(key) = key.filter(|_| !table.from.is_empty()) else { return Ok(()) };
        if self.visible != Some(transaction.commit) {
            let waited =
                within(VISIBILITY_WAIT, wait_until_visible(session, transaction.xid)).await;
            waited.map_err(|error| {
                error.during("wait for a committed transaction to become visible")
            })?;
            self.visible = Some(transaction.commit);
        }
        let missing = (0..cells.len()).filter(|at| cells[*at] == Cell::Unchanged);
        let record = match session.client.query(&table.select(missing, "=", &key)).await {
            Ok(mut records) => records.pop().unwrap_or_default(),
            // The table or a column has been dropped, renamed or given another type since the change.
            Err(error) if matches!(error.code.as_str(), "42P01" | "42703" | "3F000" | "22P02") => {
                Record::default()
            }
            Err(error) => {
                return Err(error.during("read the large values of a row whose key has changed"));
            }
        };
        let mut found =
            record.0.iter().map(|value| value.as_deref().map_or(Cell::Null, Cell::Text));
        let cells = cells.iter().map(|cell| match cell {
            Cell::Unchanged => found.next().unwrap_or(Cell::Unchanged),
            known => *known,
        });
        convert(&mut self.converter, table, cells, &mut self.after);
        Ok(())
    }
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
    let cells = change.old.clone().into_iter().flatten().zip(&table.relation.columns);
    let is_complete = change.is_old_complete;
    cells.map(
        move |(cell, column)| {
            if is_complete || column.is_identity { cell } else { Cell::Unchanged }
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
    new.clone().map(move |cell| match (cell, old.next()) {
        (Cell::Unchanged, Some(old @ Cell::Text(_))) => old,
        _ => cell,
    })
}

async fn wait_until_visible(session: &mut Session, xid: u32) -> Result<()> {
    // The stream has only the low half of the id. The whole id is the one nearest to the snapshot's.
    let query = format!(
        "SELECT txid_visible_in_snapshot(newest + ({xid} - newest)::bit(32)::int, snapshot)
         FROM txid_current_snapshot() snapshot, txid_snapshot_xmax(snapshot) newest"
    );
    while !session.client.query_one(&query).await?.flag(0) {
        tokio::time::sleep(VISIBILITY_PAUSE).await;
    }
    Ok(())
}
