//! Read-only access to the log files of a store that is not open.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use protocol::record::{self, BLANK_BYTES, Record, RecordError};

/// The buffer for reading a file from start to end.
pub(super) const BUFFER_BYTES: usize = 1 << 20;

/// A file that is named by the position of its first byte.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NumberedFile {
    pub base: u64,
    pub bytes: u64,
    pub path: PathBuf,
}

impl NumberedFile {
    pub fn end(&self) -> u64 {
        self.base.saturating_add(self.bytes)
    }

    /// Whether the file begins with data. Brokers allocate the next file before they need it.
    pub fn is_written(&self) -> io::Result<bool> {
        let mut head = Vec::new();
        File::open(&self.path)?.take(BLANK_BYTES as u64).read_to_end(&mut head)?;
        Ok(head.iter().any(|byte| *byte != 0))
    }
}

/// The numbered files of these folders, in the order of their positions. A folder that does not exist has none.
pub fn numbered(folders: &[impl AsRef<Path>]) -> io::Result<Vec<NumberedFile>> {
    let mut found = Vec::new();
    for path in folders.iter().map(|folder| entries(folder.as_ref())) {
        for path in path? {
            let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            if let (20, Ok(base)) = (name.len(), name.parse()) {
                found.push(NumberedFile { base, bytes: std::fs::metadata(&path)?.len(), path });
            }
        }
    }
    found.sort();
    Ok(found)
}

/// The paths in a folder, sorted. A folder that does not exist has none.
pub fn entries(folder: &Path) -> io::Result<Vec<PathBuf>> {
    use io::ErrorKind::{NotADirectory, NotFound};
    let entries = match std::fs::read_dir(folder) {
        Ok(entries) => entries,
        Err(error) if matches!(error.kind(), NotFound | NotADirectory) => return Ok(Vec::new()),
        Err(error) => {
            return Err(io::Error::new(error.kind(), format!("{}: {error}", folder.display())));
        }
    };
    let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}

/// The first pair of consecutive files with a gap or an overlap between them.
pub fn gap(files: &[NumberedFile]) -> Option<(&NumberedFile, &NumberedFile)> {
    files.windows(2).map(|pair| (&pair[0], &pair[1])).find(|(one, next)| one.end() != next.base)
}

/// Reads the records of one file in order.
#[derive(Debug)]
pub struct Records {
    reader: BufReader<File>,
    file: NumberedFile,
    left: u64,
    bytes: Vec<u8>,
}

impl Records {
    pub fn open(file: &NumberedFile) -> io::Result<Self> {
        let reader = BufReader::with_capacity(BUFFER_BYTES, File::open(&file.path)?);
        Ok(Self { reader, file: file.clone(), left: file.bytes, bytes: Vec::new() })
    }

    /// The next record and its bytes, or `None` at the unused rest of the file. Damage is an error.
    pub fn read(&mut self) -> io::Result<Option<(Record<'_>, &[u8])>> {
        let path = &self.file.path;
        let at = self.file.bytes - self.left;
        let damaged = |error: RecordError| {
            let text = format!("{} is damaged at byte {at}: {error}", path.display());
            io::Error::new(io::ErrorKind::InvalidData, text)
        };
        if self.left < BLANK_BYTES as u64 {
            return Ok(None);
        }
        self.bytes.resize(BLANK_BYTES, 0);
        self.reader.read_exact(&mut self.bytes)?;
        match record::peek(&self.bytes) {
            Err(RecordError::Truncated { need, .. }) if need as u64 <= self.left => {
                self.bytes.resize(need, 0);
                self.reader.read_exact(&mut self.bytes[BLANK_BYTES..])?;
                self.left -= need as u64;
            }
            Err(RecordError::Blank { .. } | RecordError::Magic(0)) => {
                self.left = 0;
                return Ok(None);
            }
            _ => {}
        }
        let (record, _) = Record::decode(&self.bytes).map_err(damaged)?;
        record.check_body().map_err(damaged)?;
        Ok(Some((record, &self.bytes)))
    }
}
