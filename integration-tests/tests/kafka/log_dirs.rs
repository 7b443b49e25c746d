//! DescribeLogDirs.

use std::collections::BTreeMap;

use integration_tests::cluster::{self, wait_until};
use integration_tests::shell::broker_groups;
use kafka_protocol::error::ResponseError::*;
use kafka_protocol::messages::*;

use crate::access::{secured, signed_in};
use crate::client::{Answer, Client, answer, plain, record, retry, text};
use crate::setup::Site;

/// The size of each partition that a node reports, by `TOPIC-PARTITION`.
fn sizes(client: &mut Client, named: Option<(&str, &[i32])>) -> Answer<BTreeMap<String, i64>> {
    let topics = named.map(|(name, partitions)| {
        let topic = describe_log_dirs_request::DescribableLogDirTopic::default();
        vec![topic.with_topic(text(name)).with_partitions(partitions.to_vec())]
    });
    let response = client.ask(4, &DescribeLogDirsRequest::default().with_topics(topics));

    let mut all = BTreeMap::new();
    for directory in answer(response.error_code, response.results)? {
        for topic in directory.topics {
            for partition in topic.partitions {
                let name = format!("{}-{}", topic.name.as_str(), partition.partition_index);
                assert_eq!(all.insert(name, partition.partition_size), None);
            }
        }
    }
    Ok(all)
}

/// The size of a topic on all broker groups, as the command line shows it.
fn described(site: &Site, topic: &str) -> i64 {
    let groups = broker_groups(&site.shell.json(&format!("topic show {topic}")));
    groups.iter().map(|group| group["bytes"].as_i64().unwrap()).sum()
}

#[test]
fn each_partition_is_reported_once_by_its_leader_with_all_its_messages() {
    let mut site = Site::cluster(2, 1);
    let start = |address| cluster::proxy(site.shell.nameserver, &[("kafka.advertise", address)]);
    site.proxies = ["a.invalid:1", "b.invalid:2"].map(|address| start(address).unwrap()).into();
    site.shell.proxy = site.proxies[0].1;
    let mut clients = [0, 1].map(|number| Client::connect(site.proxies[number].1));
    site.shell.ok("topic create unused --queues 1", "");
    site.shell.ok("pub unused hello", "");

    let client = &mut clients[0];
    retry(|| client.create("a.t", 8, &[]));
    let fill = |client: &mut Client| {
        for partition in 1..8 {
            let value = "x".repeat(100 * partition as usize);
            retry(|| client.produce("a.t", partition, plain(&[record(&value)])));
        }
    };
    fill(client);
    for (queue, group) in [(6, 0), (7, 1)] {
        // One of the two queues is there already.
        site.shell
            .run(&format!("topic move a.t --queue {queue} --to-broker broker-{group} --yes"), "");
    }
    fill(client);

    let all_topics = MetadataRequest::default().with_topics(None);
    for client in &mut clients {
        wait_until("both proxies", || client.call(12, &all_topics).brokers.len() == 2);
    }
    let metadata = clients[0].call(12, &all_topics);

    let mut all = BTreeMap::new();
    for (client, port) in clients.iter_mut().zip(1..) {
        let node = metadata.brokers.iter().find(|node| node.port == port);
        let mut led = Vec::new();
        for topic in &metadata.topics {
            let own =
                topic.partitions.iter().filter(|part| part.leader_id == node.unwrap().node_id);
            let name = topic.name.as_ref().unwrap().as_str();
            led.extend(own.map(|part| format!("{name}-{}", part.partition_index)));
        }
        led.sort();

        let reported = sizes(client, None).unwrap();
        assert_eq!(Vec::from_iter(reported.keys().cloned()), led);
        all.extend(reported);
    }

    let of_topic = Vec::from_iter((0..8).map(|partition| all[&format!("a.t-{partition}")]));
    assert!(of_topic[0] == 0 && of_topic.is_sorted_by(|small, large| small < large), "{all:?}");
    let groups = broker_groups(&site.shell.json("topic show a.t"));
    assert!(groups[0]["bytes"] != 0 && groups[1]["bytes"] != 0, "{groups:?}");
    assert_eq!(of_topic.iter().sum::<i64>(), described(&site, "a.t"));
    assert_eq!(all["unused-0"] + all["unused-1"], described(&site, "unused"));
}

#[test]
fn a_broker_group_without_a_master_is_an_offline_directory() {
    let mut site = Site::cluster(2, 1);
    let mut client = site.client();
    site.shell.ok("topic create t --queues 1", "");
    wait_until("both partitions", || client.leaders("t") == Ok(vec![true; 2]));
    site.brokers[1].kill();

    let request = DescribeLogDirsRequest::default().with_topics(None);
    let expected = [("/broker-0", Ok(1)), ("/broker-1", Err(KafkaStorageError))];
    wait_until("the offline directory", || {
        let results = client.call(4, &request).results;
        let found = results.iter().map(|directory| {
            (directory.log_dir.as_str(), answer(directory.error_code, directory.topics.len()))
        });
        found.eq(expected)
    });
}

#[test]
fn every_version_selects_partitions_and_needs_only_the_permission_for_the_cluster() {
    let site = secured(&[]);
    retry(|| signed_in(&site, "root").create("t", 3, &[]));
    let [mut monitor, mut reader] = [("monitor", "Cluster:DefaultCluster"), ("reader", "Topic:t")]
        .map(|(user, resource)| {
            site.shell.ok(&format!("user create {user}"), "secret");
            site.shell.ok(&format!("user allow {user} {resource} --actions Get"), "");
            signed_in(&site, user)
        });

    assert_eq!(sizes(&mut reader, None), Err(ClusterAuthorizationFailed));
    for version in 1..=4 {
        monitor.version = version;
        assert_eq!(sizes(&mut monitor, None).unwrap().len(), 3);
        assert_eq!(sizes(&mut monitor, Some(("t", &[1, 9]))), Ok([("t-1".to_owned(), 0)].into()));
        assert_eq!(sizes(&mut monitor, Some(("missing", &[0]))), Ok(BTreeMap::new()));
    }

    // `kafka-protocol` lacks version 0, which has the layout of version 1.
    let [oldest, next] = [0, 1].map(|version| {
        monitor.write_frame(&[0, 35, 0, version, 0, 0, 0, 7, 0, 0, 255, 255, 255, 255]).unwrap();
        monitor.read_frame().unwrap()
    });
    assert_eq!(oldest, next);
}
