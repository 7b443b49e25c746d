//! Loads over Kafka's protocol, on one connection to one server.

use anyhow::Result;
use hdrhistogram::Histogram;
use remoting::clock;

use super::figures::{self, Figures, Output};
use super::{limits, process};

mod connection;
pub(super) mod fetch;
mod group;
pub(super) mod send;

/// The flags that the Kafka benchmarks share.
#[derive(Debug, clap::Args)]
pub(crate) struct Target {
    /// Address of the proxy, as host:port
    #[arg(long, default_value = "127.0.0.1:8081")]
    proxy: String,
    /// Topic name
    #[arg(short, long, default_value = "bench-kafka")]
    topic: String,
    /// Number of partitions to use, and to create if the topic is missing
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(i32).range(1..=1024))]
    partitions: i32,
    /// Also report the total CPU and memory use of these server processes
    #[arg(long, value_name = "PID", value_delimiter = ',')]
    server_pids: Vec<u32>,
    /// Duration of the warm-up load, in seconds or as in 1m30s, before the measurement
    #[arg(long, default_value_t = 2.0, value_name = "DURATION", value_parser = limits::seconds)]
    warmup: f64,
    /// Duration of the measurement, in seconds or as in 1m30s
    #[arg(long, default_value_t = 10.0, value_name = "DURATION", value_parser = limits::seconds)]
    duration: f64,
    /// Stop after this number of records
    #[arg(long, value_name = "N")]
    limit: Option<u64>,
    /// Output format; `json` prints the results as one line of JSON at the end
    #[arg(short, long, value_enum, default_value_t)]
    pub(super) output: Output,
}

struct Tally {
    records: u64,
    bytes: u64,
    latency: Histogram<u64>,
}

impl Target {
    /// Repeats a round of requests for the warm-up and for the measurement.
    fn measure(
        &self,
        workload: String,
        timed: &'static str,
        mut round: impl FnMut(&mut Tally) -> Result<()>,
    ) -> Result<Figures> {
        let mut repeat = |seconds: f64, limit: u64| {
            let mut tally = Tally { records: 0, bytes: 0, latency: figures::histogram() };
            let start = clock::instant();
            while tally.records < limit && start.elapsed().as_secs_f64() < seconds {
                round(&mut tally)?;
            }
            anyhow::Ok((tally, start.elapsed().as_secs_f64()))
        };
        repeat(self.warmup, u64::MAX)?;
        let client = process::own()?;
        let server = process::sum(&self.server_pids)?;
        let (tally, seconds) = repeat(self.duration, self.limit.unwrap_or(u64::MAX))?;
        let server = server.zip(process::sum(&self.server_pids)?);
        let Tally { records: messages, bytes, latency } = tally;
        let figures = Figures { workload, messages, bytes, seconds, timed, ..Figures::default() };
        Ok(figures.complete(&latency, (client, process::own()?), server))
    }
}
