//! The state of a task: an ordered map of bytes that records its changes.
//!
//! All steps keep all their state here in small entries, so there is one format for changes and snapshots, and the size of
//! a commit depends only on what changed.

use std::collections::{BTreeMap, btree_map};
use std::ops::Bound;
use std::rc::Rc;

use crate::codec::{Reader, Writer};
use crate::error::Error;

/// The memory of an entry besides its key and value: its share of a tree node, and two allocations.
const ENTRY_BYTES: usize = 96;
/// An upper limit for the bytes of an operation besides its key and value.
const OPERATION_BYTES: usize = 12;

/// From this number of written keys on, and from this share of all entries, one pass through the map finds the written
/// entries faster than a search for each.
const PASS_KEYS_MIN: usize = 256;
const PASS_SHARE_MIN: usize = 16;

const PUT: u8 = 0;
const REMOVE: u8 = 1;
const REMOVE_PREFIX: u8 = 2;

type Key = Rc<[u8]>;

#[derive(Debug, Default)]
pub(crate) struct Store {
    entries: BTreeMap<Key, Entry>,
    /// The keys written since the last record of changes. Each shares its allocation with its entry, unless that has
    /// been removed again.
    written: Vec<Key>,
    /// The removals since the last record of changes, each with its operation code.
    removed: Vec<(u8, Key)>,
    bytes: usize,
    changes_bytes: usize,
}

#[derive(Debug)]
struct Entry {
    value: Box<[u8]>,
    status: Status,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Status {
    Saved,
    Changed,
    /// No record contains the entry, so its removal need not be recorded.
    New,
}

impl Store {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// An upper limit for the size of the operations that [`Self::write_changes`] would write.
    pub(crate) fn changes_bytes(&self) -> usize {
        self.changes_bytes
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&[u8]> {
        self.entries.get(key).map(|entry| &*entry.value)
    }

    pub(crate) fn first(&self) -> Option<(&[u8], &[u8])> {
        self.entries.first_key_value().map(|(key, entry)| (&**key, &*entry.value))
    }

    /// The entries whose keys are at least `start`, in order.
    pub(crate) fn scan<'a>(
        &'a self,
        start: &[u8],
    ) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + use<'a> {
        let range = self.entries.range::<[u8], _>((Bound::Included(start), Bound::Unbounded));
        range.map(|(key, entry)| (&**key, &*entry.value))
    }

    /// The entries whose keys begin with `prefix`, without that prefix.
    pub(crate) fn under(&self, prefix: Vec<u8>) -> impl Iterator<Item = (&[u8], &[u8])> {
        let entries = self.scan(&prefix);
        entries.map_while(move |(key, value)| Some((key.strip_prefix(&*prefix)?, value)))
    }

    pub(crate) fn put(&mut self, key: &[u8], value: &[u8]) {
        // A needless copy of the key costs less than a second search.
        let mut place = match self.entries.entry(Rc::from(key)) {
            btree_map::Entry::Occupied(place) => place,
            btree_map::Entry::Vacant(place) => {
                self.bytes += ENTRY_BYTES + key.len() + value.len();
                self.changes_bytes += OPERATION_BYTES + key.len() + value.len();
                self.written.push(Rc::clone(place.key()));
                place.insert(Entry { value: value.into(), status: Status::New });
                return;
            }
        };
        if *place.get().value == *value {
            return;
        }
        if place.get().status == Status::Saved {
            place.get_mut().status = Status::Changed;
            self.changes_bytes += OPERATION_BYTES + key.len() + place.get().value.len();
            self.written.push(Rc::clone(place.key()));
        }

        let entry = place.into_mut();
        self.changes_bytes = self.changes_bytes + value.len() - entry.value.len();
        self.bytes = self.bytes + value.len() - entry.value.len();
        if entry.value.len() == value.len() {
            entry.value.copy_from_slice(value);
        } else {
            entry.value = value.into();
        }
    }

    pub(crate) fn remove(&mut self, key: &[u8]) -> Option<Box<[u8]>> {
        let (key, entry) = self.delete(key)?;
        self.record_removal(&key, entry.status);
        Some(entry.value)
    }

    /// Removes the first entry, and returns its key and its value.
    pub(crate) fn remove_first(&mut self) -> Option<(Key, Box<[u8]>)> {
        let (key, entry) = self.entries.pop_first()?;
        self.subtract(&key, &entry);
        self.record_removal(&key, entry.status);
        Some((key, entry.value))
    }

    /// Removes all entries under a prefix with a single recorded operation.
    pub(crate) fn remove_prefix(&mut self, prefix: &[u8]) {
        if self.delete_prefix(prefix) {
            self.changes_bytes += OPERATION_BYTES + prefix.len();
            self.removed.push((REMOVE_PREFIX, prefix.into()));
        }
    }

    /// Appends the changes since the last call: first the removals, then the current values of written entries.
    pub(crate) fn write_changes(&mut self, record: &mut Vec<u8>) {
        let mut encoder = Encoder { record, last: Vec::new() };
        for (operation, key) in std::mem::take(&mut self.removed) {
            encoder.key(operation, &key);
        }

        let mut save = |key: &[u8], entry: &mut Entry| {
            if entry.status != Status::Saved {
                entry.status = Status::Saved;
                encoder.put(key, &entry.value);
            }
        };
        let written = std::mem::take(&mut self.written);
        if written.len() >= PASS_KEYS_MIN.max(self.entries.len() / PASS_SHARE_MIN) {
            for (key, entry) in &mut self.entries {
                save(key, entry);
            }
        } else {
            for key in written.iter().filter(|&key| Rc::strong_count(key) > 1) {
                if let Some(entry) = self.entries.get_mut(key) {
                    save(key, entry);
                }
            }
        }
        self.changes_bytes = 0;
    }

    /// Appends the entries from `cursor` on, until the record has `bytes`. Returns whether more entries follow.
    pub(crate) fn write_part(
        &mut self,
        cursor: &mut Vec<u8>,
        bytes: usize,
        record: &mut Vec<u8>,
    ) -> bool {
        let mut encoder = Encoder { record, last: Vec::new() };
        let range = (Bound::Included(&**cursor), Bound::Unbounded);
        for (key, entry) in self.entries.range_mut::<[u8], _>(range) {
            if !encoder.last.is_empty() && encoder.record.len() + entry.value.len() > bytes {
                *cursor = key.to_vec();
                return true;
            }
            if entry.status == Status::New {
                entry.status = Status::Changed;
            }
            encoder.put(key, &entry.value);
        }
        false
    }

    /// Applies the operations of a record.
    pub(crate) fn replay(&mut self, mut reader: Reader<'_>) -> Result<(), Error> {
        let mut key = Vec::new();
        while !reader.0.is_empty() {
            let operation = reader.byte()?;
            let shared = reader.size()?;
            if shared > key.len() {
                return Err(Error::Damaged);
            }
            key.truncate(shared);
            key.extend_from_slice(reader.bytes()?);
            match operation {
                PUT => self.restore(&key, reader.bytes()?),
                REMOVE => _ = self.delete(&key),
                REMOVE_PREFIX => _ = self.delete_prefix(&key),
                _ => return Err(Error::Damaged),
            }
        }
        Ok(())
    }

    fn restore(&mut self, key: &[u8], value: &[u8]) {
        self.bytes += ENTRY_BYTES + key.len() + value.len();
        let entry = Entry { value: value.into(), status: Status::Saved };
        if let Some(old) = self.entries.insert(key.into(), entry) {
            self.bytes -= ENTRY_BYTES + key.len() + old.value.len();
        }
    }

    fn delete(&mut self, key: &[u8]) -> Option<(Key, Entry)> {
        let (key, entry) = self.entries.remove_entry(key)?;
        self.subtract(&key, &entry);
        Some((key, entry))
    }

    /// Takes an entry that has left the map out of the sizes.
    fn subtract(&mut self, key: &[u8], entry: &Entry) {
        self.bytes -= ENTRY_BYTES + key.len() + entry.value.len();
        if entry.status != Status::Saved {
            self.changes_bytes -= OPERATION_BYTES + key.len() + entry.value.len();
        }
    }

    fn record_removal(&mut self, key: &Key, status: Status) {
        if status != Status::New {
            self.changes_bytes += OPERATION_BYTES + key.len();
            self.removed.push((REMOVE, Rc::clone(key)));
        }
    }

    /// Returns whether a record contains one of the deleted entries.
    fn delete_prefix(&mut self, prefix: &[u8]) -> bool {
        let range = self.entries.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded));
        let keys = range.map(|(key, _)| key).take_while(|key| key.starts_with(prefix));
        let mut was_saved = false;
        for key in keys.cloned().collect::<Vec<_>>() {
            was_saved |= self.delete(&key).is_some_and(|(_, entry)| entry.status != Status::New);
        }
        was_saved
    }
}

/// Writes operations. A key omits the prefix that it shares with the previous key.
struct Encoder<'a> {
    record: &'a mut Vec<u8>,
    last: Vec<u8>,
}

impl Encoder<'_> {
    fn key(&mut self, operation: u8, key: &[u8]) {
        let shared = key.iter().zip(&self.last).take_while(|(new, old)| new == old).count();
        self.record.push(operation);
        self.record.unsigned(shared as u64);
        self.record.bytes(&key[shared..]);
        self.last.truncate(shared);
        self.last.extend_from_slice(&key[shared..]);
    }

    fn put(&mut self, key: &[u8], value: &[u8]) {
        self.key(PUT, key);
        self.record.bytes(value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_of_few_or_many_changes_has_exactly_the_changed_entries() {
        let mut store = Store::default();
        let mut copy = Store::default();
        for (value, step) in [(b"a", 1), (b"b", 3), (b"c", 100)] {
            let keys = (0..3000_u16).rev().step_by(step).map(u16::to_be_bytes);
            for key in keys.clone() {
                store.put(&key, value);
            }
            store.put(b"gone", value);
            store.remove(b"gone");

            let bytes_max = store.changes_bytes();
            let mut record = Vec::new();
            store.write_changes(&mut record);
            let mut changed = Store::default();
            changed.replay(Reader(&record)).unwrap();
            copy.replay(Reader(&record)).unwrap();

            assert!(record.len() <= bytes_max, "{step}");
            assert_eq!(changed.scan(b"").count(), keys.count(), "{step}");
            assert!(copy.scan(b"").eq(store.scan(b"")), "{step}");
        }
    }

    #[test]
    fn the_records_of_every_short_series_of_changes_restore_the_entries() {
        const OPERATIONS: u32 = 7;
        const LENGTH: u32 = 5;
        for series in 0..OPERATIONS.pow(LENGTH) {
            let mut store = Store::default();
            let mut copy = Store::default();
            let operations = (0..LENGTH).map(|index| series / OPERATIONS.pow(index) % OPERATIONS);
            for operation in operations.chain([OPERATIONS - 1]) {
                match operation {
                    0 => store.put(b"a", b"1"),
                    1 => store.put(b"a", b"22"),
                    2 => store.put(b"ab", b""),
                    3 => _ = store.remove(b"ab"),
                    4 => _ = store.remove_first(),
                    5 => store.remove_prefix(b"a"),
                    _ => {
                        let bytes_max = store.changes_bytes();
                        let mut record = Vec::new();
                        store.write_changes(&mut record);
                        copy.replay(Reader(&record)).unwrap();

                        assert!(record.len() <= bytes_max, "{series}");
                        assert!(copy.scan(b"").eq(store.scan(b"")), "{series}");
                        assert_eq!(copy.bytes(), store.bytes(), "{series}");
                    }
                }
            }
        }
    }
}
