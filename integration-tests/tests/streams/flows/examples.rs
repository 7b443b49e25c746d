//! The typical flows: filtering, functions, windows, timers, enrichment, and routing from another cluster.

use integration_tests::cluster::workspace;
use serde_json::{Value, json};

use super::shell::{Shell, flow_file, parsed, start};
use crate::events::target::{TAKES, Target, ask};

/// The start of an hour in the past.
const HOUR_MS: i64 = 1_767_225_600_000;
const MINUTE_MS: i64 = 60_000;

#[test]
fn the_example_of_the_readme_gives_the_result_that_it_shows() {
    let (_server, shell) = start(&[]);
    let readme = std::fs::read_to_string(workspace().join("README.md")).unwrap();
    let section = readme.split_once("## Flows\n").unwrap().1;
    let block =
        |language: &str| section.split(language).nth(1).unwrap().split("```").next().unwrap();
    shell.apply(block("```yaml\n"));
    for line in block("```sh\n").lines().filter(|line| line.starts_with("ferromq pub orders ")) {
        shell.publish("orders", line.split('\'').nth(1));
    }
    let expected = block("```sh\n").rsplit_once("# prints ").unwrap().1.trim();
    assert_eq!(shell.wait_for("big-orders", 1), [expected]);
}

#[test]
fn the_typical_flows_give_their_results() {
    let (_server, shell) = start(&[]);
    let file = include_str!("examples.yaml");
    assert!(shell.ok("flow test -f -", file).contains("6 valid flows; 1 test passed, 0 failed"));
    shell.apply(file);
    let at = |minutes: i64| HOUR_MS + minutes * MINUTE_MS;
    let order = r#"{"orderId":1790000000000000001,"card":"4111111111111111","total":12345678901234567890.123,
        "items":[{"sku":"tea","name":"茶"},{"sku":"cup","name":null}]}"#.replace(['\n', ' '], "");
    shell.publish("orders --tag created", [r#"{"orderId":1,"total":500,"items":[]}"#]);
    shell.publish("orders --tag paid", [r#"{"orderId":2,"total":5,"items":[]}"#, &order]);
    let samples = [(0, 10), (0, 30), (60, 0)];
    shell.publish("metrics", samples.map(|(m, cpu)| json!({"host": "a", "ts": at(m), "cpu": cpu})));
    let scan = |m, parcel, node, status| json!({"at": at(m), "parcel": parcel, "node": node, "status": status});
    let scans =
        [scan(1, 7, "hub", "moved"), scan(0, 7, "shop", "sent"), scan(2, 7, "home", "delivered")];
    shell.publish("scans", scans.into_iter().chain([scan(10, 8, "shop", "sent")]));
    let sales = [(0, "a", 1), (1, "b", 5), (2, "a", 2), (61, "c", 9)];
    shell.publish("sales", sales.map(|(m, sku, qty)| json!({"at": at(m), "sku": sku, "qty": qty})));
    for (bus, minutes, order) in
        [("placed", 0, 1), ("placed", 1, 2), ("payments", 5, 1), ("placed", 90, 3)]
    {
        let kind = if bus == "placed" { "order.created" } else { "order.paid" };
        let event = json!({"specversion": "1.0", "id": minutes.to_string(), "source": "/shop", "type": kind,
            "data": {"orderId": order, "at": at(minutes)}});
        ask(shell.proxy, "POST", &format!("/v1/buses/{bus}/events"), &event);
    }

    let clean =
        r#"{"id":1790000000000000001,"card":"************1111","total":12345678901234567890.123}"#;
    assert_eq!(shell.wait_for("orders-clean", 1), [clean]);
    assert_eq!(
        shell.wait_for("lines-tea", 1),
        [r#"{"order":1790000000000000001,"sku":"tea","name":"茶"}"#]
    );
    assert_eq!(
        shell.wait_for("lines-cup", 1),
        [r#"{"order":1790000000000000001,"sku":"cup","name":null}"#]
    );
    assert_eq!(fields(&shell, "cpu-5m", 5, ["cpu", "samples"]), vec![json!([20, 2]); 5]);
    let journey = json!([["shop", "hub", "home"], "delivered"]);
    assert_eq!(fields(&shell, "logistics", 1, ["route", "status"]), [journey]);
    assert_eq!(fields(&shell, "top-ten", 2, ["sku", "sold"]), [json!(["b", 5]), json!(["a", 3])]);
    assert_eq!(fields(&shell, "default", 1, ["orderId"]), [json!([2])]);
}

/// Selects fields of the messages in a topic.
fn fields<const N: usize>(
    shell: &Shell,
    topic: &str,
    count: usize,
    names: [&str; N],
) -> Vec<Value> {
    let select = |body: &Value| names.iter().map(|name| body[name].clone()).collect();
    parsed(&shell.wait_for(topic, count)).iter().map(select).collect()
}

#[test]
fn the_last_window_closes_without_more_input() {
    let (_server, shell) = start(&[]);
    let window = "[{window: {key: $.data.k, size: 1s, fields: {sum: {sum: $.data.n}}}}]\n    time: {idle: 500ms}";
    shell.apply(&flow_file("last", window));
    shell.publish("last-in", [r#"{"k":"a","n":0.1}"#]);
    assert_eq!(fields(&shell, "last-out", 1, ["key", "sum"]), [json!(["a", 0.1])]);
}

#[test]
fn a_flow_adds_values_from_a_compacted_topic_and_a_service() {
    let (_server, shell) = start(&[]);
    let service = Target::start(TAKES);
    shell.ok("topic create users --attribute cleanup.policy=COMPACTION", "");
    shell.ok(r#"pub users -k u1 {"name":"Ada"}"#, "");
    let lookup = "{lookup: {topic: users, key: $.data.user, into: $.data.who}}";
    let call =
        format!(r#"{{call: {{url: "{}/${{$.data.user}}", into: $.data.reply}}}}"#, service.url());
    shell.apply(&flow_file("rich", &format!("[{lookup}, {call}]")));
    shell.publish("rich-in", [r#"{"user":"u1"}"#]);
    assert_eq!(fields(&shell, "rich-out", 1, ["who"]), [json!([{"name": "Ada"}])]);
    assert_eq!(service.got()[0].path, "/hook/u1");
}

#[test]
fn a_flow_copies_selected_messages_from_another_cluster() {
    let first = r#"{"username":"far","password":"open-sesame"}"#;
    let (_far, far) = start(&[("auth.enabled", "true"), ("initAuthenticationUser", first)]);
    let far = far.signed_in("far", "open-sesame");
    let (_near, near) = start(&[]);
    for (tag, body) in [("paid", "one"), ("created", "two"), ("refunded", "three")] {
        far.publish(&format!("orders --tag {tag}"), [body]);
    }
    // The flow needs only the permissions of a consumer.
    far.ok("user create reader", "her-own-secret\n");
    for resource in ["Topic:orders", "Group:GID_route"] {
        far.ok(&format!("user allow reader {resource} --actions Sub"), "");
    }
    let file = |secret: &str| {
        let config = json!({"nameserver": far.nameserver, "topic": "orders", "tags": "paid || refunded",
            "group": "GID_route", "start": {"timestamp": HOUR_MS}});
        let auth = json!({"type": "rocketmq", "accessKey": "reader", "secretKey": secret});
        json!({"connections": [{"name": "far", "auth": auth}], "flows": [{"name": "route",
            "source": {"type": "rocketmq", "connection": "far", "config": config},
            "targets": [{"name": "here", "type": "rocketmq", "config": {"topic": "orders"}}]}]})
        .to_string()
    };
    near.apply(&file("wrong-secret"));
    near.fails("flow test --connections route", "", &["problem", "orders"]);
    near.apply(&file("her-own-secret"));
    assert_eq!(near.wait_for("orders", 2), ["one", "three"]);
    near.ok("flow test --connections route", "");
}
