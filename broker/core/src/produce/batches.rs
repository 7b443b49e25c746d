//! Appends the batches of Kafka's producers, for APPEND_BATCHES or for a proxy in this process.
//!
//! The batches of a request are handled in their order, each with its own outcome, and wait for one
//! commit. The work begins on the calling thread. It continues on a thread that may block from the
//! first batch that needs the disk for its producer's state, or is large and must be opened.

pub mod form;
mod progress;
mod step;

use std::sync::Arc;

use auth::quota::Sender;
use broker_state::error::illegal;
use protocol::append::GroupError;
use protocol::append_batches::{self, BatchEntry, BatchOutcome};
use protocol::enforcement;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::level::Feature;
use protocol::reply::{Refusal, ReplyCode};
use remoting::outbox::Outbox;
use store::Access;

use super::checks;
use super::group::{INSIDE, is_ready_inside};
use crate::access::permit::takes_super;
use crate::access::quotas::sends::Account;
use crate::answer::{Context, later};
use crate::broker::Broker;
use crate::threads::Threads;
use progress::{Caller, Progress};

/// Code 300270.
pub fn append(context: &Context<'_>, out: &mut Outbox) {
    let reply = |outcomes: Vec<BatchOutcome>| {
        Command::reply(&Empty {}).with_body(BatchOutcome::encode_all(&outcomes))
    };
    let broker = context.broker;
    match begin_request(context) {
        Err(refusal) => out.now.refuse(context.to, &refusal),
        Ok(Begun::Appended(mut progress)) => match progress.commit(broker) {
            None => out.now.answer(context.to, reply(progress.outcomes)),
            commit => later(context, out, async move { progress.finish(commit).await.map(reply) }),
        },
        Ok(Begun::Blocked(rest)) => {
            let outcomes = rest.finish(broker.clone(), context.threads.clone());
            later(context, out, async move { outcomes.await.map(reply) });
        }
    }
}

/// Stores batches for a proxy in this process, which has checked the permissions of its client, the
/// schemas and the limits of a request.
///
/// Returns `None` if the append may have to wait for the replicas or the disk before it begins. The
/// caller then sends a request, which its session holds for that time.
pub async fn append_inside(
    broker: &Arc<Broker>,
    threads: &Arc<Threads>,
    entries: &[BatchEntry<'_>],
    sender: Option<Arc<Sender>>,
) -> Option<Result<Vec<BatchOutcome>, Refusal>> {
    if !is_ready_inside(broker) {
        return None;
    }

    let account = Account::inside(broker, sender.as_deref());
    let caller = Caller { account, address: INSIDE.ip(), user: None, is_checked: true };
    Some(match begin(broker, caller, entries) {
        Err(refusal) => Err(refusal),
        Ok(Begun::Appended(mut progress)) => {
            let commit = progress.commit(broker);
            progress.finish(commit).await
        }
        Ok(Begun::Blocked(rest)) => Box::pin(rest.finish(broker.clone(), threads.clone())).await,
    })
}

/// The state of a request after the work on the calling thread.
enum Begun {
    Appended(Progress),
    Blocked(Box<Rest>),
}

/// A request that continues on a thread that may block.
struct Rest {
    caller: Caller,
    progress: Progress,
    /// The encoded entries that have no outcome yet.
    body: Vec<u8>,
}

fn begin_request(context: &Context<'_>) -> Result<Begun, Refusal> {
    let Context { broker, peer, request, principal, .. } = *context;
    takes_super(context, "only a super user can store Kafka records")?;
    let entries = append_batches::decode(&request.body).map_err(malformed)?;

    let caller = Caller {
        account: Account::of(broker, peer, principal, request),
        address: peer.remote.ip(),
        user: principal.filter(|user| !user.is_member()).map(|user| user.name().to_owned()),
        is_checked: enforcement::is_checked(request),
    };
    begin(broker, caller, &entries)
}

fn begin(broker: &Broker, caller: Caller, entries: &[BatchEntry<'_>]) -> Result<Begun, Refusal> {
    // A proxy that gets this code reads the level again.
    broker
        .store
        .level()
        .require(Feature::WholeBatches)
        .map_err(|too_low| Refusal::new(ReplyCode::RequestCodeNotSupported, too_low.to_string()))?;
    checks::accepts_sends(&broker.config.load())?;

    let mut progress = Progress::new(entries.len());
    step::advance(broker, &caller, entries, &mut progress, Access::Cached);

    let rest = &entries[progress.outcomes.len()..];
    if rest.is_empty() {
        return Ok(Begun::Appended(progress));
    }
    let body = append_batches::encode(rest).map_err(malformed)?;
    Ok(Begun::Blocked(Box::new(Rest { caller, progress, body })))
}

impl Rest {
    async fn finish(
        self: Box<Self>,
        broker: Arc<Broker>,
        threads: Arc<Threads>,
    ) -> Result<Vec<BatchOutcome>, Refusal> {
        let for_work = broker.clone();
        let work = move || {
            let Self { caller, mut progress, body } = *self;
            let entries = append_batches::decode(&body).map_err(malformed)?;
            step::advance(&for_work, &caller, &entries, &mut progress, Access::Blocking);
            Ok(progress)
        };

        // Producers must not wait for the memory that consumers hold.
        let mut progress = threads.run(0, work, |_| 0).await?;
        let commit = progress.commit(&broker);
        progress.finish(commit).await
    }
}

fn malformed(error: GroupError) -> Refusal {
    illegal(error.to_string())
}
