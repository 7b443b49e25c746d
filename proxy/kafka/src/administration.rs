//! CreateTopics, DeleteTopics, CreatePartitions and DeleteRecords.

use std::collections::HashMap;
use std::sync::Arc;

use auth::{Action, Kind, Operation};
use kafka_core::context::{ByTopic, CONCURRENT_MAX, Decode, by_topic, concurrently};
use kafka_core::error::{Refusal, message, text};
use kafka_core::topics::{Topic, names};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::create_topics_response::{
    CreatableTopicConfigs, CreatableTopicResult,
};
use kafka_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{
    CreatePartitionsResponse, CreateTopicsResponse, DeleteRecordsResponse, DeleteTopicsResponse,
};
use kafka_wire::Reader;
use protocol::frame::Command;
use protocol::header::topic::{KEEP_OFFSETS, PurgeTopic};
use protocol::kafka::stored_topic;
use protocol::request::Request as _;
use remoting::clock;

use crate::configs::{self, limited};
use crate::context::{ALTER, CREATE, Context};
use crate::settings::Settings;
use crate::settings::applied::Applied;
use crate::settings::brokers::Brokers;
use crate::topic_changes::Definition;
use crate::{list_offsets, topic_changes};

/// The topics of a request that FerroMQ's brokers create or delete as one change. A change must end
/// well within its leases, but each one costs a registration of the broker's whole table.
const CHANGES_MAX: usize = 1000;

/// RocketMQ writes its whole table of topics for each topic, so a large change would time out.
fn changes_max(brokers: &Result<Brokers, Refusal>) -> usize {
    let has_only_own = |brokers: &Brokers| brokers.groups.iter().all(|it| it.replicas.is_some());
    if brokers.as_ref().is_ok_and(has_only_own) { CHANGES_MAX } else { CONCURRENT_MAX }
}

pub(crate) struct CreateTopics {
    topics: Vec<Definition>,
    dry_run: bool,
}

impl Decode for CreateTopics {
    fn decode(reader: &mut Reader, version: i16) -> kafka_wire::Result<Self> {
        let topics = reader.structs(|topic| {
            let name = topic.string()?;
            let count = topic.i32()?;
            let factor = topic.i16()?;
            // The ids in an assignment are those of proxies, so only their number has a meaning.
            let assigned = topic.structs(|assignment| {
                assignment.skip(4)?;
                Ok(assignment.array(Reader::i32)?.len())
            })?;
            let settings =
                topic.structs(|pair| Ok((pair.string()?, pair.string()?.trim().to_owned())))?;

            Ok(Definition {
                name,
                partitions: if assigned.is_empty() { count } else { assigned.len() as i32 },
                replicas: assigned
                    .iter()
                    .max()
                    .map_or_else(|| factor.into(), |count| *count as i64),
                settings: Settings::from_iter(settings),
            })
        })?;

        let _timeout_ms = reader.i32()?;
        let dry_run = version >= 1 && reader.bool()?;
        Ok(Self { topics: limited(topics)?, dry_run })
    }
}

pub(crate) async fn create_topics(
    context: &Context,
    request: CreateTopics,
) -> CreateTopicsResponse {
    let server = &context.server;
    let CreateTopics { mut topics, dry_run } = request;
    for definition in &mut topics {
        if definition.partitions == -1 {
            definition.partitions = server.config.partitions;
        }
    }

    let brokers = Box::pin(Brokers::read(server)).await;
    let mut results = Vec::new();
    for part in topics.chunks(changes_max(&brokers)) {
        let permitted = concurrently(part.to_vec(), |it| creatable(context, it)).await;
        let created = match &brokers {
            Ok(brokers) => {
                Box::pin(topic_changes::create_all(server, brokers, permitted, dry_run)).await
            }
            Err(outage) => permitted
                .into_iter()
                .map(|it| Err(it.err().unwrap_or_else(|| outage.clone())))
                .collect(),
        };
        for (definition, created) in part.iter().zip(created) {
            results.push(creation_result(context, definition, created, dry_run));
        }
    }
    CreateTopicsResponse::default().with_topics(results)
}

async fn creatable(context: &Context, definition: Definition) -> Result<Definition, Refusal> {
    let (stored, _) = names::stored(&definition.name)?;
    context.authorize(Kind::Topic, &stored, CREATE).await.map(|()| definition)
}

/// Also adds the creation to the audit log.
fn creation_result(
    context: &Context,
    definition: &Definition,
    created: Result<Applied, Refusal>,
    dry_run: bool,
) -> CreatableTopicResult {
    let name = &definition.name;
    if !dry_run {
        context.audit("CreateTopics", &object(name), &created);
    }

    let mut result = CreatableTopicResult::default()
        .with_name(text(name).into())
        .with_error_code(context.code(&created))
        .with_error_message(message(&created));
    if let Ok(applied) = created {
        let entries = configs::of_topic(&applied).into_iter().map(|config| {
            let entry = CreatableTopicConfigs::default().with_name(config.name);
            entry.with_value(config.value).with_config_source(config.config_source)
        });
        result.configs = Some(entries.collect());
        result.num_partitions = definition.partitions;
        result.replication_factor = applied.replicas() as i16;
        if !dry_run && let Some(record) = context.server.topics.loader.record(&stored_topic(name)) {
            result.topic_id = record.id.parse().unwrap_or_default();
        }
    }
    result
}

/// The name of each topic, or else its id.
pub(crate) struct DeleteTopics(Vec<Result<String, u128>>);

impl Decode for DeleteTopics {
    fn decode(reader: &mut Reader, version: i16) -> kafka_wire::Result<Self> {
        let topics = match version {
            ..6 => reader.array(|topic| topic.string().map(Ok))?,
            _ => reader.structs(|topic| {
                let name = topic.nullable_string()?;
                let id = topic.uuid()?;
                Ok(name.filter(|_| id == 0).ok_or(id))
            })?,
        };
        limited(topics).map(Self)
    }
}

pub(crate) async fn delete_topics(
    context: &Context,
    request: DeleteTopics,
) -> DeleteTopicsResponse {
    let mut names = Ok(HashMap::new());
    if request.0.iter().any(Result::is_err) {
        names = context.server.topics.names_by_id().await;
    }

    let names = &names;
    let server = &context.server;
    let limit = match request.0.len() {
        ..=CONCURRENT_MAX => CONCURRENT_MAX,
        _ => changes_max(&Box::pin(Brokers::read(server)).await),
    };
    let find = |wanted: Result<String, u128>| async move {
        match wanted {
            Ok(name) => deletable(context, &name).await,
            Err(id) => deletable_by_id(context, names, id).await,
        }
    };

    let mut results = Vec::new();
    for part in request.0.chunks(limit) {
        let found = concurrently(part.to_vec(), find).await;
        let deleted = Box::pin(topic_changes::delete_all(server, found.clone())).await;

        for ((wanted, topic), deleted) in part.iter().zip(found).zip(deleted) {
            let id = format!("{:032x}", wanted.as_ref().err().unwrap_or(&0));
            let name = wanted.clone().ok().or_else(|| Some(topic.ok()?.kafka_name.clone()));
            context.audit("DeleteTopics", &object(name.as_ref().unwrap_or(&id)), &deleted);
            let result = DeletableTopicResult::default()
                .with_name(name.map(|name| text(name).into()))
                .with_topic_id(id.parse().unwrap_or_default())
                .with_error_code(context.code(&deleted))
                .with_error_message(message(&deleted));
            results.push(result);
        }
    }
    DeleteTopicsResponse::default().with_responses(results)
}

/// As in Kafka, a denial of `Describe` also protects a topic from its deletion.
async fn deletable(context: &Context, name: &str) -> Result<Arc<Topic>, Refusal> {
    let topic = changeable(context, name, &[Action::Delete]).await?;
    let visible = [Action::Delete, Action::Kafka(Operation::Describe)];
    context.authorize(Kind::Topic, &topic.name, &visible).await.map(|()| topic)
}

async fn deletable_by_id(
    context: &Context,
    names: &Result<HashMap<u128, String>, Refusal>,
    id: u128,
) -> Result<Arc<Topic>, Refusal> {
    let unknown = || Refusal::new(ResponseError::UnknownTopicId, "no topic has this id");
    let name = names.as_ref().map_err(Refusal::clone)?.get(&id).ok_or_else(unknown)?;
    match deletable(context, name).await {
        Ok(topic) if topic.id == id => Ok(topic),
        Ok(_) => Err(unknown()),
        Err(refusal) if refusal.code == ResponseError::UnknownTopicOrPartition => Err(unknown()),
        // The usual message would reveal the topic's name.
        Err(Refusal { code: code @ ResponseError::TopicAuthorizationFailed, .. }) => {
            Err(Refusal::new(code, "deleting a topic needs the permission Delete for it"))
        }
        Err(refusal) => Err(refusal),
    }
}

pub(crate) struct CreatePartitions {
    topics: Vec<(String, i32)>,
    dry_run: bool,
}

impl Decode for CreatePartitions {
    fn decode(reader: &mut Reader, _: i16) -> kafka_wire::Result<Self> {
        let topics = reader.structs(|fields| {
            let name = fields.string()?;
            let count = fields.i32()?;
            let _assignments = fields.structs(|assignment| assignment.array(Reader::i32))?;
            Ok((name, count))
        })?;
        let _timeout_ms = reader.i32()?;
        let dry_run = reader.bool()?;
        Ok(Self { topics: limited(topics)?, dry_run })
    }
}

pub(crate) async fn create_partitions(
    context: &Context,
    CreatePartitions { topics, dry_run }: CreatePartitions,
) -> CreatePartitionsResponse {
    let mut response = CreatePartitionsResponse::default();
    for (name, count) in topics {
        let grown = match changeable(context, &name, ALTER).await {
            Ok(topic) => topic_changes::grow(&context.server, &topic, count, dry_run).await,
            Err(refusal) => Err(refusal),
        };
        if !dry_run {
            context.audit("CreatePartitions", &format!("{} count={count}", object(&name)), &grown);
        }

        let result = CreatePartitionsTopicResult::default().with_name(text(name).into());
        let result = result.with_error_code(context.code(&grown));
        response.results.push(result.with_error_message(message(&grown)));
    }
    response
}

/// The partitions, each with its new first offset, or -1 for its end.
pub(crate) struct DeleteRecords(ByTopic<(i32, i64)>);

impl Decode for DeleteRecords {
    fn decode(reader: &mut Reader, _: i16) -> kafka_wire::Result<Self> {
        limited(by_topic(reader, |fields| Ok((fields.i32()?, fields.i64()?)))?).map(Self)
    }
}

pub(crate) async fn delete_records(
    context: &Context,
    request: DeleteRecords,
) -> DeleteRecordsResponse {
    let mut response = DeleteRecordsResponse::default();
    for (name, partitions) in request.0 {
        let topic = Box::pin(purgeable(context, &name)).await;
        let mut outcome = Ok(0);
        let mut result = DeleteRecordsTopicResult::default().with_name(text(&name).into());
        for (partition, offset) in partitions {
            let start = match &topic {
                Ok(topic) => purge(context, topic, partition, offset).await,
                Err(refusal) => Err(refusal.clone()),
            };
            let answer = DeleteRecordsPartitionResult::default().with_partition_index(partition);
            let answer = answer.with_low_watermark(*start.as_ref().unwrap_or(&-1));
            result.partitions.push(answer.with_error_code(context.code(&start)));
            outcome = outcome.and(start);
        }

        context.audit("DeleteRecords", &object(&name), &outcome);
        response.topics.push(result);
    }
    response
}

async fn purgeable(context: &Context, name: &str) -> Result<Arc<Topic>, Refusal> {
    let topic = changeable(context, name, &[Action::Delete]).await?;
    if topic.config.is_compacted() {
        let message = "the records of a compacted topic are deleted with null values";
        return Err(Refusal::new(ResponseError::PolicyViolation, message));
    }
    let plan = Box::pin(context.server.admin.plan_purge_topic(&topic.name)).await?;
    topic_changes::check_hazards(&plan.hazards, &format!("ferromq topic purge {}", topic.name))?;
    Ok(topic)
}

/// Returns the new first offset.
async fn purge(
    context: &Context,
    topic: &Topic,
    partition: i32,
    offset: i64,
) -> Result<i64, Refusal> {
    let server = &context.server;
    let queue = topic.queue(partition)?;
    let end = list_offsets::read(server, queue, i64::MAX, 0).await?.end;
    let offset = if offset == -1 { end } else { offset };
    if !(0..=end).contains(&offset) {
        let message = format!("the partition ends at offset {end}");
        return Err(Refusal::new(ResponseError::OffsetOutOfRange, message));
    }

    let header = PurgeTopic { topic: topic.name.clone(), dry_run: false };
    for (queue, _) in [topic.earlier(partition), &[(queue.clone(), end)]].concat() {
        let ends = format!(r#"{{"{}":{offset}}}"#, queue.id).into_bytes();
        let mut command = Command::request(PurgeTopic::CODE.to_wire(), &header).with_body(ends);
        command.fields = command.fields.with(KEEP_OFFSETS, "true");
        server.backend.command(&queue.broker, command).await?;
    }

    let first =
        list_offsets::find(server, topic, partition, list_offsets::EARLIEST, clock::instant());
    Ok(first.await?.offset)
}

async fn changeable(context: &Context, name: &str, any: &[Action]) -> Result<Arc<Topic>, Refusal> {
    names::check_writable(name)?;
    context.current_topic(name, any).await
}

fn object(name: &str) -> String {
    format!("topic={}", stored_topic(name))
}
