//! RocketMQ's batch consume queues, for topics that store each batch as one record. Each record has one queue entry.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use protocol::properties::{self, name};
use protocol::record::{Record, sys_flag};

use crate::log::repairs::Tolerance;
use crate::queue::{Queue, Unit};
use crate::read::types::Access;
use crate::shared::Store;
use crate::stock::gaps;
use crate::stock::queues::{files, written_units};

/// The size of a batch consume queue entry in bytes.
pub(super) const UNIT: usize = 46;

/// One entry of a batch consume queue.
#[derive(Clone, Copy)]
struct Entry {
    unit: Unit,
    store_timestamp: i64,
    offset: i64,
    messages: i16,
}

/// Passes the entries for these offsets of a queue to `write`. Returns the number of entries that repeat a record.
pub(super) fn export(
    store: &Store,
    queue: &Queue,
    offsets: Range<i64>,
    mut write: impl FnMut(&[u8; UNIT]) -> io::Result<()>,
) -> io::Result<i64> {
    let mut previous = None::<Entry>;
    let mut repeated = 0;
    let mut enter = |next: Option<Entry>| {
        let until = next.map_or(offsets.end, |next| next.offset);
        // A queue can begin at any offset, but only an entry can tell where it ends.
        let start = if next.is_some() { until } else { until - 1 };
        let mut offset = previous.map_or(start, |it| it.offset + i64::from(it.messages));
        while offset < until {
            let [before, after] = [previous, next].map(|entry| entry.map(|it| it.unit));
            let unit = gaps::required_filler(&store.core, before, after)?;
            let messages = i16::try_from(until - offset).unwrap_or(i16::MAX);
            let store_timestamp = previous.map_or(0, |it| it.store_timestamp);
            write(&Entry { unit, store_timestamp, offset, messages }.encode())?;
            repeated += i64::from(!gaps::is_blank(&unit));
            offset += i64::from(messages);
        }
        previous = next;
        next.map_or(Ok(()), |next| write(&next.encode()))
    };
    let mut last = None;
    gaps::each_message(&store.core, queue, offsets.start, |_, unit| {
        let is_new = last.replace(unit.position) != Some(unit.position);
        if is_new { enter(Some(Entry::read(store, unit)?)) } else { Ok(()) }
    })?;
    enter(None)?;
    Ok(repeated)
}

impl Entry {
    fn read(store: &Store, unit: Unit) -> io::Result<Entry> {
        let stored = store.core.message_at(unit.position, Access::Blocking)?;
        let bytes = store.core.unless_damaged(stored, Tolerance::Stops)?;
        let damaged = || io::Error::other("a queue entry does not point to a message");
        let bytes = bytes.ok_or_else(damaged)?;
        let (record, _) = Record::decode(&bytes).map_err(|_| damaged())?;
        let store_timestamp = record.store_timestamp;
        let offset = record.queue_offset;
        Ok(Entry { unit, store_timestamp, offset, messages: messages(&record) })
    }

    fn encode(&self) -> [u8; UNIT] {
        let mut out = [0; UNIT];
        let fields: [&[u8]; 5] = [
            &self.unit.encode(),
            &self.store_timestamp.to_be_bytes(),
            &self.offset.to_be_bytes(),
            &self.messages.to_be_bytes(),
            // The "compacted offset" field of the queue entry, which is unused.
            &(-1i32).to_be_bytes(),
        ];
        let mut at = 0;
        for field in fields {
            out[at..at + field.len()].copy_from_slice(field);
            at += field.len();
        }
        out
    }
}

/// The offset after the last entry of a RocketMQ batch consume queue.
pub(super) fn stock_end(dir: &Path) -> io::Result<Option<i64>> {
    // The last file may be preallocated and still empty.
    for (_, path) in files(dir, UNIT)?.into_iter().rev() {
        let file = File::open(path)?;
        let written = written_units::<UNIT>(&file, |unit| unit[8..12] != [0; 4])?;
        if written > 0 {
            let mut unit = [0; UNIT];
            file.read_exact_at(&mut unit, (written.unsigned_abs() - 1) * UNIT as u64)?;
            let [offset @ .., _, _] = *unit[28..].first_chunk::<10>().expect("46 bytes");
            let messages = i16::from_be_bytes([unit[36], unit[37]]);
            return Ok(Some(i64::from_be_bytes(offset) + i64::from(messages)));
        }
    }
    Ok(None)
}

/// The number of queue offsets that a record takes.
pub(super) fn messages(record: &Record<'_>) -> i16 {
    if record.sys_flag & sys_flag::INNER_BATCH == 0 {
        return 1;
    }
    let mut pairs = properties::pairs(record.properties);
    let number = pairs.find(|(key, _)| *key == name::INNER_NUM.as_bytes()).map(|(_, value)| value);
    let number = number.and_then(|value| std::str::from_utf8(value).ok()?.parse().ok());
    number.unwrap_or(1)
}
