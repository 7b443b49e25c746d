//! An idempotent producer, with or without transactions.

use std::collections::BTreeMap;

use anyhow::Result;
use bytes::{Bytes, BytesMut};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, InitProducerIdRequest,
    ProduceRequest, ProducerId, TransactionalId, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use kafka_protocol::records::{
    Compression, Record, RecordBatchEncoder, RecordEncodeOptions, TimestampType,
};

use super::connection::{Connection, text};
use super::member::Member;

const TRANSACTION_TIMEOUT_MS: i32 = 30_000;

#[derive(Debug)]
pub(crate) struct Producer {
    transactional_id: Option<TransactionalId>,
    id: ProducerId,
    epoch: i16,
    /// The next sequence number of each partition.
    sequences: BTreeMap<(&'static str, i32), i32>,
}

impl Producer {
    pub(crate) async fn start(
        connection: &mut Connection,
        name: Option<&'static str>,
    ) -> Result<Self> {
        let transactional_id = name.map(text);
        let request =
            InitProducerIdRequest::default().with_transactional_id(transactional_id.clone());
        let request = request.with_transaction_timeout_ms(TRANSACTION_TIMEOUT_MS);
        let response = connection.ask(4, &request, |response| response.error_code).await?;

        let (id, epoch) = (response.producer_id, response.producer_epoch);
        Ok(Self { transactional_id, id, epoch, sequences: BTreeMap::new() })
    }

    /// Sends one batch.
    pub(crate) async fn send(
        &mut self,
        connection: &mut Connection,
        topic: &'static str,
        partition: i32,
        values: Vec<Bytes>,
    ) -> Result<()> {
        if let Some(name) = &self.transactional_id {
            let topic = AddPartitionsToTxnTopic::default()
                .with_name(text(topic))
                .with_partitions(vec![partition]);
            let request = AddPartitionsToTxnRequest::default()
                .with_v3_and_below_transactional_id(name.clone())
                .with_v3_and_below_producer_id(self.id)
                .with_v3_and_below_producer_epoch(self.epoch)
                .with_v3_and_below_topics(vec![topic]);
            let added = connection.ask(3, &request, |response| {
                response.results_by_topic_v3_and_below[0].results_by_partition[0]
                    .partition_error_code
            });
            added.await?;
        }

        let next = self.sequences.entry((topic, partition)).or_default();
        let sequence = std::mem::replace(next, *next + values.len() as i32);
        let data = PartitionProduceData::default().with_index(partition);
        let data = data.with_records(Some(self.batch(sequence, values)?));
        let request = ProduceRequest::default()
            .with_transactional_id(self.transactional_id.clone())
            .with_acks(-1)
            .with_timeout_ms(30_000)
            .with_topic_data(vec![
                TopicProduceData::default().with_name(text(topic)).with_partition_data(vec![data]),
            ]);

        let stored = connection.ask(9, &request, |response| {
            let code = response.responses[0].partition_responses[0].error_code;
            if code == ResponseError::DuplicateSequenceNumber.code() { 0 } else { code }
        });
        stored.await.map(drop)
    }

    fn batch(&self, sequence: i32, values: Vec<Bytes>) -> Result<Bytes> {
        let records = Vec::from_iter((0..).zip(values).map(|(index, value)| Record {
            transactional: self.transactional_id.is_some(),
            control: false,
            delete_horizon: false,
            partition_leader_epoch: -1,
            producer_id: self.id.0,
            producer_epoch: self.epoch,
            timestamp_type: TimestampType::Creation,
            offset: index.into(),
            sequence: sequence + index,
            timestamp: remoting::clock::now_ms(),
            key: None,
            value: Some(value),
            headers: Default::default(),
        }));

        let mut bytes = BytesMut::new();
        let options = RecordEncodeOptions { version: 2, compression: Compression::None };
        RecordBatchEncoder::encode(&mut bytes, &records, &options)?;
        Ok(bytes.freeze())
    }

    /// Adds the offsets of a member to the transaction. It fails if the group has a later generation.
    pub(crate) async fn send_offsets(
        &self,
        connection: &mut Connection,
        member: &Member,
        offsets: &BTreeMap<i32, i64>,
    ) -> Result<()> {
        let name = self.transactional_id.clone().unwrap_or_default();
        let request = AddOffsetsToTxnRequest::default()
            .with_transactional_id(name.clone())
            .with_producer_id(self.id)
            .with_producer_epoch(self.epoch)
            .with_group_id(text(member.group));
        connection.ask(3, &request, |response| response.error_code).await?;

        let partitions = offsets.iter().map(|(partition, offset)| {
            TxnOffsetCommitRequestPartition::default()
                .with_partition_index(*partition)
                .with_committed_offset(*offset)
        });
        let topic = TxnOffsetCommitRequestTopic::default().with_name(text(member.topic));
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(name)
            .with_producer_id(self.id)
            .with_producer_epoch(self.epoch)
            .with_group_id(text(member.group))
            .with_generation_id_or_member_epoch(member.generation)
            .with_member_id(member.id.clone())
            .with_topics(vec![topic.with_partitions(partitions.collect())]);
        let code = |response: &TxnOffsetCommitResponse| {
            let mut codes =
                response.topics[0].partitions.iter().map(|partition| partition.error_code);
            codes.find(|code| *code != 0).unwrap_or(0)
        };
        connection.ask(3, &request, code).await.map(drop)
    }

    pub(crate) async fn end_transaction(
        &self,
        connection: &mut Connection,
        commits: bool,
    ) -> Result<()> {
        let request = EndTxnRequest::default()
            .with_transactional_id(self.transactional_id.clone().unwrap_or_default())
            .with_producer_id(self.id)
            .with_producer_epoch(self.epoch)
            .with_committed(commits);
        connection.ask(3, &request, |response| response.error_code).await.map(drop)
    }
}
