//! The reasons why a promotion waits, and the ways to remove them.

use std::cell::Cell;

use integration_tests::ask;
use integration_tests::cluster::Process;
use protocol::header::transaction::EndTransaction;
use protocol::record::sys_flag;
use remoting::clock;
use serde_json::{Value, json};

use crate::mirrors::harness::{Outgoing, Site, printed};

/// Waits until a dry run names a blocker. `before` runs before each attempt.
#[track_caller]
fn wait_for_blocker(site: &Site, text: &str, before: impl Fn()) {
    site.wait(text, || {
        before();
        let plan = site.ok("mirror promote m --dry-run", "");
        plan.lines().any(|line| line.contains("blocked by: ") && line.contains(text)).then_some(())
    });
}

fn source_problems(status: &Value) -> usize {
    status["problems"].as_array().unwrap().iter().filter(|it| it["kind"] == "source").count()
}

#[test]
fn a_promotion_in_two_proxies_waits_for_transactions_and_for_producers_of_delayed_messages() {
    let a = Site::ours_with("a", &[("transactionTimeOut", "600000")]);
    let mut b = Site::separate("b", 1, 2, &[]);
    a.create_topic("orders", 8);
    (0..8).for_each(|queue| a.send("orders", queue, "plain"));
    b.mirror("m", a.remote(), b.local(), json!({"topics": ["orders"]}));
    b.wait_for("orders", 8);
    let wider = json!({"name": "m", "from": a.remote(), "to": b.local(), "topics": ["*"]});
    let warned = b.run("apply -f - --dry-run", &json!({"mirrors": [wider]}).to_string());
    assert!(printed(&warned).contains("retries and dead letters"));

    let later_ms = clock::now_ms() + 3_600_000;
    let delayed = Cell::new(0);
    wait_for_blocker(&b, "delayed messages still arrive", || {
        a.send_message("orders", 0, &Outgoing::new("later").with("TIMER_DELIVER_MS", later_ms));
        delayed.set(delayed.get() + 1);
    });

    let half = Outgoing::new("paid").with("TRAN_MSG", "true").with("PGROUP", "tests");
    let half = Outgoing { sys_flag: sys_flag::TRANSACTION_PREPARED, ..half };
    let sent = a.send_message("orders", 3, &half);
    wait_for_blocker(&b, "transactions of `orders` are open", || {});
    assert_eq!(b.status("m")["phase"], "running");

    let promoting = Process::start(b.command("mirror promote m --yes")).unwrap();
    // The other proxy reports the same switch.
    b.proxies.swap(0, 1);
    b.wait_for_status("m", |it| it["switch"]["blockers"].to_string().contains("transactions"));
    let commit = EndTransaction {
        topic: Some("orders".to_owned()),
        producer_group: "tests".to_owned(),
        tran_state_table_offset: sent.queue_offset,
        commit_log_offset: i64::from_str_radix(&sent.msg_id[sent.msg_id.len() - 16..], 16).unwrap(),
        commit_or_rollback: sys_flag::TRANSACTION_COMMIT,
        from_transaction_check: None,
        msg_id: half.properties["UNIQ_KEY"].clone(),
        transaction_id: sent.transaction_id,
    };
    assert_eq!(a.masters()[0].call(ask::request(&commit)).unwrap().code, 0);
    let report = b.json("mirror promote m --yes")["status"]["switch"].take();
    drop(promoting);
    assert_eq!(report["scheduledMessages"], delayed.get(), "{report}");
    assert_eq!(report["uncopiedMessages"], 0, "{report}");
    assert_eq!(b.texts("orders"), a.texts("orders"));
    assert_eq!(b.texts("orders")[3], ["plain", "paid"]);
}

/// A proxy remembers a broker for some time after the nameservers have forgotten it.
#[test]
#[ignore = "needs two minutes"]
fn a_source_broker_that_was_removed_can_be_skipped() {
    let mut a = Site::separate("a", 2, 0, &[]);
    let b = Site::ours("b");
    a.create_topic("orders", 1);
    a.create_group("shop");
    for queue in 0..2 {
        a.send("orders", queue, "first");
        a.commit("shop", "orders", queue, 1);
    }
    b.mirror("m", a.remote(), b.local(), json!({"topics": ["orders"]}));
    b.wait_for_offset("shop", "orders", 1, 1);

    let skip = |a: &mut Site| {
        a.kill_broker(1);
        b.wait_for_status("m", |it| it["problems"].to_string().contains("skip-gap"));
        b.fails("mirror skip-gap m", "", &["no longer has the broker `broker-b`", "--yes"]);
        b.ok("mirror skip-gap m --yes", "");
        b.wait_for_status("m", |it| it["problems"] == json!([]) && it["isLagCurrent"] == true);
    };
    skip(&mut a);
    a.restart_broker(1);
    a.send("orders", 1, "returned");
    // A change of the phase starts the discovery at once.
    b.ok("mirror pause m", "");
    b.ok("mirror resume m", "");
    b.wait_for("orders", 3);

    skip(&mut a);
    let report = b.ok("mirror promote m --yes --ignore-clients", "");
    // The warning also names the retry topic of the group.
    let warning = report.lines().find(|it| it.contains("`broker-b` was skipped"));
    assert!(warning.is_some_and(|it| it.contains("`orders` were not copied")), "{report}");
    assert_eq!(b.texts("orders"), [vec!["first"], vec!["first", "returned"]]);
    assert_eq!(b.offset("shop", "orders", 1), Some(1));
}

#[test]
fn a_promotion_names_the_groups_and_topics_that_it_cannot_read() {
    let a = Site::ours_with_acl("a", &[]);
    let b = Site::ours("b");
    a.create_topic("orders", 1);
    a.send("orders", 0, "first");
    a.ok("user create reader", "read-only-secret");
    for resource in ["Topic:orders", "Group:MIRROR_WORKERS"] {
        a.ok(&format!("user allow reader {resource} --actions Sub,Get"), "");
    }
    let auth = json!({"type": "rocketmq", "accessKey": "reader", "secretKey": "read-only-secret"});
    b.apply(json!({"connections": [{"name": "a", "auth": auth}]}));
    b.mirror("m", a.remote(), b.local(), json!({"topics": ["orders"]}));
    b.wait_for("orders", 1);
    wait_for_blocker(&b, "does not list its consumer groups", || {});
    let report = b.ok("mirror promote m --yes --ignore-clients", "");
    for warning in ["does not list its consumer groups", "retries and dead letters of the groups"] {
        assert!(report.contains(warning), "{report}");
    }
}

#[test]
fn a_source_that_is_down_is_one_problem() {
    let mut a = Site::ours("a");
    let b = Site::ours("b");
    for topic in ["orders", "stock"] {
        a.create_topic(topic, 2);
        a.send(topic, 0, "first");
    }
    b.mirror("m", a.remote(), b.local(), json!({"topics": ["*"]}));
    b.wait_for("stock", 1);
    a.kill();
    let state =
        format!("MIRROR_STATE_{}_broker-a", b.json("mirror show m")["id"].as_str().unwrap());
    let has_several = |value: &String| value.matches(r#""kind":"source""#).count() > 1;
    b.wait("several tasks to fail", || {
        b.texts(&state).concat().iter().any(has_several).then_some(())
    });
    let status = b.wait_for_status("m", |status| status["state"] == "waiting");
    assert_eq!(source_problems(&status), 1, "{status}");
}
