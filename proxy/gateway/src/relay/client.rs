//! One remoting client: its connections to brokers, and the heartbeat that registers it there.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::BuildHasher as _;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use auth::Asks;
use backend::{Backend, Failed, overdue};
use futures_util::future::join_all;
use parking_lot::Mutex;
use protocol::body::{ConsumerConnection, HeartbeatData};
use protocol::frame::{Command, Encoding};
use protocol::header::Empty;
use protocol::header::client::GetConsumerConnectionList;
use protocol::json::{self, Dialect};
use protocol::name::CLIENT_INNER_PRODUCER;
use protocol::reply::{Refusal, ReplyCode};
use protocol::request::{RequestCode, Server};
use remoting::audit;
use remoting::clock;
use remoting::connection;
use remoting::outbox::{Chunk, Outbox, ReplyTo};
use remoting::peer::{CallError, Peer};
use remoting::process::Shutdown;
use remoting::server;
use tokio::sync::OnceCell;
use tokio::time::timeout;
use tracing::{debug, warn};

use super::direct::{self, Direct, Step, Upstream};
use super::outcome::{Outcome, failed};
use super::service::RemotingService;
use super::target::{self, Target};
use super::{queues, route, schemas};
use crate::broker_requests::Notice;
use crate::gateway::Gateway;
use crate::grpc::access;
use crate::members;

/// The timeout of a forwarded request. For a long poll, the poll time is added.
const ANSWER_MAX: Duration = Duration::from_secs(10);
/// The timeout for each broker when a group's members are listed. The dashboard's own timeout is
/// three seconds.
const LISTING_MAX: Duration = Duration::from_millis(2500);
/// How often a client that expects replies connects to brokers that are new or have restarted.
const REGISTRATION_PERIOD: Duration = Duration::from_secs(5);
/// How long an unreachable broker may delay a producer's heartbeat, or a message that expects a reply.
const REGISTRATION_MAX: Duration = Duration::from_secs(1);
const CONNECT_MAX: Duration = Duration::from_secs(3);
/// The maximum number of broker connections for one client.
const LINKS_MAX: usize = 1024;
/// The maximum number of distinct queries for which one client's repetitions are counted.
const REPEATED_MAX: usize = 1024;
/// The maximum number of groups that a client is known to have left since its latest heartbeat.
const UNREGISTRATIONS_MAX: usize = 64;

/// Connections by broker name. The first request for a broker connects, and concurrent requests
/// wait for that attempt.
type Links = BTreeMap<String, Arc<OnceCell<Link>>>;

/// A connection to a broker, and the master's address at the time of connecting.
#[derive(Debug, Clone)]
struct Link {
    address: Arc<str>,
    peer: Arc<Peer>,
}

/// A remoting client that is connected to this proxy.
#[derive(Debug)]
pub(super) struct Client {
    pub(super) remoting_service: Arc<RemotingService>,
    pub(super) peer: Arc<Peer>,
    links: Mutex<Links>,
    heard: Mutex<Heard>,
    /// How many copies of a query have arrived, by the hash of its header.
    repeated: Mutex<HashMap<u64, usize>>,
    /// The start of the latest attempt to connect to every broker, and the cell on which requests wait for its end.
    registration: Mutex<Option<(Instant, Arc<OnceCell<()>>)>>,
    /// The server that gets all requests, if the client has named one.
    direct: OnceLock<Direct>,
    has_named_server: AtomicBool,
    /// Ends the client's own connection.
    connection: Shutdown,
    ended: Shutdown,
}

/// The client's latest heartbeat, and the subscriptions from its heartbeats.
#[derive(Debug, Default)]
struct Heard {
    heartbeat: Option<Command<'static>>,
    /// The requests since then to leave a group. The heartbeat is signed, so these groups cannot be removed from it.
    unregistrations: Vec<Command<'static>>,
    /// The topics of each consumer group.
    topics: HashMap<String, BTreeSet<String>>,
}

impl Client {
    pub(super) fn new(
        remoting_service: Arc<RemotingService>,
        peer: Arc<Peer>,
        connection: Shutdown,
    ) -> Arc<Self> {
        let ended = remoting_service.calls.child_token();
        let links = Mutex::default();
        let heard = Mutex::default();
        let repeated = Mutex::default();
        let registration = Mutex::default();
        let direct = OnceLock::new();
        Arc::new(Self {
            remoting_service,
            peer,
            links,
            heard,
            repeated,
            registration,
            direct,
            has_named_server: AtomicBool::new(false),
            connection,
            ended,
        })
    }

    /// Closes the client's connections to the brokers.
    pub(super) fn end(&self) {
        self.ended.cancel();
    }

    /// Whether the server that the client has named has closed its connection.
    pub(super) fn has_lost_server(&self) -> bool {
        self.direct.get().is_some_and(|direct| direct.peer.is_closed())
    }

    /// Answers a request. Every send allocates and copies this future, so its rare branches are boxed.
    pub(super) async fn serve(&self, mut request: Command<'static>) -> Outcome {
        use RequestCode as Code;
        let Some(code) = Code::from_wire(request.code) else {
            return Err(Refusal::unsupported(request.code));
        };
        super::polls::clear_born_time(code, &mut request);
        if let Some(user) = self.peer.certified_user(&request)
            && let Some(credentials) =
                Box::pin(access::credentials_of(&self.remoting_service.gateway.backend, user)).await
        {
            credentials.sign(&mut request);
        }
        let gateway = &self.remoting_service.gateway;
        if schemas::has_messages(code)
            && let Some(check) = gateway.send_check()
            && let Some(refusal) =
                Box::pin(schemas::check(gateway, check, &request, self.peer.remote.ip())).await?
        {
            return Ok(refusal);
        }
        if schemas::has_messages(code) && gateway.backend.checks_schemas() {
            protocol::enforcement::mark(&mut request);
        }
        if let Some(direct) = self.direct.get() {
            return Box::pin(direct.forward(gateway, request, self.peer.remote.ip())).await;
        }
        match code {
            Code::OpenRelay | Code::DescribeRelay => Box::pin(self.open_relay(request)).await,
            Code::GetRouteInfo => Box::pin(route::answer(self, request)).await,
            Code::Heartbeat => Box::pin(self.heartbeat(request)).await,
            Code::UnregisterClient => Box::pin(self.unregister(request)).await,
            // Any broker can validate a filter. If the client has no broker connection yet, it is
            // safe to skip the check.
            Code::CheckClientConfig => match self.linked().pop_first() {
                Some(broker) => {
                    Box::pin(self.ask(&broker, request, ANSWER_MAX)).await.map_err(gone)
                }
                None => Ok(Command::reply(&Empty {})),
            },
            code if code.server() == Server::NameServer => {
                Box::pin(self.ask_nameserver(request)).await
            }
            code => {
                let target = target::find(self, code, &request).await;
                // The client does not wait for the response to this request, so only the log can report the failure.
                if let (Code::EndTransaction, Err(refusal)) = (code, &target) {
                    let client = self.peer.remote;
                    warn!(%client, %refusal, "cannot find the broker of a transaction, which stays open until its next check");
                }
                let broker = match target? {
                    Target::One(broker) => broker,
                    Target::Members(brokers) => {
                        return Box::pin(self.list_members(&brokers, request)).await;
                    }
                    Target::Queues(brokers) => {
                        return Box::pin(self.list_queues(&brokers, code, request)).await;
                    }
                    Target::Any(brokers) => {
                        return Box::pin(self.ask_any(&brokers, code, request)).await;
                    }
                    Target::All(brokers) => return Box::pin(self.ask_all(&brokers, request)).await,
                };
                if target::expects_reply(code, &request) {
                    Box::pin(self.register_everywhere()).await;
                }
                let timeout = ANSWER_MAX + target::waits(code, &request);
                let half_message = target::unnamed_half_message(code, &request);
                // A binary header costs the proxy and the broker less.
                if target::is_send(code) && means_the_same_in_binary(&request) {
                    request.encoding = Encoding::Binary;
                }
                let reply = self.ask(&broker, request, timeout).await.map_err(gone)?;
                if let Some(unique_id) = half_message {
                    self.remoting_service.gateway.half_messages.stored(&broker, &unique_id, &reply);
                }
                Ok(reply)
            }
        }
    }

    /// Describes the cluster, or connects to the server that is to get all further requests.
    async fn open_relay(&self, request: Command<'static>) -> Outcome {
        let RemotingService { gateway, servers, .. } = &*self.remoting_service;
        let Some(servers) = servers else { return Err(Refusal::unsupported(request.code)) };
        let step = direct::decide(gateway, &**servers, &request, self.peer.remote.ip()).await?;
        let (address, server) = match step {
            Step::Reply(reply) => return Ok(*reply),
            Step::Connect(address, server) => (address, server),
        };

        // One attempt for each connection, so that concurrent requests cannot open many.
        let unavailable = |remark: String| Refusal::new(ReplyCode::ServiceNotAvailable, remark);
        if self.has_named_server.swap(true, Ordering::Relaxed) {
            return Err(unavailable("this connection has already named a server".to_owned()));
        }
        let session = Upstream { client: self.peer.clone(), connection: self.connection.clone() };
        let dialing = Box::pin(self.dial(&address, server.reads_proxy_headers, session));
        let peer = timeout(CONNECT_MAX, dialing)
            .await
            .map_err(|_| unavailable(format!("no connection within {CONNECT_MAX:?}")))?
            .map_err(|error| unavailable(error.to_string()))?;
        self.direct.get_or_init(|| Direct { kind: server.kind, peer });
        Ok(Command::reply(&Empty {}))
    }

    /// Checks the client's permission, and forwards its request to a nameserver.
    pub(super) async fn ask_nameserver(&self, request: Command<'static>) -> Outcome {
        let gateway = &self.remoting_service.gateway;
        let asks = gateway.backend.asks() > Asks::Nothing;
        let source = self.peer.remote.ip();
        // The proxy writes the audit entry, because the nameserver sees only the proxy, not the
        // user.
        let is_audited = asks && auth::nameserver::is_change(&request);
        let entry = is_audited.then(|| audit::Entry::of(&request, source));
        let answer = match access::admit_remoting(gateway, &request, source, &[]).await {
            Ok(sight) if sight.is_complete() => {
                gateway.backend.nameserver(request, asks).await.map_err(failed)
            }
            Ok(sight) => Box::pin(super::topic_lists::visible(gateway, request, &sight)).await,
            Err(refusal) => Err(refusal),
        };
        if let Some(entry) = entry {
            entry.ended(&answer);
        }
        answer
    }

    /// Forwards a heartbeat to the brokers that have the client's subscribed topics, and to those
    /// that it already uses. A broker knows a client's groups only from its heartbeats.
    async fn heartbeat(&self, request: Command<'static>) -> Outcome {
        let data: HeartbeatData = json::read(&request.body).map_err(|error| {
            let remark = format!("the body of the heartbeat is malformed: {error}");
            Refusal::new(ReplyCode::SystemError, remark)
        })?;
        let mut brokers = self.linked();
        // A producer that has only reconnected may have open transactions on any broker.
        let is_idle_producer = brokers.is_empty()
            && data.producer_data_set.iter().any(|it| it.group_name != CLIENT_INNER_PRODUCER);
        let mut wanted = BTreeSet::new();
        {
            let mut heard = self.heard.lock();
            for group in data.consumer_data_set {
                let topics = group.subscription_data_set.into_iter().map(|it| it.topic);
                let known = heard.topics.entry(group.group_name).or_default();
                if !data.without_sub {
                    *known = topics.collect();
                }
                wanted.extend(known.iter().cloned());
            }
            heard.heartbeat = Some(request.clone());
            heard.unregistrations.clear();
        }
        if is_idle_producer {
            self.register_everywhere().await;
        }
        for topic in wanted {
            brokers.extend(target::holders(self, &topic).await);
        }
        let told = brokers.iter().map(|broker| self.ask(broker, request.clone(), ANSWER_MAX));
        first_success(join_all(told).await)
    }

    /// Connects to every broker. A broker can deliver replies and transaction checks only to its own clients.
    async fn register_everywhere(&self) {
        let attempt = {
            let mut latest = self.registration.lock();
            latest.take_if(|(started, _)| started.elapsed() >= REGISTRATION_PERIOD);
            latest.get_or_insert_with(|| (clock::instant(), Arc::default())).1.clone()
        };
        let register = async {
            let brokers = self.remoting_service.gateway.backend.brokers().await.unwrap_or_default();
            join_all(brokers.iter().map(|broker| self.link(broker))).await;
        };
        attempt
            .get_or_init(|| async { timeout(REGISTRATION_MAX, register).await.unwrap_or_default() })
            .await;
    }

    async fn unregister(&self, request: Command<'static>) -> Outcome {
        {
            let mut heard = self.heard.lock();
            if heard.unregistrations.len() < UNREGISTRATIONS_MAX && request.body.is_empty() {
                heard.unregistrations.push(request.clone());
            }
        }
        let linked = self.linked();
        let told = linked.iter().map(|broker| self.ask(broker, request.clone(), ANSWER_MAX));
        first_success(join_all(told).await)
    }

    /// Lists the members of a group at all brokers, together with the gRPC consumers of this proxy.
    async fn list_members(&self, brokers: &BTreeSet<String>, request: Command<'static>) -> Outcome {
        let group = request.fields.read::<GetConsumerConnectionList>()?.consumer_group;
        let gateway = &self.remoting_service.gateway;
        let asked = brokers.iter().map(|broker| self.ask(broker, request.clone(), ANSWER_MAX));
        let replies = join_all(asked.map(|reply| timeout(LISTING_MAX, reply))).await;
        let mut lists = Vec::new();
        let mut failure = None;
        for reply in replies.into_iter().flatten().flatten() {
            match ReplyCode::from_wire(reply.code) {
                Some(ReplyCode::Success) => {
                    lists.extend(json::read::<ConsumerConnection>(&reply.body).ok())
                }
                Some(ReplyCode::ConsumerNotOnline) => lists.push(ConsumerConnection::default()),
                _ => failure = Some(reply),
            }
        }
        // Brokers check the caller's permission, so no member is shown unless a broker has accepted the request.
        if lists.is_empty() {
            let remark = "no broker responded to the request for the members of the group";
            return failure.ok_or_else(|| Refusal::new(ReplyCode::ServiceNotAvailable, remark));
        }
        lists.extend(members::list(&gateway.clients, |it| it == group).into_values());
        let all = ConsumerConnection::merge(lists).ok_or_else(|| {
            let remark = format!("the consumer group[{group}] not online");
            Refusal::new(ReplyCode::ConsumerNotOnline, remark)
        })?;
        Ok(Command::reply(&Empty {}).with_body(json::write(&all, Dialect::Standard)))
    }

    /// Merges the responses of all brokers. Fails if any broker fails, because the client could not
    /// tell that the result is incomplete.
    async fn list_queues(
        &self,
        brokers: &BTreeSet<String>,
        code: RequestCode,
        request: Command<'static>,
    ) -> Outcome {
        let asked = brokers.iter().map(|broker| self.ask(broker, request.clone(), ANSWER_MAX));
        let mut replies = Vec::new();
        for reply in join_all(asked).await {
            let reply = reply.map_err(gone)?;
            if reply.code != ReplyCode::Success.to_wire() {
                return Ok(reply);
            }
            replies.push(reply);
        }
        let body = queues::merge(code, &replies).map_err(|error| {
            let remark = format!("the response of a broker is malformed: {error}");
            Refusal::new(ReplyCode::SystemError, remark)
        })?;
        Ok(Command::reply(&Empty {}).with_body(body))
    }

    /// Asks one broker after another, and returns the first success or the last failure.
    async fn ask_any(
        &self,
        brokers: &BTreeSet<String>,
        code: RequestCode,
        request: Command<'static>,
    ) -> Outcome {
        let mut outcome = Err(Refusal::new(ReplyCode::ServiceNotAvailable, "there is no broker"));
        let limit = ANSWER_MAX + target::waits(code, &request);
        for broker in brokers {
            outcome = self.ask(broker, request.clone(), limit).await.map_err(gone);
            if outcome.as_ref().is_ok_and(|reply| reply.code == ReplyCode::Success.to_wire()) {
                break;
            }
        }
        outcome
    }

    /// Sends a change to one broker after another, and stops at the first failure.
    async fn ask_all(&self, brokers: &BTreeSet<String>, request: Command<'static>) -> Outcome {
        for broker in brokers {
            let reply = self.ask(broker, request.clone(), ANSWER_MAX).await.map_err(gone)?;
            if reply.code != ReplyCode::Success.to_wire() {
                return Ok(reply);
            }
        }
        Ok(Command::reply(&Empty {}))
    }

    /// Counts identical requests: returns 0 for the first, then 1, and starts again after `count` of them.
    pub(super) fn repetition(&self, request: &Command<'_>, count: usize) -> usize {
        let mut repeated = self.repeated.lock();
        let mut fields: Vec<_> = request.fields.iter().collect();
        fields.sort_unstable();
        let key = repeated.hasher().hash_one(fields);
        let index = repeated.remove(&key).unwrap_or(0) % count;
        if repeated.len() >= REPEATED_MAX {
            repeated.clear();
        }
        if index + 1 < count {
            repeated.insert(key, index + 1);
        }
        index
    }

    /// The topics of a consumer group of this client.
    pub(super) fn topics_of(&self, group: &str) -> BTreeSet<String> {
        self.heard.lock().topics.get(group).cloned().unwrap_or_default()
    }

    fn linked(&self) -> BTreeSet<String> {
        self.links.lock().keys().cloned().collect()
    }

    /// Forwards a request to a broker.
    async fn ask(
        &self,
        broker: &str,
        request: Command<'static>,
        timeout: Duration,
    ) -> Result<Command<'static>, CallError> {
        let Link { address, peer: link } = self.link(broker).await?;
        if request.is_oneway() {
            Box::pin(link.tell(request, timeout)).await?;
            return Ok(Command::reply(&Empty {}));
        }
        let backend = &self.remoting_service.gateway.backend;
        let answer = pin!(link.call(request, timeout));
        let waits_for_messages = timeout > ANSWER_MAX;
        let called = if waits_for_messages {
            tokio::select! {
                biased;
                called = answer => called,
                error = Box::pin(backend.master_replaced(broker, &address)) => Err(error),
            }
        } else {
            overdue::watch(answer, || backend.invalidate_masters()).await
        };
        let unavailable = ReplyCode::ServiceNotAvailable.to_wire();
        if called.as_ref().map_or(true, |reply| reply.code == unavailable) {
            backend.invalidate_masters();
        }
        called
    }

    /// Returns the connection to a broker, and connects if there is none.
    async fn link(&self, broker: &str) -> Result<Link, CallError> {
        let address = self.remoting_service.gateway.backend.address(broker).await;
        // Compare the addresses, because the master can change while the old master hangs with its
        // connection still open.
        let has_moved = |name: &str, link: &Link| {
            name == broker && address.as_ref().is_ok_and(|address| **address != *link.address)
        };
        let cell = {
            let mut links = self.links.lock();
            links.retain(|name, link| {
                link.get()
                    .is_none_or(|link| link.peer.is_usable() && !has_moved(name.as_str(), link))
            });
            if let Some(link) = links.get(broker).and_then(|link| link.get()) {
                return Ok(link.clone());
            }
            if links.len() >= LINKS_MAX && !links.contains_key(broker) {
                let reason = format!("the client uses too many brokers; the limit is {LINKS_MAX}");
                return Err(CallError::Connect { address: broker.to_owned(), reason });
            }
            links.entry(broker.to_owned()).or_default().clone()
        };
        let link = cell.get_or_try_init(|| Box::pin(self.connect(broker, address))).await;
        let link = link.cloned();
        if link.is_err() {
            // Forget the broker, so that heartbeats are not forwarded to one that may be gone for
            // good.
            self.links.lock().retain(|_, link| link.initialized() || !Arc::ptr_eq(link, &cell));
        }
        link
    }

    async fn connect(
        &self,
        broker: &str,
        address: Result<String, Failed>,
    ) -> Result<Link, CallError> {
        let failed = |reason: String| CallError::Connect { address: broker.to_owned(), reason };
        let address = address.map_err(|error| failed(error.to_string()))?;
        let connecting = async {
            let gateway = self.remoting_service.gateway.clone();
            let session = Asking { client: self.peer.clone(), broker: broker.to_owned(), gateway };
            let backend = &self.remoting_service.gateway.backend;
            let link =
                self.dial(&address, backend.reads_proxy_headers(&address).await, session).await;
            link.map_err(|error| {
                self.remoting_service.gateway.backend.invalidate_masters();
                failed(error.to_string())
            })
        };
        let link = timeout(CONNECT_MAX, connecting);
        let peer = link.await.map_err(|_| {
            failed(format!("cannot connect to the broker within {CONNECT_MAX:?}"))
        })??;
        // Send the latest heartbeat first, so that the broker knows the client before any request.
        let registration: Vec<_> = {
            let heard = self.heard.lock();
            heard.heartbeat.iter().chain(&heard.unregistrations).cloned().collect()
        };
        for request in registration {
            if let Err(error) = peer.call(request, ANSWER_MAX).await {
                debug!(broker, %error, "a broker did not accept a heartbeat");
                break;
            }
        }
        Ok(Link { address: address.into(), peer })
    }

    /// Opens a connection for this client. With `reads_proxy_headers`, it begins with the client's address.
    async fn dial(
        &self,
        address: &str,
        reads_proxy_headers: bool,
        session: impl connection::Session,
    ) -> std::io::Result<Arc<Peer>> {
        let tls = self.remoting_service.tls.as_ref();
        let ended = self.ended.clone();
        let peer = if reads_proxy_headers {
            let members = self.remoting_service.members.as_ref();
            server::connect_for(self.peer.remote, members, address, tls, session, ended).await?
        } else {
            server::connect(address, tls, session, ended).await?
        };
        let is_local = matches!(*self.remoting_service.gateway.backend, Backend::Local(_));
        peer.forward_to(&self.peer, is_local);
        Ok(peer)
    }
}

/// RocketMQ reads an empty field of a binary header as null, and only the JSON encoder replaces invalid UTF-8.
fn means_the_same_in_binary(request: &Command<'_>) -> bool {
    let is_text = |value: &[u8]| value.is_ascii() || std::str::from_utf8(value).is_ok();
    request.fields.iter().all(|(_, value)| !value.is_empty() && is_text(value))
}

/// Succeeds if any broker succeeded, or if no broker was asked. Otherwise returns the last failure.
fn first_success(replies: Vec<Result<Command<'static>, CallError>>) -> Outcome {
    let success = ReplyCode::Success.to_wire();
    let mut failure = None;
    for reply in replies {
        match reply {
            // Drop the fields of the response, because they describe only one of the brokers.
            Ok(reply) if reply.code == success => return Ok(Command::reply(&Empty {})),
            Ok(reply) => failure = Some(Ok(reply)),
            Err(error) => failure = Some(Err(gone(error))),
        }
    }
    failure.unwrap_or_else(|| Ok(Command::reply(&Empty {})))
}

pub(super) fn gone(error: CallError) -> Refusal {
    Refusal::new(ReplyCode::ServiceNotAvailable, error.to_string())
}

/// Forwards the requests of a broker to the client.
#[derive(Debug)]
struct Asking {
    client: Arc<Peer>,
    broker: String,
    gateway: Arc<Gateway>,
}

impl connection::Session for Asking {
    fn request(&mut self, request: Command<'_>, out: &mut Outbox) {
        let to = ReplyTo::new(&request);
        self.gateway.half_messages.checked(&self.broker, &request);
        let client = self.client.clone();
        let request = request.into_owned();
        if to.oneway {
            let notice = Notice::read(&request);
            if let Err(error) = client.push(request) {
                debug!(%error, "cannot forward a broker's request to a client");
                if let Some(Notice::Transaction(question)) = notice {
                    question.return_to_broker(&self.gateway);
                }
            }
            return;
        }
        out.later(async move {
            let mut chunk = Chunk::default();
            match client.call(request, ANSWER_MAX).await {
                Ok(reply) => chunk.answer(to, reply),
                Err(error) => chunk.refuse(to, &gone(error)),
            }
            chunk
        });
    }

    /// Stops reading responses while the client is behind. The broker then stops producing them.
    fn flush(&mut self, out: &mut Outbox) {
        if !self.client.unread.has_room() {
            out.pause(self.client.unread.clone().room());
        }
    }

    fn closed(&mut self) {}
}
