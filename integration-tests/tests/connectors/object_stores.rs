//! The target `s3` against Azurite, and against a mock of Google Cloud Storage.

use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};

use crate::contract::{Contract, PASSWORD, USER};
use crate::s3::reader::{Reader, script};
use crate::s3::store::{Node, Store, local_url, save_flow};
use crate::support::{Cluster, Daemon, Folder, certificates, free_port, installed, printed, run};

/// Azurite expects the account in the path.
const ACCOUNT_PATH: &str = "/ferromq";

static GOOGLE_KEY: LazyLock<String> =
    LazyLock::new(|| run(Command::new("openssl").args(["genpkey", "-algorithm", "RSA"]), ""));

fn python() -> PathBuf {
    installed("clouds/bin/python")
}

fn azurite(is_tls: bool) -> Node {
    let folder = Folder::new();
    let port = free_port();
    let key = BASE64_STANDARD.encode(PASSWORD);
    let tls = certificates().write(&folder);
    let mut command = folder.command(installed("azurite/node_modules/.bin/azurite-blob"));
    command.args(["--blobHost", "127.0.0.1", "--blobPort", &port.to_string(), "--location", "."]);
    command.args(["--disableTelemetry", "--skipApiVersionCheck"]);
    command.env("AZURITE_ACCOUNTS", format!("{USER}:{key}"));
    if is_tls {
        command.arg("--cert").arg(&tls.server_certificate).arg("--key").arg(&tls.server_key);
    }
    let daemon = Daemon::start(folder, command, port);
    let url = local_url(port, is_tls) + ACCOUNT_PATH;
    let reader =
        Reader::start(&python(), &["az", &url, tls.authority.to_str().unwrap(), USER, &key]);
    Node { reader, daemon, port }
}

fn azure_auth(password: &str) -> Value {
    json!({"type": "azure", "account": USER, "key": BASE64_STANDARD.encode(password)})
}

fn google(is_tls: bool) -> Node {
    let folder = Folder::new();
    let port = free_port();
    let tls = certificates().write(&folder);
    let key = folder.write("account.pem", &*GOOGLE_KEY);
    let mut command = folder.command(python());
    command.arg(script("google_server.py")).arg(port.to_string()).arg(key).arg(PASSWORD);
    if is_tls {
        command.arg(&tls.server_certificate).arg(&tls.server_key);
    }
    let reader = Reader::start(&python(), &["file", folder.join("lake").to_str().unwrap()]);
    Node { reader, daemon: Daemon::start(folder, command, port), port }
}

/// The mock accepts only the right password as the id of the key. The target must ignore the URL in the file.
fn google_auth(password: &str) -> Value {
    let file = json!({
        "private_key": *GOOGLE_KEY, "private_key_id": password, "client_email": "ferromq@example.com",
        "gcs_base_url": "not a URL",
    });
    json!({"type": "google", "serviceAccountKey": file.to_string()})
}

#[test]
#[ignore = "needs Azurite and DuckDB"]
fn azure_fulfils_the_contract() {
    let nodes = [false, true].map(azurite);
    Contract::of(&Store { scheme: "az", path: ACCOUNT_PATH, auth: azure_auth, nodes })
        .target()
        .run();
}

#[test]
#[ignore = "needs DuckDB and openssl"]
fn a_mock_of_google_fulfils_the_contract() {
    let nodes = [false, true].map(google);
    Contract::of(&Store { scheme: "gs", path: "", auth: google_auth, nodes }).target().run();
}

#[test]
#[ignore = "needs Azurite and DuckDB"]
fn a_signature_that_only_allows_writing_is_enough_and_stays_secret() {
    let server = azurite(false);
    let cluster = Cluster::start();
    let mut command = Command::new(python());
    let key = BASE64_STANDARD.encode(PASSWORD);
    let signature = run(command.arg(script("reader.py")).args(["signature", USER, &key]), "");
    let auth = json!({"type": "azure", "account": USER, "signature": signature.trim()});
    let endpoint = local_url(server.port, false) + ACCOUNT_PATH;
    cluster.publish("rows", ["[1]"]);
    save_flow(
        &cluster,
        "rows",
        Some(&auth),
        &json!({"url": "az://lake/rows", "endpoint": endpoint}),
    );
    let rows = || server.reader.query("rows", "SELECT json FROM read_ndjson_objects(FILES)");
    cluster.wait("rows", "a file", || rows() == ["[1]"]);
    assert!(cluster.ok("flow test --connections rows", "").contains("the target only writes"));
    server.daemon.kill();
    cluster.publish("rows", ["[2]"]);
    let shown = cluster.wait_for_reason("rows", "cannot write to az://lake/rows/");
    let shown =
        shown + &printed(&cluster.run("flow test --connections rows", "")) + &cluster.logs();
    assert!(!shown.contains("sig="), "{shown}");
}
