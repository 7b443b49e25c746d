//! Authentication, rights, and the addresses that brokers announce.

use std::io::ErrorKind;

use serde_json::{Value, json};

use super::client::records;
use super::server::{Kafka, Listener, expect, flow, import, save};
use crate::contract::{PASSWORD, USER};
use crate::support::{Cluster, certificates};

fn source(server: &Kafka, topic: &str, listener: Listener) -> Value {
    let mut source = server.source(topic);
    source["config"]["brokers"] = server.address(listener).into();
    source
}

#[test]
#[ignore = "needs Kafka"]
fn a_certificate_alone_signs_in_and_missing_credentials_or_rights_are_explained() {
    let server = Kafka::shared();
    let cluster = Cluster::start();
    server.client.create("guarded", 1, &json!({}));
    server.client.write("guarded", &records(["a"]));
    let allow = |user: &str, operation: &str| {
        server.client.call(
            &json!({"do": "allow", "topic": "guarded", "user": user, "operation": operation}),
        );
    };
    allow(&format!("CN={USER}"), "read");
    allow(USER, "describe");
    let connections = json!([
        {"name": "certified", "auth": {"type": "none"}, "tls": certificates().identifying()},
        {"name": "user", "auth": {"type": "basic", "username": USER, "password": PASSWORD}},
    ]);
    cluster.apply(&json!({"connections": connections}).to_string());
    for (name, listener, connection) in [
        ("certified", Listener::Certified, Some("certified")),
        ("anonymous", Listener::Sasl, None),
        ("unencrypted", Listener::Tls, Some("user")),
        ("needless", Listener::Open, Some("user")),
        ("unauthorized", Listener::Sasl, Some("user")),
    ] {
        let mut source = source(&server, "guarded", listener);
        if let Some(connection) = connection {
            source["connection"] = connection.into();
        }
        import(&cluster, name, &source);
    }
    expect(&cluster, "certified", &["a"]);
    cluster.wait_for_reason("anonymous", "use a connection of the type `basic`");
    cluster.wait_for_reason("unencrypted", "the parameter `tls`");
    cluster.wait_for_reason("needless", "this listener has no SASL");
    cluster.wait_for_reason("unauthorized", "no right to this topic");
    cluster.fails(
        "flow test --connections unauthorized",
        "",
        &["lacks the right Read", "kafka-acls.sh"],
    );
    allow(USER, "read");
    expect(&cluster, "unauthorized", &["a"]);
}

#[test]
#[ignore = "needs Kafka"]
fn an_announced_address_that_the_policy_forbids_gets_no_connection() {
    let server = Kafka::shared();
    let cluster = Cluster::forbidding_loopback_with(&[(
        "FERROMQ_PROXY__EVENT_TARGET_NETWORKS",
        "127.0.0.1/32",
    )]);
    server.client.create("announced", 1, &json!({}));
    server.client.write("announced", &records(["a"]));
    import(&cluster, "allowed", &server.source("announced"));
    expect(&cluster, "allowed", &["a"]);
    import(&cluster, "reading", &source(&server, "announced", Listener::Misleading));
    let target = json!({"type": "kafka", "config": {"brokers": server.address(Listener::Misleading), "topic": "announced"}});
    save(&cluster, &flow("writing", &server.source("announced"), &target));
    for name in ["reading", "writing"] {
        assert!(cluster.wait_for_reason(name, "eventTargetNetworks").contains("127.0.0.2"));
        cluster.fails(
            &format!("flow test --connections {name}"),
            "",
            &["advertised.listeners", "eventTargetNetworks"],
        );
    }
    server.decoy.set_nonblocking(true).unwrap();
    assert_eq!(server.decoy.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
}
