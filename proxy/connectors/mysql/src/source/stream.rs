//! Turns the committed transactions of the binlog into events, each exactly once.

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;

use cdc::{Header, Op};
use connector::SourceError;
use remoting::clock;

use super::capture::Capture;
use super::convert::{Record, source_uri};
use super::facts::{Facts, Gap};
use super::log::{Item, Log, Outcome};
use super::output::Output;
use super::position::{Boundary, Prepared};
use super::transaction::{BUFFER_BYTES_MAX, Captured, Change, Content, Step, Transaction};
use crate::binlog::cursor::{Cursor, Decoded};
use crate::binlog::rows::{self, Operation};

/// The changes that cannot be read are counted like the rows of a table with this name.
const UNREADABLE: &str = "";

pub(super) struct Stream<'a, 'o> {
    capture: &'a Capture,
    facts: &'a Facts,
    output: &'o mut Output,
    /// Prepared XA transactions, while they fit into [`BUFFER_BYTES_MAX`] together. The others are read again.
    prepared: HashMap<String, Transaction>,
}

/// The progress in passing on one committed transaction.
struct Emission<'a> {
    id: &'a str,
    /// The number of rows of each table that were passed on or skipped.
    counts: BTreeMap<String, u64>,
}

impl<'a, 'o> Stream<'a, 'o> {
    pub(super) fn new(capture: &'a Capture, facts: &'a Facts, output: &'o mut Output) -> Self {
        Self { capture, facts, output, prepared: HashMap::new() }
    }

    /// Opens the binlog at the position, or behind a gap if the flow skips gaps.
    pub(super) async fn open(&mut self) -> Result<Log<'a>, SourceError> {
        let at = self.output.position.at.clone();
        let log = match self.open_at(&at).await? {
            Ok(log) => log,
            Err(gap) => {
                let next = match gap.next {
                    Some(next) => next,
                    None => self.facts.end(&mut self.capture.connect().await?).await?,
                };
                let log = Log::open(self.capture, self.facts, &next).await?;
                let id = format!("gap-{}", clock::now_ms());
                self.output.gap(&source_uri(self.capture, ""), id, &gap.reason)?;
                self.output.position.partial.clear();
                log
            }
        };
        self.output.position.at = log.boundary.clone();
        self.output.flush(false).await?;
        Ok(log)
    }

    pub(super) async fn run(&mut self, mut log: Log<'a>) -> Result<Infallible, SourceError> {
        let mut transaction = Transaction::default();
        loop {
            match log.next().await? {
                Item::Begin(id) => transaction = Transaction::new(id),
                Item::Step(step) => transaction.add(step).map_err(SourceError)?,
                Item::End(outcome) => {
                    self.end(std::mem::take(&mut transaction), outcome).await?;
                    self.output.position.at = log.boundary.clone();
                }
                Item::NewFile => self.output.position.at = log.boundary.clone(),
                Item::Drained { is_recent } => {
                    self.output.pause(is_recent && transaction.count == 0).await?;
                }
                Item::Heartbeat => self.output.pause(true).await?,
            }
            if self.output.is_due() {
                self.output.flush(false).await?;
            }
        }
    }

    async fn open_at(&mut self, at: &Boundary) -> Result<Result<Log<'a>, Gap>, SourceError> {
        if let Some(gap) = self.facts.gap(&mut self.capture.connect().await?, at).await? {
            return Ok(Err(gap));
        }
        let log = Log::open(self.capture, self.facts, at).await?;
        if matches!(at, Boundary::File(file) if file.created != 0) && log.boundary != *at {
            let reason =
                format!("this is another server, or its binlog was reset: {at} is in a new file");
            return Ok(Err(Gap { reason, next: None }));
        }
        Ok(Ok(log))
    }

    async fn end(&mut self, transaction: Transaction, outcome: Outcome) -> Result<(), SourceError> {
        let id = transaction.id.clone();
        let mut emission = Emission { id: &id, counts: BTreeMap::new() };
        match outcome {
            Outcome::Commit if transaction.count > 0 => {
                let at = self.output.position.at.clone();
                Box::pin(self.commit(&mut emission, &transaction, &at)).await?;
            }
            Outcome::Prepare if transaction.count > 0 => {
                let xid = transaction.xid.clone();
                let xid =
                    xid.ok_or_else(|| SourceError(format!("the XA transaction {id} has no name")))?;
                let place =
                    Prepared { at: self.output.position.at.clone(), transaction: id.clone() };
                self.output.position.prepared.insert(xid.clone(), place);
                let held: usize = self.prepared.values().map(|it| it.bytes).sum();
                if held + transaction.bytes <= BUFFER_BYTES_MAX {
                    self.prepared.insert(xid, transaction);
                }
            }
            Outcome::XaCommit(xid) => {
                if let Some(place) = self.output.position.prepared.get(&xid).cloned() {
                    Box::pin(self.commit_prepared(&mut emission, &xid, &place)).await?;
                    self.output.position.prepared.remove(&xid);
                }
            }
            Outcome::XaRollback(xid) => {
                self.prepared.remove(&xid);
                self.output.position.prepared.remove(&xid);
            }
            Outcome::Commit | Outcome::Prepare | Outcome::Rollback => {}
        }
        self.output.position.partial.remove(&id);
        Ok(())
    }

    async fn commit_prepared(
        &mut self,
        emission: &mut Emission<'_>,
        xid: &str,
        place: &Prepared,
    ) -> Result<(), SourceError> {
        if let Some(transaction) = self.prepared.remove(xid) {
            return self.commit(emission, &transaction, &place.at).await;
        }
        let mut log = match self.find(&place.at, &place.transaction).await? {
            Ok(log) => log,
            Err(gap) => {
                return self.unreadable(emission, &format!("XA transaction {xid}: {}", gap.reason));
            }
        };
        let mut transaction = Transaction::new(place.transaction.clone());
        while let Some(step) = next_step(&mut log).await? {
            transaction.add(step).map_err(SourceError)?;
        }
        drop(log);
        self.commit(emission, &transaction, &place.at).await
    }

    /// Passes on the changes of a transaction that begins at `at`.
    async fn commit(
        &mut self,
        emission: &mut Emission<'_>,
        transaction: &Transaction,
        at: &Boundary,
    ) -> Result<(), SourceError> {
        if transaction.is_buffered() {
            for (number, change) in (0..).zip(&transaction.changes) {
                if transaction.keeps(number) {
                    self.emit(emission, change).await?;
                }
            }
            return Ok(());
        }
        let mut log =
            self.find(at, &transaction.id).await?.map_err(|gap| SourceError(gap.reason))?;
        let mut number = 0;
        while let Some(step) = next_step(&mut log).await? {
            let Step::Change(change) = step else { continue };
            if transaction.keeps(number) {
                self.emit(emission, &change).await?;
            }
            number += 1;
        }
        Ok(())
    }

    /// Opens a second connection, and reads up to the first step of a transaction. After a failover, other transactions
    /// can come before it.
    async fn find(&mut self, at: &Boundary, id: &str) -> Result<Result<Log<'a>, Gap>, SourceError> {
        let mut log = match self.open_at(at).await? {
            Ok(log) => log,
            Err(gap) => return Ok(Err(gap)),
        };
        loop {
            match log.next().await? {
                Item::Begin(found) if found == id => return Ok(Ok(log)),
                Item::Heartbeat if log.boundary != *at => {
                    let reason = format!("the transaction {id} is no longer in the binlog");
                    return Ok(Err(Gap { reason, next: None }));
                }
                _ => {}
            }
        }
    }

    async fn emit(
        &mut self,
        emission: &mut Emission<'_>,
        change: &Change,
    ) -> Result<(), SourceError> {
        let table = match &change.content {
            Content::Rows(table, ..) | Content::Truncate(table) => table,
            Content::Unreadable(reason) => return self.unreadable(emission, reason),
        };
        let first = emission.counts.get(&table.name).copied().unwrap_or(0);
        let done = self.done(emission.id, &table.name);
        let rows = match convert(emission.id, table, change, first, done) {
            Ok(rows) => rows,
            Err(reason) => {
                return self.unreadable(emission, &format!("table {}: {reason}", table.name));
            }
        };
        let end = first + rows.len() as u64;
        emission.counts.insert(table.name.clone(), end);
        for (count, records) in (first + 1..).zip(rows).filter(|(count, _)| *count > done) {
            self.output.add(records, change.changed_ms);
            if count == end || self.output.is_full() {
                self.set_done(emission.id, &table.name, count);
            }
            if self.output.is_full() {
                self.output.flush(false).await?;
            }
        }
        Ok(())
    }

    /// A transaction causes at most one dead letter for the changes that cannot be read.
    fn unreadable(&mut self, emission: &Emission<'_>, reason: &str) -> Result<(), SourceError> {
        if self.done(emission.id, UNREADABLE) == 0 {
            self.output.gap(&source_uri(self.capture, ""), emission.id.to_owned(), reason)?;
            self.set_done(emission.id, UNREADABLE, 1);
        }
        Ok(())
    }

    fn done(&self, transaction: &str, table: &str) -> u64 {
        let counts = self.output.position.partial.get(transaction);
        counts.and_then(|counts| counts.get(table)).copied().unwrap_or(0)
    }

    fn set_done(&mut self, transaction: &str, table: &str, count: u64) {
        let counts = self.output.position.partial.entry(transaction.to_owned()).or_default();
        counts.insert(table.to_owned(), count);
    }
}

/// Returns `None` at the end of the transaction.
async fn next_step(log: &mut Log<'_>) -> Result<Option<Step>, SourceError> {
    loop {
        match log.next().await? {
            Item::Step(step) => return Ok(Some(step)),
            Item::End(_) => return Ok(None),
            Item::Drained { .. } | Item::Heartbeat => {}
            Item::Begin(_) | Item::NewFile => {
                return Err(SourceError::new("a transaction has no end"));
            }
        }
    }
}

/// The records of each row of a change. `first` is the number of the table's earlier rows in the transaction. The first
/// `done` rows of the table are in the flow already, and get no records.
fn convert(
    id: &str,
    table: &Captured,
    change: &Change,
    first: u64,
    done: u64,
) -> Decoded<Vec<Vec<Record>>> {
    let (mut converter, now_ms) = (table.converter.lock(), clock::now_ms());
    let prefix = format!("{id}/{}", table.name.escape_debug());
    let mut rows = Vec::new();
    let images = match &change.content {
        Content::Rows(_, kind, event) => Some((kind.operation, kind.images(event, &table.map)?)),
        _ => None,
    };
    let mut input = Cursor(images.as_ref().map_or(&[][..], |(_, bytes)| &bytes[..]));
    while !input.is_empty() || (images.is_none() && rows.is_empty()) {
        let mut image = || rows::image(&mut input, &table.map).map(Some);
        let (op, before, after) = match &images {
            Some((Operation::Insert, _)) => (Op::Insert, None, image()?),
            Some((Operation::Update, _)) => (Op::Update, image()?, image()?),
            Some((Operation::Delete, _)) => (Op::Delete, image()?, None),
            None => (Op::Truncate, None, None),
        };
        let number = first + rows.len() as u64;
        if number < done {
            rows.push(Vec::new());
            continue;
        }
        let (id, log) =
            (format!("{prefix}/{number}"), format!("{},\"row\":{}", change.log, rows.len()));
        let header = Header { op, id, changed_ms: change.changed_ms, now_ms, log: &log };
        rows.push(converter.records(header, before.as_deref(), after.as_deref()));
    }
    Ok(rows)
}
