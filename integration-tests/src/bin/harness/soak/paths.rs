//! The paths that messages take, with a ledger for each, and the state that producers and consumers share.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use remoting::clock;
use serde::{Deserialize, Serialize};

use crate::soak::ledger::{Ledger, Promise, Stamp};

/// Each path has this many producers. A producer of `orders` writes to the queue with its number.
pub(crate) const PRODUCERS: usize = 2;
/// With tiered storage, the reader of the archive stays this far behind, which is longer than the local retention.
const ARCHIVE_LAG_MS: i64 = 150_000;
/// An acknowledged message that takes longer is lost.
pub(crate) const DEADLINE_MS: i64 = 300_000;
const PADDING_BYTES: usize = 4000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Path {
    Plain,
    Archive,
    Rule,
    Flow,
    Mirror,
    Pop,
    Fifo,
    Push,
    PushFifo,
    Timer,
    Transaction,
    Kafka,
    KafkaTransaction,
}

impl Path {
    /// The paths that begin with a send to the topic `orders`.
    pub(crate) const OF_ORDERS: [Self; 5] =
        [Self::Plain, Self::Archive, Self::Rule, Self::Flow, Self::Mirror];
    /// The paths that the SDK writes and reads through the proxies.
    pub(crate) const OF_SDK: [Self; 6] =
        [Self::Pop, Self::Fifo, Self::Push, Self::PushFifo, Self::Timer, Self::Transaction];
    pub(crate) const OF_KAFKA: [Self; 2] = [Self::Kafka, Self::KafkaTransaction];

    /// The topic at the end of the path. Its consumer group has the same name.
    pub(crate) fn topic(self) -> &'static str {
        match self {
            Self::Plain | Self::Archive | Self::Mirror => "orders",
            Self::Rule => "forwarded",
            Self::Flow => "counted",
            Self::Pop => "jobs",
            Self::Fifo => "steps",
            Self::Push => "tasks",
            Self::PushFifo => "stages",
            Self::Timer => "reminders",
            Self::Transaction => "payments",
            Self::Kafka => "records",
            Self::KafkaTransaction => "transfers",
        }
    }

    /// The path whose producers feed this one.
    fn source(self) -> Self {
        if Self::OF_ORDERS.contains(&self) { Self::Plain } else { self }
    }

    /// The SDK repeats a call on another proxy, so none of its paths is exactly once.
    fn promise(self) -> Promise {
        Promise {
            ordered: !matches!(self, Self::Pop | Self::Push | Self::Timer | Self::Transaction),
            exactly_once: self != Self::Rule && !Self::OF_SDK.contains(&self),
            deadline_ms: DEADLINE_MS + if self == Self::Archive { ARCHIVE_LAG_MS } else { 0 },
        }
    }
}

/// The body of every message.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Body {
    source: Path,
    pub(crate) producer: usize,
    pub(crate) stamp: Stamp,
    /// The flow sets this to the number of messages that it has seen from the producer.
    pub(crate) count: Option<u64>,
    padding: String,
}

impl Body {
    pub(crate) fn new(source: Path, producer: usize, stamp: Stamp) -> Self {
        Self { source, producer, stamp, count: None, padding: padding(stamp) }
    }

    pub(crate) fn read(bytes: &[u8]) -> Result<Self> {
        let start = || String::from_utf8_lossy(&bytes[..bytes.len().min(200)]).into_owned();
        let body: Self = serde_json::from_slice(bytes).with_context(start)?;
        ensure!(body.padding == padding(body.stamp), "a body is damaged: {}", start());
        Ok(body)
    }

    pub(crate) fn bytes(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a body is valid JSON")
    }
}

fn padding(stamp: Stamp) -> String {
    format!("{:010}", stamp.number).repeat(PADDING_BYTES / 10)
}

type Ledgers = BTreeMap<(Path, usize), Ledger>;

/// The state of a run that all threads share.
#[derive(Debug)]
pub(crate) struct Run {
    ledgers: Mutex<Ledgers>,
    failure: OnceLock<String>,
    /// Failed requests, which are expected during faults and explain a failed run.
    errors: File,
    /// The time between two messages of a producer of `orders`.
    pub(crate) pause: Duration,
    /// No delayed message is due later.
    pub(crate) end_ms: i64,
    /// The reader of the archive stays this far behind.
    pub(crate) archive_lag_ms: i64,
    pub(crate) is_sending: AtomicBool,
    /// The log of every replica begins at this position or later.
    pub(crate) local_log_start: AtomicU64,
    /// Messages that were read when no replica had them on its disk.
    pub(crate) archive_reads: AtomicU64,
    pub(crate) refused_sends: AtomicU64,
}

impl Run {
    pub(crate) fn new(
        errors: File,
        pause: Duration,
        end_ms: i64,
        has_tiered_storage: bool,
    ) -> Self {
        let paths = Path::OF_ORDERS.into_iter().chain(Path::OF_SDK).chain(Path::OF_KAFKA);
        let ledgers = paths.flat_map(|path| {
            (0..PRODUCERS).map(move |producer| ((path, producer), Ledger::new(path.promise())))
        });
        Self {
            ledgers: Mutex::new(ledgers.collect()),
            failure: OnceLock::new(),
            errors,
            pause,
            end_ms,
            archive_lag_ms: if has_tiered_storage { ARCHIVE_LAG_MS } else { 0 },
            is_sending: AtomicBool::new(true),
            local_log_start: AtomicU64::new(0),
            archive_reads: AtomicU64::new(0),
            refused_sends: AtomicU64::new(0),
        }
    }

    pub(crate) fn is_sending(&self) -> bool {
        self.is_sending.load(Ordering::SeqCst)
    }

    pub(crate) fn send(&self, body: &Body) {
        self.on_all_paths(body, Ledger::send);
    }

    pub(crate) fn acknowledge(&self, body: &Body) {
        self.on_all_paths(body, Ledger::acknowledge);
    }

    fn on_all_paths(&self, body: &Body, record: fn(&mut Ledger, Stamp)) {
        for ((path, producer), ledger) in self.ledgers().iter_mut() {
            if (path.source(), *producer) == (body.source, body.producer) {
                record(ledger, body.stamp);
            }
        }
    }

    pub(crate) fn arrive(&self, path: Path, body: &Body) -> Result<()> {
        ensure!(body.source == path.source(), "a message of {:?} arrived", body.source);
        let mut ledgers = self.ledgers();
        let ledger = ledgers.get_mut(&(path, body.producer)).context("an unknown producer")?;
        let outcome = ledger.arrive(body.stamp, clock::now_ms());
        outcome.with_context(|| format!("producer {}", body.producer))
    }

    /// Fails the run. Only the first failure is kept.
    pub(crate) fn fail(&self, text: String) {
        let _ = self.failure.set(text);
    }

    pub(crate) fn log_error(&self, client: &str, error: &anyhow::Error) {
        let line = format!("{} {client}: {error:#}\n", clock::rfc3339(clock::now_ms()));
        let _ = (&self.errors).write_all(line.as_bytes());
    }

    /// Returns the first broken promise.
    pub(crate) fn check(&self) -> Result<()> {
        if let Some(failure) = self.failure.get() {
            bail!("{failure}");
        }
        self.ledgers().iter_mut().try_for_each(|((path, producer), ledger)| {
            ledger.expire(clock::now_ms()).with_context(|| format!("{path:?}: producer {producer}"))
        })
    }

    /// The number of acknowledged messages that have not arrived yet.
    pub(crate) fn owed(&self) -> usize {
        self.ledgers().values().map(Ledger::owed).sum()
    }

    /// The number of acknowledged sends of each producer on each path.
    pub(crate) fn acknowledged(&self) -> BTreeMap<(Path, usize), u64> {
        self.ledgers().iter().map(|(key, ledger)| (*key, ledger.counts.acknowledged)).collect()
    }

    pub(crate) fn print(&self) {
        println!(
            "\n| path | sent | acknowledged | rolled back | arrived | duplicates | not arrived yet | longest delay, s |"
        );
        println!("| --- | --- | --- | --- | --- | --- | --- | --- |");
        let ledgers = self.ledgers();
        let ledgers: Vec<_> = ledgers.iter().collect();
        for of_path in ledgers.chunks(PRODUCERS) {
            let sum = |of: fn(&Ledger) -> u64| of_path.iter().map(|it| of(it.1)).sum::<u64>();
            let delays = of_path.iter().map(|it| it.1.counts.longest_delay_ms);
            println!(
                "| {:?} | {} | {} | {} | {} | {} | {} | {:.1} |",
                of_path[0].0.0,
                sum(|it| it.counts.sent),
                sum(|it| it.counts.acknowledged),
                sum(|it| it.counts.rolled_back),
                sum(|it| it.counts.arrived),
                sum(|it| it.counts.duplicates),
                sum(|it| it.owed() as u64),
                delays.fold(0, i64::max) as f64 / 1000.0
            );
        }
        println!(
            "\n{} messages were read from tiered storage, and {} sends without a permission were refused.",
            self.archive_reads.load(Ordering::Relaxed),
            self.refused_sends.load(Ordering::Relaxed)
        );
    }

    fn ledgers(&self) -> MutexGuard<'_, Ledgers> {
        self.ledgers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
