//! Converts a log file, or some of its records, into an object.

use std::io;
use std::ops::Range;

use protocol::record::at;

use super::checksum::{ChecksumWriter, ObjectSummary, Pages, Sink};
use super::index::{Block, Index, Run};
use super::keys::IndexFieldsFn;
use super::scan::{Places, Records, Scan, scan, scan_places};
use crate::log::segment::{mapped, store_timestamp};

/// The target size of a block, the unit in which a queue's records are checksummed and looked up.
pub(super) const BLOCK_BYTES: u32 = 64 << 10;
/// This many bytes of an upcoming record are prefetched. The hardware prefetcher loads the rest.
const PREFETCH_BYTES: usize = 1024;
/// The maximum number of records (4 bytes each) or keys (12 bytes each) that are sorted in memory at once.
const SORTED_MAX: usize = 1 << 20;

/// Writes a log file that begins at `position` as an object.
pub(crate) fn pack(
    log: &[u8],
    position: u64,
    index_fields: &mut IndexFieldsFn<'_>,
    out: &mut Sink<'_>,
) -> io::Result<ObjectSummary> {
    pack_within(SORTED_MAX, log, position, index_fields, out)
}

/// Writes some records of `log`, which begins at `position`, as an object. Each gets its place as its position field.
pub(crate) fn pack_places(
    log: &[u8],
    position: u64,
    places: &Places,
    index_fields: &mut IndexFieldsFn<'_>,
    out: &mut Sink<'_>,
) -> io::Result<ObjectSummary> {
    let scan = scan_places(log, position, places, index_fields, SORTED_MAX);
    write(SORTED_MAX, log, position, scan, index_fields, out)
}

/// Like `pack`, with a limit for in-memory sorting. The limit does not affect the resulting object.
pub(super) fn pack_within(
    sorted_max: usize,
    log: &[u8],
    position: u64,
    index_fields: &mut IndexFieldsFn<'_>,
    out: &mut Sink<'_>,
) -> io::Result<ObjectSummary> {
    if u32::try_from(log.len()).is_err() {
        let why = "log files of 4 GiB or more cannot be uploaded; reduce mappedFileSizeCommitLog";
        return Err(io::Error::other(why));
    }
    let scan = scan(log, position, index_fields, sorted_max);
    write(sorted_max, log, position, scan, index_fields, out)
}

fn write(
    sorted_max: usize,
    log: &[u8],
    position: u64,
    scan: Scan,
    index_fields: &mut IndexFieldsFn<'_>,
    out: &mut Sink<'_>,
) -> io::Result<ObjectSummary> {
    let Scan { mut runs, records, rest, keys, file_crc } = scan;
    let mut out = ChecksumWriter { out, crc: crc32fast::Hasher::new(), at: 0, pages: None };
    write_records(log, position, &mut runs, &records, sorted_max, &mut out)?;
    let keys_at = out.at;
    out.pages = Some(Pages::default());
    keys.write(log, || records.places(&runs), index_fields, &mut out)?;
    let rows_at = out.at;
    let rows = records.places(&runs);
    out.write_items(rows.map(|(at, to)| (u64::from(at) << 32 | u64::from(to)).to_be_bytes()))?;
    let rest_at = out.at;
    for (from, length) in &rest {
        let piece = &log[*from as usize..][..*length as usize];
        let kept = piece.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        let kept = u32::try_from(kept).expect("shorter than the file");
        for word in [*from, *length, kept] {
            out.write(&word.to_be_bytes())?;
        }
        out.write(&piece[..kept as usize])?;
    }
    let times = runs.iter();
    let index = Index {
        position,
        file_bytes: log.len() as u32,
        file_crc: file_crc.unwrap_or(0),
        whole: file_crc.is_some(),
        first_ms: times.clone().map(|run| run.first_ms).min().unwrap_or(0),
        newest_ms: times.map(|run| run.newest_ms).max().unwrap_or(0),
        keys_at,
        rows_at,
        rest_at,
        index_at: out.at,
        runs,
        pages: out.pages.take().map(Pages::finish).unwrap_or_default(),
    };
    out.write(&index.encode())?;
    Ok(ObjectSummary { index, bytes: out.at, crc: out.crc.finalize() })
}

/// Writes the records queue by queue, and records where each queue's range and blocks start in the object.
fn write_records(
    log: &[u8],
    position: u64,
    runs: &mut [Run],
    records: &Records,
    sorted_max: usize,
    out: &mut ChecksumWriter<'_, '_>,
) -> io::Result<()> {
    let mut counts = vec![0; runs.len()];
    records.iter().for_each(|row| counts[row.run as usize] += 1);
    let windows = (0..records.len()).step_by(sorted_max);
    let windows = windows.map(|first| first..records.len().min(first + sorted_max));
    let mut in_order = windows.flat_map(|window| read(log, sorted(records, &counts, window)));
    let mut bytes = Vec::new();
    for (run, count) in runs.iter_mut().zip(&counts) {
        run.start = out.at as u32;
        let mut open: Option<Block> = None;
        // Checksum and write a whole block at a time, which is much cheaper than doing so for each record.
        let mut end = |open: &mut Option<Block>, bytes: &mut Vec<u8>| -> io::Result<()> {
            let crc = crc32fast::hash(bytes);
            run.blocks.extend(open.take().map(|block| Block { crc, ..block }));
            out.write(bytes)?;
            bytes.clear();
            Ok(())
        };
        for (place, record) in in_order.by_ref().take(*count) {
            let offset =
                i64::from_be_bytes(*record[at::QUEUE_OFFSET..].first_chunk().expect("it is whole"));
            let time_ms = store_timestamp(record).unwrap_or(0);
            let block = open.get_or_insert(Block { offset, time_ms, bytes: 0, crc: 0 });
            block.bytes += record.len() as u32;
            let field = bytes.len() + at::PHYSICAL_OFFSET;
            bytes.extend_from_slice(record);
            // This changes only a record that was wrapped in another one.
            bytes[field..field + 8].copy_from_slice(&(position + u64::from(place)).to_be_bytes());
            if block.bytes >= BLOCK_BYTES {
                end(&mut open, &mut bytes)?;
            }
        }
        end(&mut open, &mut bytes)?;
    }
    Ok(())
}

/// The log file offsets of the records whose numbers in the object are in `window`. `counts` has the number per queue.
fn sorted(records: &Records, counts: &[usize], window: Range<usize>) -> Vec<u32> {
    let first_of_run = |first: &mut usize, count| Some(std::mem::replace(first, *first + count));
    let mut next: Vec<usize> = counts.iter().scan(0, first_of_run).collect();
    let mut places = vec![0; window.len()];
    for row in records.iter() {
        let number = &mut next[row.run as usize];
        if window.contains(number) {
            places[*number - window.start] = row.at;
        }
        *number += 1;
    }
    places
}

/// Iterates over the records at these offsets of the log file, each with its offset.
fn read(log: &[u8], places: Vec<u32>) -> impl Iterator<Item = (u32, &[u8])> {
    (0..places.len()).map(move |number| {
        if let Some(ahead) = places.get(number + 2).map(|at| &log[*at as usize..]) {
            mapped::prefetch(&ahead[..ahead.len().min(PREFETCH_BYTES)]);
        }
        let head = &log[places[number] as usize..];
        let size = u32::from_be_bytes(*head.first_chunk().expect("a record has a head"));
        (places[number], &head[..size as usize])
    })
}
