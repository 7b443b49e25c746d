//! Readers of every kind continue across the offsets that a restore skips.

use std::collections::BTreeSet;

use integration_tests::cluster::{self, wait_until};
use serde_json::json;

use crate::changes::COMPACT;
use crate::client::{Client, plain, record, retry};
use crate::groups::OUTSIDER;
use crate::setup::Site;

fn values_from(client: &mut Client, topic: &str, partition: i32, offset: i64) -> Vec<String> {
    let records = retry(|| client.read(topic, partition, offset)).into_iter();
    records.map(|it| String::from_utf8(it.value.unwrap().into()).unwrap()).collect()
}

fn lag(site: &Site, group: &str) -> i64 {
    let queues = site.shell.json(&format!("group lag {group}"));
    queues.as_array().unwrap().iter().map(|queue| queue["lag"].as_i64().unwrap()).sum()
}

#[test]
fn a_consumer_with_the_offset_of_a_lost_record_gets_the_new_ones() {
    let mut site = Site::cluster(1, 1);
    let mut client = site.client();
    let send = |client: &mut Client, (topic, partition): (&str, i32), value: &str| {
        retry(|| client.produce(topic, partition, plain(&[record(value)])))
    };
    // The second partition is empty in the backup, and the last topic is not in it.
    let partitions = [("t", 0), ("t", 1), ("keys", 0), ("later", 0)];
    retry(|| client.create("t", 2, &[]));
    retry(|| client.create("keys", 1, COMPACT));
    for partition in [partitions[0], partitions[2]] {
        send(&mut client, partition, "kept");
    }
    for (partition, offset) in [(0, 1), (1, 0)] {
        retry(|| client.commit(OUTSIDER, "t", partition, offset));
    }
    retry(|| client.commit(OUTSIDER, "keys", 0, 0));
    site.back_up();
    retry(|| client.create("later", 1, &[]));
    let positions = partitions.map(|partition| send(&mut client, partition, "lost") + 1);

    site.restore(&[0]);
    site.proxies[0] = cluster::proxy(site.shell.nameserver, &[]).unwrap();
    site.shell.proxy = site.proxies[0].1;
    let mut client = site.client();
    retry(|| client.create("later", 1, &[]));
    assert_eq!(retry(|| client.offset("t", 0, -1)), 1);
    for ((topic, partition), position) in partitions.into_iter().zip(positions) {
        assert_eq!(values_from(&mut client, topic, partition, position), [""; 0]);
        assert!(send(&mut client, (topic, partition), "new") >= position);
        assert_eq!(values_from(&mut client, topic, partition, position), ["new"]);
    }
    assert_eq!(client.values("t", 0), ["kept", "new"]);
    assert_eq!(client.values("t", 1), ["new"]);
    assert_eq!(client.values("keys", 0), ["kept", "new"]);
    wait_until("the lag", || lag(&site, "g") == 4);
    let topics = site.shell.json("topic list --size");
    let count = |name: &str| {
        let topic = topics.as_array().unwrap().iter().find(|topic| topic["name"] == name);
        topic.unwrap()["messages"].as_i64().unwrap()
    };
    assert_eq!(["t", "keys", "later"].map(count), [3, 2, 1], "{topics}");

    retry(|| client.delete("later"));
    retry(|| client.create("later", 1, &[]));
    assert_eq!([0, 1].map(|_| send(&mut client, ("later", 0), "again")), [0, 1]);
}

#[test]
fn groups_flows_rules_archives_and_mirrors_continue_after_a_restore() {
    let mut site = Site::cluster(1, 1);
    let standby = Site::standalone(&[]);
    let shell = site.shell;
    let to_topic =
        |topic: &str| json!([{"name": "out", "type": "rocketmq", "config": {"topic": topic}}]);
    let source = json!({"type": "rocketmq", "config": {"topic": "shop", "start": "earliest"}});
    for topic in ["of-flow", "of-rule"] {
        shell.ok(&format!("topic create {topic}"), "");
    }
    shell.ok("event bus create shop", "");
    let definitions = json!({
        "flows": [{"name": "copy", "source": source, "targets": to_topic("of-flow")}],
        "rules": [{"bus": "shop", "name": "all", "targets": to_topic("of-rule")}],
        "archives": [{"name": "audit", "bus": "shop", "retentionDays": 400}],
    });
    shell.apply(&definitions.to_string());
    let from = json!({"site": "a", "nameserver": shell.nameserver.to_string()});
    let mirror = json!({"name": "m", "from": from, "to": {"site": "b"}, "topics": ["of-flow"]});
    standby.shell.apply(&json!({"mirrors": [mirror]}).to_string());

    // Most queues are still empty at the backup.
    let put = |site: &Site, ids: std::ops::Range<usize>| {
        for id in ids {
            site.shell.ok(&format!("event put --bus shop --type sold --id {id} {id}"), "");
        }
    };
    let wait_for = |site: &Site, count: usize, mirrored: usize| {
        for topic in ["of-flow", "of-rule"] {
            wait_until(topic, || BTreeSet::from_iter(site.shell.read(topic)).len() == count);
        }
        let query = format!("sql - -o csv --proxy {}", site.shell.proxy);
        wait_until("the archive", || {
            let counted = site.shell.ok(&query, "SELECT count(*) FROM archive('audit')");
            counted.lines().last() == Some(&count.to_string())
        });
        assert_eq!(standby.shell.wait_for("of-flow", mirrored).len(), mirrored);
    };
    let consume =
        |site: &Site| site.shell.ok("sub shop --group billing --no-follow", "").lines().count();
    put(&site, 0..2);
    wait_for(&site, 2, 2);
    assert_eq!(consume(&site), 2);
    site.back_up();
    put(&site, 2..6);
    wait_for(&site, 6, 6);

    site.proxies[0].0.kill();
    site.restore(&[0]);
    site.proxies[0] = cluster::proxy(shell.nameserver, &[]).unwrap();
    site.shell.proxy = site.proxies[0].1;
    put(&site, 6..16);
    wait_for(&site, 12, 16);
    wait_until("the lag", || lag(&site, "billing") == 10);
    assert_eq!(consume(&site), 10);
    wait_until("no lag", || lag(&site, "billing") == 0);
    assert_eq!(
        site.shell.json("event archive show audit").to_string().matches("\"missed\":0").count(),
        1
    );
}
