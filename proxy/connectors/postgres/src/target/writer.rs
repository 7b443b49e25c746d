//! The sink: keeps connections and descriptions of tables, and runs the transaction of a batch.

use std::borrow::Cow;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cdc::{Engine, Mode, Plan, SCHEMAS_TABLE, StoredPosition, TargetOptions, Work};
use connector::{
    Asked, CompiledTarget, Context, Delivery, Finding, Outgoing, Place, Receipt, Sink, SinkError,
    SourceTable, TargetTables,
};
use events::event::Event;
use events::rule::Invalid;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use postgres_protocol::message::frontend;
use remoting::clock;
use tokio::sync::Semaphore;

use super::copying::Copying;
use super::errors::classify;
use super::first_load::FirstLoads;
use super::table::{Table, TableName};
use super::values::Conversion;
use super::{check, evolve, positions, statements};
use crate::client::{Client, Error, Result};
use crate::endpoint::{Endpoint, URL};
use crate::{login, sql};

const CONNECTIONS_MAX: usize = 8;
/// A connection reads the description of a table again after this time, and after every error.
const DESCRIPTION_AGE_MAX: Duration = Duration::from_secs(5);
const DESCRIPTIONS_MAX: usize = 1024;
/// The number of inserted rows that are sent together.
const PART_EVENTS: usize = 512;
/// A deferred foreign key would fail at the commit, when its statement can no longer be repeated.
const CHECK_AT_ONCE: &str = "SET CONSTRAINTS ALL IMMEDIATE";
const FOREIGN_KEYS: &str = "SELECT DISTINCT child.relname, parent.relname FROM pg_constraint
    JOIN pg_class child ON child.oid = conrelid JOIN pg_class parent ON parent.oid = confrelid";

pub(super) struct Writer {
    target: Arc<CompiledTarget>,
    context: Arc<Context>,
    endpoint: Endpoint,
    options: TargetOptions,
    conversion: Conversion,
    /// The table, if it is the same for all events.
    constant: Option<TableName>,
    /// The statements that begin each transaction.
    begin: String,
    idle: Mutex<Vec<Connection>>,
    permits: Semaphore,
    first_loads: FirstLoads,
}

/// The way in which a transaction writes its rows. After a refusal, it is repeated in a later way.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Attempt {
    /// With [`FirstLoads`].
    First,
    Plain,
    /// With current descriptions. A copy runs its statements singly.
    Last,
}

struct Connection {
    client: Client,
    has_positions: bool,
    /// Whether the current transaction has written upserts as inserts.
    is_loading: bool,
    tables: HashMap<TableName, (Instant, Arc<Table>)>,
}

impl Writer {
    pub(super) fn new(target: Arc<CompiledTarget>, context: Arc<Context>) -> Result<Self, Invalid> {
        let settings = target.settings()?;
        let endpoint = Endpoint::parse(settings.required(URL.name)?)
            .map_err(|why| Invalid::new("config.url", why))?;
        let name = |schema: Option<&str>, name: &str| TableName {
            schema: schema.map(str::to_owned),
            name: name.to_owned(),
        };
        let constant = match (settings.text("schema"), settings.text("table")) {
            (None, _) if target.target.config.contains_key("schema") => None,
            (None, Some(table)) => Some(
                table
                    .split_once('.')
                    .map_or_else(|| name(None, table), |it| name(Some(it.0), it.1)),
            ),
            (schema, table) => table.map(|table| name(schema, table)),
        };
        // The time limits free the locks of an attempt that the proxy has abandoned. A commit that a crash can undo
        // would lose events.
        let limit_ms = target.timeout().as_millis();
        let options = TargetOptions::new(&target)?;
        // Canal's envelope has times in UTC without a zone, and `evolveSchema` creates columns with a zone for them.
        let zone = if options.evolves { " SET LOCAL TimeZone = 'UTC';" } else { "" };
        let begin = format!(
            "BEGIN ISOLATION LEVEL READ COMMITTED;{zone} SET LOCAL statement_timeout = {limit_ms};
             SET LOCAL idle_in_transaction_session_timeout = {limit_ms};
             SELECT set_config('synchronous_commit', 'local', true) WHERE current_setting('synchronous_commit') = 'off'"
        );
        Ok(Self {
            endpoint,
            options,
            conversion: Conversion::of(&settings),
            constant,
            begin,
            idle: Mutex::default(),
            permits: Semaphore::new(CONNECTIONS_MAX),
            first_loads: FirstLoads::default(),
            target,
            context,
        })
    }

    /// Takes a connection out of the pool, so that a dropped attempt closes it.
    async fn connection(&self) -> Result<Connection> {
        let dialer = self.context.dialer(self.target.target.connection.as_deref())?;
        while let Some(mut connection) = self.pop_idle() {
            if connection.client.dialer == dialer && connection.client.is_quiet() {
                return Ok(connection);
            }
        }
        let client = login::connect(&self.endpoint, dialer, &[]).await?;
        Ok(Connection { client, has_positions: false, is_loading: false, tables: HashMap::new() })
    }

    fn pop_idle(&self) -> Option<Connection> {
        self.idle.lock().pop()
    }

    async fn write_batch(&self, mut batch: &[Delivery<'_>]) -> Result<(), SinkError> {
        let _permit = self.permits.acquire().await.map_err(SinkError::retryable)?;
        let mut connection = self.connection().await?;
        let mut attempt = Attempt::First;
        while !batch.is_empty() {
            // Only a current description of the table can show that an event is at fault. A copy also has ways around
            // some refusals.
            let may_repeat = attempt != Attempt::Last
                && (!connection.tables.is_empty() || self.options.mode == Mode::Cdc);
            connection.is_loading = false;
            let error = match Box::pin(self.transaction(&mut connection, batch, attempt)).await {
                Ok(count) => {
                    (batch, attempt) = (&batch[count..], Attempt::First);
                    continue;
                }
                Err(error) => error,
            };
            connection.client.output.clear();
            connection.tables.clear();
            if connection.is_loading {
                self.first_loads.end();
            }
            if !error.is_refusal || connection.client.query("ROLLBACK").await.is_err() {
                return Err(if error.is_refusal {
                    SinkError::retryable(error.message)
                } else {
                    error
                });
            }
            if !may_repeat && !connection.is_loading {
                self.idle.lock().push(connection);
                return Err(error);
            }
            attempt = if connection.is_loading { Attempt::Plain } else { Attempt::Last };
        }
        self.idle.lock().push(connection);
        Ok(())
    }

    /// Commits the first step of a batch, and returns the number of events that are written.
    async fn transaction(
        &self,
        connection: &mut Connection,
        batch: &[Delivery<'_>],
        attempt: Attempt,
    ) -> Result<usize, SinkError> {
        let unwritten = self.begin(connection, batch).await?;
        let count = self.step(connection, &batch[unwritten.clone()], attempt).await;
        Ok(unwritten.start + count.map_err(SinkError::of_table)?)
    }

    /// Completes a transaction with the first step of these events, and returns their number.
    async fn step(
        &self,
        connection: &mut Connection,
        batch: &[Delivery<'_>],
        attempt: Attempt,
    ) -> Result<usize, SinkError> {
        let options = &self.options;
        let (work, mut count) = options.next_work(&self.target, batch, |it| self.table_of(it))?;
        let last = batch[..count].last().and_then(|delivery| delivery.place);
        match work {
            Work::Rows(rows) => self.rows(connection, rows, last, attempt).await?,
            Work::Truncation(name, data) => {
                let table = &*self.describe(connection, &name).await?;
                let mut copying = Copying { client: &mut connection.client, table, options };
                copying.client.query(CHECK_AT_ONCE).await?;
                if !copying.truncate(&data, last).await? {
                    count = 0;
                }
            }
            Work::Schema(name, description) => {
                connection.tables.clear();
                let limit_ms = self.target.timeout().as_millis();
                evolve::apply(&mut connection.client, &name, &description, options, limit_ms)
                    .await?;
            }
        }
        let out = &mut connection.client.output;
        if let Some(store) = positions::store(&StoredPosition::after(&batch[..count])) {
            statements::execute(&store, out)?;
        }
        // After an error, the server skips everything up to `Sync`, including the commit.
        statements::execute("COMMIT", out)?;
        frontend::sync(out);
        connection.client.finish().await.map_err(classify)?;
        Ok(count)
    }

    /// Begins a transaction, and returns the first events that no earlier attempt has written.
    async fn begin(
        &self,
        connection: &mut Connection,
        batch: &[Delivery<'_>],
    ) -> Result<Range<usize>, SinkError> {
        let Some(last) = batch.last().and_then(|delivery| delivery.place) else {
            return Ok(connection.client.query(&self.begin).await.map(|_| 0..batch.len())?);
        };
        if !connection.has_positions {
            positions::ensure(&mut connection.client).await?;
            connection.has_positions = true;
        }

        let has_tables = batch[0].table_place.is_some();
        let client = &mut connection.client;
        let stored = positions::lock(client, &self.begin, last.stream, has_tables).await?;
        self.options.unwritten(batch, &stored)
    }

    /// Sends inserts in parts, so that the server stores one part while the next is encoded. The last part stays in the
    /// output. The other modes merge and sort the whole batch.
    async fn rows(
        &self,
        connection: &mut Connection,
        rows: Vec<(Cow<'_, TableName>, Bytes)>,
        place: Option<Place<'_>>,
        attempt: Attempt,
    ) -> Result<(), SinkError> {
        let mut tables = Vec::<(Cow<'_, TableName>, Arc<Table>)>::new();
        let mut events = Vec::with_capacity(rows.len());
        for (name, data) in rows {
            let index = tables.iter().position(|(known, _)| *known == name).unwrap_or(tables.len());
            if index == tables.len() {
                let table = self.describe(connection, &name).await?;
                tables.push((name, table));
            }
            events.push((index, data));
        }
        let tables: Vec<&Table> = tables.iter().map(|(_, table)| &**table).collect();
        let client = &mut connection.client;
        let mode = self.options.mode;
        for table in &tables {
            for other in &table.triggered {
                if tables.iter().any(|it| it.destination.name == *other)
                    || place.is_some() && positions::is_shared(client, other, &[]).await?
                {
                    return Err(table.trigger_refusal(other));
                }
            }
        }
        for part in events.chunks(if mode == Mode::Insert { PART_EVENTS } else { usize::MAX }) {
            connection.client.flush().await?;
            if let Err(error) = self.send(connection, &tables, part, place, attempt).await {
                let client = &mut connection.client;
                // If an earlier part has failed, the server ignores a rollback until it gets `Sync`.
                client.output.clear();
                frontend::sync(&mut client.output);
                client.finish().await.map_err(classify)?;
                return Err(error);
            }
        }
        Ok(())
    }

    /// Each event has the index of its table, and its data. Unless the statements run singly, they stay in the output.
    async fn send(
        &self,
        connection: &mut Connection,
        tables: &[&Table],
        events: &[(usize, Bytes)],
        place: Option<Place<'_>>,
        attempt: Attempt,
    ) -> Result<(), SinkError> {
        let Connection { client, is_loading, .. } = connection;
        let options = &self.options;
        let runs_singly = attempt == Attempt::Last && options.mode == Mode::Cdc;
        let mut plan = Plan::default();
        for (index, data) in events {
            plan.add(options.mode, &tables[*index].destination, data)?;
        }
        let marks = place.and_then(|place| positions::mark(&plan.origins(), place));
        if runs_singly {
            client.query(CHECK_AT_ONCE).await?;
        }
        for mut statement in plan.statements() {
            *is_loading |= attempt == Attempt::First && self.first_loads.convert(&mut statement);
            let table = tables.iter().find(|table| table.destination.name == statement.table.name);
            let table = table.expect("the plan has only these tables");
            if runs_singly {
                Copying { client, table, options }.apply(&statement).await?;
            } else {
                statements::write(&statement, table, options.unknown, &mut client.output)?;
            }
        }
        marks.map_or(Ok(()), |sql| statements::execute(&sql, &mut client.output))
    }

    fn table_of(&self, event: &Event) -> Result<Cow<'_, TableName>, SinkError> {
        if let Some(constant) = &self.constant {
            return Ok(Cow::Borrowed(constant));
        }
        let table = TableName {
            schema: self.target.text("schema", event)?,
            name: self.target.required("table", event)?,
        };
        let checked =
            table.schema.iter().chain([&table.name]).try_for_each(|name| sql::check_name(name));
        checked.map_err(|why| {
            SinkError::refused(format!("the table of this event is invalid: {why}"))
        })?;
        if [positions::TABLE, SCHEMAS_TABLE].contains(&table.name.as_str()) {
            return Err(SinkError::refused(format!("events cannot be written to {}", table.name)));
        }
        Ok(Cow::Owned(table))
    }

    /// The table to which the events of a source's table go, unless that depends on their rows.
    fn table_of_probe(&self, probe: &Event) -> Option<TableName> {
        let edited = self.target.outgoing(&Delivery::new(probe, "")).ok();
        self.table_of(edited.as_deref().unwrap_or(probe)).ok().map(Cow::into_owned)
    }

    async fn describe(&self, connection: &mut Connection, name: &TableName) -> Result<Arc<Table>> {
        let known =
            connection.tables.get(name).filter(|(read, _)| read.elapsed() < DESCRIPTION_AGE_MAX);
        if let Some((_, table)) = known {
            return Ok(Arc::clone(table));
        }
        let found = Table::find(&mut connection.client, name, &self.options.key).await?;
        let mut table = found.ok_or_else(|| Error::new(name.missing(&self.options)))?;
        table.convert(self.conversion);
        if self.options.mode != Mode::Insert {
            self.first_loads.observe(&mut connection.client, &table).await?;
        }
        if self.options.mode == Mode::Cdc && table.is_stored && !table.destination.is_independent {
            table.read_triggers(&mut connection.client).await?;
        }
        let table = Arc::new(table);
        if connection.tables.len() >= DESCRIPTIONS_MAX {
            connection.tables.clear();
        }
        connection.tables.insert(name.clone(), (clock::instant(), Arc::clone(&table)));
        Ok(table)
    }

    async fn findings(&self) -> Result<Vec<Finding>> {
        let client = &mut self.connection().await?.client;
        let mut findings = Vec::from_iter(check::server(client).await?);
        findings.extend(positions::check(client).await?);
        if let Some(name) = &self.constant {
            findings.extend(check::table(client, name, &self.options).await?.1);
        }
        Ok(findings)
    }

    async fn findings_of_copies(&self, sources: &[SourceTable]) -> Result<Vec<Finding>> {
        let client = &mut self.connection().await?.client;
        let options = &self.options;
        let mut findings = Vec::new();
        for (name, sources) in cdc::by_copy(sources, |it| self.table_of_probe(it)) {
            let (table, mut own) = check::table(client, &name, options).await?;
            if table.is_none() && matches!(name.resolve(client).await, Ok(None)) {
                let statement = |creation: &_| evolve::statement(&name.quoted(), None, creation);
                options.add_creation(&mut own, sources[0], Engine::Postgres, &statement);
            }
            // `check` reports a constant table.
            findings.extend(own.into_iter().filter(|_| self.constant.is_none()));
            findings.extend(options.check_sharing(&name.quoted(), &sources));
            let Some(table) = &table else { continue };
            let statement = |it: &_| evolve::statement(&table.destination.name, Some(table), it);
            findings.extend(
                sources.iter().flat_map(|it| options.check_copy(it, table.as_copy(), &statement)),
            );
        }
        Ok(findings)
    }
}

impl Sink for Writer {
    fn write<'a>(&'a self, batch: &'a [Delivery<'a>]) -> BoxFuture<'a, Result<Receipt, SinkError>> {
        Box::pin(async move { self.write_batch(batch).await.map(|()| Receipt::default()) })
    }

    fn preview(&self, delivery: &Delivery<'_>) -> Result<Outgoing, SinkError> {
        if self.options.has_no_row(delivery.event) {
            return Ok(Outgoing { head: "write no row".to_owned(), ..Outgoing::default() });
        }
        let event = self.target.outgoing(delivery)?;
        let table = self.table_of(&event)?;
        let body = self.target.document(&event)?;
        let (action, checked) = match self.options.mode {
            Mode::Insert => ("insert into", cdc::parse_row(&body).map(drop)),
            Mode::Upsert => ("upsert into", cdc::parse_row(&body).map(drop)),
            Mode::Cdc => ("apply to", cdc::Change::parse(&body).map(drop)),
        };
        checked.map_err(SinkError::refused)?;
        let head = format!("{action} {} at {}", table.quoted(), self.endpoint.uri());
        Ok(Outgoing { head, headers: Vec::new(), body })
    }

    fn check_copies<'a>(&'a self, tables: &'a [SourceTable]) -> BoxFuture<'a, Vec<Finding>> {
        Box::pin(async {
            self.findings_of_copies(tables)
                .await
                .unwrap_or_else(|error| vec![Finding::error(error.message)])
        })
    }

    fn check(&self) -> BoxFuture<'_, Option<Vec<Finding>>> {
        Box::pin(async {
            Some(self.findings().await.unwrap_or_else(|error| vec![Finding::error(error.message)]))
        })
    }

    fn tables<'a>(&'a self, probes: &'a [Event]) -> Asked<'a, Option<TargetTables>> {
        Box::pin(async move {
            let mut client = self.connection().await?.client;
            let mut names = Vec::with_capacity(probes.len());
            for probe in probes {
                names.push(match self.table_of_probe(probe) {
                    Some(name) => name.resolve(&mut client).await?,
                    None => None,
                });
            }
            Ok(Some((names, crate::tables::open(client))))
        })
    }

    fn is_shared<'a>(&'a self, probe: &'a Event, own: &'a [&str]) -> Asked<'a, bool> {
        Box::pin(async move {
            let Some(name) = self.table_of_probe(probe) else { return Ok(false) };
            let mut client = self.connection().await?.client;
            let Some(table) = Table::find(&mut client, &name, &[]).await? else { return Ok(false) };
            Ok(positions::is_shared(&mut client, &table.destination.name, own).await?)
        })
    }

    fn foreign_keys(&self) -> Asked<'_, Vec<[String; 2]>> {
        Box::pin(async {
            let records = self.connection().await?.client.query(FOREIGN_KEYS).await?;
            Ok(records.iter().map(|record| [record.text(0), record.text(1)]).collect())
        })
    }

    fn alter<'a>(
        &'a self,
        statements: &'a [String],
        limit: Duration,
    ) -> BoxFuture<'a, Result<(), SinkError>> {
        Box::pin(async move {
            let mut client = self.connection().await?.client;
            let limit_ms = limit.as_millis();
            client
                .query(&format!("{}; SET LOCAL statement_timeout = {limit_ms}", self.begin))
                .await?;
            for statement in statements {
                evolve::run(&mut client, statement).await?;
            }
            evolve::run(&mut client, "COMMIT").await
        })
    }

    fn forget<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, Result<(), SinkError>> {
        Box::pin(async move {
            Ok(positions::forget(&mut self.connection().await?.client, prefix).await?)
        })
    }
}
