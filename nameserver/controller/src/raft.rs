//! Raft consensus between the controllers. Only this module and those below it use openraft.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use machine::atomic_file::write_atomically;
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::raft::{SnapshotResponse, VoteRequest};
use openraft::{ChangeMembers, ReadPolicy, ServerState, SnapshotPolicy};
use parking_lot::{Mutex, RwLock};
use remoting::clock;
use remoting::pool::Pool;
use remoting::process::Shutdown;
use serde::Serialize;
use tracing::{debug, error, info, warn};

use self::chunks::{Chunk, Transfer};
use self::messages::{AppendReply, Asked, Envelope, Hello, Reply, To};
use self::network::Links;
use self::storage::{Applied, Contents, Log, Machine};
use self::types::{Member, NodeId, Types};
use crate::changes::Changes;
use crate::groups::{Change, Groups, Refused};

pub(crate) use self::network::CODE;

mod absence;
mod chunks;
#[cfg(test)]
mod golden;
mod messages;
mod network;
mod storage;
mod types;

const LOG: &str = "log";
const SNAPSHOT: &str = "snapshot.json";

/// How often a leader is heard of.
const HEARTBEAT_MS: u64 = 200;
/// A follower votes for no other for the longer of these times, which has to exceed `LEADING_MS`. It then waits for a time
/// between the two before it stands itself.
const ELECTION_MS: (u64, u64) = (600, 1100);
/// A leader that has not heard of most controllers for so long no longer speaks for them.
///
/// Less than what lies between the end of a master's lease (2 s) and its replacement (3 s).
pub(crate) const LEADING_MS: i64 = 800;
/// A change that is not agreed on in this time is given up; it may still happen.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(4);
/// Changes between two snapshots.
const SNAPSHOT_EVERY: u64 = 5000;
/// The time between two checks for new controllers.
const TAKE_IN_PERIOD: Duration = Duration::from_secs(2);

/// The controllers, as the configuration names them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Members {
    pub(crate) group: String,
    pub(crate) own: String,
    /// Addresses by name.
    pub(crate) all: BTreeMap<String, String>,
    /// They are named by the keys of jRaft.
    pub(crate) is_jraft: bool,
}

/// Why nothing was agreed on.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NotAgreed {
    #[error("The controller is not in leader state")]
    NotLeader,
    #[error(transparent)]
    Refused(#[from] Refused),
    #[error("a majority of the controllers did not confirm the change within {CHANGE_TIMEOUT:?}")]
    Timeout,
    #[error("the controller cannot write its log: {0}")]
    Failed(String),
}

/// One controller's part in the agreement.
pub(crate) struct Agreement {
    raft: openraft::Raft<Types, Machine>,
    /// Belongs to the directory: if that is lost, so is all that was promised in its name.
    id: NodeId,
    applied: Arc<RwLock<Applied>>,
    log: Log,
    links: Arc<Links>,
    transfer: Mutex<Transfer>,
    started: Instant,
    /// When most controllers last confirmed that this one leads; `i64::MIN` if none did.
    confirmed: AtomicI64,
    /// This controller could lead alone, and must not before it has seen the logs of the others.
    is_held: AtomicBool,
    /// Why the Raft task has stopped. Only a restart brings it back.
    failure: OnceLock<String>,
    pub(crate) changes: Changes,
}

impl std::fmt::Debug for Agreement {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Agreement").field("members", &self.links.members).finish_non_exhaustive()
    }
}

impl Agreement {
    pub(crate) async fn open(
        folder: &Path,
        members: Members,
        pool: Arc<Pool>,
    ) -> anyhow::Result<Arc<Self>> {
        std::fs::create_dir_all(folder)?;
        let id = identity(&folder.join("id"))?;
        let log = Log::open(&folder.join(LOG))?;
        let (machine, applied) = Machine::open(&folder.join(SNAPSHOT))?;
        let is_alone = contents(folder)?.voters == BTreeSet::from([id]);
        let is_held = AtomicBool::new(is_alone && members.is_jraft);
        let config = openraft::Config {
            cluster_name: members.group.clone(),
            heartbeat_interval: HEARTBEAT_MS,
            election_timeout_min: ELECTION_MS.0,
            election_timeout_max: ELECTION_MS.1,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(SNAPSHOT_EVERY),
            install_snapshot_timeout: 5000,
            // The pause after a failed request to a follower. Three equal values keep it constant.
            backoff: Some("500ms 500ms 500ms".to_owned()),
            // `resume_leading` does this, and does not depose a successor.
            enable_leader_restore: Some(false),
            // A follower that is restored from a volume snapshot must not stay behind until the next election.
            allow_log_reversion: Some(true),
            ..Default::default()
        };
        let links = Arc::new(Links { members, pool, absences: Mutex::default() });
        let config = Arc::new(config.validate()?);
        let raft = openraft::Raft::new(id, config, links.clone(), log.clone(), machine).await?;
        Ok(Arc::new(Self {
            raft,
            id,
            applied,
            log,
            links,
            transfer: Mutex::default(),
            started: clock::instant(),
            confirmed: AtomicI64::new(i64::MIN),
            is_held,
            failure: OnceLock::new(),
            changes: Changes::default(),
        }))
    }

    pub(crate) fn members(&self) -> &Members {
        &self.links.members
    }

    /// Milliseconds since the start of this controller.
    pub(crate) fn now(&self) -> i64 {
        i64::try_from(self.started.elapsed().as_millis()).unwrap_or(i64::MAX)
    }

    /// Why this controller takes no part any more, if it has stopped.
    pub(crate) fn failure(&self) -> Option<&str> {
        self.failure.get().map(String::as_str)
    }

    /// How many other controllers do not answer. Only the leader calls all of them, so the others report none.
    pub(crate) fn absent(&self) -> usize {
        if self.leads() { self.links.absences.lock().count() } else { 0 }
    }

    /// Who leads the controllers, as far as this one knows.
    pub(crate) fn leader(&self) -> Option<Member> {
        if self.failure().is_some() || self.is_held.load(Ordering::Relaxed) {
            return None;
        }
        let metrics = self.raft.metrics().borrow_watched().clone();
        let leader = metrics.current_leader?;
        let known = metrics.membership_config.get_node(&leader)?;
        // The configuration may have moved it since.
        let address = self.members().all.get(&known.name).unwrap_or(&known.address);
        Some(Member { name: known.name.clone(), address: address.clone() })
    }

    /// Whether this controller leads, and most of the others have said so lately.
    pub(crate) fn leads(&self) -> bool {
        let confirmed = self.confirmed.load(Ordering::Relaxed);
        confirmed != i64::MIN && self.now() - confirmed <= LEADING_MS
    }

    /// What this controller is to the others, as RocketMQ numbers it.
    pub(crate) fn role(&self) -> i64 {
        match self.raft.metrics().borrow_watched().state {
            _ if self.failure().is_some() => 0,
            _ if self.is_held.load(Ordering::Relaxed) => 1,
            ServerState::Leader => 3,
            ServerState::Follower | ServerState::Learner => 2,
            ServerState::Candidate => 1,
            ServerState::Shutdown => 0,
        }
    }

    /// What is agreed on, as far as this controller has heard.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&Groups) -> T) -> T {
        read(&self.applied.read().groups)
    }

    /// Has a change agreed on. Only the leader can.
    pub(crate) async fn change(&self, change: Change) -> Result<(), NotAgreed> {
        let begun = clock::instant();
        let outcome = self.agree(change).await;
        self.changes.ended(&outcome, begun.elapsed());
        outcome
    }

    async fn agree(&self, change: Change) -> Result<(), NotAgreed> {
        let written = tokio::time::timeout(CHANGE_TIMEOUT, self.raft.client_write(change)).await;
        match written.map_err(|_| NotAgreed::Timeout)? {
            Ok(response) => Ok(response.data.0?),
            Err(RaftError::APIError(
                ClientWriteError::ForwardToLeader(_) | ClientWriteError::LogEntryDiscarded(_),
            )) => Err(NotAgreed::NotLeader),
            Err(error) => Err(NotAgreed::Failed(error.to_string())),
        }
    }

    /// Answers another controller.
    pub(crate) async fn serve(&self, body: &[u8]) -> Result<Vec<u8>, String> {
        let Envelope { group, to, asked } = serde_json::from_slice(body)
            .map_err(|error| format!("cannot parse the Raft request: {error}"))?;
        let members = self.members();
        let mine = match &to {
            To::Name(name) => *name == members.own,
            To::Id(id) => *id == self.id,
        };
        if group != members.group || !mine {
            return Err(format!(
                "this is controller {} of group {}, but the request is for {to:?} of group {group}",
                members.own, members.group
            ));
        }
        if let Some(failure) = self.failure() {
            return Err(has_stopped(failure));
        }
        match asked {
            Asked::Hello => to_json(&self.hello()),
            Asked::Vote { vote, last_log_id } => {
                let response = self.raft.vote(VoteRequest::new(vote, last_log_id)).await;
                to_json(&Reply::Ok(response.map_err(has_stopped)?))
            }
            Asked::Append(request) => {
                let result = self.raft.append_entries(request).await.map_err(has_stopped)?;
                to_json(&Reply::Ok(AppendReply::new(result)))
            }
            Asked::Install(chunk) => to_json(&self.receive(*chunk).await?),
        }
    }

    /// Takes a chunk of the leader's snapshot, and installs the snapshot after its last chunk.
    async fn receive(&self, chunk: Chunk) -> Result<Reply<SnapshotResponse<Types>>, String> {
        let leader = chunk.vote;
        let own = self.raft.with_raft_state(|state| *state.vote_ref()).await;
        let own = own.map_err(has_stopped)?;
        // A former leader must not disturb the transfer of the current one.
        if own > leader {
            return Ok(Ok(SnapshotResponse::new(own)));
        }

        let added = self.transfer.lock().add(chunk);
        Ok(match added {
            Ok(Some(snapshot)) => {
                let installing = self.raft.install_full_snapshot(leader, snapshot);
                Ok(installing.await.map_err(has_stopped)?)
            }
            Ok(None) => Ok(SnapshotResponse::new(own)),
            Err(mismatch) => Err(mismatch.to_json()),
        })
    }

    fn hello(&self) -> Hello {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let is_alone = metrics.membership_config.voter_ids().eq([self.id]);
        Hello { id: self.id, last: metrics.last_log_index, is_alone }
    }

    /// Begins the log of new controllers, keeps knowing whether this one leads, and takes new ones in. Returns at the
    /// shutdown, or when the Raft task has stopped.
    pub(crate) async fn run(&self, shutdown: Shutdown) {
        let confirming = async {
            loop {
                tokio::time::sleep(Duration::from_millis(HEARTBEAT_MS)).await;
                self.confirm().await;
            }
        };
        // On its own, because waiting for an absent controller must not delay a confirmation.
        let taking_in = async {
            let mut refused = BTreeSet::new();
            loop {
                while !self.leads() {
                    tokio::time::sleep(Duration::from_millis(HEARTBEAT_MS)).await;
                }
                self.take_in(&mut refused).await;
                tokio::time::sleep(TAKE_IN_PERIOD).await;
            }
        };
        let running = async {
            self.begin().await;
            self.resume_leading().await;
            self.continue_lone_log().await;
            tokio::join!(confirming, taking_in)
        };
        tokio::select! {
            () = shutdown.cancelled() => {}
            _ = Box::pin(running) => {}
            error = self.stopped() => {
                error!(error, "this controller has stopped: check its disk and restart it");
                self.failure.get_or_init(|| error);
                self.confirmed.store(i64::MIN, Ordering::Relaxed);
                return;
            }
        }
        if let Err(error) = self.raft.try_shutdown().await {
            warn!(%error, "the controller's log was not closed cleanly");
        }
    }

    /// Waits until the Raft task ends, which it does at the first error of the disk, and returns the reason.
    async fn stopped(&self) -> String {
        let mut metrics = self.raft.metrics();
        loop {
            if let Err(error) = &metrics.borrow_and_update().running_state {
                return error.to_string();
            }
            if metrics.changed().await.is_err() {
                return "the Raft task has panicked".to_owned();
            }
        }
    }

    /// Lets the log of a lone controller become that of a jRaft group. The other controllers may have run alone
    /// too, and hold their own logs. This one leads only when all others are known to be empty.
    async fn continue_lone_log(&self) {
        let members = self.members();
        let mut logged = None;
        while self.is_held.load(Ordering::Relaxed) {
            let known = self.raft.metrics().borrow_watched().membership_config.clone();
            let mut absent = Vec::new();
            let mut with_log = Vec::new();
            for (name, answer) in self.greet_others().await {
                match answer {
                    Some(Hello { last: None | Some(0), .. }) => {}
                    Some(Hello { id, .. }) if known.get_node(&id).is_some() => {}
                    Some(_) => with_log.push(name),
                    None => absent.push(name),
                }
            }
            let awaited = Some((absent.join(" "), with_log.join(" ")));
            if absent.is_empty() && with_log.is_empty() {
                // The log still has the id that the controller had alone.
                let own = members.member(&members.own);
                let is_named = known.get_node(&self.id) == Some(&own);
                let rename = ChangeMembers::SetNodes(BTreeMap::from([(self.id, own)]));
                if is_named || self.raft.change_membership(rename, true).await.is_ok() {
                    return self.is_held.store(false, Ordering::Relaxed);
                }
            } else if awaited != logged && with_log.is_empty() {
                info!(
                    absent = absent.join(" "),
                    "waiting for the other controllers; all of them must be running for the first start"
                );
            } else if awaited != logged {
                error!(
                    others = with_log.join(" "),
                    "several controllers have separate logs, so this controller cannot become the leader until only \
                     one log remains. Keep the directory of the controller that the brokers used. Move the \
                     directories of the other controllers away, and restart those controllers"
                );
            }
            logged = awaited;
            tokio::time::sleep(Duration::from_millis(HEARTBEAT_MS)).await;
        }
    }

    /// The answer of each other controller, by name.
    async fn greet_others(&self) -> Vec<(&str, Option<Hello>)> {
        let others = self.members().all.keys().filter(|name| **name != self.members().own);
        join_all(others.map(async |name| (name.as_str(), self.links.hello(name).await.ok()))).await
    }

    /// The first start. All controllers have to be there for it: one whose disk was replaced must not found a
    /// second agreement together with others that are new.
    async fn begin(&self) {
        let members = self.members();
        let mut told = false;
        while self.log.is_empty() {
            let answers = self.greet_others().await;
            let mut founders = BTreeMap::from([(self.id, members.member(&members.own))]);
            for (name, answer) in answers {
                if let Some(Hello { id, last: None | Some(0), .. }) = answer {
                    founders.insert(id, members.member(name));
                }
            }
            // One begins for all: openraft logs an error for each that comes second.
            let is_first = members.all.keys().next() == Some(&members.own);
            if is_first && founders.len() == members.all.len() {
                match self.raft.initialize(founders).await {
                    Ok(()) => {
                        info!(controllers = members.all.len(), "initialized a new controller group")
                    }
                    // Another controller has begun since the greeting.
                    Err(error) => debug!(%error, "the controller group is already initialized"),
                }
                return;
            }
            if !told {
                info!(
                    "waiting for the other controllers; all of them must be running for the first start"
                );
                told = true;
            }
            tokio::time::sleep(Duration::from_millis(HEARTBEAT_MS)).await;
        }
    }

    /// A leader that has restarted must be elected again. It stands without waiting for the election timeout, unless the
    /// longer log of another controller shows that it has a successor, which a new term could depose.
    async fn resume_leading(&self) {
        if self.log.last_index_as_leader(self.id).is_none() {
            return;
        }

        let answers = self.greet_others().await;
        let longest = answers.into_iter().filter_map(|(_, answer)| answer?.last).max();
        if longest.is_some() && longest <= self.log.last_index_as_leader(self.id) {
            // `stopped` reports the only possible error.
            let _ = self.raft.trigger().elect(false).await;
        }
    }

    async fn confirm(&self) {
        let leads = self.raft.metrics().borrow_watched().state == ServerState::Leader;
        let asked = self.now();
        let limit = Duration::from_millis(LEADING_MS.unsigned_abs());
        let reading = self.raft.ensure_linearizable(ReadPolicy::ReadIndex);
        let confirming = tokio::time::timeout(limit, reading);
        if leads && matches!(confirming.await, Ok(Ok(_))) {
            if self.confirmed.swap(asked, Ordering::Relaxed) == i64::MIN {
                info!("this controller is now the leader");
            }
        } else if !self.leads() {
            self.confirmed.store(i64::MIN, Ordering::Relaxed);
        }
    }

    /// Makes members of controllers that the configuration names and the log does not know: new ones, and
    /// those whose directory is new. `refused` holds those that were reported because they have a log of their own.
    ///
    /// Each directory has its own member number. A controller that has lost its directory has also lost its votes and
    /// its log, so it joins as a new member and replaces the member of its name. For the same reason, the first start
    /// of several controllers needs all of them.
    async fn take_in(&self, refused: &mut BTreeSet<NodeId>) {
        let known = self.raft.metrics().borrow_watched().membership_config.clone();
        let voters: BTreeSet<NodeId> = known.voter_ids().collect();
        for (name, answer) in self.greet_others().await {
            let Some(Hello { id, is_alone, .. }) = answer else { continue };
            if voters.contains(&id) {
                continue;
            }
            if is_alone {
                if refused.insert(id) {
                    error!(
                        name,
                        "a controller cannot join the group, because it has a separate log; move its data directory away and restart it"
                    );
                }
                continue;
            }
            let named = |id: &NodeId| known.get_node(id).map(|it| it.name.as_str());
            let mut voters = voters.clone();
            voters.retain(|id| named(id) != Some(name));
            voters.insert(id);
            let joining = async {
                self.raft.add_learner(id, self.members().member(name), true).await?;
                self.raft.change_membership(voters, false).await
            };
            match tokio::time::timeout(CHANGE_TIMEOUT, joining).await {
                Ok(Ok(_)) => info!(name, "a controller has joined"),
                Ok(Err(error)) => warn!(name, %error, "a controller cannot join"),
                Err(_) => warn!(name, "a controller has not caught up and cannot join yet"),
            }
            return;
        }
    }
}

impl Members {
    fn member(&self, name: &str) -> Member {
        Member { name: name.to_owned(), address: self.all.get(name).cloned().unwrap_or_default() }
    }
}

fn has_stopped(failure: impl std::fmt::Display) -> String {
    format!("this controller has stopped: {failure}")
}

fn to_json(reply: &impl Serialize) -> Result<Vec<u8>, String> {
    serde_json::to_vec(reply).map_err(|error| error.to_string())
}

/// Summarizes the directory of a controller.
pub(crate) fn contents(folder: &Path) -> io::Result<Contents> {
    Contents::read(&folder.join(LOG), &folder.join(SNAPSHOT))
}

/// The number of this directory, made up when it is new.
fn identity(path: &Path) -> io::Result<NodeId> {
    match std::fs::read_to_string(path) {
        Ok(text) => NodeId::from_str_radix(text.trim(), 16).map_err(|_| {
            let text =
                format!("cannot use {}: it does not contain a valid controller id", path.display());
            io::Error::new(io::ErrorKind::InvalidData, text)
        }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let random = RandomState::new().build_hasher().finish();
            write_atomically(path, format!("{random:016x}\n").as_bytes())?;
            Ok(random)
        }
        Err(error) => Err(error),
    }
}
