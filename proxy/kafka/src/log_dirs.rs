//! DescribeLogDirs: the sizes of partitions.
//!
//! Tools ask every node and add up the answers, and some count only the answer of a partition's
//! leader. A node therefore reports exactly the partitions for which Metadata names it. Each broker
//! group appears as one directory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use auth::{Action, Kind, Operation};
use backend::route::Holder;
use kafka_core::context::{Decode, concurrently};
use kafka_core::error::{Refusal, text};
use kafka_core::topics::Topic;
use kafka_core::topics::table::State;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::DescribeLogDirsResponse;
use kafka_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use kafka_wire::Reader;
use protocol::attributes::KAFKA_ID;
use protocol::body::TopicConfig;
use protocol::frame::Command;
use protocol::header::topic::{BY_QUEUE, GetTopicSize};
use protocol::reply::ReplyCode;
use protocol::request::Request as _;

use crate::context::Context;
use crate::nodes::Nodes;
use crate::racks::Placement;
use crate::server::Server;

/// The partitions by the names of their topics; `None` for all.
pub(crate) struct DescribeLogDirs(Option<BTreeMap<String, BTreeSet<i32>>>);

impl Decode for DescribeLogDirs {
    fn decode(reader: &mut Reader, _: i16) -> kafka_wire::Result<Self> {
        let topics =
            reader.nullable_structs(|topic| Ok((topic.string()?, topic.array(Reader::i32)?)))?;
        let Some(topics) = topics else { return Ok(Self(None)) };

        let mut wanted = BTreeMap::<String, BTreeSet<i32>>::new();
        for (name, partitions) in topics {
            wanted.entry(name).or_default().extend(partitions);
        }
        Ok(Self(Some(wanted)))
    }
}

/// The sizes of a topic's partitions.
#[derive(Default)]
struct Sizes {
    /// By the broker groups of their current queues.
    partitions: BTreeMap<String, Vec<DescribeLogDirsPartition>>,
    /// The broker groups that did not tell a size.
    failed: BTreeSet<String>,
}

pub(crate) async fn describe(
    context: &Context,
    request: DescribeLogDirs,
) -> DescribeLogDirsResponse {
    // As in Kafka, this permission shows the sizes of all topics, unless it comes from `View`.
    let any = [Action::Get, Action::Kafka(Operation::Describe)];
    let permitted = context.authorize(Kind::Cluster, &context.server.config.cluster, &any).await;
    if permitted.is_err() {
        return DescribeLogDirsResponse::default().with_error_code(context.code(&permitted));
    }

    // Clients take a response without directories for a missing permission.
    let listed = Box::pin(directories(context, &request)).await;
    let has_failed = context.code(&listed) != 0;
    let results = if has_failed { vec![offline("")] } else { listed.unwrap_or_default() };
    DescribeLogDirsResponse::default().with_results(results)
}

async fn directories(
    context: &Context,
    DescribeLogDirs(wanted): &DescribeLogDirs,
) -> Result<Vec<DescribeLogDirsResult>, Refusal> {
    let server = &*context.server;
    let groups = server.topics.loader.groups().await?;
    let mut listed = server.topics.list().await?;
    listed.retain(|name, _| wanted.as_ref().is_none_or(|wanted| wanted.contains_key(name)));
    let sight = context.sight(&server.config.cluster).await?;
    listed.retain(|name, config| {
        sight.topic(config.as_ref().map_or(name.as_str(), |config| config.topic_name.as_str()))
    });

    let nodes = &context.nodes();
    let measured = concurrently(listed, |(name, config)| async move {
        let sizes = match find(server, &name, config).await {
            Ok(topic) => {
                let named = wanted.as_ref().and_then(|wanted| wanted.get(&name));
                let own = own_partitions(context, nodes, &topic, named);
                measure(server, &topic, own).await
            }
            // Metadata does not list such a topic either, or lists it without partitions.
            Err(_) => Sizes::default(),
        };
        (name, sizes)
    });

    let mut topics = BTreeMap::from_iter(groups.keys().map(|group| (group.clone(), Vec::new())));
    let down = groups.into_iter().filter(|(_, has_master)| !has_master);
    let mut failed = BTreeSet::from_iter(down.map(|(group, _)| group));
    for (name, sizes) in measured.await {
        failed.extend(sizes.failed);
        for (group, partitions) in sizes.partitions {
            let topic = DescribeLogDirsTopic::default().with_name(text(&name).into());
            topics.entry(group).or_default().push(topic.with_partitions(partitions));
        }
    }

    let directory = |(group, topics): (String, Vec<DescribeLogDirsTopic>)| {
        if failed.contains(&group) { offline(&group) } else { online(&group).with_topics(topics) }
    };
    Ok(topics.into_iter().map(directory).collect())
}

/// A topic as Metadata lists it. A topic that no Kafka client has used gets no record.
async fn find(
    server: &Server,
    name: &str,
    config: Option<TopicConfig>,
) -> Result<Arc<Topic>, Refusal> {
    match config.filter(|config| !config.attributes.contains_key(KAFKA_ID)) {
        Some(config) => server.topics.preview(config).await,
        None => server.topic_cache.get(name).await,
    }
}

/// The numbers of the partitions that this node leads, and that are among `named`.
fn own_partitions(
    context: &Context,
    nodes: &Nodes,
    topic: &Topic,
    named: Option<&BTreeSet<i32>>,
) -> Vec<i32> {
    let server = &context.server;
    let leader_of = |number: i32| {
        let queue = &topic.partitions[number as usize].queue;
        let is_in_broker = server.config.is_in_broker;
        server
            .survey
            .read(|roster| Placement::of(roster, nodes, is_in_broker, queue, number).leader.id)
    };
    let is_own = |number: &i32| {
        named.is_none_or(|named| named.contains(number))
            && leader_of(*number) == context.endpoint.node.id
    };
    (0..topic.partitions.len() as i32).filter(is_own).collect()
}

/// A partition includes the messages that stayed on other broker groups when it moved. It is left
/// out if one of its groups fails.
async fn measure(server: &Server, topic: &Topic, numbers: Vec<i32>) -> Sizes {
    let mut sizes = Sizes::default();
    if numbers.is_empty() {
        return sizes;
    }

    // Only the brokers know which of them have earlier segments of a static topic.
    let route = server.topics.loader.route(&topic.name).await.unwrap_or_default();
    let holders = if topic.is_static { route.brokers.as_slice() } else { &[] };

    let mut answers = BTreeMap::new();
    for number in numbers {
        let partition = &topic.partitions[number as usize];
        let current = &partition.queue;
        if partition.state == State::Offline {
            continue;
        }

        let mut places = BTreeSet::new();
        places.extend(holders.iter().map(|holder| (&holder.broker, current.id)));
        places.extend(partition.earlier.iter().map(|(queue, _)| (&queue.broker, queue.id)));
        if partition.state == State::Online {
            places.insert((&current.broker, current.id));
        }

        let mut bytes = Some(0);
        for (group, queue_id) in places {
            if !answers.contains_key(group) {
                answers.insert(group, queue_sizes(server, route.holder(group), &topic.name).await);
            }
            let part = answers[group].as_ref().map(|all| all.get(&queue_id).copied().unwrap_or(0));
            bytes = bytes.zip(part).map(|(sum, part)| sum + part);
        }

        if let Some(bytes) = bytes {
            let entry = DescribeLogDirsPartition::default().with_partition_index(number);
            let of_group = sizes.partitions.entry(current.broker.clone()).or_default();
            of_group.push(entry.with_partition_size(bytes));
        }
    }

    let failed = answers.into_iter().filter(|(_, answer)| answer.is_none());
    sizes.failed = failed.map(|(group, _)| group.clone()).collect();
    sizes
}

/// The sizes of a topic's queues on one master, by queue id. `None` if it does not tell them.
async fn queue_sizes(
    server: &Server,
    holder: Option<&Holder>,
    topic: &str,
) -> Option<BTreeMap<i32, i64>> {
    let Holder { broker, address, .. } = holder?;
    let header = GetTopicSize { topic: topic.to_owned() };
    let mut request = Command::request(GetTopicSize::CODE.to_wire(), &header);
    request.fields = request.fields.with(BY_QUEUE, "true");
    let reply =
        server.outages.ask(broker, server.admin.cluster().call(address, request)).await.ok()?;

    // The topic may have been deleted since it was listed.
    if reply.code == ReplyCode::TopicNotExist.to_wire() {
        return Some(BTreeMap::new());
    }
    serde_json::from_slice(&reply.body).ok()
}

fn online(group: &str) -> DescribeLogDirsResult {
    DescribeLogDirsResult::default().with_log_dir(text(format!("/{group}")))
}

fn offline(group: &str) -> DescribeLogDirsResult {
    online(group).with_error_code(ResponseError::KafkaStorageError.code())
}
