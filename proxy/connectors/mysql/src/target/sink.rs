//! Keeps the connections of a target, and runs the transactions of a batch.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cdc::{Engine, MODE, Mode, Origin, Plan, StoredPosition, TargetOptions, Work};
use connector::{
    Asked, CompiledTarget, Context, Delivery, Finding, Outgoing, Receipt, Sink, SinkError,
    SourceTable, TargetTables,
};
use events::event::Event;
use events::rule::Invalid;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use remoting::clock;

use super::positions::Positions;
use super::table::{Table, check_engine, check_name, exists};
use super::write::Writer;
use super::{check, evolve};
use crate::column::TableName;
use crate::schema::key_collations;
use crate::session::{Failure, Server, Session};

const IDLE_CONNECTIONS_MAX: usize = 8;
/// The time after which the definitions of tables are read again. They are also read again after an error.
const DEFINITION_LIFETIME: Duration = Duration::from_secs(5);
/// The mode allows zero dates, and a zero in an `AUTO_INCREMENT` column, so that a copy equals its source. After
/// `wait_timeout`, the server releases the locks of a proxy that has vanished in a transaction.
const VARIABLES: &str = "sql_mode = 'STRICT_ALL_TABLES,NO_AUTO_VALUE_ON_ZERO,NO_ENGINE_SUBSTITUTION', \
    sql_notes = 1, sql_safe_updates = 0, completion_type = 0, wait_timeout = 60";
const FOREIGN_KEYS: &str = "SELECT DISTINCT TABLE_NAME, REFERENCED_TABLE_NAME \
    FROM information_schema.KEY_COLUMN_USAGE \
    WHERE TABLE_SCHEMA = ? AND REFERENCED_TABLE_NAME IS NOT NULL";

pub(super) struct Database {
    target: Arc<CompiledTarget>,
    server: Server,
    positions: Positions,
    options: TargetOptions,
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
            options: TargetOptions::new(&target)?,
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

    fn table_of(&self, event: &Event) -> Result<String, SinkError> {
        let table = self.target.required("table", event)?;
        check_name(&table).map_err(SinkError::refused)?;
        Ok(table)
    }

    /// The table to which the events of a source's table go, unless that depends on their rows.
    fn table_of_probe(&self, probe: &Event) -> Option<TableName> {
        let edited = self.target.outgoing(&Delivery::new(probe, "")).ok();
        Some(self.table_name(&self.table_of(edited.as_deref().unwrap_or(probe)).ok()?))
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

    async fn attempt(&self, mut batch: &[Delivery<'_>]) -> Result<Receipt, SinkError> {
        let mut connection = self.begin(batch.iter().any(|it| it.place.is_some())).await?;
        loop {
            let may_be_stale = !connection.tables.is_empty();
            let result = Box::pin(self.transact(&mut connection, batch)).await;
            let end = if result.is_ok() { "COMMIT" } else { "ROLLBACK" };
            if let Err(failure) = connection.session.run(end).await {
                return result.and_then(|_| Err(failure.into()));
            }
            match result {
                Ok(count) => batch = &batch[count..],
                Err(_) => connection.tables.clear(),
            }
            // An event is refused only according to the current definition of its table.
            let continues = if result.is_ok() { !batch.is_empty() } else { may_be_stale };
            if continues {
                connection.session.run("START TRANSACTION").await?;
                continue;
            }
            // A copy waits for its event, and only a new session gets a new `max_allowed_packet`.
            let is_waiting = result.is_err() && batch.len() == 1 && self.options.mode == Mode::Cdc;
            let mut idle = self.idle.lock();
            if idle.len() < IDLE_CONNECTIONS_MAX && !is_waiting {
                idle.push(connection);
            }
            return result.map(|_| Receipt::default());
        }
    }

    /// Runs the first step of a batch, and returns the number of events that are written when it commits.
    async fn transact(
        &self,
        connection: &mut Connection,
        batch: &[Delivery<'_>],
    ) -> Result<usize, SinkError> {
        let unwritten = self.lock(&mut connection.session, batch).await?;
        let count = self.step(connection, &batch[unwritten.clone()]).await;
        Ok(unwritten.start + count.map_err(SinkError::of_table)?)
    }

    /// Runs the first step of these events, and returns their number.
    async fn step(
        &self,
        connection: &mut Connection,
        batch: &[Delivery<'_>],
    ) -> Result<usize, SinkError> {
        let options = &self.options;
        let (work, count) = options.next_work(&self.target, batch, |it| self.table_of(it))?;
        let last = batch[..count].last().and_then(|it| it.place);
        match work {
            Work::Rows(rows) => self.rows(connection, &rows, &batch[..count]).await?,
            Work::Truncation(name, data) => {
                self.describe(connection, &name).await?;
                let Connection { session, packet_bytes_max, tables, .. } = connection;
                let table = &tables[&name];
                if let Some((origin, place)) =
                    Origin::of_truncation(&table.destination.name, &data).zip(last)
                    && !self.positions.claim(session, &table.name, origin, place).await?
                {
                    return Err(Origin::refusal(&table.destination.name));
                }
                if !(Writer {
                    session,
                    packet_bytes_max: *packet_bytes_max,
                    options,
                    respelled: &[],
                })
                .truncate(table)
                .await?
                {
                    return Ok(0);
                }
            }
            Work::Schema(name, description) => {
                connection.tables.clear();
                let session = &mut connection.session;
                let (store, values) =
                    evolve::apply(session, &self.table_name(&name), &description, options).await?;
                // An alteration has ended the transaction, so another attempt may have passed this event.
                session.run("START TRANSACTION").await?;
                if self.lock(session, &batch[..count]).await?.is_empty() {
                    return Ok(count);
                }
                session.execute(&store, values).await?;
            }
        }
        let positions = StoredPosition::after(&batch[..count]);
        self.positions.store(&mut connection.session, positions).await?;
        Ok(count)
    }

    /// Locks the position of a batch, and returns its first events that no attempt has written.
    async fn lock(
        &self,
        session: &mut Session,
        batch: &[Delivery<'_>],
    ) -> Result<Range<usize>, SinkError> {
        let Some(last) = batch.last().and_then(|event| event.place) else {
            return Ok(0..batch.len());
        };

        let position = self.positions.lock(session, last.stream).await?;
        let mut stored = vec![StoredPosition { name: last.stream.to_owned(), position }];
        if batch[0].table_place.is_some() {
            stored.extend(self.positions.of_tables(session, last.stream).await?);
        }
        self.options.unwritten(batch, &stored)
    }

    async fn rows(
        &self,
        connection: &mut Connection,
        rows: &[(String, Bytes)],
        batch: &[Delivery<'_>],
    ) -> Result<(), SinkError> {
        for (name, _) in rows {
            self.describe(connection, name).await?;
        }
        let Connection { session, packet_bytes_max, tables, .. } = connection;
        let options = &self.options;
        let mut plan = Plan::default();
        for (name, data) in rows {
            plan.add(options.mode, &tables[name].destination, data)?;
        }
        let origins = plan.origins();
        let respelled = &self.respelled(tables, batch);
        let mut writer =
            Writer { session, packet_bytes_max: *packet_bytes_max, options, respelled };
        for statement in plan.statements() {
            let table = tables.values().find(|it| it.destination.name == statement.table.name);
            let table = table.expect("the plan has only these tables");
            writer.run(table, &statement).await?;
            writer.read_back(table, &statement).await?;
        }
        if let Some(place) = batch.last().and_then(|it| it.place) {
            self.positions.mark(session, &origins, place).await?;
            for table in tables.values() {
                for other in &table.triggered {
                    if self.positions.is_shared(session, other, &[]).await? {
                        return Err(table.trigger_refusal(other));
                    }
                }
            }
        }
        Ok(())
    }

    /// The tables for which an event shows that the source's key has the same collations.
    fn respelled(&self, tables: &HashMap<String, Table>, batch: &[Delivery<'_>]) -> Vec<String> {
        let is_shown = |(name, table): &(&String, &Table)| {
            key_collations(table.as_copy().shape).is_some_and(|attribute| {
                let mut events = batch.iter().filter(|it| it.event.extensions.contains(&attribute));
                events.any(|it| self.table_of_probe(it.event).is_some_and(|it| it.table == **name))
            })
        };
        tables.iter().filter(is_shown).map(|(name, _)| name.clone()).collect()
    }

    /// Reads the definition of a table, unless the connection has it.
    async fn describe(&self, connection: &mut Connection, name: &str) -> Result<(), SinkError> {
        if connection.tables.is_empty() {
            connection.tables_read = clock::instant();
        }
        if !connection.tables.contains_key(name) {
            let table =
                Table::read(&mut connection.session, self.table_name(name), &self.options).await?;
            connection.tables.insert(name.to_owned(), table.map_err(SinkError::retryable)?);
        }
        Ok(())
    }

    async fn findings(&self) -> Result<Vec<Finding>, Failure> {
        let session = &mut self.connect().await?;
        let mut findings = check::server(session, &self.positions).await?;
        if let Some(name) = &self.table {
            findings.extend(check::table(session, &self.table_name(name), &self.options).await?.1);
        }
        Ok(findings)
    }

    async fn findings_of_copies(&self, sources: &[SourceTable]) -> Result<Vec<Finding>, Failure> {
        let session = &mut self.connect().await?;
        let options = &self.options;
        let mut findings = Vec::new();
        for (name, sources) in cdc::by_copy(sources, |it| self.table_of_probe(it)) {
            let (table, mut own) = check::table(session, &name, options).await?;
            if table.is_none() && matches!(exists(session, &name).await, Ok(false)) {
                let statements = evolve::Statements::new(session, &name, None).await?;
                let statement = |creation: &_| statements.write(creation);
                options.add_creation(&mut own, sources[0], Engine::MySql, &statement);
            }
            // `check` reports a constant table.
            findings.extend(own.into_iter().filter(|_| self.table.is_none()));
            findings.extend(options.check_sharing(&name.to_string(), &sources));
            let Some(table) = &table else { continue };
            let statements = evolve::Statements::new(session, &name, Some(table)).await?;
            let statement = |it: &_| statements.write(it);
            findings.extend(
                sources.iter().flat_map(|it| options.check_copy(it, table.as_copy(), &statement)),
            );
        }
        Ok(findings)
    }
}

impl Sink for Database {
    fn write<'a>(&'a self, batch: &'a [Delivery<'a>]) -> BoxFuture<'a, Result<Receipt, SinkError>> {
        Box::pin(self.attempt(batch))
    }

    fn preview(&self, delivery: &Delivery<'_>) -> Result<Outgoing, SinkError> {
        if self.options.has_no_row(delivery.event) {
            return Ok(Outgoing { head: "write no row".to_owned(), ..Outgoing::default() });
        }
        let event = self.target.outgoing(delivery)?;
        let table = self.table_of(&event)?;
        let body = self.target.document(&event)?;
        let settings = self.target.settings().map_err(|it| SinkError::permanent(it.reason))?;
        let mode = settings.text(MODE.name).unwrap_or_default();
        let head =
            format!("{mode} into {} at {}", self.table_name(&table).quoted(), self.server.address);
        Ok(Outgoing { head, body, ..Outgoing::default() })
    }

    fn check(&self) -> BoxFuture<'_, Option<Vec<Finding>>> {
        Box::pin(async {
            Some(self.findings().await.unwrap_or_else(|it| vec![Finding::error(it.message)]))
        })
    }

    fn check_copies<'a>(&'a self, tables: &'a [SourceTable]) -> BoxFuture<'a, Vec<Finding>> {
        Box::pin(async {
            self.findings_of_copies(tables)
                .await
                .unwrap_or_else(|it| vec![Finding::error(it.message)])
        })
    }

    fn tables<'a>(&'a self, probes: &'a [Event]) -> Asked<'a, Option<TargetTables>> {
        Box::pin(async move {
            let mut session = self.connect().await?;
            // A comparison can leave the session unused for long, and it holds no locks.
            session.run("SET wait_timeout = DEFAULT").await?;
            let mut names = Vec::with_capacity(probes.len());
            for probe in probes {
                names.push(match self.table_of_probe(probe) {
                    Some(name) if exists(&mut session, &name).await? => Some((&name).into()),
                    _ => None,
                });
            }
            Ok(Some((names, crate::tables::open(session))))
        })
    }

    fn is_shared<'a>(&'a self, probe: &'a Event, own: &'a [&str]) -> Asked<'a, bool> {
        Box::pin(async move {
            let Some(name) = self.table_of_probe(probe) else { return Ok(false) };
            Ok(self.positions.is_shared(&mut self.connect().await?, &name, own).await?)
        })
    }

    fn foreign_keys(&self) -> Asked<'_, Vec<[String; 2]>> {
        Box::pin(async {
            let database = self.server.address.path.as_str();
            Ok(self.connect().await?.select::<2>(FOREIGN_KEYS, &[database]).await?)
        })
    }

    fn alter<'a>(
        &'a self,
        statements: &'a [String],
        limit: Duration,
    ) -> BoxFuture<'a, Result<(), SinkError>> {
        Box::pin(async move {
            let mut session = self.connect().await?;
            session.run(&format!("SET lock_wait_timeout = {}", limit.as_secs().max(1))).await?;
            for statement in statements {
                evolve::run(&mut session, statement).await?;
            }
            Ok(session.run("COMMIT").await?)
        })
    }

    fn forget<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, Result<(), SinkError>> {
        Box::pin(
            async move { Ok(self.positions.forget(&mut self.connect().await?, prefix).await?) },
        )
    }
}
