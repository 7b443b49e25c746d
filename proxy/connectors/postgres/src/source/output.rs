//! Collects events into chunks, and tracks which place in the log the flow has committed.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::time::Duration;

use cdc::{Header, Op, SchemaChange, Snapshots};
use connector::{CHUNK_BYTES_MAX, CHUNK_EVENTS_MAX, Chunk, Commits, Outlet, TableName};
use events::event::Event;
use remoting::clock;

use super::config::Config;
use super::position::{Due, Lsn, Position};
use super::table::Table;
use crate::client::MESSAGE_BYTES_MAX;

/// A shorter wait is not shown to users.
const SILENT_WAIT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct Output {
    pub(super) outlet: Outlet,
    /// The position behind the events in `chunk`.
    pub(super) position: Position,
    pub(super) snapshots: Snapshots,
    /// Whether a table has become due at a place of the log that the stream may not have reached.
    pub(super) is_unsettled: bool,
    /// The reasons why tables are not read, as of the last search of the catalog.
    pub(super) problems: Vec<String>,
    /// The values whose hashes are in [`Position::parts`] and [`Position::entries`], if the catalog
    /// was searched since the start. Only they show that nothing but partitions was removed.
    pub(super) parts: HashMap<u32, BTreeMap<u32, u32>>,
    pub(super) entries: HashMap<u32, BTreeMap<u32, String>>,
    reports_truncations: bool,
    reports_schemas: bool,
    /// The tables whose definitions were reported since the start.
    announced: HashSet<TableName>,
    /// The number of ids that [`Self::unique_id`] has returned.
    ids: u64,
    pub(super) chunk: Chunk,
    bytes: usize,
    /// Whether `chunk` has a page of a snapshot, and the numbers of the last two chunks that had one.
    pub(super) has_page: bool,
    /// Whether that page is the last one of its table.
    is_last_page: bool,
    pub(super) pages: [u64; 2],
    pub(super) commits: Commits,
    /// The number and the place of each chunk that was sent and is not known to be committed.
    unconfirmed: VecDeque<(u64, Lsn)>,
    committed: Lsn,
}

impl Output {
    pub(super) fn new(
        config: &Config,
        outlet: Outlet,
        position: Position,
        snapshots: Snapshots,
    ) -> Self {
        let commits = outlet.commits();
        let unconfirmed = VecDeque::new();
        Self {
            outlet,
            position,
            snapshots,
            is_unsettled: true,
            problems: Vec::new(),
            parts: HashMap::new(),
            entries: HashMap::new(),
            reports_truncations: config.reports_truncations,
            reports_schemas: config.reports_schemas,
            announced: HashSet::new(),
            ids: 0,
            chunk: Chunk::default(),
            bytes: 0,
            has_page: false,
            is_last_page: false,
            pages: [0; 2],
            commits,
            unconfirmed,
            committed: Lsn(0),
        }
    }

    pub(super) fn push(&mut self, event: Event, has_invalid_text: bool) {
        self.bytes += event.data.as_ref().map_or(0, |data| data.len());
        if has_invalid_text {
            let reason = "the row has text that is not UTF-8, which this event has in the form of a binary value";
            self.chunk.rejected.push((event, reason.to_owned()));
        } else {
            self.chunk.events.push(event);
        }
    }

    /// Adds an event, and the tombstone that follows it.
    pub(super) fn push_change(&mut self, table: &Table, event: Event, has_invalid_text: bool) {
        let tombstone = table.writer.tombstone(&event).filter(|_| !has_invalid_text);
        self.snapshots.observe(&event);
        self.push(event, has_invalid_text);
        self.chunk.events.extend(tombstone);
    }

    /// Adds the events that the snapshots have held.
    pub(super) fn release(&mut self, is_last_page: bool) {
        (self.has_page, self.is_last_page) = (is_last_page, is_last_page);
        for event in self.snapshots.release() {
            self.push(event, false);
            self.has_page = true;
        }
    }

    /// Whether the flow keeps up with the pages of snapshots. A change would have to wait behind all of them.
    pub(super) fn takes_page(&self) -> bool {
        !self.has_page && self.commits.latest() >= self.pages[0]
    }

    /// Notes the definition that a table has at the position, and reports it if it is new.
    pub(super) fn describe(&mut self, table: &Table, changed_ms: i64) {
        if let Some(change) = self.snapshots.describe(&table.name, table.noted_shape()) {
            self.announce(table, change, changed_ms);
        }
    }

    /// The same before rows. A target that was added since the last start has not seen the earlier reports.
    pub(super) fn introduce(&mut self, table: &Table, changed_ms: i64) {
        self.describe(table, changed_ms);
        if !self.announced.contains(&table.name) {
            self.announce(table, SchemaChange::Repeat, changed_ms);
        }
    }

    pub(super) fn announce(&mut self, table: &Table, change: SchemaChange, changed_ms: i64) {
        if self.reports_schemas {
            self.announced.insert(table.name.clone());
            let log = format!(",\"txId\":null,\"lsn\":{}", self.position.lsn.0);
            let id = self.unique_id();
            let now_ms = clock::now_ms();
            let header = Header { op: Op::Read, id, changed_ms, now_ms, log: &log };
            self.push(table.writer.schema(header, change, table.noted_shape()), false);
        }
    }

    /// An id for events that have no place of their own in the log.
    pub(super) fn unique_id(&mut self) -> String {
        self.ids += 1;
        format!("{:X}-i{:X}.{}", self.position.lsn.0, clock::now_ms(), self.ids)
    }

    /// Notes that a table needs a snapshot.
    pub(super) fn renew(&mut self, oid: u32, due: Due) {
        if self.position.tables.contains_key(&oid) {
            let known = self.position.due.entry(oid).or_insert(due);
            if due == Due::Replaced {
                *known = if self.reports_truncations { due } else { Due::Stale };
            }
            self.is_unsettled = true;
        }
    }

    /// Notes that the copies of a table have rows that it has lost, and need nothing else.
    pub(super) fn shrink(&mut self, oid: u32, name: &TableName) {
        self.is_unsettled = true;
        if self.position.due.contains_key(&oid) || !self.snapshots.try_sweep(name) {
            self.renew(oid, Due::Stale);
        }
    }

    /// Shows a reason for waiting while `work` takes long.
    pub(super) async fn explain<T>(&self, reason: &str, work: impl Future<Output = T>) -> T {
        let mut work = Box::pin(work);
        if let Ok(done) = tokio::time::timeout(SILENT_WAIT, &mut work).await {
            return done;
        }
        self.outlet.set_waiting(Some(reason.to_owned()));
        let done = work.await;
        self.outlet.set_waiting(None);
        done
    }

    /// Adds a dead letter about a table.
    pub(super) fn reject(&mut self, config: &Config, id: String, table: &str, reason: String) {
        let event = Event::new(id, config.endpoint.uri(), "postgres.error");
        let subject = Some(table.replace(char::is_control, "\u{fffd}"));
        self.chunk.rejected.push((Event { subject, ..event }, reason));
    }

    pub(super) fn reject_large_row(&mut self, config: &Config, id: String, table: &str) {
        let reason = format!(
            "the text of a row of {table} is larger than {MESSAGE_BYTES_MAX} bytes and was not read"
        );
        self.reject(config, id, table, reason);
    }

    pub(super) fn count(&self) -> usize {
        self.chunk.events.len() + self.chunk.rejected.len()
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= CHUNK_BYTES_MAX || self.count() >= CHUNK_EVENTS_MAX
    }

    pub(super) async fn send(&mut self) {
        self.position.compact();
        self.position.snapshots.clone_from(self.snapshots.progress());
        let chunk = Chunk { position: self.position.encode(), ..std::mem::take(&mut self.chunk) };
        self.bytes = 0;
        let number = self.outlet.send(chunk).await;
        if std::mem::take(&mut self.has_page) {
            // The keys of a copy are read after the last page, and must include those of all earlier events.
            self.pages = [if self.is_last_page { number } else { self.pages[1] }, number];
        }
        self.unconfirmed.push_back((number, self.position.lsn));
        self.committed();
    }

    /// The place that may be confirmed to the server. The server ignores 0, which is the value before the first commit.
    pub(super) fn committed(&mut self) -> Lsn {
        let latest = self.commits.latest();
        while let Some(&(_, lsn)) = self.unconfirmed.front().filter(|(number, _)| *number <= latest)
        {
            self.committed = lsn;
            self.unconfirmed.pop_front();
        }
        self.committed
    }
}
