//! The interface to an object store, and its implementation on a directory.

use std::fmt::Debug;
use std::fs::{File, OpenOptions};
use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use rustix::fs::{CWD, RenameFlags, renameat_with};

use crate::log::segment::sync_dir;
use crate::tier::direct::DirectFile;

/// The maximum size of one read or write of an object.
pub const PIECE_BYTES: u64 = 8 << 20;

/// The error of an object store operation.
#[derive(Debug, thiserror::Error)]
pub enum RemoteError {
    #[error("an object with this name already exists")]
    Exists,
    #[error("there is no such object")]
    Missing,
    #[error("{0}")]
    Failed(String),
}

impl From<io::Error> for RemoteError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::AlreadyExists => RemoteError::Exists,
            io::ErrorKind::NotFound => RemoteError::Missing,
            _ => RemoteError::Failed(error.to_string()),
        }
    }
}

impl From<RemoteError> for io::Error {
    fn from(error: RemoteError) -> Self {
        io::Error::other(error)
    }
}

/// An entry in a listing of objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectInfo {
    /// The name of the object, including its folder.
    pub name: String,
    pub bytes: u64,
    pub modified_ms: i64,
}

/// An object store. A name consists of a folder and a last part made of digits, letters, dots and dashes.
///
/// Every call blocks, and the implementation limits its duration. The store relies on three guarantees: an object is
/// created atomically; a completed write is readable and listed at once; and only one of several concurrent calls that
/// [create](Remote::create) the same name succeeds.
pub trait Remote: Debug + Send + Sync {
    /// Creates a small object unless the name exists. If a response is lost, a successful call may return
    /// [`RemoteError::Exists`], so the caller compares the contents.
    fn create(&self, name: &str, bytes: &[u8]) -> Result<(), RemoteError>;

    /// False if the operator has declared that [`Remote::create`] may overwrite, and guarantees a single writer.
    fn creates_exclusively(&self) -> bool {
        true
    }

    /// Starts the upload of a large object. The name is never reused.
    fn upload(&self, name: &str) -> Result<Box<dyn Upload>, RemoteError>;

    /// Reads a range of an object, or the whole object.
    fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, RemoteError>;

    /// The objects of a folder, in any order.
    fn list(&self, folder: &str) -> Result<Vec<ObjectInfo>, RemoteError>;

    /// Deletes an object. A missing object is not an error.
    fn delete(&self, name: &str) -> Result<(), RemoteError>;

    /// The URL or path of the object store, for messages and logs.
    fn location(&self) -> String;

    /// The preferred size of one read or write of a large object. Over a network, each one costs a request.
    fn piece_bytes(&self) -> u64 {
        PIECE_BYTES
    }

    /// The maximum size of one fetch for a consumer.
    fn fetch_bytes_max(&self) -> u64 {
        PIECE_BYTES
    }

    /// A hint that the bytes of an object before `end` were read only for verification and need not stay cached.
    fn uncache(&self, _name: &str, _end: u64) {}
}

/// An upload in progress. Dropping it before `finish` discards the uploaded data.
pub trait Upload: Debug {
    fn write(&mut self, bytes: &[u8]) -> Result<(), RemoteError>;

    /// Completes the upload. On success, the object exists.
    fn finish(self: Box<Self>) -> Result<(), RemoteError>;
}

/// An object store that keeps objects as files in a directory, on a separate disk or a network file system.
#[derive(Debug)]
pub struct Directory {
    root: PathBuf,
    /// The next number for a temporary file. It starts at random, because process ids are not unique across containers.
    next: AtomicU64,
}

const TEMPORARY: &str = ".part";
/// A temporary file counts as abandoned if it was written this long before the newest file in its folder.
const ABANDONED_MS: i64 = 24 * 3_600_000;

impl Directory {
    pub fn new(root: impl Into<PathBuf>) -> Directory {
        Directory { root: root.into(), next: AtomicU64::new(RandomState::new().hash_one(0)) }
    }

    /// Like [`Directory::new`], and creates the folder durably if it is missing.
    pub fn make(root: PathBuf) -> io::Result<Directory> {
        create_folder(&root)?;
        Ok(Directory::new(root))
    }

    fn begin(&self, name: &str) -> Result<Part, RemoteError> {
        let path = self.root.join(name);
        let folder = path.parent().unwrap_or(&self.root).to_path_buf();
        create_folder(&folder)?;
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let part = PathBuf::from(format!("{}.{number:016x}{TEMPORARY}", path.display()));
        let file = OpenOptions::new().write(true).create_new(true).open(&part)?;
        Ok(Part { file: DirectFile::new(file), part, path, folder })
    }
}

impl Remote for Directory {
    fn create(&self, name: &str, bytes: &[u8]) -> Result<(), RemoteError> {
        let mut part = self.begin(name)?;
        part.file.write(bytes)?;
        part.publish()
    }

    fn upload(&self, name: &str) -> Result<Box<dyn Upload>, RemoteError> {
        Ok(Box::new(self.begin(name)?))
    }

    fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, RemoteError> {
        let Some(range) = range else {
            return Ok(std::fs::read(self.root.join(name))?.into());
        };
        let length = usize::try_from(range.end - range.start).unwrap_or(usize::MAX);
        let file = File::open(self.root.join(name))?;
        if file.metadata()?.len() < range.end {
            return Err(RemoteError::Failed(format!("{name} ends before {}", range.end)));
        }
        let mut bytes = Vec::with_capacity(length);
        while bytes.len() < length {
            let from = bytes.len();
            let step = machine::STEP_BYTES.min(length - from);
            machine::give_way();
            bytes.resize(from + step, 0);
            file.read_exact_at(&mut bytes[from..], range.start + from as u64)?;
        }
        Ok(bytes.into())
    }

    fn list(&self, folder: &str) -> Result<Vec<ObjectInfo>, RemoteError> {
        let entries = match std::fs::read_dir(self.root.join(folder)) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(error.into()),
        };
        let mut found = Vec::new();
        for entry in entries {
            let entry = entry?;
            let name = entry.file_name();
            let Some(name) = name.to_str() else {
                continue;
            };
            // Skip a file that was deleted during the listing.
            let Ok(metadata) = entry.metadata() else { continue };
            found.push(ObjectInfo {
                name: format!("{folder}/{name}"),
                bytes: metadata.len(),
                modified_ms: metadata.mtime() * 1000 + metadata.mtime_nsec() / 1_000_000,
            });
        }
        // Delete temporary files left by killed processes. Listings hide them, so no other code can.
        let newest_ms = found.iter().map(|file| file.modified_ms).max().unwrap_or(0);
        for part in found.extract_if(.., |file| file.name.ends_with(TEMPORARY)) {
            if newest_ms - part.modified_ms > ABANDONED_MS {
                // Ignore errors, because the next listing tries again.
                let _ = self.delete(&part.name);
            }
        }
        Ok(found)
    }

    fn delete(&self, name: &str) -> Result<(), RemoteError> {
        match std::fs::remove_file(self.root.join(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error.into()),
            _ => Ok(()),
        }
    }

    fn location(&self) -> String {
        self.root.display().to_string()
    }

    /// Reads and writes that fit into the CPU cache are copied and checksummed faster.
    fn piece_bytes(&self) -> u64 {
        256 << 10
    }

    /// Consumer fetches are larger than other reads, because each wakes a thread, which costs as much as copying a few
    /// hundred KiB.
    fn fetch_bytes_max(&self) -> u64 {
        2 << 20
    }

    fn uncache(&self, name: &str, end: u64) {
        if let Ok(file) = File::open(self.root.join(name)) {
            machine::file::evict(&file, 0..end);
        }
    }
}

/// A temporary file that gets its final name once it is complete and durable.
#[derive(Debug)]
struct Part {
    file: DirectFile,
    part: PathBuf,
    path: PathBuf,
    folder: PathBuf,
}

impl Part {
    fn publish(&mut self) -> Result<(), RemoteError> {
        self.file.finish()?;
        // Unlike a plain rename, a link never replaces another file.
        let linked = std::fs::hard_link(&self.part, &self.path);
        linked.or_else(|error| self.rename_instead(error))?;
        Ok(sync_folder(&self.folder)?)
    }

    /// Gives the file its final name on a file system without hard links, such as an SMB share.
    fn rename_instead(&self, link_error: io::Error) -> io::Result<()> {
        if matches!(link_error.kind(), io::ErrorKind::AlreadyExists | io::ErrorKind::NotFound) {
            return Err(link_error);
        }
        let renamed = renameat_with(CWD, &self.part, CWD, &self.path, RenameFlags::NOREPLACE);
        match renamed.map_err(io::Error::from) {
            Err(error) if is_unsupported(&error) => Err(io::Error::other(format!(
                "the file system of tieredStoreFilePath supports neither hard links ({link_error}) nor renames \
                 that refuse to overwrite ({error}); use another file system, or set objectStoreBucket instead of \
                 mounting the bucket"
            ))),
            renamed => renamed,
        }
    }
}

/// Creates a folder and its missing parents, and syncs the folder that holds each new one.
fn create_folder(folder: &Path) -> io::Result<()> {
    if folder.is_dir() {
        return Ok(());
    }
    let parent = folder.parent().filter(|parent| !parent.as_os_str().is_empty());
    parent.map_or(Ok(()), create_folder)?;
    std::fs::create_dir_all(folder)?;
    sync_folder(parent.unwrap_or_else(|| Path::new("."))).inspect_err(|_| {
        // Remove the folder after a failed sync, or the next attempt would find it and skip the sync.
        let _ = std::fs::remove_dir(folder);
    })
}

/// Some network file systems cannot sync a folder; their server commits each change of a name.
fn sync_folder(folder: &Path) -> io::Result<()> {
    sync_dir(folder).or_else(|error| if is_unsupported(&error) { Ok(()) } else { Err(error) })
}

fn is_unsupported(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidInput || machine::file::is_unsupported(error)
}

impl Upload for Part {
    fn write(&mut self, bytes: &[u8]) -> Result<(), RemoteError> {
        Ok(self.file.write(bytes)?)
    }

    fn finish(mut self: Box<Self>) -> Result<(), RemoteError> {
        self.publish()
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.part);
    }
}

/// Escapes a text as a portable folder name. Different texts give different names.
pub fn folder_name(text: &str) -> String {
    let mut name = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_') {
            name.push(byte as char);
        } else {
            name.push_str(&format!(".{byte:02x}"));
        }
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_hard_links_a_file_is_named_and_none_is_replaced() {
        let root = tempfile::tempdir().unwrap();
        let directory = Directory::make(root.path().join("cluster/broker")).unwrap();
        let outcomes = [b"one", b"two"].map(|bytes| {
            let mut part = directory.begin("epochs/1").unwrap();
            part.file.write(bytes).unwrap();
            part.file.finish().unwrap();
            part.rename_instead(io::ErrorKind::Unsupported.into()).map_err(|error| error.kind())
        });
        assert_eq!(outcomes, [Ok(()), Err(io::ErrorKind::AlreadyExists)]);
        assert_eq!(directory.read("epochs/1", None).unwrap(), b"one"[..]);
        assert_eq!(std::fs::read_dir(directory.root.join("epochs")).unwrap().count(), 1);
    }

    #[test]
    fn writers_with_the_same_process_id_share_no_temporary_file() {
        let root = tempfile::tempdir().unwrap();
        let [one, two] = [(); 2].map(|()| Directory::new(root.path()));
        let mut slow = one.begin("epochs/1").unwrap();
        slow.file.write(b"one").unwrap();
        two.create("epochs/1", b"two").unwrap();
        assert!(matches!(slow.publish(), Err(RemoteError::Exists)));
        assert_eq!(two.read("epochs/1", None).unwrap(), b"two"[..]);
    }
}
