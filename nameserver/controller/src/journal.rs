//! A file of records: each is valid only once it is on disk, and one that a crash cut off is never valid.

use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};

use machine::atomic_file::write_atomically;

/// What such a file begins with; the last byte is the version of the format.
const MAGIC: &[u8; 8] = b"FMQCTL\n\x01";
/// Length and checksum, little-endian.
const HEAD: usize = 8;
/// Bytes of one record.
const RECORD_BYTES_MAX: usize = 16 * 1024 * 1024;

#[derive(Debug)]
pub(crate) struct Journal {
    path: PathBuf,
    file: File,
    pub(crate) bytes: u64,
    /// A write failed: what the file ends with is not known.
    broken: bool,
}

/// Reads the whole records of a journal and leaves the file as it is.
pub(crate) fn read(path: &Path) -> io::Result<Vec<Vec<u8>>> {
    let bytes = std::fs::read(path)?;
    let mut rest = bytes.get(MAGIC.len()..).unwrap_or_default();
    let mut records = Vec::new();
    while let Some((record, behind)) = next(rest) {
        records.push(record.to_vec());
        rest = behind;
    }
    Ok(records)
}

impl Journal {
    /// Opens or makes the file and gives its records in order.
    pub(crate) fn open(path: &Path) -> io::Result<(Self, Vec<Vec<u8>>)> {
        let mut file =
            OpenOptions::new().read(true).append(true).create(true).truncate(false).open(path)?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        if bytes.len() < MAGIC.len() && MAGIC.starts_with(&bytes) {
            file.set_len(0)?;
            file.write_all(MAGIC)?;
            file.sync_all()?;
            sync_folder(path)?;
            bytes = MAGIC.to_vec();
        }
        let Some(mut rest) = bytes.strip_prefix(MAGIC) else {
            return Err(damaged(path, "the file is not a controller journal"));
        };
        let mut records = Vec::new();
        while let Some((record, behind)) = next(rest) {
            records.push(record.to_vec());
            rest = behind;
        }
        let end = (bytes.len() - rest.len()) as u64;
        if !rest.is_empty() {
            // A crash leaves half a record at the end. Whole ones behind a bad one mean that the disk is at fault.
            if (1..rest.len()).any(|at| next(&rest[at..]).is_some()) {
                return Err(damaged(path, &format!("the record at byte {end} is damaged")));
            }
            file.set_len(end)?;
            file.sync_all()?;
        }
        Ok((Self { path: path.to_owned(), file, bytes: end, broken: false }, records))
    }

    /// Appends the records in one write; with `sync` they are on the disk afterwards.
    pub(crate) fn append(&mut self, records: &[Vec<u8>], sync: bool) -> io::Result<()> {
        if self.broken {
            return Err(io::Error::other("an earlier write failed; restart the controller"));
        }
        let bytes = encoded(records)?;
        self.broken = true;
        self.file.write_all(&bytes)?;
        if sync {
            self.file.sync_data()?;
        }
        self.broken = false;
        self.bytes += bytes.len() as u64;
        Ok(())
    }

    /// Puts a file with these records in the place of this one.
    pub(crate) fn replace(&mut self, records: &[Vec<u8>]) -> io::Result<()> {
        let mut bytes = MAGIC.to_vec();
        bytes.extend(encoded(records)?);
        write_atomically(&self.path, &bytes)?;
        self.file = OpenOptions::new().append(true).open(&self.path)?;
        self.bytes = bytes.len() as u64;
        Ok(())
    }
}

/// The first record and what follows it, if it is whole.
fn next(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (head, rest) = bytes.split_at_checked(HEAD)?;
    let number = |at: usize| Some(u32::from_le_bytes(head.get(at..at + 4)?.try_into().ok()?));
    // Zeros, which a loss of power may leave, are no empty record.
    let len =
        usize::try_from(number(0)?).ok().filter(|len| (1..=RECORD_BYTES_MAX).contains(len))?;
    let (record, rest) = rest.split_at_checked(len)?;
    (crc32fast::hash(record) == number(4)?).then_some((record, rest))
}

fn encoded(records: &[Vec<u8>]) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    for record in records {
        let len = u32::try_from(record.len()).ok().filter(|len| *len as usize <= RECORD_BYTES_MAX);
        let len = len.ok_or_else(|| io::Error::other("a record is larger than 16 MiB"))?;
        bytes.extend(len.to_le_bytes());
        bytes.extend(crc32fast::hash(record).to_le_bytes());
        bytes.extend(record);
    }
    Ok(bytes)
}

fn damaged(path: &Path, why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("cannot use {}: {why}", path.display()))
}

fn sync_folder(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), |folder| File::open(folder)?.sync_all())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn written(records: &[&[u8]]) -> (tempfile::TempDir, PathBuf) {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("journal");
        let (mut journal, before) = Journal::open(&path).unwrap();
        assert!(before.is_empty());
        for record in records {
            journal.append(&[record.to_vec()], true).unwrap();
        }
        (folder, path)
    }

    #[test]
    fn wherever_a_crash_cuts_the_file_it_holds_the_whole_records_before() {
        let all: [&[u8]; 3] = [b"one", b"two, longer", b"three"];
        let (_folder, path) = written(&all);
        let whole = fs::read(&path).unwrap();
        for cut in (0..=whole.len()).rev() {
            fs::write(&path, &whole[..cut]).unwrap();
            let (mut journal, records) = Journal::open(&path).unwrap();
            assert_eq!(records, all[..records.len()], "cut at {cut}");
            journal.append(&[b"next".to_vec()], true).unwrap();
            let (_, again) = Journal::open(&path).unwrap();
            assert_eq!(again.len(), records.len() + 1);
            assert_eq!(again.last().unwrap(), b"next");
        }
    }

    #[test]
    fn damage_before_whole_records_is_told_and_nothing_is_cut() {
        let (_folder, path) = written(&[b"one", b"two", b"three"]);
        let mut bytes = fs::read(&path).unwrap();
        bytes[MAGIC.len() + HEAD] ^= 1;
        fs::write(&path, &bytes).unwrap();
        let error = Journal::open(&path).unwrap_err().to_string();
        assert!(error.ends_with("the record at byte 8 is damaged"), "{error}");
        assert_eq!(fs::read(&path).unwrap(), bytes);
    }

    #[test]
    fn a_replaced_file_goes_on() {
        let (_folder, path) = written(&[b"one", b"two"]);
        let (mut journal, _) = Journal::open(&path).unwrap();
        journal.replace(&[b"both".to_vec()]).unwrap();
        journal.append(&[b"three".to_vec()], false).unwrap();
        assert_eq!(Journal::open(&path).unwrap().1, [b"both".to_vec(), b"three".to_vec()]);
    }
}
