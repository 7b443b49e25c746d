//! Combines the queues of a scan: one after another, or merged by store time.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::sync::Arc;

use sql::{Error, ErrorKind, Order};

use crate::decode::{Records, Stored};
use crate::lane::{Lane, Reading};
use crate::requests::Requests;
use crate::snapshot::Queue;

const CHUNK_BYTES_MAX: usize = 1 << 20;
const CHUNK_BYTES_MIN: usize = 4 << 10;
/// The chunks of all queues of a merge together.
const MERGE_BYTES: usize = 16 << 20;
/// The number of queues whose first chunk is requested early.
const LANES_AHEAD: usize = 4;

#[derive(Debug)]
pub(crate) struct Sequence {
    reading: Reading,
    lanes: VecDeque<Lane>,
}

impl Sequence {
    pub(crate) fn new(requests: Arc<Requests>, queues: Vec<Queue>, tags: Arc<str>) -> Self {
        let reading = Reading { requests, tags, is_backwards: false, chunk_bytes: CHUNK_BYTES_MAX };
        Self { reading, lanes: queues.into_iter().map(Lane::new).collect() }
    }
}

impl Records for Sequence {
    fn next(&mut self) -> Result<Option<Stored>, Error> {
        while let Some(lane) = self.lanes.front_mut() {
            if lane.peek(&self.reading)?.is_some() {
                return Ok(lane.pop());
            }
            self.lanes.pop_front();
            self.lanes.iter_mut().take(LANES_AHEAD).for_each(|lane| lane.prefetch(&self.reading));
        }
        Ok(None)
    }
}

#[derive(Debug)]
pub(crate) struct Merge {
    reading: Reading,
    lanes: Vec<Lane>,
    /// The lanes that have a record, by its time. Backwards, the times are negated.
    heads: BinaryHeap<Reverse<(i64, usize)>>,
    /// The lanes whose next record is not known yet.
    unknown: Vec<usize>,
    previous: i64,
}

impl Merge {
    pub(crate) fn new(
        requests: Arc<Requests>,
        queues: Vec<Queue>,
        tags: Arc<str>,
        order: Order,
    ) -> Self {
        let chunk_bytes =
            (MERGE_BYTES / queues.len().max(1)).clamp(CHUNK_BYTES_MIN, CHUNK_BYTES_MAX);
        let reading =
            Reading { requests, tags, is_backwards: order == Order::Descending, chunk_bytes };
        let mut lanes: Vec<Lane> = queues.into_iter().map(Lane::new).collect();
        lanes.iter_mut().for_each(|lane| lane.prefetch(&reading));
        let unknown = (0..lanes.len()).rev().collect();
        Self { reading, lanes, heads: BinaryHeap::new(), unknown, previous: i64::MIN }
    }
}

impl Records for Merge {
    fn next(&mut self) -> Result<Option<Stored>, Error> {
        while let Some(index) = self.unknown.pop() {
            let Some(ms) = self.lanes[index].peek(&self.reading)? else { continue };
            let time = if self.reading.is_backwards { ms.saturating_neg() } else { ms };
            self.heads.push(Reverse((time, index)));
        }
        let Some(Reverse((time, index))) = self.heads.pop() else { return Ok(None) };
        if time < std::mem::replace(&mut self.previous, time) {
            let message = "the store times in a queue are not in order, probably because a broker's clock was set \
                           back; write ORDER BY +stored_ms, which sorts the rows";
            return Err(Error::new(ErrorKind::Failed, message));
        }
        self.unknown.push(index);
        Ok(self.lanes[index].pop())
    }
}
