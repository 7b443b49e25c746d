//! MQTT as a source and as a target.

mod messages;
mod server;
mod sessions;

use serde_json::{Value, json};

use self::server::Mosquitto;
use crate::contract::{
    Access, Case, Contract, PASSWORD, Promise, Security, Server, Source, Target, USER,
};
use crate::support::{Cluster, manual, run};

const MESSAGE_BYTES_MAX: usize = 10_000;

#[test]
#[ignore = "needs Mosquitto"]
fn mqtt_fulfils_the_contract() {
    let server = Mosquitto::start(&format!("message_size_limit {MESSAGE_BYTES_MAX}"));
    Contract::of(&server).source().target().run();
}

/// Adds the connection `mqtt` to a cluster.
fn connected(cluster: Cluster) -> Cluster {
    let auth = json!({"type": "basic", "username": USER, "password": PASSWORD});
    cluster.apply(&json!({"connections": [{"name": "mqtt", "auth": auth}]}).to_string());
    cluster
}

/// Saves a flow from MQTT to the topic of the flow's name.
fn save_source(cluster: &Cluster, server: &Mosquitto, name: &str, mut config: Value, on_gap: &str) {
    config["url"] = server.url().into();
    let source = json!({"type": "mqtt", "connection": "mqtt", "config": config});
    let target = json!({"name": "out", "type": "rocketmq", "config": {"topic": name}});
    let flow = json!({"name": name, "source": source, "targets": [target], "onGap": on_gap});
    // The topic exists when the flow is saved again.
    cluster.run(&format!("topic create {name}"), "");
    cluster.apply(&json!({"flows": [flow]}).to_string());
}

fn wait_until_subscribed(cluster: &Cluster, flow: &str) {
    cluster.wait(flow, "the subscription", || {
        cluster.status(flow)["tasks"][0]["source"]["position"].is_string()
    });
}

fn url(access: &Access) -> String {
    format!("{}://127.0.0.1:{}", if access.is_tls() { "mqtts" } else { "mqtt" }, access.port)
}

impl Server for Mosquitto {
    fn type_name(&self) -> &'static str {
        "mqtt"
    }

    fn port(&self, security: Security) -> u16 {
        self.port_for(security)
    }

    fn restart(&self) {
        self.daemon.restart();
    }

    fn create(&self, _: &Access) {}

    fn example(&self, cluster: &Cluster) {
        let url = self.url();
        let password = format!("password: {PASSWORD}");
        let replacements = [
            ("mqtt://mqtt.example.com", &*url),
            ("password: secret", &password),
            ("archive/readings", "out/readings"),
        ];
        cluster.ok("topic create readings", "");
        cluster.apply(&manual::example("mqtt.md", &replacements));
        wait_until_subscribed(cluster, "readings");
        self.publish("sensors/7/temperature", "21.5", &[]);
        assert_eq!(cluster.wait_for("readings", 1), ["21.5"]);
        cluster.wait("readings", "the copy", || self.observed("out/readings") == [b"21.5"]);
        cluster.ok("flow delete readings --yes", "");
    }

    fn is_verbatim(&self) -> bool {
        true
    }
}

impl Source for Mosquitto {
    fn source_config(&self, access: &Access) -> Value {
        json!({"url": url(access), "topics": [access.name]})
    }

    fn source_promise(&self) -> Promise {
        Promise::AtLeastOnce
    }

    fn write(&self, access: &Access, records: &[Vec<u8>]) {
        if access.case == Case::Binary {
            return records.iter().for_each(|record| self.publish(&access.name, record, &[]));
        }
        let lines = [records.join(&b'\n'), vec![b'\n']].concat();
        run(self.client("mosquitto_pub").args(["-t", &access.name, "-l"]), lines);
    }
}

impl Target for Mosquitto {
    fn target_config(&self, access: &Access) -> Value {
        json!({"url": url(access), "topic": format!("out/{}", access.name)})
    }

    fn target_promise(&self) -> Promise {
        Promise::AtLeastOnce
    }

    fn read(&self, access: &Access) -> Vec<Vec<u8>> {
        self.observed(&format!("out/{}", access.name))
    }

    fn bad_record(&self) -> Vec<u8> {
        vec![b'x'; MESSAGE_BYTES_MAX + 1]
    }
}
