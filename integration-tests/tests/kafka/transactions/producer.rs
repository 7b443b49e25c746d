//! A transactional producer that sends single requests.

use std::collections::BTreeMap;

use bytes::Bytes;
use integration_tests::cluster::wait_until;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::*;
use protocol::kafka::batch::Record;

use crate::client::{Answer, Client, answer, patched, plain, produce_request, record, text};
use crate::groups::{Member, OUTSIDER};

pub(crate) struct Producer {
    pub(crate) client: Client,
    pub(crate) name: String,
    pub(crate) id: (i64, i16),
    pub(crate) sequences: BTreeMap<(String, i32), i32>,
}

/// Repeats a request while its error is temporary.
#[track_caller]
pub(crate) fn settled<T>(mut request: impl FnMut() -> Answer<T>) -> Answer<T> {
    let repeats =
        |it: &ResponseError| it.is_retriable() || *it == ResponseError::ConcurrentTransactions;
    wait_until("a final answer", || Some(request()).filter(|it| !it.as_ref().is_err_and(repeats)))
}

impl Producer {
    /// Continues with a known id and epoch, as Flink does after a restart.
    pub(crate) fn resume(client: Client, name: &str, id: (i64, i16)) -> Self {
        Self { client, name: name.to_owned(), id, sequences: BTreeMap::new() }
    }

    pub(crate) fn start(client: Client, name: &str) -> Self {
        let mut producer = Self::resume(client, name, (-1, -1));
        producer.init(3_600_000).unwrap();
        producer
    }

    /// Returns the new epoch.
    pub(crate) fn init(&mut self, timeout_ms: i32) -> Answer<i16> {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(text(&self.name)))
            .with_transaction_timeout_ms(timeout_ms)
            .with_producer_id(self.id.0.into())
            .with_producer_epoch(self.id.1);
        self.id = settled(|| {
            let it = self.client.ask(5, &request);
            answer(it.error_code, (it.producer_id.0, it.producer_epoch))
        })?;
        self.sequences.clear();
        Ok(self.id.1)
    }

    pub(crate) fn add(&mut self, topic: &str, partition: i32) -> Answer<()> {
        let topic = add_partitions_to_txn_request::AddPartitionsToTxnTopic::default()
            .with_name(text(topic));
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(text(&self.name))
            .with_v3_and_below_producer_id(self.id.0.into())
            .with_v3_and_below_producer_epoch(self.id.1)
            .with_v3_and_below_topics(vec![topic.with_partitions(vec![partition])]);
        settled(|| {
            let topics = self.client.ask(3, &request).results_by_topic_v3_and_below;
            answer(topics[0].results_by_partition[0].partition_error_code, ())
        })
    }

    pub(crate) fn produce(&mut self, topic: &str, partition: i32, batch: &Bytes) -> Answer<i64> {
        let sequence = self.sequences.entry((topic.to_owned(), partition)).or_default();
        let numbers =
            [&self.id.0.to_be_bytes()[..], &self.id.1.to_be_bytes(), &sequence.to_be_bytes()]
                .concat();
        let marked =
            patched(batch, 22, &[&[batch[22] | 0x10], &batch[23..43], &numbers[..]].concat());
        let request =
            produce_request(topic, partition, marked).with_transactional_id(Some(text(&self.name)));
        let offset = settled(|| {
            let part = &self.client.ask(9, &request).responses[0].partition_responses[0];
            answer(part.error_code, part.base_offset)
        })?;
        *sequence += i32::from_be_bytes(batch[57..61].try_into().unwrap());
        Ok(offset)
    }

    #[track_caller]
    pub(crate) fn send(&mut self, topic: &str, partition: i32, value: impl ToString) -> i64 {
        self.add(topic, partition).unwrap();
        self.produce(topic, partition, &plain(&[record(value)])).unwrap()
    }

    /// Adds the offset of the group `g` in partition 0, with the metadata `note`.
    pub(crate) fn offset_as(&mut self, member: &Member, topic: &str, offset: i64) -> Answer<()> {
        let request = AddOffsetsToTxnRequest::default()
            .with_transactional_id(text(&self.name))
            .with_producer_id(self.id.0.into())
            .with_producer_epoch(self.id.1)
            .with_group_id(text("g"));
        let added = settled(|| answer(self.client.ask(4, &request).error_code, ()));
        let request = self.offset_request(member, topic, offset);
        let sent =
            settled(|| answer(self.client.ask(4, &request).topics[0].partitions[0].error_code, ()));
        assert!(added.is_ok() || added == sent, "{added:?}, {sent:?}");
        sent
    }

    pub(crate) fn offset_request(
        &self,
        member: &Member,
        topic: &str,
        offset: i64,
    ) -> TxnOffsetCommitRequest {
        let part = txn_offset_commit_request::TxnOffsetCommitRequestPartition::default();
        let part = part.with_committed_offset(offset).with_committed_metadata(Some(text("note")));
        let topic = txn_offset_commit_request::TxnOffsetCommitRequestTopic::default()
            .with_name(text(topic));
        TxnOffsetCommitRequest::default()
            .with_transactional_id(text(&self.name))
            .with_producer_id(self.id.0.into())
            .with_producer_epoch(self.id.1)
            .with_group_id(text("g"))
            .with_member_id(text(&member.0))
            .with_generation_id_or_member_epoch(member.1)
            .with_topics(vec![topic.with_partitions(vec![part])])
    }

    #[track_caller]
    pub(crate) fn offset(&mut self, topic: &str, offset: i64) {
        self.offset_as(OUTSIDER, topic, offset).unwrap();
    }

    pub(crate) fn end_request(&self, commits: bool) -> EndTxnRequest {
        EndTxnRequest::default()
            .with_transactional_id(text(&self.name))
            .with_producer_id(self.id.0.into())
            .with_producer_epoch(self.id.1)
            .with_committed(commits)
    }

    pub(crate) fn end(&mut self, commits: bool) -> Answer<()> {
        let request = self.end_request(commits);
        settled(|| answer(self.client.ask(4, &request).error_code, ()))
    }

    pub(crate) fn state(&mut self) -> Answer<String> {
        let request =
            DescribeTransactionsRequest::default().with_transactional_ids(vec![text(&self.name)]);
        settled(|| {
            let it = &self.client.call(0, &request).transaction_states[0];
            answer(it.error_code, it.transaction_state.to_string())
        })
    }
}

impl Client {
    /// The producers with an open transaction in partition 0.
    pub(crate) fn producers(&mut self, topic: &str) -> Answer<Vec<i64>> {
        let topic = describe_producers_request::TopicRequest::default().with_name(text(topic));
        let request = DescribeProducersRequest::default()
            .with_topics(vec![topic.with_partition_indexes(vec![0])]);
        let it = &self.call(0, &request).topics[0].partitions[0];
        answer(it.error_code, it.active_producers.iter().map(|it| it.producer_id.0).collect())
    }

    pub(crate) fn transactions(&mut self, state: &str) -> Vec<String> {
        let response =
            self.call(0, &ListTransactionsRequest::default().with_state_filters(vec![text(state)]));
        assert_eq!(response.error_code, 0);
        response.transaction_states.iter().map(|it| it.transactional_id.to_string()).collect()
    }

    pub(crate) fn stable_offset(&mut self, topic: &str) -> Answer<i64> {
        let topic = offset_fetch_request::OffsetFetchRequestTopic::default().with_name(text(topic));
        let request =
            OffsetFetchRequest::default().with_group_id(text("g")).with_require_stable(true);
        let response =
            self.call(7, &request.with_topics(Some(vec![topic.with_partition_indexes(vec![0])])));
        let it = &answer(response.error_code, response.topics)?[0].partitions[0];
        answer(it.error_code, it.committed_offset)
    }
}

/// A record with a key, and a value of this size.
pub(crate) fn sized(key: impl ToString, bytes: usize) -> Record {
    Record { value: Some(vec![b'x'; bytes].into()), ..record(key) }
}
