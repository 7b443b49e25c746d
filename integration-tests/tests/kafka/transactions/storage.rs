//! The forms in which transactions are staged and committed, and their size.

use std::process::Command;

use bytes::Bytes;
use integration_tests::ask;
use integration_tests::cluster::{self, wait_until, workspace};
use integration_tests::demo::master_address_of;
use integration_tests::shell::Shell;
use integration_tests::wire::Wire;
use kafka_protocol::error::ResponseError::OutOfOrderSequenceNumber;
use protocol::header::send::ReadKey;
use protocol::kafka::COORDINATOR_TOPIC;
use protocol::kafka::batch::{self, Batch, Record};
use protocol::kafka::codec::Codec;
use protocol::record::Record as Stored;
use rand::{RngExt as _, SeedableRng as _};
use remoting::clock;

use super::producer::Producer;
use super::{begin, staged, staged_on};
use crate::changes::{delete_log, with_short_log};
use crate::client::{Client, fetch_request, plain, record, retry};
use crate::setup::Site;

/// The length of a batch's header, which the records follow.
const HEADER_BYTES: usize = 61;

/// A batch of ten records that zstd compresses to about 3 KiB.
fn small_batch(seed: u64) -> Bytes {
    let mut random = rand::rngs::StdRng::seed_from_u64(seed);
    let records = Vec::from_iter((0..10).map(|key| {
        let mut value = vec![b'x'; 1600];
        random.fill(&mut value[..280]);
        Record { value: Some(value.into()), ..record(key) }
    }));
    batch::encode(&records, Codec::Zstd).unwrap()
}

/// The batches that one fetch of partition 0 returns, each with its bytes.
fn fetched(client: &mut Client, topic: &str) -> Vec<(Batch, Bytes)> {
    let response = client.ask(12, &fetch_request(topic, &[(0, 0)]));
    let mut rest = response.responses[0].partitions[0].records.clone().unwrap();
    let mut all = Vec::new();
    while let Some(length) = Batch::whole_length(&rest) {
        let bytes = rest.slice(..length);
        all.push((Batch::split(&mut rest).unwrap().unwrap(), bytes));
    }
    all
}

#[test]
fn small_batches_are_committed_unopened_and_take_little_more_than_twice_their_size() {
    let site = Site::cluster(1, 1);
    let mut producer = begin(&site);
    producer.send("t", 1, "creates the internal topics");
    producer.end(true).unwrap();
    let master = master_address_of(site.shell.nameserver, "broker-0").unwrap();
    let mut wire = Wire::connect(master).unwrap();
    let start = ask::status(&mut wire, "commitLogMaxOffset").unwrap();

    // No two batches arrive together, so none shares its append.
    let sent = Vec::from_iter((0..120).map(small_batch));
    for batches in sent.chunks(60) {
        producer.add("t", 0).unwrap();
        for batch in batches {
            producer.produce("t", 0, batch).unwrap();
        }
        producer.end(true).unwrap();
    }

    let stored = ask::status(&mut wire, "commitLogMaxOffset").unwrap() - start;
    let bytes: usize = sent.iter().map(Bytes::len).sum();
    assert!(bytes / sent.len() < 3200, "{bytes}");
    assert!(stored as f64 <= 2.14 * bytes as f64, "{stored} bytes for {bytes}");

    let found = fetched(&mut producer.client, "t");
    assert_eq!((found.len(), staged(&site, &producer)), (sent.len(), 0));
    for (index, ((batch, bytes), sent)) in (0..).zip(found.iter().zip(&sent)) {
        assert!(bytes[HEADER_BYTES..] == sent[HEADER_BYTES..], "batch {index}");
        let header = (batch.base_offset, batch.producer, batch.is_transactional());
        assert_eq!(header, (10 * index, -1, false));
    }
}

#[test]
fn a_transaction_of_one_batch_adds_less_than_1000_bytes_to_its_two_copies() {
    const TRANSACTIONS: usize = 40;
    let site = Site::cluster(1, 1);
    let mut producer = begin(&site);
    producer.send("t", 0, "creates the internal topics");
    producer.end(true).unwrap();
    let master = master_address_of(site.shell.nameserver, "broker-0").unwrap();
    let mut wire = Wire::connect(master).unwrap();

    // The median leaves out the records that depend on time, such as repeated receipts.
    let batch = small_batch(0);
    let mut sizes = Vec::from_iter((0..TRANSACTIONS).map(|_| {
        let start = ask::status(&mut wire, "commitLogMaxOffset").unwrap();
        producer.add("t", 0).unwrap();
        producer.produce("t", 0, &batch).unwrap();
        producer.end(true).unwrap();
        ask::status(&mut wire, "commitLogMaxOffset").unwrap() - start
    }));
    sizes.sort_unstable();

    let added = sizes[TRANSACTIONS / 2] - 2 * batch.len() as u64;
    assert!(added < 1000, "{added}");
}

#[test]
fn a_commit_takes_the_form_and_the_kind_of_time_that_its_topic_has_then() {
    let site = Site::standalone(&[]);
    let mut producer = Producer::start(site.client(), "p");
    let topics = ["batches", "messages"];
    for topic in topics {
        retry(|| producer.client.create(topic, 1, &[("message.timestamp.type", "LogAppendTime")]));
        producer.add(topic, 0).unwrap();
        producer.produce(topic, 0, &small_batch(0)).unwrap();
    }
    site.shell.ok("topic update messages --attribute kafka.storage=messages", "");

    let before_ms = clock::now_ms();
    producer.end(true).unwrap();
    let times_ms = before_ms..=clock::now_ms();
    for topic in topics {
        let records = producer.client.read(topic, 0, 0).unwrap();
        let timely = records.iter().filter(|record| times_ms.contains(&record.time_ms)).count();
        assert_eq!((records.len(), timely), (10, 10), "{topic}");
        assert_eq!(fetched(&mut producer.client, topic)[0].0.is_compressed(), topic == "batches");
    }
}

#[test]
fn batches_that_were_staged_without_a_state_count_for_other_proxies_and_after_a_kill() {
    let mut site = Site::cluster(1, 2);
    let mut producer = begin(&site);
    let position = ("t".to_owned(), 0);
    let mut next = 0;
    // The second run passes the number of pieces after which the state is stored again.
    for (run, count) in [3, 55, 1, 2, 4].into_iter().enumerate() {
        for _ in 0..count {
            assert_eq!(producer.send("t", 0, next), i64::from(next));
            next += 1;
        }
        if run == 2 {
            site.brokers[0].kill();
            site.brokers[0] = site.start_broker(0);
        }

        // This proxy has an old state in its cache, or none.
        producer.client = Client::connect(site.proxies[(run + 1) % 2].1);
        producer.sequences.insert(position.clone(), next + 1);
        assert_eq!(
            producer.produce("t", 0, &plain(&[record("gap")])),
            Err(OutOfOrderSequenceNumber)
        );
        producer.sequences.insert(position.clone(), next - 1);
        assert_eq!(producer.send("t", 0, "repeated"), i64::from(next - 1));
    }

    // The proxy that commits has not seen the last batch.
    producer.send("t", 0, next);
    producer.client = Client::connect(site.proxies[0].1);
    producer.end(true).unwrap();
    let expected = Vec::from_iter((0..=next).map(|value| value.to_string()));
    assert_eq!((producer.client.values("t", 0), staged(&site, &producer)), (expected, 0));
}

#[test]
fn preserved_pieces_stay_deleted_after_a_restart() {
    let mut site = Site::cluster(1, 1);
    site.brokers[0].kill();
    site.brokers[0] = with_short_log(&site, "broker-0");
    let mut aborted = begin(&site);
    let mut open = Producer::start(site.client(), "q");
    for value in 0..3 {
        aborted.send("t", 0, "aborted");
        open.send("t", 0, value);
    }
    delete_log(&site, "broker-0");
    aborted.end(false).unwrap();

    site.brokers[0].kill();
    site.brokers[0] = with_short_log(&site, "broker-0");
    assert_eq!([&aborted, &open].map(|producer| staged(&site, producer)), [0, 3]);
    open.send("t", 0, 3);
    open.end(true).unwrap();
    assert_eq!(open.client.values("t", 0), ["0", "1", "2", "3"]);
}

#[test]
fn transactions_that_began_at_level_1_end_before_and_after_the_raise() {
    let data = tempfile::tempdir().unwrap();
    let archive = workspace().join("integration-tests/golden/format-12.tar.gz");
    let tar = Command::new("tar").arg("-xzf").arg(archive).current_dir(data.path()).status();
    assert!(tar.unwrap().success());
    let (_nameserver, nameserver) = cluster::nameserver(&data.path().join("nameserver")).unwrap();
    let settings = [("brokerName", "broker-a"), ("mappedFileSizeCommitLog", "1048576")];
    let store = data.path().join("format-12");
    let start = || cluster::broker(&store, &nameserver.to_string(), &settings).unwrap();
    let (mut broker, address) = start();
    let (_first, proxy) = cluster::proxy(nameserver, &[]).unwrap();
    let shell = Shell { nameserver, proxy, user: None };

    retry(|| Client::connect(proxy).create("t", 1, &[]));
    let [mut early, mut kept, mut aborted] =
        ["early", "kept", "aborted"].map(|name| Producer::start(Client::connect(proxy), name));
    let send = |producer: &mut Producer, value: &str| {
        producer.add("t", 0).unwrap();
        producer.produce("t", 0, &batch::encode(&[record(value)], Codec::Gzip).unwrap()).unwrap();
    };
    send(&mut early, "a");
    early.end(true).unwrap();
    send(&mut kept, "b");
    send(&mut aborted, "x");
    // The keys of the coordinator for an id: that of level 1, and that of level 2.
    let keys_of = |id: &str| {
        let hex = String::from_iter(id.bytes().map(|byte| format!("{byte:02x}")));
        [format!("transaction/{hex}"), format!("t/{id}")].map(|key| {
            let read = ReadKey { broker_name: None, topic: COORDINATOR_TOPIC.to_owned(), key };
            let reply = Wire::connect(address).unwrap().call(ask::request(&read)).unwrap();
            Stored::decode(&reply.body).is_ok_and(|(record, _)| !record.is_tombstone())
        })
    };
    assert_eq!(keys_of("kept"), [true, false]);

    wait_until("the raise", || shell.run("cluster level raise --yes", "").status.success());
    // A new proxy knows the level at once.
    let (_second, proxy) = cluster::proxy(nameserver, &[]).unwrap();
    for (producer, value, commits) in [(&mut kept, "c", true), (&mut aborted, "y", false)] {
        producer.client = Client::connect(proxy);
        send(producer, value);
        producer.end(commits).unwrap();
    }
    send(&mut kept, "d");
    kept.end(true).unwrap();

    assert_eq!(kept.client.values("t", 0), ["a", "b", "c", "d"]);
    let batches = fetched(&mut kept.client, "t");
    let whole = batches.iter().filter(|(batch, _)| batch.is_compressed());
    assert_eq!(Vec::from_iter(whole.map(|(batch, _)| batch.base_offset)), [3]);
    for producer in [&early, &kept, &aborted] {
        assert_eq!(staged_on(nameserver, "broker-a", producer), 0, "{}", producer.name);
    }

    assert_eq!([keys_of("early"), keys_of("kept")], [[true, false], [false, true]]);
    broker.kill();
    let _restarted = start();
    let states = [&mut early, &mut kept, &mut aborted].map(|producer| producer.state().unwrap());
    assert_eq!(states, ["CompleteCommit", "CompleteCommit", "CompleteAbort"]);
}
