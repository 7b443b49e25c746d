//! Reads the records by which [two logs are compared](crate::history). These functions wait for the disk.

use protocol::name::OWN_PREFIX;
use store::{CopyError, Store, Unit};

use crate::frame::{Evidence, Mark};

/// The topics after [`OWN_PREFIX`] in which a broker records its own state. Every master writes to them.
const STATE_TOPICS: [&str; 7] =
    ["state", "pop", "store", "history", "catalog", "receipts", "deliveries"];
/// The part of a record that its checksum covers. It includes the position, the store time and the body's checksum.
const HEAD_BYTES: usize = 256;
/// How many entries at the end of a queue are searched for one that is not a hole.
const ENTRIES_MAX: usize = 256;

/// The last record and the last message of the local log.
pub(crate) fn collect(store: &Store) -> Result<Evidence, CopyError> {
    // Another master may have acknowledged the records that still wait for a confirmation.
    store.confirm_always();
    let mut last_record = None;
    let mut last_message = None;
    for topic in store.topics() {
        let is_state = topic.strip_prefix(OWN_PREFIX).is_some_and(|it| STATE_TOPICS.contains(&it));
        for (_, queue) in store.queues_of(&topic) {
            let end = store.max_offset(queue);
            let from = store.local_min_offset(queue).max(end - ENTRIES_MAX as i64);
            let units = if from < end { store.units(queue, from, ENTRIES_MAX)?.1 } else { vec![] };
            let is_local = |unit: &&Unit| !unit.is_hole() && unit.position >= store.min_position();
            let last = units.iter().filter(is_local).map(|unit| (unit.position, unit.size)).max();
            last_record = last_record.max(last);
            if !is_state {
                last_message = last_message.max(last);
            }
        }
    }
    // Kept files have messages too, and the log is the only proof that they belong to the master's history.
    if store.kept_files().archive.first_position().is_some() {
        last_message = last_message.or(last_record);
    }

    let mark = |(position, size): (u64, u32)| -> Result<Mark, CopyError> {
        Ok(Mark { position, size, checksum: checksum(store, position, size)? })
    };
    Ok(Evidence {
        last_record: last_record.map(mark).transpose()?,
        last_message: last_message.map(mark).transpose()?,
    })
}

/// Whether the local log contains this record.
pub(crate) fn has(store: &Store, mark: &Mark) -> bool {
    mark.end() <= store.appended_position()
        && checksum(store, mark.position, mark.size).is_ok_and(|found| found == mark.checksum)
}

fn checksum(store: &Store, position: u64, size: u32) -> Result<u32, CopyError> {
    Ok(crc32fast::hash(&store.log_bytes(position, HEAD_BYTES.min(size as usize))?))
}
