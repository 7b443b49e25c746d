//! Confirms that a slave has the whole log of a stock master that shuts down, and delays the slave's shutdown until then.
//!
//! A stock master closes its client port first, and stops replicating up to some seconds later. It does not wait for its
//! slaves in between, and does not tell them where its log ends.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use broker_core::broker::Broker;
use protocol::request::RequestCode;
use remoting::clock;
use remoting::peer::CallError;
use remoting::pool::Failed;
use remoting::process::Shutdown;
use replication::has_whole_log;
use tokio::sync::watch;
use tracing::{info, warn};

use super::{StockMaster, TIMEOUT};

/// How often the master's client port is checked.
const PERIOD: Duration = Duration::from_millis(200);
/// How long a master that got its signal together with the slave may take to close its client port.
const CLOSING_MAX: Duration = Duration::from_secs(2);
/// The longest delay of a shutdown. Kubernetes allows 30 seconds by default.
const DELAY_MAX: Duration = Duration::from_secs(20);

/// The signal to stop a slave, which a [`Handover`] can delay.
#[derive(Clone)]
pub(crate) struct StopRequest {
    pub(crate) signal: Shutdown,
    /// Each receiver delays the shutdown.
    delays: watch::Sender<()>,
}

impl StopRequest {
    pub(crate) fn new(signal: Shutdown) -> Self {
        Self { signal, delays: watch::Sender::default() }
    }

    /// Resolves when the signal has arrived and nothing delays the shutdown.
    pub(crate) async fn granted(&self) {
        self.signal.cancelled().await;
        // After a timeout, the handover logs that it is incomplete.
        let _ = tokio::time::timeout(DELAY_MAX, self.delays.closed()).await;
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// The master may still acknowledge messages.
    Serving,
    /// The master's client port is closed, and the slave's log has had this end since that time.
    Closed { end: u64, since: Instant },
    /// The slave has every message that the master acknowledged.
    Complete,
}

/// Watches a master during one replication connection, and warns if that ends before the copy is complete.
pub(crate) struct Handover<'a> {
    broker: &'a Broker,
    /// The master's addresses for clients and for replication.
    clients: &'a str,
    replicas: &'a str,
    /// How long the log must not grow before it is compared. Requests in progress end within this time.
    quiet: Duration,
    state: State,
}

impl<'a> Handover<'a> {
    pub(in crate::replica) fn new(
        broker: &'a Broker,
        master: &StockMaster,
        clients: &'a str,
        replicas: &'a str,
    ) -> Self {
        let quiet = PERIOD + master.buffer_time();
        Self { broker, clients, replicas, quiet, state: State::Serving }
    }

    pub(crate) async fn watch(mut self, stop: &StopRequest) -> Infallible {
        let delay = stop.delays.subscribe();
        while !stop.signal.is_cancelled() {
            self.check().await;
            stop.signal.run_until_cancelled(tokio::time::sleep(PERIOD)).await;
        }
        if self.state != State::Complete {
            info!(
                master = self.clients,
                "checking the copy of the RocketMQ master's log before stopping"
            );
        }
        let signalled = clock::instant();
        loop {
            self.check().await;
            match self.state {
                State::Complete => break,
                State::Serving if signalled.elapsed() >= CLOSING_MAX => break,
                _ => tokio::time::sleep(PERIOD).await,
            }
        }
        drop(delay);
        std::future::pending().await
    }

    async fn check(&mut self) {
        let is_closed = self.is_closed().await;
        let copied = self.broker.store.appended_position();
        match self.state {
            State::Complete if !is_closed => {
                warn!(
                    master = self.clients,
                    "the RocketMQ master answers clients again, so this slave may lack messages"
                );
                self.state = State::Serving;
            }
            _ if !is_closed => self.state = State::Serving,
            State::Complete => {}
            State::Closed { end, since } if end == copied => {
                if since.elapsed() >= self.quiet
                    && has_whole_log(&self.broker.store, self.replicas).await
                {
                    info!(
                        master = self.clients,
                        end,
                        "the RocketMQ master no longer answers clients, and this slave has its whole log"
                    );
                    self.state = State::Complete;
                }
            }
            _ => self.state = State::Closed { end: copied, since: clock::instant() },
        }
    }

    /// Whether the master's client port is closed or unreachable. A master that refuses a request or is slow to answer still serves.
    async fn is_closed(&self) -> bool {
        // All releases know this request, and its reply is short.
        let code = RequestCode::GetAllDelayOffset;
        let reply = self.broker.pool.ask_plain(self.clients, code, Vec::new(), TIMEOUT).await;
        matches!(reply, Err(Failed::Call(CallError::Connect { .. } | CallError::Closed(_))))
    }
}

impl Drop for Handover<'_> {
    fn drop(&mut self) {
        if self.state != State::Complete {
            warn!(
                master = self.clients,
                end = self.broker.store.appended_position(),
                "replication has ended, and this slave may lack messages that the RocketMQ master has acknowledged; \
                 before you promote this slave, let it catch up with the running master, and stop the master first"
            );
        }
    }
}
