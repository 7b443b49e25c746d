//! The source: a snapshot of tables, followed by their changes from logical replication.

mod catalog;
mod check;
mod config;
mod database;
mod decoder;
pub mod fuzz;
mod incremental;
mod output;
mod pgoutput;
mod position;
mod prepare;
mod scan;
mod selection;
mod slot;
mod snapshot;
mod stream;
mod surroundings;
mod table;
mod visibility;

use std::convert::Infallible;

use cdc::{
    COLUMNS_EXCLUDED, ENVELOPE, Format, KEYS, MERGE_SCHEMAS, SCHEMA_CHANGES, SNAPSHOT, Snapshots,
    TABLES, TABLES_EXCLUDED, TOMBSTONES, TRUNCATE, TablePatterns, VALUES,
};
use connector::{
    Database, Finding, Outlet, Reading, Settings, Source, SourceConnector, SourceError,
};
use events::event::Event;
use events::rule::Invalid;
use futures_util::future::BoxFuture;

use self::config::{Config, PUBLICATION, SLOT};
use self::output::Output;
use self::position::Position;
use crate::client::Result;
use crate::endpoint::{CREDENTIALS, URL};

pub const SOURCE: SourceConnector = SourceConnector {
    name: "postgres",
    title: "PostgreSQL",
    help: "Reads the rows of tables, and then their changes through logical replication.",
    page: "connectors/postgres.md",
    promise: "exactly once",
    parameters: &[
        URL,
        TABLES.with_example("public.*"),
        TABLES_EXCLUDED,
        COLUMNS_EXCLUDED,
        SNAPSHOT,
        ENVELOPE,
        KEYS,
        VALUES,
        TOMBSTONES,
        MERGE_SCHEMAS,
        TRUNCATE,
        SCHEMA_CHANGES,
        PUBLICATION,
        SLOT,
    ],
    identifying: &[URL.name, PUBLICATION.name, SLOT.name],
    credentials: CREDENTIALS,
    check: check_settings,
    open: |setup, context| Ok(Box::new(Postgres(Config::new(setup, context)?))),
};

#[derive(Debug)]
struct Postgres(Config);

impl Source for Postgres {
    fn read(&self, reading: Reading, outlet: Outlet) -> BoxFuture<'_, SourceError> {
        Box::pin(async move {
            let Err(error) = read(&self.0, reading, outlet).await;
            error.into()
        })
    }

    fn check(&self) -> BoxFuture<'_, Vec<Finding>> {
        Box::pin(async {
            check::all(&self.0).await.unwrap_or_else(|error| vec![Finding::error(error.message)])
        })
    }

    fn sample(&self, count: usize) -> BoxFuture<'_, Result<Vec<Event>, SourceError>> {
        Box::pin(async move { Ok(snapshot::sample(&self.0, count).await?) })
    }

    fn remove(&self) -> BoxFuture<'_, Result<(), SourceError>> {
        Box::pin(async {
            let mut session = self.0.connect().await?;
            if self.0.owns_slot {
                slot::drop_slot(&mut session, &self.0).await?;
            }
            if self.0.owns_publication {
                slot::drop_publication(&mut session, &self.0).await?;
            }
            Ok(())
        })
    }

    fn describe(&self, position: &str) -> String {
        Position::parse(position).map_or_else(|_| position.to_owned(), |it| it.describe())
    }

    fn database(&self) -> Option<&dyn Database> {
        Some(&self.0)
    }
}

fn check_settings(settings: &Settings) -> Result<(), Invalid> {
    if settings.text(SLOT.name).is_some() && settings.text(PUBLICATION.name).is_none() {
        let reason = "`slot` needs the publication that was used with it, because a slot cannot decode changes that \
                      precede its publication";
        return Err(Invalid::new("config.publication", reason));
    }
    Format::of(settings)?;
    TablePatterns::new(settings, Some("public")).map(drop)
}

/// A new round begins when the stream cannot follow a change of the catalog.
async fn read(config: &Config, reading: Reading, outlet: Outlet) -> Result<Infallible> {
    let position =
        reading.position.as_deref().map(Position::parse).transpose()?.unwrap_or_default();
    let snapshots = Snapshots::new(position.snapshots.clone(), &reading, config.setup.has_copies);
    let mut output = Output::new(config, outlet, position, snapshots);
    loop {
        let mut session = config.connect_for_replication().await?;
        let tables =
            Box::pin(prepare::prepare(&mut session, config, &mut output, reading.skips_gaps))
                .await?;
        if !output.position.pending.is_empty() {
            output.send().await;
            Box::pin(snapshot::read(session, config, &tables, &mut output)).await?;
            session = config.connect_for_replication().await?;
        }
        Box::pin(stream::read(session.client, config, tables, &mut output)).await?;
        output.snapshots.discard();
        output.send().await;
    }
}
