//! The names that shell completion offers.

use std::net::TcpListener;
use std::path::Path;
use std::time::Duration;

use integration_tests::cluster::{ferromq, wait_until};
use integration_tests::shell::{self, printed};
use remoting::clock;

const RESOURCES: &str = r#"
buses: [{name: shop}]
rules: [{bus: shop, name: big, targets: [{name: out, type: stdout}]}]
schemas: [{bus: shop, type: order.paid, schema: {required: [total]}}]
subjects: [{name: orders-value, format: json, schema: "{}"}]
flows:
  - name: copy
    source: {type: bus, config: {bus: shop}}
    targets: [{name: out, type: stdout}]
"#;

/// The candidates for the last word. The call is that of the script for bash.
fn offered(contexts: &Path, line: &str) -> String {
    let line = line.replace(':', " : ");
    let words = Vec::from_iter(line.split(' '));
    let mut command = ferromq();
    command.args(["--", "ferromq"]).args(&words).env("FERROMQ_CONTEXTS", contexts);
    command.env("COMPLETE", "bash").env("_CLAP_COMPLETE_INDEX", words.len().to_string());

    let output = command.env_remove("NAMESRV_ADDR").output().unwrap();
    assert!(output.status.success(), "{line}: {}", printed(&output));
    printed(&output)
}

#[test]
fn completion_offers_the_names_of_the_selected_cluster() {
    let first = r#"{"username":"boss","password":"open-sesame"}"#;
    let (_server, shell) =
        shell::start(&[("auth.enabled", "true"), ("initAuthenticationUser", first)]);
    let shell = shell.signed_in("boss", "open-sesame");
    wait_until("the event bridge", || shell.run("event bus list", "").status.success());
    shell.apply(RESOURCES);

    let folder = tempfile::tempdir().unwrap();
    let contexts = folder.path().join("contexts.toml");
    let keys = "accessKey = 'boss'\nsecretKey = 'open-sesame'";
    let saved = format!("[contexts.demo]\nnamesrv = '{}'\n{keys}", shell.nameserver);
    std::fs::write(&contexts, saved).unwrap();

    let with_proxy = format!("--context demo dead list --proxy {} --flow c", shell.proxy);
    for (line, expected) in [
        ("--context d", "demo"),
        ("--context demo flow show c", "copy"),
        ("--context demo rule pause -b shop b", "big"),
        ("--context demo event bus show s", "shop"),
        ("--context demo schema show -b shop o", "order.paid"),
        ("--context demo schema show --subject orders", "orders-value"),
        ("--context demo user show b", "boss"),
        ("--context demo user role show v", "viewer"),
        (with_proxy.as_str(), "copy"),
    ] {
        // Completion gives up if the cluster is slow.
        wait_until(line, || offered(&contexts, line) == expected);
    }
}

#[test]
fn completion_gives_up_silently_if_a_server_never_answers() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap();

    for flag in ["--namesrv", "--proxy"] {
        for command in ["topic show a", "flow show a"] {
            let line = format!("{flag} {address} {command}");
            let started = clock::instant();
            assert_eq!(offered(Path::new("/nonexistent"), &line), "", "{line}");
            // An ordinary request to a proxy waits for a minute.
            assert!(started.elapsed() < Duration::from_secs(50), "{line}");
        }
    }
}
