//! A FerroMQ cluster whose flows run in a proxy that the test can kill.

use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use integration_tests::cluster::{self, Process};
use integration_tests::scrape;
use integration_tests::shell::{self, Shell};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::daemon::tail;
use super::try_wait;

/// A standalone server, which serves the API and never runs flows, and the proxies that run them. It dereferences to
/// [`Shell`], which has `apply`, `ok`, `fails`, `json`, `publish` and `read`.
pub(crate) struct Cluster {
    shell: Shell,
    proxies: Mutex<Vec<Process>>,
    killed: Mutex<Vec<Process>>,
    server: Mutex<Process>,
    data: TempDir,
}

impl std::ops::Deref for Cluster {
    type Target = Shell;

    fn deref(&self) -> &Shell {
        &self.shell
    }
}

impl Cluster {
    pub(crate) fn start() -> Self {
        let cluster = Self::standalone(&[("FERROMQ_PROXY__ENABLE_FLOWS", "false")]);
        cluster.start_proxy();
        cluster
    }

    /// A single process that runs flows, and whose address policy forbids loopback.
    pub(crate) fn forbidding_loopback() -> Self {
        Self::forbidding_loopback_with(&[])
    }

    /// The same with further settings, such as networks that are allowed.
    pub(crate) fn forbidding_loopback_with(settings: &[(&str, &str)]) -> Self {
        // The policy treats a proxy at this address as public, although only this machine can reach it.
        let public = [("FERROMQ_PROXY__BIND_ADDRESS", "::ffff:127.0.0.1")];
        let mut cluster = Self::standalone(&[&public[..], settings].concat());
        cluster.shell.proxy.set_ip(std::net::Ipv4Addr::LOCALHOST.into());
        cluster
    }

    /// A single process with the settings of [`shell::start`].
    pub(crate) fn standalone(settings: &[(&str, &str)]) -> Self {
        let ((server, data), shell) = shell::start(settings);
        Self {
            shell,
            proxies: Mutex::default(),
            killed: Mutex::default(),
            server: server.process.into(),
            data,
        }
    }

    /// Starts one more proxy that runs flows, and returns its process id.
    pub(crate) fn start_proxy(&self) -> u32 {
        let [key, files] = [self.data.path().join("events.key"), self.file_directory()];
        let [key, files] = [key.to_str().unwrap(), files.to_str().unwrap()];
        let settings = [("httpPort", "0"), ("eventKeyFile", key), ("eventFileDirectory", files)];
        let (proxy, _) = cluster::proxy(self.nameserver, &settings).unwrap();
        let id = proxy.id();
        locked(&self.proxies).push(proxy);
        id
    }

    /// Sends SIGKILL to the oldest proxy that runs flows.
    pub(crate) fn kill_proxy(&self) {
        let mut proxy = locked(&self.proxies).remove(0);
        proxy.kill();
        locked(&self.killed).push(proxy);
    }

    /// Kills the oldest proxy and starts a new one.
    pub(crate) fn restart_proxy(&self) {
        self.kill_proxy();
        self.start_proxy();
    }

    /// The process id of the oldest proxy that runs flows, for `integration_tests::cluster::status_bytes`.
    pub(crate) fn proxy_id(&self) -> u32 {
        locked(&self.proxies).first().map_or_else(|| locked(&self.server).id(), Process::id)
    }

    /// The `eventFileDirectory` of all proxies.
    pub(crate) fn file_directory(&self) -> PathBuf {
        self.data.path().join("events")
    }

    /// Everything that the server and the proxies have logged.
    pub(crate) fn logs(&self) -> String {
        let killed = locked(&self.killed);
        let proxies = locked(&self.proxies);
        let server = locked(&self.server);
        [&*server].into_iter().chain(&*killed).chain(&*proxies).map(Process::said).collect()
    }

    /// The value of a metric in the newest proxy.
    pub(crate) fn metric(&self, name: &str) -> Option<f64> {
        let port = scrape::port(locked(&self.proxies).last()?).unwrap();
        scrape::value(&scrape::get(port, "/metrics").unwrap(), &[name])
    }

    /// Sends a request to the HTTP API, and returns the status and the body.
    pub(crate) fn http(
        &self,
        method: &str,
        path: &str,
        content_type: &str,
        body: &str,
    ) -> (u16, String) {
        static CLIENT: std::sync::LazyLock<reqwest::blocking::Client> =
            std::sync::LazyLock::new(|| {
                // Another test may have installed it.
                let _ = remoting::tls::crypto_provider().install_default();
                reqwest::blocking::Client::builder()
                    .no_proxy()
                    .timeout(cluster::PATIENCE)
                    .build()
                    .unwrap()
            });
        let request =
            CLIENT.request(method.parse().unwrap(), format!("http://{}{path}", self.shell.proxy));
        let response =
            request.header("content-type", content_type).body(body.to_owned()).send().unwrap();
        (response.status().as_u16(), response.text().unwrap())
    }

    #[track_caller]
    pub(crate) fn get(&self, path: &str) -> Value {
        let (status, body) = self.http("GET", path, "application/json", "");
        assert_eq!(status, 200, "GET {path}: {body}");
        serde_json::from_str(&body).unwrap()
    }

    /// The status of a flow, with `state`, `waiting`, `dead` and `tasks`.
    pub(crate) fn status(&self, flow: &str) -> Value {
        self.get(&format!("/v1/flows/{flow}"))["status"].take()
    }

    /// Waits for a condition, and shows the status of the flow if it does not come true.
    #[track_caller]
    pub(crate) fn wait<O: cluster::Observation>(
        &self,
        flow: &str,
        what: &str,
        check: impl FnMut() -> O,
    ) -> O::Value {
        try_wait(check).unwrap_or_else(|| {
            let dead = self.run(&format!("dead list --flow {flow} --limit 3"), "");
            panic!("timed out: {what}\nstatus: {}\n{}", self.status(flow), shell::printed(&dead))
        })
    }

    /// Waits until a flow waits for a reason that contains `text` in any case, and returns all its reasons.
    #[track_caller]
    pub(crate) fn wait_for_reason(&self, flow: &str, text: &str) -> String {
        self.wait(flow, &format!("a reason with `{text}`"), || {
            let status = self.status(flow);
            let reasons = status["waiting"].to_string();
            let has_text = reasons.to_lowercase().contains(&text.to_lowercase());
            (status["state"] == "waiting" && has_text).then_some(reasons)
        })
    }

    /// Publishes messages in order to one queue. Their bodies may be binary or contain line breaks.
    pub(crate) fn publish_bytes(&self, topic: &str, bodies: &[impl AsRef<[u8]>]) {
        let line = |body| json!({"bodyBase64": BASE64_STANDARD.encode(body)}).to_string() + "\n";
        let lines: String = bodies.iter().map(line).collect();
        self.ok(&format!("pub {topic} --order-by test --input json"), &lines);
    }

    /// The bodies of all messages in a topic, or nothing if it does not exist yet.
    pub(crate) fn read_bytes(&self, topic: &str) -> Vec<Vec<u8>> {
        let body = |message: &Value| match message["bodyBase64"].as_str() {
            Some(encoded) => BASE64_STANDARD.decode(encoded).unwrap(),
            None => message["body"].as_str().unwrap_or_default().into(),
        };
        self.messages(topic).iter().map(body).collect()
    }

    /// All messages in a topic with their keys and properties, as `sub -o json` prints them.
    pub(crate) fn messages(&self, topic: &str) -> Vec<Value> {
        let output = self.run(&format!("sub {topic} --since start --no-follow -o json"), "");
        serde_json::Deserializer::from_slice(&output.stdout)
            .into_iter()
            .map(Result::unwrap)
            .collect()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("-- the log of FerroMQ ends with:\n{}", tail(&self.logs()));
        }
    }
}

fn locked<T>(processes: &Mutex<T>) -> MutexGuard<'_, T> {
    processes.lock().unwrap_or_else(PoisonError::into_inner)
}
