//! Commands about events keep the settings that they do not name, and ask before they drop waiting events.

use std::net::TcpListener;

use integration_tests::cluster::wait_until;
use serde_json::json;

use super::server::Server;

/// A server with the paused rule `orders`, for which three events wait.
fn paused() -> Server {
    let server = Server::start(&[]);
    server.ok("topic create out");
    server.ok(r#"rule create orders --pattern {"type":["created"]} --to-topic out"#);
    server.ok("rule pause orders");
    for event in ["created 1", "created 2", "other 0", "created 3"] {
        server.ok(&format!("event put --type {event}"));
    }
    server
}

#[test]
fn a_new_filter_keeps_the_targets_the_pause_and_the_waiting_events() {
    let server = paused();
    server.ok(r#"rule target create target --rule orders --with {"concurrency":3}"#);
    let rule = server.json("rule create orders --tags created||paid");
    assert_eq!(
        [&rule["state"], &rule["tags"], &rule["pattern"]],
        [&json!("paused"), &json!("created||paid"), &json!(null)]
    );
    let rule = server.json("rule create orders --to-topic out");
    assert_eq!(
        (&rule["tags"], &rule["targets"][0]["concurrency"]),
        (&json!("created||paid"), &json!(3))
    );
    server.ok("rule resume orders");
    wait_until("the waiting events", || (server.bodies("out") == ["1", "2", "3"]).then_some(()));
    server.ok("rule delete orders --yes");
}

#[test]
fn a_body_alone_changes_the_only_target_of_a_rule() {
    let server = Server::start(&[]);
    server.ok("rule create orders");
    server.refuses("rule update orders --body $.id", "", "requires a target");

    server.ok("rule target create first --rule orders --to-topic out");
    let targets = &server.json("rule update orders --body $.id")["targets"];
    assert_eq!(targets.as_array().unwrap().len(), 1);
    assert_eq!(targets[0]["config"], json!({"topic": "out", "body": "$.id"}));
    server.refuses("rule update orders --replace --body $.id", "", "requires a target");

    server.ok("rule target create second --rule orders --to-topic out");
    server.refuses("rule update orders --body $.id", "", "several targets");
    server.ok("rule target update second --rule orders --set body=$.id");
}

#[test]
fn commands_ask_before_they_drop_waiting_events() {
    let server = paused();
    for (line, input) in [
        ("rule delete orders", ""),
        ("rule disable orders", ""),
        ("rule create orders --replace", ""),
        ("rule update orders --tags other", ""),
        ("apply -f - --prune", "rules: []"),
        ("rule target delete target --rule orders", ""),
        ("apply -f -", "rules: [{name: orders}]"),
        (
            "apply -f -",
            r#"{"rules": [{"name": "orders", "targets": [{"name": "new", "type": "stdout"}]}]}"#,
        ),
    ] {
        server.refuses(line, input, "drop 3 events that wait for orders/target");
    }
    assert_eq!(server.json("rule show orders")["targets"].as_array().unwrap().len(), 1);
    // No event that matches waits for this one.
    server.ok("rule create idle --tags never --to-topic out");
    server.ok("rule pause idle");
    server.ok("event put --type other 0");
    let asked = server.run("rule delete idle", "");
    assert!(asked.err.contains("--yes") && !asked.err.contains("drop"), "{asked:?}");
    server.ok("rule delete idle --yes");
    server.ok("rule delete orders --yes");
    assert_eq!(server.json("rule list"), json!([]));
}

#[test]
fn a_pending_retry_counts_as_a_waiting_event() {
    let server = Server::start(&[]);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    server.ok(&format!("rule create orders --http http://{}/", listener.local_addr().unwrap()));
    std::thread::spawn(move || listener.incoming().for_each(drop));
    server.ok(
        r#"rule target create target --rule orders --with {"retry":{"profile":"BACKOFF_RETRY"}}"#,
    );
    server.ok("event put --type created 1");
    wait_until("the retry", || server.ok("message timer list").find("EVENTBRIDGE_RETRY"));
    // At the moment of an attempt the event is in neither place.
    let warning = "drop 1 event that waits for orders/target";
    wait_until("the warning", || server.run("rule delete orders --dry-run", "").err.find(warning));
}

#[test]
fn a_bus_and_a_connection_keep_the_settings_that_are_not_named() {
    let server = Server::start(&[]);
    let file = "buses: [{name: shop, topic: sales, description: old, labels: {team: a}}]\n\
                connections: [{name: crm, description: kept, auth: {type: bearer, token: a},\n  \
                invocation: {query: [{name: key, value: abc, secret: true}]}}]";
    let ran = server.run("apply -f -", file);
    assert!(ran.is_ok, "{ran:?}");
    assert_eq!(server.json("event bus create shop")["description"], "old");
    let bus = server.json("event bus create shop --description new");
    assert_eq!([&bus["topic"], &bus["description"], &bus["labels"]["team"]], ["sales", "new", "a"]);
    let save = |line| server.run(line, r#"{"type": "bearer", "token": "b"}"#).out;
    let saved = save("connector connection create crm -o json");
    assert!(saved.contains("kept") && saved.contains("invocation"), "{saved}");
    let replaced = save("connector connection create crm --replace -o json");
    assert!(replaced.contains("bearer") && !replaced.contains("invocation"), "{replaced}");
}
