//! One cluster of a measured mirror, with a process for each role and default settings.

use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};
use integration_tests::cluster::{self, Process, until_ok};
use integration_tests::demo::master_address;
use integration_tests::stock;
use integration_tests::wire::Wire;
use protocol::header::offset::GetMaxOffset;
use protocol::header::route::GetRouteInfo;
use serde_json::Value;
use tempfile::TempDir;

#[derive(Debug)]
pub(super) struct Site {
    pub(super) nameserver: SocketAddr,
    /// RocketMQ runs without a proxy.
    proxy: Option<(Process, SocketAddr)>,
    broker: (Process, SocketAddr),
    nameserver_process: Process,
    _data: TempDir,
}

impl Site {
    pub(super) fn ours() -> Result<Self> {
        let data = tempfile::tempdir()?;
        let settings = [("httpPort", "off")];
        let (nameserver_process, nameserver) =
            cluster::nameserver_with(&data.path().join("nameserver"), &settings)?;
        let named = [settings[0], ("brokerName", "broker-a")];
        let broker = cluster::broker(&data.path().join("broker"), &nameserver.to_string(), &named)?;
        until_ok("the broker's registration", || master_address(nameserver))?;
        let proxy = Some(cluster::proxy(nameserver, &settings)?);
        Ok(Self { nameserver, proxy, broker, nameserver_process, _data: data })
    }

    pub(super) fn stock() -> Result<Self> {
        let data = tempfile::tempdir()?;
        let (nameserver_process, nameserver) = stock::nameserver(&data.path().join("nameserver"))?;
        let broker = stock::broker_with(
            &data.path().join("broker"),
            nameserver,
            "broker-a",
            &stock::PATIENT,
        )?;
        Ok(Self { nameserver, proxy: None, broker, nameserver_process, _data: data })
    }

    /// The process ids of the proxy, or else the nameserver, and of the broker.
    pub(super) fn processes(&self) -> [u32; 2] {
        let first = self.proxy.as_ref().map_or(&self.nameserver_process, |(process, _)| process);
        [first.id(), self.broker.0.id()]
    }

    pub(super) fn wire(&self) -> Result<Wire> {
        Wire::connect(self.broker.1)
    }

    /// Fails if the topic does not exist.
    pub(super) fn route(&self, topic: &str) -> Result<()> {
        let request = GetRouteInfo { topic: topic.to_owned(), accept_standard_json_only: None };
        Wire::connect(self.nameserver)?.ask(&request).map(drop)
    }

    /// Sends messages of 1 KiB to the topic `bench` as fast as possible, and returns their rate.
    pub(super) fn bench_send(&self, messages: u64) -> Result<f64> {
        let broker = self.broker.1;
        let output = run(&format!(
            "tools bench send --broker {broker} --limit {messages} --warmup 0 --duration 60 -o json"
        ))?;
        let figures: Value = serde_json::from_str(output.lines().last().unwrap_or_default())?;
        figures["per_second"].as_f64().with_context(|| format!("no rate in {figures}"))
    }

    /// Creates a mirror of the topics `bench*` from another cluster to this one.
    pub(super) fn mirror(&self, nameserver: SocketAddr) -> Result<()> {
        let (_, proxy) = self.proxy.as_ref().context("the cluster has no proxy")?;
        let sides = format!("--from-site a --from-nameserver {nameserver} --to-site b");
        run(&format!("mirror create m {sides} --topics bench* --proxy {proxy}")).map(drop)
    }

    pub(super) fn wait_for_messages(&self, topic: &str, queues: i32, count: i64) -> Result<()> {
        let mut wire = self.wire()?;
        until_ok(topic, || {
            let found = messages(&mut wire, topic, queues)?;
            ensure!(found == count, "the topic has {found} of {count} messages");
            Ok(())
        })
    }
}

/// The offset behind the last message of a queue.
pub(super) fn end(wire: &mut Wire, topic: &str, queue_id: i32) -> Result<i64> {
    Ok(wire.ask(&GetMaxOffset { topic: topic.to_owned(), queue_id, committed: true })?.0.offset)
}

/// The number of messages in the first `queues` queues of a topic.
pub(super) fn messages(wire: &mut Wire, topic: &str, queues: i32) -> Result<i64> {
    (0..queues).map(|queue| end(wire, topic, queue)).sum()
}

fn run(line: &str) -> Result<String> {
    let mut command = cluster::ferromq();
    let output = command.args(line.split(' ')).env("FERROMQ_CONTEXTS", "/nonexistent").output()?;
    ensure!(output.status.success(), "ferromq {line}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}
