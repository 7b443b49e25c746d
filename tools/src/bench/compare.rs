//! `ferromq tools bench compare`: the same loads on FerroMQ and on the stock server, and their ratios.
//!
//! All servers of a row are up at once, but only the one being measured runs: the others are
//! stopped by a signal. So one warm-up serves all pairs, and runs alternate within seconds.

use std::fs;
use std::io::Write as _;
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde::Serialize;

use super::figures::{Figures, Output};
use super::pages::WarmPages;
use super::target::{Header, Target};
use super::{disk, e2e, floor, limits, process, pull, send, timers};
use java_client::{LIBRARIES, Library};
use rows::{ROWS, Row, Work};
use servers::{Ground, Kind, Process, Server, Setting};
use table::Runs;

mod clusters;
pub(super) mod grpc;
mod java;
mod java_client;
mod lagging;
mod rows;
mod servers;
mod states;
mod table;

/// A compiled server needs no long warm-up.
const NATIVE_WARMUP_MAX: f64 = 2.0;
/// Each run begins with so much of its load, unmeasured, after the other server ran.
const RUN_WARMUP: f64 = 1.0;
/// Between stopping one server and measuring the next.
const PAUSE_AFTER_SYNC: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Args {
    /// The servers to measure; the first is compared with each of the others
    #[arg(long, value_enum, value_delimiter = ',', default_value = "ferromq,stock,stock-pwrite")]
    servers: Vec<Kind>,
    /// Path of another FerroMQ binary to compare with, as in `--servers ferromq,before`
    #[arg(long, value_name = "FILE")]
    before: Option<PathBuf>,
    /// Run only these benchmarks (rows of the result table), such as java, java-grpc, pipelined or memory; an unknown name prints the full list
    #[arg(long, value_delimiter = ',', value_name = "ROW")]
    only: Vec<String>,
    /// Run fewer benchmarks in about three minutes, with little JVM warm-up
    #[arg(long)]
    quick: bool,
    /// Also measure restarts after kill -9, with a large log and with many topics
    #[arg(long)]
    restart: bool,
    /// Number of alternating runs of each server [default: 3, quick: 1]
    #[arg(long)]
    pairs: Option<usize>,
    /// Duration of the warm-up load, in seconds or as in 1m30s, before the first run; at most 2 s without a JVM [default: 30, quick: 3]
    #[arg(long, value_name = "DURATION", value_parser = limits::seconds)]
    warmup: Option<f64>,
    /// Duration of each run, in seconds or as in 1m30s [default: 8, quick: 2]
    #[arg(long = "duration", value_name = "DURATION", value_parser = limits::seconds)]
    seconds: Option<f64>,
    /// Size of the commit log for the restart measurement, in GB
    #[arg(long, default_value_t = 2.0)]
    restart_gb: f64,
    /// Number of topics for the restart measurement; each has 4 queues, and one queue has messages
    #[arg(long, default_value_t = 16_000)]
    restart_topics: usize,
    /// Directory for stores, logs and RocketMQ's jar files
    #[arg(long, default_value = "target/bench")]
    dir: PathBuf,
    /// The first of 100 consecutive ports to use
    #[arg(long, default_value_t = 19_600, value_parser = limits::first_port())]
    port: u16,
    /// Java heap size of the RocketMQ broker
    #[arg(long, default_value = "4g")]
    heap: String,
    /// Output format; `json` prints all measurements as one line of JSON at the end
    #[arg(short, long, value_enum, default_value_t)]
    pub(super) output: Output,
}

/// A round is disturbed when something else used more than this.
const OTHERS_CORES_MAX: f64 = 0.1;

/// How much is done for each row.
#[derive(Debug, Clone, Copy)]
struct Effort {
    pairs: usize,
    warmup: f64,
    seconds: f64,
    /// A run ends early after so many messages, so that a fast server does not fill the disk.
    messages_max: u64,
    /// Messages to read in the catch-up row.
    backlog: u64,
    /// Messages after which memory is looked at.
    memory_messages: u64,
    idle_seconds: f64,
}

/// Everything the tables are made of.
#[derive(Debug, Serialize)]
struct Measured {
    runs: Vec<Runs>,
    states: Vec<table::State>,
    disk: Option<Figures>,
}

/// The rows that were asked for.
#[derive(Default)]
struct Selection {
    rows: Vec<&'static Row>,
    states: Vec<rows::State>,
    libraries: Vec<&'static Library>,
}

struct Comparison {
    args: Args,
    effort: Effort,
    ground: Ground,
    nameserver: Option<Process>,
}

pub(super) fn run(args: &Args) -> Result<()> {
    ensure!(!args.servers.is_empty(), "--servers must name at least one server");
    let effort = effort(args);
    fs::create_dir_all(&args.dir)?;
    let dir = fs::canonicalize(&args.dir)?;
    let ground =
        Ground { dir, port: args.port, heap: args.heap.clone(), before: args.before.clone() };
    ground.program(args.servers.contains(&Kind::Before))?;
    servers::end_with_this_process()?;
    let mut comparison = Comparison { args: args.clone(), effort, ground, nameserver: None };
    let Selection { rows, states, libraries } = comparison.selected()?;
    for library in &libraries {
        say(&format!("{}: fetching the client with Maven", library.row));
        library.install(&comparison.ground)?;
    }
    if args.servers.iter().any(|kind| kind.is_stock()) {
        say("fetching the RocketMQ server with Maven");
        comparison.ground.resolve_stock()?;
        if !rows.is_empty() || !states.is_empty() {
            comparison.nameserver = Some(comparison.ground.stock_nameserver()?);
        }
    }
    let mut runs = Vec::new();
    for row in rows {
        runs.extend(comparison.row(row).with_context(|| row.name)?);
    }
    let mut measured = Measured { runs, states: Vec::new(), disk: None };
    for state in states {
        match state {
            rows::State::Disk => measured.disk = Some(comparison.disk()?),
            _ => measured.states.extend(comparison.state(state)?),
        }
    }
    comparison.nameserver = None;
    for library in libraries {
        measured.runs.extend(java::row(&comparison, library).context(library.row)?);
    }
    print(args, effort, &measured)
}

fn effort(args: &Args) -> Effort {
    let mut effort = Effort {
        pairs: 3,
        warmup: 30.0,
        seconds: 8.0,
        messages_max: 3_000_000,
        backlog: 1_000_000,
        memory_messages: 5_000_000,
        idle_seconds: 10.0,
    };
    if args.quick {
        effort = Effort {
            pairs: 1,
            warmup: 3.0,
            seconds: 2.0,
            messages_max: 1_000_000,
            backlog: 100_000,
            memory_messages: 300_000,
            idle_seconds: 3.0,
        };
    }
    effort.pairs = args.pairs.unwrap_or(effort.pairs).max(1);
    effort.warmup = args.warmup.unwrap_or(effort.warmup);
    effort.seconds = args.seconds.unwrap_or(effort.seconds);
    effort
}

fn print(args: &Args, effort: Effort, measured: &Measured) -> Result<()> {
    let Measured { runs, states, disk } = measured;
    let mut out = std::io::stdout().lock();
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let cores = thread::available_parallelism().map_or(0, usize::from);
    let stock = args.servers.iter().any(|kind| kind.is_stock());
    writeln!(
        out,
        "\n{}; {cores} cores shared with the load generator, Linux {}.\n\
         Each cell: first server / second = ratio. \"floor\": the CPU time of a bare loop with the same system calls, and the first server's ratio to it. \
         \"instructions\": those of the server outside the kernel, or a dash if this machine or user cannot count them. \
         \"others\": cores used by anything else.\n",
        table::heading(effort.pairs, effort.seconds, stock.then_some(effort.warmup)),
        kernel.trim(),
    )?;
    if !runs.is_empty() {
        writeln!(out, "{}", table::workloads(runs))?;
    }
    if !states.is_empty() {
        let kinds = args.servers.iter().filter(|kind| **kind != Kind::StockPwrite);
        let names: Vec<&str> = kinds.map(|kind| kind.name()).collect();
        writeln!(out, "{}", table::states(states, &names))?;
    }
    if let Some(disk) = disk {
        writeln!(out, "{}", table::disk(disk, runs))?;
    }
    if args.output == Output::Json {
        writeln!(out, "{}", serde_json::to_string(measured)?)?;
    }
    Ok(())
}

/// Tells the person who waits what goes on; the table goes to standard output alone.
fn say(text: &str) {
    // Nobody may be listening.
    let _ = writeln!(std::io::stderr(), "{text}");
}

impl Comparison {
    fn selected(&self) -> Result<Selection> {
        use clap::ValueEnum as _;
        use rows::State;
        let Args { only, quick, restart, .. } = &self.args;
        if only.is_empty() {
            let rows = ROWS.iter().filter(|row| !quick || row.quick).collect();
            let mut states = vec![State::Disk, State::Start, State::Idle];
            if !quick {
                states.extend([State::Memory, State::Lagging, State::LaggingDisk]);
            }
            if *restart {
                states.extend([State::RestartLog, State::RestartTopics]);
            }
            let libraries = LIBRARIES.iter().filter(|_| !quick).collect();
            return Ok(Selection { rows, states, libraries });
        }
        let mut selection = Selection::default();
        for name in only {
            if let Some(row) = ROWS.iter().find(|row| row.name == name) {
                selection.rows.push(row);
            } else if let Some(library) = LIBRARIES.iter().find(|it| it.row == name) {
                selection.libraries.push(library);
            } else if let Ok(state) = State::from_str(name, true) {
                selection.states.push(state);
            } else {
                let known = ROWS.iter().map(|row| row.name.to_owned());
                let known = known.chain(LIBRARIES.iter().map(|it| it.row.to_owned()));
                let states = State::value_variants().iter().filter_map(State::to_possible_value);
                let all: Vec<_> =
                    known.chain(states.map(|state| state.get_name().to_owned())).collect();
                bail!("unknown row {name}; the rows are {}", all.join(", "));
            }
        }
        Ok(selection)
    }

    /// Runs one load on all servers, in turns.
    fn row(&self, row: &'static Row) -> Result<Vec<Runs>> {
        let setting = Setting { flush: row.flush, pretouch: true, users: row.users };
        let kinds = self.args.servers.iter().copied().filter(|kind| row.concerns(*kind));
        let mut servers: Vec<Server> = Vec::new();
        let mut all = Vec::new();
        for kind in kinds {
            servers.iter().try_for_each(|server| server.process.freeze())?;
            self.ground.clear(kind)?;
            self.thaw_nameserver(kind)?;
            let server = self.ground.start(kind, setting)?;
            let start_ms = server.started_in.as_secs_f64() * 1000.0;
            let warmup = self.warmup(kind);
            say(&format!("{}: {} is up, warming up for {warmup} s", row.name, kind.name()));
            self.prepare(row, &server)?;
            self.work(row, &server, 0.0, warmup)?;
            servers.push(server);
            let workload = row.name.to_owned();
            let server = kind.name();
            all.push(Runs { workload, server, start_ms, ..Runs::default() });
        }
        self.pairs(&mut all, |index| {
            let server = &servers[index];
            self.alone(server, &servers)?;
            let _pages = WarmPages::for_messages(self.effort.messages_max)?;
            let run = || self.work(row, server, RUN_WARMUP, self.effort.seconds);
            process::with_others(&[server.process.id()], run)
        })?;
        #[cfg(target_os = "linux")]
        for (server, runs) in servers.iter().zip(&mut all) {
            runs.instructions = self.instructions(row, server, &servers)?;
        }
        servers.iter().try_for_each(|server| server.process.freeze())?;
        let floor_us = self.floor(row)?;
        all.iter_mut().for_each(|runs| runs.floor_us = floor_us);
        let kinds: Vec<Kind> = servers.iter().map(|server| server.kind).collect();
        drop(servers);
        kinds.into_iter().try_for_each(|kind| self.ground.clear(kind))?;
        Ok(all)
    }

    /// The server's instructions for a message, if the machine can count them. This is a run of its own, because counters
    /// slow down the context switches of a virtual machine.
    #[cfg(target_os = "linux")]
    fn instructions(&self, row: &Row, server: &Server, servers: &[Server]) -> Result<Option<f64>> {
        let Ok(mut counters) = super::instructions::Counters::start(server.process.id()) else {
            return Ok(None);
        };
        self.alone(server, servers)?;
        let before = counters.total()?;
        let messages = self.work(row, server, 0.0, self.effort.seconds)?.messages;
        let count = counters.total()? - before;
        Ok((messages > 0 && count > 0.0).then(|| count / messages as f64))
    }

    /// The duration of a server's warm-up, in seconds.
    fn warmup(&self, kind: Kind) -> f64 {
        match kind {
            Kind::Ferromq | Kind::Before => self.effort.warmup.min(NATIVE_WARMUP_MAX),
            Kind::Stock | Kind::StockPwrite => self.effort.warmup,
        }
    }

    /// The median CPU time for a message in the bare loop that corresponds to a row.
    fn floor(&self, row: &Row) -> Result<Option<f64>> {
        let Some(load) = row.floor() else { return Ok(None) };
        let Effort { pairs, seconds, messages_max, .. } = self.effort;
        disk::write_back(&self.ground.dir)?;
        let _pages = WarmPages::for_messages(messages_max)?;
        let costs =
            (0..pairs).map(|_| floor::measure(load, &self.ground.dir, seconds, messages_max));
        Ok(Some(table::median(costs.collect::<Result<Vec<f64>>>()?)))
    }

    /// Runs the load on each server in turn. A round that others disturbed is run again, as many
    /// times as there are rounds; the quietest count. `run` takes an index of `all`, and also returns the cores that others used.
    fn pairs(
        &self,
        all: &mut [Runs],
        mut run: impl FnMut(usize) -> Result<(Figures, f64)>,
    ) -> Result<()> {
        let pairs = self.effort.pairs;
        let most = if self.args.quick { pairs } else { 2 * pairs };
        let mut rounds: Vec<(f64, Vec<Figures>)> = Vec::new();
        let is_quiet = |round: &(f64, Vec<Figures>)| round.0 <= OTHERS_CORES_MAX;
        while rounds.len() < most && rounds.iter().filter(|round| is_quiet(round)).count() < pairs {
            let mut disturbed = 0.0f64;
            let mut round = Vec::new();
            for (index, Runs { workload, server, .. }) in all.iter().enumerate() {
                let (figures, others) = run(index)?;
                say(&format!(
                    "{workload}: {server} {:.0}/s, p50 {:.0} µs, client CPU {:.1} µs a message; others used {others:.2} cores",
                    figures.per_second, figures.latency.p50, figures.client_us_per_message
                ));
                disturbed = disturbed.max(others);
                round.push(figures);
            }
            rounds.push((disturbed, round));
        }
        rounds.sort_by(|a, b| a.0.total_cmp(&b.0));
        rounds.truncate(pairs);
        for (disturbed, round) in rounds {
            for (runs, figures) in all.iter_mut().zip(round) {
                runs.others_cores = runs.others_cores.max(disturbed);
                runs.runs.push(figures);
            }
        }
        Ok(())
    }

    /// Lets only `server` run, with nothing left to write from before.
    fn alone(&self, server: &Server, servers: &[Server]) -> Result<()> {
        servers.iter().try_for_each(|other| other.process.freeze())?;
        disk::write_back(&self.ground.dir)?;
        self.thaw_nameserver(server.kind)?;
        server.process.thaw()?;
        thread::sleep(PAUSE_AFTER_SYNC);
        Ok(())
    }

    fn thaw_nameserver(&self, kind: Kind) -> Result<()> {
        match (&self.nameserver, kind) {
            (None, _) => Ok(()),
            (Some(nameserver), Kind::Ferromq | Kind::Before) => nameserver.freeze(),
            (Some(nameserver), Kind::Stock | Kind::StockPwrite) => nameserver.thaw(),
        }
    }

    fn prepare(&self, row: &Row, server: &Server) -> Result<()> {
        if matches!(row.work, Work::Pull { .. }) {
            fill(server, rows::load("bench", 8, 64), self.effort.backlog)?;
        }
        Ok(())
    }

    fn work(&self, row: &Row, server: &Server, warmup: f64, duration: f64) -> Result<Figures> {
        let user = row.users.then(servers::user);
        let target = Target { user, ..target(server, row.header) };
        match row.work {
            Work::Send { connections, depth, topics } => {
                let mut load = rows::load("bench", connections, depth);
                if topics > 1 {
                    (load.topics, load.queues) = (topics, 4);
                }
                (load.warmup, load.duration) = (warmup, duration);
                load.count = Some(self.effort.messages_max);
                send::run(&send::Args { target, load })
            }
            Work::Pull { batch } => {
                let batch = i32::try_from(batch)?;
                let load = rows::pulls(target, "bench");
                pull::run(&pull::Args { batch, warmup, duration, passes: None, ..load })
            }
            Work::EndToEnd => end_to_end(target, 500, 0, warmup, duration),
            Work::Late => end_to_end(target, 5000, 2000, warmup, duration),
            Work::Delayed => {
                let mut load = rows::load("bench-delayed", 8, 64);
                load.delays = (1..=60).map(|seconds| seconds * 1000).collect();
                (load.warmup, load.duration) = (warmup, duration);
                load.count = Some(self.effort.messages_max);
                send::run(&send::Args { target, load })
            }
            Work::Deliver => {
                // A warm-up is one such load, too.
                let count = (self.effort.backlog / 5).max(1);
                let size = 1024;
                let topic = "bench-timers".to_owned();
                timers::run(&timers::Args { target, count, size, topic })
            }
        }
    }

    fn disk(&self) -> Result<Figures> {
        let dir = self.ground.dir.clone();
        if let Some(nameserver) = &self.nameserver {
            nameserver.freeze()?;
        }
        disk::run(&disk::Args { dir, duration: self.effort.seconds, output: Output::Table })
    }

    fn state(&self, state: rows::State) -> Result<Vec<table::State>> {
        let mut all: Vec<table::State> = Vec::new();
        for &kind in self.args.servers.iter().filter(|kind| **kind != Kind::StockPwrite) {
            self.thaw_nameserver(kind)?;
            let mut measured = Vec::new();
            let is_repeated = matches!(state, rows::State::Start | rows::State::Lagging);
            let rounds = if is_repeated { self.effort.pairs } else { 1 };
            for _ in 0..rounds {
                self.ground.clear(kind)?;
                let outcome = self.measure(state, kind);
                self.ground.clear(kind)?;
                let outcome = outcome.with_context(|| format!("{state:?} of {}", kind.name()))?;
                measured.extend(outcome);
            }
            for (what, value) in measured {
                say(&format!("{}: {what} {value:.1}", kind.name()));
                let server = kind.name();
                let known =
                    |state: &&mut table::State| state.server == server && state.what == what;
                match all.iter_mut().find(known) {
                    Some(state) => state.values.push(value),
                    None => {
                        all.push(table::State { what, server, values: vec![value] });
                    }
                }
            }
        }
        Ok(all)
    }
}

/// Sends this number of messages as fast as possible.
fn fill(server: &Server, load: send::Load, count: u64) -> Result<()> {
    let load = send::Load { duration: 300.0, count: Some(count), ..load };
    let sent = send::run(&send::Args { target: target(server, Header::Binary), load })?;
    ensure!(
        sent.messages >= count,
        "the server accepted only {} of {count} messages",
        sent.messages
    );
    Ok(())
}

fn end_to_end(
    target: Target,
    rate: u64,
    delay: u64,
    warmup: f64,
    duration: f64,
) -> Result<Figures> {
    let topic = if delay > 0 { "bench-late" } else { "bench-e2e" };
    let size = 1024;
    let topic = topic.to_owned();
    let queues = 1;
    e2e::run(&e2e::Args { target, rate, size, topic, queues, delay, warmup, duration })
}

fn target(server: &Server, header: Header) -> Target {
    Target {
        broker: server.address.clone(),
        namesrv: None,
        header,
        server_pid: Some(server.process.id()),
        output: Output::Table,
        user: None,
    }
}
