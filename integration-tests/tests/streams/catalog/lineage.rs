//! Findings, the graph, loops and the impact of a schema, from real traffic.

use integration_tests::cluster::wait_until;
use integration_tests::shell::{self, printed};
use serde_json::{Value, json};

use super::declarations::manifest;
use super::support::{Api, becomes, lines, send, start};

fn findings(api: &Api, flags: &str) -> Vec<String> {
    let output = api.shell.run(&format!("event catalog check -o json{flags}"), "");
    let found =
        lines(&serde_json::from_slice(&output.stdout).unwrap(), &["kind", "channel", "type"]);
    assert_eq!(output.status.code(), Some(i32::from(!found.is_empty())), "{}", printed(&output));
    found
}

fn forward(name: &str, from: &str, to: &str) -> Value {
    json!({"name": name, "bus": from, "pattern": {"type": ["order.paid"]}, "targets": [{"name": "t", "type": "bus", "config": {"bus": to}}]})
}

#[test]
fn check_passes_when_traffic_matches_and_fails_as_soon_as_it_differs() {
    let (server, api) = start();
    api.shell.apply(manifest());
    assert_eq!(findings(&api, ""), ["silent bus:shop order.paid", "silent topic:orders paid"]);
    send(server.0.broker, "checkout", "orders", [("paid", json!({"id": 1, "total": 2}))]);
    api.put_event("shop", "/checkout", "order.paid", &json!({"id": 1, "total": 2}));
    api.receive("billing", "orders", "paid");
    api.receive("billing", "shop", "order.paid");
    assert_eq!(findings(&api, ""), [""; 0]);

    send(
        server.0.broker,
        "stranger",
        "orders",
        [("paid", json!({"id": "1", "total": 2})), ("lost", json!({}))],
    );
    let expected = [
        "noConsumer topic:orders lost",
        "undeclaredType topic:orders lost",
        "schemaMismatch topic:orders paid",
        "undeclaredProducer topic:orders paid",
    ];
    assert_eq!(findings(&api, ""), expected);
    assert_eq!(findings(&api, " shop"), [""; 0]);
    assert_eq!(findings(&api, " --ignore noConsumer,undeclaredType"), expected[2..]);
    api.shell.fails(
        "event catalog check",
        "",
        &["`$.id` has the type string in 50 %", "the group `stranger`", "4 findings"],
    );
    api.shell.fails("event catalog check --ignore typo", "", &["undeclaredType"]);
}

#[test]
fn the_graph_and_the_impact_follow_a_type_through_rules_and_flows() {
    let (server, api) = start();
    api.shell.apply(manifest());
    api.shell.ok("topic create archive", "");
    api.shell.apply(
        "rules: [{name: copy, bus: shop, pattern: {type: [order.paid]}, targets: [{name: t, type: rocketmq, config: {topic: archive}}]}]\n\
         flows: [{name: large, source: {type: rocketmq, config: {topic: orders, tags: paid, start: earliest}},\n  \
         targets: [{name: t, type: rocketmq, config: {topic: archive, tags: large}}]}]",
    );
    send(server.0.broker, "checkout", "orders", [("paid", json!({"id": 1, "total": 2}))]);
    (0..30).for_each(|n| {
        api.put_event("shop", "/checkout", "order.paid", &json!({"id": 1, "total": n}))
    });
    api.receive("billing", "shop", "order.paid");
    becomes(["large", "order.paid"], || {
        lines(&api.get("/v1/catalog/types?channel=topic:archive")["items"], &["type"])
    });
    let edges = |query: &str| {
        let mut all =
            lines(&api.get(&format!("/v1/graph?{query}"))["edges"], &["from", "to", "types"]);
        all.sort();
        all
    };
    let of_shop = [
        r#"bus:shop group:billing ["order.paid"]"#,
        r#"bus:shop rule:shop/copy ["order.paid"]"#,
        r#"group:billing service:billing ["order.paid"]"#,
        r#"rule:shop/copy topic:archive ["order.paid"]"#,
        r#"service:checkout bus:shop ["order.paid"]"#,
    ];
    becomes(of_shop, || edges("focus=topic:shop"));
    assert_eq!(
        edges("focus=topic:archive&depth=1"),
        [r#"flow:large topic:archive ["paid"]"#, of_shop[3]]
    );
    assert_eq!(
        edges("focus=topic:archive&depth=3&type=order.paid"),
        [of_shop[1], of_shop[3], of_shop[4]]
    );
    let mermaid = api.shell.ok("event catalog graph orders --diagram mermaid", "");
    assert!(
        mermaid.contains("n1[\"service checkout\"]")
            && mermaid.contains("n1 -->|\"paid ")
            && mermaid.contains("-.->"),
        "{mermaid}"
    );
    assert!(
        api.shell.ok("event catalog graph flow:large --diagram dot", "").starts_with("digraph {")
    );
    assert_eq!(api.shell.run("event catalog graph group:absent", "").status.code(), Some(3));

    let schema = json!({"type": "object", "properties": {"total": {"maximum": 19}}}).to_string();
    let check = format!(
        "schema test order.paid --bus shop -f - --compatibility none --proxy {}",
        api.shell.proxy
    );
    let output = api.shell.run(&check, &schema);
    assert_eq!(String::from_utf8_lossy(&output.stdout), "compatible\n");
    for line in [
        "the group billing receives this type, for the service billing",
        "the rule copy receives this type",
        "the service billing receives this type; its owner is finance (finance@example.com)",
        "10 of the last 30 messages would not fit",
    ] {
        assert!(printed(&output).contains(line), "{}", printed(&output));
    }
    api.shell.fails(
        "schema test paid --topic orders -f -",
        r#"{"type":"string"}"#,
        &["the flow large", "the last message would not fit", "not compatible"],
    );
}

#[test]
fn the_rule_that_closes_a_loop_gets_a_warning_and_circling_events_are_seen() {
    let (_server, api) = start();
    api.shell.ok("event bus create audit", "");
    let save = |name: &str, from: &str, to: &str| {
        api.call("PUT", &format!("/v1/buses/{from}/rules/{name}"), &forward(name, from, to)).1
    };
    assert!(save("there", "shop", "audit")["warnings"].is_null());
    let path = "bus:audit/order.paid -> rule back -> bus:shop/order.paid -> rule there -> bus:audit/order.paid";
    let planned = api.shell.run(
        "apply -f - --dry-run",
        &json!({"rules": [forward("back", "audit", "shop")]}).to_string(),
    );
    assert!(printed(&planned).contains(path), "{}", printed(&planned));
    assert!(save("back", "audit", "shop")["warnings"][0].as_str().unwrap().contains(path));
    let certainties = || lines(&api.get("/v1/catalog/loops")["items"], &["certainty"]);
    assert_eq!(certainties(), ["certain"]);
    api.put_event("shop", "/till", "order.paid", &json!({}));
    becomes(["seen"], || {
        api.shell.ok("event catalog sample", "");
        certainties()
    });
    assert_eq!(findings(&api, " --ignore undeclaredType"), ["loop bus:audit order.paid"]);
    api.shell.apply("channels: [{channel: 'bus:shop', owner: sales}]");
    assert_eq!(
        findings(&api, " --ignore undeclaredType --owner sales"),
        ["loop bus:audit order.paid"]
    );
    assert_eq!(findings(&api, " --owner finance"), [""; 0]);
    assert!(save("back", "audit", "default")["warnings"].is_null());
    assert_eq!(certainties(), [""; 0]);
}

#[test]
fn the_check_of_one_team_does_not_sample_the_types_of_others() {
    let (server, api) = start();
    // A broker has room for 1 MiB of shapes for one topic, so some of these types cannot be sampled.
    let wide: Value = (0..300).map(|n| (format!("{}{n}", "x".repeat(60)), 1)).collect();
    send(server.0.broker, "checkout", "shop", (0..36).map(|n| (format!("t{n}"), &wide)));
    send(server.0.broker, "checkout", "orders", [("paid", json!({"id": "1"}))]);
    api.shell.apply(
        "types: [{channel: 'topic:orders', type: paid, owner: sales, schema: {properties: {id: {type: integer}}}}]",
    );
    assert_eq!(
        findings(&api, " --owner sales --ignore noConsumer,undeclaredProducer"),
        ["schemaMismatch topic:orders paid"]
    );
    // Sampling errors do not hide the findings.
    let expected = ["cannot sample `bus:shop/", "schemaMismatch", "could not be sampled"];
    api.shell.fails("event catalog check", "", &expected);
    let misspelled = api.shell.run("event catalog check --owner salse", "");
    assert!(printed(&misspelled).contains("the team `salse` owns no type"));
}

#[test]
fn a_mirror_is_in_the_graph_of_the_topics_that_it_copies() {
    let (source, from) = start();
    let (_target, to) = shell::start(&[]);
    send(source.0.broker, "checkout", "orders", [("paid", "{}")]);
    let mirror = json!({"name": "standby", "from": {"site": "east", "nameserver": from.shell.nameserver}, "to": {"site": "west"}, "topics": ["order*"]});
    let manifest = json!({ "mirrors": [mirror] }).to_string();
    wait_until("the mirror", || to.run("apply -f -", &manifest).status.success());
    let api = Api::new(to);
    becomes(
        [r#"mirror:standby topic:orders ["paid"]"#, r#"site:east mirror:standby ["paid"]"#],
        || {
            let mut edges =
                lines(&api.get("/v1/graph?focus=site:east")["edges"], &["from", "to", "types"]);
            edges.sort();
            edges
        },
    );
    assert!(to.ok("event catalog graph orders", "").contains("mirror:standby"));
}

#[test]
fn tags_that_are_ids_cause_one_finding() {
    let (server, api) = start();
    send(server.0.broker, "checkout", "orders", (0..6000).map(|n| (format!("order-{n}"), "{}")));
    assert_eq!(findings(&api, ""), ["tagsAreIds topic:orders"]);
    let orders = &api.get("/v1/catalog/channels?q=orders")["items"][0];
    assert_eq!(
        (&orders["typeCount"], &orders["traffic"]["messages"]),
        (&json!(1000), &json!(6000))
    );
    assert_eq!(api.shell.json("event catalog list").as_array().unwrap().len(), 1000);
}
