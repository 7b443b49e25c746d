//! Delivers the changes of a database to a copy, so that a table that waits does not stop the
//! others.
//!
//! The *head* reads the outbox in order. When the target fails for a single change, that table gets
//! a *group* at this offset, and the head passes the group's events from then on. The group reads
//! them again from the outbox, so it holds nothing in memory while it waits. A job writes one batch
//! of the head or of a group.
//!
//! **States** of a table:
//!
//! | state | written by | ends when |
//! | --- | --- | --- |
//! | in step | the head | one of its changes fails, or goes to a copy that a group has claimed |
//! | waiting | its group, after a pause | the first change is written or skipped |
//! | catching up | its group, in turns with the head | it meets the head, or a change fails |
//!
//! **Invariant.** Every event before the head is finished, unless it belongs to a group and lies at
//! or behind that group's position. The task's position is the lowest of all, so the brokers keep
//! the waiting events, and a retirement waits for them.
//!
//! **After a crash**, the head and the groups repeat what they wrote after the last commit, in the
//! order of each table. A SQL target recognizes these events by the positions of their tables. The
//! other targets end with the same rows.

mod diagnosis;
mod group;

use std::time::Duration;

use bytes::Bytes;
use connector::{CompiledTarget, SinkError};
use events::rule;
use remoting::clock;

use self::group::Group;
use crate::batch::{Cursor, Job, Outcome};
use crate::checkpoint::{Accepted, Position, Split, TableGroup, Work};
use crate::delivery::Deliverer;
use crate::draft::Draft;
use crate::journal::StateWrite;
use crate::outbox::{self, HELD_BYTES_MAX};
use crate::parcel::Parcel;
use crate::store::Task;
use crate::{large, names};

/// Limit (Running flows): Tables of one copy that wait for causes of their own. All other tables
/// then wait too.
const GROUPS_MAX: usize = 64;
/// Limit (Running flows): Tables of one copy that wait, including those that depend on them. All
/// other tables then wait too.
const TABLES_MAX: usize = 1024;
/// The pause of a job that has nothing to do and must not take more input.
const BLOCKED_PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(crate) struct TableReader {
    writer: Writer,
    tag: String,
    limits: rule::Batch,
    cursor: Cursor,
    /// The events that the head has read and not finished, and the position before them.
    held: Vec<Parcel>,
    finished: Position,
    /// The size of the data of the held events, and their size in memory.
    held_bytes: usize,
    held_memory: usize,
    held_since_ms: i64,
    /// The length of the head's next batch. It is halved after a failure.
    length_max: usize,
    groups: Vec<Group>,
    is_turn_of_groups: bool,
}

#[derive(Debug)]
struct Writer {
    deliverer: Deliverer,
    target: CompiledTarget,
}

impl TableReader {
    pub(crate) fn new(
        task: &Task,
        mut work: Work,
        tag: String,
        deliverer: Deliverer,
        limits: rule::Batch,
    ) -> worker::Result<Self> {
        let mut groups = Vec::new();
        if let Some(split) = work.split.take() {
            work.positions[0] = split.head;
            groups.extend(split.groups.into_iter().map(|stored| Group::new(task, stored, None)));
        }

        let target = task.instance.compile_target(deliverer.index)?;
        Ok(Self {
            writer: Writer { deliverer, target },
            tag,
            limits,
            finished: work.positions[0].clone(),
            cursor: Cursor::new(work),
            held: Vec::new(),
            held_bytes: 0,
            held_memory: 0,
            held_since_ms: 0,
            length_max: limits.count,
            groups,
            is_turn_of_groups: true,
        })
    }

    pub(crate) async fn run(&mut self, task: &Task, job: Job) -> worker::Result<Outcome> {
        self.cursor.backlog.extend(job.pulls);
        self.fill().await?;

        let is_head_due = self.head_due_ms().is_some_and(|due_ms| due_ms <= clock::now_ms());
        let first_group = (0..self.groups.len()).min_by_key(|index| self.groups[*index].due);
        let due_group = first_group.filter(|index| self.groups[*index].due <= clock::instant());

        let dead = match due_group {
            Some(index) if self.is_turn_of_groups || !is_head_due => {
                self.is_turn_of_groups = false;
                Box::pin(self.write_group(task, index)).await?
            }
            _ if is_head_due => {
                self.is_turn_of_groups = true;
                Box::pin(self.write_head(task)).await?
            }
            _ => {
                if self.is_blocked() {
                    tokio::time::sleep(BLOCKED_PAUSE).await;
                }
                return Ok(self.outcome(Vec::new(), job.is_last));
            }
        };

        task.meter.set_oldest_passed(self.groups.iter().filter_map(|group| group.oldest_ms).min());
        Ok(self.outcome(dead, true))
    }

    /// Reads events until they make a batch.
    async fn fill(&mut self) -> worker::Result<()> {
        if self.held.is_empty() {
            self.held_since_ms = clock::now_ms();
            self.finished.clone_from(&self.cursor.work.positions[0]);
        }

        while !self.is_full()
            && let Some((parcel, memory)) =
                outbox::next_parcel(&mut self.cursor, &self.tag, &self.writer.deliverer).await?
        {
            self.held_bytes += parcel.bytes();
            self.held_memory += memory;
            self.held.push(parcel);
        }
        Ok(())
    }

    fn is_full(&self) -> bool {
        self.held.len() >= self.length_max
            || self.held_bytes >= self.limits.bytes
            || self.held_memory >= HELD_BYTES_MAX
    }

    /// Whether the head must wait for the groups.
    fn is_blocked(&self) -> bool {
        let options = self.writer.deliverer.instance.flow.plan.options();
        let groups_max = if options.has_independent_tables { GROUPS_MAX } else { 1 };
        let tables: usize = self.groups.iter().map(|group| group.stored.tables.len()).sum();
        self.groups.len() >= groups_max || tables >= TABLES_MAX
    }

    /// The time at which the head writes the events that it holds.
    fn head_due_ms(&self) -> Option<i64> {
        let window_end_ms = self.held_since_ms + self.limits.window_ms.cast_signed();
        let due_ms = if self.is_full() { 0 } else { window_end_ms };
        (!self.held.is_empty() && !self.is_blocked()).then_some(due_ms)
    }

    fn head(&self) -> &Position {
        if self.held.is_empty() { &self.cursor.work.positions[0] } else { &self.finished }
    }

    /// Writes the head's next batch, without the events of the groups.
    async fn write_head(&mut self, task: &Task) -> worker::Result<Vec<Draft>> {
        let length = batch_length(&self.held, self.length_max, self.limits.bytes);
        let mut parcels = Vec::from_iter(&self.held[..length]);
        parcels.retain(|parcel| !group::claim(&mut self.groups, &self.writer.target, parcel));

        let is_ahead = !self.groups.is_empty();
        let error = match self.writer.write(&mut self.cursor.work, parcels, is_ahead).await {
            Ok(dead) => {
                self.length_max = self.limits.count.min(2 * self.length_max);
                self.release(length);
                return Ok(dead);
            }
            // A single change also gets a second attempt, since a connection may have broken.
            Err(_) if self.length_max > 1 => {
                self.length_max = length.div_ceil(2);
                return Ok(Vec::new());
            }
            Err(error) => error,
        };

        let parcel = &self.held[0];
        let Writer { deliverer, target } = &mut self.writer;
        let Some(reason) = diagnosis::reason(deliverer, parcel, &error).await else {
            return Ok(Vec::new());
        };

        let stored = TableGroup {
            position: Position { offset: parcel.offset(), ..self.finished.clone() },
            tables: [(parcel.table().to_owned(), parcel.offset())].into(),
            copies: group::linked_copies(deliverer, target, parcel).await?,
            reason: Some(reason.text),
        };
        // A later event of the table can have gone to a copy that another group has claimed.
        for group in &mut self.groups {
            group.stored.tables.remove(parcel.table());
        }

        self.groups.push(Group::new(task, stored, reason.alteration));
        self.length_max = self.limits.count;
        self.release(1);
        Ok(Vec::new())
    }

    /// Moves the head past its first events.
    fn release(&mut self, length: usize) {
        let last = &self.held[length - 1];
        self.finished.offset = last.offset() + 1;
        self.finished.last = last.stored;

        let bytes: usize = self.held.drain(..length).map(|parcel| parcel.bytes()).sum();
        self.held_bytes -= bytes;
        self.held_memory = self.held_bytes + self.held.len() * Parcel::OVERHEAD_BYTES;
        self.cursor.is_dirty = true;
    }

    /// Writes the next batch of a group, and dissolves the group when it meets the head.
    async fn write_group(&mut self, task: &Task, index: usize) -> worker::Result<Vec<Draft>> {
        // Without a message of this target before the end, a pull would wait for one.
        let head = self.head();
        let end = head.last.map_or(head.offset, |(offset, _)| offset + 1);
        let deliverer = &self.writer.deliverer;
        let page = self.groups[index].read(task, deliverer, end, self.limits.bytes).await?;

        // The group is removed meanwhile. After an error, the task starts again anyway.
        let mut group = self.groups.remove(index);
        let first = page.parcels.first().map_or(page.next.last, |parcel| parcel.stored);
        group.oldest_ms = first.map(|(_, stored_ms)| stored_ms);

        let is_ahead = self.groups.iter().any(|other| other.offset() < page.next.offset);
        let parcels = page.parcels.iter().collect();
        let written = self.writer.write(&mut self.cursor.work, parcels, is_ahead).await;

        let before = group.stored.clone();
        let mut dead = Vec::new();
        match written {
            Ok(letters) => {
                dead = letters;
                self.cursor.work.counts.skipped += page.skipped;
                group.advance(page.next, self.limits.count);
            }
            Err(_) if page.parcels.len() > 1 => group.length_max = page.parcels.len() / 2,
            Err(error) => {
                let deliverer = &mut self.writer.deliverer;
                group.wait(diagnosis::reason(deliverer, &page.parcels[0], &error).await);
            }
        }

        self.cursor.is_dirty |= group.stored != before || group.offset() >= end;
        if group.offset() < end {
            self.groups.insert(index, group);
        }
        Ok(dead)
    }

    fn outcome(&mut self, dead: Vec<Draft>, must_commit: bool) -> Outcome {
        let head = self.head().clone();
        let positions = self.groups.iter().map(|group| &group.stored.position);
        let oldest = positions.min_by_key(|position| position.offset).unwrap_or(&head).clone();
        large::forget_before(&mut self.cursor.work, oldest.offset);

        // A dead letter is stored before a later event moves the target's position past it.
        let is_barrier = !dead.is_empty();
        let batch = self.cursor.is_due(must_commit).then(|| {
            let mut batch = self.cursor.flush(StateWrite::Changes(Bytes::new()), dead);
            let groups = Vec::from_iter(self.groups.iter().map(|group| group.stored.clone()));
            batch.work.split = (!groups.is_empty()).then_some(Split { head, groups });
            batch.work.positions[0] = oldest;
            batch
        });

        let outcome = self.cursor.outcome(batch);
        let of_groups = self.groups.iter().map(Group::due_ms);
        let wake_ms = of_groups.chain(self.head_due_ms()).chain(outcome.wake_ms).min();
        // A job that follows at once gets no input.
        let has_more = outcome.has_more || self.is_full() || self.is_blocked();
        Outcome { has_more, wake_ms, is_barrier, ..outcome }
    }
}

impl Writer {
    /// Writes a batch and counts its events. `is_ahead` says whether earlier events still wait.
    async fn write(
        &mut self,
        work: &mut Work,
        parcels: Vec<&Parcel>,
        is_ahead: bool,
    ) -> Result<Vec<Draft>, SinkError> {
        let Some(&last) = parcels.last() else { return Ok(Vec::new()) };
        let length = parcels.len();

        let deliverer = &mut self.deliverer;
        deliverer.accepted = deliverer.to_keep(work.accepted, parcels[0]);
        deliverer.is_ahead = Some(is_ahead);
        let dead = Box::pin(deliverer.write_changes(&self.target, parcels)).await?;

        if dead.is_empty() && deliverer.stream.is_some() {
            let table = Some(names::table_number(last.table()));
            let position_resets = deliverer.instance.flow.identity.position_resets;
            work.accepted = last.number().map(|number| Accepted { number, table, position_resets });
        }
        outbox::count(work, deliverer.name(), length, dead.len());
        Ok(dead)
    }
}

/// The number of events at the start that fit into a batch. A larger event is a batch of its own.
fn batch_length(parcels: &[Parcel], length_max: usize, bytes_max: usize) -> usize {
    let mut bytes = 0;
    let fitting = parcels.iter().take(length_max).take_while(|parcel| {
        bytes += parcel.bytes();
        bytes <= bytes_max
    });
    fitting.count().max(1)
}
