//! Heartbeats, unregistering, consumer lists and queue locks.

use std::collections::BTreeSet;

use broker_state::clients::{CLIENT_ID_BYTES_MAX, GROUPS_PER_CLIENT_MAX, NAME_BYTES_MAX};
use broker_state::error::invalid;
use protocol::body::{
    CheckClientRequestBody, GetConsumerListByGroupResponseBody, HeartbeatData,
    LockBatchRequestBody, LockBatchResponseBody, MessageModel, MessageQueue,
    UnlockBatchRequestBody,
};
use protocol::fields::Sink;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::client::{GetConsumerListByGroup, UnregisterClient};
use protocol::json::{self, Dialect};
use protocol::name;
use protocol::reply::{Refusal, ReplyCode};
use remoting::clock;
use tracing::{debug, warn};

use crate::answer::{Context, Outcome};
use crate::broker::Broker;
use crate::consume::filter::MessageFilter;
use crate::consume::subscribed;
use crate::readers;

/// Code 34. Creates the groups that the heartbeat names, and their retry topics.
pub fn heartbeat(context: &Context<'_>) -> Outcome {
    let mut data: HeartbeatData = context.body()?;
    let broker = context.broker;
    if data.client_id.is_empty() {
        return Err(invalid("the heartbeat has no `clientID`"));
    }
    check_length("clientID", &data.client_id, CLIENT_ID_BYTES_MAX)?;
    for producer in &data.producer_data_set {
        check_length("groupName", &producer.group_name, NAME_BYTES_MAX)?;
    }
    let groups = data.consumer_data_set.len() + data.producer_data_set.len();
    if groups > GROUPS_PER_CLIENT_MAX {
        return Err(invalid(format_args!(
            "the heartbeat of client {} lists {groups} groups; the limit is \
             {GROUPS_PER_CLIENT_MAX}",
            data.client_id
        )));
    }

    let mut unknown = BTreeSet::new();
    // A failure to record a group or a topic is returned after the other groups are registered.
    let mut unwritten = None;
    for consumer in &data.consumer_data_set {
        let group = &consumer.group_name;
        let found = name::check_group(group).map_err(invalid).and_then(|()| broker.group(group));
        let config = match found {
            Ok(config) => config,
            Err(refusal) => {
                // The client's other groups are still registered. It gets this refusal when the
                // group pulls.
                debug!(
                    group, client = data.client_id, %refusal,
                    "skipping a consumer group in a heartbeat"
                );
                unknown.insert(group.clone());
                if is_transient(refusal.code) {
                    unwritten = Some(refusal);
                }
                continue;
            }
        };

        if consumer.message_model != MessageModel::Broadcasting {
            let topics = consumer.subscription_data_set.iter().map(|it| it.topic.as_str());
            readers::record_subscriptions(broker, group, topics);
        }

        // Broadcasting groups send nothing back, but tools find a group by the route of its retry
        // topic.
        if config.retry_queue_nums > 0 && !broker.follows {
            let unit_subscription = if consumer.unit_mode { 2 } else { 0 };
            let retry = name::retry_topic(group);
            let made = broker.topic_or_create(&retry, config.retry_queue_nums, unit_subscription);
            unwritten = made.err().or(unwritten);
        }
    }

    data.consumer_data_set.retain(|consumer| !unknown.contains(&consumer.group_name));
    let request = context.request;
    let heard = broker.clients.heard(
        &data,
        context.peer,
        context.principal,
        request.language,
        request.version,
        clock::now_ms(),
    );
    broker.notify_changed(heard.changed);
    for consumer in &data.consumer_data_set {
        for subscription in &consumer.subscription_data_set {
            store_filters(broker, &consumer.group_name, &subscription.topic);
        }
    }

    for doubt in &heard.doubts {
        warn!("{doubt}");
    }
    if let Some(refusal) = unwritten {
        return Err(refusal);
    }

    let mut reply = Command::reply(&Empty {});
    reply.fields.put("IS_SUPPORT_HEART_BEAT_V2", b"true");
    if data.heartbeat_fingerprint != 0 {
        let wanted = if heard.full_beat_wanted { "true" } else { "false" };
        reply.fields.put("IS_SUB_CHANGE", wanted.as_bytes());
    }
    Ok(reply)
}

/// Keeps the filters of members that pull in the log while they differ. Pops store their own.
fn store_filters(broker: &Broker, group: &str, topic: &str) {
    let filters = broker.clients.different_filters(group, topic);
    if filters != broker.state.subscriptions.filters(group, topic, i64::MAX)
        && subscribed::awaited_filters(broker, group, topic).is_empty()
        && subscribed::subject(group, topic) == Some(topic)
        && broker.state.topics.made(topic).is_some()
        && broker.state.pops.find(group, topic).is_none()
    {
        subscribed::record_filters(broker, group, topic, filters);
    }
}

/// Limits a name that the broker keeps in memory for each group or queue of a client.
fn check_length(what: &str, text: &str, bytes_max: usize) -> Result<(), Refusal> {
    if text.len() <= bytes_max {
        return Ok(());
    }
    let bytes = text.len();
    Err(invalid(format_args!("`{what}` is {bytes} bytes long; the limit is {bytes_max}")))
}

/// Whether the same request may be served later: the disk is full, or behind.
fn is_transient(code: ReplyCode) -> bool {
    matches!(code, ReplyCode::ServiceNotAvailable | ReplyCode::SystemBusy)
}

/// Code 35.
pub fn unregister(context: &Context<'_>) -> Outcome {
    let request: UnregisterClient = context.header()?;
    let changes = context.broker.clients.left(
        context.peer.id,
        request.producer_group.as_deref(),
        request.consumer_group.as_deref(),
    );
    context.broker.notify_changed(changes);
    Ok(Command::reply(&Empty {}))
}

/// Code 46: checks whether the filter of a subscription is valid.
pub fn check_config(context: &Context<'_>) -> Outcome {
    let body: CheckClientRequestBody = context.body()?;
    if let Some(subscription) = body.subscription_data {
        let by_properties = context.broker.config.load().property_filter;
        MessageFilter::parse(
            &subscription.expression_type,
            &subscription.sub_string,
            by_properties,
        )?;
    }
    Ok(Command::reply(&Empty {}))
}

/// Code 38.
pub fn consumer_list(context: &Context<'_>) -> Outcome {
    let request: GetConsumerListByGroup = context.header()?;
    let group = request.consumer_group;
    let ids = context.broker.clients.consumer_group(&group).map(|group| group.assignable_ids());
    match ids {
        Some(consumer_id_list) if !consumer_id_list.is_empty() => {
            let body = GetConsumerListByGroupResponseBody { consumer_id_list };
            Ok(Command::reply(&Empty {}).with_body(json::write(&body, Dialect::Fastjson)))
        }
        _ => {
            let remark = format!("no consumer for this group, {group}");
            Err(Refusal::new(ReplyCode::SystemError, remark))
        }
    }
}

/// Code 41.
pub fn lock(context: &Context<'_>) -> Outcome {
    let mut body: LockBatchRequestBody = context.body()?;
    check_locks(&body.client_id, &body.consumer_group, &body.mq_set)?;
    let broker = context.broker;
    // The locks of a queue that has moved are kept by its new broker.
    let topics = &broker.state.topics;
    body.mq_set
        .retain(|queue| topics.made(&queue.topic).is_none_or(|topic| topic.leads(queue.queue_id)));

    let records_locks = broker.has_replicas();
    // The lock events of a queue must enter the log in the order of their decisions.
    let _deciding = records_locks.then(|| broker.deciding.lock());
    let group = &body.consumer_group;
    let client = &body.client_id;
    let locks = &broker.state.locks;
    let granted = locks.lock(group, client, body.mq_set, clock::now_ms());

    if records_locks {
        let events = locks.unlogged(group, client, &granted);
        if !events.is_empty() {
            broker.record(&events)?;
        }
    }

    let body = LockBatchResponseBody { lock_ok_mq_set: granted };
    Ok(Command::reply(&Empty {}).with_body(json::write(&body, Dialect::Fastjson)))
}

/// Code 42.
pub fn unlock(context: &Context<'_>) -> Outcome {
    let body: UnlockBatchRequestBody = context.body()?;
    check_locks(&body.client_id, &body.consumer_group, &body.mq_set)?;
    let broker = context.broker;
    let unlock = || broker.state.locks.unlock(&body.consumer_group, &body.client_id, &body.mq_set);
    if broker.follows {
        unlock();
        return Ok(Command::reply(&Empty {}));
    }

    let _deciding = broker.deciding.lock();
    let ended = unlock();
    if !ended.is_empty() {
        broker.record(&ended)?;
    }
    Ok(Command::reply(&Empty {}))
}

fn check_locks(client: &str, group: &str, queues: &BTreeSet<MessageQueue>) -> Result<(), Refusal> {
    check_length("clientId", client, CLIENT_ID_BYTES_MAX)?;
    check_length("consumerGroup", group, NAME_BYTES_MAX)?;
    for queue in queues {
        check_length("topic", &queue.topic, NAME_BYTES_MAX)?;
        check_length("brokerName", &queue.broker_name, NAME_BYTES_MAX)?;
    }
    Ok(())
}
