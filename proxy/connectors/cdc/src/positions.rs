//! Decides from the rows of `ferromq_positions` which events a SQL target has written already.
//!
//! The row of a stream covers all of its events up to a position. While one table waits, that row
//! stays behind, and each table that continues has a row of its own. An event is written if either
//! row covers it. Every transaction locks the row of the stream before it reads the others.

use std::collections::BTreeMap;
use std::ops::Range;

use connector::{Delivery, SinkError};

use crate::parameters::{Mode, TargetOptions};

/// A row of `ferromq_positions`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredPosition {
    pub name: String,
    pub position: i64,
}

impl StoredPosition {
    /// The text with which the rows of the tables of a stream begin.
    pub fn table_prefix(stream: &str) -> String {
        format!("{stream}-")
    }

    /// The rows that a transaction stores when it writes these events.
    pub fn after(events: &[Delivery<'_>]) -> Vec<Self> {
        let Some(last) = events.last().and_then(|event| event.place) else { return Vec::new() };
        if !events[0].table_place.is_some_and(|place| place.is_ahead) {
            return vec![Self { name: last.stream.to_owned(), position: last.offset }];
        }

        let places = events.iter().filter_map(|event| event.table_place.zip(event.place));
        let tables: BTreeMap<u64, i64> =
            places.map(|(own, place)| (own.table, place.offset)).collect();
        let prefix = Self::table_prefix(last.stream);
        let row = |(table, position)| Self { name: format!("{prefix}{table:016x}"), position };
        tables.into_iter().map(row).collect()
    }
}

impl TargetOptions {
    /// The first run of events in a batch that no earlier attempt has written. It is empty only at
    /// the end of the batch. A copy waits if its database has gone back behind an event that it had
    /// committed.
    pub fn unwritten(
        &self,
        batch: &[Delivery<'_>],
        stored: &[StoredPosition],
    ) -> Result<Range<usize>, SinkError> {
        let Some(place) = batch.first().and_then(|event| event.place) else {
            return Ok(0..batch.len());
        };
        let covered = Covered::read(place.stream, stored);

        let accepted_table = batch[0].table_place.and_then(|place| place.accepted_table);
        if self.mode == Mode::Cdc && batch[0].accepted > Some(covered.up_to(accepted_table)) {
            return Err(SinkError::retryable(
                "the database lacks changes that the flow has already written, as after a restore, \
                 a failover to a standby that was behind, or a change of `url`; to continue with \
                 this database, run `ferromq flow skip FLOW TARGET`, and then `ferromq flow \
                 snapshot FLOW '*'`",
            ));
        }
        Ok(covered.first_gap(batch))
    }
}

/// The stored positions of one stream.
struct Covered {
    stream: i64,
    tables: BTreeMap<u64, i64>,
}

impl Covered {
    fn read(stream: &str, stored: &[StoredPosition]) -> Self {
        let prefix = StoredPosition::table_prefix(stream);
        let of_table = |row: &StoredPosition| {
            let table = u64::from_str_radix(row.name.strip_prefix(&prefix)?, 16).ok()?;
            Some((table, row.position))
        };

        let own = stored.iter().find(|row| row.name == stream);
        let tables = stored.iter().filter_map(of_table).collect();
        Self { stream: own.map_or(-1, |row| row.position), tables }
    }

    fn up_to(&self, table: Option<u64>) -> i64 {
        let own = table.and_then(|table| self.tables.get(&table));
        own.map_or(self.stream, |position| self.stream.max(*position))
    }

    fn first_gap(&self, batch: &[Delivery<'_>]) -> Range<usize> {
        let is_written = |event: &Delivery<'_>| {
            let table = event.table_place.map(|place| place.table);
            event.place.is_some_and(|place| place.offset <= self.up_to(table))
        };

        let start = batch.iter().take_while(|event| is_written(event)).count();
        let length = batch[start..].iter().take_while(|event| !is_written(event)).count();
        start..start + length
    }
}

#[cfg(test)]
mod tests {
    use connector::{Place, TablePlace};
    use events::event::Event;

    use super::*;

    #[test]
    fn an_event_is_written_if_the_row_of_its_stream_or_of_its_table_covers_it() {
        let event = Event::new("1", "/db", "postgres.insert");
        let change = |offset, table, is_ahead| Delivery {
            place: Some(Place { stream: "f.0", offset }),
            table_place: Some(TablePlace { table, is_ahead, accepted_table: None }),
            ..Delivery::new(&event, "")
        };
        let row = |name: &str, position| StoredPosition { name: name.to_owned(), position };

        let mut stored = StoredPosition::after(&[change(1, 0xa, false), change(2, 0xb, false)]);
        stored.extend(StoredPosition::after(&[change(4, 0xb, true), change(6, 0xb, true)]));
        assert_eq!(stored, [row("f.0", 2), row("f.0-000000000000000b", 6)]);

        let tables = [0xa, 0xb, 0xa, 0xb, 0xa, 0xb, 0xb];
        let batch =
            Vec::from_iter((1..).zip(tables).map(|(offset, table)| change(offset, table, false)));
        let covered = Covered::read("f.0", &stored);
        assert_eq!(covered.first_gap(&batch), 2..3);
        assert_eq!(covered.first_gap(&batch[3..]), 1..2);
        assert_eq!(covered.first_gap(&batch[5..]), 1..2);
        assert_eq!(covered.first_gap(&batch[..2]), 2..2);
    }
}
