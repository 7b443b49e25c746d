//! Each diagnosis appears in the scene where it is true, and not in the nearest scene where it is false.

use integration_tests::ask;
use integration_tests::cluster::{self, wait_until};
use integration_tests::stock::free_port;
use integration_tests::wire::Wire;
use protocol::header::pop::PopMessage;
use protocol::header::pull::PullMessage;
use serde_json::{Value, json};

use super::hazards::run;
use super::shop::{Shop, assert_has, commit, send};
use crate::client::Api;

/// Pulls from queue 0 of `orders`. The answer may have no messages.
fn pull(wire: &mut Wire, group: &str, offset: i64) {
    wire.call(ask::request(&ask::pull(&(group.into(), "orders".into(), 0), offset))).unwrap();
}

/// Pulls from the start without a filter, as push consumers do. The broker applies the group's.
fn pull_as_group(wire: &mut Wire, group: &str) {
    let pull = ask::pull(&(group.into(), "orders".into(), 0), 0);
    wire.call(ask::request(&PullMessage { sys_flag: 0, ..pull })).unwrap();
}

fn reset(shop: &Shop, group: &str, to: &str) {
    shop.change("POST", &format!("groups/{group}/reset"), json!({"topic": "orders", "to": to}));
}

#[test]
fn a_message_is_consumed_only_if_the_broker_has_delivered_it() {
    let shop = Shop::start(&["a"], &[]);
    let mut wire = shop.wire(0);
    let mut members = Vec::new();
    for (group, tags) in [
        ("agreeing", ["sms", "sms"]),
        ("differing", ["mail", "sms"]),
        ("late", ["*", "*"]),
        ("reset", ["*", "*"]),
    ] {
        shop.change("PUT", &format!("groups/{group}"), json!({}));
        members
            .extend([("one", tags[0]), ("two", tags[1])].map(|it| shop.member(group, it.0, it.1)));
    }
    send(&mut wire, "orders", 0, "sms", "first");
    for group in ["agreeing", "differing", "reset"] {
        pull_as_group(&mut wire, group);
    }
    for group in ["agreeing", "differing", "late"] {
        commit(&mut wire, group, 0, 1);
    }
    reset(&shop, "reset", "end");
    let trace = shop.get("topics/orders/messages/ID-first/trace");
    let expected =
        [("consumed", "sms"), ("passed", "different"), ("passed", "delivery"), ("passed", "reset")];
    for (at, (state, reason)) in expected.into_iter().enumerate() {
        let found = &trace["consumers"][at];
        let has_reason = found["detail"].as_str().is_some_and(|it| it.contains(reason));
        assert!(found["state"] == state && has_reason, "{found}");
    }

    // These members do not answer the request for their running information.
    for (group, state, filters) in [
        ("agreeing", "keepsUp", json!({"orders": "sms"})),
        ("differing", "subscriptionsDiffer", json!({"orders": "mail"})),
    ] {
        let found = shop.get(&format!("groups/{group}"));
        assert_eq!(found["state"], state);
        assert_eq!(found["memberList"][0]["subscriptions"], filters);
    }
    drop(members);
    shop.wait_for("groups/differing", json!({"members": 0}));
    assert_eq!(shop.get("topics/orders/messages/ID-first/trace")["consumers"], trace["consumers"]);
}

#[test]
fn after_a_reset_only_a_message_that_was_delivered_again_blocks_a_queue() {
    let shop = Shop::start(&["a"], &[]);
    let mut wire = shop.wire(0);
    for number in 0..10 {
        send(&mut wire, "orders", 0, "paid", &number.to_string());
    }
    let _members = ["books", "hanging", "moving"].map(|group| {
        shop.change("PUT", &format!("groups/{group}"), json!({}));
        commit(&mut wire, group, 0, 0);
        let member = shop.member(group, "one", "*");
        pull(&mut wire, group, 0);
        member
    });
    shop.change("PUT", "groups/popping", json!({}));
    // A client of RocketMQ 4.x learns of a reset, and commits its old offset once more before the new one.
    for group in ["books", "hanging"] {
        commit(&mut wire, group, 0, 10);
        reset(&shop, group, "start");
        pull(&mut wire, group, 10);
        commit(&mut wire, group, 0, 10);
        commit(&mut wire, group, 0, 0);
    }
    pull(&mut wire, "hanging", 0);
    let blocked =
        json!({"cause": {"code": "unacknowledgedMessage", "queue": {"head": {"offset": 0}}}});
    for group in ["hanging", "moving"] {
        shop.wait_for(&format!("groups/{group}"), json!({"state": "stuck"}));
        assert_has(&shop.get(&format!("groups/{group}")), blocked.clone());
    }
    assert_has(
        &shop.get("groups/books"),
        json!({"state": "behind", "inFlight": 0, "cause": {"code": "offsetsReset", "queue": null}}),
    );
    let findings = String::from_utf8(run(&shop, "doctor").stdout).unwrap();
    assert!(findings.contains("group hanging") && !findings.contains("group books"), "{findings}");

    // The messages are old, but these two groups have made progress a moment ago.
    commit(&mut wire, "moving", 0, 1);
    assert_has(&shop.get("groups/moving"), json!({"cause": {"code": "inFlight", "queue": null}}));
    reset(&shop, "popping", "start");
    let pop = PopMessage { invisible_time: 600_000, ..PopMessage::plain("popping", "orders") };
    let popping = wait_until("all messages to be in flight", || {
        wire.call(ask::request(&pop)).unwrap();
        Some(shop.get("groups/popping")).filter(|it| it["inFlight"] == 10)
    });
    assert_ne!(popping["cause"]["code"], "unacknowledgedMessage");
    shop.wait_for("groups/popping", blocked);
}

#[test]
fn a_message_whose_invisible_time_has_ended_is_not_in_flight() {
    let shop = Shop::start(&["a"], &[]);
    let mut wire = shop.wire(0);
    send(&mut wire, "orders", 0, "paid", "one");
    for (group, invisible_time) in [("crashed", 1), ("working", 600_000)] {
        shop.change("PUT", &format!("groups/{group}"), json!({}));
        let pop = PopMessage { invisible_time, ..PopMessage::plain(group, "orders") };
        wait_until("the message", || wire.call(ask::request(&pop)).unwrap().code == 0);
    }
    let consumers = json!([{"state": "retrying", "attempts": 1}, {"state": "inFlight"}]);
    shop.wait_for("topics/orders/messages/ID-one/trace", json!({"consumers": consumers}));
}

#[test]
fn retention_does_not_threaten_a_compacted_or_unlimited_topic() {
    let shop = Shop::start(&["a"], &[]);
    let mut wire = shop.wire(0);
    shop.change("PUT", "topics/prices", json!({"compacted": true, "queues": 1}));
    let mut history = ask::topic("history", 1);
    history.attributes = Some("+retention.unlimited=true".to_owned());
    wire.ask(&history).unwrap();
    let mut limited = ask::topic("limited", 1);
    limited.attributes = Some("+retention.ms=86400000".to_owned());
    wire.ask(&limited).unwrap();
    for topic in ["orders", "prices", "history", "limited"] {
        shop.change("PUT", &format!("groups/{topic}"), json!({}));
        send(&mut wire, topic, 0, "paid", "one");
        wire.ask(&ask::update_offset(&(topic.into(), topic.into(), 0), 0)).unwrap();
        let group = wait_until("the age of the lag", || {
            Some(shop.get(&format!("groups/{topic}"))).filter(|it| it["waitMs"].is_i64())
        });
        assert_eq!(group["expiresInMs"].is_null(), topic != "limited", "{group}");
    }
}

#[test]
fn a_stopped_master_stays_on_the_overview_until_it_returns() {
    let data = tempfile::tempdir().unwrap();
    let controller = format!("127.0.0.1:{}", free_port().unwrap());
    let peers = format!("n0-{controller}");
    let settings = [("enableControllerInNamesrv", "true"), ("controllerDLegerPeers", &peers)];
    let (_names, nameserver) =
        cluster::nameserver_with(&data.path().join("names"), &settings).unwrap();
    let (_proxy, proxy) = cluster::proxy(nameserver, &[("httpPort", "off")]).unwrap();
    let start = |port: &String| {
        let settings = [
            ("brokerName", "a"),
            ("enableControllerMode", "true"),
            ("controllerAddr", &controller),
            ("listenPort", port),
            ("haListenPort", "0"),
            ("httpPort", "off"),
            ("mappedFileSizeCommitLog", "8388608"),
        ];
        cluster::broker(&data.path().join(port), &nameserver.to_string(), &settings).unwrap()
    };
    let ports = [(); 3].map(|()| free_port().unwrap().to_string());
    let mut brokers = ports.each_ref().map(start);
    let api = Api::new(proxy);
    let overview = |expected: [&str; 3]| {
        wait_until("the states of the brokers", || {
            let overview = api.get("/v1/overview").json();
            let mut states = Vec::from_iter(
                overview["brokers"].as_array()?.iter().filter_map(|it| it["state"].as_str()),
            );
            states.sort_unstable();
            (states == expected).then(|| overview.clone())
        })
    };
    let healthy = overview(["inSync", "inSync", "serving"]);
    wait_until("the in-sync set", || api.get("/v1/brokers/a").json()["state"] == "ok");
    let dead = healthy["brokers"][0]["address"].as_str().unwrap();
    let at = brokers.iter().position(|it| it.1.to_string() == dead).unwrap();
    brokers[at].0.kill();

    let named = |overview: &Value| {
        let findings = overview["findings"]["items"].as_array().unwrap().iter();
        findings
            .filter(|it| it["code"] == "replicaOutOfSync" && it["values"]["address"] == dead)
            .count()
    };
    let degraded = overview(["inSync", "serving", "unreachable"]);
    assert!(named(&degraded) == 1 && degraded["brokers"].to_string().contains(dead), "{degraded}");
    assert_has(
        &api.get("/v1/brokers").ok(),
        json!({"items": [{"state": "degraded"}], "missing": []}),
    );
    brokers[at] = start(&ports[at]);
    assert_eq!(named(&overview(["inSync", "inSync", "serving"])), 0);
}

#[test]
fn a_setting_without_effect_is_marked_and_saving_it_says_so() {
    const IGNORED: &str = "sendMessageThreadPoolNums";
    let shop = Shop::start(&["a"], &[]);
    for (key, row, has_warning) in [
        (IGNORED, json!({"effect": "none", "description": null}), true),
        ("fileReservedTime", json!({"effect": "live", "default": "72"}), false),
    ] {
        assert_has(&shop.get(&format!("brokers/a/settings?q={key}"))["items"][0], row);
        let effective = shop.get(&format!("brokers/a/settings?q={key}&effective=true"));
        assert_eq!(effective["total"] == 0, has_warning, "{effective}");
        let saved = shop.change("PUT", &format!("brokers/a/settings/{key}"), json!({"value": 96}));
        assert_eq!(saved["hazards"][0]["kind"] == "hasNoEffect", has_warning, "{saved}");
        for line in
            [format!("cluster broker config a {key} 97"), format!("cluster broker config a {key}")]
        {
            let output = run(&shop, &line);
            let said = String::from_utf8_lossy(&output.stderr);
            assert!(output.status.success() && said.contains("ignores") == has_warning, "{said}");
        }
    }
}
