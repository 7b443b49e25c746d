//! Writes a large file with direct I/O, if the file system supports it.
//!
//! Caching bytes that are written only once costs a third of an upload's CPU time, and evicts new messages.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use machine::file::{evict, set_direct};

/// The size of a write. It is large, because each direct write waits for the disk.
const WRITE_BYTES: usize = 2 << 20;
/// The buffer alignment that `O_DIRECT` requires on common disks.
const ALIGNMENT: usize = 4096;

/// A new file that is written sequentially.
#[derive(Debug)]
pub(crate) struct DirectFile {
    file: File,
    /// The unwritten bytes begin at `start`. The buffer never exceeds its capacity, so it keeps its alignment.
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
            let (now, later) = bytes.split_at(room.min(bytes.len()).min(machine::STEP_BYTES));
            machine::give_way();
            self.buffer.extend_from_slice(now);
            bytes = later;
            if now.len() == room {
                if self.written == 0 {
                    self.is_direct = set_direct(&self.file, true).is_ok();
                }
                self.write_buffer()?;
            }
        }
        Ok(())
    }

    /// Writes the remaining bytes, syncs the file and evicts it, so that the next read comes from the disk.
    pub(crate) fn finish(&mut self) -> io::Result<()> {
        self.use_page_cache()?;
        self.write_buffer()?;
        self.file.sync_all()?;
        evict(&self.file, 0..self.written.next_multiple_of(WRITE_BYTES as u64));
        Ok(())
    }

    fn write_buffer(&mut self) -> io::Result<()> {
        let bytes = &self.buffer[self.start..];
        match self.file.write_all_at(bytes, self.written) {
            // The file system needs a different alignment, so fall back to the page cache.
            Err(error) if self.is_direct && error.kind() == io::ErrorKind::InvalidInput => {
                self.use_page_cache()?;
                return self.write_buffer();
            }
            written => written?,
        }
        self.written += bytes.len() as u64;
        self.buffer.truncate(self.start);
        if !self.is_direct {
            // Evict the written pages, or they would displace new messages from the page cache and be flushed in one
            // burst.
            evict(&self.file, 0..self.written);
        }
        Ok(())
    }

    fn use_page_cache(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.is_direct) {
            set_direct(&self.file, false)?;
        }
        Ok(())
    }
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
