//! Receives from one assigned queue for as long as it is assigned.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use protocol::grpc;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use super::cache::{Amount, Cache};
use super::consume::{ConsumeService, Held};
use crate::consumer_calls::{self, ReceiveRequest, Received};
use crate::error::Error;
use crate::retry::Backoff;
use crate::settings::Filter;

/// The delays before the next receive, after one that was throttled or has failed.
const THROTTLED_DELAY: Duration = Duration::from_millis(20);
const FAILURE_BACKOFF: Backoff = Backoff::Exponential {
    initial: Duration::from_millis(100),
    max: Duration::from_secs(3),
    multiplier: 2.0,
};

/// Reads one queue.
pub(crate) struct Reader {
    pub(crate) service: ConsumeService,
    pub(crate) queue: grpc::MessageQueue,
    pub(crate) filter: Filter,
    pub(crate) limits: Amount,
    /// How many queues share the limits now.
    pub(crate) queues: Arc<AtomicUsize>,
    pub(crate) cache: Arc<Cache>,
    pub(crate) stop: CancellationToken,
}

impl Reader {
    pub(crate) async fn run(self) {
        let mut attempt_id = new_attempt_id();
        let mut failures = 0;
        // A shutdown waits for the last receive, so that its messages are returned.
        let _unfinished = self.service.tasks.token();

        while !self.stop.is_cancelled() {
            let Some(room) = self.room().await else { return };
            let delay = match self.receive(room, attempt_id.clone()).await {
                Ok(received) if self.stop.is_cancelled() => return self.release(received),
                // A partial result from an ordered queue: a retry with the same attempt id returns
                // all of it again.
                Ok(received) if received.broken && self.service.core.negotiated().fifo => {
                    FAILURE_BACKOFF.after(1)
                }
                Ok(received) => {
                    self.dispatch(received);
                    failures = 0;
                    attempt_id = new_attempt_id();
                    continue;
                }
                Err(Error::Closed) => return,
                // Keep the attempt id, so that the server repeats messages that it has already
                // delivered.
                Err(Error::TimedOut(_)) => continue,
                Err(Error::Throttled { .. }) => THROTTLED_DELAY,
                Err(error) => {
                    failures += 1;
                    let broker = self.queue.broker.as_ref().map(|broker| broker.name.as_str());
                    if failures == 1 {
                        warn!(
                            broker, self.queue.id, %error,
                            "cannot receive messages; trying again"
                        );
                    } else {
                        debug!(broker, self.queue.id, %error, failures, "cannot receive");
                    }
                    FAILURE_BACKOFF.after(failures)
                }
            };

            tokio::select! {
                () = tokio::time::sleep(delay) => {}
                () = self.stop.cancelled() => return,
            }
        }
    }

    /// Waits until the cache has room and returns the number of messages that fit. `None` if the
    /// reader stops.
    async fn room(&self) -> Option<usize> {
        loop {
            let share = self.limits.share(self.queues.load(Ordering::Relaxed));
            let room = share.room(self.cache.held());
            if room > 0 {
                return Some(room);
            }
            tokio::select! {
                // `Notify` keeps a notification that arrived since the check above.
                () = self.cache.freed.notified() => {}
                () = self.stop.cancelled() => return None,
            }
        }
    }

    async fn receive(&self, room: usize, attempt_id: String) -> Result<Received, Error> {
        let negotiated = self.service.core.negotiated();
        let parameters = ReceiveRequest {
            group: self.service.group.as_str(),
            queue: self.queue.clone(),
            filter: &self.filter,
            batch: negotiated.receive_batch.min(room),
            invisible: None,
            polling: negotiated.long_polling,
            attempt_id: Some(attempt_id),
        };
        consumer_calls::receive(&self.service.core, parameters, &self.stop).await
    }

    /// Makes received messages visible to other consumers again.
    fn release(&self, received: Received) {
        let damaged = received.damaged.into_iter().map(|(delivery, _)| delivery);
        let messages: Vec<_> = received.messages.into_iter().chain(damaged).map(Arc::new).collect();
        let service = self.service.clone();
        let tasks = &self.service.tasks;
        tasks.spawn(async move { service.release(messages).await });
    }

    /// Puts received messages into the cache and starts to consume them.
    fn dispatch(&self, received: Received) {
        let negotiated = self.service.core.negotiated();
        for (delivery, damage) in received.damaged {
            warn!(message_id = delivery.message_id, damage, "received a damaged message");
            let service = self.service.clone();
            let attempts_max = negotiated.retry.attempts_max;
            let fifo = negotiated.fifo;
            self.service.tasks.spawn(async move {
                if fifo {
                    service.dead_letter(&delivery, attempts_max).await;
                } else {
                    service.delay(&delivery).await;
                }
            });
        }

        let hold = |delivery| {
            let delivery: Arc<crate::Delivery> = Arc::new(delivery);
            let mut permit = self.cache.take(delivery.body.len());
            permit.metrics = Some(self.service.core.instruments.cached(&delivery));
            Held { delivery, permit }
        };
        let messages = received.messages.into_iter().map(hold).collect();
        self.service.dispatch(messages, &negotiated);
    }
}

fn new_attempt_id() -> String {
    const_hex::encode_upper(rand::random::<[u8; 16]>())
}
