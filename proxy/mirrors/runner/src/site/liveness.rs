//! Notices a broken link while long polls wait. A link that drops its packets closes no connection.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use backend::{ANSWER_TIMEOUT, Backend, Failed};
use parking_lot::Mutex;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::request::RequestCode;
use remoting::clock;
use remoting::peer::CallError;
use remoting::process::Shutdown;
use tokio::sync::Notify;

/// The time between two probes of a broker that sends nothing.
const PERIOD: Duration = Duration::from_secs(5);
/// The pause after a failed probe.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The number of probes in a row that must time out. A busy link can delay one.
const TIMEOUTS_MAX: u32 = 2;

#[derive(Debug)]
pub(super) struct Liveness {
    backend: Arc<Backend>,
    closed: Shutdown,
    brokers: Mutex<HashMap<String, Arc<Watched>>>,
}

/// The state that the polls of a broker share with its watcher.
#[derive(Debug, Default)]
struct Watched {
    /// A poll has received a response since the last probe.
    has_responded: AtomicBool,
    lost: Notify,
}

impl Liveness {
    pub(super) fn new(backend: Arc<Backend>, closed: Shutdown) -> Self {
        Self { backend, closed, brokers: Mutex::default() }
    }

    /// Waits for the response to a poll, or until its broker no longer responds.
    pub(super) async fn guard(
        &self,
        broker: &str,
        reply: impl Future<Output = Result<Command<'static>, Failed>>,
    ) -> Result<Command<'static>, Failed> {
        let watched = self.watched(broker);
        tokio::select! {
            biased;
            reply = reply => reply.inspect(|_| watched.has_responded.store(true, Ordering::Relaxed)),
            () = watched.lost.notified() => {
                let reason = "the broker has stopped responding".to_owned();
                Err(CallError::Connect { address: broker.to_owned(), reason }.into())
            }
        }
    }

    fn watched(&self, broker: &str) -> Arc<Watched> {
        let mut brokers = self.brokers.lock();
        if let Some(watched) = brokers.get(broker) {
            return watched.clone();
        }
        let watched = brokers.entry(broker.to_owned()).or_default().clone();
        let watching = watch(self.backend.clone(), broker.to_owned(), watched.clone());
        let closed = self.closed.clone();
        tokio::spawn(async move {
            closed.run_until_cancelled(watching).await;
            // The connections from before the outage may never recover, and each thread has its own.
            closed.cancel();
        });
        watched
    }
}

/// Ends the polls of a broker while it is silent. Returns when it responds again.
async fn watch(backend: Arc<Backend>, broker: String, watched: Arc<Watched>) {
    let mut timeouts = 0;
    loop {
        tokio::time::sleep(if timeouts == 0 { PERIOD } else { RETRY_DELAY }).await;
        let is_alive = watched.has_responded.swap(false, Ordering::Relaxed)
            || responds(&backend, &broker).await;
        if is_alive && timeouts >= TIMEOUTS_MAX {
            return;
        }
        timeouts = if is_alive { 0 } else { timeouts + 1 };
        if timeouts >= TIMEOUTS_MAX && !watched.has_responded.load(Ordering::Relaxed) {
            watched.lost.notify_waiters();
        }
    }
}

/// Returns false if a probe gets no reaction. A refusal shows that the link works, even that of a connection.
async fn responds(backend: &Backend, broker: &str) -> bool {
    // Brokers and proxies accept this request from every user.
    let probe = Command::request(RequestCode::CheckClientConfig.to_wire(), &Empty {});
    let started = clock::instant();
    let outcome = backend.command(broker, probe.with_body(b"{}".to_vec())).await;
    !matches!(outcome, Err(Failed::Call(_))) || started.elapsed() < ANSWER_TIMEOUT / 2
}
