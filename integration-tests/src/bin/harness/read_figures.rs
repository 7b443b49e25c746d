//! Measures the server's CPU time for reading a cached backlog, in FerroMQ and in Kafka.
//! `clients/run read-figures` builds the peer and runs this program.
//! The method is in docs/internals/measurements.md.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use integration_tests::cluster::{Standalone, cpu_seconds, ferromq};
use integration_tests::kafka;
use serde_json::Value;

const MESSAGES: u32 = 500_000;
const ROUNDS: usize = 3;
const SECONDS: u32 = 4;
/// Kafka first answers small requests for this long, so that its JVM compiles the read path.
const WARMUP_SECONDS: u32 = 30;
/// The messages in a pull, and the `fetch.max.bytes` for about as many records. The last value is Kafka's default, with
/// which a response has 1 MiB of each partition.
const BATCHES: [(u32, u32); 4] =
    [(32, 32 << 10), (256, 256 << 10), (1024, 1 << 20), (1024, 50 << 20)];
/// FerroMQ's topics with the size of their producers' batches. Kafka's producer combines 15 records by default.
const TOPICS: [(&str, u32); 2] = [("single", 1), ("batched", 15)];

struct Servers {
    ours: Standalone,
    kafka: kafka::Broker,
    class_path: String,
}

pub(crate) fn main(arguments: &[String]) -> Result<()> {
    let class_path = arguments.first().context("usage: read-figures CLASS_PATH")?.clone();
    let our_data = tempfile::tempdir()?;
    let their_data = tempfile::tempdir()?;
    let settings = [
        ("flushDiskType", "ASYNC_FLUSH"),
        ("mappedFileSizeCommitLog", "1073741824"),
        ("maxTransferBytesOnMessageInMemory", "2097152"),
    ];
    let ours = Standalone::start(our_data.path(), &settings)?;
    let kafka = kafka::Broker::start(&class_path, their_data.path())?;
    let servers = Servers { ours, kafka, class_path };
    servers.on_kafka(&format!("fill {MESSAGES}"))?;
    servers.on_kafka(&format!("read {} {WARMUP_SECONDS}", BATCHES[0].1))?;
    for (topic, batch) in TOPICS {
        let load = format!("--batch {batch} --limit {MESSAGES} --warmup 0 --duration 300");
        servers.on_ferromq(&format!("send --topic {topic} {load}"))?;
    }
    println!(
        "Server CPU time for a message of 1 KiB; medians of {ROUNDS} rounds of {SECONDS} s.\n"
    );
    println!(
        "| pull | `fetch.max.bytes` | Kafka | FerroMQ, sent singly | FerroMQ, sent in batches |"
    );
    println!("| --- | --- | --- | --- | --- |");
    for (messages, bytes) in BATCHES {
        let mut costs: [Vec<f64>; 3] = Default::default();
        for _ in 0..ROUNDS {
            costs[0].push(servers.on_kafka(&format!("read {bytes} {SECONDS}"))?);
            for ((topic, _), costs) in TOPICS.iter().zip(&mut costs[1..]) {
                let load = format!("--batch {messages} --depth 2 --duration {SECONDS}");
                costs.push(servers.on_ferromq(&format!("pull --topic {topic} {load}"))?);
            }
        }
        let [theirs, single, batched] = costs.map(|mut costs| {
            costs.sort_by(f64::total_cmp);
            costs[ROUNDS / 2]
        });
        let cell = |ours: f64| format!("{ours:.2} µs = {:.2}×", ours / theirs);
        let single = cell(single);
        let batched = cell(batched);
        println!("| {messages} | {} KiB | {theirs:.2} µs | {single} | {batched} |", bytes >> 10);
    }
    Ok(())
}

impl Servers {
    /// Runs `ferromq tools bench`, and returns the server's CPU time for a message in microseconds.
    fn on_ferromq(&self, line: &str) -> Result<f64> {
        let mut command = ferromq();
        command.args(["tools", "bench"]).args(line.split(' ')).args(["-o", "json"]);
        command.arg(format!("--broker={}", self.ours.broker));
        let (figures, microseconds) = run(command, self.ours.process.id())?;
        ensure!(figures["errors"].as_object().is_some_and(|it| it.is_empty()), "{line}: {figures}");
        Ok(microseconds / count(&figures["messages"])?)
    }

    /// The same for the program `Backlog`.
    fn on_kafka(&self, line: &str) -> Result<f64> {
        let mut command = kafka::java(&self.class_path, &["Backlog", &self.kafka.address]);
        command.args(line.split(' '));
        let (records, microseconds) = run(command, self.kafka.process.id())?;
        Ok(microseconds / count(&records)?)
    }
}

/// Returns the last line of the output, and the CPU time that the server used meanwhile in microseconds.
fn run(mut command: Command, server: u32) -> Result<(Value, f64)> {
    let before = cpu_seconds(server)?;
    let output = command.output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout)?;
    let last = serde_json::from_str(text.lines().last().unwrap_or_default())?;
    Ok((last, (cpu_seconds(server)? - before) * 1e6))
}

fn count(value: &Value) -> Result<f64> {
    value.as_f64().filter(|count| *count > 0.0).context("the load has passed no message")
}
