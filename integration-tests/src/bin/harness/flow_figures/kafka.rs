//! Kafka's side: one broker that is also the controller, and the programs in `clients/kafka`.

use std::io::{BufRead as _, BufReader, BufWriter, Write as _};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration_tests::cluster::{Process, until_ok};
use integration_tests::kafka;
use tempfile::TempDir;

use crate::flow_figures::orders::Order;
use crate::flow_figures::side::{Job, QUEUES, Received, Side};

/// Kafka Streams does not report when a pause has taken effect. It polls and commits every 100 ms.
const PAUSE_DELAY: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(crate) struct Kafka {
    workers: Vec<Program>,
    client: Program,
    broker: Process,
    _data: TempDir,
}

/// A JVM that takes commands on its standard input. It is killed when dropped.
#[derive(Debug)]
struct Program {
    child: Child,
    input: BufWriter<ChildStdin>,
    output: BufReader<ChildStdout>,
}

impl Kafka {
    pub(crate) fn start(class_path: &str, job: Job) -> Result<Self> {
        let java = |arguments: &[&str]| kafka::java(class_path, arguments);
        let data = tempfile::tempdir()?;
        let folder = |name: &str| data.path().join(name).display().to_string();
        let kafka::Broker { process: broker, address, .. } =
            kafka::Broker::start(class_path, data.path())?;

        let (name, count) = match job {
            Job::Project | Job::ProjectInJavascript => ("project", 1),
            Job::Window => ("window", 1),
            Job::Join => ("join", 1),
            Job::State => ("state", 2),
        };
        let mut client = Program::start(java(&["Client", &address, name, &QUEUES.to_string()]))?;
        client.ask("flush")?;
        let worker = |index| java(&["Worker", &address, &folder(&format!("worker-{index}")), name]);
        let mut workers = (0..count).map(worker).map(Program::start).collect::<Result<Vec<_>>>()?;
        for worker in &mut workers {
            until_ok("the start of Kafka Streams", || {
                let tasks: u64 = worker.ask("tasks")?.parse()?;
                ensure!(tasks == QUEUES / count, "a worker has {tasks} tasks");
                Ok(())
            })?;
        }
        Ok(Self { workers, client, broker, _data: data })
    }
}

impl Side for Kafka {
    fn name(&self) -> &'static str {
        "Kafka Streams"
    }

    fn processes(&self) -> [u32; 2] {
        [self.workers[0].child.id(), self.broker.id()]
    }

    fn send(&mut self, orders: &[Order]) -> Result<()> {
        for order in orders {
            writeln!(self.client.input, "{} {}", order.customer, order.json())?;
        }
        Ok(self.client.input.flush()?)
    }

    fn flush(&mut self) -> Result<()> {
        self.client.ask("flush").map(drop)
    }

    fn pause(&mut self) -> Result<()> {
        self.workers[0].ask("pause")?;
        std::thread::sleep(PAUSE_DELAY);
        Ok(())
    }

    fn resume(&mut self) -> Result<()> {
        self.workers[0].ask("resume").map(drop)
    }

    fn take(&mut self) -> Result<Vec<Received>> {
        let mut line = self.client.ask("take")?;
        let mut results = Vec::new();
        while let Some((microseconds, body)) = line.split_once(' ') {
            let at = Duration::from_micros(microseconds.parse()?);
            results.push(Received { body: body.to_owned(), at });
            line = self.client.line()?;
        }
        Ok(results)
    }

    fn kill_worker(&mut self) -> Result<Option<u64>> {
        self.workers.pop();
        Ok(None)
    }
}

impl Program {
    fn start(mut command: Command) -> Result<Self> {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let input = BufWriter::new(child.stdin.take().context("no standard input")?);
        let output = BufReader::new(child.stdout.take().context("no standard output")?);
        Ok(Self { child, input, output })
    }

    /// Sends a command and returns the first line of its answer.
    fn ask(&mut self, command: &str) -> Result<String> {
        writeln!(self.input, "{command}")?;
        self.input.flush()?;
        self.line()
    }

    fn line(&mut self) -> Result<String> {
        let mut line = String::new();
        ensure!(self.output.read_line(&mut line)? > 0, "a Java program has ended");
        Ok(line.trim_end().to_owned())
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
