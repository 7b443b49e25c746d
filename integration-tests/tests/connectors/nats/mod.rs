//! The connectors `nats` against a NATS server, with JetStream and without it.

mod server;
mod special;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};

use self::server::{JETSTREAM, Nats};
use crate::contract::{Access, Contract, PASSWORD, Promise, Security, Server, Source, Target};
use crate::support::{Cluster, manual};

const STORED_BYTES_MAX: usize = 4096;
const PAYLOAD_BYTES_MAX: usize = 65536;

/// With core NATS, the connectors do not know the streams, which only record what the targets publish.
struct Servers {
    /// It offers TLS.
    usual: Nats,
    /// It requires TLS and a client certificate.
    strict: Nats,
    uses_jetstream: bool,
}

#[test]
#[ignore = "needs NATS"]
fn nats_fulfils_the_contract() {
    Contract::of(&Servers::start(true)).source().target().run();
}

#[test]
#[ignore = "needs NATS"]
fn core_nats_fulfils_the_contract() {
    Contract::of(&Servers::start(false)).source().target().run();
}

impl Servers {
    fn start(uses_jetstream: bool) -> Self {
        let start = |is_strict: bool| {
            let settings = format!(
                "{JETSTREAM}\nmax_payload: {PAYLOAD_BYTES_MAX}\nallow_non_tls: {}
                 tls {{cert_file: server.pem, key_file: server.key, ca_file: ca.pem, timeout: 120, verify: {is_strict}}}",
                !is_strict
            );
            Nats::start(&settings, "")
        };
        Self { usual: start(false), strict: start(true), uses_jetstream }
    }

    fn of(&self, security: Security) -> &Nats {
        if security == Security::ClientCertificate { &self.strict } else { &self.usual }
    }
}

fn url(access: &Access) -> String {
    format!("{}://127.0.0.1:{}", if access.is_tls() { "tls" } else { "nats" }, access.port)
}

impl Server for Servers {
    fn type_name(&self) -> &'static str {
        "nats"
    }

    fn port(&self, security: Security) -> u16 {
        self.of(security).port
    }

    fn restart(&self) {
        self.usual.daemon.restart();
    }

    fn create(&self, access: &Access) {
        let script = "await create(data[0], max_msg_size=data[1])";
        self.of(access.security).python(script, json!([access.name, STORED_BYTES_MAX]));
    }

    fn example(&self, cluster: &Cluster) {
        let order = r#"{"id":7,"status":"paid"}"#;
        let script = "
await create('ORDERS', subjects=['orders.>'])
await create('SHIPPING', subjects=['shipping.paid'])
await js.publish('orders.new', data.encode())";
        self.usual.python(script, json!(order));
        let address = format!("127.0.0.1:{}", self.usual.port);
        let password = format!("password: {PASSWORD}");
        let replacements = [("nats.example.com", &*address), ("password: secret", &password)];
        cluster.ok("topic create orders", "");
        cluster.apply(&manual::example("nats.md", &replacements));
        cluster.wait("orders-from-nats", "the order", || self.usual.bodies("SHIPPING") == [order]);
        assert_eq!(cluster.wait_for("orders", 1), [order]);
        cluster.ok("flow delete orders-from-nats --yes", "");
    }

    fn is_verbatim(&self) -> bool {
        true
    }

    fn awkward_name(&self) -> &'static str {
        r#"it's"a";`name`名"#
    }
}

impl Source for Servers {
    fn source_config(&self, access: &Access) -> Value {
        let key = if self.uses_jetstream { "stream" } else { "subject" };
        json!({"url": url(access), key: access.name})
    }

    fn source_promise(&self) -> Promise {
        if self.uses_jetstream { Promise::ExactlyOnce } else { Promise::AtMostOnce }
    }

    fn write(&self, access: &Access, records: &[Vec<u8>]) {
        let records: Vec<_> = records.iter().map(|it| BASE64_STANDARD.encode(it)).collect();
        let script = "for body in data[1]: await js.publish(data[0], base64.b64decode(body))";
        self.of(access.security).python(script, json!([access.name, records]));
    }
}

impl Target for Servers {
    fn target_config(&self, access: &Access) -> Value {
        json!({"url": url(access), "subject": access.name, "jetstream": self.uses_jetstream})
    }

    /// A stream drops a repeated `Nats-Msg-Id`.
    fn target_promise(&self) -> Promise {
        if self.uses_jetstream { Promise::ExactlyOnce } else { Promise::AtLeastOnce }
    }

    fn read(&self, access: &Access) -> Vec<Vec<u8>> {
        let script = "result = [base64.b64encode(it.data).decode() for it in await stored(data)]";
        let bodies = self.of(access.security).python(script, json!(access.name));
        let bodies: Vec<String> = serde_json::from_value(bodies).unwrap();
        bodies.iter().map(|body| BASE64_STANDARD.decode(body).unwrap()).collect()
    }

    fn bad_record(&self) -> Vec<u8> {
        vec![b'x'; if self.uses_jetstream { STORED_BYTES_MAX } else { PAYLOAD_BYTES_MAX }]
    }
}
