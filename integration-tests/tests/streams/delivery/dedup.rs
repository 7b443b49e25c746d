//! Deduplication windows.

use ferromq_client::{Message, Options, Producer};
use integration_tests::cluster::wait_until;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::{RETIRE, post};
use crate::events::target::try_ask;
use crate::mirrors::harness::Site;

fn charge(site: &Site, key: &str) -> Value {
    post(site.proxy(), &format!("/v1/topics/t/publish?key={key}"), &json!(key))["id"].take()
}

fn stored(site: &Site) -> i64 {
    site.json("topic show t")
        .as_array()
        .unwrap()
        .iter()
        .map(|queue| queue["messages"].as_i64().unwrap())
        .sum()
}

#[test]
fn a_repeated_send_gets_the_first_receipt_from_another_proxy_and_master() {
    let mut site = Site::replicated("a", 1);
    let runtime = Runtime::new().unwrap();
    site.ok("topic create t --dedup-window 10m --dedup-key KEYS", "");
    let send = |site: &Site| {
        let options = Options::new(&site.proxy().to_string()).unwrap().plaintext();
        let message = Message::builder("t", "19.90").key("sdk").build().unwrap();
        let producer = runtime.block_on(Producer::builder(options).topic("t").start()).unwrap();
        wait_until("a send", || runtime.block_on(producer.send(&message)).ok()).message_id
    };
    let first = (charge(&site, "http"), send(&site));

    site.replace_proxy(0);
    site.kill_master("broker-a");
    assert_eq!((charge(&site, "http"), send(&site)), first);

    let (status, answer) =
        try_ask(site.proxy(), "POST", "/v1/topics/t/publish?key=http", &json!(1)).unwrap();
    assert!(
        (400..500).contains(&status) && answer.to_string().contains("another body"),
        "{status} {answer}"
    );
    let refund =
        try_ask(site.proxy(), "POST", "/v1/topics/t/publish?key=http&tag=refund", &json!("http"));
    assert_eq!(refund.unwrap().0, status);
    assert_eq!(stored(&site), 2);
}

#[test]
fn a_window_has_one_home_through_changes_of_the_cluster() {
    let mut site = Site::separate("a", 2, 1, &[]);
    site.ok("topic create t --queues 2", "");
    site.fails("topic update t --dedup-window 1h --dedup-key KEYS", "", &["read-only on broker-b"]);
    site.ok("topic update t --dedup-window 1h --dedup-key KEYS --yes", "");
    site.ok("topic update t --access read-write", "");
    site.fails("topic update t --every-broker", "", &["deduplication window"]);
    site.fails("topic create s --static --dedup-window 1h", "", &["deduplication window"]);
    site.ok("apply -f -", &site.ok("export", ""));
    site.apply(json!({"topics": [{"name": "t", "queues": 2, "dedupWindow": "2h"}]}));

    let keys = ["a", "b", "c", "d", "e"];
    let first = keys.map(|key| charge(&site, key));
    assert_eq!(keys.map(|key| charge(&site, key)), first);
    assert_eq!(stored(&site), 5);

    // The target of this retirement has the topic read-only, and that of the next one lacks it.
    site.ok(RETIRE, "");
    site.kill_broker(0);
    assert_eq!(keys.map(|key| charge(&site, key)), first);

    let later = charge(&site, "later");
    site.add_broker();
    site.ok("cluster broker add broker-c --yes", "");
    assert_eq!(site.json("topic list")[0]["brokers"], json!(["broker-b"]));
    site.ok(&RETIRE.replace("broker-a", "broker-b"), "");
    site.kill_broker(1);
    assert_eq!((keys.map(|key| charge(&site, key)), charge(&site, "later")), (first, later));
    site.ok("topic delete t --yes", "");
    site.ok("topic create t --dedup-window 1h", "");
}

#[test]
fn a_cancelled_retirement_leaves_the_window_on_its_target() {
    let mut site = Site::separate("a", 1, 1, &[]);
    site.ok("topic create t --queues 1 --dedup-window 1h --dedup-key KEYS", "");
    let before = charge(&site, "before");
    site.add_broker();
    site.run("cluster broker retire broker-a --grace 1h --yes", "");
    let during = charge(&site, "during");
    site.ok("cluster broker retire broker-a --cancel --yes", "");

    site.replace_proxy(0);
    for _ in 0..4 {
        assert_eq!(
            [charge(&site, "before"), charge(&site, "during")],
            [before.clone(), during.clone()]
        );
    }
    assert_eq!(stored(&site), 2);
}
