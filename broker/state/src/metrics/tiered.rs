//! Counters of tiered storage: requests to the object store and their latency, data uploaded and data read.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use remoting::clock;
use store::tier::{ObjectInfo, Remote, RemoteError, Search, Upload};
use telemetry::{Histogram, SERIES_MAX};

use super::names;

/// What groups were given from the object store.
#[derive(Debug, Default)]
pub struct Reads {
    pub by_group: Mutex<BTreeMap<(String, String), Given>>,
    total: AtomicU64,
}

#[derive(Debug)]
pub struct Given {
    pub messages: u64,
    pub times: Histogram,
}

impl Reads {
    /// A group was given so many messages of a topic, for which it waited so long.
    pub fn add(&self, topic: &str, group: &str, messages: usize, took: Duration) {
        self.total.fetch_add(messages as u64, Ordering::Relaxed);
        let mut all = self.by_group.lock();
        let key = (topic.to_owned(), group.to_owned());
        // More would not be shown anyway.
        if all.len() >= SERIES_MAX && !all.contains_key(&key) {
            return;
        }
        let new = || Given { messages: 0, times: Histogram::of(&names::TIER_CALL_TIME) };
        let given = all.entry(key).or_insert_with(new);
        given.messages += messages as u64;
        given.times.observe(ms(took));
    }

    /// Messages that all groups were given.
    pub fn total(&self) -> u64 {
        self.total.load(Ordering::Relaxed)
    }
}

fn ms(took: Duration) -> u64 {
    u64::try_from(took.as_millis()).unwrap_or(u64::MAX)
}

/// What is asked of the object store of a broker, whatever its role.
#[derive(Debug, Default)]
pub struct Counts {
    pub requests: Mutex<BTreeMap<(&'static str, &'static str, bool), Histogram>>,
    pub sent: Mutex<BTreeMap<(&'static str, &'static str), Histogram>>,
    pub received: Mutex<BTreeMap<(&'static str, &'static str), Histogram>>,
    pub searches: Mutex<BTreeMap<(Search, String), Histogram>>,
    pub moved: Mutex<BTreeMap<(String, i32), u64>>,
}

impl Counts {
    /// The store looked for something there.
    pub fn searched(&self, search: Search, topic: &str, took_ms: u64) {
        let mut all = self.searches.lock();
        let key = (search, topic.to_owned());
        if all.len() < SERIES_MAX || all.contains_key(&key) {
            let new = || Histogram::of(&names::TIER_CALL_TIME);
            all.entry(key).or_insert_with(new).observe(took_ms);
        }
    }

    /// Messages of a queue were moved there.
    pub fn moved(&self, topic: &str, queue_id: i32, messages: u64) {
        let mut all = self.moved.lock();
        let key = (topic.to_owned(), queue_id);
        if all.len() < SERIES_MAX || all.contains_key(&key) {
            *all.entry(key).or_default() += messages;
        }
    }

    fn asked<T>(
        &self,
        operation: &'static str,
        kind: &'static str,
        ask: impl FnOnce() -> Result<T, RemoteError>,
    ) -> Result<T, RemoteError> {
        let begun = clock::instant();
        let answer = ask();
        let new = || Histogram::of(&names::TIER_REQUEST_TIME);
        // After each manifest the writer asks for a newer epoch, and hopes for none. Replicas ask for the next manifest.
        let is_as_hoped =
            matches!(kind, "epoch" | "manifest") && matches!(answer, Err(RemoteError::Missing));
        let key = (operation, kind, answer.is_ok() || is_as_hoped);
        self.requests.lock().entry(key).or_insert_with(new).observe(ms(begun.elapsed()));
        answer
    }

    fn sent(&self, operation: &'static str, kind: &'static str, bytes: usize) {
        let new = || Histogram::of(&names::TIER_UPLOADED);
        self.sent.lock().entry((operation, kind)).or_insert_with(new).observe(bytes as u64);
    }
}

/// What kind of object has this name, in RocketMQ's words where it has such.
fn kind(name: &str) -> &'static str {
    match name.split('/').next() {
        Some("segments") => "commit_log",
        Some("manifests") => "manifest",
        Some("epochs") => "epoch",
        _ => "other",
    }
}

/// An object store whose requests are counted.
#[derive(Debug)]
pub struct Measured {
    pub remote: Arc<dyn Remote>,
    pub counts: Arc<Counts>,
}

impl Remote for Measured {
    fn create(&self, name: &str, bytes: &[u8]) -> Result<(), RemoteError> {
        let kind = kind(name);
        self.counts.asked("write", kind, || self.remote.create(name, bytes))?;
        self.counts.sent("write", kind, bytes.len());
        Ok(())
    }

    fn creates_exclusively(&self) -> bool {
        self.remote.creates_exclusively()
    }

    fn upload(&self, name: &str) -> Result<Box<dyn Upload>, RemoteError> {
        let upload = self.remote.upload(name)?;
        Ok(Box::new(MeasuredUpload { upload, kind: kind(name), counts: self.counts.clone() }))
    }

    fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, RemoteError> {
        let kind = kind(name);
        let bytes = self.counts.asked("read", kind, || self.remote.read(name, range))?;
        let new = || Histogram::of(&names::TIER_DOWNLOADED);
        let mut received = self.counts.received.lock();
        received.entry(("read", kind)).or_insert_with(new).observe(bytes.len() as u64);
        drop(received);
        Ok(bytes)
    }

    fn list(&self, folder: &str) -> Result<Vec<ObjectInfo>, RemoteError> {
        self.counts.asked("list", kind(folder), || self.remote.list(folder))
    }

    fn delete(&self, name: &str) -> Result<(), RemoteError> {
        self.counts.asked("delete", kind(name), || self.remote.delete(name))
    }

    fn location(&self) -> String {
        self.remote.location()
    }

    fn piece_bytes(&self) -> u64 {
        self.remote.piece_bytes()
    }

    fn fetch_bytes_max(&self) -> u64 {
        self.remote.fetch_bytes_max()
    }

    fn uncache(&self, name: &str, end: u64) {
        self.remote.uncache(name, end);
    }
}

#[derive(Debug)]
struct MeasuredUpload {
    upload: Box<dyn Upload>,
    kind: &'static str,
    counts: Arc<Counts>,
}

impl Upload for MeasuredUpload {
    fn write(&mut self, bytes: &[u8]) -> Result<(), RemoteError> {
        let upload = &mut self.upload;
        self.counts.asked("write", self.kind, || upload.write(bytes))?;
        self.counts.sent("write", self.kind, bytes.len());
        Ok(())
    }

    fn finish(self: Box<Self>) -> Result<(), RemoteError> {
        let Self { upload, kind, counts } = *self;
        counts.asked("write", kind, || upload.finish())
    }
}

/// Begins to measure a read that may have to wait for the object store.
pub fn begin(may_wait: bool) -> Option<Instant> {
    may_wait.then(clock::instant)
}

#[cfg(test)]
mod tests {
    use store::tier::Directory;

    use super::*;

    #[test]
    fn requests_are_counted_by_operation_kind_and_success() {
        let folder = tempfile::tempdir().unwrap();
        let counts = Arc::new(Counts::default());
        let remote = Arc::new(Directory::new(folder.path()));
        let measured = Measured { remote, counts: counts.clone() };
        measured.create("epochs/1", b"me").unwrap();
        assert!(measured.create("epochs/1", b"me").is_err());
        let mut upload = measured.upload("segments/7").unwrap();
        upload.write(&[7; 2000]).unwrap();
        upload.finish().unwrap();
        assert_eq!(measured.read("segments/7", Some(0..10)).unwrap().len(), 10);
        for missing in ["epochs/2", "segments/8"] {
            measured.read(missing, None).unwrap_err();
        }
        let requests = counts.requests.lock();
        let count = |key: (&'static str, &'static str, bool)| -> u64 {
            requests.get(&key).map_or(0, |times| times.read().0.iter().sum())
        };
        assert_eq!(count(("write", "epoch", true)), 1);
        assert_eq!(count(("write", "epoch", false)), 1);
        assert_eq!(count(("read", "epoch", true)), 1);
        assert_eq!(count(("read", "commit_log", false)), 1);
        assert_eq!(count(("write", "commit_log", true)), 2);
        assert_eq!(count(("read", "commit_log", true)), 1);
        assert_eq!(counts.sent.lock()[&("write", "commit_log")].read().1, 2000);
        assert_eq!(counts.received.lock()[&("read", "commit_log")].read().1, 10);
    }
}
