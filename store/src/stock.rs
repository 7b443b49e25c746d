//! The small files a stock broker keeps in the root of its store: `lock` and `checkpoint`.
//!
//! The directory of a stock broker opens without conversion, and the queues are built from its log. A queue whose
//! messages have all expired takes its next offset from the stock consume queues, which are moved aside once that
//! offset is saved.
//!
//! `Store::close_for_stock` prepares the move back; a plain `close` does not. It writes a checkpoint and the stock
//! consume queues byte for byte, including batch consume queues, which have one unit per record. A stock broker cannot
//! read a Kafka batch, so `Store::copy_opened` writes a store without any.

pub(crate) mod batches;
pub mod dledger;
pub(crate) mod export;
pub mod files;
mod gaps;
pub(crate) mod index;
pub(crate) mod new_log;
mod opened;
pub(crate) mod queues;

use std::collections::BTreeSet;
use std::fs::{File, Metadata, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use rustix::fs::FlockOperation;

use crate::error::OpenError;
use crate::log::segment::sync_dir;

/// The lock on the store directory, held while the store is open. It also excludes stock brokers.
#[derive(Debug)]
pub(crate) struct Lock {
    /// The lock file. It is an `Option` so that `drop` can close it while the mutex `HELD` is locked.
    file: Option<File>,
    key: Key,
}

/// The device and inode number of a file.
type Key = (u64, u64);

/// The lock files that this process has open. They are opened and closed under this mutex, because the inode of a closed
/// file may be reused at once, and closing a second descriptor of a file releases its POSIX record lock.
static HELD: parking_lot::Mutex<BTreeSet<Key>> = parking_lot::Mutex::new(BTreeSet::new());

impl Lock {
    pub(crate) fn take(root: &Path) -> Result<Lock, OpenError> {
        let path = root.join("lock");
        let io = |what| OpenError::io(what, &path);
        let in_use = || OpenError::InUse(root.to_path_buf());
        let key_of = |about: &Metadata| (about.dev(), about.ino());
        let mut held = HELD.lock();
        if std::fs::metadata(&path).is_ok_and(|about| held.contains(&key_of(&about))) {
            return Err(in_use());
        }
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&path)
            .map_err(io("open"))?;
        let key = key_of(&file.metadata().map_err(io("lock"))?);
        // Take a POSIX record lock, as RocketMQ does. Such a lock does not exclude a second store in the same process, so
        // `HELD` tracks those. An additional `flock` would conflict with the record lock on NFS and SMB.
        match rustix::fs::fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(rustix::io::Errno::AGAIN | rustix::io::Errno::ACCESS) => return Err(in_use()),
            Err(error) => return Err(io("lock")(error.into())),
        }
        file.write_all_at(b"lock", 0).map_err(io("write"))?;
        held.insert(key);
        Ok(Lock { file: Some(file), key })
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        let mut held = HELD.lock();
        held.remove(&self.key);
        drop(self.file.take());
    }
}

/// Keeps brokers from opening a store while another process reads it. It creates and changes no file.
#[derive(Debug)]
pub struct ReadLock {
    _file: Option<File>,
}

impl ReadLock {
    pub fn take(root: &Path) -> Result<ReadLock, OpenError> {
        let path = root.join("lock");
        let in_use = || OpenError::InUse(root.to_path_buf());
        let held = HELD.lock();
        let Ok(about) = std::fs::metadata(&path) else { return Ok(ReadLock { _file: None }) };
        if held.contains(&(about.dev(), about.ino())) {
            return Err(in_use());
        }
        let file = File::open(&path).map_err(OpenError::io("open", &path))?;
        match rustix::fs::fcntl_lock(&file, FlockOperation::NonBlockingLockShared) {
            Ok(()) => Ok(ReadLock { _file: Some(file) }),
            Err(rustix::io::Errno::AGAIN | rustix::io::Errno::ACCESS) => Err(in_use()),
            Err(error) => Err(OpenError::io("lock", &path)(error.into())),
        }
    }
}

/// The positions and times a stock broker starts its recovery from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Checkpoint {
    pub log_timestamp: i64,
    /// 0 while the stock consume queues are out of date, which makes a stock broker rebuild them from the whole log.
    pub queues_timestamp: i64,
    pub index_timestamp: i64,
    pub master_flushed: i64,
    pub confirmed: i64,
}

const CHECKPOINT_BYTES: usize = 4096;

impl Checkpoint {
    pub fn read(root: &Path) -> io::Result<Option<Checkpoint>> {
        let bytes = match std::fs::read(root.join("checkpoint")) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let mut fields = bytes.as_chunks::<8>().0.iter().map(|field| i64::from_be_bytes(*field));
        let mut next = || fields.next().unwrap_or(0);
        Ok(Some(Checkpoint {
            log_timestamp: next(),
            queues_timestamp: next(),
            index_timestamp: next(),
            master_flushed: next(),
            confirmed: next(),
        }))
    }

    pub(crate) fn encode(&self) -> [u8; CHECKPOINT_BYTES] {
        let mut bytes = [0; CHECKPOINT_BYTES];
        let fields = [
            self.log_timestamp,
            self.queues_timestamp,
            self.index_timestamp,
            self.master_flushed,
            self.confirmed,
        ];
        for (slot, field) in bytes.as_chunks_mut::<8>().0.iter_mut().zip(fields) {
            *slot = field.to_be_bytes();
        }
        bytes
    }

    /// Overwrites `checkpoint` in place, as RocketMQ does. A torn write is harmless, because FerroMQ does not rely on it.
    pub(crate) fn write(&self, root: &Path) -> io::Result<()> {
        let file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .open(root.join("checkpoint"))?;
        file.write_all_at(&self.encode(), 0)?;
        file.sync_data()?;
        sync_dir(root)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_may_get_the_inode_of_one_that_ends_meanwhile() {
        let open_and_remove = || {
            for _ in 0..2000 {
                let folder = tempfile::tempdir().unwrap();
                let lock = Lock::take(folder.path()).unwrap();
                let again = Lock::take(folder.path());
                assert!(matches!(again, Err(OpenError::InUse(_))), "{again:?}");
                drop((folder, lock));
            }
        };
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(open_and_remove);
            }
        });
    }
}
