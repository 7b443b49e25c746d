//! Pops for one client from the lite topics that it subscribes to, in order within each.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use broker_state::clients::CLIENT_ID_BYTES_MAX;
use broker_state::pops::{Kind, WAITING_MAX};
use bytes::Bytes;
use protocol::body::Passage;
use protocol::header::lite::{PopLiteMessage, PopLiteMessageReply};
use protocol::header::pop::NotificationReply;
use protocol::header::pop::ORDER_REVIVE_QUEUE;
use protocol::light;
use protocol::perm;
use protocol::reply::{Refusal, ReplyCode};
use remoting::blocking::spawn_blocking;
use remoting::clock;
use store::Access;
use tracing::warn;

use super::batch::{Cold, PopBatch};
use super::member::user_of;
use super::take::{ANSWER_EARLIER_MS, INVISIBLE_MS, MESSAGES_MAX, Pop, WAIT_MS_MAX, count};
use super::wait::{Availability, COLD_MAX, RETRY_PAUSE, until_due, wait_for_quota, warm};
use crate::access::waiting::{Waiter, disabled};
use crate::answer::Context;
use crate::broker::Broker;
use crate::consume::filter::{MessageFilter, Tags};
use crate::lite::Rules;
use crate::lite::bound::{group, readable_parent};
use crate::lite::inbox::Inbox;
use crate::traces;
use broker_state::consumer::Consumer;

/// A lite pop request that has passed validation.
#[derive(Debug)]
pub struct LitePop {
    broker: Arc<Broker>,
    client: String,
    group: String,
    parent: String,
    max: usize,
    invisible_ms: i64,
    wait_ms: i64,
    attempt: u32,
    retry_max: i32,
    recorded: Option<Arc<Consumer>>,
}

/// The response to a lite pop.
#[derive(Debug)]
pub struct LitePopReply {
    pub code: ReplyCode,
    pub header: PopLiteMessageReply,
    pub slices: Vec<Bytes>,
}

enum Attempt {
    Found(LitePopReply),
    Nothing { due_in_ms: Option<i64> },
    Cold(Cold),
}

impl LitePop {
    /// Applies the stock broker's rules, in its order.
    pub fn check(context: &Context<'_>, request: &PopLiteMessage) -> Result<Self, Refusal> {
        let broker = context.broker;
        let config = broker.config.load();
        let ip = config.advertised_ip;
        let PopLiteMessage { client_id, consumer_group, topic, .. } = request;
        let deny = |remark: String| Err(Refusal::new(ReplyCode::NoPermission, remark));

        if !perm::may_read(config.permission) {
            return deny(format!("the broker[{ip}] pop message is forbidden"));
        }
        if request.max_msg_num > MESSAGES_MAX {
            let remark = format!("the broker[{ip}] pop message's num is greater than 32");
            return Err(Refusal::new(ReplyCode::InvalidParameter, remark));
        }

        readable_parent(broker, topic)?;
        let is_recorded = broker.state.topics.made(topic).is_some_and(|it| it.records_deliveries);
        let consumer =
            || Consumer::new(client_id, user_of(context, request.client_user.as_deref()));
        let group_config = group(broker, consumer_group)?;
        if !group_config.consume_enable {
            return Err(disabled(consumer_group));
        }
        Rules(&group_config).check_parent(topic)?;
        if client_id.is_empty() || client_id.len() > CLIENT_ID_BYTES_MAX {
            let remark = format!("clientId must be 1 to {CLIENT_ID_BYTES_MAX} bytes long");
            return Err(Refusal::new(ReplyCode::InvalidParameter, remark));
        }

        let attempt = request.attempt_id.as_deref().filter(|attempt| !attempt.is_empty());
        Ok(Self {
            broker: broker.clone(),
            client: client_id.clone(),
            group: consumer_group.clone(),
            parent: topic.clone(),
            max: usize::try_from(request.max_msg_num).unwrap_or(0).max(1),
            invisible_ms: request.invisible_time.clamp(*INVISIBLE_MS.start(), *INVISIBLE_MS.end()),
            wait_ms: request.poll_time.min(WAIT_MS_MAX).saturating_sub(ANSWER_EARLIER_MS),
            attempt: attempt.map_or(0, |attempt| crc32fast::hash(attempt.as_bytes()).max(1)),
            retry_max: group_config.retry_max_times,
            recorded: is_recorded.then(|| Arc::new(consumer())),
        })
    }

    /// Whether the client wants to wait for messages.
    pub fn waits(&self) -> bool {
        self.wait_ms > 0
    }

    /// The inbox of this client. It is replaced when the client reports its subscriptions.
    fn inbox(&self) -> Result<Arc<Inbox>, Refusal> {
        let now_ms = clock::now_ms();
        let inbox = self.broker.lite.inbox(&self.client, &self.group, &self.parent, now_ms);
        inbox.ok_or_else(|| {
            Refusal::new(ReplyCode::SystemBusy, "too many clients are consuming lite topics")
        })
    }

    /// The same request for one queue.
    fn pop_of(&self, queue: &str) -> Result<Pop, Refusal> {
        let broker = &self.broker;
        let subscription = broker.state.pops.subscription(&self.group, queue);
        subscription.is_recorded.store(self.recorded.is_some(), Ordering::Relaxed);
        Ok(Pop {
            generation: subscription.generation(),
            subscription,
            directing: None,
            lane: None,
            recorded: self.recorded.clone(),
            topic: broker.topic(queue)?,
            broker: broker.clone(),
            filter: MessageFilter::Tags(Tags::All),
            selector: None,
            passage: Passage::All,
            queue_id: light::QUEUE_ID,
            max: self.max,
            invisible_ms: self.invisible_ms,
            wait_ms: 0,
            from_start: false,
            order: true,
            attempt: self.attempt,
            retry_max: self.retry_max,
            priority_percent: 0,
            wants_replaced: false,
        })
    }

    /// Takes the messages that are available now. They share one pop time, by which they are
    /// acknowledged.
    fn try_take(&self, inbox: &Inbox, access: Access) -> Result<Attempt, Refusal> {
        let mut batch = PopBatch::within_quota(&self.broker, &self.group, &self.parent, access);
        let mut left = inbox.list.lock().begin(self.attempt, batch.now_ms);
        let mut failed = None;

        while left > 0
            && batch.messages.len() < self.max.min(batch.messages_max)
            && batch.bytes < batch.bytes_max
        {
            left -= 1;
            let Some(queue) = inbox.list.lock().take_first() else { break };
            let before = batch.messages.len();
            batch.due_ms = None;
            batch.is_held_back = false;

            let taken = self.pop_of(&queue).and_then(|pop| {
                pop.queue(&mut batch, Kind::Topic, &pop.topic, light::QUEUE_ID)?;
                pop.dead_letter(std::mem::take(&mut batch.dead));
                Ok(())
            });

            let mut list = inbox.list.lock();
            if batch.messages.len() > before {
                list.took(&queue, batch.now_ms);
            }
            if taken.is_err() || !batch.cold.is_empty() {
                list.put_back(queue);
                failed = taken.err();
                break;
            }

            // A message that is due but could not be taken is checked again after a pause.
            let soon_ms = batch.now_ms + RETRY_PAUSE.as_millis() as i64;
            let took = batch.messages.len() > before;
            let is_exact = |due_ms| took || batch.is_held_back && due_ms > batch.now_ms;
            let due_ms = batch
                .due_ms
                .map(|due_ms| if is_exact(due_ms) { due_ms } else { due_ms.max(soon_ms) });
            list.recheck_at(&queue, due_ms);
        }

        if batch.messages.is_empty() {
            if let Some(refusal) = failed {
                return Err(refusal);
            }
            if !batch.cold.is_empty() {
                return Ok(Attempt::Cold(batch.cold));
            }
            let due_ms = inbox.list.lock().due_ms();
            return Ok(Attempt::Nothing { due_in_ms: due_ms.map(|due_ms| due_ms - batch.now_ms) });
        }

        if let Some(refusal) = failed {
            warn!(client = self.client, %refusal, "a lite topic cannot be read now");
        }
        if !inbox.list.lock().is_empty() {
            // Wake another request of this client, or of its group.
            inbox.arrived.notify_one();
        }

        count(&self.broker, &self.group, &self.parent, batch.messages.len(), batch.bytes);
        traces::received(&self.group, &batch.slices);

        let times: Vec<String> =
            batch.messages.iter().map(|message| message.times.to_string()).collect();
        let mut reply = self.reply(ReplyCode::Success, batch.now_ms);
        reply.header.order_count_info = Some(times.join(";"));
        reply.slices = batch.slices;
        Ok(Attempt::Found(reply))
    }

    fn reply(&self, code: ReplyCode, now_ms: i64) -> LitePopReply {
        let header = PopLiteMessageReply {
            pop_time: now_ms,
            invisible_time: self.invisible_ms,
            revive_qid: ORDER_REVIVE_QUEUE,
            start_offset_info: None,
            msg_offset_info: None,
            order_count_info: Some(String::new()),
        };
        LitePopReply { code, header, slices: Vec::new() }
    }

    /// Whether a pop would deliver a message now. Like a pop, it removes queues without one from
    /// the inbox.
    fn has_message(&self, inbox: &Inbox) -> Result<bool, Refusal> {
        let now_ms = clock::now_ms();
        let queues = inbox.list.lock().look(now_ms);
        for _ in 0..queues {
            let Some(queue) = inbox.list.lock().take_first() else { break };
            let found = self.pop_of(&queue).and_then(|pop| pop.has_message());
            let Ok(Availability::Later { due_in_ms }) = found else {
                inbox.list.lock().put_back(queue);
                // This request may have been woken in place of a pop.
                inbox.arrived.notify_one();
                return found.map(|_| true);
            };
            let due_in_ms = due_in_ms.map(|_| until_due(due_in_ms).as_millis() as i64);
            inbox.list.lock().recheck_at(&queue, due_in_ms.map(|wait_ms| now_ms + wait_ms));
        }
        Ok(false)
    }

    /// Whether a message is available, now or before the time is up.
    pub async fn watch(self) -> Result<NotificationReply, Refusal> {
        let wait_max = Duration::from_millis(u64::try_from(self.wait_ms).unwrap_or(0));
        let mut time_up = std::pin::pin!(tokio::time::sleep(wait_max));
        let mut permit: Option<WaitPermit> = None;
        let shutdown = &self.broker.shutdown;

        loop {
            let inbox = self.inbox()?;
            let mut arrived = std::pin::pin!(inbox.arrived.notified());
            arrived.as_mut().enable();
            let has_msg = self.has_message(&inbox)?;
            if has_msg || !self.waits() {
                return Ok(NotificationReply { has_msg, polling_full: false });
            }

            if permit.as_ref().is_none_or(|permit| !Arc::ptr_eq(&permit.inbox, &inbox)) {
                permit = WaitPermit::take(&self.broker, &inbox);
                if permit.is_none() {
                    return Ok(NotificationReply { has_msg, polling_full: true });
                }
            }

            let due_in_ms = inbox.list.lock().due_ms().map(|due_ms| due_ms - clock::now_ms());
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

    /// Takes messages, or waits for them until the time is up or `gone` resolves.
    pub async fn serve(
        self,
        waiter: Waiter,
        gone: impl Future<Output = ()>,
    ) -> Result<LitePopReply, Refusal> {
        let this = Arc::new(self);
        let mut gone = std::pin::pin!(gone);
        let wait_max = Duration::from_millis(u64::try_from(this.wait_ms).unwrap_or(0));
        let mut time_up = std::pin::pin!(tokio::time::sleep(wait_max));

        let shutdown = this.broker.shutdown.clone();
        let mut permit: Option<WaitPermit> = None;
        let mut cold_attempts = 0;

        loop {
            wait_for_quota(&this.broker, &this.group, &this.parent, &mut time_up, &mut gone)
                .await?;
            let inbox = this.inbox()?;
            let mut arrived = std::pin::pin!(inbox.arrived.notified());
            // Register before the attempt, so that no arrival is missed.
            arrived.as_mut().enable();

            // This request may have been woken in place of one that may take the message.
            let allowed = waiter.check(&this.broker, &this.group, &this.parent);
            allowed.inspect_err(|_| inbox.arrived.notify_one())?;

            let attempt = if cold_attempts < COLD_MAX {
                this.try_take(&inbox, Access::Cached)
            } else {
                let pop = this.clone();
                let inbox = inbox.clone();
                let attempt = spawn_blocking(move || pop.try_take(&inbox, Access::Blocking));
                attempt.await.unwrap_or_else(|_| Err(broker_state::error::defect()))
            };

            let due_in_ms = match attempt? {
                Attempt::Found(reply) => return Ok(reply),
                Attempt::Cold(cold) => {
                    cold_attempts += 1;
                    warm(&this.broker, cold).await?;
                    continue;
                }
                Attempt::Nothing { due_in_ms } => due_in_ms,
            };

            let empty_reply = |code| Ok(this.reply(code, clock::now_ms()));
            if !this.waits() || shutdown.is_cancelled() {
                return empty_reply(ReplyCode::PollingTimeout);
            }
            if permit.as_ref().is_none_or(|permit| !Arc::ptr_eq(&permit.inbox, &inbox)) {
                permit = WaitPermit::take(&this.broker, &inbox);
                if permit.is_none() {
                    return empty_reply(ReplyCode::PollingFull);
                }
            }

            let tries_again = tokio::select! {
                biased;
                () = &mut gone => false,
                () = &mut time_up => false,
                () = arrived => true,
                () = tokio::time::sleep(until_due(due_in_ms)) => true,
                () = shutdown.cancelled() => false,
            };
            if !tries_again {
                return empty_reply(ReplyCode::PollingTimeout);
            }
        }
    }
}

/// Counts a waiting request against the limits of the broker and of its client, until it is
/// dropped.
struct WaitPermit {
    all: Arc<AtomicUsize>,
    inbox: Arc<Inbox>,
}

impl WaitPermit {
    fn take(broker: &Broker, inbox: &Arc<Inbox>) -> Option<Self> {
        let all = broker.state.pops.waiting.clone();
        let before = all.fetch_add(1, Ordering::SeqCst);
        let before_here = inbox.waiting.fetch_add(1, Ordering::SeqCst);
        let permit = Self { all, inbox: inbox.clone() };
        let here_max = broker.config.load().pop_polling_size;
        (before < WAITING_MAX && before_here < here_max).then_some(permit)
    }
}

impl Drop for WaitPermit {
    fn drop(&mut self) {
        self.inbox.waiting.fetch_sub(1, Ordering::SeqCst);
        self.all.fetch_sub(1, Ordering::SeqCst);
    }
}
