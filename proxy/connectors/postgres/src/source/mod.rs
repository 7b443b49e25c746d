//! The source: a snapshot of tables, followed by their changes from logical replication.

mod catalog;
mod check;
mod config;
mod decoder;
pub mod fuzz;
mod output;
mod pgoutput;
mod position;
mod prepare;
mod slot;
mod snapshot;
mod stream;
mod table;

use std::convert::Infallible;

use cdc::{ENVELOPE, SNAPSHOT, TABLES, TABLES_EXCLUDED, TRUNCATE, TablePatterns};
use connector::{Finding, Outlet, Reading, Source, SourceConnector, SourceError};
use events::event::Event;
use futures_util::future::BoxFuture;

use self::config::{Config, PUBLICATION};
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
        SNAPSHOT,
        ENVELOPE,
        TRUNCATE,
        PUBLICATION,
    ],
    identifying: &[URL.name, PUBLICATION.name],
    credentials: CREDENTIALS,
    check: |settings| TablePatterns::new(settings, Some("public")).map(drop),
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
            slot::drop_slot(&mut session, &self.0).await?;
            if self.0.owns_publication {
                slot::drop_publication(&mut session, &self.0).await?;
            }
            Ok(())
        })
    }

    fn describe(&self, position: &str) -> String {
        Position::parse(position).map_or_else(|_| position.to_owned(), |it| it.describe())
    }
}

/// Each round begins when the set of tables has changed.
async fn read(config: &Config, reading: Reading, outlet: Outlet) -> Result<Infallible> {
    let position = reading.position.as_deref().map(Position::parse).transpose()?;
    let mut output = Output::new(outlet, position.unwrap_or_default());
    loop {
        let mut session = config.connect_for_replication().await?;
        Box::pin(prepare::prepare(&mut session, config, &mut output, reading.skips_gaps)).await?;
        if !output.position.pending.is_empty() {
            output.send().await;
            Box::pin(snapshot::read(session, config, &mut output)).await?;
            session = config.connect_for_replication().await?;
        }
        Box::pin(stream::read(session.client, config, &mut output)).await?;
        output.send().await;
    }
}
