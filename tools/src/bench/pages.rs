//! Keeps the exchange of pages between a virtual machine and its host out of a measurement.
//!
//! The host supplies a page when the guest first uses it, which costs more than storing a message in it. A server in
//! production reuses the pages of its cache, but a short benchmark never writes enough for that.

use std::ffi::OsString;
use std::fs::File;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use remoting::clock;

/// The memory that a message of 1 KiB takes in the log and the indexes, with a margin.
const MESSAGE_BYTES: u64 = 1536;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Amount of memory in GB; at most half of the free memory is used
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u64).range(1..=1024))]
    gb: u64,
    /// The benchmark and its arguments
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

pub(super) fn run(args: &Args) -> Result<()> {
    let (program, arguments) = args.command.split_first().context("the command is missing")?;
    let _pages = WarmPages::new(args.gb * 1_000_000_000)?;
    let status = Command::new(program).args(arguments).status();
    let status = status.with_context(|| format!("cannot start {}", program.display()))?;
    ensure!(status.success(), "{} ended with {status}", program.display());
    Ok(())
}

/// While this value exists, the kernel hands out free pages that have been used before.
pub(super) struct WarmPages {
    _anchors: Option<File>,
}

impl WarmPages {
    pub(super) fn for_messages(count: u64) -> Result<Self> {
        Self::new(count * MESSAGE_BYTES)
    }

    fn new(bytes: u64) -> Result<Self> {
        Ok(Self { _anchors: touch(bytes).context("cannot prepare memory for the benchmark")? })
    }
}

/// Waits until the machine has returned its free pages to the host. Returns false if it still stalls after a minute.
///
/// A guest with free page reporting begins two seconds after memory was freed. Each return can stop every process for tens
/// of milliseconds, and gigabytes take many seconds.
pub(super) fn wait_until_returned() -> bool {
    const STALL: Duration = Duration::from_millis(10);
    const WITHOUT_STALL: Duration = Duration::from_secs(3);
    const WAIT_MAX: Duration = Duration::from_secs(60);

    let started = clock::instant();
    let mut stalled = started;
    while stalled.elapsed() < WITHOUT_STALL {
        if started.elapsed() > WAIT_MAX {
            return false;
        }
        let asleep = clock::instant();
        std::thread::sleep(Duration::from_millis(1));
        if asleep.elapsed() > STALL {
            stalled = clock::instant();
        }
    }
    true
}

/// Fills memory, and frees all but one page of each MiB. A guest with free page reporting returns free blocks of 2 MiB
/// to its host within seconds. It keeps smaller blocks, and allocates them first.
#[cfg(target_os = "linux")]
fn touch(bytes: u64) -> Result<Option<File>> {
    use std::io::Write as _;

    use rustix::fs::{FallocateFlags, MemfdFlags, fallocate, memfd_create};

    const BLOCK_BYTES: u64 = 1 << 20;
    let system = rustix::system::sysinfo();
    let free = (system.freeram * u64::from(system.mem_unit)).min(machine::memory_bytes());
    let blocks = bytes.min(free / 2) / BLOCK_BYTES;
    let mut file = File::from(memfd_create("warm-pages", MemfdFlags::CLOEXEC)?);
    let content = vec![1; BLOCK_BYTES as usize];
    (0..blocks).try_for_each(|_| file.write_all(&content))?;
    let page = rustix::param::page_size() as u64;
    let release = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    for block in 0..blocks {
        fallocate(&file, release, block * BLOCK_BYTES + page, BLOCK_BYTES - page)?;
    }
    Ok(Some(file))
}

#[cfg(not(target_os = "linux"))]
fn touch(_bytes: u64) -> Result<Option<File>> {
    Ok(None)
}
