//! DescribeShareGroupOffsets, AlterShareGroupOffsets and DeleteShareGroupOffsets.
//!
//! A share group's start offset is the committed offset of its pop ledger. Changing it is a reset
//! of the group, and deleting it makes the group forget the topic.

use std::collections::{BTreeSet, HashMap};

use admin::figures::GroupQueue;
use auth::Action;
use backend::Failed;
use bytes::BufMut as _;
use coordinator::{Kind, Request};
use kafka_core::context::{Decode, Encode, Frame};
use kafka_core::error::{Refusal, message, text};
use kafka_core::topics::Topic;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition, AlterShareGroupOffsetsResponseTopic,
};
use kafka_protocol::messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic;
use kafka_protocol::messages::{AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsResponse};
use kafka_wire::Reader;
use protocol::body::OffsetAction;
use protocol::frame::Command;
use protocol::header::offset::ResetOffset;
use protocol::kafka::stored_group;
use protocol::request::RequestCode;
use protocol::varint;
use worker::Queue;

use super::settings::ensure_group;
use crate::context::{Context, DELETE_OFFSETS};
use crate::groups::client::{ask, permit, unavailable};
use crate::groups::listings::{READ, description, plan_removal, removal_refusal};
use crate::groups::offsets::partitions;
use crate::groups::queues::{self, OffsetOwner, Slot, Topics};
use crate::server::Server;
use crate::topic_changes::check_hazards;

/// The groups with their partitions. A group without topics asks for all its offsets.
pub(crate) struct Describe(Vec<(String, Option<Topics>)>);

pub(crate) struct Alter {
    group: String,
    topics: Topics,
}

pub(crate) struct Delete {
    group: String,
    topics: Vec<String>,
}

impl Decode for Describe {
    fn decode(reader: &mut Reader, _version: i16) -> kafka_wire::Result<Self> {
        let mut groups =
            reader.structs(|group| Ok((group.string()?, group.nullable_structs(partitions)?)))?;

        // A repeated name must not multiply the size of the response.
        let mut seen = BTreeSet::new();
        groups.retain(|(name, _)| seen.insert(name.clone()));
        Ok(Self(groups))
    }
}

impl Decode for Alter {
    fn decode(reader: &mut Reader, _version: i16) -> kafka_wire::Result<Self> {
        let slot = |fields: &mut Reader| {
            let partition = fields.i32()?;
            Ok(Slot { offset: fields.i64()?, ..Slot::new(partition) })
        };
        let group = reader.string()?;
        let topics = reader.structs(|topic| Ok((topic.string()?, topic.structs(slot)?)))?;
        Ok(Self { group, topics })
    }
}

impl Decode for Delete {
    fn decode(reader: &mut Reader, _version: i16) -> kafka_wire::Result<Self> {
        Ok(Self { group: reader.string()?, topics: reader.structs(Reader::string)? })
    }
}

/// The response to DescribeShareGroupOffsets. `kafka-protocol` lacks version 1, which has the lag.
pub(crate) struct Described(Vec<DescribedGroup>);

struct DescribedGroup {
    name: String,
    topics: Result<Vec<DescribedTopic>, Refusal>,
}

struct DescribedTopic {
    name: String,
    id: u128,
    partitions: Vec<DescribedPartition>,
}

struct DescribedPartition {
    index: i32,
    /// -1 stands for no offset, and for an unknown lag.
    start_offset: i64,
    lag: i64,
    refusal: Option<Refusal>,
}

pub(crate) async fn describe(context: &Context, Describe(groups): Describe) -> Described {
    let mut described = Vec::new();
    for (name, wanted) in groups {
        let topics = Box::pin(describe_group(context, &name, wanted)).await;
        // This logs a refusal, and counts it in the metrics.
        context.code(&topics);
        described.push(DescribedGroup { name, topics });
    }
    Described(described)
}

async fn describe_group(
    context: &Context,
    group: &str,
    wanted: Option<Topics>,
) -> Result<Vec<DescribedTopic>, Refusal> {
    let server = &context.server;
    let stored = permit(context, group, READ).await?;
    let wants_all = wanted.is_none();
    let mut topics = match wanted {
        Some(topics) => topics,
        None => queues::consumed(context, &stored, READ).await?,
    };

    queues::locate(context, &mut topics, READ).await;
    queues::apply(server, OffsetOwner::consumer(&stored), OffsetAction::Read, &mut topics).await;
    if let Some(refusal) = queues::transient_failure(&mut topics) {
        return Err(refusal);
    }

    let has_offsets = queues::slots(&mut topics).any(|slot| slot.offset >= 0);
    let needs_lags = has_offsets && context.version >= 1;
    let lags =
        if needs_lags { Box::pin(Lags::read(server, &stored)).await } else { Lags::default() };

    let mut described = Vec::new();
    for (name, mut slots) in topics {
        let topic = context.topic(&name, READ).await.ok();
        slots.retain(|slot| !wants_all || slot.offset >= 0);

        let mut partitions = Vec::new();
        for Slot { partition, offset, queue, .. } in slots {
            let lag = topic.as_ref().and_then(|topic| lags.of_partition(topic, partition));
            partitions.push(DescribedPartition {
                index: partition,
                start_offset: offset,
                lag: lag.filter(|_| offset >= 0).unwrap_or(-1),
                // As in Kafka, a partition that does not exist only has no offset.
                refusal: queue.err().filter(is_not_about_existence),
            });
        }
        described.push(DescribedTopic { name, id: topic.map_or(0, |topic| topic.id), partitions });
    }
    Ok(described)
}

fn is_not_about_existence(refusal: &Refusal) -> bool {
    refusal.code != ResponseError::UnknownTopicOrPartition
}

/// The records that a group has not settled, by topic and queue id, and then by broker group.
#[derive(Default)]
struct Lags(HashMap<(String, i32), HashMap<String, i64>>);

impl Lags {
    /// No lag is known unless all brokers report their figures.
    async fn read(server: &Server, stored_group: &str) -> Self {
        let detail = server.admin.group_detail(stored_group).await.ok();
        let complete = detail.filter(|detail| detail.missing.is_empty());

        let mut lags = Self::default();
        for GroupQueue { topic, broker, queue, lag, .. } in
            complete.map(|detail| detail.queue_list).unwrap_or_default()
        {
            lags.0.entry((topic, queue)).or_default().insert(broker, lag);
        }
        lags
    }

    fn of_partition(&self, topic: &Topic, partition: i32) -> Option<i64> {
        let by_broker = |queue: &Queue| self.0.get(&(queue.topic.clone(), queue.id));
        let current = topic.queue(partition).ok()?;
        if topic.is_static {
            // Each broker group that the queue has been on counts its own segments.
            return Some(by_broker(current)?.values().sum());
        }

        let earlier = topic.earlier(partition).iter().map(|(queue, _)| queue);
        earlier.chain([current]).map(|queue| by_broker(queue)?.get(&queue.broker).copied()).sum()
    }
}

impl Encode for Described {
    fn frame(self, correlation: i32, version: i16) -> kafka_wire::Result<Frame> {
        let mut out = correlation.to_be_bytes().to_vec();
        out.put_u8(NO_TAGS);

        let throttle_time_ms = 0;
        out.put_i32(throttle_time_ms);
        put_structs(&mut out, &self.0, |out, group| {
            put_string(out, Some(&group.name));
            put_structs(out, group.topics.as_deref().unwrap_or_default(), |out, topic| {
                put_topic(out, topic, version);
            });
            put_error(out, group.topics.as_ref().err());
        });
        out.put_u8(NO_TAGS);
        Ok(vec![out.into()])
    }
}

/// Ends each structure of a flexible version.
const NO_TAGS: u8 = 0;
const NO_LEADER_EPOCH: i32 = -1;

fn put_topic(out: &mut Vec<u8>, topic: &DescribedTopic, version: i16) {
    put_string(out, Some(&topic.name));
    out.put_u128(topic.id);
    put_structs(out, &topic.partitions, |out, partition| {
        out.put_i32(partition.index);
        out.put_i64(partition.start_offset);
        out.put_i32(NO_LEADER_EPOCH);
        if version >= 1 {
            out.put_i64(partition.lag);
        }
        put_error(out, partition.refusal.as_ref());
    });
}

fn put_error(out: &mut Vec<u8>, refusal: Option<&Refusal>) {
    out.put_i16(refusal.map_or(0, |refusal| refusal.code.code()));
    put_string(out, refusal.map(|refusal| refusal.message.as_str()));
}

fn put_structs<T>(out: &mut Vec<u8>, items: &[T], put: impl Fn(&mut Vec<u8>, &T)) {
    varint::put(out, items.len() as u64 + 1);
    for item in items {
        put(out, item);
        out.put_u8(NO_TAGS);
    }
}

fn put_string(out: &mut Vec<u8>, text: Option<&str>) {
    varint::put(out, text.map_or(0, |text| text.len() as u64 + 1));
    out.put_slice(text.unwrap_or_default().as_bytes());
}

pub(crate) async fn alter(
    context: &Context,
    Alter { group, topics }: Alter,
) -> AlterShareGroupOffsetsResponse {
    let stored = stored_group(&group);
    let allowed = Box::pin(prepare_reset(context, &group)).await;
    let mut response = AlterShareGroupOffsetsResponse::default()
        .with_error_code(context.code(&allowed))
        .with_error_message(message(&allowed));

    let mut outcome = allowed.clone();
    for (name, slots) in if allowed.is_ok() { topics } else { Topics::new() } {
        let topic = context.current_topic(&name, &[Action::Sub]).await;
        let mut row = AlterShareGroupOffsetsResponseTopic::default();
        row.topic_id = id_text(topic.as_deref().ok()).parse().unwrap_or_default();

        for Slot { partition, offset, .. } in slots {
            let moved = match &topic {
                Ok(topic) => reset(&context.server, &stored, topic, partition, offset).await,
                Err(refusal) => Err(refusal.clone()),
            };
            row.partitions.push(
                AlterShareGroupOffsetsResponsePartition::default()
                    .with_partition_index(partition)
                    .with_error_code(context.code(&moved))
                    .with_error_message(message(&moved)),
            );
            outcome = outcome.and(moved);
        }
        response.responses.push(row.with_topic_name(text(name).into()));
    }

    context.audit("AlterShareGroupOffsets", &format!("group={stored}"), &outcome);
    response
}

/// As in Kafka, a reset can give a group its offsets before its first member joins.
async fn prepare_reset(context: &Context, group: &str) -> Result<(), Refusal> {
    match require_empty(context, group, &[Action::Sub]).await {
        Err(refusal) if refusal.code != ResponseError::GroupIdNotFound => return Err(refusal),
        _ => ensure_group(context, group).await?,
    }
    ask(context, group, Request::Become(Kind::Share)).await.map(drop)
}

async fn require_empty(
    context: &Context,
    group: &str,
    actions: &'static [Action],
) -> Result<(), Refusal> {
    if description(context, group, actions).await?.members.is_empty() {
        return Ok(());
    }
    let message = format!("the group `{group}` has members; stop them first");
    Err(Refusal::new(ResponseError::NonEmptyGroup, message))
}

/// The id of a topic in hexadecimal, from which `kafka-protocol` parses it.
fn id_text(topic: Option<&Topic>) -> String {
    format!("{:032x}", topic.map_or(0, |topic| topic.id))
}

/// Makes a group continue at an offset, also if it has settled later records. Each closed queue of
/// the partition gets the offset that is nearest to it.
async fn reset(
    server: &Server,
    stored_group: &str,
    topic: &Topic,
    partition: i32,
    mut offset: i64,
) -> Result<(), Refusal> {
    let current = topic.queue(partition)?;
    if offset < 0 {
        return Err(Refusal::new(ResponseError::OffsetOutOfRange, "the offset is negative"));
    }

    let mut earlier = Vec::new();
    for (queue, end) in topic.earlier(partition) {
        earlier.push((queue, offset.min(*end)));
        offset = offset.max(*end);
    }

    // An offset beyond the end must be refused before it has skipped the closed queues.
    reset_queue(server, stored_group, current, offset).await?;
    for (queue, offset) in earlier {
        reset_queue(server, stored_group, queue, offset).await?;
    }
    Ok(())
}

async fn reset_queue(
    server: &Server,
    stored_group: &str,
    queue: &Queue,
    offset: i64,
) -> Result<(), Refusal> {
    let request = ResetOffset {
        group: stored_group.to_owned(),
        topic: queue.topic.clone(),
        queue_id: queue.id,
        offset: Some(offset),
        timestamp: 0,
        is_force: true,
    };
    let command = Command::request(RequestCode::InvokeBrokerToResetOffset.to_wire(), &request);
    let answer = Box::pin(server.backend.command(&queue.broker, command)).await;

    // Brokers answer as RocketMQ does, which has fixed remarks and no codes for these refusals.
    answer.map(drop).map_err(|failed| match failed {
        Failed::Refused { remark, .. } if remark.contains("not in consume queue range") => {
            Refusal::new(ResponseError::OffsetOutOfRange, remark)
        }
        Failed::Refused { remark, .. } if is_of_reset_at_clients(&remark) => {
            let message = "the offsets of a share group need useServerSideResetOffset=true";
            Refusal::new(ResponseError::PolicyViolation, message)
        }
        failed => failed.into(),
    })
}

fn is_of_reset_at_clients(remark: &str) -> bool {
    remark.starts_with("Consumer not online") || remark.starts_with("THe consumer group")
}

pub(crate) async fn delete(
    context: &Context,
    Delete { group, topics }: Delete,
) -> DeleteShareGroupOffsetsResponse {
    let stored = stored_group(&group);
    let allowed = Box::pin(require_empty(context, &group, &[Action::Delete])).await;
    let mut response = DeleteShareGroupOffsetsResponse::default()
        .with_error_code(context.code(&allowed))
        .with_error_message(message(&allowed));

    let mut outcome = allowed.clone();
    for name in if allowed.is_ok() { topics } else { Vec::new() } {
        let topic = context.current_topic(&name, DELETE_OFFSETS).await;
        let forgotten = match &topic {
            Ok(topic) => Box::pin(forget(&context.server, &stored, topic)).await,
            Err(refusal) => Err(refusal.clone()),
        };

        let mut row = DeleteShareGroupOffsetsResponseTopic::default()
            .with_topic_name(text(name).into())
            .with_error_code(context.code(&forgotten))
            .with_error_message(message(&forgotten));
        row.topic_id = id_text(topic.as_deref().ok()).parse().unwrap_or_default();
        response.responses.push(row);
        outcome = outcome.and(forgotten);
    }

    context.audit("DeleteShareGroupOffsets", &format!("group={stored}"), &outcome);
    response
}

async fn forget(server: &Server, stored_group: &str, topic: &Topic) -> Result<(), Refusal> {
    let plan = plan_removal(|| server.admin.plan_forget_topic(stored_group, &topic.name)).await;
    let plan = plan.map_err(|error| match error {
        admin::Error::NotFound(reason) => {
            Refusal::new(ResponseError::UnknownTopicOrPartition, reason)
        }
        error => removal_refusal(error),
    })?;

    check_hazards(&plan.hazards, &format!("ferromq group forget {stored_group}"))?;
    plan.apply().await.into_result().map_err(unavailable)
}
