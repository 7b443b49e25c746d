//! Broadcasting, deduplication, lanes and the history of a key, through failures and changes of the cluster.

mod broadcast;
mod dedup;
mod history;
mod lanes;

use std::net::SocketAddr;
use std::sync::mpsc::{Receiver, channel};

use ferromq_client::{Credentials, Filter, Options, Outcome, PushConsumer};
use integration_tests::cluster::{PATIENCE, Standalone, wait_until};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use crate::events::target::try_ask;
use crate::mirrors::harness::Site;

const RETIRE: &str = "cluster broker retire broker-a --grace 0s --wait --timeout 120s --yes";

/// Repeats a request while the cluster is unavailable.
fn post(proxy: SocketAddr, path: &str, body: &Value) -> Value {
    wait_until(path, || {
        let (status, answer) = try_ask(proxy, "POST", path, body).unwrap();
        assert!(status != 400, "{answer}");
        (status == 200).then_some(answer)
    })
}

/// Receives and acknowledges until `count` messages have come. Returns their bodies in sorted order.
fn drain(proxy: SocketAddr, group: &str, query: &str, count: usize) -> Vec<String> {
    let mut bodies = Vec::new();
    wait_until("the messages", || {
        let path = format!("/v1/groups/{group}/receive?max=32&waitMs=0&{query}");
        let answer = post(proxy, &path, &Value::Null);
        for message in answer["messages"].as_array().unwrap() {
            bodies.push(message["body"].as_str().unwrap().to_owned());
            let receipts = json!({"receipts": [message["receipt"]]});
            assert_eq!(post(proxy, &format!("/v1/groups/{group}/ack"), &receipts)["failed"], 0);
        }
        bodies.len() >= count
    });
    bodies.sort();
    bodies
}

/// Starts a push consumer of the SDK that reports the body of each delivery.
fn consume(
    runtime: &Runtime,
    proxies: &str,
    (group, topic): (&str, &str),
    user: &str,
) -> (PushConsumer, Receiver<String>) {
    let (sender, bodies) = channel();
    let options =
        Options::new(proxies).unwrap().plaintext().credentials(Credentials::new(user, "unchecked"));
    let consumer = PushConsumer::builder(options, group).subscribe(topic, Filter::All).start(
        move |delivery| {
            let _test_has_ended = sender.send(String::from_utf8_lossy(&delivery.body).into_owned());
            std::future::ready(Outcome::Success)
        },
    );
    (runtime.block_on(consumer).unwrap(), bodies)
}

fn next(bodies: &Receiver<String>) -> String {
    bodies.recv_timeout(PATIENCE).unwrap()
}

/// Makes a backup of a standalone site, and starts a server from it.
fn restored(site: &Site) -> Standalone {
    let folder = site.data.path().display();
    site.ok(&format!("backup create {folder}/backups"), "");
    site.ok(&format!("backup restore {folder}/backups --data {folder}/restored"), "");
    Standalone::start(&site.data.path().join("restored"), &[]).unwrap()
}

#[test]
fn a_backup_has_the_positions_the_window_and_the_deliveries() {
    let site = Site::ours("a");
    site.ok("topic create t --dedup-window 1h --dedup-key KEYS --record-deliveries", "");
    site.ok("group create all --model broadcasting", "");
    for instance in ["fast", "slow"] {
        drain(site.proxy(), "all", &format!("topic=t&instance={instance}"), 0);
    }
    let first = post(site.proxy(), "/v1/topics/t/publish?key=k", &json!(1));
    assert_eq!(drain(site.proxy(), "all", "topic=t&instance=fast", 1), ["1"]);
    assert_eq!(site.json("message find -k k")[0]["outcome"], "acknowledged");

    let server = restored(&site);
    assert_eq!(post(server.proxy, "/v1/topics/t/publish?key=k", &json!(1))["id"], first["id"]);
    post(server.proxy, "/v1/topics/t/publish?key=other", &json!(2));
    assert_eq!(drain(server.proxy, "all", "topic=t&instance=slow", 2), ["1", "2"]);
    assert_eq!(drain(server.proxy, "all", "topic=t&instance=fast", 1), ["2"]);

    let path = format!("/v1/topics/t/messages/{}/trace", first["id"].as_str().unwrap());
    let (_, trace) = try_ask(server.proxy, "GET", &path, &Value::Null).unwrap();
    let steps = trace["timeline"].as_array().unwrap().iter();
    assert_eq!(
        Vec::from_iter(steps.filter_map(|step| step["delivery"]["client"].as_str())),
        ["fast", "slow"]
    );
}

#[test]
fn a_file_sets_everything_and_a_switch_names_the_state_that_stays() {
    let a = Site::ours("a");
    let lanes = json!([{"name": "canary", "share": 5, "users": ["next"]}]);
    a.apply(json!({
        "topics": [{"name": "t", "dedupWindow": "10m", "recordDeliveries": true}],
        "groups": [{"name": "all", "model": "broadcasting", "instanceExpiry": "1h"}, {"name": "some", "lanes": lanes}],
    }));
    let export = a.ok("export", "");
    for line in [
        "dedupWindow: \"10m\"",
        "recordDeliveries: true",
        "model: broadcasting",
        "instanceExpiry: \"1h\"",
        "share: 5",
    ] {
        assert!(export.contains(line), "{export}");
    }
    a.ok("apply -f -", &export);
    assert_eq!(a.ok("export", ""), export);

    let b = Site::ours("b");
    b.mirror("m", a.remote(), b.local(), json!({"topics": ["t"], "groups": ["all", "some"]}));
    a.ok("pub t one", "");
    wait_until("the copy of the lanes", || {
        b.run("group show some", "").status.success()
            && b.json("group show some")[0]["lanes"] == lanes
    });
    let report = b.ok("mirror promote m --yes", "");
    for words in
        ["broadcasting groups `all` stay", "windows of `t` begin empty", "deliveries of `t` stay"]
    {
        assert!(report.contains(words), "{report}");
    }
}
