//! Turns the rows of one table into change events.

use cdc::{Envelope, Header, Op, Row, Writer};
use connector::percent_encode;
use events::event::Event;

use super::capture::Capture;
use crate::column::{Column, Kind, TableName, fill};
use crate::select::Select;
use crate::session::RawRow;

/// An event, and the reason why it is a dead letter, if it is one.
pub(super) type Record = (Event, Option<String>);

#[derive(Debug)]
pub(super) struct Converter {
    pub writer: Writer,
    columns: Vec<Column>,
    before: Row,
    after: Row,
}

/// The attribute `source` of the events.
pub(super) fn source_uri(capture: &Capture, database: &str) -> String {
    format!("mysql://{}/{}", capture.server.address, percent_encode(database))
}

impl Converter {
    pub(super) fn new(
        capture: &Capture,
        is_mariadb: bool,
        name: &TableName,
        columns: Vec<Column>,
        key: &[usize],
    ) -> Self {
        let describe = |column: &Column| cdc::Column {
            name: column.name.clone(),
            type_name: column.type_name.clone(),
            sql_type: column.sql_type(),
        };
        let table = cdc::Table {
            kind: "mysql",
            connector: if is_mariadb { "mariadb" } else { "mysql" },
            flow: capture.flow.clone(),
            source: source_uri(capture, &name.database),
            database: name.database.clone(),
            schema: None,
            name: name.table.clone(),
            columns: columns.iter().map(describe).collect(),
            key: key.to_vec(),
        };
        let row = Row::new(capture.format.envelope);
        Self {
            writer: Writer::new(table, capture.format),
            columns,
            before: row.clone(),
            after: row,
        }
    }

    /// For events without a row.
    pub(super) fn named(capture: &Capture, is_mariadb: bool, name: &TableName) -> Self {
        Self::new(capture, is_mariadb, name, Vec::new(), &[])
    }

    /// A row of a snapshot beside the stream.
    pub(super) fn incremental(&mut self, header: Header<'_>, values: &RawRow) -> Record {
        let fault = fill(&mut self.after, &self.columns, values);
        (self.writer.incremental(header, &self.after), fault)
    }

    /// The delete of a row that only a copy has. `key` is a JSON object with the copy's values.
    pub(super) fn stale(&mut self, header: Header<'_>, select: &Select, key: &str) -> Vec<Record> {
        let fields = cdc::parse_row(key.as_bytes()).unwrap_or_default();
        let row = &mut self.before;
        row.clear();
        for (index, column) in self.columns.iter().enumerate() {
            let Some(field) =
                select.key.iter().position(|place| *place == index).and_then(|at| fields.get(at))
            else {
                row.absent();
                continue;
            };
            if select.write_as_own(index, field, row).is_some() {
                continue;
            }

            // The column cannot hold this value, so only the copy has ever had it.
            match (field.bytes(), field.value.text()) {
                (Ok(bytes), _) if column.kind == Kind::Binary => row.bytes(&bytes),
                (_, Some(text)) if row.envelope() == Envelope::Canal => row.text(text),
                _ => row.raw(|out| field.value.write(out)),
            }
        }
        let event = self.writer.incremental(header, &self.before);
        self.with_tombstone(vec![(event, None)])
    }

    /// Returns one record, or a delete and an insert if an update has changed the key. A tombstone can follow a delete.
    pub(super) fn records<V: AsRef<[u8]>>(
        &mut self,
        header: Header<'_>,
        before: Option<&[Option<V>]>,
        after: Option<&[Option<V>]>,
    ) -> Vec<Record> {
        let old_fault = before.and_then(|values| fill(&mut self.before, &self.columns, values));
        let new_fault = after.and_then(|values| fill(&mut self.after, &self.columns, values));
        let before = before.map(|_| &self.before);
        let after = after.map(|_| &self.after);
        if header.op == Op::Update && self.writer.is_key_changed(&self.before, &self.after) {
            let delete = Header { op: Op::Delete, id: format!("{}/old", header.id), ..header };
            let records = vec![
                (self.writer.event(delete, before, after), old_fault),
                (self.writer.event(Header { op: Op::Insert, ..header }, None, after), new_fault),
            ];
            return self.with_tombstone(records);
        }
        let event = self.writer.event(header, before, after);
        self.with_tombstone(vec![(event, new_fault.or(old_fault))])
    }

    fn with_tombstone(&self, mut records: Vec<Record>) -> Vec<Record> {
        if let Some(tombstone) = self.writer.tombstone(&records[0].0) {
            records.insert(1, (tombstone, None));
        }
        records
    }
}
