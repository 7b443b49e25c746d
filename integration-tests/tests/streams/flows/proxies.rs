//! Proxies that are added, stopped and killed while a flow runs.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use integration_tests::cluster::{self, wait_until};
use integration_tests::wire::Wire;
use protocol::body::GetConsumerListByGroupResponseBody;
use protocol::flows::hash;
use protocol::header::client::GetConsumerListByGroup;
use serde_json::{Value, json};

use super::shell::{Shell, flow_file, parsed, start};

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

/// The ids of the proxies that take the tasks of flows.
fn members(broker: SocketAddr) -> Vec<String> {
    let request = GetConsumerListByGroup { consumer_group: "FLOW_WORKERS".to_owned() };
    let Ok((_, body)) = Wire::connect(broker).unwrap().ask(&request) else { return Vec::new() };
    protocol::json::read::<GetConsumerListByGroupResponseBody>(&body).unwrap().consumer_id_list
}

/// Waits until `count` proxies have registered, and the status names the proxy with the highest hash for each task. With
/// this rule, a proxy that joins takes only its own share, and no other task moves.
fn wait_for_owners(shell: &Shell, broker: SocketAddr, count: usize) {
    let flow = shell.json("flow show x");
    let members =
        wait_until("the proxies", || Some(members(broker)).filter(|ids| ids.len() == count));

    let is_with_its_owner = |task: &Value| {
        let key = format!("{}/{}", flow["id"].as_str().unwrap(), task["name"].as_str().unwrap());
        let owner = members.iter().max_by_key(|id| hash(&[id.as_bytes(), key.as_bytes()])).unwrap();
        task["proxy"].as_str().is_some_and(|proxy| owner.starts_with(&format!("{proxy}@")))
    };
    shell.wait_for_status("x", |status| {
        let tasks = status["tasks"].as_array().unwrap();
        status["state"] == "running" && !tasks.is_empty() && tasks.iter().all(is_with_its_owner)
    });
}

#[test]
fn no_event_is_lost_or_repeated_from_one_proxy_to_three_and_back() {
    // The standalone server only serves the API, so that every task runs in a proxy that the test can end.
    let ((server, _data), shell) = start(&[("FERROMQ_PROXY__ENABLE_FLOWS", "false")]);
    let proxy =
        |number| cluster::mixed_proxy(number, shell.nameserver, &[("httpPort", "off")]).unwrap().0;
    shell.ok("topic create x-in", "");
    shell.apply(&flow_file("x", COUNTER));
    let mut first = proxy(0);
    let mut sent = 0;
    publish(&shell, &mut sent);
    wait_for_owners(&shell, server.broker, 1);

    let mut second = proxy(1);
    publish(&shell, &mut sent);
    wait_for_owners(&shell, server.broker, 2);

    let _third = proxy(2);
    publish(&shell, &mut sent);
    wait_for_owners(&shell, server.broker, 3);

    publish(&shell, &mut sent);
    first.kill();
    publish(&shell, &mut sent);
    second.terminate().unwrap();
    publish(&shell, &mut sent);
    assert!(second.ended().unwrap().success());
    wait_for_owners(&shell, server.broker, 1);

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
