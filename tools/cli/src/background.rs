//! Runs blocking requests to a proxy beside the checks of a cluster, so that a proxy that hangs can be left behind.

use std::time::{Duration, Instant};

use tokio::sync::oneshot;

/// While a process hangs, `status` and `doctor` wait for proxies until this time after their start. The rest of their
/// ten seconds is for the output.
pub(crate) const CHECK_TIME_MAX: Duration = Duration::from_secs(7);

/// Work on a thread that does not keep the command from ending.
#[derive(Debug)]
pub(crate) struct Background<T>(oneshot::Receiver<T>);

impl<T: Send + 'static> Background<T> {
    pub(crate) fn start(work: impl FnOnce() -> T + Send + 'static) -> Self {
        let (sender, receiver) = oneshot::channel();
        std::thread::spawn(move || sender.send(work()).is_ok());
        Self(receiver)
    }

    /// Returns `None` if the work has not ended by the deadline.
    pub(crate) async fn result(self, deadline: Option<Instant>) -> Option<T> {
        match deadline {
            Some(deadline) => tokio::time::timeout_at(deadline.into(), self.0).await.ok()?.ok(),
            None => self.0.await.ok(),
        }
    }
}
