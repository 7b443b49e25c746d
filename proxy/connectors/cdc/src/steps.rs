//! Divides the batch of a SQL target into steps, each of which is a transaction that also stores the position.

use bytes::Bytes;
use connector::{CompiledTarget, Delivery, SinkError};
use events::event::Event;

use crate::evolution::Description;
use crate::parameters::{Mode, TargetOptions};
use crate::reader::Change;
use crate::value::Op;
use crate::zones::with_zones;

/// `T` is the name of a table. Only the mode `cdc` has other steps than rows.
#[derive(Debug)]
pub enum Work<T> {
    /// The data of events for a [`Plan`](crate::Plan).
    Rows(Vec<(T, Bytes)>),
    /// It can take several transactions, of which the last stores the position.
    Truncation(T, Bytes),
    /// MySQL commits before and after each statement that alters a table.
    Schema(T, Box<Description>),
}

impl TargetOptions {
    /// Returns the first step of a batch, and the number of events that it covers.
    pub fn next_work<T>(
        &self,
        target: &CompiledTarget,
        batch: &[Delivery<'_>],
        table: impl Fn(&Event) -> Result<T, SinkError>,
    ) -> Result<(Work<T>, usize), SinkError> {
        let mut rows = Vec::with_capacity(batch.len());
        for (index, delivery) in batch.iter().enumerate() {
            let work = if self.has_no_row(delivery.event) {
                let description = self.evolves.then(|| Description::read(delivery.event)).flatten();
                let Some(description) = description else { continue };
                Work::Schema(table(&*target.outgoing(delivery)?)?, description.into())
            } else {
                let event = target.outgoing(delivery)?;
                let table = table(&event)?;
                let data = target.document(&event)?;
                if self.mode != Mode::Cdc || !is_truncation(&data) {
                    let is_change = self.mode == Mode::Cdc;
                    rows.push((table, if is_change { with_zones(&event, data) } else { data }));
                    continue;
                }
                Work::Truncation(table, data)
            };
            return Ok(if index == 0 { (work, 1) } else { (Work::Rows(rows), index) });
        }
        Ok((Work::Rows(rows), batch.len()))
    }

    /// Whether the event is a tombstone or a schema event. Applications can use the same words in their types.
    pub fn has_no_row(&self, event: &Event) -> bool {
        let Ok(data) = event.readable_data().map(|it| &it[..]) else { return false };
        // An event that has passed through another system can have lost its type.
        let is_change = self.mode == Mode::Cdc && !self.has_body;
        if data.is_empty() || data == b"null" {
            return is_change || event.kind.ends_with(".tombstone");
        }
        let may_describe = event.kind.ends_with(".schema")
            || is_change && (data.starts_with(b"{\"ddl\":") || data.starts_with(b"{\"data\":null"));
        matches!(event.kind.as_str(), "postgres.schema" | "mysql.schema")
            || may_describe && Description::read(event).is_some()
    }
}

/// The search for the words spares almost all events a second parse.
fn is_truncation(data: &[u8]) -> bool {
    let text = std::str::from_utf8(data).unwrap_or_default();
    let mut values =
        text.split("\"op\"").skip(1).map(|it| it.trim_start_matches([':', ' ', '\t', '\r', '\n']));
    (text.contains("\"TRUNCATE\"")
        || text.contains("\"t\"") && values.any(|it| it.starts_with("\"t\"")))
        && Change::parse(data).is_ok_and(|it| it.first().is_some_and(|it| it.op == Op::Truncate))
}

#[test]
fn only_truncations_are_steps_of_their_own() {
    for (data, expected) in [
        (r#"{"op" : "t"}"#, true),
        (r#"{"type":"TRUNCATE","isDdl":true}"#, true),
        (r#"{"op":"c","after":{"op":"t","a":"TRUNCATE"}}"#, false),
    ] {
        assert_eq!(is_truncation(data.as_bytes()), expected, "{data}");
    }
}
