//! Measures a cluster at its stated limits: `scale cluster TOPICS GROUPS` and `scale connections COUNT [GRPC_COUNT]`.
//!
//! Each step checks its result. Run a size and a tenth of it to see whether time and memory grow in proportion.

mod connections;
mod replicated;

use std::time::Duration;

use anyhow::{Result, bail};
use integration_tests::cluster::{Process, cpu_seconds, status_bytes};
use remoting::clock;

/// The time over which the CPU use of idle processes is measured. It includes one periodic registration.
const IDLE: Duration = Duration::from_secs(30);

pub(crate) fn main(arguments: &[String]) -> Result<()> {
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["cluster", topics, groups] => replicated::measure(topics.parse()?, groups.parse()?),
        ["connections", count] => connections::measure(count.parse()?, count.parse()?),
        ["connections", count, grpc] => connections::measure(count.parse()?, grpc.parse()?),
        _ => bail!("usage: scale cluster TOPICS GROUPS, or scale connections COUNT [GRPC_COUNT]"),
    }
}

fn timed<T>(step: &str, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let started = clock::instant();
    let outcome = work().map_err(|error| error.context(step.to_owned()))?;
    println!("{step}: {:.2} s", started.elapsed().as_secs_f64());
    Ok(outcome)
}

/// Prints the CPU use and the memory of processes that receive no requests.
fn report_idle(processes: &[(&str, &Process)]) -> Result<()> {
    let before: Vec<f64> =
        processes.iter().map(|it| cpu_seconds(it.1.id())).collect::<Result<_>>()?;
    std::thread::sleep(IDLE);
    for ((name, process), before) in processes.iter().zip(before) {
        let percent = (cpu_seconds(process.id())? - before) / IDLE.as_secs_f64() * 100.0;
        let mib = |field| status_bytes(process.id(), field).map(|bytes| bytes >> 20);
        println!(
            "idle {name}: {percent:.1} % of a core; {} MiB of anonymous memory; peak RSS {} MiB",
            mib("RssAnon:")?,
            mib("VmHWM:")?
        );
    }
    Ok(())
}
