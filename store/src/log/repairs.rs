//! Tracks the damage that has been found, and decides whether a reader may continue after it.
//!
//! ```text
//! found ──▶ pending ──▶ repaired, and forgotten
//!              │            ▲
//!              └──▶ given up ──▶ final: the broker has continued without it, or no replica can have a copy
//! ```
//!
//! A log position identifies the damage: that of the record, or that of a kept file or an object whose records cannot be
//! told apart. Positions are the same on all replicas. The list is in memory, so damage is found again after a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use protocol::record::{BLANK_BYTES, Record, RecordError};
use tracing::error;

/// The maximum number of findings. Further damage is listed when a reader meets it again and the list has room.
const FINDINGS_MAX: usize = 1024;

/// Passes damage from the readers that find it to the task that repairs it, and to the operator.
#[derive(Debug, Default)]
pub struct Repairs {
    offered: AtomicBool,
    findings: Mutex<BTreeMap<u64, Finding>>,
    skipped: Mutex<BTreeSet<u64>>,
    count: AtomicU64,
}

#[derive(Debug)]
struct Finding {
    subject: String,
    stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Pending,
    GivenUp,
    Final,
}

/// What a reader does with damage that is not being repaired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tolerance {
    /// It fails, until the operator skips the damage.
    Stops,
    /// It takes the record with its wrong checksum, so that later readers notice the damage too.
    Keeps,
    /// It continues without the record, which is then lost.
    Drops,
}

impl Repairs {
    /// Says whether another replica may have intact copies. If so, all readers wait for a repair.
    pub fn offer(&self, offered: bool) {
        self.offered.store(offered, Ordering::Relaxed);
    }

    pub fn are_offered(&self) -> bool {
        self.offered.load(Ordering::Relaxed)
    }

    /// The positions of the damage that a repair could still remove.
    pub fn wanted(&self) -> Vec<u64> {
        let findings = self.findings.lock();
        let open = findings.iter().filter(|(_, finding)| finding.stage != Stage::Final);
        open.map(|(position, _)| *position).collect()
    }

    /// Lets the broker's own readers continue without a repair.
    pub fn give_up(&self, position: u64) {
        let mut findings = self.findings.lock();
        if let Some(finding) = findings.get_mut(&position).filter(|it| it.stage == Stage::Pending) {
            finding.stage = Stage::GivenUp;
        }
    }

    /// Forgets damage that no longer exists, unless it has cost a message.
    pub fn resolve(&self, position: u64) {
        let mut findings = self.findings.lock();
        if findings.get(&position).is_some_and(|finding| finding.stage != Stage::Final) {
            findings.remove(&position);
        }
    }

    /// Sets the positions of the damage that the operator has given up. Returns whether they have changed.
    pub fn skip(&self, positions: &BTreeSet<u64>) -> bool {
        let mut skipped = self.skipped.lock();
        let has_changed = *skipped != *positions;
        if has_changed {
            skipped.clone_from(positions);
        }
        has_changed
    }

    /// The position and a description of all damage that is neither repaired nor skipped.
    pub fn unresolved(&self) -> Vec<(u64, String)> {
        let findings = self.findings.lock();
        let open = findings.iter().filter(|(position, _)| !self.is_skipped(**position));
        open.map(|(position, finding)| (*position, finding.subject.clone())).collect()
    }

    /// How often damage has been found since the start.
    pub fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    /// Lists a damaged record of the log.
    pub fn report(&self, position: u64) {
        self.note(position, &"a record of the log");
    }

    pub(crate) fn is_skipped(&self, position: u64) -> bool {
        self.skipped.lock().contains(&position)
    }

    pub(crate) fn has_any(&self, positions: Range<u64>) -> bool {
        self.findings.lock().range(positions).next().is_some()
    }

    /// Lists and logs new damage. Returns whether readers wait for its repair.
    pub(crate) fn note(&self, position: u64, subject: &dyn Display) -> bool {
        let mut findings = self.findings.lock();
        if let Some(finding) = findings.get(&position) {
            return finding.stage == Stage::Pending && self.are_offered();
        }

        if findings.len() >= FINDINGS_MAX {
            let settled = findings.iter().rfind(|(_, finding)| finding.stage != Stage::Pending);
            let Some((&settled, _)) = settled else { return self.are_offered() };
            findings.remove(&settled);
        }
        error!(position, %subject, "found damaged data; check this disk");
        self.count.fetch_add(1, Ordering::Relaxed);
        findings.insert(position, Finding { subject: subject.to_string(), stage: Stage::Pending });
        self.are_offered()
    }

    /// Lists damage that no repair can undo. It is reported until the operator skips it.
    pub(crate) fn note_final(&self, position: u64, subject: &dyn Display) {
        self.note(position, subject);
        if let Some(finding) = self.findings.lock().get_mut(&position) {
            finding.stage = Stage::Final;
        }
    }

    /// Lists the damage that a reader has met, and fails unless that reader may continue.
    pub(crate) fn meet(
        &self,
        position: u64,
        subject: &dyn Display,
        tolerance: Tolerance,
    ) -> io::Result<()> {
        let is_pending = self.note(position, subject);
        if self.is_skipped(position) {
            return Ok(());
        }

        let outlook = match tolerance {
            _ if is_pending => "is being fetched from another replica; try again".to_owned(),
            Tolerance::Stops => format!(
                "has not been repaired; to continue without it, add {position} to the broker's setting skipDamagedData"
            ),
            Tolerance::Keeps => return Ok(()),
            Tolerance::Drops => {
                self.note_final(position, subject);
                return Ok(());
            }
        };
        Err(io::Error::other(format!("{subject} is damaged and {outlook}")))
    }

    /// Lists damaged records of the log that are about to be copied as they are. Fails if one may still be repaired.
    pub(crate) fn ask_for(&self, damaged: impl IntoIterator<Item = u64>) -> io::Result<()> {
        let mut outcome = Ok(());
        for position in damaged {
            let met = self.meet(position, &"a record of the log", Tolerance::Keeps);
            outcome = outcome.and(met);
        }
        outcome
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
    Record::decode_inline(bytes)
        .is_ok_and(|(record, size)| size == bytes.len() && is_intact_record(&record, position))
}

/// Whether a decoded record has the right position field and body checksum.
#[inline]
fn is_intact_record(record: &Record<'_>, position: u64) -> bool {
    record.physical_offset == position.cast_signed() && record.check_body().is_ok()
}
