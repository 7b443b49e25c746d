//! A Kafka broker on loopback with a listener for each kind of security, and flows that use it.

use std::net::TcpListener;
use std::process::Command;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use serde_json::{Value, json};

use super::client::{Client, SMALL_JVM, java};
use crate::contract::{PASSWORD, USER};
use crate::support::{Cluster, Daemon, Folder, certificates, free_port, run, wait};

const SETTINGS: &str = "process.roles=broker,controller
node.id=1
log.dirs=data
controller.listener.names=CONTROLLER
inter.broker.listener.name=OPEN
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=1
group.initial.rebalance.delay.ms=0
log.cleaner.backoff.ms=200
log.cleaner.dedupe.buffer.size=4194304
log.index.size.max.bytes=1048576
log.retention.ms=-1
broker.session.timeout.ms=60000
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
allow.everyone.if.no.acl.found=true
super.users=User:ANONYMOUS
sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512
ssl.keystore.type=PEM
ssl.keystore.location=identity.pem
ssl.truststore.type=PEM
ssl.truststore.location=ca.pem
listener.name.mutual.ssl.client.auth=required
listener.name.certified.ssl.client.auth=required
";

const SECOND_SETTINGS: &str = "process.roles=broker
node.id=2
log.dirs=data
controller.listener.names=CONTROLLER
inter.broker.listener.name=OPEN
listener.security.protocol.map=OPEN:PLAINTEXT,CONTROLLER:PLAINTEXT
log.cleaner.dedupe.buffer.size=4194304
";

/// The discriminant is the index in [`LISTENERS`].
#[derive(Debug, Clone, Copy)]
pub(super) enum Listener {
    Open,
    Sasl,
    /// SASL over TLS.
    Tls,
    /// The same with a client certificate.
    Mutual,
    /// A client certificate without SASL.
    Certified,
    /// Announces the address of [`Kafka::decoy`].
    Misleading,
    Controller,
}

const LISTENERS: [(&str, &str); 7] = [
    ("OPEN", "PLAINTEXT"),
    ("SASL", "SASL_PLAINTEXT"),
    ("TLS", "SASL_SSL"),
    ("MUTUAL", "SASL_SSL"),
    ("CERTIFIED", "SSL"),
    ("MISLEADING", "PLAINTEXT"),
    ("CONTROLLER", "PLAINTEXT"),
];

pub(super) struct Kafka {
    pub(super) client: Client,
    pub(super) daemon: Daemon,
    /// A socket of the test on 127.0.0.2.
    pub(super) decoy: TcpListener,
    ports: [u16; 7],
}

impl Kafka {
    pub(super) fn start(jvm_options: &[&str]) -> Self {
        let folder = Folder::new();
        let tls = certificates();
        let ports = LISTENERS.map(|_| free_port());
        let decoy = TcpListener::bind("127.0.0.2:0").unwrap();
        folder.write("ca.pem", &tls.authority);
        folder.write("identity.pem", format!("{}{}", tls.server_key, tls.server_certificate));
        folder.write("server.properties", settings(ports, &decoy));
        let mut format = formatter(&folder);
        format.arg("--standalone");
        for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512"] {
            format.args(["--add-scram", &format!("{mechanism}=[name={USER},password={PASSWORD}]")]);
        }
        run(&mut format, "");
        let mut command = java(jvm_options);
        let port = ports[Listener::Open as usize];
        command.args(["kafka.Kafka", "server.properties"]);
        let client = Client::start(&format!("127.0.0.1:{port}"));
        let server = Self { client, daemon: Daemon::start(folder, command, port), decoy, ports };
        server.client.create("ready", 1, &json!({}));
        server
    }

    /// One broker for the tests that run at the same time. Each of them has its own topics.
    pub(super) fn shared() -> Arc<Self> {
        static RUNNING: Mutex<Weak<Kafka>> = Mutex::new(Weak::new());
        let mut running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
        let server = running.upgrade().unwrap_or_else(|| Arc::new(Self::start(SMALL_JVM)));
        *running = Arc::downgrade(&server);
        server
    }

    /// Starts a broker with the id 2, which has only an open listener.
    pub(super) fn add_broker(&self) -> Daemon {
        let folder = Folder::new();
        let port = free_port();
        let controller = self.address(Listener::Controller);
        let own = format!(
            "listeners=OPEN://127.0.0.1:{port}\ncontroller.quorum.bootstrap.servers={controller}"
        );
        folder.write("server.properties", format!("{SECOND_SETTINGS}{own}"));
        run(&mut formatter(&folder), "");
        let mut command = java(SMALL_JVM);
        command.args(["kafka.Kafka", "server.properties"]);
        Daemon::start(folder, command, port)
    }

    pub(super) fn wait_until_ready(&self) {
        wait("Kafka", || self.client.try_call(&json!({"do": "read", "topic": "ready"})).is_ok());
    }

    pub(super) fn port_of(&self, listener: Listener) -> u16 {
        self.ports[listener as usize]
    }

    pub(super) fn address(&self, listener: Listener) -> String {
        format!("127.0.0.1:{}", self.port_of(listener))
    }

    /// A source or a target without a connection.
    pub(super) fn end(&self, mut config: Value) -> Value {
        config["brokers"] = self.address(Listener::Open).into();
        json!({"type": "kafka", "config": config})
    }

    /// A source that reads a topic from its beginning.
    pub(super) fn source(&self, topic: &str) -> Value {
        self.end(json!({"topic": topic, "start": "earliest"}))
    }
}

/// The command that prepares the storage of a broker.
fn formatter(folder: &Folder) -> Command {
    let mut command = java(SMALL_JVM);
    command.current_dir(folder.path()).args(["kafka.tools.StorageTool", "format"]);
    command.args(["-t", "FerroMQsTestCluster00A", "-c", "server.properties"]);
    command
}

fn settings(ports: [u16; 7], decoy: &TcpListener) -> String {
    let address = |listener: Listener| format!("127.0.0.1:{}", ports[listener as usize]);
    let each =
        LISTENERS.iter().zip(ports).map(|((name, _), port)| format!("{name}://127.0.0.1:{port}"));
    let listeners = each.collect::<Vec<_>>().join(",");
    let announced =
        listeners.replace(&address(Listener::Misleading), &decoy.local_addr().unwrap().to_string());
    let protocols = LISTENERS.map(|(name, protocol)| format!("{name}:{protocol}")).join(",");
    let mut lines = vec![
        format!("{SETTINGS}listeners={listeners}"),
        format!("advertised.listeners={announced}"),
        format!("listener.security.protocol.map={protocols}"),
        format!("controller.quorum.bootstrap.servers={}", address(Listener::Controller)),
    ];
    let plain = format!("plain.PlainLoginModule required user_{USER}=\"{PASSWORD}\"");
    let scram = "scram.ScramLoginModule required";
    for listener in ["sasl", "tls", "mutual"] {
        for (mechanism, module) in
            [("plain", &*plain), ("scram-sha-256", scram), ("scram-sha-512", scram)]
        {
            lines.push(format!(
                "listener.name.{listener}.{mechanism}.sasl.jaas.config=org.apache.kafka.common.security.{module};"
            ));
        }
    }
    lines.join("\n")
}

pub(super) fn topic(name: &str) -> Value {
    json!({"type": "rocketmq", "config": {"topic": name}})
}

pub(super) fn flow(name: &str, source: &Value, target: &Value) -> Value {
    let mut target = target.clone();
    target["name"] = "out".into();
    json!({"name": name, "source": source, "targets": [target]})
}

pub(super) fn save(cluster: &Cluster, flow: &Value) {
    cluster.apply(&json!({"flows": [flow]}).to_string());
}

/// Saves a flow from a source into a new FerroMQ topic with the flow's name and one queue.
pub(super) fn import(cluster: &Cluster, name: &str, source: &Value) {
    cluster.ok(&format!("topic create {name} --queues 1"), "");
    save(cluster, &flow(name, source, &topic(name)));
}

pub(super) fn pause(cluster: &Cluster, flow: &str) {
    cluster.ok(&format!("flow pause {flow}"), "");
    cluster.wait(flow, "the pause", || cluster.status(flow)["state"] == "paused");
}

/// Waits until a flow has read this many partitions to their ends.
pub(super) fn wait_until_at_end(cluster: &Cluster, flow: &str, partitions: usize) {
    cluster.wait(flow, "the end of the topic", || {
        cluster.status(flow).to_string().matches(r#""atEnd":true"#).count() == partitions
    });
}

/// Checks the bodies in the FerroMQ topic that has the name of a flow.
#[track_caller]
pub(super) fn expect(cluster: &Cluster, flow: &str, bodies: &[impl AsRef<str>]) {
    let arrived = cluster.wait(flow, "the records", || {
        Some(cluster.read(flow)).filter(|it| it.len() >= bodies.len())
    });
    assert_eq!(arrived, bodies.iter().map(AsRef::as_ref).collect::<Vec<_>>());
}
