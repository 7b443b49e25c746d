//! The first pass over a log file, which groups its records into runs: consecutive records of one queue.

use std::collections::HashMap;
use std::sync::Arc;

use protocol::light::QUEUE_ID;
use protocol::record::{Record, RecordError};

use super::index::Run;
use super::keys::{IndexFieldsFn, Keys};
use super::light;
use super::rows::{Row, Rows};
use crate::log::segment::is_head;

const CHECKSUM_AHEAD_BYTES: usize = 64 << 10;

/// The result of scanning a log file.
#[derive(Debug)]
pub(super) struct Scan {
    /// The record ranges of all queues, in object order. Their byte offsets and blocks are not yet set.
    pub(super) runs: Vec<Run>,
    pub(super) records: Records,
    /// The offset and length of each range that is not a record: damaged bytes, and the padding at the end.
    pub(super) rest: Vec<(u32, u32)>,
    pub(super) keys: Keys,
    /// The checksum of the log file, if all of it was scanned.
    pub(super) file_crc: Option<u32>,
}

/// Some records of a log file.
#[derive(Debug, Default)]
pub(crate) struct Places {
    /// The offset of each record in the file, in ascending order.
    pub(crate) starts: Vec<u32>,
    /// Whether each record is the body of another one. Such a record is in no light queue of this store.
    pub(crate) are_wrapped: bool,
}

/// The records of a log file.
#[derive(Debug)]
pub(super) struct Records {
    /// The records, each with the number of its queue range. Ranges are numbered in order of first appearance.
    rows: Rows,
    /// Maps the number of a queue range in order of first appearance to its number in the object.
    ranks: Vec<u32>,
}

impl Records {
    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    /// The records in log order, with the numbers of their queue ranges in the object.
    pub(super) fn iter(&self) -> impl Iterator<Item = Row> {
        self.rows.iter().map(|row| Row { run: self.ranks[row.run as usize], ..row })
    }

    /// Each record's offset in the log file and in the object. The byte offsets in `runs` must already be set.
    pub(super) fn places(&self, runs: &[Run]) -> impl Iterator<Item = (u32, u32)> + use<'_> {
        let mut next: Vec<u32> = runs.iter().map(|run| run.start).collect();
        self.iter().map(move |row| {
            let next = &mut next[row.run as usize];
            (row.at, std::mem::replace(next, *next + row.size))
        })
    }
}

/// Scans the records of a log file in order. Their keys are collected if there are at most `keys_max`.
pub(super) fn scan(
    log: &[u8],
    position: u64,
    index_fields: &mut IndexFieldsFn<'_>,
    keys_max: usize,
) -> Scan {
    let mut scanner = Scanner::new(log.len(), keys_max);
    let mut rest = Vec::new();
    let mut from = 0;
    let mut crc = crc32fast::Hasher::new();
    let mut summed = 0;
    while from < log.len() {
        // Compute the checksum slightly ahead, so that the records are in the CPU cache when they are decoded.
        if from >= summed {
            let ahead = log.len().min(from + CHECKSUM_AHEAD_BYTES);
            crc.update(&log[summed..ahead]);
            summed = ahead;
        }
        let here = position + from as u64;
        let (record, size) = match Record::decode(&log[from..]) {
            Ok((record, size)) if u64::try_from(record.physical_offset) == Ok(here) => {
                (record, size)
            }
            other => {
                let blank = matches!(other, Err(RecordError::Blank { .. }));
                let end = position + log.len() as u64;
                let next = (from + 1..log.len())
                    .take_while(|_| !blank)
                    .find(|at| is_head(&log[*at..], position + *at as u64, end))
                    .unwrap_or(log.len());
                rest.push((from as u32, (next - from) as u32));
                from = next;
                continue;
            }
        };
        let offsets = scanner.index(&record, index_fields);
        scanner.add(&record, offsets, from, size);
        scanner.add_light_offsets(&record);
        from += size;
    }
    crc.update(&log[summed..]);
    Scan { rest, file_crc: Some(crc.finalize()), ..scanner.finish() }
}

/// Like [`scan`], for the records at some places. No queue range has a gap, which could hide the messages of another
/// object.
pub(super) fn scan_places(
    log: &[u8],
    position: u64,
    places: &Places,
    index_fields: &mut IndexFieldsFn<'_>,
    keys_max: usize,
) -> Scan {
    let mut scanner = Scanner::new(log.len(), keys_max);
    scanner.open.splits_at_gaps = true;
    for from in places.starts.iter().map(|start| *start as usize) {
        let Ok((record, size)) = Record::decode(&log[from..]) else { continue };
        let record = Record { physical_offset: (position + from as u64).cast_signed(), ..record };

        let offsets = scanner.index(&record, index_fields);
        scanner.add(&record, offsets, from, size);
        if !places.are_wrapped {
            scanner.add_light_offsets(&record);
        }
    }
    scanner.finish()
}

/// Collects records in log order.
struct Scanner {
    runs: Vec<Run>,
    rows: Rows,
    keys: Keys,
    open: OpenRuns,
    /// The key hashes of the current record.
    hashes: Vec<u32>,
}

impl Scanner {
    fn new(file_bytes: usize, keys_max: usize) -> Scanner {
        Scanner {
            runs: Vec::new(),
            rows: Rows::new(file_bytes),
            keys: Keys::new(keys_max, file_bytes),
            open: OpenRuns::default(),
            hashes: Vec::new(),
        }
    }

    /// Collects the keys of the next record, and returns the number of offsets that it takes in its own queue.
    fn index(&mut self, record: &Record<'_>, index_fields: &mut IndexFieldsFn<'_>) -> i64 {
        self.hashes.clear();
        let offsets = i64::from(index_fields(record, &mut self.hashes));
        self.keys.add(record, &self.hashes, self.rows.len() as u32);
        if light::is_direct(record) { 0 } else { offsets }
    }

    fn add(&mut self, record: &Record<'_>, offsets: i64, at: usize, size: usize) {
        let run = self.open.run(&mut self.runs, record, offsets);
        let known = &mut self.runs[run as usize];
        known.newest_ms = known.newest_ms.max(record.store_timestamp);
        self.rows.push(Row { at: at as u32, size: size as u32, run });
    }

    fn add_light_offsets(&mut self, record: &Record<'_>) {
        for (name, offset) in light::offsets(record) {
            self.open.enter_light(&mut self.runs, record, name, offset);
        }
    }

    fn finish(self) -> Scan {
        let Scanner { runs, rows, keys, .. } = self;
        let mut numbered: Vec<_> = runs.into_iter().enumerate().collect();
        numbered.sort_by(|(_, a), (_, b)| {
            (&a.topic, a.queue_id, a.position).cmp(&(&b.topic, b.queue_id, b.position))
        });

        let mut ranks = vec![0; numbered.len()];
        (0..).zip(&numbered).for_each(|(rank, (number, _))| ranks[*number] = rank);
        let runs = numbered.into_iter().map(|(_, run)| run).collect();
        Scan { runs, records: Records { rows, ranks }, rest: Vec::new(), keys, file_crc: None }
    }
}

/// A topic, a queue id, and whether the records have queue offsets.
type RunKey = (Arc<str>, i32, bool);

/// The queue ranges to which the scan may still add records.
#[derive(Default)]
struct OpenRuns {
    topics: HashMap<Box<str>, Arc<str>>,
    runs: HashMap<RunKey, u32>,
    /// The offset range of each light queue, and the position of its last record.
    lights: HashMap<Arc<str>, (usize, u64)>,
    /// The queue range of the previous record, cached because the next record is often in the same queue.
    last: Option<(RunKey, u32)>,
    /// Whether a record that does not continue its queue's range begins a new one.
    splits_at_gaps: bool,
}

impl OpenRuns {
    /// Adds an offset to the offset range of a light queue.
    fn enter_light(&mut self, runs: &mut Vec<Run>, record: &Record<'_>, name: &str, offset: i64) {
        let position = record.physical_offset.cast_unsigned();
        let time_ms = record.store_timestamp;
        // Offset 0 means that the queue was reset and needs a new range, unless the same record names the queue twice.
        if let Some((number, last)) = self.lights.get_mut(name)
            && (offset > 0 || *last == position)
        {
            let run = &mut runs[*number];
            run.end = run.end.max(offset + 1);
            run.newest_ms = run.newest_ms.max(time_ms);
            *last = position;
            return;
        }
        let topic: Arc<str> = name.into();
        self.lights.insert(topic.clone(), (runs.len(), position));
        runs.push(Run {
            topic,
            queue_id: QUEUE_ID,
            first: offset,
            end: offset + 1,
            position,
            first_ms: time_ms,
            newest_ms: time_ms,
            start: 0,
            blocks: Vec::new(),
        });
    }

    /// Finds or creates the queue range that a record belongs to, and extends the range by the record's offsets.
    fn run(&mut self, runs: &mut Vec<Run>, record: &Record<'_>, offsets: i64) -> u32 {
        let topic = match &self.last {
            Some(((topic, ..), _)) if **topic == *record.topic => topic.clone(),
            _ => {
                let topics = &mut self.topics;
                topics.entry(record.topic.into()).or_insert_with(|| record.topic.into()).clone()
            }
        };
        let mut key = (topic, record.queue_id, offsets > 0);
        let mut run = match &self.last {
            Some((known, run)) if *known == key => Some(*run),
            _ => self.runs.get(&key).copied(),
        };
        if self.splits_at_gaps && key.2 {
            run = run.filter(|number| runs[*number as usize].end == record.queue_offset);
        }
        if let Some(number) = run
            && key.2
            && record.queue_offset < runs[number as usize].end
        {
            if record.queue_offset == 0 {
                // The topic was deleted and created again.
                run = None;
            } else {
                // The queue offset is a duplicate, so store the record with those that have no queue offset.
                key.2 = false;
                run = self.runs.get(&key).copied();
            }
        }
        let run = run.unwrap_or_else(|| {
            let first = if key.2 { record.queue_offset } else { 0 };
            runs.push(Run {
                topic: key.0.clone(),
                queue_id: key.1,
                first,
                end: first,
                position: record.physical_offset.cast_unsigned(),
                first_ms: record.store_timestamp,
                newest_ms: record.store_timestamp,
                start: 0,
                blocks: Vec::new(),
            });
            self.runs.insert(key.clone(), runs.len() as u32 - 1);
            runs.len() as u32 - 1
        });
        if key.2 {
            runs[run as usize].end = record.queue_offset + offsets;
        }
        self.last = Some((key, run));
        run
    }
}
