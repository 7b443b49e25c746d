//! Cuts the power of brokers and controllers under load. After each cut, every acknowledged message that survived on
//! any machine must be readable, every batch and group append must be whole or absent, the brokers must accept
//! messages again, and all logs must be equal.
//! `cargo run -p integration-tests -- power [COUNT] [SEED]`, as root.

mod group;
mod load;
mod logs;
mod plan;
mod round;

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Result, ensure};
use clap::{Parser, ValueEnum as _, value_parser};
use integration_tests::image::{self, FileSystem, Scratch};
use remoting::clock;

use crate::power::group::Group;
use crate::power::plan::{Flush, Roles, Round, Setup};
use crate::power::round::Figures;

/// A group is replaced after so many rounds, which keeps its log short and spreads the work evenly.
const ROUNDS_PER_GROUP_MAX: usize = 7;

/// Cut the power of brokers and controllers under load, and check that no surviving message is lost
#[derive(Debug, Parser)]
#[command(name = "power")]
struct Arguments {
    /// Number of power cuts; 252 cover every setup, subset of machines and order of return
    #[arg(default_value_t = 42, value_parser = value_parser!(u32).range(1..=100_000))]
    count: u32,
    /// Seed of the plan; random if omitted
    seed: Option<u64>,
    /// Number of broker groups that run at the same time
    #[arg(long, default_value_t = 6, value_parser = value_parser!(u16).range(1..=32))]
    groups: u16,
    /// File system of the disk images
    #[arg(long, value_enum, default_value_t = FileSystem::Ext4)]
    file_system: FileSystem,
    /// Test only these roles
    #[arg(long, value_enum, value_delimiter = ',')]
    roles: Vec<Roles>,
    /// Test only this flush mode
    #[arg(long, value_enum)]
    flush: Option<Flush>,
    /// Run only these rounds of the plan
    #[arg(long, value_name = "ROUND", value_delimiter = ',')]
    only: Vec<usize>,
    /// Save the whole output of the processes of failed rounds here, instead of printing its last lines
    #[arg(long, value_name = "DIR")]
    logs: Option<PathBuf>,
    /// Print every round that passes
    #[arg(long, short)]
    verbose: bool,
}

/// A round, with its figures if it passed.
type Outcome<'a> = (&'a Round, Option<Figures>);

pub(crate) fn main(arguments: &[String]) -> Result<ExitCode> {
    let arguments = crate::parse::<Arguments>(arguments);
    image::run_isolated(&[], |scratch| run(&arguments, scratch))
}

/// Runs the plan and returns whether every round passed.
fn run(arguments: &Arguments, scratch: &Scratch) -> Result<bool> {
    let started = clock::instant();
    let seed = arguments.seed.unwrap_or_else(rand::random);
    let setups = arguments.setups();
    let mut rounds = plan::rounds(&setups, arguments.count as usize, seed);
    rounds.retain(|round| arguments.only.is_empty() || arguments.only.contains(&round.number));
    ensure!(!rounds.is_empty(), "--only names no round between 1 and {}", arguments.count);
    println!("{} power cuts on {:?}, seed {seed}", rounds.len(), arguments.file_system);
    // Rounds with controllers take longest, so they come first.
    rounds.sort_by_key(|round| std::cmp::Reverse(round.setup));
    let length = rounds.len().div_ceil(arguments.groups.into()).min(ROUNDS_PER_GROUP_MAX);
    let by_setup = rounds.chunk_by(|a, b| a.setup == b.setup);
    let batches: Vec<&[Round]> = by_setup.flat_map(|rounds| rounds.chunks(length)).collect();
    let next = AtomicUsize::new(0);
    let work = |slot| {
        let taken = std::iter::from_fn(|| batches.get(next.fetch_add(1, Ordering::Relaxed)));
        taken.flat_map(|batch| run_batch(arguments, scratch, slot, batch)).collect::<Vec<_>>()
    };
    let outcomes: Vec<Outcome<'_>> = std::thread::scope(|scope| {
        let workers: Vec<_> =
            (0..arguments.groups).map(|slot| scope.spawn(move || work(slot))).collect();
        workers.into_iter().flat_map(|it| it.join().expect("a worker panicked")).collect()
    });
    print_summary(&setups, &outcomes);
    let failed = outcomes.iter().filter(|(_, figures)| figures.is_none()).count();
    let seconds = started.elapsed().as_secs();
    println!("\n{failed} of {} rounds failed in {seconds} s; seed {seed}", outcomes.len());
    Ok(failed == 0)
}

/// Runs rounds of one setup on one group. A group that fails a round is replaced.
fn run_batch<'a>(
    arguments: &Arguments,
    scratch: &Scratch,
    slot: u16,
    rounds: &'a [Round],
) -> Vec<Outcome<'a>> {
    let mut running: Option<Group> = None;
    let mut attempt = |round: &Round| -> Result<Figures> {
        let start = || Group::start(scratch, arguments.file_system, round.setup, slot);
        let mut group = running.take().map_or_else(start, Ok)?;
        let figures = round::run(&mut group, round).map_err(|error| {
            anyhow::anyhow!("{error:#}\n{}", describe(arguments, round, &mut group))
        })?;
        running = Some(group);
        Ok(figures)
    };
    let mut outcomes = Vec::new();
    for round in rounds {
        let started = clock::instant();
        let figures = attempt(round).inspect_err(|error| println!("FAILED {round}\n  {error:#}"));
        if figures.is_ok() && arguments.verbose {
            println!("passed in {:.1} s: {round}", started.elapsed().as_secs_f64());
        }
        outcomes.push((round, figures.ok()));
    }
    outcomes
}

/// The last lines of each process of a failed round, or the folder that has all of their output.
fn describe(arguments: &Arguments, round: &Round, group: &mut Group) -> String {
    let mut nodes = group.nodes(&[0, 1, 2], true);
    if let Some(logs) = &arguments.logs {
        let folder = logs.join(format!("round-{}", round.number));
        let saved = std::fs::create_dir_all(&folder).and_then(|()| {
            nodes.iter().try_for_each(|it| std::fs::write(folder.join(&it.name), it.output()))
        });
        return match saved {
            Ok(()) => format!("  the output of the processes is in {}", folder.display()),
            Err(error) => format!("  cannot write to {}: {error}", folder.display()),
        };
    }
    nodes.iter_mut().map(|it| format!("{}: {}\n", it.name, it.process.condition())).collect()
}

fn print_summary(setups: &[Setup], outcomes: &[Outcome<'_>]) {
    println!(
        "\n| setup | cuts | failed | acknowledged | batches and groups | unflushed copies dropped \
         | acknowledged, but on no disk | seconds until writable, p50 / max |"
    );
    println!("| --- | --- | --- | --- | --- | --- | --- | --- |");
    for setup in setups {
        let of_setup: Vec<_> = outcomes.iter().filter(|it| it.0.setup == *setup).collect();
        let passed: Vec<&Figures> = of_setup.iter().filter_map(|it| it.1.as_ref()).collect();
        let sum = |of: fn(&Figures) -> usize| passed.iter().map(|it| of(it)).sum::<usize>();
        let mut times: Vec<_> = passed.iter().map(|it| it.writable_after).collect();
        times.sort();
        let times = [times.get(times.len() / 2), times.last()]
            .map(|time| time.map_or_else(|| "-".into(), |it| format!("{:.1}", it.as_secs_f64())));
        println!(
            "| {setup} | {} | {} | {} | {} | {} | {} | {} |",
            of_setup.len(),
            of_setup.len() - passed.len(),
            sum(|it| it.acknowledged),
            sum(|it| it.groups),
            sum(|it| it.copies_dropped),
            sum(|it| it.on_no_disk),
            times.join(" / ")
        );
    }
}

impl Arguments {
    fn setups(&self) -> Vec<Setup> {
        let all = Roles::value_variants().iter().flat_map(|roles| {
            Flush::value_variants().iter().map(|flush| Setup { roles: *roles, flush: *flush })
        });
        all.filter(|setup| self.roles.is_empty() || self.roles.contains(&setup.roles))
            .filter(|setup| self.flush.is_none_or(|flush| flush == setup.flush))
            .collect()
    }
}
