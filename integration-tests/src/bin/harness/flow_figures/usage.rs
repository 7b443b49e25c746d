//! The CPU time and the memory of processes, as Linux counts them.

use anyhow::Result;
use integration_tests::cluster::{self, status_bytes};

pub(crate) const MIB: f64 = 1024.0 * 1024.0;

/// The user and system time of each process, with all its threads.
pub(crate) fn cpu_seconds(processes: [u32; 2]) -> Result<[f64; 2]> {
    Ok([cluster::cpu_seconds(processes[0])?, cluster::cpu_seconds(processes[1])?])
}

/// The CPU time of each process since an earlier call of [`cpu_seconds`].
pub(crate) fn cpu_since(processes: [u32; 2], before: [f64; 2]) -> Result<[f64; 2]> {
    let now = cpu_seconds(processes)?;
    Ok([now[0] - before[0], now[1] - before[1]])
}

/// The resident memory of each process in MiB. Mapped files are not counted, because they are the kernel's page cache.
pub(crate) fn memory_mib(processes: [u32; 2]) -> Result<[f64; 2]> {
    let [first, second] = processes.map(|process| status_bytes(process, "RssAnon:"));
    Ok([first? as f64 / MIB, second? as f64 / MIB])
}
