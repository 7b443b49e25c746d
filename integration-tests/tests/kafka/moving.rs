//! The guide "Moving from Kafka". The script `engines/moving.py` runs and checks it.

mod registry;

use std::process::Command;

use integration_tests::cluster::{ferromq, workspace};

use crate::access::secured;

#[test]
#[ignore = "needs Kafka and MirrorMaker"]
fn mirror_maker_moves_a_running_kafka_as_the_manual_says() {
    let site = secured(&[]);
    let old_registry = secured(&[]);
    let folder = tempfile::tempdir().unwrap();

    let connectors = workspace().join("integration-tests/connectors");
    let mut command = Command::new(connectors.join("target/kafka-python/bin/python"));
    command.arg(connectors.join("engines/moving.py"));
    command.arg(site.shell.proxy.to_string()).arg(folder.path());
    command.arg(old_registry.shell.proxy.to_string()).arg(ferromq().get_program());
    command.env("NAMESRV_ADDR", site.shell.nameserver.to_string());
    command.env("FERROMQ_CONTEXTS", folder.path().join("contexts.toml"));
    command.env("FERROMQ_ACCESS_KEY", "root").env("FERROMQ_SECRET_KEY", "secret");

    assert!(command.status().unwrap().success(), "moving.py has failed");
}
