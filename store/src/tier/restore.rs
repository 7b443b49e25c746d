//! Restores a store directory from the object store alone, and a log file from its object.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use protocol::light;
use protocol::record::OVERHEAD;

use machine::atomic_file::{replace_with, write_atomically};

use crate::backup::PENDING_RESTORE;
use crate::log::segment::{file_name, sync_dir};
use crate::recovery::state::{Marker, StateEntry, StateFile};
use crate::tier::catalog::is_internal_topic;
use crate::tier::copies::{LocalCopies, LocalManifest, RestoreInfo};
use crate::tier::damaged::Damaged;
use crate::tier::ends::{self, Ends};
use crate::tier::kept;
use crate::tier::load::{LOG_ID, newest_of};
use crate::tier::manifest::{Entry, Manifest};
use crate::tier::object::{self, FOOTER, Index};
use crate::tier::parallel::{PARALLEL_REQUESTS, run_parallel};
use crate::tier::remote::{PIECE_BYTES, Remote};

/// The assumed maximum number of log files lost with a disk: the current one and those that waited for upload. The
/// queues of users skip further, as after the restore of a backup; see [`crate::Restore`].
const FILES_LOST_MAX: u64 = 4;

/// This file exists in the store root while a restore is incomplete.
pub(crate) const RESTORING: &str = "tieredStore.restoring";

/// The error of a restore.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error(
        "{} already contains a log; nothing was changed. To restore into this directory, stop its broker and move the store directory away",
        .0.display()
    )]
    NotEmpty(PathBuf),
    #[error("{0} contains no log files")]
    Nothing(String),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The progress of a restore.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The number of object indexes read so far, out of `objects`.
    pub indexes: usize,
    pub objects: usize,
    /// The number of log files rebuilt so far, out of `files_wanted`.
    pub files: usize,
    pub files_wanted: usize,
    pub bytes: u64,
    /// The store time of the newest message in the object store.
    pub newest_ms: i64,
}

/// Creates a store directory from the object store alone. It rebuilds only the log files that a start needs and those with
/// messages stored since `since_ms`. Earlier messages stay in the object store.
pub fn restore(
    root: &Path,
    commit_log: &Path,
    remote: &dyn Remote,
    since_ms: Option<i64>,
    mut report: impl FnMut(Progress),
) -> Result<Progress, RestoreError> {
    if commit_log.exists() {
        make_empty(root, commit_log)?;
    }
    let nothing = || RestoreError::Nothing(remote.location());
    let (version, manifest) = newest_of(remote)?.ok_or_else(nothing)?;
    let last = *manifest.entries.last().ok_or_else(nothing)?;
    for folder in [root, commit_log] {
        std::fs::create_dir_all(folder)?;
    }
    write_atomically(
        &root.join(RESTORING),
        commit_log.canonicalize()?.as_os_str().as_encoded_bytes(),
    )?;
    let newest_ms = manifest.entries.iter().map(|entry| entry.newest_ms).max().unwrap_or(0);
    let mut progress =
        Progress { objects: manifest.entries.len(), newest_ms, ..Progress::default() };
    let ours = root.join("ferromq");
    let copies = LocalCopies::open(ours.join("remote"))?;
    let mut ends = ends::read(remote)?;
    ends.retain(|(topic, _), _| !(light::is_light(topic) && manifest.is_deleted(topic, 0)));
    let mut whole = Vec::new();
    for entries in manifest.entries.chunks(PARALLEL_REQUESTS) {
        for (entry, index) in entries.iter().zip(indexes(remote, entries)?) {
            copies.save_index(entry, &index)?;
            for run in index.runs.iter().filter(|run| run.end > run.first) {
                // Skip deleted light queues, because saving their end offsets would recreate them.
                if !(run.is_light() && manifest.is_deleted(&run.topic, run.position)) {
                    let end = ends.entry((run.topic.clone(), run.queue_id)).or_default();
                    *end = run.end.max(*end);
                }
            }
            whole.push(index.whole);
            progress.indexes += 1;
        }
        report(progress);
    }
    let is_wanted = |entry: &Entry| {
        let is_new = since_ms.is_some_and(|since_ms| entry.newest_ms >= since_ms);
        entry.end() > manifest.needed_from || is_new || entry.position == last.position
    };
    // The local log must be contiguous, so every file after the first wanted one is rebuilt too.
    let first = manifest.entries.iter().position(is_wanted).unwrap_or(0);
    let wanted = contiguous_end(&manifest.entries[first..], &whole[first..]);
    progress.files_wanted = wanted.len();
    for entry in wanted {
        let index =
            copies.index(entry).ok_or_else(|| io::Error::from(Damaged("its index is missing")))?;
        let read = |range| Ok(remote.read(&entry.name(), Some(range))?);
        make_file(&commit_log.join(file_name(entry.position)), &index, read)?;
        progress.files += 1;
        progress.bytes += u64::from(entry.file_bytes);
        report(progress);
    }
    let log_start = wanted.first().map_or(manifest.end, |entry| entry.position);
    kept::restore(root, remote, &manifest, log_start)?;
    let jump = FILES_LOST_MAX * u64::from(last.file_bytes) / OVERHEAD as u64;
    write_ends(ours, &manifest, ends, jump as i64)?;
    // Each start acquires a new epoch, so this offset is higher than any that an earlier restore assigned.
    let first_offset = jump.saturating_mul(version.epoch).min(1 << 61).cast_signed();
    copies.save_restored(RestoreInfo { position: manifest.end, first_offset, until_ms: 0 })?;
    write_atomically(&root.join(LOG_ID), format!("{:032x}\n", manifest.log).as_bytes())?;
    let pending = format!("{} {newest_ms}\n", manifest.end);
    write_atomically(&root.join(PENDING_RESTORE), pending.as_bytes())?;
    crate::write_level(root, manifest.level)?;
    copies.save_manifest(&LocalManifest { version, safe_end: manifest.end, manifest })?;
    std::fs::remove_file(root.join(RESTORING))?;
    sync_dir(root)?;
    Ok(progress)
}

/// The last of these objects, as far as they form a log without a gap. `whole` says which ones have their whole file.
fn contiguous_end<'e>(entries: &'e [Entry], whole: &[bool]) -> &'e [Entry] {
    let is_usable = |number: &usize| {
        let follows = |next: &Entry| entries[*number].end() == next.position;
        whole[*number] && entries.get(number + 1).is_none_or(follows)
    };
    let last_unusable = (0..entries.len()).rfind(|number| !is_usable(number));
    &entries[last_unusable.map_or(0, |number| number + 1)..]
}

/// Deletes the log files of a restore that was interrupted, and refuses any others.
fn make_empty(root: &Path, commit_log: &Path) -> Result<(), RestoreError> {
    let begun = std::fs::read(root.join(RESTORING)).unwrap_or_default();
    let is_ours = begun == commit_log.canonicalize()?.as_os_str().as_encoded_bytes();
    for file in std::fs::read_dir(commit_log)? {
        let file = file?;
        // This directory exists if a new disk is mounted here.
        if file.file_name() == "lost+found" {
            continue;
        }
        if !is_ours {
            return Err(RestoreError::NotEmpty(commit_log.to_path_buf()));
        }
        std::fs::remove_file(file.path())?;
    }
    Ok(())
}

fn indexes(remote: &dyn Remote, entries: &[Entry]) -> io::Result<Vec<Index>> {
    let read = |entry: &Entry| -> io::Result<Index> {
        Ok(Index::decode(&remote.read(&entry.name(), Some(entry.index_at..entry.bytes))?)?)
    };
    run_parallel(entries, read)
}

/// Saves the next offset of each queue, above any offset that may have been assigned. Otherwise a consumer that had read
/// the lost messages would skip as many new ones.
fn write_ends(ours: PathBuf, manifest: &Manifest, ends: Ends, jump: i64) -> io::Result<()> {
    let mut state = StateFile::find(ours)?;
    let mut snapshot = state.start_snapshot()?;
    for (id, ((topic, queue_id), end)) in ends.into_iter().enumerate() {
        let base = if is_internal_topic(&topic) { end } else { end.saturating_add(jump) };
        let id = u32::try_from(id).map_err(io::Error::other)?;
        snapshot.add(&StateEntry::Queue { id, queue_id, base, topic: &topic })?;
    }
    // The state file covers no part of the log, so the first start replays all of it.
    let marker = Marker { position: manifest.end, size: Marker::SIZE_OF_RESTORE };
    snapshot.add(&StateEntry::Covered { position: 0, store_timestamp: 0, marker })?;
    state.finish_snapshot(snapshot)
}

/// Rebuilds a log file byte for byte from a downloaded object.
pub fn unpack_file(object: &Path, log_file: &Path) -> io::Result<()> {
    let file = File::open(object)?;
    let bytes = file.metadata()?.len();
    let read = |range: std::ops::Range<u64>| {
        let mut bytes = vec![0; (range.end - range.start) as usize];
        file.read_exact_at(&mut bytes, range.start)?;
        Ok(Bytes::from(bytes))
    };
    let footer = bytes.checked_sub(FOOTER as u64).ok_or(Damaged("it is too short"))?;
    let index_at = Index::start(&read(footer..bytes)?)?;
    if index_at > footer {
        return Err(Damaged("the index starts after the end of the uploaded file").into());
    }
    let index = Index::decode(&read(index_at..bytes)?)?;
    make_file(log_file, &index, read).inspect_err(|_| {
        // Ignore a failed cleanup, and return the original error.
        let _ = std::fs::remove_file(log_file.with_extension("part"));
    })
}

fn make_file(
    path: &Path,
    index: &Index,
    read: impl FnMut(std::ops::Range<u64>) -> io::Result<Bytes>,
) -> io::Result<()> {
    let part = path.with_extension("part");
    let file = OpenOptions::new().read(true).write(true).create(true).truncate(true).open(&part)?;
    file.set_len(u64::from(index.file_bytes))?;
    object::unpack(index, read, |at, bytes| file.write_all_at(bytes, at))?;
    let mut crc = crc32fast::Hasher::new();
    let mut piece = vec![0; PIECE_BYTES as usize];
    let end = u64::from(index.file_bytes);
    for from in (0..end).step_by(piece.len()) {
        let piece = &mut piece[..PIECE_BYTES.min(end - from) as usize];
        file.read_exact_at(piece, from)?;
        crc.update(piece);
    }
    if crc.finalize() != index.file_crc {
        return Err(Damaged("the rebuilt log file does not match the original checksum").into());
    }
    replace_with(&file, &part, path)
}
