//! The reserve: a file without content, whose blocks keep other programs from taking the space that a cleanup needs.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

const FILE: &str = "ferromq/reserve";

#[derive(Debug)]
pub(crate) struct Reserve {
    path: PathBuf,
    /// The allocated size of the file.
    bytes: u64,
    /// Whether space was released since the last call of [`Reserve::resize`].
    is_lent: bool,
}

impl Reserve {
    pub(crate) fn open(root: &Path) -> Reserve {
        let path = root.join(FILE);
        Reserve { bytes: allocated_bytes(&path), path, is_lent: false }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns up to this many bytes to the file system.
    pub(crate) fn release(&mut self, bytes: u64) -> io::Result<()> {
        self.is_lent = true;
        self.set_bytes(self.bytes.saturating_sub(bytes))
    }

    /// Changes the size. The first call after a release does nothing, so that another thread has time to use the space.
    pub(crate) fn resize(&mut self, bytes: u64) -> io::Result<()> {
        if std::mem::take(&mut self.is_lent) { Ok(()) } else { self.set_bytes(bytes) }
    }

    fn set_bytes(&mut self, bytes: u64) -> io::Result<()> {
        if bytes == self.bytes {
            return Ok(());
        }

        let file = File::options().write(true).create(true).truncate(false).open(&self.path)?;
        let grown =
            if bytes > self.bytes { machine::file::allocate(&file, 0..bytes) } else { Ok(()) };
        let done = grown.and_then(|()| file.set_len(bytes));
        self.bytes = allocated_bytes(&self.path);
        done
    }
}

/// A copy of the file, and one on a file system that cannot preallocate, has fewer blocks than its length says.
fn allocated_bytes(path: &Path) -> u64 {
    fs::metadata(path).map_or(0, |metadata| metadata.len().min(metadata.blocks() * 512))
}
