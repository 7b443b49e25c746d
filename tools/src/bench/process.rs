//! The resource usage of a process, as the kernel counts it.

use std::fs;

use anyhow::{Context, Result};
use remoting::clock;

/// Since the start of the process, or now.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Use {
    pub(super) cpu_seconds: f64,
    pub(super) rss_bytes: u64,
    pub(super) rss_anon_bytes: u64,
    pub(super) threads: u64,
}

/// Reads the use of process `pid`.
pub(super) fn of(pid: u32) -> Result<Use> {
    if cfg!(target_os = "macos") {
        return from_ps(pid);
    }
    let stat = read(pid, "stat")?;
    let status = read(pid, "status")?;
    // The command name in parentheses may hold blanks; the fields after it do not.
    let fields = stat.rsplit_once(')').map_or("", |(_, fields)| fields);
    let mut ticks = fields.split_ascii_whitespace().skip(11);
    let mut next = || -> Option<u64> { ticks.next()?.parse().ok() };
    let (user, system) =
        next().zip(next()).with_context(|| format!("cannot parse /proc/{pid}/stat"))?;
    let per_second = rustix::param::clock_ticks_per_second() as f64;
    Ok(Use {
        cpu_seconds: (user + system) as f64 / per_second,
        rss_bytes: number(&status, "VmRSS:") * 1024,
        rss_anon_bytes: number(&status, "RssAnon:") * 1024,
        threads: number(&status, "Threads:"),
    })
}

/// The use of this process.
pub(super) fn own() -> Result<Use> {
    of(std::process::id())
}

/// The total use of these processes, or `None` if the list is empty.
pub(super) fn sum(pids: &[u32]) -> Result<Option<Use>> {
    let mut all = Use::default();
    for pid in pids {
        let one = of(*pid)?;
        all.cpu_seconds += one.cpu_seconds;
        all.rss_bytes += one.rss_bytes;
        all.rss_anon_bytes += one.rss_anon_bytes;
        all.threads += one.threads;
    }
    Ok((!pids.is_empty()).then_some(all))
}

/// Returns the result of `run`, and the cores used meanwhile by processes other than this one and the `known` ones.
pub(super) fn with_others<T>(known: &[u32], run: impl FnOnce() -> Result<T>) -> Result<(T, f64)> {
    let others = || -> Result<f64> {
        let known = sum(known)?.unwrap_or_default().cpu_seconds + own()?.cpu_seconds;
        Ok(machine_busy_seconds()? - known)
    };
    let start = clock::instant();
    let before = others()?;
    let result = run()?;
    Ok((result, ((others()? - before) / start.elapsed().as_secs_f64()).max(0.0)))
}

/// The seconds all cores together have been busy since the machine started.
fn machine_busy_seconds() -> Result<f64> {
    let stat = fs::read_to_string("/proc/stat")
        .context("cannot read /proc/stat; this benchmark needs Linux")?;
    let all = stat.lines().next().unwrap_or_default();
    let ticks: Vec<u64> =
        all.split_ascii_whitespace().skip(1).filter_map(|ticks| ticks.parse().ok()).collect();
    // user nice system idle iowait irq softirq steal; the rest is counted in user already.
    let busy: u64 = ticks
        .iter()
        .take(8)
        .enumerate()
        .filter(|(at, _)| !matches!(at, 3 | 4))
        .map(|(_, t)| t)
        .sum();
    Ok(busy as f64 / rustix::param::clock_ticks_per_second() as f64)
}

/// Asks `ps` on a system without `/proc`. It reports neither anonymous memory nor threads, which stay 0.
fn from_ps(pid: u32) -> Result<Use> {
    let mut ps = std::process::Command::new("ps");
    let output = ps.args(["-o", "time=", "-o", "rss=", "-p", &pid.to_string()]).output();
    let output = output.context("cannot run `ps`")?;
    parse_ps(&String::from_utf8_lossy(&output.stdout))
        .with_context(|| format!("`ps` does not report process {pid}"))
}

/// Parses the CPU time as `MINUTES:SECONDS` and the resident memory in KiB.
fn parse_ps(line: &str) -> Option<Use> {
    let (time, kibibytes) = line.trim().split_once(' ')?;
    let add = |sum: f64, part: &str| Some(sum * 60.0 + part.parse::<f64>().ok()?);
    let cpu_seconds = time.split(':').try_fold(0.0, add)?;
    Some(Use {
        cpu_seconds,
        rss_bytes: kibibytes.trim().parse::<u64>().ok()? * 1024,
        ..Use::default()
    })
}

fn read(pid: u32, file: &str) -> Result<String> {
    fs::read_to_string(format!("/proc/{pid}/{file}"))
        .with_context(|| format!("cannot read the resource use of process {pid}"))
}

fn number(status: &str, name: &str) -> u64 {
    let line = status.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
    line.split_ascii_whitespace().next().and_then(|number| number.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_output_of_ps_gives_cpu_time_and_memory() {
        let used = parse_ps(" 61:02.25   2048\n").unwrap();
        assert_eq!((used.cpu_seconds, used.rss_bytes), (3662.25, 2 << 20));
        assert!(parse_ps("").is_none());
    }
}
