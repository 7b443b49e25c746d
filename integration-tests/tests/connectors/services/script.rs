//! Runs a server that is written in Python, and reads what it has received.

use std::ffi::OsStr;
use std::path::PathBuf;
use std::process::Command;

use integration_tests::cluster::workspace;
use serde_json::{Value, json};

use crate::contract::{Access, PASSWORD, Security, USER};
use crate::support::{Cluster, Daemon, Folder, certificates, free_port, manual, run};

pub(super) struct Script {
    pub(super) daemon: Daemon,
    ports: [u16; 3],
}

pub(super) fn file(name: &str) -> PathBuf {
    workspace().join("integration-tests/connectors/services").join(name)
}

impl Script {
    pub(super) fn start(python: impl AsRef<OsStr>, name: &str, arguments: &[String]) -> Self {
        let folder = Folder::new();
        let ports = [free_port(), free_port(), free_port()];
        certificates().write(&folder);
        let mut command = folder.command(python);
        command.arg("-B").arg(file(name)).args(ports.map(|port| port.to_string()));
        command.args([USER, PASSWORD]).args(arguments);
        Self { daemon: Daemon::start(folder, command, ports[0]), ports }
    }

    pub(super) fn port(&self, security: Security) -> u16 {
        self.ports[security as usize]
    }

    /// The URL of the plain port.
    pub(super) fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.ports[0])
    }

    /// The texts that the server has logged under a name.
    pub(super) fn received(&self, name: &str) -> Vec<String> {
        let log = std::fs::read_to_string(self.daemon.folder.join("received.jsonl"));
        let log = log.unwrap_or_default();
        let entries = log.lines().filter_map(|line| serde_json::from_str::<[String; 2]>(line).ok());
        entries.filter(|[known, _]| known == name).map(|[_, text]| text).collect()
    }

    pub(super) fn records(&self, access: &Access) -> Vec<Vec<u8>> {
        self.received(&access.name).into_iter().map(String::into_bytes).collect()
    }

    /// Sends a request to the plain port with `curl`, and returns the body of the response.
    pub(super) fn request(&self, method: &str, path: &str, body: &str) -> String {
        let mut curl = Command::new("curl");
        curl.args(["-sSg", "--noproxy", "*", "-X", method, "-u", &format!("{USER}:{PASSWORD}")]);
        curl.args(["-H", "Content-Type: application/json", "--data-binary", "@-"]);
        run(curl.arg(self.url() + path), body)
    }
}

pub(super) fn url(access: &Access) -> String {
    format!("{}://127.0.0.1:{}", if access.is_tls() { "https" } else { "http" }, access.port)
}

/// Applies the example of a page, with `url` in place of the server's URL.
pub(super) fn apply_example(cluster: &Cluster, page: &str, documented: &str, url: &str) {
    let password = format!("password: {PASSWORD}");
    cluster.apply(&manual::example(page, &[(documented, url), ("password: secret", &password)]));
}

/// Saves the connection `server`.
pub(super) fn save_connection(cluster: &Cluster) {
    let auth = json!({"type": "basic", "username": USER, "password": PASSWORD});
    cluster.apply(&json!({"connections": [{"name": "server", "auth": auth}]}).to_string());
}

/// Saves a flow and its connection `server`.
pub(super) fn save_flow(cluster: &Cluster, name: &str, source: &Value, target: &Value) {
    save_connection(cluster);
    let flow = json!({"name": name, "source": source, "targets": [target]});
    cluster.apply(&json!({"flows": [flow]}).to_string());
}

/// Saves a flow from the topic of the same name to one target.
pub(super) fn save_target(cluster: &Cluster, name: &str, kind: &str, config: &Value) {
    let source = json!({"type": "rocketmq", "config": {"topic": name, "start": "earliest"}});
    let target = json!({"name": "out", "type": kind, "connection": "server", "config": config});
    save_flow(cluster, name, &source, &target);
}

/// Waits until a flow has `count` dead letters, and returns them as text.
#[track_caller]
pub(super) fn dead_letters(cluster: &Cluster, flow: &str, count: usize) -> String {
    cluster.wait(flow, "dead letters", || {
        let dead = cluster.json(&format!("dead list --flow {flow}"));
        (dead.as_array().unwrap().len() == count).then(|| dead.to_string())
    })
}
