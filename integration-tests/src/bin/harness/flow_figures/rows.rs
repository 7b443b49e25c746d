//! The measurements. Each prints its figures, and a line that compares them with the goal.

use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Result, ensure};
use integration_tests::{ask, queues, samples};
use remoting::clock;
use serde::de::DeserializeOwned;

use crate::flow_figures::Arguments;
use crate::flow_figures::kafka::Kafka;
use crate::flow_figures::orders::{self, CUSTOMERS, Order, Projection, WINDOW_MS, verify};
use crate::flow_figures::ours::{self, Ours};
use crate::flow_figures::side::{self, Job, QUEUES, Received, Side, bodies};
use crate::flow_figures::usage::{cpu_seconds, cpu_since, memory_mib};

/// The rounds whose median is reported. They follow the rounds that warm a side up.
const ROUNDS: u64 = 3;

/// The cost of processing one backlog, for the worker and for the broker.
#[derive(Debug)]
struct Cost {
    cpu_micros_per_event: [f64; 2],
    peak_mib: [f64; 2],
}

/// The proxy's CPU time for filtering and projecting, in turns with the plain loop.
pub(crate) fn stateless(arguments: &Arguments, job: Job) -> Result<()> {
    let (row, limit) = if job == Job::Project { ("steps", 1.5) } else { ("javascript", 3.5) };
    let events = arguments.size(200_000);
    let mut ours = Ours::start(job)?;
    println!("{row}: filter and project, {events} events in each round");
    let mut ratios = Vec::new();
    for round in 0..=ROUNDS {
        let input = orders::range(round * events..(round + 1) * events, CUSTOMERS);
        let expected = orders::projections(&input);
        let (cost, results) = backlog(&mut ours, &input, expected.len())?;
        verify(ours.name(), bodies(&results), expected)?;
        if round > 0 {
            let [proxy, broker] = cost.cpu_micros_per_event;
            let plain = plain(arguments, &input)?;
            println!("  proxy {proxy:.2} µs, plain loop {plain:.2} µs; broker {broker:.2} µs");
            samples::record("cpu_us", ours.name(), proxy)?;
            samples::record("cpu_us", "plain loop", plain)?;
            ratios.push(proxy / plain);
        }
    }
    judge(row, "CPU of the proxy / the plain loop", percentile(&mut ratios, 50), limit);
    Ok(())
}

/// CPU time and memory of worker and broker for a keyed tumbling sum.
pub(crate) fn window(arguments: &Arguments) -> Result<()> {
    let events = arguments.size(300_000);
    assert!(events.is_multiple_of(WINDOW_MS), "a round ends with a whole window");
    println!("window: sums of {CUSTOMERS} keys, {events} events in each round");
    let figures = on_both_sides(arguments, Job::Window, |side| {
        // The input is always one event of each key ahead of the last whole window, which closes that window.
        side.send(&orders::range(0..CUSTOMERS, CUSTOMERS))?;
        warm_cost(side, |round| {
            let first = round * events;
            let end = (round + 1) * events;
            let input = orders::range(first + CUSTOMERS..end + CUSTOMERS, CUSTOMERS);
            (input, orders::sums(&orders::range(first..end, CUSTOMERS)))
        })
    })?;
    if let (ours, Some(kafka)) = figures {
        judge("window", "CPU / Kafka Streams with Kafka", ours[0] / kafka[0], 0.5);
        judge("window", "memory / Kafka Streams with Kafka", ours[1] / kafka[1], 1.0 / 5.0);
    }
    Ok(())
}

/// CPU time and memory of worker and broker for a join of two streams.
pub(crate) fn join(arguments: &Arguments) -> Result<()> {
    // With this number of keys, each unpaid order has exactly one partner.
    let events = arguments.size(300_000);
    let customers = CUSTOMERS - 1;
    println!("join: pairs of orders of {customers} keys, {events} events in each round");
    let figures = on_both_sides(arguments, Job::Join, |side| {
        warm_cost(side, |round| {
            let input = orders::range(round * events..(round + 1) * events, customers);
            let expected = orders::pairs(&input, customers);
            (input, expected)
        })
    })?;
    if let (ours, Some(kafka)) = figures {
        judge("join", "CPU / Kafka Streams with Kafka", ours[0] / kafka[0], 0.7);
        judge("join", "memory / Kafka Streams with Kafka", ours[1] / kafka[1], 1.0 / 3.0);
    }
    Ok(())
}

/// The median CPU time and memory of a warm side. `work` returns the input and the results of a round.
fn warm_cost<T>(side: &mut dyn Side, work: impl Fn(u64) -> (Vec<Order>, Vec<T>)) -> Result<[f64; 2]>
where
    T: DeserializeOwned + Ord + std::fmt::Debug,
{
    const WARM_ROUNDS: u64 = 5;
    let mut cpu = Vec::new();
    let mut memory = Vec::new();
    for round in 0..WARM_ROUNDS + ROUNDS {
        let (input, expected) = work(round);
        let (cost, results) = backlog(side, &input, expected.len())?;
        verify(side.name(), bodies(&results), expected)?;
        let [worker, broker] = cost.cpu_micros_per_event;
        let [worker_mib, broker_mib] = cost.peak_mib;
        let name = side.name();
        let note = if round < WARM_ROUNDS { " (warm-up)" } else { "" };
        println!(
            "  {name}: worker {worker:.2} µs and {worker_mib:.0} MiB, \
             broker {broker:.2} µs and {broker_mib:.0} MiB{note}"
        );
        if round >= WARM_ROUNDS {
            samples::record("cpu_us", name, worker + broker)?;
            samples::record("memory_mib", name, worker_mib + broker_mib)?;
            cpu.push(worker + broker);
            memory.push(worker_mib + broker_mib);
        }
    }
    Ok([percentile(&mut cpu, 50), percentile(&mut memory, 50)])
}

/// The time from a send until a consumer has the result, at 1,000 events a second.
pub(crate) fn latency(arguments: &Arguments) -> Result<()> {
    let backlog_events = arguments.size(100_000);
    let warm = arguments.size(10_000);
    let counted = arguments.size(15_000);
    println!("latency: filter and project, {counted} events at 1,000 a second");
    let figures = on_both_sides(arguments, Job::Project, |side| {
        let input = orders::range(0..backlog_events, CUSTOMERS);
        backlog(side, &input, orders::projections(&input).len())?;
        let input = orders::range(backlog_events..backlog_events + warm + counted, CUSTOMERS);
        let sent = send_paced(side, &input)?;
        let expected = orders::projections(&input);
        let results = side.wait_for(expected.len(), &mut || {})?;
        verify(side.name(), bodies(&results), expected)?;
        let mut times = Vec::new();
        for result in results {
            let index = serde_json::from_str::<Projection>(&result.body)?.number() - backlog_events;
            if index >= warm {
                times.push(result.at.saturating_sub(sent[index as usize]).as_secs_f64() * 1e3);
            }
        }
        let [p50, p99, most] = [50, 99, 100].map(|percent| percentile(&mut times, percent));
        println!("  {}: p50 {p50:.2} ms, p99 {p99:.2} ms, slowest {most:.2} ms", side.name());
        samples::record("p50_us", side.name(), p50 * 1e3)?;
        samples::record("p99_us", side.name(), p99 * 1e3)?;
        Ok(p99)
    })?;
    if let (ours, Some(kafka)) = figures {
        judge("latency", "p99 / Kafka Streams", ours / kafka, 0.1);
    }
    Ok(())
}

/// The time from the kill of one of two workers until there is output for keys of all tasks.
pub(crate) fn takeover(arguments: &Arguments) -> Result<()> {
    let customers = arguments.size(200_000);
    println!("takeover: two workers keep 1 KiB for each of {customers} keys, and one is killed");
    let (seconds, _) = on_both_sides(arguments, Job::State, |side| {
        let process = |side: &mut dyn Side, numbers| -> Result<Duration> {
            let input = orders::range(numbers, customers);
            side.send(&input)?;
            side.flush()?;
            let results = side.wait_for(input.len(), &mut || {})?;
            verify(side.name(), bodies(&results), orders::successions(&input, customers))?;
            Ok(results.iter().map(|result| result.at).max().unwrap_or_default())
        };
        process(side, 0..customers)?;
        let killed_at = side::now();
        let bytes = side.kill_worker()?;
        let seconds = (process(side, customers..customers + CUSTOMERS)? - killed_at).as_secs_f64();
        let state =
            bytes.map_or_else(|| "half of the".into(), |it| format!("{} MB of", it / 1_000_000));
        println!("  {}: {seconds:.2} s for {state} state", side.name());
        Ok(seconds)
    })?;
    judge("takeover", "seconds until the output resumes", seconds, 5.0);
    Ok(())
}

/// The cost of flows that wait for input. Each has its own source topic and has processed one event.
pub(crate) fn idle(arguments: &Arguments) -> Result<()> {
    /// Tasks store their positions and copy them to their groups during this time, and the broker records that
    /// in its history.
    const SETTLING: Duration = Duration::from_secs(20);
    let count = arguments.size(1000);
    let period = Duration::from_secs(arguments.size(30));
    println!("idle: {count} flows with {QUEUES} source queues each, for {period:?}");
    let mut ours = Ours::without_flows(1)?;
    // These orders pass the filter.
    let input: Vec<Order> =
        (0..count).map(|it| Order { number: it * 5 + 1, customer: it }).collect();
    let mut flows = Vec::new();
    for order in &input {
        let name = format!("idle-{}", order.customer);
        ours.wire.ask(&ask::topic(&name, QUEUES as i32))?;
        queues::send(&mut ours.wire, &name, 0, &[order.json()])?;
        flows.push(ours::definition(Job::Project, &name, &name));
    }
    ours.apply(&flows)?;
    let results = ours.wait_for(input.len(), &mut || {})?;
    verify(ours.name(), bodies(&results), orders::projections(&input))?;
    sleep(SETTLING);

    let log_end = |ours: &mut Ours| ask::status(&mut ours.wire, "commitLogMaxOffset");
    let log_before = log_end(&mut ours)?;
    let cpu_before = cpu_seconds(ours.processes())?;
    sleep(period);
    let cpu = cpu_since(ours.processes(), cpu_before)?.map(|it| 100.0 * it / period.as_secs_f64());
    let memory = memory_mib(ours.processes())?;
    let written = log_end(&mut ours)? - log_before;
    for (index, name) in ["proxy", "broker"].into_iter().enumerate() {
        println!("  {name}: {:.2} % of a core, {:.0} MiB", cpu[index], memory[index]);
    }
    judge("idle", "% of a core, proxy and broker", cpu.iter().sum(), 2.0);
    judge("idle", "MiB, proxy and broker", memory.iter().sum(), 200.0);
    judge("idle", "bytes written to the log", written as f64, 0.0);
    Ok(())
}

/// Runs a measurement on FerroMQ and then on Kafka. Only one of them runs at a time.
fn on_both_sides<T>(
    arguments: &Arguments,
    job: Job,
    measure: impl Fn(&mut dyn Side) -> Result<T>,
) -> Result<(T, Option<T>)> {
    let ours = measure(&mut Ours::start(job)?)?;
    if arguments.without_kafka {
        return Ok((ours, None));
    }
    Ok((ours, Some(measure(&mut Kafka::start(&arguments.class_path, job)?)?)))
}

/// Stores the input while the job is paused, and measures from its resumption until a consumer has `count` results.
fn backlog(side: &mut dyn Side, input: &[Order], count: usize) -> Result<(Cost, Vec<Received>)> {
    side.pause()?;
    side.send(input)?;
    side.flush()?;
    ensure!(side.take()?.is_empty(), "{} wrote results while it was paused", side.name());
    let processes = side.processes();
    let mut peak_mib = [0.0_f64; 2];
    let before = cpu_seconds(processes)?;
    side.resume()?;
    let results = side.wait_for(count, &mut || {
        // If a process has ended, reading its CPU time fails below.
        let now = memory_mib(processes).unwrap_or_default();
        peak_mib = [peak_mib[0].max(now[0]), peak_mib[1].max(now[1])];
    })?;
    let cpu_micros_per_event =
        cpu_since(processes, before)?.map(|it| it * 1e6 / input.len() as f64);
    Ok((Cost { cpu_micros_per_event, peak_mib }, results))
}

/// Returns the plain loop's CPU time for one event, in microseconds.
fn plain(arguments: &Arguments, input: &[Order]) -> Result<f64> {
    let folder = tempfile::tempdir()?;
    let files = ["input", "output"].map(|name| folder.path().join(name));
    std::fs::write(&files[0], input.iter().map(|order| order.json() + "\n").collect::<String>())?;
    let run = Command::new(&arguments.plain_loop).args(&files).output()?;
    ensure!(
        run.status.success(),
        "the plain loop failed: {}",
        String::from_utf8_lossy(&run.stderr)
    );
    let results = std::fs::read_to_string(&files[1])?;
    verify("the plain loop", results.lines(), orders::projections(input))?;
    Ok(String::from_utf8(run.stdout)?.trim().parse::<f64>()? * 1e6 / input.len() as f64)
}

/// Sends one order each millisecond and returns the times of the sends. A send that is late counts from the time at
/// which it was due, so a slow send does not hide the delay of the next ones.
fn send_paced(side: &mut dyn Side, input: &[Order]) -> Result<Vec<Duration>> {
    let started = clock::instant();
    let mut sent = Vec::new();
    for (index, order) in input.iter().enumerate() {
        let due = Duration::from_millis(index as u64);
        let elapsed = started.elapsed();
        sleep(due.saturating_sub(elapsed));
        sent.push(side::now() - elapsed.saturating_sub(due));
        side.send(&[*order])?;
    }
    side.flush()?;
    Ok(sent)
}

pub(crate) fn percentile(values: &mut [f64], percent: usize) -> f64 {
    values.sort_by(f64::total_cmp);
    values[(values.len() - 1) * percent / 100]
}

pub(crate) fn judge(row: &str, figure: &str, value: f64, limit: f64) {
    let verdict = if value <= limit { "met" } else { "MISSED" };
    println!("{row}: {figure}: {value:.3}; goal at most {limit:.3}: {verdict}");
}
