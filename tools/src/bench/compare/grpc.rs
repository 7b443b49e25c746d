//! `ferromq tools bench compare-grpc`: the same gRPC loads on FerroMQ as two processes, as one, and on the stock
//! nameserver, broker and proxy; and their ratios.
//!
//! As with the rows over remoting, all servers of a row are up at once, and all but the one that is measured
//! are stopped by a signal.

use std::fs;
use std::io::Write as _;
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use remoting::clock;

use super::clusters::{Cluster, PROXY_HEAP, Shape};
use super::servers::{self, Flush, Ground};
use super::table::{self, Runs, State};
use super::{NATIVE_WARMUP_MAX, PAUSE_AFTER_SYNC, say};
use crate::bench::figures::{Figures, Output};
use crate::bench::pages::WarmPages;
use crate::bench::target::{self, Header, Target};
use crate::bench::{grpc, limits, process, send};

const MIB: f64 = 1024.0 * 1024.0;
/// Each run begins with so much of its load, unmeasured, after the other server ran.
const RUN_WARMUP: f64 = 0.5;
const TOPIC: &str = "bench-grpc";
/// A run ends early after this number of messages.
const MESSAGES_MAX: u64 = 1_000_000;
/// Messages whose bytes in the log are counted.
const LOGGED: u64 = 20_000;
/// What a server may still write when the last answer has come.
const LOG_PAUSE_AFTER_SYNC: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Args {
    /// The servers to measure; each is compared with the last
    #[arg(long, value_enum, value_delimiter = ',', default_value = "two,one,stock")]
    servers: Vec<Shape>,
    /// Path of another FerroMQ binary to compare with, as in `--servers one,one-before`
    #[arg(long, value_name = "FILE")]
    before: Option<PathBuf>,
    /// Run only these benchmarks (rows of the result table): unary, one, batch, receive, e2e; log-bytes, consumers, start
    #[arg(long, value_delimiter = ',', value_name = "ROW")]
    only: Vec<String>,
    /// Use short runs and little JVM warm-up, to check the setup
    #[arg(long)]
    quick: bool,
    /// Number of alternating runs of each server [default: 3, quick: 1]
    #[arg(long)]
    pairs: Option<usize>,
    /// Duration of the warm-up load, in seconds or as in 1m30s, before the first run; at most 2 s for FerroMQ [default: 30, quick: 3]
    #[arg(long, value_name = "DURATION", value_parser = limits::seconds)]
    warmup: Option<f64>,
    /// Duration of each run, in seconds or as in 1m30s [default: 8, quick: 2]
    #[arg(long = "duration", value_name = "DURATION", value_parser = limits::seconds)]
    seconds: Option<f64>,
    /// Minimum number of messages for the `receive` benchmark [default: 1000000, quick: 400000]
    #[arg(long)]
    backlog: Option<u64>,
    /// Messages per second for the `e2e` (end-to-end latency) benchmark
    #[arg(long, default_value_t = 2000, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    rate: u64,
    /// Number of idle consumers for the `consumers` benchmark [default: 1000, quick: 100]
    #[arg(long)]
    consumers: Option<usize>,
    /// Directory for stores, logs and RocketMQ's jar files
    #[arg(long, default_value = "target/bench")]
    dir: PathBuf,
    /// The first of 100 consecutive ports to use
    #[arg(long, default_value_t = 19_700, value_parser = limits::first_port())]
    port: u16,
    /// Java heap size of the RocketMQ broker
    #[arg(long, default_value = "4g")]
    heap: String,
    /// Java heap size of the RocketMQ proxy
    #[arg(long, default_value = PROXY_HEAP)]
    proxy_heap: String,
    /// Output format; `json` prints all measurements as one line of JSON at the end
    #[arg(short, long, value_enum, default_value_t)]
    pub(super) output: Output,
}

/// A load that is run in turns.
#[derive(Debug, Clone, Copy)]
struct Row {
    name: &'static str,
    work: Work,
}

#[derive(Debug, Clone, Copy)]
enum Work {
    Send { connections: usize, depth: usize, batch: usize },
    Receive,
    EndToEnd,
}

const ROWS: [Row; 5] = [
    Row { name: "unary", work: Work::Send { connections: 4, depth: 16, batch: 1 } },
    Row { name: "one", work: Work::Send { connections: 1, depth: 1, batch: 1 } },
    Row { name: "batch", work: Work::Send { connections: 4, depth: 1, batch: 32 } },
    Row { name: "receive", work: Work::Receive },
    Row { name: "e2e", work: Work::EndToEnd },
];

const STATES: [&str; 3] = ["log-bytes", "consumers", "start"];

struct Comparison {
    ground: Ground,
    proxy_heap: String,
    shapes: Vec<Shape>,
    pairs: usize,
    warmup: f64,
    seconds: f64,
    backlog: u64,
    consumers: usize,
    rate: u64,
    idle: Duration,
}

pub(crate) fn run(args: &Args) -> Result<()> {
    ensure!(!args.servers.is_empty(), "--servers must name at least one server");
    for name in &args.only {
        let known = ROWS.iter().any(|row| row.name == name) || STATES.contains(&name.as_str());
        ensure!(known, "unknown row {name}");
    }
    fs::create_dir_all(&args.dir)?;
    let dir = fs::canonicalize(&args.dir)?;
    let ground =
        Ground { dir, port: args.port, heap: args.heap.clone(), before: args.before.clone() };
    servers::end_with_this_process()?;
    if args.servers.contains(&Shape::Stock) {
        say("fetching the RocketMQ server with Maven");
        ground.resolve_stock()?;
    }
    let pick = |full: f64, quick: f64| if args.quick { quick } else { full };
    let comparison = Comparison {
        ground,
        proxy_heap: args.proxy_heap.clone(),
        shapes: args.servers.clone(),
        pairs: args.pairs.unwrap_or(if args.quick { 1 } else { 3 }).max(1),
        warmup: args.warmup.unwrap_or_else(|| pick(30.0, 3.0)),
        seconds: args.seconds.unwrap_or_else(|| pick(8.0, 2.0)),
        backlog: args.backlog.unwrap_or(if args.quick { 400_000 } else { 1_000_000 }),
        consumers: args.consumers.unwrap_or(if args.quick { 100 } else { 1000 }),
        rate: args.rate,
        idle: Duration::from_secs_f64(pick(10.0, 3.0)),
    };
    let wanted = |name: &str| args.only.is_empty() || args.only.iter().any(|only| only == name);
    let mut runs = Vec::new();
    for row in ROWS.into_iter().filter(|row| wanted(row.name)) {
        runs.extend(comparison.row(row).with_context(|| row.name)?);
    }
    let mut states = Vec::new();
    for name in STATES.into_iter().filter(|name| wanted(name)) {
        comparison.state(name, &mut states).with_context(|| name)?;
    }
    print(args, &comparison, &runs, &states)
}

fn print(args: &Args, comparison: &Comparison, runs: &[Runs], states: &[State]) -> Result<()> {
    let mut out = std::io::stdout().lock();
    let cores = thread::available_parallelism().map_or(0, usize::from);
    let stock = comparison.shapes.contains(&Shape::Stock);
    writeln!(
        out,
        "\n{}; over gRPC; {cores} cores shared with the load generator.\n\
         CPU and RSS are those of broker and proxy together. Each cell: first server / second = ratio.\n",
        table::heading(comparison.pairs, comparison.seconds, stock.then_some(comparison.warmup)),
    )?;
    if !runs.is_empty() {
        writeln!(out, "{}", table::workloads(&opposed(runs)))?;
    }
    if !states.is_empty() {
        let names: Vec<&str> = comparison.shapes.iter().map(|shape| shape.name()).collect();
        writeln!(out, "{}", table::states(states, &names))?;
    }
    if args.output == Output::Json {
        writeln!(out, "{}", serde_json::to_string(&(runs, states))?)?;
    }
    Ok(())
}

/// Each server of a row beside the last one.
fn opposed(runs: &[Runs]) -> Vec<Runs> {
    let mut pairs = Vec::new();
    for row in runs.chunk_by(|a, b| a.workload == b.workload) {
        let Some((rival, subjects)) = row.split_last() else { continue };
        for subject in subjects {
            let workload = format!("{}, {}", subject.workload, subject.server);
            for one in [subject, rival] {
                pairs.push(Runs { workload: workload.clone(), ..one.clone() });
            }
        }
        if subjects.is_empty() {
            pairs.push(rival.clone());
        }
    }
    pairs
}

impl Comparison {
    fn row(&self, row: Row) -> Result<Vec<Runs>> {
        let mut clusters: Vec<Cluster> = Vec::new();
        let mut all = Vec::new();
        for &shape in &self.shapes {
            clusters.iter().try_for_each(Cluster::freeze)?;
            let cluster =
                Cluster::start(&self.ground, shape, Flush::Async, Some(&self.proxy_heap), true)?;
            let warmup = match shape {
                Shape::Stock => self.warmup,
                _ => self.warmup.min(NATIVE_WARMUP_MAX),
            };
            say(&format!("{}: {} is up, warming up for {warmup} s", row.name, shape.name()));
            self.work(row.work, &cluster, 0.0, warmup)?;
            all.push(Runs {
                workload: row.name.to_owned(),
                server: shape.name(),
                start_ms: cluster.started_in.as_secs_f64() * 1000.0,
                ..Runs::default()
            });
            clusters.push(cluster);
        }
        for _ in 0..self.pairs {
            for (cluster, runs) in clusters.iter().zip(&mut all) {
                clusters.iter().try_for_each(Cluster::freeze)?;
                crate::bench::disk::write_back(&self.ground.dir)?;
                cluster.thaw()?;
                thread::sleep(PAUSE_AFTER_SYNC);
                let (figures, others) = self.watched(row, cluster)?;
                say(&format!(
                    "{}: {} {:.0}/s, p50 {:.0} µs, p99 {:.0} µs; others used {others:.2} cores",
                    row.name,
                    cluster.shape.name(),
                    figures.per_second,
                    figures.latency.p50,
                    figures.latency.p99,
                ));
                runs.others_cores = runs.others_cores.max(others);
                runs.runs.push(figures);
            }
        }
        for cluster in clusters {
            cluster.end(&self.ground)?;
        }
        Ok(all)
    }

    /// One run, and how many cores were taken by others meanwhile.
    fn watched(&self, row: Row, cluster: &Cluster) -> Result<(Figures, f64)> {
        if matches!(row.work, Work::Receive) {
            self.fill(cluster, self.backlog)?;
        }
        let _pages = WarmPages::for_messages(MESSAGES_MAX)?;
        let run = || self.work(row.work, cluster, RUN_WARMUP, self.seconds);
        process::with_others(&cluster.all_pids(), run)
    }

    /// Sends so many messages over remoting, as fast as it goes.
    fn fill(&self, cluster: &Cluster, count: u64) -> Result<()> {
        let mut load = super::rows::load(TOPIC, 8, 64);
        (load.duration, load.count, load.warmup) = (300.0, Some(count), 0.0);
        let target = Target {
            broker: cluster.broker.clone(),
            namesrv: None,
            header: Header::Binary,
            server_pid: None,
            output: Output::Table,
            user: None,
        };
        let sent = send::run(&send::Args { target, load })?;
        ensure!(
            sent.messages >= count,
            "the server accepted only {} of {count} messages",
            sent.messages
        );
        Ok(())
    }

    fn target(&self, cluster: &Cluster, warmup: f64, duration: f64) -> grpc::Target {
        grpc::Target {
            proxy: cluster.proxy.clone(),
            broker: Some(cluster.broker.clone()),
            topic: TOPIC.to_owned(),
            queues: 8,
            group: TOPIC.to_owned(),
            server_pids: cluster.charged_pids(),
            warmup,
            duration,
            count: None,
            output: Output::Table,
        }
    }

    fn work(&self, work: Work, cluster: &Cluster, warmup: f64, seconds: f64) -> Result<Figures> {
        let mut target = self.target(cluster, warmup, seconds);
        target.count = Some(MESSAGES_MAX);
        let size = 1024;
        match work {
            Work::Send { connections, depth, batch } => {
                grpc::send(&grpc::SendArgs { target, connections, depth, batch, size, rate: None })
            }
            Work::Receive => {
                let connections = 4;
                let depth = 4;
                let batch = 32;
                let prefill = None;
                if warmup == 0.0 {
                    // A group that is new to a long topic may begin at its end.
                    let mut target = target.clone();
                    target.duration = 0.1;
                    let first =
                        grpc::ReceiveArgs { target, connections, depth, batch, prefill, size };
                    grpc::receive(&first)?;
                    self.fill(cluster, self.backlog / 4)?;
                }
                // The rest of the backlog is for the warm-up of the run.
                target.count = Some(self.backlog / 2);
                grpc::receive(&grpc::ReceiveArgs {
                    target,
                    connections,
                    depth,
                    batch,
                    prefill,
                    size,
                })
            }
            Work::EndToEnd => {
                target.topic = format!("{TOPIC}-e2e");
                let rate = self.rate;
                let producers = 4;
                let consumers = 4;
                let depth = 1;
                grpc::e2e(&grpc::E2eArgs { target, rate, producers, consumers, depth, size })
            }
        }
    }

    fn state(&self, name: &str, all: &mut Vec<State>) -> Result<()> {
        for &shape in &self.shapes {
            let rounds = if name == "start" { self.pairs } else { 1 };
            for _ in 0..rounds {
                let cluster = Cluster::start(
                    &self.ground,
                    shape,
                    Flush::Async,
                    Some(&self.proxy_heap),
                    false,
                )?;
                let measured = match name {
                    "log-bytes" => self.log_bytes(&cluster),
                    "consumers" => self.idle_consumers(&cluster),
                    "start" => self.idle(&cluster),
                    _ => bail!("unknown row {name}"),
                };
                let measured = measured.with_context(|| format!("{name} of {}", shape.name()))?;
                cluster.end(&self.ground)?;
                for (what, value) in measured {
                    say(&format!("{}: {what} {value:.1}", shape.name()));
                    let server = shape.name();
                    let known = |state: &&mut State| state.server == server && state.what == what;
                    match all.iter_mut().find(known) {
                        Some(state) => state.values.push(value),
                        None => all.push(State { what, server, values: vec![value] }),
                    }
                }
            }
        }
        Ok(())
    }

    fn log_bytes(&self, cluster: &Cluster) -> Result<Vec<(String, f64)>> {
        let mut measured = Vec::new();
        for batch in [1, 32] {
            let mut target = self.target(cluster, 0.0, 120.0);
            target.topic = format!("{TOPIC}-log-{batch}");
            target.group = target.topic.clone();
            target.count = Some(LOGGED);
            target.server_pids.clear();
            let end = || {
                thread::sleep(LOG_PAUSE_AFTER_SYNC);
                target::log_end(&cluster.broker)
            };
            // The group and the topic are written down before anything is counted.
            let connections = 2;
            let depth = 4;
            let size = 1024;
            let mut nothing = target.clone();
            nothing.duration = 0.1;
            let receive = |target, prefill| {
                grpc::receive(&grpc::ReceiveArgs {
                    target,
                    connections,
                    depth,
                    batch,
                    prefill,
                    size,
                })
            };
            receive(nothing, None)?;
            let before = end()?;
            let send = grpc::SendArgs {
                target: target.clone(),
                connections,
                depth,
                batch: 1,
                size,
                rate: None,
            };
            let sent = grpc::send(&send)?.messages as f64;
            let stored = end()?;
            let popped = receive(target, None)?.messages as f64;
            let acknowledged = end()?;
            let each = |bytes: i64, messages: f64| bytes as f64 / messages.max(1.0);
            if batch == 1 {
                measured.push(("log bytes a message sent".to_owned(), each(stored - before, sent)));
            }
            let what = format!("log bytes a message popped and acknowledged, batches of {batch}");
            measured.push((what, each(acknowledged - stored, popped)));
        }
        Ok(measured)
    }

    fn idle_consumers(&self, cluster: &Cluster) -> Result<Vec<(String, f64)>> {
        let mut target = self.target(cluster, 0.0, self.idle.as_secs_f64());
        target.server_pids = vec![cluster.proxy_pid()];
        let consumers = self.consumers;
        let idle = grpc::idle(&grpc::IdleArgs { target, consumers })?;
        let grown = idle.after.rss_bytes.saturating_sub(idle.before.rss_bytes) as f64;
        let what = format!("{consumers} idle push consumers");
        Ok(vec![
            (format!("proxy RSS with {what}, MiB"), idle.after.rss_bytes as f64 / MIB),
            (format!("KiB for each of {what}"), grown / 1024.0 / consumers as f64),
        ])
    }

    fn idle(&self, cluster: &Cluster) -> Result<Vec<(String, f64)>> {
        // A start has its aftermath; a JVM compiles on for seconds.
        thread::sleep(self.idle);
        let pids = cluster.all_pids();
        let used = || -> Result<(f64, f64)> {
            let mut sum = (0.0, 0.0);
            for pid in &pids {
                let one = process::of(*pid)?;
                sum = (sum.0 + one.cpu_seconds, sum.1 + one.rss_bytes as f64);
            }
            Ok(sum)
        };
        let before = used()?.0;
        let start = clock::instant();
        thread::sleep(self.idle);
        let (after, rss) = used()?;
        let cpu = (after - before) / (clock::instant() - start).as_secs_f64() * 100.0;
        Ok(vec![
            ("all processes ready, ms".to_owned(), cluster.started_in.as_secs_f64() * 1000.0),
            ("idle RSS of all processes, MiB".to_owned(), rss / MIB),
            ("idle CPU of all processes, % of a core".to_owned(), cpu),
        ])
    }
}
