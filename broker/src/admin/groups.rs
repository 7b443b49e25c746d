//! Consumer groups: created, changed, deleted, and forbidden to read topics.

use std::collections::BTreeSet;

use auth::{Action, Kind, Named};
use broker_core::access::permit::also_allows;
use broker_core::access::quotas::queues;
use broker_core::answer::{Context, Outcome, body, done};
use broker_core::broker::Broker;
use broker_core::capacity;
use broker_core::consume::subscribed;
use broker_core::lite::Rules;
use broker_state::error::{failed, invalid};
use broker_state::events::Event;
use broker_state::groups::{FORBIDDEN_READ, GROUPS_MAX};
use broker_state::topics::QUEUES_MAX;
use protocol::attributes;
use protocol::body::{
    DeleteSubscriptionGroupListRequestBody, GroupForbidden, SubscriptionGroupConfig,
    SubscriptionGroupList,
};
use protocol::broadcast;
use protocol::header::group::{
    DeleteSubscriptionGroup, GetSubscriptionGroupConfig, UpdateGroupForbidden,
};
use protocol::internal;
use protocol::kafka::FOR_KAFKA_CLIENT;
use protocol::name;
use protocol::ordering::READS_FIFO_FIELD;
use protocol::reply::{Refusal, ReplyCode};
use protocol::request::RequestCode;
use tracing::info;

use super::once::delete_once;
use super::to_delete;

/// An import changes thousands of groups with one request.
const NAMES_LOGGED_MAX: usize = 20;

/// Code 200.
pub fn update(context: &Context<'_>) -> Outcome {
    let is_for_kafka = context.request.fields.get(FOR_KAFKA_CLIENT) == Some("true");
    change(context.broker, vec![context.body()?], is_for_kafka)
}

/// Code 225. All of them, or none.
pub fn update_list(context: &Context<'_>) -> Outcome {
    let request: SubscriptionGroupList = context.body()?;
    change(context.broker, request.group_config_list, false)
}

/// Creates a group with these attributes, unless it exists. It expires when it is idle.
pub(crate) fn create_for_kafka(
    broker: &Broker,
    config: SubscriptionGroupConfig,
) -> Result<(), Refusal> {
    let added = config.attributes.iter().map(|(name, value)| (format!("+{name}"), value.clone()));
    let attributes = added.collect();
    change(broker, vec![SubscriptionGroupConfig { attributes, ..config }], true).map(drop)
}

/// Makes groups, or changes them; their attributes are the signed changes of a request.
/// For `is_for_kafka`, see [`FOR_KAFKA_CLIENT`].
fn change(broker: &Broker, wanted: Vec<SubscriptionGroupConfig>, is_for_kafka: bool) -> Outcome {
    let _deciding = broker.deciding.lock();
    let mut named = BTreeSet::new();
    let mut events = Vec::new();
    let mut new = 0;
    let mut new_of_users = 0;
    for wanted in wanted.into_iter().map(SubscriptionGroupConfig::normalized) {
        let group = wanted.group_name.clone();
        name::check_group(&group).map_err(invalid)?;
        if !(0..=QUEUES_MAX).contains(&wanted.retry_queue_nums) {
            return Err(invalid(format_args!(
                "retryQueueNums of group {group} is {}; it must be between 0 and {QUEUES_MAX}",
                wanted.retry_queue_nums
            )));
        }
        let known = broker.state.groups.get(&group);
        if is_for_kafka && known.is_some() {
            continue;
        }
        broker.state.groups.set_automatic(&group, false);
        // Any change by an operator ends the expiry of a group, even one without a difference.
        let expires = broker.state.expiring_groups.get(&group).is_some();
        let mark = is_for_kafka.then(|| Event::GroupExpires(group.clone()));

        let current = known.as_ref().map(|known| &known.attributes);
        let attributes = attributes::alter(&attributes::GROUP, current, &wanted.attributes);
        let config = SubscriptionGroupConfig { attributes: attributes.map_err(failed)?, ..wanted };
        coordinator::Timing::check(&config.attributes).map_err(invalid)?;
        attributes::check_group(&config.attributes).map_err(invalid)?;
        super::require_level(broker, &config.attributes)?;
        if !named.insert(group) {
            return Err(invalid(format_args!(
                "group {} appears twice in the list; remove the duplicate",
                config.group_name
            )));
        }
        if current.is_some_and(broadcast::is_on) && !broadcast::is_on(&config.attributes) {
            broker_core::pop::broadcast::end(broker, &config.group_name)?;
        }
        new += usize::from(known.is_none());
        let is_new_of_user = known.is_none() && !internal::is_group(&config.group_name);
        new_of_users += usize::from(is_new_of_user);
        if is_new_of_user && !is_for_kafka {
            events.push(subscribed::creation(broker, &config.group_name));
        }
        if expires || known.is_none_or(|known| *known != config) {
            events.extend(broker.retry_topic_of(&config));
            events.push(Event::Group(config));
            events.extend(mark);
        }
    }
    capacity::check(&broker.state, new_of_users, 0)?;
    check_retry_queues(broker, &events)?;
    if broker.state.groups.len() + new > GROUPS_MAX {
        let remark = format!("a broker can have at most {GROUPS_MAX} groups; delete some first");
        return Err(Refusal::new(ReplyCode::SystemBusy, remark));
    }
    if !events.is_empty() {
        broker.record(&events)?;
        for group in &named {
            broker.repeats.lock().created(RequestCode::DeleteSubscriptionGroup, group);
        }
        let first: Vec<_> = named.iter().take(NAMES_LOGGED_MAX).collect();
        info!(groups = ?first, count = named.len(), "groups changed");
    }
    Ok(done())
}

/// Refuses groups whose retry topics would exceed the queues of their team.
fn check_retry_queues(broker: &Broker, events: &[Event]) -> Result<(), Refusal> {
    let mut topics = Vec::new();
    for event in events {
        if let Event::Group(group) = event {
            let count = u64::from(group.retry_queue_nums.unsigned_abs());
            topics.push((name::retry_topic(&group.group_name), count));
        }
    }
    let wanted = Vec::from_iter(topics.iter().map(|(topic, count)| (topic.as_str(), *count)));
    queues::check(broker, &wanted)
}

/// Code 207. Its retry and dead-letter topics are topics like others and stay.
pub fn delete(context: &Context<'_>) -> Outcome {
    let request: DeleteSubscriptionGroup = context.header()?;
    name::check_group(&request.group_name).map_err(invalid)?;
    delete_one(context, &request.group_name, request.clean_offset)
}

/// Code 5003. No group is deleted if one of the names is refused.
pub fn delete_list(context: &Context<'_>) -> Outcome {
    let list: DeleteSubscriptionGroupListRequestBody = context.body()?;
    let groups = to_delete("groupNameList", list.group_name_list)?;
    groups.iter().try_for_each(|group| name::check_group(group).map_err(invalid))?;
    for group in &groups {
        delete_one(context, group, list.clean_offset)?;
    }
    Ok(done())
}

fn delete_one(context: &Context<'_>, group: &str, clean_offset: bool) -> Outcome {
    let broker = context.broker;
    let _deciding = broker.deciding.lock();
    delete_once(context, RequestCode::DeleteSubscriptionGroup, group, || {
        let mut events = Vec::new();
        let known = broker.state.groups.get(group);
        if known.is_some() {
            events.push(Event::GroupDeleted(group.to_owned()));
        }
        // Of lite topics there may be many, and none for long.
        let is_lite = known.is_some_and(|known| Rules(&known).parent().is_some());
        if clean_offset || is_lite {
            events.push(Event::OffsetsRemoved { group: group.to_owned(), topic: None });
        }
        if !events.is_empty() {
            broker.record(&events)?;
            broker.figures.pull_filters.forget(group);
            info!(group, clean_offset, "group deleted");
        }
        Ok(done())
    })
}

/// Code 352. Where groups make themselves, asking for one makes it, unless the caller may only look at it.
pub fn config(context: &Context<'_>) -> Outcome {
    let request: GetSubscriptionGroupConfig = context.header()?;
    let missing = || {
        let remark = format!("No group in this broker. group: {}", request.group);
        Refusal::new(ReplyCode::SubscriptionGroupNotExist, remark)
    };

    let named = Named { kind: Kind::Group, name: &request.group };
    if !also_allows(context, named, &[Action::Sub, Action::Create]) {
        return body(&*context.broker.known_group(&request.group).ok_or_else(missing)?);
    }

    match context.broker.find_or_create_group(&request.group, None) {
        Ok(config) if context.request.fields.get(READS_FIFO_FIELD).is_some() => {
            body(&*broker_core::group_usage::for_fifo_topic(context.broker, config)?)
        }
        Ok(config) => body(&*config),
        Err(refusal) if refusal.code == ReplyCode::SubscriptionGroupNotExist => Err(missing()),
        Err(refusal) => Err(refusal),
    }
}

/// Code 353: says whether a group may read a topic, after changing it where that is asked.
pub fn forbid(context: &Context<'_>) -> Outcome {
    let UpdateGroupForbidden { group, topic, readable } = context.header()?;
    let broker = context.broker;
    if let Some(readable) = readable {
        broker.group(&group)?;
        broker.topic(&topic)?;
        let _deciding = broker.deciding.lock();
        let before = broker.state.groups.forbidden(&group, &topic);
        let bits = if readable { before & !FORBIDDEN_READ } else { before | FORBIDDEN_READ };
        if bits != before {
            let group = group.clone();
            let topic = topic.clone();
            broker.record(&[Event::Forbidden { group, topic, bits }])?;
        }
    }
    let forbidden = broker.state.groups.forbidden(&group, &topic) & FORBIDDEN_READ != 0;
    body(&GroupForbidden { group, readable: Some(!forbidden), topic })
}
