//! `SyncLiteSubscription`: passes a client's lite topic subscriptions to the brokers of the parent topic.

use std::collections::BTreeSet;
use std::time::Duration;

use backend::Failed;
use futures_util::future::join_all;
use protocol::body::{
    LiteSubscription, LiteSubscriptionAction as Action, LiteSubscriptionCtlRequestBody,
    OffsetOption, OffsetOptionType,
};
use protocol::frame::Command;
use protocol::grpc::offset_option::{OffsetType, Policy};
use protocol::grpc::settings::PubSub;
use protocol::grpc::{
    self, ClientType, Code, LiteSubscriptionAction, SyncLiteSubscriptionRequest,
    SyncLiteSubscriptionResponse,
};
use protocol::header::Empty;
use protocol::json::{self, Dialect};
use protocol::request::RequestCode;
use remoting::clock;
use tracing::debug;

use super::check;
use super::context::Context;
use super::status::{Failure, ok};
use crate::clients::Client;
use crate::gateway::Gateway;
use crate::lite;

/// How long brokers may take: clients wait for three seconds.
const ANSWERED_WITHIN: Duration = Duration::from_secs(2);
/// Lite topics beyond the quota that are still let through: clients hold themselves to the quota that they know.
const QUOTA_MARGIN: usize = 300;

pub(super) async fn sync(
    gateway: &Gateway,
    context: &Context,
    request: SyncLiteSubscriptionRequest,
) -> Result<SyncLiteSubscriptionResponse, Failure> {
    let topic = check::topic(request.topic.as_ref())?;
    let group = check::group(request.group.as_ref())?;
    let action = action(request.action)?;
    let adds_some = action == Action::PartialAdd;
    if adds_some {
        request
            .lite_topic_set
            .iter()
            .try_for_each(|name| check::lite_topic(&gateway.config, name))?;
    }
    let offset_option = request.offset_option.filter(|_| adds_some);
    let offset_option = offset_option.as_ref().map(begins).transpose()?;
    let rules = gateway.backend.group(group).await?;
    lite::check_topic(topic, group, &rules)?;
    let topic = topic.to_owned();
    let group = group.to_owned();
    let wanted: BTreeSet<String> = request.lite_topic_set.into_iter().collect();
    let quota = lite::quota(&rules);
    let quota_max = usize::try_from(quota).unwrap_or_default().saturating_add(QUOTA_MARGIN);
    if matches!(action, Action::PartialAdd | Action::CompleteAdd) && wanted.len() > quota_max {
        let message =
            format!("the client subscribes to {} lite topics; the quota is {quota}", wanted.len());
        return Err(Failure::new(Code::LiteSubscriptionQuotaExceeded, message));
    }
    let per_second = gateway.config.lite_subscriptions_per_second;
    if adds_some && !gateway.subscribing.lock().admits(per_second, clock::instant()) {
        let message =
            format!("too many lite topic subscriptions; the limit is {per_second} per second");
        return Err(Failure::new(Code::TooManyRequests, message));
    }
    let subscription = LiteSubscription {
        action,
        client_id: context.client_id.clone(),
        group,
        lite_topic_set: Some(wanted),
        offset_option,
        topic,
        version: request.version.unwrap_or_default(),
    };
    tell_brokers(gateway, subscription).await?;
    Ok(SyncLiteSubscriptionResponse { status: Some(ok()) })
}

/// A client has left: nobody is to keep messages for it.
pub(super) async fn leave(gateway: &Gateway, client_id: &str, client: &Client) {
    if !matches!(client.kind, ClientType::LitePushConsumer | ClientType::LiteSimpleConsumer) {
        return;
    }
    let Some(settings) = &client.settings else { return };
    let Some(PubSub::Subscription(said)) = &settings.pub_sub else { return };
    let bound = said.subscriptions.first().and_then(|entry| entry.topic.as_ref());
    let (Some(group), Some(topic)) = (&client.group, bound) else { return };
    let subscription = LiteSubscription {
        action: Action::CompleteRemove,
        client_id: client_id.to_owned(),
        group: group.clone(),
        lite_topic_set: None,
        offset_option: None,
        topic: topic.name.clone(),
        version: 0,
    };
    if let Err(failure) = tell_brokers(gateway, subscription).await {
        debug!(client_id, group, %failure, "cannot notify the brokers that a client has left; its subscriptions will expire");
    }
}

/// Tells every broker of the topic. One that cannot be reached matters only if it is the home of a lite topic that
/// is named; else it hears of it when the client says again what it wants, every half minute.
async fn tell_brokers(gateway: &Gateway, subscription: LiteSubscription) -> Result<(), Failure> {
    let route = gateway.route(&subscription.topic).await?;
    let named = subscription.lite_topic_set.iter().flatten();
    let homes = named.filter_map(|name| route.queue_of(name));
    let homes: BTreeSet<usize> = homes.map(|(broker, _)| broker).collect();
    let body = LiteSubscriptionCtlRequestBody { subscription_set: vec![subscription] };
    let body = json::write(&body, Dialect::Standard);
    let readable = || (0..route.brokers.len()).filter(|at| route.brokers[*at].readable);
    let mut telling = Vec::new();
    for at in readable() {
        telling.push(tell(gateway, &route.brokers[at].broker, &body));
    }
    let mut heard = false;
    let mut unreached = None;
    for (at, outcome) in readable().zip(join_all(telling).await) {
        match outcome {
            Ok(()) => heard = true,
            Err(Unheard { refused, failure }) if refused || homes.contains(&at) => {
                return Err(failure);
            }
            Err(Unheard { failure, .. }) => unreached = Some(failure),
        }
    }
    match unreached {
        Some(failure) if !heard => Err(failure),
        _ => Ok(()),
    }
}

/// Why a broker does not know what a client wants.
struct Unheard {
    /// It has answered.
    refused: bool,
    failure: Failure,
}

async fn tell(gateway: &Gateway, broker: &str, body: &[u8]) -> Result<(), Unheard> {
    // On the connection on which it says what a client has lost.
    let command = Command::request(RequestCode::LiteSubscriptionCtl.to_wire(), &Empty {});
    let telling = gateway.backend.command(broker, command.with_body(body.to_vec()));
    match tokio::time::timeout(ANSWERED_WITHIN, telling).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(failed)) => {
            let refused = matches!(failed, Failed::Refused { .. });
            Err(Unheard { refused, failure: failed.into() })
        }
        Err(_) => {
            let message = format!("the broker `{broker}` did not respond in time");
            Err(Unheard { refused: false, failure: Failure::new(Code::ProxyTimeout, message) })
        }
    }
}

fn action(said: i32) -> Result<Action, Failure> {
    Ok(match LiteSubscriptionAction::try_from(said) {
        Ok(LiteSubscriptionAction::PartialAdd) => Action::PartialAdd,
        Ok(LiteSubscriptionAction::PartialRemove) => Action::PartialRemove,
        Ok(LiteSubscriptionAction::CompleteAdd) => Action::CompleteAdd,
        Ok(LiteSubscriptionAction::CompleteRemove) => Action::CompleteRemove,
        Err(_) => {
            let message = format!("unknown subscription action {said}");
            return Err(Failure::new(Code::BadRequest, message));
        }
    })
}

/// Where a group is to begin, in the numbers of brokers.
fn begins(said: &grpc::OffsetOption) -> Result<OffsetOption, Failure> {
    let illegal = |message| Err(Failure::new(Code::IllegalOffset, message));
    let (r#type, value) = match said.offset_type {
        Some(OffsetType::Policy(policy)) => match Policy::try_from(policy) {
            Ok(policy) => (OffsetOptionType::Policy, i64::from(i32::from(policy))),
            Err(_) => return illegal("the offset option has an unknown policy"),
        },
        Some(OffsetType::Offset(offset)) => (OffsetOptionType::Offset, offset),
        Some(OffsetType::TailN(count)) => (OffsetOptionType::TailN, count),
        Some(OffsetType::Timestamp(at)) => (OffsetOptionType::Timestamp, at),
        None => return illegal("the offset option is empty"),
    };
    if value < 0 {
        return illegal("the value of the offset option must not be negative");
    }
    Ok(OffsetOption { r#type, value })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_to_begin_is_told_as_brokers_count() {
        use OffsetType::*;
        for (said, expected) in [
            (
                Some(Policy(grpc::offset_option::Policy::Last.into())),
                Some((OffsetOptionType::Policy, 0)),
            ),
            (
                Some(Policy(grpc::offset_option::Policy::Min.into())),
                Some((OffsetOptionType::Policy, 1)),
            ),
            (
                Some(Policy(grpc::offset_option::Policy::Max.into())),
                Some((OffsetOptionType::Policy, 2)),
            ),
            (Some(Offset(7)), Some((OffsetOptionType::Offset, 7))),
            (Some(TailN(3)), Some((OffsetOptionType::TailN, 3))),
            (Some(Timestamp(5)), Some((OffsetOptionType::Timestamp, 5))),
            (Some(Policy(9)), None),
            (Some(Offset(-1)), None),
            (None, None),
        ] {
            let read = begins(&grpc::OffsetOption { offset_type: said }).ok();
            assert_eq!(read.map(|option| (option.r#type, option.value)), expected, "{said:?}");
        }
    }
}
