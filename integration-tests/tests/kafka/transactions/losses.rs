//! Transactions while broker groups lose confirmed writes. The restore of one group has the effect of an unclean failover.

use integration_tests::cluster::wait_until;
use integration_tests::demo::master_address_of;
use integration_tests::scrape;
use integration_tests::wire::Wire;
use kafka_protocol::error::ResponseError::*;
use protocol::request::RequestCode;

use super::producer::Producer;
use super::{begin, staged};
use crate::client::{Client, plain, record, retry};
use crate::setup::Site;

/// Partition 0 of `t` is on `broker-1`. Partition 1 and the coordinator are on `broker-0`.
fn start() -> (Site, Producer) {
    let site = Site::cluster(2, 2);
    let producer = begin(&site);
    site.shell.ok("topic move t --queue 0 --to-broker broker-1 --yes", "");
    (site, producer)
}

fn send_both(producer: &mut Producer, value: &str) {
    for partition in 0..2 {
        producer.send("t", partition, value);
    }
}

fn values(site: &Site) -> [String; 2] {
    [0, 1].map(|it| site.client().values("t", it).join(" "))
}

/// Checks the doctor, the log and the metrics.
#[track_caller]
fn assert_reported(site: &Site, reason: &str) {
    site.wait_for_text("doctor -o json", reason);
    site.wait_for_text("doctor -o json", "has lost confirmed writes");
    wait_until("the log line", || site.brokers[0].said().contains(reason));
    let page = scrape::get(scrape::port(&site.brokers[0]).unwrap(), "/metrics").unwrap();
    for name in ["ferromq_kafka_incomplete_commits_total", "ferromq_kafka_transaction_problems"] {
        assert!(scrape::value(&page, &[name]) >= Some(1.0), "{name}");
    }
}

#[test]
#[ignore = "it restores brokers"]
fn a_commit_that_lacks_an_acknowledged_write_becomes_an_abort_and_is_reported() {
    type Write = fn(&mut Producer);
    let cases: [(&[usize], Write, &str); 4] = [
        (&[1], |it| send_both(it, "last"), "partition 0 of `t` has lost"),
        (&[0], |it| send_both(it, "last"), "partition 1 of `t` has lost"),
        (&[0, 1], |it| send_both(it, "last"), "of `t` has lost"),
        (&[0], |it| it.offset("t", 2), "some of its partitions or offsets"),
    ];
    for (groups, write, reason) in cases {
        let (mut site, mut producer) = start();
        send_both(&mut producer, "first");
        producer.offset("t", 1);
        site.back_up();
        write(&mut producer);
        site.restore(groups);
        assert_eq!(producer.end(true), Err(ProducerFenced), "{reason}");
        producer.init(600_000).unwrap();
        send_both(&mut producer, "again");
        producer.end(true).unwrap();
        assert_eq!(values(&site), ["again"; 2]);
        assert_eq!(retry(|| producer.client.stable_offset("t")), -1);
        assert_reported(&site, reason);
    }
}

#[test]
#[ignore = "it restores brokers"]
fn a_proxy_that_has_seen_no_batch_also_notices_a_loss() {
    let (mut site, mut producer) = start();
    send_both(&mut producer, "first");
    site.back_up();
    producer.send("t", 0, "last");
    let coordinator = master_address_of(site.shell.nameserver, "broker-0").unwrap();
    let mut wire = Wire::connect(coordinator).unwrap();
    wait_until("the receipt for two batches", || {
        let call = br#"{"Transactions":{"Describe":"p"}}"#.to_vec();
        let described = wire.ask_plain(RequestCode::Coordinate, call).unwrap();
        String::from_utf8_lossy(&described).contains("\":2}")
    });
    site.proxies[0].0.kill();
    site.restore(&[1]);
    site.shell.proxy = site.proxies[1].1;
    producer.client = site.client();
    assert_eq!(producer.end(true), Err(ProducerFenced));
    assert_eq!(values(&site), [""; 2]);
}

#[test]
#[ignore = "it waits for the search for orphans"]
fn a_coordinator_that_has_lost_a_transaction_does_not_confirm_it_and_its_batches_block_no_retirement()
 {
    let (mut site, mut producer) = start();
    producer.send("t", 1, "earlier");
    producer.end(true).unwrap();
    site.back_up();
    send_both(&mut producer, "lost");
    let mut unknown = Producer::start(Client::connect(site.proxies[1].1), "q");
    send_both(&mut unknown, "lost");
    site.restore(&[0]);
    assert_eq!(
        [producer.end(true), unknown.end(true)],
        [Err(ProducerFenced), Err(InvalidProducerIdMapping)]
    );
    site.shell.ok("cluster broker retire broker-1 --grace 0s --wait --timeout 120s --yes", "");
    assert_reported(&site, "partition 0 of `t` drops its batches");
    assert_reported(&site, "unknown-producer-");
    assert_eq!(values(&site), ["", "earlier"]);
}

#[test]
#[ignore = "it waits for the search for orphans"]
fn a_partition_that_has_lost_the_end_of_a_transaction_repeats_it_or_reports_it() {
    let (mut site, mut committed) = start();
    let [mut aborted, mut busy] = ["aborted", "busy"].map(|it| Producer::start(site.client(), it));
    send_both(&mut committed, "kept");
    send_both(&mut aborted, "aborted");
    busy.send("t", 0, "first");
    site.back_up();
    busy.send("t", 0, "last");
    assert_eq!([committed.end(true), aborted.end(false), busy.end(true)], [Ok(()); 3]);
    busy.add("t", 0).unwrap();
    site.restore(&[1]);
    assert_eq!(busy.produce("t", 0, &plain(&[record("next")])), Err(OutOfOrderSequenceNumber));
    // It is fenced unless the proxy has announced the partition.
    assert!(matches!(busy.end(false), Ok(()) | Err(ProducerFenced)));
    assert_reported(&site, "drops its batches");
    assert_reported(&site, "had missed its commit");
    wait_until("no batches", || {
        [&committed, &aborted, &busy].map(|it| staged(&site, it)) == [0; 3]
    });
    assert_eq!(values(&site), ["kept"; 2]);
    assert!(!site.shell.ok("message transaction list", "").contains("aborted"));
}

#[test]
#[ignore = "it restores brokers"]
fn a_lost_decision_is_completed_by_a_repeated_commit_and_reported_by_an_abort() {
    let (mut site, mut resumed) = start();
    let mut split = Producer::start(site.client(), "split");
    send_both(&mut resumed, "whole");
    send_both(&mut split, "half");
    site.back_up();
    assert_eq!([resumed.end(true), split.end(true)], [Ok(()); 2]);
    site.restore(&[0]);
    Producer::resume(site.client(), "p", resumed.id).end(true).unwrap();
    Producer::start(site.client(), "split");
    assert_reported(&site, "ahead of the coordinator");
    assert_eq!(values(&site), ["whole half", "whole"]);
}
