//! A member of a group with the classic protocol, which reads one topic.

use std::collections::BTreeMap;

use anyhow::Result;
use bytes::{Buf as _, Bytes};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::consumer_protocol_assignment::TopicPartition;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, HeartbeatRequest, JoinGroupRequest,
    JoinGroupResponse, OffsetFetchRequest, OffsetFetchResponse, SyncGroupRequest,
};
use kafka_protocol::protocol::{Decodable as _, Encodable, StrBytes};

use super::connection::{Connection, encode, text};

const SESSION_TIMEOUT_MS: i32 = 10_000;
const REBALANCE_TIMEOUT_MS: i32 = 30_000;

#[derive(Debug)]
pub(crate) struct Member {
    pub(super) group: &'static str,
    pub(super) topic: &'static str,
    pub(super) id: StrBytes,
    pub(super) generation: i32,
    partitions: Vec<i32>,
    /// The number of partitions that this member has divided, if it is the leader.
    divided: Option<i32>,
}

impl Member {
    pub(crate) fn new(group: &'static str, topic: &'static str) -> Self {
        Self {
            group,
            topic,
            id: StrBytes::default(),
            generation: -1,
            partitions: Vec::new(),
            divided: None,
        }
    }

    /// Returns when this member has its partitions.
    pub(crate) async fn join(&mut self, connection: &mut Connection) -> Result<()> {
        while is_rebalancing(self.try_join(connection).await)? {}
        Ok(())
    }

    async fn try_join(&mut self, connection: &mut Connection) -> Result<()> {
        let subscription =
            ConsumerProtocolSubscription::default().with_topics(vec![text(self.topic)]);
        let protocol = JoinGroupRequestProtocol::default().with_name(text("roundrobin"));
        let request = JoinGroupRequest::default()
            .with_group_id(text(self.group))
            .with_session_timeout_ms(SESSION_TIMEOUT_MS)
            .with_rebalance_timeout_ms(REBALANCE_TIMEOUT_MS)
            .with_protocol_type(text("consumer"))
            .with_protocols(vec![protocol.with_metadata(versioned(&subscription))]);

        let id_required = ResponseError::MemberIdRequired.code();
        let code =
            |it: &JoinGroupResponse| if it.error_code == id_required { 0 } else { it.error_code };
        let joined = loop {
            let response =
                connection.ask(5, &request.clone().with_member_id(self.id.clone()), code).await?;
            self.id = response.member_id.clone();
            if response.error_code == 0 {
                break response;
            }
        };
        self.generation = joined.generation_id;
        self.divided = if joined.leader == self.id {
            Some(connection.partitions(self.topic).await?)
        } else {
            None
        };

        let assignments = (0..).zip(&joined.members).map(|(first, member)| {
            let partitions = (first..self.divided.unwrap_or(0)).step_by(joined.members.len());
            let topic = TopicPartition::default()
                .with_topic(text(self.topic))
                .with_partitions(partitions.collect());
            let assignment =
                ConsumerProtocolAssignment::default().with_assigned_partitions(vec![topic]);
            SyncGroupRequestAssignment::default()
                .with_member_id(member.member_id.clone())
                .with_assignment(versioned(&assignment))
        });
        let request = SyncGroupRequest::default()
            .with_group_id(text(self.group))
            .with_generation_id(self.generation)
            .with_member_id(self.id.clone())
            .with_assignments(assignments.collect());

        let mut bytes =
            connection.ask(3, &request, |response| response.error_code).await?.assignment;
        let version = bytes.try_get_i16()?;
        let topics = ConsumerProtocolAssignment::decode(&mut bytes, version)?.assigned_partitions;
        self.partitions = topics.into_iter().flat_map(|topic| topic.partitions).collect();
        Ok(())
    }

    /// Sends a heartbeat. Returns false if the member has to join again.
    pub(crate) async fn is_current(&self, connection: &mut Connection) -> Result<bool> {
        if let Some(divided) = self.divided
            && connection.partitions(self.topic).await? != divided
        {
            return Ok(false);
        }

        let request = HeartbeatRequest::default()
            .with_group_id(text(self.group))
            .with_generation_id(self.generation)
            .with_member_id(self.id.clone());
        let outcome = connection.ask(3, &request, |response| response.error_code).await;
        Ok(!is_rebalancing(outcome.map(drop))?)
    }

    /// Waits until no transaction holds an offset of this member's partitions, and returns their offsets.
    pub(crate) async fn committed(
        &self,
        connection: &mut Connection,
    ) -> Result<BTreeMap<i32, i64>> {
        let topic = OffsetFetchRequestTopic::default().with_name(text(self.topic));
        let request = OffsetFetchRequest::default()
            .with_group_id(text(self.group))
            .with_topics(Some(vec![topic.with_partition_indexes(self.partitions.clone())]))
            .with_require_stable(true);
        let code = |response: &OffsetFetchResponse| {
            let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
            let mut codes = partitions.map(|partition| partition.error_code);
            codes.find(|code| *code != 0).unwrap_or(response.error_code)
        };

        let response = connection.ask(7, &request, code).await?;
        let partitions = response.topics.into_iter().flat_map(|topic| topic.partitions);
        Ok(partitions
            .map(|partition| (partition.partition_index, partition.committed_offset.max(0)))
            .collect())
    }
}

fn is_rebalancing(outcome: Result<()>) -> Result<bool> {
    match outcome {
        Err(error) if error.downcast_ref() == Some(&ResponseError::RebalanceInProgress) => Ok(true),
        outcome => outcome.map(|()| false),
    }
}

/// Subscriptions and assignments begin with their version.
fn versioned(message: &impl Encodable) -> Bytes {
    let mut bytes = 0_i16.to_be_bytes().to_vec();
    encode(message, 0, &mut bytes);
    bytes.into()
}
