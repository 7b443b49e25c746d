//! Reads the log of a DLedger broker and converts it to a commit log.
//!
//! A DLedger entry is a header of 48 bytes and one record; a batch is one entry for each message. The conversion drops
//! the header and appends 48 separators to the record's properties, which all readers skip. So the next record keeps its
//! position, and with it its offset message id. Only the first record of each file moves, to the start of the file.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::Path;

use bytes::Bytes;
use protocol::java_properties;
use protocol::properties::VALUE_END;
use protocol::record::{BLANK_BYTES, PROPERTIES_BYTES_MAX, Record, blank};

use super::files::{BUFFER_BYTES, NumberedFile};
use crate::log::segment::Segment;
use crate::read::types::{Access, ReadError};
use crate::shared::Store;

/// Magic (4), size (4), index (8), term (8), position (8), channel (4), two checksums (8) and body length (4).
const HEADER_BYTES: usize = 48;
const MAGIC: u32 = 1;
/// This value replaces the magic number to mark the unused rest of a DLedger file.
const MAGIC_BLANK: u32 = u32::MAX;

/// Identifies a DLedger entry. Of two group members, the one with the greater last entry has the more complete log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryId {
    pub term: i64,
    pub index: i64,
}

/// The result of a conversion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Converted {
    pub messages: u64,
    /// The number of messages after the committed index in the member's DLedger checkpoint.
    pub uncommitted: u64,
    /// The number of messages whose log position changed in the conversion, not counting the first of each file.
    pub moved: u64,
    pub last: Option<EntryId>,
    /// The position of an incomplete last entry, which was omitted.
    pub torn_at: Option<u64>,
}

/// The committed index in the checkpoint of a member's folder (`dledger-ID`). DLedger saves it only every few seconds.
pub fn committed_index(folder: &Path) -> Option<i64> {
    let text = std::fs::read_to_string(folder.join("checkpoint")).ok()?;
    java_properties::read(&text).get("committedIndex")?.trim().parse().ok()
}

/// The last complete DLedger entry. Reads only the last file that contains an entry.
pub fn last_entry(files: &[NumberedFile]) -> io::Result<Option<EntryId>> {
    for file in files.iter().rev() {
        let mut entries = Entries::open(file)?;
        let mut last = None;
        while let Next::Entry(id) = entries.read()? {
            last = Some(id);
        }
        if last.is_some() {
            return Ok(last);
        }
    }
    Ok(None)
}

/// Writes a commit log file into `folder` for each of the data files, which are only read.
///
/// Entries after `committed` are converted too: they may have been acknowledged to producers. Damage is an error unless
/// it is at the end of the log and after `committed`.
pub fn convert(
    files: &[NumberedFile],
    committed: Option<i64>,
    folder: &Path,
) -> io::Result<Converted> {
    let mut written = Vec::new();
    for file in files {
        // Unused files are allowed only at the end of the log.
        written.push(file.is_written()?);
    }
    let used = written.iter().rposition(|written| *written).map_or(0, |last| last + 1);
    let mut done = Converted::default();
    for (number, file) in files[..used].iter().enumerate() {
        let (stop, position) = convert_file(file, committed, folder, &mut done)?;
        let is_last = number + 1 == used;
        if stop != Next::Blank && !is_last {
            return Err(damaged(file, position, "later files have more entries"));
        }
        done.torn_at = (stop == Next::Damaged).then_some(position);
    }
    let last = done.last.map_or(-1, |last| last.index);
    match (committed.filter(|committed| *committed > last), files[..used].last()) {
        (Some(committed), Some(file)) => Err(io::Error::other(format!(
            "the last readable entry of {} has index {last}, but entries up to {committed} were committed; import the \
             store of another member, or delete this member's DLedger checkpoint file to accept the loss",
            file.path.display()
        ))),
        _ => Ok(done),
    }
}

fn damaged(file: &NumberedFile, position: u64, why: &str) -> io::Error {
    let text = format!(
        "{} has no valid entry at position {position} ({why}); import the store of another member",
        file.path.display()
    );
    io::Error::new(io::ErrorKind::InvalidData, text)
}

/// Converts one DLedger file. Returns the position at which its entries end, and the reason.
fn convert_file(
    file: &NumberedFile,
    committed: Option<i64>,
    folder: &Path,
    done: &mut Converted,
) -> io::Result<(Next, u64)> {
    let segment = Segment::create(folder, file.base, file.bytes)?;
    let mut out = BufWriter::with_capacity(BUFFER_BYTES, &segment.file);
    let mut entries = Entries::open(file)?;
    let mut position = file.base;
    let mut bytes = Vec::new();
    let mut padding = Vec::new();
    let stop = loop {
        let entry_at = entries.position;
        let id = match entries.read()? {
            Next::Entry(id) => id,
            stop => break stop,
        };
        if done.last.is_some_and(|last| last.index.checked_add(1) != Some(id.index)) {
            return Err(damaged(file, entry_at, "the DLedger entry indexes are not consecutive"));
        }
        done.last = Some(id);
        // A new leader may write an entry without a message.
        let Ok((mut record, size)) = Record::decode(&entries.body) else { continue };
        let is_in_place = position == entry_at + HEADER_BYTES as u64 || position == file.base;
        done.moved += u64::from(!is_in_place);
        let next = (entries.position + HEADER_BYTES as u64).min(file.end() - BLANK_BYTES as u64);
        let wanted = usize::try_from(next.saturating_sub(position + size as u64));
        let room = PROPERTIES_BYTES_MAX.saturating_sub(record.properties.len());
        padding.resize(wanted.unwrap_or(usize::MAX).min(room), VALUE_END);
        record.physical_offset = position.cast_signed();
        bytes.clear();
        let encoded = record.encode_with_properties(&[record.properties, &padding], &mut bytes);
        position += encoded.map_err(io::Error::other)? as u64;
        out.write_all(&bytes)?;
        done.messages += 1;
        done.uncommitted += u64::from(committed.is_some_and(|committed| id.index > committed));
    };
    if stop == Next::Blank {
        out.write_all(&blank(u32::try_from(file.end() - position).unwrap_or(u32::MAX)))?;
    }
    out.flush()?;
    segment.file.sync_all()?;
    Ok((stop, entries.position))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    Entry(EntryId),
    /// The log continues in the next file.
    Blank,
    /// The file is unwritten from here on.
    End,
    Damaged,
}

/// Reads the entries of one data file in order.
struct Entries {
    reader: BufReader<File>,
    /// The log position of the next entry.
    position: u64,
    end: u64,
    /// The body of the last entry read: a valid record, or empty.
    body: Vec<u8>,
}

impl Entries {
    fn open(file: &NumberedFile) -> io::Result<Self> {
        let reader = BufReader::with_capacity(BUFFER_BYTES, File::open(&file.path)?);
        Ok(Self { reader, position: file.base, end: file.end(), body: Vec::new() })
    }

    fn read(&mut self) -> io::Result<Next> {
        let left = self.end - self.position;
        let mut header = [0; HEADER_BYTES];
        self.reader.read_exact(&mut header[..left.min(HEADER_BYTES as u64) as usize])?;
        let word = |at: usize| u32::from_be_bytes(*header[at..].first_chunk().expect("inside"));
        let long = |at: usize| i64::from_be_bytes(*header[at..].first_chunk().expect("inside"));
        let size = u64::from(word(4));
        let body_bytes = word(44);
        match word(0) {
            MAGIC_BLANK if size == left => return Ok(Next::Blank),
            0 if size == 0 => return Ok(Next::End),
            MAGIC
                if long(24) == self.position.cast_signed()
                    && size == u64::from(body_bytes) + HEADER_BYTES as u64
                    && size + BLANK_BYTES as u64 <= left => {}
            _ => return Ok(Next::Damaged),
        }
        self.body.resize(body_bytes as usize, 0);
        self.reader.read_exact(&mut self.body)?;
        let is_valid = |(record, size): (Record<'_>, usize)| {
            // No checksum covers the properties. An interrupted write leaves zeros at their end.
            let last = record.properties.last().or_else(|| record.topic.as_bytes().last());
            size == self.body.len() && record.check_body().is_ok() && last != Some(&0)
        };
        if !self.body.is_empty() && !Record::decode(&self.body).is_ok_and(is_valid) {
            return Ok(Next::Damaged);
        }
        self.position += size;
        Ok(Next::Entry(EntryId { index: long(8), term: long(16) }))
    }
}

impl Store {
    /// Finds the first message of a converted file by the position that it had in the DLedger log. Reads the disk.
    pub fn moved_message_at(&self, position: u64) -> Result<Option<Bytes>, ReadError> {
        let segment = self.core.segments.find(position);
        let Some(base) = segment.map(|segment| segment.base) else { return Ok(None) };
        if position != base + HEADER_BYTES as u64 {
            return Ok(None);
        }
        let is_converted = |bytes: &Bytes| bytes.ends_with(&[VALUE_END; HEADER_BYTES]);
        Ok(self.message_at(base, Access::Blocking)?.filter(is_converted))
    }
}

#[cfg(test)]
mod tests;
