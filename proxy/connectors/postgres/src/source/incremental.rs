//! The work beside the stream: snapshots of single tables, and the definitions of tables that have no changes.
//!
//! Each piece of work reads the database as it is now, and notes the end of the log as its mark. Its result takes effect
//! when the stream arrives at that mark. The stream therefore catches up between any two pieces.
//!
//! `cdc/src/snapshots.rs` describes the protocol of the snapshots that are read in steps.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use cdc::Step;
use connector::CHUNK_BYTES_MAX;
use events::event::Event;
use remoting::clock;

use super::catalog::{self, Candidate};
use super::config::{Config, Session};
use super::output::Output;
use super::position::{Due, Lsn};
use super::scan::Scan;
use super::slot;
use super::table::Table;
use super::visibility::{self, Visibility};
use crate::client::{Error, Message, QUERY_TIMEOUT, Result, within};
use crate::definition::DEFINITIONS_MAX;
use crate::sql::literal;

const PAGE_ROWS_MAX: usize = 4096;
const PAGE_ROWS_MIN: usize = 16;
/// The stream waits while a page is read. After a slower one, the next page is half as long.
const PAGE_TIME: Duration = Duration::from_millis(400);
/// The position has the name of each table whose snapshot has begun.
const JOBS_MAX: usize = 16;
const VISIBILITY_ATTEMPTS: u32 = 40;
const DEFERRED_BYTES_MAX: usize = 16 * CHUNK_BYTES_MAX;
/// A reason for waiting is shown after this many ticks.
const SILENT_TICKS: u32 = 2;
/// In place of a table's OID, this stands for the next step of [`cdc::Snapshots`].
const STEP: u32 = 0;

#[derive(Debug)]
pub(super) struct Incremental<'a> {
    config: &'a Config,
    /// The transactions of the stream that queries may not see yet.
    pub(super) unseen: Vec<u32>,
    /// The tables whose definitions may have changed.
    pub(super) undescribed: BTreeSet<u32>,
    /// No snapshot begins before this place, so that no change of a replaced table can follow it.
    settled: Lsn,
    awaited: Option<(Lsn, Awaited)>,
    /// A table without a key whose rows are being passed on, while the stream waits.
    reading: Option<Box<Whole>>,
    /// By table, the open transactions whose changes the stream may lack.
    writers: HashMap<u32, Option<Vec<String>>>,
    /// By table, the last failure.
    failures: BTreeMap<u32, Failure>,
    page_rows: usize,
    has_work: bool,
}

#[derive(Debug)]
enum Awaited {
    Definitions(Vec<Table>),
    /// The events that [`cdc::Snapshots`] holds, and their table.
    Step {
        table: Box<Table>,
        is_last_page: bool,
    },
    Whole(Box<Whole>),
}

/// A snapshot of a table in one transaction. It fits together exactly with the stream.
#[derive(Debug)]
struct Whole {
    table: Candidate,
    scan: Scan,
    visibility: Visibility,
    truncates: bool,
    rows: Vec<Message>,
    /// The session that returns the rows, if the table has no key.
    session: Option<Session>,
    /// The changes before the mark that the transaction does not see. They follow the rows.
    deferred: Vec<Event>,
    deferred_bytes: usize,
    ticks: u32,
}

#[derive(Debug, Default)]
struct Failure {
    reason: String,
    count: u32,
    /// Whether the next attempt must wait for a tick.
    is_recent: bool,
}

impl<'a> Incremental<'a> {
    pub(super) fn new(config: &'a Config, tables: &[Candidate]) -> Self {
        Self {
            config,
            unseen: Vec::new(),
            undescribed: tables.iter().map(|it| it.root).collect(),
            settled: Lsn(0),
            awaited: None,
            reading: None,
            writers: HashMap::new(),
            failures: BTreeMap::new(),
            page_rows: PAGE_ROWS_MAX,
            has_work: true,
        }
    }

    pub(super) fn has_work(&self) -> bool {
        self.has_work && self.awaited.is_none()
    }

    pub(super) fn pauses_stream(&self) -> bool {
        self.reading.is_some()
    }

    /// Whether a snapshot has yet to end.
    pub(super) fn is_busy(&self, output: &mut Output) -> bool {
        !output.position.due.is_empty()
            || output.snapshots.is_holding()
            || output.snapshots.table().is_some()
    }

    /// Allows further attempts, and returns the reasons for waiting.
    pub(super) fn tick(&mut self) -> Vec<String> {
        self.has_work = true;
        // Work that was possible and has not failed again has succeeded, or is no longer needed.
        let is_possible = self.awaited.is_none();
        self.failures.retain(|_, it| std::mem::take(&mut it.is_recent) || !is_possible);
        let failures = self.failures.values().filter(|it| it.count > SILENT_TICKS);
        let mut reasons: Vec<_> = failures.map(|it| it.reason.clone()).collect();
        if let Some(whole) = &mut self.reading {
            whole.ticks += 1;
            reasons.extend((whole.ticks > SILENT_TICKS).then(|| {
                format!(
                    "all changes wait for the snapshot of {}, which has no key",
                    whole.table.name
                )
            }));
        }
        reasons
    }

    pub(super) async fn forget_visible(&mut self, session: &mut Session) -> Result<()> {
        visibility::remove_visible(session, &mut self.unseen).await
    }

    /// The stream has given a definition, which can be newer than the awaited one.
    pub(super) fn describe_again(&mut self, oid: u32) {
        if let Some((_, Awaited::Definitions(tables))) = &mut self.awaited {
            self.undescribed.extend(tables.extract_if(.., |it| it.oid == oid).map(|it| it.oid));
        }
    }

    /// Whether a change must follow the rows of a snapshot.
    pub(super) fn defers(&self, oid: u32, xid: u32) -> bool {
        matches!(&self.awaited, Some((_, Awaited::Whole(whole)))
            if whole.table.members().any(|it| it == oid) && !whole.visibility.sees(xid))
    }

    pub(super) fn defer(&mut self, events: Vec<Event>, output: &mut Output) {
        if let Some((_, Awaited::Whole(whole))) = &mut self.awaited {
            whole.deferred_bytes +=
                events.iter().flat_map(|it| &it.data).map(|it| it.len()).sum::<usize>();
            whole.deferred.extend(events);
            if whole.deferred_bytes > DEFERRED_BYTES_MAX {
                self.abandon(output);
            }
        }
    }

    /// Lets the awaited work take effect if the stream has arrived at its mark.
    pub(super) fn arrive(&mut self, output: &mut Output) -> Result<()> {
        if output.is_unsettled {
            self.abandon(output);
        }
        if self.settled != Lsn(0) && output.position.lsn >= self.settled {
            (self.settled, self.has_work) = (Lsn(0), true);
        }
        let Some((_, awaited)) = self.awaited.take_if(|(mark, _)| output.position.lsn >= *mark)
        else {
            return Ok(());
        };
        self.has_work = true;
        match awaited {
            Awaited::Definitions(tables) => {
                tables.iter().for_each(|table| output.describe(table, clock::now_ms()));
            }
            Awaited::Step { table, is_last_page } => {
                output.introduce(&table, clock::now_ms());
                output.release(is_last_page);
            }
            Awaited::Whole(mut whole) => {
                whole.scan.begin(output, whole.truncates);
                for row in &whole.rows {
                    whole.scan.push(row, self.config, output)?;
                }
                if whole.session.is_some() {
                    // After an interruption, the rows that were passed on must be removed.
                    output.position.due.insert(whole.table.root, Due::Replaced);
                    self.reading = Some(whole);
                } else {
                    finish(*whole, output);
                }
            }
        }
        Ok(())
    }

    /// Does the next piece of work, and returns whether there was any.
    pub(super) async fn work(
        &mut self,
        session: &mut Session,
        tables: &[Candidate],
        output: &mut Output,
    ) -> Result<bool> {
        if self.reading.is_some() {
            return self.read_on(output).await.map(|()| true);
        }
        if std::mem::take(&mut output.is_unsettled) {
            self.writers.clear();
            self.settled = slot::mark(session).await?;
            self.arrive(output)?;
        }
        output
            .snapshots
            .sweep_next(tables.iter().filter(|it| !it.is_child()).map(|it| it.name.clone()));
        let is_due = |oid: &u32| output.position.due.contains_key(oid);
        let may_try = |oid: u32| {
            self.settled == Lsn(0) && self.failures.get(&oid).is_none_or(|it| !it.is_recent)
        };
        let jobs = output.snapshots.progress().status().tables;
        // A job waits while its table is due, so such a table must begin however many jobs exist.
        let has_job = |table: &Candidate| jobs.iter().any(|(name, _)| *name == table.name);
        let has_room = |table: &Candidate| {
            jobs.len() < JOBS_MAX || tables.iter().any(|it| it.root == table.root && has_job(it))
        };
        // The snapshot of a table includes its children.
        let due = tables.iter().find(|it| {
            is_due(&it.oid)
                && (!it.is_child() || !is_due(&it.root))
                && may_try(it.oid)
                && has_room(it)
        });
        let undescribed = self.undescribed.iter().filter(|it| !is_due(it)).take(DEFINITIONS_MAX);
        let undescribed: Vec<u32> = undescribed.copied().collect();
        let (key, name, done) = if let Some(table) = due {
            (table.oid, table.name.clone(), self.begin(session, table, output).await)
        } else if !undescribed.is_empty() {
            self.define(session, tables, &undescribed, output).await?;
            return self.arrive(output).map(|()| true);
        } else if let Some(name) = output.snapshots.table().filter(|_| may_try(STEP)) {
            let Some(table) = tables.iter().find(|it| it.name == name) else {
                output.snapshots.remove(&name);
                return Ok(true);
            };
            (STEP, name, self.step(session, table, output).await)
        } else {
            self.has_work = false;
            return Ok(false);
        };
        match done {
            Ok(()) => drop(self.failures.remove(&key)),
            Err(error) if error.code.is_empty() => return Err(error),
            Err(error) => {
                session.client.query("ROLLBACK").await?;
                let failure = self.failures.entry(key).or_default();
                failure.reason = format!("the snapshot of {name} waits: {}", error.message);
                (failure.count, failure.is_recent) = (failure.count + 1, true);
            }
        }
        if self.awaited.is_none() {
            // Work without a result has taken time too, such as the wait for a slow target.
            self.awaited = Some((slot::mark(session).await?, Awaited::Definitions(Vec::new())));
        }
        self.arrive(output).map(|()| true)
    }

    fn abandon(&mut self, output: &mut Output) {
        if let Some((_, Awaited::Definitions(tables))) = self.awaited.take() {
            self.undescribed.extend(tables.iter().map(|it| it.oid));
        }
        output.snapshots.discard();
        self.has_work = true;
    }

    async fn define(
        &mut self,
        session: &mut Session,
        tables: &[Candidate],
        oids: &[u32],
        output: &mut Output,
    ) -> Result<()> {
        self.undescribed.retain(|it| !oids.contains(it));
        let tables: Vec<&Candidate> = tables.iter().filter(|it| oids.contains(&it.oid)).collect();
        let definitions = catalog::define_all(session, self.config, &tables).await?;

        let mut defined = Vec::new();
        for definition in definitions.into_iter().flatten() {
            output.snapshots.recall(&definition.name, &definition.shape);
            defined.push(Table::current(self.config, &definition));
        }
        self.awaited = Some((slot::mark(session).await?, Awaited::Definitions(defined)));
        Ok(())
    }

    /// Reads a due table at once if it is small or has no key, and otherwise begins to read it in steps.
    async fn begin(
        &mut self,
        session: &mut Session,
        table: &Candidate,
        output: &mut Output,
    ) -> Result<()> {
        let due = output.position.due[&table.oid];
        // The stream lacks what a transaction wrote before the table was published.
        let writers = self.writers.entry(table.oid).or_default();
        let is_repeated = writers.as_ref().is_some_and(Vec::is_empty);
        visibility::check_writers(session, table.members(), writers).await?;
        if self.config.owns_publication && !is_repeated {
            slot::refresh_publication(session, self.config).await?;
        }
        let (mut scan, visibility, mark) = self.open(session, table, output).await?;
        let mut rows = Vec::new();
        let mut reader = None;
        if scan.key.is_empty() {
            let mut own = std::mem::replace(session, self.config.connect().await?);
            session.limit_lock_waits().await?;
            own.client.start(&scan.query(&[])).await?;
            reader = Some(own);
        } else {
            let page = match due {
                Due::Stale => None,
                _ => Some(scan.page(session, None, PAGE_ROWS_MAX).await?),
            };
            session.client.query("COMMIT").await?;
            let Some(page) = page.filter(|it| it.last_key.is_none()) else {
                if due != Due::Stale && !table.is_child() {
                    output.snapshots.remove(&table.name);
                    scan.begin(output, due == Due::Replaced);
                }
                output.snapshots.add(&table.name, due == Due::Stale);
                output.position.due.retain(|oid, _| !table.members().any(|it| it == *oid));
                return Ok(());
            };
            rows = page.rows;
        }
        slot::flush_to(session, mark).await?;
        let whole = Whole {
            table: table.clone(),
            scan,
            visibility,
            truncates: due != Due::New && !table.is_child(),
            rows,
            session: reader,
            deferred: Vec::new(),
            deferred_bytes: 0,
            ticks: 0,
        };
        self.awaited = Some((mark, Awaited::Whole(Box::new(whole))));
        Ok(())
    }

    async fn step(
        &mut self,
        session: &mut Session,
        table: &Candidate,
        output: &mut Output,
    ) -> Result<()> {
        if output.position.due.contains_key(&table.root) {
            return Err(Error::passing("another snapshot of the table has yet to begin"));
        }
        if let Entry::Vacant(writers) = self.writers.entry(table.oid) {
            // An earlier stream can have passed on a commit that still waits for a standby.
            let query = "SELECT current_setting('synchronous_standby_names') = ''";
            let is_alone = session.client.query_one(query).await?.flag(0);
            writers.insert(is_alone.then(Vec::new));
        }
        visibility::check_writers(
            session,
            table.members(),
            self.writers.entry(table.oid).or_default(),
        )
        .await?;
        // The keys of a copy can take long, so the table is not locked yet.
        let key = table.define(session, self.config).await?.ok_or_else(renamed)?.shape.key;
        if key.is_empty() {
            output.renew(table.root, Due::Stale);
            return Ok(());
        }
        let step = output.snapshots.next(&key).await.map_err(Error::passing)?;
        let Some(step) = step else { return Ok(()) };
        let (mut scan, _, mark) = self.open(session, table, output).await?;
        if scan.table.shape.key != key {
            return Err(Error::passing("the table's key has changed"));
        }
        let is_page = matches!(step, Step::Page { .. });
        let (events, last_key) = match step {
            Step::Page { after, truncates } => {
                let started = clock::instant();
                let page = scan.page(session, after.as_deref(), self.page_rows).await?;
                let rows = match started.elapsed() {
                    time if time > PAGE_TIME => self.page_rows / 2,
                    time if time < PAGE_TIME / 2 => self.page_rows * 2,
                    _ => self.page_rows,
                };
                self.page_rows = rows.clamp(PAGE_ROWS_MIN, PAGE_ROWS_MAX);
                let events = scan.incremental(&page.rows, 0, output)?;
                if after.is_none() {
                    scan.begin(output, truncates);
                }
                (events, page.last_key)
            }
            Step::Keys { keys, writes_rows } => {
                (scan.look_up(session, &keys, writes_rows, output).await?, None)
            }
        };
        session.client.query("COMMIT").await?;
        slot::flush_to(session, mark).await?;
        let is_last_page = is_page && last_key.is_none();
        output.snapshots.hold(events, last_key);
        self.awaited = Some((mark, Awaited::Step { table: Box::new(scan.table), is_last_page }));
        Ok(())
    }

    /// Begins a transaction that sees every commit of the stream so far, and none behind the returned mark.
    async fn open(
        &mut self,
        session: &mut Session,
        table: &Candidate,
        output: &mut Output,
    ) -> Result<(Scan, Visibility, Lsn)> {
        visibility::wait(session, &mut self.unseen, VISIBILITY_ATTEMPTS).await?;
        // The lock comes first, because a table that is rewritten appears empty to an earlier snapshot.
        let begin = format!(
            "BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ; LOCK TABLE {} IN ACCESS SHARE MODE NOWAIT;
             SELECT txid_current_snapshot(), pg_current_wal_insert_lsn(), {}::regclass = {}",
            table.qualified,
            literal(&table.qualified),
            table.oid
        );
        let begun = session.client.query_one(&begin).await?;
        let definition = table.define(session, self.config).await?.filter(|_| begun.flag(2));
        let mark = begun.parsed(1)?;
        let scan = Scan::new(
            definition.ok_or_else(renamed)?,
            session,
            self.config,
            mark,
            output.unique_id(),
        )?;
        Ok((scan, Visibility::parse(&begun.text(0))?, mark))
    }

    /// Passes on rows of the table without a key until the chunk is full.
    async fn read_on(&mut self, output: &mut Output) -> Result<()> {
        while let Some(whole) = self.reading.as_mut().filter(|_| !output.is_full()) {
            let Some(session) = &mut whole.session else { break };
            match within(QUERY_TIMEOUT, session.client.next_row()).await? {
                Some(row) => whole.scan.push(&row, self.config, output)?,
                None => self.reading.take().into_iter().for_each(|whole| finish(*whole, output)),
            }
        }
        Ok(())
    }
}

fn finish(whole: Whole, output: &mut Output) {
    let Whole { table, scan, deferred, .. } = whole;
    deferred.into_iter().for_each(|event| output.push(event, false));
    output
        .position
        .due
        .retain(|oid, _| *oid != table.root && !table.members().any(|it| it == *oid));
    output.snapshots.remove(&table.name);
    if !table.is_child() {
        output.snapshots.describe(&table.name, &scan.table.shape);
    }
}

fn renamed() -> Error {
    Error::passing("the table has been dropped or renamed")
}
