//! The source `http` against a small API.

use std::io::Write as _;

use connector::percent_encode;
use serde_json::{Value, json};

use super::script::{self, Script};
use crate::contract::{Access, Case, Contract, Promise, Role, Security, Server, Source};
use crate::support::Cluster;

struct Api(Script);

impl Api {
    fn start() -> Self {
        Self(Script::start("python3", "polling_server.py", &[]))
    }

    fn add(&self, name: &str, items: &[impl AsRef<[u8]>]) {
        let path = self.0.daemon.folder.join(&format!("{name}.items"));
        let mut file = std::fs::File::options().create(true).append(true).open(path).unwrap();
        let lines: Vec<u8> =
            items.iter().flat_map(|item| [item.as_ref(), b"\n"].concat()).collect();
        file.write_all(&lines).unwrap();
    }

    /// Saves a flow that polls `/NAME/NAME` into the topic `NAME`.
    fn save(&self, cluster: &Cluster, name: &str, mut config: Value) {
        config["url"] = format!("{}/{name}/{name}", self.0.url()).into();
        (config["items"], config["interval"]) = ("$.orders".into(), "200ms".into());
        let source = json!({"type": "http", "connection": "server", "config": config});
        let target = json!({"name": "out", "type": "rocketmq", "config": {"topic": name}});
        script::save_flow(cluster, name, &source, &target);
    }

    /// Waits for two more requests, after which the flow has passed on everything from earlier ones.
    fn wait_for_requests(&self, cluster: &Cluster, name: &str, log: &str) -> Vec<String> {
        let count = self.0.received(log).len() + 2;
        cluster.wait(name, "more requests", || {
            Some(self.0.received(log)).filter(|it| it.len() >= count)
        })
    }
}

impl Server for Api {
    fn type_name(&self) -> &'static str {
        "http"
    }

    fn port(&self, security: Security) -> u16 {
        self.0.port(security)
    }

    fn restart(&self) {
        self.0.daemon.restart();
    }

    fn create(&self, _: &Access) {}

    fn example(&self, cluster: &Cluster) {
        let order = r#"{"id": 7, "total": 1.10}"#;
        self.add("example", &[order]);
        let url = self.0.url() + "/cursor/example";
        script::apply_example(cluster, "http-polling.md", "https://api.example.com/orders", &url);
        cluster.wait("poll-orders", "a message", || {
            cluster.read_bytes("orders") == [order.as_bytes()]
        });
    }

    fn is_verbatim(&self) -> bool {
        true
    }

    fn skips(&self, _: Role, case: Case) -> Option<&'static str> {
        (case == Case::Binary).then_some("items are JSON")
    }
}

impl Source for Api {
    fn source_config(&self, access: &Access) -> Value {
        json!({
            "url": format!("{}/cursor/{}", script::url(access), percent_encode(&access.name)),
            "items": "$.orders", "cursor": "$.next", "cursorParameter": "after", "interval": "200ms",
        })
    }

    fn source_promise(&self) -> Promise {
        Promise::AtLeastOnce
    }

    fn write(&self, access: &Access, records: &[Vec<u8>]) {
        self.add(&access.name, records);
    }
}

#[test]
#[ignore = "needs Python"]
fn http_fulfils_the_contract() {
    Contract::of(&Api::start()).source().run();
}

#[test]
#[ignore = "needs Python"]
fn a_large_page_arrives_once_after_the_pause_that_the_server_asks_for() {
    let api = Api::start();
    let cluster = Cluster::start();
    api.add("tagged", &Vec::from_iter((0..3000).map(|id| format!(r#"{{"id":{id}}}"#))));
    api.save(&cluster, "tagged", json!({"id": "$.id"}));
    cluster.wait("tagged", "the page", || cluster.read_bytes("tagged").len() >= 3000);
    let requests = api.wait_for_requests(&cluster, "tagged", "tagged tagged");
    let time = |at: usize| requests[at].split(' ').next().unwrap().parse::<f64>().unwrap();
    assert!(time(1) - time(0) >= 1.99 && requests.last().unwrap().ends_with('"'), "{requests:?}");
    api.add("tagged", &[r#"{"id":"new"}"#, "{}"]);
    assert!(script::dead_letters(&cluster, "tagged", 1).contains("no id"));
    assert_eq!(cluster.read_bytes("tagged").len(), 3001);
}

#[test]
#[ignore = "needs Python"]
fn links_take_no_credentials_to_another_origin_and_a_loop_repeats_nothing() {
    let api = Api::start();
    let cluster = Cluster::start();
    for name in ["local", "loop"] {
        api.add(name, &["1", "2", "3"]);
    }
    api.save(&cluster, "local", json!({"next": "link", "header.X-Tenant": "t"}));
    api.save(&cluster, "loop", json!({"next": "$.next"}));
    let foreign = api.wait_for_requests(&cluster, "local", "local foreign");
    assert!(foreign.iter().all(|request| request.contains(" False ")), "{foreign:?}");
    cluster.wait_for_reason("loop", "form a loop");
    cluster.wait("loop", "a second pass", || api.0.received("loop loop").len() > 6);
    for name in ["local", "loop"] {
        cluster.wait(name, "the items", || cluster.read_bytes(name).len() >= 3);
        assert_eq!(cluster.read_bytes(name).len(), 3);
    }
}

#[test]
#[ignore = "needs Python"]
fn a_new_page_is_found_behind_an_unchanged_one() {
    let api = Api::start();
    let cluster = Cluster::start();
    api.add("grows", &["1"]);
    api.save(&cluster, "grows", json!({"next": "link"}));
    cluster.wait("grows", "the first page", || cluster.read_bytes("grows").len() == 1);
    api.add("grows", &["2"]);
    cluster.wait("grows", "the second page", || cluster.read_bytes("grows") == [b"1", b"2"]);
}

#[test]
#[ignore = "needs Python"]
fn an_expired_link_is_replaced_and_a_large_response_is_reported() {
    let api = Api::start();
    let cluster = Cluster::start();
    api.add("signed", &["1", "2"]);
    api.save(&cluster, "signed", json!({"next": "$.next"}));
    cluster.wait("signed", "both pages", || cluster.read_bytes("signed").len() == 2);
    api.save(&cluster, "cursor", json!({"responseBytesMax": 10}));
    cluster.wait_for_reason("cursor", "limit of 10 bytes");
}
