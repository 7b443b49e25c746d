//! Measures the latency of sends alone, and beside two SQL scans, a backup, and a flow that reads a backlog.
//! `cargo run --release -p integration-tests -- background`, on an otherwise idle machine.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{scope, sleep};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use clap::{Parser, ValueEnum, value_parser};
use integration_tests::cluster::{Standalone, ferromq, until_ok};
use integration_tests::shell::printed;
use integration_tests::wire::{Wire, success};
use integration_tests::{ask, queues};
use protocol::header::offset::GetMaxOffset;
use remoting::clock;
use serde_json::{Value, json};

use crate::http;
use crate::operations::percentile;

const QUEUES: i32 = 4;
const BATCH: u32 = 250;
/// The connections take turns. Whichever worker serves the background work thus has to answer sends too.
const CONNECTIONS: usize = 4;
/// This many messages are sent at once in each interval.
const BURST: usize = 5;
const INTERVAL: Duration = Duration::from_millis(1);
const ALONE: Duration = Duration::from_secs(2);
const FLOW_POLLING: Duration = Duration::from_millis(50);

/// Measure the latency of 5,000 sends a second, alone and beside background work
#[derive(Debug, Parser)]
#[command(name = "background")]
struct Arguments {
    /// The work to measure [default: all]
    work: Vec<Work>,
    /// Messages of 1 KiB that the background work reads
    #[arg(long, default_value_t = 1_000_000, value_parser = value_parser!(u32).range(1000..=100_000_000))]
    messages: u32,
    /// Measurements of each kind of work; the table shows their medians
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u32).range(1..=100))]
    rounds: u32,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Work {
    Scans,
    Backup,
    Flow,
}

pub(crate) fn main(arguments: &[String]) -> Result<()> {
    let Arguments { work, messages, rounds } = crate::parse(arguments);
    let data = tempfile::tempdir()?;
    let messages = messages.next_multiple_of(BATCH);
    let server = Standalone::start(
        data.path(),
        &[("httpPort", "off"), integration_tests::cluster::ASYNC_FLUSH],
    )?;
    fill(&server, messages)?;
    let wires = (0..CONNECTIONS).map(|_| Wire::connect(server.broker));
    let mut wires = wires.collect::<Result<Vec<_>>>()?;
    println!(
        "| work | its duration, s | p50 alone, µs | beside | p99 alone, µs | beside | ratio |"
    );
    println!("| --- | --- | --- | --- | --- | --- | --- |");
    let all = if work.is_empty() { Work::value_variants() } else { &work[..] };
    for work in all {
        let mut rows = Vec::new();
        for round in 0..rounds {
            // Earlier writes to the disk must not slow down the sends that run alone.
            rustix::fs::sync();
            let started = clock::instant();
            let alone = send_until(&mut wires, || started.elapsed() >= ALONE)?;
            let folder = tempfile::tempdir()?;
            let started = clock::instant();
            let beside = send_beside(&mut wires, || match work {
                Work::Scans => scans(&server, messages),
                Work::Backup => backup(&server, folder.path()),
                Work::Flow => flow(&server, &format!("copy-{round}"), messages),
            })?;
            rows.push([started.elapsed().as_secs_f64(), alone[0], beside[0], alone[1], beside[1]]);
        }
        let [seconds, p50_alone, p50, p99_alone, p99]: [f64; 5] =
            std::array::from_fn(|at| percentile(rows.iter().map(|row| row[at]).collect(), 50));
        println!(
            "| {work:?} | {seconds:.1} | {p50_alone:.0} | {p50:.0} | {p99_alone:.0} | {p99:.0} | {:.1} |",
            p99 / p99_alone
        );
    }
    Ok(())
}

fn fill(server: &Standalone, messages: u32) -> Result<()> {
    let mut wire = Wire::connect(server.broker)?;
    for topic in ["load", "copies", "orders"] {
        wire.ask(&ask::topic(topic, QUEUES))?;
    }
    let note = "x".repeat(480);
    let order = |id| json!({"a": note, "city": "Turin", "id": id, "z": note}).to_string();
    let bodies = Vec::from_iter((0..BATCH).map(order));
    for queue in (0..QUEUES).cycle().take((messages / BATCH) as usize) {
        queues::send(&mut wire, "orders", queue, &bodies)?;
    }
    let query = json!({"sql": "SELECT 1 FROM topic('orders') LIMIT 1"});
    until_ok("the route", || http::call(server.proxy, "POST /v1/sql", &query)).map(drop)
}

/// Returns the median and the 99th percentile of the latency of a burst, in microseconds.
fn send_until(wires: &mut [Wire], is_done: impl Fn() -> bool) -> Result<[f64; 2]> {
    let request = ask::plain_send("load", 0, &[b'x'; 1024]);
    let mut times = Vec::new();
    while times.is_empty() || !is_done() {
        let wire = &mut wires[times.len() % CONNECTIONS];
        let began = clock::instant();
        for _ in 0..BURST {
            wire.push(request.clone());
        }
        let sent = clock::instant();
        wire.flush()?;
        for _ in 0..BURST {
            success(request.code, wire.receive()?)?;
        }
        times.push(sent.elapsed().as_secs_f64() * 1e6);
        sleep(INTERVAL.saturating_sub(began.elapsed()));
    }
    Ok([50, 99].map(|percent| percentile(times.clone(), percent)))
}

fn send_beside(wires: &mut [Wire], work: impl FnOnce() -> Result<()>) -> Result<[f64; 2]> {
    let is_done = AtomicBool::new(false);
    scope(|threads| {
        let sending = threads.spawn(|| send_until(wires, || is_done.load(Ordering::Relaxed)));
        let outcome = work();
        is_done.store(true, Ordering::Relaxed);
        outcome.and(sending.join().map_err(|_| anyhow!("the producer has panicked"))?)
    })
}

fn scans(server: &Standalone, messages: u32) -> Result<()> {
    let proxy = server.proxy;
    let sql = "SELECT count(body ->> 'city') FROM topic('orders')";
    let scan = move || -> Result<()> {
        let lines =
            http::call(proxy, "POST /v1/sql", &json!({"sql": sql, "timeoutMs": 3_600_000}))?;
        ensure!(lines.iter().any(|it| it["rows"] == json!([[messages]])), "{:?}", lines.last());
        Ok(())
    };
    let other = std::thread::spawn(scan);
    scan().and(other.join().map_err(|_| anyhow!("a scan has panicked"))?)
}

fn backup(server: &Standalone, folder: &std::path::Path) -> Result<()> {
    let mut command = ferromq();
    command.args(["backup", "create"]).arg(folder).args(["-n", &server.nameserver.to_string()]);
    let output = command.env("FERROMQ_CONTEXTS", "/nonexistent").output()?;
    ensure!(output.status.success(), "{}", printed(&output));
    Ok(())
}

/// Copies every order to another topic, with one field masked.
fn flow(server: &Standalone, name: &str, messages: u32) -> Result<()> {
    let mut wire = Wire::connect(server.broker)?;
    let mut copied = || -> Result<i64> {
        let request = |queue_id| GetMaxOffset { topic: "copies".into(), queue_id, committed: true };
        (0..QUEUES).map(|queue| wire.ask(&request(queue)).map(|it| it.0.offset)).sum()
    };
    let mut count = copied()?;
    let end = count + i64::from(messages);
    let edits = json!([{"op": "mask", "path": "$.data.city"}]);
    let flow = json!({
        "source": {"type": "rocketmq", "config": {"topic": "orders", "start": "earliest"}},
        "targets": [{"name": "out", "type": "rocketmq", "config": {"topic": "copies"}, "edits": edits}],
    });
    http::call(server.proxy, &format!("PUT /v1/flows/{name}"), &flow)?;
    while count < end {
        count = until_ok("the flow's output", || {
            sleep(FLOW_POLLING);
            Some(copied()?).filter(|now| *now > count).context("the flow makes no progress")
        })?;
    }
    http::call(server.proxy, &format!("DELETE /v1/flows/{name}"), &Value::Null).map(drop)
}
