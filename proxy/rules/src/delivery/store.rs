//! Writes retries and dead letters to their topics.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use backend::{Entry, Failed};
use connector::{CompiledTarget, SinkError};
use events::delivery::DeadReason;
use protocol::properties::{self, name};
use remoting::clock;
use tracing::warn;
use worker::topics;

use super::job::Job;
use super::stored::{self, StoredDelivery};
use crate::bus::Buses;
use crate::names::{QUEUES, RETRY_TOPIC, dead_letter_topic};

/// After a broker rejects a message with an exact delay, retries use fixed delay levels for this
/// long. Exact delays are then tried again, because the broker may only have been busy.
const DELAY_LEVELS_MS: i64 = 60_000;

/// Stores deliveries on the brokers. A job is acknowledged to its reader only after it is stored.
#[derive(Debug)]
pub(super) struct DeliveryStore {
    buses: Arc<Buses>,
    /// Until this time, retries use the broker's fixed delay levels instead of exact delivery
    /// times.
    delay_levels_until_ms: AtomicI64,
}

impl DeliveryStore {
    pub(super) fn new(buses: Arc<Buses>) -> Self {
        Self { buses, delay_levels_until_ms: AtomicI64::new(0) }
    }

    /// Stores a job in the retry topic as a delayed message that is due at `at_ms`.
    pub(super) async fn store_for_retry(
        &self,
        target: &CompiledTarget,
        job: Job,
        at_ms: i64,
        error: &str,
    ) {
        let delivery = StoredDelivery::new(target, &job, error);
        self.store(RETRY_TOPIC, &delivery, job, |properties| {
            stored::add_delay(properties, at_ms - clock::now_ms(), self.uses_delay_levels());
            let plan = self.buses.configuration.plan();
            plan.standby.stamp_retry(plan.bus(&target.bus).as_ref(), properties);
        })
        .await;
    }

    /// Stores a job in the dead-letter topic of its bus, with the reason and the last error.
    pub(super) async fn dead_letter(
        &self,
        target: &CompiledTarget,
        job: Job,
        reason: DeadReason,
        error: &SinkError,
    ) {
        let delivery = StoredDelivery::new(target, &job, &error.message);
        let reason = match reason {
            DeadReason::Attempts => "ATTEMPTS",
            DeadReason::Age => "AGE",
            DeadReason::Refused => "REFUSED",
        };
        self.store(&dead_letter_topic(&target.bus), &delivery, job, |properties| {
            properties::append(properties, stored::WHY, reason.as_bytes());
            if let Some(status) = error.status {
                properties::append(properties, stored::STATUS, status.to_string().as_bytes());
            }
        })
        .await;
    }

    /// Stores a job that has no target in the dead-letter topic of its bus.
    pub(super) async fn dead_letter_orphan(&self, letter: &StoredDelivery, job: Job, why: &str) {
        self.store(&dead_letter_topic(&letter.bus), letter, job, |properties| {
            properties::append(properties, stored::WHY, why.as_bytes());
        })
        .await;
    }

    fn uses_delay_levels(&self) -> bool {
        clock::now_ms() < self.delay_levels_until_ms.load(Ordering::Relaxed)
    }

    /// Retries until the delivery is stored, and then acknowledges the job. If the job's reader
    /// stops first, the job stays unacknowledged, and the next reader of the queue reads its event
    /// again.
    async fn store(
        &self,
        topic: &str,
        delivery: &StoredDelivery,
        job: Job,
        add_properties: impl Fn(&mut Vec<u8>),
    ) {
        let backend = &self.buses.backend;
        let mut delay = Duration::from_millis(100);
        loop {
            let outcome = async {
                let route = topics::ensure(backend, topic, QUEUES).await?;
                let (mut stored, body) = delivery.message(&job.event);
                properties::append(&mut stored, name::UNIQ_KEY, self.buses.message_id().as_bytes());
                add_properties(&mut stored);
                let entry = Entry { body, properties: stored, reconsume_times: 0 };
                let mut outcomes = topics::store(backend, topic, &route, vec![(None, entry)]).await;
                outcomes.pop().unwrap_or_else(|| Err(topics::no_broker()))
            };

            match outcome.await {
                Ok(_) => return job.ack(),
                // A broker that lacks timers, or has them disabled, still supports delay levels.
                Err(Failed::Refused { .. })
                    if topic == RETRY_TOPIC && !self.uses_delay_levels() =>
                {
                    let until_ms = clock::now_ms() + DELAY_LEVELS_MS;
                    self.delay_levels_until_ms.store(until_ms, Ordering::Relaxed);
                    continue;
                }
                Err(failed) => {
                    warn!(
                        topic,
                        delivery = %job.id,
                        %failed,
                        "cannot store an undelivered event; retrying"
                    );
                }
            }

            tokio::select! {
                () = tokio::time::sleep(delay) => delay = (delay * 2).min(Duration::from_secs(5)),
                () = job.in_flight.stop.cancelled() => return,
            }
        }
    }
}
