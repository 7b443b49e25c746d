//! The cluster credentials are replaced by restarting one process at a time.

use std::net::SocketAddr;
use std::path::Path;

use integration_tests::access::of_broker;
use integration_tests::cluster::{self, Process, ferromq, wait_until};
use serde_json::json;

use crate::access::roles::{admin, outcome, pairs};

/// The secret key that signs, and the second one, in each step.
const STEPS: [(&str, &str); 4] = [
    ("old-secret", ""),
    ("old-secret", "new-secret"),
    ("new-secret", "old-secret"),
    ("new-secret", ""),
];

fn settings(step: usize) -> Vec<(&'static str, String)> {
    let (first, second) = STEPS[step];
    let credentials =
        json!({"accessKey": "cluster", "secretKey": first, "secondSecretKey": second});
    vec![
        ("auth.enabled", "true".to_owned()),
        ("innerClientAuthenticationCredentials", credentials.to_string()),
        ("httpPort", "off".to_owned()),
    ]
}

fn start_nameserver(data: &Path, step: usize, port: u16) -> (Process, SocketAddr) {
    let mut all = settings(step);
    all.push(("listenPort", port.to_string()));
    cluster::nameserver_with(&data.join("nameserver"), &pairs(&all)).unwrap()
}

fn start_broker(data: &Path, step: usize, nameserver: SocketAddr) -> Process {
    let mut all = settings(step);
    // After the first start, the user must come from the store.
    all.extend(of_broker(&admin()).into_iter().filter(|_| step == 0));
    cluster::broker(&data.join("store"), &nameserver.to_string(), &pairs(&all)).unwrap().0
}

fn start_proxy(step: usize, nameserver: SocketAddr) -> (Process, SocketAddr) {
    let mut all = settings(step);
    all.push(("eventKeyFile", String::new()));
    cluster::proxy(nameserver, &pairs(&all)).unwrap()
}

fn stop(mut process: Process) {
    process.terminate().unwrap();
    process.ended().unwrap();
}

fn run(line: &str, input: &str) -> (bool, String) {
    let mut command = ferromq();
    command.env("FERROMQ_ACCESS_KEY", "admin").env("FERROMQ_SECRET_KEY", admin().secret.reveal());
    outcome(command.args(line.split(' ')), input)
}

#[test]
fn users_and_sealed_secrets_survive_a_rotation_of_the_cluster_credentials() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path();
    let (mut name_server, nameserver) = start_nameserver(data, 0, 0);
    let mut broker = start_broker(data, 0, nameserver);
    let (mut proxy, mut address) = start_proxy(0, nameserver);
    let create = format!("connector connection create crm --proxy {address}");
    wait_until("the connection", || run(&create, r#"{"type":"bearer","token":"hunter2"}"#).0);

    let works = |address: SocketAddr| {
        wait_until("a send", || run(&format!("pub orders x -n {nameserver}"), "").0);
        let list = format!("connector connection list --proxy {address}");
        wait_until("the opened connection", || run(&list, "").1.contains("bearer"));
    };
    for step in 1..STEPS.len() {
        stop(name_server);
        name_server = start_nameserver(data, step, nameserver.port()).0;
        works(address);

        stop(broker);
        // A new replica has only the log.
        std::fs::remove_file(data.join("store/config/auth.key")).unwrap();
        broker = start_broker(data, step, nameserver);
        works(address);

        stop(proxy);
        (proxy, address) = start_proxy(step, nameserver);
        works(address);
        if step == 2 {
            wait_until("the new seal", || {
                proxy.said().contains("sealed the secrets of a definition")
            });
        }
    }
}
