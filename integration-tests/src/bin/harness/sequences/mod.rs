//! Runs random sequences of operations against clusters under light traffic, and compares the results with a model.
//! `cargo run -p integration-tests -- sequences --seeds 1..200`.
//!
//! A new feature adds a row to the table in `kinds.rs`, and a row to the table in `operations/mod.rs`.

mod checks;
mod client;
mod deliveries;
mod kafka;
mod kafka_members;
mod kinds;
mod model;
mod operations;
mod registry;
mod repeats;
mod sequence;
mod setup;
mod site;
mod target;
mod traffic;
mod world;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::builder::PossibleValuesParser;
use clap::{Parser, value_parser};
use remoting::clock;

use crate::sequences::kinds::{FEATURES, KINDS};
use crate::sequences::operations::OPERATIONS;
use crate::sequences::sequence::{History, Settings};

/// Run random sequences of operations under traffic, and compare the results with a model
#[derive(Debug, Parser)]
#[command(name = "sequences")]
struct Arguments {
    /// Seeds and ranges that include their ends, such as 7 or 1..200,305; one random seed if omitted
    #[arg(long, visible_alias = "seed", value_delimiter = ',', value_parser = range)]
    seeds: Vec<RangeInclusive<u64>>,
    /// Number of operations for each seed
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u16).range(..=1000))]
    operations: u16,
    /// Number of seeds that run at the same time
    #[arg(long, default_value_t = 8, value_parser = value_parser!(u8).range(1..=50))]
    parallel: u8,
    /// Use only these topics, features or operations; each of the three lists is restricted only if it is named
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = names())]
    only: Vec<String>,
    /// Never use these topics, features or operations
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = names(), hide_possible_values = true)]
    without: Vec<String>,
    /// Run exactly these operations, in this order
    #[arg(long, value_name = "NAMES", value_delimiter = ',', conflicts_with = "operations", hide_possible_values = true,
        value_parser = PossibleValuesParser::new(OPERATIONS.iter().map(|it| it.name)))]
    script: Vec<String>,
    /// Seconds after which a missing message counts as lost
    #[arg(long, value_name = "SECONDS", default_value_t = 90, value_parser = value_parser!(u64).range(1..=3600))]
    patience: u64,
    /// Folder in which each seed creates the folder for its logs and stores [default: the temporary folder]
    #[arg(long, value_name = "DIR")]
    logs: Option<PathBuf>,
    /// Keep the folders of seeds that pass
    #[arg(long)]
    keep_logs: bool,
}

fn range(text: &str) -> Result<RangeInclusive<u64>> {
    let (first, last) = text.split_once("..").unwrap_or((text, text));
    let range = first.parse()?..=last.parse()?;
    ensure!(!range.is_empty(), "the range has no seed");
    Ok(range)
}

fn names() -> PossibleValuesParser {
    let kinds = KINDS.iter().map(|it| it.name).chain(FEATURES.iter().map(|it| it.0));
    PossibleValuesParser::new(kinds.chain(OPERATIONS.iter().map(|it| it.name)))
}

pub(crate) fn main(arguments: &[String]) -> Result<ExitCode> {
    let Arguments {
        mut seeds,
        operations,
        parallel,
        only,
        without,
        script,
        patience,
        logs,
        keep_logs,
    } = crate::parse(arguments);
    if seeds.is_empty() {
        let seed = u64::from(rand::random::<u32>());
        seeds.push(seed..=seed);
    }
    let operations = if script.is_empty() { operations.into() } else { script.len() };
    let settings =
        Settings { operations, only, without, script, patience: Duration::from_secs(patience) };
    let parent = logs.unwrap_or_else(std::env::temp_dir);
    fs::create_dir_all(&parent).with_context(|| format!("cannot create {}", parent.display()))?;
    let seeds = Mutex::new(seeds.into_iter().flatten());
    let next = || seeds.lock().unwrap_or_else(PoisonError::into_inner).next();
    let work = || -> Result<Vec<Outcome>> {
        std::iter::from_fn(next).map(|seed| run(seed, &settings, &parent, keep_logs)).collect()
    };
    let outcomes = std::thread::scope(|scope| -> Result<Vec<Outcome>> {
        let mut outcomes = Vec::new();
        for thread in Vec::from_iter((0..parallel).map(|_| scope.spawn(work))) {
            outcomes
                .extend(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?);
        }
        Ok(outcomes)
    })?;
    Ok(if summarize(&outcomes) { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

struct Outcome {
    seed: u64,
    history: History,
    has_passed: bool,
}

/// Runs one seed, and prints its result.
fn run(seed: u64, settings: &Settings, parent: &Path, keep_logs: bool) -> Result<Outcome> {
    let folder = tempfile::TempDir::with_prefix_in(format!("sequence-{seed}-"), parent)?.keep();
    let started = clock::instant();
    let mut history = History::default();
    let outcome = sequence::run(seed, settings, &folder, &mut history);
    let operations = Vec::from_iter(history.operations.iter().map(|it| it.0)).join(",");
    let mut text = format!(
        "seed {seed} {} after {} s\n  state: {}\n  operations: {operations}",
        if outcome.is_ok() { "passed" } else { "FAILED" },
        started.elapsed().as_secs(),
        history.kinds.join(",")
    );
    for reason in history.operations.iter().filter_map(|it| it.1.as_ref()) {
        write!(text, "\n  refused: {reason}")?;
    }
    if let Err(error) = &outcome {
        write!(text, "\n  failure: {error:#}")?;
    }
    if outcome.is_err() || keep_logs {
        write!(text, "\n  logs: {}", folder.join("journal.log").display())?;
    } else {
        fs::remove_dir_all(&folder)?;
    }
    println!("{text}");
    Ok(Outcome { seed, history, has_passed: outcome.is_ok() })
}

/// Prints how often each operation ran and was refused. Returns whether all seeds have passed.
fn summarize(outcomes: &[Outcome]) -> bool {
    let mut counts = BTreeMap::<_, (usize, usize)>::new();
    for (name, refusal) in outcomes.iter().flat_map(|it| &it.history.operations) {
        let (runs, refusals) = counts.entry(name).or_default();
        *runs += 1;
        *refusals += usize::from(refusal.is_some());
    }
    println!("\n| operation | runs | refused |\n| --- | --- | --- |");
    counts.iter().for_each(|(name, (runs, refusals))| println!("| {name} | {runs} | {refusals} |"));
    let mut failed = Vec::from_iter(outcomes.iter().filter(|it| !it.has_passed).map(|it| it.seed));
    failed.sort_unstable();
    let messages: u64 = outcomes.iter().map(|it| it.history.acknowledged).sum();
    let count = outcomes.len();
    let passed = outcomes.len() - failed.len();
    println!("\n{passed} of {count} seeds passed, with {messages} acknowledged messages");
    if !failed.is_empty() {
        println!("FAILED: --seeds {}", Vec::from_iter(failed.iter().map(u64::to_string)).join(","));
    }
    failed.is_empty()
}
