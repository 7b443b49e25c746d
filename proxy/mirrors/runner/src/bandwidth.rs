//! This proxy's share of the bandwidth of a mirror. Copies and held messages both count against it.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use mirror::definition::Bandwidth;
use parking_lot::Mutex;
use remoting::clock;

/// Bandwidth that was not used can be made up for within this time.
const BURST: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(crate) struct Share {
    limit: Option<Bandwidth>,
    proxies: AtomicUsize,
    /// The time at which the bandwidth has paid for all bytes that were charged.
    paid: Mutex<Instant>,
}

impl Share {
    pub(crate) fn new(limit: Option<Bandwidth>) -> Self {
        Self { limit, proxies: AtomicUsize::new(1), paid: Mutex::new(clock::instant()) }
    }

    /// Sets the number of proxies that divide the bandwidth.
    pub(crate) fn set_proxies(&self, proxies: usize) {
        self.proxies.store(proxies.max(1), Ordering::Relaxed);
    }

    /// The share in bytes a second, or `None` if there is no limit.
    pub(crate) fn rate(&self) -> Option<usize> {
        let all = usize::try_from(self.limit?.bytes_per_second).unwrap_or(usize::MAX);
        Some((all / self.proxies.load(Ordering::Relaxed)).max(1))
    }

    /// Waits until the bandwidth has paid for all earlier bytes, and charges `bytes`.
    pub(crate) async fn pace(&self, bytes: usize) {
        let wait = self.settle(0, bytes);
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
    }

    /// Corrects a charge. Returns the time until the earlier charges are paid.
    pub(crate) fn settle(&self, charged: usize, actual: usize) -> Duration {
        let Some(rate) = self.rate() else { return Duration::ZERO };
        let cost = |bytes: usize| Duration::from_secs_f64(bytes as f64 / rate as f64);
        let now = clock::instant();
        let mut paid = self.paid.lock();
        let start = (*paid).max(now.checked_sub(BURST).unwrap_or(now));
        *paid = (start + cost(actual)).checked_sub(cost(charged)).unwrap_or(now);
        start.saturating_duration_since(now)
    }
}
