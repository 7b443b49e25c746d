//! With default settings, a confirmed send that no second replica has is on disk.

use std::net::TcpListener;

use integration_tests::ask;
use integration_tests::cluster::{self, Process, Standalone, wait_until};
use integration_tests::image::{FileSystem, Image, freeze};
use integration_tests::wire::Wire;

use super::isolated;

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
fn the_sends_to_a_master_that_lost_its_replica_survive() {
    let test = "the_sends_to_a_master_that_lost_its_replica_survive";
    let Some(scratch) = isolated(test) else { return };
    let disk = Image::create(&scratch, "disk", FileSystem::Ext4).unwrap();
    let others = tempfile::tempdir().unwrap();

    let controller = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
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

    freeze(&[broker]).unwrap();
    disk.cut_power().unwrap();
    broker.kill();
    disk.remount().unwrap();
}
