//! Checks whether all records of a group have reached the disk.

use std::io;

use protocol::record::{Record, RecordError};

use crate::log::group::Mark;
use crate::log::segment::Segment;

/// A disk writes a sector completely or not at all.
const SECTOR_BYTES: usize = 512;

/// The condition of a group in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Found {
    /// All records are intact.
    Whole,
    /// RocketMQ kept a part of the group and appended other records after it. Those records may
    /// have been acknowledged, so the part has to stay. It ends at `end`.
    Abandoned { end: u64 },
    /// All records are present, but a checksum is wrong. `has_hole` is true if a damaged record has a sector of zeros.
    Damaged { has_hole: bool },
    /// A record is missing or cannot be decoded.
    Unfinished,
}

/// Checks the group that occupies `bytes` bytes from `start` on. `buffer` is scratch space.
pub(super) fn check(
    segment: &Segment,
    start: u64,
    bytes: usize,
    buffer: &mut Vec<u8>,
) -> io::Result<Found> {
    let left = usize::try_from(segment.end() - start).unwrap_or(usize::MAX);
    buffer.resize(bytes.min(left), 0);
    segment.read(start, buffer)?;
    let mut at = 0;
    let mut found = Found::Whole;
    while at < bytes {
        let position = start + at as u64;
        let (record, size) = match Record::decode(&buffer[at..]) {
            Ok(decoded) => decoded,
            // A record that extends beyond the group can only have been appended by other software.
            Err(RecordError::Truncated { need, have }) if need > have && need <= left - at => {
                buffer.resize(at + need, 0);
                segment.read(position + have as u64, &mut buffer[at + have..])?;
                continue;
            }
            Err(_) => return Ok(Found::Unfinished),
        };
        if u64::try_from(record.physical_offset) != Ok(position) {
            return Ok(Found::Unfinished);
        }
        let encoded = &buffer[at..at + size];
        at += size;
        let Some(mark) = Mark::of(encoded).filter(|mark| at + mark.rest == bytes) else {
            let is_intact = record.check_body().is_ok();
            return Ok(if is_intact {
                Found::Abandoned { end: position }
            } else {
                Found::Unfinished
            });
        };
        if !mark.matches(encoded) || record.check_body().is_err() {
            let had_hole = found == Found::Damaged { has_hole: true };
            found =
                Found::Damaged { has_hole: had_hole || has_hole(encoded, position - segment.base) };
        }
    }
    Ok(found)
}

/// Whether a record that starts at byte `offset` of its file contains a whole sector of zeros.
fn has_hole(record: &[u8], offset: u64) -> bool {
    let skip = (offset.next_multiple_of(SECTOR_BYTES as u64) - offset) as usize;
    let mut sectors = record.get(skip..).unwrap_or_default().as_chunks::<SECTOR_BYTES>().0.iter();
    sectors.any(|sector| sector.iter().all(|byte| *byte == 0))
}
