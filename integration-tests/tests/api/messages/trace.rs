//! The timeline of a message, and the dead letters of rules and flows.

use integration_tests::cluster::wait_until;
use serde_json::{Value, json};

use super::{Consumer, all_pages, column, run, send, start};
use crate::client::Api;

fn trace(api: &Api, id: &str) -> Value {
    api.get(&format!("/v1/topics/orders/messages/{id}/trace")).ok()
}

/// The state of the message in each consumer, as `NAME=STATE`.
fn states(api: &Api, id: &str) -> String {
    let consumers = trace(api, id)["consumers"].clone();
    let names = column(&consumers, "name");
    let states = column(&consumers, "state");
    let pairs =
        names.split(' ').zip(states.split(' ')).map(|(name, state)| format!("{name}={state}"));
    pairs.collect::<Vec<_>>().join(" ")
}

fn put_flow(api: &Api, name: &str, steps: &Value) {
    let source = json!({"type": "rocketmq", "config": {"topic": "orders", "start": "earliest"}});
    let target = json!({"name": "out", "type": "rocketmq", "config": {"topic": "out"}});
    let flow = json!({"name": name, "source": source, "steps": steps, "targets": [target]});
    api.send("PUT", &format!("/v1/flows/{name}"), &flow).ok();
}

#[test]
fn the_timeline_follows_a_message_through_its_groups() {
    let data = tempfile::tempdir().unwrap();
    let (server, api) = start(data.path(), &[]);
    run(server.nameserver, "topic create orders", "");
    let [mut billing, mut idle, mut mailer, mut slow] = ["billing", "idle", "mailer", "slow"]
        .map(|group| Consumer::new(server.broker, group, "orders"));
    mailer.request.exp = Some("sent".to_owned());
    idle.drain(true);
    let id = &send(&api, "orders", [json!({"body": "1", "tag": "paid"})])[0];
    assert_eq!((mailer.drain(true).len(), slow.pop().len()), (0, 1));
    let first = billing.pop().remove(0);
    billing.fail(&first, 1);
    assert_eq!(states(&api, id), "billing=retrying idle=waiting mailer=filtered slow=inFlight");

    let second = wait_until("the retry", || billing.pop().pop());
    billing.fail(&second, -1);
    idle.drain(true);
    assert_eq!(states(&api, id), "billing=dead idle=consumed mailer=filtered slow=inFlight");
    wait_until("the route", || {
        api.send("POST", "/v1/groups/billing/redrive", &json!({})).ok()["count"] == 1
    });
    billing.drain(true);
    wait_until("the redriven message", || states(&api, id).starts_with("billing=consumed"));
    let timeline = trace(&api, id)["timeline"].clone();
    let kinds = column(&timeline, "kind").replace(" received", "");
    assert_eq!(kinds, "sent stored failed retried dead redriven");
    let of_dead_letter = api.get(&format!("/v1/topics/%25DLQ%25billing/messages/{id}/trace")).ok();
    assert_eq!(of_dead_letter["timeline"], timeline);
}

#[test]
fn a_flow_has_not_processed_the_messages_before_its_start() {
    let data = tempfile::tempdir().unwrap();
    let (server, api) = start(data.path(), &[]);
    run(server.nameserver, "topic create orders --queues 1", "");
    let early = send(&api, "orders", [json!({"body": "{}"})]).remove(0);
    assert_eq!(trace(&api, &early)["consumers"], json!([]));
    let source = json!({"type": "rocketmq", "config": {"topic": "orders", "start": "latest"}});
    let flow = json!({"name": "f", "source": source, "targets": [{"name": "t", "type": "stdout"}]});
    api.send("PUT", "/v1/flows/f", &flow).ok();
    let late = send(&api, "orders", [json!({"body": "{}"})]).remove(0);
    wait_until("the later message", || states(&api, &late) == "f=consumed");
    wait_until("the earlier message", || states(&api, &early) == "f=passed");
}

#[test]
fn rules_and_flows_appear_in_the_timeline_and_among_the_dead_letters() {
    let data = tempfile::tempdir().unwrap();
    let (mut server, api) = start(data.path(), &[]);
    for topic in ["orders", "out"] {
        run(server.nameserver, &format!("topic create {topic}"), "");
    }
    let to_topic = json!([{"name": "out", "type": "rocketmq", "config": {"topic": "out"}}]);
    // The proxy answers 404 for this path, so the events become dead letters.
    let to_nowhere = json!([{"name": "hook", "type": "http", "config": {"url": format!("http://{}/none", server.proxy)}}]);
    api.send("PUT", "/v1/buses/shop", &json!({"topic": "orders"})).ok();
    for (name, tags, targets) in
        [("copy", "paid", &to_topic), ("fail", "*", &to_nowhere), ("skip", "new", &to_topic)]
    {
        api.send(
            "PUT",
            &format!("/v1/buses/shop/rules/{name}"),
            &json!({"tags": tags, "targets": targets}),
        )
        .ok();
    }
    let throws = json!([{"js": "export default () => { throw new Error('no total'); }"}]);
    put_flow(&api, "breaks", &throws);
    put_flow(&api, "passes", &json!([]));
    let ids = send(
        &api,
        "orders",
        (0..3).map(|n| json!({"body": format!(r#"{{"n":{n}.0}}"#), "tag": "paid"})),
    );
    let expected = "copy=consumed fail=dead skip=filtered breaks=dead passes=consumed";
    wait_until("the rules and flows", || states(&api, &ids[2]) == expected);
    let timeline = trace(&api, &ids[2])["timeline"].clone();
    assert!(
        column(&timeline, "status").contains("404")
            && column(&timeline, "detail").contains("no total")
    );

    server.process.kill();
    let (_server, api) = start(data.path(), &[]);
    let sources = || api.get("/v1/dead-letters?sort=name").ok()["items"].clone();
    wait_until("all dead letters", || column(&sources(), "count") == "3 3");
    assert_eq!(
        (column(&sources(), "kind"), &sources()[1]["reasons"][0]["count"]),
        ("flow rule".into(), &json!(3))
    );
    let letters = |path: &str| all_pages(&api, &format!("/v1/dead-letters/{path}?limit=2"));
    for path in ["rules/shop/fail", "flows/breaks"] {
        let bodies = column(&letters(path), "body");
        assert!(bodies.split(' ').count() == 3 && bodies.contains(r#"{"n":1.0}"#), "{bodies}");
    }

    api.send(
        "PUT",
        "/v1/buses/shop/rules/fail",
        &json!({"tags": "*",
        "targets": [{"name": "hook", "type": "rocketmq", "config": {"topic": "out"}}]}),
    )
    .ok();
    let redrive = |path: &str| api.send("POST", path, &Value::Null).ok()["count"].as_i64().unwrap();
    let redriven: i64 = std::thread::scope(|scope| {
        let clicks =
            [(); 4].map(|()| scope.spawn(|| redrive("/v1/dead-letters/buses/shop/redrive")));
        clicks.into_iter().map(|click| click.join().unwrap()).sum()
    });
    assert_eq!((redriven, column(&sources(), "name")), (3, "breaks".into()));
    put_flow(&api, "breaks", &json!([{"js": "export default ({data}) => ({data})"}]));
    assert_eq!([(); 2].map(|()| redrive("/v1/dead-letters/flows/breaks/redrive")), [3, 0]);
    assert_eq!(sources(), json!([]));
    let expected = "copy=consumed fail=consumed skip=filtered breaks=consumed passes=consumed";
    wait_until("the redriven events", || states(&api, &ids[2]) == expected);
}
