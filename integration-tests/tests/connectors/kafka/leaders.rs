//! Partitions that move between two brokers while flows read and write them.

use serde_json::json;

use super::client::{SMALL_JVM, records};
use super::server::{Kafka, expect, flow, import, save};
use crate::support::{Cluster, wait};

#[test]
#[ignore = "needs Kafka"]
fn the_source_and_the_target_follow_a_new_leader() {
    let server = Kafka::start(SMALL_JVM);
    let cluster = Cluster::start();
    server.client.create("moving", 1, &json!({}));
    server.client.create("moving-copy", 1, &json!({}));
    import(&cluster, "moving", &server.source("moving"));
    save(
        &cluster,
        &flow("copy", &server.source("moving"), &server.end(json!({"topic": "moving-copy"}))),
    );
    let _second = server.add_broker();
    let mut written = Vec::new();
    for broker in [1, 2, 1, 2] {
        for topic in ["moving", "moving-copy"] {
            let moving = json!({"do": "move", "topic": topic, "broker": broker});
            wait("the broker", || server.client.try_call(&moving).is_ok());
            let leader = json!({"do": "leader", "topic": topic});
            wait("the new leader", || server.client.try_call(&leader) == Ok(broker.into()));
        }
        let values: Vec<String> =
            (written.len()..written.len() + 50).map(|it| it.to_string()).collect();
        server.client.write("moving", &records(&values));
        written.extend(values);
        expect(&cluster, "moving", &written);
        cluster.wait("copy", "the copy", || server.client.values("moving-copy") == written);
    }
}
