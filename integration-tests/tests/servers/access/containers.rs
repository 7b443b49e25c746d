//! Commands in a container that has the variables of the cluster's servers.

use std::process::Output;

use integration_tests::access;
use integration_tests::cluster::{ferromq, wait_until};
use integration_tests::shell::{self, Shell, printed};

const CREDENTIALS: &str = "FERROMQ_BROKER__INNER_CLIENT_AUTHENTICATION_CREDENTIALS";

/// Starts a server with access control, which runs until the first value is dropped.
fn start_secured() -> (impl Sized, Shell) {
    let first_user = r#"{"username":"root","password":"secret"}"#;
    let (server, shell) = shell::start(&[
        ("auth.enabled", "true"),
        ("initAuthenticationUser", first_user),
        (CREDENTIALS, &access::members().text()),
    ]);
    (server, shell.signed_in("root", "secret"))
}

fn in_container(shell: &Shell, line: &str) -> Output {
    let mut command = ferromq();
    command.args(line.split(' ')).env("FERROMQ_CONTEXTS", "/nonexistent");
    command.env_remove("FERROMQ_ACCESS_KEY").env_remove("FERROMQ_SECRET_KEY");
    command.env("NAMESRV_ADDR", shell.nameserver.to_string());
    command.env(CREDENTIALS, access::members().text()).env("FERROMQ_BROKER__TLS_ENABLE", "true");
    command.output().unwrap()
}

#[test]
fn the_credentials_of_a_cluster_go_only_to_the_servers_of_its_environment() {
    let (_server, shell) = start_secured();
    for line in ["topic create orders", "user list"] {
        let output = in_container(&shell, line);
        assert!(output.status.success(), "{line}: {}", printed(&output));
    }
    wait_until("the proxy's report", || in_container(&shell, "rule list").status.success());

    for line in [
        format!("user list --namesrv {}", shell.nameserver),
        format!("rule list --proxy {}", shell.proxy),
    ] {
        let output = in_container(&shell, &line);
        assert_eq!(output.status.code(), Some(5), "{line}: {}", printed(&output));
    }
}

#[test]
fn a_cluster_file_takes_passwords_from_files() {
    let (_server, shell) = start_secured();
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
    let line = format!("apply -f {}", folder.path().join("cluster.yaml").display());
    let apply = || printed(&in_container(&shell, &line));
    write("cluster.yaml", "users: [{name: ann, admin: true, passwordFile: ann.txt}]");

    assert!(apply().contains("cannot read the password of the user `ann`"));
    write("ann.txt", "x");
    assert!(apply().contains("3 to 1024 bytes"));

    write("ann.txt", "\u{feff}first-sesame\r\nignored");
    assert_eq!(apply(), "applied: 1 user\nuser `ann` created\n");
    assert_eq!(apply(), "applied: 1 user\n");
    shell.signed_in("ann", "first-sesame");

    write("ann.txt", "second-sesame");
    let said = apply();
    assert!(said.contains("passwordChanged") && !said.contains("sesame"), "{said}");
    let ann = shell.signed_in("ann", "second-sesame");

    // An administrator cannot compare passwords, and may replace its own.
    write("ann.txt", "third-sesame");
    assert_eq!(ann.ok(&line, ""), "applied: 1 user\n");
    let exported = shell.signed_in("ann", "third-sesame").ok("export", "");
    assert!(!exported.contains("sesame") && !exported.contains("passwordFile"), "{exported}");
}
