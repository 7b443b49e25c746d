//! Writes an object from records that are already sorted by topic and queue.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use protocol::light::QUEUE_ID;
use protocol::record::Record;

use super::checksum::{ChecksumWriter, ObjectSummary, Pages, Sink};
use super::index::{Block, Index, Run};
use super::keys::IndexFieldsFn;
use super::light;
use super::pack::BLOCK_BYTES;
use crate::index::keys::KeyItem;
use crate::tier::damaged::Damaged;

/// Says whether the object lists an offset of a light queue, whose record has this log position.
type ListsLightFn<'a> = dyn Fn(&str, i64, u64) -> bool + 'a;

/// An object that is being written. Its tables stay in memory until the end: 8 bytes for a record, and 16 for a key.
pub(crate) struct Builder<'a, 'b> {
    out: ChecksumWriter<'a, 'b>,
    index_fields: &'a mut IndexFieldsFn<'a>,
    lists_light: &'a ListsLightFn<'a>,
    /// The part of the log that the records are from. It is shorter than 4 GiB.
    log: Range<u64>,
    runs: Vec<Run>,
    lights: BTreeMap<Arc<str>, Run>,
    /// The records of the last block, which are not written yet.
    block: Vec<u8>,
    last_position: u64,
    keys: Vec<KeyItem>,
    rows: Vec<u64>,
}

impl<'a, 'b> Builder<'a, 'b> {
    pub(crate) fn new(
        log: Range<u64>,
        index_fields: &'a mut IndexFieldsFn<'a>,
        lists_light: &'a ListsLightFn<'a>,
        out: &'a mut Sink<'b>,
    ) -> Self {
        Builder {
            out: ChecksumWriter { out, crc: crc32fast::Hasher::new(), at: 0, pages: None },
            index_fields,
            lists_light,
            log,
            runs: Vec::new(),
            lights: BTreeMap::new(),
            block: Vec::new(),
            last_position: 0,
            keys: Vec::new(),
            rows: Vec::new(),
        }
    }

    /// Adds a record, which `bytes` encodes. Returns the offset that follows it in its queue.
    pub(crate) fn push(&mut self, record: &Record<'_>, bytes: &[u8]) -> io::Result<i64> {
        let position = record.physical_offset.cast_unsigned();
        let at = self.out.at + self.block.len() as u64;
        if !self.log.contains(&position) || u32::try_from(at + bytes.len() as u64).is_err() {
            return Err(Damaged("a record belongs to another log file").into());
        }

        let mut hashes = Vec::new();
        let offsets = i64::from((self.index_fields)(record, &mut hashes)).max(1);
        let time_ms = record.store_timestamp;
        self.keys.extend(hashes.iter().map(|hash| KeyItem::new(*hash, at, time_ms)));
        self.rows.push((position - self.log.start) << 32 | at);
        self.enter_light_queues(record, at);

        let offset = record.queue_offset;
        let end = offset.saturating_add(offsets);
        let own = if light::is_direct(record) { 0..0 } else { offset..end };
        // Searches rely on ascending positions, and a gap could hide the messages of another object.
        let continues = self.runs.last().is_some_and(|run| {
            *run.topic == *record.topic
                && run.queue_id == record.queue_id
                && run.end == own.start
                && self.last_position < position
        });
        if !continues {
            self.end_block()?;
            let run = new_run(record.topic.into(), record.queue_id, own.start, record);
            self.runs.push(Run { start: at as u32, ..run });
        }

        let run = self.runs.last_mut().expect("a run is open");
        run.end = own.end;
        run.newest_ms = run.newest_ms.max(time_ms);
        if self.block.is_empty() {
            run.blocks.push(Block { offset, time_ms, bytes: 0, crc: 0 });
        }
        self.block.extend_from_slice(bytes);
        self.last_position = position;
        if self.block.len() >= BLOCK_BYTES as usize {
            self.end_block()?;
        }
        Ok(end)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    fn enter_light_queues(&mut self, record: &Record<'_>, at: u64) {
        let position = record.physical_offset.cast_unsigned();
        for (name, offset) in light::offsets(record) {
            if !(self.lists_light)(name, offset, position) {
                continue;
            }

            self.keys.push(light::item(name, offset, at));
            let run = self.lights.entry(name.into());
            let run =
                run.or_insert_with_key(|name| new_run(name.clone(), QUEUE_ID, offset, record));
            run.first = run.first.min(offset);
            run.end = run.end.max(offset + 1);
            run.position = run.position.min(position);
            run.first_ms = run.first_ms.min(record.store_timestamp);
            run.newest_ms = run.newest_ms.max(record.store_timestamp);
        }
    }

    fn end_block(&mut self) -> io::Result<()> {
        let last = self.runs.last_mut().and_then(|run| run.blocks.last_mut());
        if let Some(block) = last.filter(|_| !self.block.is_empty()) {
            block.bytes = self.block.len() as u32;
            block.crc = crc32fast::hash(&self.block);
            self.out.write(&self.block)?;
            self.block.clear();
        }
        Ok(())
    }

    /// Writes the tables and the index.
    pub(crate) fn finish(mut self) -> io::Result<ObjectSummary> {
        self.end_block()?;
        let Builder { mut out, log, mut runs, lights, mut keys, mut rows, .. } = self;

        let keys_at = out.at;
        out.pages = Some(Pages::default());
        keys.sort_unstable();
        out.write_items(keys.iter().map(KeyItem::encode))?;
        let rows_at = out.at;
        rows.sort_unstable();
        out.write_items(rows.iter().map(|row| row.to_be_bytes()))?;

        runs.extend(lights.into_values());
        runs.sort_by(|a, b| (&a.topic, a.queue_id).cmp(&(&b.topic, b.queue_id)));
        // The search for a block needs ascending starts, also in the runs without records.
        let mut start = keys_at as u32;
        for run in runs.iter_mut().rev() {
            if run.is_light() {
                run.start = start;
            }
            start = run.start;
        }

        let index = Index {
            position: log.start,
            file_bytes: (log.end - log.start) as u32,
            file_crc: 0,
            whole: false,
            first_ms: runs.iter().map(|run| run.first_ms).min().unwrap_or(0),
            newest_ms: runs.iter().map(|run| run.newest_ms).max().unwrap_or(0),
            keys_at,
            rows_at,
            rest_at: out.at,
            index_at: out.at,
            runs,
            pages: out.pages.take().map(Pages::finish).unwrap_or_default(),
        };
        out.write(&index.encode())?;
        Ok(ObjectSummary { index, bytes: out.at, crc: out.crc.finalize() })
    }
}

fn new_run(topic: Arc<str>, queue_id: i32, first: i64, record: &Record<'_>) -> Run {
    Run {
        topic,
        queue_id,
        first,
        end: first,
        position: record.physical_offset.cast_unsigned(),
        first_ms: record.store_timestamp,
        newest_ms: record.store_timestamp,
        start: 0,
        blocks: Vec::new(),
    }
}
