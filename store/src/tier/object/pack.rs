//! Converts a log file into an object.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;

use protocol::light::QUEUE_ID;
use protocol::record::{Record, RecordError, at};

use super::index::{Block, Index, Run};
use super::light;
use super::summed::{Pages, Sink, Summed, Written};
use crate::keys::KeyItem;
use crate::segment::{is_head, mapped, store_timestamp};

/// Records of a queue are checked, and found, by blocks of at least so many bytes.
const BLOCK_BYTES: u32 = 64 << 10;
/// Of a record that is copied soon; the processor finds the rest by itself.
const PREFETCH_BYTES: usize = 1024;
/// Keys are sorted in memory, so many at once.
const KEYS_AT_ONCE: usize = 2 << 20;

/// A record, in the order of the log.
#[derive(Clone, Copy, Debug)]
struct Row {
    /// Where it stands in the log file.
    at: u32,
    size: u32,
    /// Its run, and once that has been written, its byte offset in the object.
    to: u32,
}

/// A log file, looked through.
#[derive(Debug, Default)]
struct Scanned {
    runs: Vec<Run>,
    rows: Vec<Row>,
    /// Pieces that are no records: damage, and the blank at the end.
    rest: Vec<(u32, u32)>,
    keys: Vec<KeyItem>,
    keys_total: usize,
    file_crc: u32,
}

/// What the index of the store makes of a record: how many offsets it has in its queue, and its keys.
pub(crate) type Meaning<'a> = dyn FnMut(&Record<'_>, &mut Vec<u32>) -> u16 + 'a;

/// Writes a log file that begins at `position` as an object.
pub(crate) fn pack(
    log: &[u8],
    position: u64,
    meaning: &mut Meaning<'_>,
    out: &mut Sink<'_>,
) -> io::Result<Written> {
    if u32::try_from(log.len()).is_err() {
        let why = "log files of 4 GiB and more are not uploaded; set mappedFileSizeCommitLog lower";
        return Err(io::Error::other(why));
    }
    let mut scanned = scan(log, position, meaning);
    let order = sort(&mut scanned);
    let mut out = Summed { out, crc: crc32fast::Hasher::new(), at: 0, pages: None };
    write_records(log, &mut scanned.runs, &order, &mut out)?;
    drop(order);
    let mut next: Vec<u32> = scanned.runs.iter().map(|run| run.start).collect();
    for row in &mut scanned.rows {
        let at = &mut next[row.to as usize];
        row.to = *at;
        *at += row.size;
    }
    let keys_at = out.at;
    out.pages = Some(Pages::default());
    write_keys(log, &mut scanned, meaning, &mut out)?;
    let rows_at = out.at;
    let rows = scanned.rows.iter();
    let rows = rows.map(|row| (u64::from(row.at) << 32 | u64::from(row.to)).to_be_bytes());
    write_items(rows, &mut out)?;
    let rest_at = out.at;
    for (from, length) in &scanned.rest {
        let piece = &log[*from as usize..][..*length as usize];
        let kept = piece.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        let kept = u32::try_from(kept).expect("shorter than the file");
        for word in [*from, *length, kept] {
            out.write(&word.to_be_bytes())?;
        }
        out.write(&piece[..kept as usize])?;
    }
    let times = scanned.runs.iter();
    let index = Index {
        position,
        file_bytes: log.len() as u32,
        file_crc: scanned.file_crc,
        whole: true,
        first_ms: times.clone().map(|run| run.first_ms).min().unwrap_or(0),
        newest_ms: times.map(|run| run.newest_ms).max().unwrap_or(0),
        keys_at,
        rows_at,
        rest_at,
        index_at: out.at,
        runs: scanned.runs,
        pages: out.pages.take().map(Pages::finish).unwrap_or_default(),
    };
    out.write(&index.encode())?;
    Ok(Written { index, bytes: out.at, crc: out.crc.finalize() })
}

/// A queue, and whether its records have offsets there.
type Key = (Arc<str>, i32, bool);

/// The runs that are still growing.
#[derive(Default)]
struct Open {
    topics: HashMap<Box<str>, Arc<str>>,
    runs: HashMap<Key, u32>,
    /// The run of each light queue, and the position of its last record.
    lights: HashMap<Arc<str>, (usize, u64)>,
    /// The next record is often of the same queue.
    last: Option<(Key, u32)>,
}

/// Walks the records of a log file in their order.
fn scan(log: &[u8], position: u64, meaning: &mut Meaning<'_>) -> Scanned {
    let mut scanned = Scanned::default();
    let mut open = Open::default();
    let mut hashes = Vec::new();
    let mut from = 0;
    let (mut crc, mut summed) = (crc32fast::Hasher::new(), 0);
    while from < log.len() {
        // The checksum goes just ahead, so that the records are in the processor's cache when they are decoded.
        if from >= summed {
            let ahead = log.len().min(from + BLOCK_BYTES as usize);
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
                scanned.rest.push((from as u32, (next - from) as u32));
                from = next;
                continue;
            }
        };
        hashes.clear();
        let offsets = i64::from(meaning(&record, &mut hashes));
        let offsets = if light::is_direct(&record) { 0 } else { offsets };
        let run = open.run(&mut scanned.runs, &record, offsets);
        let known = &mut scanned.runs[run as usize];
        known.newest_ms = known.newest_ms.max(record.store_timestamp);
        // For now the number of records, from which their starts follow.
        known.start += 1;
        let row = scanned.rows.len() as u64;
        scanned.keys_total += hashes.len();
        if scanned.keys_total <= KEYS_AT_ONCE {
            let items = hashes.iter().map(|hash| KeyItem::new(*hash, row, record.store_timestamp));
            scanned.keys.extend(items);
        }
        for (name, offset) in light::offsets(&record) {
            open.enter_light(&mut scanned.runs, &record, name, offset);
            scanned.keys_total += 1;
            if scanned.keys_total <= KEYS_AT_ONCE {
                scanned.keys.push(light::item(name, offset, row));
            }
        }
        scanned.rows.push(Row { at: from as u32, size: size as u32, to: run });
        from += size;
    }
    crc.update(&log[summed..]);
    Scanned { file_crc: crc.finalize(), ..scanned }
}

impl Open {
    /// Adds an offset to the run of a light queue.
    fn enter_light(&mut self, runs: &mut Vec<Run>, record: &Record<'_>, name: &str, offset: i64) {
        let (position, time_ms) = (record.physical_offset.cast_unsigned(), record.store_timestamp);
        // At 0 the queue begins again, unless a record names it twice.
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

    /// The run a record belongs to, with its offsets.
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
        if let Some(number) = run
            && key.2
            && record.queue_offset < runs[number as usize].end
        {
            if record.queue_offset == 0 {
                // The topic was deleted and created again.
                run = None;
            } else {
                // An offset that was used twice counts for nobody.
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

/// Brings the runs into the order of the object; where each record of it stands in the log file.
fn sort(scanned: &mut Scanned) -> Vec<u32> {
    let mut ranks: Vec<u32> = (0..scanned.runs.len() as u32).collect();
    ranks.sort_by_cached_key(|run| {
        let run = &scanned.runs[*run as usize];
        (run.topic.clone(), run.queue_id, run.position)
    });
    let mut next = vec![0; ranks.len()];
    let mut count = 0;
    for run in &ranks {
        next[*run as usize] = count;
        count += scanned.runs[*run as usize].start;
    }
    let mut order = vec![0; scanned.rows.len()];
    for row in &scanned.rows {
        let at = &mut next[row.to as usize];
        order[*at as usize] = row.at;
        *at += 1;
    }
    let mut rank_of = vec![0; ranks.len()];
    for (rank, run) in ranks.iter().enumerate() {
        rank_of[*run as usize] = rank as u32;
    }
    scanned.rows.iter_mut().for_each(|row| row.to = rank_of[row.to as usize]);
    let mut runs: Vec<Option<Run>> =
        std::mem::take(&mut scanned.runs).into_iter().map(Some).collect();
    scanned.runs = ranks.iter().filter_map(|run| runs[*run as usize].take()).collect();
    order
}

fn write_records(
    log: &[u8],
    runs: &mut [Run],
    order: &[u32],
    out: &mut Summed<'_, '_>,
) -> io::Result<()> {
    let mut rest = order;
    let mut bytes = Vec::new();
    for run in runs {
        let (records, later) = rest.split_at(run.start as usize);
        rest = later;
        run.start = out.at as u32;
        let mut open: Option<Block> = None;
        // Records are summed up and handed on by blocks: one after the other costs much more.
        let mut end = |open: &mut Option<Block>, bytes: &mut Vec<u8>| -> io::Result<()> {
            let crc = crc32fast::hash(bytes);
            run.blocks.extend(open.take().map(|block| Block { crc, ..block }));
            out.write(bytes)?;
            bytes.clear();
            Ok(())
        };
        for (number, from) in records.iter().enumerate() {
            if let Some(ahead) = records.get(number + 2).map(|at| &log[*at as usize..]) {
                mapped::prefetch(&ahead[..ahead.len().min(PREFETCH_BYTES)]);
            }
            let head = &log[*from as usize..];
            let record = &head[..size_of_record(head)];
            let offset =
                i64::from_be_bytes(*record[at::QUEUE_OFFSET..].first_chunk().expect("it is whole"));
            let time_ms = store_timestamp(record).unwrap_or(0);
            let block = open.get_or_insert(Block { offset, time_ms, bytes: 0, crc: 0 });
            block.bytes += record.len() as u32;
            bytes.extend_from_slice(record);
            if block.bytes >= BLOCK_BYTES {
                end(&mut open, &mut bytes)?;
            }
        }
        end(&mut open, &mut bytes)?;
    }
    Ok(())
}

/// Writes many small things, some thousand at a time.
fn write_items<const N: usize>(
    items: impl Iterator<Item = [u8; N]>,
    out: &mut Summed<'_, '_>,
) -> io::Result<()> {
    let mut bytes = Vec::with_capacity(BLOCK_BYTES as usize);
    for item in items {
        bytes.extend_from_slice(&item);
        if bytes.len() + N > BLOCK_BYTES as usize {
            out.write(&bytes)?;
            bytes.clear();
        }
    }
    out.write(&bytes)
}

pub(crate) fn size_of_record(head: &[u8]) -> usize {
    u32::from_be_bytes(*head.first_chunk().expect("a record has a head")) as usize
}

/// Writes the keys sorted, with the byte offsets of their records.
fn write_keys(
    log: &[u8],
    scanned: &mut Scanned,
    meaning: &mut Meaning<'_>,
    out: &mut Summed<'_, '_>,
) -> io::Result<()> {
    let mut keys = std::mem::take(&mut scanned.keys);
    let mut write = |items: &mut Vec<KeyItem>| {
        for item in items.iter_mut() {
            item.position = u64::from(scanned.rows[item.position as usize].to);
        }
        items.sort_unstable();
        write_items(items.iter().map(KeyItem::encode), out)
    };
    if scanned.keys_total <= KEYS_AT_ONCE {
        return write(&mut keys);
    }
    let parts = (scanned.keys_total / KEYS_AT_ONCE + 1) as u64;
    let mut hashes = Vec::new();
    for part in 0..parts {
        // Hashes are evenly spread.
        let mine = |hash: &&u32| (u64::from(**hash) * parts) >> 32 == part;
        keys.clear();
        for (number, row) in scanned.rows.iter().enumerate() {
            let Ok((record, _)) = Record::decode(&log[row.at as usize..]) else { continue };
            hashes.clear();
            meaning(&record, &mut hashes);
            let found = hashes.iter().filter(mine);
            keys.extend(
                found.map(|hash| KeyItem::new(*hash, number as u64, record.store_timestamp)),
            );
            let lights = light::offsets(&record)
                .map(|(name, offset)| light::item(name, offset, number as u64));
            keys.extend(lights.filter(|item| mine(&&item.hash)));
        }
        write(&mut keys)?;
    }
    Ok(())
}
