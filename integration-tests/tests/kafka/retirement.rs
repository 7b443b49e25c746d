//! Partitions, records, producers and transactions while broker groups are added, drained and retired.

use std::net::SocketAddr;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use integration_tests::cluster::{a_moment, ferromq, wait_until};
use integration_tests::demo::{Demo, master_address_of};
use integration_tests::link::Link;
use integration_tests::shell::{Shell, printed};
use integration_tests::wire::Wire;
use integration_tests::{ask, scrape};
use kafka_protocol::error::ResponseError as E;
use protocol::fields::Sink as _;
use protocol::header::send::{Send, SendMessageReply};
use protocol::header::transaction::EndTransaction;
use protocol::record::sys_flag;
use protocol::request::RequestCode;
use rustix::process::{Signal, kill_process};
use serde_json::json;

use crate::changes::{COMPACT, RETIRE, UNLIMITED};
use crate::client::{Client, final_answer, numbered, plain, record, retry};
use crate::groups::OUTSIDER;
use crate::setup::Site;
use crate::transactions::producer::Producer;

/// `shared` is an ordinary topic on all groups, and `single` one on `broker-0`. The last three keep their records.
const TOPICS: [&str; 6] = ["shared", "single", "static", "table", "history", "kept"];
const ONE_ROUND: &str = "cluster broker retire broker-0 --grace 0s --yes";

/// A cluster in which partition 0 of each of [`TOPICS`] is on `broker-0`.
fn start(groups: usize, proxies: usize) -> Site {
    let mut site = Site::cluster(1, proxies);
    let mut client = site.client();
    for (topic, settings) in [("static", &[][..]), ("table", COMPACT), ("history", UNLIMITED)] {
        retry(|| client.create(topic, 2, settings));
    }
    retry(|| client.commit(OUTSIDER, "static", 0, 0));
    site.shell.ok("topic create single --queues 2", "");
    for number in 1..groups {
        site.brokers.push(site.start_broker(number));
    }
    site.shell.ok("topic create shared --queues 2", "");
    site.shell.ok("topic create kept --queues 2 --attribute retention.unlimited=true", "");
    site
}

fn counts(client: &mut Client) -> [usize; 6] {
    TOPICS.map(|it| retry(|| client.leaders(it)).len())
}

fn numbers(end: i32) -> Vec<String> {
    (0..end).map(|it| it.to_string()).collect()
}

/// Stores a batch in partition 0, whose offsets are the sequence numbers. In the compacted topic, the offset of a
/// repeated batch may be unknown.
#[track_caller]
fn send(client: &mut Client, topic: &str, id: i64, sequence: i32) {
    let offset = retry(|| match client.produce(topic, 0, numbered(id, sequence)) {
        Err(E::DuplicateSequenceNumber) if topic == "table" => Ok(sequence.into()),
        answer => answer,
    });
    assert_eq!(offset, i64::from(sequence), "{topic}");
}

/// Stores three records in each topic, of which the group has read some. Returns the producer.
fn fill(client: &mut Client, read: i64) -> i64 {
    let id = retry(|| client.producer_id());
    for topic in TOPICS {
        (0..3).for_each(|it| send(client, topic, id, it));
        retry(|| client.commit(OUTSIDER, topic, 0, read));
    }
    id
}

fn committed(client: &mut Client, topic: &str) -> i32 {
    let both = retry(|| client.committed(Some(topic)));
    both.split_once("note").unwrap_or_else(|| panic!("{topic}: {both}")).0.parse().unwrap()
}

#[test]
fn a_flow_that_reads_kafka_continues_on_the_target() {
    let outside = Site::standalone(&[]);
    let mut client = outside.client();
    retry(|| client.create("orders", 1, &[]));
    let id = retry(|| client.producer_id());
    send(&mut client, "orders", id, 0);

    let mut site = Site::cluster(1, 1);
    site.shell.apply(&format!(
        "topics: [{{name: out, queues: 1}}]
flows:
- name: import
  source: {{type: kafka, config: {{brokers: '{}', topic: orders, start: earliest}}}}
  targets: [{{name: out, type: rocketmq, config: {{topic: out}}}}]",
        outside.shell.proxy
    ));
    site.shell.wait_for("out", 1);

    site.brokers.push(site.start_broker(1));
    site.shell.ok(RETIRE, "");
    site.brokers[0].kill();

    send(&mut client, "orders", id, 1);
    let mut bodies = site.shell.wait_for("out", 2);
    bodies.sort();
    assert_eq!(bodies, numbers(2));
    let keys = site.shell.ok("sub FLOW_TASKS_broker-1 --since start --no-follow -o json", "");
    assert!(keys.contains("source/kafka/first-partitions"), "{keys}");
}

/// Checks that a producer, and a group that has read everything, continue at `end`.
fn assert_continues(client: &mut Client, topic: &str, id: i64, end: i32) {
    assert_eq!(
        (retry(|| client.offset(topic, 0, -1)), committed(client, topic)),
        (end.into(), end),
        "{topic}"
    );
    send(client, topic, id, end - 1);
    assert_eq!(
        final_answer(|| client.produce(topic, 0, numbered(id, end + 1))),
        Err(E::OutOfOrderSequenceNumber),
        "{topic}"
    );
    send(client, topic, id, end);
    match TOPICS[3..].contains(&topic) {
        true => assert_eq!(client.values(topic, 0), numbers(end + 1), "{topic}"),
        false => assert_eq!(
            final_answer(|| client.read(topic, 0, 0)),
            Err(E::OffsetOutOfRange),
            "{topic}"
        ),
    }
}

/// Switches the retired groups off, and restarts the last group.
fn keep_last(site: &mut Site) {
    let last = site.brokers.len() - 1;
    site.brokers.iter_mut().for_each(|it| it.kill());
    site.brokers[last] = site.start_broker(last);
}

/// Sends each batch through both proxies, and reads it from the committed offset. Returns the number of records.
fn load(proxies: [SocketAddr; 2], topic: &str, id: i64, is_done: &AtomicBool) -> i32 {
    let mut clients = proxies.map(Client::connect);
    let mut next = 3;
    while !is_done.load(Ordering::Relaxed) {
        clients.reverse();
        let [one, other] = &mut clients;
        send(one, topic, id, next);
        assert_eq!(committed(other, topic), next, "{topic}");
        let read = retry(|| other.read(topic, 0, next.into()));
        assert_eq!(
            Vec::from_iter(read.into_iter().map(|it| it.value)),
            [record(next).value],
            "{topic}"
        );
        send(other, topic, id, next);
        next += 1;
        retry(|| one.commit(OUTSIDER, topic, 0, next.into()));
        a_moment();
    }
    next
}

#[test]
#[ignore = "needs a minute"]
fn partitions_offsets_and_order_survive_every_change_under_load() {
    let mut site = start(2, 2);
    site.brokers.push(site.start_broker(2));
    let mut client = site.client();
    let is_done = &AtomicBool::new(false);
    let id = fill(&mut client, 3);
    let ends = std::thread::scope(|scope| {
        let proxies = [0, 1].map(|it| site.proxies[it].1);
        let loads = TOPICS.map(|topic| scope.spawn(move || load(proxies, topic, id, is_done)));
        let changes = [
            "cluster broker drain broker-0 --yes",
            "cluster broker resume broker-0 --yes",
            "topic move static --queue 0 --to-broker broker-1 --yes",
            "topic move history --queue 0 --to-broker broker-1 --yes",
            "topic move history --queue 0 --to-broker broker-2 --yes",
            "topic move history --queue 0 --to-broker broker-0 --yes",
            RETIRE,
            "cluster broker add broker-2 --yes",
            "cluster broker retire broker-1 --grace 0s --wait --timeout 120s --yes",
        ];
        let failure =
            changes.iter().map(|it| site.shell.run(it, "")).find(|it| !it.status.success());
        is_done.store(true, Ordering::Relaxed);
        assert_eq!(failure.as_ref().map(printed), None);
        loads.map(|it| it.join().unwrap())
    });
    keep_last(&mut site);
    for (topic, end) in TOPICS.into_iter().zip(ends) {
        assert_continues(&mut client, topic, id, end);
    }
    // Only `broker add` has added partitions.
    assert_eq!(counts(&mut client), [6, 4, 2, 2, 2, 6]);
}

#[test]
fn a_queue_that_has_returned_counts_each_offset_once_and_can_be_retired() {
    let mut site = start(2, 1);
    let mut client = site.client();
    let id = fill(&mut client, 3);
    let moved = ["static", "history"];
    for topic in moved {
        site.shell.ok(&format!("topic move {topic} --queue 0 --to-broker broker-1 --yes"), "");
        (3..7).for_each(|it| send(&mut client, topic, id, it));
        // The new segment stays empty, so the retirement removes it from the mapping.
        site.shell.ok(&format!("topic move {topic} --queue 0 --to-broker broker-0 --yes"), "");
    }
    wait_until("a lag of four in each topic", || {
        scrape::get(site.shell.proxy, "/v1/groups/g").unwrap().matches(r#""offsetLag":4,"#).count()
            == 2
    });
    for topic in moved {
        retry(|| client.commit(OUTSIDER, topic, 0, 7));
    }
    site.shell.ok(RETIRE, "");
    keep_last(&mut site);
    for topic in moved {
        assert_eq!(committed(&mut client, topic), 7, "{topic}");
        send(&mut client, topic, id, 7);
    }
    assert_eq!(client.values("history", 0), numbers(8));
}

#[test]
#[ignore = "needs a minute"]
fn a_retirement_resumes_after_kills_and_keeps_the_state_of_idle_producers() {
    let mut site = start(2, 1);
    let mut client = site.client();
    let id = fill(&mut client, 3);
    let before = counts(&mut client);
    let link = Link::new(site.shell.nameserver, Duration::from_millis(2)).unwrap();
    let connect =
        |name| Wire::connect(master_address_of(site.shell.nameserver, name).unwrap()).unwrap();
    let mut masters = ["broker-0", "broker-1"].map(connect);
    let mut log_ends =
        || masters.each_mut().map(|it| ask::status(it, "commitLogMaxOffset").unwrap());
    // Each run is killed after a few writes. Their number grows, because a run repeats some writes of the last one.
    for run in 0.. {
        let mut command = ferromq();
        command.args(RETIRE.split(' ')).env("NAMESRV_ADDR", link.address.to_string());
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        for _ in 0..=run / 3 {
            let ends = log_ends();
            while log_ends() == ends && child.try_wait().unwrap().is_none() {
                std::thread::sleep(Duration::from_millis(2));
            }
        }
        child.kill().unwrap();
        let output = child.wait_with_output().unwrap();
        if output.status.code().is_some() {
            assert!(output.status.success() && run > 5, "run {run}: {}", printed(&output));
            break;
        }
        // A proxy that sees an unfinished move must neither add a partition nor refuse a request for good.
        for topic in TOPICS {
            let end = client.offset(topic, 0, -1);
            assert!(end == Ok(3) || end.is_err_and(|it| it.is_retriable()), "{topic}: {end:?}");
        }
    }
    keep_last(&mut site);
    for topic in TOPICS {
        assert_continues(&mut client, topic, id, 3);
    }
    assert_eq!(counts(&mut client), before);
}

#[test]
#[ignore = "needs half a minute"]
fn a_slow_group_reads_across_both_queues_also_after_a_cancellation() {
    let mut site = start(2, 1);
    let mut client = site.client();
    let id = fill(&mut client, 1);
    let before = counts(&mut client);
    site.shell.fails(ONE_ROUND, "", &["g in single", "g in shared"]);
    site.shell.ok("cluster broker retire broker-0 --cancel --yes", "");
    site.shell.fails(
        "cluster broker retire broker-1 --yes",
        "",
        &["a cancelled retirement has closed it"],
    );
    site.brokers[0].kill();
    site.brokers[0] = site.start_broker(0);
    for topic in TOPICS {
        (3..5).for_each(|it| send(&mut client, topic, id, it));
        assert_eq!(
            (committed(&mut client, topic), client.values(topic, 0)),
            (1, numbers(5)),
            "{topic}"
        );
        assert_eq!(
            [-2, 0, -1].map(|it| retry(|| client.offset(topic, 0, it))),
            [0, 0, 5],
            "{topic}"
        );
        for offset in [4, 2, 3, 5] {
            retry(|| client.commit(OUTSIDER, topic, 0, offset.into()));
            assert_eq!(committed(&mut client, topic), offset, "{topic}");
        }
    }
    for first in [1, 4] {
        assert_eq!(retry(|| client.purge("single", first)), first);
    }
    site.shell.ok(RETIRE, "");
    keep_last(&mut site);
    for topic in TOPICS {
        assert_continues(&mut client, topic, id, 5);
    }
    assert_eq!(counts(&mut client), before);
    // A new topic with the same name has nothing of the adopted records.
    retry(|| client.delete("history"));
    retry(|| client.create("history", 1, UNLIMITED));
    retry(|| client.produce("history", 0, plain(&[record("new")])));
    keep_last(&mut site);
    assert_eq!(client.values("history", 0), ["new"]);
}

#[test]
#[ignore = "needs two minutes"]
fn flows_mirrors_and_rocketmq_consumers_get_each_record_once() {
    let mut site = start(2, 1);
    let standby = Site::standalone(&[]);
    let mut client = site.client();
    let topics = ["shared", "single", "kept"];
    let from = format!("--from-site a --from-nameserver {} --to-site b", site.shell.nameserver);
    standby.shell.ok(
        &format!("mirror create m {from} --topics s*,kept --proxy {}", standby.shell.proxy),
        "",
    );
    for topic in topics {
        let out = format!("{topic}-out");
        site.shell
            .ok(&format!("topic create {out} --queues 1 --attribute retention.unlimited=true"), "");
        let source = json!({"type": "rocketmq", "config": {"topic": topic, "start": "earliest"}});
        let target = json!({"name": "t", "type": "rocketmq", "config": {"topic": out}});
        site.shell.apply(
            &json!({"flows": [{"name": topic, "source": source, "targets": [target]}]}).to_string(),
        );
    }
    let id = fill(&mut client, 3);
    let mut next = 3;
    let mut popped = topics.map(|_| String::new());
    let mut round = |site: &Site| {
        for (topic, popped) in topics.into_iter().zip(&mut popped) {
            // The new queue of `kept` stays empty, so its readers have no message by which to know their position.
            if topic != "kept" {
                send(&mut client, topic, id, next);
                retry(|| client.commit(OUTSIDER, topic, 0, (next + 1).into()));
            }
            *popped += &site.shell.ok(&format!("sub {topic} --group pops-{topic} --no-follow"), "");
        }
        next += 1;
    };
    round(&site);
    std::thread::scope(|scope| {
        let retiring = scope.spawn(|| site.shell.ok(RETIRE, ""));
        while !retiring.is_finished() {
            round(&site);
        }
    });
    keep_last(&mut site);
    send(&mut site.client(), "kept", id, 3);
    round(&site);
    for (topic, popped) in topics.into_iter().zip(popped) {
        let count = if topic == "kept" { 4 } else { next };
        let popped = Vec::from_iter(popped.lines().map(str::to_owned));
        let output = site.shell.wait_for(&format!("{topic}-out"), count as usize);
        let all = [popped, output, standby.shell.wait_for(topic, count as usize)];
        for (reader, mut bodies) in ["group", "flow", "mirror"].into_iter().zip(all) {
            bodies.sort_by_key(|it| it.parse::<i32>().unwrap());
            assert_eq!(bodies, numbers(count), "the {reader} of {topic}");
        }
    }
}

#[test]
#[ignore = "needs a minute"]
fn a_mirror_continues_in_the_partitions_of_its_copies() {
    let source = Site::standalone(&[]);
    let mut site = Site::cluster(1, 1);
    source.shell.ok("topic create t --queues 1", "");
    source.shell.publish("t", 0..3);
    let from = format!("--from-site a --from-nameserver {} --to-site b", source.shell.nameserver);
    site.shell.ok(&format!("mirror create m {from} --topics t --proxy {}", site.shell.proxy), "");
    let mut client = site.client();
    wait_until("the copies", || client.values("t", 0) == numbers(3));
    retry(|| client.commit(OUTSIDER, "t", 0, 3));
    site.brokers.push(site.start_broker(1));
    site.shell.ok(RETIRE, "");
    site.brokers[0].kill();
    source.shell.publish("t", 3..4);
    let copy = wait_until("the next copy", || retry(|| client.read("t", 0, 3)).pop());
    assert_eq!(
        (copy.offset, copy.value, client.leaders("t")),
        (3, record(3).value, Ok(vec![true]))
    );
}

/// Sends a half message to queue 1 of `single`, and returns the request that commits it.
fn prepare(wire: &mut Wire) -> EndTransaction {
    let header =
        Send { sys_flag: sys_flag::TRANSACTION_PREPARED, ..Send::plain("shop", "single", 1) };
    let mut request = ask::send(RequestCode::SendMessageV2, &header, "half".into());
    let pairs = [("TRAN_MSG", "true"), ("PGROUP", "shop"), ("UNIQ_KEY", "half")];
    request.fields.put("i", &protocol::properties::encode(pairs));
    let sent: SendMessageReply = wire.call(request).unwrap().fields.read().unwrap();
    EndTransaction {
        topic: None,
        producer_group: "shop".to_owned(),
        tran_state_table_offset: sent.queue_offset,
        commit_log_offset: protocol::id::decode_offset_id(&sent.msg_id).unwrap().1,
        commit_or_rollback: sys_flag::TRANSACTION_COMMIT,
        from_transaction_check: None,
        msg_id: "half".to_owned(),
        transaction_id: None,
    }
}

#[test]
#[ignore = "needs half a minute"]
fn a_retirement_waits_for_the_open_transactions_of_both_protocols_which_end_once() {
    let mut site = start(2, 1);
    let [mut kept, mut aborted, mut late] =
        ["kept", "aborted", "late"].map(|it| Producer::start(site.client(), it));
    fill(&mut site.client(), 2);
    for topic in TOPICS {
        kept.send(topic, 0, 3);
        kept.offset(topic, 4);
        aborted.send(topic, 0, "aborted");
        late.offset(topic, 6);
    }
    let mut wire =
        Wire::connect(master_address_of(site.shell.nameserver, "broker-0").unwrap()).unwrap();
    let commit = prepare(&mut wire);
    site.shell.fails(ONE_ROUND, "", &["of Kafka producers"]);
    wire.ask(&commit).unwrap();
    for topic in TOPICS {
        kept.send(topic, 0, 4);
        late.send(topic, 0, 5);
    }
    kept.end(true).unwrap();
    site.shell.fails(ONE_ROUND, "", &["of Kafka producers"]);
    aborted.end(false).unwrap();
    // `late` has no record on the retiring group, so it may stay open.
    site.shell.ok(RETIRE, "");
    keep_last(&mut site);
    assert_eq!([kept.end(true), late.end(true)], [Ok(()); 2]);
    for topic in TOPICS {
        let values = retry(|| late.client.read(topic, 0, 3)).into_iter().map(|it| it.value);
        assert_eq!(Vec::from_iter(values), [3, 4, 5].map(|it| record(it).value), "{topic}");
        assert_eq!(retry(|| late.client.stable_offset(topic)), 6, "{topic}");
        assert_eq!(aborted.send(topic, 0, 6), 6, "{topic}");
    }
    assert_eq!(late.client.values("single", 1), ["half"]);
}

#[test]
#[ignore = "it starts a replicated cluster"]
fn producers_offsets_and_a_transaction_survive_failovers_of_both_groups_during_a_retirement() {
    let demo = Demo::start(&[]).unwrap();
    let masters = ["broker-a", "broker-b"].map(|it| demo.master_of(it, "").unwrap());
    let shell = Shell { nameserver: demo.nameserver, proxy: demo.proxy, user: None };
    let mut client = Client::connect(demo.proxy);
    let topics = ["shared", "static", "table", "history"];
    shell.ok("cluster broker drain broker-b --yes", "");
    for (topic, settings) in [("static", &[][..]), ("table", COMPACT), ("history", UNLIMITED)] {
        retry(|| client.create(topic, 2, settings));
    }
    let mut open = Producer::start(Client::connect(demo.proxy), "open");
    shell.ok("cluster broker resume broker-b --yes", "");
    shell.ok("topic create shared --queues 2", "");
    let id = retry(|| client.producer_id());
    for topic in topics {
        (0..3).for_each(|it| send(&mut client, topic, id, it));
        retry(|| client.commit(OUTSIDER, topic, 0, 3));
        open.send(topic, 1, "before");
    }
    let retire = "cluster broker retire broker-a --grace 0s --wait --timeout 120s --yes";
    let on_target =
        |topic| printed(&shell.run(&format!("topic show {topic} -o csv"), "")).contains("broker-b");
    assert!(!on_target("static") && !on_target("KAFKA_COORDINATOR"));
    std::thread::scope(|scope| {
        // The open transaction keeps the retirement from ending before the kills.
        scope.spawn(|| shell.run(retire, ""));
        wait_until("the first move", || on_target("static"));
        masters.iter().for_each(|it| kill_process(it.pid, Signal::KILL).unwrap());
        for (group, old) in ["broker-a", "broker-b"].into_iter().zip(&masters) {
            demo.master_of(group, &old.name).unwrap();
        }
        for topic in topics {
            (2..4).for_each(|it| send(&mut client, topic, id, it));
            open.send(topic, 1, "after");
            open.offset(topic, 4);
        }
        open.end(true).unwrap();
    });
    shell.ok(retire, "");
    for topic in topics {
        assert_continues(&mut client, topic, id, 4);
        assert_eq!(client.values(topic, 1), ["before", "after"], "{topic}");
    }
    assert!(!printed(&shell.run("doctor", "")).contains("Kafka transaction"));
}
