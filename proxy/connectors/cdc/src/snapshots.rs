//! Incremental snapshots: they run beside the stream of changes, one chunk of rows at a time, and
//! need no write access to the database.
//!
//! A job is the snapshot of one table. Jobs run one after another, and each consists of steps.
//! [`Snapshots`] decides the steps; the source of each database reads their rows and the stream. A
//! job that waits for a copy goes behind the jobs of other tables.
//!
//! # States
//!
//! | state of a step | the source | next state |
//! | --- | --- | --- |
//! | idle | asks [`Snapshots::table`] and [`Snapshots::next`] | reading |
//! | reading | reads the rows, and gives their events to [`Snapshots::hold`] | holding |
//! | holding | shows each event of the stream to [`Snapshots::observe`] | holding |
//! | holding, at the mark | passes on the events of [`Snapshots::release`] | idle |
//!
//! The rows are read in a transaction that sees every commit which the stream has passed on. The
//! mark is the end of the server's log after that transaction. A truncation or a new definition of
//! the table discards the held events, and the step is repeated.
//!
//! A job first reads its table in pages, in the order of the key. A job that sweeps then lists the
//! keys of each target's copy, and writes a delete for each key that the table lacks. A request for
//! single keys has only one step.
//!
//! # Invariant
//!
//! An emitted event never follows a newer change of its row. A change that the stream passes on
//! before the mark replaces the held event of that row, so such a change must have all columns. The
//! emitted events are therefore the rows as they are at the mark.
//!
//! Where [`Snapshots::observe`] could miss a change, as with MySQL's cascades and collations, the
//! source emits the events before it reads the stream any further.
//!
//! # After a crash
//!
//! [`Progress`] is part of the source's position, and is committed in one chunk with the emitted
//! events. Held events exist only in memory. The source therefore resumes the stream at the
//! committed position, and reads the unfinished step again from the last committed key.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use connector::{
    Copies, Omission, Reading, Removal, Shape, SnapshotRequest, SnapshotStatus, SourceError,
    TableName,
};
use events::event::Event;
use events::event::message::PARTITION_KEY;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::schema::{self, SchemaChange};

/// The number of keys of a copy that are looked up in one step.
pub const KEYS_MAX: usize = 2000;
/// As the target of a job, this follows the names of all targets.
const BEHIND_TARGETS: &str = "\u{10ffff}";
/// The number of entries in [`Progress::lost`]. A position has a size limit.
const LOST_MAX: usize = 200;
/// Limit (Connectors): Tables that the status of a flow lists as left out. A MySQL source leaves
/// out no further tables, and waits for their keys instead.
const OMITTED_MAX: usize = 100;
/// [`Snapshots::try_sweep`] adds no job behind this many, because a position has a size limit.
const SWEEPS_MAX: usize = 100;

/// The part of a source's position that belongs to these snapshots.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    /// The number of the last request that is finished.
    #[serde(skip_serializing_if = "is_zero")]
    finished: i64,
    #[serde(skip_serializing_if = "VecDeque::is_empty")]
    jobs: VecDeque<Job>,
    /// By a hash of its name, a hash of the last definition of each table.
    #[serde(
        skip_serializing_if = "BTreeMap::is_empty",
        serialize_with = "pack",
        deserialize_with = "unpack"
    )]
    shapes: BTreeMap<u32, u32>,
    /// The hashes of the columns that PostgreSQL tables have lost, and whose values a copy can
    /// still have. The hash of a table stands for any of its columns, and 0 for any table.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    lost: BTreeSet<u32>,
    /// The hashes of the tables that have lost rows without events.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    shrunk: BTreeSet<u32>,
    /// The hashes of the tables after whose loss of rows the user has asked for deletes.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    confirmed: BTreeSet<u32>,
    /// After a reset, the copies of the tables behind this one can have rows that were deleted
    /// before it.
    #[serde(skip_serializing_if = "Option::is_none")]
    swept: Option<TableName>,
    /// The tables that get neither a snapshot nor changes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    omitted: Vec<Omission>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Job {
    table: TableName,
    /// The number of the request, or 0 if the source has decided on the snapshot.
    #[serde(default, skip_serializing_if = "is_zero")]
    request: i64,
    #[serde(default, skip_serializing_if = "is_zero")]
    sweeps: bool,
    /// The target whose keys are being looked up. That follows the table's rows.
    #[serde(default, skip_serializing_if = "is_zero")]
    target: Option<String>,
    /// The last key that was read, of the table or of the target's copy.
    #[serde(default, skip_serializing_if = "is_zero")]
    after: Option<String>,
    #[serde(default, skip_serializing_if = "is_zero")]
    rows: u64,
}

/// The rows that a source must read next. Keys have the form that [`connector::Tables`] uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// One chunk of rows behind a key. Without a key, the snapshot begins: the source at once
    /// writes the table's definition if it publishes those, and a truncation if `truncates` is set.
    Page { after: Option<String>, truncates: bool },
    /// A delete for each key that the table lacks, and with `writes_rows` the row for each other
    /// key.
    Keys { keys: Vec<String>, writes_rows: bool },
}

#[derive(Debug)]
pub struct Snapshots {
    progress: Progress,
    requests: Vec<SnapshotRequest>,
    copies: Arc<dyn Copies>,
    has_copies: bool,
    shapes: HashMap<TableName, Shape>,
    /// The first job as it will be after the current step, or `None` if that is its last one.
    advanced: Option<Job>,
    held: Option<Held>,
}

#[derive(Debug)]
struct Held {
    subject: Option<String>,
    events: Vec<Option<Event>>,
    by_key: HashMap<String, usize>,
}

impl Progress {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub fn status(&self) -> SnapshotStatus {
        let tables = self.jobs.iter().map(|job| (job.table.clone(), job.rows)).collect();
        SnapshotStatus { finished: self.finished, tables, omitted: self.omitted.clone() }
    }

    /// Records the columns that a table has lost, and returns whether a new column can have the
    /// name of an earlier one.
    fn regains_column(&mut self, table: &TableName, old: Option<&Shape>, new: &Shape) -> bool {
        let whole = hash([&table.0, &table.1]);
        let lost = &mut self.lost;
        let only_in = |one: &Shape, other: &Shape| -> Vec<u32> {
            let own = one.columns.iter().filter(|column| other.column(&column.name).is_none());
            own.map(|column| hash([&table.0, &table.1, &column.name.to_ascii_lowercase()]))
                .collect()
        };

        let added = old.map(|old| only_in(new, old)).unwrap_or_default();
        let is_regained =
            added.iter().any(|column| [*column, whole, 0].iter().any(|entry| lost.contains(entry)));

        lost.retain(|column| !added.contains(column));
        lost.extend(old.map_or_else(|| vec![whole], |old| only_in(old, new)));
        if lost.len() > LOST_MAX {
            *lost = BTreeSet::from([0]);
        }
        is_regained
    }
}

impl Snapshots {
    /// `has_copies` is that of the [`connector::SourceSetup`].
    pub fn new(progress: Progress, reading: &Reading, has_copies: bool) -> Self {
        let requests = reading.snapshots.clone();
        let copies = reading.copies.clone();
        let shapes = HashMap::new();
        Self { progress, requests, copies, has_copies, shapes, advanced: None, held: None }
    }

    /// The source stores this in the position of every chunk. It includes a step once its events
    /// are emitted.
    pub fn progress(&self) -> &Progress {
        &self.progress
    }

    /// Begins the snapshot of a table, or begins it again. With `sweeps`, it also removes rows from
    /// the table's copies.
    pub fn add(&mut self, table: &TableName, sweeps: bool) {
        if self.progress.jobs.front().is_some_and(|job| job.table == *table) {
            self.held = None;
        }

        let mut job = Job::new(table.clone(), 0, sweeps);
        match self.progress.jobs.iter_mut().find(|job| job.table == *table && job.request == 0) {
            Some(known) => {
                job.sweeps |= known.sweeps;
                *known = job;
            }
            // A table that is new to the copies must not wait for a long snapshot.
            None if self.held.is_none() && !sweeps => self.progress.jobs.push_front(job),
            None => self.progress.jobs.push_back(job),
        }
    }

    /// Removes the rows that a table lacks from its copies, without reading its rows.
    pub fn sweep(&mut self, table: &TableName) {
        let target = Some(String::new());
        self.progress.jobs.push_back(Job { target, ..Job::new(table.clone(), 0, true) });
    }

    /// Like [`Self::sweep`], for a table whose remaining rows are unchanged. If that is not
    /// possible, it returns false, and the table needs a whole snapshot.
    pub fn try_sweep(&mut self, table: &TableName) -> bool {
        let has_key = self.shapes.get(table).is_some_and(|shape| !shape.key.is_empty());
        if !has_key || self.progress.jobs.len() >= SWEEPS_MAX {
            return false;
        }

        // The first job, and one that has begun to sweep, can already have passed the keys that are
        // gone.
        let has_yet_to_sweep =
            |job: &Job| job.sweeps && job.target.as_deref().is_none_or(str::is_empty);
        let mut waiting = self.progress.jobs.iter().skip(1);
        if !waiting.any(|job| job.table == *table && has_yet_to_sweep(job)) {
            self.sweep(table);
        }
        true
    }

    /// Like [`Self::sweep`], for all tables. The position has no room for all their names, so
    /// [`Self::sweep_next`] takes them in turn.
    pub fn sweep_all(&mut self) {
        self.progress.swept = self.has_copies.then(|| TableName(String::new(), String::new()));
    }

    pub fn sweep_next(&mut self, tables: impl Iterator<Item = TableName>) {
        if let Some(last) = self.progress.swept.take_if(|_| self.progress.jobs.is_empty()) {
            self.progress.swept = tables.filter(|table| *table > last).min();
            if let Some(table) = self.progress.swept.clone() {
                self.note_loss(&table);
                self.sweep(&table);
            }
        }
    }

    /// Records that rows have left a table without events. Its next snapshot waits if it cannot
    /// remove them from a copy.
    pub fn note_loss(&mut self, table: &TableName) {
        self.progress.shrunk.extend(self.has_copies.then(|| hash([&table.0, &table.1])));
    }

    pub fn omitted(&self) -> &[Omission] {
        &self.progress.omitted
    }

    /// Records a table that is left out, and returns whether the position has room for it.
    pub fn omit(&mut self, omission: Omission) -> bool {
        let omitted = &mut self.progress.omitted;
        omitted.retain(|known| known.table != omission.table);

        let has_room = omitted.len() < OMITTED_MAX;
        omitted.extend(has_room.then_some(omission));
        has_room
    }

    /// Removes and returns the omissions that have ended.
    pub fn end_omissions(&mut self, has_ended: impl Fn(&Omission) -> bool) -> Vec<Omission> {
        self.progress.omitted.extract_if(.., |omission| has_ended(omission)).collect()
    }

    /// Whether [`Self::describe`] has recorded a definition of this table.
    pub fn is_described(&self, table: &TableName) -> bool {
        self.progress.shapes.contains_key(&hash([&table.0, &table.1]))
    }

    pub fn copies(&self) -> &dyn Copies {
        &*self.copies
    }

    /// Ends the snapshots of a table that no longer exists or is no longer selected.
    pub fn remove(&mut self, table: &TableName) {
        if self.progress.jobs.front().is_some_and(|job| job.table == *table) {
            self.held = None;
        }

        let removed = self.progress.jobs.iter().filter(|job| job.table == *table);
        self.progress.finished =
            removed.map(|job| job.request).fold(self.progress.finished, i64::max);

        self.progress.jobs.retain(|job| job.table != *table);
        self.progress.shapes.remove(&hash([&table.0, &table.1]));
        self.progress.shrunk.remove(&hash([&table.0, &table.1]));
        self.shapes.remove(table);
    }

    /// Forgets the definitions of all tables but these.
    pub fn retain<'t>(&mut self, tables: impl IntoIterator<Item = &'t TableName>) {
        let names: HashSet<u32> =
            tables.into_iter().map(|table| hash([&table.0, &table.1])).collect();
        self.progress.shapes.retain(|name, _| names.contains(name));
        self.shapes.retain(|table, _| names.contains(&hash([&table.0, &table.1])));
    }

    /// Whether a copy may still lack rows of a table. An update of such a table must have all
    /// columns.
    pub fn is_pending(&self, table: &TableName) -> bool {
        let requested =
            self.requests.iter().filter(|request| request.number > self.progress.finished);
        let running = self.progress.jobs.iter().map(|job| &job.table);
        running.chain(requested.map(|request| &request.table)).any(|pending| pending == table)
    }

    /// Records the definition of a table at the current place of the stream, and returns how it
    /// differs from the last one. If the change can have altered rows, the copies get a new
    /// snapshot.
    pub fn describe(&mut self, table: &TableName, shape: &Shape) -> Option<SchemaChange> {
        let old = self.shapes.insert(table.clone(), shape.clone());
        let digest = digest(shape);
        match self.progress.shapes.insert(hash([&table.0, &table.1]), digest) {
            None => Some(SchemaChange::Create),
            Some(known) if known == digest => None,
            Some(_) => {
                if self.progress.jobs.front().is_some_and(|job| job.table == *table) {
                    // The held rows can have the old columns.
                    self.held = None;
                }

                // MySQL's source learns the names from the logged statements.
                let is_regained = self.has_copies
                    && shape.engine == "postgresql"
                    && self.progress.regains_column(table, old.as_ref(), shape);
                if is_regained || old.is_none_or(|old| schema::changes_rows(&old, shape)) {
                    // The last key that was read can have other columns, or another place in the
                    // order.
                    for job in self.progress.jobs.iter_mut().filter(|job| job.table == *table) {
                        *job = Job::new(table.clone(), job.request, job.sweeps);
                    }
                    if self.has_copies {
                        self.add(table, true);
                    }
                }
                Some(SchemaChange::Alter)
            }
        }
    }

    /// Remembers the server's current definition of a table if it is the last one that was
    /// recorded. After a restart, that lets [`Self::describe`] tell a harmless change from another
    /// one.
    pub fn recall(&mut self, table: &TableName, shape: &Shape) {
        if self.progress.shapes.get(&hash([&table.0, &table.1])) == Some(&digest(shape)) {
            self.shapes.insert(table.clone(), shape.clone());
        }
    }

    /// The table of the next step, unless nothing is left to do or events are held.
    pub fn table(&mut self) -> Option<TableName> {
        if self.progress.jobs.is_empty() {
            self.begin_request();
        }
        self.progress.jobs.front().filter(|_| self.held.is_none()).map(|job| job.table.clone())
    }

    /// Adds the job of the next request. Requests end in order, so only one has a job at a time.
    fn begin_request(&mut self) {
        let Progress { finished, jobs, .. } = &mut self.progress;
        if jobs.iter().all(|job| job.request == 0)
            && let Some(request) = self.requests.iter().find(|request| request.number > *finished)
        {
            let sweeps = request.removal == Removal::Deletes;
            jobs.push_back(Job::new(request.table.clone(), request.number, sweeps));
        }
    }

    /// Moves the jobs of the first table behind the others, and keeps their order.
    fn postpone(&mut self) {
        let Some(table) = self.progress.jobs.front().map(|job| job.table.clone()) else { return };
        self.begin_request();
        self.progress.jobs.make_contiguous().sort_by_key(|job| job.table == table);
    }

    /// The next step for [`Self::table`], which has the columns `key`. `None` means that the
    /// progress has changed without one. After an error, which means that a copy cannot be read,
    /// the source goes on and asks again later, beginning with [`Self::table`].
    pub async fn next(&mut self, key: &[String]) -> Result<Option<Step>, SourceError> {
        let step = self.next_of_first(key).await;
        if step.is_err() {
            self.postpone();
        }
        step
    }

    async fn next_of_first(&mut self, key: &[String]) -> Result<Option<Step>, SourceError> {
        let Some(mut job) = self.progress.jobs.front().cloned() else { return Ok(None) };
        let request = self.requests.iter().find(|request| request.number == job.request);
        if let Some(request) = request.filter(|request| !request.keys.is_empty()) {
            self.advanced = None;
            return Ok(Some(Step::Keys { keys: request.keys.clone(), writes_rows: true }));
        }

        self.copies.await_room(&job.table).await?;
        let Some(target) = job.target.clone() else {
            let after = job.after.clone();
            let truncates = after.is_none()
                && request.is_some_and(|request| request.removal == Removal::Truncation);
            self.advanced = Some(job);
            return Ok(Some(Step::Page { after, truncates }));
        };

        if target == BEHIND_TARGETS {
            return self.end_sweep(&job.table, key).await.map(|()| None);
        }

        let mut targets =
            self.copies.targets(&job.table, key, self.is_confirmed(&job.table)).await?;
        let (keys, after) = if targets.contains(&target) {
            self.copies.keys(&target, &job.table, key, job.after.as_deref(), KEYS_MAX).await?
        } else {
            (Vec::new(), None)
        };
        job.after = after;
        if !keys.is_empty() {
            self.advanced = Some(job);
            return Ok(Some(Step::Keys { keys, writes_rows: false }));
        }

        if job.after.is_none() {
            targets.retain(|other| *other > target);
            job.target =
                Some(targets.into_iter().min().unwrap_or_else(|| BEHIND_TARGETS.to_owned()));
        }
        self.advance(Some(job));
        Ok(None)
    }

    /// The user's choices in the unfinished requests for this whole table.
    fn removals(&self, table: &TableName) -> impl Iterator<Item = Removal> {
        let open = self.requests.iter().filter(|request| request.number > self.progress.finished);
        open.filter(move |request| {
            request.table == *table && request.keys.is_empty() && !request.is_automatic
        })
        .map(|request| request.removal)
    }

    /// Whether the user has agreed, by a snapshot or a reset, that the copies lose all rows that
    /// this table lacks.
    fn is_confirmed(&self, table: &TableName) -> bool {
        self.progress.confirmed.contains(&hash([&table.0, &table.1]))
            || self.progress.swept.as_ref() == Some(table)
            || self.removals(table).any(|removal| removal == Removal::Deletes)
    }

    /// Ends the first job, unless a copy still has rows that the table has lost, and the user has
    /// not taken care of them.
    async fn end_sweep(&mut self, table: &TableName, key: &[String]) -> Result<(), SourceError> {
        let name = hash([&table.0, &table.1]);
        let is_accepted = self.removals(table).any(|removal| removal != Removal::Deletes);
        if self.progress.shrunk.contains(&name)
            && !is_accepted
            && let Some(reason) = self.copies.unlisted(table, key, self.is_confirmed(table)).await?
        {
            return Err(SourceError(format!(
                "rows can have left the table without events, and {reason}"
            )));
        }

        if self.progress.shrunk.remove(&name)
            && self.removals(table).any(|removal| removal == Removal::Deletes)
        {
            self.progress.confirmed.insert(name);
        }
        self.advance(None);
        Ok(())
    }

    /// Takes the events of the current step. `last_key` is that of the last row of a page, or
    /// `None` if the table has no more rows.
    pub fn hold(&mut self, events: Vec<Event>, last_key: Option<String>) {
        if let Some(job) = self.advanced.as_mut().filter(|job| job.target.is_none()) {
            job.rows += events.len() as u64;
            job.after = last_key;
            match job.after {
                Some(_) => {}
                // No target has an empty name, so the first one is looked for next.
                None if job.sweeps => job.target = Some(String::new()),
                None => self.advanced = None,
            }
        }

        let key =
            |(at, event): (usize, &Event)| Some((event.attribute(PARTITION_KEY)?.to_owned(), at));
        self.held = Some(Held {
            subject: events.first().and_then(|event| event.subject.clone()),
            by_key: events.iter().enumerate().filter_map(key).collect(),
            events: events.into_iter().map(Some).collect(),
        });
    }

    /// Whether events are held. A change of their table can discard them, and the step is then
    /// repeated.
    pub fn is_holding(&self) -> bool {
        self.held.is_some()
    }

    /// Discards the held events, so that the step is repeated.
    pub fn discard(&mut self) {
        self.held = None;
    }

    /// Drops the held event that an event of the stream replaces.
    pub fn observe(&mut self, event: &Event) {
        let Some(held) = self.held.as_mut().filter(|held| held.subject == event.subject) else {
            return;
        };

        if event.kind.ends_with(".truncate") {
            self.held = None;
        } else if let Some(at) = event.attribute(PARTITION_KEY).and_then(|key| held.by_key.get(key))
        {
            held.events[*at] = None;
        }
    }

    /// Returns the held events. They must be committed in one chunk with the new
    /// [`Self::progress`].
    pub fn release(&mut self) -> Vec<Event> {
        let Some(held) = self.held.take() else { return Vec::new() };
        let advanced = self.advanced.take();
        self.advance(advanced);
        held.events.into_iter().flatten().collect()
    }

    /// Replaces the first job, or ends it.
    fn advance(&mut self, job: Option<Job>) {
        let first = self.progress.jobs.pop_front();
        match job {
            Some(job) => self.progress.jobs.push_front(job),
            None => {
                self.progress.finished =
                    self.progress.finished.max(first.map_or(0, |job| job.request))
            }
        }
    }
}

impl Job {
    fn new(table: TableName, request: i64, sweeps: bool) -> Self {
        Self { table, request, sweeps, target: None, after: None, rows: 0 }
    }
}

fn is_zero<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Eight bytes for each table, in Base64, because a position has a size limit.
fn pack<S: Serializer>(shapes: &BTreeMap<u32, u32>, out: S) -> Result<S::Ok, S::Error> {
    let numbers = shapes.iter().flat_map(|(name, digest)| [name, digest]);
    let bytes: Vec<u8> = numbers.flat_map(|number| number.to_be_bytes()).collect();
    out.serialize_str(&BASE64_STANDARD.encode(bytes))
}

fn unpack<'de, D: Deserializer<'de>>(input: D) -> Result<BTreeMap<u32, u32>, D::Error> {
    let bytes =
        BASE64_STANDARD.decode(String::deserialize(input)?).map_err(serde::de::Error::custom)?;
    let pairs = bytes.as_chunks::<8>().0.iter().map(|pair| u64::from_be_bytes(*pair));
    Ok(pairs.map(|pair| ((pair >> 32) as u32, pair as u32)).collect())
}

fn digest(shape: &Shape) -> u32 {
    hash(
        shape.columns.iter().flat_map(|column| [&column.name, &column.type_name]).chain(&shape.key),
    )
}

/// FNV-1a. Positions store it, so it must be the same in every release.
fn hash<'a>(parts: impl IntoIterator<Item = &'a String>) -> u32 {
    protocol::fnv::hash32(parts.into_iter().flat_map(|part| part.bytes().chain([0])))
}

#[cfg(test)]
mod tests;
