//! Topics that name their retention, while broker groups are added and retired.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use integration_tests::ask;
use integration_tests::cluster::wait_until;
use integration_tests::retention::{self, Stored};
use integration_tests::shell::printed;
use integration_tests::wire::{Wire, success};
use protocol::body::TopicConfig;
use protocol::body::scaling::{ScalingChange, StoredRange};
use protocol::header::offset::SearchOffset;
use protocol::header::query::QueryMessage;
use protocol::header::scaling::AdoptRecords;
use protocol::header::send::Send;
use protocol::header::topic::{CreateTopic, GetTopicConfig, IS_COPY};
use protocol::json::{self, Dialect};
use protocol::record::Record;
use protocol::request::RequestCode;
use remoting::clock;
use serde_json::Value;

use super::Site;

const RETIRE: &str = "--grace 0s --wait --timeout 3m";
const HOUR_MS: i64 = 3_600_000;

/// Starts a group whose log files are small.
fn start(site: &mut Site, name: &'static str) -> Wire {
    let address = site.start_broker_with(name, &[("mappedFileSizeCommitLog", "1048576")]);
    Wire::connect(address).unwrap()
}

/// Creates a topic as RocketMQ has stored it.
fn create_with_reserve_time(wire: &mut Wire, topic: &str, hours: i64) {
    let attributes = Some(format!("+reserve.time={hours}"));
    let mut request = ask::request(&CreateTopic { attributes, ..ask::topic(topic, 1) });
    request.fields = request.fields.with(IS_COPY, "true");
    success(request.code, wire.call(request).unwrap()).unwrap();
}

fn attributes(wire: &mut Wire, topic: &str) -> BTreeMap<String, String> {
    let (_, body) = wire.ask(&GetTopicConfig { topic: topic.to_owned() }).unwrap();
    json::read::<TopicConfig>(&body).unwrap().attributes
}

/// Sends a message whose key is its body.
fn send(wire: &mut Wire, topic: &str, key: &str) {
    let properties = format!("KEYS\u{1}{key}\u{2}");
    let header = Send { properties: Some(&properties), ..Send::plain("tests", topic, 0) };
    let request = ask::send(RequestCode::SendMessageV2, &header, key.as_bytes().to_vec());
    success(request.code, wire.call(request).unwrap()).unwrap();
}

/// Makes the broker delete its present log files, so that their messages are in kept files.
fn flood(wire: &mut Wire) {
    let end = ask::status(wire, "commitLogMaxOffset").unwrap();
    retention::set(wire, "busy", 1, "+retention.ms=1").unwrap();
    for _ in 0..40 {
        retention::send(wire, "busy", &"x".repeat(100_000)).unwrap();
    }
    wait_until("the deletion of the log files", || {
        ask::status(wire, "commitLogMinOffset").unwrap() > end
    });
}

/// A message has another position in the log of each group.
fn without_positions(messages: Vec<Stored>) -> Vec<Stored> {
    messages.into_iter().map(|message| Stored { position: 0, ..message }).collect()
}

fn read(wire: &mut Wire, topic: &str) -> Vec<Stored> {
    without_positions(retention::read(wire, topic).unwrap())
}

/// Checks that each message is found by its offset, its key and its time.
fn check_lookups(wire: &mut Wire, topic: &str, expected: &[Stored]) {
    assert_eq!(read(wire, topic), expected, "{topic}");
    for message in expected {
        let query = QueryMessage {
            topic: topic.to_owned(),
            key: message.body.clone(),
            max_num: 32,
            begin_timestamp: 0,
            end_timestamp: i64::MAX,
            index_type: None,
            last_key: None,
        };
        let found = retention::decode(&wire.call(ask::request(&query)).unwrap().body).unwrap();
        assert_eq!(without_positions(found), std::slice::from_ref(message), "{topic}");

        let search = SearchOffset {
            topic: topic.to_owned(),
            lite_topic: None,
            queue_id: 0,
            timestamp: message.store_ms,
            boundary_type: None,
        };
        let first = expected.iter().find(|first| first.store_ms == message.store_ms).unwrap();
        assert_eq!(wire.ask(&search).unwrap().0.offset, first.offset, "{topic}");
    }
}

#[test]
fn retained_messages_move_with_their_offsets_keys_and_times() {
    const TOPICS: [&str; 4] = ["week", "sized", "reserved", "mapped"];

    let mut site = Site::start(&[]);
    let mut source = start(&mut site, "a");
    site.run("topic create week --queues 1 --retention 7d");
    site.run("topic create sized --queues 1 --retention-bytes 1GiB");
    site.run("topic create mapped --static --queues 1 --retention 7d");
    create_with_reserve_time(&mut source, "reserved", 900);
    for number in 0..20 {
        if number == 10 {
            flood(&mut source);
        }
        TOPICS.iter().for_each(|topic| send(&mut source, topic, &format!("order-{number}")));
    }
    let expected = TOPICS.map(|topic| (topic, read(&mut source, topic)));
    let definitions = TOPICS.map(|topic| attributes(&mut source, topic));
    let check = |heir: &mut Wire| {
        assert_eq!(TOPICS.map(|topic| attributes(heir, topic)), definitions);
        expected.iter().for_each(|(topic, messages)| check_lookups(heir, topic, messages));
    };

    let mut heir = start(&mut site, "b");
    let plan: Value =
        serde_json::from_str(&site.run("cluster broker retire a --dry-run -o json")).unwrap();
    for topic in TOPICS {
        let mut rows = plan["dependents"].as_array().unwrap().iter();
        let row = rows.find(|row| row["kind"] == "unlimitedTopic" && row["name"] == topic);
        assert_eq!(row.map(|row| &row["count"]), Some(&20.into()), "{topic}: {plan}");
    }
    assert_eq!(plan["leftBehind"], Value::Array(Vec::new()));

    site.run(&format!("cluster broker retire a -y {RETIRE}"));
    check(&mut heir);
    site.switch_off("a");

    site.brokers.remove("b").unwrap().kill();
    check(&mut start(&mut site, "b"));

    let mut next = start(&mut site, "c");
    site.run(&format!("cluster broker retire b --to-broker c -y {RETIRE}"));
    site.switch_off("b");
    check(&mut next);
    assert_eq!(retention::send(&mut next, "week", "later").unwrap(), 20);
}

#[test]
fn a_retirement_says_first_which_retention_it_cannot_keep() {
    let mut site = Site::start(&[]);
    start(&mut site, "a");
    let mut target = start(&mut site, "b");
    site.run("topic create week --queues 1 --retention 7d");
    site.run("topic create urgent --queues 2 --kind priority --retention 7d");
    let refusal = |flags: &str| {
        let output = site.output(&format!("cluster broker retire a {flags}"));
        assert!(!output.status.success(), "{}", printed(&output));
        printed(&output)
    };

    retention::set(&mut target, "week", 1, "+retention.ms=3600000").unwrap();
    let said = refusal(&format!("-y {RETIRE}"));
    assert!(said.contains("the topic `week` has another retention on b"), "{said}");

    site.run("topic update week --retention 7d");
    let said = refusal(RETIRE);
    assert!(said.contains("leave messages of urgent on a") && said.contains("--yes"), "{said}");
    assert!(!site.run("cluster broker list").contains("retiring"));
}

/// Sends the messages of the topic `orders` at these offsets as a retirement does.
fn adopt(wire: &mut Wire, offsets: std::ops::Range<i64>, store_ms: i64) {
    let host = SocketAddr::from(([127, 0, 0, 1], 1));
    let mut records = Vec::new();
    for queue_offset in offsets {
        let record = Record {
            body_crc: 0,
            queue_id: 0,
            flag: 0,
            queue_offset,
            physical_offset: 0,
            sys_flag: 0,
            born_timestamp: store_ms,
            born_host: host,
            store_timestamp: store_ms,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body: &[],
            topic: "orders",
            properties: &[],
        };
        record.encode_into(&mut records).unwrap();
    }

    let header = AdoptRecords { topic: "orders".to_owned(), queue_id: 0 };
    let request = ask::request(&header).with_body(records);
    success(request.code, wire.call(request).unwrap()).unwrap();
}

#[test]
fn messages_that_expire_during_a_move_do_not_take_later_ones_with_them() {
    let mut site = Site::start(&[]);
    let mut heir = start(&mut site, "b");
    let start = StoredRange { topic: "orders".to_owned(), queue_id: 0, start: 10, end: 10 };
    let change = ScalingChange { starts: vec![start], ..ScalingChange::default() };
    let change = json::write(&change, Dialect::Standard);
    heir.ask_plain(RequestCode::ApplyScalingChange, change).unwrap();
    retention::set(&mut heir, "orders", 1, "+retention.ms=7200000").unwrap();

    // The limit shrinks only when the first messages can be read, so that the test sees them expire.
    adopt(&mut heir, 0..3, clock::now_ms() - 3 * HOUR_MS / 2);
    wait_until("the first messages", || {
        retention::offsets(&mut heir, "orders").unwrap().start == 0
    });
    retention::set(&mut heir, "orders", 1, "+retention.ms=3600000").unwrap();
    wait_until("their expiry", || retention::offsets(&mut heir, "orders").unwrap().start > 0);

    adopt(&mut heir, 0..10, clock::now_ms());
    let moved = wait_until("the other messages", || {
        Some(read(&mut heir, "orders")).filter(|messages| !messages.is_empty())
    });
    assert!(moved.iter().map(|message| message.offset).eq(3..10), "{moved:?}");
}

#[test]
fn every_copy_of_a_topic_has_the_retention_of_the_original() {
    const TOPICS: [&str; 3] = ["stored", "given", "limited"];

    let mut site = Site::start(&[]);
    let mut original = start(&mut site, "a");
    create_with_reserve_time(&mut original, "stored", 1);
    site.run("topic create given --queues 1 --attribute reserve.time=1");
    site.run("topic create limited --queues 1 --retention 90m --retention-bytes 1GiB");
    let expected = TOPICS.map(|topic| attributes(&mut original, topic));
    assert!(!expected[0].contains_key("retention.ms") && expected[1].contains_key("retention.ms"));
    let check = |wire: &mut Wire, way: &str| {
        assert_eq!(TOPICS.map(|topic| attributes(wire, topic)), expected, "{way}");
    };

    let file = site.data.path().join("cluster.yaml").display().to_string();
    site.run(&format!("export --out {file} --no-events"));
    let mut other = Site::start(&[]);
    let mut imported = start(&mut other, "z");
    other.run(&format!("apply -f {file} --no-events"));
    check(&mut imported, "an applied export");

    let mut added = start(&mut site, "b");
    site.run("cluster broker add b -y");
    check(&mut added, "an added group");

    let mut updated = start(&mut site, "c");
    TOPICS
        .iter()
        .for_each(|topic| drop(site.run(&format!("topic update {topic} --every-broker -y"))));
    check(&mut updated, "an update for every broker");

    let mut spread = start(&mut site, "d");
    site.run(&format!("apply -f {file} --no-events --every-broker -y"));
    check(&mut spread, "an applied export for every broker");

    // A value that a person gives is a limit, also on the group that gets the topic with it.
    let mut changed = start(&mut site, "e");
    site.run("topic update stored --every-broker --attribute reserve.time=2 -y");
    for wire in [&mut original, &mut changed] {
        assert_eq!(attributes(wire, "stored")["retention.ms"], "7200000");
    }
}
