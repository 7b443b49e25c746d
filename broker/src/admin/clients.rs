//! Admin requests about clients: their connections, and the status they report on request.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use broker_core::access::permit::{Permit, sight};
use broker_core::answer::{Context, Outcome, body};
use broker_core::broker::Broker;
use broker_core::consume::conversion::Reader;
use broker_core::consume::subscribed;
use broker_state::clients::Member;
use broker_state::error::{failed, invalid, unreadable};
use broker_state::grpc_consumers::{COORDINATOR, FROM_COORDINATOR, REPORT_BYTES_MAX, Report};
use protocol::body::{
    ClientList, ClientQuery, Connection, ConsumerConnection, GetConsumerStatusBody, GroupList,
    MessageModel, ProducerConnection, ProducerInfo, ProducerTableInfo,
    QuerySubscriptionResponseBody, SimpleSubscriptionData, TopicList,
};
use protocol::fields::{Fields, Sink};
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::client::{
    ConsumeMessageDirectly, GetConsumerConnectionList, GetConsumerRunningInfo, GetConsumerStatus,
    GetProducerConnectionList, ReportGrpcConsumers, TERMINATED_FIELD, UnregisterClient,
};
use protocol::header::group::QuerySubscriptionByConsumer;
use protocol::header::topic::{QueryTopicConsumeByWho, QueryTopicsByConsumer};
use protocol::id;
use protocol::json::{self, Dialect};
use protocol::language::version;
use protocol::name;
use protocol::record::Record;
use protocol::reply::{Refusal, ReplyCode};
use protocol::request::RequestCode;
use remoting::blocking::spawn_blocking;
use remoting::clock;
use remoting::peer::{CallError, Peer};
use store::Access;
use tokio::task::JoinSet;
use tracing::warn;

/// How long a client may think about what an operator asks.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long each client of a group may take to say where it stands.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

/// Code 203: the remoting clients of a group, and the gRPC consumers that proxies have reported.
pub fn consumers(context: &Context<'_>) -> Outcome {
    let group = context.header::<GetConsumerConnectionList>()?.consumer_group;
    let direct = context.broker.clients.consumer_group(&group).map(|known| ConsumerConnection {
        connection_set: known.members.values().map(consumer).collect(),
        consume_from_where: known.consume_from_where,
        consume_type: known.consume_type,
        message_model: known.message_model,
        subscription_table: known.subscriptions.into_iter().collect(),
    });
    let reported = context.broker.grpc_consumers.of_group(&group);
    let Some(mut all) = ConsumerConnection::merge(direct.into_iter().chain(reported)) else {
        let remark = format!("the consumer group[{group}] not online");
        return Err(Refusal::new(ReplyCode::ConsumerNotOnline, remark));
    };
    let sight = sight(context);
    all.retain_topics(|topic| sight.topic(topic));
    body(&all)
}

/// Code 300020.
pub fn report_grpc_consumers(context: &Context<'_>) -> Outcome {
    let group = context.header::<ReportGrpcConsumers>()?.consumer_group;
    name::check_group(&group).map_err(invalid)?;
    if let Some(client_id) = context.request.fields.get(TERMINATED_FIELD) {
        pass_on_termination(context, group, client_id);
        return Ok(broker_core::answer::done());
    }
    let bytes = group.len() + context.request.body.len();
    let report = Report { members: context.body()?, bytes, received_ms: clock::now_ms() };
    if report.members.has_kafka_members() {
        crate::kafka_groups::report::ensure_group(context, &group)?;
    }
    if report.members.message_model != MessageModel::Broadcasting {
        let topics = report.members.subscription_table.keys().map(String::as_str);
        broker_core::readers::record_subscriptions(context.broker, &group, topics);
    }
    let sender =
        context.request.fields.get(FROM_COORDINATOR).map_or(context.peer.id, |_| COORDINATOR);
    if sender != COORDINATOR {
        context.broker.grpc_consumers.add_proxy(context.peer);
    }
    if !context.broker.grpc_consumers.replace(sender, group, report) {
        let remark = format!("the reports of gRPC consumers exceed {REPORT_BYTES_MAX} bytes");
        return Err(Refusal::new(ReplyCode::SystemBusy, remark));
    }
    Ok(broker_core::answer::done())
}

/// Tells all other proxies, because a proxy can hold receipts of a client that it does not report.
fn pass_on_termination(context: &Context<'_>, group: String, client_id: &str) {
    let header = UnregisterClient {
        client_id: client_id.to_owned(),
        producer_group: None,
        consumer_group: Some(group),
    };
    let notice = Command::request(RequestCode::UnregisterClient.to_wire(), &header);
    for proxy in context.broker.grpc_consumers.proxies() {
        if proxy.id != context.peer.id {
            // A proxy that misses the notice lets the client time out.
            let _ = proxy.push(notice.clone());
        }
    }
}

/// Code 204.
pub fn producers(context: &Context<'_>) -> Outcome {
    let group = context.header::<GetProducerConnectionList>()?.producer_group;
    let sight = sight(context);
    let mut members = context.broker.clients.producer_group(&group);
    members.retain(|member| sight.producer_group(&group, user_of(member)));
    if members.is_empty() {
        return Err(failed(format!("the producer group[{group}] not exist")));
    }
    body(&ProducerConnection { connection_set: members.iter().map(connection).collect() })
}

fn user_of(member: &Member) -> Option<&str> {
    member.principal.as_ref().map(auth::Principal::name)
}

fn consumer(member: &Member) -> Connection {
    let own = member.topics.values().map(|it| SimpleSubscriptionData::from(&it.data));
    Connection { own_subscriptions: Some(own.collect()), ..connection(member) }
}

fn connection(member: &Member) -> Connection {
    Connection {
        client_addr: member.peer.remote.to_string(),
        client_id: member.client_id.clone(),
        kafka_partitions: None,
        language: member.language.name().to_owned(),
        own_subscriptions: None,
        user: None,
        version: member.version,
    }
}

/// Code 328.
pub fn all_producers(context: &Context<'_>) -> Outcome {
    let info = |member: &Member| ProducerInfo {
        client_id: member.client_id.clone(),
        language: member.language.name().to_owned(),
        last_update_timestamp: member.heard_ms,
        // As Java prints an address.
        remote_ip: format!("/{}", member.peer.remote),
        version: member.version,
    };
    let sight = sight(context);
    let groups = context.broker.clients.producer_groups().into_iter();
    let groups = groups.filter_map(|(group, mut members)| {
        members.retain(|member| sight.producer_group(&group, user_of(member)));
        (!members.is_empty()).then_some((group, members))
    });
    let data = groups.map(|(group, members)| (group, members.iter().map(info).collect()));
    body(&ProducerTableInfo { data: data.collect() })
}

/// Limit (Reports of clients): Kafka connections that a broker lists.
const KAFKA_CONNECTIONS_MAX: usize = 10_000;
/// Limit (Reports of clients): Size of the Kafka connections that a broker lists.
const KAFKA_BYTES_MAX: usize = 4 << 20;

/// Code 300050: the remoting clients in the order of their connections, and the Kafka clients.
pub fn list(context: &Context<'_>) -> Outcome {
    /// A reply ends after the connection that takes it beyond this size.
    const REPLY_BYTES: usize = 1 << 20;

    let clients = &context.broker.clients;
    let query = context.body::<ClientQuery>()?;
    let sight = sight(context);
    let mut list = ClientList::default();
    let mut bytes = 0;

    if query.after.is_none()
        && let Some(listener) = context.broker.kafka_listener.get().and_then(Weak::upgrade)
    {
        let all = listener.clients(KAFKA_CONNECTIONS_MAX).into_iter();
        for client in all.filter_map(|client| sight.proxy_client(client)) {
            bytes += json::write(&client, Dialect::Standard).len();
            if bytes > KAFKA_BYTES_MAX {
                break;
            }
            list.kafka.push(client);
        }
    }

    for id in clients.connections().into_iter().filter(|id| Some(*id) > query.after) {
        for client in
            clients.on_connection(id).into_iter().filter_map(|it| sight.remoting_client(it))
        {
            bytes += json::write(&client, Dialect::Standard).len();
            list.clients.push(client);
        }
        if bytes > REPLY_BYTES {
            list.after = Some(id);
            break;
        }
    }
    body(&list)
}

/// Code 300: groups that consume a topic now, or did.
pub fn groups_of_topic(context: &Context<'_>) -> Outcome {
    let topic = context.header::<QueryTopicConsumeByWho>()?.topic;
    if context.request.fields.get(crate::readers::OF_RULES).is_some() {
        return crate::readers::declare(context, &topic);
    }
    let sight = sight(context);
    if let Some(wanted) = context.request.fields.get(subscribed::AGE_OF) {
        return body(&subscribed::ages(context.broker, &topic, wanted, &sight));
    }
    let mut now = context.broker.clients.groups_consuming(&topic);
    now.extend(context.broker.grpc_consumers.groups_consuming(&topic));
    let ever = context.broker.state.offsets.groups_of(&topic);
    let groups = now.into_iter().chain(ever).filter(|group| sight.group(group));
    body(&GroupList { group_list: groups.collect() })
}

/// Code 343: topics a group has offsets of.
pub fn topics_of_group(context: &Context<'_>) -> Outcome {
    let group = context.header::<QueryTopicsByConsumer>()?.group;
    let sight = sight(context);
    body(&TopicList {
        broker_addr: Some(context.broker.config.load().address()),
        topic_list: context
            .broker
            .state
            .offsets
            .topics_of(&group)
            .into_iter()
            .filter(|topic| sight.topic(topic))
            .collect::<BTreeSet<_>>(),
    })
}

/// Code 345.
pub fn subscription(context: &Context<'_>) -> Outcome {
    let QuerySubscriptionByConsumer { group, topic } = context.header()?;
    let topic = topic.unwrap_or_default();
    let known = context.broker.clients.subscription(&group, &topic);
    let subscription_data = known.and_then(|(_, subscription)| subscription).or_else(|| {
        let mut reported = context.broker.grpc_consumers.of_group(&group).into_iter();
        reported.find_map(|mut members| members.subscription_table.remove(&topic))
    });
    body(&QuerySubscriptionResponseBody { group, subscription_data, topic })
}

/// Code 307, which the client answers.
pub fn running_info(context: &Context<'_>) -> impl Future<Output = Outcome> + use<> {
    let prepared = context.header::<GetConsumerRunningInfo>().and_then(|request| {
        let group = request.consumer_group;
        let client = request.client_id;
        let member = member(context.broker, &group, &client)?;
        let code = RequestCode::GetConsumerRunningInfo;
        let fields = context.request.fields.clone().into_owned();
        Ok((member, question(code, fields, Vec::new())))
    });
    async move {
        let (member, question) = prepared?;
        ask(&member, question).await
    }
}

/// Code 309: a message is given to one client, which says what became of it.
///
/// The message may have to be read from the disk first.
pub fn consume_directly(context: &Context<'_>) -> impl Future<Output = Outcome> + use<> {
    let broker = context.broker.clone();
    let permit = Permit::of(context);
    let fields = context.request.fields.clone().into_owned();
    let request: Result<ConsumeMessageDirectly, _> = context.header();
    let threads = context.threads.clone();
    async move {
        let request = request?;
        let group = request.consumer_group;
        let client = request.client_id.unwrap_or_default();
        let member = member(&broker, &group, &client)?;
        let id = request.msg_id.unwrap_or_default();
        let (_, position) = id::decode_offset_id(&id).map_err(|error| {
            invalid(format_args!("msgId `{id}` is not a valid offset message id: {error}"))
        })?;
        let missing = || failed(format!("this broker has no message with the id {id}"));
        let position = u64::try_from(position).map_err(|_| missing())?;
        let store = broker.store.clone();
        let read = move || store.message_at(position, Access::Blocking);
        let read = spawn_blocking(read).await.map_err(failed)?;
        let record = read.map_err(unreadable)?.ok_or_else(missing)?;
        let (message, _) = Record::decode(&record).map_err(|_| missing())?;
        permit.check(&broker, &message)?;
        let mut fields = without(&fields, &["brokerName", "topicSysFlag", "groupSysFlag"]);
        fields.put("brokerName", broker.config.load().name.as_bytes());
        let topic = request.topic.and_then(|topic| broker.state.topics.get(&topic));
        if let Some(topic) = topic {
            fields = fields.with("topicSysFlag", topic.config.topic_sys_flag.to_string());
        }
        if let Some(config) = broker.state.groups.get(&group) {
            fields = fields.with("groupSysFlag", config.group_sys_flag.to_string());
        }
        let code = RequestCode::ConsumeMessageDirectly;
        let reader = Reader::new(member.language, member.version);
        let records = Reader::converted(Some(reader), vec![record], &threads).await?;
        ask(&member, question(code, fields, records.concat())).await
    }
}

fn without(fields: &Fields<'_>, names: &[&str]) -> Fields<'static> {
    let mut kept = Fields::default();
    for (name, value) in fields.iter() {
        let name = String::from_utf8_lossy(name);
        if !names.contains(&&*name) {
            kept.put(&name, value);
        }
    }
    kept
}

/// A client of a group that understands such questions.
fn member(broker: &Broker, group: &str, client: &str) -> Result<Member, Refusal> {
    let known = broker.clients.consumer_group(group);
    let mut members = known.into_iter().flat_map(|known| known.members.into_values());
    let Some(member) = members.find(|member| member.client_id == client) else {
        let mut reported = broker.grpc_consumers.of_group(group).into_iter();
        if reported.any(|members| members.connection_set.iter().any(|it| it.client_id == client)) {
            return Err(failed(format!(
                "the consumer <{client}> uses gRPC, so a broker cannot query it; use the Admin service of its proxy"
            )));
        }
        return Err(failed(format!("The Consumer <{group}> <{client}> not online")));
    };
    if member.version < version::V3_1_8_SNAPSHOT {
        return Err(failed(format!(
            "The Consumer <{client}> Version <{}> too low to finish, please upgrade it to \
             V3_1_8_SNAPSHOT",
            version::describe(member.version)
        )));
    }
    Ok(member)
}

fn question(code: RequestCode, fields: Fields<'static>, body: Vec<u8>) -> Command<'static> {
    let question = Command::request(code.to_wire(), &Empty {}).with_body(body);
    Command { fields, ..question }
}

/// Passes a question on, and the answer back.
async fn ask(member: &Member, question: Command<'static>) -> Outcome {
    let client = &member.client_id;
    match member.peer.call(question, CALL_TIMEOUT).await {
        Ok(answer) => {
            let Command { code, remark, fields, body, .. } = answer;
            Ok(Command { code, remark, fields, body, ..broker_core::answer::done() })
        }
        Err(error @ CallError::Timeout { .. }) => {
            let remark = format!("consumer <{client}> Timeout: {error}");
            Err(Refusal::new(ReplyCode::ConsumeMsgTimeout, remark))
        }
        Err(error) => Err(failed(format!("invoke consumer <{client}> Exception: {error}"))),
    }
}

/// Code 223: where each client of a group, or one of them, stands in a topic.
pub fn status(context: &Context<'_>) -> impl Future<Output = Outcome> + use<> {
    let prepared = context.header::<GetConsumerStatus>().and_then(|request| {
        let group = &request.group;
        let known = context.broker.clients.consumer_group(group);
        let members = known.map(|known| known.members).unwrap_or_default();
        if members.is_empty() {
            let remark = format!("No Any Consumer online in the consumer group: [{group}]");
            return Err(failed(remark));
        }
        let old = members.values().find(|member| member.version < version::V3_0_7_SNAPSHOT);
        if let Some(old) = old {
            return Err(too_old(old));
        }
        let one = request.client_addr.clone().filter(|one| !one.trim().is_empty());
        let asked = |member: &Member| one.as_ref().is_none_or(|one| *one == member.client_id);
        let members: Vec<Member> = members.into_values().filter(asked).collect();
        let header = GetConsumerStatus { client_addr: None, ..request };
        Ok((members, header))
    });
    async move {
        let (members, header) = prepared?;
        let mut asking = JoinSet::new();
        for Member { client_id, peer, .. } in members {
            asking.spawn(status_of(client_id, peer, header.clone()));
        }
        let answers = asking.join_all().await.into_iter().flatten();
        let mut all = GetConsumerStatusBody::default();
        all.consumer_table.extend(answers.map(|(id, status)| (id, status.message_queue_table)));
        body(&all)
    }
}

/// What one client says; a client that says nothing useful is left out.
async fn status_of(
    client_id: String,
    peer: Arc<Peer>,
    header: GetConsumerStatus,
) -> Option<(String, GetConsumerStatusBody)> {
    let code = RequestCode::GetConsumerStatusFromClient.to_wire();
    let answer = match peer.call(Command::request(code, &header), STATUS_TIMEOUT).await {
        Ok(answer) if answer.code == ReplyCode::Success.to_wire() => answer,
        Ok(answer) => {
            warn!(client_id, code = answer.code, "a consumer did not report its offsets");
            return None;
        }
        Err(error) => {
            warn!(client_id, %error, "a consumer did not report its offsets");
            return None;
        }
    };
    match json::read(&answer.body) {
        Ok(status) => Some((client_id, status)),
        Err(error) => {
            warn!(client_id, %error, "cannot parse the offsets that a consumer reported");
            None
        }
    }
}

/// The refusal for a group with a client that cannot be told or asked about its offsets.
pub(super) fn too_old(member: &Member) -> Refusal {
    failed(format!(
        "the client does not support this feature. version={}",
        version::describe(member.version)
    ))
}
