//! The entries that stand for offsets without a message in a stock consume queue, which cannot have gaps.
//!
//! A stock broker that cannot read an entry skips the following entries that point into the same log file. It also
//! requires ascending positions, and takes the end of the last entry for the position up to which the queue is built.

use std::io;

use crate::queue::{Queue, Unit, units};
use crate::read::types::Access;
use crate::shared::Core;

/// The number of queue entries that are read at a time.
const STEP: usize = 4096;
/// The size of an entry that starts at the last byte of a log file, and is therefore unreadable. No record is as small.
const UNREADABLE_BYTES: u32 = 2;

/// Whether a stock broker finds no message at this entry.
pub(super) fn is_blank(unit: &Unit) -> bool {
    unit.is_hole() || unit.size == UNREADABLE_BYTES
}

/// The entry for the offsets between two messages of a queue. `next` is `None` at the end of the queue.
///
/// Inside one log file no unreadable entry is safe, so the entry of the next message is repeated. Returns `None` if there
/// is no such message either.
pub(super) fn filler(core: &Core, previous: Option<Unit>, next: Option<Unit>) -> Option<Unit> {
    let before = |file: u64| Unit { position: file - 1, size: UNREADABLE_BYTES, tags_code: 0 };
    let oldest = core.segments.min_position();
    let file = file_of(core, next);
    match (previous, next) {
        (None, Some(_)) if file > 0 => Some(Unit::HOLE),
        (None, None) if file > 0 => Some(before(if oldest > 0 { oldest } else { file })),
        (Some(previous), _) if previous.position < file => Some(before(file)),
        _ => next,
    }
}

/// Like [`filler`], after [`needs_new_file`] has been acted on.
pub(super) fn required_filler(
    core: &Core,
    previous: Option<Unit>,
    next: Option<Unit>,
) -> io::Result<Unit> {
    filler(core, previous, next).ok_or_else(|| {
        io::Error::other("the export needs a new log file; check the free space on the disk")
    })
}

/// The start of the log file with this message, or of the file that gets the next message.
pub(super) fn file_of(core: &Core, message: Option<Unit>) -> u64 {
    let file = message.and_then(|message| core.segments.find(message.position));
    file.map_or_else(|| core.log.lock().segment.base, |file| file.base)
}

/// Whether the queue ends with a gap that can be filled only if later messages go to a new log file.
pub(super) fn needs_new_file(core: &Core, queue: &Queue, end: i64) -> io::Result<bool> {
    if end == 0 || first_message(core, queue, end - 1)?.is_some() {
        return Ok(false);
    }
    let mut last = None;
    each_message(core, queue, 0, |_, unit| {
        last = Some(unit);
        Ok(())
    })?;
    Ok(filler(core, last, None).is_none())
}

/// The first message at or after `from` that is in the local log.
pub(super) fn first_message(
    core: &Core,
    queue: &Queue,
    from: i64,
) -> io::Result<Option<(i64, Unit)>> {
    let mut found = core.unit_from(queue, from)?;
    while let Some((offset, _)) = found.filter(|it| it.1.position < core.segments.min_position()) {
        found = core.unit_from(queue, offset + 1)?;
    }
    Ok(found)
}

/// Calls `each` for every offset from `from` on whose message is in the local log.
pub(super) fn each_message(
    core: &Core,
    queue: &Queue,
    from: i64,
    mut each: impl FnMut(i64, Unit) -> io::Result<()>,
) -> io::Result<()> {
    let oldest = core.segments.min_position();
    let mut at = from;
    let mut bytes = Vec::new();
    while let Some(first) = core.units(queue, at, STEP, Access::Blocking, &mut bytes)? {
        for (unit, offset) in units(&bytes).zip(first..) {
            if !unit.is_hole() && unit.position >= oldest {
                each(offset, unit)?;
            }
            at = offset + 1;
        }
        bytes.clear();
    }
    Ok(())
}
