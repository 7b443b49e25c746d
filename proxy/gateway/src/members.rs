//! Lists the gRPC consumers of this proxy in the form that remoting tools read, and reports them to the brokers.
//!
//! Tools ask a broker for the members of a group. With these reports, every broker knows the consumers of all proxies.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use backend::Failed;
use futures_util::future::join_all;
use protocol::body::{
    Connection, ConsumeType, ConsumerConnection, SimpleSubscriptionData, SubscriptionData,
};
use protocol::frame::Command;
use protocol::grpc::settings::PubSub;
use protocol::grpc::{ClientType, FilterType, SubscriptionEntry};
use protocol::header::client::{GetConsumerConnectionList, ReportGrpcConsumers, TERMINATED_FIELD};
use protocol::json::{self, Dialect};
use protocol::language::{Language, version};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::process::Shutdown;
use tokio::time::{MissedTickBehavior, interval, sleep};
use tracing::debug;

use crate::clients::{Client, Clients};
use crate::gateway::Gateway;

/// How often all groups are reported, so that reports do not expire and restarted brokers receive them.
const REPORT_PERIOD: Duration = Duration::from_secs(20);
/// How often the proxy looks for masters that are new or have missed a report.
const MASTERS_PERIOD: Duration = Duration::from_secs(2);
/// Changes within this time are reported together.
pub(crate) const REPORT_DELAY: Duration = Duration::from_millis(300);
/// Limit (Reports of clients): gRPC consumers of one group that a proxy lists for tools.
const MEMBERS_MAX: usize = 10_000;
/// Limit (Reports of clients): Subscriptions of one group that a proxy lists for tools.
const SUBSCRIPTIONS_MAX: usize = 1024;
/// Limit (Reports of clients): Subscriptions of single members, where they differ from those of their group, that a
/// proxy lists for one group. Further members are listed without subscriptions.
const OWN_SUBSCRIPTIONS_MAX: usize = 4096;
/// Limit (Reports of clients): Client id in a proxy's list of consumers. A longer id is shortened.
///
/// Ids and filters are shortened so that a report fits into a frame.
const CLIENT_ID_BYTES_MAX: usize = 256;
/// Limit (Reports of clients): Filter in a proxy's list of consumers. A longer filter is shortened.
const EXPRESSION_BYTES_MAX: usize = 1024;

type Groups = BTreeMap<String, ConsumerConnection>;

/// The connected gRPC consumers of each group that is `wanted`, ordered by client id.
pub(crate) fn list(clients: &Clients, wanted: impl Fn(&str) -> bool) -> Groups {
    let mut consumers = clients.consumers(wanted);
    consumers.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
    let mut groups = Groups::new();
    for (id, client) in consumers {
        let group = groups.entry(client.group.clone().unwrap_or_default()).or_default();
        if group.connection_set.len() < MEMBERS_MAX {
            add(group, &id, &client);
        }
    }
    groups.values_mut().for_each(limit_own_subscriptions);
    groups
}

fn limit_own_subscriptions(group: &mut ConsumerConnection) {
    group.omit_common_subscriptions();
    let mut count = 0;
    for own in group.connection_set.iter_mut().filter_map(|it| it.own_subscriptions.as_mut()) {
        count += own.len();
        if count > OWN_SUBSCRIPTIONS_MAX {
            own.clear();
        }
    }
}

fn add(group: &mut ConsumerConnection, id: &str, client: &Client) {
    let own = subscriptions(client);
    group.connection_set.push(Connection {
        client_addr: client.remote.clone(),
        client_id: shortened(id, CLIENT_ID_BYTES_MAX).to_owned(),
        kafka_partitions: None,
        language: language(&client.language).name().to_owned(),
        own_subscriptions: Some(own.values().map(SimpleSubscriptionData::from).collect()),
        user: client
            .consumer_user
            .as_deref()
            .map(|user| shortened(user, CLIENT_ID_BYTES_MAX).to_owned()),
        // RocketMQ's proxy also shows its own release if it does not know the client's.
        version: version::ordinal(&client.version).unwrap_or(version::OURS),
    });
    group.consume_type = match client.kind {
        ClientType::PushConsumer | ClientType::LitePushConsumer => ConsumeType::Passively,
        _ => ConsumeType::Actively,
    };
    for (topic, data) in own {
        if group.subscription_table.len() < SUBSCRIPTIONS_MAX {
            group.subscription_table.entry(topic).or_insert(data);
        }
    }
}

fn subscriptions(client: &Client) -> BTreeMap<String, SubscriptionData> {
    let pub_sub = client.settings.as_deref().and_then(|settings| settings.pub_sub.as_ref());
    let Some(PubSub::Subscription(subscribed)) = pub_sub else { return BTreeMap::new() };
    let named = subscribed.subscriptions.iter().filter_map(|entry| {
        let topic = &entry.topic.as_ref()?.name;
        Some((topic.clone(), subscription(topic, entry)))
    });
    named.take(SUBSCRIPTIONS_MAX).collect()
}

fn language(name: &str) -> Language {
    match name.to_ascii_uppercase().as_str() {
        "GOLANG" => Language::Go,
        "DOT_NET" => Language::Dotnet,
        "NODEJS" => Language::NodeJs,
        name => Language::from_name(name.as_bytes()),
    }
}

fn subscription(topic: &str, entry: &SubscriptionEntry) -> SubscriptionData {
    let filter = entry.expression.as_ref().filter(|filter| !filter.expression.is_empty());
    let text = filter.map_or("*", |filter| shortened(&filter.expression, EXPRESSION_BYTES_MAX));
    let mut data = SubscriptionData {
        topic: topic.to_owned(),
        sub_string: text.to_owned(),
        ..Default::default()
    };
    if filter.is_some_and(|filter| filter.r#type() == FilterType::Sql) {
        data.expression_type = "SQL92".to_owned();
    } else if text != "*" {
        // Message tracking compares a message's tag with this set.
        let tags = text.split("||").map(str::trim).filter(|tag| !tag.is_empty());
        data.tags_set = tags.map(str::to_owned).collect();
    }
    data
}

pub fn shortened(text: &str, bytes_max: usize) -> &str {
    (0..=bytes_max.min(text.len())).rev().find_map(|end| text.get(..end)).unwrap_or_default()
}

/// Reports changed groups to all brokers promptly, and all groups periodically and to each new master.
pub async fn report(gateway: Arc<Gateway>, shutdown: Shutdown) {
    let [mut period, mut check] = [REPORT_PERIOD, MASTERS_PERIOD].map(|period| {
        let mut ticks = interval(period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        ticks
    });
    let mut reported = Groups::new();
    // The brokers that have received all reports, with the addresses of their masters.
    let mut informed: BTreeMap<String, String> = BTreeMap::new();
    let reporting = async {
        loop {
            tokio::select! {
                _ = period.tick() => informed.clear(),
                _ = check.tick(), if !reported.is_empty() => {}
                () = gateway.clients.consumers_changed.notified() => {}
            }
            sleep(REPORT_DELAY).await;
            let groups = list(&gateway.clients, |_| true);
            if groups.is_empty() && reported.is_empty() {
                continue;
            }
            let brokers = gateway.backend.brokers().await.unwrap_or_default();
            let updates = brokers.into_iter().map(|broker| async {
                let master = gateway.backend.address(&broker).await.ok()?;
                let is_informed = informed.get(&broker) == Some(&master);
                let empty = ConsumerConnection::default();
                let left = reported.keys().filter(|group| !groups.contains_key(*group));
                let mut reports: Vec<_> = left.map(|group| (group, &empty)).collect();
                reports.extend(
                    groups
                        .iter()
                        .filter(|(it, now)| !is_informed || reported.get(*it) != Some(*now)),
                );
                send(&gateway, &broker, &reports).await.then_some((broker, master))
            });
            informed = join_all(updates).await.into_iter().flatten().collect();
            reported = groups;
        }
    };
    shutdown.run_until_cancelled(reporting).await;
}

/// Whether any proxy reports this client to a broker.
pub(crate) async fn is_listed(gateway: &Gateway, broker: &str, group: &str, client: &str) -> bool {
    let request = GetConsumerConnectionList { consumer_group: group.to_owned() };
    let Ok((_, reply)) = gateway.backend.ask(broker, &request, Vec::new()).await else {
        return false;
    };
    let Ok(members) = json::read::<ConsumerConnection>(&reply.body) else { return false };

    let id = shortened(client, CLIENT_ID_BYTES_MAX);
    members.connection_set.iter().any(|member| member.client_id == id)
}

/// Tells the other proxies that a consumer has shut down. Every broker knows them, so one broker is enough.
pub(crate) async fn report_termination(gateway: &Gateway, group: String, client: &str) {
    let request = ReportGrpcConsumers { consumer_group: group };
    let mut command = Command::request(RequestCode::ReportGrpcConsumers.to_wire(), &request);
    command.fields = command.fields.with(TERMINATED_FIELD, client);
    for broker in gateway.backend.brokers().await.unwrap_or_default() {
        match gateway.backend.command(&broker, command.clone()).await {
            Ok(_) => return,
            Err(error) => debug!(broker, client, %error, "cannot report the shutdown of a client"),
        }
    }
}

/// Returns false if the broker did not respond.
async fn send(gateway: &Gateway, broker: &str, reports: &[(&String, &ConsumerConnection)]) -> bool {
    for &(group, members) in reports {
        let request = ReportGrpcConsumers { consumer_group: group.clone() };
        let body = json::write(members, Dialect::Standard);
        let Err(error) = gateway.backend.ask(broker, &request, body).await else { continue };
        debug!(broker, group, %error, "cannot report gRPC consumers to a broker");
        let Failed::Refused { code, .. } = error else { return false };
        // RocketMQ's brokers do not know this request.
        if code == ReplyCode::RequestCodeNotSupported.to_wire() {
            break;
        }
    }
    true
}
