//! Lists, redrives and purges the dead letters of groups.

use integration_tests::cluster::wait_until;
use integration_tests::wire::Wire;
use serde_json::{Value, json};

use super::{Consumer, ROOT, all_pages, column, dead_letter, run, send, start};
use crate::client::Api;

const LETTERS: &str = "/v1/groups/billing/dead-letters";

fn change(api: &Api, action: &str, selection: &Value) -> (i64, i64) {
    let answer = api.send("POST", &format!("/v1/groups/billing/{action}"), selection).ok();
    (answer["count"].as_i64().unwrap(), answer["remaining"].as_i64().unwrap())
}

fn ordered(count: usize) -> impl Iterator<Item = Value> {
    (0..count).map(|n| json!({"body": n.to_string(), "orderBy": "one"}))
}

#[test]
fn a_redrive_reaches_only_its_group_and_only_once_even_after_a_crash() {
    let data = tempfile::tempdir().unwrap();
    let (mut server, api) = start(data.path(), &[]);
    run(server.nameserver, "topic create orders", "");
    let ids = send(&api, "orders", ordered(6));
    let mut billing = Consumer::new(server.broker, "billing", "orders");
    let mut other = Consumer::new(server.broker, "other", "orders");
    // A group that pops in order must receive its dead letters again, too.
    billing.request.order = Some(true);
    assert_eq!((billing.drain(false).len(), other.drain(true).len()), (6, 6));
    wait_until("the route", || api.get(LETTERS).ok()["total"] == 6);
    let letters = all_pages(&api, &format!("{LETTERS}?limit=4"));
    assert_eq!(
        (column(&letters, "body"), &letters[0]["topic"]),
        ("0 1 2 3 4 5".into(), &json!("orders"))
    );

    let chosen = json!({"ids": [letters[1]["position"], ids[3]]});
    assert_eq!(change(&api, "redrive?dryRun=true", &chosen), (2, 4));
    assert_eq!(billing.drain(true), [""; 0]);
    assert_eq!(
        (change(&api, "redrive", &chosen), change(&api, "redrive", &chosen)),
        ((2, 4), (0, 4))
    );
    let again = billing.pop();
    assert_eq!(
        Vec::from_iter(again.iter().map(|it| (&*it.body, it.failures))),
        [("1", 0), ("3", 0)]
    );
    billing.wire.ask(&again[0].ack).unwrap();
    billing.fail(&again[1], -1);
    assert_eq!(change(&api, "purge-dead-letters", &json!({"ids": [ids[4]]})), (1, 4));
    assert_eq!(change(&api, "redrive", &json!({"toMs": 1})), (0, 4));
    api.send("POST", "/v1/groups/billing/redrive", &json!({"ids": []})).error(400, "invalid");
    api.send("POST", "/v1/groups/none/redrive", &json!({})).error(404, "noSuch");
    assert_eq!(other.drain(true), [""; 0]);

    server.process.kill();
    let (server, api) = start(data.path(), &[]);
    assert_eq!(column(&all_pages(&api, &format!("{LETTERS}?limit=1")), "body"), "0 2 5 3");
    assert_eq!(column(&api.get("/v1/dead-letters").ok()["items"], "count"), "4");
    assert!(run(server.nameserver, "dead list -o csv", "").contains("group,billing,,,4,"));
    assert!(run(server.nameserver, "dead list --group billing --limit 1", "").contains(&ids[0]));
    assert!(
        run(server.nameserver, &format!("dead purge --group billing --id {} --yes", ids[0]), "")
            .contains("purged 1")
    );
    assert!(
        run(server.nameserver, "dead redrive --group billing --since 1h", "").contains("redrove 3")
    );
    assert_eq!(Consumer::new(server.broker, "billing", "orders").drain(true), ["2", "5", "3"]);
    assert_eq!(api.get("/v1/dead-letters").ok()["total"], 0);

    // A new dead-letter topic starts at offset 0 again.
    run(server.nameserver, "topic delete %DLQ%billing --yes", "");
    send(&api, "orders", ordered(1));
    Consumer::new(server.broker, "billing", "orders").drain(false);
    wait_until("the new dead letter", || api.get(LETTERS).ok()["total"] == 1);
}

#[test]
fn concurrent_redrives_send_each_dead_letter_once() {
    const COUNT: usize = 1500;
    let data = tempfile::tempdir().unwrap();
    let (server, api) = start(data.path(), &[]);
    run(server.nameserver, "topic create orders", "");
    // Dead letters use the first queue even if their topic has more.
    let mut wire = Wire::connect(server.broker).unwrap();
    wire.ask(&integration_tests::ask::topic("%DLQ%billing", 3)).unwrap();
    send(&api, "orders", ordered(COUNT));
    let mut billing = Consumer::new(server.broker, "billing", "orders");
    billing.drain(false);
    wait_until("the route", || api.get(LETTERS).ok()["total"] == COUNT);
    let redriven: i64 = std::thread::scope(|scope| {
        let clicks = [(); 4].map(|()| scope.spawn(|| change(&api, "redrive", &json!({})).0));
        clicks.into_iter().map(|click| click.join().unwrap()).sum()
    });
    assert_eq!(redriven, COUNT as i64);
    assert_eq!(billing.drain(true), Vec::from_iter((0..COUNT).map(|n| n.to_string())));
}

#[test]
fn the_content_of_a_dead_letter_needs_the_permission_for_its_topic() {
    let data = tempfile::tempdir().unwrap();
    let first_user = ("initAuthenticationUser", r#"{"username":"root","password":"sesame"}"#);
    let (server, api) = start(data.path(), &[("auth.enabled", "true"), first_user]);
    let root = api.as_user(ROOT.0, ROOT.1);
    let ann = api.as_user("ann", "secret");
    run(server.nameserver, "user create ann", "secret");
    for resource in ["Group:billing", "Topic:orders"] {
        run(server.nameserver, &format!("user allow ann {resource} --actions Get"), "");
    }
    let mut wire = Wire::connect(server.broker)
        .unwrap()
        .signing_as(Some(auth::Credentials::new(ROOT.0, ROOT.1)));
    for (topic, group) in [("orders", "billing"), ("payroll", "billing"), ("payroll", "hidden")] {
        let sent: Value = serde_json::from_str(&run(
            server.nameserver,
            &format!("pub {topic} {topic} -o json"),
            "",
        ))
        .unwrap();
        dead_letter(&mut wire, group, topic, &sent[0]["offsetId"]);
    }
    wait_until("the policies and the route", || {
        ann.get(LETTERS).json()["items"][0]["body"] == "orders"
    });
    let letters = ann.get(LETTERS).ok()["items"].clone();
    assert_eq!(column(&letters, "body"), "orders null");
    let whole = |index: usize| {
        format!(
            "/v1/topics/%25DLQ%25billing/messages/{}",
            letters[index]["position"].as_str().unwrap()
        )
    };
    assert_eq!(ann.get(&whole(0)).ok()["body"], "orders");
    for path in [
        whole(1),
        whole(1) + "/body",
        whole(1) + "/trace",
        "/v1/topics/%25DLQ%25hidden/messages/x".into(),
    ] {
        ann.get(&path).error(403, "forbidden");
    }
    let sources = |api: &Api| column(&api.get("/v1/dead-letters?sort=name").ok()["items"], "name");
    assert_eq!((sources(&ann), sources(&root)), ("billing".into(), "billing hidden".into()));
    ann.send("POST", "/v1/groups/billing/redrive", &json!({})).error(403, "forbidden");
}

#[test]
fn dead_letters_are_listed_exported_and_changed_by_topic_and_text() {
    let data = tempfile::tempdir().unwrap();
    let (server, api) = start(data.path(), &[]);
    let mut consumers = ["payments", "refunds"].map(|topic| {
        run(server.nameserver, &format!("topic create {topic}"), "");
        Consumer::new(server.broker, "billing", topic)
    });
    for round in 0..6 {
        let consumer = &mut consumers[round % 2];
        let message = |n| json!({"body": format!(r#"{{"n":{n}}}"#), "tag": format!("Round{round}"), "orderBy": "k"});
        send(&api, &consumer.request.topic, (round * 50..round * 50 + 50).map(message));
        assert_eq!(consumer.drain(false).len(), 50);
    }
    wait_until("the route", || api.get(LETTERS).ok()["total"] == 300);
    let total = |query: &str| api.get(&format!("{LETTERS}?{query}")).ok()["total"].clone();
    assert_eq!(
        [total("topic=refunds"), total("topic=none"), total("q=round2&toMs=1")],
        [150, 0, 0]
    );
    let query = "topic=payments&q=$.n>=48 $.n<102";
    let listed = all_pages(&api, &format!("{LETTERS}?limit=3&{query}"));
    assert_eq!(column(&listed, "body"), r#"{"n":48} {"n":49} {"n":100} {"n":101}"#);
    let export = |query: &str| Value::from_iter(api.lines(&format!("{LETTERS}/export?{query}")));
    assert_eq!(column(&export(query), "position"), column(&listed, "position"));
    assert_eq!(export("topic=refunds").as_array().unwrap().len(), 150);
    let one = export(&format!("id={}", listed[1]["position"].as_str().unwrap()));
    assert_eq!(api.send("POST", "/v1/topics/refunds/messages?dryRun=true", &one).ok()["count"], 1);
    api.get(&format!("{LETTERS}?q=a OR b")).error(400, "invalidParameter");
    api.send("POST", "/v1/groups/billing/purge-dead-letters", &json!({"q": " "}))
        .error(400, "invalidBody");

    assert_eq!(
        change(&api, "redrive", &json!({"topic": "payments", "q": "-tag:Round2"})),
        (100, 200)
    );
    assert_eq!(consumers.each_mut().map(|it| it.drain(true).len()), [100, 0]);
    // The filter reads across the redriven dead letters, and must not select them again.
    assert_eq!(change(&api, "purge-dead-letters", &json!({"q": "$.n<60"})), (10, 190));
    let command = "dead redrive --group billing --topic refunds --text ROUND3";
    assert!(run(server.nameserver, command, "").contains("redrove 50"));
    assert_eq!([total("topic=payments"), total("topic=refunds")], [50, 90]);
}

#[test]
fn the_dead_letters_of_rules_and_flows_are_filtered_and_exported() {
    let data = tempfile::tempdir().unwrap();
    let (server, api) = start(data.path(), &[]);
    run(server.nameserver, "topic create out", "");
    run(
        server.nameserver,
        &format!("rule create crm --http http://{0}/v1/none --proxy {0}", server.proxy),
        "",
    );
    let flow = json!({"source": {"type": "bus", "config": {"bus": "default", "start": "earliest"}},
        "steps": [{"js": "export default e => { throw new Error('broken') }"}],
        "targets": [{"name": "out", "type": "rocketmq", "config": {"topic": "out"}}]});
    api.send("PUT", "/v1/flows/names", &flow).ok();
    for id in ["one", "two"] {
        let data = format!(r#"{{"pad":"{}","name":"{id}"}}"#, "x".repeat(600));
        run(
            server.nameserver,
            &format!("event put --type paid --id {id} {data} --proxy {}", server.proxy),
            "",
        );
    }
    for (path, reason) in [("rules/default/crm", "404"), ("flows/names", "broken")] {
        let path = format!("/v1/dead-letters/{path}");
        wait_until("the dead letters", || api.get(&path).json()["total"] == 2);
        let total = |query: &str| api.get(&format!("{path}?{query}")).ok()["total"].clone();
        let by_reason = total(&format!("q={reason} tag:paid&topic=default"));
        assert_eq!([by_reason, total("q=-id:one"), total("topic=other")], [2, 1, 0], "{path}");
        let exported = Value::from_iter(api.lines(&format!("{path}/export?q=$.name=two")));
        assert_eq!([column(&exported, "id"), column(&exported, "truncated")], ["two", "false"]);
    }
}
