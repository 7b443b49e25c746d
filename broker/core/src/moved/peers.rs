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

type Groups = BTreeMap<String, BrokerData>;

/// The broker groups of the cluster, as a nameserver last listed them.
#[derive(Debug, Default)]
pub struct Addresses(Mutex<Option<(Instant, Groups)>>);

impl Addresses {
    fn find<T>(&self, find: impl Fn(&Groups) -> Option<T>) -> Option<T> {
        let known = self.0.lock();
        let (_, groups) = known.as_ref().filter(|(at, _)| at.elapsed() < ADDRESSES_AGE_MAX)?;
        find(groups)
    }
}

/// The master of a group, or a replica if it has no master.
async fn address(broker: &Broker, group: &str) -> Option<String> {
    look_up(broker, TIMEOUT, |groups| groups.get(group)?.broker_addrs.values().next().cloned())
        .await
}

/// The other broker groups of this cluster, each with its master. Returns `None` if no nameserver
/// lists this group.
pub(crate) async fn other_masters(
    broker: &Broker,
    timeout: Duration,
) -> Option<Vec<(String, Option<String>)>> {
    let own = broker.config.load().name.clone();
    let others = |groups: &Groups| {
        let cluster = &groups.get(&own)?.cluster;
        let others = groups.iter().filter(|(name, it)| **name != own && it.cluster == *cluster);
        Some(others.map(|(name, it)| (name.clone(), it.broker_addrs.get(&0).cloned())).collect())
    };
    look_up(broker, timeout, others).await
}

/// Asks the nameservers in turn, until `find` has a result for the groups that one of them lists.
async fn look_up<T>(
    broker: &Broker,
    timeout: Duration,
    find: impl Fn(&Groups) -> Option<T>,
) -> Option<T> {
    if let Some(found) = broker.other_brokers.find(&find) {
        return Some(found);
    }
    for nameserver in &broker.config.load_full().nameservers {
        let code = RequestCode::GetBrokerClusterInfo;
        let reply = broker.pool.ask_plain(nameserver, code, Vec::new(), timeout).await;
        let Some(info) = reply.ok().and_then(|it| json::read::<ClusterInfo>(&it.body).ok()) else {
            continue;
        };
        *broker.other_brokers.0.lock() = Some((clock::instant(), info.broker_addr_table));
        if let Some(found) = broker.other_brokers.find(&find) {
            return Some(found);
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
