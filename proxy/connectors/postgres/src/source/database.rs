//! Answers a flow's questions about the database and about positions in its log.

use cdc::{Header, Op, Row};
use connector::{Asked, Database, LogUse, Shape, SnapshotStatus, TableName, Tables};
use events::event::Event;

use super::config::Config;
use super::position::{Lsn, Position};
use super::table::Table;
use super::{catalog, slot};
use crate::sql::literal;
use crate::tables;

impl Database for Config {
    fn tables(&self) -> Asked<'_, Vec<TableName>> {
        Box::pin(async {
            let tables = catalog::candidates(&mut Self::connect(self).await?, self).await?;
            let (readable, _) = catalog::divide(tables, |table| !table.seems_left_out(self));
            Ok(readable.into_iter().filter(|it| !it.is_child()).map(|it| it.name).collect())
        })
    }

    fn connect(&self) -> Asked<'_, Box<dyn Tables>> {
        Box::pin(async {
            let session = Self::connect(self).await?;
            Ok(tables::of_source(session.client, self.patterns.clone(), session.money_scale))
        })
    }

    fn probe(&self, table: &TableName) -> Event {
        let mut table = Table::new(self, 0, table.clone(), Shape::default(), Vec::new());
        let header =
            Header { op: Op::Insert, id: "probe".to_owned(), changed_ms: 0, now_ms: 0, log: "" };
        table.writer.event(header, None, Some(&Row::new(self.format.envelope)))
    }

    fn is_excluded(&self, subject: &str) -> bool {
        self.patterns.excludes(subject)
    }

    fn separates_namesakes(&self) -> bool {
        self.patterns.separates_namesakes()
    }

    fn mark(&self) -> Asked<'_, String> {
        Box::pin(async { Ok(slot::mark(&mut Self::connect(self).await?).await?.to_string()) })
    }

    fn has_passed(&self, position: &str, mark: &str) -> bool {
        let (Ok(position), Ok(mark)) = (Position::parse(position), mark.parse::<Lsn>()) else {
            return false;
        };
        // The stream leaves out the changes that a snapshot will include.
        position.lsn >= mark && position.pending.is_empty() && position.due.is_empty()
    }

    fn snapshots(&self, position: &str) -> SnapshotStatus {
        Position::parse(position).map(|it| it.snapshots.status()).unwrap_or_default()
    }

    fn log_use<'a>(&'a self, _: &'a str) -> Asked<'a, Option<LogUse>> {
        Box::pin(async {
            let query = format!(
                "SELECT greatest(pg_current_wal_lsn() - restart_lsn, 0), safe_wal_size FROM pg_replication_slots
                 WHERE slot_name = {} AND restart_lsn IS NOT NULL AND wal_status <> 'lost'",
                literal(&self.slot)
            );
            let slots = Self::connect(self).await?.client.query(&query).await?;
            let Some(slot) = slots.first() else { return Ok(None) };
            let bytes_left = slot.parsed::<i64>(1).ok().map(|it| it.max(0).unsigned_abs());
            Ok(Some(LogUse {
                bytes: slot.parsed(0)?,
                is_held: true,
                bytes_left,
                seconds_left: None,
            }))
        })
    }
}
