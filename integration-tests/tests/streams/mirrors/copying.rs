//! Copying: backlogs over a slow link, refused messages, gaps, and queues that begin again.

use std::fs;
use std::process::Command;
use std::time::Duration;

use protocol::record::sys_flag;
use protocol::request::RequestCode;
use remoting::clock;
use serde_json::{Value, json};

use crate::mirrors::harness::{Outgoing, Site, Stored, texts};

const FAR: Duration = Duration::from_millis(100);

#[test]
fn a_backlog_crosses_a_slow_link_unchanged_and_a_topic_may_begin_again() {
    let a = Site::ours_with("a", &[("maxTransferCountOnMessageInMemory", "8")]);
    let b = Site::ours("b");
    let link = a.link(FAR);
    a.create_topic("orders", 1);
    a.create_topic_with("prices", 1, "+cleanup.policy=COMPACTION");
    let binary =
        Outgoing::new((0..=255).collect::<Vec<u8>>()).with("TAGS", "t").with("KEYS", "k l");
    let sys_flag = sys_flag::COMPRESSED | sys_flag::COMPRESSION_ZSTD;
    a.send_message("orders", 0, &Outgoing { flag: 7, sys_flag, born_ms: 5, ..binary });
    a.send_all("orders", 0, 1..600);
    for (key, value) in [("x", "1"), ("y", "2"), ("x", "3")] {
        a.send_message("prices", 0, &Outgoing::new(value).with("KEYS", key));
    }
    b.mirror("m", a.remote_at("nameserver", link.address), b.local(), json!({"topics": ["*"]}));
    b.wait_for("orders", 600);
    a.send_all("orders", 0, 600..700);
    assert_same(&a.read("orders")[0], &b.wait_for("orders", 700)[0], true);

    assert_eq!(texts(&b.wait_for("prices", 2)), [["2", "3"]]);
    a.send_message("prices", 0, &Outgoing::new("").with("KEYS", "y"));
    b.wait("the deletion of a key", || (b.texts("prices") == [["3", ""]]).then_some(()));

    // The new queue is first shorter than the position, and then longer before the mirror sees it.
    for (count, total) in [(2, 702), (5, 707)] {
        link.cut();
        a.ok("topic delete orders --yes", "");
        a.create_topic("orders", 1);
        a.send_all("orders", 0, (0..count).map(|it| format!("{count} {it}")));
        link.reset();
        link.heal();
        assert_same(&a.read("orders")[0], &b.wait_for("orders", total)[0][total - count..], true);
    }
}

#[test]
fn a_refused_message_stops_its_queue_until_an_operator_skips_it() {
    let a = Site::ours("a");
    let b = Site::ours_with("b", &[("maxMessageSize", "65536")]);
    a.create_topic("orders", 2);
    let large = "x".repeat(100_000);
    a.send_all("orders", 0, ["1", "2", "3", &large, "5"]);
    a.send("orders", 1, "other");
    b.mirror("m", a.remote(), b.local(), json!({"topics": ["orders"], "onGap": "skip"}));
    let status =
        b.wait_for_status("m", |it| has_problem(it, "stopped", "at offset 3 of queue broker-a/0"));
    assert_eq!(status["skippedMessages"], 0);
    assert_eq!(texts(&b.wait_for("orders", 4)), [vec!["1", "2", "3"], vec!["other"]]);

    b.ok("mirror skip-gap m --yes", "");
    assert_eq!(texts(&b.wait_for("orders", 5))[0], ["1", "2", "3", "5"]);
    b.wait_for_status("m", |it| it["skippedMessages"] == 1 && it["problems"] == json!([]));
}

#[test]
fn a_gap_stops_its_topic_unless_the_mirror_may_skip_it() {
    let small = [("mappedFileSizeCommitLog", "1048576"), ("maxMessageSize", "262144")];
    let a = Site::ours_with("a", &[&small[..], &[("fileReservedTime", "0")]].concat());
    let mut b = Site::restartable("b");
    a.create_topic("filler", 1);
    for topic in ["stop", "skip"] {
        a.create_topic(topic, 2);
        a.send(topic, 0, "0");
        b.mirror(topic, a.remote(), b.local(), json!({"topics": [topic], "onGap": topic}));
    }
    for topic in ["stop", "skip"] {
        b.wait_for(topic, 1);
    }
    b.kill();
    ["stop", "skip"].iter().for_each(|topic| a.send_all(topic, 0, 1..3));
    a.wait("the deletion of the messages", || {
        a.send_all("filler", 0, vec!["x".repeat(100_000); 12]);
        a.masters()[0].ask_plain(RequestCode::DeleteExpiredCommitLog, Vec::new()).unwrap();
        (a.read("stop")[0].is_empty() && a.read("skip")[0].is_empty()).then_some(())
    });
    ["stop", "skip"].iter().for_each(|topic| a.send(topic, 0, "3"));
    b.restart();
    assert_eq!(texts(&b.wait_for("skip", 2))[0], ["0", "3"]);
    b.wait_for_status("stop", |it| has_problem(it, "gap", "the offsets 1 to 2"));
    let state =
        format!("MIRROR_STATE_{}_broker-a", b.json("mirror show stop")["id"].as_str().unwrap());
    let is_gap = |it: &Stored| it.property("KEYS") == Some("gap/stop");
    b.wait("the topic to stop", || b.read(&state).concat().iter().any(is_gap).then_some(()));
    ["stop", "skip"].iter().for_each(|topic| a.send(topic, 1, "other"));
    b.wait_for("skip", 3);
    // A dry run names another blocker if the source takes more than a second to answer.
    b.wait("the gap to block a promotion", || {
        let plan = b.ok("mirror promote stop --dry-run", "");
        plan.contains("blocked by: the source deleted the offsets 1 to 2").then_some(())
    });
    b.fails("mirror skip-gap stop --topic stop", "", &["the topic is stopped", "--yes"]);
    assert_eq!(b.texts("stop"), [vec!["0"], vec![]]);

    b.ok("mirror skip-gap stop --yes", "");
    assert_eq!(texts(&b.wait_for("stop", 3)), [vec!["0", "3"], vec!["other"]]);
    for mirror in ["stop", "skip"] {
        b.wait_for_status(mirror, |it| it["skippedMessages"] == 2);
    }
}

#[test]
fn an_idle_queue_is_copied_again_when_the_target_loses_its_newest_writes() {
    let a = Site::ours("a");
    let mut b = Site::separate("b", 1, 1, &[]);
    a.create_topic("orders", 1);
    a.send("orders", 0, "1");
    b.mirror("m", a.remote(), b.local(), json!({"topics": ["orders"]}));
    b.wait_for("orders", 1);
    let store = b.data.path().join("broker-a");
    let stale = b.data.path().join("stale");
    b.kill_broker(0);
    assert!(Command::new("cp").arg("-R").args([&store, &stale]).status().unwrap().success());
    b.restart_broker(0);
    a.send_all("orders", 0, 2..4);
    b.wait_for("orders", 3);

    b.kill_broker(0);
    fs::remove_dir_all(&store).unwrap();
    fs::rename(&stale, &store).unwrap();
    b.restart_broker(0);
    assert_eq!(texts(&b.wait_for("orders", 3)), [["1", "2", "3"]]);
}

#[test]
fn a_mirror_begins_at_its_start_and_keeps_to_its_bandwidth() {
    let a = Site::ours("a");
    let b = Site::ours("b");
    a.create_topic("orders", 1);
    a.send("orders", 0, "old");
    let old_ms = a.read("orders")[0][0].stored_ms;
    a.wait("the next millisecond", || (clock::now_ms() > old_ms).then_some(()));
    let fields = json!({"topics": ["orders"], "start": "latest", "bandwidth": "100KiB"});
    a.mirror("m", a.local(), b.remote(), fields);
    let started = clock::instant();
    a.send_all("orders", 0, vec!["x".repeat(2048); 100]);
    assert_same(&a.read("orders")[0][1..], &b.wait_for("orders", 100)[0], true);
    assert!(started.elapsed() >= Duration::from_millis(1500), "{:?}", started.elapsed());
}

#[test]
#[ignore = "needs Java and Maven; see docs/internals/testing.md"]
fn one_queue_crosses_a_slow_link_from_and_to_rocketmq_4_9() {
    crosses_a_slow_link(&Site::stock_4_9("stock", &[]));
}

#[test]
#[ignore = "needs Java and Maven; see docs/internals/testing.md"]
fn one_queue_crosses_a_slow_link_from_and_to_rocketmq_5_5() {
    crosses_a_slow_link(&Site::stock_5_5("stock", &[]));
}

/// Single sends would need five minutes for these messages.
fn crosses_a_slow_link(stock: &Site) {
    let ours = Site::ours("ours");
    let link = stock.link(FAR);
    if stock.user.is_some() {
        ours.connect_to(stock);
    }
    let far = || stock.remote_at("nameserver", link.address);
    for (site, topic) in [(stock, "in"), (&ours, "out")] {
        site.create_topic(topic, 1);
        site.send_all(topic, 0, 0..3000);
    }
    ours.mirror("in", far(), ours.local(), json!({"topics": ["in"]}));
    ours.mirror("out", ours.local(), far(), json!({"topics": ["out"]}));
    assert_same(&stock.read("in")[0], &ours.wait_for("in", 3000)[0], true);
    let sent = ours.read("out").remove(0);
    let copies = stock.wait_for("out", 3000).remove(0);
    assert_same(&sent, &copies, false);
    for (message, copy) in sent.iter().zip(&copies) {
        let born_ms =
            copy.property("BORN_TIMESTAMP").map_or(copy.born_ms, |it| it.parse().unwrap());
        assert_eq!(born_ms, message.born_ms);
    }
}

#[track_caller]
fn assert_same(messages: &[Stored], copies: &[Stored], with_birth: bool) {
    assert_eq!(messages.len(), copies.len());
    for (message, copy) in messages.iter().zip(copies) {
        let content = |it: &Stored| (it.body.clone(), it.flag, it.sys_flag, it.retries);
        assert_eq!(content(message), content(copy), "offset {}", message.offset);
        for name in ["UNIQ_KEY", "TAGS", "KEYS"] {
            assert_eq!(message.property(name), copy.property(name));
        }
        let place = format!("/broker-a/0/{}/", message.offset);
        assert!(copy.property("MIRROR_FROM").unwrap().contains(&place), "{copy:?}");
        assert!(
            !with_birth || (message.born_ms, message.born_host) == (copy.born_ms, copy.born_host)
        );
    }
}

fn has_problem(status: &Value, kind: &str, text: &str) -> bool {
    let problems = status["problems"].as_array().unwrap();
    problems.iter().any(|it| it["kind"] == kind && it["message"].as_str().unwrap().contains(text))
}
