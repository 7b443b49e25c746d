//! Has a group of three replicas suffer faults under load. After each, nothing that was acknowledged or read may be gone,
//! and all replicas have to be in sync again, with the same bytes. Faults that are named are tried alone.
//! `cargo run --release -p integration-tests --bin faults -- [ROUNDS] [FAULT…]`
#![expect(clippy::print_stdout, reason = "this is what the command says")]

mod faults;
mod group;
mod hosts;
mod round;

use std::time::Duration;

use anyhow::{Context, Result};

use crate::faults::ALL;
use crate::group::Group;
use crate::round::Round;

fn main() -> Result<()> {
    let (mut rounds, mut chosen) = (1, Vec::new());
    for argument in std::env::args().skip(1) {
        let unknown = || format!("{argument} is none of {}", ALL.map(|it| it.0).join(", "));
        match argument.parse() {
            Ok(count @ 1_usize..) => rounds = count,
            _ => chosen.push(ALL.into_iter().find(|it| it.0 == argument).with_context(unknown)?),
        }
    }
    if !hosts::isolate()? {
        println!("skipped: this needs `unshare`, `ip`, and user and network namespaces");
        return Ok(());
    }
    let mut group = Group::start()?;
    round::prepare(&group).with_context(|| group.condition())?;
    println!("Seconds are p50 / p99 of {rounds} rounds.\n");
    println!(
        "| fault | failed sends | longest time between successes | the fault lasted | then in sync after |"
    );
    println!("| --- | --- | --- | --- | --- |");
    let chosen = if chosen.is_empty() { ALL.to_vec() } else { chosen };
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
