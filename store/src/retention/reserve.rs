//! The reserve: a file without content, whose blocks keep other programs from taking the space that a cleanup needs.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

const FILE: &str = "ferromq/reserve";

#[derive(Debug)]
pub(crate) struct Reserve {
    path: PathBuf,
    /// Whether space was freed since the last call of [`Reserve::resize`]. The lock is held while the size changes,
    /// which a stalled disk can delay for any time, so a measurement never takes it.
    is_lent: Mutex<bool>,
}

impl Reserve {
    pub(crate) fn open(root: &Path) -> Reserve {
        Reserve { path: root.join(FILE), is_lent: Mutex::new(false) }
    }

    /// The allocated size. A copy of the file, and one on a file system that cannot preallocate, has fewer blocks than
    /// its length says.
    pub(crate) fn bytes(&self) -> u64 {
        fs::metadata(&self.path).map_or(0, |metadata| metadata.len().min(metadata.blocks() * 512))
    }

    /// Returns up to this many bytes to the file system.
    pub(crate) fn release(&self, bytes: u64) -> io::Result<()> {
        let mut is_lent = self.is_lent.lock();
        *is_lent = true;
        self.set_bytes(self.bytes().saturating_sub(bytes))
    }

    /// Changes the size. The first call after a release does nothing, so that another thread has time to use the space.
    pub(crate) fn resize(&self, bytes: u64) -> io::Result<()> {
        let mut is_lent = self.is_lent.lock();
        if std::mem::take(&mut *is_lent) { Ok(()) } else { self.set_bytes(bytes) }
    }

    fn set_bytes(&self, bytes: u64) -> io::Result<()> {
        let before = self.bytes();
        if bytes == before {
            return Ok(());
        }

        // The length comes first, so that a measurement counts each block as soon as it is allocated.
        let file = File::options().write(true).create(true).truncate(false).open(&self.path)?;
        file.set_len(bytes)?;
        if bytes > before { machine::file::allocate(&file, 0..bytes) } else { Ok(()) }
    }
}
