//! Has a group of three replicas suffer faults under load. After each, nothing that was acknowledged or read may be gone,
//! and all replicas have to be in sync again, with the same bytes. Faults that are named are tried alone.
//! `cargo run --release -p integration-tests -- faults [ROUNDS] [FAULT…]`

mod clocks;
mod dns;
mod group;
mod hosts;
mod kinds;
mod moves;
mod named;
mod round;
mod slow_disk;

use std::time::Duration;

use anyhow::{Context, Result};

use crate::faults::group::Group;
use crate::faults::kinds::{ALL, Fault};
use crate::faults::round::Round;

pub(crate) fn main(arguments: &[String]) -> Result<()> {
    let mut rounds = 1;
    let mut chosen = Vec::new();
    let mut moves = Vec::new();
    for argument in arguments {
        let names = [&ALL.map(|it| it.0)[..], &moves::ALL.map(|it| it.0)].concat();
        let unknown = || format!("{argument} is none of {}", names.join(", "));
        match (argument.parse(), moves::ALL.into_iter().find(|it| it.0 == *argument)) {
            (Ok(count @ 1_usize..), _) => rounds = count,
            (_, Some(fault)) => moves.push(fault),
            _ => chosen.push(ALL.into_iter().find(|it| it.0 == *argument).with_context(unknown)?),
        }
    }
    if chosen.is_empty() && moves.is_empty() {
        (chosen, moves) = (ALL.to_vec(), moves::ALL.to_vec());
    }
    anyhow::ensure!(
        hosts::isolate()?,
        "this needs `unshare`, `ip`, and user and network namespaces"
    );
    if !chosen.is_empty() {
        run(chosen, rounds)?;
    }
    if !moves.is_empty() {
        moves::run(&moves, rounds)?;
    }
    Ok(())
}

/// Runs each fault of the broker group so many times, and prints a table.
fn run(chosen: Vec<(&'static str, Fault)>, rounds: usize) -> Result<()> {
    let mut group = Group::start()?;
    round::prepare(&group).with_context(|| group.condition())?;
    println!("Seconds are p50 / p99 of {rounds} rounds.\n");
    println!(
        "| fault | failed sends | longest time between successes | the fault lasted | then in sync after |"
    );
    println!("| --- | --- | --- | --- | --- |");
    for (at, (name, fault)) in chosen.into_iter().enumerate() {
        let all: Result<Vec<Round>> = (0..rounds)
            .map(|round| round::run(&mut group, fault, &format!("t-{at}-{round}")))
            .collect();
        let all = all.context(name).with_context(|| group.condition())?;
        let seconds = |of: fn(&Round) -> Duration| {
            let mut times: Vec<Duration> = all.iter().map(of).collect();
            times.sort();
            [50, 99].map(|p| format!("{:.2}", times[rounds * p / 100].as_secs_f64())).join(" / ")
        };
        let failed: usize = all.iter().map(|it| it.failed).sum();
        let times = [seconds(|it| it.pause), seconds(|it| it.lasted), seconds(|it| it.healing)];
        println!("| {name} | {failed} | {} |", times.join(" | "));
    }
    Ok(())
}
