//! Transactions while proxies and masters are killed or paused.

use integration_tests::cluster::{self, status_bytes, wait_until};
use integration_tests::demo::{Demo, master_address, master_address_of};
use integration_tests::image::freeze;
use integration_tests::wire::Wire;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::offset::{GetMaxOffset, GetMinOffset};
use protocol::request::RequestCode;
use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};

use super::producer::{Producer, sized};
use super::{begin, staged};
use crate::changes::{delete_log, with_short_log};
use crate::client::{Client, decode, fetch_request, plain, retry};
use crate::groups::OUTSIDER;
use crate::setup::Site;

#[test]
fn requests_that_have_waited_in_a_paused_proxy_do_not_affect_the_next_transaction() {
    let site = Site::cluster(1, 2);
    let mut producer = begin(&site);
    let (paused, address) = &site.proxies[1];
    let mut late = [0; 2].map(|_| Client::connect(*address));
    late.iter_mut().for_each(|it| drop(retry(|| it.committed(Some("t")))));
    producer.send("t", 0, "aborted");
    freeze(&[paused]).unwrap();
    late[0].send(3, &producer.end_request(false));
    late[1].send(3, &producer.offset_request(OUTSIDER, "t", 1));
    late.iter().for_each(|it| it.stream.shutdown(std::net::Shutdown::Write).unwrap());
    producer.end(false).unwrap();
    producer.send("t", 0, "kept");
    producer.offset("t", 2);
    paused.resume().unwrap();
    assert!(late.iter_mut().all(Client::is_closed));
    producer.end(true).unwrap();
    assert_eq!(
        (producer.client.values("t", 0).join(""), producer.client.stable_offset("t")),
        ("kept".into(), Ok(2))
    );
}

#[test]
fn a_broker_refuses_the_offset_of_a_proxy_that_has_stalled_after_its_read() {
    let site = Site::standalone(&[]);
    let mut client = begin(&site).client;
    let mut wire = Wire::connect(master_address(site.shell.nameserver).unwrap()).unwrap();
    let mut ask = |action: &str, expected: Value| {
        let body = json!({"group": "g", "action": action, "queues": [{"topic": "t", "offset": 1, "expected": expected}]});
        let request = Command::request(RequestCode::GroupOffsets.to_wire(), &Empty {});
        let reply = wire.call(request.with_body(body.to_string().into_bytes())).unwrap();
        serde_json::from_slice::<Value>(&reply.body).unwrap()[0].take()
    };
    let seen = ask("read", Value::Null);
    retry(|| client.commit(OUTSIDER, "t", 0, 2));
    assert_eq!(ask("commit", seen)["code"], 42800);
    assert_eq!(client.stable_offset("t"), Ok(2));
}

#[test]
#[ignore = "it starts a replicated cluster"]
fn open_and_decided_transactions_survive_a_failover() {
    let demo = Demo::start(&[]).unwrap();
    let masters = ["broker-a", "broker-b"].map(|it| demo.master_of(it, "").unwrap());
    let mut client = Client::connect(demo.proxy);
    ["a", "b"].into_iter().for_each(|it| retry(|| client.create(it, 1, &[])));
    let mut all = ["decided", "aborted", "open"].map(|name| {
        let mut producer = Producer::start(Client::connect(demo.proxy), name);
        for topic in ["a", "b"].repeat(200) {
            producer.send(topic, 0, name);
        }
        producer.offset("b", name.len() as i64);
        producer
    });
    client.send(3, &all[0].end_request(true));
    while all[0].state().unwrap() == "Ongoing" {}
    masters.iter().for_each(|it| kill_process(it.pid, Signal::KILL).unwrap());
    all.iter_mut().for_each(|it| it.end(it.name != "aborted").unwrap());
    for topic in ["a", "b"] {
        assert_eq!(all[0].client.values(topic, 0), [["decided"; 200], ["open"; 200]].concat());
    }
    assert_eq!(retry(|| all[0].client.committed(None)), "4note");
}

#[test]
#[ignore = "it writes 2 GiB"]
fn a_gibibyte_over_two_groups_commits_once_in_bounded_memory_despite_kills_and_a_pause() {
    const RECORDS: i64 = 32 << 10;
    let mut site = Site::cluster(2, 1);
    site.shell.ok("topic create t --queues 1", "");
    let mut producer = Producer::start(site.client(), "p");
    wait_until("two partitions", || producer.client.leaders("t") == Ok(vec![true; 2]));
    (0..2).for_each(|it| producer.add("t", it).unwrap());
    for first in (0..RECORDS).step_by(16) {
        let batch = plain(&Vec::from_iter((first..first + 16).map(|it| sized(it, 16 << 10))));
        (0..2).for_each(|it| assert_eq!(producer.produce("t", it, &batch), Ok(first)));
    }
    producer.offset("t", 1);
    let mut waiting = site.client();
    waiting.send(3, &producer.end_request(true));
    for step in 1..=8 {
        wait_until("progress", || {
            for broker in &site.brokers {
                assert!(status_bytes(broker.id(), "RssAnon:").unwrap() < 200 << 20);
            }
            retry(|| site.client().offset("t", 1, -1)) >= step * RECORDS / 8
        });
        let proxy = &mut site.proxies.last_mut().unwrap().0;
        assert!(status_bytes(proxy.id(), "VmHWM:").unwrap() < 250 << 20);
        match step {
            1 => proxy.kill(),
            2 => freeze(&[proxy]).unwrap(),
            3 => site.proxies[1].0.resume().unwrap(),
            5 | 6 => {
                site.brokers[step as usize - 5].kill();
                site.brokers[step as usize - 5] = site.start_broker(step as usize - 5);
            }
            _ => {}
        }
        if step <= 2 {
            site.proxies.push(cluster::proxy(site.shell.nameserver, &[]).unwrap());
            site.shell.proxy = site.proxies[step as usize].1;
        }
    }
    producer.client = site.client();
    producer.end(true).unwrap();
    for partition in 0..2 {
        assert_eq!(retry(|| producer.client.offset("t", partition, -1)), RECORDS);
        let mut next = 0;
        while next < RECORDS {
            let response = producer.client.call(12, &fetch_request("t", &[(partition, next)]));
            for record in decode(&response.responses[0].partitions[0]).0 {
                assert_eq!(
                    (record.key.unwrap(), record.value.unwrap().len()),
                    (next.to_string().into(), 16 << 10)
                );
                next += 1;
            }
        }
    }
    assert_eq!(retry(|| producer.client.stable_offset("t")), 1);
}

#[test]
#[ignore = "it waits for several rounds of purges"]
fn replaced_state_is_purged_and_a_restart_finds_exactly_the_current_values() {
    let mut site = Site::cluster(1, 1);
    site.brokers[0].kill();
    site.brokers[0] = with_short_log(&site, "broker-0");
    let mut busy = begin(&site);
    let mut idle =
        Vec::from_iter((0..40).map(|it| Producer::start(site.client(), &it.to_string())));
    for it in &mut idle {
        it.send("t", 1, "idle");
        it.offset("t", 7);
        it.end(true).unwrap();
    }
    // This batch is preserved, and the purge then removes its tombstone.
    busy.send("t", 0, "preserved");
    delete_log(&site, "broker-0");
    for round in 0..800 {
        // The first batch is stored with the state.
        busy.send("t", 0, "first");
        busy.send("t", 0, round);
        busy.end(true).unwrap();
    }
    idle[0].send("t", 1, "open");
    let address = master_address_of(site.shell.nameserver, "broker-0").unwrap();
    let mut wire = Wire::connect(address).unwrap();
    // An idle value is written again only when more than 1,024 messages follow it, so that many may remain.
    for (topic, queues, remaining_max) in [
        ("KAFKA_COORDINATOR", 1, 1500),
        ("KAFKA_PRODUCERS_broker-0", 8, 1500),
        ("KAFKA_STAGED_broker-0", 8, 100),
    ] {
        wait_until(topic, || {
            (0..queues).any(|queue_id| {
                let first = GetMinOffset { topic: topic.to_owned(), queue_id };
                let last = GetMaxOffset { topic: topic.to_owned(), queue_id, committed: true };
                let start = wire.ask(&first).unwrap().0.offset;
                let end = wire.ask(&last).unwrap().0.offset;
                end > 1500 && end - start < remaining_max
            })
        });
    }
    site.brokers[0].kill();
    site.brokers[0] = with_short_log(&site, "broker-0");
    assert_eq!((staged(&site, &busy), retry(|| busy.client.committed(None))), (0, "7note".into()));
    for (at, it) in (41..).zip(&mut idle) {
        assert_eq!((it.send("t", 1, "again"), it.end(true)), (at, Ok(())));
    }
    site.brokers.push(site.start_broker(1));
    site.shell.ok("cluster broker add broker-1", "");
    retry(|| busy.client.delete("t"));
    site.shell.ok("cluster broker retire broker-0 --grace 0s --wait --timeout 120s --yes", "");
    assert!(idle.iter_mut().all(|it| it.state().unwrap() == "CompleteCommit"));
}
