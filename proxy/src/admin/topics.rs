//! Admin calls about topics: their message type, their routes, and single messages.

use protocol::body::{BrokerData, QueueData, TopicRouteData};
use protocol::frame::Command;
use protocol::grpc::list_message_request::SearchKey;
use protocol::grpc::{
    AdminSendMessageRequest, AdminSendMessageResponse, Code, DescribeTopicStatusRequest,
    DescribeTopicStatusResponse, GetTopicRouteRequest, GetTopicRouteResponse, ListMessageRequest,
    ListMessageResponse, Message, MessageType, Resource, SendMessageRequest,
};
use protocol::header::query::QueryMessage;
use protocol::id::UniqueIds;
use protocol::json::{self, Dialect};
use protocol::perm;
use protocol::record::Record;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use proxy_gateway::Gateway;
use proxy_gateway::grpc::context::Context;
use proxy_gateway::grpc::direct::send_message;
use proxy_gateway::grpc::status::{Failure, ok};
use proxy_gateway::grpc::{check, time};
use proxy_gateway::message::{Delivery, from_record};
use remoting::clock;
use remoting::pool::Failed;

/// Messages one query may find.
const FOUND_MAX: i32 = 64;

pub(super) async fn describe(
    gateway: &Gateway,
    request: DescribeTopicStatusRequest,
) -> Result<DescribeTopicStatusResponse, Failure> {
    let topic = check::topic(request.topic.as_ref())?;
    gateway.route(topic).await?;
    let kind = match gateway.backend.message_types(topic).await {
        Some([one]) => *one,
        // The protocol has no word for topics that take several kinds.
        _ => MessageType::Unspecified,
    };
    Ok(DescribeTopicStatusResponse {
        status: Some(ok()),
        topic_message_type: kind.into(),
        ..DescribeTopicStatusResponse::default()
    })
}

pub(super) async fn route(
    gateway: &Gateway,
    request: GetTopicRouteRequest,
) -> Result<GetTopicRouteResponse, Failure> {
    let topic = check::topic(request.topic.as_ref())?;
    let route = gateway.route(topic).await?;
    let holders = &route.brokers;
    let perm = |yes: bool, bit| if yes { bit } else { 0 };
    let data = TopicRouteData {
        broker_datas: holders
            .iter()
            .map(|holder| BrokerData {
                broker_addrs: [(0, holder.address.clone())].into(),
                broker_name: holder.broker.clone(),
                cluster: holder.cluster.clone(),
                ..BrokerData::default()
            })
            .collect(),
        queue_datas: holders
            .iter()
            .map(|holder| QueueData {
                broker_name: holder.broker.clone(),
                perm: perm(holder.readable, perm::READ) | perm(holder.writable, perm::WRITE),
                read_queue_nums: holder.read_queues,
                write_queue_nums: holder.write_queues,
                topic_sys_flag: 0,
            })
            .collect(),
        ..TopicRouteData::default()
    };
    let text = String::from_utf8_lossy(&json::write(&data, Dialect::Standard)).into_owned();
    Ok(GetTopicRouteResponse { status: Some(ok()), topic_route_data: text })
}

pub(super) async fn messages(
    gateway: &Gateway,
    request: ListMessageRequest,
) -> Result<ListMessageResponse, Failure> {
    let topic = check::topic(request.topic.as_ref())?;
    let (key, unique) = match request.search_key {
        Some(SearchKey::MessageId(id)) => (id, true),
        Some(SearchKey::MessageKey(key)) => (key, false),
        _ => {
            let message = "specify a message id or a message key";
            return Err(Failure::new(Code::Unsupported, message));
        }
    };
    let route = gateway.route(topic).await?;
    let header = QueryMessage {
        topic: topic.to_owned(),
        key,
        max_num: request.max_message_nums.clamp(1, FOUND_MAX),
        begin_timestamp: request.begin_timestamp.as_ref().map_or(0, time::timestamp_ms),
        end_timestamp: request.end_timestamp.as_ref().map_or(i64::MAX, time::timestamp_ms),
        index_type: None,
        last_key: None,
    };
    let mut messages = Vec::new();
    let wanted = |name: &str| request.broker_name.as_deref().is_none_or(|wanted| wanted == name);
    for holder in route.brokers.iter().filter(|holder| wanted(&holder.broker)) {
        let mut command = Command::request(RequestCode::QueryMessage.to_wire(), &header);
        command.fields = command.fields.with("_UNIQUE_KEY_QUERY", unique.to_string());
        match gateway.backend.command(&holder.broker, command).await {
            Ok(reply) => {
                read(&reply.body.into_owned().into(), request.topic.as_ref(), &mut messages)
            }
            Err(Failed::Refused { code, .. }) if code == ReplyCode::QueryNotFound.to_wire() => {}
            Err(failed) => return Err(failed.into()),
        }
    }
    if let Some(queue) = request.queue_id {
        let of_queue = |message: &Message| {
            message.system_properties.as_ref().is_some_and(|system| system.queue_id == queue)
        };
        messages.retain(of_queue);
    }
    messages.truncate(usize::try_from(header.max_num).unwrap_or(0));
    if messages.is_empty() {
        return Err(Failure::new(Code::MessageNotFound, "no such message"));
    }
    Ok(ListMessageResponse { status: Some(ok()), messages, scroll_id: String::new() })
}

/// Stores one message as any client would; it gets an id if it has none.
pub(super) async fn send(
    gateway: &Gateway,
    context: &Context,
    request: AdminSendMessageRequest,
) -> Result<AdminSendMessageResponse, Failure> {
    let mut system = request.system_properties.unwrap_or_default();
    system.tag = request.tag.or(system.tag);
    system.keys.extend(request.key);
    if system.message_id.is_empty() {
        let ip = context.connection.local.ip();
        let mut ids = UniqueIds::new(ip, std::process::id(), rand::random());
        system.message_id = ids.next(clock::now_ms()).encode();
    }
    let message = Message {
        topic: request.topic,
        user_properties: request.user_properties,
        system_properties: Some(system),
        body: request.body,
    };
    let request = SendMessageRequest { messages: vec![message] };
    let answer = send_message(gateway, context, request).await?;
    let message_id = answer.entries.into_iter().next().unwrap_or_default().message_id;
    Ok(AdminSendMessageResponse { status: answer.status, message_id })
}

fn read(records: &bytes::Bytes, topic: Option<&Resource>, messages: &mut Vec<Message>) {
    let mut rest = records.clone();
    while let Ok((record, bytes)) = Record::decode(&rest) {
        let topic = topic.cloned().unwrap_or_default();
        let attempt = record.reconsume_times.saturating_add(1);
        let delivery = Delivery { topic, attempt, ..Delivery::default() };
        messages.push(from_record(&record, &rest, delivery));
        rest = rest.slice(bytes..);
    }
}
