//! The event bridge: events are put on a bus, rules say who gets them, and this proxy delivers them. What must survive
//! it lives in brokers: rules in a topic, positions as consumer offsets, deliveries to be tried later as messages.

mod api;
mod client;
mod clusters;
mod counts;
mod guards;
mod history;
mod job;
mod keys;
mod lane;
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
mod schedules;
mod schemas;
mod share;
mod target;
mod topics;
mod vault;

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use eventbridge::address::Policy;
use eventbridge::delivery::Exhausted;
use eventbridge::event::Event;
use eventbridge::rule::State;
use parking_lot::{Mutex, RwLock};
use protocol::id::UniqueIds;
use protocol::properties::{self, name};
use remoting::clock;
use remoting::process::Shutdown;
use tokio::sync::Notify;
use tracing::{debug, warn};

use crate::backend::{Entry, Failed};
use crate::proxy::Proxy;

use client::Client;
use clusters::Clusters;
use counts::Buses;
use guards::Unfit;
use history::History;
use job::Job;
use lane::Lane;
use parked::Parked;
use plan::Plan;
use ready::Aim;
use records::Records;
use target::{Ended, Tokens};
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
/// How long changes are waited for at a time.
const POLLING: Duration = Duration::from_secs(15);
/// How often it is looked whether somebody has made the first rule.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// Deliveries of a rule that does not work at the moment come back after this.
const HELD_MS: i64 = 30_000;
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
    /// Brokers delay messages by levels, not to the millisecond.
    levels_only: AtomicBool,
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
        let me = format!("{}@{:08x}", proxy.own_id, rand::random::<u32>());
        let ending = proxy.ending.clone();
        Arc::new(Self {
            proxy,
            records: Records::default(),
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
            levels_only: AtomicBool::new(false),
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

    /// Reads what anybody changes.
    async fn follow(&self) {
        let backend = &self.proxy.backend;
        let mut warned = false;
        loop {
            let outcome = match self.records.exist(backend).await {
                Ok(true) => self.records.read(backend, POLLING).await,
                Ok(false) => {
                    tokio::time::sleep(LOOK_EVERY).await;
                    Ok(false)
                }
                Err(failed) => Err(failed),
            };
            match outcome {
                Ok(some) => {
                    warned = false;
                    if some {
                        self.learn();
                    }
                }
                Err(failed) => {
                    if !warned {
                        debug!(%failed, "the rules of the event bridge cannot be read at the moment");
                    }
                    warned = true;
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
            }
        }
    }

    /// Puts what was read to use.
    fn learn(&self) {
        // The lock is held from the beginning, or an older change could come after a newer one.
        let mut plan = self.plan.write();
        let generation = plan.generation;
        let lanes = self.lanes.lock();
        for (key, value) in self.records.changes() {
            for aim in plan.change(&key, value) {
                if let Some(lane) = lanes.get(&aim.path()) {
                    lane.change(&aim);
                }
            }
        }
        let changed = plan.generation != generation;
        drop((plan, lanes));
        if changed {
            self.changed.notify_one();
        }
    }

    /// What is on its way to a target.
    fn lane(&self, aim: &Arc<Aim>) -> Arc<Lane> {
        let mut lanes = self.lanes.lock();
        lanes.entry(aim.path()).or_insert_with(|| Lane::new(aim.clone())).clone()
    }

    fn message_id(&self) -> String {
        self.ids.lock().next(clock::now_ms()).encode()
    }

    /// Stores events on a bus; as many outcomes as events.
    async fn put(
        &self,
        bus: &str,
        mut events: Vec<Event>,
    ) -> Result<Vec<Result<Placed, NotPut>>, String> {
        let name = bus;
        let (bus, guards) = {
            let plan = self.plan.read();
            (plan.bus(name), plan.guards(name))
        };
        let bus = bus.ok_or_else(|| format!("there is no bus `{name}`"))?;
        let mut passed = match guards {
            Some(guards) => guards.pass_all(&mut events).await.into_iter(),
            None => Vec::new().into_iter(),
        };
        let backend = &self.proxy.backend;
        let route = match backend.route(bus.topic()).await.map_err(|failed| failed.to_string())? {
            Some(route) => route,
            None => {
                let made = topics::ensure(backend, bus.topic(), QUEUES).await;
                self.changed.notify_one();
                made.map_err(|failed| failed.to_string())?
            }
        };
        let mut outcomes: Vec<Result<Placed, NotPut>> = Vec::with_capacity(events.len());
        let (mut places, mut messages) = (Vec::new(), Vec::with_capacity(events.len()));
        for event in &events {
            match passed.next().unwrap_or(Ok(())).and_then(|()| self.entry(event)) {
                Ok(entry) => {
                    places.push(outcomes.len());
                    messages.push((job::key(event).map(str::to_owned), entry));
                    // Replaced below by what becomes of it.
                    outcomes.push(Err(NotPut::Failed(topics::nowhere())));
                }
                Err(not_put) => outcomes.push(Err(not_put)),
            }
        }
        let stored = topics::store(backend, bus.topic(), &route, messages).await;
        for (place, stored) in places.into_iter().zip(stored) {
            outcomes[place] = stored.map_err(NotPut::Failed);
        }
        self.buses.received(name, outcomes.iter().filter(|outcome| outcome.is_ok()).count());
        Ok(outcomes)
    }

    /// The message that carries a new event.
    fn entry(&self, event: &Event) -> Result<Entry, NotPut> {
        let bytes_max = self.proxy.config.body_bytes_max;
        let (mut stored, body) = event.to_message();
        properties::append(&mut stored, name::UNIQ_KEY, self.message_id().as_bytes());
        properties::append(&mut stored, guards::CHECKED, b"1");
        if body.len() > bytes_max {
            return Err(NotPut::Refused(format!("the data has more than {bytes_max} bytes")));
        }
        if stored.len() > protocol::record::PROPERTIES_BYTES_MAX - 256 {
            let error = "the attributes together are too long for a message";
            return Err(NotPut::Refused(error.to_owned()));
        }
        Ok(Entry { body, properties: stored, reconsume_times: 0 })
    }

    /// A delivery that was written down is due.
    fn again(self: &Arc<Self>, aim: &Arc<Aim>, state: State, job: Job) {
        let lane = self.lane(aim);
        if state == State::Enabled {
            return lane.submit(self, job);
        }
        let (bridge, aim) = (self.clone(), aim.clone());
        tokio::spawn(async move {
            let at_ms = clock::now_ms() + HELD_MS;
            if bridge
                .write_down(&aim, &job, at_ms, Some("the rule does not work at the moment"))
                .await
            {
                job.settle();
            }
        });
    }

    /// Keeps a delivery until it is due. False if the process ends before that is done.
    async fn write_down(&self, aim: &Aim, job: &Job, at_ms: i64, error: Option<&str>) -> bool {
        let parked = Parked::new(aim, job, error);
        self.keep(RETRY_TOPIC, &parked, job, |stored| {
            let levels = self.levels_only.load(Ordering::Relaxed);
            parked::delay(stored, at_ms - clock::now_ms(), levels);
        })
        .await
    }

    /// Puts an event with the dead letters of its bus.
    async fn bury(&self, aim: &Aim, job: &Job, why: Exhausted, ended: &Ended) -> bool {
        let parked = Parked::new(aim, job, Some(&ended.error));
        let why = match why {
            Exhausted::Attempts => "ATTEMPTS",
            Exhausted::Age => "AGE",
            Exhausted::Refused => "REFUSED",
        };
        let status = ended.status.map(|status| status.to_string());
        self.keep(&format!("{DEAD_PREFIX}{}", aim.bus), &parked, job, |stored| {
            properties::append(stored, past::WHY, why.as_bytes());
            if let Some(status) = &status {
                properties::append(stored, past::STATUS, status.as_bytes());
            }
        })
        .await
    }

    /// Stores a delivery in a topic of ours, however long it takes.
    async fn keep(
        &self,
        topic: &str,
        parked: &Parked,
        job: &Job,
        more: impl Fn(&mut Vec<u8>),
    ) -> bool {
        let backend = &self.proxy.backend;
        let mut pause = Duration::from_millis(100);
        loop {
            let outcome = async {
                let route = topics::ensure(backend, topic, QUEUES).await?;
                let (mut stored, body) = parked.message(&job.event);
                properties::append(&mut stored, name::UNIQ_KEY, self.message_id().as_bytes());
                more(&mut stored);
                let entry = Entry { body, properties: stored, reconsume_times: 0 };
                let mut outcomes = topics::store(backend, topic, &route, vec![(None, entry)]).await;
                outcomes.pop().unwrap_or_else(|| Err(topics::nowhere()))
            };
            match outcome.await {
                Ok(_) => return true,
                // Brokers without timers, or with those switched off, know delay levels.
                Err(Failed::Refused { .. }) if !self.levels_only.swap(true, Ordering::Relaxed) => {
                    continue;
                }
                Err(failed) => {
                    warn!(topic, target = %job.id, %failed, "a delivery cannot be written down yet");
                }
            }
            tokio::select! {
                () = tokio::time::sleep(pause) => pause = (pause * 2).min(Duration::from_secs(5)),
                () = job.stop.cancelled() => return false,
            }
        }
    }
}
