//! The `Broker` struct: its components, and the few operations that all kinds of work share.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::atomic::AtomicI64;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use broker_state::backup_sessions::Sessions;
use broker_state::clients::{Changed, Clients};
use broker_state::config::Config;
use broker_state::error::{failed, invalid, refused, topic_missing, unwritten};
use broker_state::events::Event;
use broker_state::figures::Memory;
use broker_state::follower_tables::FollowerTables;
use broker_state::groups::GROUPS_MAX;
use broker_state::grpc_consumers::GrpcConsumers;
use broker_state::history::History;
use broker_state::journal::JournalError;
use broker_state::kafka_groups::Table;
use broker_state::repeats::Repeats;
use broker_state::stats::Stats;
use broker_state::topics::{self, TOPICS_MAX, Topic};
use broker_state::{Replaced, State};
use parking_lot::Mutex;
use protocol::body::{SubscriptionGroupConfig, TopicConfig};
use protocol::frame::Command;
use protocol::id::UniqueIds;
use protocol::kafka::producers_topic;
use protocol::perm;
use protocol::reply::{Refusal, ReplyCode};
use protocol::request::RequestCode;
use protocol::{light, name};
use remoting::clock;
use remoting::pool::Pool;
use remoting::process::Shutdown;
use remoting::unsigned::Unsigned;
use replication::leader::Leader;
use replication::transfer::Transfer;
use store::{Appended, Batch, QueueRef, Store};
use tokio::sync::{Semaphore, watch};
use tracing::{debug, info};

use crate::access::connections::Connections;
use crate::access::quotas::ledger::Quotas;
use crate::capacity;
use crate::commit::flush_waiters::FlushWaiters;
use crate::consume::cold::meters::Meters;
use crate::consume::long_polling::WaitingPulls;
use crate::dedup::windows::Windows;
use crate::delay::Timers;
use crate::deleted_unread::counts::Counts;
use crate::deletions::Deletions;
use crate::delivery_log::buffer::DeliveryLog;
use crate::discovery::memory::Discovery;
use crate::forward::in_flight::InFlight;
use crate::group_usage;
use crate::lite::{Lite, light_queues};
use crate::moved::peers::Addresses;
use crate::per_thread::PerThread;
use crate::placement::claims::Claims;
use crate::produce::rounds::Rounds;
use crate::producers::table::Producers;
use crate::transaction::pending::Transactions;

/// A new group reads all of a queue whose oldest message is younger than this.
const RECENT_MS: i64 = 24 * 3_600_000;

/// The generation of the topic table that each nameserver has, where it is known.
pub type Reached = BTreeMap<String, Option<u64>>;

/// Where a slave finds its master.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Master {
    /// Where it serves clients, if that is known.
    pub clients: Option<String>,
    /// Where it replicates.
    pub replicas: String,
}

/// One broker.
#[derive(Debug)]
pub struct Broker {
    pub config: ArcSwap<Config>,
    pub store: Arc<Store>,
    pub state: State,
    pub transactions: Transactions,
    pub producers: Producers,
    pub windows: Windows,
    pub delivery_log: DeliveryLog,
    pub clients: Clients,
    pub grpc_consumers: GrpcConsumers,
    /// The server of the Kafka clients on this broker's port, if it has one.
    pub kafka_listener: OnceLock<Weak<dyn remoting::kafka::Service>>,
    /// The Kafka groups, while this broker is their coordinator.
    pub kafka_groups: Mutex<Option<Table>>,
    /// Held from the check of a Kafka group's offsets or idle time until their change. It is taken
    /// before `deciding`.
    pub kafka_offsets: Mutex<()>,
    pub waiting_pulls: Arc<WaitingPulls>,
    pub cold_reads: Mutex<Meters>,
    pub flush_waiters: PerThread<FlushWaiters>,
    pub rounds: PerThread<Rounds>,
    pub stats: Arc<Stats>,
    pub history: History,
    pub discovery: Discovery,
    pub pool: Pool,
    pub shutdown: Shutdown,
    /// The end of the whole process, where that may be later: then only the role of this broker ends.
    pub process: OnceLock<Shutdown>,
    /// What nameservers have of the topic table.
    pub registered: watch::Sender<Reached>,
    /// The compacted topics of the cluster, as nameservers last listed them.
    pub compacted_claims: Mutex<Claims>,
    pub other_brokers: Addresses,
    /// One permit, so that a report to an earlier broker of a moved queue cannot undo a reset.
    pub(crate) report_turn: Semaphore,
    /// The [`Broker::running`] times of the first and the last of the recent failures in `consume::subscribed`.
    pub(crate) failed_comparisons: Mutex<Option<Range<Duration>>>,
    pub deleted_unread: Mutex<Counts>,
    pub figures: Memory,
    pub timers: Timers,
    pub deletions: Deletions,
    /// The master's side of replication, unless this broker follows another one.
    pub leader: OnceLock<Arc<Leader>>,
    /// This broker is a copy of its master: it serves what only reads.
    pub follows: bool,
    /// Where the master is, as nameservers say.
    pub master: watch::Sender<Option<Master>>,
    pub from_master: Mutex<Transfer>,
    /// Why the master rejects this slave, if it does.
    pub rejection: Mutex<Option<String>>,
    pub forwarding: InFlight,
    pub store_host: SocketAddr,
    /// The age below which the oldest message of a queue counts as recent. Tests lower it.
    pub recent_ms: AtomicI64,
    pub started_ms: i64,
    started: Instant,
    /// How many connections each user has.
    pub connections: Arc<Connections>,
    pub quotas: Quotas,
    /// Who is served without being known.
    pub unsigned: Unsigned,
    /// Held while a change of topics, groups or settings is decided and recorded, so that two are not
    /// decided on the same ground.
    pub deciding: Mutex<()>,
    /// Held while settings are changed and saved. Workers take `deciding`, so that lock is not held during disk access.
    pub configuring: Mutex<()>,
    /// What operators have changed a moment ago.
    pub repeats: Mutex<Repeats>,
    pub light_queues: light_queues::Quota,
    pub lite: Lite,
    pub backups: Sessions,
    /// The end of the pop journal when a backup last had the offsets of popping groups written.
    pub backed_up_pops: AtomicI64,
    unique_ids: Mutex<UniqueIds>,
}

impl Broker {
    /// Since its start, by a clock that nobody sets.
    pub fn running(&self) -> Duration {
        self.started.elapsed()
    }

    /// Puts the parts together and reads the tables back; `broker::process::load` does the rest.
    pub fn new(
        config: Config,
        store: Arc<Store>,
        pool: Pool,
        store_host: SocketAddr,
        shutdown: Shutdown,
        follower_tables: Option<FollowerTables>,
    ) -> Result<(Self, Replaced), JournalError> {
        let stats = follower_tables
            .as_ref()
            .map_or_else(|| Arc::new(Stats::new(&config.cluster)), |it| it.stats.clone());
        let (state, replaced) = State::open(&store, &stats, &config, store_host, follower_tables)?;
        let timers = Timers::open(&store, &config, &state.timers.lock())?;
        let deletions =
            if config.follows { Deletions::default() } else { Deletions::load(&store)? };
        let has_producers = state.topics.made(&producers_topic(&config.name)).is_some();
        let broker = Self {
            producers: Producers::new(&store, has_producers && !config.follows),
            windows: Windows::default(),
            delivery_log: DeliveryLog::default(),
            transactions: Transactions::new(&store),
            store,
            state,
            clients: Clients::default(),
            grpc_consumers: GrpcConsumers::default(),
            kafka_listener: OnceLock::new(),
            kafka_groups: Mutex::default(),
            kafka_offsets: Mutex::default(),
            waiting_pulls: Arc::default(),
            cold_reads: Mutex::default(),
            flush_waiters: PerThread::default(),
            rounds: PerThread::default(),
            stats,
            history: History::new(clock::now_ms()),
            discovery: Discovery::default(),
            pool,
            shutdown,
            process: OnceLock::new(),
            registered: watch::Sender::new(Reached::new()),
            compacted_claims: Mutex::default(),
            other_brokers: Addresses::default(),
            report_turn: Semaphore::new(1),
            failed_comparisons: Mutex::default(),
            deleted_unread: Mutex::default(),
            figures: Memory::default(),
            timers,
            deletions,
            leader: OnceLock::new(),
            follows: config.follows,
            from_master: Mutex::default(),
            rejection: Mutex::default(),
            master: watch::Sender::new(None),
            forwarding: InFlight::default(),
            store_host,
            recent_ms: RECENT_MS.into(),
            started_ms: clock::now_ms(),
            started: clock::instant(),
            connections: Arc::default(),
            quotas: Quotas::default(),
            unsigned: Unsigned::default(),
            deciding: Mutex::new(()),
            configuring: Mutex::new(()),
            repeats: Mutex::default(),
            light_queues: light_queues::Quota::default(),
            lite: Lite::default(),
            backups: Sessions::default(),
            backed_up_pops: AtomicI64::new(0),
            unique_ids: Mutex::new(UniqueIds::new(store_host.ip(), std::process::id(), 0)),
            config: ArcSwap::from_pointee(config),
        };
        Ok((broker, replaced))
    }

    /// Whether this broker is about to have another role, in the same place.
    pub fn changes_role(&self) -> bool {
        self.shutdown.is_cancelled() && self.process.get().is_some_and(|it| !it.is_cancelled())
    }

    /// Makes `events` part of the log and of the tables; returns where the log then ends.
    pub fn record(&self, events: &[Event]) -> Result<u64, Refusal> {
        let recorded = self.state.record(events);
        recorded.map_err(|error| match error {
            JournalError::Append(error) => refused(error),
            error => unwritten(error),
        })
    }

    /// Whether others would go on with what this broker has, if it were lost.
    pub fn has_replicas(&self) -> bool {
        self.leader.get().is_some_and(|leader| leader.is_of_an_epoch() || leader.is_followed())
    }

    /// Appends messages and what they change of the state as one group.
    pub fn append_with(&self, batch: &mut Batch, events: &[Event]) -> Result<Appended, Refusal> {
        let messages = batch.len();
        let recorded = self.state.record_with(batch, events);
        let appended = recorded.map_err(|error| {
            self.stats.flow.put_failed(&error, messages);
            unwritten(error)
        })?;
        self.stats.flow.put(messages, batch.bytes());
        self.arrived(batch);
        Ok(appended)
    }

    /// The same for messages of the broker's own, which are also taken while the disk is full.
    pub fn append_own_with(
        &self,
        batch: &mut Batch,
        events: &[Event],
    ) -> Result<Appended, Refusal> {
        let recorded = self.state.record_own_with(batch, events);
        let appended = recorded.map_err(unwritten)?;
        self.arrived(batch);
        Ok(appended)
    }

    /// Appends records that let retention delete a log file. It also succeeds while the disk is full.
    pub fn append_own(&self, batch: &mut Batch) -> Result<Appended, Refusal> {
        let appended = self.store.append_own(batch, clock::now_ms()).map_err(refused)?;
        self.arrived(batch);
        Ok(appended)
    }

    /// The only way of messages into the log: append, then wake whoever waits for their queues.
    pub fn append(&self, batch: &mut Batch) -> Result<Appended, Refusal> {
        let appended = self.store.append(batch, clock::now_ms()).map_err(|error| {
            self.stats.flow.put_failed(&error, batch.len());
            refused(error)
        })?;
        self.stats.flow.put(batch.len(), batch.bytes());
        self.arrived(batch);
        Ok(appended)
    }

    /// Wakes whoever waits for what was appended.
    pub fn arrived(&self, batch: &Batch) {
        self.waiting_pulls.arrived(batch.queues());
        self.state.pops.arrived(&self.store, batch.queues());
        self.lite.arrived(&self.store, batch.queues());
    }

    /// Wakes whoever waits for queues in which readers see more since replicas have it.
    pub fn seen(&self, queues: &[QueueRef]) {
        self.wake_consumers(queues);
        self.timers.arrived();
    }

    /// Like [`Self::seen`], after a flush. These are too frequent for a step of the timers each time.
    pub fn flushed(&self, queues: &[QueueRef]) {
        self.wake_consumers(queues);
        if queues.contains(&self.timers.queue) {
            self.timers.arrived();
        }
    }

    fn wake_consumers(&self, queues: &[QueueRef]) {
        self.waiting_pulls.arrived(queues.iter().copied());
        self.state.pops.arrived(&self.store, queues.iter().copied());
        self.lite.arrived(&self.store, queues.iter().copied());
    }

    /// A unique key for a message that came without one.
    pub fn unique_id(&self) -> String {
        self.reserve_ids(1)
    }

    /// The first of `count` unique keys with consecutive counters.
    pub(crate) fn reserve_ids(&self, count: u16) -> String {
        self.unique_ids.lock().reserve(clock::now_ms(), count).encode()
    }

    pub fn queue(&self, topic: &str, queue_id: i32) -> Result<QueueRef, Refusal> {
        let queue = self.store.queue(topic, queue_id);
        queue.map_err(failed)
    }

    /// A topic that has to be there.
    pub fn topic(&self, topic: &str) -> Result<Arc<Topic>, Refusal> {
        self.state.topics.get(topic).ok_or_else(|| topic_missing(topic))
    }

    /// A group that somebody has made, or a light one: there may be as many as devices, and nobody makes them.
    pub fn known_group(&self, group: &str) -> Option<Arc<SubscriptionGroupConfig>> {
        self.state.groups.get(group).or_else(|| {
            let is_light = light::is_light(group) && self.config.load().light_queues;
            is_light.then(|| {
                let group_name = group.to_owned();
                Arc::new(SubscriptionGroupConfig { group_name, ..Default::default() })
            })
        })
    }

    /// The group of a RocketMQ client; made now if groups make themselves. It never expires, so
    /// requests for Kafka clients use [`group_usage::for_kafka`].
    pub fn group(&self, group: &str) -> Result<Arc<SubscriptionGroupConfig>, Refusal> {
        group_usage::keep(self, group);
        self.find_or_create_group(group, None)
    }

    /// A group that has to be there. If it is made now, `after_creation` is recorded with it.
    pub fn find_or_create_group(
        &self,
        group: &str,
        after_creation: Option<Event>,
    ) -> Result<Arc<SubscriptionGroupConfig>, Refusal> {
        if let Some(config) = self.known_group(group) {
            return Ok(config);
        }
        let missing = || {
            let remark = format!("subscription group [{group}] does not exist");
            Refusal::new(ReplyCode::SubscriptionGroupNotExist, remark)
        };
        if !(self.config.load().auto_create_group || name::is_system_group(group)) {
            return Err(missing());
        }
        name::check_group(group).map_err(invalid)?;
        if self.follows {
            // The master makes it, and the log tells of it.
            let group_name = group.to_owned();
            return Ok(Arc::new(SubscriptionGroupConfig { group_name, ..Default::default() }));
        }
        let _deciding = self.deciding.lock();
        if let Some(config) = self.state.groups.get(group) {
            return Ok(config);
        }
        if self.state.groups.len() >= GROUPS_MAX {
            let remark = format!("the broker has reached its limit of {GROUPS_MAX} groups");
            return Err(Refusal::new(ReplyCode::SystemBusy, remark));
        }
        if !protocol::internal::is_group(group) {
            capacity::check(&self.state, 1, 0)?;
        }
        let config = SubscriptionGroupConfig { group_name: group.to_owned(), ..Default::default() };
        let retry_topic = self.retry_topic_of(&config);
        let events = [retry_topic, Some(Event::Group(config)), after_creation];
        let events = Vec::from_iter(events.into_iter().flatten());
        self.record(&events)?;
        self.state.groups.set_automatic(group, true);
        self.state.groups.get(group).ok_or_else(missing)
    }

    /// The retry topic of a new group, unless it is there: tools find a group by its route, also one that
    /// nobody but gRPC clients uses.
    pub fn retry_topic_of(&self, group: &SubscriptionGroupConfig) -> Option<Event> {
        let topic = name::retry_topic(&group.group_name);
        let wanted = group.retry_queue_nums > 0
            && !name::is_system_group(&group.group_name)
            && name::check_topic(&topic).is_ok()
            && self.state.topics.made(&topic).is_none();
        wanted
            .then(|| Event::Topic(topics::plain(&topic, group.retry_queue_nums, perm::READ_WRITE)))
    }

    /// Creates a topic that must not yet be there, or finds that somebody else has.
    pub fn create_topic(&self, config: TopicConfig) -> Result<Arc<Topic>, Refusal> {
        let topic = config.topic_name.clone();
        if let Some(known) = self.state.topics.made(&topic) {
            return Ok(known);
        }
        let _deciding = self.deciding.lock();
        if let Some(known) = self.state.topics.made(&topic) {
            return Ok(known);
        }
        if self.state.topics.len() >= TOPICS_MAX {
            let remark = format!("the broker has reached its limit of {TOPICS_MAX} topics");
            return Err(Refusal::new(ReplyCode::SystemBusy, remark));
        }
        self.record(&[Event::Topic(config)])?;
        info!(topic, "topic created");
        self.topic(&topic)
    }

    /// Deletes the messages of a topic, and cancels those that wait for it. If there can be delayed
    /// ones, the caller holds `timers.pending`, which is taken before `deciding`.
    pub fn delete_messages(&self, topic: &str) -> Result<(), Refusal> {
        let _no_commits = self.transactions.ledger.lock();
        let deletion = self.store.delete_topic(topic, clock::now_ms()).map_err(unwritten)?;
        self.deletions.add(&self.store, topic, deletion.start);
        self.timers.arrived();
        Ok(())
    }

    /// A topic that is made with so many queues when a consumer or a retry needs it.
    pub fn topic_or_create(
        &self,
        topic: &str,
        queues: i32,
        topic_sys_flag: i32,
    ) -> Result<Arc<Topic>, Refusal> {
        if let Some(known) = self.state.topics.made(topic) {
            return Ok(known);
        }
        name::check_topic(topic).map_err(invalid)?;
        self.create_topic(TopicConfig {
            topic_sys_flag,
            ..topics::plain(topic, queues, perm::READ_WRITE)
        })
    }

    /// Tells the members of groups that membership or subscriptions changed.
    pub fn notify_changed(&self, changes: Vec<Changed>) {
        if !self.config.load().notify_consumer_changes {
            return;
        }
        for Changed { group, members } in changes {
            let wanted = self.state.groups.get(&group);
            if wanted.is_some_and(|config| !config.notify_consumer_ids_changed_enable) {
                continue;
            }
            let header =
                protocol::header::client::NotifyConsumerIdsChanged { consumer_group: group };
            for peer in members {
                let code = RequestCode::NotifyConsumerIdsChanged.to_wire();
                if let Err(error) = peer.push(Command::request(code, &header)) {
                    debug!(peer = %peer.remote, %error, "cannot notify a consumer that its group's members have changed");
                }
            }
        }
    }
}
