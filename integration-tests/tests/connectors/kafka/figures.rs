//! Measures a flow from Kafka into a topic beside `kafka-consumer-perf-test`, which reads the same records.
//!
//! `FERROMQ_KAFKA_RECORDS` is the number of records, and `FERROMQ_KAFKA_RECORD_BYTES` the size of each.

use std::time::Duration;

use integration_tests::cluster::status_bytes;
use remoting::clock;
use serde_json::json;

use super::client::java;
use super::server::{Kafka, Listener, flow, pause, save, topic, wait_until_at_end};
use crate::support::{Cluster, profiled, run};

const PARTITIONS: u32 = 4;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const TIME_LIMIT: Duration = Duration::from_secs(1800);

#[test]
#[ignore = "needs Kafka, and an optimized program for meaningful figures"]
fn figures() {
    let number = |name, default: u64| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    let count = number("FERROMQ_KAFKA_RECORDS", 2000);
    let bytes = number("FERROMQ_KAFKA_RECORD_BYTES", 1024);
    let server = Kafka::start(&["-Xmx1g"]);
    let cluster = Cluster::start();
    server.client.create("figures", PARTITIONS, &json!({}));
    cluster.ok("topic create figures", "");
    save(&cluster, &flow("figures", &server.source("figures"), &topic("figures")));
    wait_until_at_end(&cluster, "figures", PARTITIONS as usize);
    pause(&cluster, "figures");
    tool(
        &server,
        "ProducerPerformance",
        count,
        &["--record-size", &bytes.to_string(), "--throughput", "-1"],
    );
    // The first run warms up the broker for both.
    peer(&server, count);
    let theirs = peer(&server, count);
    let (ours, peak) = profiled("kafka", || resume(&cluster, count));
    println!(
        "{count} records of {bytes} bytes: {ours:.0} records/s into a topic against {theirs:.0} of \
         kafka-consumer-perf-test = {:.2}× (goal: at least 0.7); {peak} MiB in the proxy",
        ours / theirs
    );
}

fn tool(server: &Kafka, class: &str, count: u64, arguments: &[&str]) -> String {
    let mut command = java(&["-Xmx512m"]);
    command.arg(format!("org.apache.kafka.tools.{class}")).args(arguments);
    command.args(["--bootstrap-server", &server.address(Listener::Open), "--topic", "figures"]);
    run(command.args(["--num-records", &count.to_string()]), "")
}

/// The rate of Kafka's consumer, without the time for starting and for joining its group.
fn peer(server: &Kafka, count: u64) -> f64 {
    let output = tool(server, "ConsumerPerformance", count, &["--timeout", "600000"]);
    let mut rows = output
        .lines()
        .skip_while(|line| !line.starts_with("start.time"))
        .map(|line| line.split(", "));
    let fields: Vec<(&str, &str)> =
        rows.next().expect("a header").zip(rows.next().expect("a result")).collect();
    let field =
        |wanted| fields.iter().find(|(name, _)| *name == wanted).unwrap().1.parse::<f64>().unwrap();
    assert_eq!(field("data.consumed.in.nMsg") as u64, count, "{output}");
    field("fetch.nMsg.sec")
}

/// Returns the rate from the last poll without output until the last record, and the proxy's largest memory in MiB.
fn resume(cluster: &Cluster, count: u64) -> (f64, u64) {
    cluster.ok("flow resume figures", "");
    let resumed = clock::instant();
    let mut peak = 0;
    let mut started = resumed;
    loop {
        let asked = clock::instant();
        let status = cluster.status("figures");
        let written = status["targets"][0]["written"].as_u64().unwrap_or_default();
        if written >= count {
            assert_eq!(written, count);
            return (count as f64 / started.elapsed().as_secs_f64(), peak);
        }
        if written == 0 {
            started = asked;
        }
        assert!(resumed.elapsed() < TIME_LIMIT, "{status}");
        peak = peak.max(status_bytes(cluster.proxy_id(), "RssAnon:").unwrap() >> 20);
        std::thread::sleep(POLL_INTERVAL);
    }
}
