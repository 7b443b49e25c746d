//! Retiring a group of a standby whose copies rules and flows follow, or whose mirror another cluster stores.

use std::ops::Range;

use serde_json::json;

use super::retirements::{RETIRE, retire, send_delayed, sorted, switch_off, unread};
use crate::events::target::{self, TAKES, Target};
use crate::mirrors::harness::{Site, printed};

/// Both sites have a rule and a flow. The standby `b` has one group with copies, and one that is new.
struct Stage {
    a: Site,
    b: Site,
    target: Target,
}

impl Stage {
    /// The source has processed the numbers before 3, and is paused before those up to 6.
    fn paused(is_stored_at_source: bool) -> Self {
        let a = Site::ours("a");
        let b = Site::separate("b", 1, 1, &[]);
        let target = Target::start(TAKES);
        let flow = json!({"name": "bill", "source": {"type": "rocketmq", "config": {"topic": "orders"}},
            "targets": [{"name": "out", "type": "rocketmq", "config": {"topic": "invoices"}}]});
        let rule = json!({"name": "ship", "targets": [target.with(json!({}))]});
        for site in [&a, &b] {
            ["orders", "invoices"].iter().for_each(|topic| site.create_topic(topic, 1));
            site.apply(json!({"rules": [rule], "flows": [flow]}));
        }
        b.wait("the flow's offset", || b.offset("FLOW_GROUP_bill", "orders", 0));
        let mut stage = Self { a, b, target };
        let topics = json!({"topics": ["*"]});
        let Self { a, b, .. } = &stage;
        let owner = if is_stored_at_source { a } else { b };
        match is_stored_at_source {
            true => a.mirror("m", a.local(), b.remote(), topics),
            false => b.mirror("m", a.remote(), b.local(), topics),
        };
        let wait_for_followers = |count: u64| {
            owner.wait_for_status("m", |it| {
                [0, 1].map(|at| &it["followers"][at]["unprocessed"]).iter().all(|it| **it == count)
            });
        };
        stage.send(0..3);
        ["orders", "default", "invoices"].iter().for_each(|topic| drop(b.wait_for(topic, 3)));
        wait_for_followers(0);
        a.ok("rule pause ship", "");
        a.ok("flow pause bill", "");
        a.wait("the pause", || {
            (a.json("flow show bill")["status"]["state"] == "paused").then_some(())
        });
        stage.send(3..6);
        wait_for_followers(3);
        stage.b.add_broker();
        stage.b.wait("the retirement to wait", || {
            printed(&stage.b.run(RETIRE, ""))
                .contains("a switch would need these copies")
                .then_some(())
        });
        stage
    }

    fn send(&self, numbers: Range<usize>) {
        target::put(self.a.proxy(), numbers.clone(), 3);
        self.a.send_all("orders", 0, numbers);
    }

    fn assert_once(&self, count: usize) {
        assert_eq!(self.target.wait_for(count).len(), count);
        self.b.wait_for("invoices", count);
        assert_eq!(
            sorted(&self.b, "invoices"),
            Vec::from_iter((0..count).map(|it| it.to_string()))
        );
    }
}

#[test]
#[ignore = "needs a minute"]
fn a_retirement_waits_until_the_source_has_processed_the_copies_of_followers() {
    let mut stage = Stage::paused(false);
    stage.a.ok("rule resume ship", "");
    stage.a.ok("flow resume bill", "");
    retire(&stage.b);
    switch_off(&mut stage.b);
    stage.send(6..9);
    stage.b.ok("mirror promote m --yes", "");
    stage.assert_once(9);
}

#[test]
#[ignore = "needs a minute"]
fn a_failover_during_that_wait_reads_the_old_and_the_new_queues() {
    let stage = Stage::paused(true);
    stage.send(6..9);
    stage.b.wait_for("orders", 9);
    stage.b.wait_for("default", 9);
    stage.a.ok("mirror failover m --yes", "");
    retire(&stage.b);
    stage.assert_once(9);
}

#[test]
#[ignore = "needs a minute"]
fn a_mirror_of_another_cluster_follows_its_checkpoints_and_copies() {
    let a = Site::ours("a");
    let mut b = Site::separate("b", 1, 0, &[]);
    a.create_topic("orders", 2);
    a.create_group("shop");
    a.send_all("orders", 0, ["a0", "a1", "a2"]);
    a.send_all("orders", 1, ["b0", "b1"]);
    a.commit("shop", "orders", 0, 1);
    send_delayed(&a, "orders", 0);
    a.mirror("m", a.local(), b.remote(), json!({"topics": ["*"]}));
    b.wait_for("orders", 5);
    b.wait_for_offset("shop", "orders", 0, 1);
    b.add_broker();
    b.wait("the plan", || {
        printed(&b.run(&format!("{RETIRE} --dry-run"), ""))
            .contains("copies in orders")
            .then_some(())
    });
    b.fails("cluster broker retire broker-a --grace 1h --yes", "", &["cannot be switched off yet"]);
    b.ok("cluster broker retire broker-a --cancel --yes", "");
    a.send("orders", 0, "a3");
    retire(&b);
    switch_off(&mut b);

    a.send("orders", 1, "b2");
    a.commit("shop", "orders", 0, 2);
    let report = a.json("mirror promote m --yes --ignore-clients").to_string();
    assert!(report.contains(r#""scheduledMessages":1"#), "{report}");
    assert_eq!(b.texts("orders"), a.texts("orders"));
    assert_eq!(unread(&b, "shop", "orders"), ["a2", "a3", "b0", "b1", "b2"]);
}
