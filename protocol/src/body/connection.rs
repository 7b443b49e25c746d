//! Bodies that list client connections.

use std::collections::{BTreeMap, HashSet};

use serde::{Deserialize, Serialize};

use super::history::GrpcClient;
use super::{
    ConsumeFromWhere, ConsumeType, MessageModel, SimpleSubscriptionData, SubscriptionData,
};

/// One client of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Connection {
    pub client_addr: String,
    pub client_id: String,
    /// Only a Kafka member has this field of FerroMQ: its assigned partitions, by the stored name of the topic.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kafka_partitions: Option<BTreeMap<String, Vec<i32>>>,
    /// The name of its language code.
    pub language: String,
    /// A field of FerroMQ: the member's subscriptions, ordered by topic, if they are not those of its group's table.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub own_subscriptions: Option<Vec<SimpleSubscriptionData>>,
    /// A field of FerroMQ: the user of a member, if it has named one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    pub version: i32,
}

impl Connection {
    /// The language and the release that FerroMQ's tools show.
    pub fn software(&self) -> (String, String) {
        match self.kafka_partitions {
            Some(_) => ("KAFKA".to_owned(), String::new()),
            None => (self.language.clone(), crate::language::version::describe(self.version)),
        }
    }
}

/// The members of a consumer group and what they subscribe to (203).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ConsumerConnection {
    pub connection_set: Vec<Connection>,
    pub consume_from_where: ConsumeFromWhere,
    pub consume_type: ConsumeType,
    pub message_model: MessageModel,
    pub subscription_table: BTreeMap<String, SubscriptionData>,
}

impl ConsumerConnection {
    /// The reason why the group cannot be reset in a topic, if there is one.
    pub fn reset_obstacle(&self, group: &str, topic: &str) -> Option<String> {
        (self.has_partition_owners() && self.subscription_table.contains_key(topic)).then(|| format!(
            "Kafka consumers of the group `{group}` read `{topic}`, and would overwrite the new offsets; stop them, or pause the group, and reset it then"
        ))
    }

    /// The subscriptions of one member of this list.
    pub fn subscriptions_of(&self, member: &Connection) -> Vec<SimpleSubscriptionData> {
        member.own_subscriptions.clone().unwrap_or_else(|| self.common_subscriptions())
    }

    /// Removes the own subscriptions of the members that have those of the table.
    pub fn omit_common_subscriptions(&mut self) {
        let common = self.common_subscriptions();
        for member in &mut self.connection_set {
            member.own_subscriptions.take_if(|own| *own == common);
        }
    }

    /// Removes the subscriptions to the topics that are not `wanted`.
    pub fn retain_topics(&mut self, wanted: impl Fn(&str) -> bool) {
        self.subscription_table.retain(|topic, _| wanted(topic));
        for own in self.connection_set.iter_mut().filter_map(|it| it.own_subscriptions.as_mut()) {
            own.retain(|it| wanted(&it.topic));
        }
    }

    fn common_subscriptions(&self) -> Vec<SimpleSubscriptionData> {
        self.subscription_table.values().map(SimpleSubscriptionData::from).collect()
    }

    /// Gives each member its own subscriptions, so that the table can change.
    fn copy_common_subscriptions(&mut self) {
        let common = self.common_subscriptions();
        for member in &mut self.connection_set {
            member.own_subscriptions.get_or_insert_with(|| common.clone());
        }
    }

    pub fn has_kafka_members(&self) -> bool {
        self.connection_set.iter().any(|it| it.kafka_partitions.is_some())
    }

    /// Whether Kafka members own partitions and commit offsets. Those of a share group pop instead.
    pub fn has_partition_owners(&self) -> bool {
        self.has_kafka_members() && self.consume_type != ConsumeType::Pop
    }

    /// Combines several lists of one group's members. Returns `None` if there are no members.
    ///
    /// A client id that an earlier list contains is skipped, and the earlier list decides a topic's subscription. Within
    /// one list a repeated id stays, because it shows a misconfigured client. Each member keeps its subscriptions.
    pub fn merge(lists: impl IntoIterator<Item = Self>) -> Option<Self> {
        let mut lists = lists.into_iter().filter(|list| !list.connection_set.is_empty());
        let mut all = lists.next()?;
        for mut list in lists {
            if list.common_subscriptions() != all.common_subscriptions() {
                all.copy_common_subscriptions();
                list.copy_common_subscriptions();
            }

            let known: HashSet<&str> = all.connection_set.iter().map(|it| &*it.client_id).collect();
            let mut others = list.connection_set;
            others.retain(|it| !known.contains(&*it.client_id));
            all.connection_set.extend(others);
            for (topic, subscription) in list.subscription_table {
                all.subscription_table.entry(topic).or_insert(subscription);
            }
        }
        all.omit_common_subscriptions();
        Some(all)
    }
}

/// The members of a producer group (204).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ProducerConnection {
    pub connection_set: Vec<Connection>,
}

/// One producer, and when it was last heard of.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ProducerInfo {
    pub client_id: String,
    pub language: String,
    pub last_update_timestamp: i64,
    #[serde(rename = "remoteIP")]
    pub remote_ip: String,
    pub version: i32,
}

/// All producers by group (328).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ProducerTableInfo {
    pub data: BTreeMap<String, Vec<ProducerInfo>>,
}

/// The client ids of a consumer group (38).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GetConsumerListByGroupResponseBody {
    pub consumer_id_list: Vec<String>,
}

/// The reply to `ListClients`: the clients that are connected to a broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClientList {
    pub clients: Vec<ConnectedClient>,
    /// The connections of Kafka's clients. Only the first reply has them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub kafka: Vec<GrpcClient>,
    /// The connection id after which the list continues, if it is incomplete.
    pub after: Option<u64>,
}

/// The body of `ListClients`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClientQuery {
    /// The `after` of the previous reply.
    pub after: Option<u64>,
}

/// One client on one connection, with its groups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ConnectedClient {
    pub client_id: String,
    pub address: String,
    pub user: Option<String>,
    pub language: String,
    pub version: i32,
    pub heartbeat_timestamp: i64,
    pub consumer_groups: Vec<String>,
    pub producer_groups: Vec<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(client: &str, tags: &str) -> ConsumerConnection {
        let topic = "orders".to_owned();
        let data = SubscriptionData {
            topic: topic.clone(),
            sub_string: tags.to_owned(),
            ..Default::default()
        };
        ConsumerConnection {
            connection_set: vec![Connection { client_id: client.to_owned(), ..Default::default() }],
            subscription_table: [(topic, data)].into(),
            ..Default::default()
        }
    }

    #[test]
    fn a_member_keeps_its_subscription_in_a_merged_list() {
        let lists = [list("a", "paid"), list("b", "paid||refunded"), list("c", "paid")];
        let all = ConsumerConnection::merge(lists).unwrap();

        let tags = |member: &Connection| all.subscriptions_of(member).remove(0).expression;
        let shown = Vec::from_iter(all.connection_set.iter().map(tags));
        assert_eq!(shown, ["paid", "paid||refunded", "paid"]);
        let own = all.connection_set.iter().filter(|it| it.own_subscriptions.is_some());
        assert_eq!(own.count(), 1);
    }
}
