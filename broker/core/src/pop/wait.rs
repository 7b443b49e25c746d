//! Long polling of pops: waits until messages arrive, invisible ones are due, or the time is up.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use broker_state::error::unreadable;
use broker_state::pops::ledger::Ledger;
use broker_state::pops::message_groups::Step;
use broker_state::pops::wait_queues::Ticket;
use broker_state::pops::{Kind, PopQueue, PopSubscription};
use broker_state::segments;
use futures_util::future::BoxFuture;
use protocol::header::pop::NotificationReply;
use protocol::reply::{Refusal, ReplyCode};
use remoting::budget::{Purpose, run_blocking};
use remoting::clock;
use remoting::process::Shutdown;
use store::{Access, Limits};

use super::batch::{Cold, ColdRead};
use super::take::{Attempt, Pop, PopReply, SCAN_MAX};
use super::{order, selection};
use crate::access::quotas::deliveries;
use crate::access::waiting::Waiter;
use crate::broker::Broker;
use crate::consume::cold::{self, Allowance};
use crate::consume::readable::Readable;
use crate::threads::READ_BYTES;

/// After this many attempts have found cold messages, the next one runs on a thread that may block.
pub(super) const COLD_MAX: u32 = 3;
/// The pause before another attempt when a message is due but cannot be delivered.
pub(super) const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The longest pause between two attempts.
const SLEEP_MAX: Duration = Duration::from_secs(3600);

/// Whether a pop would deliver a message.
pub(super) enum Availability {
    Now,
    /// Not now. A message may become available after `due_in_ms`.
    Later {
        due_in_ms: Option<i64>,
    },
}

impl Pop {
    /// The offsets from `next` on that may be delivered; `None` for all. An ordered pop of a moved
    /// queue stops at a segment of another broker, until `moved::sync` reports that the group has
    /// finished that segment.
    fn range_in_order(&self, kind: Kind, queue_id: i32, next: i64) -> Option<Range<i64>> {
        // The reports are about the group, so an instance cannot wait for them.
        let is_static = self.order
            && kind == Kind::Topic
            && self.topic.mapping.is_some()
            && self.subscription.instance.is_none();
        let topic = is_static.then(|| self.broker.state.topics.made(&self.topic.name))??;
        let own =
            segments::find(topic.segments(queue_id), next).filter(|segment| topic.is_own(segment));
        Some(own.map_or(next..next, |segment| next.max(segment.start)..segment.end))
    }

    pub(super) fn room_in_order(&self, kind: Kind, queue_id: i32, next: i64) -> usize {
        let range = self.range_in_order(kind, queue_id, next);
        range.and_then(|range| usize::try_from(range.end - range.start).ok()).unwrap_or(usize::MAX)
    }

    pub(super) fn end_in_order(&self, kind: Kind, queue_id: i32, next: i64) -> i64 {
        self.range_in_order(kind, queue_id, next).map_or(i64::MAX, |range| range.end)
    }

    pub(super) fn room_in(&self, pop_queue: &PopQueue, ledger: &Ledger) -> usize {
        self.room_in_order(pop_queue.kind, pop_queue.queue_id, ledger.next())
    }

    /// Checks whether a message is available, without taking it.
    pub(super) fn has_message(&self) -> Result<Availability, Refusal> {
        if self.subscription.is_gone() {
            return Ok(Availability::Later { due_in_ms: None });
        }

        let now_ms = clock::now_ms();
        let is_by_group = self.is_by_group() && !selection::requests_differ(self, now_ms);
        let lanes = selection::lanes(self, now_ms);
        let lanes = lanes.as_ref();
        let mut due_ms: Option<i64> = None;
        let own = Some(self.topic.clone());
        for (kind, topic) in [(Kind::Topic, own), (Kind::Retry, self.retry_topic())] {
            let Some(topic) = topic else { continue };
            let queues = match self.queue_id {
                queue_id @ 0.. if kind == Kind::Topic => queue_id..queue_id + 1,
                _ => 0..topic.readable_count(),
            };

            let mut pop_queues = Vec::new();
            for queue_id in queues.filter(|queue_id| topic.holds(*queue_id)) {
                if let Some(pop_queue) = self.subscription.pop_queue((kind, queue_id)) {
                    pop_queues.push((pop_queue, true));
                    continue;
                }
                let queue = topic.queue(&self.broker.store, queue_id)?;
                // If finding the start needs the disk, the queue has messages.
                let start = self.start(&topic, kind, queue_id, queue, Access::Cached)?;
                if start.is_none_or(|start| start < self.broker.store.max_offset(queue)) {
                    return Ok(Availability::Now);
                }
            }

            if self.queue_id < 0 || kind == Kind::Retry {
                // Queues that are no longer readable may still have messages in flight.
                let narrowed = self.subscription.pop_queues_from(kind, topic.readable_count());
                pop_queues.extend(narrowed.into_iter().map(|pop_queue| (pop_queue, false)));
            }

            for (pop_queue, is_readable) in pop_queues {
                let end = self.broker.store.max_offset(pop_queue.queue);
                let ledger = pop_queue.ledger.lock();
                let step =
                    is_by_group.then(|| order::step(self, lanes, &pop_queue, &ledger, now_ms, 1));
                let (offer, ledger_due_ms) = match step {
                    Some(Step::Deliver(plan)) => (plan.offer, ledger.next_visible_ms(now_ms)),
                    Some(Step::Release(_)) => return Ok(Availability::Now),
                    // Only a pop reads the message groups.
                    Some(Step::Read(_)) | None => {
                        let offer = selection::offer(self, lanes, &pop_queue, &ledger, now_ms, 1);
                        (offer, ledger.due_ms(now_ms))
                    }
                };
                let is_readable = is_readable && self.room_in(&pop_queue, &ledger) > 0;
                let fresh = is_readable && offer.fresh > 0 && ledger.next() < end;

                let group = &self.subscription.group;
                let allowance =
                    || cold::allowance(&self.broker, group, pop_queue.queue, ledger.next());
                let allowed_ms = match fresh.then(allowance) {
                    _ if !offer.again.is_empty() => return Ok(Availability::Now),
                    Some(Allowance::Wait(wait_ms)) => Some(now_ms + wait_ms),
                    Some(_) => return Ok(Availability::Now),
                    None => None,
                };
                due_ms = [due_ms, allowed_ms, ledger_due_ms].into_iter().flatten().min();
            }
        }
        Ok(Availability::Later { due_in_ms: due_ms.map(|due_ms| due_ms - now_ms) })
    }

    fn stops_waiting(&self) -> bool {
        self.wait_ms <= 0
            || self.broker.shutdown.is_cancelled()
            || self.subscription.is_gone()
            || self.is_outdated()
    }

    /// Whether a message is available, now or before the time is up.
    pub async fn watch(self) -> Result<NotificationReply, Refusal> {
        let wait_queue = self.wait_queue();
        let mut ticket: Option<Ticket> = None;
        let wait = Duration::from_millis(u64::try_from(self.wait_ms).unwrap_or(0));
        let mut time_up = std::pin::pin!(tokio::time::sleep(wait));
        let shutdown = self.broker.shutdown.clone();

        loop {
            let mut arrived = std::pin::pin!(wait_queue.arrived.notified());
            arrived.as_mut().enable();
            let (has_msg, due_in_ms) = match self.has_message()? {
                Availability::Now => (true, None),
                Availability::Later { due_in_ms } => (false, due_in_ms),
            };
            if has_msg || self.stops_waiting() {
                return Ok(NotificationReply { has_msg, polling_full: false });
            }

            if ticket.is_none() {
                let all = &self.broker.state.pops.waiting;
                let here_max = self.broker.config.load().pop_polling_size;
                ticket = Ticket::take(all, here_max, &self.subscription, &wait_queue, true);
                if ticket.is_none() {
                    return Ok(NotificationReply { has_msg, polling_full: true });
                }
                continue;
            }

            let tries_again = tokio::select! {
                () = arrived => true,
                () = tokio::time::sleep(until_due(due_in_ms)) => true,
                () = &mut time_up => false,
                () = shutdown.cancelled() => false,
            };
            if !tries_again {
                return Ok(NotificationReply { has_msg, polling_full: false });
            }
        }
    }

    /// Takes messages, or waits for them until the time is up or `gone` resolves. Dropping this
    /// future instead would hide the messages that it has just taken.
    pub(crate) async fn serve(
        self,
        waiter: Waiter,
        gone: impl Future<Output = ()>,
    ) -> Result<PopReply, Refusal> {
        Arc::new(self).wait(waiter, gone).await
    }

    /// Like `serve`, for a proxy in this process. The future is boxed, so that it is compiled in
    /// this crate.
    pub fn serve_inside(self, gone: &Shutdown) -> BoxFuture<'_, Result<PopReply, Refusal>> {
        Box::pin(self.serve(Waiter::default(), gone.cancelled()))
    }

    async fn wait(
        self: Arc<Self>,
        waiter: Waiter,
        gone: impl Future<Output = ()>,
    ) -> Result<PopReply, Refusal> {
        let mut gone = std::pin::pin!(gone);
        let wait_queue = self.wait_queue();
        let mut ticket: Option<Ticket> = None;
        let wait_max = Duration::from_millis(u64::try_from(self.wait_ms).unwrap_or(0));
        let mut time_up = std::pin::pin!(tokio::time::sleep(wait_max));

        let shutdown = self.broker.shutdown.clone();
        let mut full = false;
        let mut cold_attempts = 0;

        loop {
            let PopSubscription { group, topic, .. } = &*self.subscription;
            wait_for_quota(&self.broker, group, topic, &mut time_up, &mut gone).await?;

            let mut arrived = std::pin::pin!(wait_queue.arrived.notified());
            // Register before the attempt, so that no arrival is missed.
            arrived.as_mut().enable();

            let PopSubscription { group, topic, .. } = &*self.subscription;
            // This request may have been woken in place of one that may take the message.
            waiter.check(&self.broker, group, topic).inspect_err(|_| wait_queue.wake())?;

            let attempt = if cold_attempts < COLD_MAX {
                self.try_take(Access::Cached)
            } else {
                self.try_take_blocking().await
            };

            let (due_in_ms, more, mut reply) = match attempt? {
                Attempt::Found(reply) => {
                    self.wake_next(&reply);
                    if let Some(ticket) = ticket {
                        ticket.served();
                    }
                    return Ok(reply);
                }
                Attempt::Cold(cold) => {
                    cold_attempts += 1;
                    warm(&self.broker, cold).await?;
                    continue;
                }
                Attempt::Nothing { due_in_ms, more, reply } => (due_in_ms, more, reply),
            };

            if full {
                reply.code = ReplyCode::PollingFull;
                return Ok(reply);
            }
            if self.stops_waiting() {
                return Ok(reply);
            }

            if ticket.is_none() {
                // Only a request with the same attempt id can take an ordered delivery again, so it
                // must be woken itself. So must a request whose filter differs from another one.
                let particular = self.order && self.attempt != 0
                    || selection::requests_differ(&self, clock::now_ms());
                let all = &self.broker.state.pops.waiting;
                let here_max = self.broker.config.load().pop_polling_size;
                ticket = Ticket::take(all, here_max, &self.subscription, &wait_queue, particular);
                full = ticket.is_none();
                // Try again, for messages that arrived before this request was counted as waiting.
                continue;
            }

            // Other requests may take messages without waking this one. If they use the same
            // invisible time, these messages are not due before that time has passed.
            let recheck_after = until_due(Some(self.invisible_ms)).max(RETRY_PAUSE);
            let tries_again = tokio::select! {
                biased;
                () = &mut gone => false,
                () = &mut time_up => false,
                () = arrived => true,
                () = tokio::task::yield_now(), if more => true,
                () = tokio::time::sleep(until_due(due_in_ms).min(recheck_after)) => true,
                () = shutdown.cancelled() => false,
            };
            if !tries_again {
                return Ok(reply);
            }
        }
    }

    /// Makes an attempt on a thread that may block, for messages that are evicted again before they
    /// can be taken.
    async fn try_take_blocking(self: &Arc<Self>) -> Result<Attempt, Refusal> {
        let pop = self.clone();
        let take = move || pop.try_take(Access::Blocking);
        let attempt = run_blocking(Purpose::BrokerReads, READ_BYTES, false, take);
        attempt.await.unwrap_or_else(|_| Err(broker_state::error::defect()))
    }
}

/// Waits until the quota of the group allows a pop. A cancelled pop must not spend that quota.
pub(super) async fn wait_for_quota(
    broker: &Broker,
    group: &str,
    topic: &str,
    time_up: impl Future<Output = ()>,
    gone: impl Future<Output = ()>,
) -> Result<(), Refusal> {
    tokio::select! {
        biased;
        () = deliveries::turn(broker, group, topic) => Ok(()),
        () = time_up => Err(Refusal::new(ReplyCode::PollingTimeout, "the group's quota is used up")),
        () = gone => Err(Refusal::new(ReplyCode::PollingTimeout, "the pop was cancelled")),
    }
}

/// Reads cold messages into memory. An error ends the pop here: the next attempt would wait for an
/// unreachable object store with the ledger locked, and block every thread that needs the ledger.
pub(super) async fn warm(broker: &Arc<Broker>, cold: Cold) -> Result<(), Refusal> {
    let broker = broker.clone();
    let read = run_blocking(Purpose::BrokerReads, READ_BYTES, false, move || -> io::Result<()> {
        for ColdRead { queue, offset, count } in cold {
            let bytes = broker.config.load().pull_bytes_max;
            let limits = Limits { messages: count, bytes, scan: SCAN_MAX };
            Readable::new(&broker, queue).read(offset, limits, Access::Blocking, store::All)?;
        }
        Ok(())
    });
    read.await.unwrap_or_else(|defect| Err(io::Error::other(defect))).map_err(unreadable)
}

/// The pause before the next attempt, if a message was due in `due_in_ms` at the last one.
pub(super) fn until_due(due_in_ms: Option<i64>) -> Duration {
    match due_in_ms {
        None => SLEEP_MAX,
        // The message was due, but the order or a limit prevented its delivery.
        Some(..=0) => RETRY_PAUSE,
        Some(due_in_ms) => Duration::from_millis(due_in_ms.unsigned_abs()).min(SLEEP_MAX),
    }
}
