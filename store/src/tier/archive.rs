//! Copies uploaded log files into a backup, and from a backup to the object store of a restored broker.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use machine::atomic_file::write_atomically;

use crate::shared::{Core, Store};
use crate::tier::load::LOG_ID;
use crate::tier::manifest::{EPOCHS, MANIFESTS, Manifest, SEGMENTS, Version, epoch_name};
use crate::tier::object::{Index, Run};
use crate::tier::remote::Remote;
use crate::tier::takeover::random;

/// A list of uploaded log files, or of kept files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Archive(pub(crate) Manifest);

/// One object of an [`Archive`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchivedObject {
    pub name: String,
    pub bytes: u64,
    /// The CRC32 of the whole object.
    pub crc: u32,
    /// The index is the rest of the object from this byte on.
    pub index_at: u64,
}

/// Consecutive messages of one queue in an [`ArchivedObject`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchivedRun {
    pub topic: Arc<str>,
    pub queue_id: i32,
    pub offsets: Range<i64>,
    /// The log position of the first message.
    pub position: u64,
    /// The store times of the first and the last message.
    pub first_ms: i64,
    pub newest_ms: i64,
    /// The ranges of the object that have the messages. Each consists of whole records.
    pub blocks: Vec<Range<u64>>,
}

impl ArchivedRun {
    /// Decodes the index of an object. Light queues, and records that belong to no queue, are left out.
    pub fn decode_all(index: &[u8]) -> io::Result<Vec<Self>> {
        let runs = Index::decode(index)?.runs.into_iter();
        Ok(runs.filter(|run| run.end > run.first && !run.is_light()).map(Self::of).collect())
    }

    fn of(run: Run) -> Self {
        let mut end = u64::from(run.start);
        let blocks = run.blocks.iter().map(|block| {
            end += u64::from(block.bytes);
            end - u64::from(block.bytes)..end
        });
        let blocks = blocks.collect();
        let Run { topic, queue_id, first, end, position, first_ms, newest_ms, .. } = run;
        Self { topic, queue_id, offsets: first..end, position, first_ms, newest_ms, blocks }
    }
}

impl Archive {
    pub fn encode(&self) -> Vec<u8> {
        self.0.encode()
    }

    pub fn decode(bytes: &[u8]) -> io::Result<Self> {
        Ok(Self(Manifest::decode(bytes)?))
    }

    /// The objects, in log order.
    pub fn objects(&self) -> impl Iterator<Item = ArchivedObject> + '_ {
        let entries = self.0.entries.iter();
        entries.map(|it| ArchivedObject {
            name: it.name(),
            bytes: it.bytes,
            crc: it.crc,
            index_at: it.index_at,
        })
    }

    /// Whether the broker has ever had tiered storage.
    pub fn is_in_use(&self) -> bool {
        self.0.log != 0
    }

    /// Whether a message of a topic at this log position was deleted with the topic.
    pub fn is_deleted(&self, topic: &str, position: u64) -> bool {
        self.0.is_deleted(topic, position)
    }

    /// Whether a restore into `root` may write to `remote`: it is empty, or an interrupted restore into `root` claimed it.
    pub fn may_claim(remote: &dyn Remote, root: &Path) -> io::Result<bool> {
        match remote.list(EPOCHS)?.as_slice() {
            [] => Ok(remote.list(MANIFESTS)?.is_empty() && remote.list(SEGMENTS)?.is_empty()),
            [only] => {
                let id = std::fs::read_to_string(root.join(LOG_ID)).unwrap_or_default();
                Ok(remote.read(&only.name, None)? == epoch_text(id.trim()).as_bytes())
            }
            _ => Ok(false),
        }
    }

    /// Writes this archive to `remote` under a new log id, as the archive of the store in `root`. `upload` creates each
    /// object.
    pub fn install<E: From<io::Error>>(
        &self,
        remote: &dyn Remote,
        root: &Path,
        mut upload: impl FnMut(&ArchivedObject) -> Result<(), E>,
    ) -> Result<(), E> {
        let log = random();
        let epoch = self.0.entries.iter().map(|entry| entry.epoch).max().unwrap_or(1);
        claim(remote, root, log, epoch)?;
        self.objects().try_for_each(|object| upload(&object))?;
        let manifest = Manifest { log, ..self.0.clone() }.encode();
        let name = Version { epoch, number: 1 }.to_string();
        Ok(remote.create(&name, &manifest).map_err(io::Error::from)?)
    }
}

/// Removes the objects of an interrupted restore, and creates the first epoch.
fn claim(remote: &dyn Remote, root: &Path, log: u128, epoch: u64) -> io::Result<()> {
    if !Archive::may_claim(remote, root)? {
        let location = remote.location();
        return Err(io::Error::other(format!("another broker has begun to use {location}")));
    }
    // The epoch is deleted last, because it shows that the other objects belong to this restore.
    for folder in [MANIFESTS, SEGMENTS, EPOCHS] {
        remote.list(folder)?.iter().try_for_each(|object| remote.delete(&object.name))?;
    }
    let id = format!("{log:032x}");
    write_atomically(&root.join(LOG_ID), format!("{id}\n").as_bytes())?;
    Ok(remote.create(&epoch_name(epoch), epoch_text(&id).as_bytes())?)
}

fn epoch_text(log_id: &str) -> String {
    format!("term=0 time=0 word={log_id}\n")
}

impl Core {
    /// The uploaded log files that end at or before `position`.
    pub(crate) fn archive_before(&self, position: u64) -> io::Result<Archive> {
        let Some(tier) = &self.tier else { return Ok(Archive::default()) };
        if !tier.known.load(Ordering::Acquire) {
            let location = tier.settings.remote.location();
            return Err(io::Error::other(format!(
                "the broker has not been able to list the messages in its object store {location}"
            )));
        }
        let mut manifest = tier.catalog.read().manifest.clone();
        // The local log has the later topic deletions.
        manifest.cut(position);
        manifest.end = manifest.entries.last().map_or(0, |last| last.end());
        Ok(Archive(manifest))
    }
}

impl Store {
    /// Reads a range of an object in this store's tiered storage. The name must come from an [`Archive`].
    pub fn read_archived(&self, name: &str, range: Range<u64>) -> io::Result<Bytes> {
        let tier = self.core.tier.as_ref();
        let tier = tier.ok_or_else(|| io::Error::other("the broker has no tiered storage"))?;
        Ok(tier.settings.remote.read(name, Some(range))?)
    }
}
