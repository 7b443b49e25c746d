//! Delivers the events of one outbox to a target that can recognize repeated deliveries, so that each is written once.
//!
//! A job writes at most one batch. The range of a batch, and the dead letter of a refused event, are committed before the
//! next write begins.

use bytes::Bytes;
use connector::Guarantee;
use events::rule;
use remoting::clock;

use crate::batch::{Cursor, Job, Outcome};
use crate::checkpoint::{Accepted, Position, Work};
use crate::claims::Claims;
use crate::delivery::Deliverer;
use crate::draft::Draft;
use crate::journal::StateWrite;
use crate::outbox::{self, HELD_BYTES_MAX};
use crate::parcel::Parcel;

#[derive(Debug)]
pub(crate) struct StreamReader {
    cursor: Cursor,
    tag: String,
    deliverer: Deliverer,
    claims: Claims,
    limits: rule::Batch,
    stores_ranges: bool,
    /// The number of the last event of the committed range. It is the task's state.
    range_end: Option<i64>,
    /// The events that are read and not finished, and the position before the first of them.
    held: Vec<Parcel>,
    finished: Position,
    /// The size of the data of the held events, and their size in memory.
    held_bytes: (usize, usize),
    held_since_ms: i64,
    /// The lengths of the next batches, the first one last. A refused batch is replaced by its halves.
    planned: Vec<usize>,
}

impl StreamReader {
    pub(crate) fn new(
        work: Work,
        state: &[u8],
        tag: String,
        deliverer: Deliverer,
        limits: rule::Batch,
    ) -> Self {
        let stores_ranges = deliverer.guarantee == Guarantee::Ranges;
        Self {
            finished: work.positions[0].clone(),
            cursor: Cursor::new(work),
            tag,
            deliverer,
            claims: Claims::default(),
            limits,
            stores_ranges,
            range_end: state.try_into().ok().map(i64::from_be_bytes).filter(|_| stores_ranges),
            held: Vec::new(),
            held_bytes: (0, 0),
            held_since_ms: 0,
            planned: Vec::new(),
        }
    }

    pub(crate) async fn run(&mut self, job: Job) -> worker::Result<Outcome> {
        self.cursor.backlog.extend(job.pulls);
        self.fill().await?;
        if self.held.is_empty() {
            return Ok(self.cursor.finish(Vec::new(), job.is_last));
        }
        if self.planned.is_empty() {
            let due_ms = self.held_since_ms + self.limits.window_ms.cast_signed();
            if self.wants_more() && (self.range_end.is_some() || clock::now_ms() < due_ms) {
                let wake_ms = self.range_end.is_none().then_some(due_ms);
                return Ok(Outcome { wake_ms, ..Outcome::default() });
            }
            self.planned.push(self.batch_length());
        }
        let length = self.planned[self.planned.len() - 1];
        let end = self.held[length - 1].number();
        if self.stores_ranges && self.range_end != end {
            self.range_end = end;
            let state = Bytes::copy_from_slice(&end.unwrap_or_default().to_be_bytes());
            return Ok(self.commit(StateWrite::Snapshot(state), Vec::new(), true));
        }

        let parcels = &self.held[..length];
        if self.claims.settle(&mut self.deliverer, &mut self.cursor.work, parcels).await? {
            return Ok(self.commit(StateWrite::Changes(Bytes::new()), Vec::new(), true));
        }

        self.planned.pop();
        self.deliverer.accepted = self.deliverer.to_keep(self.cursor.work.accepted, &self.held[0]);
        let Some(dead) = Box::pin(self.deliverer.write_once(&self.held[..length])).await? else {
            self.planned.extend([length - length / 2, length / 2]);
            return Ok(Outcome { has_more: true, ..Outcome::default() });
        };
        if dead.is_empty() && !self.stores_ranges {
            let position_resets = self.deliverer.instance.flow.identity.position_resets;
            self.cursor.work.accepted =
                end.map(|number| Accepted { number, table: None, position_resets });
        }
        self.release(length);
        outbox::count(&mut self.cursor.work, self.deliverer.name(), length, dead.len());
        let is_barrier = !dead.is_empty();
        Ok(self.commit(StateWrite::Changes(Bytes::new()), dead, is_barrier))
    }

    /// Reads events until they make a batch.
    async fn fill(&mut self) -> worker::Result<()> {
        if self.held.is_empty() {
            self.held_since_ms = clock::now_ms();
            self.finished.clone_from(&self.cursor.work.positions[0]);
        }
        crate::large::forget_before(&mut self.cursor.work, self.finished.offset);
        while self.planned.is_empty()
            && self.wants_more()
            && let Some((parcel, memory)) =
                outbox::next_parcel(&mut self.cursor, &self.tag, &self.deliverer).await?
        {
            if self.held.is_empty() {
                // The last range is finished if the next event lies beyond it.
                self.range_end.take_if(|end| parcel.number() > Some(*end));
            }
            self.held_bytes = (self.held_bytes.0 + parcel.bytes(), self.held_bytes.1 + memory);
            self.held.push(parcel);
        }
        Ok(())
    }

    /// A committed range is repeated as it is, whatever the limits are now.
    fn wants_more(&self) -> bool {
        match (self.held.last(), self.range_end) {
            (None, _) => true,
            (Some(last), Some(end)) => last.number() < Some(end),
            (Some(_), None) => {
                self.held.len() < self.limits.count
                    && self.held_bytes.0 < self.limits.bytes
                    && self.held_bytes.1 < HELD_BYTES_MAX
            }
        }
    }

    fn batch_length(&self) -> usize {
        let length = match self.range_end {
            Some(end) => self.held.partition_point(|parcel| parcel.number() <= Some(end)),
            None => {
                let mut bytes = 0;
                let fitting = self.held.iter().take(self.limits.count).take_while(|parcel| {
                    bytes += parcel.bytes();
                    bytes <= self.limits.bytes
                });
                fitting.count()
            }
        };
        length.max(1)
    }

    /// Forgets the first events, which are finished.
    fn release(&mut self, length: usize) {
        if let Some((offset, stored_ms)) = self.held[length - 1].stored {
            (self.finished.offset, self.finished.last) = (offset + 1, Some((offset, stored_ms)));
        }
        let bytes: usize = self.held.drain(..length).map(|parcel| parcel.bytes()).sum();
        let left = self.held_bytes.0 - bytes;
        self.held_bytes = (left, left + self.held.len() * Parcel::OVERHEAD_BYTES);
        (self.range_end, self.held_since_ms) = (None, clock::now_ms());
    }

    /// Commits the position behind the finished events.
    fn commit(&mut self, state: StateWrite, dead: Vec<Draft>, is_barrier: bool) -> Outcome {
        let mut batch = self.cursor.flush(state, dead);
        if !self.held.is_empty() {
            batch.work.positions[0].clone_from(&self.finished);
        }
        let has_more = !self.held.is_empty() || !self.cursor.backlog.is_empty();
        Outcome { batch: Some(batch), has_more, is_barrier, ..Outcome::default() }
    }
}
