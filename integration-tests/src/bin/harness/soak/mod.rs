//! The soak test: a cluster with every feature runs under load and random faults. No acknowledged message may be
//! lost or reordered, and the resources of the processes must stay flat.
//! `cargo run --release -p integration-tests -- soak`, as root. With `--upgrade-from`, a rolling upgrade replaces the faults.

mod bulk;
mod direct;
mod disk;
mod faults;
mod full_disk;
mod kafka;
pub(crate) mod ledger;
mod librdkafka;
mod paths;
mod retention;
mod sdk;
pub(crate) mod site;
mod upgrade;
mod usage;
mod watch;

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Parser, value_parser};
use integration_tests::access;
use integration_tests::image::{self, Scratch};
use remoting::clock;

use crate::soak::bulk::Bulk;
use crate::soak::paths::Run;
use crate::soak::site::{BulkStorage, Site};
use crate::soak::upgrade::Upgrade;
use crate::soak::usage::Usage;
use crate::soak::watch::{RECOVERY_MAX, TICK, Watch};

/// At the default rate or above, a run of this length must read messages from tiered storage.
const ARCHIVE_READS_AFTER: Duration = Duration::from_secs(300);
const DEFAULT_RATE: u32 = 5;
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
    /// Start with this binary of the previous release; instead of injecting faults, upgrade, roll back, upgrade and raise the cluster level
    #[arg(long, value_name = "FILE", conflicts_with_all = ["minutes", "fault_interval", "half_capacity"])]
    upgrade_from: Option<PathBuf>,
    /// Upgrade brokers without tiered storage, whose replicas need kept files
    #[arg(long, requires = "upgrade_from")]
    no_tiered_storage: bool,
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
    arguments.upgrade_from.as_deref().map_or(Ok(()), upgrade::check_requirements)?;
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
    let title = match &arguments.upgrade_from {
        Some(earlier) => format!("upgrade from {}", earlier.display()),
        None => format!("soak of {} minutes", arguments.minutes),
    };
    println!("{title}, seed {seed}; the logs are in {}", logs.display());
    let storage = arguments.half_capacity.then(|| BulkStorage::new(&parent, arguments.disk << 30));
    let mut site = Site::new(scratch, &logs, storage.transpose()?);
    site.earlier.clone_from(&arguments.upgrade_from);
    site.has_tiered_storage = !arguments.no_tiered_storage;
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
    let mut upgrade = site.earlier.is_some().then(|| Upgrade::prepare(site, logs)).transpose()?;
    let is_upgrade = upgrade.is_some();
    let duration = if is_upgrade {
        upgrade::DURATION_MAX
    } else {
        Duration::from_secs(60 * arguments.minutes)
    };
    let errors = File::options().create(true).append(true).open(logs.join("clients.log"))?;
    let last_due = if is_upgrade { upgrade::DURATION_MIN } else { duration };
    let end_ms = clock::now_ms() + last_due.as_millis() as i64;
    let pause = Duration::from_secs(1) / arguments.rate;
    let run = Arc::new(Run::new(errors, pause, end_ms, site.has_tiered_storage));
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
    let mut watch = Watch::new(site, &run, bulk, usage);
    bulk.map_or(Ok(()), |bulk| watch.halve_rate(bulk, arguments.fit_disk))?;
    let interval = Duration::from_secs(arguments.fault_interval);
    let outcome = match &mut upgrade {
        Some(upgrade) => upgrade.run(&mut watch, seed),
        None => watch.inject_faults(seed, interval, duration),
    };
    let outcome = outcome.and_then(|()| {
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
        has_read_archive
            || is_upgrade
            || duration < ARCHIVE_READS_AFTER
            || arguments.rate < DEFAULT_RATE,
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
    // Restarts hide leaks.
    if is_upgrade { Ok(()) } else { watch.usage.check(watch.site) }
}

/// A panic ends only its request, so the process does not show it.
pub(crate) fn check_log(log: &Path) -> Result<()> {
    for line in BufReader::new(File::open(log)?).split(b'\n') {
        let line = String::from_utf8_lossy(&line?).into_owned();
        ensure!(!line.contains("panicked"), "{}: {line}", log.display());
    }
    Ok(())
}
