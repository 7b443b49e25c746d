//! Kafka's tool, sarama and Java's clients, with the same expectations for FerroMQ and for Kafka.

use std::net::SocketAddr;
use std::path::Path;

use integration_tests::cluster::wait_until;
use integration_tests::kafka;

use super::requests::{EVERYTHING, set};
use super::{model, secured_with, sign_in};
use crate::client::retry;
use crate::clients::{java, path, program, run};

const LIBRARIES: &str = "connectors/target/kafka";
const LOGIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required \
    username=\"root\" password=\"secret\"";

/// Runs `kafka-acls.sh` as `root`.
#[track_caller]
fn kafka_acls(server: SocketAddr, home: &Path, arguments: &str) -> String {
    let file = home.join("root.properties");
    let settings = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN";
    std::fs::write(&file, format!("{settings}\nsasl.jaas.config={LOGIN};\n")).unwrap();

    let line = format!(
        "org.apache.kafka.tools.AclCommand --bootstrap-server {server} --command-config {} \
         {arguments}",
        file.display()
    );
    run(java(home, LIBRARIES), &line, "")
}

fn check_tools(server: SocketAddr, home: &Path) {
    let mut root = sign_in(server, "root");
    for topic in ["shop.orders", "payroll"] {
        retry(|| root.create(topic, 1, &[]));
    }
    let producer = "--allow-principal User:ann --producer --topic shop.orders \
        --transactional-id shop-1 --idempotent";
    let consumer = "--allow-principal User:bob --consumer --topic shop. --group billing \
        --resource-pattern-type prefixed";
    for grant in [producer, consumer] {
        kafka_acls(server, home, &format!("--add {grant}"));
    }

    let expected = set(&[
        "ann Allow Write Topic:shop.orders",
        "ann Allow Describe Topic:shop.orders",
        "ann Allow Create Topic:shop.orders",
        "ann Allow Write TransactionalId:shop-1",
        "ann Allow Describe TransactionalId:shop-1",
        "ann Allow IdempotentWrite Cluster:kafka-cluster",
        "bob Allow Read Topic:shop.*",
        "bob Allow Describe Topic:shop.*",
        "bob Allow Read Group:billing*",
    ]);
    wait_until("the ACLs", || root.acls(EVERYTHING).unwrap() == expected);
    let listed =
        kafka_acls(server, home, "--list --topic shop.orders --resource-pattern-type match");
    assert_eq!(listed.matches("(principal=User:").count(), 5, "{listed}");
    assert!(listed.contains("User:bob, host=*, operation=READ, permissionType=ALLOW"), "{listed}");

    assert_eq!(run(java(home, LIBRARIES), &format!("WithGrants.java {server}"), ""), "ok\n");

    for grant in [producer, consumer] {
        kafka_acls(server, home, &format!("--remove --force {grant}"));
    }
    wait_until("no ACLs", || root.acls(EVERYTHING).unwrap().is_empty());

    let sarama = program(path("connectors/target/kafka-go/acls"));
    assert_eq!(run(sarama, &server.to_string(), ""), "ok\n");
}

#[test]
#[ignore = "needs Kafka's tools and sarama"]
fn the_grants_of_kafka_acls_serve_real_clients_and_terraform_reads_what_it_writes() {
    let site = secured_with(&[], &["ann", "bob"]);
    check_tools(site.shell.proxy, site.data.path());
}

/// The control, which also shows that the model is right.
#[test]
#[ignore = "needs Kafka and sarama"]
fn apache_kafka_passes_the_same_checks_and_agrees_with_the_model() {
    let settings = format!(
        "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
inter.broker.listener.name=PLAINTEXT
sasl.enabled.mechanisms=PLAIN
sasl.mechanism.inter.broker.protocol=PLAIN
listener.name.plaintext.plain.sasl.jaas.config={LOGIN} user_root=secret user_ann=secret \
user_bob=secret;
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:root;User:ANONYMOUS
"
    );
    let data = tempfile::tempdir().unwrap();
    let libraries = path(LIBRARIES).join("*");
    let broker = kafka::Broker::start_with(libraries.to_str().unwrap(), data.path(), &settings);
    let broker = broker.unwrap();

    let server = broker.address.parse().unwrap();
    check_tools(server, data.path());
    model::check(server);
}
