//! DescribeGroups, ConsumerGroupDescribe and ShareGroupDescribe.

use std::collections::BTreeSet;

use bytes::Bytes;
use coordinator::heartbeats::{MemberState, Partitions, Subscribed};
use coordinator::{Description, Kind, MemberDescription, State};
use kafka_core::context::Decode;
use kafka_core::error::{Refusal, message, text};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use kafka_protocol::messages::{
    ConsumerGroupDescribeResponse, ConsumerProtocolAssignment, ConsumerProtocolSubscription,
    DescribeGroupsResponse, ShareGroupDescribeResponse, TopicName,
    consumer_group_describe_response as consumer, consumer_protocol_assignment,
    share_group_describe_response as share,
};
use kafka_protocol::protocol::Encodable;
use kafka_wire::Reader;
use protocol::kafka::stored_group;

use super::heartbeats::wire_id;
use super::listings::{Names, READ, description};
use crate::context::{Context, DESCRIBE};
use crate::metadata::operations;

/// Limit (Kafka): Description of a share group or of a group in the consumer protocol, which
/// repeats the topics for each member. The error is `MESSAGE_TOO_LARGE`.
const DESCRIPTION_BYTES_MAX: usize = 100_000_000;

/// The body of all three requests. That of DescribeGroups has its flag from version 3 on.
pub(crate) struct Describe<const FLAG_VERSION: i16> {
    names: Vec<String>,
    /// The caller asks for its permitted operations.
    with_operations: bool,
}

impl<const FLAG_VERSION: i16> Decode for Describe<FLAG_VERSION> {
    fn decode(reader: &mut Reader, version: i16) -> kafka_wire::Result<Self> {
        let Names(names) = Names::decode(reader, version)?;
        Ok(Self { names, with_operations: version >= FLAG_VERSION && reader.bool()? })
    }
}

/// Unlike Kafka, it also shows a group of the consumer protocol, which Kafka's old tools would otherwise
/// take for dead.
pub(crate) async fn describe(
    context: &Context,
    Describe { names, with_operations }: Describe<3>,
) -> DescribeGroupsResponse {
    let mut response = DescribeGroupsResponse::default();
    for name in names {
        let mut row = match find(context, &name, &[Kind::Consumer, Kind::Classic]).await {
            Ok(group) => classic_group(&group),
            Err(refusal) if refusal.code == ResponseError::GroupIdNotFound => {
                DescribedGroup::default().with_group_state(text("Dead"))
            }
            failed => DescribedGroup::default().with_error_code(context.code(&failed)),
        };
        if with_operations && row.error_code == 0 {
            row.authorized_operations = permitted(context, &name).await;
        }
        response.groups.push(row.with_group_id(text(name).into()));
    }
    response
}

pub(crate) async fn describe_consumers(
    context: &Context,
    Describe { names, with_operations }: Describe<0>,
) -> ConsumerGroupDescribeResponse {
    let mut response = ConsumerGroupDescribeResponse::default();
    for name in names {
        let found = find(context, &name, &[Kind::Consumer]).await;
        let mut row = found.as_ref().map(consumer_group).unwrap_or_default();
        row.error_code = context.code(&found);
        row.error_message = message(&found);

        if with_operations && found.is_ok() {
            row.authorized_operations = permitted(context, &name).await;
        }
        response.groups.push(row.with_group_id(text(name).into()));
    }
    response
}

pub(crate) async fn describe_shares(
    context: &Context,
    Describe { names, with_operations }: Describe<0>,
) -> ShareGroupDescribeResponse {
    let mut response = ShareGroupDescribeResponse::default();
    for name in names {
        let found = find(context, &name, &[Kind::Share]).await;
        let mut row = found.as_ref().map(share_group).unwrap_or_default();
        row.error_code = context.code(&found);
        row.error_message = message(&found);

        if with_operations && found.is_ok() {
            row.authorized_operations = permitted(context, &name).await;
        }
        response.groups.push(row.with_group_id(text(name).into()));
    }
    response
}

/// A group of another kind counts as missing, so that tools try their next request.
async fn find(context: &Context, name: &str, kinds: &[Kind]) -> Result<Description, Refusal> {
    let group = description(context, name, READ).await?;
    if !kinds.contains(&group.kind) {
        let message = format!("the group `{name}` has the type `{}`", group.kind.name());
        return Err(Refusal::new(ResponseError::GroupIdNotFound, message));
    }
    permit_topics(context, &group).await?;

    let mut bytes = 0;
    for (_, _, subscribed) in modern_members(&group) {
        let names = subscribed.subscription.names.iter().chain(&subscribed.topics);
        bytes += subscribed.subscription.pattern.len() + names.map(String::len).sum::<usize>();
        if group.kind == Kind::Share {
            let topics = subscribed.topics.iter().filter_map(|name| group.topics.get(name));
            bytes += topics.map(|topic| 4 * topic.partitions as usize).sum::<usize>();
        }

        if bytes > DESCRIPTION_BYTES_MAX {
            let message = format!(
                "the description exceeds {DESCRIPTION_BYTES_MAX} bytes; use `ferromq group members`"
            );
            return Err(Refusal::new(ResponseError::MessageTooLarge, message));
        }
    }
    Ok(group)
}

/// As in Kafka, the caller must be able to describe all topics of the members, unless they use the
/// classic protocol. The refusal does not name the topic.
async fn permit_topics(context: &Context, group: &Description) -> Result<(), Refusal> {
    if modern_members(group).next().is_none() {
        return Ok(());
    }

    for topic in group.topics.values() {
        match context.authorize(auth::Kind::Topic, &topic.stored, DESCRIBE).await {
            Err(refusal) if refusal.code == ResponseError::TopicAuthorizationFailed => {
                let message = "the group reads a topic that the user may not describe";
                return Err(Refusal::new(refusal.code, message));
            }
            outcome => outcome?,
        }
    }
    Ok(())
}

async fn permitted(context: &Context, name: &str) -> i32 {
    operations(context, auth::Kind::Group, &stored_group(name)).await
}

fn modern_members(
    group: &Description,
) -> impl Iterator<Item = (&MemberDescription, &MemberState, &Subscribed)> {
    group.members.iter().filter_map(|member| {
        let state = member.modern.as_ref()?;
        Some((member, state, group.subscriptions.get(&state.subscription)?))
    })
}

fn classic_group(group: &Description) -> DescribedGroup {
    let row = |member: &MemberDescription| {
        DescribedGroupMember::default()
            .with_member_id(text(&member.id))
            .with_group_instance_id(member.instance.as_ref().map(text))
            .with_client_id(text(&member.client))
            .with_client_host(text(format!("/{}", member.host)))
    };
    let classic = |member: &MemberDescription| {
        let is_stable = group.state == State::Stable;
        let assignment = if is_stable { member.assignment.0.clone() } else { Vec::new() };
        row(member)
            .with_member_metadata(member.metadata.0.clone().into())
            .with_member_assignment(assignment.into())
    };
    let modern = |(member, state, subscribed): (&MemberDescription, &MemberState, &Subscribed)| {
        let topics = subscribed.subscription.names.union(&subscribed.topics).map(text);
        let metadata = ConsumerProtocolSubscription::default().with_topics(topics.collect());
        row(member)
            .with_member_metadata(version_0(&metadata))
            .with_member_assignment(version_0(&classic_assignment(&state.assigned)))
    };

    let members = match group.kind {
        Kind::Classic => group.members.iter().map(classic).collect(),
        _ => modern_members(group).map(modern).collect(),
    };
    DescribedGroup::default()
        .with_group_state(text(format!("{:?}", group.state)))
        .with_protocol_type(text(&group.protocol_type))
        .with_protocol_data(text(&group.protocol))
        .with_members(members)
}

fn classic_assignment(assigned: &Partitions) -> ConsumerProtocolAssignment {
    let topics = assigned.iter().map(|(name, numbers)| {
        consumer_protocol_assignment::TopicPartition::default()
            .with_topic(text(name).into())
            .with_partitions(numbers.iter().copied().collect())
    });
    ConsumerProtocolAssignment::default().with_assigned_partitions(topics.collect())
}

/// A subscription or an assignment as a classic consumer writes it.
fn version_0(value: &impl Encodable) -> Bytes {
    let mut bytes = vec![0_u8; 2];
    value.encode(&mut bytes, 0).map(|()| Bytes::from(bytes)).unwrap_or_default()
}

fn consumer_group(group: &Description) -> consumer::DescribedGroup {
    let assignment = |partitions: &Partitions| {
        let topics = partitions.iter().map(|(name, numbers)| {
            let id = group.topics.get(name).map(|topic| topic.id).unwrap_or_default();
            consumer::TopicPartitions::default()
                .with_topic_id(wire_id(id))
                .with_topic_name(text(name).into())
                .with_partitions(numbers.iter().copied().collect())
        });
        consumer::Assignment::default().with_topic_partitions(topics.collect())
    };

    let members = modern_members(group).map(|(member, state, Subscribed { subscription, .. })| {
        let pattern = Some(&subscription.pattern).filter(|pattern| !pattern.is_empty());
        consumer::Member::default()
            .with_member_id(text(&member.id))
            .with_instance_id(member.instance.as_ref().map(text))
            .with_rack_id(state.rack.as_ref().map(text))
            .with_member_epoch(state.epoch)
            .with_client_id(text(&member.client))
            .with_client_host(text(format!("/{}", member.host)))
            .with_subscribed_topic_names(topic_names(&subscription.names))
            .with_subscribed_topic_regex(pattern.map(text))
            .with_assignment(assignment(&state.assigned))
            .with_target_assignment(assignment(&state.target))
            .with_member_type(i8::from(!state.is_classic))
    });

    consumer::DescribedGroup::default()
        .with_group_state(text(group.state_name()))
        .with_group_epoch(group.generation)
        .with_assignment_epoch(group.generation)
        .with_assignor_name(text(&group.protocol))
        .with_members(members.collect())
}

fn share_group(group: &Description) -> share::DescribedGroup {
    let whole_topic = |name: &String| {
        let topic = group.topics.get(name)?;
        let named = share::TopicPartitions::default().with_topic_name(text(name).into());
        Some(
            named.with_topic_id(wire_id(topic.id)).with_partitions((0..topic.partitions).collect()),
        )
    };

    let members = modern_members(group).map(|(member, state, subscribed)| {
        let topics = subscribed.topics.iter().filter_map(whole_topic).collect();
        share::Member::default()
            .with_member_id(text(&member.id))
            .with_rack_id(state.rack.as_ref().map(text))
            .with_member_epoch(state.epoch)
            .with_client_id(text(&member.client))
            .with_client_host(text(format!("/{}", member.host)))
            .with_subscribed_topic_names(topic_names(&subscribed.subscription.names))
            .with_assignment(share::Assignment::default().with_topic_partitions(topics))
    });

    share::DescribedGroup::default()
        .with_group_state(text(group.state_name()))
        .with_group_epoch(group.generation)
        .with_assignment_epoch(group.generation)
        .with_assignor_name(text(&group.protocol))
        .with_members(members.collect())
}

fn topic_names(names: &BTreeSet<String>) -> Vec<TopicName> {
    names.iter().map(|name| text(name).into()).collect()
}
