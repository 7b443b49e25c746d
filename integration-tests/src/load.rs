//! A light, continuous load from the official Java client, and the checks that it loses nothing and keeps its order.
//!
//! The body of a message is `{"number":N}`, and its message key is `nN`. `clients/run` lists all flags. Among the flags,
//! `CLIENT=4.9.8` chooses RocketMQ's 4.x client, and any other `NAME=VALUE` sets an environment variable.

#![expect(
    clippy::unwrap_used,
    reason = "only tests use this module, and a failure should fail them"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use crate::cluster::{PATIENCE, Process, wait_until};
use crate::stock;
use tempfile::NamedTempFile;

/// A message that a client has sent, received or failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    pub number: u64,
    pub broker: String,
    pub queue: i32,
    pub offset: i64,
    pub retries: u32,
}

/// Sends numbered messages, and repeats each one until it is acknowledged.
#[derive(Debug)]
pub struct Producer(Process);

impl Producer {
    /// Returns after the first acknowledgement. The flags are `--rate N` (50 a second by default), `--keys N` (message
    /// `M` has the order key `M % N`), `--first N`, `--count N` and `--route-ms N` (1,000 by default).
    pub fn start(nameserver: impl Display, topic: &str, flags: &str) -> Self {
        let producer = Self(start(nameserver, &format!("--topic {topic} {flags}")));
        producer.wait_for(1);
        producer
    }

    /// The acknowledged messages.
    pub fn sent(&self) -> Vec<Entry> {
        entries(&self.0, "sent")
    }

    /// The errors of failed attempts.
    pub fn refused(&self) -> Vec<String> {
        let said = self.0.said();
        said.lines().filter_map(|line| line.strip_prefix("refused ")).map(str::to_owned).collect()
    }

    /// Waits until `count` messages have been acknowledged in total.
    pub fn wait_for(&self, count: usize) {
        wait_until("acknowledged messages", || self.sent().len() >= count);
    }

    /// Waits for `count` more acknowledgements.
    pub fn wait_for_more(&self, count: usize) {
        self.wait_for(self.sent().len() + count);
    }

    /// Stops the producer and returns the acknowledged messages. One more message may have been stored.
    pub fn stop(mut self) -> Vec<Entry> {
        self.0.kill();
        self.0.ended().unwrap();
        self.sent()
    }
}

/// A push consumer. A new group starts at the first message.
#[derive(Debug)]
pub struct Consumer {
    process: Process,
    /// The consumer fails messages only while this file exists.
    failing: NamedTempFile,
}

impl Consumer {
    /// The flags are `--orderly`, `--fail-every N` (fails the numbers that `N` divides, with a retry after one second),
    /// `--retries N` (before a message becomes a dead letter) and `--route-ms N`.
    pub fn start(nameserver: impl Display, topic: &str, group: &str, flags: &str) -> Self {
        let failing = NamedTempFile::new().unwrap();
        let file = failing.path().display();
        let flags = format!("--topic {topic} --group {group} --fail-while {file} {flags}");
        let process = start(nameserver, &flags);
        // The first start builds the client.
        process.line_within(3 * PATIENCE, |line| (line == "ready").then_some(())).unwrap();
        Self { process, failing }
    }

    /// The messages that were consumed successfully, in their order and with duplicates.
    pub fn received(&self) -> Vec<Entry> {
        entries(&self.process, "received")
    }

    /// The failed deliveries.
    pub fn failed(&self) -> Vec<Entry> {
        entries(&self.process, "failed")
    }

    /// Makes the consumer accept all messages from now on.
    pub fn stop_failing(&self) {
        std::fs::remove_file(self.failing.path()).unwrap();
    }

    /// Waits until each of these messages has been consumed. A lost message fails the test.
    pub fn wait_for_all(&self, sent: &[Entry]) {
        let mut missing = numbers(sent);
        let waited = crate::cluster::until("the acknowledged messages", || {
            missing = &missing - &numbers(&self.received());
            missing.is_empty().then_some(())
        });
        assert!(waited.is_ok(), "these acknowledged messages were not consumed: {missing:?}");
    }

    /// Shuts the consumer down, which commits its offsets, and returns the consumed messages.
    pub fn stop(mut self) -> Vec<Entry> {
        self.process.terminate().unwrap();
        self.process.ended().unwrap();
        self.received()
    }
}

pub fn numbers(entries: &[Entry]) -> BTreeSet<u64> {
    entries.iter().map(|entry| entry.number).collect()
}

/// Checks that the first deliveries of each order key arrived in the order of their numbers.
pub fn assert_in_order(received: &[Entry], keys: u64) {
    let mut seen = BTreeSet::new();
    let mut last = BTreeMap::new();
    for entry in received.iter().filter(|entry| seen.insert(entry.number)) {
        let before = last.insert(entry.number % keys, entry.number);
        assert!(before < Some(entry.number), "{entry:?} arrived after message {before:?}");
    }
}

fn start(nameserver: impl Display, flags: &str) -> Process {
    let words = || flags.split_whitespace();
    let version = words().find_map(|word| word.strip_prefix("CLIENT=")).unwrap_or("5.5.0");
    let mut command = stock::client(&["java-steady", version, &nameserver.to_string()]);
    command.args(words().filter(|word| !word.contains('=')));
    command.envs(words().filter_map(|word| word.split_once('=')));
    Process::start(command).unwrap()
}

fn entries(process: &Process, event: &str) -> Vec<Entry> {
    let parse = |line: &str| {
        let mut words = line.strip_prefix(event)?.split_whitespace();
        Some(Entry {
            number: words.next()?.parse().ok()?,
            broker: words.next()?.to_owned(),
            queue: words.next()?.parse().ok()?,
            offset: words.next()?.parse().ok()?,
            retries: words.next()?.parse().ok()?,
        })
    };
    process.said().lines().filter_map(parse).collect()
}
