//! Consumers get the batches of producers as they were sent, also beside other messages.

use std::ops::Range;

use bytes::Bytes;
use integration_tests::cluster::wait_until;
use kafka_protocol::error::ResponseError::InvalidConfig;
use kafka_protocol::messages::FetchRequest;
use protocol::kafka::batch::{self, Batch, Record};
use protocol::kafka::codec::Codec;
use remoting::clock;

use crate::client::{
    Client, answer, decode, fetch_request, patched, produce_request, record, retry,
};
use crate::setup::Site;

/// Each record has its offset as its time.
fn records(offsets: Range<i64>) -> Vec<Record> {
    let value = |offset| format!(r#"{{"order":{offset},"text":"{}"}}"#, "abc ".repeat(40));
    offsets.map(|offset| Record { offset, time_ms: offset, ..record(value(offset)) }).collect()
}

fn encoded(offsets: Range<i64>, codec: Codec) -> Bytes {
    batch::encode(&records(offsets), codec).unwrap()
}

/// A batch as a consumer gets it from this offset.
fn placed(batch: &[u8], offset: i64) -> Bytes {
    [&offset.to_be_bytes()[..], &batch[8..]].concat().into()
}

fn codec(batch: &[u8]) -> Codec {
    Codec::ALL[usize::from(batch[22] & 7)]
}

/// The batches of each partition in a response.
fn batches(client: &mut Client, version: i16, request: &FetchRequest) -> Vec<Vec<Bytes>> {
    let split = |mut bytes: Bytes| {
        Vec::from_iter(std::iter::from_fn(|| Some(bytes.split_to(Batch::whole_length(&bytes)?))))
    };
    retry(|| {
        let parts = client.call(version, request).responses.remove(0).partitions.into_iter();
        parts.map(|part| answer(part.error_code, split(part.records.unwrap()))).collect()
    })
}

fn fetch(client: &mut Client, topic: &str, offset: i64) -> Vec<Bytes> {
    batches(client, 12, &fetch_request(topic, &[(0, offset)])).remove(0)
}

fn check_batches_return_as_sent(site: &Site) {
    let mut client = site.client();
    retry(|| client.create("t", 1, &[]));
    let producer = retry(|| client.producer_id());

    // Small batches are copied into the response, and large ones are not.
    let mut sent = Vec::new();
    let mut end = 0;
    for (codec, count) in Codec::ALL.into_iter().flat_map(|codec| [(codec, 1), (codec, 700)]) {
        let numbers = [&producer.to_be_bytes()[..], &[0, 0], &(end as i32).to_be_bytes()].concat();
        let batch = patched(&encoded(end..end + count, codec), 43, &numbers);
        assert_eq!(retry(|| client.produce("t", 0, batch.clone())), end);
        sent.push(placed(&batch, end));
        end += count;
    }

    for isolation in [0, 1] {
        let request = fetch_request("t", &[(0, 0)]).with_isolation_level(isolation);
        assert!(batches(&mut client, 12, &request)[0] == sent, "isolation level {isolation}");
    }

    // Clients with these versions cannot decode zstd.
    for version in [4, 9] {
        let request = fetch_request("t", &[(0, 0)]);
        let fetched = batches(&mut client, version, &request).remove(0);
        assert!(fetched[..8] == sent[..8]);
        assert_eq!([codec(&fetched[8]), codec(&fetched[9])], [Codec::None; 2]);
        let response = client.call(version, &request);
        assert!(decode(&response.responses[0].partitions[0]).0 == records(0..end));
    }
}

#[test]
fn a_consumer_gets_the_bytes_that_the_producer_has_sent() {
    check_batches_return_as_sent(&Site::standalone(&[]));
}

#[test]
fn a_consumer_gets_the_same_bytes_through_a_separate_proxy() {
    check_batches_return_as_sent(&Site::cluster(1, 1));
}

#[test]
fn a_batch_stays_whole_unless_a_deletion_has_cut_it() {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    retry(|| client.create("t", 2, &[]));
    let sent = [0, 10, 20].map(|first| placed(&encoded(first..first + 10, Codec::Lz4), first));
    for (partition, batch) in
        [0, 1].into_iter().flat_map(|it| sent.clone().map(|batch| (it, batch)))
    {
        retry(|| client.produce("t", partition, batch.clone()));
    }

    assert_eq!(fetch(&mut client, "t", 19), sent[1..]);
    // Only the first batch of a response may exceed a limit.
    let both = fetch_request("t", &[(0, 5), (1, 5)]);
    let tight = both.clone().with_max_bytes(1);
    assert_eq!(batches(&mut client, 12, &tight), [&sent[..1], &sent[..0]]);
    let mut narrow = both;
    narrow.topics[0].partitions.iter_mut().for_each(|part| part.partition_max_bytes = 1);
    assert_eq!(batches(&mut client, 12, &narrow), [&sent[..1], &sent[..0]]);

    assert_eq!(retry(|| client.purge("t", 14)), 14);
    let response = client.call(12, &fetch_request("t", &[(0, 14)]));
    assert_eq!(decode(&response.responses[0].partitions[0]).0, records(14..30));
    assert_eq!(fetch(&mut client, "t", 20), sent[2..]);
    for (time_ms, offset) in [(-2, 14), (0, 14), (17, 17), (25, 25), (30, -1), (-3, 29)] {
        assert_eq!(client.offset("t", 0, time_ms), Ok(offset), "{time_ms}");
    }
}

#[test]
fn one_response_has_more_records_than_a_broker_examines_at_once() {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    retry(|| client.create("t", 1, &[]));
    let batch = batch::encode(&vec![record(1); 10_000], Codec::Zstd).unwrap();
    for _ in 0..4 {
        retry(|| client.produce("t", 0, batch.clone()));
    }
    assert_eq!(fetch(&mut client, "t", 0).len(), 4);
}

#[test]
fn batches_and_messages_of_one_partition_share_a_response() {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    retry(|| client.create("t", 1, &[]));
    assert_eq!(client.setting(2, "t", "kafka.storage").unwrap(), "batches");
    assert_eq!(client.set("t", "kafka.storage", "files"), Err(InvalidConfig));

    let sent = [0, 3, 6, 9].map(|first| encoded(first..first + 3, Codec::Zstd));
    for (batch, storage) in sent.iter().zip(["messages", "batches", "messages", "batches"]) {
        retry(|| client.set("t", "kafka.storage", storage));
        assert_eq!(client.setting(2, "t", "kafka.storage").unwrap(), storage);
        retry(|| client.produce("t", 0, batch.clone()));
    }
    site.shell.ok("pub t last", "");

    let fetched = fetch(&mut client, "t", 0);
    let converted = |first: i64| placed(&encoded(first..first + 3, Codec::None), first);
    assert_eq!(
        fetched[..4],
        [converted(0), placed(&sent[1], 3), converted(6), placed(&sent[3], 9)]
    );
    assert_eq!(fetched.len(), 5);
    assert_eq!(client.values("t", 0)[12], "last");
    for time_ms in 0..12 {
        assert_eq!(client.offset("t", 0, time_ms), Ok(time_ms));
    }

    retry(|| client.create("keys", 1, &[("cleanup.policy", "compact")]));
    assert_eq!(client.setting(2, "keys", "kafka.storage").unwrap(), "messages");
}

#[test]
fn the_codec_of_a_topic_replaces_that_of_the_producer() {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    retry(|| client.create("usual", 1, &[]));
    assert_eq!(client.setting(2, "usual", "compression.type").unwrap(), "producer");

    for (topic, expected) in [("uncompressed", Codec::None), ("zstd", Codec::Zstd)] {
        retry(|| client.create(topic, 1, &[("compression.type", topic)]));
        for (first, codec) in (0..).step_by(100).zip(Codec::ALL) {
            retry(|| client.produce(topic, 0, encoded(first..first + 100, codec)));
        }

        let codecs = Vec::from_iter(fetch(&mut client, topic, 0).iter().map(|batch| codec(batch)));
        assert_eq!(codecs, [expected; 5]);
        assert!(client.read(topic, 0, 0) == Ok(records(0..500)), "{topic}");
    }
}

#[test]
fn a_batch_keeps_the_type_of_timestamp_with_which_it_was_stored() {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    retry(|| client.create("t", 1, &[]));
    retry(|| client.produce("t", 0, encoded(0..2, Codec::Lz4)));

    retry(|| client.set("t", "message.timestamp.type", "LogAppendTime"));
    let before_ms = clock::now_ms();
    let request = produce_request("t", 0, encoded(0..2, Codec::Lz4));
    let (offset, time_ms) = wait_until("an append time", || {
        let part = client.call(9, &request).responses.remove(0).partition_responses.remove(0);
        (part.log_append_time_ms >= 0).then_some((part.base_offset, part.log_append_time_ms))
    });
    assert!(time_ms >= before_ms);
    retry(|| client.set("t", "message.timestamp.type", "CreateTime"));

    let times = Vec::from_iter(client.read("t", 0, 0).unwrap().iter().map(|it| it.time_ms));
    assert_eq!((&times[..2], &times[offset as usize..]), (&[0, 1][..], &[time_ms; 2][..]));
    assert_eq!(client.offset("t", 0, before_ms), Ok(offset));
}
