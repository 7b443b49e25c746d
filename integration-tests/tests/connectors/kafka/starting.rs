//! Where the source begins in partitions and topics that it finds at its start, or later.

use remoting::clock;
use serde_json::json;

use super::server::{Kafka, expect, flow, import, save, topic, wait_until_at_end};
use crate::support::Cluster;

#[test]
#[ignore = "needs Kafka"]
fn latest_is_the_end_at_the_start_and_later_partitions_and_topics_are_read_whole() {
    let server = Kafka::shared();
    let cluster = Cluster::start();
    let create = |topic: &str| server.client.create(topic, 1, &json!({}));
    let write = |topic: &str, partition: u32, value: &str, seconds: i64| {
        let time = clock::now_ms() + seconds * 1000;
        server
            .client
            .write(topic, &[json!({"partition": partition, "value": value, "time": time})]);
    };
    create("site.a");
    for (value, seconds) in [("fast clock", 1800), ("old", -1), ("fast clock", 1800)] {
        write("site.a", 0, value, seconds);
    }
    // The flow reaches Kafka only after the first record that it must read.
    cluster.kill_proxy();
    import(&cluster, "sites", &server.end(json!({"topic": "site.*"})));
    write("site.a", 0, "1", 0);
    cluster.start_proxy();
    expect(&cluster, "sites", &["1"]);
    wait_until_at_end(&cluster, "sites", 1);
    cluster.ok("flow test --connections sites", "");

    cluster.kill_proxy();
    server.client.call(&json!({"do": "grow", "topic": "site.a", "partitions": 2}));
    write("site.a", 1, "2", -600);
    for topic in ["site.b", "site-c"] {
        create(topic);
        write(topic, 0, "2", -600);
    }
    cluster.start_proxy();
    expect(&cluster, "sites", &["1", "2", "2"]);
    create("site.d");
    write("site.d", 0, "3", -600);
    expect(&cluster, "sites", &["1", "2", "2", "3"]);

    // An old topic that the user adds begins at its end.
    let source = server.end(json!({"topic": ["site.*", "site-c"]}));
    save(&cluster, &flow("sites", &source, &topic("sites")));
    wait_until_at_end(&cluster, "sites", 5);
    write("site-c", 0, "4", -600);
    expect(&cluster, "sites", &["1", "2", "2", "3", "4"]);
    cluster.ok("flow delete sites --yes", "");
}
