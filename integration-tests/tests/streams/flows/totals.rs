//! A running total in a compacted topic, read by key, and an aggregate that is added to it.

use integration_tests::cluster::wait_until;
use serde_json::{Value, json};

use super::shell::{flow_file, start};
use crate::events::target::try_ask;

#[test]
fn a_total_is_read_by_key_and_keeps_its_state_when_it_gains_a_field() {
    let (_server, shell) = start(&[]);
    shell.ok("topic create t-out --queues 4 --attribute cleanup.policy=COMPACTION", "");
    let file = |fields: &str| {
        flow_file("t", &format!("[window: {{key: $.data.who, fields: {{{fields}}}}}]"))
    };
    let order = |who: &str| json!({"who": who, "total": 0.1});
    let total = || {
        let (_, shown) =
            try_ask(shell.proxy, "GET", "/v1/topics/t-out/keys/a%2Fb", &Value::Null).unwrap();
        serde_json::from_str::<Value>(shown["body"].as_str().unwrap_or("null")).unwrap()
    };
    shell.apply(&file("orders: count"));
    shell.publish("t-in", ["a/b", "c", "a/b"].map(order));
    wait_until("the total", || total()["orders"] == 2);

    shell.apply(&file("all: {sum: $.data.total}, orders: count"));
    shell.apply(&file("orders: count, all: {sum: $.data.total}"));
    shell.publish("t-in", [order("a/b")]);
    wait_until("a result with the new field", || {
        shell.ok("message value t-out a/b", "").contains("partial") || {
            // The tasks may have processed the event before they knew of the change.
            shell.publish("t-in", [order("a/b")]);
            false
        }
    });
    let total = total();
    assert!(total["orders"].as_u64() >= Some(3) && total["partial"] == json!(["all"]), "{total}");

    shell.fails("apply -f -", &file("orders: count"), &["--reset-state"]);
    shell.fails("message value t-out nobody", "", &["no value for the key `nobody`"]);
    shell.fails("message value t-in c", "", &["not compacted"]);
}
