//! Records come back unchanged, and are ordinary messages for everything else.

use std::collections::BTreeSet;

use bytes::Bytes;
use integration_tests::cluster::wait_until;
use integration_tests::wire::Wire;
use integration_tests::{ask, scrape, shell};
use kafka_protocol::error::ResponseError::*;
use kafka_protocol::messages::FetchRequest;
use protocol::fields::Sink as _;
use protocol::header::topic::CreateTopic;
use protocol::kafka::batch::{self, Record};
use protocol::kafka::codec::Codec;
use protocol::message::BatchEntry;
use protocol::properties::RESERVED;
use protocol::request::RequestCode;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use remoting::clock;

use crate::client::{Client, decode, fetch_request, plain, produce_request, record, retry};
use crate::setup::Site;

fn field(random: &mut StdRng) -> Option<Bytes> {
    const TEXTS: &str = "|a|a|3|true| a|a b|grüße|a\u{1}b\u{2}|base64:YQ==|sha256:00|TAGS|KAFKA|KAFKA_HEADERS|\
                         __SHARDINGKEY|__LITE_TOPIC|INNER_MULTI_DISPATCH|EXPECTED_KEY_OFFSET";
    Some(match random.random_range(0..40) {
        0..4 => return None,
        4 => vec![b'x'; random.random_range(8190..8195)].into(),
        5 => vec![random.random::<u8>(); random.random_range(8000..40_000)].into(),
        6 => protocol::kafka::EMPTY_BODY.into(),
        7..12 => Bytes::from(*RESERVED.choose(random).unwrap()),
        12..20 => (0..random.random_range(1..20)).map(|_| random.random::<u8>()).collect(),
        _ => Bytes::from(*Vec::from_iter(TEXTS.split('|')).choose(random).unwrap()),
    })
}

fn random_record(random: &mut StdRng, offset: i64) -> Record {
    let time_ms = *[-1, 0, 1, 1_790_000_000_000, 1 << 60].choose(random).unwrap();
    let key = field(random);
    let value = field(random);
    let count = random.random_range(0..6);
    let headers = (0..count).map(|_| (field(random).unwrap_or_default(), field(random))).collect();
    Record { offset, time_ms, key, value, headers }
}

#[test]
fn random_records_return_byte_for_byte_with_every_codec() {
    let seed =
        std::env::var("FERROMQ_SEED").map_or_else(|_| rand::random(), |it| it.parse().unwrap());
    println!("FERROMQ_SEED={seed}");
    let site = Site::standalone(&[]);
    let mut random = StdRng::seed_from_u64(seed);
    let mut client = site.client();
    retry(|| client.create("plain", 1, &[]));
    client.create("packed", 1, &[("compression.type", "lz4")]).unwrap();
    client.create("compacted", 1, &[("cleanup.policy", "compact")]).unwrap();
    client.create("messages", 1, &[("kafka.storage", "messages")]).unwrap();
    site.shell.ok("topic create ordered --kind fifo --queues 1", "");
    for topic in ["plain", "packed", "compacted", "messages", "ordered"] {
        let mut sent = Vec::from_iter((0..300).map(|offset| random_record(&mut random, offset)));
        for record in sent.iter_mut().filter(|_| topic == "compacted") {
            record.key.get_or_insert_default();
        }
        for (part, codec) in sent.chunks(60).zip(Codec::ALL) {
            let batch = batch::encode(part, codec).unwrap();
            assert_eq!(retry(|| client.produce(topic, 0, batch.clone())), part[0].offset);
        }
        let read = client.read(topic, 0, 7).unwrap();
        assert_eq!(read.len(), 293, "{topic}");
        read.iter().zip(&sent[7..]).for_each(|(read, sent)| assert_eq!(read, sent, "{topic}"));
    }
}

#[test]
fn each_protocol_reads_the_messages_of_the_other() {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    let shell = site.shell;
    retry(|| client.create("shop.orders", 1, &[]));
    let tag = (Bytes::from("TAGS"), Some(Bytes::from("paid")));
    let tagged = Record { headers: vec![tag.clone()], ..record("hat") };
    client.produce("shop.orders", 0, plain(&[tagged, record("coat")])).unwrap();
    assert_eq!(shell.ok("sub shop%orders --since start --no-follow --tags paid", ""), "hat\n");

    shell.ok("pub shop%orders --tag paid -k order-7 shoe", "");
    let read = &client.read("shop.orders", 0, 2).unwrap()[0];
    assert_eq!((&read.key, &read.value), (&Some("order-7".into()), &Some("shoe".into())));
    assert_eq!((read.headers.len(), &read.headers[0]), (2, &tag), "{read:?}");
    assert_eq!(read.headers[1].0, "UNIQ_KEY");

    let metrics = scrape::get(scrape::port(&site.process).unwrap(), "/metrics").unwrap();
    let value = |parts: &[&str]| scrape::value(&metrics, parts);
    assert_eq!(value(&["ferromq_kafka_request_time_microseconds_count", "\"Produce\""]), Some(1.0));
    assert_eq!(value(&["rocketmq_messages_in_total", "shop%orders"]), Some(3.0));
}

#[test]
fn every_record_gets_its_own_message_id() {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    retry(|| client.create("t", 1, &[]));
    for count in [1, 129, 70] {
        client.produce("t", 0, plain(&vec![record(1); count])).unwrap();
    }
    let printed = site.shell.ok("sub t --since start --no-follow -o json", "");
    let id =
        |line: &str| serde_json::from_str::<serde_json::Value>(line).unwrap()["id"].to_string();
    assert_eq!(BTreeSet::from_iter(printed.lines().map(id)).len(), 200);
}

#[test]
fn a_flow_reads_records_and_its_output_and_delayed_messages_are_records() {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    for topic in ["shop.orders", "shop.totals"] {
        retry(|| client.create(topic, 1, &[]));
    }
    client.produce("shop.orders", 0, plain(&[record(r#"{"id":"a","total":1}"#)])).unwrap();
    let delayed = r#"{"id":"b","total":2}"#;
    site.shell.ok(&format!("pub shop%orders --delay 1s {delayed}"), "");
    site.shell.apply(
        r#"{"flows": [{"name": "totals", "steps": [{"map": {"sum": "$.data.total"}}],
            "source": {"type": "rocketmq", "config": {"topic": "shop%orders", "start": "earliest"}},
            "targets": [{"name": "out", "type": "rocketmq", "config": {"topic": "shop%totals"}}]}]}"#,
    );
    wait_until("the output", || client.offset("shop.totals", 0, -1) == Ok(2));
    assert_eq!(client.values("shop.totals", 0), [r#"{"sum":1}"#, r#"{"sum":2}"#]);
    let read = &client.read("shop.orders", 0, 1).unwrap()[0];
    let names = Vec::from_iter(read.headers.iter().map(|it| it.0.clone()));
    assert_eq!((&read.value, names), (&Some(delayed.into()), vec![Bytes::from("UNIQ_KEY")]));
}

#[test]
fn a_fetch_waits_for_the_first_record_and_keeps_to_its_limit() {
    let site = Site::standalone(&[]);
    let mut reader = site.client();
    let mut writer = site.client();
    retry(|| writer.create("t", 2, &[("kafka.storage", "messages")]));
    let request = fetch_request("t", &[(0, 0), (1, 0)]).with_max_wait_ms(30_000).with_max_bytes(1);
    reader.send(12, &request);
    // Without acknowledgements, a client may leave at once.
    writer.send(9, &produce_request("t", 1, plain(&[record(1), record(2)])).with_acks(0));
    drop(writer);
    let parts = &reader.receive::<FetchRequest>(12).responses[0].partitions;
    assert_eq!((decode(&parts[1]), parts[1].high_watermark), ((vec![record(1)], Some(1)), 2));
    assert_eq!(reader.read("t", 1, 3), Err(OffsetOutOfRange));
    assert_eq!(reader.read("t", 2, 0), Err(UnknownTopicOrPartition));
}

#[test]
fn every_version_of_fetch_returns_small_and_large_batches_and_errors() {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    retry(|| client.create("t", 3, &[]));
    let small = record(1);
    let large = record("x".repeat(300_000));
    client.produce("t", 0, plain(std::slice::from_ref(&small))).unwrap();
    // Another queue's record separates those of the first queue in the log.
    for partition in [1, 0] {
        client.produce("t", partition, plain(std::slice::from_ref(&large))).unwrap();
    }
    let both = vec![small, Record { offset: 1, ..large.clone() }];
    for version in 4..=12 {
        let response = client.call(version, &fetch_request("t", &[(0, 0), (2, 9), (1, 0)]));
        let parts = &response.responses[0].partitions;
        let heads =
            parts.iter().map(|it| (it.partition_index, it.error_code, it.last_stable_offset));
        assert_eq!(Vec::from_iter(heads), [(0, 0, 2), (2, OffsetOutOfRange.code(), -1), (1, 0, 1)]);
        assert!(decode(&parts[0]).0 == both && decode(&parts[2]).0 == [large.clone()], "{version}");
        let start = if version >= 5 { 0 } else { -1 };
        assert_eq!((parts[0].log_start_offset, parts[0].preferred_read_replica.0), (start, -1));
    }
}

#[test]
fn a_fetch_begins_and_ends_inside_a_batch_that_is_stored_as_one_message() {
    let ((server, _data), _) = shell::start(&[]);
    let mut wire = Wire::connect(server.broker).unwrap();
    let mut batch = Vec::new();
    let attributes = Some("+queue.type=BatchCQ".to_owned());
    wire.ask(&CreateTopic { attributes, ..ask::topic("t", 1) }).unwrap();
    for body in [b"a", b"b", b"c"] {
        BatchEntry { flag: 0, body, properties: b"" }.encode_into(&mut batch).unwrap();
    }
    for _ in 0..2 {
        let mut request = ask::plain_send("t", 0, &batch);
        request.code = RequestCode::SendBatchMessage.to_wire();
        request.fields.put("i", b"UNIQ_KEY\x01whole\x02");
        assert_eq!(wire.call(request).unwrap().fields.get("batchUniqId"), Some("whole"));
    }
    let mut client = Client::connect(server.proxy);
    let values = retry(|| client.read("t", 0, 2)).into_iter().filter_map(|it| it.value);
    assert_eq!(Vec::from_iter(values), ["c", "a", "b", "c"]);
    let response = client.call(12, &fetch_request("t", &[(0, 1)]).with_max_bytes(1));
    let (records, next) = decode(&response.responses[0].partitions[0]);
    assert_eq!((records.len(), records[0].offset, next), (1, 1, Some(2)));
}

#[test]
fn a_time_finds_the_first_record_that_is_not_earlier() {
    let site = Site::standalone(&[]);
    let now_ms = clock::now_ms();
    let mut client = site.client();
    retry(|| client.create("own", 1, &[]));
    client.create("server", 1, &[("message.timestamp.type", "LogAppendTime")]).unwrap();
    let batch = plain(&[100, 300, 200, now_ms].map(|time_ms| Record { time_ms, ..record("x") }));
    for topic in ["own", "server", "server"] {
        client.produce(topic, 0, batch.clone()).unwrap();
    }
    for (time_ms, offset) in
        [(-2, 0), (-1, 4), (0, 0), (200, 1), (now_ms, 3), (now_ms + 1, -1), (1 << 60, -1)]
    {
        assert_eq!(client.offset("own", 0, time_ms), Ok(offset), "{time_ms}");
    }
    let read = client.read("server", 0, 0).unwrap();
    assert_eq!(read.iter().filter(|it| it.time_ms >= now_ms).count(), 8);
    assert_eq!(client.offset("server", 0, 200), Ok(0));
}

#[test]
fn a_single_record_that_is_stamped_ahead_is_found_behind_many_others() {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    retry(|| client.create("t", 1, &[]));
    let now_ms = clock::now_ms();
    let ahead_ms = now_ms + 600_000;
    retry(|| client.produce("t", 0, plain(&[Record { time_ms: ahead_ms, ..record(0) }])));
    for _ in 0..8 {
        let large = Record { time_ms: now_ms, value: Some(vec![0; 1 << 20].into()), ..record(0) };
        retry(|| client.produce("t", 0, plain(std::slice::from_ref(&large))));
    }

    assert_eq!(retry(|| client.offset("t", 0, ahead_ms)), 0);
    assert_eq!(retry(|| client.offset("t", 0, ahead_ms + 1)), -1);
}

#[test]
fn a_time_is_found_however_far_it_is_from_the_store_time() {
    const HOUR_MS: i64 = 3_600_000;
    let site = Site::standalone(&[]);
    let mut client = site.client();
    let now_ms = clock::now_ms();
    let large = |time_ms| Record { time_ms, value: Some(vec![0; 1 << 20].into()), ..record(0) };

    for (topic, first_ms, count) in [("past", HOUR_MS, 80), ("future", now_ms + HOUR_MS, 20)] {
        retry(|| client.create(topic, 1, &[]));
        for hour in 0..count {
            client.produce(topic, 0, plain(&[large(first_ms + hour * HOUR_MS)])).unwrap();
        }
        for hour in [0, 5, count - 1] {
            assert_eq!(client.offset(topic, 0, first_ms + hour * HOUR_MS), Ok(hour), "{topic}");
        }
        assert_eq!(client.offset(topic, 0, first_ms + count * HOUR_MS), Ok(-1), "{topic}");
        assert_eq!(client.offset(topic, 0, -3), Ok(count - 1), "{topic}");
    }

    client.create("mixed", 1, &[]).unwrap();
    assert_eq!(client.offset("mixed", 0, -3), Ok(-1));
    let times = [now_ms, now_ms + HOUR_MS, now_ms + HOUR_MS, now_ms];
    client
        .produce("mixed", 0, plain(&times.map(|time_ms| Record { time_ms, ..record(0) })))
        .unwrap();
    for (time_ms, offset) in [(now_ms + HOUR_MS, 1), (-3, 1), (-4, 0), (-5, -1)] {
        assert_eq!(client.offset("mixed", 0, time_ms), Ok(offset), "{time_ms}");
    }
}

#[test]
fn an_enforced_schema_refuses_the_whole_batch() {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    retry(|| client.create("numbers", 1, &[]));
    site.shell.apply(
        r#"{"subjects": [{"name": "numbers-value", "format": "json", "schema": {"type": "integer"}, "enforce": "reject"}]}"#,
    );
    let mixed = plain(&[record(1), record("\"two\"")]);
    wait_until("the refusal", || client.produce("numbers", 0, mixed.clone()) == Err(InvalidRecord));
    let end = client.offset("numbers", 0, -1);
    assert_eq!(client.produce("numbers", 0, mixed), Err(InvalidRecord));
    let valid = plain(&[record(1), Record { value: None, ..record(1) }]);
    assert_eq!(client.produce("numbers", 0, valid), end);
}

#[test]
fn a_fetch_waits_for_its_minimum_of_bytes() {
    let site = Site::standalone(&[]);
    let mut writer = site.client();
    let mut reader = site.client();
    retry(|| writer.create("slow", 2, &[]));
    let mut write = |partition, bytes| {
        writer.produce("slow", partition, plain(&[record("x".repeat(bytes))])).unwrap()
    };
    let mut counts = |wait_ms| {
        let request = fetch_request("slow", &[(0, 0), (1, 0)]).with_min_bytes(50_000);
        let response = reader.call(12, &request.with_max_wait_ms(wait_ms));
        Vec::from_iter(response.responses[0].partitions.iter().map(|it| decode(it).0.len()))
    };
    write(0, 1);
    assert_eq!(counts(50), [1, 0], "the end of the wait returns what there is");
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| counts(30_000));
        for number in 0..40 {
            write(number % 2, 1);
        }
        write(0, 50_000);
        assert_eq!(waiting.join().unwrap(), [22, 20]);
    });
}
