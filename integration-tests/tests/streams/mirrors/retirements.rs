//! Retiring and adding broker groups at both sites of a mirror, and the plans of its source.

use protocol::frame::Command;
use protocol::header::pull::PullMessage;
use protocol::header::scaling::ImportRecords;
use protocol::request::{Request as _, RequestCode};
use remoting::clock;
use serde_json::{Value, json};

use crate::events::target::{self, FAILS, TAKES, Target};
use crate::mirrors::harness::{Outgoing, Site, printed};

pub(super) const RETIRE: &str =
    "cluster broker retire broker-a --to-broker broker-b --grace 1s --yes";

pub(super) fn retire(site: &Site) {
    site.ok(&format!("{RETIRE} --wait --timeout 2m"), "");
}

/// The messages of all queues, in the order of their texts.
pub(super) fn sorted(site: &Site, topic: &str) -> Vec<String> {
    let mut all = site.texts(topic).concat();
    all.sort();
    all
}

/// The messages that a group has yet to read.
pub(super) fn unread(site: &Site, group: &str, topic: &str) -> Vec<String> {
    let queues = site.read(topic).into_iter().enumerate().flat_map(|(queue, messages)| {
        let offset = site.offset(group, topic, queue).unwrap_or(0);
        messages.into_iter().filter(move |it| it.offset >= offset).map(|it| it.text())
    });
    let mut all = Vec::from_iter(queues);
    all.sort();
    all
}

pub(super) fn send_delayed(site: &Site, topic: &str, queue: usize) {
    let message = Outgoing::new("later").with("TIMER_DELIVER_MS", clock::now_ms() + 3_600_000);
    site.send_message(topic, queue, &message);
}

fn wait_for_plan(site: &Site, line: &str, holds: impl Fn(&str) -> bool) {
    site.wait(line, || holds(&printed(&site.run(&format!("{line} --dry-run"), ""))).then_some(()));
}

pub(super) fn switch_off(site: &mut Site) {
    site.kill_broker(0);
    site.wait("one master", || {
        (!site.ok("cluster broker list", "").contains("broker-a")).then_some(())
    });
}

#[test]
fn plans_at_the_source_name_a_mirror_until_it_is_forgotten_or_deleted() {
    let mut a = Site::restartable("a");
    let b = Site::ours("b");
    let mut lost = Site::ours("lost");
    a.create_topic("orders", 2);
    a.send("orders", 1, "copied");
    for site in [&b, &lost] {
        site.mirror("m", a.remote(), site.local(), json!({"topics": ["order*"]}));
        site.wait_for("orders", 1);
        site.ok("mirror pause m", "");
    }
    a.create_topic("orders-new", 1);
    a.send_all("orders-new", 0, 0..3);
    for site in ["b", "lost"] {
        let text = format!("3 messages for the mirror m of site {site}");
        wait_for_plan(&a, "topic delete orders-new", |it| it.contains(&text));
    }
    wait_for_plan(&a, "topic purge orders", |it| !it.contains("mirror m"));
    lost.kill();
    a.restart();
    a.send_all("orders", 1, 0..2);
    for line in ["topic purge orders", "topic delete orders", "topic update orders --queues 1"] {
        wait_for_plan(&a, line, |it| it.contains("2 messages for the mirror m of site lost"));
    }
    a.fails("cluster broker forget-mirror m --yes", "", &["--site", "site b", "site lost"]);
    a.ok("cluster broker forget-mirror m --site lost --yes", "");
    b.ok("mirror delete m --yes", "");
    a.fails("cluster broker forget-mirror m --yes", "", &["registered: none"]);
}

#[test]
fn plans_count_the_uncopied_messages_of_a_static_topic() {
    let a = Site::separate("a", 2, 0, &[]);
    let b = Site::ours("b");
    a.ok("topic create steps --static --queues 1", "");
    a.ok("pub steps copied", "");
    b.mirror("m", a.remote(), b.local(), json!({"topics": ["steps"]}));
    b.wait_for("steps", 1);
    b.ok("mirror pause m", "");
    let mut sent = 1;
    a.wait("the pause", || {
        a.ok("pub steps uncopied", "");
        sent += 1;
        (sent - b.end("steps", 0) >= 3).then_some(())
    });
    // The mirror may have copied a message before it stopped.
    let has_count = |plan: &str, before: &str, after: &str| {
        let count = sent - b.end("steps", 0);
        let words = Vec::from_iter(plan.split_whitespace()).join(" ");
        words.contains(&format!("{before} {count} {after}"))
    };
    wait_for_plan(&a, RETIRE, |it| has_count(it, "mirror m of site b", "wait"));
    a.ok("topic move steps --from-broker broker-a --to-broker broker-b --yes", "");
    wait_for_plan(&a, RETIRE, |it| has_count(it, "mirror m of site b", "wait"));
    let forget = "topic move steps --forget broker-a";
    wait_for_plan(&a, forget, |it| has_count(it, "on broker-a,", "messages for the mirror m"));
}

#[test]
fn the_documented_permissions_suffice_to_register_and_a_switch_ends_the_protection() {
    let a = Site::ours_with_acl("a", &[]);
    let b = Site::ours("b");
    a.create_topic("orders", 1);
    a.send("orders", 0, "copied");
    a.ok("user create reader", "read-only-secret");
    a.ok("user allow reader Topic:orders Group:MIRROR_WORKERS --actions Sub,Get", "");
    let auth = json!({"type": "rocketmq", "accessKey": "reader", "secretKey": "read-only-secret"});
    b.apply(json!({"connections": [{"name": "a", "auth": auth}]}));
    b.mirror("m", a.remote(), b.local(), json!({"topics": ["orders"], "groups": []}));
    b.wait_for("orders", 1);
    b.ok("mirror pause m", "");
    a.wait("an uncopied message", || {
        a.send("orders", 0, "uncopied");
        printed(&a.run("topic purge orders --dry-run", "")).contains("mirror m").then_some(())
    });
    b.ok("mirror failover m --yes", "");
    wait_for_plan(&a, "topic purge orders", |it| !it.contains("mirror m"));
}

#[test]
#[ignore = "needs half a minute"]
fn a_retirement_at_the_source_waits_for_the_mirror_and_copies_nothing_twice() {
    let mut a = Site::separate("a", 2, 0, &[]);
    let b = Site::ours("b");
    ["orders", "unread", "%DLQ%shop"].iter().for_each(|topic| a.create_topic(topic, 1));
    a.ok("topic create prices --queues 1 --attribute cleanup.policy=COMPACTION", "");
    ["shop", "late"].iter().for_each(|group| a.create_group(group));
    a.send_message("prices", 0, &Outgoing::new("old").with("KEYS", "hat"));
    a.send_message("%DLQ%shop", 0, &Outgoing::new("dead").with("RETRY_TOPIC", "orders"));
    a.send_all("unread", 0, ["u0", "u1"]);
    send_delayed(&a, "orders", 0);
    b.mirror("m", a.remote(), b.local(), json!({"topics": ["*"]}));
    b.wait_for("unread", 2);
    b.wait_for("prices", 1);
    b.wait_for_status("m", |it| it["held"]["messages"] == 1);
    b.ok("mirror pause m", "");
    a.wait("the pause", || {
        a.send("orders", 0, "paused");
        a.commit("shop", "orders", 0, a.end("orders", 0));
        let plan = printed(&a.run("topic purge orders --dry-run", ""));
        plan.contains("3 messages for the mirror").then_some(())
    });
    a.send_all("unread", 0, ["u2", "u3"]);
    let orders = sorted(&a, "orders");
    a.fails(RETIRE, "", &["mirror m of site b"]);
    b.ok("mirror resume m", "");
    retire(&a);
    switch_off(&mut a);

    a.commit("late", "unread", 0, 3);
    a.send("unread", 0, "u4");
    a.send_message("prices", 0, &Outgoing::new("new").with("KEYS", "hat"));
    b.wait("the new price", || (b.texts("prices") == [["new"]]).then_some(()));
    let report = b.json("mirror promote m --yes --ignore-clients").to_string();
    assert!(
        !report.contains("skipped. Any") && report.contains(r#""scheduledMessages":1"#),
        "{report}"
    );
    assert_eq!(sorted(&b, "orders"), orders);
    assert_eq!(sorted(&b, "unread"), ["u0", "u1", "u2", "u3", "u4"]);
    assert_eq!(sorted(&b, "%DLQ%shop"), ["dead"]);
    assert_eq!(unread(&b, "shop", "orders"), [""; 0]);
    assert_eq!(unread(&b, "late", "unread"), ["u3", "u4"]);
}

#[test]
#[ignore = "needs half a minute"]
fn the_values_of_a_moved_compacted_topic_replace_their_copies_in_the_same_queues() {
    let mut a = Site::separate("a", 2, 0, &[]);
    let b = Site::ours("b");
    a.ok("topic create prices --queues 2 --attribute cleanup.policy=COMPACTION", "");
    for key in ["0", "1", "2", "3", "4", "5", "6", "7"] {
        a.send_message("prices", 0, &Outgoing::new(key).with("KEYS", key));
    }
    let values = a.texts("prices");
    b.mirror("m", a.remote(), b.local(), json!({"topics": ["prices"]}));
    b.wait_for("prices", 8);

    retire(&a);
    switch_off(&mut a);
    b.wait("the second copies", || (b.end("prices", 0) + b.end("prices", 1) == 16).then_some(()));
    assert_eq!(b.texts("prices"), values);
}

#[test]
#[ignore = "needs half a minute"]
fn a_mirror_follows_static_queues_and_dead_letters_to_their_new_group() {
    let mut a = Site::separate("a", 2, 0, &[]);
    let b = Site::ours("b");
    a.ok("topic create steps --static --queues 2", "");
    a.create_topic("%DLQ%shop", 1);
    a.create_group("shop");
    a.send_message("%DLQ%shop", 0, &Outgoing::new("dead").with("RETRY_TOPIC", "steps"));
    b.mirror("m", a.remote(), b.local(), json!({"topics": ["*"]}));
    b.wait_for("%DLQ%shop", 1);
    retire(&a);
    switch_off(&mut a);
    for body in ["0", "1", "2", "3"] {
        a.ok(&format!("pub steps -k {body} {body}"), "");
    }
    a.ok("dead purge --group shop --yes", "");
    b.ok("mirror promote m --yes", "");
    assert_eq!(sorted(&b, "steps"), ["0", "1", "2", "3"]);
    assert!(!b.ok("dead list --group shop", "").contains("dead"));
}

#[test]
#[ignore = "needs half a minute"]
fn a_retirement_at_the_target_moves_the_copies_the_offsets_and_the_held_messages() {
    let a = Site::ours("a");
    let mut b = Site::separate("b", 1, 1, &[]);
    a.create_topic("orders", 2);
    a.create_topic_with("prices", 1, "+cleanup.policy=COMPACTION");
    a.create_group("shop");
    a.send_all("orders", 0, ["a0", "a1", "a2"]);
    a.send_all("orders", 1, ["b0", "b1"]);
    a.send_message("prices", 0, &Outgoing::new("old").with("KEYS", "hat"));
    a.commit("shop", "orders", 0, 1);
    send_delayed(&a, "orders", 0);
    b.mirror("m", a.remote(), b.local(), json!({"topics": ["*"]}));
    b.wait_for("orders", 5);
    b.wait_for("prices", 1);
    b.wait_for_offset("shop", "orders", 0, 1);
    b.wait_for_status("m", |it| it["held"]["messages"] == 1);
    b.add_broker();
    assert!(b.ok(&format!("{RETIRE} --dry-run"), "").contains("copies in orders"));
    retire(&b);
    switch_off(&mut b);
    assert_eq!(unread(&b, "shop", "orders"), ["a1", "a2", "b0", "b1"]);

    a.send("orders", 0, "a3");
    a.send_message("prices", 0, &Outgoing::new("new").with("KEYS", "hat"));
    a.commit("shop", "orders", 0, 2);
    b.wait("the new price", || (b.texts("prices") == [["new"]]).then_some(()));
    let report = b.json("mirror promote m --yes --ignore-clients").to_string();
    assert!(report.contains(r#""scheduledMessages":1"#), "{report}");
    assert_eq!(b.texts("orders"), a.texts("orders"));
    assert_eq!(unread(&b, "shop", "orders"), ["a2", "a3", "b0", "b1"]);
}

#[test]
#[ignore = "needs half a minute"]
fn a_mirror_that_its_source_stores_survives_a_cancelled_retirement_and_a_complete_one() {
    let mut a = Site::separate("a", 1, 1, &[]);
    let b = Site::ours("b");
    a.create_topic("orders", 1);
    a.send_all("orders", 0, ["0", "1"]);
    a.mirror("m", a.local(), b.remote(), json!({"topics": ["orders"]}));
    b.wait_for("orders", 2);
    a.add_broker();
    a.ok("cluster broker add broker-b --yes", "");
    a.send("orders", 1, "2");
    a.fails("cluster broker retire broker-a --grace 1h --yes", "", &["cannot be switched off yet"]);
    a.ok("cluster broker retire broker-a --cancel --yes", "");
    a.send("orders", 0, "3");
    retire(&a);
    switch_off(&mut a);
    a.send("orders", 0, "4");
    a.ok("mirror promote m --yes --ignore-clients", "");
    assert_eq!(sorted(&b, "orders"), ["0", "1", "2", "3", "4"]);
}

#[test]
#[ignore = "needs half a minute"]
fn the_way_back_finds_the_queues_of_a_source_that_has_lost_a_group() {
    let mut a = Site::separate("a", 2, 1, &[]);
    let b = Site::ours("b");
    a.create_topic("orders", 1);
    a.create_group("shop");
    a.send("orders", 0, "read at a");
    a.send("orders", 1, "read at b");
    a.commit("shop", "orders", 0, 1);
    b.mirror("m", a.remote(), b.local(), json!({"topics": ["orders"]}));
    b.wait_for("orders", 2);
    retire(&a);
    switch_off(&mut a);
    b.ok("mirror promote m --yes --ignore-clients", "");
    b.commit("shop", "orders", 1, 1);
    b.send("orders", 1, "unread");
    // The old proxy would remember the stopped broker for a minute.
    a.replace_proxy(0);
    a.mirror("back", b.remote(), a.local(), json!({"topics": ["orders"]}));
    a.wait_for("orders", 2);
    a.ok("mirror promote back --yes --ignore-clients", "");
    assert_eq!(unread(&a, "shop", "orders"), ["unread"]);
}

#[test]
#[ignore = "needs half a minute"]
fn an_added_topic_brings_the_dead_letters_that_a_retirement_has_moved() {
    let mut a = Site::separate("a", 2, 0, &[]);
    let b = Site::ours("b");
    ["orders", "refunds", "%DLQ%shop"].iter().for_each(|topic| a.create_topic(topic, 1));
    a.create_group("shop");
    for topic in ["refunds", "orders"] {
        a.send_message("%DLQ%shop", 0, &Outgoing::new(topic).with("RETRY_TOPIC", topic));
    }
    let save = |topics: &[&str]| b.mirror("m", a.remote(), b.local(), json!({"topics": topics}));
    save(&["orders"]);
    b.wait_for("%DLQ%shop", 1);
    retire(&a);
    save(&["orders", "refunds"]);
    b.wait_for("%DLQ%shop", 2);
    save(&["orders", "refund*"]);
    switch_off(&mut a);
    a.ok("dead purge --group shop --yes", "");
    b.ok("mirror promote m --yes", "");
    assert_eq!(sorted(&b, "%DLQ%shop"), ["orders", "refunds"]);
    assert!(!b.ok("dead list --group shop", "").contains("refunds"));
}

#[test]
#[ignore = "needs half a minute"]
fn a_new_mirror_waits_for_a_move_that_has_begun() {
    let a = Site::separate("a", 2, 0, &[]);
    let b = Site::ours("b");
    a.create_topic("orders", 1);
    a.fails("cluster broker retire broker-a --grace 1h --yes", "", &["cannot be switched off yet"]);
    a.send_all("orders", 0, ["0", "1"]);
    // These are the steps of a command that is killed before its purge.
    let mut masters = a.masters();
    let status = masters[0].ask_plain(RequestCode::GetGroupStatus, Vec::new()).unwrap();
    let mut status: Value = serde_json::from_slice(&status).unwrap();
    status["retirement"]["isCopying"] = json!(true);
    let change = json!({"status": status}).to_string().into_bytes();
    masters[0].ask_plain(RequestCode::ApplyScalingChange, change).unwrap();
    let pull = PullMessage::everything("TOOLS_CONSUMER", "orders", 0, 0, 32);
    let records = masters[0].call(Command::request(PullMessage::CODE.to_wire(), &pull)).unwrap();
    let retirement = status["retirement"]["id"].as_i64().unwrap();
    let source = "broker-a".to_owned();
    let topic = "orders".to_owned();
    let import = ImportRecords { source, retirement, topic, queue_id: 0 };
    let import = Command::request(ImportRecords::CODE.to_wire(), &import);
    masters[1].call(import.with_body(records.body.to_vec())).unwrap();
    a.send("orders", 0, "2");

    b.mirror("m", a.remote(), b.local(), json!({"topics": ["orders"]}));
    b.wait_for("orders", 2);
    b.wait_for_status("m", |it| it["problems"].to_string().contains("moves messages"));
    retire(&a);
    b.ok("mirror promote m --yes --ignore-clients", "");
    assert_eq!(sorted(&b, "orders"), ["0", "1", "2"]);
}

#[test]
#[ignore = "needs a minute"]
fn the_retries_of_rules_arrive_after_a_retirement_and_repeat_only_as_the_promotion_says() {
    let a = Site::separate("a", 2, 1, &[]);
    let b = Site::ours("b");
    let target = Target::start(FAILS);
    for site in [&a, &b] {
        let rule = json!({"name": "ship", "targets": [target.with(json!({}))]});
        site.apply(json!({"rules": [rule]}));
    }
    b.mirror("m", a.remote(), b.local(), json!({"topics": ["default"]}));
    target::put(a.proxy(), 0..70, 70);
    b.wait_for("default", 70);
    retire(&a);
    let report = b.ok("mirror promote m --yes", "");
    target.set(TAKES);
    target.wait_for(70);
    b.wait("the last retry", || {
        (!b.ok("message timer list", "").contains("EVENTBRIDGE")).then_some(())
    });
    let named = report.split("continue with up to ").nth(1).and_then(|it| it.split(' ').next());
    let named: usize = named.map_or(0, |it| it.parse().unwrap());
    let ids = target.got().into_iter().map(|it| it.headers["eb-delivery-id"].clone());
    assert_eq!(std::collections::BTreeSet::from_iter(ids).len(), 70);
    assert!(target.count() <= 70 + named, "{} deliveries: {report}", target.count());
}
