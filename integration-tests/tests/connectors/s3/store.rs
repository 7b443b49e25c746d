//! The contract's view of an object store, which is the same for S3, Azure and Google.

use serde_json::{Value, json};

use super::reader::Reader;
use crate::contract::{Access, Case, PASSWORD, Promise, Role, Security, Server, Target};
use crate::support::{Cluster, Daemon, manual};

/// One server with the bucket `lake`.
pub(crate) struct Node {
    pub(crate) reader: Reader,
    pub(crate) daemon: Daemon,
    pub(crate) port: u16,
}

/// A server without TLS and one with TLS.
pub(crate) struct Store {
    pub(crate) scheme: &'static str,
    /// The path of the endpoint.
    pub(crate) path: &'static str,
    /// Makes the `auth` of a connection from a password.
    pub(crate) auth: fn(&str) -> Value,
    pub(crate) nodes: [Node; 2],
}

pub(crate) fn local_url(port: u16, is_tls: bool) -> String {
    format!("{}://127.0.0.1:{port}", if is_tls { "https" } else { "http" })
}

/// Saves a flow from the topic of the same name to one target, whose batch ends after 100 ms.
pub(crate) fn save_flow(cluster: &Cluster, name: &str, auth: Option<&Value>, config: &Value) {
    let mut target = json!({"name": "out", "type": "s3", "config": config, "batch": batch()});
    if let Some(auth) = auth {
        cluster.apply(&json!({"connections": [{"name": name, "auth": auth}]}).to_string());
        target["connection"] = name.into();
    }
    let source = json!({"type": "rocketmq", "config": {"topic": name, "start": "earliest"}});
    let flow = json!({"name": name, "source": source, "targets": [target]});
    cluster.apply(&json!({"flows": [flow]}).to_string());
}

fn batch() -> Value {
    json!({"count": 150, "windowMs": 100})
}

/// The cases share the formats among them.
fn format_of(case: Case) -> &'static str {
    match case {
        Case::RoundTrip | Case::BadEvent | Case::KilledProxy => "parquet",
        Case::QuotedName | Case::ServerRestart => "jsonl.gz",
        _ => "jsonl",
    }
}

impl Server for Store {
    fn type_name(&self) -> &'static str {
        "s3"
    }

    fn port(&self, security: Security) -> u16 {
        self.nodes[usize::from(security != Security::Plain)].port
    }

    fn restart(&self) {
        self.nodes[0].daemon.restart();
    }

    fn create(&self, _: &Access) {}

    fn auth(&self, access: &Access) -> Value {
        (self.auth)(access.password)
    }

    fn example(&self, cluster: &Cluster) {
        let url = local_url(self.nodes[0].port, false);
        let secret = format!("Key: {PASSWORD}");
        let replacements = [
            ("https://minio.example.com:9000", &*url),
            ("Key: secret", &secret),
            ("windowMs: 300000", "windowMs: 100"),
        ];
        cluster.apply(&manual::example("s3.md", &replacements));
        let order = r#"{"id":7,"region":"north/east","amount":19.90,"at":"2026-01-31T16:15:00Z"}"#;
        cluster.publish("orders", [order]);
        let sql =
            manual::blocks("s3.md", "sql")[0].replace("'s3://lake/orders/**/*.parquet'", "FILES");
        let sql = format!("SELECT concat_ws(' ', *COLUMNS(*)) FROM ({sql})");
        let rows = || self.nodes[0].reader.query("orders", &sql);
        cluster.wait("archive-orders", "a file", || !rows().is_empty());
        assert_eq!(rows(), ["2026-02-01 north/east 19.90"]);
    }

    fn is_verbatim(&self) -> bool {
        false
    }

    fn skips(&self, _: Role, case: Case) -> Option<&'static str> {
        match case {
            Case::ClientCertificate => Some("the server cannot demand a client certificate"),
            Case::Example if self.scheme != "s3" => Some("the example is for S3"),
            _ => None,
        }
    }

    fn awkward_name(&self) -> &'static str {
        r#" it's a "name"; `x` 名 %2F+?#&="#
    }
}

impl Target for Store {
    fn target_config(&self, access: &Access) -> Value {
        let mut config = json!({
            "url": format!("{}://lake/{}", self.scheme, access.name),
            "endpoint": local_url(access.port, access.is_tls()) + self.path,
            "format": format_of(access.case),
        });
        if config["format"] == "parquet" {
            config["columns"] =
                json!(["id integer", "big integer", "amount decimal(30,3)", "note text"]);
        }
        config
    }

    fn target_options(&self, _: &Access) -> Value {
        json!({"batch": batch()})
    }

    fn target_promise(&self) -> Promise {
        Promise::ExactlyOnce
    }

    fn read(&self, access: &Access) -> Vec<Vec<u8>> {
        let sql = match format_of(access.case) {
            "parquet" => {
                "SELECT json_object('id', id, 'big', big, 'amount', amount::VARCHAR, 'note', note) \
                 FROM read_parquet(FILES)"
            }
            _ => "SELECT json FROM read_ndjson_objects(FILES)",
        };
        let reader = &self.nodes[usize::from(access.is_tls())].reader;
        reader.query(&access.name, sql).into_iter().map(Vec::from).collect()
    }
}
