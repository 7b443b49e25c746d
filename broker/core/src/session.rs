//! One connection to a broker. Sends are collected and committed as a group, and other requests are
//! dispatched to their handlers.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use auth::Principal;
use futures_util::future::BoxFuture;
use protocol::frame::Command;
use protocol::header::dead_letter::RejectMessage;
use protocol::header::group::ForgetTopic;
use protocol::header::send::Send;
use protocol::header::topic::PurgeTopic;
use protocol::read_queues::REPLICA_FIELD;
use protocol::reply::{Refusal, ReplyCode};
use protocol::request::RequestCode;
use remoting::audit;
use remoting::budget::Purpose;
use remoting::clock;
use remoting::connection;
use remoting::in_process::InProcess;
use remoting::latency::Latencies;
use remoting::outbox::{Outbox, ReplyTo};
use remoting::peer::Peer;
use remoting::process::Shutdown;
use remoting::server::{Server, Service};
use remoting::workers::Workers;
use tokio::sync::mpsc;
use tracing::error;

use crate::access::connections::ConnectionPermit;
use crate::access::quotas::exchange;
use crate::access::quotas::sends::{Account, Exceeded, Load};
use crate::access::{Guard, quotas};
use crate::answer::Context;
use crate::broker::Broker;
use crate::commit;
use crate::forward;
use crate::forward::carry_over::CarryOver;
use crate::placement::{self, Check, NewTopics};
use crate::produce::group::with_exact_code;
use crate::produce::send::{Added, BEHIND_MAX, SendBatch};
use crate::request::{Find, Request, Run};
use crate::threads::Threads;

/// Opens the sessions of a broker. Its methods are not generic, so the loop of a connection is
/// compiled in this crate.
#[derive(Debug)]
pub struct Sessions {
    pub broker: Arc<Broker>,
    pub find_request: Find,
}

impl Sessions {
    /// Serves the clients of a port until `shutdown`.
    pub fn serve(
        self,
        server: Server,
        workers: Arc<Workers>,
        shutdown: Shutdown,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move { server.serve_on(&workers, Arc::new(self), shutdown).await })
    }

    /// Connects a proxy in this process. The receiver yields the requests that the broker sends to
    /// it.
    pub fn connect_inside(
        self,
        shutdown: Shutdown,
    ) -> (InProcess, mpsc::Receiver<Command<'static>>) {
        InProcess::open(&Arc::new(self), shutdown)
    }
}

/// A connection that a client or tool made.
#[derive(Debug)]
pub struct Session {
    broker: Arc<Broker>,
    find_request: Find,
    peer: Arc<Peer>,
    sends: SendBatch,
    guard: Guard,
    threads: Arc<Threads>,
    /// Whether the peer came through the port that is for sends only.
    fast: bool,
    /// A request that waits for the end of a pause. It must not overtake earlier requests.
    held: Option<Command<'static>>,
    /// The outcome of the check that the held request waits for.
    checked: Option<Arc<OnceLock<Result<(), Refusal>>>>,
    /// The time at which the held request began to wait for the disk.
    behind_since: Option<Instant>,
    /// The time at which a send began to wait for its quota.
    throttled_since: Option<Instant>,
    /// Counts this connection against the limit of the user who sent the last request.
    permit: Option<ConnectionPermit>,
    /// The requests that this broker serves first in its next role.
    carry_over: CarryOver,
}

impl Service for Sessions {
    const REQUESTS: Purpose = Purpose::BrokerRequests;
    type Session = Session;

    fn open(self: &Arc<Self>, peer: &Arc<Peer>) -> Session {
        let broker = &self.broker;
        Session {
            broker: broker.clone(),
            find_request: self.find_request,
            peer: peer.clone(),
            sends: SendBatch::new(broker, peer),
            guard: Guard::new(&broker.config.load()),
            threads: Threads::new(peer.unread.clone()),
            fast: peer.local.port().checked_add(2) == Some(broker.store_host.port()),
            held: None,
            checked: None,
            behind_since: None,
            throttled_since: None,
            permit: None,
            carry_over: CarryOver::default(),
        }
    }
}

impl connection::Session for Session {
    fn request(&mut self, request: Command<'_>, out: &mut Outbox) {
        let to = ReplyTo::new(&request);
        // A panic ends only this request and the sends that are not yet committed.
        let outcome = catch_unwind(AssertUnwindSafe(|| self.serve(&request, to, out)));
        if outcome.is_err() {
            error!(code = request.code, peer = %self.peer.remote, "a request handler panicked");
            let refusal = broker_state::error::defect();
            out.now.refuse(to, &refusal);
            self.sends.abandon(&refusal, out);
        }
    }

    fn joins_others(&mut self, out: &Outbox) -> bool {
        !out.alone && self.sends.join_others(&self.broker)
    }

    fn flush(&mut self, out: &mut Outbox) {
        self.sends.commit(&self.broker, out);
        if !out.is_paused()
            && let Some(request) = self.held.take()
        {
            connection::Session::request(self, request, out);
            if self.held.is_none() {
                self.checked = None;
            }
            // A connection in this process does not flush again before its next request.
            if !out.is_paused() {
                self.sends.commit(&self.broker, out);
            }
        }
    }

    fn closed(&mut self) {
        self.broker.grpc_consumers.closed(self.peer.id);
        let changes = self.broker.clients.closed(self.peer.id);
        // At shutdown all clients leave, so none of them needs to rebalance.
        if !self.broker.shutdown.is_cancelled() {
            self.broker.notify_changed(changes);
        }
    }

    fn shrink(&mut self) {
        self.sends.shrink(&self.broker);
    }

    fn latencies(&self) -> Option<Arc<Latencies>> {
        Some(self.broker.stats.latencies.clone())
    }

    fn goes_on_here(&self) -> bool {
        self.broker.changes_role()
    }

    fn hand_over(&mut self, out: &mut Outbox) -> Option<Vec<Command<'static>>> {
        // The port for sends is not held between two roles.
        if self.fast || !self.broker.changes_role() {
            return None;
        }
        self.sends.abandon(&forward::for_master("it has just stopped being the master"), out);
        Some(self.carry_over.take().chain(self.held.take()).collect())
    }
}

impl Session {
    fn admit(&self, request: &Command<'_>, row: &Request) -> Result<Option<Principal>, Refusal> {
        let broker = &self.broker;
        let peer = &self.peer;
        let config = broker.config.load();
        let users = &broker.state.users;
        let source = peer.remote.ip();
        if self.guard.serves_unsigned(&config, users, request, row) {
            broker.unsigned.served_remoting(source, request);
            return Ok(None);
        }
        self.guard.admit(users, &config.cluster, source, request, row)
    }

    /// Signs the request for the user that the connection's certificate names, if there is one.
    fn certified(&self, request: &Command<'_>) -> Option<Command<'static>> {
        let user = self.peer.certified_user(request)?;
        let credentials = self.broker.state.users.access().credentials_of(user)?;
        let mut signed = request.clone().into_owned();
        credentials.sign(&mut signed);
        Some(signed)
    }

    /// Counts this connection against the user's limit of connections.
    fn take_permit(&mut self, principal: &Principal) -> Result<(), Refusal> {
        if self.permit.as_ref().is_none_or(|permit| !permit.is_of(principal.name())) {
            let max = quotas::connections_max(&self.broker, principal);
            self.permit =
                Some(ConnectionPermit::take(&self.broker.connections, principal.name(), max)?);
        }
        Ok(())
    }

    /// Adds a message, or holds it while its quota is spent. The connection serves nothing else
    /// meanwhile, which slows its client down.
    fn send(
        &mut self,
        request: &Command<'_>,
        principal: Option<&Principal>,
        out: &mut Outbox,
    ) -> Result<(), Refusal> {
        let Some(account) = Account::of(&self.broker, &self.peer, principal, request) else {
            return self.add(request, principal, out).map(drop);
        };

        let load = [Load::of_send(request)?];
        if let Err(exceeded) = account.check(&self.broker, &load) {
            let since = *self.throttled_since.get_or_insert_with(clock::instant);
            let left = quotas::WAIT_MAX.saturating_sub(since.elapsed());
            // The other clients of a proxy must not wait for this one.
            let may_wait = account.has_own_connection() && !left.is_zero();
            let pause = match &exceeded {
                Exceeded::Rate(spent) if may_wait => spent.wait.min(left),
                _ => {
                    self.throttled_since = None;
                    return Err(account.refusal(exceeded));
                }
            };

            self.sends.commit(&self.broker, out);
            if !out.is_paused() {
                out.pause(tokio::time::sleep(pause));
            }
            self.held = Some(request.clone().into_owned());
            return Ok(());
        }

        self.throttled_since = None;
        if self.add(request, principal, out)? == Added::Yes {
            account.charge(&self.broker, &load);
        }
        Ok(())
    }

    /// Adds a message, or holds it until the nameservers have confirmed that its topic may be
    /// created here, or until its deduplication window can judge it.
    fn add(
        &mut self,
        request: &Command<'_>,
        user: Option<&Principal>,
        out: &mut Outbox,
    ) -> Result<Added, Refusal> {
        self.add_checked(request, user, self.is_checked()?, out)
    }

    fn add_checked(
        &mut self,
        request: &Command<'_>,
        user: Option<&Principal>,
        is_checked: bool,
        out: &mut Outbox,
    ) -> Result<Added, Refusal> {
        let added = self.sends.add(&self.broker, &self.peer, request, user, is_checked, out)?;
        if added == Added::Yes {
            return Ok(added);
        }
        if let Some(check) = self.sends.wait_for_window(&self.broker) {
            self.sends.commit(&self.broker, out);
            self.hold_for(check, request, out);
            return Ok(added);
        }

        let topic = request.fields.read::<Send<'_>>()?.topic;
        let new = NewTopics { plain: vec![topic.to_owned()], ..NewTopics::default() };
        let check = placement::before_creation(&self.broker, new);
        let Some(check) = exchange::before_change(&self.broker, [topic].into_iter(), check) else {
            return self.add_checked(request, user, true, out);
        };

        self.sends.commit(&self.broker, out);
        self.hold_for(check, request, out);
        Ok(added)
    }

    /// Whether the current request has passed its check; the refusal if it has failed.
    fn is_checked(&self) -> Result<bool, Refusal> {
        let outcome = self.checked.as_ref().and_then(|checked| checked.get());
        outcome.cloned().transpose().map(|passed| passed.is_some())
    }

    /// Serves the request again when the check has ended.
    fn hold_for(&mut self, check: Check, request: &Command<'_>, out: &mut Outbox) {
        if !out.is_paused() {
            let checked = self.checked.insert(Arc::default()).clone();
            out.pause(async move {
                let _ = checked.set(check.await);
            });
        }
        self.held = Some(request.clone().into_owned());
    }

    /// Whether a request comes from a user or concerns users. Other requests need not wait for the catch-up.
    fn depends_on_users(&self, request: &Command<'_>, row: &Request) -> bool {
        let config = self.broker.config.load();
        let own_key = config.members.as_ref().map(|members| members.access_key.as_str());
        let is_of_server = self.peer.is_inside || auth::signature::signer(request) == own_key;
        row.always_signed || !is_of_server && row.code != RequestCode::ExchangeRecords
    }

    /// Serves the request again when this broker has the current users of its cluster.
    fn hold_until_caught_up(&mut self, request: &Command<'_>, to: ReplyTo, out: &mut Outbox) {
        if self.broker.shutdown.is_cancelled() {
            let remark = "the broker is stopping or changing its role; send the request again";
            let refusal = Refusal::new(ReplyCode::ServiceNotAvailable, remark);
            return out.now.refuse(to, &refusal);
        }
        self.sends.commit(&self.broker, out);
        if !out.is_paused() {
            let broker = self.broker.clone();
            out.pause(async move {
                let caught_up = broker.state.records.progress.until_caught_up();
                broker.shutdown.run_until_cancelled(caught_up).await;
            });
        }
        self.held = Some(request.clone().into_owned());
    }

    /// Whether a request may still wait for a disk that is behind.
    fn may_wait(&mut self) -> bool {
        let now = clock::instant();
        now.duration_since(*self.behind_since.get_or_insert(now)) < BEHIND_MAX
    }

    fn serve(&mut self, request: &Command<'_>, to: ReplyTo, out: &mut Outbox) {
        let row = RequestCode::from_wire(request.code).and_then(self.find_request);
        if self.peer.is_inside {
            return self.serve_row(request, row, to, out);
        }

        let authenticates = self.guard.authenticates;
        let certified = if authenticates { self.certified(request) } else { None };
        let request = certified.as_ref().unwrap_or(request);

        // A dry run must not appear in the list of changes.
        let is_plan = || match RequestCode::from_wire(request.code) {
            Some(RequestCode::PurgeTopic) => {
                request.fields.read::<PurgeTopic>().is_ok_and(|header| header.dry_run)
            }
            Some(RequestCode::RejectMessage) => {
                request.fields.read::<RejectMessage>().is_ok_and(|header| header.dry_run)
            }
            Some(RequestCode::ForgetTopic) => {
                request.fields.read::<ForgetTopic>().is_ok_and(|header| header.dry_run)
            }
            _ => false,
        };
        if !row.is_some_and(Request::is_audited) || is_plan() {
            return self.serve_row(request, row, to, out);
        }

        let entry = audit::Entry::of(request, self.peer.remote.ip()).logged(authenticates);
        let entry = entry.of_acting_user(request, self.broker.config.load().members.as_ref());
        entry.copied_to(&self.broker.history.changes).watch(request.code, out, |out| {
            self.serve_row(request, row, to, out);
            self.held.is_none()
        });
    }

    fn serve_row(
        &mut self,
        request: &Command<'_>,
        row: Option<&'static Request>,
        to: ReplyTo,
        out: &mut Outbox,
    ) {
        if self.broker.state.records.progress.is_catching_up()
            && row.is_some_and(|row| self.depends_on_users(request, row))
        {
            return self.hold_until_caught_up(request, to, out);
        }

        // A proxy in this process has already authenticated its clients.
        let principal = match row.filter(|_| self.guard.authenticates && !self.peer.is_inside) {
            None => None,
            Some(row) => match self.admit(request, row) {
                Ok(principal) => principal,
                Err(refusal) => return out.now.refuse(to, &refusal),
            },
        };

        if self.broker.follows
            && let Some(row) = row
            && !(row.code == RequestCode::ReadQueues && request.fields.get(REPLICA_FIELD).is_some())
        {
            let slaves_are_read = self.broker.config.load().replicas.may_be_read();
            let forwards = row.all_members || forward::is_due(&self.broker);
            if row.is_for_master(slaves_are_read) && forwards {
                return forward::to_master(&self.broker, request, &self.carry_over, out);
            }
            if row.is_for_master(true) {
                let refusal = forward::for_master("only the master accepts this request");
                return out.now.refuse(to, &refusal);
            }
        }

        // During a handover, a write waits until it is known which broker is the master.
        if row.is_some_and(|row| row.needs_copies)
            && let Some(handed_over) =
                self.broker.leader.get().and_then(|leader| leader.handed_over())
        {
            self.sends.commit(&self.broker, out);
            if !out.is_paused() {
                out.pause(async move {
                    let _ = handed_over.await;
                });
            }
            self.held = Some(request.clone().into_owned());
            return;
        }

        if let Some(principal) = &principal
            && let Err(refusal) = self.take_permit(principal)
        {
            return out.now.refuse(to, &refusal);
        }

        if let Some(Request { run: Run::Send, .. }) = row {
            if let Err(refusal) = self.send(request, principal.as_ref(), out) {
                out.now.refuse(to, &refusal);
            }
            return;
        }
        self.dispatch(request, row, principal.as_ref(), to, out);
    }

    /// Serves a request that is not a send, or holds it until it may be served.
    fn dispatch(
        &mut self,
        request: &Command<'_>,
        row: Option<&'static Request>,
        principal: Option<&Principal>,
        to: ReplyTo,
        out: &mut Outbox,
    ) {
        // Earlier sends are committed first, so that this request sees them.
        self.sends.commit(&self.broker, out);

        if row.is_some_and(|row| row.needs_copies)
            && let Err(refusal) = commit::may_begin(&self.broker)
        {
            let refusal = with_exact_code(request, ReplyCode::NotEnoughReplicas, refusal);
            return out.now.refuse(to, &refusal);
        }

        self.sends.has_consumer |= row.is_some_and(|row| !row.fast_port);
        // Pops, acknowledgements and offsets do not wait: the store accepts them beyond its limit
        // for messages.
        let behind = self.broker.store.behind().filter(|_| row.is_some_and(|row| row.needs_copies));
        if let Some(position) = behind
            && !out.is_paused()
            && self.may_wait()
        {
            let durable = self.broker.store.durable(position);
            out.pause(async move {
                // A disk that failed, or takes too long, is reported by the append that follows.
                let _ = tokio::time::timeout(BEHIND_MAX, durable).await;
            });
        } else if behind.is_none() {
            self.behind_since = None;
        }

        if out.is_paused() {
            self.held = Some(request.clone().into_owned());
            return;
        }

        if let Some(leader) = self.broker.leader.get()
            && !leader.is_ready()
            && row.is_some_and(|row| !row.for_replicas)
        {
            // Wait until the replicas have the log, so that readers see nothing that a failover
            // could remove.
            let leader = leader.clone();
            out.pause(async move { leader.ready().await });
            self.held = Some(request.clone().into_owned());
            return;
        }

        let Some(row) = row.filter(|row| row.fast_port || !self.fast) else {
            return out.now.refuse(to, &Refusal::unsupported(request.code));
        };
        if let Some(precheck) = row.precheck {
            match self.is_checked() {
                Err(refusal) => return out.now.refuse(to, &refusal),
                Ok(true) => {}
                Ok(false) => {
                    if let Some(check) = precheck(&self.broker, request) {
                        return self.hold_for(check, request, out);
                    }
                }
            }
        }

        if self.broker.process.get().is_some() {
            self.carry_over.note(row.code, request);
        }

        let Self { broker, peer, threads, .. } = self;
        let needs = row.needs;
        let needs_copies = row.needs_copies;
        let flushes = row.flushes(request);
        let context =
            Context { broker, peer, request, to, needs, needs_copies, flushes, principal, threads };
        row.serve(&context, out);
    }
}
