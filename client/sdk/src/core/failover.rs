//! Chooses the proxy for a call, and moves on to another when a connection fails.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tracing::debug;

use super::Core;
use crate::clock;
use crate::endpoints::Address;
use crate::error::Error;
use crate::session::{self, Session, State, Stub};

/// How long to wait for one proxy before also connecting to the next.
const NEXT_PROXY_DELAY: Duration = Duration::from_millis(300);

impl Core {
    /// Calls one of `proxies`, or else one of the configured endpoints, within the request timeout.
    /// Skips a proxy whose connection fails. Returns the proxy that answered, and its answer.
    pub(crate) async fn call<Q, A, F>(
        &self,
        proxies: &[Address],
        request: Q,
        call: impl Fn(Stub, tonic::Request<Q>) -> F,
    ) -> Result<(Address, A), Error>
    where
        Q: Clone,
        F: Future<Output = Result<A, tonic::Status>>,
    {
        self.call_within(self.options.request_timeout, proxies, request, call).await
    }

    /// Like [`Self::call`], with another timeout.
    pub(crate) async fn call_within<Q, A, F>(
        &self,
        timeout: Duration,
        proxies: &[Address],
        request: Q,
        call: impl Fn(Stub, tonic::Request<Q>) -> F,
    ) -> Result<(Address, A), Error>
    where
        Q: Clone,
        F: Future<Output = Result<A, tonic::Status>>,
    {
        let until = clock::instant() + timeout;
        let mut failed: Vec<Address> = Vec::new();

        loop {
            let session = self.ready(proxies, &failed, until).await?;
            session.used();
            let left = until.saturating_duration_since(clock::instant());
            let request = self.signed(request.clone(), left)?;

            let answer = tokio::select! {
                answer = tokio::time::timeout(left, call(session.stub(), request)) => answer,
                () = self.stop.cancelled() => return Err(Error::Closed),
            };

            match answer {
                Ok(Ok(answer)) => {
                    session.answered();
                    return Ok((session.address.clone(), answer));
                }
                Ok(Err(status)) => match session::failure(&session.address, &status, timeout) {
                    // The transport may detect the timeout first.
                    Error::Unreachable { .. } if clock::instant() >= until => {
                        session.unanswered();
                        return Err(Error::TimedOut(timeout));
                    }
                    Error::Unreachable { reason, .. } => {
                        debug!(
                            proxy = %session.address, reason,
                            "the connection to the proxy failed during a call"
                        );
                        failed.push(session.address.clone());
                    }
                    error => return Err(error),
                },
                Err(_) => {
                    session.unanswered();
                    return Err(Error::TimedOut(timeout));
                }
            }
        }
    }

    /// Waits until the deadline for a responsive proxy that is not in `failed`. Connects to one
    /// more proxy whenever those so far are down or slow.
    pub(super) async fn ready(
        &self,
        proxies: &[Address],
        failed: &[Address],
        until: Instant,
    ) -> Result<Arc<Session>, Error> {
        let order = self.order(proxies);
        let fallback = clock::instant() + NEXT_PROXY_DELAY;
        let mut open = 1;
        let mut failed = failed;

        loop {
            let changed = self.hub.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();

            if self.stop.is_cancelled() {
                return Err(Error::Closed);
            }

            let opened: Vec<_> = self.open(&order, open)?;
            let up = |session: &&Arc<Session>| {
                session.state() == State::Up && !failed.contains(&session.address)
            };
            let mut usable = opened.iter().filter(up);
            if let Some(session) = usable.clone().find(|session| !session.is_silent()) {
                return Ok(session.clone());
            }

            let now = clock::instant();
            if let Some(silent) = usable.next() {
                // This proxy may hang, so give another proxy a moment to connect.
                let is_connecting =
                    opened.iter().any(|session| session.state() == State::Connecting);
                let has_untried = opened.len() < order.len();
                if now >= fallback || !(is_connecting || has_untried) {
                    return Ok(silent.clone());
                }
                if !is_connecting {
                    open += 1;
                    continue;
                }
            }

            if now >= until {
                let reason = opened.first().map(|session| match session.last_error() {
                    Error::Unreachable { reason, .. } => reason,
                    other => other.to_string(),
                });
                let reason = reason.unwrap_or_default();
                return Err(Error::Unreachable { endpoints: listed(&order), reason });
            }

            let are_all_down = opened
                .iter()
                .all(|session| session.state() == State::Down || failed.contains(&session.address));
            if are_all_down && open < order.len() {
                open += 1;
                continue;
            }
            if let Some(error) = refusal(&opened) {
                return Err(error);
            }

            let wait = NEXT_PROXY_DELAY.min(until - now);
            if tokio::time::timeout(wait, changed).await.is_err() {
                open = (open + 1).min(order.len());
                // A proxy that failed may have reconnected.
                failed = &[];
            }
        }
    }

    /// The proxies in order of preference: the given proxies, then the configured endpoints.
    pub(super) fn order(&self, proxies: &[Address]) -> Vec<Address> {
        let mut order = Vec::new();
        for list in [proxies, &self.options.endpoints.addresses] {
            let from = self.seed.checked_rem(list.len()).unwrap_or_default();
            for address in list[from..].iter().chain(&list[..from]) {
                if !order.contains(address) {
                    order.push(address.clone());
                }
            }
        }
        order
    }

    /// Opens sessions with the first `count` proxies, and returns all open sessions with these
    /// proxies.
    pub(super) fn open(&self, order: &[Address], count: usize) -> Result<Vec<Arc<Session>>, Error> {
        let mut sessions = self.sessions.lock();
        let mut opened = Vec::new();
        for (at, address) in order.iter().enumerate() {
            if let Some(session) = sessions.get(address) {
                opened.push(session.clone());
            } else if at < count {
                let session = Arc::new(Session::new(address.clone(), &self.hub)?);
                sessions.insert(address.clone(), session.clone());
                self.tasks.spawn(session::run(session.clone(), self.hub.clone()));
                opened.push(session);
            }
        }
        Ok(opened)
    }
}

/// The error if all of these proxies reject the client. Waiting would not help then.
fn refusal(opened: &[Arc<Session>]) -> Option<Error> {
    let why = |session: &Arc<Session>| match session.state() {
        State::Down => Some(session.last_error()).filter(|error| !error.is_retryable()),
        State::Connecting | State::Up => None,
    };
    let refused: Option<Vec<Error>> = opened.iter().map(why).collect();
    refused?.into_iter().next()
}

fn listed(addresses: &[Address]) -> String {
    addresses.iter().map(Address::to_string).collect::<Vec<_>>().join(";")
}
