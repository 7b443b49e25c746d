//! Turns the rows that a snapshot reads from one table into events.

use cdc::{Envelope, Header, Op, Row, SchemaChange, Value};
use events::event::Event;
use remoting::clock;

use super::config::{Config, Session};
use super::output::Output;
use super::position::Lsn;
use super::table::Table;
use crate::client::{Cursor, Error, Message, Result};
use crate::definition::{Definition, PAGE_BYTES_MAX};
use crate::tables;
use crate::values::{Cell, Converter};

#[derive(Debug)]
pub(super) struct Scan {
    pub(super) table: Table,
    pub(super) definition: Definition,
    /// The indexes of the key's columns, in the order of the key. A table with `REPLICA IDENTITY FULL` may have none.
    pub(super) key: Vec<usize>,
    pub(super) started_ms: i64,
    /// The indexes of all columns.
    all: Vec<usize>,
    converter: Converter,
    row: Row,
    /// The beginning of each event's id.
    prefix: String,
    log: String,
    count: u64,
}

/// Some rows in the order of their keys.
#[derive(Debug)]
pub(super) struct Page {
    pub(super) rows: Vec<Message>,
    /// The key of the last row, unless the table has no more rows.
    pub(super) last_key: Option<String>,
}

impl Scan {
    pub(super) fn new(
        definition: Definition,
        session: &Session,
        config: &Config,
        lsn: Lsn,
        prefix: String,
    ) -> Result<Self> {
        Ok(Self {
            table: Table::current(config, &definition),
            key: definition.places(&definition.shape.key)?,
            all: (0..definition.columns.len()).collect(),
            definition,
            started_ms: clock::now_ms(),
            converter: Converter::new(session.money_scale),
            row: Row::new(config.format.envelope),
            prefix: prefix + "-",
            log: format!(",\"txId\":null,\"lsn\":{}", lsn.0),
            count: 0,
        })
    }

    /// A query for all rows behind the key with these values.
    pub(super) fn query(&self, after: &[String]) -> String {
        self.definition.scan(&self.all, &self.key, after)
    }

    /// Writes the table's definition, and a truncation if `truncates` is set.
    pub(super) fn begin(&mut self, output: &mut Output, truncates: bool) {
        // An interrupted first snapshot continues behind its last key.
        let change = if output.position.after.is_empty() {
            SchemaChange::Create
        } else {
            SchemaChange::Repeat
        };
        output.announce(&self.table, change, self.started_ms);
        if truncates {
            let id = format!("{}0", self.prefix);
            let changed_ms = self.started_ms;
            let header =
                Header { op: Op::Truncate, id, changed_ms, now_ms: changed_ms, log: &self.log };
            output.push(self.table.writer.event(header, None, None), false);
        }
    }

    /// Writes a row that fits together exactly with the stream.
    pub(super) fn push(
        &mut self,
        row: &Message,
        config: &Config,
        output: &mut Output,
    ) -> Result<()> {
        if row.is_cut {
            output.reject_large_row(config, self.next_id(), &self.table.name.to_string());
        } else {
            output.push(self.event(row)?, self.converter.has_invalid_text);
        }
        Ok(())
    }

    pub(super) fn event(&mut self, row: &Message) -> Result<Event> {
        let mut cursor = Cursor(&row.body);
        cursor.u16()?;
        self.clear();
        for kind in &self.table.types {
            let cell = cursor.value()?.map_or(Cell::Null, Cell::Text);
            self.converter.push(*kind, cell, &mut self.row);
        }
        let id = self.next_id();
        let changed_ms = self.started_ms;
        let now_ms = clock::now_ms();
        let header = Header { op: Op::Read, id, changed_ms, now_ms, log: &self.log };
        Ok(self.table.writer.event(header, None, Some(&self.row)))
    }

    /// Reads at most `count` rows behind the key `after`.
    pub(super) async fn page(
        &mut self,
        session: &mut Session,
        after: Option<&str>,
        count: usize,
    ) -> Result<Page> {
        let after = after.map(|it| self.definition.key_values(&self.key, it)).transpose()?;
        let query = self.definition.page(&self.all, &self.key, &after.unwrap_or_default(), count);
        let rows = tables::read(&mut session.client, &query, 2 * PAGE_BYTES_MAX).await?;
        let Some(last) = rows.last() else { return Ok(Page { rows, last_key: None }) };
        let cells = tables::cells(last)?;
        let (Some(Cell::Text(counted)), true) = (cells.last(), cells.len() > self.all.len()) else {
            return Err(Error::malformed());
        };
        // The server counts compressed values, and the client counts their text.
        let counted: usize = String::from_utf8_lossy(counted).parse().unwrap_or(usize::MAX);
        let received: usize = rows.iter().map(|it| it.body.len()).sum();
        let is_cut = rows.len() >= count
            || counted.max(received) >= PAGE_BYTES_MAX
            || rows.iter().any(|it| it.is_cut);
        let key = self.key.iter().map(|at| cells[*at]);
        let last_key =
            is_cut.then(|| tables::object(&mut self.converter, &self.definition, &self.key, key));
        Ok(Page { rows, last_key })
    }

    /// The events of rows that run beside the stream, and in which the columns follow `skipped` values. A row with invalid
    /// text becomes a dead letter at once.
    pub(super) fn incremental(
        &mut self,
        rows: &[Message],
        skipped: usize,
        output: &mut Output,
    ) -> Result<Vec<Event>> {
        let mut events = Vec::with_capacity(rows.len());
        for row in rows {
            self.clear();
            for (kind, cell) in
                self.table.types.iter().zip(tables::cells(row)?.into_iter().skip(skipped))
            {
                self.converter.push(*kind, cell, &mut self.row);
            }
            match self.write(Op::Read) {
                event if self.converter.has_invalid_text => output.push(event, true),
                event => events.push(event),
            }
        }
        Ok(events)
    }

    /// Writes a delete for each of `keys` that the table lacks, and with `writes_rows` returns the rows of the others.
    /// A delete need not be held, because the stream has yet to pass on every later change of its key.
    pub(super) async fn look_up(
        &mut self,
        session: &mut Session,
        keys: &[String],
        writes_rows: bool,
        output: &mut Output,
    ) -> Result<Vec<Event>> {
        let columns = if writes_rows { &self.all[..] } else { &[] };
        let (rows, invalid) =
            tables::look_up(&mut session.client, &self.definition, columns, &self.key, keys)
                .await?;
        let (found, missing): (Vec<_>, Vec<_>) = rows.into_iter().partition(tables::is_found);
        for row in &missing {
            let cells = tables::cells(row)?;
            self.delete(output, |converter, row, place, kind| {
                converter.push(kind, cells.get(1 + place).copied().unwrap_or(Cell::Null), row);
            });
        }
        for key in invalid {
            let fields = cdc::parse_row(key.as_bytes()).map_err(Error::new)?;
            self.delete(output, |_, row, place, _| match fields.get(place).map(|it| &it.value) {
                Some(value) if row.envelope() == Envelope::Debezium => {
                    row.raw(|out| value.write(out))
                }
                value => row.text(value.and_then(Value::text).unwrap_or_default()),
            });
        }
        self.incremental(if writes_rows { &found } else { &[] }, 1 + self.key.len(), output)
    }

    /// `value` appends the key's column with this place in the key.
    fn delete(
        &mut self,
        output: &mut Output,
        value: impl Fn(&mut Converter, &mut Row, usize, crate::types::Type),
    ) {
        self.clear();
        for (at, kind) in self.table.types.iter().enumerate() {
            match self.key.iter().position(|it| *it == at) {
                Some(place) => value(&mut self.converter, &mut self.row, place, *kind),
                None => self.row.absent(),
            }
        }
        let event = self.write(Op::Delete);
        output.push_change(&self.table, event, self.converter.has_invalid_text);
    }

    fn write(&mut self, op: Op) -> Event {
        let id = self.next_id();
        let changed_ms = self.started_ms;
        let now_ms = clock::now_ms();
        self.table
            .writer
            .incremental(Header { op, id, changed_ms, now_ms, log: &self.log }, &self.row)
    }

    fn clear(&mut self) {
        self.row.clear();
        self.converter.has_invalid_text = false;
    }

    fn next_id(&mut self) -> String {
        self.count += 1;
        [&self.prefix, itoa::Buffer::new().format(self.count)].concat()
    }
}
