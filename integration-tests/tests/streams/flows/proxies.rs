//! Proxies that are added, stopped and killed while a flow runs.

use std::collections::{BTreeMap, BTreeSet};

use integration_tests::cluster::{self, wait_until};
use serde_json::{Value, json};

use super::shell::{Shell, flow_file, parsed, start};

/// The time without a move after which the assignment of tasks counts as final.
const SETTLING: std::time::Duration = std::time::Duration::from_secs(3);
const KEYS: u64 = 20;
const ROUND: u64 = 400;

/// Numbers the events of each key in its state. A lost, repeated or reordered event makes `count` differ from `n`.
const COUNTER: &str = "
      - state:
          key: $.data.key
          js: |
            export function onEvent({data}, key) {
              key.state = (key.state ?? 0) + 1;
              return {data: {...data, count: key.state, random: Math.random()}};
            }";

/// Publishes the next events. All events of a key go to the same queue.
fn publish(shell: &Shell, sent: &mut u64) {
    for queue in 0..4 {
        let ids = (*sent..*sent + ROUND).filter(|id| id % 4 == queue);
        let lines: String =
            ids.map(|id| format!("{}\n", json!({"key": id % KEYS, "n": id / KEYS + 1}))).collect();
        shell.ok(&format!("pub x-in --order-by {queue}"), &lines);
    }
    *sent += ROUND;
}

/// Waits until exactly `count` proxies run the flow, and returns the owner of each task.
fn owners(shell: &Shell, count: usize) -> BTreeMap<String, String> {
    let owners = |status: &Value| -> BTreeMap<String, String> {
        let tasks = status["tasks"].as_array().unwrap().iter();
        tasks.map(|task| (task["name"].to_string(), task["proxy"].to_string())).collect()
    };
    owners(&shell.wait_for_status("x", |status| {
        status["state"] == "running"
            && owners(status).values().collect::<BTreeSet<_>>().len() == count
    }))
}

#[test]
fn no_event_is_lost_or_repeated_from_one_proxy_to_three_and_back() {
    // The standalone server only serves the API, so that every task runs in a proxy that the test can end.
    let (_server, shell) = start(&[("FERROMQ_PROXY__ENABLE_FLOWS", "false")]);
    let proxy =
        |number| cluster::mixed_proxy(number, shell.nameserver, &[("httpPort", "off")]).unwrap().0;
    shell.ok("topic create x-in", "");
    shell.apply(&flow_file("x", COUNTER));
    let (mut first, mut sent) = (proxy(0), 0);
    publish(&shell, &mut sent);
    owners(&shell, 1);

    let mut second = proxy(1);
    publish(&shell, &mut sent);
    // The second proxy appears with its first task, while others are still moving to it.
    let mut before = BTreeMap::new();
    wait_until("the tasks to stay in place", || {
        std::thread::sleep(SETTLING);
        let now = owners(&shell, 2);
        std::mem::replace(&mut before, now) == before
    });
    let _third = proxy(2);
    publish(&shell, &mut sent);
    let old: BTreeSet<&String> = before.values().collect();
    wait_until("tasks that moved only to the new proxy", || {
        owners(&shell, 3).iter().all(|(task, owner)| before[task] == *owner || !old.contains(owner))
    });

    publish(&shell, &mut sent);
    first.kill();
    publish(&shell, &mut sent);
    second.terminate().unwrap();
    publish(&shell, &mut sent);
    assert!(second.ended().unwrap().success());
    owners(&shell, 1);

    shell.wait_for("x-out", sent as usize);
    shell.wait_for_status("x", |status| status["lagMessages"] == 0 && status["lagSeconds"] == 0.0);
    let mut seen = BTreeMap::<u64, Vec<u64>>::new();
    for event in parsed(&shell.read("x-out")) {
        assert_eq!(event["n"], event["count"], "{event}");
        seen.entry(event["key"].as_u64().unwrap()).or_default().push(event["n"].as_u64().unwrap());
    }
    let in_order: Vec<u64> = (1..=sent / KEYS).collect();
    assert_eq!(seen, (0..KEYS).map(|key| (key, in_order.clone())).collect());
}
