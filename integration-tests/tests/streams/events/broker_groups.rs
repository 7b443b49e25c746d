//! Definitions while a broker group is down or is retired.

use integration_tests::cluster::wait_until;
use integration_tests::shell::Shell;
use serde_json::{Value, json};

use super::target::try_ask;
use crate::mirrors::harness::Site;

const DEFINITIONS: &str = "
topics: [{name: orders, queues: 1}, {name: out, queues: 1}]
buses: [{name: orders}]
rules: [{bus: orders, name: forward, targets: [{name: t, type: rocketmq, config: {topic: out}}]}]
";

fn start() -> (Site, Shell) {
    let site = Site::separate("a", 2, 1, &[]);
    let shell = Shell { nameserver: site.nameserver, proxy: site.proxy(), user: None };
    shell.apply(DEFINITIONS);
    (site, shell)
}

#[test]
fn a_change_that_seems_to_be_in_effect_fails_while_the_definitions_cannot_be_read() {
    let (mut site, shell) = start();
    let flow = json!({"flows": [{
        "name": "copy",
        "source": {"type": "rocketmq", "config": {"topic": "orders"}},
        "targets": [{"name": "t", "type": "rocketmq", "config": {"topic": "out"}}],
    }]});
    let changes = [
        ("/v1/apply", flow),
        ("/v1/flows/copy/resume", json!({})),
        ("/v1/buses/orders/rules/forward/resume", json!({})),
    ];
    let statuses = || {
        changes.each_ref().map(|(path, body)| try_ask(shell.proxy, "POST", path, body).unwrap().0)
    };
    assert_eq!(statuses(), [200; 3]);

    site.kill_broker(0);
    assert_eq!(statuses(), [503; 3]);
    assert_eq!(try_ask(shell.proxy, "GET", "/v1/buses/orders", &Value::Null).unwrap().0, 200);

    site.restart_broker(0);
    wait_until("the changes succeed again", || statuses() == [200; 3]);
}

#[test]
fn a_retirement_does_not_wait_for_a_position_that_no_rule_uses() {
    let (site, shell) = start();
    let send_to_each_queue = |total| {
        for (broker, queue) in site.queues("orders") {
            let send = integration_tests::ask::plain_send("orders", queue, b"{}");
            assert_eq!(site.wire(broker).unwrap().call(send).unwrap().code, 0);
        }
        shell.wait_for("out", total);
    };
    send_to_each_queue(2);

    // The rule leaves the shared position of its bus.
    shell.ok("rule pause forward -b orders", "");
    shell.ok("rule resume forward -b orders", "");
    send_to_each_queue(4);

    shell.ok("cluster broker retire broker-b --yes --grace 0s --wait --timeout 1m", "");
}
