//! Measures flows beside a plain loop and Kafka Streams, and checks the output of each side.
//! `clients/run flow-figures` builds the peers and runs this program. The method is in docs/performance.md.
//! With the first argument `mirrors`, it measures mirrors instead.

mod kafka;
mod mirrors;
mod orders;
mod ours;
mod rows;
mod side;
mod usage;

use std::path::PathBuf;

use anyhow::Result;
use clap::{Parser, ValueEnum};

#[derive(Debug, Parser)]
struct Arguments {
    /// The rows to measure; the default is all of them.
    rows: Vec<Row>,
    /// Use about a tenth of the work. This checks the results, but the JVMs do not become warm.
    #[arg(long)]
    quick: bool,
    /// Do not measure Kafka Streams.
    #[arg(long)]
    without_kafka: bool,
    /// The program `plain-loop`.
    #[arg(long)]
    plain_loop: PathBuf,
    /// The class path of Kafka and of the programs in `clients/kafka`.
    #[arg(long)]
    class_path: String,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Row {
    Steps,
    Javascript,
    Window,
    Join,
    Latency,
    Takeover,
    Idle,
}

pub(crate) fn main(arguments: &[String]) -> Result<()> {
    if arguments.first().is_some_and(|first| first == "mirrors") {
        return crate::parse::<mirrors::Arguments>(&arguments[1..]).measure();
    }
    let arguments = crate::parse::<Arguments>(arguments);
    let rows = if arguments.rows.is_empty() { Row::value_variants() } else { &arguments.rows };
    for row in rows {
        match row {
            Row::Steps => rows::stateless(&arguments, side::Job::Project)?,
            Row::Javascript => rows::stateless(&arguments, side::Job::ProjectInJavascript)?,
            Row::Window => rows::window(&arguments)?,
            Row::Join => rows::join(&arguments)?,
            Row::Latency => rows::latency(&arguments)?,
            Row::Takeover => rows::takeover(&arguments)?,
            Row::Idle => rows::idle(&arguments)?,
        }
    }
    Ok(())
}

impl Arguments {
    /// Scales an amount of work.
    fn size(&self, whole: u64) -> u64 {
        if self.quick { whole / 10 } else { whole }
    }
}
