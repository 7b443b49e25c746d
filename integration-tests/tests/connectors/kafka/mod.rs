//! Kafka as a source and as a target.

mod access;
mod client;
mod copying;
mod figures;
mod leaders;
mod reading;
mod registry;
mod server;
mod starting;

use serde_json::{Value, json};

use self::client::SMALL_JVM;
use self::server::{Kafka, Listener, wait_until_at_end};
use crate::contract::{
    Access, Case, Contract, PASSWORD, Promise, Role, Security, Server, Source, Target,
};
use crate::support::{Cluster, certificates, manual};

/// The `max.message.bytes` of the topic that refuses a record.
const SMALL_RECORD_BYTES: usize = 2000;

#[test]
#[ignore = "needs Kafka"]
fn kafka_fulfils_the_contract() {
    Contract::of(&Kafka::start(SMALL_JVM)).source().target().run();
}

/// The source and the target use different mechanisms, so that each meets a wrong password.
fn config(access: &Access) -> Value {
    let sasl = match (access.role, access.security) {
        (Role::Target, _) => "plain",
        (Role::Source, Security::Plain) => "scram-sha-256",
        (Role::Source, _) => "scram-sha-512",
    };
    let brokers = format!("127.0.0.1:{}", access.port);
    json!({"brokers": brokers, "topic": access.name, "tls": access.is_tls(), "sasl": sasl})
}

impl Server for Kafka {
    fn type_name(&self) -> &'static str {
        "kafka"
    }

    fn port(&self, security: Security) -> u16 {
        self.port_of(match security {
            Security::Plain => Listener::Sasl,
            Security::Tls => Listener::Tls,
            Security::ClientCertificate => Listener::Mutual,
        })
    }

    fn restart(&self) {
        self.daemon.restart();
        self.wait_until_ready();
    }

    fn create(&self, access: &Access) {
        let config = match access.case {
            Case::BadEvent => json!({"max.message.bytes": SMALL_RECORD_BYTES}),
            _ => json!({}),
        };
        self.client.create(&access.name, 3, &config);
    }

    fn example(&self, cluster: &Cluster) {
        self.client.create("orders", 2, &json!({}));
        self.client.create("shipments", 2, &json!({}));
        self.client.write("orders", &[json!({"key": "7", "value": r#"{"id":7}"#})]);
        cluster.ok("topic create orders", "");
        cluster.ok("topic create shipments", "");
        let credentials = format!("password: {PASSWORD}}}, tls: {}", certificates().trusting());
        let address = self.address(Listener::Tls);
        let replacements =
            [("kafka.example.com:9093", &*address), ("password: secret}", &credentials)];
        cluster.apply(&manual::example("kafka.md", &replacements));
        assert_eq!(cluster.wait_for("orders", 1), [r#"{"id":7}"#]);
        wait_until_at_end(cluster, "orders-from-kafka", 2);
        cluster.publish("shipments", [r#"{"order":7}"#]);
        let record = cluster
            .wait("shipments-to-kafka", "the record", || self.client.read("shipments").pop());
        assert_eq!([&record["key"], &record["value"]], ["7", r#"{"order":7}"#]);
        cluster.ok("flow delete orders-from-kafka --yes", "");
        cluster.ok("flow delete shipments-to-kafka --yes", "");
    }

    fn is_verbatim(&self) -> bool {
        true
    }

    fn awkward_name(&self) -> &'static str {
        "-.A_9"
    }
}

impl Source for Kafka {
    fn source_config(&self, access: &Access) -> Value {
        config(access)
    }

    fn source_promise(&self) -> Promise {
        Promise::ExactlyOnce
    }

    fn write(&self, access: &Access, records: &[Vec<u8>]) {
        let record = |(index, value): (usize, &Vec<u8>)| json!({"partition": index % 3, "value": value.iter().copied().map(char::from).collect::<String>()});
        self.client
            .write(&access.name, &records.iter().enumerate().map(record).collect::<Vec<_>>());
    }
}

impl Target for Kafka {
    fn target_config(&self, access: &Access) -> Value {
        config(access)
    }

    fn target_promise(&self) -> Promise {
        Promise::AtLeastOnce
    }

    fn read(&self, access: &Access) -> Vec<Vec<u8>> {
        let bytes = |value: &String| value.chars().map(|byte| byte as u8).collect();
        self.client.values(&access.name).iter().map(bytes).collect()
    }

    fn bad_record(&self) -> Vec<u8> {
        vec![b'x'; SMALL_RECORD_BYTES]
    }
}
