//! Writes existing records to new log files, at new positions.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use protocol::record::{BLANK_BYTES, Record, at, blank};

use crate::log::segment::{file_name, sync_dir};
use crate::stock::files::BUFFER_BYTES;

/// The end of a log that is being laid out.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Layout {
    pub(crate) file_bytes: u64,
    pub(crate) position: u64,
}

impl Layout {
    /// Returns the position of the next record. Each file has room for the mark at its end.
    pub(crate) fn place(&mut self, size: usize) -> io::Result<u64> {
        let needed = (size + BLANK_BYTES) as u64;
        if needed > self.file_bytes {
            return Err(io::Error::other(format!(
                "a message of {size} bytes does not fit into a log file"
            )));
        }

        if needed > self.left() {
            self.position += self.left();
        }
        self.position += size as u64;
        Ok(self.position - size as u64)
    }

    fn left(&self) -> u64 {
        self.file_bytes - self.position % self.file_bytes
    }
}

/// New log files. They have other names until [`NewLog::install`], and are deleted without it.
pub(crate) struct NewLog {
    folder: PathBuf,
    layout: Layout,
    /// The final paths of the files that are not installed.
    paths: Vec<PathBuf>,
    last: Option<Part>,
}

/// The file that is being written.
struct Part {
    out: BufWriter<File>,
    left: u64,
}

impl NewLog {
    pub(crate) fn new(folder: &Path, layout: Layout) -> Self {
        Self { folder: folder.to_owned(), layout, paths: Vec::new(), last: None }
    }

    /// Adds a record, and returns its position.
    pub(crate) fn write(&mut self, record: &[u8]) -> io::Result<u64> {
        let position = self.layout.place(record.len())?;
        if position.is_multiple_of(self.layout.file_bytes) {
            self.close_file()?;
            let path = self.folder.join(file_name(position));
            let out = BufWriter::with_capacity(BUFFER_BYTES, File::create(part_of(&path))?);
            self.paths.push(path);
            self.last = Some(Part { out, left: 0 });
        }

        let part = self.last.as_mut().ok_or_else(|| {
            io::Error::other("the log does not begin at a multiple of its file size")
        })?;
        part.left = self.layout.left();
        part.out.write_all(&moved(record, position))?;
        Ok(position)
    }

    /// Makes the next record go to a later file than the record at this position.
    pub(crate) fn leave_file_of(&mut self, position: u64) {
        let Layout { file_bytes, position: next } = &mut self.layout;
        *next = (position + 1).next_multiple_of(*file_bytes).max(*next);
    }

    /// Marks the rest of the last file as unused, and makes the file durable.
    pub(crate) fn close_file(&mut self) -> io::Result<()> {
        if let Some(part) = &mut self.last {
            part.out.write_all(&blank(part.left as u32))?;
        }
        self.sync_file()
    }

    fn sync_file(&mut self) -> io::Result<()> {
        let Some(part) = self.last.take() else { return Ok(()) };
        let file = part.out.into_inner().map_err(io::IntoInnerError::into_error)?;
        file.set_len(self.layout.file_bytes)?;
        file.sync_all()
    }

    /// Gives the files their names. The newest comes first, so that a log that follows them never has a gap.
    pub(crate) fn install(mut self) -> io::Result<()> {
        self.sync_file()?;
        while let Some(path) = self.paths.last() {
            std::fs::rename(part_of(path), path)?;
            self.paths.pop();
            sync_dir(&self.folder)?;
        }
        Ok(())
    }
}

impl Drop for NewLog {
    fn drop(&mut self) {
        for path in &self.paths {
            // The caller reports the failure that has led here.
            let _ = std::fs::remove_file(part_of(path));
        }
    }
}

fn part_of(path: &Path) -> PathBuf {
    path.with_extension("part")
}

/// A record for a new position, without the mark of its atomic group, whose other records may be gone, and without its
/// share of a batch.
fn moved(record: &[u8], position: u64) -> Vec<u8> {
    let mut bytes = record.to_vec();
    bytes[at::PHYSICAL_OFFSET..][..8].copy_from_slice(&position.to_be_bytes());

    if let Ok((record, _)) = Record::decode(record)
        && (record.prepared_transaction_offset < 0 || record.batch_share().is_some())
    {
        let end = at::body_length(record.sys_flag);
        bytes[end - 8..end].fill(0);
    }
    bytes
}
