//! With default settings, a confirmed send that no second replica has is on disk.

#[path = "../../kafka/client.rs"]
#[allow(dead_code, reason = "the tests of Kafka's protocol use the other requests")]
mod client;

use integration_tests::ask;
use integration_tests::cluster::{self, Process, Standalone, wait_until};
use integration_tests::image::{FileSystem, Image, freeze};
use integration_tests::wire::Wire;
use protocol::kafka::batch;
use protocol::kafka::codec::Codec;

use self::client::{Client, patched, record, retry};
use super::isolated;
use crate::controllers::free_address;

/// The periodic flush must not hide a missing one.
const SETTINGS: [(&str, &str); 2] =
    [("flushIntervalCommitLog", "600000"), ("mappedFileSizeCommitLog", "1048576")];
const SENDS: usize = 20;

#[test]
#[ignore = "needs root and loop devices"]
fn the_sends_to_a_single_broker_survive() {
    let Some(scratch) = isolated("the_sends_to_a_single_broker_survive") else { return };
    let disk = Image::create(&scratch, "disk", FileSystem::Ext4).unwrap();
    let start = || Standalone::start(&disk.path().join("data"), &SETTINGS).unwrap();
    let mut server = start();

    send_and_cut_power(&mut Wire::connect(server.broker).unwrap(), &mut server.process, &disk);

    let server = start();
    assert_eq!(Wire::connect(server.broker).unwrap().bodies("log", 0).len(), SENDS);
}

#[test]
#[ignore = "needs root and loop devices"]
fn the_batches_of_a_kafka_producer_and_their_sequence_numbers_survive() {
    let test = "the_batches_of_a_kafka_producer_and_their_sequence_numbers_survive";
    let Some(scratch) = isolated(test) else { return };
    let disk = Image::create(&scratch, "disk", FileSystem::Ext4).unwrap();
    let start = || Standalone::start(&disk.path().join("data"), &SETTINGS).unwrap();
    let mut server = start();
    let mut wire = Wire::connect(server.broker).unwrap();
    wire.ask(&ask::topic("log", 1)).unwrap();
    let mut client = Client::connect(server.broker);
    let producer = retry(|| client.producer_id());
    let batch = |index: usize| {
        let sequence = 2 * index as i32;
        let numbers = [&producer.to_be_bytes()[..], &[0, 0], &sequence.to_be_bytes()].concat();
        let records = [record(sequence), record(sequence + 1)];
        patched(&batch::encode(&records, Codec::Zstd).unwrap(), 43, &numbers)
    };

    let mut offset = 0;
    for index in 0..SENDS {
        ask::send_one(&mut wire, "log", 0).unwrap();
        offset = retry(|| client.produce("log", 0, batch(index)));
    }
    cut_power(&mut server.process, &disk);

    let server = start();
    let mut client = Client::connect(server.broker);
    assert_eq!(retry(|| client.produce("log", 0, batch(SENDS - 1))), offset);
    assert_eq!(Wire::connect(server.broker).unwrap().bodies("log", 0).len(), 3 * SENDS);
}

#[test]
#[ignore = "needs root and loop devices"]
fn the_sends_to_a_master_that_lost_its_replica_survive() {
    let test = "the_sends_to_a_master_that_lost_its_replica_survive";
    let Some(scratch) = isolated(test) else { return };
    let disk = Image::create(&scratch, "disk", FileSystem::Ext4).unwrap();
    let others = tempfile::tempdir().unwrap();

    let controller = free_address().to_string();
    let peers = format!("n0-{controller}");
    let store = others.path().join("controller");
    let of_controller = [
        ("enableControllerInNamesrv", "true"),
        ("controllerDLegerPeers", &peers),
        ("controllerDLegerSelfId", "n0"),
        ("controllerStorePath", store.to_str().unwrap()),
    ];
    let (_names, names) =
        cluster::nameserver_with(&others.path().join("names"), &of_controller).unwrap();
    let own = [
        ("brokerName", "a"),
        ("enableControllerMode", "true"),
        ("controllerAddr", &controller),
        ("controllerHeartBeatTimeoutMills", "60000"),
        ("slaveTimeout", "20000"),
    ];
    let settings = [&SETTINGS[..], &own].concat();
    let data = disk.path().join("data");
    let (mut master, address) = cluster::broker(&data, &names.to_string(), &settings).unwrap();
    let (mut replica, _) =
        cluster::broker(&others.path().join("replica"), &names.to_string(), &settings).unwrap();
    let mut wire = Wire::connect(address).unwrap();
    let promise = |wire: &mut Wire| ask::status_text(wire, "sendsWaitFor").unwrap();
    wait_until("the replica", || promise(&mut wire) == "2 replicas");

    // The first send begins while the replica is still in the in-sync set.
    replica.kill();
    send_and_cut_power(&mut wire, &mut master, &disk);

    let server = cluster::broker(&data, &names.to_string(), &settings[..3]).unwrap();
    assert_eq!(Wire::connect(server.1).unwrap().bodies("log", 0).len(), SENDS);
}

fn send_and_cut_power(wire: &mut Wire, broker: &mut Process, disk: &Image) {
    for _ in 0..SENDS {
        ask::send_one(wire, "log", 0).unwrap();
    }
    cut_power(broker, disk);
}

fn cut_power(broker: &mut Process, disk: &Image) {
    freeze(&[broker]).unwrap();
    disk.cut_power().unwrap();
    broker.kill();
    disk.remount().unwrap();
}
