//! Copies the log to files, for deployments that read RocketMQ's log files.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

/// Limit (Command line): Log file of RocketMQ's commands. One previous file is kept.
const FILE_BYTES_MAX: u64 = 100 << 20;

static FILES: Mutex<Vec<LogFile>> = Mutex::new(Vec::new());

/// Appends all later lines of the log to this file, too.
pub(crate) fn add(path: &Path) -> io::Result<()> {
    let file = LogFile::open(path, FILE_BYTES_MAX)?;
    FILES.lock().push(file);
    Ok(())
}

/// Appends text to the files only.
pub(crate) fn append(text: &[u8]) {
    for file in FILES.lock().iter_mut() {
        // A full disk must not stop the server, and standard error still has the line.
        let _ = file.append(&without_colours(text));
    }
}

/// Writes to standard error and to the files.
#[derive(Debug)]
pub(super) struct Writer;

impl Write for Writer {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        append(text);
        io::stderr().write_all(text).map(|()| text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

struct LogFile {
    path: PathBuf,
    file: File,
    bytes_max: u64,
}

impl LogFile {
    fn open(path: &Path, bytes_max: u64) -> io::Result<Self> {
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        let file = File::options().create(true).append(true).open(path)?;
        Ok(Self { path: path.to_owned(), file, bytes_max })
    }

    fn append(&mut self, text: &[u8]) -> io::Result<()> {
        if self.file.metadata()?.len() >= self.bytes_max {
            // Another server of the same user may have replaced the file already.
            if fs::metadata(&self.path).is_ok_and(|it| it.len() >= self.bytes_max) {
                fs::rename(&self.path, self.path.with_extension("log.1"))?;
            }
            *self = Self::open(&self.path, self.bytes_max)?;
        }
        self.file.write_all(text)
    }
}

/// Removes the escape sequences that colour the log on a terminal.
fn without_colours(text: &[u8]) -> Vec<u8> {
    let mut parts = text.split(|byte| *byte == 0x1b);
    let mut plain = parts.next().unwrap_or_default().to_vec();
    for part in parts {
        plain.extend(part.iter().skip_while(|byte| **byte != b'm').skip(1));
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_file_replaces_the_previous_one() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("logs/broker.log");
        let mut file = LogFile::open(&path, 8).unwrap();
        for line in ["one\n", "two\n", "three\n", "four\n", "\x1b[32mfive\x1b[0m\n"] {
            file.append(&without_colours(line.as_bytes())).unwrap();
        }
        assert_eq!(fs::read_to_string(&path).unwrap(), "five\n");
        assert_eq!(fs::read_to_string(path.with_extension("log.1")).unwrap(), "three\nfour\n");
    }
}
