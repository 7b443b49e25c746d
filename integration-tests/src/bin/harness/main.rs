//! Programs that put FerroMQ under load and faults, or measure it: `cargo run -p integration-tests -- COMMAND [ARGUMENT…]`.
//!
//! They are one program because each link costs build time. The head of each module describes its arguments.

#![expect(clippy::print_stdout, reason = "this is the output of the commands")]

mod background;
mod delivery_figures;
mod event_figures;
mod failover;
mod faults;
mod flow_figures;
mod http;
mod kafka;
mod matrix;
mod operations;
mod order_figures;
mod power;
mod read_figures;
mod relay;
mod retention;
mod scale;
mod sequences;
mod soak;
mod tiering;

use std::process::ExitCode;

use anyhow::{Result, anyhow, bail};

const USAGE: &str = "\
usage: harness COMMAND [ARGUMENT…]; docs/internals/testing.md lists the arguments

  faults            runs three replicas under network and disk faults
  power             cuts the power of brokers and controllers under load
  soak              runs all features for hours under random faults
  sequences         runs random sequences of operations, and compares the results with a model
  matrix            runs the official gRPC clients, and prints a table of results
  relay             records the traffic between RocketMQ's programs as golden files
  failover          measures how long producers wait for a new master
  background        measures sends beside SQL scans, a backup and a flow
  operations        measures lists, metrics, quotas and the HTTP API
  scale             measures a cluster with very many topics, groups or connections
  tiering           measures tiered storage
  retention         measures topics with their own retention
  delivery-figures  measures broadcasting, recorded deliveries and deduplication
  event-figures     measures the delivery of events
  flow-figures      measures flows and mirrors
  order-figures     measures slow consumers of an ordered group
  read-figures      measures the cost of reading a backlog";

fn main() -> Result<ExitCode> {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let Some((command, arguments)) = words.split_first() else { bail!(USAGE) };
    integration_tests::cluster::use_default_log_files();
    match command.as_str() {
        "matrix" => return matrix::main(arguments),
        "power" => return power::main(arguments),
        "retention" => return retention::main(arguments),
        "sequences" => return sequences::main(arguments),
        "soak" => return soak::main(arguments),
        "background" => background::main(arguments)?,
        "delivery-figures" => delivery_figures::main(arguments)?,
        "event-figures" => event_figures::main(arguments).map_err(|error| anyhow!("{error}"))?,
        "failover" => failover::main(arguments)?,
        "faults" => faults::main(arguments)?,
        "flow-figures" => flow_figures::main(arguments)?,
        "operations" => operations::main(arguments)?,
        "order-figures" => order_figures::main(arguments)?,
        "read-figures" => read_figures::main(arguments)?,
        "relay" => relay::run(arguments)?,
        "scale" => scale::main(arguments)?,
        "tiering" => tiering::main(arguments)?,
        _ => bail!(USAGE),
    }
    Ok(ExitCode::SUCCESS)
}

/// Parses the arguments of a command, or prints its help and exits.
fn parse<T: clap::Parser>(arguments: &[String]) -> T {
    let command = T::command().no_binary_name(true);
    let matches = command.get_matches_from(arguments);
    T::from_arg_matches(&matches).unwrap_or_else(|error| error.exit())
}
