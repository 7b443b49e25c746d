//! A member of a share group or of the consumer protocol that reads one topic, and the requests for
//! the offsets of share groups. The harness includes this file, so every failure is an error.

use std::time::Duration;

use anyhow::{Context as _, Result};
use kafka_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::share_group_heartbeat_response::TopicPartitions;
use kafka_protocol::messages::*;

use super::client::{Client, answer, text};
use super::share_member::{Delivery, LAST_EPOCH, MEMBER, Member};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    Consumer,
    Share,
}

pub(crate) struct GroupReader {
    /// The connection. Only a reader of a share group opens a session on it.
    member: Member,
    pub(crate) assigned: TopicPartitions,
    /// The time until the next heartbeat, as the last response has named it.
    pub(crate) interval_ms: i32,
    protocol: Protocol,
    topic: TopicName,
    epoch: i32,
}

impl GroupReader {
    /// All readers have the same id, so a reader replaces one that could not leave.
    pub(crate) fn join(
        client: Client,
        protocol: Protocol,
        group: &str,
        topic: &str,
    ) -> Result<Self> {
        let mut reader = Self {
            member: Member::of_partitions(client, group, FetchTopic::default()),
            assigned: TopicPartitions::default(),
            interval_ms: 0,
            protocol,
            topic: text(topic),
            epoch: 0,
        };
        reader.heartbeat()?;
        // This confirms the assignment, or gets one that was not ready.
        reader.heartbeat()?;
        Ok(reader)
    }

    pub(crate) fn heartbeat(&mut self) -> Result<()> {
        match self.protocol {
            Protocol::Consumer => self.consumer_heartbeat().context("ConsumerGroupHeartbeat"),
            Protocol::Share => self.share_heartbeat().context("ShareGroupHeartbeat"),
        }
    }

    fn consumer_heartbeat(&mut self) -> Result<()> {
        let owned = consumer_group_heartbeat_request::TopicPartitions::default()
            .with_topic_id(self.assigned.topic_id)
            .with_partitions(self.assigned.partitions.clone());
        let owned = if owned.partitions.is_empty() { Vec::new() } else { vec![owned] };
        let request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(text(&self.member.group))
            .with_member_id(text(MEMBER))
            .with_member_epoch(self.epoch)
            .with_rebalance_timeout_ms(300_000)
            .with_subscribed_topic_names(Some(vec![self.topic.clone()]))
            .with_topic_partitions(Some(owned));

        let response = self.member.client.try_call(1, &request)?;
        self.epoch = answer(response.error_code, response.member_epoch)?;
        self.interval_ms = response.heartbeat_interval_ms;
        if let Some(mut assignment) = response.assignment {
            let topic = assignment.topic_partitions.pop().unwrap_or_default();
            self.assigned.topic_id = topic.topic_id;
            self.assigned.partitions = topic.partitions;
        }
        Ok(())
    }

    fn share_heartbeat(&mut self) -> Result<()> {
        let request = ShareGroupHeartbeatRequest::default()
            .with_group_id(text(&self.member.group))
            .with_member_id(text(MEMBER))
            .with_member_epoch(self.epoch)
            .with_subscribed_topic_names(Some(vec![self.topic.clone()]));

        let response = self.member.client.try_call(1, &request)?;
        self.epoch = answer(response.error_code, response.member_epoch)?;
        self.interval_ms = response.heartbeat_interval_ms;
        if let Some(mut assignment) = response.assignment {
            self.assigned = assignment.topic_partitions.pop().unwrap_or_default();
        }
        Ok(())
    }

    /// Releases the records that it holds, and leaves the group.
    pub(crate) fn leave(&mut self) -> Result<()> {
        self.member.try_close()?;
        self.epoch = LAST_EPOCH;
        self.heartbeat()
    }

    pub(crate) fn commit(&mut self, partition: i32, offset: i64) -> Result<()> {
        use offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
        let part = OffsetCommitRequestPartition::default().with_partition_index(partition);
        let topic = OffsetCommitRequestTopic::default().with_name(self.topic.clone());
        let request = OffsetCommitRequest::default()
            .with_group_id(text(&self.member.group))
            .with_member_id(text(MEMBER))
            .with_generation_id_or_member_epoch(self.epoch)
            .with_topics(vec![topic.with_partitions(vec![part.with_committed_offset(offset)])]);

        let response = self.member.client.try_call(9, &request)?;
        answer(response.topics[0].partitions[0].error_code, ()).context("OffsetCommit")
    }

    /// Takes the records that are available now in the assigned partitions.
    pub(crate) fn acquire(&mut self) -> Result<Vec<Delivery>> {
        let part = |index: &i32| FetchPartition::default().with_partition_index(*index);
        self.member.topic = FetchTopic::default()
            .with_topic_id(self.assigned.topic_id)
            .with_partitions(self.assigned.partitions.iter().map(part).collect());
        self.member.try_fetch(Duration::ZERO)
    }

    pub(crate) fn settle(&mut self, delivery: &Delivery, kind: i8) -> Result<()> {
        self.member.try_settle(std::slice::from_ref(delivery), kind)
    }
}

/// Makes a share group continue at an offset.
pub(crate) fn alter_share_offset(
    client: &mut Client,
    group: &str,
    topic: &str,
    partition: i32,
    offset: i64,
) -> Result<()> {
    use alter_share_group_offsets_request::{
        AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
    };
    let part = AlterShareGroupOffsetsRequestPartition::default().with_partition_index(partition);
    let topic = AlterShareGroupOffsetsRequestTopic::default()
        .with_topic_name(text(topic))
        .with_partitions(vec![part.with_start_offset(offset)]);
    let request = AlterShareGroupOffsetsRequest::default().with_group_id(text(group));

    let response = client.try_call(0, &request.with_topics(vec![topic]))?;
    answer(response.error_code, ())
        .and_then(|()| answer(response.responses[0].partitions[0].error_code, ()))
        .context("AlterShareGroupOffsets")
}
