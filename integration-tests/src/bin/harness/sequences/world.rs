//! The sites of one seed with their model, and the steps that move both: traffic and commands.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;
use std::thread::{self, sleep};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration_tests::shell::printed;
use rand::rngs::StdRng;
use remoting::clock;
use serde_json::Value;

use crate::sequences::kinds::Feature;
use crate::sequences::model::{self, Topic};
use crate::sequences::site::Site;
use crate::sequences::target::{Delivery, Target};
use crate::sequences::traffic::{self, Consumer};
use crate::sequences::{kafka, kafka_members, repeats};
use crate::soak::ledger::Violation;

pub(crate) const STEP: Duration = Duration::from_millis(250);
/// The mirror that each site stores, and that copies to this site.
pub(crate) const MIRRORS: [&str; 2] = ["back", "standby"];
/// The longest wait of the retry profile `BACKOFF_RETRY`.
const RULE_RETRY_MAX_MS: i64 = 20_000;

/// An operation that the product has declined with a reason. The sequence continues after it.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Refusal(pub(crate) String);

/// What the clients do while a command runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Clients {
    Stopped,
    Running,
}

#[derive(Debug)]
pub(crate) struct World {
    pub(crate) sites: Vec<Site>,
    /// The site that the clients use.
    pub(crate) active: usize,
    pub(crate) features: Vec<Feature>,
    pub(crate) topics: Vec<Topic>,
    pub(crate) target: Target,
    /// The id of each version that the schema registry has acknowledged.
    pub(crate) schema_ids: Vec<u64>,
    /// The numbers that each replay has delivered.
    pub(crate) replays: BTreeMap<String, Vec<u64>>,
    /// The time at which the clients resume the mirror, if it is paused to make it lag.
    pub(crate) resume_ms: Option<i64>,
    /// Decides only about operations, so that their sequence does not depend on the amount of traffic.
    pub(crate) random: StdRng,
    pub(crate) patience: Duration,
    /// Has every command with its output, and the failed requests of the clients.
    pub(crate) journal: File,
}

impl World {
    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    pub(crate) fn site(&mut self) -> &mut Site {
        &mut self.sites[self.active]
    }

    pub(crate) fn standby(&self) -> Option<usize> {
        self.has(Feature::Standby).then(|| 1 - self.active)
    }

    pub(crate) fn log(&self, text: &str) {
        let line = format!("{} {}\n", clock::rfc3339(clock::now_ms()), text.trim_end());
        let _ = (&self.journal).write_all(line.as_bytes());
    }

    /// Sends messages to each topic.
    pub(crate) fn produce(&mut self, count: usize) {
        for index in (0..self.topics.len()).flat_map(|index| std::iter::repeat_n(index, count)) {
            let topic = &mut self.topics[index];
            let name = topic.kind.name;
            if let Err(error) = traffic::send(&mut self.sites[self.active], topic) {
                self.log(&format!("producer of {name}: {error:#}"));
            }
        }
    }

    pub(crate) fn end_transactions(&mut self, time_ms: i64) {
        for index in 0..self.topics.len() {
            let site = &mut self.sites[self.active];
            let topic = &mut self.topics[index];
            if let Err(error) = traffic::end_transactions(site, topic, time_ms) {
                self.log(&format!("end of a transaction: {error:#}"));
            }
        }
    }

    /// One step of all consumers. Fails if a promise is broken.
    pub(crate) fn consume(&mut self) -> Result<()> {
        self.sites.iter_mut().try_for_each(Site::check_processes)?;
        self.end_transactions(clock::now_ms());
        let mut errors = Vec::new();
        for topic in &mut self.topics {
            let is_kafka = topic.kind.is_kafka();
            let proxies = &mut self.sites[self.active].proxies;
            if let Some(protocol) = topic.kind.member_protocol() {
                errors.extend(kafka_members::consume(proxies, topic, protocol));
            } else if is_kafka && topic.paths[0].is_group() {
                errors.extend(kafka::consume(proxies, topic));
            }
            errors.extend(repeats::send(&mut self.sites[self.active].client, topic, 1).err());
            let Topic { kind, stamps, paths, .. } = topic;
            for path in paths.iter_mut().skip(usize::from(is_kafka)).filter(|path| path.is_group())
            {
                let name = path.name;
                let client = &mut self.sites[self.active].client;
                let failures = Consumer { client, kind, stamps, path }.consume();
                errors.extend(failures.into_iter().map(|it| it.context(format!("group {name}"))));
            }
        }
        for error in errors {
            if error.is::<Violation>() {
                return Err(error);
            }
            self.log(&format!("{error:#}"));
        }
        self.take_deliveries()
    }

    /// Enters the requests of rules into the model.
    pub(crate) fn take_deliveries(&mut self) -> Result<()> {
        while let Ok(delivery) = self.target.deliveries.try_recv() {
            let Delivery { site, rule, number, id, replay, is_accepted } = delivery;
            if let Some(replay) = replay {
                self.replays.entry(replay).or_default().push(number);
                continue;
            }
            self.log(&format!(
                "site {site}, rule {rule}: event {number}, {id}, accepted: {is_accepted}"
            ));
            for Topic { stamps, paths, .. } in &mut self.topics {
                let Some(path) = paths.iter_mut().find(|path| path.name == rule) else { continue };
                let stamp = model::stamp(stamps, number)?;
                let now_ms = clock::now_ms();
                if is_accepted {
                    // The time of the refusal is not known here, so the time of the retry is not checked.
                    path.waiting.remove(&number);
                    path.deliver(stamp, (site, id.clone()), now_ms)
                        .with_context(|| format!("rule {rule}"))?;
                } else {
                    path.waiting.insert(number, now_ms + RULE_RETRY_MAX_MS);
                }
            }
        }
        Ok(())
    }

    /// Runs a command against the active site, and returns its output. Any exit status except 0 is a [`Refusal`].
    pub(crate) fn run(&mut self, clients: Clients, line: &str) -> Result<String> {
        self.run_at(self.active, clients, line)
    }

    pub(crate) fn run_at(&mut self, site: usize, clients: Clients, line: &str) -> Result<String> {
        let shell = self.sites[site].shell();
        let proxy = line.starts_with("mirror").then(|| format!(" --proxy {}", shell.proxy));
        let whole = format!("{line}{}", proxy.unwrap_or_default());
        self.log(&format!("{}$ ferromq {line}", self.sites[site].name));
        let (sender, outputs) = std::sync::mpsc::channel();
        thread::spawn(move || sender.send(shell.run(&whole, "")));
        let started = clock::instant();
        let output = loop {
            if clients == Clients::Running {
                self.produce(1);
                self.consume()?;
                self.resume_mirror(clock::now_ms())?;
            }
            if let Ok(output) = outputs.recv_timeout(3 * STEP) {
                break output;
            }
            ensure!(started.elapsed() < 3 * self.patience, "`{line}` does not end");
        };
        let text = printed(&output);
        self.log(&format!("{}\n{text}", output.status));
        let reason = text.trim_end().lines().last().filter(|_| !text.contains("panicked"));
        let reason = reason.filter(|_| output.status.code().is_some());
        match reason {
            _ if output.status.success() => Ok(text),
            Some(reason) => Err(Refusal(format!("`{line}`: {reason}")).into()),
            None => Err(anyhow::anyhow!("`{line}` has ended with {}: {text}", output.status)),
        }
    }

    /// Runs a command that must not be refused.
    pub(crate) fn must(&mut self, site: usize, line: &str) -> Result<String> {
        self.run_at(site, Clients::Stopped, line).map_err(|error| anyhow::anyhow!("{error:#}"))
    }

    /// Repeats an attempt while the clients are stopped, until it succeeds.
    pub(crate) fn until<T>(
        &mut self,
        what: &str,
        mut attempt: impl FnMut(&mut Self) -> Result<T>,
    ) -> Result<T> {
        let started = clock::instant();
        loop {
            let outcome = attempt(self);
            if outcome.is_ok() || started.elapsed() >= self.patience {
                return outcome
                    .with_context(|| format!("timed out after {:?}: {what}", self.patience));
            }
            sleep(STEP + started.elapsed() / 10);
        }
    }

    /// Stops the copying until [`Self::resume_mirror`] is called with `resume_ms` or a later time.
    pub(crate) fn pause_mirror(&mut self, resume_ms: i64) -> Result<()> {
        let Some(standby) = self.standby() else { return Ok(()) };
        self.must(standby, &format!("mirror pause {}", MIRRORS[standby]))?;
        self.resume_ms = Some(resume_ms);
        Ok(())
    }

    pub(crate) fn resume_mirror(&mut self, time_ms: i64) -> Result<()> {
        let is_due = self.resume_ms.take_if(|resume_ms| *resume_ms <= time_ms).is_some();
        if let Some(standby) = self.standby().filter(|_| is_due) {
            let request = format!("POST /v1/mirrors/{}/resume", MIRRORS[standby]);
            self.sites[standby].http(&request, &Value::Null)?;
            self.log(&request);
        }
        Ok(())
    }
}
