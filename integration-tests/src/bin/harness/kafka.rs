//! The producers and consumers of the Kafka protocol. After a temporary error, the caller repeats the same call.

#[path = "../../../tests/kafka/client.rs"]
#[allow(dead_code, clippy::unwrap_used, reason = "the tests use the methods that panic")]
pub(crate) mod client;
#[path = "../../../tests/kafka/readers.rs"]
pub(crate) mod readers;
#[path = "../../../tests/kafka/share_member.rs"]
#[allow(dead_code, clippy::unwrap_used, reason = "the tests use the methods that panic")]
pub(crate) mod share_member;

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::Request;
use protocol::kafka::batch::{self, Record};
use protocol::kafka::codec::Codec;

use self::client::{Client, answer, decode, fetch_request, patched, produce_request, text};

/// Longer than any fault or operation.
const TRANSACTION_TIMEOUT_MS: i32 = 600_000;

pub(crate) fn has_code(error: &anyhow::Error, code: ResponseError) -> bool {
    error.downcast_ref::<ResponseError>() == Some(&code)
}

/// Whether Kafka's clients would repeat the request.
pub(crate) fn is_temporary(error: &anyhow::Error) -> bool {
    error.is::<io::Error>()
        || error.downcast_ref::<ResponseError>().is_some_and(|it| it.is_retriable())
        || has_code(error, ResponseError::ConcurrentTransactions)
}

/// A connection to one of several proxies. If it fails, the next request goes to the next proxy.
#[derive(Debug)]
pub(crate) struct Proxies {
    addresses: Vec<SocketAddr>,
    user: Option<(&'static str, &'static str)>,
    timeout: Duration,
    client: Option<Client>,
}

impl Proxies {
    pub(crate) fn new(
        addresses: Vec<SocketAddr>,
        user: Option<(&'static str, &'static str)>,
        timeout: Duration,
    ) -> Self {
        Self { addresses, user, timeout, client: None }
    }

    pub(crate) fn disconnect(&mut self) {
        self.client = None;
    }

    fn ask<R: Request>(&mut self, version: i16, request: &R) -> Result<R::Response> {
        let mut client = self.client.take().map_or_else(|| self.connect(), Ok)?;
        let response = client.try_call(version, request)?;
        self.client = Some(client);
        Ok(response)
    }

    /// A new connection to the next proxy.
    pub(crate) fn connect(&mut self) -> Result<Client> {
        self.addresses.rotate_left(1);
        let mut client = Client::over(TcpStream::connect(self.addresses[0])?, self.timeout)?;
        if let Some((user, password)) = self.user {
            client.try_log_in(user, password)??;
        }
        Ok(client)
    }

    pub(crate) fn partitions(&mut self, topic: &str) -> Result<i32> {
        let topic = metadata_request::MetadataRequestTopic::default().with_name(Some(text(topic)));
        let request = MetadataRequest::default().with_topics(Some(vec![topic]));
        let topic = self.ask(12, &request.with_allow_auto_topic_creation(false))?.topics.remove(0);
        answer(topic.error_code, topic.partitions.len() as i32).context("Metadata")
    }

    pub(crate) fn first_offset(&mut self, topic: &str, partition: i32) -> Result<i64> {
        let response = self.ask(6, &client::offset_request(topic, partition, -2))?;
        let part = &response.topics[0].partitions[0];
        answer(part.error_code, part.offset).context("ListOffsets")
    }

    /// The records from an offset to the end of a partition, and the offset after them.
    pub(crate) fn read(
        &mut self,
        topic: &str,
        partition: i32,
        mut offset: i64,
    ) -> Result<(Vec<Record>, i64)> {
        let mut all = Vec::new();
        loop {
            let response = self.ask(12, &fetch_request(topic, &[(partition, offset)]))?;
            let data = &response.responses[0].partitions[0];
            answer(data.error_code, ()).with_context(|| format!("Fetch at {offset}"))?;
            let (records, Some(next)) = decode(data) else { return Ok((all, offset)) };
            // A fetch can begin inside a batch.
            all.extend(records.into_iter().filter(|record| record.offset >= offset));
            offset = next;
        }
    }

    /// Returns -1 if the group has no offset.
    pub(crate) fn committed(&mut self, group: &str, topic: &str, partition: i32) -> Result<i64> {
        let topic = offset_fetch_request::OffsetFetchRequestTopic::default().with_name(text(topic));
        let topics = Some(vec![topic.with_partition_indexes(vec![partition])]);
        let request = OffsetFetchRequest::default().with_group_id(text(group)).with_topics(topics);
        let response = self.ask(7, &request)?;
        answer(response.error_code, ()).context("OffsetFetch")?;
        let part = &response.topics[0].partitions[0];
        answer(part.error_code, part.committed_offset).context("OffsetFetch")
    }

    /// Commits as a consumer that assigns its partitions itself.
    pub(crate) fn commit(
        &mut self,
        group: &str,
        topic: &str,
        partition: i32,
        offset: i64,
    ) -> Result<()> {
        use offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
        let part = OffsetCommitRequestPartition::default().with_partition_index(partition);
        let topic = OffsetCommitRequestTopic::default().with_name(text(topic));
        let topics = vec![topic.with_partitions(vec![part.with_committed_offset(offset)])];
        let request = OffsetCommitRequest::default().with_group_id(text(group)).with_topics(topics);
        answer(self.ask(8, &request)?.topics[0].partitions[0].error_code, ())
            .context("OffsetCommit")
    }
}

/// An idempotent producer of one topic. Its batches take the codecs in turn.
#[derive(Debug, Clone, Default)]
pub(crate) struct Producer {
    topic: String,
    transactional_id: Option<TransactionalId>,
    identity: Option<(ProducerId, i16)>,
    /// The next sequence number of each partition.
    sequences: BTreeMap<i32, i32>,
    /// The number of confirmed batches.
    pub(crate) batches: usize,
    /// The partition, the bytes and the offset of the last batch, unless its transaction has ended.
    last: Option<(i32, Bytes, i64)>,
}

impl Producer {
    pub(crate) fn new(topic: &str, transactional_id: Option<&str>) -> Self {
        Self {
            topic: topic.to_owned(),
            transactional_id: transactional_id.map(text),
            ..Self::default()
        }
    }

    /// Sends one batch. Returns its offset, unless the response has none or only a forecast.
    pub(crate) fn send(
        &mut self,
        proxies: &mut Proxies,
        partition: i32,
        records: &[Record],
    ) -> Result<Option<i64>> {
        let (id, epoch) = self.identity(proxies)?;
        let sequence = self.sequences.get(&partition).copied().unwrap_or(0);
        let numbers =
            [&id.0.to_be_bytes()[..], &epoch.to_be_bytes(), &sequence.to_be_bytes()].concat();
        let codec = Codec::ALL[(self.batches + 1) % Codec::ALL.len()];
        let mut batch = patched(&batch::encode(records, codec)?, 43, &numbers);
        if let Some(name) = &self.transactional_id {
            let topic = add_partitions_to_txn_request::AddPartitionsToTxnTopic::default();
            let topic = topic.with_name(text(&self.topic)).with_partitions(vec![partition]);
            let request = AddPartitionsToTxnRequest::default()
                .with_v3_and_below_transactional_id(name.clone())
                .with_v3_and_below_producer_id(id)
                .with_v3_and_below_producer_epoch(epoch)
                .with_v3_and_below_topics(vec![topic]);
            let results = proxies.ask(3, &request)?.results_by_topic_v3_and_below;
            answer(results[0].results_by_partition[0].partition_error_code, ())
                .context("AddPartitionsToTxn")?;
            // This attribute marks a batch as transactional.
            batch = patched(&batch, 22, &[batch[22] | 0x10]);
        }
        let offset = self.produce(proxies, partition, batch.clone())?;
        self.sequences.insert(partition, sequence + records.len() as i32);
        self.batches += 1;
        self.last = Some((partition, batch, offset.unwrap_or(-1)));
        Ok(offset)
    }

    /// Sends the last batch again, as if its response had been lost.
    pub(crate) fn repeat(&self, proxies: &mut Proxies) -> Result<()> {
        let Some((partition, batch, first)) = self.last.clone() else { return Ok(()) };
        let second = self.produce(proxies, partition, batch)?.unwrap_or(first);
        ensure!(
            first < 0 || first == second,
            "a batch of partition {partition} has the offsets {first} and {second}"
        );
        Ok(())
    }

    pub(crate) fn end_transaction(&mut self, proxies: &mut Proxies, commits: bool) -> Result<()> {
        let (id, epoch) = self.identity(proxies)?;
        let request = EndTxnRequest::default()
            .with_transactional_id(self.transactional_id.clone().unwrap_or_default())
            .with_producer_id(id)
            .with_producer_epoch(epoch);
        self.last = None;
        answer(proxies.ask(3, &request.with_committed(commits))?.error_code, ()).context("EndTxn")
    }

    fn identity(&mut self, proxies: &mut Proxies) -> Result<(ProducerId, i16)> {
        if let Some(identity) = self.identity {
            return Ok(identity);
        }
        let request =
            InitProducerIdRequest::default().with_transactional_id(self.transactional_id.clone());
        let response =
            proxies.ask(4, &request.with_transaction_timeout_ms(TRANSACTION_TIMEOUT_MS))?;
        answer(response.error_code, ()).context("InitProducerId")?;
        Ok(*self.identity.insert((response.producer_id, response.producer_epoch)))
    }

    fn produce(&self, proxies: &mut Proxies, partition: i32, batch: Bytes) -> Result<Option<i64>> {
        let request = produce_request(&self.topic, partition, batch);
        let response =
            proxies.ask(9, &request.with_transactional_id(self.transactional_id.clone()))?;
        let part = &response.responses[0].partition_responses[0];
        match answer(part.error_code, self.transactional_id.is_none().then_some(part.base_offset)) {
            Err(ResponseError::DuplicateSequenceNumber) => Ok(None),
            outcome => {
                outcome.with_context(|| format!("Produce to {partition}: {:?}", part.error_message))
            }
        }
    }
}
