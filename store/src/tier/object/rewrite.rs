//! Makes an object smaller when some of its queues have expired.

use std::io;
use std::ops::Range;

use super::checksum::{ChecksumWriter, ObjectSummary, Pages, Sink};
use super::index::{Block, Index, PAGE_BYTES, Run};
use crate::index::keys::KeyItem;
use crate::recovery::state::take;
use crate::tier::damaged::Damaged;
use crate::tier::remote::PIECE_BYTES;

/// Rewrites an object, keeping only the queues whose records have not expired or been deleted.
pub(crate) fn rewrite(
    index: &Index,
    lives: impl Fn(&Run) -> bool,
    mut read: impl FnMut(Range<u64>) -> io::Result<bytes::Bytes>,
    out: &mut Sink<'_>,
) -> io::Result<ObjectSummary> {
    let mut out = ChecksumWriter { out, crc: crc32fast::Hasher::new(), at: 0, pages: None };
    let mut runs = Vec::new();
    // The old start, old end and new start of each range of records that is kept.
    let mut moved = Vec::new();
    let mut blocks = Vec::new();
    let mut to = 0;
    for run in index.runs.iter().filter(|run| lives(run)) {
        let from = u64::from(run.start);
        let bytes = run.bytes();
        moved.push((from, from + bytes, to));
        runs.push(Run { start: to as u32, ..run.clone() });
        let mut at = from;
        for block in &run.blocks {
            blocks.push((at, block));
            at += u64::from(block.bytes);
        }
        to += bytes;
    }
    copy_records(&blocks, &mut read, &mut out)?;
    let moved_to = |at: u64| {
        let run = moved.partition_point(|(from, ..)| *from <= at).checked_sub(1)?;
        let (from, end, to) = moved[run];
        (at < end).then_some(at - from + to)
    };
    let keys_at = out.at;
    out.pages = Some(Pages::default());
    let rows_at = copy_tables(index, moved_to, &mut read, &mut out)?;
    let index = Index {
        whole: false,
        first_ms: runs.iter().map(|run| run.first_ms).min().unwrap_or(0),
        newest_ms: runs.iter().map(|run| run.newest_ms).max().unwrap_or(0),
        keys_at,
        rows_at,
        rest_at: out.at,
        index_at: out.at,
        runs,
        pages: out.pages.take().map(Pages::finish).unwrap_or_default(),
        ..*index
    };
    out.write(&index.encode())?;
    Ok(ObjectSummary { index, bytes: out.at, crc: out.crc.finalize() })
}

/// Reads the blocks at the given offsets, verifies their checksums, and writes them consecutively.
fn copy_records(
    blocks: &[(u64, &Block)],
    read: &mut impl FnMut(Range<u64>) -> io::Result<bytes::Bytes>,
    out: &mut ChecksumWriter<'_, '_>,
) -> io::Result<()> {
    let mut rest = blocks;
    while let Some((start, _)) = rest.first() {
        // Read adjacent blocks with one request.
        let mut end = *start;
        let together = rest.iter().take_while(|(at, block)| {
            let fits = *at == end && end - start < PIECE_BYTES;
            end += u64::from(block.bytes);
            fits
        });
        let (now, later) = rest.split_at(together.count());
        rest = later;
        let bytes: u64 = now.iter().map(|(_, block)| u64::from(block.bytes)).sum();
        let records = read(*start..start + bytes)?;
        let mut records = &records[..];
        for (_, block) in now {
            let block_bytes = take(&mut records, block.bytes as usize);
            let right = block_bytes.filter(|bytes| crc32fast::hash(bytes) == block.crc);
            out.write(right.ok_or(Damaged("checksum mismatch in a block of records"))?)?;
        }
    }
    Ok(())
}

/// Writes the key and position tables for the kept records. Returns the start of the position table.
fn copy_tables(
    index: &Index,
    moved_to: impl Fn(u64) -> Option<u64>,
    read: &mut impl FnMut(Range<u64>) -> io::Result<bytes::Bytes>,
    out: &mut ChecksumWriter<'_, '_>,
) -> io::Result<u64> {
    let mut rows_at = None;
    let mut pages = index.pages.iter();
    for start in (index.keys_at..index.rest_at).step_by(PIECE_BYTES as usize) {
        let piece = read(start..(start + PIECE_BYTES).min(index.index_at))?;
        for page in piece.chunks(PAGE_BYTES as usize) {
            if pages.next() != Some(&crc32fast::hash(page)) {
                return Err(Damaged("checksum mismatch in a lookup table").into());
            }
        }
        let keys = piece.len().min(index.rows_at.saturating_sub(start) as usize);
        for item in piece[..keys].as_chunks().0 {
            let item = KeyItem::decode(item);
            if let Some(position) = moved_to(item.position) {
                out.write(&KeyItem { position, ..item }.encode())?;
            }
        }
        let rows = piece.len().min((index.rest_at - start) as usize);
        if rows > keys {
            rows_at.get_or_insert(out.at);
        }
        for row in piece[keys..rows].as_chunks().0 {
            let row = u64::from_be_bytes(*row);
            if let Some(at) = moved_to(row & u64::from(u32::MAX)) {
                out.write(&((row >> 32) << 32 | at).to_be_bytes())?;
            }
        }
    }
    Ok(rows_at.unwrap_or(out.at))
}
