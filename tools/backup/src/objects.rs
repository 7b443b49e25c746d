//! Reads and writes the objects that are named by their hash.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::sync_channel;

use bytes::Bytes;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;

use crate::error::Error;
use crate::manifest::{ArchivedFile, Digest, Group, LogFile, Object, Tier};
use crate::repository::Repository;

const DATA: &str = "data";
/// The number of objects that one operation, or one group of a backup, transfers at once.
pub(crate) const PARALLEL: usize = 4;
/// The recorded size of an object that exists with wrong contents.
const DAMAGED: u64 = u64::MAX;

/// The objects of a repository.
#[derive(Debug)]
pub(crate) struct Objects<'a> {
    repository: &'a Repository,
    /// The size of each stored object, as far as it is known.
    stored: Mutex<HashMap<Digest, u64>>,
    written_bytes: AtomicU64,
}

/// Queues bytes for an upload, and returns the reference to their object.
pub(crate) type Uploader<'a> = &'a dyn Fn(Vec<u8>) -> Result<Object, Error>;

pub(crate) fn name(digest: Digest) -> String {
    format!("{DATA}/{digest}")
}

impl<'a> Objects<'a> {
    pub(crate) fn new(repository: &'a Repository) -> Self {
        Self { repository, stored: Mutex::default(), written_bytes: AtomicU64::new(0) }
    }

    /// Lists the stored objects with their sizes. Other files in their folder are ignored.
    pub(crate) fn list(&self) -> Result<HashMap<Digest, u64>, Error> {
        let all = self.repository.list(DATA)?.into_iter();
        Ok(all
            .filter_map(|it| Some((Digest::parse(it.name.rsplit('/').next()?)?, it.bytes)))
            .collect())
    }

    /// Updates the list that [`Self::has`] uses.
    pub(crate) fn refresh(&self) -> Result<(), Error> {
        *self.stored.lock() = self.list()?;
        Ok(())
    }

    /// Whether the object is stored with the right size, and has not been found damaged.
    pub(crate) fn has(&self, object: Object) -> bool {
        self.stored.lock().get(&object.sha256) == Some(&object.bytes)
    }

    pub(crate) fn written_bytes(&self) -> u64 {
        self.written_bytes.load(Ordering::Relaxed)
    }

    /// Reads an object and checks its hash.
    pub(crate) fn read(&self, object: Object) -> Result<Bytes, Error> {
        let name = name(object.sha256);
        let Some(bytes) = self.repository.read(&name)? else {
            self.stored.lock().remove(&object.sha256);
            return Err(Error::damaged(name, "is missing"));
        };
        if Object::of(&bytes) == object {
            return Ok(bytes);
        }
        self.stored.lock().insert(object.sha256, DAMAGED);
        Err(if bytes.len() as u64 == object.bytes {
            Error::damaged(name, "does not match its checksum")
        } else {
            Error::damaged(name, format!("has {} bytes instead of {}", bytes.len(), object.bytes))
        })
    }

    /// Reads and concatenates the parts of a value.
    pub(crate) fn read_parts(&self, parts: &[Object]) -> Result<Vec<u8>, Error> {
        Ok(in_parallel(parts, |part| self.read(*part))?.concat())
    }

    pub(crate) fn read_json<T: DeserializeOwned>(&self, object: Object) -> Result<T, Error> {
        serde_json::from_slice(&self.read(object)?)
            .map_err(|error| Error::damaged(name(object.sha256), format!("is malformed: {error}")))
    }

    pub(crate) fn log_files(&self, group: &Group) -> Result<Vec<LogFile>, Error> {
        in_parallel(&group.log, |object| self.read_json(*object))
    }

    pub(crate) fn archived_files(&self, group: &Group) -> Result<Vec<ArchivedFile>, Error> {
        in_parallel(&Tier::ALL.map(|tier| group.lists(tier)).concat(), |object| {
            self.read_json(*object)
        })
    }

    /// Every object that the copy of a group consists of.
    pub(crate) fn used_by(&self, group: &Group) -> Result<Vec<Object>, Error> {
        let pieces = self.log_files(group)?.into_iter().flat_map(|file| file.pieces);
        let parts = self.archived_files(group)?.into_iter().flat_map(|file| file.parts);
        let roots = group.roots().map(|(object, _)| object);
        Ok(roots.chain(pieces.map(|piece| piece.object)).chain(parts).collect())
    }

    /// Runs `work` while threads store the objects that it passes to its uploader. With `checks`, an object that is
    /// already stored is read back, and replaced if it is damaged.
    pub(crate) fn with_uploads<T>(
        &self,
        checks: bool,
        work: impl FnOnce(Uploader<'_>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let (sender, receiver) = sync_channel::<(Object, Vec<u8>)>(0);
        let receiver = Mutex::new(receiver);
        let failure = Mutex::new(None);
        let next = || receiver.lock().recv().ok();
        let value = std::thread::scope(|threads| {
            for _ in 0..PARALLEL {
                threads.spawn(|| {
                    while let Some((object, bytes)) = next() {
                        if let Err(error) = self.write(object, &bytes, checks) {
                            *failure.lock() = Some(error);
                        }
                    }
                });
            }
            // The threads end when this closure drops the sender.
            let sender = sender;
            work(&|bytes| {
                failure.lock().take().map_or(Ok(()), Err)?;
                let object = Object::of(&bytes);
                sender.send((object, bytes)).expect("the receiver outlives the sender");
                Ok(object)
            })
        })?;
        failure.into_inner().map_or(Ok(value), Err)
    }

    fn write(&self, object: Object, bytes: &[u8], checks: bool) -> Result<(), Error> {
        if checks && self.has(object) {
            intact(self.read(object))?;
        }
        let name = name(object.sha256);
        let stored = self.stored.lock().get(&object.sha256).copied();
        match stored {
            Some(size) if size == object.bytes => return Ok(()),
            Some(_) => self.repository.delete(&name)?,
            None => {}
        }
        self.repository.upload(&name, bytes)?;
        self.stored.lock().insert(object.sha256, object.bytes);
        self.written_bytes.fetch_add(object.bytes, Ordering::Relaxed);
        Ok(())
    }
}

/// Turns the error of a damaged or missing object into `None`.
pub(crate) fn intact<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(Error::Damaged { .. }) => Ok(None),
        result => result.map(Some),
    }
}

/// Applies `work` to each item, [`PARALLEL`] items at a time, and returns the results in their order.
pub(crate) fn in_parallel<I: Sync, T: Send>(
    items: &[I],
    work: impl Fn(&I) -> Result<T, Error> + Sync,
) -> Result<Vec<T>, Error> {
    let mut results = Vec::with_capacity(items.len());
    for items in items.chunks(PARALLEL) {
        for result in on_threads(items, &work) {
            results.push(result?);
        }
    }
    Ok(results)
}

/// Applies `work` to each item on a thread of its own.
pub(crate) fn on_threads<I: Send, T: Send>(
    items: impl IntoIterator<Item = I>,
    work: impl Fn(I) -> T + Sync,
) -> Vec<T> {
    let work = &work;
    std::thread::scope(|threads| {
        let running: Vec<_> = items.into_iter().map(|it| threads.spawn(move || work(it))).collect();
        let results = running.into_iter().map(|thread| thread.join());
        results.map(|it| it.unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
    })
}
