//! The sizes of a queue's messages, for a limit in bytes.

use std::io;

use crate::queue::{QueueRef, Unit, units};
use crate::read::types::Access;
use crate::shared::Store;

/// The number of queue entries that one call reads.
const STEP: usize = 4096;

/// Consecutive messages of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stretch {
    /// The offset after the last message.
    pub end: i64,
    /// The size of the records.
    pub bytes: u64,
}

/// The size of the messages that these consecutive [units](Store::units) stand for. A batch counts once, and a part of
/// a Kafka batch with its share.
pub fn stored_bytes(units: &[Unit]) -> u64 {
    let share = |same: &[Unit]| {
        let offsets = u64::from(same[0].offsets());
        (u64::from(same[0].size) * offsets.min(same.len() as u64)).div_ceil(offsets)
    };
    units.chunk_by(|a, b| a == b).filter(|same| !same[0].is_hole()).map(share).sum()
}

impl Store {
    /// The sizes of the next messages from an offset on; none at the end of the queue. In the log, each stretch is one
    /// record. Elsewhere it is a block, or all messages of a file if they have at most `step_bytes`, and the first may
    /// begin before `from`. Reads the disk, but no message.
    pub fn sizes(&self, queue: QueueRef, from: i64, step_bytes: u64) -> io::Result<Vec<Stretch>> {
        let core = &self.core;
        let queue = core.queues.queue(queue);
        loop {
            let min = queue.state.lock().min;
            if let Some((tier, span)) = core.remote_before(queue, from) {
                if u64::from(span.bytes) <= step_bytes {
                    return Ok(vec![Stretch { end: span.end, bytes: span.bytes.into() }]);
                }

                let entry = tier.catalog.read().entry_of(&span);
                let entry = entry.ok_or_else(|| {
                    io::Error::other("the messages expired while they were measured")
                })?;
                let index = tier.index(&entry)?;
                let run =
                    index.run_at(&core.queues.topic(queue).name, queue.queue_id, span.position);
                let blocks = run.map_or(&[][..], |run| &index.runs[run].blocks);

                let ends = blocks.iter().skip(1).map(|block| block.offset).chain([span.end]);
                let all =
                    ends.zip(blocks).map(|(end, block)| Stretch { end, bytes: block.bytes.into() });
                let mut found: Vec<_> =
                    all.filter(|block| block.end > from && block.end <= span.end).collect();
                if found.is_empty() {
                    found.push(Stretch { end: span.end, bytes: 0 });
                }
                return Ok(found);
            }

            let mut bytes = Vec::new();
            // The entry before `from` shows whether the first one continues a batch that is stored as one record.
            let has_previous =
                core.units(queue, from - 1, 1, Access::Blocking, &mut bytes)? == Some(from - 1);
            let mut previous =
                units(&bytes).next().filter(|_| has_previous).map(|unit| unit.position);

            bytes.clear();
            let Some(mut end) = core.entries(queue, from, STEP, Access::Blocking, &mut bytes)?
            else {
                return Ok(Vec::new());
            };
            if queue.state.lock().min != min {
                continue;
            }

            let all = units(&bytes).map(|unit| {
                let is_new =
                    !unit.is_hole() && previous.replace(unit.position) != Some(unit.position);
                end += i64::from(unit.offsets());
                Stretch { end, bytes: if is_new { unit.size.into() } else { 0 } }
            });
            return Ok(all.collect());
        }
    }
}
