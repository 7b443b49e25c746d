//! Master discovery: a slave looks up its master, and repeats the lookup when needed.

use std::sync::Arc;
use std::time::Duration;

use auth::Mode;
use broker_core::broker::{Broker, Master};
use protocol::header::replication::ExchangeHaInfo;
use remoting::clock;
use remoting::pool::Pool;
use remoting::process::Shutdown;
use remoting::tls::Connector;
use replication::follower::{Ended, News, Target, follow};
use replication::{Replica, Role, StockLog};
use store::Hold;
use tokio::sync::Notify;
use tracing::warn;

use super::stock_master::StockMaster;
use super::stock_master::handover::{Handover, StopRequest};
use super::{commits, members};
use crate::process::current::CurrentBroker;

/// How soon a master is followed again at first, and at last.
const AGAIN: Duration = Duration::from_millis(200);
const AGAIN_MAX: Duration = Duration::from_secs(3);
/// How soon a broker that was elected is asked again at first: senders wait until it has followers.
const ASK_AGAIN: Duration = Duration::from_millis(10);
/// How long a master may take to say where it replicates.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

/// Looks for the master and follows it, again and again.
pub(super) struct MasterFinder {
    pub(super) broker: Arc<Broker>,
    pub(super) current: Arc<CurrentBroker>,
    pub(super) replica: Replica,
    /// The master's address for clients; empty where nameservers or the configuration say it.
    pub(super) master: String,
    pub(super) epoch: Option<i32>,
    pub(super) tls: Option<Connector>,
    /// Not the broker's: a new master holds a pull that was forwarded, and all behind it, until it has followers.
    pub(super) pool: Pool,
    pub(super) stop: StopRequest,
}

impl MasterFinder {
    /// Returns when the log has to be cut: where, or nothing if all of it goes. The master moves `hold`.
    pub(super) async fn run(&self, hold: &Hold, life: &Shutdown) -> Option<u64> {
        let mut again = AGAIN;
        let mut stock = StockMaster::default();
        loop {
            let Master { clients, replicas: address } = self.until_found().await;
            let ended = tokio::select! {
                ended = Box::pin(self.follow(&address, clients, &mut stock, hold, life)) => ended,
                never = Box::pin(members::watch_master(&self.broker, &self.replica, self.epoch)) => match never {},
            };
            let role = self.replica.roles().borrow().clone();
            if matches!(role, Role::Follower { connected: true, .. }) {
                again = AGAIN;
            }
            self.replica.is_connected(false);
            match ended {
                // The role ends, and this with it.
                Ended::Told => return std::future::pending().await,
                Ended::Cut(position) => {
                    warn!(
                        position,
                        "this slave's log diverges from the master's log; truncating the slave's log"
                    );
                    return Some(position);
                }
                Ended::Anew => {
                    warn!(
                        master = address,
                        "the log does not match the master's; copying it from the start"
                    );
                    self.replica.set_verified(false);
                    return None;
                }
                Ended::Refused(reason) => {
                    warn!(master = address, reason, "the master rejected this slave");
                    *self.broker.rejection.lock() = Some(reason);
                }
                Ended::Lost(error) => {
                    warn!(master = address, error, "cannot replicate from the master")
                }
            }
            tokio::time::sleep(again).await;
            again = (again * 2).min(AGAIN_MAX);
            self.look_up().await;
        }
    }

    /// Follows the master at `address` over one connection.
    async fn follow(
        &self,
        address: &str,
        clients: Option<String>,
        stock: &mut StockMaster,
        hold: &Hold,
        life: &Shutdown,
    ) -> Ended {
        let broker = &self.broker;
        let config = broker.config.load_full();
        let target = Target {
            address: address.to_owned(),
            group: config.name.clone(),
            id: config.id,
            own_address: config.address(),
            master_epoch: self.epoch,
            stock_from: self.stock_from(stock, clients.as_deref()).await,
            tls: self.tls.clone(),
            credentials: config.members.clone().filter(|_| config.authenticates),
            wants_proof: config.mode == Mode::Enforcing,
        };
        let is_stocks = Notify::new();
        let has_caught_up = Notify::new();
        let is_accepted = || {
            *broker.rejection.lock() = None;
            self.replica.is_connected(true);
        };
        let told = |news| match news {
            News::Following => is_accepted(),
            News::FollowingStock => {
                is_accepted();
                self.current.set_may_expire(true);
                is_stocks.notify_one();
            }
            News::MayExpire(may_expire) => self.current.set_may_expire(may_expire),
            News::CaughtUp => {
                self.replica.set_verified(true);
                has_caught_up.notify_one();
            }
            News::Heard => {
                broker.from_master.lock().reached(broker.store.appended_position(), clock::now_ms())
            }
            News::Visible(queues) => broker.seen(&queues),
        };
        let stock_tasks = async {
            is_stocks.notified().await;
            let Some(clients) = &clients else { return std::future::pending().await };
            let handover = Handover::new(broker, stock, clients, address);
            tokio::select! {
                never = stock.copy_state(broker, clients) => never,
                never = handover.watch(&self.stop) => never,
            }
        };
        let offsets = async {
            has_caught_up.notified().await;
            commits::hand_back(broker, &self.pool).await
        };
        tokio::select! {
            never = offsets => match never {},
            ended = follow(&broker.store, &target, hold, told, life) => ended,
            never = stock_tasks => match never {},
        }
    }

    async fn until_found(&self) -> Master {
        let mut again = ASK_AGAIN;
        loop {
            if let Some(master) = self.find().await {
                return master;
            }
            tokio::time::sleep(again).await;
            again = (again * 2).min(AGAIN);
        }
    }

    /// With fixed roles the master may have started again elsewhere, long before the next registration says so.
    async fn look_up(&self) {
        if self.master.is_empty()
            && let Some(master) = members::addresses(&self.broker).await.get(&0)
        {
            self.ask(master).await;
        }
    }

    async fn find(&self) -> Option<Master> {
        if self.master.is_empty() {
            let found = self.broker.master.borrow().clone();
            let configured = self.broker.config.load().replicas.master.clone();
            let clients = found.as_ref().and_then(|master| master.clients.clone());
            return configured.map(|replicas| Master { clients, replicas }).or(found);
        }
        self.ask(&self.master).await
    }

    /// Has a broker say where it replicates, if it is the master, and keeps that.
    async fn ask(&self, master: &str) -> Option<Master> {
        let nothing = ExchangeHaInfo {
            master_ha_address: None,
            master_flush_offset: None,
            master_address: None,
        };
        match self.pool.ask(master, &nothing, Vec::new(), ASK_TIMEOUT).await {
            Ok((reply, _)) => {
                let replicas = reply.master_ha_address?;
                let master = Master { clients: Some(master.to_owned()), replicas };
                self.broker.master.send_replace(Some(master.clone()));
                Some(master)
            }
            Err(error) => {
                warn!(master, %error, "cannot get the master's replication address");
                None
            }
        }
    }

    /// Describes the master's log in case it is a stock broker. With a controller, all masters are FerroMQ brokers.
    async fn stock_from(&self, stock: &mut StockMaster, clients: Option<&str>) -> Option<StockLog> {
        let clients = clients.filter(|_| self.epoch.is_none())?;
        let log = stock.log(&self.broker, clients).await;
        log.inspect_err(|error| warn!(master = clients, %error, "cannot use the master's log")).ok()
    }
}
