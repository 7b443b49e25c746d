//! The commands about controllers and replicas print what they print with RocketMQ, and a controller reports its failures.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use integration_tests::cluster::{self, Process};
use integration_tests::demo::leading_controller;
use integration_tests::scrape;
use integration_tests::stock::free_port;
use protocol::header::controller::ApplyBrokerId;

const RECORDED: &str = include_str!("controllers.txt");

/// Where stock prints the first, we print the second; `docs/reference/replication.md` lists these.
const DIFFERENT: [(&str, &str); 4] = [
    ("unknown : x", "unknown key `unknown`"),
    ("IllegalArgumentException", "clusterName option can not be empty."),
    ("NumberFormatException", "<brokerControllerIdsToClean> according to the format"),
    ("JSONException", "#BrokerMasterAddr\t{second}\n#MasterEpoch\t2\n"),
];

/// What follows these in a line is not compared: offsets, times, ports, paths, and defaults of our own.
const MASKED_AFTER: [&str; 7] = [
    "MaxOffset",
    "endOffset",
    "Time\t",
    "127.0.0.1:",
    "#SyncStateSetEpoch",
    "controllerStorePath",
    "scanInactiveMasterInterval",
];

#[test]
fn our_tool_prints_of_our_controller_what_the_stock_tool_prints_of_a_stock_one() {
    let data = tempfile::tempdir().unwrap();
    let controller = free_address();
    let address = controller.to_string();
    let peers = format!("n0-{controller}");
    let settings = [
        ("enableControllerInNamesrv", "true"),
        ("controllerDLegerGroup", "group1"),
        ("controllerDLegerPeers", peers.as_str()),
    ];
    let (_nameserver, nameserver) = cluster::nameserver_with(data.path(), &settings).unwrap();
    let settings = [
        ("brokerName", "broker-a"),
        ("enableControllerMode", "true"),
        ("controllerAddr", address.as_str()),
        // A busy machine must not cause an election.
        ("controllerHeartBeatTimeoutMills", "60000"),
    ];
    let [(_first, first), (_second, second)] = ["first", "second"].map(|folder| {
        cluster::broker(&data.path().join(folder), &nameserver.to_string(), &settings).unwrap()
    });
    let names = [
        ("{controller}", controller),
        ("{nameserver}", nameserver),
        ("{first}", first),
        ("{second}", second),
    ];
    for case in RECORDED.split("\n$ ").skip(1) {
        let (command, stock) = case.split_once('\n').unwrap_or((case, ""));
        // Brokers need a moment to register and to catch up.
        let may_repeat = command.starts_with("get") || command.starts_with("haStatus");
        let mut ours = String::new();
        let agreed = cluster::until(command, || {
            ours = admin(command, &names);
            let agreed = agrees(command, stock, &ours);
            (agreed || !may_repeat).then_some(agreed)
        });
        assert!(agreed.unwrap_or(false), "{command}\nstock:\n{stock}\nours:\n{ours}");
    }
}

/// What `ferromq tools admin` prints, with names in place of addresses.
fn admin(command: &str, names: &[(&str, SocketAddr)]) -> String {
    let mut line = command.to_owned();
    for &(name, address) in names {
        line = line.replace(name, &address.to_string());
    }
    let output =
        cluster::ferromq().args(["tools", "admin"]).args(line.split(' ')).output().unwrap();
    let mut printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    for &(name, address) in names {
        printed = printed.replace(&address.to_string(), name);
    }
    printed
}

fn agrees(command: &str, stock: &str, ours: &str) -> bool {
    if let Some((_, instead)) = DIFFERENT.into_iter().find(|&(said, _)| stock.contains(said)) {
        return ours.contains(instead);
    }
    if command.starts_with("getControllerConfig") {
        // Stock has more keys.
        let known = paragraphs(stock).concat();
        return ours.contains("enableElectUncleanMaster")
            && ours.lines().all(|line| known.contains(&masked(line)));
    }
    paragraphs(stock) == paragraphs(ours)
}

/// An address for a controller, which must be known before its start. The kernel gives its port to no connection.
pub(crate) fn free_address() -> SocketAddr {
    ([127, 0, 0, 1], free_port().unwrap()).into()
}

/// Masked and sorted: stock prints brokers in the order of a hash of their addresses.
fn paragraphs(text: &str) -> Vec<Vec<&str>> {
    let mut all: Vec<Vec<&str>> =
        text.trim().split("\n\n").map(|part| part.lines().map(masked).collect()).collect();
    all.sort();
    all
}

fn masked(line: &str) -> &str {
    // A slave's row in `haStatus` has only an address and figures beside its status.
    if line.contains(" OK ") && line.starts_with("127.0.0.1:") {
        return "OK";
    }
    let end = MASKED_AFTER.into_iter().find_map(|mark| Some(line.find(mark)? + mark.len()));
    &line[..end.unwrap_or(line.len())]
}

/// Starts `role` with a controller whose files cannot grow beyond a few KiB, and has it write until that fails.
fn with_full_disk(role: &str, data: &Path) -> Process {
    let address = free_address();
    let mut command = Command::new("sh");
    command.args(["-c", r#"trap "" XFSZ && ulimit -f 16 && exec "$@""#, "sh"]);
    command.arg(cluster::ferromq().get_program()).args(["server", role, "--data"]).arg(data);
    let peers = format!("controllerDLegerPeers=n0-{address}");
    for setting in ["enableControllerInNamesrv=true", "listenPort=0", "httpPort=0", &peers] {
        command.args(["--set", setting]);
    }
    let process = Process::start(command).unwrap();
    let mut wire = cluster::until("a leader", || leading_controller(&[address]).ok()).unwrap();
    let mut number = 0;
    cluster::until("a failed write", || {
        number += 1;
        let refused = wire.ask(&ApplyBrokerId {
            cluster_name: Some("c".to_owned()),
            broker_name: Some(format!("group-{number}")),
            applied_broker_id: Some(1),
            register_check_code: Some("address;1".to_owned()),
        });
        (refused.is_err() && process.said().contains("this controller has stopped")).then_some(())
    })
    .unwrap();
    process
}

#[test]
fn a_controller_that_cannot_write_ends_with_an_error() {
    let data = tempfile::tempdir().unwrap();
    let mut process = with_full_disk("controller", data.path());
    assert_eq!(process.ended().unwrap().code(), Some(1), "{}", process.said());
    assert!(process.said().contains("the controller cannot continue"), "{}", process.said());
}

#[test]
fn a_nameserver_whose_controller_cannot_write_is_neither_live_nor_ready() {
    let data = tempfile::tempdir().unwrap();
    let process = with_full_disk("nameserver", data.path());
    let http = scrape::port(&process).unwrap();
    for probe in ["/livez", "/readyz"] {
        let has_failed = |it: &String| it.contains(" 503 ") && it.contains("Raft has stopped");
        cluster::until(probe, || scrape::get(http, probe).ok().filter(has_failed)).unwrap();
    }
    let metrics = scrape::get(http, "/metrics").unwrap();
    assert_eq!(scrape::value(&metrics, &["ferromq_controller_stopped"]), Some(1.0));
}

#[test]
fn the_leader_logs_one_line_when_a_controller_goes_and_one_when_it_returns() {
    let data = tempfile::tempdir().unwrap();
    let addresses = [(); 3].map(|()| free_address());
    let peers: Vec<String> = (0..3).map(|at| format!("n{at}-{}", addresses[at])).collect();
    let start = |at: usize| {
        let mut command = cluster::ferromq();
        command.args(["server", "controller", "--set=httpPort=0", "--data"]).arg(data.path());
        command.arg(format!("--set=controllerDLegerPeers={}", peers.join(";")));
        command.arg(format!("--set=controllerDLegerSelfId=n{at}"));
        Process::start(command).unwrap()
    };
    let mut all = [0, 1, 2].map(start);
    let leader = || (0..3).find(|at| leading_controller(&addresses[*at..=*at]).is_ok());
    let gone = (cluster::until("a leader", leader).unwrap() + 1) % 3;
    all[gone].kill();
    // A busy machine may change the leader at any time.
    let reporting = |all: &[Process], absent: f64| {
        cluster::until("the leader's count of absent controllers", || {
            let at = leader()?;
            let metrics = scrape::get(scrape::port(&all[at]).ok()?, "/metrics").ok()?;
            (scrape::value(&metrics, &["ferromq_controllers_absent"])? == absent).then_some(at)
        })
    };
    let at = reporting(&all, 1.0).unwrap();
    // Ten more heartbeats fail.
    std::thread::sleep(Duration::from_secs(2));
    let said = all[at].said();
    let address = addresses[gone].to_string();
    let lines: Vec<&str> = said.lines().filter(|line| line.contains("is not responding")).collect();
    assert_eq!(lines.iter().filter(|line| line.contains(&address)).count(), 1, "{said}");
    assert!(!said.contains("ERROR"), "{said}");
    all[gone] = start(gone);
    let is_back =
        |it: &Process| it.said().contains(&format!("responding again address=\"{address}"));
    cluster::until("the line of its return", || all.iter().any(is_back).then_some(())).unwrap();
    reporting(&all, 0.0).unwrap();
}
