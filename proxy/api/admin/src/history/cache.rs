//! A value that one task refreshes on demand for all callers, so that more open consoles cause no more work.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use remoting::clock;
use tokio::sync::{Semaphore, watch};

/// A value stays fresh for this multiple of the time that its refresh took, within the two limits.
const REST_FACTOR: u32 = 4;
const FRESH_MIN: Duration = Duration::from_secs(2);
const FRESH_MAX: Duration = Duration::from_secs(8);

#[derive(Debug)]
pub(crate) struct Cached<T> {
    /// The value, and the end of its freshness.
    latest: watch::Sender<Option<(Arc<T>, Instant)>>,
    refreshing: Arc<Semaphore>,
}

impl<T: Send + Sync + 'static> Cached<T> {
    pub(crate) fn new() -> Self {
        Self { latest: watch::Sender::new(None), refreshing: Arc::new(Semaphore::new(1)) }
    }

    /// Returns a fresh value. If the refresh takes longer than `wait_max`, it continues, and this returns the previous
    /// value, unless that expired long ago.
    pub(crate) async fn get(
        &self,
        wait_max: Duration,
        refresh: impl FnOnce() -> BoxFuture<'static, T>,
    ) -> Option<Arc<T>> {
        let mut changes = self.latest.subscribe();
        let fresh_at = |value: &Option<(Arc<T>, Instant)>, slack: Duration| {
            value.clone().filter(|(_, until)| clock::instant() < *until + slack).map(|it| it.0)
        };
        if let Some(value) = fresh_at(&changes.borrow_and_update(), Duration::ZERO) {
            return Some(value);
        }
        if let Ok(permit) = self.refreshing.clone().try_acquire_owned() {
            let latest = self.latest.clone();
            let refreshing = refresh();
            let started = clock::instant();
            tokio::spawn(async move {
                let value = Arc::new(refreshing.await);
                let fresh_for = (started.elapsed() * REST_FACTOR).clamp(FRESH_MIN, FRESH_MAX);
                latest.send_replace(Some((value, clock::instant() + fresh_for)));
                drop(permit);
            });
        }
        let _ = tokio::time::timeout(wait_max, changes.changed()).await;
        fresh_at(&changes.borrow(), 4 * FRESH_MAX)
    }
}
