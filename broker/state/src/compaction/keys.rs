//! The last message of each key in one queue of a compacted topic, and the positions of those that were rewritten
//! before their log file was deleted. It does no I/O: the broker reads the log and passes the records in.

use std::collections::{BTreeMap, HashMap};

pub use super::snapshots::Location;
use super::snapshots::{Replaced, SnapshotLost, Snapshots};

#[cfg(test)]
mod model;

/// The keys of one queue.
#[derive(Clone, Debug, Default)]
pub struct Keys {
    last: HashMap<Box<[u8]>, Last>,
    /// Messages that were kept when their log file went, by offset.
    kept: BTreeMap<i64, Location>,
    /// The first offset nothing is known of.
    next: i64,
    /// The newest message of each key among those that replicas have not confirmed. Conditions count these messages,
    /// and readers do not.
    unconfirmed: HashMap<Box<[u8]>, Last>,
    /// The first offset that `unconfirmed` does not cover.
    unconfirmed_next: i64,
    /// The keys before this offset were forgotten.
    trimmed: i64,
    snapshots: Snapshots,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Last {
    offset: i64,
    /// It has no body: the key is deleted.
    tombstone: bool,
    /// Where a value of the key was kept last. While that is in the log, a start would find it.
    value_at: Option<u64>,
    /// The value is the state of a Kafka producer with a staged batch.
    has_piece: bool,
}

impl Last {
    fn new(offset: i64, tombstone: bool) -> Self {
        Self { offset, tombstone, value_at: None, has_piece: false }
    }

    fn replace(&mut self, offset: i64, tombstone: bool) {
        *self = Self { value_at: self.value_at, ..Self::new(offset, tombstone) };
    }
}

/// What a producer expects to be the last message of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expected {
    /// None, or one that deleted the key.
    Nothing,
    Offset(i64),
}

impl Expected {
    /// As producers write it: an offset, or `none`.
    pub fn parse(text: &str) -> Option<Self> {
        if text == "none" {
            return Some(Self::Nothing);
        }
        text.parse().ok().filter(|offset| *offset >= 0).map(Self::Offset)
    }
}

impl Keys {
    /// The first offset that was not told of yet.
    pub fn next(&self) -> i64 {
        self.next
    }

    /// Keys that have a last message, deleted ones included.
    pub fn len(&self) -> usize {
        self.last.len()
    }

    pub fn is_empty(&self) -> bool {
        self.last.is_empty()
    }

    /// There is a message with this key. Told of every message once, in their order.
    #[inline]
    pub fn saw(&mut self, offset: i64, key: &[u8], tombstone: bool) {
        self.next = self.next.max(offset + 1);
        if self.unconfirmed.get(key).is_some_and(|newest| newest.offset <= offset) {
            self.unconfirmed.remove(key);
        }
        let count = self.last.len();
        if let Some(last) = self.last.get_mut(key) {
            if last.offset < offset {
                let copy = self.kept.remove(&last.offset);
                let replaced = Replaced { by: offset, is_tombstone: last.tombstone, copy };
                self.snapshots.record(last.offset, replaced, count);
                last.replace(offset, tombstone);
            }
        } else {
            self.last.insert(key.into(), Last::new(offset, tombstone));
        }
    }

    /// The tombstone of `key` at this offset, which was just reported, also deletes the `covered` keys. It is kept for as
    /// long as the log has a copy of one of their values.
    pub fn delete_covered(
        &mut self,
        offset: i64,
        key: &[u8],
        covered: &mut dyn Iterator<Item = String>,
    ) {
        let count = self.last.len();
        let mut value_at = None;
        for name in covered {
            let found = self.last.get(name.as_bytes()).copied();
            let Some(last) = found.filter(|last| last.offset < offset) else { continue };
            self.last.remove(name.as_bytes());

            let copy = self.kept.remove(&last.offset);
            let replaced = Replaced { by: offset, is_tombstone: last.tombstone, copy };
            self.snapshots.record(last.offset, replaced, count);
            value_at = value_at.max(last.value_at);
        }

        if let Some(tombstone) = self.last.get_mut(key) {
            tombstone.value_at = tombstone.value_at.max(value_at);
        }
    }

    /// The value at this offset, which was just reported, has a staged batch.
    pub fn saw_piece(&mut self, offset: i64, key: &[u8]) {
        if let Some(last) = self.last.get_mut(key).filter(|last| last.offset == offset) {
            last.has_piece = true;
        }
    }

    /// The keys whose value has a staged batch.
    pub fn with_piece(&self) -> impl Iterator<Item = &[u8]> {
        self.last.iter().filter(|(_, last)| last.has_piece).map(|(key, _)| &**key)
    }

    /// The first offset that was reported neither as confirmed nor as unconfirmed.
    pub fn unconfirmed_next(&self) -> i64 {
        self.next.max(self.unconfirmed_next)
    }

    /// Reports the message at [`Keys::unconfirmed_next`], which readers cannot see yet. `message` is its key and
    /// whether it deletes the key, or `None` if the queue has no message at that offset.
    pub fn saw_unconfirmed(&mut self, message: Option<(&[u8], bool)>) {
        let offset = self.unconfirmed_next();
        self.unconfirmed_next = offset + 1;
        if let Some((key, tombstone)) = message {
            self.unconfirmed.insert(key.into(), Last::new(offset, tombstone));
        }
    }

    /// The offset of the newest message of a key, confirmed or not, and whether that message deletes the key.
    #[inline]
    pub fn newest(&self, key: &[u8]) -> Option<(i64, bool)> {
        let known = [self.last.get(key), self.unconfirmed.get(key)];
        known.into_iter().flatten().map(|last| (last.offset, last.tombstone)).max()
    }

    /// Everything before this offset was told of, or is gone.
    pub fn skip_to(&mut self, offset: i64) {
        self.next = self.next.max(offset);
    }

    /// The message at this offset was written again, to be kept. It counts as long as its key has no newer one.
    pub fn keep(&mut self, offset: i64, key: &[u8], tombstone: bool, location: Location) {
        let fresh = || Last::new(offset, tombstone);
        let last = match self.last.get_mut(key) {
            Some(last) => last,
            None => self.last.entry(key.into()).or_insert_with(fresh),
        };
        if !tombstone {
            last.value_at = last.value_at.max(Some(location.position));
        }
        if last.offset > offset {
            return;
        }
        self.kept.remove(&last.offset);
        last.replace(offset, tombstone);
        if !tombstone {
            self.kept.insert(offset, location);
        }
    }

    /// Forgets the keys whose last message is purged. A kept value among them was deleted by a purged message.
    pub fn trim(&mut self, offset: i64) {
        if offset > self.trimmed {
            self.last.retain(|_, last| last.offset >= offset);
            self.kept = self.kept.split_off(&offset);
            (self.trimmed, self.next) = (offset, self.next.max(offset));
        }
    }

    /// The keys that are not deleted, each with the offset of its value.
    pub fn values(&self) -> impl Iterator<Item = (&[u8], i64)> {
        self.last.iter().filter(|it| !it.1.tombstone).map(|(key, last)| (&**key, last.offset))
    }

    /// The keys whose last message deletes them.
    pub fn deleted(&self) -> impl Iterator<Item = &[u8]> {
        self.last.iter().filter(|it| it.1.tombstone).map(|(key, _)| &**key)
    }

    /// Forgets a key whose last message is deleted with the log before `up_to`. Returns false if a value was kept after
    /// that position, because a start would take that value for the last one.
    pub fn expire(&mut self, key: &[u8], up_to: u64) -> bool {
        let Some(last) = self.last.get(key).filter(|it| it.value_at < Some(up_to)) else {
            return false;
        };
        self.kept.remove(&last.offset);
        self.last.remove(key);
        true
    }

    /// Whether the message at this offset is the last one of its key.
    pub fn is_last(&self, key: &[u8], offset: i64) -> bool {
        self.last.get(key).is_some_and(|last| last.offset == offset)
    }

    /// Begins or continues the snapshot that ends at this offset.
    pub fn open_snapshot(&mut self, end: i64, now_ms: i64) -> Result<(), SnapshotLost> {
        self.snapshots.open(end, self.next, now_ms)
    }

    pub fn drop_idle_snapshots(&mut self, now_ms: i64) {
        self.snapshots.drop_idle(now_ms);
    }

    /// Whether the message at this offset is the last one of its key before the end of an open snapshot.
    pub fn is_last_before(&self, key: &[u8], offset: i64, end: i64) -> bool {
        offset < end && (self.is_last(key, offset) || self.snapshots.has(end, offset))
    }

    /// The copies at the offsets from `from` to before `to`, in their order. A snapshot adds the values that were replaced
    /// after its end. These have no copy if their log file was deleted after that.
    pub fn copies(
        &self,
        from: i64,
        to: i64,
        snapshot_end: Option<i64>,
    ) -> impl Iterator<Item = (i64, Option<Location>)> {
        let from = from.max(self.trimmed);
        let replaced = snapshot_end.map(|end| self.snapshots.values(end, from, to));
        let mut replaced = replaced.into_iter().flatten().peekable();
        let mut kept = self.kept(from).take_while(move |(offset, _)| *offset < to).peekable();
        std::iter::from_fn(move || {
            let next_kept = kept.peek().map_or(i64::MAX, |(offset, _)| *offset);
            let earlier = replaced.next_if(|(offset, _)| *offset < next_kept);
            earlier.or_else(|| kept.next().map(|(offset, copy)| (offset, Some(copy))))
        })
    }

    /// Whether a message has to be kept when the log is deleted up to this position.
    pub fn is_wanted(&self, key: &[u8], offset: i64, up_to: u64) -> bool {
        let last = self.last.get(key).filter(|last| last.offset == offset);
        last.is_some_and(|last| !last.tombstone || last.value_at.is_some_and(|at| at >= up_to))
    }

    /// The log begins here now: keys are forgotten that were deleted before.
    pub fn forget_deleted(&mut self, min_offset: i64, min_position: u64) {
        let is_there = |last: &Last| {
            last.offset >= min_offset || last.value_at.is_some_and(|at| at >= min_position)
        };
        self.last.retain(|_, last| !last.tombstone || is_there(last));
    }

    /// Forgets the keys whose last message is before `min_offset` and was not written again, because it had expired.
    pub fn forget_expired(&mut self, min_offset: i64) {
        let is_there =
            |last: &Last| last.offset >= min_offset || self.kept.contains_key(&last.offset);
        self.last.retain(|_, last| last.tombstone || is_there(last));
    }

    /// The offset of the last message of a key.
    pub fn last(&self, key: &[u8]) -> Option<i64> {
        self.last.get(key).map(|last| last.offset)
    }

    /// Whether a producer may write that expects this.
    #[inline]
    pub fn meets(&self, key: &[u8], expected: Expected) -> bool {
        let newest = self.newest(key);
        match expected {
            Expected::Nothing => newest.is_none_or(|(_, tombstone)| tombstone),
            Expected::Offset(expected) => newest.is_some_and(|(offset, _)| offset == expected),
        }
    }

    /// Messages that were kept, from this offset on.
    pub fn kept(&self, from: i64) -> impl Iterator<Item = (i64, Location)> {
        self.kept.range(from..).map(|(offset, location)| (*offset, *location))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_keeps_the_copies_of_replaced_values() {
        let at = |position| Location { position, size: 1 };
        let mut keys = Keys::default();
        for (offset, key) in (0..).zip([b"a", b"b", b"c"]) {
            keys.saw(offset, key, false);
        }
        keys.keep(0, b"a", false, at(100));
        keys.keep(1, b"b", false, at(101));
        keys.open_snapshot(3, 0).unwrap();
        keys.saw(3, b"a", false);
        keys.saw(4, b"c", true);

        assert!(keys.is_last_before(b"c", 2, 3) && !keys.is_last_before(b"c", 4, 3));
        assert_eq!(Vec::from_iter(keys.copies(0, 3, None)), [(1, Some(at(101)))]);
        let of_snapshot = Vec::from_iter(keys.copies(0, 3, Some(3)));
        assert_eq!(of_snapshot, [(0, Some(at(100))), (1, Some(at(101))), (2, None)]);
        assert_eq!(keys.open_snapshot(4, 0), Err(SnapshotLost));
    }

    #[test]
    fn a_tombstone_for_several_keys_is_kept_as_long_as_a_copy_of_their_values() {
        let mut keys = Keys::default();
        for (offset, key) in (0..).zip([b"a", b"b", b"c"]) {
            keys.saw(offset, key, false);
        }
        keys.keep(0, b"a", false, Location { position: 100, size: 1 });
        keys.saw(3, b"all", true);
        keys.delete_covered(3, b"all", &mut ["a", "b", "absent"].into_iter().map(String::from));

        assert_eq!(Vec::from_iter(keys.values()), [(b"c".as_slice(), 2)]);
        assert_eq!(keys.kept(0).count(), 0);
        assert!(!keys.is_wanted(b"b", 1, 0) && keys.meets(b"a", Expected::Nothing));
        assert!(keys.is_wanted(b"all", 3, 100) && !keys.is_wanted(b"all", 3, 101));
    }

    #[test]
    fn a_producer_names_the_offset_its_key_has() {
        let mut keys = Keys::default();
        assert!(keys.meets(b"a", Expected::Nothing) && !keys.meets(b"a", Expected::Offset(0)));
        keys.saw(0, b"a", false);
        keys.saw(1, b"b", false);
        assert!(keys.meets(b"a", Expected::Offset(0)) && !keys.meets(b"a", Expected::Nothing));
        assert!(!keys.meets(b"a", Expected::Offset(1)), "that is the offset of another key");
        keys.saw(2, b"a", true);
        assert!(keys.meets(b"a", Expected::Offset(2)) && keys.meets(b"a", Expected::Nothing));
        for (text, expected) in [
            ("none", Some(Expected::Nothing)),
            ("0", Some(Expected::Offset(0))),
            ("-1", None),
            ("", None),
            ("7x", None),
        ] {
            assert_eq!(Expected::parse(text), expected, "{text}");
        }
    }
}
