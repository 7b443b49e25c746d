//! The topics and groups of Kafka clients while the cluster changes.

use std::sync::atomic::{AtomicBool, Ordering};

use integration_tests::cluster::a_moment;
use integration_tests::shell::printed;
use kafka_protocol::error::ResponseError as E;
use kafka_wire::batch::Record;

use crate::client::{numbered, plain, record, retry};
use crate::groups::OUTSIDER;
use crate::setup::Site;

const COMPACT: &[(&str, &str)] = &[("cleanup.policy", "compact")];
const RETIRE: &str = "broker retire broker-0 --grace 0s --wait --timeout 120s --yes";

#[test]
fn a_retirement_keeps_members_offsets_and_the_records_of_a_running_producer() {
    let mut site = Site::cluster(1, 1);
    let (mut client, is_done) = (site.client(), AtomicBool::new(false));
    retry(|| client.create("a.t", 2, &[]));
    retry(|| client.create("table", 2, COMPACT));
    for value in [Some("1"), Some("2"), None] {
        let change = [Record { value: value.map(Into::into), ..record("key") }];
        retry(|| client.produce("table", 0, plain(&change)));
    }
    retry(|| client.produce("a.t", 0, plain(&[record("before")])));
    let (member, changes) = (retry(|| client.join("")), retry(|| client.read("table", 0, 0)));
    assert_eq!(changes.len(), 3);
    retry(|| client.commit(&member, "a.t", 0, 1));
    retry(|| client.commit(&member, "table", 0, 2));
    site.brokers.push(site.start_broker(1));
    site.shell.ok("broker add broker-1", "");
    let (id, mut sent) = (retry(|| client.producer_id()), 0);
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

#[test]
fn plans_name_the_partitions_and_records_that_they_cannot_keep() {
    let mut site = Site::cluster(1, 1);
    let mut client = site.client();
    site.shell.ok("topic create ordinary --queues 1", "");
    retry(|| client.create("history", 1, &[("retention.ms", "-1")]));
    for topic in ["ordinary", "history"] {
        retry(|| client.produce(topic, 0, plain(&[record(0)])));
    }
    site.brokers.push(site.start_broker(1));
    site.shell.fails("broker add broker-1", "", &["move order keys to other queues in ordinary,"]);
    site.shell.fails(
        "broker retire broker-0",
        "",
        &["unwritable in ordinary;", "on broker-0, in history;"],
    );
    site.shell.ok("broker drain broker-0 --yes", "");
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
            site.shell.ok("topic move t --queue 0 --to broker-1 --yes", "");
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
fn a_rocketmq_message_and_a_null_value_reach_the_same_key() {
    let site = Site::standalone(&[]);
    let (mut client, partition) = (site.client(), protocol::kafka::partition_of(b"foobar", 7));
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
