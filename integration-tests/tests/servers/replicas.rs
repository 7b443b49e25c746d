//! A master and its slave as processes: what was acknowledged is at both, and either can go on with it.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;

use integration_tests::ask;
use integration_tests::cluster::{self, Process, wait_until};
use integration_tests::image::freeze;
use integration_tests::scrape;
use integration_tests::wire::{Refused, Wire};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;

const NAME: (&str, &str) = ("brokerName", "broker-a");
const SMALL_FILES: (&str, &str) = ("mappedFileSizeCommitLog", "1048576");

fn master(data: &Path, namesrv: SocketAddr) -> (Process, SocketAddr) {
    let settings = [
        NAME,
        SMALL_FILES,
        ("brokerRole", "SYNC_MASTER"),
        ("inSyncReplicas", "2"),
        ("slaveTimeout", "20000"),
        // A sample could make the master's log longer than that of a slave that has stopped.
        ("enableHistory", "false"),
        ("enableDiscovery", "false"),
        ("flushDiskType", "SYNC_FLUSH"),
    ];
    cluster::broker(data, &namesrv.to_string(), &settings).unwrap()
}

fn slave(data: &Path, namesrv: SocketAddr) -> (Process, SocketAddr) {
    let settings = [
        NAME,
        SMALL_FILES,
        ("brokerRole", "SLAVE"),
        ("brokerId", "1"),
        ("slaveReadEnable", "true"),
        ("flushDiskType", "SYNC_FLUSH"),
    ];
    cluster::broker(data, &namesrv.to_string(), &settings).unwrap()
}

fn bodies(wire: &mut Wire, topic: &str) -> BTreeSet<String> {
    wire.bodies(topic, 0).into_iter().collect()
}

fn send(wire: &mut Wire, topic: &str, from: usize, to: usize) -> BTreeSet<String> {
    let mut acknowledged = BTreeSet::new();
    for number in from..to {
        let body = format!("message {number} {}", "x".repeat(5000));
        let reply = wire.call(ask::plain_send(topic, 0, body.as_bytes())).unwrap();
        assert_eq!(reply.code, ReplyCode::Success.to_wire(), "{:?}", reply.remark);
        acknowledged.insert(body);
    }
    acknowledged
}

/// Whether two logs are the same up to the end of the shorter one.
fn assert_same_logs(a: &Path, b: &Path) {
    let mut compared = 0;
    for entry in std::fs::read_dir(a.join("commitlog")).unwrap() {
        let entry = entry.unwrap();
        let there = b.join("commitlog").join(entry.file_name());
        let (Ok(ours), Ok(theirs)) = (std::fs::read(entry.path()), std::fs::read(there)) else {
            continue;
        };
        assert!(ours == theirs, "{entry:?} differs");
        compared += 1;
    }
    assert!(compared > 0);
}

#[test]
fn a_slave_has_all_that_was_acknowledged_and_goes_on_as_the_master() {
    let data = tempfile::tempdir().unwrap();
    let a = data.path().join("a");
    let b = data.path().join("b");
    let (_name_server, namesrv) = cluster::nameserver(&data.path().join("nameserver")).unwrap();
    let (mut first, address) = master(&a, namesrv);
    let (mut second, copy) = slave(&b, namesrv);
    let mut wire = Wire::connect(address).unwrap();
    // The first send waits for the slave to be there.
    let mut sent = send(&mut wire, "t", 0, 400);
    ask::make_group(&mut wire, "readers").unwrap();
    let consumed = ("readers".to_owned(), "t".to_owned(), 0);
    wire.ask(&ask::update_offset(&consumed, 123)).unwrap();
    let mut at_copy = Wire::connect(copy).unwrap();
    wait_until("reading from the slave", || (bodies(&mut at_copy, "t") == sent).then_some(()));
    // Whoever still takes the slave for the master is served as well.
    let forwarded = at_copy.call(ask::plain_send("t", 0, b"x")).unwrap();
    assert_eq!(forwarded.code, ReplyCode::Success.to_wire(), "{:?}", forwarded.remark);
    sent.insert("x".to_owned());
    let offset = wait_until("the offset at the slave", || {
        at_copy.ask(&ask::query_offset(&consumed)).ok().filter(|(reply, _)| reply.offset == 123)
    });
    assert_eq!(offset.0.offset, 123);
    // Killed while it writes.
    sent.extend(send(&mut wire, "t", 400, 450));
    first.kill();
    second.terminate().unwrap();
    second.ended().unwrap();
    let (_second, address) = master(&b, namesrv);
    // Its own old master follows now, and what only that had is gone.
    let (mut first, copy) = slave(&a, namesrv);
    let mut wire = Wire::connect(address).unwrap();
    let found = bodies(&mut wire, "t");
    assert!(sent.is_subset(&found), "{} of {} are there", found.len(), sent.len());
    assert_eq!(wire.ask(&ask::query_offset(&consumed)).unwrap().0.offset, 123);
    sent.extend(send(&mut wire, "t", 450, 600));
    let mut at_copy = Wire::connect(copy).unwrap();
    wait_until("the old master has it all", || {
        sent.is_subset(&bodies(&mut at_copy, "t")).then_some(())
    });
    first.terminate().unwrap();
    first.ended().unwrap();
    assert_same_logs(&b, &a);
}

#[test]
fn a_slave_reads_its_file_again_and_leaves_the_figures_of_groups_to_its_master() {
    let data = tempfile::tempdir().unwrap();
    let (_name_server, namesrv) = cluster::nameserver(&data.path().join("nameserver")).unwrap();
    let start = |role: &str| {
        let file = data.path().join(format!("{role}.conf"));
        std::fs::write(&file, "fileReservedTime=48\n").unwrap();
        let root = format!("storePathRootDir={}", data.path().join(role).display());
        let id = i32::from(role == "SLAVE");
        let role = format!("brokerRole={role}");
        let id = format!("brokerId={id}");
        let namesrv = namesrv.to_string();
        let mut command = cluster::ferromq();
        command.args(["server", "broker", "-n", &namesrv, "-c"]).arg(&file);
        let settings = [&*root, &role, &id, "brokerName=broker-a", "listenPort=0", "httpPort=0"];
        let settings =
            settings.iter().chain(&["haListenPort=0", "mappedFileSizeCommitLog=1048576"]);
        command.args(settings.flat_map(|it| ["--set", it]));
        let process = Process::start(command).unwrap();
        let address: SocketAddr = process
            .line(|line| {
                let (_, said) = line.split_once("broker ready")?;
                said.split_once("address=")?.1.split(' ').next()?.parse().ok()
            })
            .unwrap();
        (process, address, file)
    };
    let (first, address, _) = start("ASYNC_MASTER");
    let (second, copy, file) = start("SLAVE");
    let mut wire = Wire::connect(address).unwrap();
    ask::make_group(&mut wire, "readers").unwrap();
    send(&mut wire, "t", 0, 5);
    wire.ask(&ask::update_offset(&("readers".to_owned(), "t".to_owned(), 0), 2)).unwrap();
    let lag = |process: &Process| {
        let metrics = scrape::get(scrape::port(process).unwrap(), "/metrics").unwrap();
        scrape::value(&metrics, &["rocketmq_consumer_lag_messages{", "\"readers\""])
    };
    let mut at_copy = Wire::connect(copy).unwrap();
    wait_until("the offset at the slave", || {
        let known = ask::query_offset(&("readers".to_owned(), "t".to_owned(), 0));
        at_copy.ask(&known).ok().filter(|(reply, _)| reply.offset == 2)
    });
    assert_eq!((lag(&first), lag(&second)), (Some(3.0), None));

    std::fs::write(&file, "fileReservedTime=24\n").unwrap();
    second.hang_up().unwrap();
    second.line(|line| line.contains("was reloaded").then_some(())).unwrap();
    let settings = at_copy.ask_plain(RequestCode::GetBrokerConfig, Vec::new()).unwrap();
    assert!(String::from_utf8(settings.to_vec()).unwrap().contains("fileReservedTime=24\n"));
}

#[test]
fn without_its_slave_a_sync_master_says_that_there_is_no_copy() {
    let data = tempfile::tempdir().unwrap();
    let (_name_server, namesrv) = cluster::nameserver(&data.path().join("nameserver")).unwrap();
    let settings = [NAME, ("brokerRole", "SYNC_MASTER"), ("slaveTimeout", "100")];
    let (_master, address) =
        cluster::broker(&data.path().join("a"), &namesrv.to_string(), &settings).unwrap();
    let mut wire = Wire::connect(address).unwrap();
    let reply = wire.call(ask::plain_send("t", 0, b"alone")).unwrap();
    assert_eq!(reply.code, ReplyCode::FlushSlaveTimeout.to_wire(), "{:?}", reply.remark);
    // It is stored, and nothing can take it back.
    assert_eq!(bodies(&mut wire, "t"), BTreeSet::from(["alone".to_owned()]));
    let unknown = wire.ask_plain(RequestCode::GetBrokerHaStatus, Vec::new());
    assert!(unknown.is_ok(), "{:?}", unknown.map_err(|error| error.downcast::<Refused>()));
}

#[test]
fn a_master_without_a_role_waits_for_its_slave_while_that_keeps_up() {
    let data = tempfile::tempdir().unwrap();
    let (_name_server, namesrv) = cluster::nameserver(&data.path().join("nameserver")).unwrap();
    let start = |folder: &str, settings: &[(&str, &str)]| {
        cluster::broker(&data.path().join(folder), &namesrv.to_string(), settings).unwrap()
    };
    let (_master, address) = start("a", &[NAME, ("syncFlushTimeout", "20000")]);
    let mut wire = Wire::connect(address).unwrap();
    let promise = |wire: &mut Wire| ask::status_text(wire, "sendsWaitFor").unwrap();
    let end = |wire: &mut Wire| -> u64 { ask::status(wire, "commitLogMaxOffset").unwrap() };
    assert_eq!(promise(&mut wire), "flush");

    let (slave, copy) = start("b", &[NAME, ("brokerRole", "SLAVE"), ("brokerId", "1")]);
    let mut at_copy = Wire::connect(copy).unwrap();
    wait_until("the slave is awaited", || promise(&mut wire) == "flush and slave");
    for number in 0..50 {
        let before = end(&mut wire);
        send(&mut wire, "t", number, number + 1);
        assert!(end(&mut at_copy) > before + 5000, "message {number} is not at the slave");
    }

    freeze(&[&slave]).unwrap();
    send(&mut wire, "t", 50, 51);
    assert_eq!(promise(&mut wire), "flush", "the send was confirmed while the slave was awaited");
}

#[test]
fn a_master_that_shuts_down_reports_whether_its_slave_has_the_whole_log() {
    for (is_frozen, report) in [(false, "has the whole log"), (true, "has not confirmed")] {
        let data = tempfile::tempdir().unwrap();
        let (_name_server, namesrv) = cluster::nameserver(&data.path().join("nameserver")).unwrap();
        let start = |folder: &str, settings: &[(&str, &str)]| {
            cluster::broker(&data.path().join(folder), &namesrv.to_string(), settings).unwrap()
        };
        let (mut master, address) = start("a", &[NAME]);
        let (slave, copy) = start("b", &[NAME, ("brokerRole", "SLAVE"), ("brokerId", "1")]);
        let mut wire = Wire::connect(address).unwrap();
        let mut at_copy = Wire::connect(copy).unwrap();
        send(&mut wire, "t", 0, 1);
        let end = |wire: &mut Wire| -> u64 { ask::status(wire, "commitLogMaxOffset").unwrap() };
        wait_until("the copy", || end(&mut at_copy) == end(&mut wire));
        if is_frozen {
            freeze(&[&slave]).unwrap();
            send(&mut wire, "t", 1, 2);
        }
        master.terminate().unwrap();
        master.line(|it| (it.contains(report) && it.contains("slave=1")).then_some(())).unwrap();
        assert!(master.ended().unwrap().success());
    }
}

#[test]
fn a_slave_whose_disk_was_lost_becomes_whole_again() {
    let data = tempfile::tempdir().unwrap();
    let a = data.path().join("a");
    let b = data.path().join("b");
    let (_name_server, namesrv) = cluster::nameserver(&data.path().join("nameserver")).unwrap();
    let (_master, address) = master(&a, namesrv);
    let (mut second, _) = slave(&b, namesrv);
    let mut wire = Wire::connect(address).unwrap();
    let mut sent = send(&mut wire, "t", 0, 300);
    second.kill();
    std::fs::remove_dir_all(&b).unwrap();
    let (_second, copy) = slave(&b, namesrv);
    sent.extend(send(&mut wire, "t", 300, 320));
    let mut at_copy = Wire::connect(copy).unwrap();
    wait_until("the copy", || (bodies(&mut at_copy, "t") == sent).then_some(()));
}

#[test]
fn a_slave_finds_a_master_that_starts_again_on_other_ports() {
    let data = tempfile::tempdir().unwrap();
    let (_name_server, namesrv) = cluster::nameserver(&data.path().join("nameserver")).unwrap();
    let (mut first, address) = master(&data.path().join("a"), namesrv);
    let _slave = slave(&data.path().join("b"), namesrv);
    send(&mut Wire::connect(address).unwrap(), "t", 0, 1);
    first.kill();
    let (_again, address) = master(&data.path().join("a"), namesrv);
    // It waits for the copy for less time than lies between two registrations of the slave.
    send(&mut Wire::connect(address).unwrap(), "t", 1, 2);
}

#[test]
fn a_master_takes_its_replication_port_when_the_old_one_lets_go() {
    let data = tempfile::tempdir().unwrap();
    let (_name_server, namesrv) = cluster::nameserver(&data.path().join("nameserver")).unwrap();
    let old = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = old.local_addr().unwrap().port().to_string();
    let settings = [NAME, SMALL_FILES, ("haListenPort", port.as_str())];
    let (_master, address) =
        cluster::broker(&data.path().join("a"), &namesrv.to_string(), &settings).unwrap();
    let sent = send(&mut Wire::connect(address).unwrap(), "t", 0, 3);
    drop(old);
    let (_slave, copy) = slave(&data.path().join("b"), namesrv);
    let mut at_copy = Wire::connect(copy).unwrap();
    wait_until("reading from the slave", || (bodies(&mut at_copy, "t") == sent).then_some(()));
}
