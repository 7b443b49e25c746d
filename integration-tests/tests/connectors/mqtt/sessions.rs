//! The persistent session of the source, in both versions of the protocol.

use std::collections::BTreeSet;

use serde_json::json;

use super::server::Mosquitto;
use super::{connected, save_source, wait_until_subscribed};
use crate::support::{Cluster, run};

#[test]
#[ignore = "needs Mosquitto"]
fn messages_that_are_sent_while_no_proxy_runs_arrive() {
    let server = Mosquitto::start("");
    let cluster = connected(Cluster::start());
    for (name, version) in [("new", "v5"), ("old", "v3.1.1")] {
        save_source(&cluster, &server, name, json!({"topics": "in/#", "version": version}), "stop");
    }
    ["new", "old"].iter().for_each(|name| wait_until_subscribed(&cluster, name));
    cluster.kill_proxy();
    // These are more than the server sends without acknowledgements.
    let mut sent: BTreeSet<String> = (0..50).map(|number| number.to_string()).collect();
    let lines: String = sent.iter().map(|body| format!("{body}\n")).collect();
    run(server.client("mosquitto_pub").args(["-t", "in/a", "-l"]), lines);
    server.publish("in/b", "retained", &["-r"]);
    sent.insert("retained".to_owned());
    server.daemon.restart();
    cluster.start_proxy();
    for name in ["new", "old"] {
        cluster.wait(name, "all messages", || BTreeSet::from_iter(cluster.read(name)) == sent);
    }
}

#[test]
#[ignore = "needs Mosquitto"]
fn a_lost_session_stops_the_flow_and_later_messages_are_kept() {
    let server = Mosquitto::start("");
    let cluster = connected(Cluster::standalone(&[]));
    let config = json!({"topics": "in", "clientId": "reader"});
    save_source(&cluster, &server, "lost", config.clone(), "stop");
    wait_until_subscribed(&cluster, "lost");
    server.daemon.stop();
    std::fs::remove_file(server.daemon.folder.join("mosquitto.db")).unwrap();
    server.daemon.start_again();
    assert!(cluster.wait_for_reason("lost", "lost the session `reader`").contains("onGap: skip"));
    server.publish("in", "meanwhile", &[]);
    let attempts = || server.daemon.log().matches(" as reader ").count();
    let before = attempts();
    cluster.wait("lost", "another attempt", || attempts() > before);
    cluster.wait_for_reason("lost", "lost the session");
    assert_eq!(cluster.read("lost"), [""; 0]);
    save_source(&cluster, &server, "lost", config, "skip");
    assert_eq!(cluster.wait_for("lost", 1)[0], "meanwhile");

    // A session that outlived its flow would deliver the first of these messages.
    cluster.ok("flow delete lost --yes", "");
    server.publish("in", "unwanted", &[]);
    server.publish("marker", "none", &["-r"]);
    let mut resume = server.client("mosquitto_sub");
    assert_eq!(run(resume.args(["-c", "-i", "reader", "-t", "marker", "-C", "1"]), ""), "none\n");
}

#[test]
#[ignore = "needs Mosquitto"]
fn a_change_of_the_filters_keeps_the_session_and_its_messages() {
    let server = Mosquitto::start("");
    let cluster = connected(Cluster::start());
    for version in ["v5", "v3.1.1"] {
        let name = &version[..2];
        let topic = |last: &str| format!("{name}/{last}");
        let save = |first, second| {
            let config = json!({"topics": [topic(first), topic(second)], "version": version});
            save_source(&cluster, &server, name, config, "stop");
        };
        save("kept", "removed");
        wait_until_subscribed(&cluster, name);
        cluster.kill_proxy();
        server.publish(&topic("kept"), "waiting", &[]);
        save("kept", "added");
        cluster.start_proxy();
        cluster.wait(name, "a message of the new filter", || {
            server.publish(&topic("added"), "added", &[]);
            cluster.read(name).contains(&"added".to_owned())
        });
        server.publish(&topic("removed"), "removed", &[]);
        server.publish(&topic("added"), "last", &[]);
        cluster.wait(name, "the last message", || cluster.read(name).contains(&"last".to_owned()));
        assert_eq!(
            Vec::from_iter(BTreeSet::from_iter(cluster.read(name))),
            ["added", "last", "waiting"]
        );
    }
}
