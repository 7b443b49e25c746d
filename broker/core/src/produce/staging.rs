//! Serves CHANGE_STAGING and READ_STAGED: stages the batches of Kafka transactions, and copies them
//! into their partitions. The proxy decides each step; `kafka::transactions` has the protocol.

mod change;
mod pieces;

use std::sync::Arc;

use broker_state::compaction::catch_up;
use broker_state::error::{illegal, unreadable};
use protocol::enforcement;
use protocol::frame::Command;
use protocol::kafka::producers_topic;
use protocol::kafka::staging::{self, Change, Read, STEP_BYTES_MAX};
use protocol::reply::{Refusal, ReplyCode};
use remoting::outbox::Outbox;
use serde::de::DeserializeOwned;

use super::group::{Commit, until_committed};
use super::read_key::{queue_of_key, until_confirmed};
use crate::access::permit::takes_super;
use crate::access::quotas::sends::Account;
use crate::answer::{Context, Outcome, done, later, until_kept};
use crate::broker::Broker;
use crate::producers;
use crate::threads::READ_BYTES;
use change::{Applied, Client};
use pieces::{Found, Pieces};

/// Limits the response to a read without bodies. Fewer pieces follow a stored state.
const DESCRIBED_MAX: usize = 64;

/// Code 300271. The response waits for the disk and the replicas as that of a send does.
pub fn change(context: &Context<'_>, out: &mut Outbox) {
    let Context { broker, peer, principal, request, .. } = *context;
    let (change, batches) = match decode::<Change>(context) {
        Ok(decoded) => decoded,
        Err(refusal) => return out.now.refuse(context.to, &refusal),
    };
    let account = Account::of(broker, peer, principal, request).map(Account::of_kafka);
    let is_checked = enforcement::is_checked(request);
    let client = Client { account, address: peer.remote.ip(), is_checked };

    if !change::reads(&change, &batches) && has_keys(broker, &change.key) {
        return match change::apply(broker, &client, change, &batches) {
            Ok(applied) => match respond(broker, applied) {
                (reply, None) => out.now.answer(context.to, reply),
                (reply, commit) => later(context, out, when_committed(reply, commit)),
            },
            Err(refusal) => out.now.refuse(context.to, &refusal),
        };
    }

    let owned = Vec::from_iter(batches.iter().map(Found::copy_of));
    let broker = broker.clone();
    let threads = context.threads.clone();
    later(context, out, async move {
        let writer = broker.clone();
        let work = move || {
            load_keys(&writer, &change.key)?;
            change::apply(&writer, &client, change, &Vec::from_iter(owned.iter().map(Found::batch)))
        };
        let applied = threads.run(READ_BYTES, work, |_| 0).await?;
        let (reply, commit) = respond(&broker, applied);
        when_committed(reply, commit).await
    });
}

/// Code 300272. Like the read of a key, it includes unconfirmed pieces, and waits for their commit.
pub fn read(context: &Context<'_>, out: &mut Outbox) {
    let broker = context.broker.clone();
    let threads = context.threads.clone();
    let request = decode::<Read>(context).map(|(request, _)| request);

    later(context, out, async move {
        let request = request?;
        let key = request.key.clone();
        let reader = broker.clone();
        let reserved = if request.takes_bodies { READ_BYTES } else { 0 };
        let work = move || {
            let found = find(&reader, request)?;
            let batches = Vec::from_iter(found.iter().map(Found::batch));
            Ok((staging::encode(&(), &batches), !batches.is_empty()))
        };
        let (body, has_batches) = threads.run(reserved, work, |found| found.0.len()).await?;

        let end = broker.store.appended_position();
        if has_batches && let Some(committed) = until_confirmed(&broker, Some(&key), end)? {
            until_kept(committed, true).await?;
        }
        Ok(done().with_body(body))
    });
}

fn decode<'a, T: DeserializeOwned>(
    context: &Context<'a>,
) -> Result<(T, Vec<staging::Batch<'a>>), Refusal> {
    takes_super(context, "only a super user can store Kafka records")?;
    let request = context.request;
    staging::decode(&request.body)
        .ok_or_else(|| illegal(format!("the body of request {} is malformed", request.code)))
}

/// The queues that have a producer's state and its pieces, as far as their topics exist.
fn queues(broker: &Broker, key: &str) -> impl Iterator<Item = store::QueueRef> {
    let state = queue_of_key(broker, &producers_topic(&broker.config.load().name), key).ok();
    let pieces = Pieces::of(broker, key).ok().flatten().map(|pieces| pieces.queue);
    state.into_iter().chain(pieces)
}

/// Whether the conditions of a change can be checked without the disk.
fn has_keys(broker: &Broker, key: &str) -> bool {
    broker.producers.is_caught_up()
        && queues(broker, key).all(|queue| broker.state.compaction.is_loaded(&broker.store, queue))
}

/// It blocks.
fn load_keys(broker: &Broker, key: &str) -> Result<(), Refusal> {
    producers::catch_up(broker)?;
    for queue in queues(broker, key) {
        let keys = broker.state.compaction.keys(queue);
        catch_up(&broker.store, queue, &keys, || !broker.shutdown.is_cancelled())
            .map_err(unreadable)?;
    }
    Ok(())
}

fn respond(broker: &Arc<Broker>, applied: Applied) -> (Command<'static>, Option<Commit>) {
    let Applied { changed, end, replicas, traced } = applied;
    let reply = done().with_body(staging::encode(&changed, &[]));
    (reply, until_committed(broker, end, false, replicas, traced))
}

async fn when_committed(reply: Command<'static>, commit: Option<Commit>) -> Outcome {
    let Some(commit) = commit else { return Ok(reply) };
    match commit.await? {
        ReplyCode::Success => Ok(reply),
        code => {
            Err(Refusal::new(code, "the group was stored, but not flushed or replicated in time"))
        }
    }
}

/// It blocks.
fn find(broker: &Broker, request: Read) -> Result<Vec<Found>, Refusal> {
    let Read { key, number, pieces: indexes, takes_bodies } = request;
    let Some(pieces) = Pieces::of(broker, &key)? else { return Ok(Vec::new()) };
    if takes_bodies {
        return pieces.read_step(number, indexes, (STEP_BYTES_MAX, usize::MAX));
    }

    let mut described = Vec::new();
    for index in indexes.take(DESCRIBED_MAX) {
        let (born_host, records) = match pieces.read(number, index) {
            Ok(Some(piece)) => (piece.born_host, piece.records),
            Ok(None) => break,
            // The transaction must still be able to abort.
            Err(_) if pieces.has(number, index) => (broker.store_host, 0),
            Err(refusal) => return Err(refusal),
        };
        described.push(Found { born_host, records, has_labels: false, body: bytes::Bytes::new() });
    }
    Ok(described)
}
