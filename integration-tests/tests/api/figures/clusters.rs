//! Clusters that are large, have a frozen broker, use access control, or run RocketMQ.

use std::time::Duration;

use integration_tests::cluster::{self, Standalone};
use integration_tests::image::freeze;
use integration_tests::lists::LargeCluster;
use integration_tests::stock;
use integration_tests::wire::Wire;
use remoting::clock;
use serde_json::{Value, json};

use super::shop::{Shop, assert_has, commit, send};
use crate::client::Api;

#[test]
fn lists_that_span_several_pages_of_a_broker_are_complete() {
    let cluster = LargeCluster::start(4500, 450).unwrap();
    cluster::until_ok("the first list", || cluster.first_list()).unwrap();
    cluster.queries(1, Duration::ZERO).unwrap();
    cluster.pages().unwrap();
}

#[test]
fn a_frozen_broker_is_named_and_changes_are_refused() {
    let shop = Shop::start(&["a", "b"], &[]);
    shop.change("PUT", "groups/billing", json!({}));
    for broker in 0..2 {
        send(&mut shop.wire(broker), "orders", 0, "paid", "k");
        commit(&mut shop.wire(broker), "billing", 0, 0);
    }
    shop.wait_for("groups", json!({"items": [{"lag": 2}]}));
    freeze(&[&shop.brokers[1].0]).unwrap();
    let missing = json!([{"broker": "b"}]);
    std::thread::scope(|scope| {
        let views = "overview findings history history?topic=orders changes topics groups search?q=k brokers \
                     dead-letters topics/orders topics/orders/volume topics/orders/producers \
                     topics/orders/messages groups/billing groups/billing/in-flight timers transactions clients";
        for path in views.split_whitespace() {
            let api = &shop.api;
            let missing = &missing;
            scope.spawn(move || {
                let mut slowest = Duration::ZERO;
                // A cached answer can date from before the freeze.
                let answer = cluster::wait_until(path, || {
                    let started = clock::instant();
                    let response = api.open("GET", &format!("/v1/{path}"), "", Vec::new());
                    slowest = slowest.max(started.elapsed());
                    let answer: Value = serde_json::from_slice(&response.bytes().unwrap()).unwrap();
                    Some(answer).filter(|it| it["missing"] != json!([]))
                });
                println!("{path} took {slowest:.1?}");
                assert_has(&answer, json!({"missing": missing}));
            });
        }
    });
    shop.wait_for("topics", json!({"items": [{"messages": 2}], "missing": missing}));
    shop.wait_for("topics/orders", json!({"messages": 1, "missing": missing}));
    shop.wait_for("groups/billing", json!({"lag": 1, "missing": missing}));
    shop.refused("DELETE", "topics/orders", Value::Null, 503, "broker group b");
    shop.refused(
        "POST",
        "groups/billing/reset",
        json!({"topic": "orders", "to": "end"}),
        503,
        "broker group b",
    );
    let one = json!({"topic": "orders", "offsets": [{"broker": "a", "queue": 0, "offset": 1}]});
    shop.change("POST", "groups/billing/reset", one);
    shop.brokers[1].0.resume().unwrap();
    shop.wait_for("groups", json!({"items": [{"lag": 1}], "missing": []}));
}

#[test]
fn answers_name_only_what_the_user_may_see() {
    let data = tempfile::tempdir().unwrap();
    let first = ("initAuthenticationUser", r#"{"username":"ann","password":"sesame"}"#);
    let settings = [("auth.enabled", "true"), ("httpPort", "off"), first];
    let server = Standalone::start(data.path(), &settings).unwrap();
    let run = |line: &str| {
        let mut command = cluster::ferromq();
        command.args(line.split(' ')).args(["-n", &server.nameserver.to_string()]);
        command.envs([("FERROMQ_ACCESS_KEY", "ann"), ("FERROMQ_SECRET_KEY", "sesame")]);
        let output = command.output().unwrap();
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    };
    run(&format!("tools admin createUser -b {} -u bob -p open-up", server.broker));
    run("user allow bob Topic:shop-* --actions Get,Update");
    run("user allow bob Group:shop-* --actions Get,Update");
    let mut wire = Wire::connect(server.broker)
        .unwrap()
        .signing_as(Some(auth::Credentials::new("ann", "sesame")));
    for name in ["shop-x", "secret-x"] {
        run(&format!("topic create {name} --queues 1"));
        run(&format!("group create {name}"));
        send(&mut wire, name, 0, "paid", "x");
    }
    send(&mut wire, "secret-x", 0, "paid", "secret-key");
    for (group, topic) in [("shop-x", "shop-x"), ("shop-x", "secret-x"), ("secret-x", "shop-x")] {
        run(&format!("group reset {group} -t {topic} --to start --yes"));
    }
    let bob = Api::new(server.proxy).as_user("bob", "open-up");
    let shown = [
        "topics?system=true",
        "groups?system=true",
        "topics/shop-x",
        "topics/shop-x/groups",
        "groups/shop-x",
        "groups/shop-x/queues",
        "search?q=x",
    ];
    for path in shown {
        let answer = cluster::wait_until(path, || {
            let answer = bob.get(&format!("/v1/{path}"));
            Some(answer.text()).filter(|it| answer.status == 200 && it.contains("shop-x"))
        });
        assert!(!answer.contains("secret"), "{path}: {answer}");
    }
    for (method, path, body, status) in [
        ("GET", "topics/secret-x", Value::Null, 403),
        ("PUT", "topics/shop-new", json!({}), 403),
        ("PUT", "topics/shop-x", json!({"queues": 2}), 200),
        ("POST", "groups/shop-x/reset", json!({"topic": "secret-x", "to": "end"}), 403),
        ("POST", "groups/shop-x/reset", json!({"topic": "shop-x", "to": "end"}), 200),
    ] {
        assert_eq!(
            bob.send(method, &format!("/v1/{path}"), &body).status,
            status,
            "{method} {path}"
        );
    }
}

#[test]
#[ignore = "needs Java and Maven; see docs/internals/testing.md"]
fn topics_and_groups_work_in_front_of_rocketmq() {
    let home = tempfile::tempdir().unwrap();
    let nameserver = stock::nameserver(&home.path().join("nameserver")).unwrap();
    let broker = stock::broker(&home.path().join("broker"), nameserver.1, "stock").unwrap();
    let shop = Shop::on(nameserver, vec![broker], home);
    shop.change("PUT", "groups/billing", json!({"retries": 3}));
    let mut wire = shop.wire(0);
    let ids: Vec<_> =
        (0..5).map(|number| send(&mut wire, "orders", 1, "paid", &format!("k{number}"))).collect();
    commit(&mut wire, "billing", 1, 2);
    shop.wait_for("topics?q=orders", json!({"items": [{"messages": 5, "groups": 1}]}));
    let groups =
        shop.wait_for("groups?q=billing", json!({"items": [{"lag": 3, "state": "noMembers"}]}));
    assert!(groups["items"][0]["waitMs"].is_i64(), "{groups}");
    assert_has(
        &shop.get("groups/billing"),
        json!({"limited": ["stock"], "settings": {"retries": 3}}),
    );
    assert_has(&shop.get("topics/orders/volume"), json!({"total": 5}));
    assert_has(&shop.get("topics/orders/producers"), json!({"items": [{"messages": 5}]}));
    for text in ["k3", "ID-k3", &ids[3]] {
        shop.wait_for(&format!("search?q={text}"), json!({"messages": [{"offset": 3}]}));
    }
    let newest = shop.get("topics/orders/messages?limit=2");
    assert_has(&newest, json!({"items": [{"offset": 4}, {"offset": 3}]}));
    assert_eq!(shop.api.get(&format!("/v1/topics/orders/messages/{}/body", ids[3])).bytes, b"{}");
    assert_has(
        &shop.get("overview"),
        json!({"history": {"notRecording": ["stock"]}, "missing": []}),
    );
    shop.wait_for(
        "findings",
        json!({"items": [{"code": "groupWithoutMembers"}, {"code": "openCluster"}]}),
    );
    for path in ["groups/billing/in-flight", "topics?unused=true", "topics/orders/lite-topics"] {
        shop.refused("GET", path, Value::Null, 501, "FerroMQ broker");
    }
    let done = shop.change("POST", "groups/billing/reset", json!({"topic": "orders", "to": "end"}));
    assert_has(&done, json!({"skipped": 3}));
    assert_has(&shop.get("groups/billing"), json!({"lag": 0}));
    shop.change(
        "POST",
        "groups/billing/reset",
        json!({"topic": "orders", "offsets": done["undo"]}),
    );
    assert_has(&shop.get("groups/billing"), json!({"lag": 3}));
    shop.change("POST", "groups/billing/pause", Value::Null);
    assert_has(&shop.get("groups/billing"), json!({"state": "paused"}));
    shop.change("DELETE", "groups/billing", Value::Null);
    shop.change("DELETE", "topics/orders", Value::Null);
    assert_has(&shop.get("topics?q=orders"), json!({"total": 0}));
}

#[test]
#[ignore = "needs Java and Maven; see docs/internals/testing.md"]
fn offsets_and_lag_equal_those_of_mqadmin() {
    let shop = Shop::start(&["a", "b"], &[]);
    shop.change("PUT", "groups/billing", json!({}));
    for (broker, queue, count, committed) in [(0, 0, 7, 2), (0, 1, 3, 3), (1, 1, 4, 1)] {
        let mut wire = shop.wire(broker);
        (0..count).for_each(|_| drop(send(&mut wire, "orders", queue, "paid", "k")));
        commit(&mut wire, "billing", queue, committed);
    }
    let nameserver = shop.nameserver.to_string();
    let printed =
        stock::mqadmin(&["consumerProgress", "-n", &nameserver, "-g", "billing", "-t", "orders"])
            .unwrap();
    let rows = printed.lines().filter(|line| line.starts_with("orders "));
    let rows: Vec<_> =
        rows.map(|line| line.split_whitespace().take(6).collect::<Vec<_>>().join(" ")).collect();
    let group = shop.get("groups/billing");
    let row = |it: &Value| {
        ["topic", "broker", "queue", "end", "consumed", "lag"]
            .map(|name| it[name].to_string().replace('"', ""))
            .join(" ")
    };
    assert_eq!(
        Vec::from_iter(group["queueList"].as_array().unwrap().iter().map(row)),
        rows,
        "{printed}"
    );
    assert_has(&group, json!({"lag": 8, "offsetLag": 8}));
}
