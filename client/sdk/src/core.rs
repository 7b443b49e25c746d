//! The shared core of producers and consumers: sessions with proxies, routes, and the shutdown.
//!
//! `failover.rs` chooses the proxy for a call, and `tasks.rs` has the work in the background.

mod failover;
mod tasks;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use protocol::grpc::{self, Code, RECEIVE_ID_HEADER};
use tokio::sync::{Notify, mpsc, watch};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};
use tracing::{debug, info, warn};

use crate::clock;
use crate::dial::Dialler;
use crate::endpoints::Address;
use crate::error::{self, Error};
use crate::headers::{self, Signer};
use crate::id::Ids;
use crate::instruments::Instruments;
use crate::name::Topic;
use crate::options::Options;
use crate::route::Route;
use crate::session::{self, Hub, ProxyCommand, Session, State, Stub};
use crate::settings::{Introduction, Negotiated, Role};

/// The number of route refreshes after which an unused proxy that is in no route is disconnected.
/// This is three hours, the time for which that proxy can renew receipts.
const IDLE_ROUNDS_MAX: u32 = 360;
/// The limit on queued commands from proxies.
const COMMANDS_MAX: usize = 1024;
/// The delay between route queries at the start.
const ROUTE_RETRY_DELAY: Duration = Duration::from_millis(100);
/// A longer request timeout is reduced to this value, so that deadlines cannot overflow.
const REQUEST_TIMEOUT_MAX: Duration = Duration::from_secs(3600);
/// How long the start waits for a proxy, in addition to the request timeout.
const START_TIMEOUT: Duration = Duration::from_secs(3);
/// Limit (SDK): Wait of a shutdown for unfinished work, by default. `shutdown_patience` changes it.
pub(crate) const SHUTDOWN_PATIENCE: Duration = Duration::from_secs(30);

/// The connections, routes and settings of a client.
#[derive(Debug)]
pub(crate) struct Core {
    pub(crate) options: Options,
    pub(crate) client_id: String,
    pub(crate) hostname: String,
    pub(crate) ids: Ids,
    pub(crate) instruments: Instruments,
    pub(crate) stop: CancellationToken,
    pub(crate) tasks: TaskTracker,
    /// Cancelled when a shutdown begins.
    pub(crate) closing: CancellationToken,
    /// The calls and messages that a shutdown waits for.
    pub(crate) unfinished: TaskTracker,
    pub(crate) negotiated: watch::Sender<Negotiated>,
    hub: Arc<Hub>,
    sessions: Mutex<HashMap<Address, Arc<Session>>>,
    routes: Mutex<HashMap<Topic, Arc<Route>>>,
    introduction: Introduction,
    /// What the client does. `reported` has the settings that follow from it.
    role: Mutex<Role>,
    reported: watch::Sender<grpc::Settings>,
    /// This client's random starting point in lists of proxies, which spreads clients over the
    /// proxies.
    seed: usize,
    /// The number of requests so far, for their ids.
    requests: AtomicUsize,
    /// Whether a shutdown has notified the proxies of the termination.
    has_left: AtomicBool,
}

/// A client that has reached a proxy.
pub(crate) struct Started {
    pub(crate) core: Arc<Core>,
    /// The commands from proxies that depend on the client's role.
    pub(crate) commands: mpsc::Receiver<ProxyCommand>,
    /// Stops the client when it is dropped.
    pub(crate) guard: DropGuard,
}

impl Core {
    /// Creates a client and waits until a proxy has responded.
    ///
    /// The future is boxed so that applications do not compile these tasks again.
    pub(crate) fn start(
        options: Options,
        role: Role,
        defaults: Negotiated,
        await_duration: Option<Duration>,
    ) -> BoxFuture<'static, Result<Started, Error>> {
        Box::pin(Self::connect(options, role, defaults, await_duration))
    }

    async fn connect(
        options: Options,
        role: Role,
        defaults: Negotiated,
        await_duration: Option<Duration>,
    ) -> Result<Started, Error> {
        let (core, incoming) = Self::new(options, role, defaults, await_duration)?;
        let guard = core.stop.clone().drop_guard();

        let (forward, commands) = mpsc::channel(COMMANDS_MAX);
        core.tasks.spawn(tasks::handle_commands(core.clone(), incoming, forward));
        core.tasks.spawn(tasks::send_heartbeats(core.clone()));
        core.tasks.spawn(tasks::refresh_routes(core.clone()));
        core.tasks.spawn(tasks::leave_when_dropped(core.clone()));

        let until = clock::instant() + core.options.request_timeout + START_TIMEOUT;
        let session = core.ready(&[], &[], until).await?;
        info!(client_id = core.client_id, proxy = %session.address, "connected");
        Ok(Started { core, commands, guard })
    }

    fn new(
        mut options: Options,
        role: Role,
        defaults: Negotiated,
        await_duration: Option<Duration>,
    ) -> Result<(Arc<Self>, mpsc::Receiver<ProxyCommand>), Error> {
        static CLIENTS: AtomicUsize = AtomicUsize::new(0);
        options.request_timeout = options.request_timeout.min(REQUEST_TIMEOUT_MAX);

        let process = std::process::id();
        let random = rand::random::<[u8; 6]>();
        let number = CLIENTS.fetch_add(1, Ordering::Relaxed);
        let hostname = hostname();
        let client_id =
            format!("{hostname}@{process}@{number}@{}", const_hex::encode_upper(random));

        let group = match &role {
            Role::Producer { .. } => None,
            Role::Consumer { group, .. } => Some(group.as_str()),
        };
        let instruments = Instruments::new(&client_id, group);

        let introduction = Introduction {
            namespace: options.namespace.clone(),
            access_point: options.endpoints.to_wire(),
            request_timeout: options.request_timeout,
            hostname: hostname.clone(),
            await_duration,
            retry: defaults.retry.clone(),
        };
        let reported = watch::Sender::new(introduction.of(&role));

        let (sender, commands) = mpsc::channel(COMMANDS_MAX);
        let stop = CancellationToken::new();
        let hub = Hub {
            dialler: Dialler::new(&options)?,
            signer: Signer::new(&options, &client_id)?,
            introduction: reported.subscribe(),
            commands: sender,
            stop: stop.clone(),
            changed: Notify::new(),
        };

        let core = Self {
            instruments,
            ids: Ids::new(random, process),
            client_id,
            hostname,
            closing: stop.child_token(),
            unfinished: TaskTracker::new(),
            stop,
            tasks: TaskTracker::new(),
            negotiated: watch::Sender::new(defaults),
            hub: Arc::new(hub),
            sessions: Mutex::default(),
            routes: Mutex::default(),
            introduction,
            role: Mutex::new(role),
            reported,
            seed: rand::random::<u32>() as usize,
            requests: AtomicUsize::new(0),
            has_left: AtomicBool::new(false),
            options,
        };
        Ok((Arc::new(core), commands))
    }

    pub(crate) fn resource(&self, name: &str) -> grpc::Resource {
        let resource_namespace = self.options.namespace.clone();
        grpc::Resource { resource_namespace, name: name.to_owned() }
    }

    pub(crate) fn negotiated(&self) -> Negotiated {
        self.negotiated.borrow().clone()
    }

    /// Updates the role, and sends new settings to the proxies if the role changed.
    pub(crate) fn change_role(&self, change: impl FnOnce(&mut Role)) {
        let mut role = self.role.lock();
        let before = role.clone();
        change(&mut role);
        if *role != before {
            self.reported.send_replace(self.introduction.of(&role));
        }
    }

    pub(crate) fn role(&self) -> Role {
        self.role.lock().clone()
    }

    /// Closes the sessions with proxies that are in no route and have been unused for so long that
    /// none of their receipts can still be valid. Called on each route refresh.
    fn close_idle_sessions(&self) {
        let routes: Vec<Arc<Route>> = self.routes.lock().values().cloned().collect();
        let named: HashSet<&Address> = routes
            .iter()
            .flat_map(|route| &route.queues)
            .flat_map(|queue| &queue.proxies)
            .chain(&self.options.endpoints.addresses)
            .collect();

        self.sessions.lock().retain(|address, session| {
            let stays = session.idle_rounds() < IDLE_ROUNDS_MAX || named.contains(address);
            if !stays {
                info!(
                    proxy = %address,
                    "closing an idle connection to a proxy that no topic route lists"
                );
                session.stop.cancel();
            }
            stays
        });
    }

    /// The proxies that currently respond.
    fn up(&self) -> Vec<Arc<Session>> {
        let sessions = self.sessions.lock();
        sessions.values().filter(|session| session.state() == State::Up).cloned().collect()
    }

    /// The route of a topic, fetched on first use.
    pub(crate) async fn route(&self, topic: &Topic) -> Result<Arc<Route>, Error> {
        if let Some(route) = self.routes.lock().get(topic) {
            return Ok(route.clone());
        }
        self.fetch_route(topic).await
    }

    /// Fetches the initial routes, and retries after temporary errors.
    pub(crate) async fn fetch_initial_routes(
        &self,
        topics: impl IntoIterator<Item = &Topic>,
    ) -> Result<(), Error> {
        let until = clock::instant() + self.options.request_timeout + START_TIMEOUT;

        for topic in topics {
            while let Err(error) = self.route(topic).await {
                if !error.is_retryable() || clock::instant() >= until {
                    return Err(error);
                }
                debug!(%topic, %error, "cannot get the topic's route; retrying");
                tokio::time::sleep(ROUTE_RETRY_DELAY).await;
            }
        }
        Ok(())
    }

    async fn fetch_route(&self, topic: &Topic) -> Result<Arc<Route>, Error> {
        let request = grpc::QueryRouteRequest {
            topic: Some(self.resource(topic.as_str())),
            endpoints: Some(self.options.endpoints.to_wire()),
        };
        let call = |mut stub: Stub, request| async move {
            stub.query_route(request).await.map(tonic::Response::into_inner)
        };

        let (_, answer) = self.call(&[], request, call).await?;
        error::check(answer.status.as_ref(), topic.as_str())?;

        let route = Arc::new(Route::from_wire(answer.message_queues, &self.options.endpoints));
        debug!(%topic, queues = route.queues.len(), "route");
        self.routes.lock().insert(topic.clone(), route.clone());
        Ok(route)
    }

    /// Registers new work, which a shutdown waits for until the token is dropped. Fails once a
    /// shutdown has begun.
    pub(crate) fn admit(&self) -> Result<TaskTrackerToken, Error> {
        // The token is taken first, so that a concurrent shutdown either sees it or is seen here.
        let token = self.unfinished.token();
        if self.unfinished.is_closed() { Err(Error::Closed) } else { Ok(token) }
    }

    /// Refuses new work, waits up to `patience` for unfinished work, and stops the client. Several
    /// handles may call this at the same time.
    pub(crate) async fn shut_down(&self, patience: Duration) {
        self.unfinished.close();
        self.closing.cancel();

        let drained = tokio::time::timeout(patience, self.unfinished.wait());
        if let Some(drained) = self.stop.run_until_cancelled(drained).await {
            if drained.is_err() {
                let count = self.unfinished.len();
                warn!(
                    count,
                    ?patience,
                    "the shutdown stopped waiting for unfinished calls and messages"
                );
            }
            self.end().await;
        }
    }

    /// Notifies the proxies of the termination and stops all tasks.
    async fn end(&self) {
        self.notify_termination().await;
        self.has_left.store(true, Ordering::Relaxed);
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
        info!(client_id = self.client_id, "the client has shut down");
    }

    async fn notify_termination(&self) {
        const TIMEOUT: Duration = Duration::from_secs(1);

        let group = self.role().group().map(|group| self.resource(group));

        let notifications = self.up().into_iter().map(|session| {
            let request = grpc::NotifyClientTerminationRequest { group: group.clone() };
            let request = self.signed(request, TIMEOUT);
            async move {
                let Ok(request) = request else { return };
                let mut stub = session.stub();
                let sending =
                    tokio::time::timeout(TIMEOUT, stub.notify_client_termination(request));
                if let Ok(Err(status)) = sending.await {
                    debug!(
                        proxy = %session.address, %status,
                        "cannot notify the proxy that this client is shutting down"
                    );
                }
            }
        });

        futures_util::future::join_all(notifications).await;
    }

    fn signed<Q>(&self, request: Q, timeout: Duration) -> Result<tonic::Request<Q>, Error> {
        let mut headers = self.hub.signer.headers()?;
        let id = format!("{:08x}-{:x}", self.seed, self.requests.fetch_add(1, Ordering::Relaxed));
        headers.insert("x-mq-request-id", headers::value("the request id", &id)?);

        let mut request = tonic::Request::new(request);
        *request.metadata_mut() = MetadataMap::from_headers(headers);
        request.set_timeout(timeout);
        Ok(request)
    }

    /// Asks a proxy to make a receive call respond at once. Returns false if the proxy cannot do
    /// that.
    pub(crate) async fn end_receive(&self, mut stub: Stub, id: &AsciiMetadataValue) -> bool {
        let Ok(mut request) = self.signed(self.heartbeat(), session::HEARTBEAT_TIMEOUT * 2) else {
            return false;
        };

        request.metadata_mut().insert(RECEIVE_ID_HEADER, id.clone());
        let answer = stub.heartbeat(request).await;
        answer.is_ok_and(|answer| answer.metadata().contains_key(RECEIVE_ID_HEADER))
    }

    fn heartbeat(&self) -> grpc::HeartbeatRequest {
        let role = self.role();
        grpc::HeartbeatRequest {
            group: role.group().map(|group| self.resource(group)),
            client_type: role.client_type().into(),
        }
    }

    /// Sends one heartbeat to one proxy.
    async fn send_heartbeat(&self, session: &Session) {
        // The transport enforces this deadline too, and must not be the first to end the call.
        let request = match self.signed(self.heartbeat(), session::HEARTBEAT_TIMEOUT * 2) {
            Ok(request) => request,
            Err(error) => return warn!(%error, "cannot sign a heartbeat"),
        };

        let mut stub = session.stub();
        match session.heartbeat(stub.heartbeat(request)).await {
            Some(Ok(answer)) => {
                session.answered();
                let status = answer.into_inner().status.unwrap_or_default();
                if status.code == Code::UnrecognizedClientType as i32 {
                    session.introduce_again();
                } else if let Err(error) = error::check(Some(&status), "") {
                    warn!(proxy = %session.address, %error, "a heartbeat failed");
                }
            }
            Some(Err(status)) => debug!(proxy = %session.address, %status, "no heartbeat"),
            None => session.unanswered(),
        }
    }
}

/// The host name, reduced to the characters that are valid in ids and headers.
fn hostname() -> String {
    let given = std::env::var("HOSTNAME").or_else(|_| std::env::var("COMPUTERNAME"));
    let known =
        given.unwrap_or_else(|_| rustix::system::uname().nodename().to_string_lossy().into());

    let allowed = |c: &char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    let name: String = known.chars().filter(allowed).take(64).collect();
    if name.is_empty() { "unknown".to_owned() } else { name }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_proxy_that_is_named_nowhere_is_left_when_it_was_not_used_for_long() {
        let options = Options::new("127.0.0.1:1").unwrap().plaintext();
        let role = Role::Producer { topics: vec![] };
        let (core, _heard) = Core::new(options, role, Negotiated::defaults(3), None).unwrap();
        let order = core.order(&["127.0.0.1:2".parse().unwrap(), "127.0.0.1:3".parse().unwrap()]);
        let sessions = core.open(&order, order.len()).unwrap();
        for _ in 0..IDLE_ROUNDS_MAX {
            core.close_idle_sessions();
        }
        assert_eq!(core.sessions.lock().len(), order.len());
        let used = sessions.iter().find(|session| session.address.port == 3).unwrap();
        used.used();
        core.close_idle_sessions();
        let mut ports: Vec<u16> = core.sessions.lock().keys().map(|kept| kept.port).collect();
        ports.sort_unstable();
        assert_eq!(ports, [1, 3]);
        core.stop.cancel();
    }
}
