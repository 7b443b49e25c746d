//! Declarations through `ferromq apply` and the API, and their comparison with sampled data.

use integration_tests::cluster::wait_until;
use integration_tests::shell;
use serde_json::{Value, json};

use super::support::{Api, becomes, lines, send, start};

/// The first example of the manual.
pub(super) fn manifest() -> &'static str {
    let page = include_str!("../../../../docs/process/catalog.md");
    page.split("```yaml\n").nth(1).unwrap().split("```").next().unwrap()
}

fn changes(api: &Api, flags: &str, file: &str) -> Vec<String> {
    let answer: Value =
        serde_json::from_str(&api.shell.ok(&format!("apply -f - -o json{flags}"), file)).unwrap();
    let mut all = lines(&answer["changes"], &["change", "kind", "name"]);
    all.retain(|it| !it.starts_with("none"));
    all
}

#[test]
fn a_manifest_declares_owners_and_schemas_and_a_second_apply_changes_nothing() {
    let (server, api) = start();
    assert!(
        api.shell
            .ok("apply -f - --dry-run", manifest())
            .contains("type `topic:orders/paid` would be created")
    );
    assert_eq!(api.get("/v1/catalog/types")["total"], 0);
    assert_eq!(changes(&api, "", manifest()).len(), 7);
    assert_eq!(changes(&api, "", manifest()), [""; 0]);
    assert_eq!(changes(&api, "", &api.shell.ok("event catalog declarations", "")), [""; 0]);
    assert_eq!(api.get("/v1/buses/shop/schemas/order.paid")["version"], 1);

    send(server.0.broker, "checkout-web", "orders", [("paid", json!({"id": 1, "total": 2}))]);
    api.receive("billing", "orders", "paid");
    becomes(["billing"], || lines(&api.show("topic:orders", "paid")["consumers"], &["service"]));
    let paid = api.show("topic:orders", "paid");
    assert_eq!(lines(&paid["producers"], &["name", "service"]), ["checkout-web checkout"]);
    assert_eq!(lines(&json!([paid]), &["owner", "state", "schemaVersion"]), ["sales active 1"]);
    let checkout = &api.get("/v1/catalog/services?q=checkout")["items"][0];
    assert_eq!(lines(&checkout["observedSends"], &["channel", "type"]), ["topic:orders paid"]);
    for (words, expected) in [("card", "paid"), ("已支付", "paid"), ("INVOICES", "billing")] {
        assert_eq!(
            lines(&api.shell.json(&format!("event catalog search {words}")), &["name"]),
            [expected]
        );
    }

    assert_eq!(
        api.call("GET", &format!("/v1/catalog/search?q={}", "a%20".repeat(17)), &Value::Null).0,
        400
    );

    let shorter = "types: [{channel: 'bus:shop', type: order.paid, summary: New}]\nservices: []";
    let expected = [
        "update type bus:shop/order.paid",
        "delete type topic:orders/paid",
        "delete service billing",
        "delete service checkout",
    ];
    assert_eq!(changes(&api, " --prune --yes", shorter), expected);
    let paid = api.show("topic:orders", "paid");
    assert!(paid["state"].is_null() && paid["traffic"]["messages"] == 1, "{paid}");
}

#[test]
fn wrong_declarations_are_refused_and_examples_keep_their_numbers() {
    let (_server, api) = start();
    for (entry, words) in [
        ("{channel: orders, type: a}", "`topic:NAME` or `bus:NAME`"),
        ("{channel: 'topic:shop', type: a}", "write `bus:shop`"),
        ("{channel: 'topic:orders', type: a, ownr: x}", "`ownr`"),
        ("{channel: 'topic:orders', type: a, sunset: '2027-01-01'}", "`deprecated`"),
        ("{channel: 'topic:orders', type: a, schema: {type: 5}}", "schema"),
        ("{channel: 'bus:absent', type: a, schema: {}}", "no bus `absent`"),
        ("{channel: 'topic:orders', type: a}, {channel: 'topic:orders', type: a}", "listed twice"),
    ] {
        api.shell.fails(
            "apply -f -",
            &format!("teams: [{{name: sales}}]\ntypes: [{entry}]"),
            &[words],
        );
    }
    assert_eq!(api.get("/v1/catalog/teams")["total"], 0);

    let data = r#"{"id":123456789012345678901234567890,"total":1.10}"#;
    let put = |rest: &str| {
        let body = format!(
            r#"{{"channel":"topic:orders","type":"a/b 1","examples":[{{"data":{data}}}],{rest}}}"#
        );
        api.text("PUT", "/v1/catalog/types", "application/json", &body).0
    };
    assert_eq!(put(r#""revision":0,"schema":{"type":"object"}"#), 200);
    assert_eq!(put(r#""revision":0,"summary":"late""#), 409);
    assert_eq!(put(r#""revision":1,"summary":"incompatible","schema":{"type":"string"}"#), 409);
    assert_eq!(put(r#""revision":1,"summary":"current""#), 200);
    let query = "channel=topic:orders&type=a%2Fb%201";
    let (_, text) = api.text("GET", &format!("/v1/catalog/type?{query}"), "application/json", "");
    assert!(
        text.contains(data)
            && text.contains(r#""revision":2"#)
            && text.contains(r#""schemaVersion":1"#),
        "{text}"
    );
    assert!(api.shell.ok("event catalog declarations", "").contains(data));
    let delete = || api.call("DELETE", &format!("/v1/catalog/types?{query}"), &Value::Null).0;
    assert_eq!([delete(), delete()], [204, 404]);
    assert_eq!(api.get("/v1/catalog/types")["total"], 0);
}

#[test]
fn an_export_copies_the_declarations_to_an_empty_cluster() {
    let (_source, from) = start();
    from.shell.apply(manifest());
    let data = r#"{"id":123456789012345678901234567890,"total":1.10}"#;
    let body =
        format!(r#"{{"channel":"topic:orders","type":"a/b 1","examples":[{{"data":{data}}}]}}"#);
    assert_eq!(from.text("PUT", "/v1/catalog/types", "application/json", &body).0, 200);
    // The declarations of the topic stay when it gets a bus, and those of the bus win.
    assert_eq!(from.call("PUT", "/v1/buses/orders", &json!({})).0, 200);
    from.shell.apply("types: [{channel: 'bus:orders', type: paid, summary: Newer}]");
    assert_eq!(from.show("topic:orders", "paid")["summary"], "Newer");
    assert_eq!(changes(&from, "", &from.shell.ok("event catalog declarations", "")), [""; 0]);
    let file = from.shell.ok("export", "");

    let (_target, to) = shell::start(&[]);
    wait_until("the event bridge", || to.run("event bus list", "").status.success());
    assert!(to.ok("apply -f - --dry-run", &file).contains("bus:shop/order.paid"));
    assert!(!to.ok("event catalog declarations", "").contains("sales"));
    to.ok("apply -f -", &file);
    let copied = to.ok("event catalog declarations", "");
    assert!(copied.contains(data), "{copied}");
    assert_eq!(copied, from.shell.ok("event catalog declarations", ""));
    assert!(to.ok("apply -f - --dry-run", &file).contains("create 0, update 0"));
    to.apply("types: [{channel: 'topic:other', type: 'x&y'}]");
    to.ok("apply -f - --prune --yes", &file);
    assert_eq!(to.ok("event catalog declarations", ""), copied);
}

#[test]
fn an_example_is_checked_against_the_newest_schema_and_is_not_sent() {
    let (_server, api) = start();
    api.shell.apply(manifest());
    api.shell.apply("types: [{channel: 'topic:orders', type: free}]");
    let check = |name: &str, data: &str| {
        let body = json!({"channel": "topic:orders", "type": name, "data": data});
        let (status, answer) = api.call("POST", "/v1/catalog/validation", &body);
        (status, answer["version"].as_u64(), lines(&answer["faults"], &["path"]).join(" "))
    };
    for (name, data, status, version, paths) in [
        ("paid", r#"{"id": 1, "total": 2}"#, 200, Some(1), ""),
        ("paid", r#"{"id": "1", "total": 2}"#, 200, Some(1), "data.id"),
        ("paid", "{", 200, Some(1), "data"),
        ("free", "{", 200, None, ""),
        ("absent", "{}", 404, None, ""),
    ] {
        assert_eq!(check(name, data), (status, version, paths.to_owned()), "{name} {data}");
    }
    assert!(api.show("topic:orders", "paid")["traffic"].is_null());
}

#[test]
fn one_round_of_sampling_shows_each_difference_with_its_share_and_makes_no_version() {
    let (server, api) = start();
    api.shell.apply(manifest());
    let order = |n: u64| match n % 10 {
        0 => json!({"id": n, "total": 1, "coupon": "x"}),
        1 | 2 => json!({"id": n, "total": "1"}),
        3..=5 => json!({"total": 1}),
        _ => json!({"id": n, "total": 1.5, "card": "4111"}),
    };
    send(server.0.broker, "checkout", "orders", (0..50).map(|n| ("paid", order(n))));
    // Many newer messages of another type must not hide them.
    send(server.0.broker, "checkout", "orders", (0..3000).map(|_| ("seen", "text")));
    (0..10).for_each(|n| api.put_event("shop", "/till", "order.paid", &order(n)));
    assert_eq!(api.shell.json("event catalog sample")["sampled"], 2);
    assert_eq!(api.shell.json("event catalog sample")["sampled"], 0);
    for (channel, name, misfits) in [("topic:orders", "paid", 25), ("bus:shop", "order.paid", 5)] {
        let it = api.show(channel, name);
        let mut found = lines(&it["differences"], &["kind", "path", "share"]);
        found.retain(|it| !it.contains("$.card"));
        assert_eq!(
            found,
            ["newField $.coupon 0.1", "changedType $.total 0.2", "missingField $.id 0.3"]
        );
        assert_eq!((&it["shape"]["misfits"], &it["schemaVersion"]), (&json!(misfits), &json!(1)));
    }
    assert_eq!(api.get("/v1/catalog/search?q=coupon")["total"], 2);
    assert_eq!(
        lines(&json!([api.show("topic:orders", "seen")["shape"]]), &["messages", "notJson"]),
        ["100 100"]
    );

    send(
        server.0.broker,
        "checkout",
        "orders",
        [("paid", r#"{"id":12345678901234567890123,"total":1.10,"card":"4111"}"#)],
    );
    let masked = r#"{"id":12345678901234567890123,"total":1.10,"card":"***"}"#;
    wait_until("the newest sample", || {
        api.shell.ok("event catalog samples orders paid --limit 1", "").trim() == masked
    });
    assert_eq!(api.shell.json("schema infer paid --topic orders")["required"], json!(["total"]));
}
