//! Queues that the source does not let the mirror read, dead letters, and offsets that are read one by one.

use integration_tests::ask;
use protocol::header::topic::CreateTopic;
use serde_json::json;

use crate::mirrors::harness::{Outgoing, Site};

fn set_topic(site: &Site, topic: &str, read_queue_nums: i32, write_queue_nums: i32, perm: i32) {
    let request = CreateTopic { read_queue_nums, write_queue_nums, perm, ..ask::topic(topic, 1) };
    site.masters()[0].ask(&request).unwrap();
}

#[test]
fn queues_beyond_the_read_queues_are_reported_and_do_not_block_a_promotion() {
    let a = Site::ours("a");
    let b = Site::ours("b");
    for topic in ["drained", "shrunk", "hidden", "regrown"] {
        a.create_topic(topic, 2);
        a.send(topic, 1, "first");
    }
    set_topic(&a, "hidden", 1, 2, 6);
    b.mirror("m", a.remote(), b.local(), json!({"topics": ["*"]}));
    for topic in ["drained", "shrunk", "regrown"] {
        b.wait_for(topic, 1);
    }
    // A mirror that resumes looks at the topics at once.
    b.ok("mirror pause m", "");
    set_topic(&a, "drained", 1, 1, 6);
    for topic in ["shrunk", "regrown"] {
        set_topic(&a, topic, 1, 2, 6);
        a.send_to_id(topic, 1, "second");
    }
    set_topic(&a, "shrunk", 1, 1, 6);
    b.ok("mirror resume m", "");
    let closed = |topic: &str| format!("queue 1 of `{topic}` on the source broker `broker-a` has");
    b.wait_for_status("m", |it| it["problems"].to_string().contains(&closed("regrown")));

    set_topic(&a, "regrown", 2, 2, 6);
    let report = b.ok("mirror promote m --yes --ignore-clients", "");
    assert_eq!(b.texts("regrown")[1], ["first", "second"]);
    for text in [&closed("shrunk"), &closed("hidden"), "`drained` has fewer write queues"] {
        assert!(report.contains(text), "{report}");
    }
    assert!(report.contains(&format!("{} 1 messages", closed("shrunk"))), "{report}");
    for text in [&closed("drained"), &closed("regrown"), "was skipped"] {
        assert!(!report.contains(text), "{report}");
    }
}

#[test]
fn an_offset_passes_a_dead_letter_only_when_it_is_copied_or_cannot_be_read() {
    let a = Site::ours("a");
    let b = Site::ours("b");
    let topic = "east%orders";
    let groups = ["east%shop", "east%closed"];
    a.create_topic(topic, 1);
    a.send(topic, 0, "failed");
    for group in groups {
        a.create_group(group);
        a.commit(group, topic, 0, 0);
    }
    b.mirror("m", a.remote(), b.local(), json!({"topics": ["east%*"]}));
    b.wait_for_offset(groups[0], topic, 0, 0);
    for group in groups {
        let dead = format!("%DLQ%{group}");
        a.create_topic(&dead, 1);
        // An orderly consumer names the topic without its namespace.
        a.send_message(&dead, 0, &Outgoing::new("failed").with("RETRY_TOPIC", "orders"));
    }
    set_topic(&a, "%DLQ%east%closed", 1, 1, 2);
    groups.iter().for_each(|group| a.commit(group, topic, 0, 1));
    b.wait_for_offset(groups[0], topic, 0, 1);
    assert_eq!(b.texts("%DLQ%east%shop"), [["failed"]]);
    b.wait_for_offset(groups[1], topic, 0, 1);
}

#[test]
fn offsets_are_found_without_the_table_and_missing_permissions_at_the_target_are_reported() {
    let a = Site::ours_with_acl("a", &[]);
    let b = Site::ours_with_acl("b", &[]);
    // The search needs several rounds for these queues.
    let groups = ["g0", "g1", "g2", "g3", "g4", "g5", "g6", "g7", "g8", "g9"];
    a.create_topic("orders", 32);
    a.send_all("orders", 31, 0..3);
    groups.iter().for_each(|group| a.create_group(group));
    a.commit("g9", "orders", 31, 1);
    a.ok("user create reader", "read-only-secret");
    for resource in ["Topic:orders", "Group:MIRROR_WORKERS", "Group:g*"] {
        a.ok(&format!("user allow reader {resource} --actions Sub,Get"), "");
    }
    let auth = json!({"type": "rocketmq", "accessKey": "reader", "secretKey": "read-only-secret"});
    b.apply(json!({"connections": [{"name": "a", "auth": auth}]}));
    let fields = json!({"topics": ["orders"], "groups": groups, "popSafety": "0s"});
    b.mirror("m", a.remote(), b.local(), fields);
    b.wait_for_offset("g9", "orders", 31, 1);
    a.commit("g9", "orders", 31, 2);
    b.wait_for_offset("g9", "orders", 31, 2);
    // The last pass finds a group that the search has not seen yet.
    a.commit("g8", "orders", 31, 3);
    b.ok("mirror promote m --yes --ignore-clients", "");
    assert_eq!(b.offset("g8", "orders", 31), Some(3));

    b.ok("user create writer", "write-only-secret");
    for resource in ["Topic:*", "Group:*"] {
        b.ok(&format!("user allow writer {resource} --actions Pub,Sub,Get,Create,Update"), "");
    }
    let auth = json!({"type": "rocketmq", "accessKey": "writer", "secretKey": "write-only-secret"});
    a.apply(json!({"connections": [{"name": "b", "auth": auth}]}));
    a.create_topic("stock", 1);
    a.mirror("out", a.local(), b.remote(), json!({"topics": ["stock"]}));
    a.wait_for_status("out", |it| it["problems"].to_string().contains("settings of groups"));
}

#[test]
fn the_jump_in_the_offsets_of_a_remapped_static_queue_is_no_gap() {
    let a = Site::separate("a", 2, 0, &[]);
    let b = Site::ours("b");
    a.ok("topic create steps --static --queues 2", "");
    // These keys reach both queues.
    let send = || (0..4).for_each(|key| drop(a.ok(&format!("pub steps -k {key} {key}"), "")));
    b.mirror("m", a.remote(), b.local(), json!({"topics": ["steps"]}));
    send();
    b.wait_for("steps", 4);
    a.ok("tools admin remappingStaticTopic -b broker-b -t steps", "");
    send();
    b.wait_for("steps", 8);
    b.wait_for_status("m", |it| it["skippedMessages"] == 0 && it["problems"] == json!([]));
}

#[test]
fn a_remapped_static_queue_without_messages_has_no_gap() {
    let a = Site::separate("a", 2, 0, &[]);
    let b = Site::ours("b");
    a.ok("topic create steps --static --queues 2", "");
    b.mirror("m", a.remote(), b.local(), json!({"topics": ["steps"]}));
    b.wait("the checkpoints", || {
        let topics = b.ok("topic list --all", "");
        let state = topics.split_whitespace().find(|it| it.starts_with("MIRROR_STATE_"))?;
        let values = b.texts(state).concat();
        (values.iter().filter(|it| it.contains("sourceEnd")).count() >= 2).then_some(())
    });
    a.ok("tools admin remappingStaticTopic -b broker-b -t steps", "");
    (0..4).for_each(|key| drop(a.ok(&format!("pub steps -k {key} {key}"), "")));
    b.wait_for("steps", 4);
    b.wait_for_status("m", |it| it["skippedMessages"] == 0 && it["problems"] == json!([]));
}
