//! The manifest, which lists the valid objects in the object store, and the fencing that allows only one writer.
//!
//! A writer first acquires a new epoch by creating an object that is never deleted, and only then reads the newest
//! manifest. Manifests are ordered by epoch, then by number. After publishing one, the writer checks for a newer epoch. It
//! may delete local files or objects only if there is none.

use std::collections::BTreeMap;
use std::fmt;

use crate::recovery::state::{i64_of, take, u32_of};
use protocol::level::Level;

use crate::tier::damaged::Damaged;
use crate::tier::object::{Index, ObjectSummary};

const MAGIC: u32 = 0xFE44_0A1F;

pub(crate) const EPOCHS: &str = "epochs";
pub(crate) const MANIFESTS: &str = "manifests";
pub(crate) const SEGMENTS: &str = "segments";

/// The version of a manifest. The greatest version is the newest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Version {
    pub(crate) epoch: u64,
    pub(crate) number: u64,
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{MANIFESTS}/{:010}.{:010}", self.epoch, self.number)
    }
}

impl Version {
    pub(crate) fn of(name: &str) -> Option<Version> {
        let (epoch, number) = name.strip_prefix(MANIFESTS)?.strip_prefix('/')?.split_once('.')?;
        Some(Version { epoch: epoch.parse().ok()?, number: number.parse().ok()? })
    }
}

pub(crate) fn epoch_name(epoch: u64) -> String {
    format!("{EPOCHS}/{epoch:010}")
}

pub(crate) fn epoch_of(name: &str) -> Option<u64> {
    name.strip_prefix(EPOCHS)?.strip_prefix('/')?.parse().ok()
}

/// One object with the records of a log file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Entry {
    /// The log position of the file.
    pub(crate) position: u64,
    pub(crate) file_bytes: u32,
    pub(crate) file_crc: u32,
    /// The position, epoch and number form the object's name, which is never reused.
    pub(crate) epoch: u64,
    pub(crate) number: u64,
    pub(crate) bytes: u64,
    pub(crate) crc: u32,
    pub(crate) index_at: u64,
    pub(crate) newest_ms: i64,
}

impl Entry {
    /// This entry, with the size and the checksums of the object that was written under its name.
    pub(crate) fn describing(self, written: &ObjectSummary) -> Entry {
        let Index { file_bytes, file_crc, index_at, newest_ms, .. } = written.index;
        let ObjectSummary { bytes, crc, .. } = *written;
        Entry { file_bytes, file_crc, bytes, crc, index_at, newest_ms, ..self }
    }

    pub(crate) fn end(&self) -> u64 {
        self.position + u64::from(self.file_bytes)
    }

    pub(crate) fn name(&self) -> String {
        let Entry { position, epoch, number, .. } = self;
        format!("{SEGMENTS}/{position:020}.{epoch:010}.{number:010}")
    }
}

/// Parses the writer's epoch from the name of an uploaded log file.
pub(crate) fn epoch_of_segment(name: &str) -> Option<u64> {
    name.strip_prefix(SEGMENTS)?.split('.').nth(1)?.parse().ok()
}

/// The valid contents of the object store at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Manifest {
    /// The random id of the log.
    pub(crate) log: u128,
    /// The end position of the newest uploaded log file.
    pub(crate) end: u64,
    /// A broker needs the log from this position on to rebuild its state.
    pub(crate) needed_from: u64,
    /// Deleted topics, with the log position of the deletion. Their messages before that position are gone.
    pub(crate) deleted: BTreeMap<Box<str>, u64>,
    /// The objects, sorted by log position.
    pub(crate) entries: Vec<Entry>,
    /// The cluster level of the uploaded log.
    pub(crate) level: Level,
}

impl Manifest {
    /// The object that holds this position of the log.
    pub(crate) fn entry_at(&self, position: u64) -> Option<&Entry> {
        let after = self.entries.partition_point(|entry| entry.position <= position);
        self.entries.get(after.checked_sub(1)?).filter(|entry| position < entry.end())
    }

    /// The object that begins at this position of the log.
    pub(crate) fn find(&self, position: u64) -> Option<&Entry> {
        let at = self.entries.binary_search_by_key(&position, |entry| entry.position).ok()?;
        Some(&self.entries[at])
    }

    /// Adds an object, or replaces the one that begins at the same position.
    pub(crate) fn put(&mut self, entry: Entry) {
        match self.entries.binary_search_by_key(&entry.position, |known| known.position) {
            Ok(at) => self.entries[at] = entry,
            Err(at) => self.entries.insert(at, entry),
        }
    }

    /// Records a topic deletion. Only the latest deletion of each topic is kept.
    pub(crate) fn delete_topic(&mut self, topic: &str, position: u64) {
        let at = self.deleted.entry(topic.into()).or_default();
        *at = position.max(*at);
    }

    /// Whether a message of a topic at this position was deleted with the topic.
    pub(crate) fn is_deleted(&self, topic: &str, position: u64) -> bool {
        self.deleted.get(topic).is_some_and(|at| position < *at)
    }

    pub(crate) fn names(&self, entry: &Entry) -> bool {
        self.entry_at(entry.position) == Some(entry)
    }

    /// Removes from the manifest the objects and topic deletions at and after the log file that starts at `position`.
    pub(crate) fn cut(&mut self, position: u64) {
        self.entries.retain(|entry| entry.position < position);
        self.deleted.retain(|_, at| *at < position);
        self.end = position;
        // It is unknown how much of the shortened log a broker needs to rebuild its state, so assume the whole log.
        self.needed_from = 0;
    }

    /// Limits the positions of topic deletions to the manifest's end. A later deletion may have been lost with its log
    /// file, and must not affect new messages. If it was not lost, the local log supplies its position.
    pub(crate) fn limit_deletions(&mut self) {
        self.deleted.values_mut().for_each(|at| *at = self.end.min(*at));
    }

    /// Drops the topic deletions that precede all remaining objects.
    pub(crate) fn forget_deletions(&mut self) {
        let first = self.entries.first().map_or(self.end, |entry| entry.position);
        self.deleted.retain(|_, position| *position > first);
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(64 + self.entries.len() * Entry::BYTES);
        out.extend_from_slice(&MAGIC.to_be_bytes());
        out.extend_from_slice(&self.log.to_be_bytes());
        for long in [self.end, self.needed_from] {
            out.extend_from_slice(&long.to_be_bytes());
        }
        out.extend_from_slice(&(self.deleted.len() as u32).to_be_bytes());
        for (topic, position) in &self.deleted {
            out.extend_from_slice(&(topic.len() as u32).to_be_bytes());
            out.extend_from_slice(topic.as_bytes());
            out.extend_from_slice(&position.to_be_bytes());
        }
        out.extend_from_slice(&(self.entries.len() as u32).to_be_bytes());
        self.entries.iter().for_each(|entry| entry.encode(&mut out));
        if !self.level.is_first() {
            out.extend_from_slice(&self.level.0.to_be_bytes());
        }
        let crc = crc32fast::hash(&out);
        out.extend_from_slice(&crc.to_be_bytes());
        out
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Manifest, Damaged> {
        let read = || {
            let (mut rest, crc) = bytes.split_at_checked(bytes.len().checked_sub(4)?)?;
            if crc32fast::hash(rest).to_be_bytes() != crc || u32_of(&mut rest)? != MAGIC {
                return None;
            }
            let log = u128::from_be_bytes(*take(&mut rest, 16)?.first_chunk()?);
            let end = i64_of(&mut rest)?;
            let needed_from = i64_of(&mut rest)?;
            let mut deleted = BTreeMap::new();
            for _ in 0..u32_of(&mut rest)? {
                let length = u32_of(&mut rest)? as usize;
                let topic = std::str::from_utf8(take(&mut rest, length)?).ok()?.into();
                deleted.insert(topic, i64_of(&mut rest)?.cast_unsigned());
            }
            let mut entries = Vec::new();
            for _ in 0..u32_of(&mut rest)? {
                entries.push(Entry::decode(&mut rest)?);
            }
            let end = end.cast_unsigned();
            let needed_from = needed_from.cast_unsigned();
            let level = if rest.is_empty() { Level::FIRST } else { Level(u32_of(&mut rest)?) };
            rest.is_empty().then_some(Manifest { log, end, needed_from, deleted, entries, level })
        };
        read().ok_or(Damaged("the manifest (the list of uploaded log files) is malformed"))
    }
}

impl Entry {
    const BYTES: usize = 64;

    fn encode(&self, out: &mut Vec<u8>) {
        let longs = [self.position, self.epoch, self.number, self.bytes, self.index_at];
        longs.iter().for_each(|long| out.extend_from_slice(&long.to_be_bytes()));
        out.extend_from_slice(&self.newest_ms.to_be_bytes());
        for word in [self.file_bytes, self.file_crc, self.crc, 0] {
            out.extend_from_slice(&word.to_be_bytes());
        }
    }

    fn decode(rest: &mut &[u8]) -> Option<Entry> {
        let mut rest = take(rest, Entry::BYTES)?;
        let mut long = || i64_of(&mut rest).map(i64::cast_unsigned);
        let position = long()?;
        let epoch = long()?;
        let number = long()?;
        let bytes = long()?;
        let index_at = long()?;
        let newest_ms = i64_of(&mut rest)?;
        let file_bytes = u32_of(&mut rest)?;
        let file_crc = u32_of(&mut rest)?;
        let crc = u32_of(&mut rest)?;
        Some(Entry {
            position,
            file_bytes,
            file_crc,
            epoch,
            number,
            bytes,
            crc,
            index_at,
            newest_ms,
        })
    }
}

/// The next step of the broker that uploads. The protocol is safe however long that broker pauses between two steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Step {
    /// Acquire the next epoch by creating its object. Retry if another writer created that object first.
    TakeEpoch,
    /// Read the newest manifest and continue from it.
    TakeOver,
    /// Upload new objects, then the next manifest, which lists them.
    Publish,
    /// Check whether a newer epoch exists.
    CheckEpoch,
    /// Allow deletion of the local files that the manifest lists, delete the unlisted objects, and then publish again.
    Delete,
    /// Another writer has taken over.
    Stop,
}

/// The state machine that orders the steps of a writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Fence {
    pub(crate) step: Step,
    /// The writer's epoch and the number of its last manifest.
    pub(crate) version: Version,
}

impl Fence {
    pub(crate) fn new() -> Fence {
        Fence { step: Step::TakeEpoch, version: Version::default() }
    }

    pub(crate) fn took_epoch(&mut self, epoch: u64) {
        debug_assert_eq!(self.step, Step::TakeEpoch, "an epoch is taken once");
        *self = Fence { step: Step::TakeOver, version: Version { epoch, number: 0 } };
    }

    pub(crate) fn took_over(&mut self) {
        debug_assert_eq!(self.step, Step::TakeOver, "the epoch comes first");
        self.step = Step::Publish;
    }

    /// The version of the next manifest.
    pub(crate) fn next(&self) -> Version {
        Version { number: self.version.number + 1, ..self.version }
    }

    pub(crate) fn published(&mut self) {
        debug_assert_eq!(self.step, Step::Publish, "objects come before their manifest");
        *self = Fence { step: Step::CheckEpoch, version: self.next() };
    }

    pub(crate) fn checked(&mut self, is_newest: bool) {
        debug_assert_eq!(self.step, Step::CheckEpoch, "after each manifest");
        self.step = if is_newest { Step::Delete } else { Step::Stop };
    }

    pub(crate) fn deleted(&mut self) {
        debug_assert_eq!(self.step, Step::Delete, "the epoch is checked before a deletion");
        self.step = Step::Publish;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeSet, HashSet, VecDeque};

    use super::*;

    /// The number of a log file, and the epoch of the writer that uploaded it.
    type Object = (u8, u64);

    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    struct World {
        newest_epoch: u64,
        manifests: BTreeSet<(Version, BTreeSet<Object>)>,
        objects: BTreeSet<Object>,
        /// The files that some writer has deleted locally.
        deleted: BTreeSet<u8>,
        writers: Vec<Writer>,
    }

    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    struct Writer {
        fence: Fence,
        entries: BTreeSet<Object>,
        uploaded: Option<Object>,
        /// The writer read the manifest before it had an epoch, which happens only with an injected mistake.
        has_read: bool,
        /// The writer may still be deleting unlisted objects. That takes long and may resume after a pause.
        collects: bool,
    }

    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    enum Mistake {
        None,
        NeverChecks,
        ReadsBeforeItsEpoch,
        CollectsBeforeItChecks,
    }

    impl World {
        fn newest(&self) -> BTreeSet<Object> {
            self.manifests.last().map(|(_, entries)| entries.clone()).unwrap_or_default()
        }

        /// The invariant: every locally deleted file is listed in the newest manifest, and its object exists.
        fn holds(&self) -> bool {
            let newest = self.newest();
            let there = |file: &u8| newest.iter().any(|o| o.0 == *file && self.objects.contains(o));
            self.deleted.iter().all(there)
        }

        /// All states that one step of this writer can lead to.
        fn steps(&self, number: usize, files: u8, mistake: Mistake) -> Vec<World> {
            let mut found = Vec::new();
            let mut next = self.clone();
            let writer = &mut next.writers[number];
            let known = |file: &u8| writer.entries.iter().any(|(known, _)| known == file);
            let missing = (0..files).find(|file| !known(file));
            match writer.fence.step {
                Step::TakeEpoch if mistake == Mistake::ReadsBeforeItsEpoch && !writer.has_read => {
                    writer.entries = self.newest();
                    writer.has_read = true;
                    found.push(next);
                }
                Step::TakeEpoch => {
                    next.newest_epoch += 1;
                    writer.fence.took_epoch(next.newest_epoch);
                    found.push(next);
                }
                Step::TakeOver => {
                    if mistake != Mistake::ReadsBeforeItsEpoch {
                        writer.entries = self.newest();
                    }
                    writer.fence.took_over();
                    found.push(next);
                }
                Step::Publish => {
                    if let (Some(file), None) = (missing, writer.uploaded) {
                        let object = (file, writer.fence.version.epoch);
                        writer.uploaded = Some(object);
                        next.objects.insert(object);
                        found.push(next);
                    } else if writer.uploaded.is_some() || writer.fence.version.number == 0 {
                        writer.entries.extend(writer.uploaded.take());
                        let manifest = (writer.fence.next(), writer.entries.clone());
                        writer.fence.published();
                        writer.collects |= mistake == Mistake::CollectsBeforeItChecks;
                        next.manifests.insert(manifest);
                        found.push(next);
                    }
                }
                Step::CheckEpoch => {
                    let epoch = writer.fence.version.epoch;
                    let is_newest = self.newest_epoch == epoch || mistake == Mistake::NeverChecks;
                    writer.fence.checked(is_newest);
                    writer.collects |= is_newest;
                    found.push(next);
                }
                Step::Delete => {
                    next.deleted.extend(writer.entries.iter().map(|(file, _)| *file));
                    next.writers[number].fence.deleted();
                    found.push(next);
                }
                Step::Stop => {}
            }
            let writer = &self.writers[number];
            if writer.collects {
                let version = writer.fence.version;
                let mut next = self.clone();
                next.manifests.retain(|(known, _)| *known >= version);
                found.push(next);
                let mut next = self.clone();
                next.objects.retain(|o| o.1 >= version.epoch || writer.entries.contains(o));
                found.push(next);
            }
            found
        }
    }

    /// Explores every interleaving of the writers. Returns the number of states, or a state that loses a file.
    fn search(writers: usize, files: u8, mistake: Mistake) -> Result<usize, Box<World>> {
        let writer = Writer {
            fence: Fence::new(),
            entries: BTreeSet::new(),
            uploaded: None,
            has_read: false,
            collects: false,
        };
        let start = World {
            newest_epoch: 0,
            manifests: BTreeSet::new(),
            objects: BTreeSet::new(),
            deleted: BTreeSet::new(),
            writers: vec![writer; writers],
        };
        let mut seen = HashSet::from([start.clone()]);
        let mut todo = VecDeque::from([start]);
        while let Some(world) = todo.pop_front() {
            if !world.holds() {
                return Err(Box::new(world));
            }
            for number in 0..writers {
                for next in world.steps(number, files, mistake) {
                    if seen.insert(next.clone()) {
                        todo.push_back(next);
                    }
                }
            }
        }
        Ok(seen.len())
    }

    #[test]
    fn writers_that_sleep_at_any_moment_lose_nothing() {
        let states = search(2, 2, Mistake::None).expect("no file is lost");
        assert!(states > 500, "{states}");
        // The search with three writers is slow, so it runs only with FERROMQ_SEARCH=1.
        if std::env::var_os("FERROMQ_SEARCH").is_some() {
            search(3, 2, Mistake::None).expect("no file is lost");
            search(3, 3, Mistake::None).expect("no file is lost");
        }
    }

    #[test]
    fn the_search_finds_each_mistake() {
        for mistake in
            [Mistake::NeverChecks, Mistake::ReadsBeforeItsEpoch, Mistake::CollectsBeforeItChecks]
        {
            assert!(search(3, 2, mistake).is_err(), "{mistake:?}");
        }
    }

    #[test]
    fn a_manifest_comes_back_or_not_at_all() {
        let entry = |n: u64| Entry {
            position: n * 100,
            file_bytes: 100,
            file_crc: 7,
            epoch: 3,
            number: n,
            bytes: 120,
            crc: 9,
            index_at: 110,
            newest_ms: -1,
        };
        let manifest = Manifest {
            level: Level::NEWEST,
            log: u128::MAX / 3,
            end: 300,
            needed_from: 200,
            deleted: [("orders".into(), 150)].into(),
            entries: (0..3).map(entry).collect(),
        };
        let bytes = manifest.encode();
        assert_eq!(Manifest::decode(&bytes), Ok(manifest.clone()));
        for at in 0..bytes.len() {
            let mut bad = bytes.clone();
            bad[at] ^= 1;
            assert!(Manifest::decode(&bad).is_err(), "{at}");
            assert!(Manifest::decode(&bytes[..at]).is_err(), "{at}");
        }
        assert_eq!(manifest.entry_at(199).map(|entry| entry.position), Some(100));
        assert_eq!(manifest.entry_at(300), None);
    }
}
