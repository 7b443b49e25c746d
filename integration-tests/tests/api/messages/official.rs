//! The routes for messages with RocketMQ's own broker and Java client.

use integration_tests::cluster::{self, Process, wait_until};
use integration_tests::wire::Wire;
use integration_tests::{ask, stock};
use serde_json::{Value, json};

use super::{Consumer, all_pages, column, dead_letter, run, send, start};
use crate::client::Api;

#[test]
#[ignore = "needs Java and Maven; see docs/internals/testing.md"]
fn the_java_remoting_client_receives_a_redriven_dead_letter() {
    let data = tempfile::tempdir().unwrap();
    let (server, api) = start(data.path(), &[]);
    run(server.nameserver, "topic create orders", "");
    let id = send(&api, "orders", [json!({"body": "again"})]).remove(0);
    assert_eq!(Consumer::new(server.broker, "billing", "orders").drain(false), ["again"]);
    let redrive = || api.send("POST", "/v1/groups/billing/redrive", &json!({})).ok();
    wait_until("the dead letter", || redrive()["count"] == 1);
    let nameserver = server.nameserver.to_string();
    let flags = ["--topic", "orders", "--group", "billing"];
    let command = stock::client(&[&["java-consume", "5.5.0", &nameserver], &flags[..]].concat());
    let consumer = Process::start(command).unwrap();
    wait_until("the copy to be consumed", || {
        let trace = api.get(&format!("/v1/topics/orders/messages/{id}/trace")).ok();
        trace["consumers"][0]["state"] == "consumed"
    });
    // The fields are the id, the queue, the offset, the number of retries and the body.
    let said = consumer.said();
    let received = Vec::from_iter(said.lines().filter(|line| line.ends_with(" again")));
    assert_eq!(received, [format!("{id} 0 0 0 again")]);
}

#[test]
#[ignore = "needs Java and Maven; see docs/internals/testing.md"]
fn messages_are_searched_followed_and_traced_in_front_of_rocketmq() {
    const ORDERS: &str = "/v1/topics/orders/messages";
    let home = tempfile::tempdir().unwrap();
    let (_nameserver, address) = stock::nameserver(&home.path().join("nameserver")).unwrap();
    let (_broker, broker) = stock::broker(&home.path().join("broker"), address, "stock").unwrap();
    let settings = [("enableEventBridge", "false"), ("httpPort", "off")];
    let (_proxy, proxy) = cluster::proxy(address, &settings).unwrap();
    let api = Api::new(proxy);
    wait_until("the broker", || api.send("PUT", "/v1/topics/orders", &json!({})).status < 300);
    let tail = wait_until("the route", || {
        (api.get(ORDERS).status == 200).then(|| api.lines("/v1/topics/orders/tail?q=$.n=7"))
    });
    let order = |n: usize| json!({"body": format!(r#"{{"n":{n}}}"#), "keys": ["all", format!("k{n}")], "queue": 0});
    let ids = send(&api, "orders", (0..100).map(order));
    let line = tail.take(60).find(|line| line["message"].is_object() || line["skipped"] != 0);
    assert_eq!(line.as_ref().map(|it| &it["message"]["id"]), Some(&json!(ids[7])), "{line:?}");

    // One query by key returns fewer messages than this key has.
    let newest_first = Vec::from_iter(ids.iter().rev().cloned()).join(" ");
    for query in ["limit=30", "limit=30&q=key:all"] {
        wait_until(query, || {
            column(&all_pages(&api, &format!("{ORDERS}?{query}")), "id") == newest_first
        });
    }
    let exported = Value::from_iter(api.lines("/v1/topics/orders/export"));
    assert_eq!(column(&exported, "id"), ids.join(" "));
    for field in ["id", "offsetId", "position"] {
        let path = format!("{ORDERS}/{}", exported[3][field].as_str().unwrap());
        assert_eq!(api.get(&path).ok(), exported[3], "{field}");
    }

    let mut wire = Wire::connect(broker).unwrap();
    ask::make_group(&mut wire, "billing").unwrap();
    wire.ask(&ask::update_offset(&("billing".into(), "orders".into(), 0), 5)).unwrap();
    dead_letter(&mut wire, "billing", "orders", &exported[3]["offsetId"]);
    // A request fails if the JVM pauses for two seconds, so each is repeated.
    let wait_for = |path: &str, pointer: &str, expected: Value| {
        wait_until(path, || api.get(path).json().pointer(pointer) == Some(&expected));
    };
    wait_for("/v1/groups/billing/dead-letters", "/items/0/id", json!(ids[3]));
    wait_for("/v1/dead-letters", "/items/0/count", json!(1));
    for (index, state) in [(3, "dead"), (4, "passed"), (5, "waiting")] {
        wait_for(&format!("{ORDERS}/{}/trace", ids[index]), "/consumers/0/state", json!(state));
    }
    let refused =
        api.send("POST", "/v1/groups/billing/redrive", &json!({})).error(501, "unsupported");
    assert!(refused["error"].as_str().unwrap().contains("FerroMQ broker"), "{refused}");
}
