//! FerroMQ's side: a nameserver, a broker and proxies, each in its own process and with default settings.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration_tests::cluster::{self, Process, until_ok};
use integration_tests::queues::{self, Reader};
use integration_tests::wire::Wire;
use integration_tests::{ask, scrape};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::flow_figures::orders::Order;
use crate::flow_figures::side::{self, Job, QUEUES, Received, Side};

const BATCH_MESSAGES: usize = 256;
const POLL: Duration = Duration::from_secs(15);

const PROJECT: &str = r#"export default ({data}) => data.status !== "paid" ? null : {data: {id: data.orderId,
  customer: data.customer.id, country: data.customer.country, total: data.total, currency: data.currency, at: data.at}};"#;
const REMEMBER: &str = "export function onEvent({data}, key) {
  const previous = key.state?.orderId ?? -1;
  key.state = data;
  return {data: {id: data.orderId, previous}};
}";

#[derive(Debug)]
pub(crate) struct Ours {
    proxies: Vec<(Process, SocketAddr)>,
    broker: (Process, SocketAddr),
    _nameserver: Process,
    pub(crate) wire: Wire,
    results: Receiver<Received>,
    data: TempDir,
}

impl Ours {
    /// Starts a cluster in which the flow `job` reads the topic `in` and writes the topic `out`.
    pub(crate) fn start(job: Job) -> Result<Self> {
        let proxies = if job == Job::State { 2 } else { 1 };
        let mut ours = Self::without_flows(proxies)?;
        ours.wire.ask(&ask::topic("in", QUEUES as i32))?;
        ours.apply(&[definition(job, "job", "in")])?;
        until_ok("the start of the flow", || {
            let status = ours.status()?;
            let tasks = status["tasks"].as_array().context("the status has no tasks")?;
            let owners: BTreeSet<_> = tasks.iter().map(|task| task["proxy"].as_str()).collect();
            let is_shared = status["state"] == "running" && owners.len() == proxies;
            ensure!(is_shared && status["exactlyOnce"] == true, "{status}");
            Ok(())
        })?;
        Ok(ours)
    }

    /// Starts a cluster with a consumer of the topic `out`.
    pub(crate) fn without_flows(proxies: usize) -> Result<Self> {
        let data = tempfile::tempdir()?;
        let without_http = [("httpPort", "off")];
        let (_nameserver, nameserver) =
            cluster::nameserver_with(&data.path().join("nameserver"), &without_http)?;
        let settings = [without_http[0], cluster::ASYNC_FLUSH];
        let broker =
            cluster::broker(&data.path().join("broker"), &nameserver.to_string(), &settings)?;
        let proxies = (0..proxies).map(|_| cluster::proxy(nameserver, &[("httpPort", "0")]));
        let proxies = proxies.collect::<Result<_>>()?;
        let mut wire = Wire::connect(broker.1)?;
        wire.ask(&ask::topic("out", QUEUES as i32))?;
        ask::make_group(&mut wire, queues::GROUP)?;
        let (sender, results) = mpsc::channel();
        for queue in 0..QUEUES as i32 {
            let wire = Wire::connect(broker.1)?;
            let sender = sender.clone();
            std::thread::spawn(move || consume(wire, queue, &sender));
        }
        Ok(Self { proxies, broker, _nameserver, wire, results, data })
    }

    pub(crate) fn apply(&self, flows: &[Value]) -> Result<()> {
        let file = self.data.path().join("flows.json");
        std::fs::write(&file, json!({"flows": flows}).to_string())?;
        self.command(&["apply", "-f", &file.display().to_string()]).map(drop)
    }

    fn status(&self) -> Result<Value> {
        let shown = self.command(&["flow", "show", "job", "-o", "json"])?;
        Ok(serde_json::from_slice::<Value>(&shown)?["status"].take())
    }

    fn command(&self, arguments: &[&str]) -> Result<Vec<u8>> {
        let mut command = cluster::ferromq();
        command.args(arguments).args(["--proxy", &self.proxies[0].1.to_string()]);
        let output = command.env("FERROMQ_CONTEXTS", "/nonexistent").output()?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "ferromq {}: {error}", arguments.join(" "));
        Ok(output.stdout)
    }

    fn metric(&self, proxy: usize, name: &str) -> Result<f64> {
        let metrics = scrape::get(scrape::port(&self.proxies[proxy].0)?, "/metrics")?;
        scrape::value(&metrics, &[name])
            .with_context(|| format!("the proxy does not report {name}"))
    }
}

impl Side for Ours {
    fn name(&self) -> &'static str {
        "FerroMQ"
    }

    fn processes(&self) -> [u32; 2] {
        [self.proxies[0].0.id(), self.broker.0.id()]
    }

    fn send(&mut self, orders: &[Order]) -> Result<()> {
        for orders in orders.chunks(BATCH_MESSAGES * QUEUES as usize) {
            for queue in 0..QUEUES {
                let of_queue = orders.iter().filter(|order| order.customer % QUEUES == queue);
                let bodies: Vec<String> = of_queue.map(|order| order.json()).collect();
                if !bodies.is_empty() {
                    queues::send(&mut self.wire, "in", queue as i32, &bodies)?;
                }
            }
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<()> {
        Ok(())
    }

    fn pause(&mut self) -> Result<()> {
        self.command(&["flow", "pause", "job"])?;
        until_ok("the pause", || {
            ensure!(self.metric(0, "ferromq_flow_tasks")? == 0.0, "tasks are still running");
            Ok(())
        })
    }

    fn resume(&mut self) -> Result<()> {
        self.command(&["flow", "resume", "job"]).map(drop)
    }

    fn take(&mut self) -> Result<Vec<Received>> {
        Ok(self.results.try_iter().collect())
    }

    fn kill_worker(&mut self) -> Result<Option<u64>> {
        let name = "ferromq_flow_state_bytes";
        let sizes = [self.metric(0, name)?, self.metric(1, name)?];
        let larger = usize::from(sizes[1] > sizes[0]);
        self.proxies.remove(larger);
        Ok(Some(sizes[larger] as u64))
    }
}

/// A flow from the topic `source` to the topic `out`.
pub(crate) fn definition(job: Job, name: &str, source: &str) -> Value {
    let steps = match job {
        Job::Project => json!([
            {"filter": {"pattern": {"data": {"status": ["paid"]}}}},
            {"map": {"id": "$.data.orderId", "customer": "$.data.customer.id", "country": "$.data.customer.country",
                "total": "$.data.total", "currency": "$.data.currency", "at": "$.data.at"}},
        ]),
        Job::ProjectInJavascript => json!([{"js": PROJECT}]),
        Job::Window => json!([
            {"window": {"key": "$.data.customer.id", "size": "10s", "fields": {"sum": {"sum": "$.data.total"}}}},
        ]),
        // Like the class `Order` of the other side, the first step keeps only the fields that the jobs use.
        Job::Join => json!([
            {"map": {"orderId": "$.data.orderId", "status": "$.data.status", "total": "$.data.total", "at": "$.data.at",
                "customer": {"id": "$.data.customer.id", "country": "$.data.customer.country"}, "currency": "$.data.currency"}},
            {"join": {"left": {"when": {"pattern": {"data": {"status": ["created"]}}}, "key": "$.data.customer.id"},
                "right": {"key": "$.data.customer.id"}, "within": {"after": "1s"}, "into": "$.data.next", "onMissing": "drop"}},
            {"map": {"id": "$.data.next.orderId", "previous": "$.data.orderId"}},
        ]),
        Job::State => json!([{"state": {"key": "$.data.customer.id", "js": REMEMBER}}]),
    };
    let mut flow = json!({"name": name, "steps": steps,
        "source": {"type": "rocketmq", "config": {"topic": source, "start": "earliest"}},
        "targets": [{"name": "out", "type": "rocketmq", "config": {"topic": "out"}}]});
    if matches!(job, Job::Window | Job::Join) {
        // As in Kafka Streams, a window then stays open between the rounds.
        flow["time"] = json!({"path": "$.data.at", "lateness": "0s", "idle": "1h"});
    }
    flow
}

/// Reads a queue with long polls until the broker ends.
fn consume(mut wire: Wire, queue: i32, results: &Sender<Received>) -> Result<()> {
    let mut reader = Reader::new("out", queue);
    loop {
        reader.pull(&mut wire, POLL, |record| {
            let body = String::from_utf8_lossy(record.body).into_owned();
            // The receiver is gone only when the cluster stops.
            let _ = results.send(Received { body, at: side::now() });
        })?;
    }
}
