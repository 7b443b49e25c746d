//! Rebuilds the log file from an object.

use std::io;
use std::ops::Range;

use protocol::record::{self, at};

use super::index::Index;
use crate::recovery::state::{take, u32_of};
use crate::tier::damaged::Damaged;
use crate::tier::remote::PIECE_BYTES;

/// Rebuilds a log file. `read` returns a range of the object, and `write` receives bytes with their offset in the file.
/// Ranges that are not written must be zero.
pub(crate) fn unpack(
    index: &Index,
    mut read: impl FnMut(Range<u64>) -> io::Result<bytes::Bytes>,
    mut write: impl FnMut(u64, &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    if !index.whole {
        return Err(
            Damaged("the log file cannot be rebuilt from the object store, because a part of it has expired").into()
        );
    }
    let blocks = index.runs.iter().flat_map(|run| &run.blocks);
    let mut blocks = blocks.peekable();
    let mut at = 0;
    while blocks.peek().is_some() {
        let mut piece = Vec::new();
        let mut bytes = 0;
        while let Some(block) = blocks.next_if(|_| bytes < PIECE_BYTES) {
            bytes += u64::from(block.bytes);
            piece.push(block);
        }
        let records = read(at..at + bytes)?;
        at += bytes;
        let mut rest = &records[..];
        for block in piece {
            let mut records =
                take(&mut rest, block.bytes as usize).ok_or(Damaged("it is too short"))?;
            if crc32fast::hash(records) != block.crc {
                return Err(Damaged("checksum mismatch in a block of records").into());
            }
            while !records.is_empty() {
                let size =
                    record::peek(records).map_err(|_| Damaged("a record header is invalid"))?;
                let record = take(&mut records, size).ok_or(Damaged("a record is truncated"))?;
                let position = record[at::PHYSICAL_OFFSET..]
                    .first_chunk()
                    .map(|long| u64::from_be_bytes(*long));
                let position = position.and_then(|position| position.checked_sub(index.position));
                write(position.ok_or(Damaged("a record belongs to another log file"))?, record)?;
            }
        }
    }
    let rest = read(index.rest_at..index.index_at)?;
    let mut rest = &rest[..];
    while !rest.is_empty() {
        let mut piece = || {
            let from = u32_of(&mut rest)?;
            u32_of(&mut rest)?;
            let kept = u32_of(&mut rest)?;
            Some((from, take(&mut rest, kept as usize)?))
        };
        let (from, bytes) = piece()
            .ok_or(Damaged("an uploaded log file has malformed data after its lookup tables"))?;
        write(u64::from(from), bytes)?;
    }
    Ok(())
}
