//! Passes received messages to the listener or the stream, and acts on the outcome.

use std::collections::{BTreeMap, HashMap};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;
use tracing::{Instrument as _, debug, info_span, warn};

use super::cache::CachePermit;
use super::outcome::{Outcome, Pending};
use crate::consumer_calls::{self, AT_ONCE};
use crate::core::Core;
use crate::delivery::Delivery;
use crate::error::Error;
use crate::name::Group;
use crate::retry::Backoff;
use crate::settings::Negotiated;
use crate::stream::Offers;

/// The limit on acknowledgements per request.
const ACKS_MAX: usize = 32;
/// The limit on concurrent acknowledgement requests.
const ACK_REQUESTS_MAX: usize = 8;
/// The number of attempts for an acknowledgement or another call about a message.
const ACK_ATTEMPTS: u32 = 16;
const ACK_BACKOFF: Backoff = Backoff::Exponential {
    initial: Duration::from_millis(100),
    max: Duration::from_secs(5),
    multiplier: 2.0,
};

pub(crate) type Listener = Arc<dyn Fn(Arc<Delivery>) -> BoxFuture<'static, Outcome> + Send + Sync>;

/// The part of the application that processes messages.
#[derive(Clone)]
pub(crate) enum Handler {
    /// `permits` limits the concurrent calls of the listener.
    Listener {
        listener: Listener,
        permits: Arc<Semaphore>,
    },
    Stream(Arc<Offers<Pending>>),
}

/// A received message and its place in the cache.
pub(crate) struct Held {
    pub(crate) delivery: Arc<Delivery>,
    pub(crate) permit: CachePermit,
}

/// A message that was consumed and is to be acknowledged; a shutdown waits for it.
#[derive(Debug)]
pub(crate) struct Consumed {
    delivery: Arc<Delivery>,
    _permit: CachePermit,
    _pending: TaskTrackerToken,
}

/// The shared state of the tasks that consume messages.
#[derive(Clone)]
pub(crate) struct ConsumeService {
    pub(crate) core: Arc<Core>,
    /// Cancelled when the consumer stops receiving.
    pub(crate) receiving: CancellationToken,
    pub(crate) group: Group,
    pub(crate) handler: Handler,
    /// Messages that are being consumed or acknowledged.
    pub(crate) tasks: TaskTracker,
    pub(crate) acks: mpsc::Sender<Consumed>,
}

impl ConsumeService {
    /// Spawns the tasks that consume received messages.
    pub(crate) fn dispatch(&self, messages: Vec<Held>, negotiated: &Negotiated) {
        if !negotiated.fifo {
            for Held { delivery, permit } in messages {
                let this = self.clone();
                self.tasks.spawn(async move { this.consume(delivery, permit).await });
            }
            return;
        }

        // A stream can end at any message, and RocketMQ redelivers everything in a queue after the
        // first returned message, even if it was acknowledged. A stream therefore follows the order
        // of the response.
        let sequences = match self.handler {
            Handler::Stream(_) if !negotiated.lite => vec![messages],
            _ => sequences(messages, negotiated.lite),
        };
        for sequence in sequences {
            let this = self.clone();
            self.tasks.spawn(async move { this.consume_in_order(sequence).await });
        }
    }

    /// Lets the application process a message. `cached` is given for the first attempt with a
    /// message. Returns `None` if the stream ended or the client stopped before the application
    /// took the message.
    pub(crate) async fn process(
        &self,
        delivery: &Arc<Delivery>,
        cached: Option<&CachePermit>,
    ) -> Option<Outcome> {
        let cached = cached.and_then(|permit| permit.metrics.as_ref());
        let (operation, outcome) = match &self.handler {
            Handler::Listener { listener, permits } => {
                let _permit = permits.acquire().await;
                if self.core.stop.is_cancelled() {
                    return None;
                }

                let operation = self.core.instruments.process(delivery, cached);
                let outcome = operation.scope(call(listener, delivery)).await;
                (operation, outcome)
            }
            Handler::Stream(offers) => {
                let (outcome, reported) = oneshot::channel();
                offers.offer(Pending { delivery: delivery.clone(), outcome }).await.ok()?;
                let operation = self.core.instruments.process(delivery, cached);
                (operation, reported.await.unwrap_or(Outcome::Failure))
            }
        };

        operation.processed(outcome == Outcome::Success);
        Some(outcome)
    }

    async fn consume(&self, delivery: Arc<Delivery>, permit: CachePermit) {
        match self.process(&delivery, Some(&permit)).await {
            Some(Outcome::Success) => {
                // This fails only during shutdown.
                let consumed = Consumed { delivery, _permit: permit, _pending: self.tasks.token() };
                let _ = self.acks.send(consumed).await;
            }
            Some(Outcome::Failure) => self.delay(&delivery).await,
            None => self.release([delivery]).await,
        }
    }

    /// Schedules a redelivery. The delay grows with each attempt.
    pub(crate) async fn delay(&self, delivery: &Delivery) {
        let pause = self.core.negotiated().retry.backoff.after(delivery.attempt);
        let pause = pause.max(AT_ONCE);
        debug!(message_id = delivery.message_id, ?pause, "the message will be redelivered");

        let group = self.group.as_str();
        self.retry_call(delivery, || async {
            consumer_calls::change_invisible_time(&self.core, group, delivery, pause)
                .await
                .map(|_| ())
        })
        .await;
    }

    /// Consumes a sequence of messages, one at a time.
    async fn consume_in_order(&self, sequence: Vec<Held>) {
        let mut left = sequence.into_iter();
        while let Some(Held { delivery, permit }) = left.next() {
            if !self.consume_until_done(delivery.clone(), &permit).await {
                // Later messages must not overtake this one, so all of them are redelivered.
                let unconsumed = std::iter::once(Held { delivery, permit }).chain(left);
                return self.release(unconsumed.map(|held| held.delivery)).await;
            }
        }
    }

    /// Releases messages for immediate redelivery, in order. Otherwise the proxy would keep
    /// renewing their receipts.
    pub(crate) async fn release(&self, messages: impl IntoIterator<Item = Arc<Delivery>>) {
        let messages: Vec<_> = messages.into_iter().collect();
        let deliveries = messages.iter().map(Arc::as_ref).collect();
        consumer_calls::release(&self.core, self.group.as_str(), deliveries).await;
    }

    /// Retries a message in place until it is acknowledged or has become a dead letter. Returns
    /// false if it may be redelivered.
    async fn consume_until_done(&self, mut delivery: Arc<Delivery>, permit: &CachePermit) -> bool {
        let mut cached = Some(permit);
        let group = self.group.as_str();

        loop {
            let Some(outcome) = self.process(&delivery, cached.take()).await else { return false };
            if outcome == Outcome::Success {
                let acknowledge = || async {
                    let outcomes =
                        consumer_calls::acknowledge(&self.core, group, &[&delivery]).await?;
                    outcomes.into_iter().collect()
                };
                return self.retry_call(&delivery, acknowledge).await;
            }

            let policy = self.core.negotiated().retry;
            if delivery.attempt >= policy.attempts_max {
                return self.dead_letter(&delivery, policy.attempts_max).await;
            }

            tokio::select! {
                () = tokio::time::sleep(policy.backoff.after(delivery.attempt)) => {}
                () = self.receiving.cancelled() => return false,
            }
            Arc::make_mut(&mut delivery).attempt += 1;
        }
    }

    /// Moves a message to the dead-letter queue.
    pub(crate) async fn dead_letter(&self, delivery: &Delivery, attempts_max: u32) -> bool {
        let group = self.group.as_str();
        let attempt = delivery.attempt;
        warn!(
            message_id = delivery.message_id,
            attempt, "moving the message to the dead-letter queue"
        );
        self.retry_call(delivery, || {
            consumer_calls::dead_letter(&self.core, group, delivery, attempt, attempts_max)
        })
        .await
    }

    /// Retries a call until it succeeds. Returns false if the message may be redelivered. That
    /// includes an invalid receipt, which has either expired or been used by an attempt whose
    /// response was lost.
    async fn retry_call<F>(&self, delivery: &Delivery, attempt: impl Fn() -> F) -> bool
    where
        F: Future<Output = Result<(), Error>>,
    {
        for number in 1..=ACK_ATTEMPTS {
            match attempt().await {
                Ok(()) => return true,
                Err(error) if error.is_retryable() && number < ACK_ATTEMPTS => {
                    debug!(message_id = delivery.message_id, %error, number, "trying again");
                    if !self.back_off(number).await {
                        return false;
                    }
                }
                Err(error) => {
                    warn!(
                        message_id = delivery.message_id, %error,
                        "cannot acknowledge a message; the message will be redelivered"
                    );
                    return false;
                }
            }
        }
        false
    }

    /// Waits before the next attempt. Returns false if the client stops.
    async fn back_off(&self, number: u32) -> bool {
        tokio::select! {
            () = tokio::time::sleep(ACK_BACKOFF.after(number)) => true,
            () = self.core.stop.cancelled() => false,
        }
    }

    /// Acknowledges consumed messages, in batches if several are ready.
    pub(crate) async fn acknowledge_all(self, mut consumed: mpsc::Receiver<Consumed>) {
        let requests = Arc::new(Semaphore::new(ACK_REQUESTS_MAX));
        let mut batch: Vec<Consumed> = Vec::new();
        loop {
            let Ok(permit) = requests.clone().acquire_owned().await else { return };
            tokio::select! {
                count = consumed.recv_many(&mut batch, ACKS_MAX) => if count == 0 { return },
                () = self.core.stop.cancelled() => return,
            }

            let mut groups: BTreeMap<_, Vec<Consumed>> = BTreeMap::new();
            for message in batch.drain(..) {
                let key = (message.delivery.topic.clone(), message.delivery.proxy.clone());
                groups.entry(key).or_default().push(message);
            }

            let this = self.clone();
            self.tasks.spawn(async move {
                for messages in groups.into_values() {
                    this.acknowledge(messages).await;
                }
                drop(permit);
            });
        }
    }

    async fn acknowledge(&self, mut messages: Vec<Consumed>) {
        for number in 1..=ACK_ATTEMPTS {
            let deliveries: Vec<&Delivery> =
                messages.iter().map(|consumed| &*consumed.delivery).collect();
            let group = self.group.as_str();
            let outcomes = match consumer_calls::acknowledge(&self.core, group, &deliveries).await {
                Ok(outcomes) => outcomes,
                Err(error) => vec![Err(error); messages.len()],
            };

            let mut outcomes = outcomes.into_iter();
            messages.retain(|consumed| match outcomes.next() {
                Some(Err(error)) if error.is_retryable() => true,
                Some(Err(error)) => {
                    warn!(message_id = consumed.delivery.message_id, %error, "not acknowledged");
                    false
                }
                _ => false,
            });

            if messages.is_empty() || !self.back_off(number).await {
                return;
            }
        }

        let count = messages.len();
        warn!(count, "messages could not be acknowledged; they will be redelivered");
    }
}

/// Calls a listener. The `tracing` span is created when the future is first polled, because
/// `tracing-opentelemetry` takes the parent from the context that is current at that moment.
async fn call(listener: &Listener, delivery: &Arc<Delivery>) -> Outcome {
    let span = info_span!(
        "consume",
        topic = %delivery.topic,
        message_id = delivery.message_id,
        attempt = delivery.attempt
    );
    // A listener may panic before it returns a future.
    let call = async { listener(delivery.clone()).await };
    AssertUnwindSafe(call).catch_unwind().instrument(span).await.unwrap_or_else(|_| {
        warn!(
            message_id = delivery.message_id,
            "the listener panicked; the message will be redelivered"
        );
        Outcome::Failure
    })
}

/// Groups messages by lite topic or message group, and keeps their order. Messages without either
/// form one sequence.
fn sequences(messages: Vec<Held>, lite: bool) -> Vec<Vec<Held>> {
    let mut indexes: HashMap<Option<String>, usize> = HashMap::new();
    let mut sequences: Vec<Vec<Held>> = Vec::new();
    for held in messages {
        let key = if lite { &held.delivery.lite_topic } else { &held.delivery.message_group };
        let at = *indexes.entry(key.clone()).or_insert(sequences.len());
        if at == sequences.len() {
            sequences.push(Vec::new());
        }
        sequences[at].push(held);
    }
    sequences
}

#[cfg(test)]
mod tests {
    use protocol::grpc;

    use super::*;
    use crate::push::cache::Cache;

    #[test]
    fn messages_of_a_group_stay_in_order_and_groups_do_not_wait_for_each_other() {
        let cache = Arc::new(Cache::default());
        let held = |(group, offset): (Option<&str>, i64)| {
            let system_properties = Some(grpc::SystemProperties {
                message_group: group.map(str::to_owned),
                queue_offset: Some(offset),
                ..Default::default()
            });
            let message = grpc::Message { system_properties, ..Default::default() };
            let proxy = "a:1".parse().unwrap();
            Held { delivery: Arc::new(Delivery::open(message, &proxy).0), permit: cache.take(0) }
        };
        let messages = [(Some("a"), 0), (None, 1), (Some("b"), 2), (Some("a"), 3), (None, 4)];
        let sequences = sequences(messages.into_iter().map(held).collect(), false);
        let offsets: Vec<Vec<i64>> = sequences
            .iter()
            .map(|sequence| sequence.iter().map(|held| held.delivery.queue_offset).collect())
            .collect();
        assert_eq!(offsets, [vec![0, 3], vec![1, 4], vec![2]]);
    }
}
