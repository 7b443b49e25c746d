//! Checks and samples the cluster while the run waits, and injects the faults.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use remoting::clock;

use crate::soak::bulk::{self, Bulk, LOG_SECONDS, RECORD_BYTES};
use crate::soak::faults::{self, Fault};
use crate::soak::full_disk;
use crate::soak::paths::{Path, Run};
use crate::soak::site::{MAIN, Site, command, current_program};
use crate::soak::usage::Usage;

pub(crate) const TICK: Duration = Duration::from_millis(250);
/// After a fault, all replicas must be in sync and all producers must succeed again within this time.
pub(crate) const RECOVERY_MAX: Duration = Duration::from_secs(120);
const REPORT_INTERVAL: Duration = Duration::from_secs(600);
/// A disk fills before the first fault, and again after this many.
const FAULTS_PER_FULL_DISK: u32 = 10;
/// The capacity is measured for this long, after a warm-up.
const CAPACITY_WARM_UP: Duration = Duration::from_secs(3);
const CAPACITY_DURATION: Duration = Duration::from_secs(15);

pub(crate) struct Watch<'a, 'b> {
    pub(crate) site: &'a mut Site<'b>,
    run: &'a Run,
    bulk: Option<&'a Bulk>,
    pub(crate) usage: Usage,
    started: Instant,
    next_report: Duration,
}

impl<'a, 'b> Watch<'a, 'b> {
    pub(crate) fn new(
        site: &'a mut Site<'b>,
        run: &'a Run,
        bulk: Option<&'a Bulk>,
        usage: Usage,
    ) -> Self {
        Self { site, run, bulk, usage, started: clock::instant(), next_report: REPORT_INTERVAL }
    }

    /// Measures the rate at which bulk messages are stored and read, and limits the producers to half of it.
    pub(crate) fn halve_rate(&mut self, bulk: &Bulk, fit_disk: bool) -> Result<()> {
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

    pub(crate) fn inject_faults(
        &mut self,
        seed: u64,
        interval: Duration,
        duration: Duration,
    ) -> Result<()> {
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
            if number % FAULTS_PER_FULL_DISK == 1 {
                self.fill_disk(number / FAULTS_PER_FULL_DISK % 2 == 1).context("the full disk")?;
            }
            self.change_storage(number)?;
            self.inject(number, &fault).with_context(|| format!("fault {number}"))?;
            if self.started.elapsed() >= self.next_report {
                self.next_report += REPORT_INTERVAL;
                self.report()?;
            }
        }
        self.recover()
    }

    /// During every third fault, the topics of Kafka's producers store messages instead of batches.
    fn change_storage(&mut self, fault: u32) -> Result<()> {
        let form = match fault % 3 {
            0 => "batches",
            2 => "messages",
            _ => return Ok(()),
        };
        self.until("a healthy cluster", RECOVERY_MAX, |site| site.health())?;
        for topic in Path::OF_KAFKA.map(Path::topic) {
            let line = format!("topic update {topic} --attribute kafka.storage={form} --yes");
            command(&current_program(), &MAIN, &line, "")?;
        }
        Ok(())
    }

    fn fill_disk(&mut self, deletes: bool) -> Result<()> {
        self.until("a healthy cluster", RECOVERY_MAX, |site| site.health())?;
        let remedy = if deletes { "deletion" } else { "purge" };
        println!("{} full disk, until a {remedy}", clock::rfc3339(clock::now_ms()));
        full_disk::fill_and_recover(self, deletes)?;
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

    pub(crate) fn recover(&mut self) -> Result<()> {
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

    pub(crate) fn until(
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

    pub(crate) fn pause(&mut self, duration: Duration) -> Result<()> {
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

    pub(crate) fn report(&self) -> Result<()> {
        println!("\nAfter {} s:", self.started.elapsed().as_secs());
        self.run.print();
        if let Some(bulk) = self.bulk {
            bulk.print(self.started.elapsed());
        }
        self.usage.print(self.site, self.started.elapsed())
    }
}
