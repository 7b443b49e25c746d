//! Code 300163, for Kafka's share groups: settles earlier deliveries, and pops many queues at once.
//!
//! The ledgers, the redeliveries and the dead letters are those of every pop. This request only has
//! larger limits, and names messages by ranges of offsets instead of receipt handles.

mod settle;
mod sources;

use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use broker_state::error::{defect, invalid};
use broker_state::pops::wait_queues::Ticket;
use protocol::header::Empty;
use protocol::name;
use protocol::pop_queues::{PopQueues, PopQueuesReply, RECORDS_MAX};
use protocol::read_queues::WAIT_MAX_MS;
use protocol::reply::Refusal;
use remoting::blocking::spawn_blocking;
use remoting::outbox::{Chunk, Outbox};
use store::Access;
use tokio::time::Sleep;

use super::take::INVISIBLE_MS;
use super::wait::{COLD_MAX, RETRY_PAUSE, until_due, warm};
use crate::access::permit::takes_super;
use crate::access::quotas::deliveries;
use crate::answer::Context;
use crate::broker::Broker;
use sources::{Attempt, Sources, Waiting};

/// Limit (Kafka): Records that one ShareFetch takes from one broker group. The last record may
/// exceed it.
const BYTES_MAX: u32 = 4 << 20;
/// The pause between the attempts of a request that exceeds the limit of waiting pops.
const CROWDED_PAUSE: Duration = Duration::from_millis(100);

pub fn serve(context: &Context<'_>, out: &mut Outbox) {
    let request = match check(context) {
        Ok(request) => request,
        Err(refusal) => return out.now.refuse(context.to, &refusal),
    };

    let to = if request.wait_ms > 0 { context.to.polling() } else { context.to };
    let broker = context.broker.clone();
    out.later(async move {
        let mut chunk = Chunk::default();
        match answer(broker, request).await {
            Ok(reply) => chunk.reply(to, &Empty {}, &reply.encode()),
            Err(refusal) => chunk.refuse(to, &refusal),
        }
        chunk
    });
}

/// Reads the request, and reduces its numbers to their limits.
fn check(context: &Context<'_>) -> Result<PopQueues, Refusal> {
    takes_super(context, "only a super user can act for a Kafka group")?;
    let request: PopQueues = context.body()?;
    name::check_group(&request.group).map_err(invalid)?;
    settle::check(&request.settlements)?;

    Ok(PopQueues {
        invisible_ms: request.invisible_ms.clamp(*INVISIBLE_MS.start(), *INVISIBLE_MS.end()),
        wait_ms: request.wait_ms.min(WAIT_MAX_MS),
        records_max: request.records_max.min(RECORDS_MAX),
        bytes_max: request.bytes_max.clamp(1, BYTES_MAX),
        ..request
    })
}

async fn answer(broker: Arc<Broker>, mut request: PopQueues) -> Result<PopQueuesReply, Refusal> {
    let wait = Duration::from_millis(request.wait_ms.into());
    let time_up = tokio::time::sleep(wait);
    let settled = settle::all(&broker, &mut request).await?;

    // A group that has spent its quota gets no messages, and no error.
    let group = request.group.clone();
    if request.topics.is_empty()
        || deliveries::turn_within(&broker, &group, "", wait).await.is_err()
    {
        return Ok(PopQueuesReply { settled, ..PopQueuesReply::default() });
    }

    let portion = deliveries::portion(&broker, &group, "");
    request.records_max = request.records_max.min(portion.messages.try_into().unwrap_or(u32::MAX));
    request.bytes_max = request.bytes_max.min(portion.bytes.try_into().unwrap_or(u32::MAX));

    let mut sources = Sources::new(&broker, request);
    if sources.lacks_start() {
        (sources, ()) = on_thread(sources, Sources::fix_starts).await?;
    }

    let (mut sources, mut attempt) = try_take(sources).await?;
    if !attempt.has_found() && !wait.is_zero() {
        (sources, attempt) = wait_and_take(sources, &group, time_up).await?;
    }
    if !attempt.parts.is_empty() {
        sources.wake_others();
    }

    let Attempt { parts, is_available, .. } = attempt;
    Ok(PopQueuesReply { settled, parts, failed_queues: sources.failed, is_available })
}

/// Repeats the attempt after each change of a queue, until it finds messages or the time is up.
async fn wait_and_take(
    mut sources: Sources,
    group: &str,
    time_up: Sleep,
) -> Result<(Sources, Attempt), Refusal> {
    let mut time_up = pin!(time_up);
    let shutdown = sources.broker.shutdown.clone();
    let Waiting { wait_queues, tickets, is_crowded } = sources.begin_waiting();

    // Other requests may take messages without waking this one. These messages are not due before
    // the invisible time has passed.
    let recheck_after = if is_crowded {
        CROWDED_PAUSE
    } else {
        until_due(Some(sources.invisible_ms)).max(RETRY_PAUSE)
    };

    let broker = sources.broker.clone();
    let attempt = loop {
        tokio::select! {
            biased;
            () = deliveries::turn(&broker, group, "") => {}
            () = &mut time_up => break Attempt::default(),
        }

        // Register before the attempt, so that no arrival is missed.
        let notified = wait_queues.iter().map(|queue| Box::pin(queue.arrived.notified()));
        let mut arrivals: Vec<_> = notified.collect();
        for arrival in &mut arrivals {
            arrival.as_mut().enable();
        }

        let attempt;
        (sources, attempt) = try_take(sources).await?;
        if attempt.has_found() {
            break attempt;
        }

        let arrived = std::future::poll_fn(|task| {
            let is_ready =
                arrivals.iter_mut().any(|arrival| arrival.as_mut().poll(task).is_ready());
            if is_ready { Poll::Ready(()) } else { Poll::Pending }
        });
        let due_in_ms = attempt.due_ms.map(|due_ms| due_ms - attempt.now_ms);
        let tries_again = tokio::select! {
            biased;
            () = &mut time_up => false,
            () = shutdown.cancelled() => false,
            () = arrived => true,
            () = tokio::task::yield_now(), if attempt.more => true,
            () = tokio::time::sleep(until_due(due_in_ms).min(recheck_after)) => true,
        };
        if !tries_again {
            break attempt;
        }
    };

    // A wake-up that this request has not used was passed on when its future was dropped.
    tickets.into_iter().for_each(Ticket::served);
    Ok((sources, attempt))
}

/// Makes one attempt. It reads from the disk only if it has nothing else to return.
async fn try_take(mut sources: Sources) -> Result<(Sources, Attempt), Refusal> {
    for _ in 0..COLD_MAX {
        let mut attempt = sources.attempt(Access::Cached);
        let Some(cold) = attempt.cold.take().filter(|_| !attempt.has_found()) else {
            return Ok((sources, attempt));
        };
        if let Err(refusal) = warm(&sources.broker, cold.reads).await {
            sources.fail(cold.place, &refusal);
            let attempt = sources.attempt(Access::Cached);
            return Ok((sources, attempt));
        }
    }
    on_thread(sources, |sources| sources.attempt(Access::Blocking)).await
}

/// Works with the sources on a thread that may block.
async fn on_thread<T: Send + 'static>(
    mut sources: Sources,
    work: impl FnOnce(&mut Sources) -> T + Send + 'static,
) -> Result<(Sources, T), Refusal> {
    let working = spawn_blocking(move || {
        let output = work(&mut sources);
        (sources, output)
    });
    working.await.map_err(|_| defect())
}
