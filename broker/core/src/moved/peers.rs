//! Sends requests to other broker groups, which it finds through the nameservers.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use broker_state::error::failed;
use parking_lot::Mutex;
use protocol::body::{BrokerData, ClusterInfo};
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::json;
use protocol::reply::{Refusal, ReplyCode};
use protocol::request::RequestCode;
use remoting::clock;
use remoting::peer::CallError;
use remoting::pool::{self, Failed};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::broker::Broker;

/// The timeout of one request.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How long the addresses are used before they are read again. A failed request also discards them.
const ADDRESSES_AGE_MAX: Duration = Duration::from_secs(5);

/// The broker groups of the cluster, as a nameserver last listed them.
#[derive(Debug, Default)]
pub struct Addresses(Mutex<Option<(Instant, BTreeMap<String, BrokerData>)>>);

impl Addresses {
    /// The master of a group, or a replica if it has no master.
    fn of(&self, group: &str) -> Option<String> {
        let known = self.0.lock();
        let (_, groups) = known.as_ref().filter(|(at, _)| at.elapsed() < ADDRESSES_AGE_MAX)?;
        groups.get(group)?.broker_addrs.values().next().cloned()
    }
}

async fn address(broker: &Broker, group: &str) -> Option<String> {
    if let Some(address) = broker.other_brokers.of(group) {
        return Some(address);
    }
    for nameserver in &broker.config.load_full().nameservers {
        let code = RequestCode::GetBrokerClusterInfo;
        let reply = broker.pool.ask_plain(nameserver, code, Vec::new(), TIMEOUT).await;
        let Some(info) = reply.ok().and_then(|it| json::read::<ClusterInfo>(&it.body).ok()) else {
            continue;
        };
        *broker.other_brokers.0.lock() = Some((clock::instant(), info.broker_addr_table));
        if let Some(address) = broker.other_brokers.of(group) {
            return Some(address);
        }
    }
    None
}

/// The error for a group that cannot serve its part of a static topic.
pub(crate) fn unavailable(group: &str, why: impl std::fmt::Display) -> Refusal {
    let remark = format!("the request to broker group {group} for a static topic failed: {why}");
    Refusal::new(ReplyCode::ServiceNotAvailable, remark)
}

/// Sends a request with the credentials of this broker, and returns the reply without checking its code.
pub async fn call(
    broker: &Broker,
    group: &str,
    request: Command<'static>,
) -> Result<Command<'static>, Refusal> {
    let mut is_first = true;
    loop {
        let address = address(broker, group).await;
        let address = address.ok_or_else(|| unavailable(group, "no nameserver lists the group"))?;
        let error = match broker.pool.call(&address, request.clone(), TIMEOUT).await {
            Ok(reply) => return Ok(reply),
            Err(error) => error,
        };
        *broker.other_brokers.0.lock() = None;
        // Nothing was sent, and the group may have another address by now.
        if !(std::mem::take(&mut is_first) && matches!(error, CallError::Connect { .. })) {
            return Err(unavailable(group, error));
        }
    }
}

/// Like [`call`], but a reply that is not a success is an error.
pub async fn ask(
    broker: &Broker,
    group: &str,
    request: Command<'static>,
) -> Result<Command<'static>, Refusal> {
    pool::successful(call(broker, group, request).await?).map_err(|error| match error {
        Failed::Refused { code, .. } if code == ReplyCode::RequestCodeNotSupported.to_wire() => {
            failed(format!(
                "broker group {group} runs RocketMQ, which does not support moving queues"
            ))
        }
        Failed::Refused { remark, .. } => unavailable(group, remark),
        error => unavailable(group, error),
    })
}

/// Like [`ask`], with JSON bodies.
pub(crate) async fn exchange<T: DeserializeOwned>(
    broker: &Broker,
    group: &str,
    code: RequestCode,
    body: &impl Serialize,
) -> Result<T, Refusal> {
    let body = json::write(body, json::Dialect::Fastjson);
    let reply = ask(broker, group, Command::request(code.to_wire(), &Empty {}).with_body(body));
    json::read(&reply.await?.body).map_err(|error| unavailable(group, error))
}

/// The requests between brokers bypass the permissions of single topics and groups.
pub(crate) const SUPER_ONLY: &str = "only a super user can move the queues of a static topic";
