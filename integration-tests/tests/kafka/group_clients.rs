//! The consumer protocol and share groups with real clients. The checks are in
//! `integration-tests/connectors/kafka-clients/groups`.

use std::net::SocketAddr;
use std::process::Command;

use integration_tests::cluster::{self, PATIENCE, Process, Standalone, workspace};
use integration_tests::demo::{Demo, free_ports};
use integration_tests::kafka;
use rustix::process::{Signal, kill_process};

use crate::setup::Site;
use crate::under_faults::{GROUPS, progress};

const CONSUMER: &str = "consumer_groups.py";
const CONSUMER_CHECKS: &str =
    "uniform ranges static patterns growth transactions eager cooperative";
const SHARE: &str = "share_groups.py";
const SHARE_CHECKS: &str = "outcomes limit expiry renewal latest killed crowd";

fn start(program: &str, servers: &str, checks: &str) -> Process {
    let folder = workspace().join("integration-tests/connectors");
    let mut command = Command::new(folder.join("target/kafka-python/bin/python"));

    command.arg("-B").arg(folder.join("kafka-clients/groups").join(program));
    command.arg(servers).args(checks.split(' '));
    command.env("FERROMQ", cluster::ferromq().get_program());
    Process::start(command).unwrap()
}

#[track_caller]
fn expect_line(clients: &Process, expected: &str) {
    let found = clients.line_within(5 * PATIENCE, |line| (line == expected).then_some(()));
    found.unwrap_or_else(|error| panic!("{error}"));
}

#[track_caller]
fn check(program: &str, server: &str, checks: &str) {
    expect_line(&start(program, server, checks), "ok");
}

/// The control: a check that fails only in the other tests shows a fault of FerroMQ.
#[test]
#[ignore = "needs Kafka and its clients"]
fn apache_kafka_passes_the_same_checks() {
    let data = tempfile::tempdir().unwrap();
    let libraries = workspace().join("integration-tests/connectors/target/kafka/*");
    let broker = kafka::Broker::start(libraries.to_str().unwrap(), data.path()).unwrap();

    check(CONSUMER, &broker.address, CONSUMER_CHECKS);
    check(SHARE, &broker.address, SHARE_CHECKS);
}

#[test]
#[ignore = "needs Kafka's clients"]
fn consumer_groups_move_only_released_partitions() {
    let site = Site::cluster(2, 2);

    check(CONSUMER, &site.shell.proxy.to_string(), &format!("{CONSUMER_CHECKS} sticky"));
}

#[test]
#[ignore = "needs Kafka's clients"]
fn share_groups_lock_count_and_settle_each_record() {
    let site = Site::cluster(2, 2);

    check(SHARE, &site.shell.proxy.to_string(), SHARE_CHECKS);
}

#[test]
#[ignore = "needs Kafka's clients"]
fn share_groups_get_delayed_messages_and_redriven_dead_letters() {
    let site = Site::standalone(&[]);

    check(SHARE, &site.shell.proxy.to_string(), "delayed redriven");
}

#[test]
#[ignore = "needs Kafka's clients"]
fn share_groups_get_no_finished_record_after_a_clean_restart() {
    let data = tempfile::tempdir().unwrap();
    let (port, _claim) = free_ports().unwrap();
    let start_server =
        || Standalone::start(data.path(), &[("kafka.port", &port.to_string())]).unwrap();

    let mut server = start_server();
    let clients = start(SHARE, &format!("127.0.0.1:{port}"), "restart");
    expect_line(&clients, "progress");

    server.process.terminate().unwrap();
    assert!(server.process.ended().unwrap().success());
    let _server = start_server();
    clients.hang_up().unwrap();
    expect_line(&clients, "ok");
}

#[test]
#[ignore = "needs Kafka's clients"]
fn kills_fence_no_member_and_give_no_partition_two_owners() {
    check_during_kills(CONSUMER);
}

#[test]
#[ignore = "needs Kafka's clients"]
fn kills_lose_no_record_of_a_share_group() {
    check_during_kills(SHARE);
}

/// Kills two proxies and both masters in turn. One of the masters is the coordinator.
fn check_during_kills(program: &str) {
    let demo = Demo::start(&[]).unwrap();
    let (port, _claim) = free_ports().unwrap();
    let addresses = [port, port + 1].map(|port| SocketAddr::new(demo.proxy.ip(), port));
    let start_proxy = |address: SocketAddr| {
        cluster::proxy(demo.nameserver, &[("kafka.port", &address.port().to_string())]).unwrap().0
    };

    let mut proxies = addresses.map(start_proxy);
    for group in GROUPS {
        demo.master_of(group, "").unwrap();
    }
    let servers = addresses.map(|address| address.to_string()).join(",");
    let mut clients = start(program, &servers, "faults");
    progress(&mut clients, "the start");

    for (index, group) in GROUPS.into_iter().enumerate() {
        proxies[index].kill();
        progress(&mut clients, &format!("the kill of proxy {index}"));
        proxies[index] = start_proxy(addresses[index]);

        kill_process(demo.master_of(group, "").unwrap().pid, Signal::KILL).unwrap();
        progress(&mut clients, &format!("the kill of the master of {group}"));
    }

    clients.terminate().unwrap();
    expect_line(&clients, "ok");
}
