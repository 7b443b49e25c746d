//! Finds the values of a compacted queue that have passed a limit. The oldest values may be copies,
//! which were made before their log file was deleted.

use std::io;

use broker_core::broker::Broker;
use broker_state::compaction::catch_up;
use protocol::record::Record;
use store::{Boundary, QueueRef};

/// The values are measured again when the queue may have grown by the limit divided by this number.
const STEPS: u64 = 16;
/// The number of queue entries in one read.
const UNITS_MAX: usize = 1024;

/// The offset behind the values that were stored before `oldest_ms`. Reads the disk.
pub(super) fn end_by_time(broker: &Broker, queue: QueueRef, oldest_ms: i64) -> io::Result<i64> {
    let store = &broker.store;
    let keys = broker.state.compaction.keys(queue);
    let mut next = store.purged(queue);
    loop {
        let Some((offset, copy)) = keys.lock().kept(next).next() else { break };
        let bytes = store.known_message_at(copy.position)?.unwrap_or_default();
        let value = Record::decode(&bytes).and_then(|(outer, _)| Record::decode(outer.body));
        if !value.is_ok_and(|(value, _)| value.store_timestamp < oldest_ms) {
            return Ok(offset);
        }
        next = offset + 1;
    }
    Ok(store.offset_by_time(queue, oldest_ms, Boundary::Lower)?.max(next))
}

/// Applies a limit in bytes. Only the latest value of each key counts, so that frequent changes of
/// one key do not delete the others.
#[derive(Debug, Default)]
pub(super) struct Size {
    /// The offset up to which appended messages have been counted.
    counted: i64,
    /// The bytes that may be appended before the values are measured again. It is `None` at first.
    allowance: Option<u64>,
}

impl Size {
    /// The offset from which the values have at least the size `limit`, or 0 if that is not known
    /// now. Reads the disk.
    pub(super) fn end(&mut self, broker: &Broker, queue: QueueRef, limit: u64) -> io::Result<i64> {
        let store = &broker.store;
        let until = store.max_offset(queue);
        while let Some(allowance) = self.allowance {
            let stretches = store.sizes(queue, self.counted, limit / STEPS)?;
            let Some(last) = stretches.last().filter(|_| self.counted < until) else {
                return Ok(0);
            };
            self.counted = last.end;
            self.allowance = allowance.checked_sub(stretches.iter().map(|it| it.bytes).sum());
        }

        let mut bytes = 0;
        let mut end = until;
        for (offset, size) in values(broker, queue)?.into_iter().rev() {
            if bytes >= limit {
                break;
            }
            bytes += u64::from(size);
            end = offset;
        }

        self.counted = until;
        self.allowance = Some(limit.saturating_sub(bytes) + limit / STEPS);
        Ok(if bytes >= limit { end } else { 0 })
    }
}

/// The offset and the size of the latest value of each key, in their order.
fn values(broker: &Broker, queue: QueueRef) -> io::Result<Vec<(i64, u32)>> {
    let store = &broker.store;
    let keys = broker.state.compaction.keys(queue);
    catch_up(store, queue, &keys, || !broker.shutdown.is_cancelled())?;

    let mut values = {
        let keys = keys.lock();
        let copy_size = |offset| {
            let copy = keys.kept(offset).next().filter(|(kept, _)| *kept == offset);
            copy.map_or(0, |(_, copy)| copy.size)
        };
        Vec::from_iter(keys.values().map(|(_, offset)| (offset, copy_size(offset))))
    };
    values.sort_unstable();

    let mut read = (0, Vec::new());
    for (offset, size) in values.iter_mut().filter(|(_, size)| *size == 0) {
        if *offset >= read.0 + read.1.len() as i64 {
            read = store.units(queue, *offset, UNITS_MAX)?;
        }
        let (first, units) = &read;
        let unit = usize::try_from(*offset - first).ok().and_then(|index| units.get(index));
        *size = unit.filter(|unit| !unit.is_hole()).map_or(0, |unit| unit.size);
    }
    Ok(values)
}
