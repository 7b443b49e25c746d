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

/// One broker that is also the controller.
#[derive(Debug)]
pub struct Broker {
    pub process: Process,
    pub address: String,
}

impl Broker {
    pub fn start(class_path: &str, data: &Path) -> Result<Self> {
        Self::start_with(class_path, data, "")
    }

    /// `settings` are further lines of `server.properties`.
    pub fn start_with(class_path: &str, data: &Path, settings: &str) -> Result<Self> {
        let path = |name: &str| data.join(name).display().to_string();
        let port = free_port()?;
        let file = path("server.properties");
        std::fs::write(&file, broker_settings(port, &path("log")) + settings)?;
        let format =
            ["kafka.tools.StorageTool", "format", "--standalone", "-t", "figures", "-c", &file];
        let formatted = java(class_path, &format).output().context("cannot run java")?;
        ensure!(formatted.status.success(), "{}", String::from_utf8_lossy(&formatted.stderr));
        let mut process = Process::start(java(class_path, &["kafka.Kafka", &file]))?;
        let address = format!("127.0.0.1:{port}");
        let wait = || until_ok("the start of Kafka", || Ok(TcpStream::connect(&address)?));
        // On a loaded machine, the start can take longer than one wait.
        wait().or_else(|_| wait()).or_else(|_| wait()).with_context(|| process.condition())?;
        Ok(Self { process, address })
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
