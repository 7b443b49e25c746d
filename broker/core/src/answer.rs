//! The request context and the ways to respond: at once, when the change is durable, from a thread, or later.

use std::sync::Arc;
use std::time::Duration;

use auth::{Need, Principal};
use broker_state::error::{failed, not_durable};
use protocol::fields::Header;
use protocol::frame::{Command, FRAME_BYTES_MAX};
use protocol::header::Empty;
use protocol::json::{self, Dialect};
use protocol::reply::{Refusal, ReplyCode};
use remoting::outbox::{Chunk, Outbox, ReplyTo};
use remoting::peer::Peer;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::broker::Broker;
use crate::commit;
use crate::commit::Committed;
use crate::threads::Threads;

/// A request with whoever asks and whoever is asked.
#[derive(Debug, Clone, Copy)]
pub struct Context<'a> {
    pub broker: &'a Arc<Broker>,
    pub peer: &'a Arc<Peer>,
    pub request: &'a Command<'a>,
    pub to: ReplyTo,
    /// The permission that this kind of request needs.
    pub needs: Need,
    /// It is no success while only its master has what it changed.
    pub needs_copies: bool,
    /// It is an administrative change, which is on disk before its answer in either flush mode.
    pub flushes: bool,
    /// Who asks; nobody where nobody is asked who they are.
    pub principal: Option<&'a Principal>,
    pub threads: &'a Arc<Threads>,
}

/// How most requests end.
pub type Outcome = Result<Command<'static>, Refusal>;

impl Context<'_> {
    /// The request's header.
    pub fn header<T: for<'f> Header<'f>>(&self) -> Result<T, Refusal> {
        Ok(self.request.fields.read()?)
    }

    /// The request's JSON body.
    pub fn body<T: DeserializeOwned>(&self) -> Result<T, Refusal> {
        json::read(&self.request.body).map_err(|error| {
            let remark = format!("the body of request {} is malformed: {error}", self.request.code);
            Refusal::new(ReplyCode::SystemError, remark)
        })
    }
}

/// Answers at once.
pub fn answer(
    context: &Context<'_>,
    out: &mut Outbox,
    handler: impl FnOnce(&Context<'_>) -> Outcome,
) {
    put(&mut out.now, context.to, handler(context));
}

/// Answers when what the request changed is as durable as the broker promises.
pub fn durably(
    context: &Context<'_>,
    out: &mut Outbox,
    handler: impl FnOnce(&Context<'_>) -> Outcome,
) {
    let before = context.broker.store.appended_position();
    let outcome = handler(context);
    let end = context.broker.store.appended_position();
    // An administrative request that changes nothing may repeat one that is not on disk yet.
    let waits = outcome.is_ok() && (end > before || context.flushes);
    let committed = waits.then(|| committed(context.broker, end, context.flushes)).flatten();
    let Some(committed) = committed else { return put(&mut out.now, context.to, outcome) };
    let counts = context.needs_copies;
    later(context, out, async move {
        until_kept(committed, counts).await?;
        outcome
    });
}

/// The same for a record of the whole cluster, and when the other masters were offered it.
pub fn shared(
    context: &Context<'_>,
    out: &mut Outbox,
    handler: impl FnOnce(&Context<'_>) -> Outcome,
) {
    let outcome = handler(context);
    if outcome.is_err() {
        return put(&mut out.now, context.to, outcome);
    }
    let broker = context.broker.clone();
    let generation = broker.state.records.generation();
    let committed = committed(&broker, broker.store.appended_position(), context.flushes);
    let counts = context.needs_copies;
    later(context, out, async move {
        if let Some(committed) = committed {
            until_kept(committed, counts).await?;
        }
        broker.state.records.progress.until_spread(generation).await;
        outcome
    });
}

/// The same for a change of topics, and when nameservers know of it.
pub fn announced(
    context: &Context<'_>,
    out: &mut Outbox,
    handler: impl FnOnce(&Context<'_>) -> Outcome,
) {
    let outcome = handler(context);
    if outcome.is_err() {
        return put(&mut out.now, context.to, outcome);
    }
    announce_after(context, out, std::future::ready(outcome));
}

/// Like [`announced`], from a thread that may block.
pub fn blocking_announced(
    context: &Context<'_>,
    out: &mut Outbox,
    handler: impl FnOnce(&Context<'_>) -> Outcome + Send + 'static,
) {
    announce_after(context, out, on_thread(context, handler));
}

fn announce_after(
    context: &Context<'_>,
    out: &mut Outbox,
    work: impl Future<Output = Outcome> + Send + 'static,
) {
    let broker = context.broker.clone();
    let counts = context.needs_copies;
    let flushes = context.flushes;
    later(context, out, async move {
        let reply = work.await?;
        if let Some(committed) = committed(&broker, broker.store.appended_position(), flushes) {
            until_kept(committed, counts).await?;
        }
        caught_up(&broker).await;
        Ok(reply)
    });
}

/// What is left to wait for until the log is committed up to `end`.
pub fn committed(broker: &Broker, end: u64, flushes: bool) -> Option<Committed> {
    commit::wait(broker, &broker.flush_waiters.here(), end, flushes)
}

/// Waits until a change is committed: for replicas as long as senders do, for the disk as long as it takes.
pub async fn until_kept(mut committed: Committed, needs_copies: bool) -> Result<(), Refusal> {
    /// Keeps `slaveTimeout=0` from turning the wait for the disk into a busy loop.
    const PERIOD_MIN: std::time::Duration = std::time::Duration::from_millis(10);
    let period = committed.replica_timeout().max(PERIOD_MIN);
    let code = loop {
        match tokio::time::timeout(period, &mut committed).await {
            Ok(done) => {
                done.map_err(not_durable)?;
                break committed.when_done();
            }
            Err(_) if committed.is_late() == ReplyCode::FlushDiskTimeout => {}
            Err(_) => break committed.is_late(),
        }
    };
    if needs_copies && code == ReplyCode::FlushSlaveTimeout {
        let remark = "the change was applied on this broker, but too few replicas confirmed it, so a failover could lose it";
        return Err(Refusal::new(code, remark));
    }
    Ok(())
}

/// Answers from a thread that may wait for the disk or compute for long.
pub fn blocking(
    context: &Context<'_>,
    out: &mut Outbox,
    handler: impl FnOnce(&Context<'_>) -> Outcome + Send + 'static,
) {
    later(context, out, on_thread(context, handler));
}

/// The outcome of work on a thread that may block.
pub(crate) fn on_thread(
    context: &Context<'_>,
    handler: impl FnOnce(&Context<'_>) -> Outcome + Send + 'static,
) -> impl Future<Output = Outcome> + Send + 'static {
    let broker = context.broker.clone();
    let peer = context.peer.clone();
    let to = context.to;
    let request = context.request.clone().into_owned();
    let threads = context.threads.clone();
    let principal = context.principal.cloned();
    let needs = context.needs;
    let needs_copies = context.needs_copies;
    let flushes = context.flushes;
    async move {
        let shared = threads.clone();
        let work = move || {
            let broker = &broker;
            let peer = &peer;
            let request = &request;
            let threads = &shared;
            let principal = principal.as_ref();
            let context = Context {
                broker,
                peer,
                request,
                to,
                needs,
                needs_copies,
                flushes,
                principal,
                threads,
            };
            handler(&context)
        };
        // Administration does not wait for memory.
        threads.run(0, work, |reply| reply.body.len()).await
    }
}

/// Both: computes or reads for long, and what it changed is durable when it answers.
pub fn blocking_durably(
    context: &Context<'_>,
    out: &mut Outbox,
    handler: impl FnOnce(&Context<'_>) -> Outcome + Send + 'static,
) {
    let broker = context.broker.clone();
    let counts = context.needs_copies;
    let flushes = context.flushes;
    let before = broker.store.appended_position();
    let work = on_thread(context, handler);
    later(context, out, async move {
        let outcome = work.await?;
        // Not on the thread: when the disk hangs, others need the threads.
        let end = broker.store.appended_position();
        if (end > before || flushes)
            && let Some(committed) = committed(&broker, end, flushes)
        {
            until_kept(committed, counts).await?;
        }
        Ok(outcome)
    });
}

/// Answers when `outcome` is there.
pub fn later(
    context: &Context<'_>,
    out: &mut Outbox,
    outcome: impl Future<Output = Outcome> + Send + 'static,
) {
    let to = context.to;
    out.later(async move { chunk(to, outcome.await) });
}

fn chunk(to: ReplyTo, outcome: Outcome) -> Chunk {
    let mut chunk = Chunk::default();
    put(&mut chunk, to, outcome);
    chunk
}

fn put(chunk: &mut Chunk, to: ReplyTo, outcome: Outcome) {
    match outcome {
        Ok(reply) => chunk.answer(to, reply),
        Err(refusal) => chunk.refuse(to, &refusal),
    }
}

/// Success, and nothing else to say.
pub fn done() -> Command<'static> {
    Command::reply(&Empty {})
}

/// Success with a JSON body.
pub fn body(value: &impl Serialize) -> Outcome {
    reply(done(), value)
}

/// The same with a header.
pub fn reply(head: Command<'static>, value: &impl Serialize) -> Outcome {
    let body = json::write(value, Dialect::Fastjson);
    if body.len() > FRAME_BYTES_MAX {
        return Err(failed(format!(
            "the response of {} bytes exceeds the frame limit of {FRAME_BYTES_MAX}; request less data at a time",
            body.len()
        )));
    }
    Ok(head.with_body(body))
}

/// How long a change of a topic waits for the nameservers.
const CATCH_UP_MAX: Duration = Duration::from_secs(2);

/// Waits until clients can find what the topic table holds now, at every nameserver that answers.
pub fn caught_up(broker: &Broker) -> impl Future<Output = ()> + Send + 'static {
    let wanted = broker.state.topics.generation();
    let mut registered = broker.registered.subscribe();
    async move {
        let caught_up = registered
            .wait_for(|all| all.values().flatten().all(|generation| *generation >= wanted));
        // The change is made all the same; a nameserver that is away learns of it when it is back.
        let _ = tokio::time::timeout(CATCH_UP_MAX, caught_up).await;
    }
}
