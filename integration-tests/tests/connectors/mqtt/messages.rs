//! Retained messages, properties, oversized messages and missing rights.

use serde_json::{Value, json};

use super::server::Mosquitto;
use super::{connected, save_source, wait_until_subscribed};
use crate::support::{Cluster, run};

#[test]
#[ignore = "needs Mosquitto"]
fn a_source_gets_retained_messages_on_request_and_survives_an_oversized_one() {
    let server = Mosquitto::start("");
    let cluster = connected(Cluster::standalone(&[]));
    server.publish("in/state", "retained", &["-r"]);
    let flows = [
        ("with", json!({"topics": "in/#", "retained": true}), &["retained", "live"][..]),
        ("without", json!({"topics": "in/#"}), &["live"]),
        ("old", json!({"topics": "in/#", "version": "v3.1.1"}), &["live"]),
    ];
    for (name, config, _) in &flows {
        save_source(&cluster, &server, name, config.clone(), "stop");
    }
    flows.iter().for_each(|(name, ..)| wait_until_subscribed(&cluster, name));
    server.publish("in/large", vec![b'x'; 5 << 20], &[]);
    server.publish("in/a", "live", &["-D", "publish", "user-property", "tenant", "t"]);
    for (name, _, expected) in &flows {
        assert_eq!(cluster.wait_for(name, expected.len()), *expected);
        cluster.wait(name, "a dead letter", || {
            cluster
                .json(&format!("dead list --flow {name}"))
                .to_string()
                .contains("the limit is 4194304")
        });
    }
    let message = cluster.messages("without")[0].to_string();
    assert!(message.contains(r#"tenant":"t""#) && message.contains("in/a"), "{message}");

    // A new connection may repeat an unacknowledged message, but must not ask for the retained one again.
    server.daemon.restart();
    server.publish("in/a", "last", &[]);
    let bodies = cluster.wait("with", "the last message", || {
        Some(cluster.read("with")).filter(|bodies| bodies.contains(&"last".to_owned()))
    });
    assert_eq!(bodies.iter().filter(|body| *body == "retained").count(), 1);
}

#[test]
#[ignore = "needs Mosquitto"]
fn a_target_sets_its_options_and_waits_for_a_missing_right() {
    let server = Mosquitto::start("");
    let cluster = connected(Cluster::standalone(&[]));
    cluster.ok("topic create events", "");
    cluster.publish_bytes("events", &[b"\xff\0"]);
    let save = |name: &str, mut config: Value| {
        (config["url"], config["topic"]) = (server.url().into(), format!("out/{name}").into());
        let source =
            json!({"type": "rocketmq", "config": {"topic": "events", "start": "earliest"}});
        let target = json!({"name": "out", "type": "mqtt", "connection": "mqtt", "config": config});
        let flow = json!({"name": name, "source": source, "targets": [target]});
        cluster.apply(&json!({"flows": [flow]}).to_string());
    };
    save("kept", json!({"retain": true, "property.tenant": "t"}));
    save("old", json!({"version": "v3.1.1"}));
    save("forbidden", json!({}));
    for name in ["kept", "old"] {
        cluster
            .wait(name, "the message", || server.observed(&format!("out/{name}")) == [b"\xff\0"]);
    }
    let mut late = server.client("mosquitto_sub");
    late.args(["-V", "5", "-t", "out/kept", "-C", "1", "-W", "60", "-F", "%r %P %x"]);
    assert_eq!(run(&mut late, ""), "1 tenant:t ff00\n");
    cluster.wait_for_reason("forbidden", "not authorized");
    assert_eq!(cluster.json("dead list --flow forbidden"), json!([]));
}

#[test]
#[ignore = "needs Mosquitto"]
fn a_message_that_matches_two_filters_becomes_one_event() {
    let server = Mosquitto::start("");
    let cluster = connected(Cluster::standalone(&[]));
    save_source(&cluster, &server, "plant", json!({"topics": ["plant/#", "+/alarm"]}), "stop");
    wait_until_subscribed(&cluster, "plant");

    let topics = ["plant/alarm", "plant/alarm", "office/alarm", "plant/end"];
    topics.iter().for_each(|topic| server.publish(topic, topic, &[]));
    let mut bodies = cluster.wait("plant", "the last message", || {
        let bodies = cluster.read("plant");
        (bodies.len() >= topics.len() && bodies.contains(&"plant/end".to_owned())).then_some(bodies)
    });
    bodies.sort();
    assert_eq!(bodies, ["office/alarm", "plant/alarm", "plant/alarm", "plant/end"]);
}
