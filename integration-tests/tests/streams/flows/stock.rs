//! Flows from and to RocketMQ 4.9 and 5.5 with access control, and flows in our proxy on RocketMQ's brokers.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use auth::Credentials;
use integration_tests::cluster::{self, until_ok, wait_until};
use integration_tests::queues::{self, Reader};
use integration_tests::wire::{Wire, success};
use integration_tests::{ask, stock};
use protocol::header::route::GetRouteInfo;
use protocol::header::send::Send;
use protocol::properties;
use protocol::record::Record;
use protocol::request::RequestCode;
use remoting::clock;
use serde_json::{Value, json};

use super::shell::{Shell, flow_file, start};

const QUEUES: i32 = 2;
const TAGS: [&str; 3] = ["paid", "created", "refunded"];
/// Orders below `MIDDLE` are stored before the start time of the flow `timestamp`, and those below `SAVED` before the
/// flows are saved.
const MIDDLE: i32 = 6;
const SAVED: i32 = 12;
const END: i32 = 18;
/// The offset of an existing consumer group in each queue.
const GROUP_OFFSET: i32 = 2;

fn user() -> Credentials {
    Credentials::new("route-user", "open-sesame")
}

#[test]
#[ignore = "needs Java and Maven; see docs/internals/testing.md"]
fn messages_are_routed_from_and_to_rocketmq_4_9() {
    let home = tempfile::tempdir().unwrap();
    let [nameserver, broker] = stock::cluster_4_9(home.path(), &user()).unwrap();
    routes(nameserver.1, broker.1);
}

#[test]
#[ignore = "needs Java and Maven; see docs/internals/testing.md"]
fn messages_are_routed_from_and_to_rocketmq_5_5() {
    let home = tempfile::tempdir().unwrap();
    let (_nameserver, nameserver) = stock::nameserver(&home.path().join("nameserver")).unwrap();
    let settings = stock::access_settings(&user());
    let settings: Vec<(&str, &str)> = settings.iter().map(|(key, it)| (*key, &**it)).collect();
    let (_broker, broker) =
        stock::broker_with(&home.path().join("broker"), nameserver, "stock", &settings).unwrap();
    routes(nameserver, broker);
}

#[test]
#[ignore = "needs Java and Maven; see docs/internals/testing.md"]
fn on_rocketmq_brokers_a_stateless_flow_runs_at_least_once_and_a_stateful_one_is_refused() {
    let home = tempfile::tempdir().unwrap();
    let (_nameserver, nameserver) = stock::nameserver(&home.path().join("nameserver")).unwrap();
    let (_broker, broker) =
        stock::broker(&home.path().join("broker"), nameserver, "stock").unwrap();
    let mut wire = Wire::connect(broker).unwrap();
    create_topics(&mut wire, nameserver, &["s-in", "s-out"]);
    let start_proxy = || {
        let (process, proxy) = cluster::proxy(nameserver, &[("httpPort", "off")]).unwrap();
        (process, Shell { nameserver, proxy, user: None })
    };
    let (mut first, shell) = start_proxy();
    shell.fails("apply -f -", &flow_file("w", "[{dedupe: {}}]"), &["conditional group append"]);
    shell.apply(&flow_file("s", "[{js: 'export default ({data}) => ({data: data.order.n})'}]"));

    let orders = |numbers: std::ops::Range<i32>| -> Vec<String> {
        numbers.map(|n| json!({"order": {"n": n}}).to_string()).collect()
    };
    queues::send(&mut wire, "s-in", 0, &["{}".to_owned()]).unwrap();
    queues::send(&mut wire, "s-in", 0, &orders(0..20)).unwrap();
    let numbers = |wire: &mut Wire| -> Vec<i32> {
        read(wire, "s-out").iter().map(|(body, _)| body.parse().unwrap()).collect()
    };
    wait_until("the first results", || numbers(&mut wire).len() >= 20);
    assert_eq!(numbers(&mut wire), Vec::from_iter(0..20));
    let status = shell.wait_for_status("s", |status| status["lagMessages"] == 0);
    assert_eq!(status["exactlyOnce"], false);
    wait_until("the dead letter", || shell.ok("dead list --flow s", "").contains("s-in/stock/0/0"));

    // Another proxy continues at the group's offsets. It may repeat only the orders that were not committed.
    queues::send(&mut wire, "s-in", 0, &orders(20..40)).unwrap();
    first.kill();
    queues::send(&mut wire, "s-in", 0, &orders(40..60)).unwrap();
    let _second = start_proxy();
    wait_until("the last result", || numbers(&mut wire).contains(&59));
    let all = numbers(&mut wire);
    assert_eq!(BTreeSet::from_iter(all[20..].iter().copied()), BTreeSet::from_iter(20..60));
}

/// Copies the topic `orders` of a stock cluster with each kind of filter and start, and sends one copy back.
fn routes(nameserver: SocketAddr, broker: SocketAddr) {
    let mut unsigned = Wire::connect(broker).unwrap();
    let mut wire = Wire::connect(broker).unwrap().signing_as(Some(user()));
    create_topics(&mut wire, nameserver, &["orders", "returned"]);
    assert!(ask::send_one(&mut unsigned, "orders", 0).is_err(), "access control is off");
    ask::make_group(&mut wire, "GID_old").unwrap();
    (0..MIDDLE).for_each(|n| send_order(&mut wire, n));
    let middle_ms = next_millisecond();
    (MIDDLE..SAVED).for_each(|n| send_order(&mut wire, n));
    let consumed = |queue| ("GID_old".to_owned(), "orders".to_owned(), queue);
    for queue in 0..QUEUES {
        wire.ask(&ask::update_offset(&consumed(queue), GROUP_OFFSET.into())).unwrap();
    }

    let all = || 0..END;
    let cases: [(&str, Value, Vec<i32>); 6] = [
        ("earliest", json!({"start": "earliest"}), all().collect()),
        ("latest", json!({}), (SAVED..END).collect()),
        ("timestamp", json!({"start": {"timestamp": middle_ms}}), (MIDDLE..END).collect()),
        ("group", json!({"group": "GID_old"}), (GROUP_OFFSET * QUEUES..END).collect()),
        (
            "tags",
            json!({"start": "earliest", "tags": "paid || refunded"}),
            all().filter(|n| n % 3 != 1).collect(),
        ),
        (
            "sql",
            json!({"start": "earliest", "sql": "orderNumber > 4 AND TAGS = 'paid'"}),
            all().filter(|n| *n > 4 && n % 3 == 0).collect(),
        ),
    ];
    let mut flows: Vec<Value> =
        cases.iter().map(|(name, config, _)| import(name, nameserver, config.clone())).collect();
    let back = json!({"nameserver": nameserver, "topic": "returned"});
    flows.push(json!({"name": "back",
        "source": {"type": "rocketmq", "config": {"topic": "earliest", "start": "earliest"}},
        "targets": [{"name": "far", "type": "rocketmq", "connection": "far", "config": back}]}));
    let file = |secret: &str| {
        let auth = json!({"type": "rocketmq", "accessKey": user().access_key, "secretKey": secret});
        json!({"connections": [{"name": "far", "auth": auth}], "flows": flows}).to_string()
    };

    // With a wrong secret the flows wait. They still start at the positions of the time at which they were saved.
    let (_server, shell) = start(&[]);
    next_millisecond();
    shell.apply(&file("wrong-secret"));
    (SAVED..END).for_each(|n| send_order(&mut wire, n));
    shell.wait_for_status("latest", |status| status["state"] == "waiting");
    shell.fails("flow test --connections latest", "", &["orders"]);
    shell.apply(&file(user().secret.reveal()));

    for (name, _, expected) in &cases {
        shell.wait_for(name, expected.len());
        let status = shell.wait_for_status(name, |status| status["lagMessages"] == 0);
        assert_eq!((&status["dead"], &status["exactlyOnce"]), (&json!(0), &json!(true)), "{name}");
        assert_orders(name, &shell.read(name), expected);
    }
    for queue in 0..QUEUES {
        wait_until("the flow's position in its group", || {
            let (reply, _) = wire.ask(&ask::query_offset(&consumed(queue))).unwrap();
            reply.offset == i64::from(END / QUEUES)
        });
    }
    shell.ok("flow test --connections group", "");
    shell.ok("flow test --connections back", "");
    assert_returned(&mut wire);
}

/// A flow from the topic `orders` of another cluster to the local topic `name`.
fn import(name: &str, nameserver: SocketAddr, mut config: Value) -> Value {
    config["nameserver"] = json!(nameserver);
    config["topic"] = json!("orders");
    json!({"name": name, "source": {"type": "rocketmq", "connection": "far", "config": config},
        "targets": [{"name": "here", "type": "rocketmq", "config": {"topic": name}}]})
}

/// Checks that all orders are back in the stock cluster with their tags, keys and properties.
fn assert_returned(wire: &mut Wire) {
    let returned = wait_until("the orders in the stock cluster", || {
        Some(read(wire, "returned")).filter(|messages| messages.len() >= END as usize)
    });
    let bodies: Vec<String> = returned.iter().map(|(body, _)| body.clone()).collect();
    assert_orders("returned", &bodies, &Vec::from_iter(0..END));
    for (body, stored) in &returned {
        for (name, value) in order_properties(number(body)) {
            assert_eq!(properties::get_str(stored, name), Some(&*value), "{name} of {body}");
        }
    }
}

/// Checks that `bodies` are the expected orders, and that those of each source queue are in order.
fn assert_orders(topic: &str, bodies: &[String], expected: &[i32]) {
    let mut found = bodies.to_vec();
    let mut expected = expected.to_vec();
    found.sort_by_key(|body| number(body) % QUEUES);
    expected.sort_by_key(|n| n % QUEUES);
    assert_eq!(found, Vec::from_iter(expected.into_iter().map(order)), "{topic}");
}

fn order(n: i32) -> String {
    format!("订单 {n}")
}

fn number(body: &str) -> i32 {
    body.rsplit(' ').next().unwrap().parse().unwrap()
}

fn order_properties(n: i32) -> [(&'static str, String); 3] {
    let tag = TAGS[n as usize % TAGS.len()].to_owned();
    [("TAGS", tag), ("KEYS", format!("order-{n}")), ("orderNumber", n.to_string())]
}

fn send_order(wire: &mut Wire, n: i32) {
    let stored =
        order_properties(n).map(|(name, value)| format!("{name}\u{1}{value}\u{2}")).concat();
    let header = Send { properties: Some(&stored), ..Send::plain("tests", "orders", n % QUEUES) };
    // A busy stock broker refuses a send without storing it.
    until_ok("a send", || {
        let request = ask::send(RequestCode::SendMessageV2, &header, order(n).into_bytes());
        Ok(success(request.code, wire.call(request)?)?)
    })
    .unwrap();
}

/// Creates topics and waits until the nameserver knows them.
fn create_topics(wire: &mut Wire, nameserver: SocketAddr, topics: &[&str]) {
    for topic in topics {
        wire.ask(&ask::topic(topic, QUEUES)).unwrap();
        let route = GetRouteInfo { topic: (*topic).to_owned(), accept_standard_json_only: None };
        until_ok("a route", || Wire::connect(nameserver)?.ask(&route)).unwrap();
    }
}

/// Returns the body and the properties of each message.
fn read(wire: &mut Wire, topic: &str) -> Vec<(String, Vec<u8>)> {
    let mut messages = Vec::new();
    for queue in 0..QUEUES {
        let mut reader = Reader::new(topic, queue);
        let mut add = |record: &Record<'_>| {
            let body = String::from_utf8(record.body.to_vec()).unwrap();
            messages.push((body, record.properties.to_vec()));
        };
        while reader.pull(wire, Duration::ZERO, &mut add).unwrap() > 0 {}
    }
    messages
}

/// Returns a time that is later than the store time of every message so far, once the clock has reached it.
fn next_millisecond() -> i64 {
    let next_ms = clock::now_ms() + 1;
    wait_until("the next millisecond", || clock::now_ms() > next_ms);
    next_ms
}
