//! The admin client of a cluster: finds brokers through the nameservers, and sends requests to both.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use auth::Credentials;
use protocol::body::{BrokerData, ClusterInfo, MessageQueue, TopicRouteData};
use protocol::fields::{Fields, Header};
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::route::GetRouteInfo;
use protocol::ordering::KEY_QUEUES_FIELD;
use protocol::perm;
use protocol::reply::ReplyCode;
use protocol::request::{Request, RequestCode};
use protocol::{internal, json, name};
use remoting::clock;
use remoting::peer::CallError;
use remoting::pool::{self, Pool};
use remoting::process::Shutdown;
use remoting::relay::Relay;
use remoting::tls::Connector;
use remoting::views::{Call, Views};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::{Error, ErrorKind, MissingBroker, NO_BROKER};
use crate::scope::Scope;
use crate::silence::Silences;

/// The nameserver address to use when none is configured.
pub const DEFAULT_NAMESERVER: &str = "127.0.0.1:9876";
/// The default timeout of one request, the same as in the stock tools.
pub const TIMEOUT: Duration = Duration::from_secs(5);
/// How long a check of the cluster waits for one server in all. Nameservers and brokers are asked together, and then
/// controllers and proxies, so servers that hang cost about twice this time.
pub(crate) const SILENCE_MAX: Duration = Duration::from_millis(2500);

/// A client for the nameservers and brokers of one cluster.
#[derive(Debug, Clone)]
pub struct Cluster {
    /// The nameserver addresses. [`Cluster::new`] replaces a host name that has several addresses with those addresses.
    pub nameservers: Vec<String>,
    /// The host names that were replaced by addresses. A long command resolves them again if the addresses change.
    expanded: Vec<String>,
    is_resolved: bool,
    pub timeout: Duration,
    pub scope: Scope,
    pool: Arc<Pool>,
    views: Arc<Views>,
    /// Set for the client of one check; see [`Cluster::for_check`].
    silences: Option<Arc<Silences>>,
    credentials: Option<Credentials>,
    tls: Option<Connector>,
    /// Set if all connections go through a proxy.
    relay: Option<Arc<Relay>>,
}

/// The master of a broker group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Master {
    /// The name of the broker group.
    pub name: String,
    pub address: String,
}

impl Master {
    pub(crate) fn of(group: &BrokerData) -> Option<Self> {
        Some(Self { name: group.broker_name.clone(), address: group.broker_addrs.get(&0)?.clone() })
    }
}

/// The result of a change that was sent to several servers. It may have succeeded on only some of them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[must_use = "the change may have failed"]
pub struct Outcome {
    /// The addresses of the servers that applied the change.
    pub changed: Vec<String>,
    pub errors: Vec<Error>,
    /// Warnings from servers that applied the change.
    pub warnings: Vec<String>,
}

impl Outcome {
    /// Records the result on one server, and returns its value if it succeeded.
    pub(crate) fn record<T>(&mut self, address: &str, result: Result<T, Error>) -> Option<T> {
        let value = result.map_err(|error| self.errors.push(error)).ok()?;
        if self.changed.iter().all(|it| it != address) {
            self.changed.push(address.to_owned());
        }
        Some(value)
    }

    pub(crate) fn merge(&mut self, other: Self) {
        self.changed.extend(other.changed);
        self.errors.extend(other.errors);
        self.warnings.extend(other.warnings);
    }

    /// Returns the first error, if the change failed on any server.
    pub fn into_result(self) -> Result<(), Error> {
        self.errors.into_iter().next().map_or(Ok(()), Err)
    }
}

impl Cluster {
    /// Creates a client from `host:port` addresses separated by semicolons or commas. It blocks to resolve host names, but
    /// does not connect.
    pub fn new(
        nameservers: &str,
        credentials: Option<Credentials>,
        tls: Option<Connector>,
    ) -> Result<Self, Error> {
        let cluster = Self::unresolved(split_addresses(nameservers), credentials, tls)?;
        let mut expanded = cluster.nameservers;
        let nameservers = cluster.pool.names.resolve_blocking(&expanded);
        expanded.retain(|name| !nameservers.contains(name));
        Ok(Self { nameservers, expanded, is_resolved: true, ..cluster })
    }

    /// Creates a client that connects through a proxy. The addresses of `nameservers` are valid only for that proxy.
    pub(crate) fn relayed(
        nameservers: &str,
        relay: Relay,
        tls: Option<Connector>,
    ) -> Result<Self, Error> {
        let direct =
            Self::unresolved(split_addresses(nameservers), relay.credentials.clone(), tls)?;
        Ok(Self { is_resolved: true, relay: Some(Arc::new(relay)), ..direct }
            .with_own_connections())
    }

    /// The address of the proxy through which this client reaches the servers. Their own addresses may then lead
    /// elsewhere from this machine.
    pub fn relaying_proxy(&self) -> Option<&str> {
        self.relay.as_ref()?.proxies.first().map(String::as_str)
    }

    pub(crate) fn unresolved(
        nameservers: Vec<String>,
        credentials: Option<Credentials>,
        tls: Option<Connector>,
    ) -> Result<Self, Error> {
        if nameservers.is_empty() {
            return Err(Error::NoNameserver);
        }
        if let Some(address) = nameservers.iter().find(|it| !it.contains(':')) {
            return Err(Error::Invalid(format!(
                "the nameserver address `{address}` needs a port, as in {address}:9876"
            )));
        }
        let pool = Pool::new(Shutdown::new()).with_tls(tls.clone());
        let pool = Arc::new(pool.signing_as(credentials.clone()));
        let expanded = Vec::new();
        let timeout = TIMEOUT;
        let scope = Scope::All;
        Ok(Self {
            nameservers,
            expanded,
            is_resolved: false,
            timeout,
            scope,
            pool,
            views: Arc::default(),
            silences: None,
            credentials,
            tls,
            relay: None,
        })
    }

    /// The address of every nameserver, including each server behind a host name that has several addresses.
    pub async fn all_nameservers(&self) -> Vec<String> {
        if self.is_resolved {
            return self.nameservers.clone();
        }
        self.pool.names.resolve(&self.nameservers).await
    }

    /// A client that uses only this nameserver.
    pub fn only(&self, nameserver: &str) -> Self {
        let nameservers = vec![nameserver.to_owned()];
        Self { nameservers, expanded: Vec::new(), is_resolved: true, ..self.clone() }
    }

    /// A client with a different timeout for each request.
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// A client for one check of the cluster. It and its clones wait for a server that hangs only once.
    pub fn for_check(&self) -> Self {
        let silences = self.silences.clone().or_else(|| Some(Arc::new(Silences::new(SILENCE_MAX))));
        Self { silences, ..self.clone() }
    }

    /// A client that outlives a check, and gives each request its whole timeout.
    pub(crate) fn after_check(&self) -> Self {
        Self { silences: None, ..self.clone() }
    }

    /// A client for other clusters of the same nameservers.
    pub fn with_scope(&self, scope: Scope) -> Self {
        Self { scope, ..self.clone() }
    }

    /// A client that shares no connection with this one. A connection runs on the runtime that first uses it.
    pub fn with_own_connections(&self) -> Self {
        Self { pool: Arc::new(self.connections()), ..self.clone() }
    }

    /// A new connection pool with this client's TLS setting and credentials.
    pub fn connections(&self) -> Pool {
        let pool = Pool::new(Shutdown::new()).with_tls(self.tls.clone());
        let mut pool = pool.with_relay(self.relay.clone()).signing_as(self.credentials.clone());
        // The name of a nameserver is verified, and not the address to which it has resolved.
        pool.names = self.pool.names.clone();
        pool
    }

    /// The credentials with which requests are signed.
    pub(crate) fn credentials(&self) -> Option<&Credentials> {
        self.credentials.as_ref()
    }

    /// Signs and sends a command, and returns the reply without checking its code.
    pub async fn call(
        &self,
        address: &str,
        request: Command<'static>,
    ) -> Result<Command<'static>, Error> {
        self.call_within(address, request, self.timeout).await
    }

    /// Like [`Self::call`], with the given timeout.
    pub async fn call_within(
        &self,
        address: &str,
        request: Command<'static>,
        timeout: Duration,
    ) -> Result<Command<'static>, Error> {
        let result = match &self.silences {
            Some(silences) => {
                Box::pin(self.call_briefly(silences, address, request, timeout)).await?
            }
            None => self.pool.call(address, request, timeout).await,
        };
        // The connection of a relayed call leads to the proxy, but the server is the one that has failed.
        let server = |proxy: SocketAddr| {
            self.relay.as_ref().and_then(|_| address.parse().ok()).unwrap_or(proxy)
        };
        result.map_err(|error| match error {
            CallError::Timeout { address, timeout } => {
                CallError::Timeout { address: server(address), timeout }.into()
            }
            CallError::Closed(proxy) if self.relay.is_some() => {
                CallError::Closed(server(proxy)).into()
            }
            CallError::Closed(_) if self.tls.is_none() => Error::ClosedWithoutTls(error),
            error => error.into(),
        })
    }

    /// Fails when the server has been silent for too long, and otherwise returns the result of the call.
    async fn call_briefly(
        &self,
        silences: &Silences,
        address: &str,
        request: Command<'static>,
        timeout: Duration,
    ) -> Result<Result<Command<'static>, CallError>, Error> {
        let wait = silences.ask(address, clock::instant());
        let result = tokio::time::timeout(wait, self.pool.call(address, request, timeout)).await;
        if matches!(result, Ok(Ok(_))) {
            silences.answered(address);
        }
        let limit = silences.limit;
        result.map_err(|_| Error::Unavailable(format!("{address} did not answer within {limit:?}")))
    }

    /// Sends a typed request. Returns the decoded reply header and the whole reply.
    pub async fn ask<R: Request>(
        &self,
        address: &str,
        request: &R,
    ) -> Result<(R::Reply, Command<'static>), Error> {
        let request = Command::request(R::CODE.to_wire(), request);
        let reply = self.call(address, request).await?;
        pool::read_reply::<R>(reply).map_err(|failed| Error::of(address, R::CODE.to_wire(), failed))
    }

    /// Sends a change to every nameserver, even if some of them fail. Also returns the last successful reply.
    pub async fn broadcast<R: Request>(&self, request: &R) -> (Outcome, Option<R::Reply>) {
        let mut outcome = Outcome::default();
        let mut last = None;
        for nameserver in self.all_nameservers().await {
            let reply = self.ask(&nameserver, request).await.map(|(reply, _)| reply);
            last = outcome.record(&nameserver, reply).or(last);
        }
        (outcome, last)
    }

    /// Like [`Self::ask`], for a request with a body.
    pub async fn ask_with<R: Request>(
        &self,
        address: &str,
        request: &R,
        body: Vec<u8>,
    ) -> Result<(R::Reply, Command<'static>), Error> {
        let request = Command::request(R::CODE.to_wire(), request).with_body(body);
        let reply = self.call(address, request).await?;
        pool::read_reply::<R>(reply).map_err(|failed| Error::of(address, R::CODE.to_wire(), failed))
    }

    /// Sends a request that has no header fields.
    pub async fn plain(
        &self,
        address: &str,
        code: RequestCode,
        body: Vec<u8>,
    ) -> Result<Command<'static>, Error> {
        self.with_header(address, code, &Empty {}, body).await
    }

    /// Sends a request with an explicit code, for header types that several requests share.
    pub async fn with_header<'h>(
        &self,
        address: &str,
        code: RequestCode,
        header: &impl Header<'h>,
        body: Vec<u8>,
    ) -> Result<Command<'static>, Error> {
        let request = Command::request(code.to_wire(), header).with_body(body);
        let reply = self.call(address, request).await?;
        pool::successful(reply).map_err(|failed| Error::of(address, code.to_wire(), failed))
    }

    /// Sends a request whose header fields are given as name-value pairs.
    pub async fn with_fields(
        &self,
        address: &str,
        code: RequestCode,
        fields: Fields<'static>,
        body: Vec<u8>,
    ) -> Result<Command<'static>, Error> {
        let mut request = Command::request(code.to_wire(), &Empty {}).with_body(body);
        request.fields = fields;
        let reply = self.call(address, request).await?;
        pool::successful(reply).map_err(|failed| Error::of(address, code.to_wire(), failed))
    }

    /// Tries the nameservers in order until one is reachable, and returns its reply or its rejection.
    pub async fn ask_nameserver<R: Request>(
        &self,
        request: &R,
    ) -> Result<(R::Reply, Command<'static>), Error> {
        let mut last = None;
        for nameserver in self.nameservers.iter().chain(&self.expanded) {
            match self.ask(nameserver, request).await {
                Err(error) if error.kind() == ErrorKind::Unreachable => last = Some(error),
                answered => return answered,
            }
        }
        Err(last.expect("a cluster has a nameserver"))
    }

    /// The nameservers that are known without waiting for the resolver.
    fn current_nameservers(&self) -> Vec<String> {
        if self.is_resolved {
            return self.nameservers.clone();
        }
        self.pool.names.current(&self.nameservers)
    }

    fn calls<'a>(&'a self, to: &'a [String], request: &Command<'static>) -> Vec<Call<'a, Error>> {
        let mut calls: Vec<Call<'a, Error>> = Vec::new();
        for address in to {
            calls.push((address, Box::pin(self.call(address, request.clone()))));
        }
        calls
    }

    /// Asks all nameservers for a route or for the broker table, and merges their answers.
    async fn merged_view(&self, request: Command<'static>) -> Result<Command<'static>, Error> {
        let code = request.code;
        let addresses = self.current_nameservers();
        let mut merged = self.views.merged(code, self.calls(&addresses, &request)).await;
        if merged.is_err() && !self.expanded.is_empty() {
            let again = self.views.merged(code, self.calls(&self.expanded, &request)).await;
            merged = again.or(merged);
        }

        let reply = merged.map_err(|errors| match &errors[..] {
            [only] | [only @ Error::ClosedWithoutTls(_), ..] => only.clone(),
            all => Error::Unavailable(Vec::from_iter(all.iter().map(Error::to_string)).join("; ")),
        })?;
        pool::successful(reply).map_err(|failed| Error::of(&addresses.join(";"), code, failed))
    }

    /// The nameservers from which all topics can be listed: the one that knows the most masters, and each that knows
    /// a further one. Returns all nameservers if none lists its brokers.
    pub(crate) async fn informed_nameservers(&self) -> Vec<String> {
        let addresses = self.current_nameservers();
        if addresses.len() < 2 {
            return addresses;
        }

        let code = RequestCode::GetBrokerClusterInfo.to_wire();
        let calls = self.calls(&addresses, &Command::request(code, &Empty {}));
        let mut views = Vec::new();
        for (address, result) in addresses.iter().zip(self.views.gather(code, calls).await) {
            let Some(Ok(reply)) = result else { continue };
            // A user who may list the topics need not have the permission to list the brokers.
            let groups = body::<ClusterInfo>(&reply).unwrap_or_default().broker_addr_table;
            let masters = groups.values().filter_map(Master::of).map(|master| master.name);
            views.push((address.clone(), BTreeSet::from_iter(masters)));
        }
        views.sort_by_key(|(_, masters)| std::cmp::Reverse(masters.len()));

        let mut known = BTreeSet::new();
        views.retain(|(_, masters)| {
            let adds = known.is_empty() || !masters.is_subset(&known);
            known.extend(masters.iter().cloned());
            adds
        });
        if views.is_empty() { addresses } else { views.into_iter().map(|it| it.0).collect() }
    }

    /// The clusters and brokers in the scope that are registered with any nameserver.
    pub async fn info(&self) -> Result<ClusterInfo, Error> {
        let request = Command::request(RequestCode::GetBrokerClusterInfo.to_wire(), &Empty {});
        let mut info: ClusterInfo = body(&Box::pin(self.merged_view(request)).await?)?;
        self.scope.observe(info.broker_addr_table.values().map(|it| it.cluster.as_str()));
        if self.scope.is_undecided() {
            Box::pin(self.find_substitute(&info)).await;
        }
        self.scope.narrow_info(&mut info);
        Ok(info)
    }

    /// Selects the only registered cluster, unless the list of groups shows that `DefaultCluster` is merely stopped.
    async fn find_substitute(&self, info: &ClusterInfo) {
        let clusters = BTreeSet::from_iter(info.broker_addr_table.values().map(|it| &it.cluster));
        let (Some(only), 1) = (clusters.first(), clusters.len()) else { return };
        if self.missing_groups(info).await.is_empty() {
            self.scope.substitute(only);
        }
    }

    /// Fails if no cluster is named, and a change could reach several. A change of a `topic` reaches only its brokers.
    pub async fn require_one_cluster(&self, topic: Option<&str>) -> Result<(), Error> {
        if !matches!(self.scope, Scope::Unnamed) {
            return Ok(());
        }
        let groups = match topic {
            Some(topic) => {
                Box::pin(self.route_if_any(topic)).await?.unwrap_or_default().broker_datas
            }
            None => Box::pin(self.info()).await?.broker_addr_table.into_values().collect(),
        };
        let clusters = BTreeSet::from_iter(groups.into_iter().map(|it| it.cluster));
        if clusters.len() > 1 {
            return Err(Error::SeveralClusters(clusters.into_iter().collect()));
        }
        Ok(())
    }

    /// The master of each broker group that has one. Fails if no group has a master.
    pub async fn masters(&self) -> Result<Vec<Master>, Error> {
        let groups = self.info().await?.broker_addr_table;
        let masters: Vec<_> = groups.values().filter_map(Master::of).collect();
        if masters.is_empty() { Err(self.no_master()) } else { Ok(masters) }
    }

    pub(crate) fn no_master(&self) -> Error {
        let of_cluster = self.scope.name().map(|it| format!(" of the cluster `{it}`"));
        let of_cluster = of_cluster.unwrap_or_default();
        Error::Unavailable(format!(
            "the nameserver {} knows no broker that is a master{of_cluster}",
            self.nameservers.join(";")
        ))
    }

    /// The route of a topic: its brokers in the scope and their queues.
    pub async fn route(&self, topic: &str) -> Result<TopicRouteData, Error> {
        let route = self.registered_route(topic, false).await;
        // The topics that servers create on demand are often absent, and callers expect that.
        let is_on_demand = topic.starts_with('%')
            || name::is_system_topic(topic)
            || internal::is_of_proxies(topic);
        if !is_on_demand && route.as_ref().is_err_and(|error| error.is(ReplyCode::TopicNotExist)) {
            self.confirm_absence(topic).await?;
        }
        route
    }

    /// Fails if a topic that has no route may still exist, because nameservers forget the topics of a stopped broker.
    pub async fn confirm_absence(&self, topic: &str) -> Result<(), Error> {
        let Some(reason) = self.outage().await? else { return Ok(()) };
        Err(Error::NoRoute { topic: topic.to_owned(), reason })
    }

    /// Says which brokers are absent, if any are.
    pub(crate) async fn outage(&self) -> Result<Option<String>, Error> {
        let groups = match Box::pin(self.known_info()).await {
            // A user of a topic need not have the permission to list the brokers.
            Err(error) if error.kind() != ErrorKind::Unreachable => return Ok(None),
            info => info?.broker_addr_table,
        };
        Ok(match groups.values().find(|group| Master::of(group).is_none()) {
            Some(group) => Some(Error::from(MissingBroker::without_master(group)).to_string()),
            None => groups.is_empty().then(|| NO_BROKER.to_owned()),
        })
    }

    /// The error for a topic that has no route.
    pub(crate) async fn missing_topic(&self, topic: &str) -> Error {
        self.confirm_absence(topic).await.err().unwrap_or_else(|| Error::no_such("topic", topic))
    }

    /// For `is_for_keys`, see [`KEY_QUEUES_FIELD`].
    pub(crate) async fn registered_route(
        &self,
        topic: &str,
        is_for_keys: bool,
    ) -> Result<TopicRouteData, Error> {
        let header =
            GetRouteInfo { topic: topic.to_owned(), accept_standard_json_only: Some(true) };
        let mut request = Command::request(GetRouteInfo::CODE.to_wire(), &header);
        if is_for_keys {
            request.fields = request.fields.with(KEY_QUEUES_FIELD, "true");
        }
        let mut route: TopicRouteData = body(&Box::pin(self.merged_view(request)).await?)?;
        self.scope.observe(route.broker_datas.iter().map(|it| it.cluster.as_str()));
        if self.scope.is_undecided() {
            Box::pin(self.info()).await?;
        }
        if !self.scope.narrow_route(&mut route) {
            // These are a nameserver's words, so that callers treat both cases alike.
            let remark = format!("No topic route info in name server for the topic: {topic}");
            return Err(Error::refusal(ReplyCode::TopicNotExist, remark));
        }
        Ok(route)
    }

    /// The route of a topic, or `None` if no registered broker has the topic.
    pub async fn route_if_any(&self, topic: &str) -> Result<Option<TopicRouteData>, Error> {
        match self.registered_route(topic, false).await {
            Err(error) if error.is(ReplyCode::TopicNotExist) => Ok(None),
            route => route.map(Some),
        }
    }

    /// The route for a producer. For a missing topic, this returns `true` and the route of the template topic, whose brokers
    /// create topics automatically.
    pub async fn route_for_sending(&self, topic: &str) -> Result<(TopicRouteData, bool), Error> {
        match self.registered_route(topic, true).await {
            Err(error) if error.is(ReplyCode::TopicNotExist) => {}
            route => return Ok((route?, false)),
        }
        // The topic of a broker that restarts must not be created on the others.
        self.confirm_absence(topic).await?;
        let template = self.route_if_any(name::DEFAULT_TOPIC).await?;
        Ok((template.ok_or_else(|| Error::NoAutoCreation(topic.to_owned()))?, true))
    }
}

/// The addresses of a list whose separators are semicolons or commas.
pub(crate) fn split_addresses(list: &str) -> Vec<String> {
    list.split([';', ',']).map(str::trim).filter(|it| !it.is_empty()).map(str::to_owned).collect()
}

/// Decodes the JSON body of a reply.
pub fn body<T: DeserializeOwned>(reply: &Command<'_>) -> Result<T, Error> {
    json::read(&reply.body).map_err(|error| Error::unreadable("the server", error))
}

/// The address of a broker group's master, or of a replica if the group has no master.
pub fn address_of(broker: &BrokerData) -> Option<&str> {
    let master = broker.broker_addrs.get(&0).or_else(|| broker.broker_addrs.values().next());
    master.map(String::as_str)
}

/// A queue with the address of its broker.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct BrokerQueue {
    pub queue: MessageQueue,
    pub address: String,
}

/// The readable or writable queues of a topic, as `perm` selects.
pub fn queues(topic: &str, route: &TopicRouteData, perm: i32) -> Vec<BrokerQueue> {
    let address = |name: &str| {
        let broker = route.broker_datas.iter().find(|it| it.broker_name == name)?;
        // Only a master accepts messages, but a replica can serve reads.
        match perm {
            perm::WRITE => broker.broker_addrs.get(&0).map(String::as_str),
            _ => address_of(broker),
        }
    };
    let queue = |name: &str, id, address: &str| BrokerQueue {
        queue: MessageQueue::new(topic, name, id),
        address: address.to_owned(),
    };
    let permitted = route.queue_datas.iter().filter(|data| data.perm & perm != 0);
    let holders: Vec<_> =
        permitted.filter_map(|it| Some((it, address(&it.broker_name)?))).collect();
    if let (Some(leaders), Some((_, other))) = (static_leaders(route), holders.first()) {
        // A key must always select the same queue, so a send goes to a drained leader, and fails without a leader.
        let place = |(id, leader): (i32, &str)| {
            let address = match perm {
                perm::WRITE => address(leader).unwrap_or(other),
                _ => holders.iter().find(|it| it.0.broker_name == leader)?.1,
            };
            Some(queue(leader, id, address))
        };
        return (0..).zip(leaders).filter_map(place).collect();
    }
    let mut broker_queues = Vec::new();
    for (data, address) in holders {
        let count = if perm == perm::WRITE { data.write_queue_nums } else { data.read_queue_nums };
        broker_queues.extend((0..count).map(|id| queue(&data.broker_name, id, address)));
    }
    broker_queues.sort();
    broker_queues
}

/// For a static topic, the broker group of each queue. A queue without a leader is listed under a group that refuses
/// it, so that the other queues keep their positions.
pub(crate) fn static_leaders(route: &TopicRouteData) -> Option<Vec<&str>> {
    let mappings = route.topic_queue_mapping_by_broker.as_ref()?;
    let newest = mappings.values().max_by_key(|it| it.epoch)?;
    let leader = |queue_id: i32| {
        let claims = mappings.values().filter(|it| it.curr_id_map.contains_key(&queue_id));
        claims.max_by_key(|it| it.epoch).unwrap_or(newest).bname.as_str()
    };
    Some((0..newest.total_queues.min(i32::from(u16::MAX))).map(leader).collect())
}
