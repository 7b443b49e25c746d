//! Flink, Spark, Kafka Connect and Kafka Streams. The scripts in
//! `integration-tests/connectors/engines` run and check them, and ask this side to act on the
//! servers.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};

use integration_tests::ask;
use integration_tests::cluster::{self, wait_until, workspace};
use integration_tests::demo::master_address_of;
use integration_tests::wire::Wire;
use protocol::request::RequestCode;

use crate::setup::Site;

/// More than one log file of a test's broker.
const FILLED_BYTES: u64 = 65 << 20;

#[test]
#[ignore = "needs Flink"]
fn flink_runs_the_short_example_of_the_manual() {
    run("flink.py", "example");
}

#[test]
#[ignore = "needs Flink"]
fn flink_resumes_incrementing_transactions_after_a_kill_before_the_commit() {
    run("flink.py", "INCREMENTING");
}

#[test]
#[ignore = "needs Flink"]
fn flink_resumes_pooled_transactions_after_a_kill_before_the_commit() {
    run("flink.py", "POOLING");
}

#[test]
#[ignore = "needs Spark"]
fn spark_continues_at_its_checkpoint_and_runs_batches() {
    run("spark.py", "");
}

#[test]
#[ignore = "needs Debezium and MariaDB"]
fn connect_keeps_its_settings_offsets_and_schema_history_without_their_log_files() {
    run("connect.py", "history");
}

#[test]
#[ignore = "needs Debezium and MariaDB"]
fn connect_writes_each_change_once_after_kills() {
    run("connect.py", "exactly-once");
}

#[test]
#[ignore = "needs Debezium and PostgreSQL"]
fn connect_and_the_flows_of_the_manual_write_and_read_the_same_topics() {
    run("debezium.py", "");
}

#[test]
#[ignore = "needs Iceberg's sink"]
fn iceberg_has_each_message_once_after_kills() {
    run_on(Site::cluster(2, 1), "iceberg.py", "");
}

#[test]
#[ignore = "needs Kafka's libraries"]
fn streams_loses_only_its_expired_windows_with_the_log_files() {
    run("streams.py", "windows");
}

#[test]
#[ignore = "needs Kafka's libraries"]
fn streams_counts_each_record_once_after_kills() {
    run("streams.py", "exactly-once");
}

#[test]
#[ignore = "needs Kafka's libraries"]
fn the_transactions_tool_shows_and_ends_a_transaction() {
    run("transactions_tool.py", "");
}

/// Runs a script against two broker groups. Its main input and output have a partition on each of them.
fn run(script: &str, case: &str) {
    let site = Site::cluster(2, 1);
    for topic in ["orders", "spending"] {
        site.shell.ok(&format!("topic create {topic} --queues 1"), "");
    }
    run_on(site, script, case);
}

fn run_on(mut site: Site, script: &str, case: &str) {
    let folder = tempfile::tempdir().unwrap();
    let connectors = workspace().join("integration-tests/connectors");
    let mut command = Command::new(connectors.join("target/kafka-python/bin/python"));
    command.arg(connectors.join("engines").join(script));
    command.arg(site.shell.proxy.to_string()).arg(folder.path()).arg(case);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    for action in BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap) {
        match action.as_str() {
            "apply flows.yaml" => {
                site.shell.ok(&format!("apply -f {}/flows.yaml", folder.path().display()), "");
            }
            "restart the brokers" => restart_brokers(&mut site),
            "restart the brokers and the proxy" => {
                site.proxies[0].0.kill();
                restart_brokers(&mut site);

                let port = site.shell.proxy.port().to_string();
                let settings = [("grpcServerPort", port.as_str())];
                site.proxies[0] = cluster::proxy(site.shell.nameserver, &settings).unwrap();
            }
            command if command.starts_with("ferromq ") => {
                site.shell.ok(command.trim_start_matches("ferromq "), "");
            }
            _ => {
                assert_eq!(action, "delete the log files");
                for number in 0..site.brokers.len() {
                    delete_log_files(&site, number);
                }
            }
        }
        writeln!(child.stdin.as_mut().unwrap()).unwrap();
    }
    assert!(child.wait().unwrap().success(), "{script} {case} has failed");
}

fn restart_brokers(site: &mut Site) {
    for number in 0..site.brokers.len() {
        site.brokers[number].kill();
        site.brokers[number] = site.start_broker(number);
    }
}

/// Fills the last log file of a broker, and lets retention delete it and all earlier files.
fn delete_log_files(site: &Site, number: usize) {
    let address = master_address_of(site.shell.nameserver, &format!("broker-{number}")).unwrap();
    let mut wire = Wire::connect(address).unwrap();
    wire.ask(&ask::topic("filler", 1)).unwrap();
    let end = ask::status(&mut wire, "commitLogMaxOffset").unwrap();
    let filler = vec![b' '; 1 << 20];
    wire.ask_plain(RequestCode::UpdateBrokerConfig, b"fileReservedTime=0".to_vec()).unwrap();
    wait_until("the deletion of the log files", || {
        if ask::status(&mut wire, "commitLogMaxOffset").unwrap() < end + FILLED_BYTES {
            wire.call(ask::plain_send("filler", 0, &filler)).unwrap();
            return false;
        }
        wire.ask_plain(RequestCode::DeleteExpiredCommitLog, Vec::new()).unwrap();
        ask::status(&mut wire, "commitLogMinOffset").unwrap() >= end
    });
    wire.ask_plain(RequestCode::UpdateBrokerConfig, b"fileReservedTime=72".to_vec()).unwrap();
}
