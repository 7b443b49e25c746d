//! The state file holds the queues and the buffered keys as of a log position, so that a start replays only the later
//! log.
//!
//! The file starts with a full snapshot, followed by one block of changes (a frame) for each checkpoint. If the file is
//! lost, the whole log is replayed.

use std::collections::HashMap;
use std::fs::{File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use machine::atomic_file::replace_with;

use crate::index::keys::{KeyItem, RunInfo};
use crate::queue::files::Extent;
use crate::queue::{BatchEnds, QueueRef, UNIT};

const FRAME_MAGIC: u32 = 0xFE44_057A;
const FRAME_HEAD: usize = 12;

/// One entry of the state file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum StateEntry<'a> {
    /// Defines a queue that starts at the offset `base`. Later entries of the state file refer to the queue by `id`.
    Queue {
        id: u32,
        queue_id: i32,
        base: i64,
        topic: &'a str,
    },
    /// Queue entries that are not yet in a queue file, starting at the offset `base`.
    Units {
        id: u32,
        base: i64,
        units: &'a [u8],
    },
    /// This range of queue entries was moved to a queue file.
    Extent {
        id: u32,
        extent: Extent,
    },
    /// The queue restarts at offset 0.
    Reset {
        id: u32,
    },
    /// Retention has deleted the queue's messages before this offset.
    Min {
        id: u32,
        min: i64,
    },
    Key(KeyItem),
    /// All keys that the state file has listed so far were written to this sorted key file.
    Run(RunInfo),
    /// The state file is complete up to this log position.
    Covered {
        position: u64,
        store_timestamp: i64,
        marker: Marker,
    },
    /// The header checksum of the last checkpointed log record, which shows whether the log was replaced.
    Fingerprint(u32),
    /// The end offset that a queue had before the queues began to be rebuilt from the log.
    LostEnd {
        id: u32,
        end: i64,
    },
    /// The offsets from which a queue has no Kafka batch.
    BatchEnds {
        id: u32,
        ends: BatchEnds,
    },
}

/// One of the last log records that a checkpoint covers. If the record has changed, the log was replaced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Marker {
    pub(crate) position: u64,
    /// The size of the record, or 0 if there is no message yet.
    pub(crate) size: u32,
}

impl Marker {
    /// An impossible record size, which marks a state file written by a restore. Such a file has only queue end offsets.
    pub(crate) const SIZE_OF_RESTORE: u32 = 1;
}

/// Entries that are written to the state file atomically.
#[derive(Debug, Default)]
pub(crate) struct Frame {
    bytes: Vec<u8>,
}

impl Frame {
    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    pub(crate) fn add(&mut self, entry: &StateEntry<'_>) {
        let out = &mut self.bytes;
        match entry {
            StateEntry::Queue { id, queue_id, base, topic } => {
                out.push(1);
                out.extend_from_slice(&id.to_be_bytes());
                out.extend_from_slice(&queue_id.to_be_bytes());
                out.extend_from_slice(&base.to_be_bytes());
                let length = u16::try_from(topic.len()).expect("topics fit into a record");
                out.extend_from_slice(&length.to_be_bytes());
                out.extend_from_slice(topic.as_bytes());
            }
            StateEntry::Units { id, base, units } => {
                out.push(2);
                out.extend_from_slice(&id.to_be_bytes());
                out.extend_from_slice(&base.to_be_bytes());
                let count = u32::try_from(units.len() / UNIT).expect("tails are limited");
                out.extend_from_slice(&count.to_be_bytes());
                out.extend_from_slice(units);
            }
            StateEntry::Extent { id, extent } => {
                out.push(if extent.has_batches() { 11 } else { 3 });
                out.extend_from_slice(&id.to_be_bytes());
                out.extend_from_slice(&extent.base.to_be_bytes());
                out.extend_from_slice(&extent.first_position.to_be_bytes());
                out.extend_from_slice(&extent.file.to_be_bytes());
                out.extend_from_slice(&extent.at.to_be_bytes());
                out.extend_from_slice(&extent.count.to_be_bytes());
                if extent.has_batches() {
                    out.extend_from_slice(&extent.entries.to_be_bytes());
                }
            }
            StateEntry::Reset { id } => {
                out.push(4);
                out.extend_from_slice(&id.to_be_bytes());
            }
            StateEntry::Min { id, min } => {
                out.push(5);
                out.extend_from_slice(&id.to_be_bytes());
                out.extend_from_slice(&min.to_be_bytes());
            }
            StateEntry::Key(item) => {
                out.push(6);
                out.extend_from_slice(&item.encode());
            }
            StateEntry::Run(run) => {
                out.push(7);
                out.extend_from_slice(&run.encode());
            }
            StateEntry::Covered { position, store_timestamp, marker } => {
                out.push(8);
                out.extend_from_slice(&position.to_be_bytes());
                out.extend_from_slice(&store_timestamp.to_be_bytes());
                out.extend_from_slice(&marker.position.to_be_bytes());
                out.extend_from_slice(&marker.size.to_be_bytes());
            }
            StateEntry::LostEnd { id, end } => {
                out.push(9);
                out.extend_from_slice(&id.to_be_bytes());
                out.extend_from_slice(&end.to_be_bytes());
            }
            StateEntry::Fingerprint(crc) => {
                out.push(10);
                out.extend_from_slice(&crc.to_be_bytes());
            }
            StateEntry::BatchEnds { id, ends } => {
                out.push(12);
                out.extend_from_slice(&id.to_be_bytes());
                out.extend_from_slice(&ends.entered.to_be_bytes());
                out.extend_from_slice(&ends.skipped.to_be_bytes());
            }
        }
    }
}

/// Writes all parts to the state file as one checksummed block, and returns the file offset after the block.
fn write_frame(file: &File, at: u64, parts: impl IntoIterator<Item = Frame>) -> io::Result<u64> {
    let start = at + FRAME_HEAD as u64;
    let mut end = start;
    let mut crc = crc32fast::Hasher::new();
    for part in parts {
        file.write_all_at(&part.bytes, end)?;
        crc.update(&part.bytes);
        end += part.len() as u64;
    }
    let length = u32::try_from(end - start).expect("frames are limited");
    let head = [FRAME_MAGIC, length, crc.finalize()].map(u32::to_be_bytes);
    file.write_all_at(head.as_flattened(), at)?;
    Ok(end)
}

/// Decodes the entries of one checkpoint. Returns `None` for malformed bytes, which the checksum should rule out.
fn decode_entries(mut bytes: &[u8], mut each: impl FnMut(StateEntry<'_>)) -> Option<()> {
    while let Some((kind, rest)) = bytes.split_first() {
        let mut rest = rest;
        let entry = match kind {
            1 => {
                let id = u32_of(&mut rest)?;
                let queue_id = u32_of(&mut rest)?;
                let base = i64_of(&mut rest)?;
                let length = u16::from_be_bytes(*take(&mut rest, 2)?.first_chunk()?);
                let topic = std::str::from_utf8(take(&mut rest, usize::from(length))?).ok()?;
                StateEntry::Queue { id, queue_id: queue_id.cast_signed(), base, topic }
            }
            2 => {
                let id = u32_of(&mut rest)?;
                let base = i64_of(&mut rest)?;
                let count = u32_of(&mut rest)?;
                let units = take(&mut rest, (count as usize).checked_mul(UNIT)?)?;
                StateEntry::Units { id, base, units }
            }
            3 | 11 => StateEntry::Extent {
                id: u32_of(&mut rest)?,
                extent: Extent {
                    base: i64_of(&mut rest)?,
                    first_position: i64_of(&mut rest)?.cast_unsigned(),
                    file: u32_of(&mut rest)?,
                    at: u32_of(&mut rest)?,
                    count: u32_of(&mut rest)?,
                    entries: if *kind == 11 { u32_of(&mut rest)? } else { 0 },
                },
            },
            4 => StateEntry::Reset { id: u32_of(&mut rest)? },
            5 => StateEntry::Min { id: u32_of(&mut rest)?, min: i64_of(&mut rest)? },
            6 => StateEntry::Key(KeyItem::decode(take(&mut rest, KeyItem::BYTES)?.first_chunk()?)),
            7 => StateEntry::Run(RunInfo::decode(take(&mut rest, RunInfo::BYTES)?.first_chunk()?)),
            8 => StateEntry::Covered {
                position: i64_of(&mut rest)?.cast_unsigned(),
                store_timestamp: i64_of(&mut rest)?,
                marker: Marker {
                    position: i64_of(&mut rest)?.cast_unsigned(),
                    size: u32_of(&mut rest)?,
                },
            },
            9 => StateEntry::LostEnd { id: u32_of(&mut rest)?, end: i64_of(&mut rest)? },
            10 => StateEntry::Fingerprint(u32_of(&mut rest)?),
            12 => StateEntry::BatchEnds {
                id: u32_of(&mut rest)?,
                ends: BatchEnds { entered: i64_of(&mut rest)?, skipped: i64_of(&mut rest)? },
            },
            _ => return None,
        };
        each(entry);
        bytes = rest;
    }
    Some(())
}

pub(crate) fn take<'a>(bytes: &mut &'a [u8], count: usize) -> Option<&'a [u8]> {
    let (taken, rest) = bytes.split_at_checked(count)?;
    *bytes = rest;
    Some(taken)
}

pub(crate) fn u32_of(bytes: &mut &[u8]) -> Option<u32> {
    Some(u32::from_be_bytes(*take(bytes, 4)?.first_chunk()?))
}

pub(crate) fn i64_of(bytes: &mut &[u8]) -> Option<i64> {
    Some(i64::from_be_bytes(*take(bytes, 8)?.first_chunk()?))
}

/// The current state file and its write position.
#[derive(Debug)]
pub(crate) struct StateFile {
    dir: PathBuf,
    number: u64,
    /// The open state file, or `None` if there is no usable one. The next checkpoint then writes a full snapshot.
    file: Option<File>,
    end: u64,
    /// The length of the snapshot at the start of the file.
    snapshot_bytes: u64,
    /// The id for the next queue that is added to the state file.
    pub(crate) next_id: u32,
    pub(crate) marker: Marker,
    /// The previous end offsets of queues that are being rebuilt. The log lacks them if the last messages of a queue have
    /// expired or are damaged. Empty after recovery.
    pub(crate) lost_ends: HashMap<QueueRef, i64>,
    /// Whether the end offsets in `lost_ends` come from a restore. If so, they apply after all topic deletions in the
    /// log.
    pub(crate) is_restored: bool,
}

impl StateFile {
    /// Finds the newest state file without reading it.
    pub(crate) fn find(dir: PathBuf) -> io::Result<StateFile> {
        std::fs::create_dir_all(&dir)?;
        let mut state = StateFile {
            dir,
            number: 0,
            file: None,
            end: 0,
            snapshot_bytes: 0,
            next_id: 0,
            marker: Marker::default(),
            lost_ends: HashMap::new(),
            is_restored: false,
        };
        for entry in std::fs::read_dir(&state.dir)? {
            let path = entry?.path();
            if path.extension().is_some_and(|extension| extension == "new") {
                std::fs::remove_file(&path)?;
            } else if let Some(number) = number_of(&path) {
                state.number = state.number.max(number);
            }
        }
        Ok(state)
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.dir.join(format!("state-{:010}", self.number))
    }

    /// Calls `each` for every entry of the state file, up to the first incomplete or damaged checkpoint.
    pub(crate) fn load(&mut self, mut each: impl FnMut(StateEntry<'_>)) -> io::Result<()> {
        let opened = OpenOptions::new().read(true).write(true).open(self.path());
        let mut file = match opened {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(error) => return Err(error),
        };
        let length = file.metadata()?.len();
        let mut head = [0; FRAME_HEAD];
        let mut body = Vec::new();
        let mut covered = false;
        while length - self.end >= FRAME_HEAD as u64 {
            file.read_exact(&mut head)?;
            let word = |at: usize| u32::from_be_bytes(*head[at..].first_chunk().expect("inside"));
            let end = self.end + FRAME_HEAD as u64 + u64::from(word(4));
            if word(0) != FRAME_MAGIC || end > length {
                break;
            }
            body.resize(word(4) as usize, 0);
            file.read_exact(&mut body)?;
            if crc32fast::hash(&body) != word(8) {
                break;
            }
            let loaded = decode_entries(&body, |entry| {
                covered |= matches!(entry, StateEntry::Covered { .. });
                each(entry);
            });
            if loaded.is_none() {
                break;
            }
            self.end = end;
            if covered && self.snapshot_bytes == 0 {
                self.snapshot_bytes = end;
            }
        }
        self.file = covered.then_some(file);
        Ok(())
    }

    /// Stops appending to the state file, so that the next checkpoint writes a full snapshot.
    pub(crate) fn give_up(&mut self) {
        self.file = None;
    }

    /// Whether a full snapshot is due: the state file has none, or the changes after it are much larger than the
    /// snapshot.
    ///
    /// Only a snapshot lets unused queue files be deleted, so it is also due when it frees more bytes than it writes.
    pub(crate) fn needs_snapshot(&self, unused_bytes: u64) -> bool {
        self.file.is_none()
            || unused_bytes > self.snapshot_bytes
            || self.end > 32 << 20 && self.end > 3 * self.snapshot_bytes
    }

    /// Appends one checkpoint to the state file and makes it durable. After an error the file is no longer used.
    pub(crate) fn append(&mut self, parts: impl IntoIterator<Item = Frame>) -> io::Result<()> {
        let Some(file) = self.file.take() else { return Err(io::ErrorKind::NotFound.into()) };
        let end = write_frame(&file, self.end, parts)?;
        file.sync_data()?;
        self.end = end;
        self.file = Some(file);
        Ok(())
    }

    /// Starts a new state file, which takes effect only after `finish_snapshot`.
    pub(crate) fn start_snapshot(&mut self) -> io::Result<Snapshot> {
        self.file = None;
        self.next_id = 0;
        let path = self.dir.join(format!("state-{:010}.new", self.number + 1));
        let file =
            OpenOptions::new().read(true).write(true).create(true).truncate(true).open(&path)?;
        Ok(Snapshot { file, path, end: 0, frame: Frame::default() })
    }

    pub(crate) fn finish_snapshot(&mut self, mut snapshot: Snapshot) -> io::Result<()> {
        snapshot.write()?;
        let old = self.path();
        replace_with(&snapshot.file, &snapshot.path, &snapshot.path.with_extension(""))?;
        self.number += 1;
        self.end = snapshot.end;
        self.snapshot_bytes = snapshot.end;
        self.file = Some(snapshot.file);
        match std::fs::remove_file(old) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}

/// A snapshot that is being written.
#[derive(Debug)]
pub(crate) struct Snapshot {
    file: File,
    path: PathBuf,
    end: u64,
    frame: Frame,
}

impl Snapshot {
    pub(crate) fn add(&mut self, entry: &StateEntry<'_>) -> io::Result<()> {
        self.frame.add(entry);
        if self.frame.len() > 1 << 20 { self.write() } else { Ok(()) }
    }

    /// Adds already encoded entries to the snapshot.
    pub(crate) fn extend(&mut self, frame: &Frame) {
        self.frame.bytes.extend_from_slice(&frame.bytes);
    }

    fn write(&mut self) -> io::Result<()> {
        if !self.frame.is_empty() {
            self.end = write_frame(&self.file, self.end, [std::mem::take(&mut self.frame)])?;
        }
        Ok(())
    }
}

fn number_of(path: &Path) -> Option<u64> {
    path.file_name()?.to_str()?.strip_prefix("state-")?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn extent() -> Extent {
        Extent { base: 7, first_position: 1 << 40, file: 3, at: 24, count: 5, entries: 0 }
    }

    fn all_facts() -> Vec<StateEntry<'static>> {
        vec![
            StateEntry::Queue { id: 1, queue_id: -2, base: 7, topic: "orders" },
            StateEntry::Units { id: 1, base: 12, units: &[9; 40] },
            StateEntry::Extent { id: 1, extent: extent() },
            StateEntry::Extent { id: 1, extent: Extent { entries: 2, ..extent() } },
            StateEntry::BatchEnds { id: 1, ends: BatchEnds { entered: 12, skipped: 7 } },
            StateEntry::Reset { id: 1 },
            StateEntry::Min { id: 1, min: 8 },
            StateEntry::Key(KeyItem { hash: 5, store_seconds: 6, position: 7 }),
            StateEntry::Run(RunInfo {
                number: 3,
                items: 4,
                min_seconds: 1,
                max_seconds: 2,
                end: 9,
            }),
            StateEntry::Covered {
                position: 77,
                store_timestamp: -1,
                marker: Marker { position: 70, size: 7 },
            },
            StateEntry::Fingerprint(7),
            StateEntry::LostEnd { id: 1, end: 14 },
        ]
    }

    #[test]
    fn facts_come_back_up_to_the_first_torn_frame() {
        let dir = tempfile::tempdir().unwrap();
        let mut state = StateFile::find(dir.path().to_path_buf()).unwrap();
        let mut snapshot = state.start_snapshot().unwrap();
        for entry in all_facts() {
            snapshot.add(&entry).unwrap();
        }
        state.finish_snapshot(snapshot).unwrap();
        let whole = state.end;
        let parts = [2, 3].map(|id| {
            let mut part = Frame::default();
            part.add(&StateEntry::Reset { id });
            part
        });
        state.append(parts).unwrap();
        let path = state.path();
        for length in
            [state.end, state.end - 1, whole + 17, whole + 13, whole + 1, whole, whole - 1, 3, 0]
        {
            std::fs::File::options().write(true).open(&path).unwrap().set_len(length).unwrap();
            let mut state = StateFile::find(dir.path().to_path_buf()).unwrap();
            let mut loaded = Vec::new();
            state.load(|entry| loaded.push(format!("{entry:?}"))).unwrap();
            let mut expected: Vec<_> = all_facts().iter().map(|f| format!("{f:?}")).collect();
            if length < whole {
                expected.clear();
            } else if length == whole + 22 {
                expected.extend(["Reset { id: 2 }".into(), "Reset { id: 3 }".into()]);
            }
            assert_eq!(loaded, expected, "{length}");
            assert_eq!(state.file.is_some(), length >= whole);
        }
    }

    #[test]
    fn a_flipped_bit_ends_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let mut state = StateFile::find(dir.path().to_path_buf()).unwrap();
        let mut snapshot = state.start_snapshot().unwrap();
        all_facts().iter().for_each(|entry| snapshot.add(entry).unwrap());
        state.finish_snapshot(snapshot).unwrap();
        let good = std::fs::read(state.path()).unwrap();
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 0x40;
            std::fs::write(state.path(), &bad).unwrap();
            let mut state = StateFile::find(dir.path().to_path_buf()).unwrap();
            let mut loaded = 0;
            state.load(|_| loaded += 1).unwrap();
            assert_eq!(loaded, 0, "bit in byte {at}");
        }
    }
}
