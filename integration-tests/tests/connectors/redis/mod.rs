//! Redis as a source and as a target.

mod server;
mod streams;
mod writing;

use serde_json::{Value, json};

use self::server::{Redis, quoted};
use crate::contract::{
    Access, Case, Contract, PASSWORD, Promise, Security, Server, Source, Target, USER, path,
};
use crate::support::{Cluster, manual};

/// Redis requires client certificates for all TLS connections or for none, so that case has its own server.
struct Servers {
    usual: Redis,
    certified: Redis,
}

#[test]
#[ignore = "needs Redis"]
fn redis_fulfils_the_contract() {
    let servers = Servers { usual: Redis::start("no"), certified: Redis::start("yes") };
    Contract::of(&servers).source().target().run();
}

/// A server, and a cluster with the connection `redis`.
fn start() -> (Redis, Cluster) {
    let cluster = Cluster::standalone(&[]);
    connect(&cluster, USER);
    (Redis::start("no"), cluster)
}

fn connect(cluster: &Cluster, user: &str) {
    let auth = json!({"type": "basic", "username": user, "password": PASSWORD});
    cluster.apply(&json!({"connections": [{"name": "redis", "auth": auth}]}).to_string());
}

fn url(access: &Access) -> String {
    format!("{}://127.0.0.1:{}", if access.is_tls() { "rediss" } else { "redis" }, access.port)
}

impl Servers {
    fn of(&self, security: Security) -> &Redis {
        if security == Security::ClientCertificate { &self.certified } else { &self.usual }
    }
}

impl Server for Servers {
    fn type_name(&self) -> &'static str {
        "redis"
    }

    fn port(&self, security: Security) -> u16 {
        if security == Security::Plain { self.usual.port } else { self.of(security).tls_port }
    }

    fn restart(&self) {
        self.usual.daemon.restart();
        self.usual.wait_until_ready();
    }

    fn create(&self, access: &Access) {
        if access.case == Case::BadEvent {
            self.usual.call("SET occupied text");
        }
    }

    fn example(&self, cluster: &Cluster) {
        let address = format!("127.0.0.1:{}", self.usual.port);
        let password = format!("password: {PASSWORD}");
        let replacements = [("cache.example.com", &*address), ("password: secret", &password)];
        self.usual.call("XADD orders * id 7 status new\nXADD orders * id 7 status paid");
        cluster.ok("topic create orders", "");
        let example = manual::example("redis.md", &replacements);
        // Both commands use the connection of the file, which is not saved yet.
        cluster.ok("flow test --connections -f -", &example);
        assert!(cluster.ok("flow test --stored -f -", &example).contains("paid"));
        assert!(!cluster.ok("connector connection list", "").contains("cache"));
        cluster.apply(&example);
        assert_eq!(cluster.wait_for("orders", 2)[0], r#"{"id":"7","status":"new"}"#);
        cluster.wait("orders", "the hash", || {
            self.usual.call("SELECT 1\nHGET order:7 status") == "OK\npaid"
        });
        cluster.ok("flow delete orders --yes", "");
    }

    fn is_verbatim(&self) -> bool {
        true
    }
}

impl Source for Servers {
    fn source_config(&self, access: &Access) -> Value {
        json!({"url": url(access), "stream": access.name, "field": "data"})
    }

    fn source_promise(&self) -> Promise {
        Promise::ExactlyOnce
    }

    fn write(&self, access: &Access, records: &[Vec<u8>]) {
        let stream = quoted(access.name.as_bytes());
        let add = |record: &Vec<u8>| format!("XADD {stream} * data {}\n", quoted(record));
        self.of(access.security).call(&records.iter().map(add).collect::<String>());
    }
}

impl Target for Servers {
    fn target_config(&self, access: &Access) -> Value {
        let key =
            if access.case == Case::BadEvent { path("$.data.note") } else { json!(access.name) };
        json!({"url": url(access), "key": key})
    }

    fn target_promise(&self) -> Promise {
        Promise::AtLeastOnce
    }

    fn read(&self, access: &Access) -> Vec<Vec<u8>> {
        let server = self.of(access.security);
        if access.case == Case::BadEvent {
            let streams = server.call("KEYS \"record *\"");
            return streams.lines().flat_map(|stream| server.values(stream)).collect();
        }
        server.values(&access.name)
    }

    fn bad_record(&self) -> Vec<u8> {
        br#"{"id":999,"note":"occupied"}"#.to_vec()
    }
}
