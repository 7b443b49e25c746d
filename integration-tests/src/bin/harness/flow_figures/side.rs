//! The operations that the rows need from FerroMQ and from Kafka Streams.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Result, ensure};
use remoting::clock;

use crate::flow_figures::orders::Order;

/// The queues or partitions of each topic. An order goes to the queue `customer % QUEUES`.
pub(crate) const QUEUES: u64 = 4;
const RESULTS_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Job {
    Project,
    ProjectInJavascript,
    Window,
    /// Pairs each unpaid order with the same customer's paid orders of the next second.
    Join,
    /// Keeps each customer's last order. Two workers share this job.
    State,
}

/// A message of the output, and the time since 1970 at which a consumer received it.
#[derive(Debug)]
pub(crate) struct Received {
    pub(crate) body: String,
    pub(crate) at: Duration,
}

/// A broker with workers that run one job exactly once, a producer and a consumer. A worker is a proxy or an instance
/// of a Kafka Streams application.
pub(crate) trait Side {
    fn name(&self) -> &'static str;

    /// The process ids of the first worker and of the broker.
    fn processes(&self) -> [u32; 2];

    /// Sends orders. They may be stored only after [`Self::flush`].
    fn send(&mut self, orders: &[Order]) -> Result<()>;

    fn flush(&mut self) -> Result<()>;

    /// Returns when the workers have stopped processing.
    fn pause(&mut self) -> Result<()>;

    fn resume(&mut self) -> Result<()>;

    /// Returns the output that has arrived since the last call.
    fn take(&mut self) -> Result<Vec<Received>>;

    /// Kills a worker that has at least half of the state. Returns the size of its state if the worker reports it.
    fn kill_worker(&mut self) -> Result<Option<u64>>;

    /// Waits for at least `count` results, and calls `meanwhile` about every 20 ms.
    fn wait_for(&mut self, count: usize, meanwhile: &mut dyn FnMut()) -> Result<Vec<Received>> {
        let started = clock::instant();
        let mut results = Vec::new();
        while results.len() < count {
            let name = self.name();
            let found = results.len();
            ensure!(started.elapsed() < RESULTS_TIMEOUT, "{name} wrote {found} of {count} results");
            sleep(Duration::from_millis(20));
            meanwhile();
            results.extend(self.take()?);
        }
        Ok(results)
    }
}

pub(crate) fn now() -> Duration {
    Duration::from_nanos(clock::now_ns())
}

pub(crate) fn bodies(results: &[Received]) -> impl Iterator<Item = &str> {
    results.iter().map(|result| &*result.body)
}
