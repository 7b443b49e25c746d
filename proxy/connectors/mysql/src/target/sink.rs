//! Keeps the connections of a target, and writes a batch wholly or not at all.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cdc::{KEY, MODE, Mode, Plan, UnknownFields};
use connector::{CompiledTarget, Context, Delivery, Finding, Outgoing, Receipt, Sink, SinkError};
use events::rule::Invalid;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use remoting::clock;

use super::positions::Positions;
use super::table::{Table, check_engine, check_name};
use super::write::Writer;
use crate::column::TableName;
use crate::session::{Failure, Server, Session};

const IDLE_CONNECTIONS_MAX: usize = 8;
/// The time after which the definitions of tables are read again. They are also read again after an error.
const DEFINITION_LIFETIME: Duration = Duration::from_secs(5);
/// The mode allows zero dates, and a zero in an `AUTO_INCREMENT` column, so that a copy equals its source. After
/// `wait_timeout`, the server releases the locks of a proxy that has vanished in a transaction.
const VARIABLES: &str = "sql_mode = 'STRICT_ALL_TABLES,NO_AUTO_VALUE_ON_ZERO,NO_ENGINE_SUBSTITUTION', \
    sql_notes = 1, sql_safe_updates = 0, completion_type = 0, wait_timeout = 60";

pub(super) struct Database {
    target: Arc<CompiledTarget>,
    server: Server,
    positions: Positions,
    mode: Mode,
    key: Vec<String>,
    unknown_fields: UnknownFields,
    /// The name of the table, unless it is computed.
    table: Option<String>,
    /// A connection is here only between two transactions, so one whose attempt was dropped is never used again.
    idle: Mutex<Vec<Connection>>,
}

struct Connection {
    session: Session,
    packet_bytes_max: usize,
    tables: HashMap<String, Table>,
    tables_read: Instant,
}

impl Database {
    pub(super) fn new(target: Arc<CompiledTarget>, context: Arc<Context>) -> Result<Self, Invalid> {
        let settings = target.settings()?;
        let server = Server::new(&settings, target.target.connection.clone(), context)?;
        Ok(Self {
            positions: Positions::new(&server.address.path),
            mode: Mode::of(&settings),
            key: settings.list(KEY.name),
            unknown_fields: UnknownFields::of(&settings),
            table: settings.text("table").map(str::to_owned),
            idle: Mutex::default(),
            server,
            target,
        })
    }

    async fn connect(&self) -> Result<Session, Failure> {
        Box::pin(self.server.connect(VARIABLES)).await
    }

    fn table_name(&self, table: &str) -> TableName {
        TableName { database: self.server.address.path.clone(), table: table.to_owned() }
    }

    /// The table and the data of an event.
    fn row(&self, delivery: &Delivery<'_>) -> Result<(String, Bytes), SinkError> {
        let event = self.target.outgoing(delivery)?;
        let table = self.target.required("table", &event)?;
        check_name(&table).map_err(SinkError::refused)?;
        Ok((table, self.target.payload(&event)?))
    }

    /// Returns a connection in a new transaction.
    async fn begin(&self, has_places: bool) -> Result<Connection, SinkError> {
        let dialer = self.server.dialer()?;
        let idle = self.idle.lock().pop();
        if let Some(mut connection) = idle.filter(|it| it.session.dialer == dialer)
            && connection.session.run("START TRANSACTION").await.is_ok()
        {
            if connection.tables_read.elapsed() > DEFINITION_LIFETIME {
                connection.tables.clear();
            }
            return Ok(connection);
        }
        let mut session = self.connect().await?;
        if has_places
            && let Some(finding) = check_engine(&mut session, &self.positions.name).await?
        {
            return Err(SinkError::retryable(finding));
        }
        let [limit] = session.one("SELECT @@max_allowed_packet", &[]).await?;
        let packet_bytes_max = limit.parse().map_err(|_| Failure::malformed())?;
        session.run("START TRANSACTION").await?;
        Ok(Connection {
            session,
            packet_bytes_max,
            tables: HashMap::new(),
            tables_read: clock::instant(),
        })
    }

    async fn attempt(&self, batch: &[Delivery<'_>]) -> Result<Receipt, SinkError> {
        let mut connection = self.begin(batch.iter().any(|it| it.place.is_some())).await?;
        loop {
            let may_be_stale = !connection.tables.is_empty();
            let result = Box::pin(self.transact(&mut connection, batch)).await;
            let end = if result.is_ok() { "COMMIT" } else { "ROLLBACK" };
            if let Err(failure) = connection.session.run(end).await {
                return result.and_then(|_| Err(failure.into()));
            }
            if result.is_err() {
                connection.tables.clear();
            }
            // An event is refused only according to the current definition of its table.
            if may_be_stale && result.is_err() {
                connection.session.run("START TRANSACTION").await?;
                continue;
            }
            let mut idle = self.idle.lock();
            if idle.len() < IDLE_CONNECTIONS_MAX {
                idle.push(connection);
            }
            return result;
        }
    }

    async fn transact(
        &self,
        connection: &mut Connection,
        batch: &[Delivery<'_>],
    ) -> Result<Receipt, SinkError> {
        let Connection { session, packet_bytes_max, tables, tables_read } = connection;
        let mut written = None;
        if let Some(last) = batch.last().and_then(|it| it.place) {
            let stored = self.positions.lock(session, last.stream).await?;
            if stored < last.offset {
                self.positions.store(session, last).await?;
            }
            written = Some(stored);
        }
        let is_new =
            |delivery: &&Delivery<'_>| delivery.place.is_none_or(|it| Some(it.offset) > written);
        let rows: Vec<(String, Bytes)> =
            batch.iter().filter(is_new).map(|it| self.row(it)).collect::<Result<_, _>>()?;
        if tables.is_empty() {
            *tables_read = clock::instant();
        }
        for (name, _) in &rows {
            if !tables.contains_key(name) {
                let table =
                    Table::read(session, self.table_name(name), self.mode, &self.key).await?;
                tables.insert(name.clone(), table.map_err(SinkError::retryable)?);
            }
        }
        let mut plan = Plan::default();
        for (name, data) in &rows {
            plan.add(self.mode, &tables[name].destination, data)?;
        }
        let mut writer = Writer {
            session,
            packet_bytes_max: *packet_bytes_max,
            unknown_fields: self.unknown_fields,
            is_copy: self.mode == Mode::Cdc,
        };
        for statement in plan.statements() {
            let table = tables.values().find(|it| it.destination.name == statement.table.name);
            writer.run(table.expect("the plan has only these tables"), &statement).await?;
        }
        Ok(Receipt::default())
    }
}

impl Sink for Database {
    fn write<'a>(&'a self, batch: &'a [Delivery<'a>]) -> BoxFuture<'a, Result<Receipt, SinkError>> {
        Box::pin(self.attempt(batch))
    }

    fn preview(&self, delivery: &Delivery<'_>) -> Result<Outgoing, SinkError> {
        let (table, body) = self.row(delivery)?;
        let settings = self.target.settings().map_err(|it| SinkError::permanent(it.reason))?;
        let mode = settings.text(MODE.name).unwrap_or_default();
        let head =
            format!("{mode} into {} at {}", self.table_name(&table).quoted(), self.server.address);
        Ok(Outgoing { head, body, ..Outgoing::default() })
    }

    fn check(&self) -> BoxFuture<'_, Option<Vec<Finding>>> {
        let table = self.table.as_deref().map(|it| self.table_name(it));
        Box::pin(async move {
            let findings = match self.connect().await {
                Ok(mut session) => {
                    super::check::check(&mut session, &self.positions, table, self.mode, &self.key)
                        .await
                }
                Err(failure) => Err(failure),
            };
            Some(findings.unwrap_or_else(|failure| vec![Finding::error(failure.message)]))
        })
    }

    fn forget<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, Result<(), SinkError>> {
        Box::pin(
            async move { Ok(self.positions.forget(&mut self.connect().await?, prefix).await?) },
        )
    }
}
