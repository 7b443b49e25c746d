//! Raft storage: the log in a journal, and the state machine with its snapshots.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::io::{self, Cursor};
use std::ops::RangeBounds;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use machine::atomic_file::write_atomically;
use openraft::storage::{LogFlushed, LogState, RaftLogStorage, RaftStateMachine, Snapshot};
use openraft::{
    EntryPayload, LogId, RaftLogReader, RaftSnapshotBuilder, SnapshotMeta, StorageError,
    StorageIOError, StoredMembership, Vote,
};
use parking_lot::{Mutex, RwLock};
use remoting::blocking::spawn_blocking;
use serde::{Deserialize, Serialize};

use super::{Member, NodeId, Outcome, Types};
use crate::groups::Groups;
use crate::journal::{self, Journal};

type Entry = openraft::Entry<Types>;
type Failed = StorageError<NodeId>;

/// What was purged leaves the file once it has so many bytes.
const REWRITE_BYTES: u64 = 4 * 1024 * 1024;

/// What the journal holds.
#[derive(Serialize, Deserialize)]
enum Record {
    Vote(Vote<NodeId>),
    Entry(Entry),
    /// Everything from this index on is void.
    Cut(u64),
    /// Everything up to here is in the snapshot.
    Purged(LogId<NodeId>),
    Committed(Option<LogId<NodeId>>),
}

/// The log of one controller; clones share it.
#[derive(Clone, Debug)]
pub(super) struct Log(Arc<Kept>);

#[derive(Debug)]
struct Kept {
    /// Held during a write, which can wait for the disk. Readers therefore take only `state`.
    journal: Mutex<Journal>,
    state: Mutex<State>,
}

/// The journal's records folded.
#[derive(Debug, Default)]
struct State {
    vote: Option<Vote<NodeId>>,
    entries: BTreeMap<u64, Entry>,
    purged: Option<LogId<NodeId>>,
    committed: Option<LogId<NodeId>>,
}

impl State {
    fn of(records: &[Vec<u8>]) -> io::Result<Self> {
        let mut state = Self::default();
        for record in records {
            state.take(serde_json::from_slice(record)?);
        }
        Ok(state)
    }

    fn take(&mut self, record: Record) {
        match record {
            Record::Vote(vote) => self.vote = Some(vote),
            Record::Entry(entry) => {
                self.entries.insert(entry.log_id.index, entry);
            }
            Record::Cut(index) => {
                self.entries.split_off(&index);
            }
            Record::Purged(id) => {
                self.entries = self.entries.split_off(&(id.index + 1));
                self.purged = Some(id);
            }
            Record::Committed(id) => self.committed = id,
        }
    }

    fn records(&self) -> Vec<Record> {
        let vote = self.vote.map(Record::Vote);
        let purged = self.purged.map(Record::Purged);
        let entries = self.entries.values().cloned().map(Record::Entry);
        let committed = [Record::Committed(self.committed)];
        vote.into_iter().chain(purged).chain(entries).chain(committed).collect()
    }
}

impl Log {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let (journal, records) = Journal::open(path)?;
        let state = State::of(&records)?;
        Ok(Self(Arc::new(Kept { journal: Mutex::new(journal), state: Mutex::new(state) })))
    }

    /// Whether nothing was ever written here.
    pub(super) fn is_empty(&self) -> bool {
        let state = self.0.state.lock();
        state.vote.is_none() && state.entries.is_empty() && state.purged.is_none()
    }

    /// Writes the records, in the order of the calls, and takes them into account.
    async fn write(&self, records: Vec<Record>, sync: bool) -> io::Result<()> {
        let log = self.0.clone();
        let writing = spawn_blocking(move || {
            let bytes = encoded(&records)?;
            let mut journal = log.journal.lock();
            journal.append(&bytes, sync)?;
            let mut state = log.state.lock();
            records.into_iter().for_each(|record| state.take(record));
            let all = (journal.bytes > REWRITE_BYTES).then(|| state.records());
            drop(state);
            if let Some(all) = all {
                let whole = encoded(&all)?;
                // Not worth the trouble unless most of it is void.
                if whole.iter().map(Vec::len).sum::<usize>() as u64 * 2 < REWRITE_BYTES {
                    journal.replace(&whole)?;
                }
            }
            Ok(())
        });
        writing.await.map_err(io::Error::other)?
    }
}

fn encoded(records: &[Record]) -> io::Result<Vec<Vec<u8>>> {
    records.iter().map(|record| Ok(serde_json::to_vec(record)?)).collect()
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: R,
    ) -> Result<Vec<Entry>, Failed> {
        Ok(self.0.state.lock().entries.range(range).map(|(_, entry)| entry.clone()).collect())
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, Failed> {
        let state = self.0.state.lock();
        let last = state.entries.values().next_back().map(|entry| entry.log_id);
        let purged = state.purged;
        Ok(LogState { last_purged_log_id: purged, last_log_id: last.or(purged) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote<NodeId>) -> Result<(), Failed> {
        let written = self.write(vec![Record::Vote(*vote)], true).await;
        written.map_err(|error| StorageIOError::write_vote(&error).into())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote<NodeId>>, Failed> {
        Ok(self.0.state.lock().vote)
    }

    async fn save_committed(&mut self, committed: Option<LogId<NodeId>>) -> Result<(), Failed> {
        // It only spares a start some waiting, so nobody waits for the disk.
        let written = self.write(vec![Record::Committed(committed)], false).await;
        written.map_err(|error| StorageIOError::write_logs(&error).into())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId<NodeId>>, Failed> {
        Ok(self.0.state.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<Types>) -> Result<(), Failed>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let records = entries.into_iter().map(Record::Entry).collect();
        let written = self.write(records, true).await;
        let failed = written.as_ref().err().map(|error| StorageIOError::write_logs(error).into());
        callback.log_io_completed(written);
        failed.map_or(Ok(()), Err)
    }

    async fn truncate(&mut self, log_id: LogId<NodeId>) -> Result<(), Failed> {
        let written = self.write(vec![Record::Cut(log_id.index)], true).await;
        written.map_err(|error| StorageIOError::write_logs(&error).into())
    }

    async fn purge(&mut self, log_id: LogId<NodeId>) -> Result<(), Failed> {
        let written = self.write(vec![Record::Purged(log_id)], true).await;
        written.map_err(|error| StorageIOError::write_logs(&error).into())
    }
}

/// The table, as far as the log was applied.
#[derive(Clone, Debug)]
pub(super) struct Machine {
    path: PathBuf,
    applied: Arc<RwLock<Applied>>,
    /// openraft builds a snapshot in a task of its own, also while it installs the leader's. The file must not go back.
    writing: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Applied {
    last: Option<LogId<NodeId>>,
    membership: StoredMembership<NodeId, Member>,
    pub(super) groups: Groups,
}

impl Machine {
    /// The table as the last snapshot has it.
    pub(super) fn open(path: &Path) -> io::Result<(Self, Arc<RwLock<Applied>>)> {
        let applied = match std::fs::read(path) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| {
                let text = format!("cannot use {}: {error}", path.display());
                io::Error::new(io::ErrorKind::InvalidData, text)
            })?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Applied::default(),
            Err(error) => return Err(error),
        };
        let applied = Arc::new(RwLock::new(applied));
        Ok((
            Self { path: path.to_owned(), applied: applied.clone(), writing: Arc::default() },
            applied,
        ))
    }

    #[expect(clippy::result_large_err, reason = "openraft defines the error")]
    async fn keep(&self, bytes: Vec<u8>) -> Result<(), Failed> {
        let path = self.path.clone();
        let writing = spawn_blocking(move || write_atomically(&path, &bytes));
        let written = writing.await.map_err(io::Error::other).flatten();
        written.map_err(|error| StorageIOError::write_snapshot(None, &error).into())
    }
}

/// A summary of a controller's log and snapshot.
#[derive(Debug)]
pub(crate) struct Contents {
    /// The controllers that vote, by the newest entry.
    pub(crate) voters: BTreeSet<NodeId>,
    /// A broker has registered at some time.
    pub(crate) has_groups: bool,
}

impl Contents {
    /// Reads the two files without changing them.
    pub(super) fn read(log: &Path, snapshot: &Path) -> io::Result<Self> {
        let state = State::of(&journal::read(log)?)?;
        let (_, applied) = Machine::open(snapshot)?;
        let applied = applied.read();
        let mut voters = applied.membership.voter_ids().collect();
        let mut has_groups = applied.groups.iter().next().is_some();
        let applied_to = applied.last.map_or(0, |last| last.index + 1);
        for (_, entry) in state.entries.range(applied_to..) {
            match &entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Normal(_) => has_groups = true,
                EntryPayload::Membership(membership) => voters = membership.voter_ids().collect(),
            }
        }
        Ok(Self { voters, has_groups })
    }
}

fn unreadable(error: &serde_json::Error) -> Failed {
    StorageIOError::read_snapshot(None, error).into()
}

/// What a snapshot's bytes are a snapshot of.
#[expect(clippy::result_large_err, reason = "openraft wants its error as it is")]
fn described(bytes: Vec<u8>) -> Result<Snapshot<Types>, Failed> {
    let applied: Applied = serde_json::from_slice(&bytes).map_err(|error| unreadable(&error))?;
    let snapshot_id = applied.last.map_or_else(|| "empty".to_owned(), |last| last.to_string());
    let meta = SnapshotMeta {
        last_log_id: applied.last,
        last_membership: applied.membership,
        snapshot_id,
    };
    Ok(Snapshot { meta, snapshot: Box::new(Cursor::new(bytes)) })
}

impl RaftSnapshotBuilder<Types> for Machine {
    async fn build_snapshot(&mut self) -> Result<Snapshot<Types>, Failed> {
        let _writing = self.writing.lock().await;
        let applied = self.applied.read().clone();
        let bytes = serde_json::to_vec(&applied).map_err(|error| unreadable(&error))?;
        self.keep(bytes.clone()).await?;
        described(bytes)
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotBuilder = Self;

    async fn applied_state(
        &mut self,
    ) -> Result<(Option<LogId<NodeId>>, StoredMembership<NodeId, Member>), Failed> {
        let applied = self.applied.read();
        Ok((applied.last, applied.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Outcome>, Failed>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let mut applied = self.applied.write();
        let outcomes = entries.into_iter().map(|entry| {
            applied.last = Some(entry.log_id);
            match entry.payload {
                EntryPayload::Blank => Outcome(Ok(())),
                EntryPayload::Normal(change) => Outcome(applied.groups.apply(&change)),
                EntryPayload::Membership(membership) => {
                    applied.membership = StoredMembership::new(Some(entry.log_id), membership);
                    Outcome(Ok(()))
                }
            }
        });
        Ok(outcomes.collect())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<Cursor<Vec<u8>>>, Failed> {
        Ok(Box::default())
    }

    async fn install_snapshot(
        &mut self,
        _: &SnapshotMeta<NodeId, Member>,
        snapshot: Box<Cursor<Vec<u8>>>,
    ) -> Result<(), Failed> {
        let bytes = snapshot.into_inner();
        let applied = serde_json::from_slice(&bytes).map_err(|error| unreadable(&error))?;
        let _writing = self.writing.lock().await;
        self.keep(bytes).await?;
        *self.applied.write() = applied;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<Types>>, Failed> {
        match tokio::fs::read(&self.path).await {
            Ok(bytes) => described(bytes).map(Some),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(StorageIOError::read_snapshot(None, &error).into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft::testing::{StoreBuilder, Suite};
    use tempfile::TempDir;

    use super::*;

    struct Fresh;

    impl StoreBuilder<Types, Log, Machine, TempDir> for Fresh {
        async fn build(&self) -> Result<(TempDir, Log, Machine), Failed> {
            // In memory, where there is such a place: the suite syncs some thousand times.
            let folder = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
            let log = Log::open(&folder.path().join("log")).unwrap();
            let (machine, _) = Machine::open(&folder.path().join("snapshot")).unwrap();
            Ok((folder, log, machine))
        }
    }

    #[test]
    fn it_stores_what_openraft_demands_of_a_store() {
        Suite::test_all(Fresh).unwrap();
    }

    #[tokio::test]
    async fn a_snapshot_that_is_built_meanwhile_does_not_replace_the_leaders() {
        let (_folder, _, mut machine) = Fresh.build().await.unwrap();
        for index in 1..50 {
            let last = Some(LogId { index, ..LogId::default() });
            let bytes = serde_json::to_vec(&Applied { last, ..Applied::default() }).unwrap();
            let Snapshot { meta, snapshot } = described(bytes).unwrap();
            let mut builder = machine.get_snapshot_builder().await;
            tokio::try_join!(machine.install_snapshot(&meta, snapshot), builder.build_snapshot())
                .unwrap();
            let kept = machine.get_current_snapshot().await.unwrap().unwrap();
            assert_eq!(kept.meta.last_log_id, last);
        }
    }
}
