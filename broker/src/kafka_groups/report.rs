//! Tells every broker group the members of Kafka groups, as proxies do for gRPC consumers. Figures,
//! resets and retirements then count them. A broker group that lacks such a group creates it with
//! the coordinator's settings.

use broker_core::answer::Context;
use broker_core::broker::Broker;
use broker_core::group_usage;
use broker_core::moved::peers;
use broker_core::readers;
use broker_state::error::invalid;
use broker_state::grpc_consumers::{COORDINATOR, FROM_COORDINATOR, Report};
use coordinator::{Description, Kind, consumer};
use futures_util::future::join_all;
use protocol::body::{
    Connection, ConsumeType, ConsumerConnection, SubscriptionData, SubscriptionGroupConfig,
};
use protocol::frame::Command;
use protocol::header::client::ReportGrpcConsumers;
use protocol::json::{self, Dialect};
use protocol::kafka;
use protocol::language::version;
use protocol::reply::Refusal;
use protocol::request::Request as _;
use remoting::clock;
use serde::{Deserialize, Serialize};
use tracing::debug;

use super::stored::now_ms;
use crate::admin::groups::create_for_kafka;

/// An unchanged report is repeated after this time, for masters that are new.
const REPEAT_MS: i64 = 5000;
/// The field of a report that has a [`GroupCopy`].
const COPY_FIELD: &str = "kafkaGroup";

/// A group as its coordinator has it.
#[derive(Serialize, Deserialize)]
struct GroupCopy {
    config: SubscriptionGroupConfig,
    expires: bool,
}

pub(super) async fn round(broker: &Broker) {
    let now_ms = now_ms(broker);
    let mut due = Vec::new();
    for (name, entry) in broker.kafka_groups.lock().iter_mut().flat_map(|table| &mut table.groups) {
        let has_changed = entry.reported != entry.group.version;
        if has_changed || !entry.group.is_empty() && now_ms >= entry.report_due_ms {
            entry.reported = entry.group.version;
            entry.report_due_ms = now_ms + REPEAT_MS;
            due.push((name.clone(), entry.group.describe(true)));
        }
    }

    let mut requests = Vec::new();
    for (name, group) in due {
        let members = members(broker, group);
        let topics = members.subscription_table.keys().map(String::as_str);
        readers::record_subscriptions(broker, &name, topics);
        let header = ReportGrpcConsumers { consumer_group: name.clone() };
        let body = json::write(&members, Dialect::Standard);
        let report = Report { members, bytes: body.len(), received_ms: clock::now_ms() };
        let copy = encode_copy(broker, &name);
        broker.grpc_consumers.replace(COORDINATOR, name, report);

        let mut request =
            Command::request(ReportGrpcConsumers::CODE.to_wire(), &header).with_body(body);
        request.fields = request.fields.with(FROM_COORDINATOR, "true");
        if let Some(copy) = copy {
            request.fields = request.fields.with(COPY_FIELD, copy);
        }
        requests.push(request);
    }

    let config = broker.config.load_full();
    let mut others = broker.state.scaling.known_groups().groups;
    others.retain(|name, group| {
        *name != config.name && group.cluster == config.cluster && !group.has_left()
    });
    join_all(others.into_keys().map(|other| send(broker, other, &requests))).await;
}

fn encode_copy(broker: &Broker, group: &str) -> Option<String> {
    let config = SubscriptionGroupConfig::clone(&*broker.state.groups.get(group)?);
    let expires = broker.state.expiring_groups.get(group).is_some();
    serde_json::to_string(&GroupCopy { config, expires }).ok()
}

/// Creates the group of a report, as the heartbeat of a RocketMQ consumer does. The defaults would
/// be wrong, because adding or retiring a broker group copies only the groups that its target lacks.
pub(crate) fn ensure_group(context: &Context<'_>, group: &str) -> Result<(), Refusal> {
    let broker = context.broker;
    if broker.state.groups.get(group).is_none()
        && broker.config.load().auto_create_group
        && !broker.follows
        && let Some(copy) = context.request.fields.get(COPY_FIELD)
    {
        let GroupCopy { config, expires } = serde_json::from_str(copy).map_err(invalid)?;
        let group_name = group.to_owned();
        create_for_kafka(broker, SubscriptionGroupConfig { group_name, ..config })?;
        if !expires {
            group_usage::keep(broker, group);
        }
    }
    group_usage::for_kafka(broker, group).map(drop)
}

async fn send(broker: &Broker, other: String, requests: &[Command<'static>]) {
    for request in requests {
        if let Err(error) = peers::call(broker, &other, request.clone()).await {
            debug!(other, %error, "cannot report the members of Kafka groups");
            return;
        }
    }
}

fn members(broker: &Broker, group: Description) -> ConsumerConnection {
    let stored = |name: &str| {
        if let Some(topic) = group.topics.get(name) {
            return topic.stored.clone();
        }
        let usual = kafka::stored_topic(name);
        let of_bus = name.replace('.', "|");
        let exists = |topic: &str| broker.state.topics.made(topic).is_some();
        if exists(&of_bus) && !exists(&usual) { of_bus } else { usual }
    };

    let consume_type = match group.kind {
        Kind::Share => ConsumeType::Pop,
        Kind::Classic | Kind::Consumer => ConsumeType::Actively,
    };
    let mut all = ConsumerConnection { consume_type, ..Default::default() };

    let subscribed = match group.kind {
        Kind::Classic => group.subscribed().into_iter().flatten().map(stored).collect(),
        _ => Vec::from_iter(group.topics.values().map(|topic| topic.stored.clone())),
    };
    for topic in subscribed {
        let data = SubscriptionData {
            topic: topic.clone(),
            sub_string: "*".to_owned(),
            ..Default::default()
        };
        all.subscription_table.insert(topic, data);
    }

    let is_consumer = group.protocol_type == consumer::PROTOCOL_TYPE;
    for member in group.members {
        let classic = consumer::partitions(&member.assignment.0).filter(|_| is_consumer);
        let classic = classic.into_iter().flatten().map(|(name, ids)| (stored(name), ids));
        // The id of a classic member begins with its `client.id`. Other members choose a random one.
        let is_named = member.modern.is_none() || member.client.is_empty();
        let id = if is_named { member.id } else { format!("{}-{}", member.client, member.id) };

        // A share member owns no partition.
        let modern = member.modern.into_iter().flat_map(|state| state.assigned);
        let modern = modern.map(|(name, ids)| (stored(&name), Vec::from_iter(ids)));

        all.connection_set.push(Connection {
            user: None,
            client_addr: member.host,
            client_id: id,
            kafka_partitions: Some(classic.chain(modern).collect()),
            // RocketMQ's tools know no other value for such a client.
            language: "OTHER".to_owned(),
            own_subscriptions: None,
            version: version::OURS,
        });
    }
    all
}
