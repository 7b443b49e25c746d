//! The topics and groups of Kafka clients in the other features of the product.

use std::io::Write as _;

use bytes::Bytes;
use integration_tests::cluster::wait_until;
use integration_tests::demo::master_address;
use integration_tests::shell::printed;
use integration_tests::wire::Wire;
use integration_tests::{ask, scrape};
use kafka_protocol::error::ResponseError as E;
use protocol::header::pop::PopMessage;
use protocol::kafka::batch::Record;
use serde_json::json;

use crate::access::{secured, signed_in};
use crate::client::{Client, final_answer, numbered, plain, record, retry};
use crate::groups::OUTSIDER;
use crate::setup::Site;
use crate::transactions::producer::Producer;

/// A record with a binary key, a tag, and a text, a binary and a null header.
fn order(total: i32) -> Record {
    let binary = Some(Bytes::from_static(b"\0id\xff"));
    let headers = [
        ("TAGS", Some("paid".into())),
        ("region", Some("eu".into())),
        ("trace", binary.clone()),
        ("none", None),
    ];
    let headers = headers.map(|(name, value)| (Bytes::from(name), value)).to_vec();
    Record { key: binary, headers, ..record(json!({"total": total})) }
}

/// A server whose topic `a.t` has two orders and a null value.
fn with_orders() -> (Site, Client) {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    retry(|| client.create("a.t", 1, &[]));
    retry(|| {
        client.produce(
            "a.t",
            0,
            plain(&[order(5), order(200), Record { value: None, ..record(0) }]),
        )
    });
    (site, client)
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|it| text.contains(it)), "expected {parts:?} in: {text}");
}

#[test]
fn people_see_binary_keys_and_headers_decoded_and_programs_see_the_stored_form() {
    let (site, _) = with_orders();
    let find = "message find a%t --key base64:AGlk/w==";
    assert_has(
        &site.shell.ok(&format!("{find} -o wide"), ""),
        &[r" \x00id\xff ", "trace=\\", "xff, none"],
    );
    assert_has(
        &site.shell.ok("sub a%t --since start --no-follow -o wide", ""),
        &[r"key=\x00id\xff "],
    );
    assert_eq!(site.shell.json(find)[0]["keys"], "base64:AGlk/w==");
}

#[test]
fn sql_the_catalogue_and_the_metrics_see_records_and_groups() {
    let (site, mut client) = with_orders();
    let shell = site.shell;
    let member = retry(|| client.join(""));
    retry(|| client.commit(&member, "a.t", 0, 1));
    let query =
        "SELECT tag, body ->> '$.total', properties ->> '$.region' FROM topic('a%t') ORDER BY 2";
    let rows = shell.ok(&format!("sql - -o csv --proxy {}", shell.proxy), query);
    assert_eq!(Vec::from_iter(rows.lines().skip(1)), [",,", "paid,5,eu", "paid,200,eu"]);
    let types = wait_until("the type and its consumer", || {
        Some(shell.json("event catalog list").to_string())
            .filter(|it| it.contains("paid") && it.contains("\"consumerCount\":1"))
    });
    assert_has(&shell.ok("schema infer paid --topic a%t", ""), &["total"]);
    for list in
        [types, shell.ok("topic list", ""), shell.ok("group list", ""), shell.ok("export", "")]
    {
        assert!(!list.contains("KAFKA_"), "{list}");
    }
    let port = scrape::port(&site.process).unwrap();
    for (name, value) in
        [("rocketmq_consumer_lag_messages", 2.0), ("rocketmq_messages_in_total", 3.0)]
    {
        let page = || scrape::get(port, "/metrics").unwrap();
        wait_until(name, || scrape::value(&page(), &[name, "a%t"]) == Some(value));
    }
}

#[test]
fn the_metrics_count_connections_requests_rebalances_and_transactions() {
    let (site, mut client) = with_orders();
    let port = scrape::port(&site.process).unwrap();
    let value = |parts: &[&str]| scrape::value(&scrape::get(port, "/metrics").unwrap(), parts);
    let becomes = |parts: &[&str], count: f64| wait_until(parts[0], || value(parts) == Some(count));
    let mut producer = Producer::start(site.client(), "p");
    producer.send("a.t", 0, "x");
    retry(|| client.join(""));
    client.produce("a.t", 9, plain(&[record(0)])).unwrap_err();
    for (error, count) in [("None", 2.0), ("UnknownTopicOrPartition", 1.0)] {
        becomes(&["ferromq_kafka_request_time_microseconds_count", "\"Produce\"", error], count);
    }
    becomes(&["ferromq_kafka_connections"], 2.0);
    becomes(&["ferromq_kafka_rebalances_total"], 1.0);
    becomes(&["ferromq_kafka_open_transactions"], 1.0);
    wait_until("an age", || value(&["ferromq_kafka_transaction_age"]) > Some(0.0));
    producer.end(true).unwrap();
    drop((producer, client));
    for name in ["connections", "open_transactions", "transaction_age", "transaction_problems"] {
        becomes(&[&format!("ferromq_kafka_{name}")], 0.0);
    }
}

#[test]
fn a_flow_filters_records_into_another_topic_of_kafka_clients() {
    let (site, mut client) = with_orders();
    retry(|| client.create("large", 1, &[]));
    let flow = json!({
        "name": "f",
        "source": {"type": "rocketmq", "config": {"topic": "a%t", "start": "earliest"}},
        "steps": [{"filter": {"pattern": {"data": {"total": [{"numeric": [">", 100]}]}}}}],
        "targets": [{"name": "out", "type": "rocketmq", "config": {"topic": "large"}}],
    });
    site.shell.apply(&json!({"flows": [flow]}).to_string());
    let found = wait_until("the result", || retry(|| client.read("large", 0, 0)).pop());
    let sent = order(200);
    assert_eq!((found.offset, &found.key, &found.value), (0, &sent.key, &sent.value));
    assert!(sent.headers.iter().all(|it| found.headers.contains(it)), "{found:?}");
}

#[test]
fn the_doctor_reports_a_group_with_consumers_of_both_protocols() {
    let (site, mut client) = with_orders();
    let prints = |line: &str, part: &str| printed(&site.shell.run(line, "")).contains(part);
    retry(|| client.join(""));
    wait_until("the member", || prints("group members g", "a.t:0"));
    assert!(!prints("doctor", "both Kafka and RocketMQ"));
    site.shell.fails("sub a.t --group g --limit 1", "", &["Kafka consumers use the group"]);

    let mut wire = Wire::connect(master_address(site.shell.nameserver).unwrap()).unwrap();
    wire.push(ask::heartbeat("stray", "g", "a%t"));
    wire.flush().unwrap();
    wait_until("the finding", || prints("doctor", "both Kafka and RocketMQ"));
}

#[test]
fn kafka_consumers_cannot_take_over_a_group_that_pops() {
    let (site, mut client) = with_orders();
    let mut wire = Wire::connect(master_address(site.shell.nameserver).unwrap()).unwrap();
    let pop = PopMessage { init_mode: 0, invisible_time: 600_000, ..PopMessage::plain("g", "a%t") };
    wire.ask(&pop).unwrap();

    assert_eq!(final_answer(|| client.commit(OUTSIDER, "a.t", 0, 1)), Err(E::GroupIdNotFound));
    assert_eq!(final_answer(|| client.join("")), Err(E::InconsistentGroupProtocol));
}

#[test]
fn a_resend_to_a_stopped_kafka_consumer_group_is_refused() {
    let (site, mut client) = with_orders();
    retry(|| client.commit(OUTSIDER, "a.t", 0, 1));
    site.shell.fails("message resend a.t broker-a:0:0 -g g", "", &["reads no retry topic"]);
}

#[test]
fn a_proxy_header_gives_the_address_for_permissions() {
    let site = secured(&[("listener.trustedProxies", "127.0.0.1")]);
    retry(|| signed_in(&site, "root").create("t", 1, &[]));
    site.shell.ok("user create near", "secret");
    site.shell.ok("user allow near Topic:t --actions Pub --source-ip 192.0.2.7", "");
    let cases: [(&[u8], bool); 4] = [
        (b"PROXY TCP4 192.0.2.7 127.0.0.1 4711 9092\r\n", true),
        (b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xc0\0\x02\x07\x7f\0\0\x01\x12\x67\x23\x84", true),
        (b"PROXY TCP4 192.0.2.8 127.0.0.1 4711 9092\r\n", false),
        (b"", false),
    ];
    for (header, is_allowed) in cases {
        let mut client = site.client();
        client.stream.write_all(header).unwrap();
        client.log_in("near", "secret").unwrap();
        assert_eq!(client.produce("t", 0, plain(&[record(0)])).is_ok(), is_allowed, "{header:?}");
    }
}

#[test]
fn a_mirror_of_all_topics_leaves_out_the_internal_ones_and_clients_continue_after_a_switch() {
    let (source, mut from) = with_orders();
    let target = Site::standalone(&[]);
    let mut to = target.client();
    let id = retry(|| from.producer_id());
    let mut producer = Producer::start(source.client(), "p");
    producer.send("a.t", 0, "aborted");
    producer.end(false).unwrap();
    retry(|| from.produce("a.t", 0, numbered(id, 0)));
    retry(|| from.commit(OUTSIDER, "a.t", 0, 2));
    let mirror =
        |line: &str| target.shell.ok(&format!("mirror {line} --proxy {}", target.shell.proxy), "");
    let sites = format!("--from-site a --from-nameserver {} --to-site b", source.shell.nameserver);
    mirror(&format!("create m {sites} --topics * --read-only"));
    target.shell.wait_for("a%t", 4);
    let topics = target.shell.ok("tools admin topicList", "");
    assert!(topics.contains("a%t") && !topics.contains("KAFKA_"), "{topics}");
    assert_eq!(retry(|| to.read("a.t", 0, 0)), retry(|| from.read("a.t", 0, 0)));
    mirror("promote m --yes");
    retry(|| to.leaders("a.t"));
    assert_eq!(retry(|| to.committed(None)), "2");
    let id = retry(|| to.producer_id());
    assert_eq!(retry(|| to.produce("a.t", 0, numbered(id, 0))), 4);
}

#[test]
fn a_restored_cluster_has_the_partitions_settings_members_and_transactions_of_its_backup() {
    let mut site = Site::cluster(2, 1);
    let mut client = site.client();
    retry(|| client.create("a.t", 2, &[("max.message.bytes", "5000")]));
    site.shell.ok("topic move a%t --queue 0 --to-broker broker-1 --yes", "");
    let id = retry(|| client.producer_id());
    let member = retry(|| client.join(""));
    retry(|| client.produce("a.t", 0, numbered(id, 0)));
    retry(|| client.commit(&member, "a.t", 0, 1));
    let mut open = ["committed", "aborted"].map(|name| {
        let mut producer = Producer::start(site.client(), name);
        for partition in 0..2 {
            producer.send("a.t", partition, name);
        }
        producer
    });
    site.back_up();
    retry(|| client.produce("a.t", 0, numbered(id, 1)));
    open.iter_mut().for_each(|it| it.end(true).unwrap());
    retry(|| client.create("later", 1, &[]));
    site.restore(&[0, 1]);
    // The proxy has kept running, with caches from after the backup.
    retry(|| client.heartbeat(&member));
    assert_eq!(retry(|| client.committed(Some("a.t"))), "1note -1");
    assert_eq!(retry(|| client.setting(2, "a.t", "max.message.bytes")), "5000");
    let offsets = [0, 1].map(|it| retry(|| client.produce("a.t", 0, numbered(id, it))));
    assert!(
        offsets[0] == 0 && offsets[1] > 2,
        "only a new batch skips the lost offsets: {offsets:?}"
    );
    assert_eq!(client.values("a.t", 0), ["0", "1"]);
    open[0].end(true).unwrap();
    Producer::start(site.client(), "aborted");
    assert_eq!([0, 1].map(|it| client.values("a.t", it).join(" ")), ["0 1 committed", "committed"]);
    retry(|| client.create("later", 2, &[]));
}

#[test]
fn a_restore_to_the_moment_of_a_commit_warns_that_it_may_be_incomplete() {
    let site = Site::cluster(2, 1);
    retry(|| site.client().create("t", 1, &[("message.timestamp.type", "LogAppendTime")]));
    let mut producer = Producer::start(site.client(), "p");
    let folder = site.data.path().display();
    producer.send("t", 0, "x");
    producer.end(true).unwrap();
    let time_ms = retry(|| producer.client.read("t", 0, 0))[0].time_ms;
    site.shell.ok(&format!("backup create {folder}/backups"), "");
    let settings = format!(
        "brokerName=broker-0\nstorePathRootDir={folder}/new\nmappedFileSizeCommitLog=67108864\n"
    );
    std::fs::write(format!("{folder}/conf"), settings).unwrap();
    let line =
        format!("backup restore {folder}/backups --config {folder}/conf --to {time_ms} --dry-run");
    assert_has(&printed(&site.shell.run(&line, "")), &["Kafka transaction"]);
}

#[test]
fn sql_reads_a_compacted_topic_while_its_former_group_still_runs() {
    let mut site = Site::cluster(1, 1);
    let mut client = site.client();
    let shell = site.shell;
    retry(|| client.create("keys", 1, &[("cleanup.policy", "compact")]));
    retry(|| client.produce("keys", 0, plain(&[record("kept")])));
    site.brokers.push(site.start_broker(1));
    shell.ok("cluster broker retire broker-0 --grace 0s --wait --timeout 120s --yes", "");
    let line = format!("sql - --proxy {}", shell.proxy);
    assert_has(&shell.ok(&line, "SELECT text FROM topic('keys')"), &["kept"]);
}
