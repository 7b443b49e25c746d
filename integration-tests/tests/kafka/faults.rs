//! Idempotent producers and partition tables while proxies and brokers fail, and while queues move.

use integration_tests::ask;
use integration_tests::cluster::{self, wait_until};
use integration_tests::demo::Demo;
use integration_tests::image::freeze;
use integration_tests::wire::Wire;
use kafka_protocol::error::ResponseError::*;
use kafka_protocol::messages::FetchRequest;
use rustix::process::{Signal, kill_process};

use crate::client::{
    Client, decode, fetch_request, numbered, plain, produce_request, record, retry,
};
use crate::setup::Site;

fn numbers(count: i32) -> Vec<String> {
    (0..count).map(|it| it.to_string()).collect()
}

/// Sends a batch until it is confirmed. Its offset must be its sequence number.
#[track_caller]
fn confirm(client: &mut Client, topic: &str, id: i64, sequence: i32) {
    assert_eq!(retry(|| client.produce(topic, 0, numbered(id, sequence))), i64::from(sequence));
}

#[test]
fn batches_that_are_repeated_after_the_death_of_a_proxy_are_stored_once() {
    let site = Site::cluster(1, 1);
    let mut client = site.client();
    retry(|| client.create("t", 1, &[]));
    let id = client.producer_id().unwrap();
    assert_eq!(client.produce("t", 0, numbered(id, 1)), Err(OutOfOrderSequenceNumber));
    for round in 0..6 {
        let (mut proxy, address) = cluster::proxy(site.shell.nameserver, &[]).unwrap();
        let mut doomed = Client::connect(address);
        let batches = 5 * round..5 * round + 5;
        assert_ne!(retry(|| doomed.producer_id()), id);
        batches.clone().for_each(|it| doomed.send(9, &produce_request("t", 0, numbered(id, it))));
        (0..round).for_each(|_| drop(doomed.read_frame().unwrap()));
        proxy.kill();
        batches.for_each(|it| confirm(&mut client, "t", id, it));
    }
    assert_eq!(client.values("t", 0), numbers(30));
}

#[test]
fn a_topic_that_kafka_has_not_used_is_not_unknown_while_its_broker_restarts() {
    let mut site = Site::cluster(1, 1);
    let mut client = site.client();
    retry(|| client.create("used", 1, &[]));
    let mut holder = site.start_broker(1);
    site.brokers[0].line(|line| line.find("the list of broker groups has changed")).unwrap();
    let address = holder.line(|line| cluster::logged_address(line, "broker ready")).unwrap();
    Wire::connect(address).unwrap().ask(&ask::topic("unused", 1)).unwrap();

    holder.terminate().unwrap();
    holder.ended().unwrap();
    assert_eq!(client.leaders("unused"), Err(LeaderNotAvailable));

    site.brokers.push(site.start_broker(1));
    assert_eq!(retry(|| client.leaders("unused")), [true]);
}

#[test]
fn a_failover_loses_and_repeats_nothing() {
    let demo = Demo::start(&[]).unwrap();
    let masters = ["broker-a", "broker-b"].map(|it| demo.master_of(it, "").unwrap());
    let mut client = Client::connect(demo.proxy);
    retry(|| client.create("t", 1, &[]));
    let id = retry(|| client.producer_id());
    (0..5).for_each(|it| client.send(9, &produce_request("t", 0, numbered(id, it))));
    client.read_frame().unwrap();
    masters.iter().for_each(|it| kill_process(it.pid, Signal::KILL).unwrap());
    let mut client = Client::connect(demo.proxy);
    for sequence in 0..10 {
        confirm(&mut client, "t", id, sequence);
    }
    assert_eq!(client.values("t", 0), numbers(10));
}

#[test]
fn a_producer_follows_a_partition_that_moves_away_and_back() {
    let site = Site::cluster(2, 2);
    let mut clients = [0, 1].map(|it| Client::connect(site.proxies[it].1));
    retry(|| clients[0].create("t", 1, &[]));
    let id = clients[0].producer_id().unwrap();
    confirm(&mut clients[0], "t", id, 0);
    for sequence in 1..5 {
        let number = sequence as usize % 2;
        site.shell.ok(&format!("topic move t --queue 0 --to-broker broker-{number} --yes"), "");
        confirm(&mut clients[number], "t", id, sequence - 1);
        confirm(&mut clients[number], "t", id, sequence);
        let skipping = clients[number].produce("t", 0, numbered(id, sequence + 2));
        assert_eq!(skipping, Err(OutOfOrderSequenceNumber));
    }
    assert_eq!(clients[1].values("t", 0), numbers(5));
    assert_eq!([-2, -1, 0].map(|it| clients[1].offset("t", 0, it)), [0, 5, 0].map(Ok));
}

#[test]
fn a_repeated_batch_waits_for_the_group_that_had_its_partition_in_between() {
    let mut site = Site::cluster(2, 2);
    let [mut unaware, mut other] = [0, 1].map(|it| Client::connect(site.proxies[it].1));
    retry(|| unaware.create("t", 1, &[]));
    let id = unaware.producer_id().unwrap();
    confirm(&mut unaware, "t", id, 0);
    site.shell.ok("topic move t --queue 0 --to-broker broker-1 --yes", "");
    confirm(&mut other, "t", id, 1);
    site.shell.ok("topic move t --queue 0 --to-broker broker-0 --yes", "");
    retry(|| unaware.create("elsewhere", 1, &[]));
    site.brokers[1].kill();
    // The proxy learns that the group is down, and keeps its old table of `t`.
    unaware.produce("elsewhere", 0, plain(&[record(0)])).unwrap_err();
    for _ in 0..3 {
        let response = unaware.call(9, &produce_request("t", 0, numbered(id, 1)));
        let part = &response.responses[0].partition_responses[0];
        assert_eq!(part.error_code, NotLeaderOrFollower.code());
        assert!(!part.error_message.as_ref().unwrap().contains("with code"), "{part:?}");
    }
    site.brokers[1] = site.start_broker(1);
    (1..3).for_each(|it| confirm(&mut unaware, "t", id, it));
    assert_eq!(other.values("t", 0), numbers(3));
}

#[test]
fn a_producer_continues_in_a_topic_that_is_created_again_on_another_group() {
    let site = Site::cluster(2, 1);
    let mut client = site.client();
    retry(|| client.create("t", 1, &[]));
    let id = client.producer_id().unwrap();
    confirm(&mut client, "t", id, 0);
    client.delete("t").unwrap();
    for name in ["filler", "t"] {
        client.create(name, 1, &[]).unwrap();
    }
    assert_eq!([1, 1, 2].map(|it| client.produce("t", 0, numbered(id, it))), [0, 0, 1].map(Ok));
}

#[test]
fn the_late_answer_of_a_group_serves_the_next_fetch_in_any_order_of_partitions() {
    let site = Site::cluster(2, 1);
    let mut client = site.client();
    site.shell.ok("topic create t --queues 2", "");
    wait_until("four partitions", || client.leaders("t") == Ok(vec![true; 4]));
    client.produce("t", 0, plain(&[record(0)])).unwrap();
    client.call(12, &fetch_request("t", &[(0, 0), (2, 0), (3, 0)]).with_max_wait_ms(30_000));
    client.produce("t", 3, plain(&[record(3)])).unwrap();
    let response = client.call(12, &fetch_request("t", &[(3, 0), (2, 0)]).with_max_wait_ms(30_000));
    let records = response.responses[0].partitions.iter().map(|it| decode(it).0);
    assert_eq!(Vec::from_iter(records), [vec![record(3)], vec![]]);
}

#[test]
fn the_partitions_of_a_group_that_is_down_stay_listed_and_the_others_work() {
    let mut site = Site::cluster(2, 1);
    let mut client = site.client();
    let mut reader = site.client();
    site.shell.ok("topic create t --queues 1", "");
    wait_until("two partitions", || client.leaders("t") == Ok(vec![true; 2]));
    for name in ["on-0", "on-1"] {
        client.create(name, 1, &[]).unwrap();
    }
    client.create("keys-0", 1, &[("cleanup.policy", "compact")]).unwrap();
    // The first group also has the partition tables.
    for (down, up) in [(1, 0), (0, 1)] {
        site.brokers[down as usize].kill();
        wait_until("one leader", || client.leaders("t") == Ok(vec![up == 0, up == 1]));
        assert_eq!(client.leaders(&format!("on-{down}")), Ok(vec![false]));
        assert_eq!(client.leaders("keys-0"), Ok(vec![up == 0]));
        assert_eq!(client.list(), ["keys-0", "on-0", "on-1", "t"]);
        assert_eq!(client.create("new", 1, &[]), Err(LeaderNotAvailable));
        assert_eq!(client.produce("t", down, plain(&[record(1)])), Err(NotLeaderOrFollower));
        reader.send(12, &fetch_request("t", &[(down, 0), (up, 0)]).with_max_wait_ms(30_000));
        assert_eq!(retry(|| client.produce("t", up, plain(&[record(up)]))), 0);
        let parts = &reader.receive::<FetchRequest>(12).responses[0].partitions;
        assert_eq!(
            (parts[0].error_code, parts[0].high_watermark),
            (NotLeaderOrFollower.code(), -1)
        );
        assert_eq!(decode(&parts[1]).0, [record(up)]);
        site.brokers[down as usize] = site.start_broker(down as usize);
        wait_until("two leaders", || client.leaders("t") == Ok(vec![true; 2]));
        retry(|| client.offset("t", down, -1));
    }
}

#[test]
fn a_fetch_returns_the_records_of_one_group_while_it_still_waits_for_another() {
    let site = Site::cluster(2, 1);
    let mut writer = site.client();
    let mut reader = site.client();
    let mut positions = [(0, 0), (1, 0)];
    site.shell.ok("topic create t --queues 1", "");
    wait_until("two partitions", || writer.leaders("t") == Ok(vec![true; 2]));
    for partition in [0, 0, 1, 0, 1, 1] {
        reader.send(12, &fetch_request("t", &positions).with_max_wait_ms(30_000));
        let offset = writer.produce("t", partition as i32, plain(&[record(1)])).unwrap();
        let parts = &reader.receive::<FetchRequest>(12).responses[0].partitions;
        assert_eq!(decode(&parts[partition]).1, Some(offset + 1));
        assert_eq!((parts[1 - partition].error_code, parts[1 - partition].high_watermark), (0, -1));
        positions[partition].1 += 1;
    }
}

#[test]
fn a_master_that_hangs_is_given_up_before_the_timeout_of_its_request() {
    let site = Site::cluster(2, 1);
    let mut client = site.client();
    site.shell.ok("topic create t --queues 1", "");
    wait_until("two partitions", || client.leaders("t") == Ok(vec![true; 2]));
    let id = retry(|| client.producer_id());
    // The first group also has the partition tables.
    for (down, up) in [(0, 1), (1, 0)] {
        let batch = numbered(id, down);
        freeze(&[&site.brokers[down as usize]]).unwrap();
        let response = client.call(9, &produce_request("t", down, batch.clone()));
        let message = response.responses[0].partition_responses[0].error_message.clone().unwrap();
        assert!(
            message.contains("does not respond") && !message.contains("with code"),
            "{message:?}"
        );
        assert_eq!(client.produce("t", down, batch.clone()), Err(NotLeaderOrFollower));
        assert_eq!(retry(|| client.produce("t", up, batch.clone())), i64::from(down));
        wait_until("one leader", || client.leaders("t") == Ok(vec![up == 0, up == 1]));
        assert_eq!(retry(|| client.setting(2, "t", "cleanup.policy")), "delete");
        assert_eq!(client.create("new", 1, &[]), Err(LeaderNotAvailable));
        site.brokers[down as usize].resume().unwrap();
        assert_eq!(retry(|| client.produce("t", down, batch.clone())), i64::from(down));
    }
    assert_eq!([0, 1].map(|it| client.values("t", it)), [numbers(2), numbers(2)]);
}

#[test]
fn only_the_first_use_of_an_ordinary_topic_waits_for_all_groups() {
    let mut site = Site::cluster(2, 1);
    let mut client = site.client();
    retry(|| client.create("keys", 1, &[("cleanup.policy", "compact")]));
    site.shell.ok("topic create ordinary --queues 1", "");
    site.shell.ok("topic create fixed --queues 2 --static", "");
    site.brokers[1].kill();
    wait_until("one leader", || client.leaders("fixed") == Ok(vec![true, false]));
    assert_eq!(retry(|| client.produce("fixed", 0, plain(&[record(0)]))), 0);
    assert_eq!(client.leaders("ordinary"), Err(LeaderNotAvailable));
    retry(|| client.set("keys", "min.compaction.lag.ms", "1"));
    site.brokers[1] = site.start_broker(1);
    for topic in ["fixed", "ordinary"] {
        assert_eq!(retry(|| client.produce(topic, 1, plain(&[record(1)]))), 0);
    }
}

#[test]
fn the_batches_behind_a_temporary_failure_fail_temporarily_too() {
    let mut site = Site::cluster(1, 1);
    let mut client = site.client();
    retry(|| client.create("t", 1, &[]));
    let id = retry(|| client.producer_id());
    site.brokers[0].kill();
    assert!(client.produce("t", 0, numbered(id, 0)).is_err_and(|it| it.is_retriable()));
    site.brokers[0] = site.start_broker(0);
    let is_gap =
        |it: &mut Client| it.produce("t", 0, numbered(id, 1)) == Err(OutOfOrderSequenceNumber);
    wait_until("the error on another connection", || is_gap(&mut site.client()));
    for sequence in 1..5 {
        assert_eq!(client.produce("t", 0, numbered(id, sequence)), Err(NotLeaderOrFollower));
    }
    wait_until("the error of a gap that stays", || is_gap(&mut client));
    (0..5).for_each(|it| confirm(&mut client, "t", id, it));
}
