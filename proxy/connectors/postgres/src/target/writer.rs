//! The sink: keeps connections and descriptions of tables, and runs the transaction of a batch.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use cdc::{KEY, Mode, Plan, UnknownFields};
use connector::{CompiledTarget, Context, Delivery, Finding, Outgoing, Receipt, Sink, SinkError};
use events::rule::Invalid;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use postgres_protocol::message::frontend;
use remoting::clock;
use tokio::sync::Semaphore;

use super::table::{Table, TableName};
use super::{check, positions, statements};
use crate::client::{Client, Error, Result};
use crate::endpoint::{Endpoint, URL};
use crate::{login, sql};

const CONNECTIONS_MAX: usize = 8;
/// A connection reads the description of a table again after this time, and after every error.
const DESCRIPTION_AGE_MAX: Duration = Duration::from_secs(5);
const DESCRIPTIONS_MAX: usize = 1024;
/// The number of inserted rows that are sent together.
const PART_EVENTS: usize = 512;

pub(super) struct Writer {
    target: Arc<CompiledTarget>,
    context: Arc<Context>,
    endpoint: Endpoint,
    mode: Mode,
    key: Vec<String>,
    unknown: UnknownFields,
    /// The table, if it is the same for all events.
    constant: Option<TableName>,
    /// The statements that begin each transaction.
    begin: String,
    idle: Mutex<Vec<Connection>>,
    permits: Semaphore,
}

struct Connection {
    client: Client,
    has_positions: bool,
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
        let begin = format!(
            "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL statement_timeout = {limit_ms};
             SET LOCAL idle_in_transaction_session_timeout = {limit_ms};
             SELECT set_config('synchronous_commit', 'local', true) WHERE current_setting('synchronous_commit') = 'off'"
        );
        Ok(Self {
            endpoint,
            mode: Mode::of(&settings),
            key: settings.list(KEY.name),
            unknown: UnknownFields::of(&settings),
            constant,
            begin,
            idle: Mutex::default(),
            permits: Semaphore::new(CONNECTIONS_MAX),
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
        Ok(Connection { client, has_positions: false, tables: HashMap::new() })
    }

    fn pop_idle(&self) -> Option<Connection> {
        self.idle.lock().pop()
    }

    async fn write_batch(&self, batch: &[Delivery<'_>]) -> Result<(), SinkError> {
        let _permit = self.permits.acquire().await.map_err(SinkError::retryable)?;
        let mut connection = self.connection().await?;
        loop {
            let had_descriptions = !connection.tables.is_empty();
            let Err(error) = self.transaction(&mut connection, batch).await else {
                self.idle.lock().push(connection);
                return Ok(());
            };
            connection.client.output.clear();
            connection.tables.clear();
            if !error.is_refusal || connection.client.query("ROLLBACK").await.is_err() {
                return Err(if error.is_refusal {
                    SinkError::retryable(error.message)
                } else {
                    error
                });
            }
            // Only a current description of the table can show that an event is at fault.
            if !had_descriptions {
                self.idle.lock().push(connection);
                return Err(error);
            }
        }
    }

    async fn transaction(
        &self,
        connection: &mut Connection,
        batch: &[Delivery<'_>],
    ) -> Result<(), SinkError> {
        let last = batch.last().and_then(|delivery| delivery.place);
        let mut batch = batch;
        if let Some(last) = last {
            if !connection.has_positions {
                positions::ensure(&mut connection.client).await?;
                connection.has_positions = true;
            }
            let begin = format!("{}; {}", self.begin, positions::lock(last.stream));
            let stored: i64 = connection.client.query_one(&begin).await?.parsed(0)?;
            batch = &batch[batch
                .partition_point(|it| it.place.is_some_and(|place| place.offset <= stored))..];
        } else {
            connection.client.query(&self.begin).await?;
        }
        let (mut tables, mut events) =
            (Vec::<(Cow<'_, TableName>, Arc<Table>)>::new(), Vec::with_capacity(batch.len()));
        for delivery in batch {
            let (name, data) = self.resolve(delivery)?;
            let index = tables.iter().position(|(known, _)| *known == name).unwrap_or(tables.len());
            if index == tables.len() {
                let table = self.describe(connection, &name).await?;
                tables.push((name, table));
            }
            events.push((index, data));
        }
        let tables: Vec<&Table> = tables.iter().map(|(_, table)| &**table).collect();
        self.send(&mut connection.client, &tables, &events).await?;
        let out = &mut connection.client.output;
        if let Some(last) = last.filter(|_| !batch.is_empty()) {
            statements::execute(&positions::store(last), out)?;
        }
        // After an error, the server skips everything up to `Sync`, including the commit.
        statements::execute("COMMIT", out)?;
        frontend::sync(out);
        connection.client.finish().await.map(drop).map_err(classify)
    }

    /// Sends inserts in parts, so that the server stores one part while the next is encoded. The last part stays in the
    /// output. The other modes merge and sort the whole batch.
    async fn send(
        &self,
        client: &mut Client,
        tables: &[&Table],
        events: &[(usize, Bytes)],
    ) -> Result<(), SinkError> {
        let part_events = if self.mode == Mode::Insert { PART_EVENTS } else { usize::MAX };
        for part in events.chunks(part_events) {
            client.flush().await?;
            if let Err(error) = self.encode(tables, part, &mut client.output) {
                // If an earlier part has failed, the server ignores a rollback until it gets `Sync`.
                client.output.clear();
                frontend::sync(&mut client.output);
                client.finish().await.map_err(classify)?;
                return Err(error);
            }
        }
        Ok(())
    }

    /// Each event has the index of its table, and its data.
    fn encode(
        &self,
        tables: &[&Table],
        events: &[(usize, Bytes)],
        out: &mut BytesMut,
    ) -> Result<(), SinkError> {
        let mut plan = Plan::default();
        for (index, data) in events {
            plan.add(self.mode, &tables[*index].destination, data)?;
        }
        for statement in plan.statements() {
            let table = tables.iter().find(|table| table.destination.name == statement.table.name);
            statements::write(
                &statement,
                table.expect("the plan has only these tables"),
                self.unknown,
                out,
            )?;
        }
        Ok(())
    }

    /// The table and the data of an event.
    fn resolve(&self, delivery: &Delivery<'_>) -> Result<(Cow<'_, TableName>, Bytes), SinkError> {
        let event = self.target.outgoing(delivery)?;
        let data = self.target.payload(&event)?;
        if let Some(constant) = &self.constant {
            return Ok((Cow::Borrowed(constant), data));
        }
        let table = TableName {
            schema: self.target.text("schema", &event)?,
            name: self.target.required("table", &event)?,
        };
        let checked =
            table.schema.iter().chain([&table.name]).try_for_each(|name| sql::check_name(name));
        checked.map_err(|why| {
            SinkError::refused(format!("the table of this event is invalid: {why}"))
        })?;
        if table.name == positions::TABLE {
            return Err(SinkError::refused(format!(
                "events cannot be written to {}",
                positions::TABLE
            )));
        }
        Ok((Cow::Owned(table), data))
    }

    async fn describe(&self, connection: &mut Connection, name: &TableName) -> Result<Arc<Table>> {
        let known =
            connection.tables.get(name).filter(|(read, _)| read.elapsed() < DESCRIPTION_AGE_MAX);
        if let Some((_, table)) = known {
            return Ok(Arc::clone(table));
        }
        let table = Arc::new(Table::load(&mut connection.client, name, &self.key).await?);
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
            match Table::load(client, name, &self.key).await {
                Ok(table) => findings.extend(check::table(client, &table, self.mode).await?),
                Err(error) => {
                    findings.push(check::unreadable(client, &name.quoted(), error.message).await?)
                }
            }
        }
        Ok(findings)
    }
}

impl Sink for Writer {
    fn write<'a>(&'a self, batch: &'a [Delivery<'a>]) -> BoxFuture<'a, Result<Receipt, SinkError>> {
        Box::pin(async move { self.write_batch(batch).await.map(|()| Receipt::default()) })
    }

    fn preview(&self, delivery: &Delivery<'_>) -> Result<Outgoing, SinkError> {
        let (table, body) = self.resolve(delivery)?;
        let (action, checked) = match self.mode {
            Mode::Insert => ("insert into", cdc::parse_row(&body).map(drop)),
            Mode::Upsert => ("upsert into", cdc::parse_row(&body).map(drop)),
            Mode::Cdc => ("apply to", cdc::Change::parse(&body).map(drop)),
        };
        checked.map_err(SinkError::refused)?;
        let head = format!("{action} {} at {}", table.quoted(), self.endpoint.uri());
        Ok(Outgoing { head, headers: Vec::new(), body })
    }

    fn check(&self) -> BoxFuture<'_, Option<Vec<Finding>>> {
        Box::pin(async {
            Some(self.findings().await.unwrap_or_else(|error| vec![Finding::error(error.message)]))
        })
    }

    fn forget<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, Result<(), SinkError>> {
        Box::pin(async move {
            Ok(positions::forget(&mut self.connection().await?.client, prefix).await?)
        })
    }
}

/// Decides whether the data of an event has caused the error of a write.
fn classify(error: Error) -> SinkError {
    let is_refusal = match (error.code.get(..2).unwrap_or_default(), error.code.as_str()) {
        // Equal keys in one statement, invalid values, constraints, and the check option of a view.
        ("21" | "22" | "23" | "44", _) => true,
        // A value that is too large for an index or too deeply nested, and `RAISE` or `ASSERT` in a trigger.
        (_, "54000" | "54001" | "P0001" | "P0004") => true,
        // Types such as `tsquery` and `ltree` report an invalid value as a syntax error.
        (_, "42601") => !error.has_position,
        _ => false,
    };
    if is_refusal { SinkError::refused(error.message) } else { error.into() }
}

#[test]
fn only_errors_of_data_are_refusals() {
    let is_refusal =
        |code: &str| classify(Error { code: code.into(), ..Error::default() }).is_refusal;
    assert!(["22003", "23505", "21000", "P0001"].into_iter().all(is_refusal));
    assert!(
        !["", "40P01", "42P01", "42501", "42703", "53100", "57014", "25006"]
            .into_iter()
            .any(is_refusal)
    );
}
