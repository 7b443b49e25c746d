//! The stored retries of all rules: their limit, and their end when the last rule is deleted.
//!
//! Brokers keep a retry until the reader of the retry topic has committed an offset after it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use backend::Failed;
use futures_util::future::join_all;
use tokio::sync::Notify;
use tracing::{debug, info, warn};
use worker::{offsets, topics};

use crate::bus::Buses;
use crate::bus::past::queues_of;
use crate::names::{RETRY_TOPIC, Reader};

/// The shortest time between two measurements.
const PERIOD: Duration = Duration::from_secs(2);
/// How often a proxy without rules looks for retries that have become due.
const DISCARD_PERIOD: Duration = Duration::from_secs(60);

/// The reason why deliveries wait in memory.
pub(crate) const FULL: &str =
    "the stored retries exceed eventRetryBytesMax, so new events wait on their bus";

#[derive(Debug)]
pub(crate) struct Backlog {
    bytes_max: u64,
    is_full: AtomicBool,
    /// Signals that this proxy has stored a retry.
    pub(super) grown: Notify,
}

impl Backlog {
    pub(super) fn new(bytes_max: u64) -> Self {
        Self { bytes_max, is_full: AtomicBool::new(false), grown: Notify::new() }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    /// Measures the retries while they grow or exceed the limit. Never returns.
    pub(crate) async fn run(&self, buses: &Buses) {
        loop {
            let is_idle = !self.is_full()
                && tokio::time::timeout(DISCARD_PERIOD, self.grown.notified()).await.is_err();
            let outcome = if is_idle { discard(buses).await } else { self.measure(buses).await };
            if let Err(failed) = outcome {
                debug!(%failed, "cannot examine the stored retries");
            }

            tokio::time::sleep(PERIOD).await;
        }
    }

    /// A broker that does not answer stores no retries either, so it does not count.
    async fn measure(&self, buses: &Buses) -> Result<(), Failed> {
        let backend = &buses.backend;
        let route = backend.route(RETRY_TOPIC).await?;
        let holders = route.iter().flat_map(|route| &route.brokers);
        let sizes = holders.map(|holder| topics::work_bytes(backend, &holder.broker, RETRY_TOPIC));
        let sizes: Vec<_> = sizes.collect();
        let bytes: u64 = join_all(sizes).await.into_iter().flatten().sum();

        let is_full = bytes > self.bytes_max;
        match (self.is_full.swap(is_full, Ordering::Relaxed), is_full) {
            (false, true) => warn!(bytes, limit = self.bytes_max, "{FULL}"),
            (true, false) => info!(bytes, "the stored retries are within their limit again"),
            _ => {}
        }
        Ok(())
    }
}

/// Skips the retries of deleted rules. Their reader does that while any rule is left.
async fn discard(buses: &Buses) -> Result<(), Failed> {
    let configuration = &buses.configuration;
    let has_no_reader = || {
        let plan = configuration.plan();
        let is_needed =
            plan.readers().contains_key(&Reader::Retries) || plan.standby.stops(&Reader::Retries);
        configuration.is_current() && !is_needed
    };
    if !has_no_reader() {
        return Ok(());
    }

    let backend = &buses.backend;
    let group = Reader::Retries.group();
    for queue in queues_of(backend, RETRY_TOPIC).await? {
        let Some(committed) = offsets::committed(backend, &group, &queue).await? else { continue };
        let end = offsets::max(backend, &queue).await?;
        if committed >= end {
            continue;
        }

        // A rule is saved before its first retry is stored.
        configuration.catch_up().await;
        if has_no_reader() {
            offsets::commit(backend, &group, &queue, end).await?;
        }
    }
    Ok(())
}
