//! Share groups while servers stop, and while partitions move.

use std::collections::BTreeSet;
use std::time::Duration;

use integration_tests::cluster::wait_until;
use integration_tests::demo::Demo;
use integration_tests::shell::Shell;
use kafka_protocol::error::ResponseError as E;
use remoting::clock;
use rustix::process::{Signal, kill_process};

use super::{EARLIEST, SHORT_LOCK, WOKEN, join, produce};
use crate::changes::{COMPACT, RETIRE};
use crate::client::{Client, plain, record, retry};
use crate::setup::Site;
use crate::share_member::{ACCEPT, Delivery, Member, REJECT, RELEASE, shown};

fn sorted(mut deliveries: Vec<Delivery>) -> String {
    deliveries.sort_by_key(Delivery::value);
    shown(&deliveries)
}

#[test]
fn the_records_of_a_killed_proxy_return_when_their_locks_expire() {
    let mut site = Site::cluster(1, 2);
    retry(|| site.client().create("t", 1, &[]));
    site.shell.ok(&format!("group create g {EARLIEST} {SHORT_LOCK}"), "");
    let mut doomed = Member::new(Client::connect(site.proxies[1].1), "g", "t");
    let mut member = join(&site);
    produce(&mut member.client, 0, 0..3);

    let held = doomed.take(3);
    doomed.settle(&held[1..2], ACCEPT).unwrap();
    site.proxies[1].0.kill();
    assert_eq!(shown(&member.take(2)), "0#2 2#2");
}

#[test]
fn a_session_continues_after_a_restart_and_after_a_kill_of_its_master() {
    let mut site = Site::cluster(1, 1);
    retry(|| site.client().create("t", 1, &[]));
    produce(&mut site.client(), 0, 0..1);
    site.shell.ok("group create g --attribute share.record.lock.duration.ms=600000", "");
    let mut member = Member::new(site.client(), "g", "t");
    assert_eq!(member.available(), []);

    // The start of the group survives although nothing was delivered.
    site.brokers[0].kill();
    site.brokers[0] = site.start_broker(0);
    produce(&mut member.client, 0, 1..2);
    let first = member.take(1);
    assert_eq!(shown(&first), "1#1");
    member.settle(&first, ACCEPT).unwrap();

    for is_clean in [true, false] {
        produce(&mut member.client, 0, 2..6);
        let held = member.take(4);
        member.settle(&held[1..2], ACCEPT).unwrap();
        member.settle(&held[2..3], RELEASE).unwrap();
        if is_clean {
            site.brokers[0].terminate().unwrap();
            site.brokers[0].ended().unwrap();
        } else {
            site.brokers[0].kill();
        }

        let refused = member.settle(&held[..1], ACCEPT);
        assert!(refused.is_err_and(|error| error.is_retriable()), "{refused:?}");
        site.brokers[0] = site.start_broker(0);
        retry(|| member.settle(&held[..1], ACCEPT));
        member.settle(&held[3..], RELEASE).unwrap();
        let again = member.available();
        assert_eq!(shown(&again), "4#2 5#2", "clean: {is_clean}");
        member.settle(&again, ACCEPT).unwrap();
    }
}

#[test]
fn a_failover_loses_no_record() {
    let demo = Demo::start(&[]).unwrap();
    let masters = ["broker-a", "broker-b"].map(|group| demo.master_of(group, "").unwrap());
    let shell = Shell { nameserver: demo.nameserver, proxy: demo.proxy, user: None };
    let mut client = Client::connect(demo.proxy);
    retry(|| client.create("t", 2, &[]));
    shell.ok(&format!("group create g {SHORT_LOCK}"), "");
    let mut member = Member::new(client, "g", "t");
    assert_eq!(member.available(), []);

    produce(&mut member.client, 0, 0..50);
    produce(&mut member.client, 1, 50..100);
    member.records_max = 30;
    let first = member.take(30);
    member.settle(&first[..10], ACCEPT).unwrap();
    for master in masters {
        kill_process(master.pid, Signal::KILL).unwrap();
    }

    let mut accepted = BTreeSet::from_iter(first[..10].iter().map(Delivery::value));
    wait_until("all records", || {
        let held = retry(|| member.fetch(Duration::from_millis(200)));
        if member.settle(&held, ACCEPT).is_ok() {
            accepted.extend(held.iter().map(Delivery::value));
        }
        accepted.len() == 100
    });
}

#[test]
fn a_member_waits_on_all_broker_groups_and_continues_without_one() {
    let mut site = Site::cluster(2, 1);
    site.shell.ok("topic create t --queues 1", "");
    site.shell.ok(&format!("group create g {EARLIEST}"), "");
    let mut producer = site.client();
    let mut member = join(&site);

    let started = clock::instant();
    for value in 0..4 {
        member.begin_waiting();
        produce(&mut producer, value % 2, value..value + 1);
        let held = member.arrived();
        assert_eq!(shown(&held), format!("{value}#1"));
        member.settle(&held, ACCEPT).unwrap();
    }
    assert!(started.elapsed() < WOKEN);

    produce(&mut producer, 0, 0..3);
    produce(&mut producer, 1, 3..6);
    member.records_max = 4;
    let held = [member.available(), member.available()];
    assert_eq!(held.each_ref().map(Vec::len), [4, 2]);
    member.settle(&held.concat(), ACCEPT).unwrap();

    produce(&mut producer, 0, 6..7);
    produce(&mut producer, 1, 7..8);
    site.brokers[1].kill();
    assert_eq!(shown(&member.take(1)), "6#1");
    assert_eq!(member.fetch(Duration::ZERO), Err(E::NotLeaderOrFollower));
    site.brokers[1] = site.start_broker(1);
    assert_eq!(shown(&member.take(1)), "7#1");
}

#[test]
fn a_group_reads_every_segment_of_a_partition_that_has_moved() {
    let site = Site::cluster(2, 1);
    let mut client = site.client();
    retry(|| client.create("t", 1, &[]));
    site.shell.run("topic move t --queue 0 --to-broker broker-0 --yes", "");
    site.shell.ok(&format!("group create g {EARLIEST}"), "");
    site.shell.ok(&format!("group create later {EARLIEST}"), "");
    produce(&mut client, 0, 0..3);
    let mut member = Member { records_max: 2, ..join(&site) };
    let held = member.take(2);

    site.shell.ok("topic move t --queue 0 --to-broker broker-1 --yes", "");
    produce(&mut client, 0, 3..5);
    member.settle(&held[..1], REJECT).unwrap();
    member.settle(&held[1..], RELEASE).unwrap();
    let rest = member.take(4);
    member.settle(&rest, ACCEPT).unwrap();
    assert_eq!(sorted(rest), "1#2 2#1 3#1 4#1");

    // The dead letter is on the earlier broker group.
    site.shell.ok("dead redrive --group g --yes", "");
    assert_eq!(shown(&member.take(1)), "0#1");

    let mut later = Member::new(site.client(), "later", "t");
    assert_eq!(sorted(later.take(5)), "0#1 1#1 2#1 3#1 4#1");
    let mut latest = Member::new(site.client(), "latest", "t");
    assert_eq!(latest.fetch(Duration::from_secs(3)), Ok(Vec::new()));
    produce(&mut client, 0, 5..6);
    assert_eq!(shown(&latest.take(1)), "5#1");
}

#[test]
#[ignore = "needs a minute"]
fn a_retirement_loses_no_record_of_a_share_group() {
    const TOPICS: [&str; 3] = ["static", "table", "plain"];
    let mut site = Site::cluster(1, 1);
    let mut client = site.client();
    retry(|| client.create("static", 1, &[]));
    retry(|| client.create("table", 1, COMPACT));
    site.shell.ok("topic create plain --queues 1", "");
    site.shell.ok(&format!("group create g {EARLIEST} {SHORT_LOCK}"), "");
    let mut members = TOPICS.map(|topic| Member::new(site.client(), "g", topic));
    site.brokers.push(site.start_broker(1));

    let mut sent = 0;
    let mut accepted = TOPICS.map(|_| BTreeSet::new());
    let mut round = |produces: bool| {
        sent += usize::from(produces);
        for ((topic, member), accepted) in TOPICS.iter().zip(&mut members).zip(&mut accepted) {
            if produces {
                retry(|| client.produce(topic, 0, plain(&[record(sent)])));
            }
            let held = member.fetch(Duration::from_millis(50)).unwrap_or_default();
            if member.settle(&held, ACCEPT).is_ok() {
                accepted.extend(held.iter().map(Delivery::value));
            }
        }
        accepted.iter().all(|values| values.len() == sent)
    };

    round(true);
    std::thread::scope(|scope| {
        let retiring = scope.spawn(|| site.shell.ok(RETIRE, ""));
        while !retiring.is_finished() {
            round(true);
        }
    });
    site.brokers[0].kill();
    round(true);
    wait_until("all records", || round(false));
}
