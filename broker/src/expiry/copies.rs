//! Counts the copies of a mirror with the size of their originals, so that a limit in bytes keeps the same messages at
//! both sites. Each copy states a running total, so one message is read for each step of the window.

use std::collections::HashMap;
use std::io;
use std::ops::Range;

use protocol::mirrors::CopySize;
use protocol::record::Record;
use store::{Access, AsStored, Limits, QueueRef, Store};

/// The number of source queues that are remembered. A queue normally has one for each site.
const SOURCES_MAX: usize = 64;

/// The total excess that a copy states for its source queue.
#[derive(Debug)]
pub(super) struct Total {
    source: String,
    excess: u64,
}

/// Measures the consecutive parts of one queue.
#[derive(Debug, Default)]
pub(super) struct Meter {
    /// The last total of each source queue.
    totals: HashMap<String, u64>,
    /// The excess that has not been subtracted yet, because its copies were in earlier parts.
    credit: u64,
    /// Whether a copy was found in the last part.
    had_copy: bool,
}

impl Meter {
    pub(super) fn has_seen_copies(&self) -> bool {
        !self.totals.is_empty()
    }

    /// The size with which the next messages count, given their stored size. `read` returns the total of one message.
    pub(super) fn count(
        &mut self,
        offsets: Range<i64>,
        stored_bytes: u64,
        limit: u64,
        read: &mut dyn FnMut(i64) -> io::Result<Option<Total>>,
    ) -> io::Result<u64> {
        let mut found = read(offsets.end - 1)?;
        if found.is_none() && self.had_copy {
            found = last_copy(offsets, read)?;
        }
        self.had_copy = found.is_some();

        if let Some(Total { source, excess }) = found {
            if self.totals.len() >= SOURCES_MAX {
                self.totals.retain(|known, _| *known == source);
            }
            // Without an earlier total, the whole part may be excess.
            let added =
                self.totals.insert(source, excess).and_then(|last| excess.checked_sub(last));
            self.credit = self.credit.saturating_add(added.unwrap_or(stored_bytes));
        }

        let subtracted = self.credit.min(stored_bytes);
        // A total also includes the copies that a moved queue has received on another broker.
        self.credit = (self.credit - subtracted).min(limit);
        Ok(stored_bytes - subtracted)
    }
}

/// Searches for the end of the copies with which a part begins, as after a switch.
fn last_copy(
    mut offsets: Range<i64>,
    read: &mut dyn FnMut(i64) -> io::Result<Option<Total>>,
) -> io::Result<Option<Total>> {
    let mut last = None;
    while !offsets.is_empty() {
        let middle = offsets.start + (offsets.end - offsets.start) / 2;
        match read(middle)? {
            Some(total) => (last, offsets.start) = (Some(total), middle + 1),
            None => offsets.end = middle,
        }
    }
    Ok(last)
}

/// The total of the message at an offset, if that is a copy with a size. Reads the disk.
pub(super) fn total_at(store: &Store, queue: QueueRef, offset: i64) -> io::Result<Option<Total>> {
    let limits = Limits { messages: 1, bytes: 1, scan: 1 };
    let read = match store.read(queue, offset, limits, Access::Blocking, AsStored) {
        // A damaged message must not stop the expiry of its queue.
        Err(error) if error.kind() == io::ErrorKind::InvalidData => return Ok(None),
        read => read?,
    };

    let first = read.records().next().filter(|(found, _)| *found == offset);
    let record = first.and_then(|(_, bytes)| Record::decode(bytes).ok());
    let size = record.and_then(|(record, _)| CopySize::of(&record));
    Ok(size.map(|size| Total { source: size.source.to_owned(), excess: size.excess }))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The counted size of each part. A digit is a message of the queue's own producers, and a letter is a copy from the
    /// source with that name. Each has 100 bytes, and an original has 10.
    fn counted(parts: &[&str]) -> Vec<u64> {
        let all = parts.concat().into_bytes();
        let mut read = |offset: i64| -> io::Result<Option<Total>> {
            let until = &all[..=offset as usize];
            let name = char::from(all[offset as usize]);
            let excess: u64 =
                until.iter().map(|byte| 90 * u64::from(char::from(*byte) == name)).sum();
            Ok(name.is_alphabetic().then(|| Total { source: name.to_string(), excess }))
        };

        let mut meter = Meter::default();
        let mut end = 0;
        let count = |part: &&str| {
            let start = end;
            end += part.len() as i64;
            meter.count(start..end, 100 * part.len() as u64, 1000, &mut read).unwrap()
        };
        parts.iter().map(count).collect()
    }

    #[test]
    fn copies_count_like_their_originals_and_other_messages_as_stored() {
        for (case, parts, expected) in [
            ("no copies", ["000", "00", "0", "0"], [300, 200, 100, 100]),
            ("a standby", ["aa", "aaa", "a", "aaaa"], [0, 30, 10, 40]),
            ("a switch", ["aa", "aaa00", "00", "0"], [0, 230, 200, 100]),
            ("two sources", ["a", "b", "ba", "ab"], [0, 0, 110, 20]),
            ("own producers", ["a", "00", "aa0", "0a"], [0, 200, 300, 0]),
        ] {
            assert_eq!(counted(&parts), expected, "{case}");
        }
    }
}
