//! The shared core of producers and consumers: sessions with proxies, routes, heartbeats, and failover of calls.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use protocol::grpc::telemetry_command::Command;
use protocol::grpc::{self, Code, RECEIVE_ID_HEADER, TelemetryCommand};
use protocol::hex;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::MissedTickBehavior;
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
use crate::session::{self, Heard, Hub, Session, State, Stub};
use crate::settings::{Agreed, Introduction, Role};

const HEARTBEAT_EVERY: Duration = Duration::from_secs(10);
const ROUTES_EVERY: Duration = Duration::from_secs(30);
/// The number of route refreshes after which an unused proxy that is in no route is disconnected. This is three
/// hours, the time for which that proxy can renew receipts.
const IDLE_ROUNDS_MAX: u32 = 360;
/// How long to wait for one proxy before also connecting to the next.
const NEXT_PROXY_AFTER: Duration = Duration::from_millis(300);
/// The limit on queued commands from proxies.
const HEARD_MAX: usize = 1024;
/// The pause between route queries at the start.
const ROUTE_AGAIN: Duration = Duration::from_millis(100);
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
    pub(crate) agreed: watch::Sender<Agreed>,
    hub: Arc<Hub>,
    sessions: Mutex<HashMap<Address, Arc<Session>>>,
    routes: Mutex<HashMap<Topic, Arc<Route>>>,
    introduction: Introduction,
    role: Mutex<Role>,
    introduced: watch::Sender<grpc::Settings>,
    /// This client's random starting point in lists of proxies, which spreads clients over the proxies.
    seed: usize,
    requests: AtomicUsize,
    /// Whether a shutdown has notified the proxies of the termination.
    has_left: AtomicBool,
}

type Started = (Arc<Core>, mpsc::Receiver<Heard>, DropGuard);

impl Core {
    /// Creates a client and waits until a proxy has responded. Returns a channel with the commands from proxies, and
    /// a guard that stops the client when it is dropped.
    ///
    /// The future is boxed so that applications do not compile these tasks again.
    pub(crate) fn start(
        options: Options,
        role: Role,
        before: Agreed,
        await_duration: Option<Duration>,
    ) -> BoxFuture<'static, Result<Started, Error>> {
        Box::pin(Self::connect(options, role, before, await_duration))
    }

    async fn connect(
        options: Options,
        role: Role,
        before: Agreed,
        await_duration: Option<Duration>,
    ) -> Result<Started, Error> {
        let (core, heard) = Self::new(options, role, before, await_duration)?;
        let end = core.stop.clone().drop_guard();
        let (forward, asked) = mpsc::channel(HEARD_MAX);
        core.tasks.spawn(listen(core.clone(), heard, forward));
        core.tasks.spawn(beat(core.clone()));
        core.tasks.spawn(refresh(core.clone()));
        core.tasks.spawn(leave_when_dropped(core.clone()));
        let until = clock::instant() + core.options.request_timeout + START_TIMEOUT;
        let session = core.ready(&[], &[], until).await?;
        info!(client_id = core.client_id, proxy = %session.address, "connected");
        Ok((core, asked, end))
    }

    fn new(
        mut options: Options,
        role: Role,
        before: Agreed,
        await_duration: Option<Duration>,
    ) -> Result<(Arc<Self>, mpsc::Receiver<Heard>), Error> {
        static CLIENTS: AtomicUsize = AtomicUsize::new(0);
        options.request_timeout = options.request_timeout.min(REQUEST_TIMEOUT_MAX);
        let process = std::process::id();
        let random = rand::random::<[u8; 6]>();
        let number = CLIENTS.fetch_add(1, Ordering::Relaxed);
        let hostname = hostname();
        let client_id = format!("{hostname}@{process}@{number}@{}", hex::upper(&random));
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
            retry: before.retry.clone(),
        };
        let introduced = watch::Sender::new(introduction.of(&role));
        let (heard, hears) = mpsc::channel(HEARD_MAX);
        let stop = CancellationToken::new();
        let hub = Hub {
            dialler: Dialler::new(&options)?,
            signer: Signer::new(&options, &client_id)?,
            introduction: introduced.subscribe(),
            heard,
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
            agreed: watch::Sender::new(before),
            hub: Arc::new(hub),
            sessions: Mutex::default(),
            routes: Mutex::default(),
            introduction,
            role: Mutex::new(role),
            introduced,
            seed: rand::random::<u32>() as usize,
            requests: AtomicUsize::new(0),
            has_left: AtomicBool::new(false),
            options,
        };
        Ok((Arc::new(core), hears))
    }

    pub(crate) fn resource(&self, name: &str) -> grpc::Resource {
        let resource_namespace = self.options.namespace.clone();
        grpc::Resource { resource_namespace, name: name.to_owned() }
    }

    pub(crate) fn agreed(&self) -> Agreed {
        self.agreed.borrow().clone()
    }

    /// Updates the role, and sends new settings to the proxies if the role changed.
    pub(crate) fn change_role(&self, change: impl FnOnce(&mut Role)) {
        let mut role = self.role.lock();
        let before = role.clone();
        change(&mut role);
        if *role != before {
            self.introduced.send_replace(self.introduction.of(&role));
        }
    }

    pub(crate) fn role(&self) -> Role {
        self.role.lock().clone()
    }

    /// Calls one of `proxies`, or else one of the configured endpoints, within the request timeout. Skips a proxy
    /// whose connection fails.
    pub(crate) async fn call<Q, A, F>(
        &self,
        proxies: &[Address],
        request: Q,
        call: impl Fn(Stub, tonic::Request<Q>) -> F,
    ) -> Result<(Address, A), Error>
    where
        Q: Clone,
        F: Future<Output = Result<A, tonic::Status>>,
    {
        self.call_within(self.options.request_timeout, proxies, request, call).await
    }

    pub(crate) async fn call_within<Q, A, F>(
        &self,
        timeout: Duration,
        proxies: &[Address],
        request: Q,
        call: impl Fn(Stub, tonic::Request<Q>) -> F,
    ) -> Result<(Address, A), Error>
    where
        Q: Clone,
        F: Future<Output = Result<A, tonic::Status>>,
    {
        let until = clock::instant() + timeout;
        let mut gone: Vec<Address> = Vec::new();
        loop {
            let session = self.ready(proxies, &gone, until).await?;
            session.used();
            let left = until.saturating_duration_since(clock::instant());
            let request = self.signed(request.clone(), left)?;
            let answer = tokio::select! {
                answer = tokio::time::timeout(left, call(session.stub(), request)) => answer,
                () = self.stop.cancelled() => return Err(Error::Closed),
            };
            match answer {
                Ok(Ok(answer)) => {
                    session.answered();
                    return Ok((session.address.clone(), answer));
                }
                Ok(Err(status)) => match session::failure(&session.address, &status, timeout) {
                    // The transport may detect the timeout first.
                    Error::Unreachable { .. } if clock::instant() >= until => {
                        session.unanswered();
                        return Err(Error::TimedOut(timeout));
                    }
                    Error::Unreachable { reason, .. } => {
                        debug!(proxy = %session.address, reason, "the connection to the proxy failed during a call");
                        gone.push(session.address.clone());
                    }
                    error => return Err(error),
                },
                Err(_) => {
                    session.unanswered();
                    return Err(Error::TimedOut(timeout));
                }
            }
        }
    }

    /// Waits until the deadline for a responsive proxy that is not in `gone`.
    async fn ready(
        &self,
        proxies: &[Address],
        gone: &[Address],
        until: Instant,
    ) -> Result<Arc<Session>, Error> {
        let order = self.order(proxies);
        let fallback = clock::instant() + NEXT_PROXY_AFTER;
        let mut open = 1;
        let mut gone = gone;
        loop {
            let changed = self.hub.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();
            if self.stop.is_cancelled() {
                return Err(Error::Closed);
            }
            let opened: Vec<_> = self.open(&order, open)?;
            let up = |session: &&Arc<Session>| {
                session.state() == State::Up && !gone.contains(&session.address)
            };
            let mut usable = opened.iter().filter(up);
            let spoken = usable.clone().find(|session| !session.is_silent());
            if let Some(session) = spoken {
                return Ok(session.clone());
            }
            let now = clock::instant();
            if let Some(silent) = usable.next() {
                // This proxy may hang, so give another proxy a moment to connect.
                let coming = opened.iter().any(|session| session.state() == State::Connecting);
                let fresh = opened.len() < order.len();
                if now >= fallback || !(coming || fresh) {
                    return Ok(silent.clone());
                }
                if !coming {
                    open += 1;
                    continue;
                }
            }
            if now >= until {
                let reason = opened.first().map(|session| match session.why() {
                    Error::Unreachable { reason, .. } => reason,
                    other => other.to_string(),
                });
                let reason = reason.unwrap_or_default();
                return Err(Error::Unreachable { endpoints: listed(&order), reason });
            }
            let down = opened
                .iter()
                .all(|session| session.state() == State::Down || gone.contains(&session.address));
            if down && open < order.len() {
                open += 1;
                continue;
            }
            if let Some(error) = refusal(&opened) {
                return Err(error);
            }
            let wait = NEXT_PROXY_AFTER.min(until - now);
            if tokio::time::timeout(wait, changed).await.is_err() {
                open = (open + 1).min(order.len());
                // A proxy that failed may have reconnected.
                gone = &[];
            }
        }
    }

    /// The proxies in order of preference: the given proxies, then the configured endpoints.
    fn order(&self, proxies: &[Address]) -> Vec<Address> {
        let mut order = Vec::new();
        for list in [proxies, &self.options.endpoints.addresses] {
            let from = self.seed.checked_rem(list.len()).unwrap_or_default();
            for address in list[from..].iter().chain(&list[..from]) {
                if !order.contains(address) {
                    order.push(address.clone());
                }
            }
        }
        order
    }

    /// The sessions with these proxies that are open already; at least the first `count` are opened.
    fn open(&self, order: &[Address], count: usize) -> Result<Vec<Arc<Session>>, Error> {
        let mut sessions = self.sessions.lock();
        let mut opened = Vec::new();
        for (at, address) in order.iter().enumerate() {
            if let Some(session) = sessions.get(address) {
                opened.push(session.clone());
            } else if at < count {
                let session = Arc::new(Session::new(address.clone(), &self.hub)?);
                sessions.insert(address.clone(), session.clone());
                self.tasks.spawn(session::keep(session.clone(), self.hub.clone()));
                opened.push(session);
            }
        }
        Ok(opened)
    }

    /// Closes the sessions with proxies that are in no route and have been unused for so long that none of their
    /// receipts can still be valid. Called on each route refresh.
    fn retire(&self) {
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
                info!(proxy = %address, "closing an idle connection to a proxy that no topic route lists");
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
    pub(crate) async fn learn(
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
                tokio::time::sleep(ROUTE_AGAIN).await;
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

    /// Registers new work, which a shutdown waits for until the token is dropped. Fails once a shutdown has begun.
    pub(crate) fn admit(&self) -> Result<TaskTrackerToken, Error> {
        // The token is taken first, so that a concurrent shutdown either sees it or is seen here.
        let token = self.unfinished.token();
        if self.unfinished.is_closed() { Err(Error::Closed) } else { Ok(token) }
    }

    /// Refuses new work, waits up to `patience` for unfinished work, and stops the client. Several handles may call
    /// this at the same time.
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
        const PATIENCE: Duration = Duration::from_secs(1);
        let group = self.role().group().map(|group| self.resource(group));
        let farewells = self.up().into_iter().map(|session| {
            let request = grpc::NotifyClientTerminationRequest { group: group.clone() };
            let request = self.signed(request, PATIENCE);
            async move {
                let Ok(request) = request else { return };
                let mut stub = session.stub();
                let said = tokio::time::timeout(PATIENCE, stub.notify_client_termination(request));
                if let Ok(Err(status)) = said.await {
                    debug!(proxy = %session.address, %status, "cannot notify the proxy that this client is shutting down");
                }
            }
        });
        futures_util::future::join_all(farewells).await;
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

    /// Asks a proxy to make a receive call respond at once. Returns false if the proxy cannot do that.
    pub(crate) async fn end_receive(&self, mut stub: Stub, id: &AsciiMetadataValue) -> bool {
        let Ok(mut request) = self.signed(self.heartbeat(), session::HEARTBEAT_TIMEOUT * 2) else {
            return false;
        };
        request.metadata_mut().insert(RECEIVE_ID_HEADER, id.clone());
        stub.heartbeat(request).await.is_ok_and(|it| it.metadata().contains_key(RECEIVE_ID_HEADER))
    }

    fn heartbeat(&self) -> grpc::HeartbeatRequest {
        let role = self.role();
        grpc::HeartbeatRequest {
            group: role.group().map(|group| self.resource(group)),
            client_type: role.client_type().into(),
        }
    }

    /// One heartbeat to one proxy.
    async fn beat(&self, session: &Session) {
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

/// Notifies the proxies if the client is dropped without a shutdown. They would otherwise keep its messages invisible
/// until the client times out.
async fn leave_when_dropped(core: Arc<Core>) {
    core.stop.cancelled().await;
    if !core.has_left.load(Ordering::Relaxed) {
        core.notify_termination().await;
    }
}

/// Sends a heartbeat to each newly connected proxy, and periodically to all proxies.
async fn beat(core: Arc<Core>) {
    let mut beaten: HashSet<Address> = HashSet::new();
    let mut next = tokio::time::interval(HEARTBEAT_EVERY);
    next.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = next.tick() => beaten.clear(),
            () = core.hub.changed.notified() => {}
            () = core.stop.cancelled() => return,
        }
        let up = core.up();
        if core.hub.signer.user_changed() {
            // A proxy sends transaction checks only while the user who opened the stream may still publish.
            up.iter().for_each(|session| session.renew());
        }
        beaten.retain(|address| up.iter().any(|session| session.address == *address));
        let due: Vec<_> =
            up.iter().filter(|session| beaten.insert(session.address.clone())).collect();
        let beats = futures_util::future::join_all(due.iter().map(|session| core.beat(session)));
        // A shutdown does not wait for an unresponsive proxy.
        if core.stop.run_until_cancelled(beats).await.is_none() {
            return;
        }
    }
}

/// Refreshes the cached routes periodically.
async fn refresh(core: Arc<Core>) {
    let mut next = tokio::time::interval(ROUTES_EVERY);
    next.set_missed_tick_behavior(MissedTickBehavior::Delay);
    next.reset();
    loop {
        tokio::select! {
            _ = next.tick() => {}
            () = core.stop.cancelled() => return,
        }
        let topics: Vec<Topic> = core.routes.lock().keys().cloned().collect();
        for topic in topics {
            match core.fetch_route(&topic).await {
                Ok(_) => {}
                Err(error @ Error::TopicNotFound { .. }) => {
                    warn!(%error, "removing the cached route");
                    core.routes.lock().remove(&topic);
                    core.change_role(|role| {
                        if let Role::Producer { topics } = role {
                            topics.retain(|known| known != topic.as_str());
                        }
                    });
                }
                Err(error) => {
                    debug!(%topic, %error, "cannot refresh the topic's route; keeping the previous one")
                }
            }
        }
        core.retire();
    }
}

/// Handles the commands from proxies, and forwards those that depend on the client's role.
async fn listen(core: Arc<Core>, mut heard: mpsc::Receiver<Heard>, forward: mpsc::Sender<Heard>) {
    loop {
        let heard = tokio::select! {
            heard = heard.recv() => heard,
            () = core.stop.cancelled() => return,
        };
        let Some(heard) = heard else { return };
        match &heard.command {
            Command::Settings(settings) => {
                core.agreed.send_if_modified(|agreed| {
                    let merged = agreed.merged(settings);
                    let differs = merged != *agreed;
                    *agreed = merged;
                    differs
                });
            }
            Command::PrintThreadStackTraceCommand(command) => {
                let text = format!(
                    "the client runs {} async tasks; stack traces are not available",
                    core.tasks.len()
                );
                let trace = grpc::ThreadStackTrace {
                    nonce: command.nonce.clone(),
                    thread_stack_trace: Some(text),
                };
                answer(&heard, Code::Ok, Command::ThreadStackTrace(trace));
            }
            // If the command cannot be queued, the proxy repeats it when necessary.
            Command::RecoverOrphanedTransactionCommand(_)
            | Command::VerifyMessageCommand(_)
            | Command::NotifyUnsubscribeLiteCommand(_) => {
                let _ = forward.try_send(heard);
            }
            _ => {}
        }
    }
}

/// Answers a command on the stream it came from.
pub(crate) fn answer(heard: &Heard, code: Code, command: Command) {
    let status = Some(grpc::Status { code: code.into(), message: String::new() });
    let said = heard.answer.try_send(TelemetryCommand { status, command: Some(command) });
    if said.is_err() {
        debug!(proxy = %heard.proxy, "cannot send the response to a command from the proxy");
    }
}

/// The error if all of these proxies reject the client. Waiting would not help then.
fn refusal(opened: &[Arc<Session>]) -> Option<Error> {
    let why = |session: &Arc<Session>| match session.state() {
        State::Down => Some(session.why()).filter(|error| !error.is_retryable()),
        State::Connecting | State::Up => None,
    };
    let refused: Option<Vec<Error>> = opened.iter().map(why).collect();
    refused?.into_iter().next()
}

fn listed(addresses: &[Address]) -> String {
    addresses.iter().map(Address::to_string).collect::<Vec<_>>().join(";")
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
        let (core, _heard) = Core::new(options, role, Agreed::before(3), None).unwrap();
        let order = core.order(&["127.0.0.1:2".parse().unwrap(), "127.0.0.1:3".parse().unwrap()]);
        let sessions = core.open(&order, order.len()).unwrap();
        for _ in 0..IDLE_ROUNDS_MAX {
            core.retire();
        }
        assert_eq!(core.sessions.lock().len(), order.len());
        let used = sessions.iter().find(|session| session.address.port == 3).unwrap();
        used.used();
        core.retire();
        let mut ports: Vec<u16> = core.sessions.lock().keys().map(|kept| kept.port).collect();
        ports.sort_unstable();
        assert_eq!(ports, [1, 3]);
        core.stop.cancel();
    }
}
