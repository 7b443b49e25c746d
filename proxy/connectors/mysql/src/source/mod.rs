//! The source: a snapshot of the selected tables, and then their changes from the binlog.

mod capture;
mod cascades;
mod catalog;
mod check;
mod convert;
mod database;
mod ddl;
mod definitions;
mod facts;
mod incremental;
mod layout;
mod link;
mod log;
mod omissions;
mod output;
mod position;
mod renames;
mod snapshot;
mod start;
mod stream;
mod transaction;

use std::convert::Infallible;

use connector::{Database, Finding, Outlet, Reading, Source, SourceConnector, SourceError};
use events::event::Event;
use futures_util::future::BoxFuture;

use self::capture::Capture;
use self::facts::Facts;
use self::output::Output;
use self::position::Position;
use self::snapshot::Snapshot;
use self::stream::Stream;
use crate::session::CREDENTIALS;

/// With more tables, their definitions would fill the position. Copies then get a new snapshot after more kinds of
/// `ALTER TABLE`.
const TRACKED_TABLES_MAX: usize = 1000;

pub const SOURCE: SourceConnector = SourceConnector {
    name: "mysql",
    title: "MySQL",
    help: "Reads the rows of tables in MySQL or MariaDB, and then their changes from the binlog.",
    page: "connectors/mysql.md",
    promise: "exactly once",
    parameters: capture::PARAMETERS,
    // The position identifies its server, so the URL may change after a failover.
    identifying: &[],
    credentials: CREDENTIALS,
    check: |settings| cdc::Format::of(settings).and_then(|_| capture::patterns(settings)).map(drop),
    open: |setup, context| Ok(Box::new(Capture::new(setup, context)?)),
};

impl Source for Capture {
    fn read(&self, reading: Reading, outlet: Outlet) -> BoxFuture<'_, SourceError> {
        Box::pin(async move {
            let (facts, position) = match start(self, reading.position.as_deref()).await {
                Ok(started) => started,
                Err(error) => return error,
            };
            let mut output = Output::new(self, facts.dialect.is_mariadb, reading, outlet, position);
            let Err(error) = Box::pin(read(self, &facts, &mut output)).await;
            output.close().await;
            error
        })
    }

    fn check(&self) -> BoxFuture<'_, Vec<Finding>> {
        Box::pin(async {
            check::check(self).await.unwrap_or_else(|failure| vec![Finding::error(failure.message)])
        })
    }

    fn sample(&self, count: usize) -> BoxFuture<'_, Result<Vec<Event>, SourceError>> {
        Box::pin(async move {
            let mut session = self.session().await?;
            let facts = Facts::read(&mut session).await?;
            Snapshot { capture: self, facts: &facts, session: &mut session }.sample(count).await
        })
    }

    fn describe(&self, position: &str) -> String {
        Position::parse(position).map_or_else(|_| position.to_owned(), |it| it.to_string())
    }

    fn database(&self) -> Option<&dyn Database> {
        Some(self)
    }
}

async fn start(capture: &Capture, stored: Option<&str>) -> Result<(Facts, Position), SourceError> {
    let mut session = capture.session().await?;
    let facts = Facts::read(&mut session).await?;
    let findings = [facts.wrong_settings(), check::misspelled(capture, &facts)].concat();
    let wrong: Vec<String> =
        findings.iter().filter(|it| !it.is_warning).map(Finding::to_string).collect();
    if !wrong.is_empty() {
        return Err(SourceError(wrong.join(" ")));
    }
    let position = match stored {
        Some(text) => Position::parse(text).map_err(SourceError)?,
        None => start::position(capture, &facts, &mut session).await?,
    };
    Ok((facts, position))
}

async fn read<'a>(
    capture: &'a Capture,
    facts: &'a Facts,
    output: &mut Output<'a>,
) -> Result<Infallible, SourceError> {
    omissions::review(capture, &mut output.snapshots);
    let mut log = Stream::new(capture, facts, output).open().await?;
    let (tables, _) = capture.list_tables(&mut capture.session().await?).await?;
    output.tracks_shapes =
        capture.reports_schemas || capture.has_copies && tables.len() <= TRACKED_TABLES_MAX;
    output.tables.extend(tables.into_iter().map(|name| (name, None)));
    output.position.has_all_shapes &= output.tracks_shapes;

    let position = &output.position;
    if position.snapshot.is_some() || position.copied.as_ref() != Some(&capture.selection) {
        // The binlog was opened only to learn, before a long snapshot, whether it can be read.
        drop(log);
        let mut session = capture.session().await?;
        Box::pin(Snapshot { capture, facts, session: &mut session }.run(output)).await?;
        log = Stream::new(capture, facts, output).open().await?;
    }
    Stream::new(capture, facts, output).run(log).await
}
