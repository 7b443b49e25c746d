//! Marks a store that must not become the master's, because it lacks earlier records.
//!
//! A slave with a full disk must delete before it can receive. Until its log reaches the copies, it may lack topics,
//! offsets and delayed messages, and must not become the master. The marker is the empty file
//! `ferromq/incomplete-FROM-UNTIL`, because a full disk has no room for content.
//!
//! The empty file `ferromq/lacks-kept` marks a slave that has not copied the master's kept files yet.
//! `ferromq/outdated` marks a log that is about to be replaced, and has no record that the master never had.
//!
//! These functions wait for the disk.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use store::Store;

const FOLDER: &str = "ferromq";
const PREFIX: &str = "incomplete-";
const LACKS_KEPT: &str = "ferromq/lacks-kept";
const OUTDATED: &str = "ferromq/outdated";

/// The explanation for operators while [`lacks_kept`] holds.
pub const COPYING_KEPT: &str = "this slave has not yet copied the kept files of its master, so it is not in sync \
                                and cannot become the master";

#[derive(Debug)]
struct Marker {
    path: PathBuf,
    /// The originals are at or after this position.
    from: u64,
    /// The copies end before this position.
    until: u64,
}

/// Records that the log may lose records at or after `from`, of which it has copies when it reaches `until`.
pub(crate) fn record(store: &Store, from: u64, until: u64) -> io::Result<()> {
    let earlier = markers(store)?;
    let open = earlier.iter().filter(|marker| marker.until > store.appended_position());
    let from = open.map(|marker| marker.from).fold(from, u64::min);

    let folder = store.root().join(FOLDER);
    let path = folder.join(format!("{PREFIX}{from}-{until}"));
    File::create(&path)?;
    File::open(folder)?.sync_all()?;

    let mut replaced = earlier.iter().filter(|marker| marker.path != path);
    replaced.try_for_each(|marker| fs::remove_file(&marker.path))
}

/// Whether the store in `root` may lack messages that its master has in kept files.
pub fn lacks_kept(root: &Path) -> bool {
    root.join(LACKS_KEPT).exists()
}

pub fn set_lacks_kept(root: &Path, is_lacking: bool) -> io::Result<()> {
    set_marker(root, LACKS_KEPT, is_lacking)
}

/// Whether the log in `root` must be replaced only because the master has deleted the part that follows it.
pub fn is_outdated(root: &Path) -> bool {
    root.join(OUTDATED).exists()
}

pub(crate) fn set_outdated(root: &Path, is_outdated: bool) -> io::Result<()> {
    set_marker(root, OUTDATED, is_outdated)
}

fn set_marker(root: &Path, name: &str, is_set: bool) -> io::Result<()> {
    let path = root.join(name);
    if is_set == path.exists() {
        return Ok(());
    }

    if is_set {
        File::create(path)?;
    } else {
        fs::remove_file(path)?;
    }
    File::open(root.join(FOLDER))?.sync_all()
}

/// Fails if the store lacks records that a master needs. Otherwise removes the markers.
pub fn check(store: &Store) -> io::Result<()> {
    if lacks_kept(store.root()) {
        return Err(io::Error::other(format!(
            "this store may lack earlier messages: as a slave, it had not yet copied the kept files of its master. Let \
             it finish as a slave, or promote another slave. To accept the loss, delete {}",
            store.root().join(LACKS_KEPT).display()
        )));
    }

    let end = store.appended_position();
    for Marker { path, from, until } in markers(store)? {
        if store.min_position() > from && end < until {
            return Err(io::Error::other(format!(
                "this store may lack topics, offsets and delayed messages: as a slave with a full disk, it deleted \
                 them before it had their copies (its log ends at {end}, and the copies at {until}). Let it catch \
                 up as a slave, or promote another slave. To accept the loss, delete {}",
                path.display()
            )));
        }
        fs::remove_file(path)?;
    }
    Ok(())
}

fn markers(store: &Store) -> io::Result<Vec<Marker>> {
    let parse = |path: PathBuf| {
        let (from, until) = path.file_name()?.to_str()?.strip_prefix(PREFIX)?.split_once('-')?;
        Some(Marker { from: from.parse().ok()?, until: until.parse().ok()?, path })
    };

    let mut markers = Vec::new();
    for entry in fs::read_dir(store.root().join(FOLDER))? {
        markers.extend(parse(entry?.path()));
    }
    Ok(markers)
}
