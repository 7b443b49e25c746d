//! A member of a share group that sends single requests, and needs no heartbeat. The record table
//! and the harness include this file. The harness uses the `try_` methods, which do not panic.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::Buf as _;
use integration_tests::cluster::wait_until;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::share_acknowledge_request as acknowledge;
use kafka_protocol::messages::share_fetch_request::{self as fetch, FetchPartition, FetchTopic};
use kafka_protocol::messages::{
    MetadataRequest, ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest,
    ShareFetchResponse, metadata_request,
};
use kafka_protocol::protocol::{Decodable as _, Encodable as _};
use protocol::kafka::batch::{Batch, Record};

use super::client::{Answer, Client, answer, retry, text};

pub(crate) const MEMBER: &str = "reader";
/// The epoch with which a member closes its session, or leaves its group.
pub(crate) const LAST_EPOCH: i32 = -1;

pub(crate) const GAP: i8 = 0;
pub(crate) const ACCEPT: i8 = 1;
pub(crate) const RELEASE: i8 = 2;
pub(crate) const REJECT: i8 = 3;
pub(crate) const RENEW: i8 = 4;

pub(crate) struct Member {
    pub(crate) client: Client,
    pub(crate) group: String,
    pub(crate) epoch: i32,
    pub(crate) records_max: i32,
    /// The topic with the partitions that every fetch names.
    pub(crate) topic: FetchTopic,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Delivery {
    pub(crate) partition: i32,
    /// The first delivery is 1.
    pub(crate) number: i16,
    pub(crate) record: Record,
}

impl Delivery {
    pub(crate) fn value(&self) -> String {
        String::from_utf8(self.record.value.clone().unwrap().into()).unwrap()
    }
}

/// Shows each delivery as its value and its number, such as `a#2`.
pub(crate) fn shown(deliveries: &[Delivery]) -> String {
    let show = |delivery: &Delivery| format!("{}#{}", delivery.value(), delivery.number);
    Vec::from_iter(deliveries.iter().map(show)).join(" ")
}

/// Keeps the code of an error, so that it can be compared or repeated. Other errors panic.
#[track_caller]
pub(crate) fn coded<T>(outcome: Result<T>) -> Answer<T> {
    outcome.map_err(|error| error.downcast::<ResponseError>().unwrap())
}

/// The records of a response, which must be exactly those that it lists as acquired. An error
/// counts only if there are none.
pub(crate) fn deliveries(response: &ShareFetchResponse) -> Result<Vec<Delivery>> {
    let mut partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let mut all = Vec::new();
    for data in partitions.clone() {
        let mut bytes = data.records.clone().context("the records are null")?;
        let mut records = Vec::new();
        while let Some(batch) = Batch::split(&mut bytes)? {
            for record in batch.records()? {
                records.push(record?);
            }
        }

        let mut acquired = Vec::new();
        for range in &data.acquired_records {
            let offsets = range.first_offset..=range.last_offset;
            acquired.extend(offsets.map(|offset| (offset, range.delivery_count)));
        }
        let offsets = Vec::from_iter(records.iter().map(|record| record.offset));
        ensure!(
            offsets.is_sorted_by(|one, next| one < next)
                && offsets.iter().eq(acquired.iter().map(|(offset, _)| offset)),
            "the response has the offsets {offsets:?}, and lists {acquired:?} as acquired"
        );

        let partition = data.partition_index;
        let delivery = |(record, (_, number))| Delivery { partition, number, record };
        all.extend(records.into_iter().zip(acquired).map(delivery));
    }

    answer(response.error_code, ())?;
    if all.is_empty() {
        partitions.try_for_each(|data| answer(data.error_code, ()))?;
    }
    Ok(all)
}

impl Member {
    /// A member that fetches all partitions. Its first fetch opens its session.
    pub(crate) fn new(mut client: Client, group: &str, topic: &str) -> Self {
        let topic = Self::look_up(&mut client, topic);
        Self::of_partitions(client, group, topic)
    }

    pub(crate) fn of_partitions(client: Client, group: &str, topic: FetchTopic) -> Self {
        Self { client, group: group.to_owned(), epoch: 0, records_max: 500, topic }
    }

    pub(crate) fn look_up(client: &mut Client, name: &str) -> FetchTopic {
        let topic = metadata_request::MetadataRequestTopic::default().with_name(Some(text(name)));
        let request = MetadataRequest::default().with_topics(Some(vec![topic]));
        let found = retry(|| {
            let found = client.call(12, &request).topics.remove(0);
            answer(found.error_code, found)
        });

        let indexes = 0..found.partitions.len() as i32;
        let partitions = indexes.map(|index| FetchPartition::default().with_partition_index(index));
        FetchTopic::default().with_topic_id(found.topic_id).with_partitions(partitions.collect())
    }

    fn next_epoch(&mut self) -> i32 {
        self.epoch += 1;
        self.epoch - 1
    }

    /// The next fetch of the session, which also accepts some records.
    pub(crate) fn request(&mut self, wait: Duration, accepted: &[Delivery]) -> ShareFetchRequest {
        let mut topic = self.topic.clone();
        for Delivery { partition, record, .. } in accepted {
            let batch = fetch::AcknowledgementBatch::default()
                .with_first_offset(record.offset)
                .with_last_offset(record.offset)
                .with_acknowledge_types(vec![ACCEPT]);
            let own = topic.partitions.iter_mut().find(|own| own.partition_index == *partition);
            own.unwrap().acknowledgement_batches.push(batch);
        }

        ShareFetchRequest::default()
            .with_group_id(Some(text(&self.group)))
            .with_member_id(Some(text(MEMBER)))
            .with_share_session_epoch(self.next_epoch())
            .with_max_wait_ms(wait.as_millis() as i32)
            .with_max_records(self.records_max)
            .with_topics(vec![topic])
    }

    pub(crate) fn fetch(&mut self, wait: Duration) -> Answer<Vec<Delivery>> {
        coded(self.try_fetch(wait))
    }

    pub(crate) fn try_fetch(&mut self, wait: Duration) -> Result<Vec<Delivery>> {
        let request = self.request(wait, &[]);
        let response = self.client.try_call(1, &request)?;
        if response.error_code != 0 {
            self.epoch = 0;
        }
        deliveries(&response).context("ShareFetch")
    }

    /// The records that are available now.
    #[track_caller]
    pub(crate) fn available(&mut self) -> Vec<Delivery> {
        retry(|| self.fetch(Duration::ZERO))
    }

    /// Starts a fetch that waits longer than any test, for [`Self::arrived`].
    pub(crate) fn begin_waiting(&mut self) {
        let request = self.request(Duration::from_secs(30), &[]);
        self.client.send(1, &request);
    }

    pub(crate) fn arrived(&mut self) -> Vec<Delivery> {
        deliveries(&self.client.receive::<ShareFetchRequest>(1)).unwrap()
    }

    /// Fetches until it holds at least `count` more records.
    #[track_caller]
    pub(crate) fn take(&mut self, count: usize) -> Vec<Delivery> {
        let mut all = Vec::new();
        wait_until(&format!("{count} records"), || {
            all.extend(retry(|| self.fetch(Duration::from_millis(200))));
            all.len() >= count
        });
        all
    }

    /// Acknowledges each delivery with the same type.
    pub(crate) fn settle(&mut self, deliveries: &[Delivery], kind: i8) -> Answer<()> {
        coded(self.try_settle(deliveries, kind))
    }

    pub(crate) fn try_settle(&mut self, deliveries: &[Delivery], kind: i8) -> Result<()> {
        let mut sorted = deliveries.to_vec();
        sorted.sort_by_key(|delivery| (delivery.partition, delivery.record.offset));
        for same in sorted.chunk_by(|one, next| one.partition == next.partition) {
            let batches = same.iter().map(|one| (one.record.offset, one.record.offset, vec![kind]));
            self.try_acknowledge(same[0].partition, batches.collect())?;
        }
        Ok(())
    }

    /// Sends batches, each with its first offset, its last offset and its types. Only a request
    /// that renews has version 2.
    pub(crate) fn acknowledge(
        &mut self,
        partition: i32,
        batches: Vec<(i64, i64, Vec<i8>)>,
    ) -> Answer<()> {
        coded(self.try_acknowledge(partition, batches))
    }

    fn try_acknowledge(&mut self, partition: i32, batches: Vec<(i64, i64, Vec<i8>)>) -> Result<()> {
        let renews = batches.iter().any(|(.., types)| types.contains(&RENEW));
        let request = self.acknowledgement(partition, batches);
        let response =
            if renews { self.renew(&request) } else { self.client.try_call(1, &request)? };
        answer(response.error_code, ())
            .and_then(|()| answer(response.responses[0].partitions[0].error_code, ()))
            .context("ShareAcknowledge")
    }

    /// Ends the session, if it is open. This releases the records that it holds.
    pub(crate) fn try_close(&mut self) -> Result<()> {
        if self.epoch > 0 {
            let request = self.empty_acknowledgement().with_share_session_epoch(LAST_EPOCH);
            let response = self.client.try_call(1, &request)?;
            answer(response.error_code, ()).context("ShareAcknowledge")?;
            self.epoch = 0;
        }
        Ok(())
    }

    pub(crate) fn acknowledgement(
        &mut self,
        partition: i32,
        batches: Vec<(i64, i64, Vec<i8>)>,
    ) -> ShareAcknowledgeRequest {
        let batch = |(first, last, types)| {
            acknowledge::AcknowledgementBatch::default()
                .with_first_offset(first)
                .with_last_offset(last)
                .with_acknowledge_types(types)
        };
        let partition = acknowledge::AcknowledgePartition::default()
            .with_partition_index(partition)
            .with_acknowledgement_batches(batches.into_iter().map(batch).collect());
        let topic = acknowledge::AcknowledgeTopic::default().with_topic_id(self.topic.topic_id);
        self.empty_acknowledgement().with_topics(vec![topic.with_partitions(vec![partition])])
    }

    fn empty_acknowledgement(&mut self) -> ShareAcknowledgeRequest {
        ShareAcknowledgeRequest::default()
            .with_group_id(Some(text(&self.group)))
            .with_member_id(Some(text(MEMBER)))
            .with_share_session_epoch(self.next_epoch())
    }

    /// `kafka-protocol` lacks version 2, which has one more field in each direction.
    fn renew(&mut self, request: &ShareAcknowledgeRequest) -> ShareAcknowledgeResponse {
        let mut body = Vec::new();
        request.encode(&mut body, 1).unwrap();
        let is_renewal_at = 1 + self.group.len() + 1 + MEMBER.len() + 4;
        body.insert(is_renewal_at, 1);
        let header = [0, 79, 0, 2, 0, 0, 0, 7, 0, 0, 0];
        self.client.write_frame(&[&header[..], &body].concat()).unwrap();

        // The header, the throttle time and an empty error come before the duration of a lock.
        let mut rest = self.client.read_frame().unwrap();
        let before = rest.split_to(12);
        assert!(rest.get_i32() >= 1000, "{before:?}");
        let version_1 = [&before[5..], &rest[..]].concat();
        ShareAcknowledgeResponse::decode(&mut &version_1[..], 1).unwrap()
    }
}
