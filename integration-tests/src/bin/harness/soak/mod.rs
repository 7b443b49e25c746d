//! The soak test: a cluster with every feature runs under load and random faults. No acknowledged message may be
//! lost or reordered, and the resources of the processes must stay flat.
//! `cargo run --release -p integration-tests -- soak`, as root.

mod bulk;
mod direct;
mod disk;
mod faults;
mod kafka;
pub(crate) mod ledger;
mod paths;
mod retention;
mod sdk;
pub(crate) mod site;
mod usage;

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use clap::{Parser, value_parser};
use integration_tests::access;
use integration_tests::image::{self, Scratch};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use remoting::clock;

use crate::soak::bulk::{Bulk, LOG_SECONDS, RECORD_BYTES};
use crate::soak::faults::Fault;
use crate::soak::paths::Run;
use crate::soak::site::{BulkStorage, Site};
use crate::soak::usage::Usage;

const TICK: Duration = Duration::from_millis(250);
/// After a fault, all replicas must be in sync and all producers must succeed again within this time.
const RECOVERY_MAX: Duration = Duration::from_secs(120);
const REPORT_INTERVAL: Duration = Duration::from_secs(600);
/// At the default rate or above, a run of this length must read messages from tiered storage.
const ARCHIVE_READS_AFTER: Duration = Duration::from_secs(300);
const DEFAULT_RATE: u32 = 5;
/// The capacity is measured for this long, after a warm-up.
const CAPACITY_WARM_UP: Duration = Duration::from_secs(3);
const CAPACITY_DURATION: Duration = Duration::from_secs(15);
/// The manifests in tiered storage grow with the square of the duration.
const BULK_MINUTES_MAX: u64 = 120;

/// Run a cluster with every feature under random faults, and check its messages and resources
#[derive(Debug, Parser)]
#[command(name = "soak")]
struct Arguments {
    /// Duration of the load, in minutes
    #[arg(long, default_value_t = 120, value_parser = value_parser!(u64).range(2..=10_080))]
    minutes: u64,
    /// Seed of the faults; random if omitted
    #[arg(long)]
    seed: Option<u64>,
    /// Seconds from one fault to the next, which also waits until the cluster has recovered
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = value_parser!(u64).range(1..=604_800))]
    fault_interval: u64,
    /// Messages per second from each of the two fastest producers
    #[arg(long, default_value_t = DEFAULT_RATE, value_parser = value_parser!(u32).range(1..=10))]
    rate: u32,
    /// Measure how many messages the replicated group can take, and add half of that rate to the load
    #[arg(long)]
    half_capacity: bool,
    /// Size of each replica's disk with --half-capacity; an hour needs up to six times this space in the folder of --logs
    #[arg(long, value_name = "GIB", default_value_t = 6, requires = "half_capacity", value_parser = value_parser!(u64).range(2..=64))]
    disk: u64,
    /// If the disks are too small for half of the capacity, lower the rate instead of stopping
    #[arg(long, requires = "half_capacity")]
    fit_disk: bool,
    /// Folder in which the run creates the folder for its logs [default: the temporary folder]
    #[arg(long, value_name = "DIR")]
    logs: Option<PathBuf>,
    /// Keep the logs and the samples of a run that passes
    #[arg(long)]
    keep_logs: bool,
}

pub(crate) fn main(arguments: &[String]) -> Result<ExitCode> {
    let arguments = crate::parse::<Arguments>(arguments);
    ensure!(
        !arguments.half_capacity || arguments.minutes <= BULK_MINUTES_MAX,
        "with --half-capacity, --minutes must be at most {BULK_MINUTES_MAX}"
    );
    // Controllers answer only requests with the credentials of the cluster.
    let user = access::members();
    let variables = [
        ("FERROMQ_ACCESS_KEY", user.access_key.as_str()),
        ("FERROMQ_SECRET_KEY", user.secret.reveal()),
    ];
    image::run_isolated(&variables, |scratch| run(&arguments, scratch))
}

/// Returns whether the test passed.
fn run(arguments: &Arguments, scratch: &Scratch) -> Result<bool> {
    let seed = arguments.seed.unwrap_or_else(rand::random);
    let parent = arguments.logs.clone().unwrap_or_else(std::env::temp_dir);
    let logs = fs::create_dir_all(&parent)
        .and_then(|()| tempfile::TempDir::with_prefix_in("soak-", &parent));
    let logs =
        logs.with_context(|| format!("cannot create a folder in {}", parent.display()))?.keep();
    println!(
        "soak of {} minutes, seed {seed}; the logs are in {}",
        arguments.minutes,
        logs.display()
    );
    let storage = arguments.half_capacity.then(|| BulkStorage::new(&parent, arguments.disk << 30));
    let mut site = Site::new(scratch, &logs, storage.transpose()?);
    let outcome = site.start().and_then(|()| soak(arguments, seed, &mut site, &logs));
    site.nodes.iter_mut().for_each(|node| node.process.kill());
    if let Err(error) = outcome {
        println!("FAILED at {}: {error:#}", clock::rfc3339(clock::now_ms()));
        for node in &site.nodes {
            let data = node.disk.path().join("data");
            let copy = logs.join(&node.name);
            // A proxy has no data.
            if data.exists() {
                Command::new("cp").arg("-a").arg(data).arg(copy).status()?;
            }
        }
        println!("seed {seed}; the logs, the samples and the stores are in {}", logs.display());
        return Ok(false);
    }
    if !arguments.keep_logs {
        fs::remove_dir_all(&logs)?;
    }
    println!("passed; seed {seed}");
    Ok(true)
}

fn soak(arguments: &Arguments, seed: u64, site: &mut Site<'_>, logs: &Path) -> Result<()> {
    let duration = Duration::from_secs(60 * arguments.minutes);
    let errors = File::options().create(true).append(true).open(logs.join("clients.log"))?;
    let end_ms = clock::now_ms() + duration.as_millis() as i64;
    let run = Arc::new(Run::new(errors, Duration::from_secs(1) / arguments.rate, end_ms));
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let tasks =
        runtime.block_on(sdk::start(&run, &site.links)).context("cannot start the clients")?;
    let mut threads = Vec::from_iter(direct::start(&run).into_iter().chain(kafka::start(&run)));
    threads.extend(retention::start(&run, arguments.half_capacity));
    let (bulk, producers) = arguments.half_capacity.then(|| Bulk::start(&run)).unzip();
    threads.extend(producers.into_iter().flatten());
    let bulk = bulk.as_deref();
    let usage = Usage::new(site, duration, &logs.join("samples.csv"))?;
    let mut watch = Watch {
        site,
        run: &run,
        bulk,
        usage,
        started: clock::instant(),
        next_report: REPORT_INTERVAL,
    };
    bulk.map_or(Ok(()), |bulk| watch.halve_rate(bulk, arguments.fit_disk))?;
    let interval = Duration::from_secs(arguments.fault_interval);
    let outcome = watch.inject_faults(seed, interval, duration).and_then(|()| {
        run.is_sending.store(false, Ordering::SeqCst);
        watch.until("the end of the load", RECOVERY_MAX, |_| {
            ensure!(
                threads.iter().all(|it| it.is_finished())
                    && tasks.iter().all(|it| it.is_finished())
            );
            Ok(())
        })?;
        // The ledgers have their own deadline for each message.
        while run.owed() > 0 {
            watch.pause(TICK)?;
        }
        watch.until("the bulk readers", RECOVERY_MAX, |_| {
            bulk.map_or(Ok(()), Bulk::check_complete)
        })?;
        // A duplicate of the last messages would arrive now.
        watch.pause(Duration::from_secs(3))
    });
    watch.report()?;
    outcome?;
    let has_read_archive = run.archive_reads.load(Ordering::Relaxed) > 0;
    ensure!(
        has_read_archive || duration < ARCHIVE_READS_AFTER || arguments.rate < DEFAULT_RATE,
        "no message was read from tiered storage"
    );
    ensure!(
        bulk.is_none_or(|it| it.archive_reads.load(Ordering::Relaxed) > 0)
            || duration < ARCHIVE_READS_AFTER,
        "no bulk message was read from tiered storage"
    );
    ensure!(
        run.refused_sends.load(Ordering::Relaxed) > 0,
        "no send was refused for its permission"
    );
    watch.site.nodes.iter().try_for_each(|node| check_log(&node.log))?;
    watch.usage.check(watch.site)
}

/// A panic ends only its request, so the process does not show it.
pub(crate) fn check_log(log: &Path) -> Result<()> {
    for line in BufReader::new(File::open(log)?).split(b'\n') {
        let line = String::from_utf8_lossy(&line?).into_owned();
        ensure!(!line.contains("panicked"), "{}: {line}", log.display());
    }
    Ok(())
}

/// Checks and samples the cluster while the run waits.
struct Watch<'a, 'b> {
    site: &'a mut Site<'b>,
    run: &'a Run,
    bulk: Option<&'a Bulk>,
    usage: Usage,
    started: Instant,
    next_report: Duration,
}

impl Watch<'_, '_> {
    /// Measures the rate at which bulk messages are stored and read, and limits the producers to half of it.
    fn halve_rate(&mut self, bulk: &Bulk, fit_disk: bool) -> Result<()> {
        let arrived = || bulk.total(|it| it.arrived);
        let room = self.site.limit_bulk_logs(u64::MAX);
        self.recover()?;
        self.pause(CAPACITY_WARM_UP)?;
        let began = clock::instant();
        let before = arrived();
        self.pause(TICK)?;
        while began.elapsed() < CAPACITY_DURATION && arrived() * RECORD_BYTES < room {
            self.pause(TICK)?;
        }
        let capacity = ((arrived() - before) as f64 / began.elapsed().as_secs_f64()) as u64;
        let rate = bulk::choose_rate(capacity, room, fit_disk)?;
        let reason = if rate < capacity / 2 { ", the limit of the disks" } else { "" };
        println!("the capacity is {capacity} messages per second; continuing with {rate}{reason}");
        self.site.limit_bulk_logs(rate * RECORD_BYTES * LOG_SECONDS);
        bulk.rate.store(rate, Ordering::Relaxed);
        Ok(())
    }

    fn inject_faults(&mut self, seed: u64, interval: Duration, duration: Duration) -> Result<()> {
        let mut random = StdRng::seed_from_u64(seed);
        let mut next = interval;
        for (fault, number) in
            std::iter::repeat_with(|| faults::round(&mut random)).flatten().zip(1..)
        {
            self.pause(next.min(duration).saturating_sub(self.started.elapsed()))?;
            if self.started.elapsed() >= duration {
                break;
            }
            next = self.started.elapsed() + interval;
            self.inject(number, &fault).with_context(|| format!("fault {number}"))?;
            if self.started.elapsed() >= self.next_report {
                self.next_report += REPORT_INTERVAL;
                self.report()?;
            }
        }
        self.recover()
    }

    fn inject(&mut self, number: u32, fault: &Fault) -> Result<()> {
        self.until("a healthy cluster", RECOVERY_MAX, |site| site.health())?;
        let victims = fault.victims(self.site)?;
        let now = clock::rfc3339(clock::now_ms());
        println!("{now} fault {number}: {}", fault.describe(self.site, &victims));
        fault.begin(self.site, &victims)?;
        self.pause(fault.duration)?;
        fault.end(self.site, &victims)?;
        let ended = clock::instant();
        self.recover()?;
        println!("  recovered after {:.1} s", ended.elapsed().as_secs_f64());
        Ok(())
    }

    fn recover(&mut self) -> Result<()> {
        let run = self.run;
        let before = self.run.acknowledged();
        let bulk = self.bulk.map(|bulk| (bulk, bulk.counts(|it| it.acknowledged)));
        self.until("the recovery", RECOVERY_MAX, |site| {
            if let Some((bulk, before)) = bulk {
                let mut counts = bulk.counts(|it| it.acknowledged).into_iter().zip(before);
                ensure!(
                    counts.all(|(now, before)| now > before),
                    "no send to a bulk queue succeeds"
                );
            }
            if let Some(((path, producer), _)) =
                run.acknowledged().iter().find(|(key, count)| before[*key] == **count)
            {
                bail!("no send of producer {producer} of {path:?} succeeds");
            }
            site.health()
        })
    }

    fn until(
        &mut self,
        what: &str,
        limit: Duration,
        check: impl Fn(&Site<'_>) -> Result<()>,
    ) -> Result<()> {
        let began = clock::instant();
        while let Err(error) = check(self.site) {
            ensure!(began.elapsed() < limit, "timed out after {limit:?}: {what}: {error:#}");
            self.pause(TICK)?;
        }
        Ok(())
    }

    fn pause(&mut self, duration: Duration) -> Result<()> {
        let began = clock::instant();
        while let Some(left) = duration.checked_sub(began.elapsed()) {
            std::thread::sleep(left.min(2 * TICK));
            self.site.check_processes()?;
            self.run.check()?;
            if let Some(bulk) = self.bulk {
                bulk.check()?;
                self.site.discard_bulk(bulk.read_position())?;
            }
            self.usage.sample(self.site, self.started.elapsed())?;
            if let Some(position) = self.site.local_log_start() {
                self.run.local_log_start.store(position, Ordering::Relaxed);
            }
        }
        Ok(())
    }

    fn report(&self) -> Result<()> {
        println!("\nAfter {} s:", self.started.elapsed().as_secs());
        self.run.print();
        if let Some(bulk) = self.bulk {
            bulk.print(self.started.elapsed());
        }
        self.usage.print(self.site, self.started.elapsed())
    }
}
