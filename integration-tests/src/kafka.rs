//! Starts Kafka as the peer of a measurement. `clients/run` provides its class path.

use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::cluster::{Process, until_ok};
use crate::stock::free_port;

/// The heap and the collector of Kafka's start script. The heap grows only as needed, which lowers Kafka's memory.
const JVM: [&str; 4] =
    ["-Xmx1g", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35"];

/// A broker. The first one of a cluster is also its controller.
#[derive(Debug)]
pub struct Broker {
    pub process: Process,
    pub address: String,
    port: u16,
}

impl Broker {
    pub fn start(class_path: &str, data: &Path) -> Result<Self> {
        Self::start_with(class_path, data, "")
    }

    /// `settings` are further lines of `server.properties`.
    pub fn start_with(class_path: &str, data: &Path, settings: &str) -> Result<Self> {
        let port = free_port()?;
        let settings = broker_settings(port, &data.join("log").display().to_string()) + settings;
        Self::launch(class_path, &data.join("server.properties"), &settings, "--standalone", port)
    }

    /// Starts another broker of this cluster.
    pub fn add(&self, class_path: &str, data: &Path, id: u32) -> Result<Self> {
        let port = free_port()?;
        let settings = broker_settings(self.port, &format!("{}/log-{id}", data.display()));
        let settings = format!(
            "{settings}process.roles=broker
node.id={id}
listeners=PLAINTEXT://127.0.0.1:{port}
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
"
        );
        let file = data.join(format!("server-{id}.properties"));
        Self::launch(class_path, &file, &settings, "--no-initial-controllers", port)
    }

    fn launch(
        class_path: &str,
        file: &Path,
        settings: &str,
        quorum: &str,
        port: u16,
    ) -> Result<Self> {
        std::fs::write(file, settings)?;
        let file = file.display().to_string();
        let format = ["kafka.tools.StorageTool", "format", quorum, "-t", "figures", "-c", &file];
        let formatted = java(class_path, &format).output().context("cannot run java")?;
        ensure!(formatted.status.success(), "{}", String::from_utf8_lossy(&formatted.stderr));
        let mut process = Process::start(java(class_path, &["kafka.Kafka", &file]))?;
        let address = format!("127.0.0.1:{port}");
        let wait = || until_ok("the start of Kafka", || Ok(TcpStream::connect(&address)?));
        // On a loaded machine, the start can take longer than one wait.
        wait().or_else(|_| wait()).or_else(|_| wait()).with_context(|| process.condition())?;
        Ok(Self { process, address, port })
    }
}

pub fn java(class_path: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new("java");
    command.args(JVM).args(["-cp", class_path]).args(arguments);
    command
}

/// The settings for a single node. Retention by time is off, because the measurements of flows use old event times.
fn broker_settings(port: u16, folder: &str) -> String {
    let controller = port + 1;
    format!(
        "process.roles=broker,controller
node.id=1
listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}
controller.listener.names=CONTROLLER
controller.quorum.bootstrap.servers=127.0.0.1:{controller}
log.dirs={folder}
log.retention.ms=-1
offsets.topic.replication.factor=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
group.initial.rebalance.delay.ms=0
"
    )
}
