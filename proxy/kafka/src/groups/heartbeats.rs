//! ConsumerGroupHeartbeat and ShareGroupHeartbeat.
//!
//! The coordinator assigns the partitions, but knows neither topics nor brokers. The proxy repeats
//! a heartbeat with the answers to its questions, and keeps nothing between two heartbeats.

use std::collections::BTreeSet;
use std::str::FromStr;

use auth::Action;
use coordinator::heartbeats::{Assignment, Assignor, Beat, Heartbeat, TopicId};
use coordinator::{Kind, Reply, Request};
use kafka_core::context::Decode;
use kafka_core::error::{Refusal, message, text};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatResponse, ShareGroupHeartbeatResponse, consumer_group_heartbeat_response,
    share_group_heartbeat_response,
};
use kafka_wire::Reader;

use super::client::{ask, permit, unavailable};
use super::{subscriptions, withholding};
use crate::context::Context;
use crate::share;

/// Limit (Kafka): Member id, `group.instance.id` and `client.rack` in the consumer protocol and in
/// share groups. The error is `INVALID_REQUEST`.
const ID_BYTES_MAX: usize = 255;
/// A heartbeat is sent as it is, with the topics, and with the reachable partitions. A lookup can
/// also become due between these.
const CALLS_MAX: usize = 4;

pub(crate) struct ConsumerHeartbeat {
    group: String,
    heartbeat: Heartbeat,
    assignor: Option<String>,
}

pub(crate) struct ShareHeartbeat {
    group: String,
    heartbeat: Heartbeat,
}

impl Decode for ConsumerHeartbeat {
    fn decode(reader: &mut Reader, version: i16) -> kafka_wire::Result<Self> {
        let group = reader.string()?;
        let mut heartbeat = Heartbeat {
            member: reader.string()?,
            epoch: reader.i32()?,
            instance: optional_text(reader)?,
            rack: optional_text(reader)?,
            rebalance_ms: Some(reader.i32()?).filter(|timeout_ms| *timeout_ms >= 0),
            names: names(reader)?,
            pattern: if version >= 1 { reader.nullable_string()? } else { None },
            ..Heartbeat::default()
        };
        let assignor = optional_text(reader)?;

        let topic = |fields: &mut Reader| Ok((TopicId(fields.uuid()?), fields.array(Reader::i32)?));
        if let Some(topics) = reader.nullable_structs(topic)? {
            let owned = heartbeat.owned.insert(Assignment::new());
            for (id, partitions) in topics {
                owned.entry(id).or_default().extend(partitions);
            }
        }
        Ok(Self { group, heartbeat, assignor })
    }
}

impl Decode for ShareHeartbeat {
    fn decode(reader: &mut Reader, _version: i16) -> kafka_wire::Result<Self> {
        let group = reader.string()?;
        let heartbeat = Heartbeat {
            member: reader.string()?,
            epoch: reader.i32()?,
            rack: optional_text(reader)?,
            names: names(reader)?,
            ..Heartbeat::default()
        };
        Ok(Self { group, heartbeat })
    }
}

fn optional_text(reader: &mut Reader) -> kafka_wire::Result<Option<String>> {
    Ok(reader.nullable_string()?.filter(|text| !text.is_empty()))
}

fn names(reader: &mut Reader) -> kafka_wire::Result<Option<BTreeSet<String>>> {
    Ok(reader.nullable_array(Reader::string)?.map(BTreeSet::from_iter))
}

/// The id of a topic in a response.
pub(super) fn wire_id<U: FromStr + Default>(id: TopicId) -> U {
    format!("{:032x}", id.0).parse().unwrap_or_default()
}

pub(crate) async fn consumer(
    context: &Context,
    ConsumerHeartbeat { group, mut heartbeat, assignor }: ConsumerHeartbeat,
) -> ConsumerGroupHeartbeatResponse {
    use consumer_group_heartbeat_response::{Assignment, TopicPartitions};

    // From version 1 on, the client chooses its id.
    if context.version == 0 && heartbeat.member.is_empty() && heartbeat.epoch == Heartbeat::JOIN {
        heartbeat.member = format!("{:032x}", rand::random::<u128>());
    }
    let member = heartbeat.member.clone();

    let beat = Box::pin(serve_consumer(context, &group, heartbeat, assignor)).await;
    let response = ConsumerGroupHeartbeatResponse::default()
        .with_error_code(context.code(&beat))
        .with_error_message(message(&beat));
    let Ok(beat) = beat else { return response };

    let topic = |(id, partitions): (TopicId, BTreeSet<i32>)| {
        let topic = TopicPartitions::default().with_topic_id(wire_id(id));
        topic.with_partitions(partitions.into_iter().collect())
    };
    let assignment = beat.assignment.map(|topics| {
        Assignment::default().with_topic_partitions(topics.into_iter().map(topic).collect())
    });
    response
        .with_member_id(Some(text(member)))
        .with_member_epoch(beat.epoch)
        .with_heartbeat_interval_ms(beat.interval_ms)
        .with_assignment(assignment)
}

pub(crate) async fn share(
    context: &Context,
    ShareHeartbeat { group, heartbeat }: ShareHeartbeat,
) -> ShareGroupHeartbeatResponse {
    use share_group_heartbeat_response::{Assignment, TopicPartitions};

    let member = heartbeat.member.clone();
    let beat = Box::pin(serve_share(context, &group, heartbeat)).await;
    let response = ShareGroupHeartbeatResponse::default()
        .with_error_code(context.code(&beat))
        .with_error_message(message(&beat));
    let Ok(beat) = beat else { return response };

    let topic = |(id, partitions): (TopicId, BTreeSet<i32>)| {
        let topic = TopicPartitions::default().with_topic_id(wire_id(id));
        topic.with_partitions(partitions.into_iter().collect())
    };
    let assignment = beat.assignment.map(|topics| {
        Assignment::default().with_topic_partitions(topics.into_iter().map(topic).collect())
    });
    response
        .with_member_id(Some(text(member)))
        .with_member_epoch(beat.epoch)
        .with_heartbeat_interval_ms(beat.interval_ms)
        .with_assignment(assignment)
}

async fn serve_consumer(
    context: &Context,
    group: &str,
    mut heartbeat: Heartbeat,
    assignor: Option<String>,
) -> Result<Beat, Refusal> {
    admit(context, group, &heartbeat, Heartbeat::AWAY).await?;
    heartbeat.assignor = assignor.as_deref().map(parse_assignor).transpose()?;

    if heartbeat.epoch == Heartbeat::JOIN {
        let owned = heartbeat.owned.get_or_insert_default();
        if heartbeat.rebalance_ms.is_none() || owned.values().any(|numbers| !numbers.is_empty()) {
            return Err(invalid("a member must join with a rebalance timeout and no partitions"));
        }
    }
    converse(context, group, Kind::Consumer, heartbeat).await
}

async fn serve_share(
    context: &Context,
    group: &str,
    heartbeat: Heartbeat,
) -> Result<Beat, Refusal> {
    admit(context, group, &heartbeat, Heartbeat::LEAVE).await?;
    if heartbeat.epoch == Heartbeat::JOIN {
        share::settings::ensure_group(context, group).await?;
    }
    converse(context, group, Kind::Share, heartbeat).await
}

/// Checks the permissions, and the fields that both kinds of heartbeat have.
async fn admit(
    context: &Context,
    group: &str,
    heartbeat: &Heartbeat,
    epoch_min: i32,
) -> Result<(), Refusal> {
    permit(context, group, &[Action::Sub]).await?;

    let Heartbeat { member, epoch, instance, rack, names, pattern, .. } = heartbeat;
    let mut ids = [member].into_iter().chain(instance).chain(rack);
    if ids.any(|id| !(1..=ID_BYTES_MAX).contains(&id.len())) {
        return Err(invalid(format!(
            "the member id, group.instance.id and client.rack must have 1 to {ID_BYTES_MAX} bytes"
        )));
    }
    if *epoch < epoch_min {
        return Err(invalid(format!("the member epoch must be at least {epoch_min}")));
    }
    if *epoch == Heartbeat::JOIN && names.is_none() && pattern.is_none() {
        return Err(invalid("a member must join with a subscription"));
    }

    match names {
        Some(names) if *epoch >= Heartbeat::JOIN => subscriptions::permit(context, names).await,
        _ => Ok(()),
    }
}

fn parse_assignor(name: &str) -> Result<Assignor, Refusal> {
    Assignor::ALL.into_iter().find(|assignor| assignor.name() == name).ok_or_else(|| {
        let message = format!("group.remote.assignor must be `uniform` or `range`, not `{name}`");
        Refusal::new(ResponseError::UnsupportedAssignor, message)
    })
}

fn invalid(message: impl ToString) -> Refusal {
    Refusal::new(ResponseError::InvalidRequest, message)
}

/// Sends a heartbeat until the coordinator has no more questions. A repetition has the client's
/// epoch again, so the last reply has the assignment if any of them has changed it.
async fn converse(
    context: &Context,
    group: &str,
    kind: Kind,
    mut heartbeat: Heartbeat,
) -> Result<Beat, Refusal> {
    heartbeat.client = format!("{:.ID_BYTES_MAX$}", context.client_id);
    heartbeat.host = context.remote.ip().to_string();
    if let Some((_, principal)) = &context.caller {
        heartbeat.user = principal.name().to_owned();
    }

    for _ in 0..CALLS_MAX {
        match ask(context, group, Request::Beat(kind, heartbeat.clone())).await? {
            Reply::Lookup(lookup) => {
                heartbeat.found = Some(Box::pin(subscriptions::look_up(context, lookup)).await?);
            }
            Reply::Beat(beat) if !beat.offered.is_empty() && heartbeat.reachable.is_empty() => {
                let probing = withholding::reachable(context, group, &beat.offered);
                heartbeat.reachable = Box::pin(probing).await;
                if heartbeat.reachable.is_empty() {
                    return Ok(beat);
                }
            }
            Reply::Beat(beat) => return Ok(beat),
            _ => break,
        }
    }
    Err(unavailable("the coordinator has sent an unexpected reply"))
}
