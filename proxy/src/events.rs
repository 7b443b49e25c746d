//! The event bridge: events are put on a bus, rules say who gets them, and this proxy delivers them. What must survive
//! it lives in brokers: rules in a topic, positions as consumer offsets, deliveries to be tried later as messages.

mod api;
mod client;
mod clusters;
mod counts;
mod deferred;
mod follow;
mod guards;
mod history;
mod job;
mod keep;
mod keys;
mod lane;
mod liveness;
mod manage;
mod members;
pub(crate) mod needs;
mod parked;
mod past;
mod plan;
mod positions;
mod problem;
mod reader;
mod ready;
mod records;
mod redrive;
mod schedules;
mod schemas;
mod share;
mod stored;
mod target;
mod topics;
mod truncation;
mod vault;

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;

use eventbridge::address::Policy;
use eventbridge::event::Event;
use parking_lot::{Mutex, RwLock};
use protocol::id::UniqueIds;
use protocol::properties::{self, name};
use remoting::clock;
use remoting::process::Shutdown;
use tokio::sync::Notify;

use crate::backend::{Entry, Failed};
use crate::proxy::Proxy;

use client::Client;
use clusters::Clusters;
use counts::Buses;
use follow::Freshness;
use guards::Unfit;
use history::History;
use lane::Lane;
use plan::Plan;
use problem::Problem;
use ready::ReadyTarget;
use records::Records;
use target::Tokens;
use topics::Placed;

pub(crate) use api::routes;
pub(crate) use counts::METRICS;
pub(crate) use vault::Vault;
pub use vault::make_key;

/// Where deliveries wait that are to be tried again.
const RETRY_TOPIC: &str = "EVENTBRIDGE_RETRY";
/// The dead letters of a bus.
const DEAD_PREFIX: &str = "EVENTBRIDGE_DLQ_";
/// Queues of a topic that is made for a bus.
const QUEUES: i32 = 4;
/// Events in one request.
const EVENTS_MAX: usize = 1000;
const LOOPBACK: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

/// Why an event that was put is not stored.
#[derive(Debug, Clone, thiserror::Error)]
enum NotPut {
    /// Neither will it be the next time.
    #[error("{0}")]
    Refused(String),
    #[error("{0}")]
    Unfit(Unfit),
    #[error("{0}")]
    Failed(Failed),
}

impl NotPut {
    /// Whether it helps to put the event once more.
    fn may_pass(&self) -> bool {
        matches!(self, Self::Failed(_))
    }
}

/// The event bridge of one proxy.
#[derive(Debug)]
pub(crate) struct Bridge {
    proxy: Arc<Proxy>,
    records: Records,
    freshness: Freshness,
    plan: RwLock<Plan>,
    /// Set off when rules change.
    changed: Notify,
    client: Client,
    tokens: Tokens,
    history: History,
    lanes: Mutex<HashMap<String, Arc<Lane>>>,
    buses: Buses,
    ids: Mutex<UniqueIds>,
    clusters: Mutex<Clusters>,
    /// What this proxy is called among those that share the work.
    me: String,
    ending: Shutdown,
    /// Until when messages are delayed by levels, not to the millisecond.
    levels_until_ms: AtomicI64,
}

impl Bridge {
    pub(crate) fn new(proxy: Arc<Proxy>, vault: Vault) -> Arc<Self> {
        let listeners = &proxy.config.listeners;
        let policy = Policy {
            near: listeners.iter().all(|listener| listener.bind.ip().is_loopback()),
            allowed: proxy.config.event_networks.clone(),
        };
        let local = listeners.first().map_or(LOOPBACK, |first| first.bind.ip());
        let ids = UniqueIds::new(local, std::process::id(), rand::random());
        let me = format!("{}@{:08x}{}", proxy.own_id, rand::random::<u32>(), liveness::MARK);
        let ending = proxy.ending.clone();
        Arc::new(Self {
            proxy,
            records: Records::default(),
            freshness: Freshness::default(),
            plan: RwLock::new(Plan::new(vault)),
            changed: Notify::new(),
            client: Client::new(policy),
            tokens: Tokens::default(),
            history: History::default(),
            lanes: Mutex::default(),
            buses: Buses::default(),
            ids: Mutex::new(ids),
            clusters: Mutex::default(),
            me,
            ending,
            levels_until_ms: AtomicI64::new(0),
        })
    }

    /// Works until the process ends. Without rules it only looks now and then whether there are any.
    pub(crate) async fn run(self: Arc<Self>) {
        let ended = self.ending.clone();
        let following = ended.run_until_cancelled(self.follow());
        let sharing = share::run(&self);
        let writing = self.history.run(&self.proxy.backend, ended.clone());
        tokio::join!(following, sharing, writing);
    }

    /// What is on its way to a target.
    fn lane(&self, ready_target: &Arc<ReadyTarget>) -> Arc<Lane> {
        let mut lanes = self.lanes.lock();
        if let Some(lane) = lanes.get(&ready_target.path) {
            return lane.clone();
        }
        lanes
            .entry(ready_target.path.clone())
            .or_insert_with(|| Lane::new(ready_target.clone()))
            .clone()
    }

    fn message_id(&self) -> String {
        self.ids.lock().next(clock::now_ms()).encode()
    }

    /// Stores events on a bus; as many outcomes as events.
    async fn put(
        &self,
        bus: &str,
        mut events: Vec<Event>,
    ) -> Result<Vec<Result<Placed, NotPut>>, Problem> {
        let name = bus;
        self.catch_up_for(name).await;
        let bus = self.need_bus(name)?;
        let guards = self.plan.read().guards(name);
        let mut passed = match guards {
            Some(guards) => guards.pass_all(&mut events).await.into_iter(),
            None => Vec::new().into_iter(),
        };
        let backend = &self.proxy.backend;
        let route = match backend.route(bus.topic()).await? {
            Some(route) => route,
            None => {
                let made = topics::ensure(backend, bus.topic(), QUEUES).await;
                self.changed.notify_one();
                made?
            }
        };
        let mut outcomes: Vec<Result<Placed, NotPut>> = Vec::with_capacity(events.len());
        let (mut indexes, mut messages) = (Vec::new(), Vec::with_capacity(events.len()));
        for event in &events {
            match passed.next().unwrap_or(Ok(())).and_then(|()| self.entry(event)) {
                Ok(entry) => {
                    indexes.push(outcomes.len());
                    messages.push((job::key(event).map(str::to_owned), entry));
                    // Replaced below by what becomes of it.
                    outcomes.push(Err(NotPut::Failed(topics::nowhere())));
                }
                Err(not_put) => outcomes.push(Err(not_put)),
            }
        }
        let stored = topics::store(backend, bus.topic(), &route, messages).await;
        for (index, stored) in indexes.into_iter().zip(stored) {
            outcomes[index] = stored.and_then(Placed::confirmed).map_err(NotPut::Failed);
        }
        self.buses.received(name, outcomes.iter().filter(|outcome| outcome.is_ok()).count());
        Ok(outcomes)
    }

    /// The message that carries a new event.
    fn entry(&self, event: &Event) -> Result<Entry, NotPut> {
        let bytes_max = self.proxy.config.body_bytes_max;
        let (mut stored, body) = event.to_message();
        properties::append(&mut stored, name::UNIQ_KEY, self.message_id().as_bytes());
        properties::append(&mut stored, guards::CHECKED, stored::IDS_BY_FINGERPRINT);
        if body.len() > bytes_max {
            return Err(NotPut::Refused(format!("the data has more than {bytes_max} bytes")));
        }
        if stored.len() > protocol::record::PROPERTIES_BYTES_MAX - 256 {
            let error = "the attributes together are too long for a message";
            return Err(NotPut::Refused(error.to_owned()));
        }
        Ok(Entry { body, properties: stored, reconsume_times: 0 })
    }
}
