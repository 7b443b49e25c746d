//! Admin calls about clients: connections, subscriptions, and requests to one client.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use protocol::body::{self, ConsumerConnection};
use protocol::grpc::describe_subscription_response::ClientSubscriptionInfo;
use protocol::grpc::settings::PubSub;
use protocol::grpc::telemetry_command::Command;
use protocol::grpc::*;
use protocol::header::client::{GetConsumerConnectionList, GetConsumerRunningInfo};
use protocol::json;
use protocol::reply::ReplyCode;
use proxy_gateway::Gateway;
use proxy_gateway::clients::Client;
use proxy_gateway::grpc::check;
use proxy_gateway::grpc::status::{Failure, ok, status};
use remoting::pool::Failed;

/// How long a client may take to answer a question.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// What one client subscribes to, as far as it fits what is asked for.
pub(super) fn subscribed<'c>(
    client: &'c Client,
    topic: Option<&Resource>,
    group: Option<&Resource>,
) -> impl Iterator<Item = (&'c Resource, &'c SubscriptionEntry)> {
    let subscription = match client.settings.as_deref().and_then(|it| it.pub_sub.as_ref()) {
        Some(PubSub::Subscription(subscription)) => Some(subscription),
        _ => None,
    };
    let fits = |wanted: Option<&Resource>, it: &Resource| {
        wanted.is_none_or(|wanted| wanted.name.is_empty() || wanted.name == it.name)
    };
    let own = subscription.and_then(|it| it.group.as_ref()).filter(|own| fits(group, own));
    let entries = subscription.map(|it| it.subscriptions.as_slice()).unwrap_or_default();
    let entries: Vec<_> = match own {
        Some(own) => entries
            .iter()
            .filter(|entry| entry.topic.as_ref().is_some_and(|it| fits(topic, it)))
            .map(|entry| (own, entry))
            .collect(),
        None => Vec::new(),
    };
    entries.into_iter()
}

fn info(group: &Resource, entry: &SubscriptionEntry) -> SubscriptionInfo {
    SubscriptionInfo {
        group: Some(group.clone()),
        topic: entry.topic.clone(),
        expression: entry.expression.clone(),
        online: true,
        last_update_timestamp: None,
        message_model: MessageModel::Clustering.into(),
        subscription_consistency: true,
    }
}

pub(super) fn subscriptions(
    gateway: &Gateway,
    request: &ListSubscriptionRequest,
) -> ListSubscriptionResponse {
    // By group and topic; where members differ, they are not consistent.
    let mut found: BTreeMap<(String, String), SubscriptionInfo> = BTreeMap::new();
    for (_, client) in gateway.clients.all() {
        for (group, entry) in subscribed(&client, request.topic.as_ref(), request.group.as_ref()) {
            let topic = entry.topic.as_ref().map(|topic| topic.name.clone()).unwrap_or_default();
            let known =
                found.entry((group.name.clone(), topic)).or_insert_with(|| info(group, entry));
            known.subscription_consistency &= known.expression == entry.expression;
        }
    }
    let subscription_info = found.into_values().collect();
    ListSubscriptionResponse { status: Some(ok()), subscription_info }
}

pub(super) fn describe_subscription(
    gateway: &Gateway,
    request: &DescribeSubscriptionRequest,
) -> DescribeSubscriptionResponse {
    let mut found = Vec::new();
    for (id, client) in gateway.clients.all() {
        for (group, entry) in subscribed(&client, request.topic.as_ref(), request.group.as_ref()) {
            found.push(ClientSubscriptionInfo {
                client_info: Some(client_info(&id, &client)),
                subscription_info: Some(info(group, entry)),
            });
        }
    }
    DescribeSubscriptionResponse { status: Some(ok()), client_subscription_info: found }
}

fn client_info(id: &str, client: &Client) -> ClientInfo {
    let agent = client.settings.as_deref().and_then(|settings| settings.user_agent.as_ref());
    ClientInfo {
        client_id: id.to_owned(),
        version: client.version.clone(),
        language: client.language.clone(),
        hostname: agent.map(|agent| agent.hostname.clone()).unwrap_or_default(),
        egress_ip: client.remote.clone(),
        message_model: MessageModel::Clustering.into(),
    }
}

/// Those who are connected here, and those who are connected to brokers themselves.
pub(super) async fn connections(
    gateway: &Gateway,
    request: ListConsumerConnectionRequest,
) -> Result<ListConsumerConnectionResponse, Failure> {
    let group = check::group(request.group.as_ref())?;
    let mut found: BTreeMap<String, ClientInfo> = BTreeMap::new();
    for (id, client) in gateway.clients.all() {
        if client.group.as_deref() == Some(group) {
            found.insert(id.clone(), client_info(&id, &client));
        }
    }
    for broker in gateway.backend.brokers().await? {
        let header = GetConsumerConnectionList { consumer_group: group.to_owned() };
        let reply = match gateway.backend.ask(&broker, &header, Vec::new()).await {
            Ok((_, reply)) => reply,
            Err(Failed::Refused { code, .. }) if code == ReplyCode::ConsumerNotOnline.to_wire() => {
                continue;
            }
            Err(failed) => return Err(failed.into()),
        };
        let body: ConsumerConnection = json::read(&reply.body)
            .map_err(|error| Failure::new(Code::InternalServerError, error.to_string()))?;
        for connection in body.connection_set {
            found.entry(connection.client_id.clone()).or_insert_with(|| ClientInfo {
                client_id: connection.client_id,
                version: connection.version.to_string(),
                language: connection.language,
                hostname: String::new(),
                egress_ip: connection.client_addr,
                message_model: MessageModel::Clustering.into(),
            });
        }
    }
    let client_info = found.into_values().collect();
    Ok(ListConsumerConnectionResponse { status: Some(ok()), client_info })
}

fn away(client_id: &str) -> Failure {
    let id: String = client_id.chars().take(200).collect();
    Failure::new(
        Code::NotFound,
        format!("the client `{id}` is not connected to this proxy, or did not respond"),
    )
}

/// What a consumer does: of one that is connected here what it has told, of others what they answer their broker.
pub(super) async fn running_info(
    gateway: &Gateway,
    request: GetConsumerRunningInfoRequest,
) -> Result<GetConsumerRunningInfoResponse, Failure> {
    let group = check::group(request.group.as_ref())?;
    let told = |info| GetConsumerRunningInfoResponse {
        status: Some(ok()),
        consumer_running_info: Some(info),
    };
    let mut clients = gateway.clients.all().into_iter();
    if let Some((_, client)) = clients
        .find(|(id, client)| *id == request.client_id && client.group.as_deref() == Some(group))
    {
        return Ok(told(known(&client)));
    }
    let mut refused = away(&request.client_id);
    for broker in gateway.backend.brokers().await? {
        let header = GetConsumerRunningInfo {
            consumer_group: group.to_owned(),
            client_id: request.client_id.clone(),
            jstack_enable: false,
        };
        match gateway.backend.ask(&broker, &header, Vec::new()).await {
            Ok((_, reply)) => {
                let info: body::ConsumerRunningInfo = json::read(&reply.body)
                    .map_err(|error| Failure::new(Code::InternalServerError, error.to_string()))?;
                return Ok(told(answered(info)));
            }
            // It is not a client of this broker.
            Err(Failed::Refused { code, .. }) if code == ReplyCode::SystemError.to_wire() => {}
            Err(failed) => refused = failed.into(),
        }
    }
    Err(refused)
}

fn known(client: &Client) -> ConsumerRunningInfo {
    let subscriptions = subscribed(client, None, None).filter_map(|(_, entry)| {
        Some((entry.topic.as_ref()?.name.clone(), entry.expression.clone().unwrap_or_default()))
    });
    let properties = [
        ("language", client.language.clone()),
        ("version", client.version.clone()),
        ("clientType", client.kind.as_str_name().to_owned()),
    ];
    ConsumerRunningInfo {
        properties: properties.map(|(key, value)| (key.to_owned(), value)).into(),
        subscriptions: subscriptions.collect(),
        ..ConsumerRunningInfo::default()
    }
}

fn answered(info: body::ConsumerRunningInfo) -> ConsumerRunningInfo {
    let subscriptions = info.subscription_set.into_iter().map(|it| {
        let r#type = if it.expression_type == "SQL92" { FilterType::Sql } else { FilterType::Tag };
        (it.topic, FilterExpression { r#type: r#type.into(), expression: it.sub_string })
    });
    let queues = info.mq_table.into_iter().map(|(queue, of)| MessageQueueItem {
        message_queue: Some(MessageQueue {
            topic: Some(Resource { name: queue.topic, ..Resource::default() }),
            id: queue.queue_id,
            broker: Some(Broker { name: queue.broker_name, ..Broker::default() }),
            ..MessageQueue::default()
        }),
        process_queue_info: Some(ProcessQueueInfo {
            commit_offset: of.commit_offset,
            cached_msg_min_offset: of.cached_msg_min_offset,
            cached_msg_max_offset: of.cached_msg_max_offset,
            cached_msg_count: of.cached_msg_count,
            cached_msg_size_in_mib: of.cached_msg_size_in_mib,
            transaction_msg_min_offset: of.transaction_msg_min_offset,
            transaction_msg_max_offset: of.transaction_msg_max_offset,
            transaction_msg_count: of.transaction_msg_count,
            locked: of.locked,
            try_unlock_times: of.try_unlock_times,
            last_lock_timestamp: of.last_lock_timestamp,
            dropped: of.droped,
            last_pull_timestamp: of.last_pull_timestamp,
            last_consume_timestamp: of.last_consume_timestamp,
        }),
    });
    let rates = info.status_table.into_iter().map(|(topic, of)| {
        let status = ConsumeStatus {
            receive_rt: of.pull_rt,
            receive_tps: of.pull_tps,
            consume_rt: of.consume_rt,
            consume_ok_tps: of.consume_ok_tps,
            consume_failed_tps: of.consume_failed_tps,
            consume_failed_msgs: of.consume_failed_msgs,
        };
        (topic, status)
    });
    ConsumerRunningInfo {
        properties: info.properties.into_iter().collect(),
        subscriptions: subscriptions.collect(),
        message_queue_table: queues.collect(),
        consume_status_table: rates.collect(),
    }
}

pub(super) async fn stack_trace(
    gateway: &Gateway,
    request: PrintThreadStackTraceRequest,
) -> Result<PrintThreadStackTraceResponse, Failure> {
    let command = |nonce| {
        let command = PrintThreadStackTraceCommand { nonce };
        let command = Some(Command::PrintThreadStackTraceCommand(command));
        TelemetryCommand { status: Some(ok()), command }
    };
    let told = gateway.clients.ask(&request.client_id, command, ANSWER_MAX).await;
    let told = told.ok_or_else(|| away(&request.client_id))?;
    Ok(PrintThreadStackTraceResponse {
        status: Some(told.status.unwrap_or_else(ok)),
        thread_stack_trace: told.text,
    })
}

/// Has one consumer consume one message, and says how it went.
pub(super) async fn verify(
    gateway: &Gateway,
    request: VerifyMessageRequest,
) -> Result<VerifyMessageResponse, Failure> {
    check::group(request.group.as_ref())?;
    let query = ListMessageRequest {
        topic: request.topic.clone(),
        max_message_nums: 1,
        search_key: Some(list_message_request::SearchKey::MessageId(request.message_id)),
        ..ListMessageRequest::default()
    };
    let mut message = super::topics::messages(gateway, query).await?.messages.pop();
    message.iter_mut().for_each(proxy_gateway::grpc::namespaces::message_to_client);
    let command = |nonce| {
        let command = Some(Command::VerifyMessageCommand(VerifyMessageCommand { nonce, message }));
        TelemetryCommand { status: Some(ok()), command }
    };
    let told = gateway.clients.ask(&request.client_id, command, ANSWER_MAX).await;
    let told = told.ok_or_else(|| away(&request.client_id))?;
    let silent = || status(Code::Ok, "the client did not report a result");
    Ok(VerifyMessageResponse { status: Some(told.status.unwrap_or_else(silent)) })
}

pub(super) fn runtime_stats(gateway: &Gateway) -> GetProxyRuntimeStatsResponse {
    let clients = gateway.clients.all();
    let count = |consumes: bool| {
        let of_kind = clients.iter().filter(|(_, client)| match client.kind {
            ClientType::Unspecified => false,
            ClientType::Producer => !consumes,
            _ => consumes,
        });
        i64::try_from(of_kind.count()).unwrap_or(i64::MAX)
    };
    let (in_tps, out_tps) = *gateway.stats.rates.lock();
    GetProxyRuntimeStatsResponse {
        status: Some(ok()),
        proxy_name: gateway.own_id.clone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        in_tps,
        out_tps,
        connections: gateway.stats.connections.load(Ordering::Relaxed).cast_signed(),
        producers: count(false),
        consumers: count(true),
    }
}
