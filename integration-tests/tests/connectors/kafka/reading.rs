//! Tests the Kafka source with transactions, compaction, new partitions, start positions and lost records.

use serde_json::json;

use super::client::records;
use super::server::{Kafka, expect, flow, import, pause, save, topic, wait_until_at_end};
use crate::support::{Cluster, wait};

#[test]
#[ignore = "needs Kafka"]
fn only_committed_transactions_are_read() {
    let server = Kafka::shared();
    let cluster = Cluster::start();
    let write = |producer: &str, values: &[&str], end: &str| {
        let producer = json!({"transactional.id": producer});
        let records = records(values);
        server.client.call(&json!({"do": "write", "topic": "ledger", "producer": producer, "records": records, "end": end}));
    };
    server.client.create("ledger", 1, &json!({}));
    write("a", &["aborted 1"], "");
    write("b", &["1", "2"], "commit");
    server.client.write("ledger", &records(["3"]));
    // This transaction is longer than one fetch.
    write("a", &["x".repeat(400_000).as_str(); 6], "abort");
    write("a", &["4"], "commit");
    write("b", &["aborted 2"], "");
    write("a", &["5"], "commit");
    import(&cluster, "ledger", &server.source("ledger"));
    expect(&cluster, "ledger", &["1", "2", "3", "4"]);
    wait_until_at_end(&cluster, "ledger", 1);
    cluster.restart_proxy();
    write("b", &[], "abort");
    write("a", &["aborted 3"], "abort");
    write("b", &["6"], "commit");
    let committed = ["1", "2", "3", "4", "5", "6"];
    expect(&cluster, "ledger", &committed);
    wait("the same records in Java", || server.client.values("ledger") == committed);
    wait_until_at_end(&cluster, "ledger", 1);
}

#[test]
#[ignore = "needs Kafka"]
fn offsets_that_compaction_has_removed_are_no_gap() {
    let server = Kafka::shared();
    let cluster = Cluster::start();
    let config =
        json!({"cleanup.policy": "compact", "segment.ms": 1000, "min.cleanable.dirty.ratio": 0});
    server.client.create("compacted", 1, &config);
    // A record whose time is later by more than `segment.ms` begins a new segment.
    let write = |time: u64, values: &[&str]| {
        let records: Vec<_> =
            values.iter().map(|it| json!({"key": &it[..1], "value": it, "time": time})).collect();
        server.client.write("compacted", &records);
    };
    write(1000, &["a1"]);
    import(&cluster, "compacted", &server.source("compacted"));
    expect(&cluster, "compacted", &["a1"]);
    pause(&cluster, "compacted");
    write(1000, &["a2", "b1", "a3", "c1", "a4"]);
    write(1000, &["a5"]);
    write(1000, &["a6"]);
    write(9000, &["d1"]);
    wait("compaction", || server.client.values("compacted") == ["b1", "c1", "a6", "d1"]);
    cluster.ok("flow resume compacted", "");
    expect(&cluster, "compacted", &["a1", "b1", "c1", "a6", "d1"]);
}

#[test]
#[ignore = "needs Kafka"]
fn a_partition_that_is_added_later_is_read_from_its_beginning() {
    let server = Kafka::shared();
    let cluster = Cluster::start();
    server.client.create("growing", 1, &json!({}));
    server.client.write("growing", &records(["before the flow"]));
    import(&cluster, "growing", &server.end(json!({"topic": "growing"})));
    wait_until_at_end(&cluster, "growing", 1);
    let grow = |count: u32| {
        server.client.call(&json!({"do": "grow", "topic": "growing", "partitions": count}))
    };
    grow(2);
    server.client.write("growing", &[json!({"partition": 1, "value": "old time", "time": 1000})]);
    expect(&cluster, "growing", &["old time"]);
    cluster.kill_proxy();
    grow(3);
    server.client.write("growing", &[json!({"partition": 2, "value": "without a proxy"})]);
    cluster.start_proxy();
    expect(&cluster, "growing", &["old time", "without a proxy"]);
}

#[test]
#[ignore = "needs Kafka"]
fn a_flow_starts_at_a_time_or_at_the_offset_of_a_group_and_reports_to_it() {
    let server = Kafka::shared();
    let cluster = Cluster::start();
    server.client.create("timed", 1, &json!({}));
    server
        .client
        .write("timed", &[1, 2, 3].map(|it| json!({"value": it.to_string(), "time": it * 1000})));
    server.client.call(&json!({"do": "commit", "group": "billing", "topic": "timed", "offset": 2}));
    import(
        &cluster,
        "timed",
        &server.end(json!({"topic": "timed", "start": "1970-01-01T00:00:01.5Z"})),
    );
    import(
        &cluster,
        "grouped",
        &server.end(json!({"topic": "timed", "start": "earliest", "group": "billing"})),
    );
    expect(&cluster, "timed", &["2", "3"]);
    expect(&cluster, "grouped", &["3"]);
    let committed = json!({"do": "committed", "group": "billing", "topic": "timed"});
    cluster.wait("grouped", "the group's offset", || server.client.call(&committed) == 3);
    assert!(cluster.ok("flow test --stored grouped -o json", "").contains("kafka.record"));
    cluster.ok("flow reset grouped --to earliest --yes", "");
    expect(&cluster, "grouped", &["3", "1", "2", "3"]);
}

#[test]
#[ignore = "needs Kafka"]
fn a_trimmed_log_and_a_replaced_topic_stop_the_flow_until_gaps_are_skipped() {
    let server = Kafka::shared();
    let cluster = Cluster::start();
    let trim = |offset: u64| {
        server.client.call(&json!({"do": "trim", "topic": "trimmed", "offset": offset}))
    };
    let save_with = |on_gap: &str| {
        let mut flow = flow("trimmed", &server.source("trimmed"), &topic("trimmed"));
        flow["onGap"] = on_gap.into();
        save(&cluster, &flow);
    };
    server.client.create("trimmed", 1, &json!({}));
    server.client.write("trimmed", &records(0..2));
    import(&cluster, "trimmed", &server.source("trimmed"));
    expect(&cluster, "trimmed", &["0", "1"]);
    // Deleting what has been read is no gap.
    trim(2);
    server.client.write("trimmed", &records([2]));
    expect(&cluster, "trimmed", &["0", "1", "2"]);

    cluster.kill_proxy();
    server.client.write("trimmed", &records(3..7));
    trim(5);
    cluster.start_proxy();
    assert!(cluster.wait_for_reason("trimmed", "the offsets 3 to 4").contains("onGap: skip"));
    expect(&cluster, "trimmed", &["0", "1", "2"]);
    save_with("skip");
    expect(&cluster, "trimmed", &["0", "1", "2", "5", "6"]);

    save_with("stop");
    cluster.kill_proxy();
    server.client.call(&json!({"do": "delete", "topic": "trimmed"}));
    server.client.create("trimmed", 1, &json!({}));
    // The new topic is longer than the position, so only its id shows the difference.
    let producer = json!({"client.id": "second"});
    server.client.call(&json!({"do": "write", "topic": "trimmed", "producer": producer, "records": records(10..18)}));
    cluster.start_proxy();
    cluster.wait_for_reason("trimmed", "deleted and created again");
    save_with("skip");
    let all: Vec<String> =
        [0, 1, 2, 5, 6].into_iter().chain(10..18).map(|it| it.to_string()).collect();
    expect(&cluster, "trimmed", &all);
}
