//! Tracks damaged records that another replica may be able to supply.

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use protocol::record::{BLANK_BYTES, Record, RecordError};

/// The maximum number of pending repairs. If the list is full, a reader repeats its request on its next read.
const WANTED_MAX: usize = 1024;

/// Passes repair requests from readers that find damage to the task that repairs it.
#[derive(Debug, Default)]
pub struct Repairs {
    offered: AtomicBool,
    wanted: Mutex<BTreeSet<u64>>,
    given_up: Mutex<BTreeSet<u64>>,
}

impl Repairs {
    /// Enables or disables repairs. While enabled, reads verify every record and fail at a damaged one.
    pub fn offer(&self, offered: bool) {
        self.offered.store(offered, Ordering::Relaxed);
    }

    pub fn are_offered(&self) -> bool {
        self.offered.load(Ordering::Relaxed)
    }

    /// Takes the position of the next record to repair.
    pub fn take_wanted(&self) -> Option<u64> {
        self.wanted.lock().pop_first()
    }

    /// Marks a record as unrepairable. Readers then stop waiting for a copy from another replica.
    pub fn give_up(&self, position: u64) {
        self.given_up.lock().insert(position);
    }

    /// Makes all unrepairable records eligible for repair again.
    pub fn try_again(&self) {
        self.given_up.lock().clear();
    }

    /// Requests the repair of damaged records, and fails if one may still be repaired. If repairs are disabled, the
    /// iterator is not consumed, which skips the verification.
    pub(crate) fn ask_for(&self, damaged: impl IntoIterator<Item = u64>) -> io::Result<()> {
        if !self.are_offered() {
            return Ok(());
        }
        let mut first = None;
        for position in damaged.into_iter().filter(|it| !self.given_up.lock().contains(it)) {
            first.get_or_insert(position);
            let mut wanted = self.wanted.lock();
            if wanted.len() < WANTED_MAX {
                wanted.insert(position);
            }
        }
        first.map_or(Ok(()), |position| {
            Err(io::Error::other(format!(
                "the record at {position} is damaged and is being fetched from another replica; try again"
            )))
        })
    }
}

/// A damaged record of the log.
#[derive(Clone, Copy, Debug)]
pub struct Damaged {
    pub position: u64,
    /// The start of the next record, if the length fields of the damaged record are consistent.
    pub end: Option<u64>,
}

/// Finds the damaged records in a log range that starts at `base`. Stops at the first whose end is unknown.
pub fn damaged_in(log: &[u8], base: u64) -> Vec<Damaged> {
    let mut damaged = Vec::new();
    let mut from = 0;
    while log.len() - from >= BLANK_BYTES {
        let position = base + from as u64;
        match Record::decode(&log[from..]) {
            Ok((record, size)) => {
                if !is_intact_record(&record, position) {
                    damaged.push(Damaged { position, end: Some(position + size as u64) });
                }
                from += size;
            }
            Err(RecordError::Blank { .. }) => break,
            Err(_) => {
                damaged.push(Damaged { position, end: None });
                break;
            }
        }
    }
    damaged
}

/// Whether a record has the right size, position field and body checksum.
pub(crate) fn is_intact(bytes: &[u8], position: u64) -> bool {
    Record::decode(bytes)
        .is_ok_and(|(record, size)| size == bytes.len() && is_intact_record(&record, position))
}

/// Whether a decoded record has the right position field and body checksum.
fn is_intact_record(record: &Record<'_>, position: u64) -> bool {
    record.physical_offset == position.cast_signed() && record.check_body().is_ok()
}
