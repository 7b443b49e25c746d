//! The status of a mirror, `promote`, `failover`, `check` and `delete`.

use std::time::Duration;

use integration_tests::cluster::Process;
use protocol::append::{self, GroupEntry};
use protocol::properties;
use serde_json::{Value, json};

use crate::mirrors::harness::Site;

fn has_problem(status: &Value, kind: &str) -> bool {
    status["problems"].as_array().unwrap().iter().any(|problem| problem["kind"] == kind)
}

#[test]
fn a_promotion_waits_for_the_lag_and_the_consumers_and_ends_the_mirror() {
    let a = Site::ours("a");
    let mut b = Site::restartable("b");
    a.create_topic("orders", 2);
    a.send("orders", 1, "first");
    let link = a.link(Duration::ZERO);
    b.mirror(
        "m",
        a.remote_at("nameserver", link.address),
        b.local(),
        json!({"topics": ["order*"]}),
    );
    b.wait_for("orders", 1);
    assert!(b.ok("mirror check m", "").contains("exactly once"));

    b.ok("mirror pause m", "");
    b.wait_for_status("m", |status| status["state"] == "paused");
    a.send("orders", 0, "second");
    a.send("orders", 1, "third");
    let status = b.wait_for_status("m", |status| status["lagMessages"] == 2);
    assert_eq!(status["copiedMessages"], 1);

    link.cut();
    b.fails("mirror promote m --yes --timeout 1s", "", &["source"]);
    assert_eq!(b.status("m")["phase"], "running");
    link.heal();

    let mut consumer = Process::start(a.command("sub orders --group billing")).unwrap();
    b.wait_for_status("m", |status| status["groups"][0]["topics"][0].is_string());
    let promote = |site: &Site| {
        let _command = Process::start(site.command("mirror promote m --yes")).unwrap();
        site.wait_for_status("m", |status| {
            status["phase"] == "promoting"
                && status["switch"]["blockers"].to_string().contains("`billing`")
        });
    };
    promote(&b);
    b.ok("mirror resume m", "");
    b.wait_for_status("m", |status| status["phase"] == "running");

    promote(&b);
    b.kill();
    a.create_topic("orders-late", 1);
    a.send("orders-late", 0, "late");
    consumer.kill();
    b.restart();
    b.wait_for_status("m", |status| status["phase"] == "promoted");
    assert_eq!(b.texts("orders"), [vec!["second"], vec!["first", "third"]]);
    assert_eq!(b.texts("orders-late"), [["late"]]);
    let status = b.status("m");
    assert_eq!((&status["phase"], &status["switch"]["step"]), (&json!("promoted"), &json!("done")));
    assert_eq!(status["switch"]["uncopiedMessages"], 0);
    b.fails("mirror resume m", "", &["has ended"]);

    let id = b.json("mirror show m")["id"].as_str().unwrap().to_owned();
    assert!(b.ok("topic list --all", "").contains(&id));
    b.ok("mirror delete m --yes", "");
    b.wait("the internal topics to go", || {
        (!b.ok("topic list --all", "").contains(&id)).then_some(())
    });
    assert_eq!(b.texts("orders-late"), [["late"]]);
}

#[test]
fn a_proxy_that_never_saw_the_source_reports_its_lag_and_fails_over() {
    let a = Site::ours("a");
    let mut b = Site::separate("b", 1, 1, &[]);
    a.create_topic("orders", 2);
    a.send("orders", 0, "copied");
    let link = a.link(Duration::ZERO);
    b.mirror(
        "m",
        a.remote_at("nameserver", link.address),
        b.local(),
        json!({"topics": ["orders"]}),
    );
    b.wait_for("orders", 1);
    // The outdated values stand for a long history of checkpoints, which the next proxy skips by means of the index.
    let state =
        format!("MIRROR_STATE_{}_broker-a", b.json("mirror show m")["id"].as_str().unwrap());
    let key = properties::encode([(properties::name::KEYS, "filler")]);
    let filler = vec![GroupEntry::plain(&state, -1, b"outdated", &key); 5000];
    let request = append::request("broker-a", None, &filler, 1).unwrap();
    assert_eq!(b.masters()[0].call(request).unwrap().code, 0);
    let is_stored = |holds: fn(&str) -> bool| b.texts(&state).concat().iter().any(|it| holds(it));
    b.wait("the index", || is_stored(|value| value.contains("map/orders")).then_some(()));

    b.ok("mirror pause m", "");
    b.wait_for_status("m", |status| status["state"] == "paused");
    a.send("orders", 0, "left");
    a.send("orders", 1, "left too");
    b.wait("the stored ends", || {
        is_stored(|value| value.matches("atMs").count() == 2).then_some(())
    });

    link.cut();
    b.replace_proxy(0);
    let status = b.wait_for_status("m", |status| has_problem(status, "source"));
    assert_eq!((&status["lagMessages"], &status["isLagCurrent"]), (&json!(2), &json!(false)));
    assert!(b.ok("mirror promote m --dry-run", "").contains("blocked by: the lag is unknown"));

    b.ok("mirror failover m --yes", "");
    let status = b.status("m");
    let report = &status["switch"];
    assert_eq!((&status["phase"], &report["uncopiedMessages"]), (&json!("failedOver"), &json!(2)));
    let first = &report["queues"][0];
    assert_eq!((&first["position"], &first["sourceEnd"]), (&json!(1), &json!(2)), "{report}");
    assert!(first["sourceEndMs"].is_i64() && report["sourceSeenMs"].is_i64(), "{report}");
    assert_eq!(b.texts("orders"), [vec!["copied"], vec![]]);
}

#[test]
fn a_mirror_from_a_cluster_to_itself_is_refused() {
    let site = Site::ours("a");
    let mirror = json!({"name": "m", "from": site.remote(), "to": {"site": "b"}, "topics": ["*"]});
    site.fails("apply -f -", &json!({"mirrors": [mirror]}).to_string(), &["same cluster"]);
}
