//! A topic keeps its messages for its own retention, and no longer, whatever other topics do with the log.

use std::net::SocketAddr;
use std::time::Duration;

use ferromq_client::{Filter, Options, SimpleConsumer};
use integration_tests::ask;
use integration_tests::cluster::{PATIENCE, Standalone, wait_until};
use integration_tests::retention::{self, Stored, WEEK};
use integration_tests::wire::{Wire, success};
use protocol::header::offset::SearchOffset;
use protocol::header::pop::PopMessage;
use protocol::header::query::{QueryMessage, ViewMessage};
use protocol::header::topic::{CreateTopic, IS_COPY};
use protocol::request::RequestCode;
use remoting::clock;
use store::{Batch, Clock, NewMessage, Store};

use super::server::{SMALL_FILES, Server, commit, send};
use super::transactions::begin;
use crate::disk::allocated_bytes;

const MIB: u64 = 1 << 20;
const HOUR_MS: i64 = 3_600_000;

/// Writes to a topic whose messages expire at once, and waits until the broker has deleted all earlier log files.
fn flood(wire: &mut Wire, mib: u64) {
    let end = ask::status(wire, "commitLogMaxOffset").unwrap();
    retention::set(wire, "busy", 1, "+retention.ms=1").unwrap();
    for _ in 0..10 * mib {
        retention::send(wire, "busy", &"x".repeat(100_000)).unwrap();
    }

    wait_until("the deletion of the log files", || {
        ask::status(wire, "commitLogMinOffset").unwrap() > end
    });
}

/// Kills the server, and starts it again.
fn crash(server: &mut Server) -> Wire {
    server.standalone.process.kill();
    server.standalone = Standalone::start(server.data.path(), &[SMALL_FILES]).unwrap();
    server.wire()
}

fn wait_for_start(wire: &mut Wire, topic: &str, start: i64) {
    wait_until("the expiry", || retention::offsets(wire, topic).unwrap().start >= start);
}

fn bodies(messages: Vec<Stored>) -> Vec<String> {
    messages.into_iter().map(|message| message.body.trim_end().to_owned()).collect()
}

fn read(wire: &mut Wire, topic: &str) -> Vec<String> {
    bodies(retention::read(wire, topic).unwrap())
}

fn find(wire: &mut Wire, topic: &str, key: &str) -> Vec<Stored> {
    let query = QueryMessage {
        topic: topic.to_owned(),
        key: key.to_owned(),
        max_num: 32,
        begin_timestamp: 0,
        end_timestamp: i64::MAX,
        index_type: None,
        last_key: None,
    };
    retention::decode(&wire.call(ask::request(&query)).unwrap().body).unwrap()
}

/// Checks that each message is found by its offset, its key, both of its ids, and its time.
fn check_lookups(wire: &mut Wire, expected: &[Stored]) {
    assert_eq!(retention::read(wire, "orders").unwrap(), expected);
    for message in expected {
        let alone = std::slice::from_ref(message);
        assert_eq!(find(wire, "orders", &format!("order-{}", message.offset)), alone);
        assert_eq!(find(wire, "orders", &format!("{:032X}", message.offset)), alone);

        let view = ViewMessage { topic: Some("orders".to_owned()), offset: message.position };
        assert_eq!(retention::decode(&wire.ask(&view).unwrap().1).unwrap(), alone);

        let search = SearchOffset {
            topic: "orders".to_owned(),
            lite_topic: None,
            queue_id: 0,
            timestamp: message.store_ms,
            boundary_type: None,
        };
        let first = expected.iter().find(|first| first.store_ms == message.store_ms).unwrap();
        assert_eq!(wire.ask(&search).unwrap().0.offset, first.offset);
    }
}

#[test]
fn kept_messages_have_their_offsets_keys_ids_and_times_also_after_a_crash() {
    let mut server = Server::start(&[]);
    let mut wire = server.wire();
    retention::set(&mut wire, "orders", 1, WEEK).unwrap();

    let mut expected = Vec::new();
    for first in [0, 10, 20] {
        for number in first..first + 10 {
            let key = format!("order-{number}");
            let id = format!("{number:032X}");
            send(&mut wire, ("orders", 0), &[("KEYS", &key), ("UNIQ_KEY", &id)], &key);
        }
        expected.extend(retention::read(&mut wire, "orders").unwrap().split_off(first));
        check_lookups(&mut wire, &expected);

        flood(&mut wire, 4);
        check_lookups(&mut wire, &expected);

        wire = crash(&mut server);
        check_lookups(&mut wire, &expected);
    }
    assert!(expected.iter().map(|message| message.offset).eq(0..30));
}

/// Checks what a pull, a pop and a gRPC client get. Their groups have the offset 0.
fn check_deliveries(server: &Server, topic: &str, expected: &[&str]) {
    let mut wire = server.wire();
    assert_eq!(read(&mut wire, topic), expected, "a pull");

    let pop = PopMessage { max_msg_nums: 32, ..PopMessage::plain("popping", topic) };
    let popped = wait_until("a pop", || wire.ask(&pop).ok());
    assert_eq!(bodies(retention::decode(&popped.1).unwrap()), expected, "a pop");

    let received = tokio::runtime::Runtime::new().unwrap().block_on(async {
        let options = Options::new(&server.standalone.proxy.to_string()).unwrap().plaintext();
        let builder = SimpleConsumer::builder(options, "receiving").subscribe(topic, Filter::All);
        let consumer = builder.await_duration(Duration::from_secs(5)).start().await.unwrap();

        let started = clock::instant();
        let mut received = Vec::new();
        while received.len() < expected.len() && started.elapsed() < PATIENCE {
            let deliveries = consumer.receive(32, PATIENCE).await.unwrap();
            let texts = deliveries.iter().map(|delivery| String::from_utf8_lossy(&delivery.body));
            received.extend(texts.map(|text| text.trim_end().to_owned()));
        }
        received
    });
    assert_eq!(received, expected, "gRPC");
}

/// Creates a topic with the groups of [`check_deliveries`], and sends the numbers 0 to 9 in 10 kB each.
fn fill(wire: &mut Wire, topic: &str, limit: &str) {
    retention::set(wire, topic, 1, limit).unwrap();
    for group in ["popping", "receiving"] {
        commit(wire, group, (topic, 0), 0);
    }

    for number in 0..10 {
        send(wire, (topic, 0), &[("KEYS", "all")], &format!("{number:<10000}"));
    }
}

#[test]
fn messages_past_the_time_of_their_topic_are_not_delivered() {
    let server = Server::start(&[]);
    let mut wire = server.wire();
    let started_ms = clock::now_ms();
    fill(&mut wire, "logs", "+retention.ms=3000");

    wait_for_start(&mut wire, "logs", 1);
    assert!(clock::now_ms() >= started_ms + 3000, "a message has expired early");
    wait_for_start(&mut wire, "logs", 10);

    // A longer retention does not bring messages back.
    retention::set(&mut wire, "logs", 1, WEEK).unwrap();
    send(&mut wire, ("logs", 0), &[("KEYS", "all")], "new");
    check_deliveries(&server, "logs", &["new"]);
    assert_eq!(bodies(find(&mut wire, "logs", "all")), ["new"]);
}

#[test]
fn messages_past_the_size_of_their_queue_are_not_delivered() {
    let server = Server::start(&[]);
    let mut wire = server.wire();
    fill(&mut wire, "logs", "+retention.bytes=25000");

    wait_for_start(&mut wire, "logs", 7);
    check_deliveries(&server, "logs", &["7", "8", "9"]);
}

#[test]
fn expired_space_is_freed_on_a_roomy_disk_and_everything_else_stays() {
    let mut server = Server::start(&[]);
    let mut wire = server.wire();
    for topic in ["plain", "payments", "reminders"] {
        wire.ask(&ask::topic(topic, 1)).unwrap();
    }
    retention::set(&mut wire, "prices", 1, "+cleanup.policy=COMPACTION").unwrap();

    send(&mut wire, ("plain", 0), &[], "unread");
    for (key, value) in [("tea", "3"), ("milk", "1"), ("milk", "")] {
        send(&mut wire, ("prices", 0), &[("KEYS", key)], value);
    }
    let prices = retention::read(&mut wire, "prices").unwrap();
    assert_eq!(prices.last().map(|last| (last.offset, last.body.as_str())), Some((2, "")));

    for (key, delay_ms) in [("soon", 15_000), ("later", HOUR_MS)] {
        let due_ms = (clock::now_ms() + delay_ms).to_string();
        send(&mut wire, ("reminders", 0), &[("KEYS", key), ("TIMER_DELIVER_MS", &due_ms)], key);
    }
    let end_of_transaction = begin(&mut wire, "open");

    flood(&mut wire, 30);
    let store = server.data.path().join("store");
    wait_until("free space", || {
        allocated_bytes(&store.join("commitlog")) + allocated_bytes(&store.join("kept")) < 5 * MIB
    });

    for is_restarted in [false, true] {
        if is_restarted {
            wire = crash(&mut server);
        }
        assert_eq!(read(&mut wire, "plain"), ["unread"]);
        assert_eq!(retention::read(&mut wire, "prices").unwrap(), prices);
    }

    wire.ask(&end_of_transaction).unwrap();
    assert_eq!(read(&mut wire, "payments"), ["open"]);

    wait_until("the delayed message", || read(&mut wire, "reminders") == ["soon"]);
    server.ok(&format!("context create here -n {}", server.standalone.nameserver));
    assert_eq!(server.json("message timer list")[0]["keys"], "later");
}

#[test]
fn a_change_of_the_retention_applies_to_stored_messages() {
    let server = Server::start(&[("fileReservedTime", "0"), ("deleteWhen", "")]);
    let mut wire = server.wire();
    for topic in ["plain", "orders", "filler"] {
        wire.ask(&ask::topic(topic, 1)).unwrap();
    }
    let clean = |wire: &mut Wire| {
        wire.ask_plain(RequestCode::DeleteExpiredCommitLog, Vec::new()).unwrap();
    };
    let kept_bytes = || allocated_bytes(&server.data.path().join("store/kept"));

    for (topic, count) in [("plain", 1), ("orders", 20), ("filler", 20)] {
        for _ in 0..count {
            retention::send(&mut wire, topic, &"x".repeat(100_000)).unwrap();
        }
    }
    let orders = retention::read(&mut wire, "orders").unwrap();

    retention::set(&mut wire, "orders", 1, WEEK).unwrap();
    wait_until("the deletion of the log files", || {
        clean(&mut wire);
        ask::status(&mut wire, "commitLogMinOffset").unwrap() > orders[19].position.cast_unsigned()
    });
    assert_eq!(retention::offsets(&mut wire, "plain").unwrap(), 1..1);
    assert!(retention::read(&mut wire, "orders").unwrap() == orders);
    assert!(kept_bytes() > 2_000_000);

    retention::set(&mut wire, "orders", 1, "+retention.bytes=250000").unwrap();
    wait_for_start(&mut wire, "orders", 17);
    wait_until("smaller kept files", || {
        clean(&mut wire);
        kept_bytes() < 1_500_000
    });
    assert!(retention::read(&mut wire, "orders").unwrap() == orders[17..]);

    retention::set(&mut wire, "orders", 1, "+retention.ms=1").unwrap();
    wait_until("the deletion of the kept files", || {
        clean(&mut wire);
        kept_bytes() < 100_000
    });
    assert_eq!(retention::offsets(&mut wire, "orders").unwrap(), 20..20);
}

#[test]
fn a_stored_reserve_time_deletes_nothing_until_the_operator_agrees() {
    let mut server = Server::start(&[]);
    server.standalone.process.kill();
    let root = server.data.path().join("store");
    std::fs::remove_dir_all(&root).unwrap();
    store_old_messages(&root, &["stored", "requested"], clock::now_ms() - 5 * HOUR_MS);
    let mut wire = crash(&mut server);

    // A copy has the attributes as RocketMQ has stored them.
    let attributes = Some("+reserve.time=1".to_owned());
    let mut request = ask::request(&CreateTopic { attributes, ..ask::topic("stored", 1) });
    request.fields = request.fields.with(IS_COPY, "true");
    success(request.code, wire.call(request).unwrap()).unwrap();

    retention::set(&mut wire, "requested", 1, "+reserve.time=1").unwrap();
    wait_for_start(&mut wire, "requested", 1);

    // This request repeats the value, and so does not change it.
    retention::set(&mut wire, "stored", 2, "+reserve.time=1").unwrap();
    flood(&mut wire, 4);
    wire = crash(&mut server);
    flood(&mut wire, 4);
    assert_eq!(read(&mut wire, "stored"), ["old"]);

    retention::set(&mut wire, "stored", 2, &format!("+retention.ms={HOUR_MS}")).unwrap();
    wait_for_start(&mut wire, "stored", 1);
}

/// Creates a store with one message in each topic.
fn store_old_messages(root: &std::path::Path, topics: &[&str], time_ms: i64) {
    let config = store::Config::new(root, Clock::new(clock::now_ms, || 0));
    let store = Store::open(store::Config { segment_bytes: MIB, ..config }).unwrap();

    for topic in topics {
        let message = NewMessage::plain(SocketAddr::from(([127, 0, 0, 1], 1)), time_ms, b"old");
        let mut batch = Batch::new();
        store.push(&mut batch, store.queue(topic, 0).unwrap(), &message).unwrap();
        store.append(&mut batch, time_ms).unwrap();
    }
    store.close().unwrap();
}
