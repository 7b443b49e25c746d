//! Runs a broker whose role changes: master, follower, or waiting for an election. The store stays open across role changes,
//! unless the log has to be truncated or reset.

mod announce;
pub(crate) mod commits;
pub(crate) mod epochs;
mod find_master;
pub(crate) mod log_range;
mod members;
mod no_role;
mod put_aside;
pub mod recovery;
pub(crate) mod repair;
pub(crate) mod second_master;
mod stock_master;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use broker_core::broker::{Broker, Master};
use broker_state::config::Config;
use broker_state::config::replicas::BrokerRole;
use broker_state::files;
use broker_state::follower_tables::FollowerTables;
use remoting::blocking::in_place;
use remoting::blocking::spawn_blocking;
use remoting::clock;
use remoting::pool::Pool;
use remoting::process::{DropGuard, Shutdown, Starting};
use remoting::tls::Connector;
use replication::leader::Settings;
use replication::replica::Ordered;
use replication::roster::Roster;
pub use replication::{InSync, Order, OrderError, Replica, Role};
use replication::{controlled, intact};
use store::Store;
use tokio::sync::{mpsc, oneshot};
use tracing::{info, warn};

use self::find_master::MasterFinder;
use self::stock_master::handover::StopRequest;
use crate::process::current::CurrentBroker;
use crate::process::kafka::KafkaListener;
use crate::process::{self, Ports};

/// How long what used a store may take to let go of it.
const LEAVE_MAX: Duration = Duration::from_secs(10);
const A_MOMENT: Duration = Duration::from_millis(5);
/// How long a broker that ends forwards what clients with an old route want: by then they have asked for a new one.
const FORWARDING_MAX: Duration = Duration::from_secs(31);
/// And how long it waits for the first of them.
const FORWARDING_MIN: Duration = Duration::from_secs(1);
const POLL_PERIOD: Duration = Duration::from_millis(100);

/// Runs a broker that has a role in a group until it is `told` to end and the group can do without it. `begun` is given the
/// handle that tells the role, and by which a controller changes it, and what knows the broker of the moment.
pub fn run(
    config: Config,
    kafka: Option<Arc<dyn KafkaListener>>,
    told: Shutdown,
    begun: Begun<'_>,
) -> Starting<'_, Result<()>> {
    Box::pin(take_roles(config, kafka, told, begun))
}

pub type Begun<'a> = Box<dyn FnOnce(Replica, Arc<CurrentBroker>) + Send + 'a>;

async fn take_roles(
    config: Config,
    kafka: Option<Arc<dyn KafkaListener>>,
    told: Shutdown,
    begun: Begun<'_>,
) -> Result<()> {
    let (config, ports) = process::prepare(config, kafka)?;
    let (replica, orders) = Replica::new();
    let ports = Arc::new(ports);
    let shutdown = Shutdown::new();
    let host = Host {
        config,
        ports,
        replica: replica.clone(),
        orders,
        stop: StopRequest::new(told.clone()),
        shutdown: shutdown.clone(),
        led: None,
        follower_tables: None,
    };
    let first = match host.config.replicas.role {
        _ if host.config.replicas.by_controller => {
            if host.config.replicas.all_acknowledge {
                info!(
                    "allAckInSyncStateSet is true: a send succeeds only when every in-sync replica has the message"
                );
            } else {
                warn!(
                    copies = host.config.replicas.in_sync_replicas,
                    "allAckInSyncStateSet=false: a failover can lose acknowledged messages; remove the key to prevent that"
                );
            }
            info!("waiting for the controller to name a master");
            let tls = Connector::new(&host.config.tls)?;
            let current = host.ports.current.clone();
            let listening =
                controlled::run(by_controller(&host.config), replica.clone(), tls, told);
            tokio::spawn(async move {
                if listening.await {
                    forward_the_rest(&current).await;
                }
                shutdown.cancel();
            });
            Order::Wait
        }
        role => {
            let stop = host.stop.clone();
            tokio::spawn(async move {
                stop.granted().await;
                shutdown.cancel();
            });
            match role {
                BrokerRole::Slave => Order::Follow { master: String::new(), epoch: None },
                _ => Order::Lead { epoch: None, in_sync: InSync::default() },
            }
        }
    };
    begun(replica, host.ports.current.clone());
    let ports = host.ports.clone();
    let ended = host.shutdown.clone();
    let mut host = host;
    tokio::spawn(async move {
        ended.cancelled().await;
        ports.close();
    });
    host.run(first).await
}

/// Serves clients that do not know yet who is master now.
async fn forward_the_rest(current: &CurrentBroker) {
    let goes_on =
        || current.broker().is_some_and(|broker| broker.forwarding.goes_on(clock::now_ms()));
    let begun = clock::instant();
    tokio::time::sleep(FORWARDING_MIN).await;
    while goes_on() && begun.elapsed() < FORWARDING_MAX {
        tokio::time::sleep(POLL_PERIOD).await;
    }
}

/// What the controllers are told of this broker.
fn by_controller(config: &Config) -> controlled::Settings {
    controlled::Settings {
        controllers: config.replicas.controllers.clone(),
        cluster: config.cluster.clone(),
        group: config.name.clone(),
        address: config.address(),
        root: config.store_root.clone(),
        all_acknowledge: config.replicas.all_acknowledge,
        timeout: config.replicas.heartbeat_timeout,
        priority: config.replicas.election_priority,
        credentials: config.members.clone(),
    }
}

struct Host {
    config: Config,
    ports: Arc<Ports>,
    replica: Replica,
    orders: mpsc::UnboundedReceiver<Ordered>,
    /// The process is to end, which this broker does with `shutdown`.
    stop: StopRequest,
    shutdown: Shutdown,
    /// The newest epoch that this process was master of.
    led: Option<i32>,
    /// What the last role has read, if it followed.
    follower_tables: Option<FollowerTables>,
}

type Done = oneshot::Sender<Result<(), OrderError>>;

/// What comes after a role.
enum Next {
    Order(Order, Option<Done>),
    /// The same once more, after the log was cut here, or emptied.
    Cut(Option<u64>),
    End,
}

impl Host {
    async fn run(&mut self, mut order: Order) -> Result<()> {
        let mut store = {
            let _life = self.config.replicas.by_controller.then(|| self.forward_meanwhile());
            process::open_store(&self.config, &self.ports).await?
        };
        let mut done = None;
        loop {
            let life = self.shutdown.child_token();
            let next = match &order {
                Order::Wait => self.wait(&store, done.take()).await,
                Order::Lead { epoch, in_sync } => {
                    self.config.id = self.replica.id().unwrap_or(self.config.id);
                    let mut settings = self.config.leader_settings(*epoch, in_sync.clone());
                    settings.goes_on = epoch.is_some() && self.led == *epoch;
                    self.lead(&store, settings, done.take(), &life).await?
                }
                Order::Follow { master, epoch } => {
                    let master = master.clone();
                    let epoch = *epoch;
                    self.follow(&store, &master, epoch, done.take(), &life).await?
                }
            };
            match next {
                Next::Order(next, its) => (order, done) = (next, its),
                Next::Cut(position) => {
                    store = cut(&self.config, &self.ports, store, position).await?
                }
                Next::End => {
                    let is_complete = self.replica.is_complete();
                    spawn_blocking(move || intact::close(&store, is_complete)).await??;
                    info!("the store is closed");
                    return Ok(());
                }
            }
        }
    }

    /// The next order; those it overtakes are told so.
    async fn next_order(&mut self) -> Next {
        let first = tokio::select! {
            ordered = self.orders.recv() => ordered,
            () = self.shutdown.cancelled() => return Next::End,
        };
        // The handle is kept by this value, so that there is always one.
        let Some(mut newest) = first else { return Next::End };
        while let Ok(newer) = self.orders.try_recv() {
            let _ = std::mem::replace(&mut newest, newer).done.send(Err(OrderError::Overtaken));
        }
        Next::Order(newest.order, Some(newest.done))
    }

    async fn wait(&mut self, store: &Arc<Store>, done: Option<Done>) -> Next {
        // Nothing is written while nobody knows whose log is the valid one.
        store.follow();
        self.replica.is_now(Role::Waiting, store, None);
        answer(done, Ok(()));
        let _life = self.forward_meanwhile();
        self.next_order().await
    }

    /// Has clients served by the master, once that is known, until what this returns is dropped.
    fn forward_meanwhile(&self) -> DropGuard {
        let life = self.shutdown.child_token();
        match Connector::new(&self.config.tls) {
            Ok(tls) => {
                let ports = self.ports.clone();
                let config = self.config.clone();
                tokio::spawn(no_role::serve(
                    ports,
                    config,
                    self.replica.clone(),
                    tls,
                    life.clone(),
                ));
            }
            Err(error) => {
                warn!(%error, "cannot listen for clients while this broker waits for its role")
            }
        }
        life.drop_guard()
    }

    async fn lead(
        &mut self,
        store: &Arc<Store>,
        settings: Settings,
        done: Option<Done>,
        life: &Shutdown,
    ) -> Result<Next> {
        let epoch = settings.epoch;
        // Also what was not confirmed: it is this master's log, and its own state may stand in it. Clients are served
        // when the others have it.
        store.confirm_always();
        store.lead();
        let mut config = self.config.clone();
        // What nameservers know a master by, whatever its own number.
        config.id = 0;
        config.state_version = epoch.map_or(0, i64::from);
        let running = process::serve(
            config,
            &self.ports,
            store,
            Some(settings),
            self.follower_tables.take(),
            life.clone(),
        )
        .await;
        let running = match running {
            Ok(running) => running,
            Err(error) if epoch.is_some() => {
                warn!(%error, "cannot become the master");
                answer(done, Err(OrderError::Failed(format!("{error:#}"))));
                return Ok(Next::Order(Order::Wait, None));
            }
            Err(error) => return Err(error),
        };
        self.led = epoch;
        let _ = running.broker.process.set(self.shutdown.clone());
        let leader = running.broker.leader.get().cloned();
        self.replica.is_now(Role::Master { epoch }, store, leader.clone());
        info!(epoch, address = %running.address, "broker ready as the master");
        let ready = async {
            if let Some(leader) = &leader {
                leader.ready().await;
            }
            answer(done, Ok(()));
            std::future::pending::<()>().await;
        };
        let next = tokio::select! {
            next = self.next_order() => next,
            () = ready => Next::End,
        };
        if let Some(leader) = leader.filter(|_| epoch.is_some()) {
            // Another epoch begins: whoever waits for replicas would wait in vain.
            leader.end();
        }
        self.ports.hold_log(store);
        life.cancel();
        let broker = running.broker.clone();
        running.ended().await?;
        self.keep_settings(&broker);
        Ok(next)
    }

    async fn follow(
        &mut self,
        store: &Arc<Store>,
        master: &str,
        epoch: Option<i32>,
        done: Option<Done>,
        life: &Shutdown,
    ) -> Result<Next> {
        store.follow();
        in_place(|| forget_derived(&self.config.store_root));
        Roster::read(&self.config.store_root).remove(|_| true);
        self.config.id = self.replica.id().unwrap_or(self.config.id);
        let mut config = self.config.clone();
        config.follows = true;
        let running = process::serve(
            config,
            &self.ports,
            store,
            None,
            self.follower_tables.take(),
            life.clone(),
        )
        .await?;
        let _ = running.broker.process.set(self.shutdown.clone());
        if !master.is_empty() {
            let master = Master { clients: Some(master.to_owned()), replicas: String::new() };
            running.broker.master.send_replace(Some(master));
        }
        let role = Role::Follower { master: master.to_owned(), epoch, connected: false };
        self.replica.is_now(role, store, None);
        answer(done, Ok(()));
        info!(epoch, address = %running.address, "broker ready as a slave");
        let tls = Connector::new(&self.config.tls)?;
        let pool = Pool::new(life.clone()).with_tls(tls.clone());
        let finder = MasterFinder {
            broker: running.broker.clone(),
            current: self.ports.current.clone(),
            replica: self.replica.clone(),
            master: master.to_owned(),
            epoch,
            tls,
            pool: pool.signing_as(self.config.members.clone()),
            stop: self.stop.clone(),
        };
        // Who is about to end copies no more: the master would wait for it.
        let is_leaving = self.stop.signal.is_cancelled();
        let hold = self.ports.hold_log(store);
        let seeking = async {
            if is_leaving { std::future::pending().await } else { finder.run(&hold, life).await }
        };
        let next = tokio::select! {
            next = self.next_order() => next,
            cut = seeking => Next::Cut(cut),
        };
        life.cancel();
        drop(finder);
        let broker = running.broker.clone();
        running.ended().await?;
        if self.config.replicas.by_controller && matches!(next, Next::Order(..)) {
            self.follower_tables = Some(broker.state.hand_over());
        }
        self.keep_settings(&broker);
        Ok(next)
    }

    /// What was changed while the broker had this role holds in the next one. Connections may change it until they have
    /// ended.
    fn keep_settings(&mut self, broker: &Broker) {
        let Config { id, follows, state_version, ha_port, .. } = self.config;
        let now = Config::clone(&broker.config.load());
        self.config = Config { id, follows, state_version, ha_port, ..now };
    }
}

/// Opens the store again with a shorter log, or with none.
async fn cut(
    config: &Config,
    ports: &Ports,
    store: Arc<Store>,
    position: Option<u64>,
) -> Result<Arc<Store>> {
    let weak = Arc::downgrade(&store);
    spawn_blocking(move || store.close()).await??;
    // The tasks that still hold the store are ending.
    let started = clock::instant();
    while weak.strong_count() > 0 && started.elapsed() < LEAVE_MAX {
        tokio::time::sleep(A_MOMENT).await;
    }
    match position {
        Some(position) => in_place(|| Store::truncate(&config.store_root, position))?,
        None => in_place(|| put_aside::all(config))?,
    }
    loop {
        match process::open_store(config, ports).await {
            Err(error) if started.elapsed() < LEAVE_MAX && is_in_use(&error) => {
                tokio::time::sleep(A_MOMENT).await;
            }
            opened => return opened,
        }
    }
}

fn is_in_use(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(store::OpenError::InUse(_)))
}

fn answer(done: Option<Done>, outcome: Result<(), OrderError>) {
    if let Some(done) = done {
        // Who asked may have left.
        let _ = done.send(outcome);
    }
}

/// Removes what was written for this broker's own starts: the log of the master says it all, and says it otherwise.
fn forget_derived(root: &Path) {
    // An index of delayed messages knows its log by the end alone.
    let timers = root.join("ferromq/timers");
    if let Err(error) = std::fs::remove_dir_all(&timers)
        && error.kind() != std::io::ErrorKind::NotFound
    {
        warn!(path = %timers.display(), %error, "cannot remove outdated state files");
    }
    // A stock log has no topics, groups or offsets, so a stock broker's files stay until a master replaces them.
    let is_derived = !files::are_foreign(root);
    let tables = files::with_backups().chain([files::OURS.to_owned()]).filter(|_| is_derived);
    let tables = tables.map(|name| format!("config/{name}"));
    let ours = ["config/ferromq.snapshot", "ferromq/pop.sweep", "ferromq/pop.0", "ferromq/pop.1"];
    for name in tables.chain(ours.map(str::to_owned)) {
        match std::fs::remove_file(root.join(&name)) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                warn!(name, %error, "cannot remove outdated state files");
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_keeps_no_offsets_from_its_time_as_master() {
        for name in ["consumerOffset.json", "lmqConsumerOffset.json", "lmqConsumerOffset.json.bak"]
        {
            let root = tempfile::tempdir().unwrap();
            let folder = root.path().join("config");
            std::fs::create_dir(&folder).unwrap();
            std::fs::write(folder.join(name), r#"{"offsetTable":{"t@g":{"0":7}}}"#).unwrap();
            let offsets = || files::read(root.path()).offsets.value.offset_table;
            forget_derived(root.path());
            assert_eq!(offsets()["t@g"][&0], 7, "a stock broker's {name} stays");
            files::adopt(root.path()).unwrap();
            forget_derived(root.path());
            assert!(offsets().is_empty(), "{name}");
        }
    }
}
