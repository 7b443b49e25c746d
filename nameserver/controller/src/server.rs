//! The controller server: receives heartbeats, and makes sure that every broker group has a master.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use arc_swap::ArcSwap;
use futures_util::future::join_all;
use machine::atomic_file::write_atomically;
use parking_lot::Mutex;
use protocol::body::SyncStateSet;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::controller::HANDS_OVER;
use protocol::header::replication::NotifyBrokerRoleChanged;
use protocol::json::{self, Dialect};
use protocol::request::RequestCode;
use remoting::admission::SigningProxies;
use remoting::blocking::spawn_blocking;
use remoting::latency::Latencies;
use remoting::peer::Peer;
use remoting::pool::{Pool, host_of};
use remoting::process::{Shutdown, Starting};
use remoting::server::Server;
use remoting::tls::{self, Acceptor, Connector};
use remoting::unsigned::Unsigned;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tracing::{debug, info, warn};

use crate::access::{self, Guard};
use crate::acknowledged::Acknowledged;
use crate::changes::TIMES_US;
use crate::config::Config;
use crate::election::{self, Choice, Goal};
use crate::groups::{BrokerId, Group, Refused};
use crate::liveness::Liveness;
use crate::metrics::{Elections, Metrics};
use crate::raft::{Agreement, NotAgreed};
use crate::recovery;
use crate::waits::{self, Waits};

/// Groups that wait for an election; more are found by the next look at all of them.
const ELECTIONS_MAX: usize = 16_000;
/// How often an election is decided anew because something changed meanwhile.
const ATTEMPTS: usize = 5;
/// How long a planned switch waits for the old master, and an election for an answer of its candidate.
const HAND_OVER_MAX: Duration = Duration::from_secs(1);
/// How long the session of a closed connection takes to report it.
const A_MOMENT: Duration = Duration::from_millis(5);
/// How long replicas that start together have to register, however short the configured wait is.
const REPORT_WITHIN_MS: i64 = 2_000;
/// How often the acknowledged positions are saved while they change.
const SAVE_PERIOD: Duration = Duration::from_secs(5);
/// How often the controller notes that it runs. This is well below [`crate::liveness::PAUSE_MS`].
const TICK_PERIOD: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(crate) struct Controller {
    pub(crate) agreement: Arc<Agreement>,
    pub(crate) config: ArcSwap<Config>,
    /// Held while the configuration is changed and kept.
    pub(crate) changing: Mutex<()>,
    /// Whoever needs it together with what is agreed on locks it first.
    pub(crate) living: Mutex<Living>,
    pool: Arc<Pool>,
    /// Groups whose master may be gone.
    elections: mpsc::Sender<String>,
    pub(crate) elections_ended: Elections,
    pub(crate) latencies: Arc<Latencies>,
    /// Who is served without being known.
    pub(crate) unsigned: Unsigned,
    /// It is absent without access control.
    pub(crate) guard: Option<Guard>,
}

/// Who is alive, and over which connection brokers of ours are told of a new master.
#[derive(Debug, Default)]
pub(crate) struct Living {
    pub(crate) beats: Liveness,
    pub(crate) acknowledged: Acknowledged,
    pub(crate) waits: Waits,
    pub(crate) peers: HashMap<(String, BrokerId), Arc<Peer>>,
}

/// A controller that listens.
#[derive(Debug)]
pub struct Running {
    pub address: SocketAddr,
    agreement: Arc<Agreement>,
    pub metrics: Metrics,
    task: JoinHandle<()>,
    /// Cancelled when the controller takes no part in Raft any more.
    left: Shutdown,
}

/// What an election led to.
#[derive(Debug, Clone)]
pub(crate) struct Elected {
    pub(crate) group: Group,
    /// There is a new master, and not the one there was.
    pub(crate) is_new: bool,
    /// The explanation, if the election waits for replicas.
    pub(crate) waits: Option<String>,
}

/// Starts a controller. It ends with `shutdown`.
pub fn start(config: Config, shutdown: Shutdown) -> Starting<'static, anyhow::Result<Running>> {
    Box::pin(open_and_serve(config, shutdown))
}

async fn open_and_serve(config: Config, shutdown: Shutdown) -> anyhow::Result<Running> {
    let tls = Acceptor::new(config.tls.clone(), &[])?;
    let proxies = SigningProxies::new(config.credentials.is_some(), config.credentials.as_ref());
    tls.admission.trust_own_proxies(Box::new(proxies));
    let server = Server::bind(config.listen).context("the controller cannot start")?;
    let server = server.with_tls(tls.clone());
    let address = server.address;
    let own = &config.members.all[&config.members.own];
    if address.ip().is_loopback()
        && own.parse::<SocketAddr>().is_err()
        && host_of(own) != "localhost"
    {
        warn!(name = own, %address, "the controller's name resolves to a loopback address; other machines cannot reach it");
    }
    let config = config.with_directory().context("the controller cannot start")?;
    let connector = Connector::new(&config.tls)?;
    let new_pool = || Pool::new(shutdown.clone()).with_tls(connector.clone());
    let pool = Arc::new(new_pool().signing_as(config.credentials.clone()));
    let guard = config.credentials.clone().map(|own| Guard::new(own, new_pool(), &config.folder));
    let opening = Agreement::open(&config.folder, config.members.clone(), pool.clone());
    let agreement =
        opening.await.with_context(|| format!("cannot use {}", config.folder.display()))?;
    let (elections, waiting) = mpsc::channel(ELECTIONS_MAX);
    let controllers = config.members.all.len();
    let living = Living { acknowledged: Acknowledged::read(&config.folder), ..Living::default() };
    let controller = Arc::new(Controller {
        agreement: agreement.clone(),
        config: ArcSwap::from_pointee(config),
        changing: Mutex::default(),
        living: Mutex::new(living),
        pool,
        elections,
        elections_ended: Elections::default(),
        latencies: Arc::new(Latencies::new(TIMES_US)),
        unsigned: Unsigned::default(),
        guard,
    });
    let metrics = Metrics(controller.clone());
    let watching = controller.clone().watch(waiting, shutdown.clone());
    let saving = controller.clone().save_acknowledged(shutdown.clone());
    let ticking = controller.clone().notice_pauses(shutdown.clone());
    let copying = Box::pin(controller.clone().copy_administrators(shutdown.clone()));
    let serving = server.serve(controller, shutdown.clone());
    let of_task = agreement.clone();
    let left = Shutdown::new();
    let ending = shutdown.clone();
    let leaves = left.clone().drop_guard();
    let agreeing = async move {
        of_task.run(ending).await;
        drop(leaves);
    };
    let task = tokio::spawn(async move {
        let certificates = tls.watch(tls::WATCH_PERIOD, shutdown.clone());
        tokio::join!(serving, watching, saving, ticking, copying, certificates, agreeing);
    });
    info!(%address, controllers, "the controller is ready");
    Ok(Running { address, agreement, metrics, task, left })
}

impl Running {
    /// Whether this controller belongs to those who agree; to be asked again and again.
    pub fn knows_leader(&self) -> impl Fn() -> bool + Send + Sync + use<> {
        let agreement = self.agreement.clone();
        move || agreement.leader().is_some()
    }

    /// Returns a check that fails once the controller has stopped, for example after a failed write. It needs a restart then.
    pub fn is_live(&self) -> impl Fn() -> Result<(), String> + Send + Sync + use<> {
        let agreement = self.agreement.clone();
        move || agreement.failure().map_or(Ok(()), |why| Err(format!("Raft has stopped: {why}")))
    }

    /// Waits for the shutdown, or returns an error as soon as the controller has stopped by itself.
    pub async fn until_failure(&self) -> anyhow::Result<()> {
        self.left.cancelled().await;
        self.is_live()().map_err(anyhow::Error::msg).context("the controller cannot continue")
    }

    /// Waits until it has answered what was in flight and is gone.
    pub async fn stopped(self) -> anyhow::Result<()> {
        self.task.await.context("the controller panicked")
    }
}

impl Controller {
    /// The master of this group may be gone; a look follows at once.
    pub(crate) fn check_master(&self, group: String) {
        if self.elections.try_send(group).is_err() {
            debug!("too many elections are pending; the next scan handles the remaining groups");
        }
    }

    pub(crate) fn is_alive(&self, group: &str, id: BrokerId) -> bool {
        self.living.lock().beats.alive(group, id, self.agreement.now()).is_some()
    }

    /// Whether the broker may enter an in-sync set.
    pub(crate) fn may_join(&self, group: &str, id: BrokerId) -> bool {
        let living = self.living.lock();
        let now = self.agreement.now();
        living.beats.alive(group, id, now).is_some_and(|beat| !beat.leaves)
    }

    /// The running brokers and the clusters of all groups. A request that names a known group has only its cluster.
    pub(crate) fn access_context(&self, named: Option<&str>) -> access::Context {
        let living = self.living.lock();
        let now = self.agreement.now();
        self.agreement.read(|groups| {
            let mut context = access::Context::default();
            let only = named.and_then(|name| groups.get(name)).map(|group| &group.cluster);
            for (name, group) in groups.iter() {
                if only.is_none_or(|it| *it == group.cluster) {
                    context.clusters.insert(group.cluster.clone());
                }
                for id in group.replicas.keys() {
                    let Some(beat) = living.beats.alive(name, *id, now) else { continue };
                    if group.master == Some(*id) {
                        context.masters.push(beat.address.clone());
                    } else {
                        context.replicas.push(beat.address.clone());
                    }
                }
            }
            context
        })
    }

    async fn copy_administrators(self: Arc<Self>, shutdown: Shutdown) {
        let Some(guard) = &self.guard else { return };
        let masters = || self.access_context(None).masters;
        shutdown.run_until_cancelled(guard.copy_administrators(&self.pool, masters)).await;
    }

    /// Sees to it that whoever is gone is no master for long.
    async fn watch(self: Arc<Self>, mut waiting: mpsc::Receiver<String>, shutdown: Shutdown) {
        let mut led_since = None;
        loop {
            let pause = Duration::from_millis(self.config.load().scan_ms);
            let mut groups = BTreeSet::new();
            let waited = shutdown.run_until_cancelled(async {
                if let Ok(Some(group)) = tokio::time::timeout(pause, waiting.recv()).await {
                    groups.insert(group);
                }
            });
            if waited.await.is_none() {
                return;
            }
            while let Ok(group) = waiting.try_recv() {
                groups.insert(group);
            }
            if !self.agreement.leads() {
                if led_since.take().is_some() {
                    self.living.lock().waits = Waits::default();
                }
                continue;
            }
            let since = *led_since.get_or_insert_with(|| self.agreement.now());
            groups.extend(self.without_master(since));
            join_all(groups.iter().map(|group| self.replace(group, since))).await;
        }
    }

    async fn notice_pauses(self: Arc<Self>, shutdown: Shutdown) {
        let mut was_catching_up = false;
        while !shutdown.is_cancelled() {
            let (paused, is_catching_up) = {
                let beats = &mut self.living.lock().beats;
                let now = self.agreement.now();
                (beats.tick(now), beats.is_catching_up(now))
            };
            if let Some(pause_ms) = paused {
                warn!(
                    pause_ms,
                    "the controller was paused; it replaces no master until it has caught up"
                );
            } else if was_catching_up && !is_catching_up {
                info!("the controller has caught up after its pause");
            }
            was_catching_up = is_catching_up;
            shutdown.run_until_cancelled(tokio::time::sleep(TICK_PERIOD)).await;
        }
    }

    /// Saves the acknowledged positions at the start, periodically, and at the shutdown.
    async fn save_acknowledged(self: Arc<Self>, shutdown: Shutdown) {
        let mut saved = Acknowledged::default();
        loop {
            let is_last = shutdown.is_cancelled();
            let current = {
                let mut living = self.living.lock();
                // Another controller may not have applied the whole Raft log yet.
                if self.agreement.leads() {
                    self.agreement.read(|groups| living.acknowledged.retain(groups));
                }
                living.acknowledged.clone()
            };
            if current != saved {
                saved = current.clone();
                let folder = self.config.load().folder.clone();
                if let Ok(Err(error)) = spawn_blocking(move || current.write(&folder)).await {
                    warn!(%error, "cannot save the acknowledged log positions");
                }
            }
            if is_last {
                return;
            }
            shutdown.run_until_cancelled(tokio::time::sleep(SAVE_PERIOD)).await;
        }
    }

    /// Groups whose master is gone while somebody else is there.
    fn without_master(&self, since: i64) -> Vec<String> {
        let living = self.living.lock();
        let now = self.agreement.now();
        let stands = |name: &str, group: &Group| {
            let alive = |id: &BrokerId| living.beats.alive(name, *id, now).is_some();
            group.epoch == 0
                || !living.beats.lacks_master(name, group, since, now)
                || !group.in_sync.iter().any(alive)
        };
        self.agreement.read(|groups| {
            let without = groups.iter().filter(|(name, group)| !stands(name, group));
            without.map(|(name, _)| name.clone()).collect()
        })
    }

    async fn replace(&self, name: &str, since: i64) {
        let gone = {
            let living = self.living.lock();
            let now = self.agreement.now();
            self.agreement.read(|groups| {
                let group = groups.get(name)?;
                Some(group.epoch > 0 && living.beats.lacks_master(name, group, since, now))
            })
        };
        if gone == Some(true)
            && let Err(error) = self.elect(name, Goal::Anybody).await
        {
            warn!(group = name, %error, "a master is unavailable and cannot be replaced yet");
        }
    }

    /// Elects a master if there is none, or one that is wanted instead.
    pub(crate) async fn elect(&self, name: &str, wish: Goal) -> Result<Elected, NotAgreed> {
        match wish {
            Goal::Designated(_) => self.announce_switch(name, wish).await,
            Goal::Anybody | Goal::Asked(_) => self.probe_candidates(name, wish).await,
        }
        let elected = self.try_to_elect(name, wish).await;
        let ended = elected.iter().filter(|elected| elected.waits.is_none());
        ended.for_each(|elected| self.elections_ended.ended(elected));
        elected
    }

    /// Lets the master finish the sends it has taken: once its replicas follow another, it cannot acknowledge them.
    async fn announce_switch(&self, name: &str, wish: Goal) {
        let Ok((Group { master: Some(master), .. }, Choice::New(_), _)) = self.decide(name, wish)
        else {
            return;
        };
        let Some(peer) = self.peer(name, master) else { return };
        if let Err(error) = peer.call(hand_over(), HAND_OVER_MAX).await {
            info!(group = name, %error, "the old master did not confirm the handover; electing a new master anyway");
        }
    }

    /// When a whole group is killed, its connections close one after another. The election of a broker that is already
    /// dead would shrink the in-sync set to it, and the group could then not resume without that broker.
    async fn probe_candidates(&self, name: &str, wish: Goal) {
        for _ in 0..ATTEMPTS {
            let Ok((Group { master: Some(_), .. }, Choice::New(candidate), _)) =
                self.decide(name, wish)
            else {
                return;
            };
            let Some(peer) = self.peer(name, candidate.id) else { return };
            // A follower has nothing to hand over, and answers at once.
            if peer.call(hand_over(), HAND_OVER_MAX).await.is_ok() || !peer.is_closed() {
                return;
            }
            tokio::time::sleep(A_MOMENT).await;
        }
    }

    fn peer(&self, name: &str, id: BrokerId) -> Option<Arc<Peer>> {
        self.living.lock().peers.get(&(name.to_owned(), id)).cloned()
    }

    /// A broker is about to end: another one becomes master, if it is that, and the others stop waiting for it.
    pub(crate) async fn dismiss(&self, name: &str, id: BrokerId) -> Result<Elected, NotAgreed> {
        self.living.lock().beats.leaves(name, id);
        let mut elected = self.elect(name, Goal::Anybody).await?;
        for _ in 0..ATTEMPTS {
            let change = {
                let living = self.living.lock();
                let now = self.agreement.now();
                let alive = |id| living.beats.alive(name, id, now);
                election::dismissal(name, &elected.group, alive)
            };
            let Some(change) = change else { break };
            let changed = self.agreement.change(change).await;
            let group = self.agreement.read(|groups| groups.get(name).cloned());
            elected.group = group.ok_or_else(|| Refused::UnknownGroup(name.to_owned()))?;
            match changed {
                Ok(()) => {
                    info!(group = name, in_sync = ?elected.group.in_sync, left = id, "a replica is shutting down");
                    self.notify(name, &elected.group);
                }
                // The master has changed the set itself, or is another one: look again.
                Err(NotAgreed::Refused(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(elected)
    }

    async fn try_to_elect(&self, name: &str, wish: Goal) -> Result<Elected, NotAgreed> {
        for attempt in 1.. {
            let (group, choice, waits) = self.decide(name, wish)?;
            let Some(change) = election::change(name, &group, &choice) else {
                return Ok(Elected { group, is_new: false, waits });
            };
            match self.agreement.change(change).await {
                Ok(()) => {}
                // Somebody else was quicker: decide on what is true now.
                Err(NotAgreed::Refused(
                    Refused::OldEpoch { .. } | Refused::OldInSyncEpoch { .. },
                )) if attempt < ATTEMPTS => continue,
                Err(error) => return Err(error),
            }
            let group = self.agreement.read(|groups| groups.get(name).cloned());
            let group = group.ok_or_else(|| Refused::UnknownGroup(name.to_owned()))?;
            let is_new = matches!(choice, Choice::New(_));
            if is_new {
                info!(group = name, master = group.master, epoch = group.epoch, in_sync = ?group.in_sync, "elected a new master");
                self.notify(name, &group);
            } else {
                warn!(group = name, in_sync = ?group.in_sync, "the group has no master, because no in-sync replica is both running and known to have a complete log");
            }
            return Ok(Elected { group, is_new, waits });
        }
        unreachable!("the last attempt returns")
    }

    /// The group, the choice for it, and the explanation if the choice is to wait.
    fn decide(&self, name: &str, wish: Goal) -> Result<(Group, Choice, Option<String>), Refused> {
        let group = self.agreement.read(|groups| groups.get(name).cloned());
        let group = group.ok_or_else(|| Refused::UnknownGroup(name.to_owned()))?;
        let config = self.config.load();
        let now = self.agreement.now();
        let Living { beats, acknowledged, waits, .. } = &mut *self.living.lock();
        // The request of a follower is no reason to replace a master that is yet to be heard.
        if let Some(master) = group.master
            && beats.is_expected(name, master, now)
            && !matches!(wish, Goal::Designated(_))
            && wish != Goal::Asked(master)
        {
            return Ok((group, Choice::Stays(master), None));
        }
        let alive = |id| beats.alive(name, id, now);
        let choice = election::choose(&group, alive, wish, config.elect_unclean);
        if choice != Choice::Nobody {
            waits.end(name);
            return Ok((group, choice, None));
        }
        let recover = |wish, is_timed_out| {
            recovery::choose(&group, alive, |id| beats.limit(name, id), wish, is_timed_out)
        };
        let patient = recover(Goal::Anybody, false);
        let Choice::Awaits(awaited) = &patient else {
            waits.end(name);
            let choice = recover(wish, false);
            return Ok((group, choice, None));
        };
        let complete = recovery::complete_member(&group, alive, acknowledged.position(name));
        let is_brief = config.elect_unclean || complete.is_some();
        let timeout_ms = if is_brief { Some(0) } else { config.recovery_timeout_ms };
        let waited_ms = waits.waited_ms(name, group.epoch, now);
        let left_ms = timeout_ms.map(|timeout_ms| timeout_ms.max(REPORT_WITHIN_MS) - waited_ms);
        let choice = recover(wish, left_ms.is_some_and(|left_ms| left_ms <= 0));
        if let Choice::New(elected) = &choice {
            let absent = waits::list(&group, awaited);
            if complete.is_some() {
                info!(
                    group = name,
                    complete,
                    absent,
                    "electing a master without absent replicas, because a member has an intact log"
                );
            } else {
                warn!(
                    group = name,
                    master = elected.id,
                    absent,
                    "electing a master without waiting any longer for absent replicas; messages that exist only on \
                     those replicas are lost"
                );
            }
            return Ok((group, choice, None));
        }
        let best = match recover(Goal::Anybody, true) {
            Choice::New(elected) => Some(elected.id),
            _ => None,
        };
        let explanation = match complete {
            Some(_) => waits::brief_explanation(name, &group, awaited),
            None => waits::explanation(name, &group, awaited, best, left_ms),
        };
        if waits.note(name, group.epoch, now) {
            warn!("{explanation}");
        }
        Ok((group, choice, Some(explanation)))
    }

    /// Tells the replicas that are alive who their master is; they also ask for themselves.
    pub(crate) fn notify(&self, name: &str, group: &Group) {
        if !self.config.load().notify {
            return;
        }
        let header = NotifyBrokerRoleChanged {
            master_address: group.master_address().map(str::to_owned),
            master_epoch: Some(group.epoch),
            sync_state_set_epoch: Some(group.in_sync_epoch),
            master_broker_id: group.master,
        };
        let body = json::write(&in_sync(group), Dialect::Fastjson);
        let command = || {
            let code = RequestCode::NotifyBrokerRoleChanged.to_wire();
            Command::request(code, &header).with_body(body.clone())
        };
        let living = self.living.lock();
        let now = self.agreement.now();
        for id in group.replicas.keys() {
            let Some(beat) = living.beats.alive(name, *id, now) else { continue };
            let known = living.peers.get(&(name.to_owned(), *id)).filter(|peer| !peer.is_closed());
            if let Some(peer) = known
                && peer.push(command()).is_ok()
            {
                continue;
            }
            let pool = self.pool.clone();
            let address = beat.address.clone();
            let command = command();
            tokio::spawn(async move {
                let told = match pool.peer(&address).await {
                    Ok(peer) => peer.push(pool.signed(command)),
                    Err(error) => Err(error),
                };
                if let Err(error) = told {
                    debug!(address, %error, "cannot notify a broker of its new master");
                }
            });
        }
    }

    /// Changes the configuration and keeps the change.
    pub(crate) fn reconfigure(
        &self,
        changes: &BTreeMap<String, String>,
    ) -> Result<std::io::Result<()>, crate::config::Refused> {
        let _changing = self.changing.lock();
        let config = Arc::new(self.config.load().changed(changes)?);
        self.config.store(config.clone());
        info!(keys = ?changes.keys().collect::<Vec<_>>(), "the configuration was changed");
        Ok(write_atomically(&config.changes_path(), config.changes_text().as_bytes()))
    }
}

/// The only request of a controller that a broker answers.
fn hand_over() -> Command<'static> {
    let mut command = Command::request(RequestCode::NotifyBrokerRoleChanged.to_wire(), &Empty {});
    command.fields = command.fields.with(HANDS_OVER, "true");
    command
}

/// A group's in-sync set as everybody is told of it.
pub(crate) fn in_sync(group: &Group) -> SyncStateSet {
    SyncStateSet {
        sync_state_set: group.in_sync.clone(),
        sync_state_set_epoch: group.in_sync_epoch,
    }
}
