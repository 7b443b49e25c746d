//! The retries and dead letters of added topics, settled dead letters, and the warnings about what a switch leaves behind.

use protocol::request::RequestCode;
use remoting::clock;
use serde_json::json;

use crate::mirrors::harness::{Outgoing, Site};

const DEAD: &str = "%DLQ%billing";
const RETRIES: &str = "%RETRY%billing";

#[test]
fn an_added_topic_brings_its_open_retries_and_its_dead_letters_once() {
    let (a, b) = (Site::ours("a"), Site::ours("b"));
    a.create_group("billing");
    for topic in ["refunds", "other", "orders"] {
        a.create_topic(topic, 1);
        a.send_all(topic, 0, ["old", "retry", "dead"].map(|it| format!("{topic} {it}")));
        let stored = a.read(topic).remove(0);
        stored
            .iter()
            .zip([1, 1, -1])
            .for_each(|(it, level)| a.send_back("billing", topic, it, level));
        a.commit("billing", topic, 0, 3);
    }
    a.wait_for(RETRIES, 6);
    a.commit("billing", RETRIES, 0, 1);
    let save = |topics: &[&str]| b.mirror("m", a.remote(), b.local(), json!({"topics": topics}));
    save(&["orders"]);
    b.wait_for(RETRIES, 2);
    b.wait_for(DEAD, 1);
    save(&["orders", "refunds"]);
    b.wait_for(RETRIES, 3);
    save(&["orders"]);
    save(&["orders", "refund*"]);
    b.ok("mirror promote m --yes", "");
    assert_eq!(b.texts(RETRIES), [["orders old", "orders retry", "refunds retry"]]);
    assert_eq!(b.texts(DEAD), [["orders dead", "refunds dead"]]);
    assert_eq!(b.offset("billing", RETRIES, 0), Some(0));
}

#[test]
fn a_dead_letter_that_is_settled_at_one_site_is_not_pending_at_the_other() {
    let (a, b) = (Site::ours("a"), Site::ours("b"));
    a.create_topic("orders", 1);
    a.create_group("billing");
    let messages = ["redriven", "purged later", "pending"].map(Outgoing::new);
    messages.iter().for_each(|it| drop(a.send_message("orders", 0, it)));
    a.read("orders")[0].iter().for_each(|it| a.send_back("billing", "orders", it, -1));
    a.commit("billing", "orders", 0, 3);
    b.mirror("m", a.remote(), b.local(), json!({"topics": ["orders"]}));
    b.wait_for(DEAD, 3);
    let ids = messages.map(|it| it.properties["UNIQ_KEY"].clone());
    let pending = |site: &Site| {
        let listed = site.ok("group dead billing -o json", "");
        ids.each_ref().map(|id| listed.contains(id))
    };
    a.ok(&format!("group redrive billing --id {} --yes", ids[0]), "");
    b.ok("mirror promote m --yes", "");
    assert_eq!(pending(&b), [false, true, true]);
    assert_eq!(b.texts(RETRIES), [["redriven"]]);

    b.ok(&format!("group purge-dead billing --id {} --yes", ids[1]), "");
    a.mirror("back", b.remote(), a.local(), json!({"topics": ["orders"]}));
    a.wait("the purge", || (pending(&a) == [false, false, true]).then_some(()));
}

#[test]
fn the_plan_and_the_report_count_what_a_switch_repeats_or_leaves_behind() {
    let (a, b) = (Site::ours("a"), Site::ours("b"));
    for site in [&a, &b] {
        site.create_topic("orders", 1);
    }
    b.send("orders", 0, "own");
    a.send_all("orders", 0, 0..7);
    let later_ms = clock::now_ms() + 3_600_000;
    a.send_message("orders", 0, &Outgoing::new("later").with("TIMER_DELIVER_MS", later_ms));
    ["billing", "screens"].into_iter().for_each(|group| a.create_group(group));
    a.commit("billing", "orders", 0, 5);
    let consumer = json!({"groupName": "screens", "consumeType": "CONSUME_PASSIVELY", "messageModel": "BROADCASTING",
        "subscriptionDataSet": [{"topic": "orders", "subString": "*"}]});
    let heartbeat = json!({"clientID": "tests", "consumerDataSet": [consumer]});
    let mut wire = a.masters().remove(0);
    wire.ask_plain(RequestCode::Heartbeat, heartbeat.to_string().into_bytes()).unwrap();
    b.mirror("m", a.remote(), b.local(), json!({"topics": ["orders"], "delayed": false}));
    let expected = [
        "repeats up to 5 messages of `orders`",
        "stay at the source: 1 message of `orders`",
        "`screens` has 1 broadcasting consumer of `orders`",
    ];
    let has_all = |text: &String| expected.iter().all(|it| text.contains(it));
    b.wait("the plan", || Some(b.ok("mirror promote m --dry-run", "")).filter(has_all));
    let report = b.ok("mirror promote m --yes", "");
    assert!(has_all(&report), "{report}");
}
