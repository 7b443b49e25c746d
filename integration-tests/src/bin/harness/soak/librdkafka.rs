//! An idempotent producer, a transactional producer and a group of librdkafka, which choose the versions of their
//! requests themselves. Their program checks the records, and fails if the group rebalances.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use integration_tests::cluster::{Process, workspace};

use crate::soak::site::{APPLICATION, PROXIES, address_list};

/// Brokers store names with a dot in another form.
const PREFIX: &str = "shop.";
/// Each needs two partitions.
pub(crate) const TOPICS: [&str; 2] = ["shop.plain", "shop.atomic"];

#[derive(Debug)]
pub(crate) struct Clients {
    process: Process,
    log: PathBuf,
}

pub(crate) fn python() -> PathBuf {
    workspace().join("integration-tests/connectors/target/kafka-python/bin/python")
}

impl Clients {
    pub(crate) fn start(logs: &Path) -> Result<Self> {
        let mut command = Command::new(python());
        command.arg(workspace().join("integration-tests/connectors/kafka-clients/under_faults.py"));
        command.args([&address_list(&PROXIES).replace(';', ","), PREFIX]);
        command.args(["security.protocol=SASL_PLAINTEXT", "sasl.mechanism=PLAIN"]);
        command.arg(format!("sasl.username={}", APPLICATION.0));
        command.arg(format!("sasl.password={}", APPLICATION.1));

        let log = logs.join("librdkafka.log");
        Ok(Self { process: Process::start_with_log(command, &log)?, log })
    }

    /// How often all clients have completed new work in all partitions.
    pub(crate) fn progress(&mut self) -> Result<usize> {
        let output = fs::read_to_string(&self.log)?;
        ensure!(self.process.exit_status()?.is_none(), "librdkafka has ended:\n{output}");
        Ok(output.lines().filter(|line| *line == "progress").count())
    }

    /// The producers stop, and the group reads the remaining records.
    pub(crate) fn stop(&self) -> Result<()> {
        self.process.terminate()
    }

    /// The number of committed records, once the clients have ended.
    pub(crate) fn records(&mut self) -> Result<Option<usize>> {
        if self.process.exit_status()?.is_none() {
            return Ok(None);
        }

        let output = fs::read_to_string(&self.log)?;
        let count = output.lines().find_map(|line| line.strip_prefix("records: ")?.parse().ok());
        count.map(Some).with_context(|| format!("librdkafka has failed:\n{output}"))
    }
}
