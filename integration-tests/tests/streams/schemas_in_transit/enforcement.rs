//! Subjects that are enforced on topics.

use std::net::SocketAddr;

use ferromq_client::{Message, Options, Producer};
use integration_tests::cluster::wait_until;
use integration_tests::wire::Wire;
use integration_tests::{ask, scrape};
use protocol::append::{self, GroupEntry};
use protocol::frame::Command;
use protocol::header::send::Send;
use protocol::message::BatchEntry;
use protocol::record::sys_flag::{COMPRESSED, TRANSACTION_PREPARED};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode::{SendBatchMessage, SendMessage, SendMessageV2};
use serde_json::{Value, json};

use super::{Site, call, compressed, framed, ok, register, save};

const GOOD: &str = r#"{"total":1}"#;
const BAD: &str = r#"{"total":"one"}"#;
const MARKER: &str = "EVENTBRIDGE_RULES_ENFORCED";

fn enforced() -> Value {
    json!({"format": "json", "enforce": "reject", "schema": {"properties": {"total": {"type": "number"}}}})
}

#[track_caller]
fn assert_explains(text: &str) {
    assert!(["`orders-value`", "version 1", "total"].iter().all(|it| text.contains(it)), "{text}");
}

fn send(proxy: SocketAddr, broker: &str, body: &[u8]) -> Option<ReplyCode> {
    let header = Send { broker_name: Some(broker), ..Send::plain("tests", "orders", 0) };
    let reply =
        Wire::connect(proxy).unwrap().call(ask::send(SendMessageV2, &header, body.to_vec()));
    ReplyCode::from_wire(reply.unwrap().code)
}

fn remoting_requests(body: &[u8]) -> Vec<Command<'static>> {
    let plain = Send::plain("tests", "orders", 0);
    let mut batch = Vec::new();
    let bodies = [GOOD.as_bytes(), body];
    for body in bodies {
        BatchEntry { flag: 0, body, properties: b"" }.encode_into(&mut batch).unwrap();
    }
    let half = Some("TRAN_MSG\u{1}true\u{2}PGROUP\u{1}tests\u{2}");
    vec![
        ask::send(SendMessage, &plain, body.to_vec()),
        ask::send(SendMessageV2, &Send { sys_flag: COMPRESSED, ..plain }, compressed(body)),
        ask::send(
            SendMessageV2,
            &Send { properties: Some("DELAY\u{1}9\u{2}"), ..plain },
            body.to_vec(),
        ),
        ask::send(
            SendMessageV2,
            &Send { properties: half, sys_flag: TRANSACTION_PREPARED, ..plain },
            body.to_vec(),
        ),
        ask::send(SendMessage, &Send { batch: true, ..plain }, batch.clone()),
        ask::send(SendBatchMessage, &plain, batch),
        append::request(
            "broker-a",
            None,
            &bodies.map(|it| GroupEntry::plain("orders", 0, it, b"")),
            1,
        )
        .unwrap(),
    ]
}

#[test]
fn every_way_through_a_proxy_refuses_a_body_that_does_not_fit() {
    let site = Site::ours("a");
    site.create_topic("orders", 1);
    site.apply(json!({"buses": [{"name": "shop", "topic": "orders"}]}));
    save(&site, "orders-value", &enforced());
    let mut wire = Wire::connect(site.proxy()).unwrap();
    let mut one_way = ask::plain_send("orders", 0, BAD.as_bytes());
    one_way.set_oneway();
    wire.push(one_way);
    for request in remoting_requests(BAD.as_bytes()) {
        let reply = wire.call(request).unwrap();
        assert_eq!(reply.code, ReplyCode::MessageIllegal.to_wire());
        assert_explains(&reply.remark.unwrap());
    }
    let http = |body: &str| {
        let data: Value = serde_json::from_str(body).unwrap();
        let event = json!([{"specversion": "1.0", "id": "1", "source": "/s", "type": "paid", "data": data}]);
        [
            call(site.proxy(), "POST topics/orders/publish", &data),
            call(
                site.proxy(),
                "POST topics/orders/messages",
                &json!([{"body": GOOD}, {"body": body}]),
            ),
            call(site.proxy(), "POST buses/shop/events", &event),
            call(site.proxy(), "POST buses/shop/events?dryRun=true", &event),
        ]
    };
    for (status, answer) in http(BAD) {
        assert_eq!(status, 400, "{answer}");
        assert_explains(&answer.to_string());
    }
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let options = Options::new(&site.proxy().to_string()).unwrap();
        let producer = Producer::builder(options).topic("orders").start().await.unwrap();
        let [good, bad] = [GOOD, BAD].map(|it| Message::builder("orders", it).build().unwrap());
        assert_explains(&producer.send(&bad).await.unwrap_err().to_string());
        producer.send(&good).await.unwrap();
    });
    assert_eq!(site.texts("orders"), [[GOOD]]);
    let metrics = scrape::get(scrape::port(&site.proxies[0].0).unwrap(), "/metrics").unwrap();
    assert_eq!(scrape::value(&metrics, &["ferromq_schema_rejections_total", "orders"]), Some(12.0));

    assert!(http(GOOD).iter().all(|it| it.0 < 300));
    site.create_topic_with("table", 1, "+cleanup.policy=COMPACTION");
    site.create_topic("%RETRY%billing", 1);
    save(&site, "table-value", &enforced());
    let deletion = Send { properties: Some("KEYS\u{1}k\u{2}"), ..Send::plain("tests", "table", 0) };
    let others = [
        ask::send(SendMessageV2, &deletion, Vec::new()),
        ask::plain_send("%RETRY%billing", 0, BAD.as_bytes()),
    ];
    for request in remoting_requests(GOOD.as_bytes()).into_iter().chain(others) {
        let reply = wire.call(request).unwrap();
        assert_eq!(reply.code, 0, "{:?}", reply.remark);
    }
}

#[test]
fn a_broker_refuses_unchecked_messages_and_pub_finds_a_proxy() {
    let site = Site::separate("a", 1, 1, &[]);
    site.create_topic("orders", 1);
    save(&site, "orders-value", &enforced());
    let broker = site.queues("orders")[0].0;
    wait_until("the list of enforced topics", || {
        let listed = site.run(&format!("topic show {MARKER} -o json"), "");
        String::from_utf8_lossy(&listed.stdout).contains("enforced.topics")
    });

    let mut wire = Wire::connect(broker).unwrap();
    for request in remoting_requests(GOOD.as_bytes()) {
        assert_eq!(wire.call(request).unwrap().code, ReplyCode::NeedsProxy.to_wire());
    }
    let publish = format!("pub orders --proxy {}", site.proxy());
    site.fails(&publish, BAD, &["`orders-value`", "total"]);
    site.ok(&publish, GOOD);
    assert_eq!(site.texts("orders"), [[GOOD]]);

    ok(&site, "PUT subjects/orders-value", &json!({"enforce": "off"}));
    wait_until("the end of the enforcement", || {
        send(broker, "broker-a", BAD.as_bytes()) == Some(ReplyCode::Success)
    });
}

#[test]
fn a_refusal_shows_the_schema_only_to_a_user_who_may_publish() {
    let site = Site::ours_with_acl("a", &[]);
    site.create_topic("orders", 1);
    let user = "mirror-user:open-sesame";
    crate::events::target::ask_as(
        user,
        site.proxy(),
        "PUT",
        "/v1/subjects/orders-value",
        &enforced(),
    )
    .unwrap();
    assert_eq!(send(site.proxy(), "broker-a", BAD.as_bytes()), Some(ReplyCode::NoPermission));
    let mut wire = site.wire(site.proxy()).unwrap();
    assert_explains(
        &wire.call(ask::plain_send("orders", 0, BAD.as_bytes())).unwrap().remark.unwrap(),
    );
    assert_eq!(wire.call(ask::plain_send("orders", 0, GOOD.as_bytes())).unwrap().code, 0);
}

#[test]
fn a_proxy_without_the_configuration_refuses_sends_only_if_the_cluster_enforces_schemas() {
    let mut site = Site::separate("a", 2, 2, &[]);
    site.create_topic("orders", 1);
    register(&site, "orders-value", "first");
    save(&site, "orders-value", &json!({"enforce": "reject"}));
    let other = site.proxies[1].1;
    wait_until("the enforcement", || {
        send(other, "broker-b", b"bad") == Some(ReplyCode::MessageIllegal)
    });
    for number in 0..10 {
        let id = register(&site, "orders-value", &format!("field{number}"));
        assert_eq!(send(other, "broker-b", &framed(id)), Some(ReplyCode::Success));
    }
    site.add_proxy();
    assert_ne!(send(site.proxies[2].1, "broker-b", b"bad"), Some(ReplyCode::Success));

    for (markers, expected) in [(2, ReplyCode::ServiceNotAvailable), (0, ReplyCode::Success)] {
        wait_until("the markers", || site.queues(MARKER).len() == markers);
        site.kill_broker(0);
        wait_until("the end of the route", || site.queues("EVENTBRIDGE_RULES").is_empty());
        site.add_proxy();
        let new = site.proxies.last().unwrap().1;
        assert_eq!(send(new, "broker-b", b"bad"), Some(expected));
        for path in ["subjects", "schema-registry/subjects", "schema-registry/schemas/ids/1"] {
            assert!(call(new, &format!("GET {path}"), &Value::Null).0 >= 500, "{path}");
        }
        site.restart_broker(0);
        wait_until("the registry", || {
            call(new, "GET subjects/orders-value", &Value::Null).0 == 200
        });
        site.proxies.rotate_right(1);
        ok(&site, "PUT subjects/orders-value", &json!({"enforce": "off"}));
    }
}
