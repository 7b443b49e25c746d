//! Start and shutdown of a broker: open the store, listen, work; drain, flush, unregister.

pub mod current;
pub mod kafka;
pub mod load;
mod own_proxies;
pub mod registration;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use broker_core::broker::Broker;
use broker_core::{compaction, consume, delay, lite, transaction};
use broker_state::config::replicas::BrokerRole;
use broker_state::config::{Config, FlushMode, is_loopback, tiering};
use broker_state::files::Writer;
use broker_state::follower_tables::FollowerTables;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use remoting::blocking::in_place;
use remoting::blocking::spawn_blocking;
use remoting::clock;
use remoting::pool::{Pool, host_of};
use remoting::process::{DropGuard, Shutdown, Starting};
use remoting::server::{HeldPort, Server};
use remoting::tls::{self, Acceptor, Connector};
use remoting::workers::Workers;
use replication::InSync;
use replication::leader::{Leader, Settings};
use replication::replica_set::Rule;
use store::{Epochs, Hold, QueueRef, Store};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tracing::{error, info, warn};

use crate::requests::sessions;
use crate::{migration, records, replica};
use current::CurrentBroker;
use kafka::KafkaListener;

/// How often clients that went silent are looked for.
const EXPIRY_PERIOD: Duration = Duration::from_secs(10);
/// How often counters are sampled.
const SAMPLE_PERIOD: Duration = Duration::from_secs(10);
/// How often the tables are compared with their files, and loose commits enter the log.
const FILES_PERIOD: Duration = Duration::from_secs(1);
/// How long slaves may take to get the last of the log when their master ends.
const LAST_WORDS_MAX: Duration = Duration::from_secs(1);
/// How often a slave looks at what its master remembers.
const READ_ON_PERIOD: Duration = Duration::from_millis(200);
/// How long nameservers know a broker by the role that it had.
const KNOWN_AFTER: Duration = Duration::from_secs(5);
/// How often the pop state is written while it changes.
const POPS_PERIOD: Duration = Duration::from_millis(50);
/// How often a master checks whether a sweep of an unchanged pop state is due.
const SWEEP_PERIOD: Duration = Duration::from_secs(1);
/// How often, and for how long, a replication port that is taken is tried again.
const PORT_PERIOD: Duration = Duration::from_millis(500);
const PORT_WAIT_MAX: Duration = Duration::from_secs(60);

/// A broker that serves.
#[derive(Debug)]
pub struct Running {
    pub broker: Arc<Broker>,
    /// The same for those who watch it, whatever becomes of it.
    pub current: Arc<CurrentBroker>,
    pub address: SocketAddr,
    /// The threads connections are served on, for others of this process, too.
    pub workers: Arc<Workers>,
    serving: JoinSet<()>,
    /// Ends our own connections, after everything that may use them.
    calls: DropGuard,
    files: tokio::task::JoinHandle<()>,
    /// Gives slaves the log, until the last of it was written.
    leading: Option<(Shutdown, tokio::task::JoinHandle<()>)>,
}

/// Opens the store and listens; when this returns, the broker serves. It is a master for good; what may follow another
/// one is started by [`crate::replica::run`].
pub fn start(config: Config, shutdown: Shutdown) -> Starting<'static, anyhow::Result<Running>> {
    start_with(config, None, shutdown)
}

/// Like [`start`], and passes the Kafka clients of the broker's port to `kafka`.
pub fn start_with(
    config: Config,
    kafka: Option<Arc<dyn KafkaListener>>,
    shutdown: Shutdown,
) -> Starting<'static, anyhow::Result<Running>> {
    Box::pin(start_as_master(config, kafka, shutdown))
}

async fn start_as_master(
    config: Config,
    kafka: Option<Arc<dyn KafkaListener>>,
    shutdown: Shutdown,
) -> anyhow::Result<Running> {
    let is_master = config.replicas.role != BrokerRole::Slave && !config.replicas.by_controller;
    ensure!(
        is_master,
        "a slave, or a broker with a controller, must run in its own process; use `ferromq server broker`"
    );
    let (config, ports) = prepare(config, kafka)?;
    let store = open_store(&config, &ports).await?;
    let ports = Arc::new(ports);
    let store = Box::pin(replica::recovery::run(&config, &ports, store, &shutdown)).await?;
    let leads = config.leader_settings(None, InSync::default());
    serve(config, &ports, &store, Some(leads), None, shutdown).await
}

/// What outlasts the roles of a broker: where it listens, how it encrypts, and whom its store asks.
#[derive(Debug)]
pub(crate) struct Ports {
    tls: Arc<Acceptor>,
    /// Held from one role to the next, until the process ends.
    port: Mutex<Option<HeldPort>>,
    /// Connections stay on their threads from one role to the next.
    workers: Arc<Workers>,
    /// What the store asks the broker of the moment.
    pub(crate) current: Arc<CurrentBroker>,
    /// Protects the log while the broker has no role, and therefore no holds for its state, timers and transactions.
    hold: Mutex<Option<Hold>>,
    kafka: Option<Arc<dyn KafkaListener>>,
}

impl Ports {
    /// Keeps retention from deleting log files until the broker is a master, or a master moves the returned hold.
    pub(crate) fn hold_log(&self, store: &Store) -> Hold {
        let hold = store.hold(u64::MAX);
        hold.move_to(store.min_position());
        *self.hold.lock() = Some(hold.clone());
        hold
    }

    pub(crate) fn listen(&self) -> std::io::Result<Server> {
        let ended = || std::io::Error::other("the process is shutting down");
        let server = self.port.lock().as_ref().ok_or_else(ended)?.server()?;
        Ok(server.with_tls(self.tls.clone()))
    }

    /// Nobody is to connect any more.
    pub(crate) fn close(&self) {
        self.port.lock().take();
        self.kafka.iter().for_each(|kafka| kafka.stop());
    }
}

/// Checks the configuration and takes the port.
pub(crate) fn prepare(
    config: Config,
    kafka: Option<Arc<dyn KafkaListener>>,
) -> anyhow::Result<(Config, Ports)> {
    migration::check(&config)?;
    let path = config.changes_path();
    let mut config = config
        .with_kept_changes()
        .with_context(|| format!("invalid settings in {}", path.display()))?;
    if !config.changed.is_empty() {
        info!(
            changed = ?config.changed,
            path = %path.display(),
            "settings changed at run time override the configuration file"
        );
    }
    warn_of_keys(&config);
    let tls = Acceptor::new(config.tls.clone(), &[])?;
    let port = HeldPort::take(SocketAddr::new(config.bind_ip, config.port))?;
    let kafka = kafka.filter(|_| config.kafka.is_enabled);
    let port = port.with_kafka(kafka.clone().map(|it| it as Arc<dyn remoting::kafka::Service>));
    config.port = port.address.port();
    config.values.insert("listenPort".to_owned(), config.port.to_string());
    if let Some(doubt) = doubt_of_address(&config) {
        warn!(advertised = config.address(), bound = %config.bind_ip, "{doubt}; set brokerIP1");
    }
    let current = Arc::<CurrentBroker>::default();
    let own_proxies = own_proxies::OwnProxies::new(&config, current.clone());
    tls.admission.trust_own_proxies(Box::new(own_proxies));
    let workers = Arc::new(Workers::start().context("cannot start threads")?);
    Ok((
        config,
        Ports {
            tls,
            port: Mutex::new(Some(port)),
            workers,
            current,
            hold: Mutex::default(),
            kafka,
        },
    ))
}

pub(crate) async fn open_store(config: &Config, ports: &Ports) -> anyhow::Result<Arc<Store>> {
    let mut settings = config.store_settings();
    settings.tier = tiering::settings(config, ports.current.clone(), ports.current.counts.clone())?;
    settings.owner = Some(ports.current.clone());
    let store = spawn_blocking(move || Store::open(settings)).await??;
    ports.hold_log(&store);
    if let Err(error) = in_place(|| Epochs::fit_to_log(store.root(), store.appended_position())) {
        // An election would wait for the position of this log for as long as the broker runs.
        if config.replicas.by_controller {
            return Err(error).context("cannot read the epochs of the log");
        }
        warn!(%error, "cannot check the list of master epochs against the log");
    }
    Ok(store)
}

/// A master that serves its slaves, and the broker whose readers it wakes, once that is there.
struct Leading {
    leader: Arc<Leader>,
    broker: Arc<OnceLock<Weak<Broker>>>,
    end: Shutdown,
    serving: tokio::task::JoinHandle<()>,
}

/// Listens for slaves and begins to lead them. A broker that needs none does not wait for a port that is taken.
async fn lead(
    config: &mut Config,
    store: &Arc<Store>,
    settings: Settings,
    tls: &Arc<Acceptor>,
) -> anyhow::Result<Leading> {
    in_place(|| replication::incomplete::check(store))?;
    let address = SocketAddr::new(config.bind_ip, config.ha_port);
    let listener = match TcpListener::bind(address).await {
        Ok(listener) => {
            config.ha_port = listener.local_addr()?.port();
            Some(listener)
        }
        Err(error) if settings.rule == Rule::Own => {
            info!(%address, %error, "the replication port is in use; slaves cannot connect until it is free");
            None
        }
        Err(error) => {
            return Err(error).with_context(|| format!("cannot listen for slaves on {address}"));
        }
    };
    config.values.insert("haListenPort".to_owned(), config.ha_port.to_string());
    let broker = Arc::new(OnceLock::<Weak<Broker>>::new());
    let whom = broker.clone();
    let seen = move |queues: &[QueueRef]| {
        if let Some(broker) = whom.get().and_then(Weak::upgrade) {
            broker.seen(queues);
        }
    };
    let leader = Leader::new(store.clone(), &config.store_root, settings, seen)
        .context("cannot save the new master epoch while starting as the master")?;
    let end = Shutdown::new();
    let served = leader.clone();
    let tls = tls.clone();
    let ends = end.clone();
    let serving = tokio::spawn(async move {
        let listener = match listener {
            Some(listener) => Some(listener),
            None => ends.run_until_cancelled(listen_when_free(address)).await.flatten(),
        };
        if let Some(listener) = listener {
            served.serve(listener, tls, ends).await;
        }
    });
    Ok(Leading { leader, broker, end, serving })
}

/// A stock master whose place this broker takes keeps its replication port for some seconds.
async fn listen_when_free(address: SocketAddr) -> Option<TcpListener> {
    let begun = clock::instant();
    while begun.elapsed() < PORT_WAIT_MAX {
        tokio::time::sleep(PORT_PERIOD).await;
        if let Ok(listener) = TcpListener::bind(address).await {
            info!(%address, "the replication port is now open for slaves");
            return Some(listener);
        }
    }
    warn!(%address, "the replication port is still in use, so slaves cannot connect; set haListenPort to a free port");
    None
}

/// Serves clients over an open store until `shutdown`, as a master that `leads` its slaves, or as a slave.
pub(crate) async fn serve(
    mut config: Config,
    ports: &Ports,
    store: &Arc<Store>,
    leads: Option<Settings>,
    follower_tables: Option<FollowerTables>,
    shutdown: Shutdown,
) -> anyhow::Result<Running> {
    let server = ports.listen()?;
    let address = server.address;
    let follows = config.follows;
    let mut serving = JoinSet::new();
    let leading = match leads {
        Some(settings) => Some(lead(&mut config, store, settings, &ports.tls).await?),
        None => None,
    };
    let store_host = SocketAddr::new(config.advertised_ip, config.port);
    let calls = Shutdown::new();
    let pool = Pool::new(calls.clone()).with_tls(Connector::new(&config.tls)?);
    let pool = pool.signing_as(config.members.clone());
    if !follows {
        let chosen = Box::pin(crate::level::choose(&config, &pool, store)).await;
        chosen.context("cannot save the cluster level")?;
    }
    let opened = store.clone();
    let root = config.store_root.clone();
    let fast = config.port.checked_sub(2).map(|port| SocketAddr::new(config.bind_ip, port));
    let for_broker = shutdown.clone();
    let has_caught_up = follower_tables.as_ref().is_some_and(|tables| tables.has_caught_up);
    let broker = spawn_blocking(move || {
        load::load(config, opened, pool, store_host, for_broker, follower_tables)
    })
    .await?
    .context("cannot read the broker's state")?;
    if !has_caught_up {
        records::begin(&broker);
    }
    ports.current.set(&broker);
    let leading = leading.map(|Leading { leader, broker: whom, end, serving }| {
        let _ = whom.set(Arc::downgrade(&broker));
        let _ = broker.leader.set(leader);
        (end, serving)
    });
    in_place(|| crate::admin::config::adopt(&broker));
    let is_single_copy = broker.leader.get().is_some_and(|leader| !leader.waits());
    if is_single_copy && broker.config.load().flush == FlushMode::Sync {
        serving.spawn(show_when_flushed(broker.clone()));
    }
    if let Some(kafka) = ports.kafka.clone() {
        let service: Arc<dyn remoting::kafka::Service> = kafka.clone();
        let _ = broker.kafka_listener.set(Arc::downgrade(&service));
        serving.spawn(kafka.begin_role(broker.clone()));
    }
    let workers = ports.workers.clone();
    // Boxed tasks share one compiled copy of Tokio's task machinery.
    serving.spawn(sessions(&broker).serve(server, workers.clone(), shutdown.clone()));
    // Old clients send through the port two below; not being able to listen there harms nobody else.
    match fast.map(Server::bind) {
        Some(Ok(server)) => {
            let server = server.with_tls(ports.tls.clone());
            serving.spawn(sessions(&broker).serve(server, workers.clone(), shutdown.clone()));
        }
        Some(Err(error)) => info!(%error, "cannot listen on the VIP channel port for old clients"),
        None => {}
    }
    serving.spawn(ports.tls.clone().watch(tls::WATCH_PERIOD, shutdown).boxed());
    serving.spawn(registration::run(broker.clone()).boxed());
    serving.spawn(records::run(broker.clone()).boxed());
    if !follows {
        let created = Box::pin(records::first_user::create_if_unmanaged(&broker)).await;
        created.context("cannot create the first user")?;
    }
    serving.spawn(replica::repair::run(broker.clone()).boxed());
    serving.spawn(expire_clients(broker.clone()).boxed());
    let files = if follows {
        serving.spawn(migration::tables::retire_when_replaced(broker.clone()).boxed());
        if !broker.config.load().replicas.by_controller {
            serving.spawn(replica::commits::keep_saved(broker.clone()).boxed());
        }
        tokio::spawn(read_on(broker.clone()))
    } else {
        spawn_master_tasks(&broker, &mut serving);
        ports.hold.lock().take();
        tokio::spawn(write_files(broker.clone(), root))
    };
    let calls = calls.drop_guard();
    let current = ports.current.clone();
    Ok(Running { broker, current, address, workers, serving, calls, files, leading })
}

/// Hides messages from readers until they are on disk. The returned task wakes the readers then.
fn show_when_flushed(broker: Arc<Broker>) -> BoxFuture<'static, ()> {
    let (sender, mut flushed) = tokio::sync::mpsc::unbounded_channel();
    broker.store.confirm_by_flush(move |queues| drop(sender.send(queues)));

    Box::pin(async move {
        let wake = async {
            while let Some(queues) = flushed.recv().await {
                broker.flushed(&queues);
            }
        };
        broker.shutdown.run_until_cancelled(wake).await;
    })
}

/// Starts the background work that only a master does.
fn spawn_master_tasks(broker: &Arc<Broker>, serving: &mut JoinSet<()>) {
    serving.spawn(delay::deliver::run(broker.clone()).boxed());
    serving.spawn(delay::save_index::run(broker.clone()).boxed());
    serving.spawn(compaction::run(broker.clone()).boxed());
    serving.spawn(crate::expiry::run(broker.clone()).boxed());
    serving.spawn(crate::readers::run(broker.clone()).boxed());
    serving.spawn(crate::work::run(broker.clone()).boxed());
    serving.spawn(crate::quotas::storage::run(broker.clone()).boxed());
    serving.spawn(broker_core::access::quotas::exchange::run(broker.clone()).boxed());
    serving.spawn(crate::kafka_groups::run(broker.clone()).boxed());
    serving.spawn(broker_core::compaction::trim::run(broker.clone()).boxed());
    serving.spawn(broker_core::producers::run(broker.clone()).boxed());
    serving.spawn(broker_core::dedup::run(broker.clone()).boxed());
    serving.spawn(broker_core::delivery_log::run(broker.clone()).boxed());
    serving.spawn(broker_core::pop::broadcast::run(broker.clone()).boxed());
    serving.spawn(broker_core::placement::run(broker.clone()).boxed());
    serving.spawn(crate::known_groups::run(broker.clone()).boxed());
    serving.spawn(crate::sessions::run(broker.clone()).boxed());
    serving.spawn(replica::second_master::run(broker.clone()).boxed());
    serving.spawn(broker_core::moved::run(broker.clone()).boxed());
    serving.spawn(broker_core::consume::subscribed::run(broker.clone()).boxed());
    serving.spawn(broker_core::deleted_unread::run(broker.clone()).boxed());
    serving.spawn(crate::history::run(broker.clone()).boxed());
    serving.spawn(transaction::check::run(broker.clone()).boxed());
    serving.spawn(write_pops(broker.clone()).boxed());
    serving.spawn(lite::expiry::run(broker.clone()).boxed());
    let for_pops = broker.clone();
    serving.spawn_blocking(move || load_in_background(&for_pops));
}

/// Reads the state that a master does not need for its first request.
fn load_in_background(broker: &Arc<Broker>) {
    // Retention could delete the stored observations before their first use.
    broker_core::discovery::load(broker);
    migration::pops::take_over(broker);
}

/// Keeps the tables of a slave as its master's log says.
async fn read_on(broker: Arc<Broker>) {
    let mut period = tokio::time::interval(READ_ON_PERIOD);
    loop {
        tokio::select! {
            _ = period.tick() => {}
            () = broker.shutdown.cancelled() => return,
        }
        let now_ms = clock::now_ms();
        broker.stats.flow.sample(now_ms, clock::utc_offset_ms(now_ms));
        if !broker.state.has_unread() && !broker.state.settings.has_pending() {
            continue;
        }

        let for_step = broker.clone();
        let step = spawn_blocking(move || {
            let read = for_step.state.read_on();
            crate::admin::config::adopt(&for_step);
            read
        });
        match step.await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => warn!(%error, "cannot replay the master's state"),
            Err(defect) => error!(%defect, "the task that replays the master's state has panicked"),
        }
    }
}

impl Running {
    /// Waits for the shutdown, drains, and leaves the store as a clean start wants it.
    pub async fn finished(self) -> anyhow::Result<()> {
        let store = self.broker.store.clone();
        let leader = self.broker.leader.get().cloned();
        let has_replicas = leader.as_ref().is_some_and(|leader| leader.waits());
        self.ended().await?;
        spawn_blocking(move || replication::intact::close(&store, has_replicas)).await??;
        info!("the store is closed");

        let replaced = leader.and_then(|leader| leader.replaced.get().cloned());
        replaced.map_or(Ok(()), |reason| Err(anyhow::Error::msg(reason)))
    }

    /// Waits for the shutdown and drains; the store stays open.
    pub(crate) async fn ended(mut self) -> anyhow::Result<()> {
        self.broker.shutdown.cancelled().await;
        self.broker.waiting_pulls.wake_all();
        self.broker.state.pops.wake_all();
        self.broker.lite.wake_all();
        while self.serving.join_next().await.is_some() {}
        if self.broker.changes_role() {
            // Nameservers forget a broker whose connection closes. Until the next role is known, clients are better off
            // with the old route than with none.
            let calls = self.calls;
            tokio::spawn(async move {
                tokio::time::sleep(KNOWN_AFTER).await;
                drop(calls);
            });
        } else {
            drop(self.calls);
        }
        self.files.await?;
        if self.broker.follows {
            return Ok(());
        }
        if self.broker.changes_role() {
            // Another one is master, and what this one added now would be cut off again.
            if let Some((end, serving)) = self.leading {
                end.cancel();
                serving.await?;
            }
            return Ok(());
        }
        let broker = self.broker.clone();
        spawn_blocking(move || {
            if let Err(error) = broker.state.pops.write(&broker.store, clock::now_ms(), true) {
                warn!(%error, "cannot write the latest pop state to the log; the next start recovers that state from the tail file on disk");
            }
            if let Err(error) = broker_core::delivery_log::flush(&broker) {
                warn!(%error, "cannot record the latest deliveries");
            }
            if let Err(error) = broker.timers.close(&broker.store, &broker.state.timers) {
                warn!(%error, "cannot save the timer index; the next start rebuilds it from the log");
            }
        })
        .await?;
        if let Some((end, serving)) = self.leading {
            if let Some(leader) = self.broker.leader.get() {
                let _ = tokio::time::timeout(LAST_WORDS_MAX, leader.given()).await;
                leader.report_slaves();
            }
            end.cancel();
            serving.await?;
        }
        Ok(())
    }
}

/// Names the keys that were given and do nothing.
fn warn_of_keys(config: &Config) {
    let (tuning, unserved) = config.without_effect();
    if !tuning.is_empty() {
        warn!(keys = tuning.join(" "), "keys that only tune a JVM have no effect");
    }
    if !unserved.is_empty() {
        warn!(keys = unserved.join(" "), "keys of unsupported features have no effect");
    }
    if !config.passed_over.is_empty() {
        warn!(keys = config.passed_over.join(" "), "obsolete RocketMQ keys are ignored");
    }
}

/// Why others may not reach the broker at the address that they are told.
fn doubt_of_address(config: &Config) -> Option<&'static str> {
    if !config.advertised_ip.is_loopback() {
        return None;
    }
    if !is_loopback(&config.advertised_host) {
        return Some(
            "the broker's host name resolves to a loopback address, so message ids will contain an address that \
             other machines cannot reach",
        );
    }
    let remote = config.nameservers.iter().any(|address| !is_loopback(host_of(address)));
    (remote || !config.bind_ip.is_loopback())
        .then_some("the broker advertises an address that clients on other machines cannot reach")
}

/// Brings what was popped and acknowledged into the log.
async fn write_pops(broker: Arc<Broker>) {
    let pops = &broker.state.pops;
    loop {
        let changed = async {
            pops.until_unwritten().await;
            clock::tick(POPS_PERIOD).await;
        };
        tokio::select! {
            () = changed => {}
            () = clock::tick(SWEEP_PERIOD) => {}
            () = broker.shutdown.cancelled() => return,
        }
        if pops.is_written() && !pops.journal.wants_sweep(&broker.store, clock::now_ms()) {
            continue;
        }

        let for_step = broker.clone();
        let step = spawn_blocking(move || {
            broker_core::pop::retries::commit(&for_step);
            let now_ms = clock::now_ms();
            // The file beside the log would be lost with this master.
            if for_step.leader.get().is_some_and(|leader| leader.is_followed()) {
                for_step.state.pops.journal.flush(&for_step.store, now_ms)?;
            }
            for_step.state.pops.write(&for_step.store, now_ms, false)
        });
        match step.await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => warn!(%error, "cannot write the pop state"),
            Err(defect) => error!(%defect, "the task that writes the pop state has panicked"),
        }
    }
}

async fn expire_clients(broker: Arc<Broker>) {
    let mut period = tokio::time::interval(EXPIRY_PERIOD);
    loop {
        tokio::select! {
            _ = period.tick() => {}
            () = broker.shutdown.cancelled() => return,
        }
        let expiry_ms = broker.config.load().channel_expiry_ms;
        broker.grpc_consumers.expire(clock::now_ms(), expiry_ms);
        broker.backups.expire(clock::instant());
        if let Some(leader) = broker.leader.get() {
            leader.expire_slaves(broker.config.load().replicas.absent_max_ms);
        }
        let changes = broker.clients.expire(clock::now_ms(), expiry_ms);
        broker.notify_changed(changes);
        // Locks are renewed at the master alone, and a follower that may be elected has to know them.
        let keeps_locks = broker.follows && broker.config.load().replicas.by_controller;
        let unlocked =
            if keeps_locks { Vec::new() } else { broker.state.locks.expire(clock::now_ms()) };
        if !unlocked.is_empty()
            && !broker.follows
            && let Err(refusal) = broker.record(&unlocked)
        {
            warn!(reason = %refusal.remark, "cannot record expired queue locks");
        }
        debug_assert!(SAMPLE_PERIOD == EXPIRY_PERIOD, "one tick serves both");
        // A pass over a million topics would delay replication and heartbeats on this thread.
        let stats = broker.stats.clone();
        if let Err(defect) = spawn_blocking(move || stats.sample(clock::now_ms())).await {
            error!(%defect, "the task that samples the counters has panicked");
        }
    }
}

/// Keeps the files of the state up to date, and once more at the end.
async fn write_files(broker: Arc<Broker>, root: PathBuf) {
    let mut writer = Writer::default();
    let mut due = tokio::time::sleep(Duration::ZERO);
    let mut offsets_due = 0u32;
    loop {
        let last = tokio::select! {
            () = due => false,
            () = broker.shutdown.cancelled() => true,
        };
        due = clock::tick(FILES_PERIOD);
        if broker.changes_role() {
            return;
        }
        let now_ms = clock::now_ms();
        broker.stats.flow.sample(now_ms, clock::utc_offset_ms(now_ms));
        broker.state.offsets.set_time(now_ms);
        let offsets_every = broker.config.load().flush_offsets_interval.as_secs();
        let offsets_every = offsets_every.max(writer.offset_periods_min());
        offsets_due += 1;
        let with_offsets = last || u64::from(offsets_due) >= offsets_every;
        if with_offsets {
            offsets_due = 0;
        }
        let for_step = broker.clone();
        let for_root = root.clone();
        let step = spawn_blocking(move || {
            if let Err(error) = write_once(&for_step, &for_root, &mut writer, with_offsets, last) {
                warn!(%error, "cannot write config/*.json; no state is lost, because the log contains all of it");
            }
            writer
        });
        match step.await {
            Ok(again) => writer = again,
            Err(defect) => {
                error!(%defect, "writing config/*.json panicked");
                writer = Writer::default();
            }
        }
        if last {
            return;
        }
    }
}

fn write_once(
    broker: &Broker,
    root: &std::path::Path,
    writer: &mut Writer,
    with_offsets: bool,
    is_last: bool,
) -> anyhow::Result<()> {
    // What the log does not take now may still find its way into a file.
    let pending = consume::offsets::write_pending(broker);
    let now_ms = clock::now_ms();
    let wants_snapshot = broker.state.journal.wants_snapshot(&broker.store, now_ms);
    // The files first: what a snapshot leaves out must not come back from an earlier file.
    if writer.tables_are_due(&broker.state) || wants_snapshot || is_last {
        writer.write_tables(&broker.state, root)?;
    }
    let state = &broker.state;
    let mut files = Ok(());
    // Large files take seconds, so they can lack deletions from just before the snapshot.
    let update_files = || {
        files = writer
            .write_tables(state, root)
            .and_then(|()| writer.write_offsets(state, root, clock::now_ms()));
    };
    let snapshot = if wants_snapshot {
        state.journal.snapshot_then(&broker.store, now_ms, || state.events(), update_files)
    } else {
        Ok(())
    };
    if with_offsets {
        writer.write_offsets(state, root, clock::now_ms())?;
    }
    files?;
    pending?;
    Ok(snapshot?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_tells_other_machines_a_loopback_address_is_warned() {
        for (pairs, doubted) in [
            (&[("namesrvAddr", "127.0.0.1:9876;[::1]:9876,localhost:9876")][..], false),
            (&[("namesrvAddr", "127.0.0.1:9876;10.0.0.5:9876")], true),
            (&[("namesrvAddr", "10.0.0.5:9876"), ("brokerIP1", "10.0.0.7")], false),
            (&[("bindAddress", "0.0.0.0")], true),
            (&[("brokerIP1", "127.1"), ("bindAddress", "127.0.0.1")], true),
        ] {
            let given = pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
            let config = Config::new(given).unwrap();
            assert_eq!(doubt_of_address(&config).is_some(), doubted, "{pairs:?}");
        }
    }
}
