//! Measures topics with their own retention: a busy one beside a kept one on a small disk, reads, and memory.
//! `cargo run -p integration-tests -- retention`, as root.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::{Parser, ValueEnum, value_parser};
use integration_tests::cluster::{Standalone, status_bytes};
use integration_tests::image::{self, FileSystem, Image, Scratch};
use integration_tests::retention::{self, WEEK};
use integration_tests::wire::{Refused, Wire};
use integration_tests::{ask, queues};
use remoting::clock;

use crate::tiering::{BODY, MIB, Ours, QUEUES, fill, row, speeds};

const BUSY: &str = "busy";
/// The name that [`speeds`] reads.
const KEPT: &str = "old";
/// One message of each burst goes to the kept topic, and the others to the busy one as a batch.
const BURST: u64 = 100;
/// A message takes at least this much of the log.
const RECORD_BYTES: u64 = 1150;
/// The run writes the size of the disk this many times.
const DISKS: u64 = 10;
/// The busy topic writes the size of the disk within this many periods of its retention. Of the smallest disk, the
/// store's reserve and its indexes take a third.
const PERIODS_PER_DISK: u64 = 5;
const FILES_PER_DISK: u64 = 32;
/// A producer that was delayed for longer does not catch up, because its backlog might not fit on the disk.
const CATCH_UP_MAX: Duration = Duration::from_millis(200);

const MEMORY_FILE_BYTES: usize = 64 << 20;
const MEMORY_BATCH: usize = 1000;
/// The memory is measured after the first and the last of these steps.
const MEMORY_STEPS: usize = 10;
/// After this time, the broker has returned its free memory to the system.
const REST: Duration = Duration::from_secs(5);

/// Measure topics with their own retention
#[derive(Debug, Parser)]
#[command(name = "retention")]
struct Arguments {
    /// Run only these measurements
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Measurement>,
    /// Retention of the busy topic; its traffic lasts 50 times as long
    #[arg(long, default_value_t = 4, value_parser = value_parser!(u64).range(1..=3600))]
    seconds: u64,
    /// Size of the disk for that traffic, which is in memory
    #[arg(long, value_name = "MIB", default_value_t = 512, value_parser = value_parser!(u64).range(512..=16_384))]
    disk: u64,
    /// Size of the topic that is read
    #[arg(long, value_name = "MIB", default_value_t = 256, value_parser = value_parser!(u16).range(16..))]
    read: u16,
    /// Number of kept messages at the second measurement of the memory, in thousands; the first has a tenth
    #[arg(long, default_value_t = 10_000, value_parser = value_parser!(u32).range(10..=1_000_000))]
    thousands: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Measurement {
    Traffic,
    Reading,
    Memory,
}

pub(crate) fn main(arguments: &[String]) -> Result<ExitCode> {
    let arguments = crate::parse::<Arguments>(arguments);
    let is_wanted =
        |measurement| arguments.only.is_empty() || arguments.only.contains(&measurement);

    image::run_isolated(&[], |scratch| {
        row("workload", "goal", "measured");
        row("---", "---", "---");
        if is_wanted(Measurement::Traffic) {
            traffic(scratch, arguments.disk << 20, Duration::from_secs(arguments.seconds))?;
        }
        if is_wanted(Measurement::Reading) {
            reading(usize::from(arguments.read) << 10)?;
        }
        if is_wanted(Measurement::Memory) {
            memory(arguments.thousands as usize / MEMORY_STEPS)?;
        }
        Ok(true)
    })
}

/// The results of the sends.
#[derive(Debug, Default)]
struct Sent {
    refused: u64,
    first_refusal: Option<String>,
    /// The numbers of the acknowledged messages of the kept topic.
    kept: Vec<u64>,
}

impl Sent {
    /// Counts a refusal, and returns whether the send was acknowledged.
    fn note(&mut self, outcome: Result<()>) -> Result<bool> {
        let Err(error) = outcome else { return Ok(true) };

        let refusal = error.downcast::<Refused>()?;
        self.refused += 1;
        self.first_refusal.get_or_insert(refusal.remark);
        Ok(false)
    }
}

/// Writes to a busy and a kept topic. The disk is an image, because its device counts the bytes that reach it.
fn traffic(scratch: &Scratch, disk_bytes: u64, time: Duration) -> Result<()> {
    let disk = Image::in_folder(scratch, scratch.path(), "disk", FileSystem::Ext4, disk_bytes)?;
    let file_bytes = (disk_bytes / FILES_PER_DISK).to_string();
    let settings = [("flushDiskType", "ASYNC_FLUSH"), ("mappedFileSizeCommitLog", &file_bytes)];
    let server = Standalone::start(&disk.path().join("data"), &settings)?;

    let mut wire = Wire::connect(server.broker)?;
    retention::set(&mut wire, BUSY, QUEUES, &format!("+retention.ms={}", time.as_millis()))?;
    retention::set(&mut wire, KEPT, 1, WEEK)?;

    let bursts = DISKS * disk_bytes / (BURST * RECORD_BYTES);
    let pause = time.mul_f64((DISKS * PERIODS_PER_DISK) as f64 / bursts as f64);
    let batch = vec![body(0); BURST as usize - 1];
    let written_before = disk.written_bytes()?;
    let started = clock::instant();
    let mut due = Duration::ZERO;
    let mut sent = Sent::default();
    let mut usage_max = 0.0;
    for number in 0..bursts {
        std::thread::sleep(due.saturating_sub(started.elapsed()));
        due = (due + pause).max(started.elapsed().saturating_sub(CATCH_UP_MAX));

        sent.note(queues::send(&mut wire, BUSY, number as i32 % QUEUES, &batch))?;
        if sent.note(queues::send(&mut wire, KEPT, 0, &[body(number)]))? {
            sent.kept.push(number);
        }
        usage_max = disk.used_ratio()?.max(usage_max);
    }

    let seconds = started.elapsed().as_secs_f64();
    let log = ask::status(&mut wire, "commitLogMaxOffset")? as f64;
    let written = (disk.written_bytes()? - written_before) as f64;
    let disks = log / disk_bytes as f64;
    let speed = log / MIB / seconds;
    row("the log, against the disk", "≥ 10×", &format!("{disks:.1}× at {speed:.0} MiB/s"));
    row("highest disk usage", "", &format!("{:.0} %", 100.0 * usage_max));

    let reason = sent.first_refusal.map(|reason| format!(": {reason}")).unwrap_or_default();
    row("refused sends", "0", &format!("{}{reason}", sent.refused));
    row("bytes written to disk, against the log", "≤ 1.2×", &format!("{:.2}×", written / log));

    let found = retention::read(&mut wire, KEPT)?;
    row("messages of the kept topic", &sent.kept.len().to_string(), &found.len().to_string());
    let expected = (0..).zip(sent.kept.into_iter().map(body));
    let found = found.into_iter().map(|message| (message.offset, message.body));
    ensure!(found.eq(expected), "the kept topic differs from the acknowledged messages");
    Ok(())
}

fn body(number: u64) -> String {
    format!("{number:<width$}", width = BODY.len())
}

/// Reads the same messages from the log of one broker, and from the kept files of another.
fn reading(messages: usize) -> Result<()> {
    let in_log = Ours::start(messages, false)?;
    fill(in_log.server.broker, KEPT, messages)?;

    let kept = keeping_broker((messages * BODY.len() / 8).min(1 << 30))?;
    fill(kept.server.broker, KEPT, messages)?;
    kept.move_away()?;

    let [of_log, of_kept] = speeds([in_log.server.broker, kept.server.broker], messages)?;
    let measured = format!("{:.2}× ({of_kept:.0} and {of_log:.0} MiB/s)", of_kept / of_log);
    row("reading kept messages, against the log", "≥ 0.5×", &measured);
    Ok(())
}

/// Adds small messages in steps of this many batches, and moves each step to kept files.
fn memory(batches: usize) -> Result<()> {
    let ours = keeping_broker(MEMORY_FILE_BYTES)?;
    let mut wire = Wire::connect(ours.server.broker)?;
    let bodies = vec!["0123456789abcdef".to_owned(); MEMORY_BATCH];

    let mut levels = Vec::new();
    for step in 1..=MEMORY_STEPS {
        for batch in 0..batches {
            queues::send(&mut wire, KEPT, batch as i32 % QUEUES, &bodies)?;
        }
        ours.move_away()?;

        if step == 1 || step == MEMORY_STEPS {
            let offsets = retention::offsets(&mut wire, KEPT)?;
            ensure!(offsets.start == 0, "the first queue has only the offsets {offsets:?}");

            std::thread::sleep(REST);
            let level = status_bytes(ours.server.process.id(), "RssAnon:")? as f64 / MIB;
            let workload = format!("memory with {} kept messages", step * batches * MEMORY_BATCH);
            row(&workload, "", &format!("{level:.0} MiB"));
            levels.push(level);
        }
    }

    row("the second, against the first", "about 1×", &format!("{:.2}×", levels[1] / levels[0]));
    Ok(())
}

/// A broker that deletes its closed log files on request, and has a topic that outlives them.
fn keeping_broker(file_bytes: usize) -> Result<Ours> {
    let ours = Ours::start_with(tempfile::tempdir()?, file_bytes, &[("fileReservedTime", "0")])?;
    retention::set(&mut Wire::connect(ours.server.broker)?, KEPT, QUEUES, WEEK)?;
    Ok(ours)
}
