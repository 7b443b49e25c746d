//! The Produce requests that a connection has received are served together, and keep their order.

use std::io::Write as _;

use bytes::Bytes;
use integration_tests::scrape;
use kafka_protocol::error::ResponseError::{CorruptMessage, InvalidRecord, RequestTimedOut};
use kafka_protocol::messages::ProduceRequest;
use protocol::kafka::batch::Record;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::client::{
    Answer, Client, answer, framed, numbered, patched, plain, produce_request, record, retry,
};
use crate::setup::Site;

const VERSION: i16 = 9;

fn receive(client: &mut Client) -> Answer<i64> {
    let response = client.receive::<ProduceRequest>(VERSION);
    let part = &response.responses[0].partition_responses[0];
    answer(part.error_code, part.base_offset)
}

/// Sends all requests with one write, and returns the first offset or the error of each.
fn exchange(client: &mut Client, requests: &[ProduceRequest]) -> Vec<Answer<i64>> {
    let bytes = Vec::from_iter(requests.iter().flat_map(|request| framed(VERSION, request)));
    let mut writer = client.stream.try_clone().unwrap();
    std::thread::scope(|scope| {
        scope.spawn(move || writer.write_all(&bytes).unwrap());
        requests.iter().filter(|request| request.acks != 0).map(|_| receive(client)).collect()
    })
}

fn single(value: i64) -> ProduceRequest {
    produce_request("t", 0, plain(&[record(value)]))
}

fn numbers(count: i64) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

#[test]
fn a_thousand_requests_share_fewer_than_a_hundred_flushes() {
    let site = Site::standalone(&[("flushDiskType", "SYNC_FLUSH")]);
    let flushes = || {
        let metrics = scrape::get(scrape::port(&site.process).unwrap(), "/metrics").unwrap();
        scrape::value(&metrics, &["ferromq_flush_time_microseconds_count"]).unwrap()
    };

    for (topic, bytes) in [("small", 10), ("large", 16 << 10)] {
        let mut client = site.client();
        retry(|| client.create(topic, 1, &[]));
        let producer = retry(|| client.producer_id());
        retry(|| client.produce(topic, 0, numbered(producer, 0)));

        let batch = plain(&[Record { value: Some(vec![b'x'; bytes].into()), ..record(0) }]);
        let request = |sequence: i32| {
            let numbers = [&producer.to_be_bytes()[..], &[0, 0], &sequence.to_be_bytes()].concat();
            produce_request(topic, 0, patched(&batch, 43, &numbers))
        };
        let requests = Vec::from_iter((1..=1000).map(request));

        let before = flushes();
        assert_eq!(exchange(&mut client, &requests), Vec::from_iter((1..=1000).map(Ok)));
        let count = flushes() - before;
        assert!((1.0..100.0).contains(&count), "{count} flushes for {topic} requests");
    }
}

#[test]
fn requests_for_several_broker_groups_keep_the_order_of_each_partition() {
    const PARTITIONS: usize = 8;
    let seed = rand::random();
    println!("seed {seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let site = Site::cluster(2, 1);
    site.shell.ok("topic create t --queues 4", "");
    let mut client = site.client();
    let producer = retry(|| client.producer_id());
    for partition in 0..PARTITIONS as i32 {
        retry(|| client.produce("t", partition, numbered(producer, 0)));
    }

    let mut ends = [1; PARTITIONS];
    let mut requests = Vec::new();
    let mut expected = Vec::new();
    for _ in 0..2500 {
        let partition = random.random_range(0..PARTITIONS);
        // One batch in ten is a repetition.
        let sequence = ends[partition] - i32::from(random.random_ratio(1, 10));
        requests.push(produce_request("t", partition as i32, numbered(producer, sequence)));
        expected.push(Ok(i64::from(sequence)));
        ends[partition] = sequence + 1;
    }

    assert_eq!(exchange(&mut client, &requests), expected);
    for (partition, end) in (0..).zip(ends) {
        assert_eq!(client.values("t", partition), numbers(end.into()));
    }
}

#[test]
fn a_refused_request_keeps_its_place_among_the_responses() {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    retry(|| client.create("t", 2, &[]));
    retry(|| client.produce("t", 0, plain(&[record(0)])));

    let invalid = produce_request("t", 0, Bytes::from("no batch"));
    let requests = [single(1), invalid, single(2).with_acks(0), single(3)];
    assert_eq!(exchange(&mut client, &requests), [Ok(1), Err(InvalidRecord), Ok(3)]);

    // Clients repeat this batch, so the next one of its partition must not overtake it.
    let mut corrupt = plain(&[record(4)]).to_vec();
    corrupt[30] ^= 1;
    let other = produce_request("t", 1, plain(&[record(0)]));
    let answers =
        exchange(&mut client, &[produce_request("t", 0, corrupt.into()), single(5), other]);
    assert_eq!((answers[0], answers[2]), (Err(CorruptMessage), Ok(0)));
    assert!(answers[1].is_err_and(|error| error.is_retriable()), "{answers:?}");

    // A request that cannot be decoded closes the connection behind the earlier responses.
    let malformed = b"\0\0\0\x0a\0\0\0\x03\0\0\0\x01\0\0";
    client.stream.write_all(&[&framed(VERSION, &single(4))[..], malformed].concat()).unwrap();
    assert_eq!(receive(&mut client), Ok(4));
    assert!(client.is_closed());
    assert_eq!(site.client().values("t", 0), numbers(5));
}

#[test]
fn throttled_requests_are_stored_in_their_order_or_fail_from_one_on() {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    retry(|| client.create("t", 1, &[]));
    retry(|| client.produce("t", 0, plain(&[record(0)])));
    site.shell.ok("cluster quota create Topic:t --messages 40", "");

    let acks = |value| if value % 3 == 1 { 0 } else { -1 };
    let requests = Vec::from_iter((1..=60).map(|value| single(value).with_acks(acks(value))));
    let expected = Vec::from_iter((1..=60).filter(|value| acks(*value) != 0).map(Ok));
    assert_eq!(exchange(&mut client, &requests), expected);
    assert_eq!(client.values("t", 0), numbers(61));

    // This batch uses up the quota for many seconds.
    retry(|| client.produce("t", 0, plain(&vec![record(0); 2000])));
    let answers = exchange(&mut client, &[single(1).with_timeout_ms(100), single(2)]);
    assert_eq!(answers[0], Err(RequestTimedOut));
    assert!(answers[1].is_err_and(|error| error.is_retriable()), "{answers:?}");
    assert_eq!(client.offset("t", 0, -1), Ok(2061));
}
