//! Official clients read from the first message to the last: while log files go, after a restore, after the archive was
//! away, and within a threshold. Runs with `FERROMQ_CLIENT_SUITES=1`.

use std::net::SocketAddr;

use integration_tests::cluster::wait_until;
use integration_tests::s3::{self, S3};
use integration_tests::stock;
use protocol::body::ColdDataFlowCtrInfo;

use super::*;

/// Half of them are only in the archive when the client starts.
const COUNT: i64 = 4 * MESSAGES;

/// Finds the number of a message in a line that a client prints.
type Number = fn(&str) -> Option<i64>;

fn reads_everything(client: impl Fn(&Standalone) -> String, number: Number) {
    let data = tempfile::tempdir().unwrap();
    let log = data.path().join("data/store/commitlog");
    let server = start_with(data.path(), &[("flushDiskType", "ASYNC_FLUSH"), ("httpPort", "0")]);
    let mut wire = Wire::connect(server.broker).unwrap();
    wire.ask(&ask::topic(TOPIC, 1)).unwrap();
    send(&mut wire, 0..COUNT / 2);
    wait_until_moved(&server, &mut wire, &log);
    send(&mut wire, COUNT / 2..COUNT);
    wait_for_uploads(&mut wire);

    let client = start_at_0(&client(&server), "readers", &mut wire);
    // It may be built first.
    client.line_within(10 * PATIENCE, number).unwrap();
    wait_until_moved(&server, &mut wire, &log);
    let is_last = |line: &str| number(line).filter(|it| *it == COUNT - 1);
    client.line_within(4 * PATIENCE, is_last).unwrap();
    // No message can come again once the group has committed all of them.
    let committed = ask::query_offset(&("readers".to_owned(), TOPIC.to_owned(), 0));
    wait_until("the last commit", || wire.ask(&committed).unwrap().0.offset == COUNT);
    let got: Vec<_> = client.said().lines().filter_map(number).collect();
    assert!(got.iter().copied().eq(0..COUNT), "{got:?}");
    assert!(status(&mut wire, "tieredStoreMessagesOut").unwrap() > COUNT.unsigned_abs() / 4);
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn the_official_remoting_client_gets_each_message_once_and_in_order() {
    reads_everything(|server| remoting_client(server.nameserver), remoting_number);
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn the_official_grpc_client_gets_each_message_once_and_in_order() {
    reads_everything(|server| grpc_client(server.proxy), grpc_number);
}

/// With an S3 server if the environment names one, and with a directory otherwise.
#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn official_clients_and_mqadmin_find_old_and_new_messages_after_a_restore() {
    let data = tempfile::tempdir().unwrap();
    let s3 = std::env::var_os(s3::PROGRAM).map(|_| S3::start(&data.path().join("s3")).unwrap());
    let settings: Vec<_> = s3.iter().flat_map(S3::settings).chain([("httpPort", "0")]).collect();
    let server = start_with(data.path(), &settings);
    let mut wire = Wire::connect(server.broker).unwrap();
    wire.ask(&ask::topic(TOPIC, 1)).unwrap();
    let header = Send { properties: Some("KEYS\u{1}first\u{2}"), ..Send::plain("tests", TOPIC, 0) };
    assert_eq!(wire.call(ask::send(RequestCode::SendMessageV2, &header, body(0))).unwrap().code, 0);
    send(&mut wire, 1..MESSAGES);
    move_everything(&server, &mut wire, data.path());
    drop(server);

    lose_the_disk_and_restore(data.path(), &settings);
    let server = start_with(data.path(), &settings);
    let mut wire = Wire::connect(server.broker).unwrap();
    send(&mut wire, MESSAGES..2 * MESSAGES);
    remoting_client_gets(server.nameserver, &mut wire, 2 * MESSAGES);
    client_gets(&grpc_client(server.proxy), "grpc", grpc_number, &mut wire, 2 * MESSAGES);
    let line = format!("queryMsgByKey -n {} -t {TOPIC} -k first", server.nameserver);
    let found = stock::mqadmin(&Vec::from_iter(line.split(' '))).unwrap();
    let places = found.lines().skip(1).map(|row| Vec::from_iter(row.split_whitespace().skip(1)));
    assert!(places.map(|row| row[..2].to_vec()).eq([["0", "0"]]), "{found}");
}

/// A broker whose first messages are only in the archive.
fn with_history(data: &Path, settings: &[(&str, &str)]) -> (Standalone, Wire) {
    let server = start_with(data, settings);
    let mut wire = Wire::connect(server.broker).unwrap();
    wire.ask(&ask::topic(TOPIC, 1)).unwrap();
    send(&mut wire, 0..MESSAGES);
    move_everything(&server, &mut wire, data);
    (server, wire)
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn official_clients_are_refused_while_the_archive_is_away_and_then_get_everything() {
    // A broker for each: the second client would find the messages in the cache.
    for is_grpc in [false, true] {
        let data = tempfile::tempdir().unwrap();
        let (server, mut wire) = with_history(data.path(), &[("httpPort", "0")]);
        let exchange = exchange_of_the_archive(data.path());
        exchange();
        let (line, number): (_, Number) = match is_grpc {
            true => (grpc_client(server.proxy), grpc_number),
            false => (remoting_client(server.nameserver), remoting_number),
        };
        let client = start_at_0(&line, "readers", &mut wire);
        let port = scrape::port(&server.process).unwrap();
        let refused = [r#"request_code="pull_message""#, r#"response_code="system_error""#];
        wait_until("the client was not refused", || match is_grpc {
            true => client.said().contains("object store"),
            false => scrape::value(&scrape::get(port, "/metrics").unwrap(), &refused).is_some(),
        });
        exchange();
        assert_gets(&client, number, MESSAGES);
    }
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn official_clients_get_old_messages_as_fast_as_their_threshold_says() {
    let data = tempfile::tempdir().unwrap();
    let (server, mut wire) = with_history(data.path(), &[("coldDataFlowControlEnable", "true")]);
    let mqadmin = |line: &str| {
        let line = format!("{line} -n {} -b {}", server.nameserver, server.broker);
        stock::mqadmin(&Vec::from_iter(line.split(' '))).unwrap()
    };
    // All messages take more than eight seconds.
    mqadmin("updateColdDataFlowCtrGroupConfig -g remoting -v 500000");
    mqadmin("updateBrokerConfig -k cgColdReadThreshold -v 500001");
    for (client, group, number) in [
        (remoting_client(server.nameserver), "remoting", remoting_number as Number),
        (grpc_client(server.proxy), "grpc", grpc_number),
    ] {
        client_gets(&client, group, number, &mut wire, MESSAGES);
        let info = wire.ask_plain(RequestCode::GetColdDataFlowCtrInfo, Vec::new()).unwrap();
        let read = &json::read::<ColdDataFlowCtrInfo>(&info).unwrap().runtime_table[group];
        assert!(read.last_cold_read_time_mills - read.create_time_mills > 7000, "{read:?}");
    }
    let shown = mqadmin("getColdDataFlowCtrInfo");
    assert!(shown.contains("500001") && shown.contains("lastColdReadTimeFormat"), "{shown}");
}

/// The official remoting client gets the messages up to a number, each once and in order; if official clients are wanted.
pub(super) fn remoting_client_gets(nameserver: SocketAddr, wire: &mut Wire, count: i64) {
    if stock::wanted() {
        client_gets(&remoting_client(nameserver), "remoting", remoting_number, wire, count);
    }
}

fn client_gets(client: &str, group: &str, number: Number, wire: &mut Wire, count: i64) {
    assert_gets(&start_at_0(client, group, wire), number, count);
}

fn assert_gets(client: &Process, number: Number, count: i64) {
    let is_last = |line: &str| number(line).filter(|it| *it == count - 1);
    client.line_within(10 * PATIENCE, is_last).unwrap();
    let got: Vec<_> = client.said().lines().filter_map(number).collect();
    assert!(got.iter().copied().eq(0..count), "{got:?}");
}

/// Starts a client in a new group that has read nothing.
fn start_at_0(client: &str, group: &str, wire: &mut Wire) -> Process {
    ask::make_group(wire, group).unwrap();
    wire.ask(&ask::update_offset(&(group.to_owned(), TOPIC.to_owned(), 0), 0)).unwrap();
    let line = format!("{client} --topic {TOPIC} --group {group}");
    Process::start(stock::client(&Vec::from_iter(line.split(' ')))).unwrap()
}

fn remoting_client(nameserver: SocketAddr) -> String {
    format!("java-consume 4.9.8 {nameserver}")
}

fn remoting_number(line: &str) -> Option<i64> {
    line.split(' ').nth(4)?.parse().ok()
}

fn grpc_client(proxy: SocketAddr) -> String {
    format!("java5-load 5.2.0 --endpoints {proxy} --seconds 0 --threads 1")
}

fn grpc_number(line: &str) -> Option<i64> {
    line.split_once(" got ")?.1.split(' ').next()?.parse().ok()
}
