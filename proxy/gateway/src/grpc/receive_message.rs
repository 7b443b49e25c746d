//! `ReceiveMessage`: pops messages. Waits if there are none, but never longer than the client does.
//!
//! A pop hides messages from the whole group, so those that do not reach the client are given back.
//! [`PendingPop`] does that if the call ends before the pop, and [`Answers`] if it ends during the
//! response.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use backend::handle::Handle;
use backend::{self, Failed};
use protocol::grpc::receive_message_response::Content;
use protocol::grpc::{
    ClientType, Code, Message, ReceiveMessageRequest, ReceiveMessageResponse, Status,
};
use protocol::header::lite::PopLiteMessage;
use protocol::header::pop::PopMessage;
use remoting::budget::{Purpose, Reservation, with_copy};
use remoting::clock;
use remoting::process::Shutdown;

use super::call::{Parts, message_bytes};
use super::context::Context;
use super::framing::Unsent;
use super::sessions::Consumer;
use super::status::{Failure, ok};
use super::{check, settings, time};
use crate::gateway::{Gateway, Return};
use crate::http2::Arrival;
use crate::http2::stream::Gone;
use crate::popped::{self, Taken};
use crate::receipts::{Attempt, Delivery, Left};
use crate::{broadcast, lite, renewal};

/// How long after the end of its poll a broker may still answer.
const GRACE: Duration = Duration::from_secs(10);
/// How long a repeated pop waits for the messages that it has just given back.
const REPEATED_POLLING: Duration = Duration::from_millis(100);

/// A validated request, with everything that its pop needs.
struct ReceiveRequest {
    client: String,
    pop: PopMessage,
    topic: protocol::grpc::Resource,
    broker: String,
    /// Whether the messages come from the lite topics that the client subscribes to.
    lite: bool,
    attempts_max: i32,
    /// Whether the proxy renews the receipts.
    renew: bool,
    /// Present if the call has an attempt id and its receipts are renewed.
    attempt: Option<Attempt>,
    consumer: Option<Consumer>,
    copies: auth::CopyCheck,
    wants_stored_properties: bool,
}

pub(crate) async fn receive_message(
    gateway: &Arc<Gateway>,
    context: &Context,
    request: ReceiveMessageRequest,
) -> Answers {
    let started = clock::instant();
    let receive = gateway
        .receives
        .begin(&context.client_id, context.receive_id.as_deref().unwrap_or_default());

    let polling = polling(gateway, context, &request);
    let mut request = match validate(gateway, context, request).await {
        Ok(request) => request,
        Err(failure) => return failed(failure),
    };

    // The lookups have used some of the time.
    let polling = polling.saturating_sub(started.elapsed());
    request.pop.poll_time = polling_ms(polling);
    let lacks_memory = AtomicBool::new(false);
    let pending = pop_within_budget(gateway, Arc::new(request), polling, &lacks_memory);
    let limit = context.timeout.map(|timeout| timeout.saturating_sub(started.elapsed()));
    let limit = limit.unwrap_or(polling + GRACE);
    // Half of the reserve is for a late broker, and half for the response to reach the client.
    let limit = limit.saturating_sub(gateway.config.polling_reserve / 2);

    tokio::select! {
        biased;
        taken = pending => taken.map_or_else(failed, |taken| found(gateway, taken)),
        () = tokio::time::sleep(limit) => {
            failed(if lacks_memory.load(Ordering::Relaxed) { no_memory() } else { no_message() })
        }
        () = receive.ended.cancelled() => failed(no_message()),
        () = gateway.ending.cancelled() => failed(no_message()),
    }
}

/// Pops messages, and reserves the memory for their response. A call that waits for messages or
/// for memory holds neither, so messages without memory are given back and popped again.
async fn pop_within_budget(
    gateway: &Arc<Gateway>,
    request: Arc<ReceiveRequest>,
    polling: Duration,
    lacks_memory: &AtomicBool,
) -> Result<PoppedBatch, Failure> {
    let batch = PendingPop::new(gateway.clone(), request, polling).await?;
    let bytes = with_copy(batch.taken.iter().map(|taken| message_bytes(&taken.message)).sum());
    if let Some(reservation) = Purpose::ProxyWork.try_reserve_response(bytes) {
        return Ok(PoppedBatch { reservation, ..batch });
    }

    let PoppedBatch { taken, request, .. } = batch;
    let given_back = give_back(gateway, &request, taken.into_iter().map(|taken| taken.handle));
    Box::pin(async move {
        lacks_memory.store(true, Ordering::Relaxed);
        let _ = given_back.await;
        let reservation = Purpose::ProxyWork.reserve_response(bytes).await;

        let batch = PendingPop::new(gateway.clone(), request, REPEATED_POLLING).await?;
        Ok(PoppedBatch { reservation, ..batch })
    })
    .await
}

fn no_memory() -> Failure {
    Failure::new(Code::TooManyRequests, "the proxy has no memory for the response; try again later")
}

fn no_message() -> Failure {
    Failure::new(Code::MessageNotFound, "no new message")
}

/// How long to wait for messages: as long as the client asks, within its deadline and the proxy's
/// limit.
fn polling(gateway: &Gateway, context: &Context, request: &ReceiveMessageRequest) -> Duration {
    let millis =
        |duration| Duration::from_millis(time::duration_ms(duration).max(0).cast_unsigned());
    let asked = match (&request.long_polling_timeout, context.timeout) {
        (Some(asked), _) => millis(asked),
        (None, Some(timeout)) => {
            let settings = gateway.clients.settings(&context.client_id);
            let spare = settings.as_ref().and_then(|settings| settings.request_timeout.as_ref());
            polling_within(timeout, spare.map(millis).unwrap_or_default())
        }
        (None, None) => gateway.config.polling_max,
    };

    let left =
        context.timeout.map(|timeout| timeout.saturating_sub(gateway.config.polling_reserve));
    asked.min(gateway.config.polling_max).min(left.unwrap_or(Duration::MAX))
}

/// The polling time of a client that states only its deadline. That deadline is the polling time
/// plus `spare`, its request timeout. Half of `spare` is left for the network and other delays.
fn polling_within(deadline: Duration, spare: Duration) -> Duration {
    deadline.saturating_sub(spare / 2)
}

/// Validates the request, and completes it from the settings of the group and of the client.
async fn validate(
    gateway: &Arc<Gateway>,
    context: &Context,
    request: ReceiveMessageRequest,
) -> Result<ReceiveRequest, Failure> {
    let queue = request.message_queue.as_ref();
    let topic = check::topic(queue.and_then(|queue| queue.topic.as_ref()))?;
    let group = check::group(request.group.as_ref())?;
    let batch = check::batch_size(request.batch_size)?;
    let (kind, expression) = check::filter(request.filter_expression.as_ref())?;

    let renew = request.auto_renew && gateway.config.auto_renew;
    let invisible_ms = if renew {
        // The proxy renews receipts only for a client that it knows.
        if !gateway.clients.beat(context, ClientType::Unspecified, None, clock::instant()) {
            return Err(super::telemetry::too_many_clients());
        }
        gateway.config.invisible_default_ms
    } else {
        let asked = request.invisible_duration.as_ref().map_or(0, time::duration_ms);
        check::invisible_on_receive(&gateway.config, asked)?;
        asked
    };
    let attempt = renew.then(|| begin_attempt(gateway, context, &request)).flatten();

    let group_config = gateway.backend.reader_of(topic, group).await?;
    let (client_kind, first_seen) = gateway.clients.kind_and_start(&context.client_id);
    let lite = lite::reads(client_kind, group, &group_config)?;
    if lite {
        lite::check_topic(topic, group, &group_config)?;
        check_lite_receipts(gateway, &context.client_id).await?;
    }
    let in_order = group_config.consume_message_orderly;

    let route = gateway.route(topic).await?;
    let named = queue.and_then(|queue| queue.broker.as_ref()).map(|broker| broker.name.as_str());
    let named = named.filter(|name| !name.is_empty());
    let holder = match named.and_then(|name| route.holder(name)) {
        Some(holder) => Some(holder),
        None => {
            let readable: Vec<_> = route.brokers.iter().filter(|holder| holder.readable).collect();
            let turn = gateway.turn.fetch_add(1, Ordering::Relaxed);
            (!readable.is_empty()).then(|| readable[turn % readable.len()])
        }
    };
    let holder = holder.filter(|holder| holder.readable).ok_or_else(|| {
        Failure::new(Code::Forbidden, format!("the topic `{topic}` has no readable queue"))
    })?;

    // A push consumer of an ordered group reads each queue separately. Other consumers pop from all
    // queues of a broker.
    let id = queue.map_or(-1, |queue| queue.id);
    let one_queue = in_order
        && !route.is_static
        && (0..holder.read_queues).contains(&id)
        && match client_kind {
            // The client has not sent its settings yet. Only push consumers ask for renewals.
            ClientType::Unspecified => request.auto_renew,
            kind => kind == ClientType::PushConsumer,
        };

    let name = context.instance.as_ref().unwrap_or(&context.client_id);
    let client_age_ms = if protocol::broadcast::is_on(&group_config.attributes) {
        Some(Box::pin(broadcast::join(gateway, &group_config, topic, name)).await)
    } else {
        // The group may have begun to broadcast a moment ago.
        first_seen.map(broadcast::age_ms)
    };

    let pop = PopMessage {
        consumer_group: group.to_owned(),
        topic: topic.to_owned(),
        queue_id: if one_queue { id } else { -1 },
        max_msg_nums: batch,
        invisible_time: invisible_ms,
        poll_time: 0,
        // RocketMQ counts `poll_time` from this time, and replaces 0 with its own.
        born_time: 0,
        // A new group starts at the end of the queue.
        init_mode: 1,
        exp_type: Some(kind.to_owned()),
        exp: Some(expression.to_owned()),
        order: Some(in_order),
        attempt_id: request.attempt_id,
        client_id: Some(name.clone()),
        client_user: context.consumer_user.clone(),
        client_age_ms,
    };
    Ok(ReceiveRequest {
        client: context.client_id.clone(),
        pop,
        broker: holder.broker.clone(),
        lite,
        attempts_max: settings::attempts(&group_config),
        renew,
        topic: request.message_queue.and_then(|queue| queue.topic).unwrap_or_default(),
        attempt,
        consumer: context.consumer.clone(),
        copies: context.copies.clone(),
        wants_stored_properties: context.wants_stored_properties,
    })
}

/// A client repeats an attempt id only if it has not received the messages of that attempt.
fn begin_attempt(
    gateway: &Gateway,
    context: &Context,
    request: &ReceiveMessageRequest,
) -> Option<Attempt> {
    let id = request.attempt_id.as_deref().filter(|id| !id.is_empty())?;
    let queue = request.message_queue.as_ref()?;
    let topic = &queue.topic.as_ref()?.name;
    let broker = queue.broker.as_ref().map(|broker| &broker.name);

    let attempt = Attempt::new((&context.client_id, topic, broker, queue.id), id);
    gateway.receipts.lock().attempts.begin(attempt);
    Some(attempt)
}

/// Refuses a client that holds too many messages of lite topics.
async fn check_lite_receipts(gateway: &Arc<Gateway>, client: &str) -> Result<(), Failure> {
    let limit = gateway.config.lite_receipts_max;
    let count = || gateway.receipts.lock().held_by(client);
    if count() < limit {
        return Ok(());
    }

    // The client may have acknowledged them through other proxies.
    Box::pin(renewal::verify(gateway, client)).await;
    let held = count();
    if held < limit {
        return Ok(());
    }

    let message = format!(
        "the client already has {held} unacknowledged messages of lite topics; acknowledge some \
         first"
    );
    Err(Failure::new(Code::Forbidden, message))
}

type Pop = Pin<Box<dyn Future<Output = Result<Vec<Taken>, Failure>> + Send>>;

/// A pop in progress. If it is dropped early, because the client has left or the time is over, the
/// pop continues in a task that releases its messages.
struct PendingPop {
    gateway: Arc<Gateway>,
    request: Arc<ReceiveRequest>,
    pop: Option<Pop>,
    /// Cancelled when the call no longer waits for the pop.
    gone: Shutdown,
}

impl PendingPop {
    fn new(gateway: Arc<Gateway>, request: Arc<ReceiveRequest>, polling: Duration) -> Self {
        let gone = Shutdown::new();
        let pop = pop_and_filter(gateway.clone(), request.clone(), polling, gone.clone());
        Self { gateway, request, pop: Some(Box::pin(pop)), gone }
    }
}

impl Future for PendingPop {
    type Output = Result<PoppedBatch, Failure>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut std::task::Context<'_>) -> Poll<Self::Output> {
        let Some(pop) = &mut self.pop else { return Poll::Ready(Err(no_message())) };
        let outcome = std::task::ready!(pop.as_mut().poll(cx));
        self.pop = None;
        let request = self.request.clone();
        let reservation = Reservation::default();
        Poll::Ready(outcome.map(|taken| PoppedBatch { taken, request, reservation }))
    }
}

impl Drop for PendingPop {
    fn drop(&mut self) {
        let Some(pop) = self.pop.take() else { return };
        self.gone.cancel();

        let gateway = self.gateway.clone();
        let request = self.request.clone();
        tokio::spawn(async move {
            if let Ok(taken) = pop.await {
                give_back(&gateway, &request, taken.into_iter().map(|taken| taken.handle));
            }
        });
    }
}

/// Releases messages that will not reach the client, and stops renewing them.
fn give_back(
    gateway: &Arc<Gateway>,
    request: &ReceiveRequest,
    handles: impl Iterator<Item = String>,
) -> tokio::task::JoinHandle<()> {
    let ReceiveRequest { client, pop: PopMessage { consumer_group: group, .. }, topic, .. } =
        request;
    let mut receipts = gateway.receipts.lock();
    let left: Vec<Left> = handles
        .map(|handle| {
            let renewed = receipts.abandon(client, group, &handle);
            let group = group.clone();
            let topic = topic.name.clone();
            renewed.unwrap_or(Left { group, topic, handle })
        })
        .collect();
    drop(receipts);

    let gateway = gateway.clone();
    tokio::spawn(async move { gateway.give_back(left, Return::Unsent).await })
}

/// Popped messages that have not been sent to the client yet.
struct PoppedBatch {
    taken: Vec<Taken>,
    request: Arc<ReceiveRequest>,
    reservation: Reservation,
}

/// Pops, and removes the messages that must not reach the client.
async fn pop_and_filter(
    gateway: Arc<Gateway>,
    request: Arc<ReceiveRequest>,
    polling: Duration,
    gone: Shutdown,
) -> Result<Vec<Taken>, Failure> {
    let started = clock::instant();
    let popped = match pop(&gateway, &request, polling, &gone).await {
        Ok(backend::PopResult::Found(popped)) => popped,
        Ok(backend::PopResult::Nothing) => return Err(no_message()),
        Ok(backend::PopResult::Full) => {
            let message = "too many consumers are waiting for messages; try again later";
            return Err(Failure::new(Code::TooManyRequests, message));
        }
        Err(failed) => return Err(failed.into()),
    };

    gateway.broker_clocks.observe(&request.broker, popped.header.pop_time, started);
    let mut taken = if request.lite {
        popped::lite_messages(&popped, &request.broker, &request.topic)
    } else {
        popped::messages(
            &popped,
            &request.broker,
            &request.topic,
            request.pop.order == Some(true),
            request.wants_stored_properties,
        )
    };

    let copies = request.copies.records(&popped.records);
    let mut allowed = copies.map_err(|refusal| Failure::new(Code::Forbidden, refusal.remark));
    if let Some(consumer) = request.consumer.as_ref().filter(|_| allowed.is_ok()) {
        allowed = consumer
            .check(&gateway.backend, &request.pop.consumer_group, &request.topic.name)
            .await;
    }
    if let Err(failure) = allowed {
        give_back(&gateway, &request, taken.into_iter().map(|taken| taken.handle));
        return Err(failure);
    }

    let mut wrong_tag = Vec::new();
    let mut dead = Vec::new();
    taken.retain(|taken| {
        let rejected = if !matches_tag(&request.pop, &taken.message) {
            &mut wrong_tag
        } else if taken.attempt > request.attempts_max {
            &mut dead
        } else {
            return true;
        };
        rejected.push(taken.clone());
        false
    });
    dispose_of_unwanted(&gateway, &request, wrong_tag, dead);

    if taken.is_empty() {
        return Err(no_message());
    }
    Ok(taken)
}

async fn pop(
    gateway: &Gateway,
    request: &ReceiveRequest,
    polling: Duration,
    gone: &Shutdown,
) -> Result<backend::PopResult, Failed> {
    let poll_time = polling_ms(polling);
    let pop = &request.pop;
    if request.lite {
        let header = PopLiteMessage {
            client_id: request.client.clone(),
            consumer_group: pop.consumer_group.clone(),
            topic: pop.topic.clone(),
            max_msg_num: pop.max_msg_nums,
            invisible_time: pop.invisible_time,
            poll_time,
            born_time: pop.born_time,
            attempt_id: pop.attempt_id.clone(),
            client_user: pop.client_user.clone(),
        };
        let pop = gateway.backend.pop_lite(&request.broker, &header, polling + GRACE, gone);
        return Box::pin(pop).await;
    }

    let shortened =
        (poll_time != pop.poll_time).then(|| Box::new(PopMessage { poll_time, ..pop.clone() }));
    gateway
        .backend
        .pop(&request.broker, shortened.as_deref().unwrap_or(pop), polling + GRACE, gone)
        .await
}

fn polling_ms(polling: Duration) -> i64 {
    i64::try_from(polling.as_millis()).unwrap_or(i64::MAX)
}

/// Compares the tag itself, because brokers compare only its hash.
fn matches_tag(pop: &PopMessage, message: &Message) -> bool {
    let expression = pop.exp.as_deref().unwrap_or("*");
    if expression == "*" || pop.exp_type.as_deref() != Some("TAG") {
        return true;
    }
    let tag = message.system_properties.as_ref().and_then(|system| system.tag.as_deref());
    tag.is_some_and(|tag| expression.split("||").any(|listed| listed.trim() == tag))
}

/// Acknowledges the messages with a wrong tag, and moves those without attempts left to the
/// dead-letter queue. The client does not wait for this.
fn dispose_of_unwanted(
    gateway: &Arc<Gateway>,
    request: &Arc<ReceiveRequest>,
    wrong_tag: Vec<Taken>,
    dead: Vec<Taken>,
) {
    if wrong_tag.is_empty() && dead.is_empty() {
        return;
    }

    let gateway = gateway.clone();
    let request = request.clone();
    tokio::spawn(async move {
        let group = &request.pop.consumer_group;
        let topic = &request.topic.name;
        let wrong_tag: Vec<_> =
            wrong_tag.iter().filter_map(|taken| Handle::parse(&taken.handle).ok()).collect();
        for failure in
            gateway.ack(group, topic, &wrong_tag).await.into_iter().filter_map(Result::err)
        {
            tracing::debug!(
                group, topic, %failure,
                "cannot acknowledge a message that the tag filter excludes; it will be filtered \
                 again"
            );
        }

        for taken in dead {
            let Ok(handle) = Handle::parse(&taken.handle) else { continue };
            let system = taken.message.system_properties.unwrap_or_default();
            let id = system.message_id;
            let forwarded = super::forward_to_dead_letters::to_dead_letters(
                &gateway, group, topic, &handle, &id,
            );
            if let Err(failure) = forwarded.await {
                tracing::warn!(
                    group, topic, id, %failure,
                    "cannot move a message to the dead-letter queue yet"
                );
            }
        }
    });
}

/// The parts of a response: a status, the messages, and the time of the delivery.
#[expect(missing_debug_implementations, reason = "it holds whole messages")]
pub struct Answers {
    status: Option<Status>,
    taken: Vec<Taken>,
    /// The number of parts that were handed over. The status is the first, and the messages follow.
    handed_over: usize,
    delivered_ms: Option<i64>,
    owner: Option<(Arc<Gateway>, Arc<ReceiveRequest>)>,
    /// Present if the receipts are renewed.
    arrival: Option<Arc<Arrival>>,
    /// It ends with the first part, because a gRPC response counts as unread from then on.
    pub reservation: Reservation,
}

pub(super) fn failed(failure: Failure) -> Answers {
    let status = Some(failure.status());
    let delivered_ms = Some(clock::now_ms());
    Answers {
        status,
        taken: Vec::new(),
        handed_over: 0,
        delivered_ms,
        owner: None,
        arrival: None,
        reservation: Reservation::default(),
    }
}

/// Starts renewing the receipts. Returns false if the client has left during the pop, in which case
/// it would never acknowledge them.
fn register_receipts(gateway: &Gateway, batch: &PoppedBatch, arrival: &Arc<Arrival>) -> bool {
    let PoppedBatch { taken, request, .. } = batch;
    let ReceiveRequest { client, pop: PopMessage { consumer_group: group, .. }, .. } = &**request;
    let topic = &request.topic.name;
    let now_ms = gateway.running_ms();
    let visible_at_ms = now_ms.saturating_add(request.pop.invisible_time);
    let delivery = Delivery { client, group, topic, visible_at_ms, arrival };

    let mut receipts = gateway.receipts.lock();
    for message in taken {
        receipts.take(&delivery, &message.handle, now_ms);
    }
    if let Some(attempt) = request.attempt {
        receipts.attempts.answered(attempt, arrival);
    }
    drop(receipts);

    // A client that leaves after this check finds the receipts, and releases them.
    gateway.clients.knows(client)
}

fn found(gateway: &Arc<Gateway>, batch: PoppedBatch) -> Answers {
    let arrival = batch.request.renew.then(Arc::<Arrival>::default);
    if arrival.as_ref().is_some_and(|arrival| !register_receipts(gateway, &batch, arrival)) {
        let handles = batch.taken.into_iter().map(|taken| taken.handle);
        give_back(gateway, &batch.request, handles);
        return failed(no_message());
    }

    gateway.stats.messages_out.fetch_add(batch.taken.len() as u64, Ordering::Relaxed);
    Answers {
        status: Some(ok()),
        taken: batch.taken,
        handed_over: 0,
        delivered_ms: Some(clock::now_ms()),
        owner: Some((gateway.clone(), batch.request)),
        arrival,
        reservation: batch.reservation,
    }
}

impl Iterator for Answers {
    type Item = ReceiveMessageResponse;

    fn next(&mut self) -> Option<Self::Item> {
        let content = if let Some(status) = self.status.take() {
            self.reservation = Reservation::default();
            Content::Status(status)
        } else if let Some(taken) = self.taken.get_mut(self.handed_over - 1) {
            Content::Message(std::mem::take(&mut taken.message))
        } else {
            Content::DeliveryTimestamp(time::timestamp(self.delivered_ms.take()?))
        };
        self.handed_over += 1;
        Some(ReceiveMessageResponse { content: Some(content) })
    }
}

impl Parts for Answers {
    fn bytes(&self) -> usize {
        self.taken.iter().map(|taken| message_bytes(&taken.message)).sum()
    }

    fn take_back(&mut self, Unsent(count): Unsent) -> Gone {
        self.handed_over -= count;
        // Most clients discard the messages of a response that is incomplete.
        if let Some(arrival) = &self.arrival {
            arrival.mark_lost();
        }
        Gone
    }

    fn arrival(&self) -> Option<Arc<Arrival>> {
        self.arrival.clone()
    }
}

/// Releases the messages that were not handed over, because the client has left.
impl Drop for Answers {
    fn drop(&mut self) {
        let sent = self.handed_over.saturating_sub(1);
        if sent >= self.taken.len() {
            return;
        }

        let Some((gateway, request)) = self.owner.take() else { return };
        give_back(&gateway, &request, self.taken.drain(sent..).map(|taken| taken.handle));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_alone_leaves_half_of_its_spare_time() {
        let seconds = Duration::from_secs;
        for (deadline, spare, polling) in [(20, 10, 15), (13, 4, 11), (10, 0, 10), (2, 6, 0)] {
            let polled = polling_within(seconds(deadline), seconds(spare));
            assert_eq!(polled.as_secs(), polling, "{deadline} s, {spare} s of them to spare");
        }
    }
}
