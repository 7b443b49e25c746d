//! Groups that are reset, or created again, at the source.

use serde_json::{Value, json};

use super::pops::Consumer;
use crate::mirrors::harness::Site;

const TOPIC: &str = "orders";

fn is_ahead_by(groups: &Value, name: &str, messages: usize) -> bool {
    let text = format!("ahead by {messages} messages of `orders`");
    let is_it = |it: &Value| it["group"] == name && it["state"] == "ahead";
    groups.as_array().unwrap().iter().any(|it| is_it(it) && it["note"].to_string().contains(&text))
}

#[test]
fn a_reset_moves_back_only_the_offsets_that_the_mirror_has_set() {
    let a = Site::ours("a");
    let b = Site::ours("b");
    a.create_topic(TOPIC, 1);
    a.send_all(TOPIC, 0, 0..30);
    let groups = ["reset", "moved", "recreated"];
    for group in groups {
        a.create_group(group);
        a.commit(group, TOPIC, 0, 20);
    }
    for group in ["popping", "repopping"] {
        a.create_group(group);
        Consumer::new(&a, group).drain(|text| text == "0");
    }
    b.mirror("m", a.remote(), b.local(), json!({"topics": [TOPIC]}));
    groups.into_iter().for_each(|group| b.wait_for_offset(group, TOPIC, 0, 20));
    let popping = Consumer::new(&b, "popping");
    for consumer in [popping, Consumer::new(&b, "repopping")] {
        b.wait("the ledger", || consumer.ledger(false).filter(|it| it.0 == 30));
    }
    // The record of the offsets is stored before the state of a later round.
    a.create_group("later");
    a.commit("later", TOPIC, 0, 1);
    b.wait_for_status("m", |status| status["groups"].to_string().contains("later"));

    // The paused mirror sees none of this happen.
    b.ok("mirror pause m", "");
    b.commit("moved", TOPIC, 0, 25);
    a.commit("moved", TOPIC, 0, 5);
    a.commit("reset", TOPIC, 0, 5);
    a.ok("group reset popping -t orders --to start --yes", "");
    for group in ["recreated", "repopping"] {
        a.ok(&format!("group delete {group} --yes"), "");
        a.create_group(group);
    }
    b.ok("mirror resume m", "");
    let leads = [("moved", 20), ("recreated", 20), ("repopping", 30)];
    let is_told = |all: &Value| leads.iter().all(|(group, lead)| is_ahead_by(all, group, *lead));
    b.wait_for_status("m", |status| is_told(&status["groups"]));
    assert!(b.ok("mirror promote m --dry-run", "").contains("group `moved`: The target is ahead"));
    let report = b.json("mirror promote m --yes")["status"]["switch"].take();
    assert!(is_told(&report["groups"]), "{report}");
    assert_eq!(groups.map(|group| b.offset(group, TOPIC, 0)), [Some(5), Some(25), Some(20)]);
    assert_eq!(popping.drain(|_| true).len(), 30);
}

#[test]
fn in_a_pair_a_reset_reaches_the_other_site_and_does_not_return() {
    let a = Site::ours("a");
    let b = Site::ours("b");
    a.create_topic(TOPIC, 1);
    a.send_all(TOPIC, 0, 0..20);
    a.create_group("billing");
    a.commit("billing", TOPIC, 0, 10);
    b.mirror("ab", a.remote(), b.local(), json!({"topics": [TOPIC]}));
    b.wait_for_offset("billing", TOPIC, 0, 10);
    a.mirror("ba", b.remote(), a.local(), json!({"topics": [TOPIC]}));
    b.commit("billing", TOPIC, 0, 20);
    a.wait_for_offset("billing", TOPIC, 0, 20);
    b.commit("billing", TOPIC, 0, 4);
    a.wait("the reset", || a.offset("billing", TOPIC, 0).filter(|it| *it == 4));
    b.ok("mirror promote ab --yes", "");
    assert_eq!([&a, &b].map(|site| site.offset("billing", TOPIC, 0)), [Some(4); 2]);
}
