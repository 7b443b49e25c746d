//! The changes that a topic allows only before its first record.

use std::time::Duration;

use integration_tests::cluster::wait_until;
use integration_tests::shell::broker_groups;
use kafka_protocol::error::ResponseError::*;
use protocol::kafka::batch::Record;
use remoting::clock;

use crate::changes::{COMPACT, RETIRE};
use crate::client::{Client, plain, record, retry};
use crate::setup::Site;
use crate::transactions::producer::{Producer, settled};

const POLICY: &str = "cleanup.policy";

fn keyless() -> bytes::Bytes {
    plain(&[Record { key: None, ..record("no key") }])
}

fn policy(client: &mut Client, topic: &str) -> String {
    retry(|| client.setting(2, topic, POLICY))
}

#[test]
fn an_empty_topic_becomes_compacted_grows_and_then_moves_like_any_other() {
    let mut site = Site::cluster(2, 1);
    let mut client = site.client();
    retry(|| client.create("a.t", 2, &[("retention.ms", "86400000")]));
    let member = retry(|| client.join(""));
    retry(|| client.commit(&member, "a.t", 1, 0));

    retry(|| client.set("a.t", POLICY, "compact,delete"));
    retry(|| client.grow("a.t", 5));
    site.brokers[0].kill();
    site.brokers[0] = site.start_broker(0);
    wait_until("five partitions", || client.leaders("a.t") == Ok(vec![true; 5]));

    let described = broker_groups(&site.shell.json("topic show a.t"));
    assert_eq!(described.len(), 1, "{described:?}");
    assert_eq!(described[0]["attributes"]["compaction.retention.ms"], "86400000");
    assert_eq!(policy(&mut client, "a.t"), "compact,delete");
    assert_eq!(retry(|| client.committed(Some("a.t"))), "-1 0note");
    assert_eq!(settled(|| client.produce("a.t", 4, keyless())), Err(InvalidRecord));
    retry(|| client.produce("a.t", 4, plain(&[record("key")])));

    assert_eq!(settled(|| client.grow("a.t", 6)), Err(PolicyViolation));
    assert_eq!(settled(|| client.set("a.t", POLICY, "delete")), Err(InvalidConfig));
    site.shell.ok(RETIRE, "");
    assert_eq!(client.values("a.t", 4), ["key"]);
}

#[test]
fn an_empty_topic_stops_being_compacted_and_then_grows_with_records() {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    retry(|| client.create("t", 1, &[(POLICY, "compact,delete"), ("retention.ms", "86400000")]));
    retry(|| client.set("t", POLICY, "delete"));
    assert_eq!(client.setting(2, "t", "retention.ms").unwrap(), "86400000");

    retry(|| client.produce("t", 0, keyless()));
    retry(|| client.grow("t", 3));
    retry(|| client.produce("t", 2, keyless()));
    assert_eq!(client.set("t", POLICY, "compact"), Err(InvalidConfig));
    assert_eq!(policy(&mut client, "t"), "delete");
}

#[test]
fn the_command_line_makes_the_same_changes_and_advises_where_it_cannot() {
    let site = Site::cluster(2, 1);
    let shell = site.shell;
    let mut client = site.client();
    let update = |topic: &str, policy: &str| {
        format!("topic update {topic} --attribute cleanup.policy={policy} --yes")
    };

    retry(|| client.create("t", 2, &[(POLICY, "delete")]));
    shell.ok(&format!("{} --dry-run", update("t", "COMPACTION")), "");
    assert_eq!(policy(&mut client, "t"), "delete");
    shell.ok(&update("t", "COMPACTION"), "");
    shell.ok("topic update t --queues 3 --yes", "");
    assert_eq!(policy(&mut client, "t"), "compact");
    wait_until("three partitions", || client.leaders("t") == Ok(vec![true; 3]));
    for partition in 0..3 {
        retry(|| client.produce("t", partition, plain(&[record("key")])));
    }
    shell.fails(&update("t", "DELETE"), "", &["has had messages", "create a new topic"]);

    retry(|| client.create("table", 1, COMPACT));
    shell.ok(&update("table", "DELETE"), "");
    assert_eq!(policy(&mut client, "table"), "delete");
    shell.ok("pub table later --delay 1h", "");
    shell.fails(&update("table", "COMPACTION"), "", &["1 delayed message"]);

    retry(|| client.create("staged", 1, &[]));
    let mut producer = Producer::start(site.client(), "p");
    producer.send("staged", 0, "open");
    shell.fails(&update("staged", "COMPACTION"), "", &["open Kafka transaction"]);

    shell.ok("topic create spread", "");
    shell.fails(&update("spread", "COMPACTION"), "", &["one broker group", "delete the empty"]);
}

#[test]
fn a_first_record_and_a_change_never_both_succeed() {
    const ROUNDS: u32 = 40;
    let site = Site::standalone(&[]);
    let [mut operator, mut producer] = [site.client(), site.client()];

    // Each round moves the record towards the moment at which the winner changes.
    retry(|| operator.create("first", 1, &[]));
    let started = clock::instant();
    retry(|| operator.set("first", POLICY, "compact"));
    let mut delay = started.elapsed() / 2;

    for round in 0..ROUNDS {
        let topic = &format!("t{round}");
        retry(|| operator.create(topic, 1, &[]));
        let (changed, produced) = std::thread::scope(|scope| {
            let change = scope.spawn(|| settled(|| operator.set(topic, POLICY, "compact")));
            std::thread::sleep(delay);
            let produced = settled(|| producer.produce(topic, 0, keyless()));
            (change.join().unwrap(), produced)
        });

        match (changed, produced) {
            (Ok(()), Err(InvalidRecord)) => delay = delay * 3 / 4,
            (Err(InvalidConfig), Ok(0)) => delay = delay * 4 / 3 + Duration::from_micros(100),
            other => panic!("{topic}: {other:?}"),
        }
        assert_eq!(operator.offset(topic, 0, -1), Ok(produced.is_ok().into()), "{topic}");
    }
}

#[test]
fn the_store_refuses_a_batch_that_was_begun_before_the_change() {
    let folder = tempfile::tempdir().unwrap();
    let config = store::Config::new(folder.path(), store::Clock::new(|| 0, || 0));
    let config = store::Config { segment_bytes: 1 << 16, maintenance: false, ..config };
    let store = store::Store::open(config).unwrap();
    let [changed, other] = ["t", "u"].map(|topic| store.queue(topic, 0).unwrap());

    let encode = |queue| {
        let mut batch = store::Batch::new();
        store.begin(&mut batch);
        let message = store::NewMessage::plain(([127, 0, 0, 1], 1).into(), 0, b"body");
        store.push(&mut batch, queue, &message).unwrap();
        batch
    };
    let appends = |mut batch| store.append(&mut batch, 0).is_ok();

    let [early, unrelated] = [changed, other].map(encode);
    assert_eq!(store.change_unused(&[changed], || appends(encode(changed))), Some(false));
    assert_eq!([early, unrelated, encode(changed)].map(appends), [false, true, true]);
    assert_eq!(store.change_unused(&[changed], || ()), None);
}
