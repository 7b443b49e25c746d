//! The delivery queue of each target, with the target's sink, limits and counters.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use connector::{CompiledTarget, Context, Receipt, Sink, SinkError};
use events::delivery::{BatchCollector, CircuitBreaker, KeyedQueue, RateLimiter};
use events::rule::{Batch, Order};
use parking_lot::{Mutex, RwLock};
use remoting::clock;
use tokio::sync::{Notify, Semaphore};
use tracing::{info, warn};

use super::deferred::QueuedJob;
use super::failures::{Failures, Report};
use super::job::Job;
use super::span::AttemptSpan;
use crate::plan::configuration::TargetObserver;

/// The limits of a type's default batch in a rule. A reader holds only about 4,096 events of a
/// queue, so a larger batch would always wait for the end of its window.
const DEFAULT_BATCH_MAX: Batch = Batch { count: 4000, ..Batch::MAX };
/// The batch of a target that has none, if its receiver cannot tell the difference. It ends at the
/// next tick of the timer, so it has only the events that were read at about the same time.
const IMPLICIT_BATCH: Batch = Batch { count: 128, bytes: 256 * 1024, window_ms: 0 };

/// The delivery queues of this proxy, by the path of their target. A queue is created for a
/// target's first event.
#[derive(Debug, Default)]
pub(crate) struct DeliveryQueues(Mutex<HashMap<String, Arc<DeliveryQueue>>>);

/// The pending deliveries of one target. The queue and its counters survive changes to the target.
#[derive(Debug)]
pub(crate) struct DeliveryQueue {
    state: RwLock<Arc<TargetState>>,
    pub(crate) counts: Counts,
    /// The number of deliveries that are waiting, with a timeout, for the target's concurrency
    /// limit.
    pub(super) waiting: AtomicUsize,
    /// The deliveries of an ordered target, by ordering key.
    pub(super) ordered: Mutex<KeyedQueue<QueuedJob>>,
    /// Wakes waiting deliveries when the target changes.
    pub(super) changed: Notify,
}

/// One version of a target with its sink and limits. The whole state is replaced when the target
/// changes.
#[derive(Debug)]
pub(crate) struct TargetState {
    pub(crate) target: Arc<CompiledTarget>,
    /// The sink is opened in the first attempt, so that a connector never runs while the plan is
    /// locked.
    sink: OnceLock<Result<Box<dyn Sink>, SinkError>>,
    /// One permit for each concurrent attempt. The semaphore is closed when the target changes.
    pub(super) permits: Arc<Semaphore>,
    pub(super) breaker: Mutex<CircuitBreaker>,
    pub(crate) failures: Mutex<Failures>,
    pub(super) rate: Option<Mutex<RateLimiter>>,
    pub(super) batch: Option<Mutex<BatchCollector<Job>>>,
    /// Whether `batch` collects an [`IMPLICIT_BATCH`].
    pub(super) has_implicit_batch: bool,
}

/// The delivery counters of one target, since this process started.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    pub(crate) matched: AtomicU64,
    pub(crate) attempts: AtomicU64,
    pub(crate) delivered: AtomicU64,
    pub(crate) failed: AtomicU64,
    /// Deliveries that were stored for a later retry. The metric and the API use the same name.
    pub(crate) parked: AtomicU64,
    pub(crate) dead: AtomicU64,
}

impl DeliveryQueues {
    /// The caller must hold the plan's lock. Otherwise a new queue could start with an outdated
    /// target.
    pub(crate) fn get_or_create(&self, target: &Arc<CompiledTarget>) -> Arc<DeliveryQueue> {
        let mut queues = self.0.lock();
        if let Some(queue) = queues.get(&target.path) {
            return queue.clone();
        }

        let queue = Arc::new(DeliveryQueue {
            state: RwLock::new(TargetState::new(target.clone())),
            counts: Counts::default(),
            waiting: AtomicUsize::new(0),
            ordered: Mutex::default(),
            changed: Notify::new(),
        });
        queues.insert(target.path.clone(), queue.clone());
        queue
    }

    pub(crate) fn get(&self, target: &CompiledTarget) -> Option<Arc<DeliveryQueue>> {
        self.0.lock().get(&target.path).cloned()
    }

    pub(crate) fn all(&self) -> Vec<Arc<DeliveryQueue>> {
        self.0.lock().values().cloned().collect()
    }
}

impl TargetObserver for DeliveryQueues {
    /// Waiting deliveries try again immediately, because the change may have fixed the target.
    fn target_saved(&self, target: &Arc<CompiledTarget>) {
        let Some(queue) = self.0.lock().get(&target.path).cloned() else { return };
        let mut state = queue.state.write();
        if !Arc::ptr_eq(&state.target, target) {
            state.permits.close();
            *state = TargetState::new(target.clone());
            queue.changed.notify_waiters();
        }
    }

    fn target_removed(&self, target: &CompiledTarget) {
        self.0.lock().remove(&target.path);
    }
}

impl DeliveryQueue {
    pub(crate) fn target_state(&self) -> Arc<TargetState> {
        self.state.read().clone()
    }
}

impl TargetState {
    fn new(target: Arc<CompiledTarget>) -> Arc<Self> {
        let settings = &target.target;
        // A rate limit counts requests, so a batch would multiply it.
        let has_implicit_batch = target.batch().is_none()
            && settings.order == Order::None
            && settings.rate_per_second.is_none()
            && target.has_transparent_batches();
        let batch = if has_implicit_batch { Some(IMPLICIT_BATCH) } else { target.batch() };
        let batch = batch.map(|batch| {
            let is_default = Some(batch) == target.connector.batch;
            let batch = if is_default { batch.limited_to(DEFAULT_BATCH_MAX) } else { batch };
            let window_ms = i64::try_from(batch.window_ms).unwrap_or(i64::MAX);
            Mutex::new(BatchCollector::new(batch.count, batch.bytes, window_ms))
        });
        // The error is retryable, so that the events wait as for a target that is down.
        let refusal = crate::migration::refusal_of(settings).map(SinkError::retryable);
        Arc::new(Self {
            permits: Arc::new(Semaphore::new(settings.concurrency as usize)),
            rate: settings.rate_per_second.map(|rate| Mutex::new(RateLimiter::new(rate))),
            batch,
            has_implicit_batch,
            target,
            sink: refusal.map_or_else(OnceLock::new, |error| OnceLock::from(Err(error))),
            breaker: Mutex::default(),
            failures: Mutex::default(),
        })
    }

    /// Makes one attempt to deliver the jobs, within the target's timeout.
    pub(super) async fn write(
        &self,
        context: &Arc<Context>,
        jobs: &[Job],
    ) -> Result<Receipt, SinkError> {
        let target = &self.target;
        let open = || (target.connector.open)(target.clone(), context.clone());
        let sink = self.sink.get_or_init(|| open().map_err(SinkError::permanent));
        let sink = sink.as_ref().map_err(SinkError::clone)?;

        let start = |job: &Job| AttemptSpan::start(&job.event, &target.path, job.failures + 1);
        let spans: Vec<_> = jobs.iter().map(start).collect();
        let mut batch: Vec<_> = jobs.iter().map(Job::delivery).collect();
        for (delivery, span) in batch.iter_mut().zip(&spans) {
            delivery.traceparent = span.as_ref().map(|span| span.traceparent.as_str());
        }

        let timeout_ms = target.target.timeout_ms;
        let result =
            tokio::time::timeout(Duration::from_millis(timeout_ms), sink.write(&batch)).await;
        let result = result.unwrap_or_else(|_| {
            Err(SinkError::retryable(format!("the target did not respond within {timeout_ms} ms")))
        });

        for (index, span) in spans.into_iter().enumerate() {
            if let Some(span) = span {
                span.end(&result, index);
            }
        }
        result
    }

    /// Waits until all deliveries that are now waiting for the concurrency limit have started. For
    /// a target with a batch window, this returns immediately, because a batch fills only if the
    /// reader continues.
    pub(crate) async fn caught_up(&self) {
        if self.batch.is_none() || self.has_implicit_batch {
            // An error means that the target has changed, which also ends the wait.
            let _ = self.permits.acquire().await;
        }
    }

    /// Passes the result of an attempt to the circuit breaker.
    pub(super) fn record(&self, is_retry: bool, error: Option<&SinkError>, now_ms: i64) {
        let report = {
            let mut failures = self.failures.lock();
            failures.record(error, now_ms);
            failures.report(now_ms)
        };

        let path = &self.target.path;
        match report {
            Some(Report::Failing { attempts, error }) => {
                warn!(%path, attempts, error, "cannot deliver events to a target");
            }
            Some(Report::Recovered) => info!(%path, "a target accepts events again"),
            None => {}
        }

        // A permanent error concerns the event, so it does not count against the target.
        let failure = error.filter(|error| error.is_retryable);
        let mut breaker = self.breaker.lock();
        breaker.record(is_retry, failure.is_none(), now_ms);
        if let Some(pause_ms) = failure.and_then(|error| error.retry_after_ms) {
            breaker.pause(pause_ms, now_ms);
        }
    }

    /// Returns false while the circuit breaker is open, or the target has requested a pause.
    pub(crate) fn is_available(&self) -> bool {
        let breaker = self.breaker.lock();
        !breaker.is_open() && breaker.paused_until_ms(clock::now_ms()).is_none()
    }
}

#[cfg(test)]
mod tests {
    use events::rule::Rule;
    use serde_json::json;

    use super::*;

    #[test]
    fn the_events_for_a_stored_copy_wait_and_are_not_written() {
        let rule = json!({"name": "r", "targets": [{"name": "t", "type": "stdout"}]});
        let rule: Rule = serde_json::from_value(rule).unwrap();
        for (mode, is_refused) in [("upsert", false), ("cdc", true)] {
            let mut compiled =
                CompiledTarget::new(connector::CONNECTORS, &rule, rule.targets[0].clone()).unwrap();
            compiled.target.config = serde_json::from_value(json!({"mode": mode})).unwrap();

            let state = TargetState::new(Arc::new(compiled));
            let error = state.sink.get().and_then(|sink| sink.as_ref().err());
            assert_eq!(error.map(|error| error.is_retryable), is_refused.then_some(true), "{mode}");
        }
    }
}
