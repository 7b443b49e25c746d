//! The disk baseline for synchronous sends: a loop that appends 1.25 KiB and makes it durable.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use remoting::clock;
use rustix::fs::{FallocateFlags, fallocate};

use super::figures::{self, Errors, Figures, Output};
use super::{limits, process};

/// What a message of 1 KiB takes in the log.
pub(super) const RECORD_BYTES: usize = 1280;
const FILE_BYTES: u64 = 1 << 30;

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Args {
    /// Directory for the test file
    #[arg(long, default_value = ".")]
    pub(super) dir: PathBuf,
    /// Duration of the measurement, in seconds or as in 1m30s
    #[arg(long, default_value_t = 5.0, value_name = "DURATION", value_parser = limits::seconds)]
    pub(super) duration: f64,
    /// Output format; `json` prints the results as one line of JSON at the end
    #[arg(short, long, value_enum, default_value_t)]
    pub(super) output: Output,
}

pub(super) fn run(args: &Args) -> Result<Figures> {
    fs::create_dir_all(&args.dir)?;
    let path = args.dir.join(format!("bench-disk-{}", std::process::id()));
    let file = File::options().create_new(true).write(true).open(&path);
    let file = file.with_context(|| format!("cannot create {}", path.display()))?;
    let outcome = write(args, &file);
    fs::remove_file(&path)?;
    outcome
}

/// Writes the dirty pages of the file system of `dir`, so that they do not disturb the next measurement.
#[cfg(target_os = "linux")]
pub(super) fn write_back(dir: &Path) -> Result<()> {
    Ok(rustix::fs::syncfs(File::open(dir)?)?)
}

/// Writes the dirty pages of all file systems, because macOS has no `syncfs`.
#[cfg(target_os = "macos")]
pub(super) fn write_back(_dir: &Path) -> Result<()> {
    rustix::fs::sync();
    Ok(())
}

fn write(args: &Args, file: &File) -> Result<Figures> {
    fallocate(file, FallocateFlags::empty(), 0, FILE_BYTES)?;
    file.sync_all()?;
    let record = [b'r'; RECORD_BYTES];
    let mut latency = figures::histogram();
    let mut count = 0;
    let client = process::own()?;
    let start = clock::instant();
    let mut before = start;
    while before.duration_since(start).as_secs_f64() < args.duration {
        let at = count * RECORD_BYTES as u64 % (FILE_BYTES - RECORD_BYTES as u64);
        file.write_all_at(&record, at)?;
        file.sync_data()?;
        let now = clock::instant();
        figures::record(&mut latency, now.duration_since(before).as_nanos() as u64);
        before = now;
        count += 1;
    }
    let figures = Figures {
        workload: format!("disk: pwrite of {RECORD_BYTES} B and fdatasync"),
        messages: count,
        bytes: count * RECORD_BYTES as u64,
        seconds: before.duration_since(start).as_secs_f64(),
        timed: "write",
        errors: Errors::new(),
        ..Figures::default()
    };
    Ok(figures.complete(&latency, (client, process::own()?), None))
}
