//! Finds the broker that coordinates groups and transactions, and sends requests to it.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::time::Duration;

use auth::{Action, Kind};
use backend::Failed;
use coordinator::heartbeats::{PARTITIONS_MAX, SUBSCRIPTIONS_BYTES_MAX, TOPICS_MAX};
use coordinator::{Call, Error, POLL_MS, Reply, Request, transactions};
use kafka_core::error::Refusal;
use kafka_protocol::ResponseError;
use protocol::body::TopicList;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::topic::{CreateTopic, QueryTopicsByConsumer};
use protocol::kafka::{COORDINATOR_TOPIC, stored_group};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use protocol::{internal, json};
use tracing::debug;
use worker::topics;

use crate::context::Context;
use crate::server::Server;
use crate::topics::loader::require_masters;

const NAME_BYTES_MAX: usize = 1024;
/// The coordinator may also wait for its replicas.
const TIMEOUT: Duration = Duration::from_millis(POLL_MS + 5000);
/// How often, and after which pause, a request is repeated while the coordinator loads its groups.
const LOAD_RETRIES_MAX: usize = 20;
const LOAD_PAUSE: Duration = Duration::from_millis(50);

/// Checks the name of a group and the permission for one of `actions`. Returns the stored name.
pub(crate) async fn permit(
    context: &Context,
    group: &str,
    actions: &'static [Action],
) -> Result<String, Refusal> {
    let stored = stored_group(group);
    if !(1..=NAME_BYTES_MAX).contains(&group.len())
        || stored.starts_with('%')
        || internal::is_group(&stored)
    {
        let message = format!(
            "group.id must have 1 to {NAME_BYTES_MAX} bytes, and must not begin with a dot or name \
             a system group"
        );
        return Err(Refusal::new(ResponseError::InvalidGroupId, message));
    }

    context.authorize(Kind::Group, &stored, actions).await?;
    if actions == [Action::Sub] {
        context.consumes_for(&stored);
    }
    Ok(stored)
}

/// Sends a request for a group until the reply is final.
pub(crate) async fn ask(
    context: &Context,
    group: &str,
    mut request: Request,
) -> Result<Reply, Refusal> {
    let mut wanted_kind = request.wanted_kind();
    loop {
        let reply = call_group(context, group, request.clone()).await?;
        if matches!(reply, Err(Error::OtherKind(_)))
            && let Some(kind) = wanted_kind.take()
        {
            Box::pin(convert(context, group, kind)).await?;
        } else if !request.repeats_after(&reply) {
            return reply.map_err(refusal);
        }
    }
}

/// Changes the kind of a group without members, unless the new kind would take over its offsets.
async fn convert(context: &Context, group: &str, kind: coordinator::Kind) -> Result<(), Refusal> {
    let Ok(Reply::Described(known)) = call_group(context, group, Request::Describe).await? else {
        return Ok(());
    };
    if !known.members.is_empty() || known.kind == kind {
        return Ok(());
    }

    if !consumed_topics(&context.server, &stored_group(group)).await?.is_empty() {
        let message = format!(
            "the group `{group}` has offsets as a group of the type `{}`; use another group.id, or \
             delete the group first",
            known.kind.name()
        );
        return Err(Refusal::new(ResponseError::GroupIdNotFound, message));
    }
    call_group(context, group, Request::Convert(kind)).await?.map(drop).map_err(refusal)
}

/// The stored names of the topics in which a group has offsets. Fails unless all broker groups
/// answer.
pub(super) async fn consumed_topics(
    server: &Server,
    stored_group: &str,
) -> Result<BTreeSet<String>, Refusal> {
    if let Some(missing) = server.admin.cluster().missing_groups_if_known().await.pop() {
        return Err(unavailable(missing.error));
    }

    let mut names = BTreeSet::new();
    let request = QueryTopicsByConsumer { group: stored_group.to_owned() };
    for broker in server.backend.own_brokers().await.map_err(unavailable)? {
        let answer = server.backend.ask(&broker, &request, Vec::new()).await;
        let (_, reply) = answer.map_err(unavailable)?;
        names.extend(json::read::<TopicList>(&reply.body).map_err(unavailable)?.topic_list);
    }
    Ok(names)
}

async fn call_group(
    context: &Context,
    group: &str,
    request: Request,
) -> Result<Result<Reply, Error>, Refusal> {
    call(context, &Call::Group(group.to_owned(), Box::new(request))).await
}

pub(crate) async fn call(context: &Context, call: &Call) -> Result<Result<Reply, Error>, Refusal> {
    serde_json::from_slice(&exchange(&context.server, call).await?.body).map_err(unavailable)
}

pub(crate) async fn call_transactions(
    server: &Server,
    call: transactions::Call,
) -> Result<Result<transactions::Reply, transactions::Error>, Refusal> {
    serde_json::from_slice(&exchange(server, &Call::Transactions(call)).await?.body)
        .map_err(unavailable)
}

async fn exchange(server: &Server, call: &Call) -> Result<Command<'static>, Refusal> {
    let backend = &server.backend;
    match Box::pin(send(server, call)).await {
        Ok(reply) => Ok(reply),
        // The broker creates no groups automatically.
        Err(failed) if failed.has_code(ReplyCode::SubscriptionGroupNotExist) => {
            Err(Refusal::new(ResponseError::GroupAuthorizationFailed, failed.to_string()))
        }
        // RocketMQ's consumers use the group.
        Err(Failed::Refused { code, remark }) if code == ReplyCode::IllegalOperation.to_wire() => {
            Err(Refusal::new(ResponseError::GroupIdNotFound, remark))
        }
        Err(failed) => {
            backend.refresh_route(COORDINATOR_TOPIC).await;
            Err(unavailable(failed))
        }
    }
}

pub(crate) fn command(call: &Call) -> Command<'static> {
    Command::request(RequestCode::Coordinate.to_wire(), &Empty {})
        .with_body(coordinator::encode(call))
}

async fn send(server: &Server, call: &Call) -> Result<Command<'static>, Failed> {
    let broker = find(server).await?;
    let mut retries = 0..LOAD_RETRIES_MAX;
    loop {
        let polling = std::pin::pin!(server.backend.poll(&broker, command(call), TIMEOUT));
        let reply = match call {
            // A group's requests may be long polls, and clients send them on a separate connection.
            Call::Group(..) => polling.await?,
            _ => server.outages.watch(&broker, polling).await??,
        };
        if reply.code != ReplyCode::SystemBusy.to_wire() || retries.next().is_none() {
            return remoting::pool::successful(reply);
        }
        tokio::time::sleep(LOAD_PAUSE).await;
    }
}

/// The coordinator's broker group. The first call in a cluster chooses it.
async fn find(server: &Server) -> Result<String, Failed> {
    let backend = &server.backend;
    if let Some(route) = backend.route(COORDINATOR_TOPIC).await? {
        return Ok(route.readable_first().next().ok_or_else(topics::no_broker)?.broker.clone());
    }

    // A group without a master may be the coordinator.
    let complete = server.topics.loader.groups().await.and_then(|groups| require_masters(&groups));
    complete.map_err(|refusal| topics::unavailable(&refusal.message))?;

    let brokers = backend.own_brokers().await?;
    let drained = topics::drained(backend, &brokers).await;
    let broker = brokers
        .iter()
        .min_by_key(|group| (drained.contains(group), *group))
        .ok_or_else(topics::no_broker)?;

    // A broker that cannot coordinate does not know the second attribute, and refuses the topic.
    let attributes = Some("+cleanup.policy=COMPACTION,+compaction.lag.ms=0".to_owned());
    let request = CreateTopic { attributes, ..CreateTopic::plain(COORDINATOR_TOPIC, 1) };
    topics::create_on(backend, broker, &request).await?;
    backend.refresh_route(COORDINATOR_TOPIC).await;
    Ok(broker.clone())
}

/// The error after which a client repeats its request and remains a member.
pub(crate) fn unavailable(reason: impl Display) -> Refusal {
    debug!(%reason, "a request to the Kafka coordinator has failed");
    Refusal::new(ResponseError::CoordinatorNotAvailable, reason.to_string())
}

pub(crate) fn refusal(error: Error) -> Refusal {
    let code = match error {
        Error::UnknownMember => ResponseError::UnknownMemberId,
        Error::MemberIdRequired(_) => ResponseError::MemberIdRequired,
        Error::FencedInstance => ResponseError::FencedInstanceId,
        Error::IllegalGeneration => ResponseError::IllegalGeneration,
        Error::RebalanceInProgress => ResponseError::RebalanceInProgress,
        Error::InconsistentProtocol => ResponseError::InconsistentGroupProtocol,
        Error::InvalidSessionTimeout => ResponseError::InvalidSessionTimeout,
        Error::GroupTooLarge => ResponseError::GroupMaxSizeReached,
        Error::NotesTooLarge => ResponseError::InvalidCommitOffsetSize,
        Error::Paused => ResponseError::CoordinatorLoadInProgress,
        Error::FencedEpoch => ResponseError::FencedMemberEpoch,
        Error::StaleEpoch => ResponseError::StaleMemberEpoch,
        Error::UnknownGroup => {
            return Refusal::new(ResponseError::GroupIdNotFound, "the group does not exist");
        }
        Error::UnreleasedInstance => {
            let message = "another member has this group.instance.id; close it, or wait for the \
                           end of its session";
            return Refusal::new(ResponseError::UnreleasedInstanceId, message);
        }
        Error::OtherKind(kind) => {
            let message = format!(
                "the group has the type `{}`; stop its members first, or use another group.id",
                kind.name()
            );
            return Refusal::new(ResponseError::GroupIdNotFound, message);
        }
        Error::SubscriptionsTooLarge => {
            let message = format!(
                "a group can subscribe to {TOPICS_MAX} topics with {PARTITIONS_MAX} partitions, in \
                 different subscriptions of {SUBSCRIPTIONS_BYTES_MAX} bytes; use several groups"
            );
            return Refusal::new(ResponseError::GroupMaxSizeReached, message);
        }
    };
    Refusal::new(code, code.to_string())
}
