//! Raft storage: the log in a journal, and the state machine with its snapshots.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::{Stream, TryStreamExt as _};
use machine::atomic_file::write_atomically;
use openraft::storage::{EntryResponder, IOFlushed, LogState, RaftLogStorage, RaftStateMachine};
use openraft::type_config::alias::{EntryOf, SnapshotMetaOf};
use openraft::{
    EntryPayload, LogIdOptionExt as _, RaftLogReader, RaftSnapshotBuilder, SnapshotMeta,
};
use parking_lot::{Mutex, RwLock};
use remoting::blocking::spawn_blocking;
use serde::{Deserialize, Serialize};

use super::types::{LogId, NodeId, Outcome, Snapshot, StoredMembership, Types, Vote};
use crate::groups::Groups;
use crate::journal::{self, Journal};

type Entry = EntryOf<Types>;

/// What was purged leaves the file once it has so many bytes.
const REWRITE_BYTES: u64 = 4 * 1024 * 1024;

/// What the journal holds.
#[derive(Serialize, Deserialize)]
pub(super) enum Record {
    Vote(Vote),
    Entry(Entry),
    /// Everything from this index on is void.
    Cut(u64),
    /// Everything up to here is in the snapshot.
    Purged(LogId),
    Committed(Option<LogId>),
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
    vote: Option<Vote>,
    entries: BTreeMap<u64, Entry>,
    purged: Option<LogId>,
    committed: Option<LogId>,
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

    fn last(&self) -> Option<LogId> {
        self.entries.values().next_back().map(|entry| entry.log_id).or(self.purged)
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

    /// The index of the last entry, if the stored vote makes `id` the leader.
    pub(super) fn last_index_as_leader(&self, id: NodeId) -> Option<u64> {
        let state = self.0.state.lock();
        state.vote.filter(|vote| vote.committed && vote.leader_id.node_id == id)?;
        Some(state.last()?.index)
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
    ) -> io::Result<Vec<Entry>> {
        Ok(self.0.state.lock().entries.range(range).map(|(_, entry)| entry.clone()).collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.0.state.lock().vote)
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let state = self.0.state.lock();
        Ok(LogState { last_purged_log_id: state.purged, last_log_id: state.last() })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.write(vec![Record::Vote(*vote)], true).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        // It only spares a start some waiting, so nobody waits for the disk.
        self.write(vec![Record::Committed(committed)], false).await
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.0.state.lock().committed)
    }

    /// Returns only after the flush, although openraft allows more. After a rollback, release 0.5.0 continues its term as
    /// the leader, and would reuse the id of an entry that was sent to a follower and then lost here.
    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let records = entries.into_iter().map(Record::Entry).collect();
        self.write(records, true).await?;
        callback.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.write(vec![Record::Cut(last.next_index())], true).await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        self.write(vec![Record::Purged(log_id)], true).await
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
    last: Option<LogId>,
    membership: StoredMembership,
    pub(super) groups: Groups,
}

impl Applied {
    fn apply(&mut self, entry: Entry) -> Outcome {
        self.last = Some(entry.log_id);
        match entry.payload {
            EntryPayload::Blank => Outcome(Ok(())),
            EntryPayload::Normal(change) => Outcome(self.groups.apply(&change)),
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
                Outcome(Ok(()))
            }
        }
    }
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

    async fn keep(&self, bytes: Vec<u8>) -> io::Result<()> {
        let path = self.path.clone();
        let writing = spawn_blocking(move || write_atomically(&path, &bytes));
        writing.await.map_err(io::Error::other)?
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

/// What a snapshot's bytes are a snapshot of.
fn described(bytes: Vec<u8>) -> io::Result<Snapshot> {
    let applied: Applied = serde_json::from_slice(&bytes)?;
    let meta = SnapshotMeta { last_log_id: applied.last, last_membership: applied.membership };
    Ok(Snapshot { meta, snapshot: bytes })
}

impl RaftSnapshotBuilder<Types> for Machine {
    type SnapshotData = Vec<u8>;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let _writing = self.writing.lock().await;
        let applied = self.applied.read().clone();
        let bytes = serde_json::to_vec(&applied)?;
        self.keep(bytes.clone()).await?;
        described(bytes)
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let applied = self.applied.read();
        Ok((applied.last, applied.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let outcome = self.applied.write().apply(entry);
            if let Some(responder) = responder {
                responder.send(outcome);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        _: &SnapshotMetaOf<Types>,
        bytes: Vec<u8>,
    ) -> io::Result<()> {
        let applied = serde_json::from_slice(&bytes)?;
        let _writing = self.writing.lock().await;
        self.keep(bytes).await?;
        *self.applied.write() = applied;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        match tokio::fs::read(&self.path).await {
            Ok(bytes) => described(bytes).map(Some),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft::StorageError;
    use openraft::testing::log::{StoreBuilder, Suite};
    use openraft::testing::log_id;
    use tempfile::TempDir;

    use super::*;

    struct Fresh;

    impl StoreBuilder<Types, Log, Machine, TempDir> for Fresh {
        async fn build(&self) -> Result<(TempDir, Log, Machine), StorageError<Types>> {
            // In memory, where there is such a place: the suite syncs some thousand times.
            let folder = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
            let log = Log::open(&folder.path().join("log")).unwrap();
            let (machine, _) = Machine::open(&folder.path().join("snapshot")).unwrap();
            Ok((folder, log, machine))
        }
    }

    #[tokio::test]
    async fn it_stores_what_openraft_demands_of_a_store() {
        Box::pin(Suite::test_all(Fresh)).await.unwrap();
    }

    #[tokio::test]
    async fn a_snapshot_that_is_built_meanwhile_does_not_replace_the_leaders() {
        let (_folder, _, mut machine) = Fresh.build().await.unwrap();
        for index in 1..50 {
            let last = Some(log_id::<Types>(1, 1, index));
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
