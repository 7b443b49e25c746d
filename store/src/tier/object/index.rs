//! The index at the end of an object: its records, their locations, and their checksums.

use std::ops::Range;
use std::sync::Arc;

use crate::recovery::state::{i64_of, take, u32_of};
use crate::tier::damaged::Damaged;

const MAGIC: u32 = 0xFE44_0B1E;
const VERSION: u32 = 1;
pub(crate) const FOOTER: usize = 96;
/// The tables after the records have one checksum for each page of this size.
pub(crate) const PAGE_BYTES: u64 = 16 << 10;
/// The size of a row in the position table, which maps a record's place in the log file to its place in the object.
pub(crate) const ROW_BYTES: u64 = 8;

/// Consecutive records of one queue in an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Run {
    pub(crate) topic: Arc<str>,
    pub(crate) queue_id: i32,
    /// The records have the queue offsets `first..end`. The range is empty for records that belong to no queue.
    pub(crate) first: i64,
    pub(crate) end: i64,
    /// Log position of the first record.
    pub(crate) position: u64,
    pub(crate) first_ms: i64,
    pub(crate) newest_ms: i64,
    /// Byte offset of the first record in the object.
    pub(crate) start: u32,
    pub(crate) blocks: Vec<Block>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Block {
    /// The queue offset of the block's first record.
    pub(crate) offset: i64,
    pub(crate) time_ms: i64,
    pub(crate) bytes: u32,
    pub(crate) crc: u32,
}

impl Run {
    /// Whether this entry describes a light queue, whose records are stored under their own topics' queues.
    pub(crate) fn is_light(&self) -> bool {
        self.blocks.is_empty()
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.blocks.iter().map(|block| u64::from(block.bytes)).sum()
    }

    pub(crate) fn placed_blocks(&self) -> impl Iterator<Item = PlacedBlock> {
        let ends = self.blocks.iter().skip(1).map(|block| block.offset).chain([self.end]);
        self.blocks.iter().zip(ends).scan(u64::from(self.start), |at, (block, end)| {
            let start = std::mem::replace(at, *at + u64::from(block.bytes));
            Some(PlacedBlock { range: start..*at, offsets: block.offset..end, crc: block.crc })
        })
    }
}

/// A block with its place in the object.
#[derive(Clone, Debug)]
pub(crate) struct PlacedBlock {
    pub(crate) range: Range<u64>,
    /// The queue offsets of its records. They mean nothing in a run without offsets.
    pub(crate) offsets: Range<i64>,
    crc: u32,
}

impl PlacedBlock {
    pub(crate) fn is_intact(&self, bytes: &[u8]) -> bool {
        bytes.len() as u64 == self.range.end - self.range.start
            && crc32fast::hash(bytes) == self.crc
    }
}

/// The metadata at the end of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Index {
    /// The start position of the log file.
    pub(crate) position: u64,
    pub(crate) file_bytes: u32,
    pub(crate) file_crc: u32,
    /// Whether the object still contains the whole log file. A rewritten object does not.
    pub(crate) whole: bool,
    pub(crate) first_ms: i64,
    pub(crate) newest_ms: i64,
    pub(crate) keys_at: u64,
    pub(crate) rows_at: u64,
    pub(crate) rest_at: u64,
    pub(crate) index_at: u64,
    /// The record ranges of all queues, sorted by topic, queue and log position.
    pub(crate) runs: Vec<Run>,
    pub(crate) pages: Vec<u32>,
}

fn put(out: &mut Vec<u8>, words: &[u32]) {
    words.iter().for_each(|word| out.extend_from_slice(&word.to_be_bytes()));
}

impl Index {
    /// Encodes the index, followed by the footer.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put(&mut out, &[self.runs.chunk_by(|a, b| a.topic == b.topic).count() as u32]);
        for runs in self.runs.chunk_by(|a, b| a.topic == b.topic) {
            let topic = runs[0].topic.as_bytes();
            put(&mut out, &[topic.len() as u32, runs.len() as u32]);
            out.extend_from_slice(topic);
            for run in runs {
                let at = (run.position - self.position) as u32;
                put(
                    &mut out,
                    &[run.queue_id.cast_unsigned(), at, run.start, run.blocks.len() as u32],
                );
                for long in [run.first, run.end, run.first_ms, run.newest_ms] {
                    out.extend_from_slice(&long.to_be_bytes());
                }
                for block in &run.blocks {
                    put(&mut out, &[block.bytes, block.crc]);
                    out.extend_from_slice(&block.offset.to_be_bytes());
                    out.extend_from_slice(&block.time_ms.to_be_bytes());
                }
            }
        }
        self.pages.iter().for_each(|crc| put(&mut out, &[*crc]));
        let index_crc = crc32fast::hash(&out);
        let footer = out.len();
        put(&mut out, &[MAGIC, VERSION, u32::from(self.whole), self.file_bytes, self.file_crc]);
        put(&mut out, &[index_crc, self.pages.len() as u32]);
        for long in [self.position, self.keys_at, self.rows_at, self.rest_at, self.index_at] {
            out.extend_from_slice(&long.to_be_bytes());
        }
        for long in [self.first_ms, self.newest_ms] {
            out.extend_from_slice(&long.to_be_bytes());
        }
        out.resize(footer + FOOTER - 4, 0);
        let crc = crc32fast::hash(&out[footer..]);
        put(&mut out, &[crc]);
        out
    }

    /// Reads the start offset of the index from the footer.
    pub(crate) fn start(footer: &[u8]) -> Result<u64, Damaged> {
        Footer::decode(footer).map(|footer| footer.index_at)
    }

    /// Decodes the index and the footer at the end of an object.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Index, Damaged> {
        let cut = bytes.len().checked_sub(FOOTER).ok_or(Damaged("it is too short"))?;
        let (body, footer) = bytes.split_at(cut);
        let footer = Footer::decode(footer)?;
        if crc32fast::hash(body) != footer.index_crc {
            return Err(Damaged("checksum mismatch in its index"));
        }
        runs_and_pages(body, &footer).ok_or(Damaged("its index is malformed"))
    }

    /// The number of the page that holds this byte offset, and its range.
    pub(crate) fn page(&self, at: u64) -> (usize, Range<u64>) {
        let number = (at - self.keys_at) / PAGE_BYTES;
        let start = self.keys_at + number * PAGE_BYTES;
        (number as usize, start..(start + PAGE_BYTES).min(self.index_at))
    }

    /// The index of the queue's record range that starts at this log position. Ranges without queue offsets are ignored.
    pub(crate) fn run_at(&self, topic: &str, queue_id: i32, position: u64) -> Option<usize> {
        self.of_topic(topic).find(|number| {
            let run = &self.runs[*number];
            run.queue_id == queue_id && run.position == position && run.end > run.first
        })
    }

    /// The block that holds this byte offset, and where it begins.
    pub(crate) fn block_at(&self, at: u64) -> Result<(u64, Block), Damaged> {
        let before = self.runs.partition_point(|run| u64::from(run.start) <= at);
        if let Some(run) = self.runs[..before].last() {
            let mut from = u64::from(run.start);
            for block in &run.blocks {
                if at < from + u64::from(block.bytes) {
                    return Ok((from, *block));
                }
                from += u64::from(block.bytes);
            }
        }
        Err(Damaged("an entry of the object's lookup table does not point to a message"))
    }

    /// The record ranges of all queues of a topic in this object.
    pub(crate) fn of_topic(&self, topic: &str) -> Range<usize> {
        let from = self.runs.partition_point(|run| &*run.topic < topic);
        from..from + self.runs[from..].partition_point(|run| &*run.topic == topic)
    }
}

#[derive(Debug)]
struct Footer {
    whole: bool,
    file_bytes: u32,
    file_crc: u32,
    index_crc: u32,
    pages: u32,
    position: u64,
    keys_at: u64,
    rows_at: u64,
    rest_at: u64,
    index_at: u64,
    first_ms: i64,
    newest_ms: i64,
}

impl Footer {
    fn decode(bytes: &[u8]) -> Result<Footer, Damaged> {
        let fields = || {
            let (mut rest, crc) = bytes.split_at_checked(FOOTER - 4)?;
            if crc32fast::hash(rest).to_be_bytes() != crc {
                return None;
            }
            let mut word = || u32_of(&mut rest);
            let magic = word()?;
            let version = word()?;
            if magic != MAGIC || version != VERSION {
                return None;
            }
            let whole = word()? != 0;
            let file_bytes = word()?;
            let file_crc = word()?;
            let index_crc = word()?;
            let pages = word()?;
            let mut long = || i64_of(&mut rest);
            Some(Footer {
                whole,
                file_bytes,
                file_crc,
                index_crc,
                pages,
                position: long()?.cast_unsigned(),
                keys_at: long()?.cast_unsigned(),
                rows_at: long()?.cast_unsigned(),
                rest_at: long()?.cast_unsigned(),
                index_at: long()?.cast_unsigned(),
                first_ms: long()?,
                newest_ms: long()?,
            })
        };
        fields().ok_or(Damaged("its footer is missing or invalid"))
    }
}

fn runs_and_pages(mut rest: &[u8], footer: &Footer) -> Option<Index> {
    let mut runs = Vec::new();
    for _ in 0..u32_of(&mut rest)? {
        let length = u32_of(&mut rest)?;
        let count = u32_of(&mut rest)?;
        let topic: Arc<str> = std::str::from_utf8(take(&mut rest, length as usize)?).ok()?.into();
        for _ in 0..count {
            let queue_id = u32_of(&mut rest)?.cast_signed();
            let at = u32_of(&mut rest)?;
            let start = u32_of(&mut rest)?;
            let count = u32_of(&mut rest)?;
            let first = i64_of(&mut rest)?;
            let end = i64_of(&mut rest)?;
            let first_ms = i64_of(&mut rest)?;
            let newest_ms = i64_of(&mut rest)?;
            let mut blocks = Vec::new();
            for _ in 0..count {
                blocks.push(Block {
                    bytes: u32_of(&mut rest)?,
                    crc: u32_of(&mut rest)?,
                    offset: i64_of(&mut rest)?,
                    time_ms: i64_of(&mut rest)?,
                });
            }
            let position = footer.position.checked_add(u64::from(at))?;
            let topic = topic.clone();
            runs.push(Run {
                topic,
                queue_id,
                first,
                end,
                position,
                first_ms,
                newest_ms,
                start,
                blocks,
            });
        }
    }
    let pages = (0..footer.pages).map(|_| u32_of(&mut rest)).collect::<Option<Vec<_>>>()?;
    rest.is_empty().then_some(Index {
        position: footer.position,
        file_bytes: footer.file_bytes,
        file_crc: footer.file_crc,
        whole: footer.whole,
        first_ms: footer.first_ms,
        newest_ms: footer.newest_ms,
        keys_at: footer.keys_at,
        rows_at: footer.rows_at,
        rest_at: footer.rest_at,
        index_at: footer.index_at,
        runs,
        pages,
    })
}
