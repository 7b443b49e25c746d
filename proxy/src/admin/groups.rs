//! Admin calls about consumer groups: their progress, offset resets, and the deletion of subscriptions.

use std::collections::BTreeMap;

use protocol::body::{ConsumeStats, QueryConsumeTimeSpanBody};
use protocol::grpc::describe_group_accumulation_response::GroupAccumulation;
use protocol::grpc::query_time_span_response::QueueTimeSpan;
use protocol::grpc::{
    Broker, Code, DeleteSubscriptionRequest, DeleteSubscriptionResponse,
    DescribeGroupAccumulationRequest, DescribeGroupAccumulationResponse, MessageQueue,
    QueryTimeSpanRequest, QueryTimeSpanResponse, ResetGroupOffsetRequest, ResetGroupOffsetResponse,
    Resource,
};
use protocol::header::group::DeleteSubscription;
use protocol::header::offset::ResetOffset;
use protocol::header::stats::{GetConsumeStats, QueryConsumeTimeSpan};
use protocol::json;
use protocol::reply::ReplyCode;
use proxy_gateway::Gateway;
use proxy_gateway::grpc::status::{Failure, ok};
use proxy_gateway::grpc::{check, time};
use remoting::clock;
use remoting::pool::Failed;

use super::clients::subscribed;

/// Topics one request may name.
const TOPICS_MAX: usize = 1024;

/// The topics a request names; they have to be named.
fn topics(named: &[Resource]) -> Result<Vec<&str>, Failure> {
    if named.is_empty() || named.len() > TOPICS_MAX {
        let message = format!("the request must name between 1 and {TOPICS_MAX} topics");
        return Err(Failure::new(Code::BadRequest, message));
    }
    named.iter().map(|topic| check::topic(Some(topic))).collect()
}

fn unreadable(error: json::JsonError) -> Failure {
    Failure::new(Code::InternalServerError, error.to_string())
}

pub(super) async fn accumulation(
    gateway: &Gateway,
    request: DescribeGroupAccumulationRequest,
) -> Result<DescribeGroupAccumulationResponse, Failure> {
    let group = check::group(request.group.as_ref())?;
    let mut all = GroupAccumulation::default();
    let mut by_topic = BTreeMap::new();
    for topic in topics(&request.topics)? {
        let route = gateway.route(topic).await?;
        let mut sum = GroupAccumulation::default();
        for holder in &route.brokers {
            let header = GetConsumeStats {
                consumer_group: group.to_owned(),
                topic: Some(topic.to_owned()),
                topic_list: None,
            };
            let (_, reply) = gateway.backend.ask(&holder.broker, &header, Vec::new()).await?;
            let stats: ConsumeStats = json::read(&reply.body).map_err(unreadable)?;
            add(&mut sum, &stats, clock::now_ms());
        }
        all = total(all, &sum);
        by_topic.insert(topic.to_owned(), sum);
    }
    Ok(DescribeGroupAccumulationResponse {
        status: Some(ok()),
        accumulation: Some(all),
        topic_accumulation: by_topic.into_iter().collect(),
        ..DescribeGroupAccumulationResponse::default()
    })
}

fn add(sum: &mut GroupAccumulation, stats: &ConsumeStats, now_ms: i64) {
    let mut late_ms = sum.deliver_delay_time.as_ref().map_or(0, time::duration_ms);
    for queue in stats.offset_table.values() {
        let first = queue.consumer_offset + queue.deleted_unread.unwrap_or(0);
        let behind = (queue.broker_offset - first).max(0);
        let taken = (queue.pull_offset - first).clamp(0, behind);
        sum.accumulation += behind;
        sum.inflight_messages += taken;
        sum.ready_messages += behind - taken;
        sum.last_consume_timestamp = sum.last_consume_timestamp.max(queue.last_timestamp);
        if behind > 0 && queue.last_timestamp > 0 {
            late_ms = late_ms.max(now_ms - queue.last_timestamp);
        }
    }
    sum.deliver_delay_time = Some(time::duration(late_ms));
}

fn total(one: GroupAccumulation, other: &GroupAccumulation) -> GroupAccumulation {
    let late = |of: &GroupAccumulation| of.deliver_delay_time.as_ref().map_or(0, time::duration_ms);
    GroupAccumulation {
        inflight_messages: one.inflight_messages + other.inflight_messages,
        ready_messages: one.ready_messages + other.ready_messages,
        accumulation: one.accumulation + other.accumulation,
        deliver_delay_time: Some(time::duration(late(&one).max(late(other)))),
        last_consume_timestamp: one.last_consume_timestamp.max(other.last_consume_timestamp),
    }
}

pub(super) async fn reset(
    gateway: &Gateway,
    request: ResetGroupOffsetRequest,
) -> Result<ResetGroupOffsetResponse, Failure> {
    let group = check::group(request.group.as_ref())?;
    let topic = check::topic(request.topic.as_ref())?;
    let at = request.reset_timestamp.as_ref();
    let at = at.ok_or_else(|| Failure::new(Code::BadRequest, "the reset timestamp is missing"))?;
    let route = gateway.route(topic).await?;
    for holder in &route.brokers {
        let header = ResetOffset {
            group: group.to_owned(),
            topic: topic.to_owned(),
            queue_id: -1,
            offset: None,
            timestamp: time::timestamp_ms(at),
            is_force: true,
        };
        let command = protocol::frame::Command::request(
            protocol::request::RequestCode::InvokeBrokerToResetOffset.to_wire(),
            &header,
        );
        gateway.backend.command(&holder.broker, command).await?;
    }
    Ok(ResetGroupOffsetResponse { status: Some(ok()) })
}

/// A group has one position in a topic whatever its filter is, so the expression of the request is not compared.
pub(super) async fn delete_subscription(
    gateway: &Gateway,
    request: DeleteSubscriptionRequest,
) -> Result<DeleteSubscriptionResponse, Failure> {
    let group = check::group(request.group.as_ref())?;
    let topic = check::topic(request.topic.as_ref())?;
    // Brokers check this too, but they learn of this proxy's consumers a moment later.
    for (_, client) in gateway.clients.all() {
        if subscribed(&client, request.topic.as_ref(), request.group.as_ref()).next().is_some() {
            let message =
                format!("consumers of group {group} subscribe to topic {topic}; stop them first");
            return Err(Failure::new(Code::PreconditionFailed, message));
        }
    }
    let header = DeleteSubscription { group: group.to_owned(), topic: topic.to_owned() };
    let mut is_known = false;
    for holder in &gateway.route(topic).await?.brokers {
        let broker = &holder.broker;
        match gateway.backend.ask(broker, &header, Vec::new()).await {
            Ok(_) => is_known = true,
            Err(Failed::Refused { code, remark }) => match ReplyCode::from_wire(code) {
                Some(ReplyCode::SubscriptionGroupNotExist) => {}
                Some(ReplyCode::IllegalOperation) => {
                    return Err(Failure::new(Code::PreconditionFailed, remark));
                }
                Some(ReplyCode::RequestCodeNotSupported) => {
                    let message = format!(
                        "broker {broker} cannot delete a subscription, because it runs Apache RocketMQ"
                    );
                    return Err(Failure::new(Code::NotImplemented, message));
                }
                _ => return Err(Failed::Refused { code, remark }.into()),
            },
            Err(failed) => return Err(failed.into()),
        }
    }
    if !is_known {
        let message = format!("group {group} does not exist on the brokers of topic {topic}");
        return Err(Failure::new(Code::ConsumerGroupNotFound, message));
    }
    Ok(DeleteSubscriptionResponse { status: Some(ok()) })
}

pub(super) async fn time_span(
    gateway: &Gateway,
    request: QueryTimeSpanRequest,
) -> Result<QueryTimeSpanResponse, Failure> {
    let group = check::group(request.group.as_ref())?;
    let mut spans = Vec::new();
    for topic in topics(&request.topics)? {
        let route = gateway.route(topic).await?;
        for holder in &route.brokers {
            let header = QueryConsumeTimeSpan { topic: topic.to_owned(), group: group.to_owned() };
            let (_, reply) = gateway.backend.ask(&holder.broker, &header, Vec::new()).await?;
            let body: QueryConsumeTimeSpanBody = json::read(&reply.body).map_err(unreadable)?;
            spans.extend(body.consume_time_span_set.into_iter().map(|span| {
                let queue = span.message_queue.unwrap_or_default();
                let broker = Broker { name: holder.broker.clone(), ..Broker::default() };
                let name = topic.to_owned();
                QueueTimeSpan {
                    message_queue: Some(MessageQueue {
                        topic: Some(Resource { name, ..Resource::default() }),
                        id: queue.queue_id,
                        broker: Some(broker),
                        ..MessageQueue::default()
                    }),
                    min_timestamp: span.min_time_stamp,
                    max_timestamp: span.max_time_stamp,
                    consume_timestamp: span.consume_time_stamp,
                    delay_time_ms: span.delay_time,
                }
            }));
        }
    }
    Ok(QueryTimeSpanResponse { status: Some(ok()), queue_time_span_list: spans })
}
