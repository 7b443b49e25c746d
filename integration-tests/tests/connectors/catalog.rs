//! Checks that concern all connectors of `GET /v1/connectors`, and need no server.

use std::collections::BTreeSet;
use std::process::Command;

use integration_tests::{cluster, scrape};

use crate::contract::Role;
use crate::support::{Cluster, run, try_wait};

/// The tests `events` and `flows` cover these types.
const BUILT_IN: [(Role, &[&str]); 2] = [
    (Role::Source, &["rocketmq", "bus"]),
    (Role::Target, &["http", "rocketmq", "bus", "file", "stdout"]),
];

/// The roles in which a type must fulfil the contract.
pub(crate) fn roles(cluster: &Cluster, type_name: &str) -> Vec<Role> {
    let rows = rows(cluster).into_iter();
    rows.filter(|(_, name)| name == type_name).map(|(role, _)| role).collect()
}

fn rows(cluster: &Cluster) -> Vec<(Role, String)> {
    let catalog = cluster.get("/v1/connectors");
    let mut rows = Vec::new();
    for (role, built_in) in BUILT_IN {
        let list = if role == Role::Source { "sources" } else { "targets" };
        let names =
            catalog[list].as_array().unwrap().iter().map(|row| row["type"].as_str().unwrap());
        rows.extend(
            names.filter(|name| !built_in.contains(name)).map(|name| (role, name.to_owned())),
        );
    }
    rows
}

#[test]
fn every_connector_has_a_test_of_the_contract() {
    let tests = run(Command::new(std::env::current_exe().unwrap()).arg("--list"), "");
    let rows = rows(&Cluster::standalone(&[]));
    assert!(!rows.is_empty());
    let wanted = rows.iter().map(|(_, name)| format!("::{name}_fulfils_the_contract"));
    let missing: BTreeSet<String> = wanted.filter(|test| !tests.contains(test)).collect();
    assert!(missing.is_empty(), "these tests are missing: {missing:#?}");
}

#[test]
fn unused_connectors_start_no_thread() {
    let server = Cluster::standalone(&[]);
    let proxy = |bridge| {
        let settings = [("httpPort", "off"), ("enableEventBridge", bridge)];
        cluster::proxy(server.nameserver, &settings).unwrap()
    };
    let (without, _) = proxy("false");
    let (with, address) = proxy("true");
    assert!(scrape::get(address, "/v1/connectors").unwrap().contains("\"postgres\""));
    // The runtime's threads for blocking work come and go, so only the names are compared.
    let names = |process: &cluster::Process| -> BTreeSet<String> {
        let threads = std::fs::read_dir(format!("/proc/{}/task", process.id())).unwrap().flatten();
        threads
            .filter_map(|thread| std::fs::read_to_string(thread.path().join("comm")).ok())
            .collect()
    };
    let is_same = try_wait(|| names(&with).is_subset(&names(&without))).is_some();
    assert!(is_same, "{:?} instead of {:?}", names(&with), names(&without));
}
