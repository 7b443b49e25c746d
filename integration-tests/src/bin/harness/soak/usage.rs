//! Samples the resources of every process, and checks that they stay flat.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use integration_tests::cluster::{cpu_seconds, status_bytes};

use crate::soak::disk::{self, Contents, LOG_BYTES};
use crate::soak::site::{Node, Role, Site};

const MIB: f64 = 1024.0 * 1024.0;
/// A run takes at most this many samples of each process.
const SAMPLES_MAX: u32 = 720;
const SAMPLE_INTERVAL_MIN: Duration = Duration::from_secs(2);
/// A master's memory reaches its working level after this time, about 30 MiB above that of a slave.
const MASTER_WARM_UP: Duration = Duration::from_mins(5);
const MASTER_WARM_UP_MIB: f64 = 32.0;

/// The limit of a resource at the end of the run.
#[derive(Debug, Clone, Copy)]
enum Limit {
    /// Its early level, plus a tenth, plus this amount.
    Growth(f64),
    Fixed(f64),
}

/// Mapped files do not count as memory, because they are the kernel's page cache. Three kinds of files grow to a fixed size
/// by design, which can take longer than a run: a store replaces its checkpoint at 32 MiB, and a queue file at 64 MiB.
const RESOURCES: [(&str, Limit); 7] = [
    ("memory in MiB", Limit::Growth(8.0)),
    ("descriptors", Limit::Growth(16.0)),
    ("threads", Limit::Growth(4.0)),
    ("log in MiB", Limit::Fixed(2.0 * LOG_BYTES as f64 / MIB)),
    ("checkpoint in MiB", Limit::Fixed(33.0)),
    ("queues in MiB", Limit::Fixed(65.0)),
    ("other files in MiB", Limit::Growth(4.0)),
];

type Limits = [Limit; RESOURCES.len()];

/// With bulk messages, a replica's buffers, cache and threads vary with its role. Its log grows while uploads are behind,
/// and it keeps the index of each object.
fn limits(bulk_disk_bytes: Option<u64>, is_permanent: bool) -> Limits {
    let Some(disk) = bulk_disk_bytes.map(|it| it as f64 / MIB) else {
        return RESOURCES.map(|(_, limit)| limit);
    };
    let [memory, descriptors, threads, other] = [96.0, 64.0, 16.0, disk / 32.0].map(Limit::Growth);
    // A restarted replica catches up before its first cleanup. If its disk stays full, the recovery fails.
    let log = if is_permanent { disk * 0.75 } else { disk };
    let [log, checkpoint, queues] = [log, 48.0, 128.0 + disk / 64.0].map(Limit::Fixed);
    [memory, descriptors, threads, log, checkpoint, queues, other]
}

type Sample = [f64; RESOURCES.len()];

#[derive(Debug)]
pub(crate) struct Usage {
    duration: Duration,
    next_sample: Duration,
    /// The samples of each node by the quarter of the run. The first quarter is the warm-up.
    samples: Vec<[Vec<Sample>; 4]>,
    /// The CPU time of each process that has run, by its id.
    cpu_seconds: BTreeMap<u32, f64>,
    file: File,
}

impl Usage {
    pub(crate) fn new(site: &Site<'_>, duration: Duration, file: &Path) -> Result<Self> {
        let mut file = File::create(file)?;
        writeln!(file, "second,process,{}", RESOURCES.map(|(name, _)| name).join(","))?;
        let samples = vec![Default::default(); site.nodes.len()];
        Ok(Self {
            duration,
            next_sample: Duration::ZERO,
            samples,
            cpu_seconds: BTreeMap::new(),
            file,
        })
    }

    /// Takes a sample if one is due, and adjusts the ballast of the disks.
    pub(crate) fn sample(&mut self, site: &Site<'_>, elapsed: Duration) -> Result<()> {
        if elapsed < self.next_sample || elapsed >= self.duration {
            return Ok(());
        }
        self.next_sample = elapsed + SAMPLE_INTERVAL_MIN.max(self.duration / SAMPLES_MAX);
        let quarter = (4 * elapsed.as_millis() / self.duration.as_millis()) as usize;
        for (node, samples) in site.nodes.iter().zip(&mut self.samples).filter(|it| it.0.is_up) {
            let sample = measure(node)?;
            disk::adjust_ballast(node.disk.path(), node.log_bytes)?;
            let values = sample.map(|value| format!("{value:.1}")).join(",");
            writeln!(self.file, "{},{},{values}", elapsed.as_secs(), node.name)?;
            samples[quarter].push(sample);
            self.cpu_seconds.insert(node.process.id(), cpu_seconds(node.process.id())?);
        }
        Ok(())
    }

    /// Prints the median of each quarter that has begun.
    pub(crate) fn print(&self, site: &Site<'_>, elapsed: Duration) -> Result<()> {
        println!("\n| process | restarts | {} |", RESOURCES.map(|(name, _)| name).join(" | "));
        println!("| --- | --- |{}", " --- |".repeat(RESOURCES.len()));
        for (node, quarters) in site.nodes.iter().zip(&self.samples) {
            let cells: [String; RESOURCES.len()] = std::array::from_fn(|resource| {
                let medians = quarters.iter().filter_map(|it| percentile(it, resource, 50));
                medians.map(|value| format!("{value:.0}")).collect::<Vec<_>>().join(" ")
            });
            println!("| {} | {} | {} |", node.name, node.restarts, cells.join(" | "));
        }
        let percent = |seconds: f64| 100.0 * seconds / elapsed.as_secs_f64();
        let own = std::process::id();
        println!(
            "\nThe figures are the medians of each quarter of the run. Tiered storage holds {:.0} MiB.\n\
             The servers have used {:.0} % of a core. This program has used {:.0} %, and has {:.0} MiB of memory.\n",
            disk::bytes(&site.archive()) as f64 / MIB,
            percent(self.cpu_seconds.values().sum()),
            percent(cpu_seconds(own)?),
            status_bytes(own, "RssAnon:")? as f64 / MIB
        );
        Ok(())
    }

    /// Compares the last quarter of each process with the second quarter of its role, because masters, leaders and tasks
    /// move among the processes of a role.
    pub(crate) fn check(&self, site: &Site<'_>) -> Result<()> {
        let all = || site.nodes.iter().zip(&self.samples);
        let mut findings = Vec::new();
        for (node, quarters) in all() {
            let of_role = all().filter(|(other, _)| other.role == node.role);
            let early: Vec<Sample> =
                of_role.flat_map(|(_, quarters)| quarters[1].clone()).collect();
            let mut limits = limits(node.bulk_disk_bytes, node.is_permanent);
            // In a short run, no master is warm before the end of the second quarter.
            if let [Limit::Growth(memory), ..] = &mut limits
                && node.role == Role::Replica
                && self.duration / 2 <= MASTER_WARM_UP
            {
                *memory = memory.max(MASTER_WARM_UP_MIB);
            }
            findings.extend(
                excess(limits, &early, &quarters[3])
                    .iter()
                    .map(|it| format!("{}: {it}", node.name)),
            );
        }
        ensure!(findings.is_empty(), "resources do not stay flat:\n  {}", findings.join("\n  "));
        Ok(())
    }
}

/// Describes the resources whose late level is above its limit.
fn excess(limits: Limits, early: &[Sample], late: &[Sample]) -> Vec<String> {
    let findings = RESOURCES.iter().enumerate().filter_map(|(resource, (name, _))| {
        let Some((early, late)) =
            percentile(early, resource, 90).zip(percentile(late, resource, 50))
        else {
            return Some(format!("{name} has no samples; the run is too short"));
        };
        let limit = match limits[resource] {
            Limit::Growth(amount) => early * 1.1 + amount,
            Limit::Fixed(limit) => limit,
        };
        (late > limit)
            .then(|| format!("{name} went from {early:.1} to {late:.1}; the limit is {limit:.1}"))
    });
    findings.collect()
}

fn percentile(samples: &[Sample], resource: usize, percent: usize) -> Option<f64> {
    let mut values: Vec<f64> = samples.iter().map(|sample| sample[resource]).collect();
    values.sort_by(f64::total_cmp);
    values.get(values.len() * percent / 100).copied()
}

fn measure(node: &Node) -> Result<Sample> {
    let id = node.process.id();
    let entries = |folder| fs::read_dir(format!("/proc/{id}/{folder}")).map(|it| it.count() as f64);
    let Contents { log, checkpoint, queues, other, .. } = Contents::of(node.disk.path())?;
    let [memory, log, checkpoint, queues, other] =
        [status_bytes(id, "RssAnon:")?, log, checkpoint, queues, other]
            .map(|bytes| bytes as f64 / MIB);
    Ok([memory, entries("fd")?, entries("task")?, log, checkpoint, queues, other])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lasting_growth_of_any_resource_is_detected_and_a_peak_is_not() {
        let level = [20.0; RESOURCES.len()];
        for (resource, (name, _)) in RESOURCES.iter().enumerate() {
            let mut high = level;
            high[resource] = 70.0;
            assert_eq!(excess(limits(None, true), &[level], &[level, high, level]), [""; 0]);
            let findings = excess(limits(None, true), &[level], &[high, high, level]);
            assert!(findings.len() == 1 && findings[0].starts_with(name), "{findings:?}");
        }
    }
}
