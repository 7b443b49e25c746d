//! Writes a large file past the page cache, where the file system allows that.
//!
//! Pages for bytes that are written once cost a third of an upload's CPU, and take the memory of new messages.

use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::os::unix::fs::FileExt;

use rustix::fs::{Advice, OFlags, fcntl_setfl};

/// Each write waits for the disk, so they are large.
const WRITE_BYTES: usize = 2 << 20;
/// What `O_DIRECT` wants of the address of the bytes on usual disks.
const ALIGNMENT: usize = 4096;

/// A new file that is written from its start.
#[derive(Debug)]
pub(crate) struct DirectFile {
    file: File,
    /// What is not written yet begins at `start`. It never grows beyond its capacity, and so does not move.
    buffer: Vec<u8>,
    start: usize,
    written: u64,
    is_direct: bool,
}

impl DirectFile {
    pub(crate) fn new(file: File) -> DirectFile {
        let mut buffer = Vec::with_capacity(ALIGNMENT + WRITE_BYTES);
        let start = (buffer.as_ptr() as usize).wrapping_neg() % ALIGNMENT;
        buffer.resize(start, 0);
        DirectFile { file, buffer, start, written: 0, is_direct: false }
    }

    pub(crate) fn write(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let room = self.start + WRITE_BYTES - self.buffer.len();
            let (now, later) = bytes.split_at(room.min(bytes.len()));
            self.buffer.extend_from_slice(now);
            bytes = later;
            if now.len() == room {
                if self.written == 0 {
                    self.is_direct = fcntl_setfl(&self.file, OFlags::DIRECT).is_ok();
                }
                self.write_buffer()?;
            }
        }
        Ok(())
    }

    /// Writes the rest, and syncs. Whoever reads the file next sees what the disk has.
    pub(crate) fn finish(&mut self) -> io::Result<()> {
        self.use_page_cache()?;
        self.write_buffer()?;
        self.file.sync_all()?;
        uncache(&self.file, self.written.next_multiple_of(WRITE_BYTES as u64));
        Ok(())
    }

    fn write_buffer(&mut self) -> io::Result<()> {
        let bytes = &self.buffer[self.start..];
        match self.file.write_all_at(bytes, self.written) {
            // This file system wants another alignment.
            Err(error) if self.is_direct && error.kind() == io::ErrorKind::InvalidInput => {
                self.use_page_cache()?;
                return self.write_buffer();
            }
            written => written?,
        }
        self.written += bytes.len() as u64;
        self.buffer.truncate(self.start);
        if !self.is_direct {
            uncache(&self.file, self.written);
        }
        Ok(())
    }

    fn use_page_cache(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.is_direct) {
            fcntl_setfl(&self.file, OFlags::empty())?;
        }
        Ok(())
    }
}

/// Drops the pages before `end` from the page cache; of those that are not on disk yet, it begins the write instead.
/// An object would otherwise take the memory of new messages, and go to the disk all at once.
pub(crate) fn uncache(file: &File, end: u64) {
    // It is advice: memory that stays taken harms nobody.
    let _ = rustix::fs::fadvise(file, 0, NonZeroU64::new(end), Advice::DontNeed);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_has_what_was_written_also_where_direct_writes_are_refused() {
        let content: Vec<u8> = (0..2 * WRITE_BYTES + 7).map(|at| (at % 251) as u8).collect();
        for bytes in [0, 1, WRITE_BYTES, content.len()] {
            for is_aligned in [true, false] {
                let named = tempfile::NamedTempFile::new().unwrap();
                let mut file = DirectFile::new(named.reopen().unwrap());
                if !is_aligned {
                    file.start ^= 1;
                    file.buffer.resize(file.start, 0);
                }
                content[..bytes].chunks(300_001).for_each(|piece| file.write(piece).unwrap());
                file.finish().unwrap();
                let read = std::fs::read(named.path()).unwrap();
                assert!(read == content[..bytes], "{bytes} {is_aligned}");
            }
        }
    }
}
