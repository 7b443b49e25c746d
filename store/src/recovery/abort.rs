//! The `abort` file, which marks a store that was not closed, and records which log files were completely flushed.
//!
//! Appends continue in the next log file before the previous one is flushed, so a power loss can keep a file and lose a
//! part of an earlier one. Recovery needs the recorded position to tell such a loss from damage to durable data.

use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use crate::log::segment::sync_dir;

/// The second line of the file. RocketMQ 5 replaces the file with its process id alone.
const FLUSHED: &str = "flushed ";

/// The `abort` file. A stock broker that finds it rebuilds its consume queues from the whole log. It must do so after
/// FerroMQ has used the directory, so only [`crate::Store::close_for_stock`] removes the file.
#[derive(Debug)]
pub(crate) struct Abort {
    root: PathBuf,
    path: PathBuf,
    /// The log files that end at or before this position were durable when the previous process ended. It is `u64::MAX`
    /// if that process recorded no position.
    pub(crate) flushed_before: u64,
    /// Whether the disk has a position that this process has written.
    is_durable: AtomicBool,
}

impl Abort {
    pub(crate) fn read(root: &Path) -> Abort {
        let path = root.join("abort");
        let text = std::fs::read_to_string(&path).unwrap_or_default();
        let flushed = text.lines().find_map(|line| line.strip_prefix(FLUSHED)?.parse().ok());
        Abort {
            root: root.to_owned(),
            path,
            flushed_before: flushed.unwrap_or(u64::MAX),
            is_durable: AtomicBool::new(false),
        }
    }

    /// Records that the log is durable up to `position`. Only the first successful call waits for the disk, because
    /// an earlier, lower position is still true.
    pub(crate) fn record(&self, position: u64) -> io::Result<()> {
        let text = format!("{}\n{FLUSHED}{position:020}\n", std::process::id());
        // Overwrite in place: one sector is written atomically, and needs no space on a full disk.
        let file = OpenOptions::new().write(true).create(true).truncate(false).open(&self.path)?;
        file.write_all_at(text.as_bytes(), 0)?;
        if !self.is_durable() {
            file.set_len(text.len() as u64)?;
            file.sync_data()?;
            sync_dir(&self.root)?;
            self.is_durable.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    pub(crate) fn is_durable(&self) -> bool {
        self.is_durable.load(Ordering::Relaxed)
    }

    /// Before [`Abort::record`], whether the previous process ended without closing the store.
    pub(crate) fn exists(&self) -> bool {
        self.path.exists()
    }

    pub(crate) fn remove(&self) -> io::Result<()> {
        match std::fs::remove_file(&self.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}
