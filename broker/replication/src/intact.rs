//! The file by which a restarted broker knows that its log has lost no acknowledged message.
//!
//! The file names its own inode and creation time, so it is void in a copy of the store. A snapshot of a whole volume
//! keeps both; the file therefore counts only together with the word of a controller or of another replica.

use std::fs::{self, File, Metadata};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::UNIX_EPOCH;

use remoting::blocking::spawn_blocking;
use store::Store;
use tracing::warn;

const FOLDER: &str = "ferromq";
const FILE: &str = "ferromq/intact";

/// Why the log is intact.
#[derive(Clone, Copy, Debug)]
enum Reason {
    /// The store was closed with a complete log.
    Closed,
    /// The log was complete, and no later message is acknowledged before it is on this disk.
    Flushed,
}

/// Whether the file is valid for a log that ends at `end`.
pub fn holds(root: &Path, end: u64) -> bool {
    let check = || {
        let path = root.join(FILE);
        let text = fs::read_to_string(&path).ok()?;
        let metadata = fs::metadata(&path).ok()?;
        let (reason, position) = text.strip_suffix(&identity(&metadata))?.split_once(' ')?;
        let position: u64 = position.parse().ok()?;
        Some(reason == "Closed" && end == position || reason == "Flushed" && end >= position)
    };
    check() == Some(true)
}

/// Closes the store, and records that if the log `is_complete`. Waits for the disk.
pub fn close(store: &Store, is_complete: bool) -> io::Result<()> {
    store.close()?;
    if is_complete
        && let Some(sync) = write(store.root(), Reason::Closed, store.appended_position())
    {
        sync();
    }
    Ok(())
}

/// Records that the log is complete and on disk up to `end`, and that acknowledgements wait for this disk.
pub(crate) fn note_flushed(root: &Path, end: u64) {
    // The loss of the file is safe, so no caller waits for the disk.
    drop(write(root, Reason::Flushed, end).map(spawn_blocking));
}

/// Removes the file. This must be on disk before a message is acknowledged without a flush. Waits for the disk.
pub(crate) fn revoke(root: &Path) -> io::Result<()> {
    match fs::remove_file(root.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| File::open(root.join(FOLDER))?.sync_all()),
    }
}

/// Writes the file, and returns the function that makes it durable. A failure only makes the next start wait.
fn write(root: &Path, reason: Reason, end: u64) -> Option<impl FnOnce() + Send + use<>> {
    let path = root.join(FILE);
    let folder = root.join(FOLDER);
    let create = || -> io::Result<File> {
        let _ = fs::remove_file(&path);
        let mut file = File::create_new(&path)?;
        let text = format!("{reason:?} {end}{}", identity(&file.metadata()?));
        file.write_all(text.as_bytes())?;
        Ok(file)
    };
    let report = |error: &io::Error| {
        warn!(%error, "cannot record that the log is complete; the next start may wait for absent replicas");
    };
    let file = create().inspect_err(report).ok()?;
    Some(move || {
        let _ = file.sync_all().and_then(|()| File::open(folder)?.sync_all()).inspect_err(report);
    })
}

/// The end of the file's only line.
fn identity(metadata: &Metadata) -> String {
    let created = metadata.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    format!(" {} {}\n", metadata.ino(), created.unwrap_or_default().as_nanos())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_holds_only_for_its_own_log_and_not_in_a_copy() {
        let own = tempfile::tempdir().unwrap();
        let copy = tempfile::tempdir().unwrap();
        let own = own.path();
        let copy = copy.path();
        for root in [own, copy] {
            fs::create_dir(root.join(FOLDER)).unwrap();
        }
        for (reason, expected) in
            [(Reason::Closed, [false, true, false]), (Reason::Flushed, [false, true, true])]
        {
            write(own, reason, 50).unwrap()();
            assert_eq!([49, 50, 51].map(|end| holds(own, end)), expected, "{reason:?}");
            fs::copy(own.join(FILE), copy.join(FILE)).unwrap();
            assert!(!holds(copy, 50), "{reason:?}");
        }
        revoke(own).unwrap();
        assert!(!holds(own, 50));
    }
}
