//! Stores messages for several topics atomically, under a condition on a key of a compacted topic.
//!
//! These calls use the remoting protocol, either directly with the nameservers and brokers or
//! through a proxy.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hasher as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use ferromq_client::{Code, Credentials, Error, Message};
use parking_lot::Mutex;
use protocol::append::{self, GroupEntry};
pub use protocol::append::{Condition, Placement};
use protocol::body::TopicRouteData;
use protocol::frame::Command;
use protocol::header::route::GetRouteInfo;
use protocol::header::send::{AppendGroupReply, ReadKey};
use protocol::ordering::{self, KeyQueues};
use protocol::properties::{self, name};
use protocol::record::{Record, sys_flag};
use protocol::reply::ReplyCode;
use protocol::request::Request as _;
use protocol::{json, perm};
use remoting::clock;
use remoting::peer::CallError;
use remoting::pool::{Failed, Pool};
use remoting::process::Shutdown;
use siphasher::sip::SipHasher24;

/// Longer than a broker waits for its disk or its replicas by default.
const TIMEOUT: Duration = Duration::from_secs(10);
const ROUTE_TIMEOUT: Duration = Duration::from_secs(3);
const ROUTE_LIFETIME: Duration = Duration::from_secs(30);
/// How long an append waits for a queue that is moving.
const MOVE_TIMEOUT: Duration = Duration::from_secs(3);
const MOVE_RETRY_DELAY: Duration = Duration::from_millis(50);
const ROUTES_MAX: usize = 1024;
/// The broker id of a master.
const MASTER: i64 = 0;
/// The keys with which producers hash a message group to select its queue.
const SIP_KEYS: (u64, u64) = (0x0706_0504_0302_0100, 0x0f0e_0d0c_0b0a_0908);

/// A client for the conditional group append.
///
/// It repeats a request only if a queue of a static topic has moved, in which case nothing was
/// stored.
#[derive(Debug)]
pub struct Appender {
    servers: Vec<String>,
    pool: Pool,
    /// The cached routes, each with the time at which it was fetched.
    routes: Mutex<BTreeMap<String, (Instant, Arc<TopicRouteData>)>>,
    /// Counts the appends, to spread messages over the queues.
    turn: AtomicU32,
}

/// A group that was stored.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Appended {
    /// The name of the broker that stores the group.
    pub broker: String,
    /// The new offset of the condition's key, which the next condition expects.
    pub key_offset: Option<i64>,
    /// The place of each message, in the order of the call.
    pub messages: Vec<Placement>,
}

/// The newest message of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyValue {
    /// The offset of the message, which a condition on this key expects.
    pub offset: i64,
    /// The body as it is stored. [`Appender`] never compresses a body.
    pub body: Bytes,
    /// Whether the producer of the message has compressed `body`.
    pub is_compressed: bool,
}

/// The master of a broker group.
struct Master {
    broker: String,
    address: String,
}

impl Appender {
    /// Creates a client without connecting. `servers` lists nameservers or proxies as `host:port`,
    /// separated by `;`.
    pub fn new(servers: &str) -> Result<Self, Error> {
        let servers = servers.split([';', ',']).map(str::trim).filter(|server| !server.is_empty());
        let servers: Vec<_> = servers.map(str::to_owned).collect();
        if servers.is_empty() || servers.iter().any(|server| !server.contains(':')) {
            return Err(invalid("the servers", "each address must have the form host:port"));
        }

        let routes = Mutex::default();
        let turn = AtomicU32::new(0);
        Ok(Self { servers, pool: Pool::new(Shutdown::new()), routes, turn })
    }

    /// Signs every request with these credentials.
    pub fn with_credentials(self, credentials: &Credentials) -> Self {
        let signer = auth::Credentials::new(&*credentials.access_key, &*credentials.secret);
        Self { pool: self.pool.signing_as(Some(signer)), ..self }
    }

    /// Uses the caller's connection pool, for example one with TLS.
    pub fn over(self, pool: Pool) -> Self {
        Self { pool, ..self }
    }

    /// Stores all messages or none, on a broker that has all of their topics. With a condition, one
    /// of the messages must be the new value of its key, and the call fails with
    /// [`Error::Conflict`] unless the key is as expected.
    ///
    /// # Errors
    ///
    /// After [`Error::TimedOut`], [`Error::Unreachable`], [`Error::Server`] or
    /// [`Error::StoredUnsafely`], the group may or may not be stored. [`Appender::read_key`] shows
    /// which.
    pub async fn append(
        &self,
        condition: Option<Condition<'_>>,
        messages: &[Message],
    ) -> Result<Appended, Error> {
        if messages.iter().any(|message| message.lite_topic.is_some()) {
            return Err(invalid(
                "the group",
                "it has a message for a lite topic; send that with a producer",
            ));
        }

        let started = clock::instant();
        loop {
            match self.append_once(condition, messages).await {
                Err(Error::Refused { code, .. })
                    if code == ReplyCode::NotLeaderForQueue.to_wire()
                        && started.elapsed() < MOVE_TIMEOUT =>
                {
                    tokio::time::sleep(MOVE_RETRY_DELAY).await;
                }
                outcome => return outcome,
            }
        }
    }

    async fn append_once(
        &self,
        condition: Option<Condition<'_>>,
        messages: &[Message],
    ) -> Result<Appended, Error> {
        let topics: BTreeSet<&str> =
            messages.iter().map(|message| message.topic.as_str()).collect();
        let mut routes = BTreeMap::new();
        for topic in topics {
            routes.insert(topic, self.route(topic).await?);
        }

        let leaders: BTreeMap<&str, Leaders<'_>> =
            routes.iter().filter_map(|(topic, route)| Some((*topic, leaders(route)?))).collect();
        let leads_all = |broker: &str| {
            let is_led = |message: &Message| {
                let leaders = leaders.get(message.topic.as_str());
                leaders
                    .is_none_or(|leaders| static_queue_for(message, leaders, broker, 0).is_some())
            };
            messages.iter().all(is_led)
        };

        let chosen = self.master_of(&routes, perm::WRITE, leads_all);
        let Master { broker, address } = chosen.map_err(|error| {
            match leaders.iter().find(|(_, leaders)| leaders.contains(&None)) {
                Some((topic, _)) => Error::Refused {
                    code: ReplyCode::NotLeaderForQueue.to_wire(),
                    reason: format!(
                        "a queue of the static topic {topic} is moving, or its broker is down"
                    ),
                },
                None => error,
            }
        })?;

        let grouped = messages.iter().filter(|message| message.message_group.is_some());
        for topic in BTreeSet::from_iter(grouped.map(|message| message.topic.as_str())) {
            // The group that is first by name gets the appends, so a message group waits for it.
            if let Some(KeyQueues { queues, is_complete }) = KeyQueues::of(&routes[topic])
                && (!is_complete || queues[0].0 < broker)
            {
                self.routes.lock().clear();
                let waiting = ordering::waits_for(&queues[0].0);
                return Err(refusal(waiting.code.to_wire(), waiting.remark.into_owned()));
            }
        }

        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        let stored: Vec<Vec<u8>> = messages.iter().map(stored_properties).collect();
        let entries = messages.iter().zip(&stored).map(|(message, properties)| {
            let topic = message.topic.as_str();
            let led = leaders
                .get(topic)
                .and_then(|queues| static_queue_for(message, queues, &broker, turn));
            let queue_id = led.unwrap_or_else(|| queue_for(message, &routes[topic], &broker, turn));
            GroupEntry::plain(topic, queue_id, &message.body, properties)
        });
        let entries: Vec<_> = entries.collect();

        let request = append::request(&broker, condition, &entries, clock::now_ms());
        let request = request.map_err(|error| invalid("the group", &error.to_string()))?;
        let reply = self.call(&address, request).await?;

        let header: AppendGroupReply = reply.fields.read().map_err(unreadable)?;
        let messages = Placement::decode_all(&reply.body, messages.len())
            .ok_or_else(|| unreadable("it does not have a place for each message"))?;
        Ok(Appended { broker, key_offset: header.key_offset, messages })
    }

    /// Returns the newest message of a key in a compacted topic, or `None` if the key is absent or
    /// deleted.
    pub async fn read_key(&self, topic: &str, key: &str) -> Result<Option<KeyValue>, Error> {
        let routes = BTreeMap::from([(topic, self.route(topic).await?)]);
        let Master { broker, address } = self.master_of(&routes, perm::READ, |_| true)?;

        let header = ReadKey { broker_name: Some(broker), topic: topic.into(), key: key.into() };
        let reply = self.call(&address, Command::request(ReadKey::CODE.to_wire(), &header)).await?;
        if reply.body.is_empty() {
            return Ok(None);
        }

        let (record, _) = Record::decode(&reply.body).map_err(unreadable)?;
        Ok(Some(KeyValue {
            offset: record.queue_offset,
            body: Bytes::copy_from_slice(record.body),
            is_compressed: record.sys_flag & sys_flag::COMPRESSED != 0,
        }))
    }

    /// The first master on which all topics have the permission `needed`, and that leads the queues
    /// of static topics that the caller needs.
    fn master_of(
        &self,
        routes: &BTreeMap<&str, Arc<TopicRouteData>>,
        needed: i32,
        leads_all: impl Fn(&str) -> bool,
    ) -> Result<Master, Error> {
        let first = routes.values().next().ok_or_else(|| invalid("the group", "it is empty"))?;

        let has_all = |broker: &str| {
            routes.values().all(|route| {
                route
                    .queue_datas
                    .iter()
                    .any(|queues| queues.broker_name == broker && queues.perm & needed != 0)
            })
        };
        let holders = || first.broker_datas.iter().filter(|group| has_all(&group.broker_name));
        let brokers = || holders().filter(|group| leads_all(&group.broker_name));
        let masters = brokers()
            .filter_map(|group| Some((&group.broker_name, group.broker_addrs.get(&MASTER)?)));
        if let Some((name, address)) = masters.min() {
            return Ok(Master { broker: name.clone(), address: address.clone() });
        }

        self.routes.lock().clear();
        let topics = routes.keys().copied().collect::<Vec<_>>().join(", ");
        if brokers().next().is_some() {
            let reason = format!("the broker of the topics {topics} has no master");
            return Err(Error::Server { code: ReplyCode::ServiceNotAvailable.to_wire(), reason });
        }

        let why = match holders().next() {
            Some(_) => format!(
                "no broker that has all of {topics} leads all their static queues that the group \
                 needs; bring these queues together with `ferromq topic move`"
            ),
            None => format!(
                "no single broker currently serves all of {topics}; create them on one broker"
            ),
        };
        Err(invalid("the topics", &why))
    }

    async fn route(&self, topic: &str) -> Result<Arc<TopicRouteData>, Error> {
        let cached = self.routes.lock().get(topic).cloned();
        if let Some((_, route)) = cached.filter(|(since, _)| since.elapsed() < ROUTE_LIFETIME) {
            return Ok(route);
        }

        let request =
            GetRouteInfo { topic: topic.to_owned(), accept_standard_json_only: Some(true) };
        let mut failure = Error::Closed;
        for server in &self.servers {
            failure = match self.pool.ask(server, &request, Vec::new(), ROUTE_TIMEOUT).await {
                Ok((_, reply)) => {
                    let route: Arc<TopicRouteData> =
                        Arc::new(json::read(&reply.body).map_err(unreadable)?);
                    let mut routes = self.routes.lock();
                    if routes.len() >= ROUTES_MAX {
                        routes.clear();
                    }
                    routes.insert(topic.to_owned(), (clock::instant(), route.clone()));
                    return Ok(route);
                }
                Err(Failed::Refused { code, .. }) if code == ReplyCode::TopicNotExist.to_wire() => {
                    Error::TopicNotFound { topic: topic.to_owned() }
                }
                Err(Failed::Refused { code, remark }) => refusal(code, remark),
                Err(Failed::Call(error)) => unanswered(&error, server),
                Err(Failed::Unreadable(reason)) => Error::Answer(reason),
            };
        }
        Err(failure)
    }

    async fn call(
        &self,
        address: &str,
        request: Command<'static>,
    ) -> Result<Command<'static>, Error> {
        let error = match self.pool.call(address, request, TIMEOUT).await {
            Ok(reply) if reply.code == ReplyCode::Success.to_wire() => return Ok(reply),
            Ok(reply) => refusal(reply.code, reply.remark.unwrap_or_default().into_owned()),
            Err(error) => unanswered(&error, address),
        };

        if !matches!(error, Error::Conflict { .. }) {
            // The master or the topics may have changed.
            self.routes.lock().clear();
        }
        Err(error)
    }
}

/// The queue of a message on `broker`. The messages of a message group share a queue, and other
/// messages take turns.
fn queue_for(message: &Message, route: &TopicRouteData, broker: &str, turn: u32) -> i32 {
    let queues = route.queue_datas.iter().find(|queues| queues.broker_name == broker);
    choose_queue(message, turn, queues.map_or(1, |queues| queues.write_queue_nums.max(1)))
}

/// The broker group that leads each queue of a static topic, if one does.
type Leaders<'r> = Vec<Option<&'r str>>;

fn leaders(route: &TopicRouteData) -> Option<Leaders<'_>> {
    let mappings = route.topic_queue_mapping_by_broker.as_ref()?.values();
    let total = mappings.clone().max_by_key(|mapping| mapping.epoch)?.total_queues;
    let leader = |queue_id: i32| {
        let claims = mappings.clone().filter(|mapping| mapping.curr_id_map.contains_key(&queue_id));
        claims.max_by_key(|mapping| mapping.epoch).map(|mapping| mapping.bname.as_str())
    };
    Some((0..total.clamp(1, u16::MAX.into())).map(leader).collect())
}

/// The queue of a message for a static topic, if `broker` leads it. A message group keeps its queue
/// when that moves.
fn static_queue_for(
    message: &Message,
    leaders: &Leaders<'_>,
    broker: &str,
    turn: u32,
) -> Option<i32> {
    let first = choose_queue(message, turn, leaders.len() as i32) as usize;
    let tries = if message.message_group.is_some() { 1 } else { leaders.len() };
    let mut queues = (first..first + tries).map(|at| at % leaders.len());
    queues.find(|at| leaders[*at] == Some(broker)).map(|at| at as i32)
}

/// Chooses one of `queues` queues, by the message group if there is one.
fn choose_queue(message: &Message, turn: u32, queues: i32) -> i32 {
    let number = match &message.message_group {
        Some(group) => {
            let mut hasher = SipHasher24::new_with_keys(SIP_KEYS.0, SIP_KEYS.1);
            hasher.write(group.as_bytes());
            hasher.finish().cast_signed()
        }
        None => i64::from(turn),
    };
    number.rem_euclid(queues.into()) as i32
}

/// The properties of a message in the form that brokers store.
fn stored_properties(message: &Message) -> Vec<u8> {
    let due_ms = message.delivery_time.map(|time| {
        time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_millis().to_string()
    });
    let delay_ms = message.remaining_delay().map(|delay| delay.as_millis().to_string());
    let keys = message.keys.join(" ");
    let priority = message.priority.map(|priority| priority.to_string());

    let system = [
        (name::TAGS, message.tag.as_deref()),
        (name::KEYS, Some(keys.trim())),
        (name::SHARDING_KEY, message.message_group.as_deref()),
        (name::TIMER_DELAY_MS, delay_ms.as_deref()),
        (name::TIMER_DELIVER_MS, due_ms.as_deref()),
        (name::PRIORITY, priority.as_deref()),
        (name::TRACE_CONTEXT, message.trace_context.as_deref()),
    ];

    let user = message.properties.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    let all = user.chain(system.map(|(key, value)| (key, value.unwrap_or_default())));
    properties::encode(all.filter(|(_, value)| !value.is_empty()))
}

fn refusal(code: i32, reason: String) -> Error {
    match ReplyCode::from_wire(code) {
        Some(ReplyCode::PreconditionFailed) => Error::Conflict { reason },
        Some(ReplyCode::NoPermission | ReplyCode::NeedsProxy) => Error::Forbidden { reason },
        Some(ReplyCode::SystemBusy) => Error::Throttled { reason },
        Some(ReplyCode::SystemError | ReplyCode::ServiceNotAvailable) => {
            Error::Server { code, reason }
        }
        Some(ReplyCode::FlushDiskTimeout) => {
            Error::StoredUnsafely { code: Code::MasterPersistenceTimeout, reason }
        }
        Some(ReplyCode::FlushSlaveTimeout) => {
            Error::StoredUnsafely { code: Code::SlavePersistenceTimeout, reason }
        }
        Some(ReplyCode::RequestCodeNotSupported) => {
            let reason = "group appends need a broker of FerroMQ".to_owned();
            Error::Refused { code, reason }
        }
        _ => Error::Refused { code, reason },
    }
}

fn unanswered(error: &CallError, address: &str) -> Error {
    match error {
        CallError::Timeout { timeout, .. } => Error::TimedOut(*timeout),
        _ => Error::Unreachable { endpoints: address.to_owned(), reason: error.to_string() },
    }
}

fn invalid(what: &'static str, why: &str) -> Error {
    Error::Invalid { what, why: why.to_owned() }
}

fn unreadable(reason: impl std::fmt::Display) -> Error {
    Error::Answer(reason.to_string())
}
