//! Transactions whose topics or brokers change before their end.

use integration_tests::cluster::wait_until;
use integration_tests::shell::printed;
use kafka_protocol::error::ResponseError::*;

use super::producer::Producer;
use super::{begin, staged};
use crate::changes::{delete_log, with_short_log};
use crate::client::{Client, retry};
use crate::setup::Site;

#[test]
fn a_transaction_follows_its_partition_through_proxies_with_old_tables() {
    let site = Site::cluster(2, 2);
    let mut producer = begin(&site);
    let mut moves = 0;
    let mut expected = Vec::new();
    for (count, commits) in [(1, true), (3, true), (2, false), (1, true)] {
        for _ in 0..count {
            moves += 1;
            producer.send("t", 0, moves);
            producer.offset("t", moves as i64);
            expected.extend(commits.then(|| moves.to_string()));
            producer.client = Client::connect(site.proxies[moves % 2].1);
            retry(|| producer.client.leaders("t"));
            site.shell
                .ok(&format!("topic move t --queue 0 --to-broker broker-{} --yes", moves % 2), "");
        }
        assert_eq!(staged(&site, &producer), count);
        producer.end(commits).unwrap();
        assert_eq!((&producer.client.values("t", 0), staged(&site, &producer)), (&expected, 0));
        assert_eq!(
            expected.last(),
            Some(&retry(|| producer.client.stable_offset("t")).to_string())
        );
    }
}

#[test]
fn the_records_and_offsets_of_a_deleted_topic_do_not_enter_its_successor() {
    let site = Site::cluster(2, 2);
    let mut producer = begin(&site);
    let mut admin = Client::connect(site.proxies[1].1);
    retry(|| admin.create("kept", 1, &[]));
    for (round, continues) in [false, true, true, false].into_iter().enumerate() {
        producer.send("t", 0, "old");
        producer.send("kept", 0, round);
        producer.offset("t", 9);
        admin.delete("t").unwrap();
        if round >= 2 {
            // The successor is then created on the other group.
            admin.create(&format!("filler{round}"), 20 * round as i32, &[]).unwrap();
        }
        admin.create("t", 1, &[]).unwrap();
        if continues {
            producer.send("t", 0, "new");
        }
        producer.end(true).unwrap();
        assert_eq!(admin.values("t", 0), Vec::from_iter(continues.then_some("new")));
        assert_eq!((retry(|| admin.stable_offset("t")), staged(&site, &producer)), (-1, 0));
    }
    // Only the offset names the topic here, so no append shows that the proxy's table is old.
    producer.offset("t", 9);
    admin.delete("t").unwrap();
    admin.create("t", 1, &[]).unwrap();
    producer.end(true).unwrap();
    assert_eq!(retry(|| admin.stable_offset("t")), -1);
    producer.send("t", 0, "old");
    admin.delete("t").unwrap();
    producer.end(true).unwrap();
    assert_eq!((admin.values("kept", 0).join(""), staged(&site, &producer)), ("0123".into(), 0));
}

#[test]
fn a_commit_waits_with_a_reason_while_its_topic_is_read_only_and_an_abort_does_not() {
    let site = Site::standalone(&[]);
    site.shell.ok("topic create t --queues 1", "");
    let [mut kept, mut aborted] = ["p", "q"].map(|it| Producer::start(site.client(), it));
    kept.send("t", 0, "kept");
    aborted.send("t", 0, "aborted");
    site.shell.ok("topic update t --access read --yes", "");
    aborted.end(false).unwrap();
    let mut waiting = site.client();
    waiting.send(3, &kept.end_request(true));
    wait_until("the reason", || {
        site.shell.ok("message transaction list -o json", "").contains("not writable")
    });
    drop(waiting);
    site.shell.fails("doctor -o json", "", &["cannot complete", "not writable"]);
    site.shell.ok("topic update t --access read-write --yes", "");
    wait_until("the commit", || kept.state().unwrap() == "CompleteCommit");
    assert_eq!((kept.end(true), kept.client.values("t", 0).join("")), (Ok(()), "kept".into()));
    assert!(!printed(&site.shell.run("doctor", "")).contains("Kafka transaction"));
}

#[test]
fn a_commit_that_has_lost_batches_fails_and_commits_no_offsets() {
    let site = Site::cluster(1, 1);
    let mut producer = begin(&site);
    for (topic, error) in
        [("KAFKA_STAGED_broker-0", InvalidTxnState), ("KAFKA_PRODUCERS_broker-0", ProducerFenced)]
    {
        producer.send("t", 0, "lost");
        producer.offset("t", 1);
        site.shell.ok(&format!("topic delete {topic} --yes"), "");
        assert_eq!(producer.end(true), Err(error), "{topic}");
        assert!(
            site.shell
                .ok("message transaction list -o json", "")
                .contains("partition 0 of `t` has lost")
        );
        assert_eq!(producer.client.stable_offset("t"), Ok(-1));
        producer = Producer::start(site.client(), "p");
    }
    producer.send("t", 0, "again");
    producer.end(true).unwrap();
    assert_eq!(producer.client.values("t", 0), ["again"]);
}

#[test]
fn a_change_of_a_topic_or_group_names_the_open_transactions_that_it_affects() {
    let site = Site::cluster(2, 1);
    let mut producer = begin(&site);
    // This topic is not on the coordinator's group.
    retry(|| producer.client.create("out", 1, &[]));
    site.shell.ok("topic create other", "");
    site.shell.ok("group create other", "");
    producer.send("out", 0, "x");
    producer.offset("t", 1);
    let warns = |line: &str| {
        let output = site.shell.run(&format!("{line} --dry-run"), "");
        assert!(output.status.success(), "{line}: {}", printed(&output));
        printed(&output).contains("open Kafka transactions (p)")
    };
    let changes = [
        "topic delete out",
        "topic delete t",
        "topic update out --access read",
        "group delete g",
        "group reset g -t t --to start",
    ];
    let others = ["topic delete other", "group delete other", "group reset g -t other --to start"];
    assert_eq!((changes.map(warns), others.map(warns)), ([true; 5], [false; 3]));
    producer.end(true).unwrap();
    assert_eq!(changes.map(warns), [false; 5]);
}

#[test]
fn staged_batches_outlive_their_log_files() {
    let mut site = Site::cluster(1, 1);
    site.brokers[0].kill();
    site.brokers[0] = with_short_log(&site, "broker-0");
    let mut producer = begin(&site);
    producer.send("t", 0, "kept");
    site.shell.ok(
        "topic update KAFKA_PRODUCERS_broker-0 --attribute compaction.retention.ms=1 --yes",
        "",
    );
    delete_log(&site, "broker-0");
    producer.end(true).unwrap();
    assert_eq!(producer.client.values("t", 0), ["kept"]);
}

#[test]
fn the_promotion_of_a_mirror_waits_for_an_open_transaction() {
    let source = Site::standalone(&[]);
    let target = Site::standalone(&[]);
    let mut producer = begin(&source);
    for (value, commits) in [("aborted", false), ("first", true)] {
        producer.send("t", 0, value);
        producer.end(commits).unwrap();
    }
    producer.send("t", 0, "second");
    let line = |line: &str| format!("mirror {line} --proxy {}", target.shell.proxy);
    let sites = format!("--from-site a --from-nameserver {} --to-site b", source.shell.nameserver);
    target.shell.ok(&line(&format!("create m {sites} --topics * --read-only")), "");
    target.shell.wait_for("t", 1);
    wait_until("the blocker", || {
        printed(&target.shell.run(&line("promote m --dry-run"), ""))
            .contains("Kafka transaction `p`")
    });
    producer.end(true).unwrap();
    target.shell.ok(&line("promote m --yes"), "");
    assert_eq!(target.shell.read("t"), ["first", "second"]);
}
