//! Servers that would listen beyond loopback, with and without a choice of `auth.enabled`.

use std::path::Path;

use integration_tests::cluster::{Process, Standalone, ferromq, wait_until};

use crate::access::roles::outcome;

const REFUSAL: &str = "because auth.enabled is not set";

/// Whether a command succeeds in `folder`, and its output.
fn run(folder: &Path, line: &str) -> (bool, String) {
    outcome(ferromq().current_dir(folder).env("HOME", folder).args(line.split(' ')), "")
}

#[test]
fn no_role_listens_beyond_loopback_without_a_choice() {
    let data = tempfile::tempdir().unwrap();
    std::fs::write(data.path().join("proxy.toml"), "[proxy]\nbindAddress = '::'\n").unwrap();
    std::fs::write(data.path().join("empty.toml"), "[broker]\n").unwrap();
    for line in [
        "server standalone --set bindAddress=0.0.0.0",
        "server standalone -c proxy.toml",
        "server standalone --set httpAddress=0.0.0.0 --set httpServeApi=true",
        "server nameserver --set bindAddress=0.0.0.0",
        "server nameserver --set enableControllerInNamesrv=true --set controllerDLegerPeers=n0-192.0.2.1:9878",
        "server controller --set controllerDLegerPeers=n0-192.0.2.1:9878",
        "server broker --set brokerIP1=192.0.2.1",
        "server proxy -c proxy.toml",
        "server proxy --set httpAddress=0.0.0.0 --set httpServeApi=true",
        "server config check -f proxy.toml",
        "mqnamesrv -c empty.toml",
    ] {
        let (has_succeeded, output) = run(data.path(), line);
        assert!(!has_succeeded && output.contains(REFUSAL), "{line}: {output}");
    }
}

#[test]
fn a_converted_file_of_rocketmq_keeps_its_choice() {
    let data = tempfile::tempdir().unwrap();
    std::fs::write(data.path().join("broker.conf"), "brokerIP1=192.0.2.1\n").unwrap();
    let (_, converted) = run(data.path(), "server config convert -f broker.conf");
    std::fs::write(data.path().join("ferromq.toml"), &converted).unwrap();

    for file in ["broker.conf", "ferromq.toml"] {
        let (is_valid, output) = run(data.path(), &format!("server config check -f {file}"));
        assert!(is_valid, "{file}: {output}\n{converted}");
    }
}

#[test]
fn an_open_server_starts_by_choice_and_doctor_reports_it() {
    let data = tempfile::tempdir().unwrap();
    let file = data.path().join("broker.conf");
    std::fs::write(&file, "bindAddress=0.0.0.0\n").unwrap();
    let mut of_rocketmq = Standalone::command(data.path(), &[]);
    of_rocketmq.arg("-c").arg(file);
    // The broker stays on loopback, and only its proxy is open.
    let listeners = r#"[{"bind":"0.0.0.0:0"}]"#;
    let chosen = [("listeners", listeners), ("auth.enabled", "false")];

    for command in [of_rocketmq, Standalone::command(data.path(), &chosen)] {
        let server = Standalone::ready(Process::start(command).unwrap()).unwrap();
        let doctor = format!("doctor -n {}", server.nameserver);
        wait_until("the finding", || run(data.path(), &doctor).1.contains("the cluster is open"));
    }
}
