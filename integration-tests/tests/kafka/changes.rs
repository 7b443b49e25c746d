//! The topics and groups of Kafka clients while the cluster changes.

use std::sync::atomic::{AtomicBool, Ordering};

use integration_tests::cluster::{self, Process, a_moment, wait_until};
use integration_tests::demo::master_address_of;
use integration_tests::shell::printed;
use kafka_protocol::error::ResponseError as E;
use protocol::kafka::batch::Record;

use crate::client::{numbered, plain, record, retry};
use crate::groups::OUTSIDER;
use crate::setup::Site;

pub(crate) const UNLIMITED: &[(&str, &str)] = &[("retention.ms", "-1")];
pub(crate) const COMPACT: &[(&str, &str)] = &[("cleanup.policy", "compact")];
pub(crate) const RETIRE: &str =
    "cluster broker retire broker-0 --grace 0s --wait --timeout 120s --yes";

#[test]
fn a_retirement_keeps_members_offsets_and_the_records_of_a_running_producer() {
    let mut site = Site::cluster(1, 1);
    let mut client = site.client();
    let is_done = AtomicBool::new(false);
    retry(|| client.create("a.t", 2, &[]));
    retry(|| client.create("table", 2, COMPACT));
    for value in [Some("1"), Some("2"), None] {
        let change = [Record { value: value.map(Into::into), ..record("key") }];
        retry(|| client.produce("table", 0, plain(&change)));
    }
    retry(|| client.produce("a.t", 0, plain(&[record("before")])));
    let member = retry(|| client.join(""));
    let changes = retry(|| client.read("table", 0, 0));
    assert_eq!(changes.len(), 3);
    retry(|| client.commit(&member, "a.t", 0, 1));
    retry(|| client.commit(&member, "table", 0, 2));
    site.brokers.push(site.start_broker(1));
    site.shell.ok("cluster broker add broker-1", "");
    let id = retry(|| client.producer_id());
    let mut sent = 0;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                assert_eq!(
                    retry(|| client.produce("table", 1, numbered(id, sent))),
                    i64::from(sent)
                );
                sent += 1;
                a_moment();
            }
        });
        let output = site.shell.run(RETIRE, "");
        is_done.store(true, Ordering::Relaxed);
        assert!(output.status.success(), "{}", printed(&output));
    });
    site.brokers[0].kill();
    site.brokers[1].kill();
    site.brokers[1] = site.start_broker(1);
    retry(|| client.heartbeat(&member));
    assert_eq!(retry(|| client.committed(Some("a.t"))), "1note -1");
    assert_eq!(retry(|| client.committed(Some("table"))), "2note -1");
    assert_eq!(retry(|| client.read("table", 0, 0)), changes);
    assert_eq!(client.values("table", 1), Vec::from_iter((0..sent).map(|it| it.to_string())));
    assert_eq!(retry(|| client.produce("a.t", 0, plain(&[record("after")]))), 1);
}

/// Starts a broker with small log files, or starts it again.
pub(crate) fn with_short_log(site: &Site, name: &str) -> Process {
    let settings =
        [("brokerName", name), ("mappedFileSizeCommitLog", "1048576"), ("fileReservedTime", "0")];
    let data = site.data.path().join(format!("short-{name}"));
    let nameserver = site.shell.nameserver;
    let (process, at) = cluster::broker(&data, &nameserver.to_string(), &settings).unwrap();
    wait_until("the registration", || {
        master_address_of(nameserver, name).is_ok_and(|it| it.port() == at.port())
    });
    process
}

/// Deletes the current log files of the only broker.
pub(crate) fn delete_log(site: &Site, name: &str) {
    let mut client = site.client();
    let large = [Record { value: Some(vec![0; 300_000].into()), ..record(0) }];
    let port = master_address_of(site.shell.nameserver, name).unwrap().port();
    retry(|| client.create("filler", 1, &[]));
    wait_until("the deletion of the log files", || {
        retry(|| client.produce("filler", 0, plain(&large)));
        site.shell.ok(&format!("tools admin deleteExpiredCommitLog -b 127.0.0.1:{port}"), "");
        retry(|| client.offset("filler", 0, -2)) > 0
    });
    client.delete("filler").unwrap();
}

#[test]
fn records_outlive_their_log_files_and_keep_their_gaps_in_a_retirement() {
    let mut site = Site::cluster(1, 1);
    site.brokers[0].kill();
    site.brokers[0] = with_short_log(&site, "broker-0");
    let mut client = site.client();
    let windows = [("cleanup.policy", "compact,delete"), ("retention.ms", "1")];
    let changes =
        [record("a"), record("b"), record("c"), record("a"), Record { value: None, ..record("c") }];
    for (topic, settings) in [("table", COMPACT), ("windows", &windows), ("history", UNLIMITED)] {
        retry(|| client.create(topic, 1, settings));
        retry(|| client.produce(topic, 0, plain(&changes)));
    }
    delete_log(&site, "broker-0");
    wait_until("the expiry", || client.read("windows", 0, 0) == Err(E::OffsetOutOfRange));
    let mut offsets = |topic: &str| {
        // Compaction invalidates no offset, but an expiry does.
        let read = || {
            let first = if topic == "windows" { client.offset(topic, 0, -2).ok()? } else { 0 };
            client.read(topic, 0, first).ok()
        };
        let offsets = wait_until("the records", read).into_iter().map(|it| it.offset);
        Vec::from_iter(offsets.chain([retry(|| client.offset(topic, 0, -1))]))
    };
    assert_eq!((offsets("table"), offsets("windows")), (vec![1, 3, 5], vec![5]));
    site.brokers.push(with_short_log(&site, "broker-1"));
    site.shell.ok(RETIRE, "");
    site.brokers.iter_mut().for_each(|it| it.kill());
    site.brokers[1] = with_short_log(&site, "broker-1");
    delete_log(&site, "broker-1");
    site.brokers[1].kill();
    site.brokers[1] = with_short_log(&site, "broker-1");
    assert_eq!((offsets("table"), offsets("windows")), (vec![1, 3, 5], vec![5]));
    let backups = site.data.path().join("backups").display().to_string();
    site.shell.ok(&format!("backup create {backups}"), "");
    let restore =
        site.shell.run(&format!("backup restore {backups} --topic history --as copy"), "");
    assert!(printed(&restore).contains("Kafka clients see a new topic"), "{}", printed(&restore));
    for topic in ["history", "copy"] {
        assert_eq!(offsets(topic), [0, 1, 2, 3, 4, 5]);
    }
}

#[test]
fn a_mirror_keeps_the_partition_numbers_and_the_position_of_a_group() {
    let source = Site::standalone(&[]);
    let target = Site::cluster(2, 1);
    let mut from = source.client();
    let mut to = target.client();
    for (topic, settings) in [("t", &[][..]), ("table", COMPACT)] {
        retry(|| from.create(topic, 3, settings));
        for partition in 0..3 {
            retry(|| {
                from.produce(
                    topic,
                    partition,
                    plain(&[Record { key: Some("same".into()), ..record(partition) }]),
                )
            });
        }
    }
    retry(|| from.commit(OUTSIDER, "t", 1, 1));
    let nameserver = source.shell.nameserver;
    let proxy = target.shell.proxy;
    let sites = format!("--from-site a --from-nameserver {nameserver} --to-site b");
    target
        .shell
        .ok(&format!("mirror create m {sites} --topics t* --read-only --proxy {proxy}"), "");
    for (topic, partition) in ["t", "table"].into_iter().flat_map(|it| [(it, 0), (it, 1), (it, 2)])
    {
        wait_until("the copy", || to.values(topic, partition) == [partition.to_string()]);
    }
    wait_until("the offset", || retry(|| to.committed(Some("t"))).ends_with(" 1"));
    assert!(to.produce("t", 0, plain(&[record(0)])).is_err());
}

#[test]
fn plans_name_the_keys_that_move_and_the_records_that_stay() {
    let mut site = Site::cluster(1, 1);
    let mut client = site.client();
    site.shell.ok("topic create ordinary --queues 1", "");
    retry(|| client.create("history", 1, UNLIMITED));
    for topic in ["ordinary", "history"] {
        retry(|| client.produce(topic, 0, plain(&[record(0)])));
    }
    site.brokers.push(site.start_broker(1));
    site.shell.fails(
        "cluster broker add broker-1",
        "",
        &["move order keys to other queues in ordinary,"],
    );
    site.shell.fails(
        "cluster broker retire broker-0",
        "",
        &["leave the records of ordinary on broker-0", "sends to ordinary until"],
    );
    let plan = site.shell.json("cluster broker retire broker-0 --dry-run");
    for (kind, name, action) in [
        ("partitions", "ordinary", "move"),
        ("unconsumed", "ordinary", "manual"),
        ("unlimitedTopic", "history", "move"),
    ] {
        let mut rows = plan["dependents"].as_array().unwrap().iter();
        assert!(
            rows.any(|it| it["kind"] == kind && it["name"] == name && it["action"] == action),
            "{plan}"
        );
    }
    site.shell.ok("cluster broker drain broker-0 --yes", "");
    for topic in ["ordinary", "history"] {
        assert_eq!(retry(|| client.produce(topic, 0, plain(&[record(1)]))), 1);
        retry(|| client.commit(OUTSIDER, topic, 0, 1));
    }
}

#[test]
fn a_moved_partition_is_read_and_purged_across_its_segments() {
    let mut site = Site::cluster(1, 1);
    let mut client = site.client();
    retry(|| client.create("t", 1, &[]));
    for number in 0..4 {
        if number == 2 {
            retry(|| client.commit(OUTSIDER, "t", 0, 0));
            site.brokers.push(site.start_broker(1));
            site.shell.ok("topic move t --queue 0 --to-broker broker-1 --yes", "");
        }
        assert_eq!(retry(|| client.produce("t", 0, plain(&[record(number)]))), number);
    }
    assert_eq!(client.values("t", 0), ["0", "1", "2", "3"]);
    for first in [1, 3] {
        assert_eq!(retry(|| client.purge("t", first)), first);
        assert_eq!(client.offset("t", 0, -2), Ok(first));
        assert_eq!(client.read("t", 0, first - 1), Err(E::OffsetOutOfRange));
        assert_eq!(client.read("t", 0, first).unwrap()[0].offset, first);
    }
    assert_eq!(retry(|| client.committed(None)), "0note");
    site.shell.ok("topic purge t --yes", "");
    assert_eq!(client.offset("t", 0, -2), Ok(4));
}

#[test]
fn an_edited_export_changes_a_topic_and_keeps_its_kafka_id() {
    let site = Site::standalone(&[]);
    retry(|| site.client().create("table", 1, COMPACT));
    let describe = || site.shell.json("topic show table")[0].take();
    let before = describe();
    let file = site.data.path().join("export.yaml");
    std::fs::write(
        &file,
        site.shell.ok("export", "").replace("access: read-write", "access: read"),
    )
    .unwrap();
    site.shell.ok(&format!("apply -f {} --yes", file.display()), "");
    assert_ne!(describe()["access"], before["access"]);
    assert_eq!(describe()["attributes"], before["attributes"]);
}

#[test]
fn a_rocketmq_message_and_a_null_value_reach_the_same_key() {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    let partition = protocol::kafka::partition_of(b"foobar", 7);
    retry(|| client.create("table", 7, COMPACT));
    site.shell.ok("pub table --key foobar", "first\n");
    assert_eq!(client.values("table", partition), ["first"]);
    for value in [Some(""), None] {
        let change = [Record { value: value.map(Into::into), ..record("foobar") }];
        retry(|| client.produce("table", partition, plain(&change)));
        assert_eq!(
            site.shell.run("message value table foobar", "").status.success(),
            value.is_some()
        );
    }
}
