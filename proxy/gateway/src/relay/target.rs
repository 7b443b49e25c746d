//! Determines the target broker of a request, and how long the request may wait there.

use std::collections::BTreeSet;
use std::time::Duration;

use protocol::body::{DeleteTopicListRequestBody, LockBatchRequestBody};
use protocol::frame::Command;
use protocol::header::offset::ResetOffset;
use protocol::json;
use protocol::properties;
use protocol::reply::{Refusal, ReplyCode};
use protocol::request::RequestCode;
use serde::Deserialize;

use super::client::Client;
use super::outcome::failed;

/// The longest that a client may ask to wait for messages.
const WAIT_MAX: Duration = Duration::from_secs(120);
/// The maximum number of routes that are looked up for a list of topics to delete.
const ROUTES_MAX: usize = 64;

/// The broker and the topic that a request names.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Named {
    broker_name: Option<String>,
    topic: Option<String>,
}

/// The brokers that receive a request.
#[derive(Debug)]
pub(super) enum Target {
    One(String),
    /// The first of these brokers that succeeds.
    Any(BTreeSet<String>),
    /// Each of these brokers. The request is a change that can safely be repeated.
    All(BTreeSet<String>),
    /// The request lists the members of a group, and the lists of these brokers are merged.
    Members(BTreeSet<String>),
    /// The response is a table of queues, and the tables of these brokers are merged.
    Queues(BTreeSet<String>),
}

/// Finds the brokers for a request. Clients and tools leave the broker name out of many requests, because they
/// normally connect to the broker itself.
pub(super) async fn find(
    client: &Client,
    code: RequestCode,
    request: &Command<'_>,
) -> Result<Target, Refusal> {
    use RequestCode as Code;
    let Named { broker_name, topic } = named(code, request);
    if let Some(broker) = broker_name {
        let is_listing = code == Code::GetConsumerConnectionList;
        return Ok(if is_listing { Target::Members([broker].into()) } else { Target::One(broker) });
    }
    if code == Code::EndTransaction
        && let Some(broker) = client.remoting_service.gateway.half_messages.broker(request)
    {
        return Ok(Target::One(broker));
    }
    let mut brokers = BTreeSet::new();
    for topic in deciding_topics(client, code, request, topic) {
        brokers = holders(client, &topic).await;
        if !brokers.is_empty() {
            break;
        }
    }
    if code == Code::DeleteTopicInBrokerList {
        brokers = holders_of_list(client, request).await;
    }
    // The first message creates a new topic, on any broker that has the template topic.
    let template = field(code, request, "defaultTopic", "c").filter(|_| is_send(code));
    if let Some(template) = template.filter(|_| brokers.is_empty()) {
        brokers.extend(holders(client, template).await.pop_first());
    }
    let has_route = !brokers.is_empty();
    if !has_route {
        brokers.extend(client.remoting_service.gateway.backend.brokers().await.map_err(failed)?);
    }
    let index = match code {
        Code::GetConsumerConnectionList => return Ok(Target::Members(brokers)),
        _ if brokers.len() == 1 => Some(0),
        Code::GetConsumeStats => return Ok(Target::Queues(brokers)),
        Code::GetConsumerListByGroup
        | Code::GetConsumerRunningInfo
        | Code::GetProducerConnectionList
        | Code::QueryTopicConsumeByWho => return Ok(Target::Any(brokers)),
        _ if !has_route => None,
        // Tools read the configuration after the statistics, to find out whether the topic is
        // static.
        Code::GetTopicConfig => return Ok(Target::Any(brokers)),
        Code::GetTopicStatsInfo => return Ok(Target::Queues(brokers)),
        Code::InvokeBrokerToResetOffset if resets_all_queues(request) => {
            return Ok(Target::Queues(brokers));
        }
        Code::UpdateTopic | Code::SetMessageRequestMode => return Ok(Target::All(brokers)),
        Code::QueryAssignment | Code::SendReplyMessage | Code::SendReplyMessageV2 => Some(0),
        // The Java client sends one copy of a query for each broker of the topic, and combines the results.
        Code::QueryMessage => Some(client.repetition(request, brokers.len())),
        _ => None,
    };
    let broker = index.and_then(|index| brokers.into_iter().nth(index));
    broker.map(Target::One).ok_or_else(|| {
        Refusal::new(ReplyCode::VersionNotSupported, "Request doesn't have field bname")
    })
}

/// Whether a reset names neither a queue id nor an offset. Only such a reset can go to several
/// brokers, because queue ids and offsets are specific to one broker.
fn resets_all_queues(request: &Command<'_>) -> bool {
    let reset = request.fields.read::<ResetOffset>();
    reset.is_ok_and(|reset| reset.queue_id < 0 && reset.offset.is_none_or(|offset| offset < 0))
}

/// The broker and the topic that a request names, in its header or its body.
fn named(code: RequestCode, request: &Command<'_>) -> Named {
    use RequestCode as Code;
    if let Some(broker) = field(code, request, "bname", "n") {
        return Named { broker_name: Some(broker.to_owned()), topic: None };
    }
    let in_body = match code {
        Code::LockBatchMq | Code::UnlockBatchMq => {
            let locks: LockBatchRequestBody = json::read(&request.body).unwrap_or_default();
            let first = locks.mq_set.into_iter().next();
            Named { broker_name: first.map(|queue| queue.broker_name), topic: None }
        }
        Code::BatchAckMessage | Code::QueryAssignment | Code::SetMessageRequestMode => {
            json::read(&request.body).unwrap_or_default()
        }
        _ => Named::default(),
    };
    Named {
        broker_name: in_body.broker_name.filter(|name| !name.is_empty()),
        topic: in_body.topic.or_else(|| field(code, request, "topic", "b").map(str::to_owned)),
    }
}

/// The topics whose brokers can serve a request. The first one that has a route is used.
fn deciding_topics(
    client: &Client,
    code: RequestCode,
    request: &Command<'_>,
    topic: Option<String>,
) -> Vec<String> {
    let get = |name| request.fields.get(name).filter(|value| !value.is_empty());
    match code {
        // All brokers that have a group's topics know its members.
        RequestCode::GetConsumerListByGroup => {
            client.topics_of(get("consumerGroup").unwrap_or_default()).into_iter().collect()
        }
        // The Java client's `createTopic` takes the brokers from the route of this key.
        RequestCode::UpdateTopic => {
            get("defaultTopic").map(str::to_owned).into_iter().chain(topic).collect()
        }
        _ => topic.into_iter().chain(get("originTopic").map(str::to_owned)).collect(),
    }
}

/// A header field that is not empty. Some sends use the `short` name.
fn field<'r>(
    code: RequestCode,
    request: &'r Command<'_>,
    name: &str,
    short: &str,
) -> Option<&'r str> {
    std::str::from_utf8(field_bytes(code, request, name, short)?).ok()
}

fn field_bytes<'r>(
    code: RequestCode,
    request: &'r Command<'_>,
    name: &str,
    short: &str,
) -> Option<&'r [u8]> {
    let get = |name| request.fields.bytes(name).filter(|value| !value.is_empty());
    get(name).or_else(|| get(short).filter(|_| has_short_names(code)))
}

/// Whether a request sends a message whose producer waits for a reply.
pub(super) fn expects_reply(code: RequestCode, request: &Command<'_>) -> bool {
    let all = field_bytes(code, request, "properties", "i").filter(|_| is_send(code));
    all.is_some_and(|all| properties::contains(all, properties::name::MESSAGE_REPLY_TO_CLIENT))
}

/// The unique id of the message, if a request sends a half message without naming its broker.
pub(super) fn unnamed_half_message(code: RequestCode, request: &Command<'_>) -> Option<String> {
    if !is_send(code) || field_bytes(code, request, "bname", "n").is_some() {
        return None;
    }
    let all = field_bytes(code, request, "properties", "i")?;
    properties::get_str(all, properties::name::TRANSACTION_PREPARED)?;
    properties::get_str(all, properties::name::UNIQ_KEY).map(str::to_owned)
}

pub(super) fn is_send(code: RequestCode) -> bool {
    use RequestCode as Code;
    matches!(code, Code::SendMessage | Code::SendMessageV2 | Code::SendBatchMessage)
}

fn has_short_names(code: RequestCode) -> bool {
    use RequestCode as Code;
    matches!(code, Code::SendMessageV2 | Code::SendBatchMessage | Code::SendReplyMessageV2)
}

/// The brokers that have a topic. The set is empty if the topic has no route or the lookup fails.
pub(super) async fn holders(client: &Client, topic: &str) -> BTreeSet<String> {
    let route = client.remoting_service.gateway.backend.route(topic).await;
    let holders = route.ok().flatten();
    let holders = holders.iter().flat_map(|route| &route.brokers);
    holders.map(|holder| holder.broker.clone()).collect()
}

/// The brokers that have any topic of a list to delete; none if the list is too long to look up.
async fn holders_of_list(client: &Client, request: &Command<'_>) -> BTreeSet<String> {
    let list: DeleteTopicListRequestBody = json::read(&request.body).unwrap_or_default();
    let mut brokers = BTreeSet::new();
    if list.topic_list.len() <= ROUTES_MAX {
        for topic in &list.topic_list {
            brokers.extend(holders(client, topic).await);
        }
    }
    brokers
}

/// The extra time that a broker may need for a request: the timeout of a long poll, or the time for
/// a call to a consumer.
pub(super) fn waits(code: RequestCode, request: &Command<'_>) -> Duration {
    use RequestCode as Code;
    let field = match code {
        Code::PullMessage | Code::LitePullMessage => "suspendTimeoutMillis",
        Code::PopMessage | Code::PopLiteMessage | Code::Notification => "pollTime",
        // The broker forwards these requests to a consumer and waits for its response.
        Code::GetConsumerRunningInfo | Code::ConsumeMessageDirectly => {
            return Duration::from_secs(20);
        }
        _ => return Duration::ZERO,
    };
    let millis = request.fields.get(field).and_then(|millis| millis.parse().ok()).unwrap_or(0);
    Duration::from_millis(millis).min(WAIT_MAX)
}
