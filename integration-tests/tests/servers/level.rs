//! The cluster level: its first value, and its raise. `harness soak --upgrade-from` tests it with the previous release.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use integration_tests::cluster::{self, Process, wait_until, workspace};
use integration_tests::shell::{self, Shell, printed};
use serde_json::{Value, json};

const SLAVE: [(&str, &str); 2] = [("brokerRole", "SLAVE"), ("brokerId", "1")];

fn broker(
    data: &Path,
    nameserver: SocketAddr,
    group: &str,
    more: &[(&str, &str)],
) -> (Process, SocketAddr) {
    let settings =
        [&[("brokerName", group), ("mappedFileSizeCommitLog", "1048576")], more].concat();
    cluster::broker(data, &nameserver.to_string(), &settings).unwrap()
}

/// The levels of the brokers, once this many of them answer.
fn levels(shell: Shell, count: usize) -> Vec<Value> {
    wait_until("the brokers", || {
        let output = shell.run("cluster level show -o json", "");
        let servers: Vec<Value> = serde_json::from_slice(&output.stdout).ok()?;
        let levels = servers.into_iter().map(|server| server["level"].clone());
        Some(Vec::from_iter(levels.filter(|level| !level.is_null()))).filter(|it| it.len() == count)
    })
}

fn stored_level(store: &Path) -> Option<String> {
    std::fs::read_to_string(store.join("level")).ok()
}

#[test]
fn a_new_cluster_has_the_newest_level() {
    let (_server, shell) = shell::start(&[]);
    assert_eq!(levels(shell, 1), [json!(2)]);
    assert_eq!(shell.ok("cluster level raise", ""), "the cluster already has level 2\n");
    assert!(!printed(&shell.run("doctor", "")).contains("cluster level"));
}

#[test]
fn an_upgraded_cluster_keeps_its_level_until_all_its_servers_can_be_raised() {
    let data = tempfile::tempdir().unwrap();
    let path = |name: &str| data.path().join(name);
    let archive = workspace().join("integration-tests/golden/format-12.tar.gz");
    let tar = Command::new("tar").arg("-xzf").arg(archive).current_dir(data.path()).status();
    assert!(tar.unwrap().success());

    let (_nameserver, nameserver) = cluster::nameserver(&path("nameserver")).unwrap();
    let shell = Shell { nameserver, proxy: nameserver, user: None };
    let (mut master, _) = broker(&path("format-12"), nameserver, "broker-a", &[]);
    assert_eq!(levels(shell, 1), [json!(1)]);

    // Empty stores take the level of the cluster that they join.
    let (_slave, _) = broker(&path("slave"), nameserver, "broker-a", &SLAVE);
    let (mut second, _) = broker(&path("second"), nameserver, "broker-b", &[]);
    assert_eq!(levels(shell, 3), [json!(1), json!(1), json!(1)]);
    let mut doctor = cluster::ferromq();
    doctor.args(["doctor", "-n", &nameserver.to_string()]);
    let report = printed(&doctor.output().unwrap());
    assert!(report.contains("ferromq cluster level raise"), "{report}");

    let setting = "cluster broker config broker-a readerIdleTimeoutMs 0";
    shell.fails(setting, "", &["readerIdleTimeoutMs", "ferromq cluster level raise"]);

    wait_until("the list of broker groups", || master.said().contains("broker-b"));
    second.kill();
    wait_until("the refusal", || {
        let refusal = printed(&shell.run("cluster level raise --dry-run", ""));
        refusal.contains("cannot be checked") && refusal.contains("broker-b")
    });
    shell.fails("cluster level raise --yes", "", &["cannot be checked", "broker-b"]);

    let (_second, _) = broker(&path("second"), nameserver, "broker-b", &[]);
    levels(shell, 3);
    wait_until("the dry run", || shell.run("cluster level raise --dry-run", "").status.success());
    shell.fails("cluster level raise", "", &["rollback", "--yes"]);
    assert_eq!(stored_level(&path("format-12")), None);

    shell.ok("cluster level raise --yes", "");
    for store in ["format-12", "slave", "second"] {
        assert_eq!(stored_level(&path(store)).as_deref(), Some("2\n"), "{store}");
    }
    let report = printed(&doctor.output().unwrap());
    assert!(!report.contains("cluster level"), "{report}");

    shell.ok(setting, "");

    // The log has the level too.
    master.kill();
    std::fs::remove_file(path("format-12/level")).unwrap();
    let (_master, _) = broker(&path("format-12"), nameserver, "broker-a", &[]);
    assert_eq!(stored_level(&path("format-12")).as_deref(), Some("2\n"));

    let (_third, _) = broker(&path("third"), nameserver, "broker-c", &[]);
    assert_eq!(stored_level(&path("third")).as_deref(), Some("2\n"));
}
