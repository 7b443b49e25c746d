//! The official 5.x clients against our proxy, alone and mixed with stock servers. Runs with `FERROMQ_CLIENT_SUITES=1`.

use std::net::SocketAddr;

use integration_tests::cluster::{self, Cluster, Process};
use integration_tests::stock;
use integration_tests::suites::{self, CLIENTS, Deployment, Side};

/// Something of everything, for what was tried elsewhere before.
const SAMPLE: [&str; 8] = [
    "send",
    "send-sizes",
    "simple-ack",
    "simple-change-invisible",
    "push",
    "push-retry",
    "fifo-order",
    "many-clients",
];
/// The clients of a short run.
const SAMPLE_CLIENTS: [&str; 4] = ["java-5.2.0", "go-5.1.4", "python-5.1.2", "node-1.0.8"];
/// The clients that use TLS by default.
const TLS_CLIENTS: [&str; 3] = ["java-5.2.0", "java-5.0.7", "go-5.1.4"];

/// Runs the cases and demands that each ended as it should, and that no process of ours complained.
fn passes(clients: &[&'static str], deployment: &Deployment, only: &[&str], ours: &[Process]) {
    let results = suites::run_all(clients, deployment, only).unwrap();
    println!("{}", suites::table(&results));
    let mut wrong = String::new();
    for (client, outcomes) in &results {
        for (case, outcome) in outcomes.iter().filter(|(_, outcome)| !outcome.is_right()) {
            wrong += &format!("{client}: {case} {outcome}\n");
        }
    }
    let complaints = ours.iter().map(Process::said);
    let complaint = |line: &&str| line.contains("panicked") || line.contains(" ERROR ");
    for said in complaints {
        said.lines().filter(complaint).for_each(|line| wrong += &format!("{line}\n"));
    }
    assert!(wrong.is_empty(), "{wrong}");
}

/// The cases for surroundings that differ a little from those of other tests.
fn again() -> &'static [&'static str] {
    if stock::is_sample() { &SAMPLE } else { &[] }
}

fn deployment(side: Side, nameserver: SocketAddr, proxy: SocketAddr) -> Deployment {
    Deployment { side, nameserver, endpoints: proxy.to_string(), tls: false }
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn every_client_works_with_a_proxy_before_a_broker() {
    let cluster = Cluster::start().unwrap();
    let selected = |name: &&str| !stock::is_sample() || SAMPLE_CLIENTS.contains(name);
    let all: Vec<_> = CLIENTS.iter().map(|(name, _)| *name).filter(selected).collect();
    passes(&all, &cluster.deployment(false), &[], &cluster.processes);
    let with_tls: Vec<_> = TLS_CLIENTS.into_iter().filter(selected).collect();
    passes(&with_tls, &cluster.deployment(true), &SAMPLE, &cluster.processes);
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn a_client_may_be_given_several_proxies() {
    let cluster = Cluster::start().unwrap();
    let (_second, other) = cluster::proxy(cluster.nameserver, &[]).unwrap();
    let mut here = cluster.deployment(false);
    here.endpoints = format!("{};{other}", here.endpoints);
    let some = ["send", "simple-ack", "push"];
    passes(&["python-5.1.2", "java-5.2.0"], &here, &some, &cluster.processes);
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn our_proxy_works_before_a_stock_broker() {
    let data = tempfile::tempdir().unwrap();
    let (_name_server, nameserver) = stock::nameserver(&data.path().join("nameserver")).unwrap();
    let settings = [
        ("enablePropertyFilter", "true"),
        ("recallMessageEnable", "true"),
        ("enableLmq", "true"),
        ("enableMultiDispatch", "true"),
        ("transactionCheckInterval", "5000"),
    ];
    let home = data.path().join("broker");
    let (_broker_process, _) =
        stock::broker_with(&home, nameserver, "stock-broker", &settings).unwrap();
    let (proxy_process, proxy) = cluster::proxy(nameserver, &[]).unwrap();
    let here = deployment(Side::OurProxy, nameserver, proxy);
    passes(&["java-5.2.0", "python-5.1.2"], &here, again(), &[proxy_process]);
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn a_stock_proxy_works_before_our_broker() {
    let data = tempfile::tempdir().unwrap();
    let (name_server, nameserver) = cluster::nameserver(&data.path().join("nameserver")).unwrap();
    let filters = [("enablePropertyFilter", "true")];
    let (broker_process, _) =
        cluster::broker(&data.path().join("broker"), &nameserver.to_string(), &filters).unwrap();
    let (_proxy_process, proxy) = stock::proxy(&data.path().join("proxy"), nameserver).unwrap();
    let here = deployment(Side::StockProxy, nameserver, proxy);
    passes(&["java-5.2.0", "python-5.1.2"], &here, again(), &[name_server, broker_process]);
}
