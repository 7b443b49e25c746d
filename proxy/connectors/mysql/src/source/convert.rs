//! Turns the rows of one table into change events.

use cdc::{Header, Op, Row, Writer};
use connector::percent_encode;
use events::event::Event;

use super::capture::Capture;
use crate::column::{Column, TableName, fill};

/// An event, and the reason why it is a dead letter, if it is one.
pub(super) type Record = (Event, Option<String>);

#[derive(Debug)]
pub(super) struct Converter {
    writer: Writer,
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
        let describe = |(index, column): (usize, &Column)| cdc::Column {
            name: column.name.clone(),
            type_name: column.type_name.clone(),
            sql_type: column.sql_type(),
            is_key: key.contains(&index),
        };
        let table = cdc::Table {
            kind: "mysql",
            connector: if is_mariadb { "mariadb" } else { "mysql" },
            flow: capture.flow.clone(),
            source: source_uri(capture, &name.database),
            database: name.database.clone(),
            schema: None,
            name: name.table.clone(),
            columns: columns.iter().enumerate().map(describe).collect(),
        };
        let row = Row::new(capture.envelope);
        Self {
            writer: Writer::new(table, capture.envelope),
            columns,
            before: row.clone(),
            after: row,
        }
    }

    /// Returns one record, or a delete and an insert if an update has changed the key.
    pub(super) fn records<V: AsRef<[u8]>>(
        &mut self,
        header: Header<'_>,
        before: Option<&[Option<V>]>,
        after: Option<&[Option<V>]>,
    ) -> Vec<Record> {
        let old_fault = before.and_then(|values| fill(&mut self.before, &self.columns, values));
        let new_fault = after.and_then(|values| fill(&mut self.after, &self.columns, values));
        let (before, after) = (before.map(|_| &self.before), after.map(|_| &self.after));
        if header.op == Op::Update && self.writer.is_key_changed(&self.before, &self.after) {
            let delete = Header { op: Op::Delete, id: format!("{}/old", header.id), ..header };
            return vec![
                (self.writer.event(delete, before, None), old_fault),
                (self.writer.event(Header { op: Op::Insert, ..header }, None, after), new_fault),
            ];
        }
        vec![(self.writer.event(header, before, after), new_fault.or(old_fault))]
    }
}
