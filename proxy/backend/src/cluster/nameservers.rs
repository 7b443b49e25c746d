//! Asks the nameservers of a cluster: all of them for routes and brokers, and otherwise one after the other.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use protocol::body::ClusterInfo;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::json;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::peer::CallError;
use remoting::pool::{Failed, successful};
use remoting::views::Views;

use super::connections::Connections;
use crate::calls::{ANSWER_TIMEOUT, refused};
use crate::views::ask_all;

/// How long to wait for one server before trying the next. It is short because clients time out
/// after three seconds.
pub(super) const FAILOVER_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Nameservers {
    addresses: Vec<String>,
    /// The index of the nameserver that answered last.
    answered: AtomicUsize,
    /// The addresses are those of proxies, which also receive the requests for brokers.
    is_proxied: bool,
    /// Set when a request through one of these proxies has failed.
    is_proxy_doubted: AtomicBool,
    views: Views,
}

impl Nameservers {
    pub(super) fn new(addresses: Vec<String>) -> Self {
        Self {
            addresses,
            answered: AtomicUsize::new(0),
            is_proxied: false,
            is_proxy_doubted: AtomicBool::new(false),
            views: Views::default(),
        }
    }

    pub(super) fn through_proxies(self) -> Self {
        Self { is_proxied: true, ..self }
    }

    pub(super) fn is_proxied(&self) -> bool {
        self.is_proxied
    }

    /// Makes the next call of [`Self::proxy`] look for a proxy that is alive.
    pub(super) fn doubt_proxy(&self) {
        self.is_proxy_doubted.store(self.is_proxied, Ordering::Relaxed);
    }

    /// The proxy that receives the requests for brokers, if the addresses are those of proxies.
    pub(super) async fn proxy(&self, connections: &Connections) -> Option<&str> {
        if !self.is_proxied {
            return None;
        }

        if self.is_proxy_doubted.swap(false, Ordering::Relaxed) {
            // Any reply, even a refusal, selects a proxy that is alive. The caller's request
            // reports a failure.
            let probe = connections.shared.signed(cluster_info_request());
            let _ = Box::pin(self.forward(connections, probe)).await;
        }
        self.addresses.get(self.answered.load(Ordering::Relaxed)).map(String::as_str)
    }

    /// Sends a request unchanged to the nameservers. It is refused only if none has the data.
    pub(super) async fn forward(
        &self,
        connections: &Connections,
        command: Command<'static>,
    ) -> Result<Command<'static>, Failed> {
        let first = self.answered.load(Ordering::Relaxed);
        // Host names of another cluster are not expanded here, because `finds` resolves and checks
        // them.
        let addresses = match connections.other_cluster() {
            Some(_) => self.addresses.clone(),
            None => connections.shared.names.current(&self.addresses),
        };

        // A proxy has merged the views of its nameservers already.
        if Views::merges(command.code) && !self.is_proxied {
            return Box::pin(ask_all(&self.views, &connections.shared, &addresses, command)).await;
        }

        let count = addresses.len();
        let mut empty = None;
        let mut failure = refused(ReplyCode::SystemError, "no nameserver is configured");
        for step in 0..count {
            let index = (first + step) % count;
            let address = &addresses[index];

            // With an empty response to fall back on, the last nameserver also gets the short
            // timeout.
            let left = if empty.is_none() { count - step - 1 } else { count };
            let asking = connections.shared.forward(address, command.clone(), ANSWER_TIMEOUT);
            match with_failover_timeout(address, left, asking).await {
                Ok(reply) if !is_empty_reply(command.code, &reply) => {
                    self.answered.store(index, Ordering::Relaxed);
                    return successful(reply);
                }
                Ok(reply) => empty = empty.or(Some((index, reply))),
                Err(error) => failure = error,
            }
        }

        let (index, reply) = empty.ok_or(failure)?;
        self.answered.store(index, Ordering::Relaxed);
        successful(reply)
    }
}

/// The request for the broker table.
pub(super) fn cluster_info_request() -> Command<'static> {
    Command::request(RequestCode::GetBrokerClusterInfo.to_wire(), &Empty {})
}

/// Awaits the response of one of several servers. The wait is limited to [`FAILOVER_TIMEOUT`] if
/// other servers are `left` to try.
pub(super) async fn with_failover_timeout<T, E: Into<Failed>>(
    address: &str,
    left: usize,
    asking: impl Future<Output = Result<T, E>>,
) -> Result<T, Failed> {
    if left == 0 {
        return asking.await.map_err(Into::into);
    }

    let Ok(outcome) = tokio::time::timeout(FAILOVER_TIMEOUT, asking).await else {
        let reason = format!("no response within {FAILOVER_TIMEOUT:?}");
        return Err(CallError::Connect { address: address.to_owned(), reason }.into());
    };
    outcome.map_err(Into::into)
}

/// Whether a nameserver responded to a request with this `code` that it has no such data. A
/// nameserver that has just started responds like this to every query.
fn is_empty_reply(code: i32, reply: &Command<'_>) -> bool {
    reply.code == ReplyCode::TopicNotExist.to_wire()
        || code == RequestCode::GetBrokerClusterInfo.to_wire()
            && read::<ClusterInfo>(reply).is_ok_and(|info| info.broker_addr_table.is_empty())
}

/// Parses the JSON in the body of a response.
pub(super) fn read<T: serde::de::DeserializeOwned>(reply: &Command<'_>) -> Result<T, Failed> {
    json::read(&reply.body).map_err(|error| Failed::Unreadable(error.to_string()))
}
