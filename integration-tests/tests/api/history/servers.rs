//! Each finding about servers is provoked, appears, and goes when its cause ends.

use std::net::SocketAddr;

use integration_tests::cluster::{self, Process, Standalone};
use integration_tests::demo::{self, Demo};
use integration_tests::faketime;
use integration_tests::image::freeze;
use integration_tests::{ask, queues, stock};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};

use super::site::{SETTINGS, Site};
use crate::client::Api;

#[test]
fn findings_about_servers_come_and_go() {
    let data = tempfile::tempdir().unwrap();
    let (_names, nameserver) = cluster::nameserver(&data.path().join("names")).unwrap();
    let (_proxy, proxy) = cluster::proxy(nameserver, &SETTINGS[..1]).unwrap();
    let start = |folder: &str, own: &[(&str, &str)]| {
        let settings = [
            &SETTINGS[..],
            &[("brokerName", "a"), ("haListenPort", "0"), ("inSyncReplicas", "2")],
            own,
        ]
        .concat();
        cluster::broker(&data.path().join(folder), &nameserver.to_string(), &settings).unwrap()
    };
    let mut site = Site { api: Api::new(proxy), broker: nameserver };
    site.finding("noBrokers", "cluster");
    let (mut master, address) = start("master", &[("brokerRole", "SYNC_MASTER")]);
    site.broker = address;
    site.finding("replicationFailing", "a");
    let (slave, _) = start("slave", &[("brokerRole", "SLAVE"), ("brokerId", "1")]);
    site.healthy();

    // The second key belongs to one process, so the slave does not get it.
    site.set(&format!("brokerPermission=4\nnamesrvFallbackAddr={nameserver}"));
    let differing = site.finding("settingsDiffer", "settings");
    assert!(differing["values"]["keys"].as_str().unwrap().contains("namesrvFallbackAddr"));
    assert_eq!(
        site.finding("brokerDrained", "a")["action"]["command"],
        "ferromq cluster broker resume a"
    );
    site.wait_for("overview", |it| it["brokers"][0]["state"] == "drained");
    site.set("brokerPermission=6\nnamesrvFallbackAddr=(configured)");
    freeze(&[&slave]).unwrap();
    // The master stores the message, and then waits for the slave in vain.
    site.wire().call(ask::plain_send("orders", 0, b"only on the master")).unwrap();
    assert_eq!(site.finding("brokerUnreachable", "replica")["values"]["broker"], "a");
    assert_eq!(site.finding("replicaOutOfSync", "a")["values"]["replica"], 1);
    let overview = site.get("overview");
    assert_eq!(
        [0, 1].map(|at| &overview["brokers"][at]["state"]),
        ["serving", "unreachable"],
        "{overview}"
    );
    slave.resume().unwrap();
    site.healthy();

    master.kill();
    site.finding("noMaster", "a");
    site.wait_for("overview", |it| it["brokers"][1]["state"] == "outOfSync");
    assert_eq!(site.get("history")["missing"][0]["broker"], "a");
    let _master = start("master", &[("brokerRole", "SYNC_MASTER")]);
    site.healthy();
}

#[test]
fn findings_about_nameservers_come_and_go() {
    let data = tempfile::tempdir().unwrap();
    let [(_first, one), (second, other)] =
        ["one", "other"].map(|it| cluster::nameserver(&data.path().join(it)).unwrap());
    let both = format!("{one};{other}");
    let mut command = cluster::ferromq();
    command.args(["server", "proxy", "--namesrv", &both]);
    command.args(
        ["grpcServerPort=0", "remotingListenPort=0", "httpPort=off"]
            .iter()
            .flat_map(|it| ["--set", it]),
    );
    let proxy = Process::start(command).unwrap();
    let address = proxy.line(|line| cluster::logged_address(line, "proxy ready")).unwrap();
    let start = |nameservers: &str| {
        cluster::broker(&data.path().join("broker"), nameservers, &SETTINGS).unwrap()
    };
    let (mut broker, at) = start(&one.to_string());
    let site = Site { api: Api::new(address), broker: at };
    site.finding("nameserversDisagree", "nameservers");
    let doctor = cluster::ferromq().args(["doctor", "-n", &format!("{other};{one}")]).output();
    let printed = String::from_utf8(doctor.unwrap().stdout).unwrap();
    assert!(printed.contains("disagree") && !printed.contains("no broker is"), "{printed}");
    broker.kill();
    let _broker = start(&both);
    site.healthy();
    freeze(&[&second]).unwrap();
    site.finding("nameserverUnreachable", &other.to_string());
    second.resume().unwrap();
    site.healthy();
}

#[test]
#[ignore = "needs a minute"]
fn an_election_is_a_change_and_the_history_survives_it() {
    let cluster = Demo::start(&SETTINGS[1..]).unwrap();
    let master = cluster.master().unwrap();
    let site = Site {
        api: Api::new(cluster.proxy),
        broker: demo::master_address(cluster.nameserver).unwrap(),
    };
    site.healthy();
    site.backlog("orders", 25);
    site.commit("orders", 25);
    let has_sent = |history: &Value| history["series"][0]["total"] == 25.0;
    site.wait_for("history?topic=orders", has_sent);
    kill_process(master.pid, Signal::STOP).unwrap();
    let elected = cluster::until("an election", || {
        let address =
            demo::master_address(cluster.nameserver).ok().filter(|it| *it != site.broker)?;
        let found = site.try_get(&format!("changes?q={address}")).1;
        Some(found["items"][0].clone()).filter(|it| it["kind"] == "election")
    });
    let findings = site.wait_for("findings", |it| it.to_string().contains("fewReplicas"));
    kill_process(master.pid, Signal::CONT).unwrap();
    println!("{:?} {findings}", elected.unwrap());
    site.wait_for("history?topic=orders", |it| {
        has_sent(it) && it["changes"][0]["kind"] == "election"
    });
    site.healthy();
}

#[test]
fn a_controller_that_does_not_answer_is_a_finding() {
    let data = tempfile::tempdir().unwrap();
    let controller = format!("127.0.0.1:{}", stock::free_port().unwrap());
    let peers = format!("n0-{controller}");
    let own = [
        ("enableControllerInNamesrv", "true"),
        ("controllerDLegerGroup", "group1"),
        ("controllerDLegerPeers", &peers),
        ("controllerDLegerSelfId", "n0"),
    ];
    let (host, _) = cluster::nameserver_with(&data.path().join("host"), &own).unwrap();
    let (_names, nameserver) = cluster::nameserver(&data.path().join("names")).unwrap();
    let (_proxy, proxy) = cluster::proxy(nameserver, &SETTINGS[..1]).unwrap();
    let elected =
        [("enableControllerMode", "true"), ("controllerAddr", &controller), ("haListenPort", "0")];
    let settings = [&SETTINGS[..], &elected].concat();
    let (_broker, broker) =
        cluster::broker(&data.path().join("broker"), &nameserver.to_string(), &settings).unwrap();
    let site = Site { api: Api::new(proxy), broker };
    assert_eq!(site.finding("fewReplicas", "group")["values"]["count"], 1);
    freeze(&[&host]).unwrap();
    site.finding("controllerUnreachable", &controller);
    site.finding("notChecked", "stopped replicas");
    site.wait_for("brokers", |it| it.to_string().contains("replicas were not checked"));
    host.resume().unwrap();
    // On a busy machine, other checks can time out and add findings of their own.
    site.wait_for("findings", |it| {
        let has = |field: &str, value: &str| {
            it["items"].as_array().unwrap().iter().any(|it| it[field] == value)
        };
        has("code", "fewReplicas")
            && !has("code", "controllerUnreachable")
            && !has("subject", "stopped replicas")
    });
}

#[test]
fn an_object_store_that_fails_is_a_finding() {
    let data = tempfile::tempdir().unwrap();
    let [archive, away] = ["archive", "away"].map(|it| data.path().join(it));
    let tiered = [
        ("mappedFileSizeCommitLog", "262144"),
        ("messageStorePlugIn", "org.apache.rocketmq.tieredstore.TieredMessageStore"),
        (
            "tieredBackendServiceProvider",
            "org.apache.rocketmq.tieredstore.provider.PosixFileSegment",
        ),
        ("tieredStoreFilePath", archive.to_str().unwrap()),
    ];
    std::fs::create_dir(&archive).unwrap();
    std::fs::write(&away, "no directory").unwrap();
    let server =
        Standalone::start(&data.path().join("data"), &[&SETTINGS[..], &tiered].concat()).unwrap();
    let site = Site::of(&server);
    site.healthy();
    let exchange = || renameat_with(CWD, &archive, CWD, &away, RenameFlags::EXCHANGE).unwrap();
    exchange();
    site.wire().ask(&ask::topic("orders", 1)).unwrap();
    for _ in 0..10 {
        queues::send(&mut site.wire(), "orders", 0, &["x".repeat(60_000)]).unwrap();
    }
    site.finding("objectStoreFailing", "object store");
    exchange();
    site.healthy();
}

/// The API does not list these two findings for a cluster on a loopback address.
#[test]
fn doctor_reports_a_loopback_address_and_messages_that_are_not_flushed() {
    let data = tempfile::tempdir().unwrap();
    let found = |nameserver: SocketAddr| {
        let mut doctor = cluster::ferromq();
        let output = doctor.args(["doctor", "-n", &nameserver.to_string()]).output();
        let printed = String::from_utf8(output.unwrap().stdout).unwrap();
        ["advertises the loopback address", "before they are on disk"]
            .map(|it| printed.contains(it))
    };
    for (flush, is_unflushed) in [("ASYNC_FLUSH", true), ("SYNC_FLUSH", false)] {
        let settings = [&SETTINGS[..], &[("flushDiskType", flush)]].concat();
        let server = Standalone::start(data.path(), &settings).unwrap();
        assert_eq!(found(server.nameserver), [false, is_unflushed]);
        // This address reaches the same nameserver, but is not a loopback address.
        assert_eq!(found(([0, 0, 0, 0], server.nameserver.port()).into()), [true, false]);
    }
}

#[test]
#[ignore = "needs libfaketime"]
fn a_late_clock_and_a_flow_that_is_behind_are_findings() {
    let data = tempfile::tempdir().unwrap();
    let shift = data.path().join("shift");
    std::fs::write(&shift, "-120").unwrap();
    let (_names, nameserver) = cluster::nameserver(&data.path().join("names")).unwrap();
    let (_proxy, proxy) = cluster::proxy(nameserver, &SETTINGS[..1]).unwrap();
    let mut command = cluster::ferromq();
    command.args([
        "server",
        "broker",
        "--namesrv",
        &nameserver.to_string(),
        "--set",
        "listenPort=0",
        "--set",
    ]);
    command.arg(format!("storePathRootDir={}", data.path().join("broker").display()));
    for (key, value) in SETTINGS {
        command.arg("--set").arg(format!("{key}={value}"));
    }
    faketime::preload(&mut command).unwrap().env("FAKETIME_TIMESTAMP_FILE", &shift);
    command.env("FAKETIME_NO_CACHE", "1");
    let mut late = Process::start(command).unwrap();
    let broker = late.line(|line| cluster::logged_address(line, "broker ready")).unwrap();
    let site = Site { api: Api::new(proxy), broker };
    let skew = site.finding("clockSkew", "clock");
    assert!(skew["values"]["seconds"].as_i64() < Some(-100), "{skew}");
    site.wire().ask(&ask::topic("clicks", 1)).unwrap();
    queues::send(&mut site.wire(), "clicks", 0, &vec!["{}".to_owned(); 300]).unwrap();

    // The messages are two minutes old for a broker with the right time.
    late.terminate().unwrap();
    late.ended().unwrap();
    let port = broker.port().to_string();
    let settings = [&SETTINGS[..], &[("listenPort", &port)]].concat();
    let _broker =
        cluster::broker(&data.path().join("broker"), &nameserver.to_string(), &settings).unwrap();
    site.healthy();
    let target = |rate: u32| json!({"name": "out", "type": "stdout", "ratePerSecond": rate});
    site.flow_to("clicks", &json!([]), &target(1));
    // If the flow moves the messages to its outbox before the first check, their age starts again at zero.
    assert!(site.finding("flowBehind", "f")["values"]["waitMs"].as_i64() >= Some(60_000));
    site.flow_to("clicks", &json!([]), &target(1000));
    site.healthy();
}
