//! Local copies of the newest manifest and of each object's index, so that a start without the object store knows which
//! messages exist.

use std::io;
use std::path::PathBuf;

use machine::atomic_file::write_atomically;

use crate::recovery::state::i64_of;
use crate::tier::manifest::{Entry, Manifest, Version};
use crate::tier::object::Index;

#[derive(Debug, Default)]
pub(crate) struct LocalCopies {
    dir: PathBuf,
}

/// The local copy of a manifest.
#[derive(Clone, Debug)]
pub(crate) struct LocalManifest {
    pub(crate) version: Version,
    /// Local log files before this position may be deleted.
    pub(crate) safe_end: u64,
    pub(crate) manifest: Manifest,
}

/// The data that a restore saves to choose the first offset of queues that are missing from the object store.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RestoreInfo {
    /// The log position at which appends resumed after the restore.
    pub(crate) position: u64,
    /// A queue starts at `first_offset` if its first message arrives before `until_ms`, which is 0 until the first start.
    pub(crate) first_offset: i64,
    pub(crate) until_ms: i64,
}

const MANIFEST: &str = "manifest";
const RESTORED: &str = "restored";
/// For this long after a restore's first start, a seemingly new queue may be an old one whose messages were all lost.
const RESTORED_MS: i64 = 3 * 24 * 3_600_000;

impl LocalCopies {
    pub(crate) fn open(dir: PathBuf) -> io::Result<LocalCopies> {
        std::fs::create_dir_all(&dir)?;
        Ok(LocalCopies { dir })
    }

    /// The copies in a folder that is created when it is needed.
    pub(crate) fn at(dir: PathBuf) -> LocalCopies {
        LocalCopies { dir }
    }

    /// The newest manifest this broker has seen.
    pub(crate) fn manifest(&self) -> Option<LocalManifest> {
        let bytes = std::fs::read(self.dir.join(MANIFEST)).ok()?;
        let mut rest = &bytes[..];
        let mut long = || i64_of(&mut rest).map(i64::cast_unsigned);
        let version = Version { epoch: long()?, number: long()? };
        let safe_end = long()?;
        Some(LocalManifest { version, safe_end, manifest: Manifest::decode(rest).ok()? })
    }

    pub(crate) fn save_manifest(&self, known: &LocalManifest) -> io::Result<()> {
        let LocalManifest { version, safe_end, manifest } = known;
        let mut bytes = Vec::new();
        for long in [version.epoch, version.number, *safe_end] {
            bytes.extend_from_slice(&long.to_be_bytes());
        }
        bytes.extend_from_slice(&manifest.encode());
        write_atomically(&self.dir.join(MANIFEST), &bytes)
    }

    /// Reads the data of the last restore, if there was one. The first call starts the period in which that data applies.
    pub(crate) fn restored(&self, now_ms: i64) -> io::Result<Option<RestoreInfo>> {
        let bytes = match std::fs::read(self.dir.join(RESTORED)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            bytes => bytes?,
        };
        let mut rest = &bytes[..];
        let [Some(position), Some(first_offset), Some(until_ms)] =
            [(); 3].map(|()| i64_of(&mut rest))
        else {
            return Ok(None);
        };
        let mut restored =
            RestoreInfo { position: position.cast_unsigned(), first_offset, until_ms };
        if until_ms == 0 {
            restored.until_ms = now_ms.saturating_add(RESTORED_MS);
            self.save_restored(restored)?;
        }
        Ok(Some(restored))
    }

    pub(crate) fn save_restored(&self, restored: RestoreInfo) -> io::Result<()> {
        let longs = [restored.position.cast_signed(), restored.first_offset, restored.until_ms];
        write_atomically(&self.dir.join(RESTORED), longs.map(i64::to_be_bytes).as_flattened())
    }

    pub(crate) fn index(&self, entry: &Entry) -> Option<Index> {
        Index::decode(&std::fs::read(self.dir.join(file_name(entry))).ok()?).ok()
    }

    pub(crate) fn save_index(&self, entry: &Entry, index: &Index) -> io::Result<()> {
        write_atomically(&self.dir.join(file_name(entry)), &index.encode())
    }

    /// Saves the index of a kept file, unless it has a copy. The copy has a checksum and only serves if the file is
    /// damaged, so it is not flushed.
    pub(crate) fn add_index(&self, entry: &Entry, index: &Index) -> io::Result<()> {
        let path = self.dir.join(file_name(entry));
        if path.metadata().is_ok_and(|copy| copy.len() == entry.bytes - entry.index_at) {
            return Ok(());
        }
        std::fs::create_dir_all(&self.dir)?;
        std::fs::write(path, index.encode())
    }

    /// Deletes the local indexes of objects that are not in `entries`.
    pub(crate) fn delete_others(&self, entries: &[Entry]) -> io::Result<()> {
        let known: std::collections::HashSet<_> = entries.iter().map(file_name).collect();
        for file in std::fs::read_dir(&self.dir)? {
            let name = file?.file_name();
            if name.to_str().is_some_and(|name| name.ends_with(".index") && !known.contains(name)) {
                std::fs::remove_file(self.dir.join(name))?;
            }
        }
        Ok(())
    }
}

fn file_name(entry: &Entry) -> String {
    let name = entry.name();
    format!("{}.index", name.rsplit('/').next().unwrap_or(&name))
}
