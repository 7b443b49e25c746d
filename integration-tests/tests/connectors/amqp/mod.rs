//! The connectors `amqp` against RabbitMQ.

mod server;
mod special;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};

use self::server::RabbitMq;
use crate::contract::{
    Access, Contract, PASSWORD, Promise, Security, Server, Source, Target, USER,
};
use crate::support::{Cluster, manual};

const MESSAGE_BYTES_MAX: usize = 65536;

#[test]
#[ignore = "needs RabbitMQ"]
fn amqp_fulfils_the_contract() {
    let server = RabbitMq::start(&format!("max_message_size = {MESSAGE_BYTES_MAX}"));
    Contract::of(&server).source().target().run();
}

fn url(access: &Access) -> String {
    format!("{}://127.0.0.1:{}", if access.is_tls() { "amqps" } else { "amqp" }, access.port)
}

impl Server for RabbitMq {
    fn type_name(&self) -> &'static str {
        "amqp"
    }

    fn port(&self, security: Security) -> u16 {
        if security == Security::Plain { self.port } else { self.tls_port }
    }

    fn restart(&self) {
        self.daemon.restart();
    }

    fn create(&self, access: &Access) {
        self.python("declare(data)", json!(access.name));
    }

    /// With a client certificate, the login has the mechanism `EXTERNAL`.
    fn auth(&self, access: &Access) -> Value {
        match access.security {
            Security::ClientCertificate => json!({"type": "none"}),
            _ => json!({"type": "basic", "username": USER, "password": access.password}),
        }
    }

    fn example(&self, cluster: &Cluster) {
        let script = r#"
declare('orders'); declare('paid'); channel.queue_bind('paid', 'amq.topic', 'orders.paid')
publish('orders', '{"id":7,"status":"paid"}', content_type='application/json')"#;
        self.python(script, Value::Null);
        let address = format!("127.0.0.1:{}", self.port);
        let password = format!("password: {PASSWORD}");
        let replacements = [("rabbit.example.com", &*address), ("password: secret", &password)];
        cluster.ok("topic create orders", "");
        cluster.apply(&manual::example("amqp.md", &replacements));
        let order = r#"{"id":7,"status":"paid"}"#;
        cluster.wait("orders-from-rabbit", "the order", || self.bodies("paid") == [order]);
        assert_eq!(cluster.wait_for("orders", 1), [order]);
        cluster.ok("flow delete orders-from-rabbit --yes", "");
    }

    fn is_verbatim(&self) -> bool {
        true
    }
}

impl Source for RabbitMq {
    fn source_config(&self, access: &Access) -> Value {
        json!({"url": url(access), "queue": access.name})
    }

    fn source_promise(&self) -> Promise {
        Promise::AtLeastOnce
    }

    fn write(&self, access: &Access, records: &[Vec<u8>]) {
        let records: Vec<_> = records.iter().map(|it| BASE64_STANDARD.encode(it)).collect();
        let script = "for body in data[1]: publish(data[0], base64.b64decode(body))";
        self.python(script, json!([access.name, records]));
    }
}

impl Target for RabbitMq {
    fn target_config(&self, access: &Access) -> Value {
        json!({"url": url(access), "routingKey": access.name})
    }

    fn target_promise(&self) -> Promise {
        Promise::AtLeastOnce
    }

    fn read(&self, access: &Access) -> Vec<Vec<u8>> {
        let script = "result = [base64.b64encode(body).decode() for _, _, body in peek(data)]";
        let bodies: Vec<String> =
            serde_json::from_value(self.python(script, json!(access.name))).unwrap();
        bodies.iter().map(|body| BASE64_STANDARD.decode(body).unwrap()).collect()
    }

    fn bad_record(&self) -> Vec<u8> {
        vec![b'x'; MESSAGE_BYTES_MAX + 1]
    }
}
