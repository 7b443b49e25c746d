//! A cluster of separate processes for these tests, and a short form of the API client.

use std::net::{SocketAddr, TcpStream};

use auth::Credentials;
use ferromq_client::Options;
use integration_tests::access;
use integration_tests::cluster::{self, Process, wait_until};
use serde_json::Value;
use tempfile::TempDir;

use crate::client::Api;

const ADMIN: (&str, &str) = ("admin", "the admin's secret");

pub(super) struct Site {
    pub http: Http,
    pub brokers: Vec<(Process, SocketAddr)>,
    nameserver: SocketAddr,
    _others: [Process; 2],
    _data: TempDir,
}

impl Site {
    /// Starts a nameserver, a proxy, and brokers with these names and settings.
    pub(super) fn start(names: &[&str], settings: &[(&str, &str)]) -> Self {
        Self::start_with(names, settings, &[])
    }

    /// The same with access control. The client is the super user.
    pub(super) fn start_with_users(names: &[&str]) -> Self {
        let of_broker = access::of_broker(&Credentials::new(ADMIN.0, ADMIN.1));
        let of_all = access::of_others();
        let [of_broker, of_all] = [&of_broker, &of_all]
            .map(|pairs| pairs.each_ref().map(|(key, value)| (*key, value.as_str())));
        Self::start_with(names, &of_broker, &of_all)
    }

    fn start_with(names: &[&str], of_brokers: &[(&str, &str)], of_all: &[(&str, &str)]) -> Self {
        let data = tempfile::tempdir().unwrap();
        let of_all = [&[("httpPort", "off")], of_all].concat();
        let (process, nameserver) =
            cluster::nameserver_with(&data.path().join("names"), &of_all).unwrap();
        let broker = |name: &&str| {
            let own = [("brokerName", *name), ("mappedFileSizeCommitLog", "16777216")];
            let settings = [&own, of_brokers, &of_all].concat();
            cluster::broker(&data.path().join(name), &nameserver.to_string(), &settings).unwrap()
        };
        let brokers: Vec<_> = names.iter().map(broker).collect();
        let (proxy, address) = cluster::proxy(nameserver, &of_all).unwrap();
        let http = Http::when_ready(address).as_user(ADMIN.0, ADMIN.1);
        wait_until("the brokers", || {
            http.try_get("brokers").is_some_and(|it| it["total"] == names.len())
        });
        Self { http, brokers, nameserver, _others: [process, proxy], _data: data }
    }

    pub(super) fn second_proxy(&self) -> (Process, Http) {
        self.second_proxy_with(&[])
    }

    pub(super) fn second_proxy_with(&self, settings: &[(&str, &str)]) -> (Process, Http) {
        let settings = [&[("httpPort", "off")], settings].concat();
        let (process, address) = cluster::proxy(self.nameserver, &settings).unwrap();
        (process, Http::when_ready(address))
    }

    pub(super) fn options(&self) -> Options {
        Options::new(&self.http.address.to_string()).unwrap().plaintext()
    }

    /// Runs a command of the command line, and returns its output.
    pub(super) fn cli(&self, arguments: &[&str]) -> String {
        let mut command = cluster::ferromq();
        command.args(arguments).args(["-n", &self.nameserver.to_string()]);
        let output = command
            .env("FERROMQ_ACCESS_KEY", ADMIN.0)
            .env("FERROMQ_SECRET_KEY", ADMIN.1)
            .output()
            .unwrap();
        assert!(
            output.status.success(),
            "{arguments:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs a command that prints a table, and returns one column of it.
    pub(super) fn cli_column(&self, command: &str, field: &str) -> Value {
        let arguments: Vec<_> = command.split(' ').chain(["-o", "json"]).collect();
        let rows: Vec<Value> = serde_json::from_str(&self.cli(&arguments)).unwrap();
        rows.iter().map(|it| it[field].clone()).collect()
    }

    pub(super) fn create_topic(&self, topic: &str, kind: &str) {
        self.cli(&["topic", "create", topic, "--kind", kind, "--queues", "1"]);
    }
}

/// A client whose paths are relative to `/v1/`.
pub(super) struct Http {
    pub address: SocketAddr,
    api: Api,
}

impl Http {
    pub(super) fn when_ready(address: SocketAddr) -> Self {
        wait_until("the proxy to listen", || TcpStream::connect(address).is_ok());
        Self { address, api: Api::new(address) }
    }

    pub(super) fn as_user(&self, name: &str, secret: &str) -> Self {
        Self { address: self.address, api: self.api.as_user(name, secret) }
    }

    #[track_caller]
    pub(super) fn ok(&self, method: &str, path: &str, body: Value) -> Value {
        self.api.send(method, &format!("/v1/{path}"), &body).ok()
    }

    #[track_caller]
    pub(super) fn get(&self, path: &str) -> Value {
        self.ok("GET", path, Value::Null)
    }

    pub(super) fn try_get(&self, path: &str) -> Option<Value> {
        Some(self.api.get(&format!("/v1/{path}"))).filter(|it| it.status == 200).map(|it| it.json())
    }

    #[track_caller]
    pub(super) fn post(&self, path: &str, body: Value) -> Value {
        self.ok("POST", path, body)
    }

    #[track_caller]
    pub(super) fn put(&self, path: &str, body: Value) -> Value {
        self.ok("PUT", path, body)
    }

    /// Publishes with the content type that `curl` sends by default.
    #[track_caller]
    pub(super) fn publish(&self, topic: &str, query: &str, body: &[u8]) -> Value {
        let path = format!("/v1/topics/{topic}/publish?{query}");
        self.api.send_bytes("POST", &path, "application/x-www-form-urlencoded", body).ok()
    }

    /// Sends a request that must fail with this status, and with `part` in its message.
    #[track_caller]
    pub(super) fn refused(&self, method: &str, path: &str, body: Value, status: u16, part: &str) {
        let answer = self.api.send(method, &format!("/v1/{path}"), &body);
        let has_part = answer.json()["error"].as_str().is_some_and(|it| it.contains(part));
        assert!(
            answer.status == status && has_part,
            "{method} {path}: {} {}",
            answer.status,
            answer.text()
        );
    }
}

/// One field of each item of a page, as an array.
pub(super) fn column(page: &Value, field: &str) -> Value {
    page["items"].as_array().unwrap().iter().map(|it| it[field].clone()).collect()
}
