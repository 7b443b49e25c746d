//! Lets all requests that wait at one master share one periodic check of whether it is still the
//! master.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use remoting::process::Shutdown;

/// The running checks, by the address of the master.
#[derive(Debug, Default)]
pub(crate) struct MasterChanges(Mutex<HashMap<String, Weak<Shutdown>>>);

impl MasterChanges {
    /// Resolves when `has_changed` has returned true, or when the runtime that ran the check has
    /// ended. Only the function of the first caller for an address is used. It is called once in
    /// each `period` while a caller waits.
    pub(crate) async fn wait<F>(
        &self,
        address: &str,
        period: Duration,
        has_changed: impl Fn() -> F + Send + 'static,
    ) where
        F: Future<Output = bool> + Send,
    {
        let ended = self.join_or_start(address, period, has_changed);
        ended.cancelled().await;
    }

    /// Returns the signal of the check's end. The check stops when no caller holds this signal.
    fn join_or_start<F>(
        &self,
        address: &str,
        period: Duration,
        has_changed: impl Fn() -> F + Send + 'static,
    ) -> Arc<Shutdown>
    where
        F: Future<Output = bool> + Send,
    {
        let mut checks = self.0.lock();
        let running = checks.get(address).and_then(Weak::upgrade);
        if let Some(ended) = running.filter(|ended| !ended.is_cancelled()) {
            return ended;
        }

        let ended = Arc::new(Shutdown::new());
        let callers = Arc::downgrade(&ended);
        let guard = (*ended).clone().drop_guard();
        checks.retain(|_, callers| callers.strong_count() > 0);
        checks.insert(address.to_owned(), callers.clone());

        tokio::spawn(async move {
            let _guard = guard;
            while callers.strong_count() > 0 && !has_changed().await {
                tokio::time::sleep(period).await;
            }
        });
        ended
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[tokio::test]
    async fn many_callers_share_one_check_and_a_later_caller_starts_a_new_one() {
        let changes = MasterChanges::default();
        let checks = Arc::new(AtomicUsize::new(0));
        let wait = || {
            let checks = checks.clone();
            let has_changed =
                move || std::future::ready(checks.fetch_add(1, Ordering::Relaxed) % 3 == 2);
            changes.wait("broker:1", Duration::from_millis(1), has_changed)
        };
        tokio::join!(wait(), wait(), wait(), wait());
        assert_eq!(checks.load(Ordering::Relaxed), 3);
        wait().await;
        assert_eq!(checks.load(Ordering::Relaxed), 6);
    }
}
