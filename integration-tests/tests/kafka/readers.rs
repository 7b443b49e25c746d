//! A member of a share group or of the consumer protocol that reads one topic, and the requests for
//! the offsets of share groups. The harness includes this file, so every failure is an error.

use anyhow::{Context as _, Result};
use kafka_protocol::messages::share_group_heartbeat_response::TopicPartitions;
use kafka_protocol::messages::*;
use kafka_wire::batch::{Batch, Record};

use super::client::{Client, answer, text};

const MEMBER: &str = "reader";
/// The epoch with which a member leaves its group, or closes its share session.
const LAST_EPOCH: i32 = -1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    Consumer,
    Share,
}

/// The types of acknowledgements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Decision {
    Accept = 1,
    Release = 2,
    Reject = 3,
}

/// A record that a share consumer has acquired.
#[derive(Debug)]
pub(crate) struct Delivery {
    pub(crate) partition: i32,
    pub(crate) count: i16,
    pub(crate) record: Record,
}

#[derive(Debug)]
pub(crate) struct GroupReader {
    pub(crate) client: Client,
    pub(crate) assigned: TopicPartitions,
    /// The time until the next heartbeat, as the last response has named it.
    pub(crate) interval_ms: i32,
    protocol: Protocol,
    group: GroupId,
    topic: TopicName,
    epoch: i32,
    session_epoch: i32,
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
            client,
            assigned: TopicPartitions::default(),
            interval_ms: 0,
            protocol,
            group: text(group),
            topic: text(topic),
            epoch: 0,
            session_epoch: 0,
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
            .with_group_id(self.group.clone())
            .with_member_id(text(MEMBER))
            .with_member_epoch(self.epoch)
            .with_rebalance_timeout_ms(300_000)
            .with_subscribed_topic_names(Some(vec![self.topic.clone()]))
            .with_topic_partitions(Some(owned));

        let response = self.client.try_call(1, &request)?;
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
            .with_group_id(self.group.clone())
            .with_member_id(text(MEMBER))
            .with_member_epoch(self.epoch)
            .with_subscribed_topic_names(Some(vec![self.topic.clone()]));

        let response = self.client.try_call(1, &request)?;
        self.epoch = answer(response.error_code, response.member_epoch)?;
        self.interval_ms = response.heartbeat_interval_ms;
        if let Some(mut assignment) = response.assignment {
            self.assigned = assignment.topic_partitions.pop().unwrap_or_default();
        }
        Ok(())
    }

    /// Releases the records that it holds, and leaves the group.
    pub(crate) fn leave(&mut self) -> Result<()> {
        if self.session_epoch > 0 {
            let close = self.acknowledgement().with_share_session_epoch(LAST_EPOCH);
            answer(self.client.try_call(1, &close)?.error_code, ()).context("ShareAcknowledge")?;
            self.session_epoch = 0;
        }
        self.epoch = LAST_EPOCH;
        self.heartbeat()
    }

    pub(crate) fn commit(&mut self, partition: i32, offset: i64) -> Result<()> {
        use offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
        let part = OffsetCommitRequestPartition::default().with_partition_index(partition);
        let topic = OffsetCommitRequestTopic::default().with_name(self.topic.clone());
        let request = OffsetCommitRequest::default()
            .with_group_id(self.group.clone())
            .with_member_id(text(MEMBER))
            .with_generation_id_or_member_epoch(self.epoch)
            .with_topics(vec![topic.with_partitions(vec![part.with_committed_offset(offset)])]);

        let response = self.client.try_call(9, &request)?;
        answer(response.topics[0].partitions[0].error_code, ()).context("OffsetCommit")
    }

    /// Takes the records that are available now. The error of a partition counts only if no other
    /// partition has a record.
    pub(crate) fn acquire(&mut self) -> Result<Vec<Delivery>> {
        use share_fetch_request::{FetchPartition, FetchTopic};
        let part = |index: &i32| FetchPartition::default().with_partition_index(*index);
        let topic = FetchTopic::default()
            .with_topic_id(self.assigned.topic_id)
            .with_partitions(self.assigned.partitions.iter().map(part).collect());
        let request = ShareFetchRequest::default()
            .with_group_id(Some(self.group.clone()))
            .with_member_id(Some(text(MEMBER)))
            .with_share_session_epoch(self.session_epoch)
            .with_max_records(500)
            .with_batch_size(500)
            .with_topics(vec![topic]);

        let response = self.client.try_call(1, &request)?;
        answer(response.error_code, ()).context("ShareFetch")?;
        self.session_epoch += 1;

        let mut deliveries = Vec::new();
        let mut outcome = Ok(());
        for part in response.responses.into_iter().flat_map(|topic| topic.partitions) {
            outcome = outcome.and_then(|()| answer(part.error_code, ()));
            deliveries.extend(acquired(part)?);
        }
        if deliveries.is_empty() {
            outcome.context("ShareFetch")?;
        }
        Ok(deliveries)
    }

    pub(crate) fn settle(&mut self, delivery: &Delivery, decision: Decision) -> Result<()> {
        use share_acknowledge_request::{
            AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
        };
        let batch = AcknowledgementBatch::default()
            .with_first_offset(delivery.record.offset)
            .with_last_offset(delivery.record.offset)
            .with_acknowledge_types(vec![decision as i8]);
        let part = AcknowledgePartition::default()
            .with_partition_index(delivery.partition)
            .with_acknowledgement_batches(vec![batch]);
        let topic = AcknowledgeTopic::default().with_topic_id(self.assigned.topic_id);
        let request = self.acknowledgement().with_topics(vec![topic.with_partitions(vec![part])]);

        let response = self.client.try_call(1, &request)?;
        answer(response.error_code, ()).context("ShareAcknowledge")?;
        self.session_epoch += 1;
        answer(response.responses[0].partitions[0].error_code, ()).context("ShareAcknowledge")
    }

    fn acknowledgement(&self) -> ShareAcknowledgeRequest {
        ShareAcknowledgeRequest::default()
            .with_group_id(Some(self.group.clone()))
            .with_member_id(Some(text(MEMBER)))
            .with_share_session_epoch(self.session_epoch)
    }
}

fn acquired(part: share_fetch_response::PartitionData) -> Result<Vec<Delivery>> {
    let mut bytes = part.records.unwrap_or_default();
    let mut deliveries = Vec::new();
    while let Some(batch) = Batch::split(&mut bytes)? {
        for record in batch.records()? {
            let record = record?;
            let mut ranges = part.acquired_records.iter();
            let range = ranges
                .find(|range| (range.first_offset..=range.last_offset).contains(&record.offset));
            if let Some(range) = range {
                let partition = part.partition_index;
                deliveries.push(Delivery { partition, count: range.delivery_count, record });
            }
        }
    }
    Ok(deliveries)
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
