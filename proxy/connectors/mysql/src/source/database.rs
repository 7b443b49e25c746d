//! Answers the questions that a flow asks about the database of its source.

use cdc::{Header, Op};
use connector::{Asked, Database, LogUse, Shape, SnapshotStatus, TableName, Tables};
use events::event::Event;
use remoting::clock;

use super::capture::Capture;
use super::convert::Converter;
use super::facts::Facts;
use super::layout::versioned_tables;
use super::position::{Boundary, Position};
use super::start;
use crate::session::Failure;

impl Database for Capture {
    fn tables(&self) -> Asked<'_, Vec<TableName>> {
        Box::pin(async {
            let session = &mut self.session().await?;
            let (tables, _) = self.list_tables(session).await?;
            let versioned = versioned_tables(session).await?;
            Ok(tables.iter().filter(|it| !versioned.contains(it)).map(Into::into).collect())
        })
    }

    fn connect(&self) -> Asked<'_, Box<dyn Tables>> {
        Box::pin(async {
            Ok(crate::tables::open_source(self.session().await?, self.patterns.clone()))
        })
    }

    fn probe(&self, table: &TableName) -> Event {
        let now_ms = clock::now_ms();
        let header =
            Header { op: Op::Read, id: "probe".to_owned(), changed_ms: now_ms, now_ms, log: "" };
        Converter::named(self, false, &table.into()).writer.event(header, None, None)
    }

    fn is_excluded(&self, subject: &str) -> bool {
        // The events of work tables can be waiting in an outbox too.
        self.patterns.excludes(subject)
            || subject
                .split_once('.')
                .is_some_and(|(database, table)| self.is_work_table(database, table))
    }

    fn leaves_out(&self, table: &TableName, shape: &Shape) -> bool {
        self.has_copies && shape.key.is_empty() && !self.patterns.names(&table.0, &table.1)
    }

    fn separates_namesakes(&self) -> bool {
        self.patterns.separates_namesakes()
    }

    /// The end of the binlog in each form that a position can have.
    fn mark(&self) -> Asked<'_, String> {
        Box::pin(async {
            let mut session = self.session().await?;
            let facts = Facts::read(&mut session).await?;
            let mut marks = vec![Boundary::File(facts.written(&mut session).await?)];
            if facts.has_gtids() {
                marks.push(facts.end(&mut session).await?);
            }
            Ok(serde_json::to_string(&marks).map_err(Failure::new)?)
        })
    }

    fn has_passed(&self, position: &str, mark: &str) -> bool {
        let marks: Vec<Boundary> = serde_json::from_str(mark).unwrap_or_default();
        let position = Position::parse(position)
            .ok()
            .filter(|it| it.copied.is_some() && it.snapshot.is_none());
        position.is_some_and(|it| marks.iter().any(|mark| it.at.covers(mark)))
    }

    fn snapshots(&self, position: &str) -> SnapshotStatus {
        let Ok(position) = Position::parse(position) else { return SnapshotStatus::default() };
        let mut status = position.snapshots.status();
        status.tables.extend(position.snapshot.and_then(|it| Some(((&it.table?).into(), it.rows))));
        status
    }

    fn log_use<'a>(&'a self, position: &'a str) -> Asked<'a, Option<LogUse>> {
        Box::pin(async move {
            Ok(log_use(self, Position::parse(position).map_err(Failure::new)?).await?)
        })
    }
}

async fn log_use(capture: &Capture, position: Position) -> Result<Option<LogUse>, Failure> {
    let mut session = capture.session().await?;
    let facts = Facts::read(&mut session).await?;
    let file = if let Boundary::File(file) = position.at { Some(file) } else { position.file };
    let Some(file) = file.filter(|it| it.server == facts.identity()) else { return Ok(None) };
    let files = facts.files(&mut session).await?;
    let Some(first) = files.iter().position(|it| it.0 == file.name) else { return Ok(None) };
    let size: u64 = files[first..].iter().map(|it| it.1).sum();
    // A file expires some time after its last change, which is when the next file was created.
    let seconds_left = match (facts.retention_seconds(), files.get(first + 1)) {
        (Some(retention), Some((next, _))) => {
            let [now] = session.one("SELECT UNIX_TIMESTAMP()", &[]).await?;
            let age = now.parse().unwrap_or(0) - start::created(capture, &facts, next).await?;
            Some(retention.saturating_sub(age.max(0) as u64))
        }
        (retention, _) => retention,
    };
    let limit = facts.variable("binlog_space_limit").parse::<u64>().ok().filter(|it| *it > 0);
    let bytes = size.saturating_sub(file.offset);
    let bytes_left = limit.map(|it| it.saturating_sub(size));
    Ok(Some(LogUse { bytes, is_held: false, bytes_left, seconds_left }))
}
