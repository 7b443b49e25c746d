//! The backend for remote brokers, found through nameservers.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use auth::{Access, Asks, Credentials, Mode};
use futures_util::future::join_all;
use parking_lot::Mutex;
use protocol::body::known_groups::KnownGroups;
use protocol::body::{ClusterInfo, SubscriptionGroupConfig, TopicConfig, TopicRouteData};
use protocol::fields::Sink as _;
use protocol::frame::Command;
use protocol::header::group::GetSubscriptionGroupConfig;
use protocol::header::lite::PopLiteMessage;
use protocol::header::offset::GetMaxOffset;
use protocol::header::pop::{AckMessage, PopMessage, STALE_COUNT_FIELD};
use protocol::header::pull::PullMessage;
use protocol::header::route::GetRouteInfo;
use protocol::header::topic::GetTopicConfig;
use protocol::json;
use protocol::language::version;
use protocol::name;
use protocol::reply::ReplyCode;
use protocol::request::{Request, RequestCode};
use remoting::cache::{Cache, Rules};
use remoting::clock;
use remoting::outbox::Outbox;
use remoting::peer::CallError;
use remoting::pool::{Failed, Finds, Pool, read_reply, successful};
use remoting::process::Shutdown;
use remoting::thread_key::ThreadKey;
use remoting::tls::Connector;
use remoting::users::{self, Users};

use super::append::{self, AppendError};
use super::calls::{ANSWER_TIMEOUT, PopResult, PullResult, SendRequest, SendResult};
use super::calls::{refused, too_many_polls};
use super::cancellation::Cancellation;
use super::changes::MasterChanges;
use super::commands::{ack, batch_ack, popped, popped_lite, pulled, send_command, stored};
use super::directory::{BrokerDirectory, Brokers};
use super::membership::Membership;
use super::partition_table::{PartitionTable, TABLE_PERIOD};
use super::route::Route;
use super::waiting::LongPollPools;
use crate::handle::Handle;

/// The connections to a cluster's nameservers and brokers, with cached metadata.
#[derive(Debug)]
pub struct Cluster {
    nameservers: Vec<String>,
    pub(super) membership: Membership,
    /// The nameserver that answered last.
    answered: AtomicUsize,
    /// The connections for infrequent requests, and for the requests that brokers send to the proxy.
    pool: Pool,
    /// Per-thread connections for sends, polls and acknowledgements. Waking another thread would cost more than the
    /// request.
    connections: Mutex<HashMap<ThreadKey, Arc<ThreadConnections>>>,
    tls: Option<Connector>,
    other_cluster: Option<OtherCluster>,
    /// The nameserver addresses are those of proxies, which also receive the requests for brokers.
    is_proxied: bool,
    /// Set when a request through one of these proxies has failed.
    is_proxy_doubted: AtomicBool,
    own: Option<Credentials>,
    /// The cache of the brokers' users. Set only if clients are authenticated.
    users: Option<Arc<Users>>,
    asks: Asks,
    mode: Mode,
    shutdown: Shutdown,
    pub(super) routes: Arc<Cache<Route>>,
    /// The topics whose last route was that of a static topic.
    pub(super) static_topics: Mutex<HashSet<String>>,
    pub(super) origins: Arc<Cache<Origins>>,
    pub(super) partition_tables: Arc<Cache<Option<Arc<PartitionTable>>>>,
    topics: Arc<Cache<TopicConfig>>,
    groups: Arc<Cache<SubscriptionGroupConfig>>,
    tables: Arc<Cache<Brokers>>,
    directory: Mutex<BrokerDirectory>,
    /// Set when another cluster has refused to list its brokers. Their addresses are then taken from routes.
    is_table_denied: AtomicBool,
    /// For each broker of another cluster, a topic whose route has named it.
    broker_topics: Mutex<HashMap<String, String>>,
    master_changes: MasterChanges,
    /// The version of each broker, by address, taken from its responses.
    versions: Mutex<HashMap<String, i32>>,
}

/// The broker group on which each queue of a static topic was created, by queue id.
pub type Origins = BTreeMap<i32, String>;

/// The connection settings for a cluster that this proxy is not part of.
#[derive(Clone)]
pub struct OtherCluster {
    pub signer: Option<Credentials>,
    /// Resolves and checks every address before a connection is made, including those that nameservers return.
    pub finds: Arc<Finds>,
}

impl std::fmt::Debug for OtherCluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OtherCluster").field("signer", &self.signer).finish_non_exhaustive()
    }
}

/// The broker connections that one thread owns.
#[derive(Debug)]
struct ThreadConnections {
    pool: Pool,
    waiting: LongPollPools,
}

const CACHE_RULES: Rules = Rules {
    refresh: Duration::from_secs(20),
    expire: Duration::from_secs(300),
    entries_max: 20_000,
};

/// How long to wait for one server before trying the next. It is short because clients time out after three seconds.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(1);
/// How often the broker table is refreshed while it is in use. A hanging master causes no error, so only a refresh finds
/// the new master.
const MASTER_REFRESH_PERIOD: Duration = Duration::from_secs(1);
/// How long a send or an acknowledgement is retried while its broker group has no master.
const NO_MASTER_TIMEOUT: Duration = Duration::from_millis(500);
/// A hanging master must not delay the broker table, which names its successor.
const KNOWN_GROUPS_TIMEOUT: Duration = Duration::from_millis(200);
const RETRY_DELAY: Duration = Duration::from_millis(50);

impl Cluster {
    /// Creates a backend for the brokers that these nameservers list. `incoming` handles the requests that brokers
    /// send.
    pub fn new(
        nameservers: Vec<String>,
        shutdown: Shutdown,
        incoming: impl Fn(Command<'_>, &mut Outbox) + Send + Sync + 'static,
    ) -> Self {
        Self {
            nameservers,
            membership: Membership::default(),
            answered: AtomicUsize::new(0),
            pool: Pool::serving(shutdown.clone(), incoming),
            connections: Mutex::default(),
            tls: None,
            other_cluster: None,
            is_proxied: false,
            is_proxy_doubted: AtomicBool::new(false),
            own: None,
            users: None,
            asks: Asks::Nothing,
            mode: Mode::default(),
            shutdown,
            routes: Cache::new(CACHE_RULES),
            static_topics: Mutex::default(),
            origins: Cache::new(CACHE_RULES),
            partition_tables: Cache::new(Rules {
                refresh: TABLE_PERIOD,
                expire: TABLE_PERIOD,
                ..CACHE_RULES
            }),
            topics: Cache::new(CACHE_RULES),
            groups: Cache::new(CACHE_RULES),
            tables: Cache::new(Rules {
                entries_max: 1,
                refresh: MASTER_REFRESH_PERIOD,
                ..CACHE_RULES
            }),
            directory: Mutex::default(),
            is_table_denied: AtomicBool::new(false),
            broker_topics: Mutex::default(),
            master_changes: MasterChanges::default(),
            versions: Mutex::default(),
        }
    }

    /// Takes users and groups from this cluster, and creates topics in it. Routes still cover all clusters.
    pub fn named(self, name: &str) -> Self {
        Self { membership: Membership::of(name), ..self }
    }

    /// Uses TLS for all connections if `tls` is set.
    pub fn with_tls(self, tls: Option<Connector>) -> Self {
        Self { pool: self.pool.with_tls(tls.clone()), tls, ..self }
    }

    /// Uses the credentials and the address check of `other_cluster` for all connections.
    pub fn of_other_cluster(self, other_cluster: OtherCluster) -> Self {
        let pool = self.pool.signing_as(other_cluster.signer.clone());
        let pool = pool.with_finds(Some(other_cluster.finds.clone()));
        Self { pool, other_cluster: Some(other_cluster), ..self }
    }

    /// Treats the nameserver addresses as those of remoting proxies, and sends all requests to them.
    pub fn through_proxies(self) -> Self {
        Self { is_proxied: true, ..self }
    }

    /// Adds the field by which a proxy selects the broker.
    fn addressed(&self, broker: &str, mut command: Command<'static>) -> Command<'static> {
        let short = [RequestCode::SendMessageV2, RequestCode::SendBatchMessage];
        let field = if short.iter().any(|it| it.to_wire() == command.code) { "n" } else { "bname" };
        if self.is_proxied && command.fields.get(field).is_none() {
            command.fields.put(field, broker.as_bytes());
        }
        command
    }

    /// Signs requests with this proxy's credentials, if it has any. If `access` enables authentication, clients are
    /// checked against the brokers' users.
    pub fn with_auth(self, access: &auth::Settings) -> Result<Self, auth::Refused> {
        let own = access.own.clone();
        let pool = || Pool::new(self.shutdown.clone()).with_tls(self.tls.clone());
        let users = access.to_ask_with()?.map(|own| Users::new(own, pool()));
        Ok(Self {
            pool: self.pool.signing_as(own.clone()),
            own,
            users,
            asks: access.asks(),
            mode: access.mode,
            ..self
        })
    }

    pub(super) fn asks(&self) -> Asks {
        self.asks
    }

    pub(super) fn mode(&self) -> Mode {
        self.mode
    }

    /// Fetches the access data of the user `name` from the brokers, or from the cache.
    pub(super) async fn user(self: &Arc<Self>, name: &str) -> Result<Arc<Access>, Failed> {
        let users =
            self.users.as_ref().expect("users are looked up only if authentication is enabled");
        let brokers = || {
            let cluster = self.clone();
            let masters = async move {
                let table = cluster.table().await?;
                let own = table.values().filter(|it| cluster.membership.includes(it));
                Ok(own.filter_map(|it| it.broker_addrs.get(&0).cloned()).collect())
            };
            Box::pin(masters) as users::Brokers
        };
        users.of(name, brokers).await
    }

    /// Returns the current thread's connections.
    fn connections(&self) -> Arc<ThreadConnections> {
        let pool = || {
            let pool = Pool::new(self.shutdown.clone()).with_tls(self.tls.clone());
            match &self.other_cluster {
                Some(OtherCluster { signer, finds }) => {
                    pool.signing_as(signer.clone()).with_finds(Some(finds.clone()))
                }
                None => pool.signing_as(self.own.clone()),
            }
        };
        let open =
            || Arc::new(ThreadConnections { pool: pool(), waiting: LongPollPools::new(pool) });
        self.connections.lock().entry(ThreadKey::current()).or_insert_with(open).clone()
    }

    pub(super) async fn route(self: &Arc<Self>, topic: &str) -> Result<Option<Arc<Route>>, Failed> {
        self.routes.get(topic, || Box::pin(self.clone().fetch_route(topic.to_owned()))).await
    }

    /// Makes the next use of a route ask the nameservers, if a refusal suggests that the topic has moved.
    pub(super) fn doubt(&self, topic: &str, failed: &Failed) {
        let codes =
            [ReplyCode::NoPermission, ReplyCode::TopicNotExist, ReplyCode::NotLeaderForQueue];
        if codes.into_iter().any(|code| failed.has_code(code)) {
            self.routes.doubt(topic);
        }
    }

    async fn fetch_route(self: Arc<Self>, topic: String) -> Result<Option<Route>, Failed> {
        let Some(data) = self.route_data(topic.clone()).await? else { return Ok(None) };
        for broker in data.broker_datas.iter().filter(|_| self.other_cluster.is_some()) {
            if self.broker_topics.lock().insert(broker.broker_name.clone(), topic.clone()).is_none()
            {
                self.invalidate_masters();
            }
        }
        let route = Route::new(&data);
        let mut static_topics = self.static_topics.lock();
        if route.leaders.is_empty() {
            static_topics.remove(&topic);
        } else {
            static_topics.insert(topic);
        }
        Ok(Some(route).filter(|route| !route.brokers.is_empty()))
    }

    async fn route_data(&self, topic: String) -> Result<Option<TopicRouteData>, Failed> {
        let request = GetRouteInfo { topic, accept_standard_json_only: Some(true) };
        let command = Command::request(RequestCode::GetRouteInfo.to_wire(), &request);
        match self.nameserver(command).await {
            Ok(reply) => read(&reply).map(Some),
            Err(error) if error.has_code(ReplyCode::TopicNotExist) => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(super) async fn topic(
        self: &Arc<Self>,
        topic: &str,
    ) -> Result<Option<Arc<TopicConfig>>, Failed> {
        self.topics.get(topic, || Box::pin(self.clone().fetch_topic(topic.to_owned()))).await
    }

    async fn fetch_topic(self: Arc<Self>, topic: String) -> Result<Option<TopicConfig>, Failed> {
        let Some(route) = self.route(&topic).await? else { return Ok(None) };
        let request = GetTopicConfig { topic };
        let addresses = route.readable_first().map(|holder| holder.address.clone()).collect();
        self.ask_any(addresses, &request, ReplyCode::TopicNotExist).await
    }

    pub(super) async fn group(
        self: &Arc<Self>,
        group: &str,
    ) -> Result<Arc<SubscriptionGroupConfig>, Failed> {
        let fetch = || self.clone().fetch_group(group.to_owned());
        let config = self.groups.get(group, || Box::pin(fetch())).await?;
        config.ok_or_else(|| {
            let remark = format!("the consumer group `{group}` does not exist on any broker");
            refused(ReplyCode::SubscriptionGroupNotExist, remark)
        })
    }

    async fn fetch_group(
        self: Arc<Self>,
        group: String,
    ) -> Result<Option<SubscriptionGroupConfig>, Failed> {
        let table = self.table().await?;
        // A client can use a group of another cluster through this proxy, but the own cluster has precedence.
        let mut groups = Vec::from_iter(table.values());
        groups.sort_by_key(|it| !self.membership.includes(it));
        let masters = groups.into_iter().filter_map(|broker| broker.broker_addrs.get(&0));
        let request = GetSubscriptionGroupConfig { group };
        let unknown = ReplyCode::SubscriptionGroupNotExist;
        self.ask_any(masters.cloned().collect(), &request, unknown).await
    }

    /// Asks the brokers in turn, and returns the first successful response. Returns `None` if all respond with
    /// `unknown`.
    async fn ask_any<R: Request, T: serde::de::DeserializeOwned>(
        &self,
        addresses: Vec<String>,
        request: &R,
        unknown: ReplyCode,
    ) -> Result<Option<T>, Failed> {
        let no_broker = || refused(ReplyCode::SystemError, "no master broker is available yet");
        let mut failure = addresses.is_empty().then(no_broker);
        let mut left = addresses.len();
        for address in &addresses {
            left -= 1;
            let asking = self.pool.ask(address, request, Vec::new(), ANSWER_TIMEOUT);
            match with_failover_timeout(address, left, asking).await {
                Ok((_, reply)) => return read(&reply).map(Some),
                Err(error) if error.has_code(unknown) => {}
                Err(error) => failure = Some(error),
            }
        }
        failure.map_or(Ok(None), Err)
    }

    async fn table(self: &Arc<Self>) -> Result<Arc<Brokers>, Failed> {
        let table = self.tables.get("", || Box::pin(self.clone().fetch_table())).await?;
        table.ok_or_else(|| {
            refused(ReplyCode::SystemError, "no broker has registered with the nameservers yet")
        })
    }

    async fn fetch_table(self: Arc<Self>) -> Result<Option<Brokers>, Failed> {
        let table = match self.listed_brokers().await? {
            Some(table) => table,
            None => self.routed_brokers().await?,
        };
        self.membership.observe(&table);
        Box::pin(self.remove_former_groups(&table)).await;
        Ok(self.directory.lock().merge(table, clock::instant()))
    }

    /// Removes the unlisted groups that were retired or forgotten from the directory, because they will not register again.
    async fn remove_former_groups(&self, table: &Brokers) {
        let unlisted = self.directory.lock().unlisted(table);
        if unlisted.is_empty() || self.is_proxied {
            return;
        }
        let code = RequestCode::GetKnownGroups.to_wire();
        let mut calls = Vec::new();
        for address in table.values().filter_map(|it| it.broker_addrs.get(&0)) {
            let request = Command::request(code, &protocol::header::Empty {});
            let call = self.pool.call(address, request, ANSWER_TIMEOUT);
            calls.push(tokio::time::timeout(KNOWN_GROUPS_TIMEOUT, call));
        }
        for reply in join_all(calls).await.into_iter().flatten().flatten() {
            let known =
                successful(reply).and_then(|it| read::<KnownGroups>(&it)).unwrap_or_default();
            for name in &unlisted {
                if known.groups.get(name).is_some_and(|it| it.has_left()) {
                    self.directory.lock().remove(name);
                }
            }
        }
    }

    /// Returns `None` if the credentials for another cluster allow only the use of topics, or if its proxy does
    /// not list brokers.
    async fn listed_brokers(&self) -> Result<Option<Brokers>, Failed> {
        if self.is_table_denied.load(Ordering::Relaxed) {
            return Ok(None);
        }
        let code = RequestCode::GetBrokerClusterInfo.to_wire();
        match self.nameserver(Command::request(code, &protocol::header::Empty {})).await {
            Ok(reply) => Ok(Some(read::<ClusterInfo>(&reply)?.broker_addr_table)),
            // A route has been fetched, so the credentials are valid.
            Err(error)
                if (error.has_code(ReplyCode::NoPermission)
                    || error.has_code(ReplyCode::RequestCodeNotSupported))
                    && !self.broker_topics.lock().is_empty() =>
            {
                self.is_table_denied.store(true, Ordering::Relaxed);
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    async fn routed_brokers(&self) -> Result<Brokers, Failed> {
        let topics: BTreeSet<String> = self.broker_topics.lock().values().cloned().collect();
        let mut table = Brokers::new();
        let mut failure = None;
        for topic in topics {
            match self.route_data(topic).await {
                Ok(data) => {
                    let brokers = data.into_iter().flat_map(|data| data.broker_datas);
                    table.extend(brokers.map(|broker| (broker.broker_name.clone(), broker)));
                }
                Err(error) => failure = Some(error),
            }
        }
        failure.filter(|_| table.is_empty()).map_or(Ok(table), Err)
    }

    pub(super) async fn brokers(self: &Arc<Self>) -> Result<Vec<String>, Failed> {
        let table = self.table().await?;
        let masters = table.values().filter(|broker| broker.broker_addrs.contains_key(&0));
        Ok(masters.map(|broker| broker.broker_name.clone()).collect())
    }

    pub(super) async fn own_brokers(self: &Arc<Self>) -> Result<Vec<String>, Failed> {
        let table = self.table().await?;
        let own = table.values().filter(|it| self.membership.includes(it));
        let masters = own.filter(|broker| broker.broker_addrs.contains_key(&0));
        Ok(masters.map(|broker| broker.broker_name.clone()).collect())
    }

    pub(super) async fn broker_at(self: &Arc<Self>, address: &str) -> Option<String> {
        let table = self.table().await.ok()?;
        let mut brokers = table.values();
        let found = brokers.find(|b| b.broker_addrs.values().any(|known| known == address));
        found.map(|broker| broker.broker_name.clone())
    }

    pub(super) fn invalidate_masters(&self) {
        self.tables.doubt("");
        self.is_proxy_doubted.store(self.is_proxied, Ordering::Relaxed);
    }

    /// The address of a broker's master.
    pub(super) async fn address(self: &Arc<Self>, broker: &str) -> Result<String, Failed> {
        if self.is_proxied && self.is_proxy_doubted.swap(false, Ordering::Relaxed) {
            // Any reply, even a refusal, selects a proxy that is alive. The caller's request reports a failure.
            let code = RequestCode::GetBrokerClusterInfo.to_wire();
            let probe = Command::request(code, &protocol::header::Empty {});
            let _ = Box::pin(self.nameserver(probe)).await;
        }
        if self.is_proxied
            && let Some(proxy) = self.nameservers.get(self.answered.load(Ordering::Relaxed))
        {
            return Ok(proxy.clone());
        }
        for again in [false, true] {
            let table = self.table().await?;
            let found = table.get(broker).and_then(|broker| broker.broker_addrs.first_key_value());
            if let Some((_, address)) = found {
                return Ok(address.clone());
            }
            if !again {
                // The broker may have registered since the table was cached.
                self.tables.doubt("");
            }
        }
        Err(refused(ReplyCode::BrokerNotExist, format!("the broker `{broker}` does not exist")))
    }

    /// Signs a request and sends it to the nameservers, as [`Self::forward`] does.
    pub(super) async fn nameserver(
        &self,
        command: Command<'static>,
    ) -> Result<Command<'static>, Failed> {
        self.forward(self.pool.signed(command)).await
    }

    /// Sends a request unchanged to the nameserver that responded last, then to the others until one has the data.
    pub(super) async fn forward(
        &self,
        command: Command<'static>,
    ) -> Result<Command<'static>, Failed> {
        let first = self.answered.load(Ordering::Relaxed);
        // Host names of another cluster are not expanded here, because `finds` resolves and checks them.
        let nameservers = match self.other_cluster {
            Some(_) => self.nameservers.clone(),
            None => self.pool.names.current(&self.nameservers),
        };
        let count = nameservers.len();
        let mut blank = None;
        let mut failure = refused(ReplyCode::SystemError, "no nameserver is configured");
        for step in 0..count {
            let at = (first + step) % count;
            let address = &nameservers[at];
            // If one nameserver has already sent an empty response to fall back on, the last one also gets the short
            // timeout.
            let left = if blank.is_none() { count - step - 1 } else { count };
            let asking = self.pool.forward(address, command.clone(), ANSWER_TIMEOUT);
            match with_failover_timeout(address, left, asking).await {
                Ok(reply) if !is_empty_reply(command.code, &reply) => {
                    self.answered.store(at, Ordering::Relaxed);
                    return successful(reply);
                }
                Ok(reply) => blank = blank.or(Some((at, reply))),
                Err(error) => failure = error,
            }
        }
        let (at, reply) = blank.ok_or(failure)?;
        self.answered.store(at, Ordering::Relaxed);
        successful(reply)
    }

    pub(super) async fn send(
        self: &Arc<Self>,
        broker: &str,
        outgoing: SendRequest<'_>,
        client: &str,
    ) -> Result<Vec<SendResult>, Failed> {
        let count = outgoing.messages.len();
        let connections = self.connections();
        let started = clock::instant();
        loop {
            let address = self.address(broker).await?;
            let mut command = self.addressed(broker, send_command(&outgoing, client)?);
            if self.other_cluster.as_ref().is_some_and(|other| other.signer.is_some()) {
                // Stock brokers decode an empty field of a binary header as null, and then reject the signature.
                command.encoding = protocol::frame::Encoding::Json;
            }
            match connections.pool.call(&address, command, ANSWER_TIMEOUT).await {
                Ok(reply) => {
                    if reply.code == ReplyCode::ServiceNotAvailable.to_wire() {
                        self.invalidate_masters();
                        // A replica rejects sends. The group is probably electing a master, so retry shortly.
                        if started.elapsed() < NO_MASTER_TIMEOUT
                            && !Box::pin(self.is_master(broker, &address)).await
                        {
                            tokio::time::sleep(RETRY_DELAY).await;
                            continue;
                        }
                    }
                    return stored(&reply, count);
                }
                // The connection failed before anything was sent, so a retry on the next master creates no duplicate.
                Err(CallError::Connect { .. }) if started.elapsed() < NO_MASTER_TIMEOUT => {
                    self.invalidate_masters();
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                Err(error) => {
                    self.invalidate_masters();
                    return Err(error.into());
                }
            }
        }
    }

    /// Sends a request to a broker's master. The request is repeated only if it could not be sent.
    pub(super) async fn call_master(
        self: &Arc<Self>,
        broker: &str,
        command: impl Fn() -> Result<Command<'static>, Failed>,
    ) -> Result<Command<'static>, AppendError> {
        let connections = self.connections();
        let started = clock::instant();
        loop {
            let address = self.address(broker).await?;
            let call = connections.pool.call(
                &address,
                self.addressed(broker, command()?),
                append::TIMEOUT,
            );
            let called = tokio::select! {
                biased;
                called = call => called,
                error = self.master_replaced(broker, &address) => {
                    return Err(AppendError::Unknown(error.into()));
                }
            };
            let unavailable = ReplyCode::ServiceNotAvailable.to_wire();
            if !called.as_ref().is_ok_and(|reply| reply.code != unavailable) {
                self.invalidate_masters();
            }
            match called {
                Ok(reply) => return Ok(reply),
                Err(CallError::Connect { .. }) if started.elapsed() < NO_MASTER_TIMEOUT => {
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                Err(error @ CallError::Connect { .. }) => return Err(Failed::from(error).into()),
                Err(error) => return Err(AppendError::Unknown(error.into())),
            }
        }
    }

    pub(super) async fn pop(
        self: &Arc<Self>,
        broker: &str,
        request: &PopMessage,
        timeout: Duration,
        gone: &Shutdown,
    ) -> Result<PopResult, Failed> {
        let cancellation = Cancellation::new(&request.consumer_group, &request.topic, gone);
        match self.poll(broker, cancellation.pop(request), timeout, Some(&cancellation)).await? {
            Some(reply) => popped(read_reply::<PopMessage>(reply)),
            None => Ok(PopResult::Full),
        }
    }

    pub(super) async fn pop_lite(
        self: &Arc<Self>,
        broker: &str,
        request: &PopLiteMessage,
        timeout: Duration,
        gone: &Shutdown,
    ) -> Result<PopResult, Failed> {
        let cancellation = Cancellation::new(&request.consumer_group, &request.topic, gone);
        match self.poll(broker, cancellation.pop(request), timeout, Some(&cancellation)).await? {
            Some(reply) => popped_lite(read_reply::<PopLiteMessage>(reply)),
            None => Ok(PopResult::Full),
        }
    }

    /// Sends a long poll. Returns `None` if too many polls are waiting already.
    pub(super) async fn poll(
        self: &Arc<Self>,
        broker: &str,
        command: Command<'static>,
        timeout: Duration,
        cancellation: Option<&Cancellation<'_>>,
    ) -> Result<Option<Command<'static>>, Failed> {
        let address = self.address(broker).await?;
        let command = self.addressed(broker, command);
        let connections = self.connections();
        let called = tokio::select! {
            biased;
            called = connections.waiting.call(&address, command, timeout, cancellation) => called,
            error = self.master_replaced(broker, &address) => Err(error),
        };
        Ok(called.inspect_err(|_| self.invalidate_masters())?)
    }

    /// Resolves when the master at `address` has been replaced and does not respond. Such a master neither answers
    /// polls nor closes its connections. A former master that still responds is waited for, because it may have
    /// forwarded the poll.
    pub(super) async fn master_replaced(
        self: &Arc<Self>,
        broker: &str,
        address: &str,
    ) -> CallError {
        loop {
            tokio::time::sleep(MASTER_REFRESH_PERIOD).await;
            let cluster = self.clone();
            let names = Arc::new((broker.to_owned(), address.to_owned()));
            let has_changed = move || {
                let cluster = cluster.clone();
                let names = names.clone();
                async move { cluster.has_other_address(&names.0, &names.1).await }
            };
            self.master_changes.wait(address, MASTER_REFRESH_PERIOD, has_changed).await;
            // Boxed to keep this future small: thousands of polls may be waiting.
            if Box::pin(self.has_other_address(broker, address)).await {
                break;
            }
        }
        match Box::pin(self.pool.call(address, probe_request(), FAILOVER_TIMEOUT)).await {
            Ok(_) => std::future::pending().await,
            Err(error) => error,
        }
    }

    async fn has_other_address(self: &Arc<Self>, broker: &str, address: &str) -> bool {
        self.address(broker).await.is_ok_and(|now| now != address)
    }

    /// Whether the nameservers list this address as the broker group's master.
    async fn is_master(self: &Arc<Self>, broker: &str, address: &str) -> bool {
        let Ok(table) = self.table().await else { return false };
        let master = table.get(broker).and_then(|broker| broker.broker_addrs.get(&0));
        master.is_some_and(|master| master == address)
    }

    /// Acknowledges messages. If the master is gone, retries briefly, because the new master accepts the same receipt
    /// handles.
    pub(super) async fn ack(
        self: &Arc<Self>,
        broker: &str,
        group: &str,
        topic: &str,
        handles: &[Handle<'_>],
    ) -> Vec<Result<(), Failed>> {
        let started = clock::instant();
        loop {
            let outcomes = self.ack_once(broker, group, topic, handles).await;
            let is_over = started.elapsed() >= NO_MASTER_TIMEOUT;
            if is_over
                || !outcomes.iter().all(|outcome| outcome.as_ref().is_err_and(is_master_gone))
            {
                return outcomes;
            }
            self.invalidate_masters();
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn ack_once(
        self: &Arc<Self>,
        broker: &str,
        group: &str,
        topic: &str,
        handles: &[Handle<'_>],
    ) -> Vec<Result<(), Failed>> {
        let address = match self.address(broker).await {
            Ok(address) => address,
            Err(error) => return vec![Err(error); handles.len()],
        };
        let single = |one| Command::request(AckMessage::CODE.to_wire(), &ack(group, topic, one));
        let send_ack = async |command| {
            let called = self.connections().pool.call(&address, command, ANSWER_TIMEOUT).await;
            let reply = successful(called.inspect_err(|_| self.invalidate_masters())?)?;
            Ok::<_, Failed>(reply.fields.get(STALE_COUNT_FIELD).is_none())
        };
        if handles.len() > 1 && self.version(&address).await >= version::V5_1_3 {
            // A broker sends one response for the batch, and refuses only if it could acknowledge none of the messages.
            match send_ack(batch_ack(broker, group, topic, handles)).await {
                Ok(true) => return vec![Ok(()); handles.len()],
                Err(error) => return vec![Err(error); handles.len()],
                // Acknowledgements can be repeated, and single ones show which handles are stale.
                Ok(false) => {}
            }
        }
        let mut outcomes = Vec::with_capacity(handles.len());
        for one in handles {
            let outcome = send_ack(single(one)).await.map(drop);
            if let Err(Failed::Call(_)) = &outcome {
                // The broker did not respond, so each remaining request would wait for its timeout too.
                outcomes.resize(handles.len(), outcome);
                break;
            }
            outcomes.push(outcome);
        }
        outcomes
    }

    /// Returns the version of the broker at an address. The version determines which requests it supports.
    pub(super) async fn version(&self, address: &str) -> i32 {
        if let Some(version) = self.versions.lock().get(address) {
            return *version;
        }
        // A failure is not cached, so the next call asks again.
        let Ok(reply) = self.pool.call(address, probe_request(), ANSWER_TIMEOUT).await else {
            return version::OURS;
        };
        self.versions.lock().insert(address.to_owned(), reply.version);
        reply.version
    }

    pub(super) async fn pull(
        self: &Arc<Self>,
        broker: &str,
        request: &PullMessage,
        polling: Duration,
    ) -> Result<PullResult, Failed> {
        let command = Command::request(PullMessage::CODE.to_wire(), request);
        let reply = self.poll(broker, command, polling + ANSWER_TIMEOUT, None).await?;
        pulled(reply.ok_or_else(too_many_polls)?)
    }

    pub(super) async fn ask<R: Request>(
        self: &Arc<Self>,
        broker: &str,
        request: &R,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<(R::Reply, Command<'static>), Failed> {
        let address = self.address(broker).await?;
        let command = Command::request(R::CODE.to_wire(), request).with_body(body);
        read_reply::<R>(self.pool.call(&address, self.addressed(broker, command), timeout).await?)
    }

    pub(super) async fn command(
        self: &Arc<Self>,
        broker: &str,
        command: Command<'static>,
        timeout: Duration,
    ) -> Result<Command<'static>, Failed> {
        let address = self.address(broker).await?;
        let called = self.pool.call(&address, self.addressed(broker, command), timeout).await;
        successful(called.inspect_err(|_| self.invalidate_masters())?)
    }
}

/// A cheap request that every broker answers immediately.
fn probe_request() -> Command<'static> {
    let any = GetMaxOffset { topic: name::DEFAULT_TOPIC.to_owned(), queue_id: 0, committed: true };
    Command::request(GetMaxOffset::CODE.to_wire(), &any)
}

/// Awaits the response of one of several servers. The wait is limited to [`FAILOVER_TIMEOUT`] if other servers are `left` to
/// try.
async fn with_failover_timeout<T, E: Into<Failed>>(
    address: &str,
    left: usize,
    asking: impl Future<Output = Result<T, E>>,
) -> Result<T, Failed> {
    if left == 0 {
        return asking.await.map_err(Into::into);
    }
    tokio::time::timeout(FAILOVER_TIMEOUT, asking).await.map_or_else(
        |_| {
            let reason = format!("no response within {FAILOVER_TIMEOUT:?}");
            Err(CallError::Connect { address: address.to_owned(), reason }.into())
        },
        |outcome| outcome.map_err(Into::into),
    )
}

/// Whether a nameserver responded to a request with this `code` that it has no such data. A nameserver that has just
/// started responds like this to every query.
fn is_empty_reply(code: i32, reply: &Command<'_>) -> bool {
    reply.code == ReplyCode::TopicNotExist.to_wire()
        || code == RequestCode::GetBrokerClusterInfo.to_wire()
            && read::<ClusterInfo>(reply).is_ok_and(|info| info.broker_addr_table.is_empty())
}

/// Whether a request failed because the broker was unreachable or is not the master.
fn is_master_gone(failed: &Failed) -> bool {
    let is_closed =
        |error: &CallError| matches!(error, CallError::Connect { .. } | CallError::Closed(_));
    matches!(failed, Failed::Call(error) if is_closed(error))
        || failed.has_code(ReplyCode::ServiceNotAvailable)
}

fn read<T: serde::de::DeserializeOwned>(reply: &Command<'_>) -> Result<T, Failed> {
    json::read(&reply.body).map_err(|error| Failed::Unreadable(error.to_string()))
}
