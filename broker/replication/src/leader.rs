//! The master's side of replication: sends the log to every follower and tracks their positions.

mod admission;
mod checksums;
mod kept;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt;
use std::net::SocketAddr;
use std::os::fd::{AsFd as _, OwnedFd};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::{Buf, BytesMut};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use remoting::blocking::in_place;
use remoting::blocking::spawn_blocking;
use remoting::clock;
use remoting::detect::{self, Prefixed, Refused, Stream};
use remoting::process::Shutdown;
use remoting::tls::Acceptor;
use store::{Access, CopyError, Epochs, LogRange, QueueEnd, QueueRef, Store, TrailingHold};
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::Timeout;
use tracing::{debug, info, warn};

use self::checksums::Checksums;
use crate::attendance::Attendance;
use crate::authentication::Entry;
use crate::frame::{Frame, GREETING, Hello, PROBE};
use crate::replica_set::{InSync, Limits, Progress, ReplicaSet, Rule};
use crate::roster::{self, Roster};
use crate::safe::{Safe, WaitSafe};
use crate::transfer::Transfer;
use crate::{BEAT, SILENCE_MAX, history, intact, stock};

/// Bytes of the log in one frame; one record or group may be larger.
const DATA_BYTES_MAX: usize = 1 << 20;
/// For fewer bytes of the log, a checksum and a copy cost less than avoiding them.
const SHARED_BYTES_MIN: usize = 32 << 10;
/// How often a master looks at its own log while followers say what they have, and at theirs when it ends.
const A_MOMENT: Duration = Duration::from_millis(5);
/// How long a master that hands over waits for followers to have all.
const HAND_OVER_MAX: Duration = Duration::from_secs(1);
/// Connections on the replication port at a time.
const FOLLOWERS_MAX: usize = 64;
/// Queues named in one frame.
const QUEUE_ENDS_MAX: usize = 10_000;
/// How often slaves that have long been absent are removed from the roster.
const ROSTER_PERIOD: Duration = Duration::from_secs(10);
/// A follower that has not caught up for so long is reported.
const BEHIND_MAX_MS: u64 = 10_000;

/// What a master is told at its start.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The name of the broker group.
    pub group: String,
    pub id: i64,
    /// The epoch the controller gave it; nothing where roles are fixed.
    pub epoch: Option<i32>,
    /// This process has led the epoch before, and nobody else has since: its log goes on where it stopped.
    pub goes_on: bool,
    pub rule: Rule,
    /// Senders wait for so many copies only, where readers wait for what the rule wants.
    pub copies_for_senders: Option<usize>,
    /// Only what is on disk counts.
    pub synced: bool,
    pub limits: Limits,
    pub in_sync: InSync,
    pub entry: Entry,
}

type VisibilityCallback = dyn Fn(&[QueueRef]) + Send + Sync;

/// The connection of a follower.
#[derive(Clone, Copy, Debug)]
pub struct Link {
    number: u64,
    pub remote: SocketAddr,
    pub transfer: Transfer,
}

/// The starting point of a follower's connection.
struct Beginning {
    from: u64,
    queue_ends: Vec<QueueEnd>,
    held_from: u64,
}

/// The master of a group.
pub struct Leader {
    store: Arc<Store>,
    settings: Settings,
    entry: Mutex<Entry>,
    started: Instant,
    /// Where the log ended when this master began.
    begun_at: u64,
    epochs: Mutex<Epochs>,
    /// Followers whose log was seen to be another one although its first epoch is ours.
    unrelated: Mutex<HashSet<i64>>,
    set: Mutex<ReplicaSet>,
    /// The slaves that the next start has to ask, where roles are fixed.
    roster: Option<Mutex<Roster>>,
    /// Empty with a controller, which knows the replicas itself.
    attendance: Mutex<Attendance>,
    safe: Arc<Safe>,
    /// Up to where senders are told of success: what is safe, but for `Settings::copies_for_senders`.
    committed: Arc<Safe>,
    /// Up to where a number of replicas have the log, for each number that a topic has asked for.
    copied: OnceLock<Mutex<BTreeMap<usize, Arc<Safe>>>>,
    /// Called with the queues in which new messages have become visible to readers.
    seen: Box<VisibilityCallback>,
    /// The newest connection of each follower.
    connections: Mutex<HashMap<i64, Link>>,
    next_connection: AtomicU64,
    checksums: Checksums,
    /// The in-sync set is too small.
    lacks: AtomicBool,
    /// Another broker is about to lead: until when nothing new is taken, or 0.
    hands_over_until_ms: AtomicU64,
    /// Until when this process is known to run, or 0. After that it has hung, and may have been replaced.
    awake_until_ms: AtomicU64,
    /// Why this master takes nothing any more, if an operator has replaced it.
    pub replaced: OnceLock<String>,
    /// The address of an older master of this group that still runs.
    pub second_master: Mutex<Option<String>>,
    /// Connections that were closed for what they said.
    refused: AtomicU64,
    /// Why no controller would replace this master, if none would.
    pub lacks_failover: Mutex<Option<String>>,
}

impl fmt::Debug for Leader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Leader").field("settings", &self.settings).finish_non_exhaustive()
    }
}

impl Leader {
    /// Makes the store a master's. `seen` is told of queues in which readers see more than before.
    pub fn new(
        store: Arc<Store>,
        root: &std::path::Path,
        settings: Settings,
        seen: impl Fn(&[QueueRef]) + Send + Sync + 'static,
    ) -> std::io::Result<Arc<Self>> {
        let begun_at = store.appended_position();
        let mut epochs = Epochs::read(root)?;
        let goes_on = settings.goes_on && epochs.last().map(|last| last.number) == settings.epoch;
        // A broker that neither expects a replica nor has ever had one writes no epochs.
        let expects_replicas = settings.epoch.is_some() || settings.rule != Rule::Own;
        if !goes_on && (expects_replicas || epochs.last().is_some()) {
            in_place(|| begin_epoch(&mut epochs, settings.epoch, begun_at, root))?;
        }
        if !settings.synced {
            in_place(|| intact::revoke(root))?;
        }
        if settings.rule != Rule::Own {
            store.wait_for_confirmation();
        }
        let Settings { id, rule, synced, limits, in_sync, .. } = settings.clone();
        let roster = settings.epoch.is_none().then(|| Roster::read(root));
        let expected = roster.as_ref().map(Roster::addresses).unwrap_or_default();
        let leader = Arc::new(Self {
            store,
            started: clock::instant(),
            begun_at,
            epochs: Mutex::new(epochs),
            unrelated: Mutex::default(),
            set: Mutex::new(ReplicaSet::new(id, rule, synced, limits, in_sync, begun_at, 0)),
            roster: roster.map(Mutex::new),
            attendance: Mutex::new(Attendance::new(expected)),
            safe: Arc::default(),
            committed: Arc::default(),
            copied: OnceLock::new(),
            seen: Box::new(seen),
            connections: Mutex::default(),
            next_connection: AtomicU64::new(0),
            checksums: Checksums::default(),
            lacks: AtomicBool::new(false),
            entry: Mutex::new(settings.entry.clone()),
            hands_over_until_ms: AtomicU64::new(0),
            awake_until_ms: AtomicU64::new(0),
            replaced: OnceLock::new(),
            second_master: Mutex::default(),
            refused: AtomicU64::new(0),
            lacks_failover: Mutex::default(),
            settings,
        });
        leader.refresh();
        Ok(leader)
    }

    /// Milliseconds since this master began.
    fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    /// Who may follow from now on.
    pub fn admits(&self, entry: Entry) {
        *self.entry.lock() = entry;
    }

    /// Whether senders wait for anybody but the master.
    pub fn waits(&self) -> bool {
        self.settings.rule != Rule::Own
    }

    /// Resolves when the in-sync set has all that this master began with: then nothing that readers see can be taken
    /// back. At once where roles are fixed.
    pub async fn ready(&self) {
        if !self.is_ready() {
            // It ends with the master, and whoever waits for it.
            let _ = self.until_safe(self.begun_at).await;
        }
    }

    pub fn is_ready(&self) -> bool {
        self.settings.epoch.is_none() || self.safe.position() >= self.begun_at
    }

    /// Why nothing may be written at the moment, if it may not.
    pub fn lacks(&self) -> Option<String> {
        if let Some(reason) = self.replaced.get() {
            return Some(reason.clone());
        }
        if !self.lacks.load(Ordering::Relaxed) {
            return None;
        }
        let (members, min) = self.set.lock().lacks()?;
        Some(format!("in-sync replicas not enough: {members} of at least {min}"))
    }

    /// Resolves when everything before this position is kept by as many as was promised.
    pub fn until_safe(&self, end: u64) -> WaitSafe {
        self.refresh();
        self.safe.until(end)
    }

    /// Everything before this position is.
    pub fn safe_position(&self) -> u64 {
        self.safe.position()
    }

    /// Resolves when whoever wrote up to this position may be told of success.
    pub fn until_committed(&self, end: u64) -> WaitSafe {
        self.refresh();
        self.committed.until(end)
    }

    pub fn is_committed(&self, end: u64) -> bool {
        self.committed.position() >= end
    }

    /// Resolves when so many replicas have everything before this position, whatever the rule of the group is. The
    /// master counts as one of them, so the caller waits for its disk separately.
    pub fn until_copied(&self, end: u64, copies: usize) -> WaitSafe {
        let all = self.copied.get_or_init(Mutex::default);
        let copied = all.lock().entry(copies).or_default().clone();
        self.refresh();
        copied.until(end)
    }

    /// The number of brokers in the group, including those that are absent.
    pub fn replicas(&self) -> usize {
        let with_slaves = 1 + self.expected_slaves().len();
        self.ask(|set| {
            let connected = set.followers().filter(|(_, _, is_connected)| *is_connected).count();
            let InSync { members, replicas, .. } = set.in_sync();
            with_slaves.max(1 + connected).max(members.len()).max(*replicas).max(set.required())
        })
    }

    /// The number of replicas that have a message when its send is confirmed.
    pub fn confirming_replicas(&self) -> usize {
        self.settings.copies_for_senders.unwrap_or_else(|| self.ask(ReplicaSet::required))
    }

    /// What the set of replicas says.
    pub fn ask<T>(&self, question: impl FnOnce(&ReplicaSet) -> T) -> T {
        question(&self.set.lock())
    }

    /// Changes the set of replicas, told the time, and tells everybody what became safe by it.
    pub fn change<T>(&self, change: impl FnOnce(&mut ReplicaSet, u64) -> T) -> T {
        let now_ms = self.now_ms();
        let (changed, safe, committed, visible) = {
            let mut set = self.set.lock();
            set.advanced(self.own());
            let changed = change(&mut set, now_ms);
            self.lacks.store(set.lacks().is_some(), Ordering::Relaxed);
            // With fixed roles nothing is taken back, and readers do not wait for followers that are not there.
            let alone = self.settings.epoch.is_none() && !set.is_complete();
            let committed = self
                .settings
                .copies_for_senders
                .map_or_else(|| set.safe(), |copies| set.kept_by(copies));
            (changed, set.safe(), committed, if alone { u64::MAX } else { set.safe() })
        };
        // Whoever is told of success finds the message.
        self.confirm(visible);
        self.safe.reach(safe);
        self.committed.reach(committed);
        if let Some(copied) = self.copied.get() {
            self.reach_copies(&copied.lock());
        }
        changed
    }

    fn reach_copies(&self, copied: &BTreeMap<usize, Arc<Safe>>) {
        for (copies, position) in copied {
            position.reach(self.ask(|set| set.copied_by(*copies)));
        }
    }

    /// Whether a controller says who is master.
    pub fn is_of_an_epoch(&self) -> bool {
        self.settings.epoch.is_some()
    }

    pub fn link(&self, id: i64) -> Option<Link> {
        self.connections.lock().get(&id).copied()
    }

    /// Notes what a follower has; false if it has a newer connection.
    fn heard(&self, id: i64, connection: u64, received: u64) -> bool {
        let mut connections = self.connections.lock();
        let link = connections.get_mut(&id).filter(|link| link.number == connection);
        link.map(|link| link.transfer.reached(received, clock::now_ms())).is_some()
    }

    /// Whether anybody follows.
    pub fn is_followed(&self) -> bool {
        self.ask(|set| set.followers().any(|(_, _, connected)| connected))
    }

    /// The addresses for clients of the slaves that a master with fixed roles expects, by id.
    pub fn expected_slaves(&self) -> BTreeMap<i64, String> {
        self.attendance.lock().addresses()
    }

    /// Stops reporting the slaves that have been absent for so long.
    pub fn expire_slaves(&self, absent_max_ms: u64) {
        let expired = self.attendance.lock().expire(absent_max_ms, self.now_ms());
        for slave in expired {
            info!(
                slave,
                "a slave has been absent for slaveAbsenceTimeoutMillis, and is no longer reported"
            );
            self.change(|set, _| set.forget(slave));
        }
    }

    /// The followers that are absent, that have not caught up for some time, that lack kept files, or that a controller
    /// has not admitted, with the bytes of the log that each lacks.
    pub fn lagging(&self) -> BTreeMap<i64, u64> {
        let end = self.store.appended_position();
        // Of a slave that has not connected to this master, only the log since its start is known to be missing.
        let absent = |id| (id, end.saturating_sub(self.begun_at));
        let mut lagging: BTreeMap<_, _> = self.expected_slaves().into_keys().map(absent).collect();

        self.change(|set, now_ms| {
            for ((id, progress, is_connected), (_, behind_ms)) in
                set.followers().zip(set.behind_ms(now_ms))
            {
                let is_excluded =
                    self.is_of_an_epoch() && id >= 0 && !set.in_sync().members.contains(&id);
                let is_behind = progress.received < end && behind_ms > BEHIND_MAX_MS;
                if !is_connected || is_excluded || is_behind || set.lacks_kept(id) {
                    lagging.insert(id, end.saturating_sub(progress.received));
                } else {
                    lagging.remove(&id);
                }
            }
        });
        lagging
    }

    /// Resolves when every follower that is connected has the whole log.
    pub async fn given(&self) {
        loop {
            let end = self.store.appended_position();
            let has_all = self.ask(|set| {
                let mut followers = set.followers();
                followers.all(|(_, progress, connected)| !connected || progress.received >= end)
            });
            if has_all {
                return;
            }
            tokio::time::sleep(A_MOMENT).await;
        }
    }

    /// Logs which slaves can be promoted without loss. With fixed roles, the operator has to choose.
    pub fn report_slaves(&self) {
        if self.is_of_an_epoch() {
            return;
        }
        let end = self.store.appended_position();
        for (slave, progress, _) in self.ask(|set| set.followers().collect::<Vec<_>>()) {
            if self.ask(|set| set.lacks_kept(slave)) {
                warn!(slave, "a slave has not copied the kept files, and cannot be promoted");
            } else if progress.received >= end {
                info!(slave, end, "a slave has the whole log");
            } else {
                warn!(
                    slave,
                    end,
                    "a slave has not confirmed the end of the log; before you promote it, start this master again \
                     and let the slave catch up"
                );
            }
        }
    }

    /// Another broker leads `within` this time: whoever wants something written waits for that one. Resolves when those
    /// who came before have their answers, so that nobody has to send again what is stored.
    pub async fn hand_over(&self, within: Duration) {
        let until_ms = self.now_ms() + within.as_millis() as u64;
        self.hands_over_until_ms.fetch_max(until_ms, Ordering::SeqCst);
        // What is appended at this moment is seen a moment later.
        tokio::time::sleep(A_MOMENT).await;
        let answered = self.until_safe(self.store.appended_position());
        let _ = tokio::time::timeout(HAND_OVER_MAX, answered).await;
    }

    /// The newest epoch of the log. A master that has never had a replica has none.
    pub fn last_epoch(&self) -> Option<i32> {
        self.epochs.lock().last().map(|epoch| epoch.number)
    }

    /// Holds back writes if the next call does not come `within` this time. `None` ends that.
    pub fn stay_awake(&self, within: Option<Duration>) {
        let until_ms = within.map_or(0, |within| self.now_ms() + within.as_millis() as u64);
        self.awake_until_ms.store(until_ms, Ordering::SeqCst);
    }

    /// Whether the time given to [`Self::stay_awake`] has passed.
    pub fn has_hung(&self) -> bool {
        let until_ms = self.awake_until_ms.load(Ordering::Relaxed);
        until_ms > 0 && self.now_ms() > until_ms
    }

    /// While this master hands over, or may have been replaced: resolves when a write should ask again.
    pub fn handed_over(&self) -> Option<Timeout<WaitSafe>> {
        if self.has_hung() {
            return Some(tokio::time::timeout(A_MOMENT, self.safe.until(u64::MAX)));
        }
        let until_ms =
            Some(self.hands_over_until_ms.load(Ordering::Relaxed)).filter(|ms| *ms > 0)?;
        let left = Duration::from_millis(until_ms.checked_sub(self.now_ms())?);
        Some(tokio::time::timeout(left, self.safe.until(u64::MAX)))
    }

    /// Whether another member of the in-sync set could lead.
    pub fn has_successor(&self) -> bool {
        self.ask(|set| set.in_sync().members.len() > 1)
    }

    /// Whether the disk has failed for good.
    pub fn has_failed(&self) -> bool {
        self.store.has_failed()
    }

    /// How many connections this master has closed for what they said.
    pub fn refused(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }

    fn count_refusal(&self) {
        self.refused.fetch_add(1, Ordering::Relaxed);
    }

    /// Nobody is told any more that something is safe.
    pub fn end(&self) {
        self.safe.close();
        self.committed.close();
        if let Some(copied) = self.copied.get() {
            copied.lock().values().for_each(|position| position.close());
        }
    }

    fn own(&self) -> Progress {
        // In this order: what is on disk was appended.
        let synced = self.store.durable_position();
        Progress { received: self.store.appended_position().max(synced), synced }
    }

    /// Looks what the master's own log has.
    fn refresh(&self) {
        self.change(|_, _| ());
    }

    fn confirm(&self, position: u64) {
        if self.waits() {
            let more = self.store.confirm(position);
            if !more.is_empty() {
                (self.seen)(&more);
            }
        }
    }

    /// What followers are told of it.
    fn confirmed(&self) -> u64 {
        if self.settings.epoch.is_some() { self.safe.position() } else { u64::MAX }
    }

    /// Serves followers until the end.
    pub fn serve(
        self: Arc<Self>,
        listener: TcpListener,
        tls: Arc<Acceptor>,
        shutdown: Shutdown,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut followers = JoinSet::new();
            let watched = self.clone();
            followers.spawn(async move {
                if watched.waits() {
                    watched.watch().await;
                } else {
                    std::future::pending::<()>().await;
                }
            });
            let mut roster_check = tokio::time::interval(ROSTER_PERIOD);
            loop {
                tokio::select! {
                    () = shutdown.cancelled() => break,
                    _ = roster_check.tick() => self.forget_absent_slaves(),
                    Some(_) = followers.join_next() => {}
                    accepted = listener.accept() => match accepted {
                        Ok((_, remote)) if followers.len() > FOLLOWERS_MAX => {
                            warn!(%remote, limit = FOLLOWERS_MAX, "too many connections on the replication port");
                        }
                        Ok((stream, remote)) => {
                            let leader = self.clone();
                            let tls = tls.clone();
                            followers.spawn(async move { leader.serve_one(stream, remote, &tls).await });
                        }
                        Err(error) => {
                            warn!(%error, "cannot accept a connection on the replication port");
                            tokio::time::sleep(Duration::from_millis(50)).await;
                        }
                    }
                }
            }
            followers.shutdown().await;
            self.end();
        })
    }

    fn forget_absent_slaves(&self) {
        // A follower's connection holds the lock while it writes the roster.
        if let Some(mut roster) = self.roster.as_ref().and_then(Mutex::try_lock) {
            let connected: Vec<i64> =
                self.ask(|set| set.followers().filter(|it| it.2).map(|(id, ..)| id).collect());
            roster.forget_absent(&connected, self.now_ms());
        }
    }

    /// Notices what the master's own log has, also where no follower says anything.
    async fn watch(&self) {
        if self.settings.synced && self.store.durable(self.begun_at).await.is_ok() {
            intact::note_flushed(self.store.root(), self.begun_at);
        }
        let mut seen = 0;
        loop {
            self.store.appended_beyond(seen).await;
            let end = self.store.appended_position();
            if end <= seen {
                return;
            }
            seen = end;
            self.refresh();
            if self.settings.synced {
                if self.store.durable(seen).await.is_ok() {
                    self.refresh();
                }
            } else if self.is_followed() {
                // What followers say is looked at at once, and that mostly decides.
                tokio::time::sleep(A_MOMENT).await;
            }
        }
    }

    async fn serve_one(&self, mut stream: TcpStream, remote: SocketAddr, tls: &Acceptor) {
        remoting::socket::prepare_strictly(&stream);
        let mut first = [0; 8];
        let read = tokio::time::timeout(SILENCE_MAX, stream.read_exact(&mut first));
        if !matches!(read.await, Ok(Ok(_))) {
            return;
        }
        let position = i64::from_be_bytes(first);
        let outcome = if first == PROBE {
            self.greet(stream, remote, tls).await
        } else if matches!(*self.entry.lock(), Entry::With(_) | Entry::Nobody) {
            warn!(%remote, "rejecting an Apache RocketMQ slave: auth.enabled=true requires authentication, which it does not support");
            return self.count_refusal();
        } else if let Ok(position) = u64::try_from(position) {
            info!(%remote, position, "an Apache RocketMQ slave has connected");
            self.serve_stock(stream, position).await
        } else {
            warn!(%remote, "closing a connection to the replication port: the peer does not use the replication protocol");
            return self.count_refusal();
        };
        if let Err(
            LeaderError::Frame(_)
            | LeaderError::Unexpected
            | LeaderError::Beyond { .. }
            | LeaderError::Opening(_),
        ) = outcome
        {
            self.count_refusal();
        }
        match outcome {
            Ok(()) => debug!(%remote, "a follower has disconnected"),
            Err(error) => warn!(%remote, %error, "lost the connection to a follower"),
        }
    }

    async fn serve_stock(&self, stream: TcpStream, position: u64) -> Result<(), LeaderError> {
        if position > self.store.appended_position() {
            return Err(LeaderError::Beyond { received: position });
        }
        // A stock slave does not say who it is.
        let connection = self.next_connection.fetch_add(1, Ordering::Relaxed);
        let id = -1 - i64::try_from(connection).unwrap_or(0);
        let link =
            Link { number: connection, remote: stream.peer_addr()?, transfer: Transfer::default() };
        self.connections.lock().insert(id, link);
        self.change(|set, now_ms| set.joined(id, Progress::default(), now_ms));
        let acked = |received| {
            self.heard(id, connection, received);
            let progress = Progress { received, synced: received };
            self.change(|set, now_ms| set.acked(id, progress, now_ms)).is_some()
        };
        let outcome = stock::serve_slave(&self.store, stream, position, acked).await;
        self.connections.lock().remove(&id);
        self.change(|set, _| set.left(id));
        outcome
    }

    /// A follower of ours knows now whom it has reached, and may go on encrypted.
    async fn greet(
        &self,
        mut stream: TcpStream,
        remote: SocketAddr,
        tls: &Acceptor,
    ) -> Result<(), LeaderError> {
        stream.write_all(&GREETING).await?;
        let opened = tokio::time::timeout(SILENCE_MAX, detect::open(stream, tls)).await;
        let stream = opened.map_err(|_| LeaderError::Silent)??.into_io();
        self.welcome(stream, remote).await
    }

    /// Serves an admitted follower until its connection ends.
    async fn replicate(
        &self,
        stream: Prefixed<Stream>,
        input: BytesMut,
        remote: SocketAddr,
        hello: &Hello,
        Beginning { from, queue_ends, held_from }: Beginning,
    ) -> Result<(), LeaderError> {
        let connection = self.next_connection.fetch_add(1, Ordering::Relaxed);
        self.connections
            .lock()
            .insert(hello.id, Link { number: connection, remote, transfer: Transfer::default() });
        let progress = Progress { received: from, synced: 0 };
        self.change(|set, now_ms| {
            set.joined(hello.id, progress, now_ms);
            // It must not become a member before its first acknowledgement says what it has.
            set.set_lacks_kept(hello.id, !set.in_sync().members.contains(&hello.id));
        });
        if !self.is_of_an_epoch() {
            self.attendance.lock().joined(hello.id, roster::checked(&hello.address));
        }
        let plain = match &stream.stream {
            Stream::Plain(socket) => socket.as_fd().try_clone_to_owned().ok(),
            Stream::Tls(_) => None,
        };
        let (mut reader, mut writer) = tokio::io::split(stream);
        // No write has a time limit, because the link may be slow. The follower's silence ends the connection.
        let giving = async {
            for ends in queue_ends.chunks(QUEUE_ENDS_MAX) {
                send(&mut writer, &Frame::QueueEnds(ends.to_vec())).await?;
            }
            drop(queue_ends);
            self.give(&mut writer, plain, from, TrailingHold::new(held_from)).await
        };
        let outcome = tokio::select! {
            outcome = giving => outcome,
            outcome = self.listen(&mut reader, input, hello.id, connection) => outcome,
        };
        if self.link(hello.id).is_some_and(|link| link.number == connection) {
            self.change(|set, _| {
                if matches!(outcome, Err(LeaderError::Silent)) {
                    set.fell_silent(hello.id);
                }
                set.left(hello.id);
            });
            self.attendance.lock().left(hello.id, self.now_ms());
        }
        outcome
    }

    /// Where roles are fixed, the first follower makes epochs necessary.
    fn epochs_for_followers(&self) -> Result<Epochs, LeaderError> {
        let mut epochs = self.epochs.lock();
        if epochs.last().is_none() {
            let root = self.store.root();
            begin_epoch(&mut epochs, self.settings.epoch, self.begun_at, root)?;
        }
        Ok(epochs.clone())
    }

    /// Sends the log from a position on, as it grows. `plain` is the socket of `writer`, unless that uses TLS.
    async fn give(
        &self,
        writer: &mut (impl AsyncWrite + Unpin),
        plain: Option<OwnedFd>,
        mut from: u64,
        mut hold: TrailingHold,
    ) -> Result<(), LeaderError> {
        // The follower may have disconnected because of a checksum from before a repair of the log.
        self.checksums.clear();
        let mut held_from = |sent: u64| {
            let held = self.store.held_from();
            let end = self.store.appended_position();
            hold.follow(held, end, sent.min(self.confirmed()))
        };
        loop {
            let end = self.store.appended_position();
            if end > from {
                let Some(range) = read_log(&self.store, from, writer).await? else {
                    // The rest of a file is blank, and the next one empty.
                    from = end;
                    continue;
                };
                from = range.end();
                self.send_range(writer, plain.as_ref(), range, held_from(from)).await?;
                continue;
            }
            tokio::select! {
                () = self.store.appended_beyond(from) => if self.store.appended_position() <= from {
                    return Err(LeaderError::Closed);
                },
                () = tokio::time::sleep(BEAT) => {
                    let confirmed = self.confirmed();
                    let held_from = held_from(from);
                    send(writer, &Frame::Beat { confirmed, held_from, end: from }).await?;
                }
            }
        }
    }

    /// Sends one frame of the log. If the log is truncated while the kernel still refers to its pages, the follower
    /// rejects the frame by its checksum.
    async fn send_range(
        &self,
        writer: &mut (impl AsyncWrite + Unpin),
        plain: Option<&OwnedFd>,
        range: LogRange,
        held_from: u64,
    ) -> std::io::Result<()> {
        let frame = Frame::Data { confirmed: self.confirmed(), held_from, range: range.clone() };
        if range.bytes.len() < SHARED_BYTES_MIN {
            return send(writer, &frame).await;
        }
        let (head, tail) = frame.encode_with(&|it| self.checksums.of(it.position, &it.bytes));
        let sent = plain.map_or(0, |socket| self.store.send_log(socket.as_fd(), &head, &range));
        let mut rest = head.freeze().chain(tail);
        rest.advance(sent);
        writer.write_all_buf(&mut rest).await?;
        // Tokio does not see the direct write, and this task must also read the acknowledgements.
        tokio::task::coop::consume_budget().await;
        writer.flush().await
    }

    /// Takes a follower's word for what it has.
    async fn listen(
        &self,
        reader: &mut (impl AsyncReadExt + Unpin),
        mut input: BytesMut,
        id: i64,
        connection: u64,
    ) -> Result<(), LeaderError> {
        loop {
            let read = tokio::time::timeout(SILENCE_MAX, read_frame(reader, &mut input)).await;
            let Frame::Ack { received, synced, wanted, lacks_kept } =
                read.map_err(|_| LeaderError::Silent)??
            else {
                return Err(LeaderError::Unexpected);
            };
            if !self.heard(id, connection, received) {
                return Ok(());
            }
            let progress = Progress { received, synced };
            let known = self.change(|set, now_ms| {
                set.set_lacks_kept(id, lacks_kept);
                set.acked(id, progress, now_ms)
            });
            if known.is_none() {
                return Err(LeaderError::Beyond { received });
            }
            if wanted > 0 {
                self.store.ask_holders(wanted);
            }
        }
    }
}

/// Why a follower was let go of.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LeaderError {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Frame(#[from] crate::frame::FrameError),
    #[error(transparent)]
    Copy(#[from] CopyError),
    #[error("the replication peer did not respond in time")]
    Silent,
    #[error("the replication peer sent an unexpected frame")]
    Unexpected,
    #[error("the follower acknowledged position {received}, which is beyond the end of the log")]
    Beyond { received: u64 },
    #[error("the log is closed")]
    Closed,
    #[error(transparent)]
    Opening(#[from] Refused),
    #[error("the operating system's random number generator failed")]
    NoRandomness,
}

/// The master's next epoch, on disk before anything is written in it.
fn begin_epoch(
    epochs: &mut Epochs,
    given: Option<i32>,
    end: u64,
    root: &std::path::Path,
) -> std::io::Result<()> {
    *epochs = history::with_next_epoch(epochs, given, end, clock::now_ms());
    epochs.write(root)
}

/// The next records of the log. While they are read from the disk, the follower gets heartbeats.
async fn read_log(
    store: &Arc<Store>,
    from: u64,
    writer: &mut (impl AsyncWrite + Unpin),
) -> Result<Option<LogRange>, LeaderError> {
    match store.log(from, DATA_BYTES_MAX, Access::Cached) {
        Err(CopyError::Cold) => {
            let store = store.clone();
            let read = move || store.log(from, DATA_BYTES_MAX, Access::Blocking);
            // `Frame::Beat` would say that the follower has the whole log. Every release ignores an empty list.
            Ok(with_heartbeats(writer, &Frame::QueueEnds(Vec::new()), read).await??)
        }
        read => Ok(read?),
    }
}

/// Runs `work` in the blocking pool, and sends `heartbeat` regularly until it has ended.
pub(crate) async fn with_heartbeats<T: Send + 'static>(
    writer: &mut (impl AsyncWrite + Unpin),
    heartbeat: &Frame,
    work: impl FnOnce() -> T + Send + 'static,
) -> std::io::Result<T> {
    let mut work = spawn_blocking(work);
    loop {
        match tokio::time::timeout(BEAT, &mut work).await {
            Ok(done) => return done.map_err(std::io::Error::other),
            Err(_) => send(writer, heartbeat).await?,
        }
    }
}

pub(crate) async fn send(
    writer: &mut (impl AsyncWrite + Unpin),
    frame: &Frame,
) -> std::io::Result<()> {
    let (head, tail) = frame.encode();
    writer.write_all_buf(&mut head.freeze().chain(tail)).await?;
    // What is encrypted may wait for more.
    writer.flush().await
}

async fn read_frame(
    reader: &mut (impl AsyncReadExt + Unpin),
    input: &mut BytesMut,
) -> Result<Frame, LeaderError> {
    loop {
        if let Some(frame) = Frame::decode(input)? {
            return Ok(frame);
        }
        if reader.read_buf(input).await? == 0 {
            return Err(std::io::Error::from(std::io::ErrorKind::UnexpectedEof).into());
        }
    }
}
