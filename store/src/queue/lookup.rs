//! Finds the entries of a queue by offset, in its tail or in a queue file.
//!
//! A Kafka batch has one entry for all its offsets. The minimum, the visible end and the next offset of a queue are
//! never inside a batch.

use std::io;
use std::sync::atomic::{AtomicI64, Ordering};

use crate::queue::{Place, Queue, UNIT, Unit, extra_offsets, units};
use crate::read::types::{Access, ReadError};
use crate::shared::Core;

impl Core {
    /// Appends up to `count` queue entries to `out`, starting with that of the first existing offset at or after
    /// `offset`. Returns the first offset of that entry, which precedes `offset` if that is inside a Kafka batch.
    /// Returns `None` at the end of the queue.
    pub(crate) fn entries(
        &self,
        queue: &Queue,
        offset: i64,
        count: usize,
        access: Access,
        out: &mut Vec<u8>,
    ) -> Result<Option<i64>, ReadError> {
        self.entries_before(queue, &queue.max, offset, count, access, out)
    }

    /// Like `entries`, for those before `end`, which is the visible end or the next offset of the queue.
    pub(crate) fn entries_before(
        &self,
        queue: &Queue,
        end: &AtomicI64,
        offset: i64,
        count: usize,
        access: Access,
        out: &mut Vec<u8>,
    ) -> Result<Option<i64>, ReadError> {
        let before = out.len();
        let (extent, skip) = {
            let state = queue.state.lock();
            let offset = offset.max(state.min);
            let after = state.extents.partition_point(|extent| extent.end() <= offset);
            let Some(extent) = state.extents.get(after) else {
                let first = state.find(offset);
                let visible = state.find(end.load(Ordering::Acquire)).entries;
                let count = count.min(visible.saturating_sub(first.entries));
                for piece in state.tail.bytes(first.entries, count) {
                    out.extend_from_slice(piece);
                }
                return Ok((count > 0).then(|| state.tail_base + first.offsets as i64));
            };
            (*extent, u32::try_from((offset - extent.base).max(0)).expect("inside the extent"))
        };

        // A queue file may contain entries of messages that the replicas have not yet confirmed.
        let end = end.load(Ordering::Acquire).min(extent.end());
        let visible = end - extent.base - i64::from(skip);
        let count = i64::try_from(count).unwrap_or(i64::MAX).min(visible);
        let count = u32::try_from(count.max(0)).expect("inside the extent");
        if count == 0 {
            return Ok(None);
        }

        let read = self.files.read(&extent, skip, count, access == Access::Blocking, out)?;
        let first = extent.base + i64::from(read.ok_or(ReadError::Cold)?);
        if extent.has_batches() {
            let visible = Place::find(&out[before..], (end - first) as usize);
            out.truncate(before + visible.entries * UNIT);
        }
        Ok((out.len() > before).then_some(first))
    }

    /// Appends one unit for each of up to `count` offsets to `out`, starting at the first existing offset at or after
    /// `offset`, and returns that offset. The entry of a batch is repeated. Returns `None` at the end of the queue.
    pub(crate) fn units(
        &self,
        queue: &Queue,
        offset: i64,
        count: usize,
        access: Access,
        out: &mut Vec<u8>,
    ) -> Result<Option<i64>, ReadError> {
        self.units_before(queue, &queue.max, offset, count, access, out)
    }

    /// Like `units`, for the offsets before `end`, which is the visible end or the next offset of the queue.
    pub(crate) fn units_before(
        &self,
        queue: &Queue,
        end: &AtomicI64,
        offset: i64,
        count: usize,
        access: Access,
        out: &mut Vec<u8>,
    ) -> Result<Option<i64>, ReadError> {
        let before = out.len();
        let Some(first) = self.entries_before(queue, end, offset, count, access, out)? else {
            return Ok(None);
        };

        let offset = offset.max(first);
        if extra_offsets(&out[before..]) > 0 {
            let entries = out.split_off(before);
            let mut skip = (offset - first) as usize;
            let mut left = count;
            for unit in units(&entries) {
                let repeats = (unit.offsets() as usize - std::mem::take(&mut skip)).min(left);
                (0..repeats).for_each(|_| out.extend_from_slice(&unit.encode()));
                left -= repeats;
            }
        }
        Ok(Some(offset))
    }

    /// The offset and the queue entry of the first message at or after `offset`.
    pub(crate) fn unit_from(&self, queue: &Queue, offset: i64) -> io::Result<Option<(i64, Unit)>> {
        let mut bytes = Vec::new();
        let mut next = offset;
        while let Some(first) = self.entries(queue, next, 16, Access::Blocking, &mut bytes)? {
            // Only holes precede the message, and each has one offset.
            if let Some((unit, at)) = units(&bytes).zip(first..).find(|(unit, _)| !unit.is_hole()) {
                return Ok(Some((at.max(offset), unit)));
            }
            next = first + units(&bytes).len() as i64;
            bytes.clear();
        }
        Ok(None)
    }
}
