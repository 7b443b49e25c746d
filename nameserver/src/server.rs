//! The nameserver server: its state, startup and shutdown.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use arc_swap::ArcSwap;
use parking_lot::{Mutex, RwLock};
use remoting::admission::SigningProxies;
use remoting::blocking::spawn_blocking;
use remoting::clock;
use remoting::latency::Latencies;
use remoting::pool::Pool;
use remoting::process::{Shutdown, Starting};
use remoting::server::Server;
use remoting::tls::{self, Acceptor, Connector};
use remoting::unsigned::Unsigned;
use tokio::task::JoinHandle;
use tracing::{info, warn};

use crate::access::Guard;
use crate::config::{Config, NotChanged};
use crate::kv;
use crate::metrics::Metrics;
use crate::notify::{self, Notifier};
use crate::routes::{Departure, Leaving, Notice, Registered, Registration, Rejected, Table};

#[derive(Debug)]
pub(crate) struct NameServer {
    pub(crate) routes: RwLock<Table>,
    pub(crate) kv: kv::Store,
    pub(crate) config: ArcSwap<Config>,
    /// Held while the configuration is changed and kept.
    changing: Mutex<()>,
    notifier: Notifier,
    /// Without one everybody is served.
    pub(crate) guard: Option<Guard>,
    started: Instant,
    pub(crate) latencies: Arc<Latencies>,
    /// Who is served without being known.
    pub(crate) unsigned: Unsigned,
    shutdown: Shutdown,
}

/// How long clients are kept away while no broker comes: longer than brokers take to come again.
const FIRST_BROKER_MAX: Duration = Duration::from_secs(60);

/// A nameserver that listens.
#[derive(Debug)]
pub struct Running {
    pub address: SocketAddr,
    pub metrics: Metrics,
    task: JoinHandle<()>,
    /// The controller in the same process, on a port of its own.
    pub controller: Option<controller::Running>,
}

/// Starts a nameserver on `listen`; port 0 takes a free one. It ends with `shutdown`.
pub fn start(
    config: Config,
    listen: SocketAddr,
    shutdown: Shutdown,
) -> Starting<'static, anyhow::Result<Running>> {
    Box::pin(open_and_serve(config, listen, shutdown))
}

async fn open_and_serve(
    config: Config,
    listen: SocketAddr,
    shutdown: Shutdown,
) -> anyhow::Result<Running> {
    let config = config.with_kept_changes()?;
    let path = config.kv_config_path.clone();
    let kv = spawn_blocking(|| kv::Store::open(path)).await??;
    let tls = Acceptor::new(config.tls.clone(), &[])?;
    let proxies = SigningProxies::new(config.access.authenticates, config.access.own.as_ref());
    tls.admission.trust_own_proxies(Box::new(proxies));
    let connector = Connector::new(&config.tls)?;
    let server = Server::bind(listen).context("the nameserver cannot start")?.with_tls(tls.clone());
    let address = server.address;
    let controller = match config.controller.clone() {
        Some(config) => Some(controller::start(config, shutdown.clone()).await?),
        None => None,
    };
    let pool = Pool::new(shutdown.clone()).with_tls(connector.clone());
    let guard = Guard::new(&config.access, pool)?;
    let own = config.access.own.clone();
    let (notifier, notifying) = notify::notifier(connector, own, shutdown.clone());
    let nameserver = Arc::new(NameServer {
        routes: RwLock::default(),
        kv,
        config: ArcSwap::from_pointee(config.listening_on(address)),
        changing: Mutex::new(()),
        notifier,
        guard,
        started: clock::instant(),
        latencies: Arc::default(),
        unsigned: Unsigned::default(),
        shutdown: shutdown.clone(),
    });
    let metrics = Metrics(nameserver.clone());
    let scanning = scan(nameserver.clone(), shutdown.clone());
    let watching = tls.watch(tls::WATCH_PERIOD, shutdown.clone());
    let serving = server.serve(nameserver, shutdown);
    let task = tokio::spawn(async move {
        tokio::join!(serving, scanning, notifying, watching);
    });
    info!(%address, "the nameserver is ready");
    Ok(Running { address, metrics, task, controller })
}

impl Running {
    /// Says whether clients find here what others know: right after its start a nameserver
    /// knows no broker, and a slave may register before its master.
    pub fn is_ready(&self) -> impl Fn() -> Result<(), String> + Send + Sync + use<> {
        let nameserver = self.metrics.0.clone();
        move || {
            let waited = nameserver.started.elapsed() > FIRST_BROKER_MAX;
            let ready = waited || !nameserver.routes.read().masters().is_empty();
            ready.then_some(()).ok_or_else(|| "no master has registered yet".to_owned())
        }
    }

    /// Waits until it has answered what was in flight and is gone.
    pub async fn stopped(self) -> anyhow::Result<()> {
        self.task.await.context("the nameserver panicked")?;
        match self.controller {
            Some(controller) => controller.stopped().await,
            None => Ok(()),
        }
    }
}

async fn scan(nameserver: Arc<NameServer>, shutdown: Shutdown) {
    loop {
        let pause = Duration::from_millis(nameserver.config.load().scan_interval_ms);
        if shutdown.run_until_cancelled(tokio::time::sleep(pause)).await.is_none() {
            return;
        }
        let departures = nameserver.routes.write().expire(nameserver.running_ms());
        nameserver.lost(departures, "the broker's heartbeat timed out");
    }
}

impl NameServer {
    /// Milliseconds since the start. Silence is counted with this clock: nobody sets it, while a step of
    /// the time of day would look as if every broker had been silent.
    pub(crate) fn running_ms(&self) -> i64 {
        i64::try_from(self.started.elapsed().as_millis()).unwrap_or(i64::MAX)
    }

    /// Whether callers are served who do not say who they are.
    pub(crate) fn is_permissive(&self) -> bool {
        self.config.load().access.mode == auth::Mode::Permissive
    }

    pub(crate) fn register(
        &self,
        registration: &Registration,
        now_ms: i64,
    ) -> Result<Registered, Rejected> {
        let delete_missing = self.config.load().delete_topic_with_broker_registration;
        let mut registered = self.routes.write().register(registration, delete_missing, now_ms)?;
        self.notify(registered.notice.take());
        Ok(registered)
    }

    pub(crate) fn unregister(&self, broker: Leaving) {
        let departures = self.routes.write().leave([broker]);
        for Departure { broker, notice } in departures {
            info!(name = broker.name, address = broker.address, "a broker has unregistered");
            self.notify(notice);
        }
    }

    pub(crate) fn connection_closed(&self, connection: u64) {
        let departures = self.routes.write().connection_closed(connection);
        // A nameserver that stops closes the connections of brokers that are still available.
        if !self.shutdown.is_cancelled() {
            self.lost(departures, "the broker's connection closed");
        }
    }

    /// Changes the configuration; the inner result is whether the change will survive a restart.
    pub(crate) fn reconfigure(
        &self,
        changes: &BTreeMap<String, String>,
    ) -> Result<io::Result<()>, NotChanged> {
        let _changing = self.changing.lock();
        let config = Arc::new(self.config.load().changed(changes)?);
        self.config.store(config.clone());
        info!(keys = ?changes.keys().collect::<Vec<_>>(), "the configuration was changed");
        Ok(machine::atomic_file::write_atomically(
            &config.changes_path(),
            config.changes_text().as_bytes(),
        ))
    }

    fn lost(&self, departures: Vec<Departure>, why: &str) {
        for Departure { broker, notice } in departures {
            warn!(
                name = broker.name,
                address = broker.address,
                why,
                "removed an unavailable broker from the routes"
            );
            self.notify(notice);
        }
    }

    fn notify(&self, notice: Option<Notice>) {
        if let Some(notice) = notice.filter(|_| self.config.load().notify_min_broker_id_changed) {
            self.notifier.leave(notice);
        }
    }
}
