//! Replaces the batches in a read by their messages, and applies the filter and the limits to these.
//!
//! A read of stored records lets each batch pass the filter, and counts all its offsets against the limits. If fewer
//! messages pass than the limits allow, further stored records are read.
//!
//! - A filter gets the stored record instead if `Filter::takes_whole` says so, unless a purge has cut the batch.
//! - A Kafka batch has no tag hash, so a tag filter opens each one. It judges a batch of RocketMQ by the tag of its
//!   record first.
//! - A read with `Access::Cached` ends before a large batch that is not in the cache, or returns `Status::Cold`.
//! - A read that has opened 4 MiB ends before the next batch, even if it has found no message.
//! - A batch that has an intact checksum but cannot be opened counts as a damaged record that no replica can repair.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use protocol::record::Record;
use protocol::whole_batch::{self, Opened};
use smallvec::SmallVec;

use crate::log::repairs::is_intact;
use crate::queue::QueueRef;
use crate::read::types::{Access, Entry, Filter, Limits, Read, Status, Tally};
use crate::shared::Core;

/// A read opens no further batch after this many bytes. This bounds the work for a filter that selects few messages.
const OPENED_BYTES_MAX: usize = 4 << 20;
/// Shorter ranges are copied into one buffer, because each slice of a response has a cost too.
const SHARED_BYTES_MIN: usize = 2048;

/// Whether a read of stored records is already what its caller wants. If so, the entry of a first batch that begins
/// before the requested offset gets the batch's first offset.
pub(super) fn accept_stored(read: &mut Read, tally: &Tally, filter: &dyn Filter) -> bool {
    let is_opened = |(number, (_, record)): (usize, (i64, &[u8]))| {
        must_open(record, number == 0, read.min_offset, filter)
    };
    if tally.cached.is_some() || read.records().enumerate().any(is_opened) {
        return false;
    }

    let first = read.records().next().and_then(|(_, record)| first_offset(record));
    if let Some((entry, first)) = read.entries.first_mut().zip(first) {
        entry.queue_offset = first;
    }
    true
}

/// Only the first record of a read can begin before the queue's minimum offset.
fn must_open(record: &[u8], is_first: bool, min_offset: i64, filter: &dyn Filter) -> bool {
    let is_cut = || is_first && first_offset(record).is_some_and(|first| first < min_offset);
    whole_batch::kind(record).is_some_and(|kind| !filter.takes_whole(kind) || is_cut())
}

/// The first offset of a batch, or `None` for another record.
fn first_offset(record: &[u8]) -> Option<i64> {
    whole_batch::kind(record)?;
    Record::decode(record).ok().map(|(record, _)| record.queue_offset)
}

/// A read that is being assembled from reads of stored records.
pub(super) struct Opening<'a> {
    core: &'a Core,
    queue: QueueRef,
    /// The requested offset.
    offset: i64,
    limits: Limits,
    access: Access,
    filter: &'a mut dyn Filter,
    read: Read,
    /// Copied records that follow the last of the read's slices.
    gathered: Vec<u8>,
    scanned: usize,
    opened_bytes: usize,
}

impl<'a> Opening<'a> {
    /// Begins a read at `offset`. `first` is the first read of stored records.
    pub(super) fn new(
        core: &'a Core,
        (queue, offset): (QueueRef, i64),
        limits: Limits,
        access: Access,
        filter: &'a mut dyn Filter,
        first: &Read,
    ) -> Self {
        let read = Read {
            status: Status::NoMatch,
            next_offset: offset,
            slices: SmallVec::new(),
            entries: Vec::new(),
            bytes: 0,
            ..*first
        };
        let gathered = Vec::new();
        Self {
            core,
            queue,
            offset,
            limits,
            access,
            filter,
            read,
            gathered,
            scanned: 0,
            opened_bytes: 0,
        }
    }

    /// Adds `stored`, and the results of `read_stored` for the following offsets, until a limit is reached.
    pub(super) fn run(
        mut self,
        mut stored: Read,
        mut tally: Tally,
        read_stored: impl Fn(i64, Limits, Access, &mut dyn Filter, &mut Tally) -> io::Result<Read>,
    ) -> io::Result<Read> {
        while self.add(&stored, &tally)? && tally.has_batches {
            let Some(left) = self.limits_left() else { break };
            let from = self.read.next_offset;
            // Messages that are ready do not wait for the disk.
            let access = if self.read.entries.is_empty() { self.access } else { Access::Cached };

            tally = Tally::default();
            match read_stored(from, left, access, &mut *self.filter, &mut tally) {
                Ok(next) if matches!(next.status, Status::Found | Status::NoMatch) => stored = next,
                // The caller's next read meets the same obstacle, and reports it.
                _ => break,
            }
        }

        self.end_gathered();
        if !self.read.entries.is_empty() {
            self.read.status = Status::Found;
        }
        Ok(self.read)
    }

    fn limits_left(&self) -> Option<Limits> {
        let left = Limits {
            messages: self.limits.messages.saturating_sub(self.read.entries.len()),
            bytes: self.limits.bytes.saturating_sub(self.read.bytes),
            scan: self.limits.scan.saturating_sub(self.scanned),
        };
        let has_room = left.messages > 0 && left.bytes > 0 && left.scan > 0;
        let has_more = (self.offset + 1..self.read.max_offset).contains(&self.read.next_offset);
        (has_room && has_more && self.opened_bytes < OPENED_BYTES_MAX).then_some(left)
    }

    /// Adds a read of stored records. Returns false if the read ends within them.
    fn add(&mut self, stored: &Read, tally: &Tally) -> io::Result<bool> {
        self.read.max_offset = stored.max_offset;
        self.read.is_remote |= stored.is_remote;
        self.read.ahead = self.read.ahead.or(stored.ahead);
        self.scanned += tally.scanned;

        let end = tally.scan_end.unwrap_or(i64::MAX);
        if let Some(batch) = &tally.cached {
            return Ok(self.add_messages(batch, stored.next_offset..end));
        }

        let mut slices = stored.slices.iter();
        let mut current = slices.next();
        let mut at = 0;
        for (number, entry) in stored.entries.iter().enumerate() {
            if current.is_some_and(|slice| at == slice.len()) {
                (current, at) = (slices.next(), 0);
            }
            let Some(slice) = current else { break };
            let range = at..at + entry.size as usize;
            at = range.end;

            self.read.next_offset = entry.queue_offset;
            let record = &slice[range.clone()];
            let continues = if must_open(record, number == 0, stored.min_offset, &*self.filter) {
                self.add_batch(entry, slice, range, end)?
            } else {
                self.add_stored(entry, slice, range)
            };
            if !continues {
                return Ok(false);
            }
        }
        self.read.next_offset = stored.next_offset;
        Ok(true)
    }

    /// Adds the messages of a batch from the entry's offset up to `end`. Returns false if the read ends within the batch.
    fn add_batch(
        &mut self,
        entry: &Entry,
        slice: &Bytes,
        range: Range<usize>,
        end: i64,
    ) -> io::Result<bool> {
        if self.read.entries.len() >= self.limits.messages {
            return Ok(false);
        }
        let offsets = entry.queue_offset..end;
        let key = (self.queue, entry.position);
        if let Some(batch) = self.core.opened.get(key) {
            return Ok(self.add_messages(&batch, offsets));
        }

        let record = &slice[range.clone()];
        if self.filter.takes_damaged() && !is_intact(record, entry.position) {
            // The messages would get fresh checksums, which would hide the damage.
            return Ok(self.add_stored(entry, slice, range));
        }
        if self.opened_bytes >= OPENED_BYTES_MAX {
            return Ok(false);
        }
        let is_costly = whole_batch::is_costly(record);
        if is_costly && self.access == Access::Cached {
            if entry.queue_offset <= self.offset {
                self.read.status = Status::Cold;
            }
            return Ok(false);
        }

        let Ok(batch) = whole_batch::open(record).map(Arc::new) else {
            return self.meet_malformed(entry, slice, range);
        };
        self.opened_bytes += batch.bytes.len();
        let is_complete = self.add_messages(&batch, offsets);
        let first = batch.messages.first().map(|message| message.queue_offset);
        // A reader that has got the whole batch does not return to it, unless it only prepares a cached read.
        if is_costly || !is_complete || first != Some(entry.queue_offset) {
            self.core.opened.put(key, &batch);
        }
        Ok(is_complete)
    }

    /// Treats a batch that cannot be opened like a damaged record. All replicas have the same bytes, so none can repair it.
    fn meet_malformed(
        &mut self,
        entry: &Entry,
        slice: &Bytes,
        range: Range<usize>,
    ) -> io::Result<bool> {
        let core = self.core;
        let queue = core.queues.queue(self.queue);
        let subject = core.describe_message(queue, entry.queue_offset);
        core.repairs.note_final(entry.position, &subject);

        match core.meet_in_queue(queue, entry.position, &subject, self.filter.takes_damaged()) {
            Ok(true) => Ok(self.add_stored(entry, slice, range)),
            Ok(false) => Ok(true),
            Err(error) if entry.queue_offset <= self.offset => Err(error),
            Err(_) => Ok(false),
        }
    }

    /// Adds the messages of a batch that have these offsets and pass the filter. Returns whether it has reached the end
    /// of the batch.
    fn add_messages(&mut self, batch: &Opened, offsets: Range<i64>) -> bool {
        let skipped = batch.messages.partition_point(|it| it.queue_offset < offsets.start);
        let messages = &batch.messages[skipped..];
        let room = self.limits.messages.saturating_sub(self.read.entries.len());
        self.read.entries.reserve(room.min(messages.len()));
        self.read.next_offset = offsets.start;

        let wants_records = self.filter.wants_records();
        let mut adjacent = 0..0;
        let mut is_complete = true;
        for message in messages {
            let range = message.range.clone();
            let is_full = self.read.entries.len() >= self.limits.messages;
            if is_full || message.queue_offset >= offsets.end {
                is_complete = false;
                break;
            }

            if self.filter.by_tags(message.tags_code)
                && (!wants_records || self.filter.by_record(&batch.bytes[range.clone()]))
            {
                let entry = Entry {
                    queue_offset: message.queue_offset,
                    position: message.position,
                    size: range.len() as u32,
                    tags_code: message.tags_code,
                };
                if !self.enter(entry) {
                    is_complete = false;
                    break;
                }
                if adjacent.end != range.start {
                    self.append(&batch.bytes, adjacent);
                    adjacent = range.clone();
                }
                adjacent.end = range.end;
            }
            self.read.next_offset = message.queue_offset + 1;
        }
        self.append(&batch.bytes, adjacent);
        is_complete
    }

    /// Adds a record as it is. Returns false if it does not fit.
    fn add_stored(&mut self, entry: &Entry, slice: &Bytes, range: Range<usize>) -> bool {
        let first = first_offset(&slice[range.clone()]).filter(|it| *it >= self.read.min_offset);
        let fits =
            self.enter(Entry { queue_offset: first.unwrap_or(entry.queue_offset), ..*entry });
        if fits {
            self.append(slice, range);
        }
        fits
    }

    /// Adds an entry, unless it exceeds the limits.
    fn enter(&mut self, entry: Entry) -> bool {
        let bytes = self.read.bytes + entry.size as usize;
        let count = self.read.entries.len();
        if count >= self.limits.messages || (count > 0 && bytes > self.limits.bytes) {
            return false;
        }
        self.read.bytes = bytes;
        self.read.entries.push(entry);
        true
    }

    /// Appends whole records to the read's slices. A small part of a buffer is copied, because a slice would keep all of
    /// it in memory until the client has read the response.
    fn append(&mut self, buffer: &Bytes, range: Range<usize>) {
        if range.len() < SHARED_BYTES_MIN.max(buffer.len() / 4) {
            self.gathered.extend_from_slice(&buffer[range]);
        } else {
            self.end_gathered();
            self.read.slices.push(buffer.slice(range));
        }
    }

    fn end_gathered(&mut self) {
        if !self.gathered.is_empty() {
            self.read.slices.push(std::mem::take(&mut self.gathered).into());
        }
    }
}
