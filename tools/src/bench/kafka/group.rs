//! The only member of a Kafka consumer group.

use anyhow::{Result, ensure};
use bytes::Bytes;
use kafka_protocol::messages::consumer_protocol_assignment::TopicPartition;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, GroupId, HeartbeatRequest,
    JoinGroupRequest, LeaveGroupRequest, OffsetCommitRequest, SyncGroupRequest,
};
use kafka_protocol::protocol::{Encodable, StrBytes};

use super::connection::{Connection, TIMEOUT_MS, first_error, text};

pub(super) struct Member {
    group: GroupId,
    id: StrBytes,
    generation: i32,
}

impl Member {
    pub(super) fn join(
        connection: &mut Connection,
        group: &str,
        topic: &str,
        partitions: i32,
    ) -> Result<Self> {
        let subscription = ConsumerProtocolSubscription::default().with_topics(vec![text(topic)]);
        let protocol = JoinGroupRequestProtocol::default().with_name(text("range"));
        let join = JoinGroupRequest::default()
            .with_group_id(text(group))
            .with_session_timeout_ms(TIMEOUT_MS / 2)
            .with_rebalance_timeout_ms(TIMEOUT_MS / 2)
            .with_protocol_type(text("consumer"))
            .with_protocols(vec![protocol.with_metadata(embed(&subscription)?)]);
        // Later versions need a first request that only obtains the member's id.
        let joined = connection.call(3, &join, |it| it.error_code)?;
        let member =
            Self { group: text(group), id: joined.member_id, generation: joined.generation_id };
        let is_alone = joined.members.len() == 1;
        if !is_alone {
            member.leave(connection)?;
        }
        ensure!(is_alone, "the group {group} has other members; choose another --group");
        let all = TopicPartition::default().with_topic(text(topic));
        let all = vec![all.with_partitions((0..partitions).collect())];
        let all = embed(&ConsumerProtocolAssignment::default().with_assigned_partitions(all))?;
        let assignment = SyncGroupRequestAssignment::default().with_member_id(member.id.clone());
        let sync = SyncGroupRequest::default()
            .with_group_id(member.group.clone())
            .with_member_id(member.id.clone())
            .with_generation_id(member.generation)
            .with_assignments(vec![assignment.with_assignment(all)]);
        connection.call(4, &sync, |it| it.error_code)?;
        Ok(member)
    }

    /// Sends a heartbeat, and commits the position of each partition.
    pub(super) fn commit(
        &self,
        connection: &mut Connection,
        topic: &str,
        positions: &[i64],
    ) -> Result<()> {
        let heartbeat = HeartbeatRequest::default()
            .with_group_id(self.group.clone())
            .with_member_id(self.id.clone())
            .with_generation_id(self.generation);
        connection.call(4, &heartbeat, |it| it.error_code)?;
        let partitions = (0..).zip(positions).map(|(index, offset)| {
            let partition = OffsetCommitRequestPartition::default().with_partition_index(index);
            partition.with_committed_offset(*offset)
        });
        let topic = OffsetCommitRequestTopic::default().with_name(text(topic));
        let commit = OffsetCommitRequest::default()
            .with_group_id(self.group.clone())
            .with_member_id(self.id.clone())
            .with_generation_id_or_member_epoch(self.generation)
            .with_topics(vec![topic.with_partitions(partitions.collect())]);
        connection.call(8, &commit, |it| {
            first_error(it.topics.iter().flat_map(|it| &it.partitions).map(|it| it.error_code))
        })?;
        Ok(())
    }

    pub(super) fn leave(&self, connection: &mut Connection) -> Result<()> {
        let leave = LeaveGroupRequest::default().with_group_id(self.group.clone());
        connection.call(2, &leave.with_member_id(self.id.clone()), |it| it.error_code).map(drop)
    }
}

/// Encodes a subscription or an assignment in version 0, which precedes it.
fn embed(value: &impl Encodable) -> Result<Bytes> {
    let mut bytes = vec![0, 0];
    value.encode(&mut bytes, 0)?;
    Ok(bytes.into())
}
