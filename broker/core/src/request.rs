//! A row of the table of requests, which is in the crate `broker`.

use std::sync::Arc;

use auth::{Action, Kind, Need};
use protocol::frame::Command;
use protocol::header::offset::FLUSH;
use protocol::request::RequestCode;
use remoting::outbox::Outbox;

use crate::access::resources::Resources;
use crate::answer::{
    Context, Outcome, announced, answer, blocking, blocking_announced, blocking_durably, durably,
    shared,
};
use crate::broker::Broker;
use crate::placement::Check;

/// Returns the row of a request, or `None` if a broker does not serve it.
pub type Find = fn(RequestCode) -> Option<&'static Request>;

/// One kind of request.
#[derive(Debug, Clone, Copy)]
pub struct Request {
    pub code: RequestCode,
    pub run: Run,
    pub needs: Need,
    pub resources: Resources,
    /// It has to be signed even with `auth.mode=permissive`, so that nobody makes a user for later.
    pub always_signed: bool,
    /// Its reply about the cluster has only the names that its user sees, so the member of a team may send it.
    pub for_teams: bool,
    /// Clients or replicas send it all the time, so the audit trail leaves it out.
    routine: bool,
    /// It enters the log.
    pub writes: bool,
    /// It is refused while too few replicas are in sync, and no success before enough have it. It waits like sends while
    /// the disk is behind.
    pub needs_copies: bool,
    /// It is also served at the port for sends, where nothing may wait that consumers wait with.
    pub fast_port: bool,
    /// A slave serves it if consumers may read from slaves. It keeps their offsets in memory, so that they go on from
    /// there while the master is away.
    slave_read: bool,
    /// Stock tools ask it of every member of a group. A slave forwards it however long it has been one, and its master
    /// says yes to what is so already.
    pub all_members: bool,
    /// Replicas ask it of a master that does not serve readers yet.
    pub for_replicas: bool,
    /// Work with the nameservers that precedes the handler. The connection waits for it.
    pub precheck: Option<Precheck>,
}

pub type Precheck = fn(&Arc<Broker>, &Command<'_>) -> Option<Check>;

pub type Handler = fn(&Context<'_>) -> Outcome;

/// How a request is answered.
#[derive(Debug, Clone, Copy)]
pub enum Run {
    /// Collected with the other sends of its connection, and committed with them.
    Send,
    /// At once.
    AtOnce(Handler),
    /// When what it changed is committed.
    Committed(Handler),
    /// When it is committed and the other masters were offered it.
    Shared(Handler),
    /// When it is committed and nameservers know of it.
    Announced(Handler),
    /// From a thread that may wait for the disk or compute for long.
    Blocking(Handler),
    /// From such a thread, and when what it changed is committed.
    BlockingCommitted(Handler),
    /// From such a thread, and when it is committed and nameservers know of it.
    BlockingAnnounced(Handler),
    /// As the function sees fit.
    Own(fn(&Context<'_>, &mut Outbox)),
}

impl Request {
    /// A request that only reads, and names its resources in its header.
    pub const fn new(kind: Kind, any: &'static [Action], code: RequestCode, run: Run) -> Self {
        Self {
            code,
            run,
            needs: Need { kind, any },
            resources: Resources::Header,
            always_signed: false,
            for_teams: false,
            routine: false,
            writes: false,
            needs_copies: false,
            fast_port: true,
            slave_read: false,
            all_members: false,
            for_replicas: false,
            precheck: None,
        }
    }

    /// Answers a request of this kind, unless it is a send.
    pub fn serve(&self, context: &Context<'_>, out: &mut Outbox) {
        match self.run {
            Run::Send => unreachable!("sends are collected by the session"),
            Run::AtOnce(handler) => answer(context, out, handler),
            Run::Committed(handler) => durably(context, out, handler),
            Run::Shared(handler) => shared(context, out, handler),
            Run::Announced(handler) => announced(context, out, handler),
            Run::Blocking(handler) => blocking(context, out, handler),
            Run::BlockingCommitted(handler) => blocking_durably(context, out, handler),
            Run::BlockingAnnounced(handler) => blocking_announced(context, out, handler),
            Run::Own(handler) => handler(context, out),
        }
    }

    /// Whether a slave leaves it to its master: what is written, and what consumers do, unless they may read from slaves.
    pub fn is_for_master(&self, slaves_are_read: bool) -> bool {
        if self.slave_read { !slaves_are_read } else { self.writes }
    }

    /// Whether it changes what others rely on, so that the audit trail has it.
    pub fn is_audited(&self) -> bool {
        use Action::{Create, Delete, Update};
        !self.routine
            && self.needs.any.iter().any(|action| matches!(action, Create | Delete | Update))
    }

    /// Whether the request is an administrative change, which is on disk before its answer in either flush mode.
    /// An offset commit is one only if it says so.
    pub fn flushes(&self, request: &Command<'_>) -> bool {
        self.writes
            && (self.is_audited() || self.routine && request.fields.get(FLUSH) == Some("true"))
    }

    pub const fn writes(self) -> Self {
        Self { writes: true, needs_copies: true, ..self }
    }

    /// It writes what consumers have got or done. That goes on without enough replicas, as with stock: if it is lost,
    /// messages come again.
    pub const fn writes_progress(self) -> Self {
        Self { writes: true, ..self }
    }

    /// It writes nothing, but a slave leaves it to the master as if it did.
    pub const fn master_only(self) -> Self {
        Self { writes: true, ..self }
    }

    pub const fn not_on_fast_port(self) -> Self {
        Self { fast_port: false, ..self }
    }

    pub const fn slave_read(self) -> Self {
        Self { slave_read: true, ..self }
    }

    pub const fn all_members(self) -> Self {
        Self { all_members: true, ..self }
    }

    pub const fn for_replicas(self) -> Self {
        Self { for_replicas: true, ..self }
    }

    pub const fn after(self, precheck: Precheck) -> Self {
        Self { precheck: Some(precheck), ..self }
    }

    pub const fn routine(self) -> Self {
        Self { routine: true, ..self }
    }

    pub const fn for_teams(self) -> Self {
        Self { for_teams: true, ..self }
    }

    pub const fn always_signed(self) -> Self {
        Self { always_signed: true, ..self }
    }

    pub const fn names(self, resources: Resources) -> Self {
        Self { resources, ..self }
    }
}
