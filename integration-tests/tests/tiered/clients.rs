//! Official clients read from the first message to the last while log files go. Runs with `FERROMQ_CLIENT_SUITES=1`.

use integration_tests::stock;

use super::*;

/// Half of them are only in the archive when the client starts.
const COUNT: i64 = 4 * MESSAGES;

/// `number` finds that of a message in a line which the client prints.
fn reads_everything(client: impl Fn(&Standalone) -> String, number: fn(&str) -> Option<i64>) {
    let data = tempfile::tempdir().unwrap();
    let log = data.path().join("data/store/commitlog");
    let server = start_with(data.path(), &[("flushDiskType", "ASYNC_FLUSH"), ("httpPort", "0")]);
    let mut wire = Wire::connect(server.broker).unwrap();
    wire.ask(&ask::topic(TOPIC, 1)).unwrap();
    ask::make_group(&mut wire, "readers").unwrap();
    wire.ask(&ask::update_offset(&("readers".to_owned(), TOPIC.to_owned(), 0), 0)).unwrap();
    send(&mut wire, 0..COUNT / 2);
    wait_until_moved(&server, &mut wire, &log);
    send(&mut wire, COUNT / 2..COUNT);
    wait_for_uploads(&mut wire);

    let line = format!("{} --topic {TOPIC} --group readers", client(&server));
    let mut client = Process::start(stock::client(&Vec::from_iter(line.split(' ')))).unwrap();
    // It may be built first.
    client.line_within(10 * PATIENCE, number).unwrap();
    wait_until_moved(&server, &mut wire, &log);
    let is_last = |line: &str| number(line).filter(|it| *it == COUNT - 1);
    client.line_within(4 * PATIENCE, is_last).unwrap();
    assert!(client.ended().unwrap().success(), "{}", client.condition());
    let got: Vec<_> = client.said().lines().filter_map(number).collect();
    assert!(got.iter().copied().eq(0..COUNT), "{got:?}");
    assert!(status(&mut wire, "tieredStoreMessagesOut").unwrap() > COUNT.unsigned_abs() / 4);
}

#[test]
fn the_official_remoting_client_gets_each_message_once_and_in_order() {
    if stock::wanted() {
        let client = |server: &Standalone| {
            format!("java-consume 4.9.8 {} --idle-ms 25000", server.nameserver)
        };
        reads_everything(client, |line| line.split(' ').nth(4)?.parse().ok());
    }
}

#[test]
fn the_official_grpc_client_gets_each_message_once_and_in_order() {
    if stock::wanted() {
        let client = |server: &Standalone| {
            format!("java5-load 5.2.0 --endpoints {} --seconds 0 --threads 1", server.proxy)
        };
        reads_everything(client, |line| {
            line.split_once(" got ")?.1.split(' ').next()?.parse().ok()
        });
    }
}
