//! Reads the current definitions of tables, and finds out whether they apply to an earlier place of the binlog.

use std::collections::HashMap;
use std::sync::Arc;

use super::capture::{Capture, SpareSession};
use super::facts::Facts;
use super::log::{Item, Log};
use super::position::Boundary;
use super::transaction::{Change, Content, Step};
use crate::binlog::ddl::Columns;
use crate::column::TableName;
use crate::schema::Table;
use crate::session::{Failure, Session};

pub(super) const CACHED_TABLES_MAX: usize = 4096;
/// After this many heartbeats, the server has certainly sent all that it had.
const HEARTBEATS_MAX: usize = 30;

pub(super) struct Definitions<'a> {
    capture: &'a Capture,
    facts: &'a Facts,
    spare: SpareSession,
    /// Each definition with the end of the binlog after it was read. It is kept until the stream passes a change of it.
    known: HashMap<TableName, (Option<Arc<Table>>, Boundary)>,
    /// The statements between the stream and `scanned` that change columns.
    ahead: Vec<Statement>,
    scanned: Option<Boundary>,
}

struct Statement {
    table: TableName,
    columns: Columns,
    transaction: String,
    end: Boundary,
}

impl<'a> Definitions<'a> {
    pub(super) fn new(capture: &'a Capture, facts: &'a Facts) -> Self {
        let spare = SpareSession::default();
        let known = HashMap::new();
        Self { capture, facts, spare, known, ahead: Vec::new(), scanned: None }
    }

    pub(super) fn forget(&mut self, name: &TableName) {
        self.known.retain(|it, _| !name.includes(it));
    }

    /// The definitions that were read before `at`, and that have not changed up to that place.
    pub(super) fn settled(&self, at: &Boundary) -> Vec<(TableName, Arc<Table>)> {
        let passed = self.known.iter().filter(|(_, (_, mark))| at.covers(mark));
        let mut tables: Vec<_> =
            passed.filter_map(|(name, (it, _))| Some((name.clone(), it.clone()?))).collect();
        tables.sort_by(|a, b| a.0.cmp(&b.0));
        tables
    }

    /// The definition at `at`, or a later one. It is `None` if the account saw no such table.
    pub(super) async fn current(
        &mut self,
        name: &TableName,
        at: &Boundary,
    ) -> Result<Option<Arc<Table>>, Failure> {
        if let Some((table, _)) = self.known.get(name) {
            return Ok(table.clone());
        }
        let mut session = self.spare.take(self.capture).await?;
        await_statements(&mut session, name).await?;
        let table = Table::read(&mut session, name).await?.map(Arc::new);
        await_statements(&mut session, name).await?;
        let mark = self.facts.mark(&mut session, at).await?;
        self.spare.put(session);
        if self.known.len() >= CACHED_TABLES_MAX {
            self.known.clear();
        }
        self.known.insert(name.clone(), (table.clone(), mark));
        Ok(table)
    }

    /// Like [`Self::current`], and how that definition differs from the one behind the transaction that begins at `at`.
    pub(super) async fn compared(
        &mut self,
        name: &TableName,
        at: &Boundary,
        transaction: &str,
    ) -> Result<(Option<Arc<Table>>, Columns), Failure> {
        let table = self.current(name, at).await?;
        let mark = self.known[name].1.clone();
        self.ahead.retain(|it| !at.covers(&it.end));
        let from = self.scanned.as_ref().filter(|it| it.covers(at)).unwrap_or(at).clone();
        if !from.covers(&mark) {
            Box::pin(self.scan(&from, &mark)).await?;
        }
        let is_between = |it: &&Statement| {
            it.table.includes(name) && it.transaction != transaction && mark.covers(&it.end)
        };
        Ok((
            table,
            self.ahead.iter().filter(is_between).map(|it| it.columns).max().unwrap_or_default(),
        ))
    }

    async fn scan(&mut self, from: &Boundary, until: &Boundary) -> Result<(), Failure> {
        let mut log = Log::open(self.capture, self.facts, from).await?;
        let mut transaction = String::new();
        let mut heartbeats = 0;
        let mut found = Vec::new();
        while !(log.is_between_transactions() && log.boundary.covers(until)) {
            match log.next().await? {
                Item::Begin(id) => (transaction, heartbeats) = (id, 0),
                Item::Step(Step::Change(Change {
                    content: Content::Ddl(table, effect), ..
                })) => {
                    found.push((table, effect.columns()));
                }
                Item::End(_) => {
                    self.ahead.extend(found.drain(..).map(|(table, columns)| Statement {
                        table,
                        columns,
                        transaction: transaction.clone(),
                        end: log.boundary.clone(),
                    }))
                }
                Item::Heartbeat if heartbeats == HEARTBEATS_MAX => {
                    return Err(Failure::new(format!(
                        "the binlog ends at {}, before {until}",
                        log.boundary
                    )));
                }
                Item::Heartbeat => heartbeats += 1,
                _ => {}
            }
        }
        self.scanned = Some(log.boundary);
        Ok(())
    }
}

/// Waits for a statement that is just replacing the definition. The new definition and the statement's entry in the
/// binlog do not appear at the same moment. Unlike a `SELECT`, this does not wait for `LOCK TABLES`.
async fn await_statements(session: &mut Session, name: &TableName) -> Result<(), Failure> {
    match session.run(&format!("SHOW CREATE TABLE {}", name.quoted())).await {
        Err(failure) if failure.is_missing_table() || failure.is_denial() => Ok(()),
        result => result.map_err(|it| it.during(&format!("cannot read the definition of {name}"))),
    }
}
