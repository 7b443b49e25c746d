//! Kafka clients on the ports of brokers, and the replicas in Metadata.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::net::SocketAddr;

use integration_tests::cluster::{self, Process, wait_until};
use integration_tests::demo::{Demo, master_address, master_address_of, switch_master};
use integration_tests::shell::Shell;
use integration_tests::{access, scrape};
use kafka_protocol::error::ResponseError::*;
use kafka_protocol::messages::*;
use rustix::process::{Signal, kill_process};

use crate::client::{Answer, Client, answer, numbered, plain, record, retry, text};
use crate::setup::Site;
use crate::share_member::{ACCEPT, Member};
use crate::transactions::producer::{Producer, settled};

/// The answer to Metadata for one topic.
#[derive(Debug)]
struct Layout {
    nodes: BTreeMap<i32, SocketAddr>,
    partitions: Vec<metadata_response::MetadataResponsePartition>,
}

impl Layout {
    fn read(client: &mut Client, topic: &str) -> Answer<Self> {
        let topic = metadata_request::MetadataRequestTopic::default().with_name(Some(text(topic)));
        let request = MetadataRequest::default().with_topics(Some(vec![topic]));
        let mut response = client.call(12, &request.with_allow_auto_topic_creation(false));

        let node = |it: &metadata_response::MetadataResponseBroker| {
            (it.node_id.0, format!("{}:{}", it.host.as_str(), it.port).parse().unwrap())
        };
        let nodes = response.brokers.iter().map(node).collect();
        let topic = response.topics.remove(0);
        answer(topic.error_code, Self { nodes, partitions: topic.partitions })
    }

    fn leaders(&self) -> Vec<Option<SocketAddr>> {
        self.partitions.iter().map(|it| self.nodes.get(&it.leader_id.0).copied()).collect()
    }

    /// The number of replicas of the first partition, and of those in sync.
    fn copies(&self) -> (usize, usize) {
        let first = &self.partitions[0];
        assert!(first.replica_nodes.starts_with(&first.isr_nodes), "{first:?}");
        assert!(first.isr_nodes.first().is_none_or(|it| *it == first.leader_id), "{first:?}");
        (first.replica_nodes.len(), first.isr_nodes.len())
    }
}

fn wait_for_leaders(client: &mut Client, topic: &str, leaders: &[SocketAddr]) -> Layout {
    let expected = Vec::from_iter(leaders.iter().copied().map(Some));
    wait_until("the leaders", || {
        Layout::read(client, topic).ok().filter(|it| it.leaders().starts_with(&expected))
    })
}

pub(crate) fn master(site: &Site, number: usize) -> SocketAddr {
    master_address_of(site.shell.nameserver, &format!("broker-{number}")).unwrap()
}

/// A cluster without a proxy, with one master for each list of settings.
pub(crate) fn masters(settings: &[&[(&str, &str)]]) -> Site {
    let data = tempfile::tempdir().unwrap();
    let (process, nameserver) = cluster::nameserver(&data.path().join("nameserver")).unwrap();
    let shell = Shell { nameserver, proxy: nameserver, user: None };
    let mut site = Site { shell, proxies: Vec::new(), brokers: Vec::new(), process, data };
    for (number, settings) in settings.iter().enumerate() {
        let broker = site.start_broker_with(number, settings);
        site.brokers.push(broker);
    }
    site.shell.proxy = master(&site, 0);
    site
}

/// Starts a slave of the group with this number.
pub(crate) fn slave(site: &Site, group: usize, id: u32) -> (Process, SocketAddr) {
    let name = format!("broker-{group}");
    let id = id.to_string();
    let settings = [
        ("brokerName", name.as_str()),
        ("brokerRole", "SLAVE"),
        ("brokerId", &id),
        ("httpPort", "0"),
    ];
    let data = site.data.path().join(format!("{name}-{id}"));
    cluster::broker(&data, &site.shell.nameserver.to_string(), &settings).unwrap()
}

#[test]
fn a_cluster_without_a_proxy_serves_producers_groups_transactions_and_administration() {
    let site = masters(&[&[("kafkaDefaultPartitions", "2")]]);
    let metrics = || scrape::get(scrape::port(&site.brokers[0]).unwrap(), "/metrics").unwrap();
    assert!(!metrics().contains("ferromq_kafka_connections"), "no client has started the server");

    let mut client = site.client();
    retry(|| client.create("a.t", -1, &[]));
    let layout = wait_for_leaders(&mut client, "a.t", &[master(&site, 0); 2]);
    assert_eq!((layout.nodes.len(), layout.copies()), (1, (1, 1)));
    assert_eq!(scrape::value(&metrics(), &["ferromq_kafka_connections{"]), Some(1.0));

    let id = retry(|| client.producer_id());
    for sequence in [0, 1, 1] {
        assert_eq!(retry(|| client.produce("a.t", 0, numbered(id, sequence))), i64::from(sequence));
    }
    let mut producer = Producer::start(site.client(), "p");
    for (value, commits) in [("aborted", false), ("committed", true)] {
        producer.send("a.t", 0, value);
        settled(|| producer.end(commits)).unwrap();
    }
    wait_until("the commit", || client.values("a.t", 0) == ["0", "1", "committed"]);
    assert_eq!(site.shell.read("a.t"), ["0", "1", "committed"]);

    let member = retry(|| client.join(""));
    retry(|| client.commit(&member, "a.t", 1, 0));
    assert_eq!(retry(|| client.committed(Some("a.t"))), "-1 0note");

    site.shell.ok("group create shared --attribute share.auto.offset.reset=earliest", "");
    let mut worker = Member::new(site.client(), "shared", "a.t");
    let deliveries = worker.take(3);
    worker.settle(&deliveries, ACCEPT).unwrap();

    retry(|| client.grow("a.t", 3));
    assert_eq!(client.list(), ["a.t"]);
    assert!(!site.shell.ok("cluster proxies -o json", "").contains("version"));

    let listed = site.shell.json("cluster clients")[0].take();
    assert_eq!([&listed["id"], &listed["protocol"]], ["test@127.0.0.1", "kafka"]);
    assert_eq!(listed["servers"], serde_json::json!(["broker-0"]));
}

#[test]
fn each_master_leads_its_partitions_and_tells_a_client_of_another_leader_once() {
    let site = masters(&[&[], &[]]);
    let addresses = [0, 1].map(|number| master(&site, number));
    site.shell.ok("topic create t --queues 1", "");
    let mut clients = addresses.map(Client::connect);
    let layouts = clients.each_mut().map(|client| wait_for_leaders(client, "t", &addresses));
    assert_eq!(layouts[0].nodes, layouts[1].nodes);

    // The first broker forwards, as it must for a client behind a load balancer.
    let [producer, leader] = &mut clients;
    let mut consumer = Client::connect(addresses[0]);
    let mut stored = 0;
    let mut refusals = [0, 0];
    wait_until("both refusals", || {
        let produced = producer.produce("t", 1, plain(&[record(stored)]));
        stored += usize::from(produced.is_ok());
        let outcomes = [produced.map(drop), consumer.read("t", 1, stored as i64).map(drop)];
        for (count, outcome) in refusals.iter_mut().zip(outcomes) {
            assert!(matches!(outcome, Ok(()) | Err(NotLeaderOrFollower)), "{outcome:?}");
            *count += usize::from(outcome.is_err());
        }
        !refusals.contains(&0)
    });
    assert!(stored > 0, "a detour is served at first");
    assert_eq!(refusals[1], 1);

    assert_eq!(retry(|| producer.produce("t", 1, plain(&[record(stored)]))), stored as i64);
    assert_eq!(consumer.read("t", 1, 0).unwrap().len(), stored + 1);
    assert_eq!(leader.read("t", 1, 0).unwrap().len(), stored + 1);
}

#[test]
fn a_proxy_keeps_its_own_node_and_a_broker_without_the_listener_is_none() {
    let advertised = ("kafkaAdvertisedAddress", "192.0.2.1:9092");
    let site = masters(&[&[advertised], &[("kafkaListenerEnable", "false")]]);
    site.shell.ok("topic create t --queues 1", "");

    let mut refused = Client::connect(master(&site, 1));
    refused.send(3, &ApiVersionsRequest::default());
    assert!(refused.is_closed());

    let mut client = site.client();
    let layout = wait_for_leaders(&mut client, "t", &[advertised.1.parse().unwrap(); 2]);
    assert_eq!(layout.nodes.len(), 1);
    assert_eq!(retry(|| client.produce("t", 1, plain(&[record(1)]))), 0);

    let (_proxy, address) = cluster::proxy(site.shell.nameserver, &[]).unwrap();
    let layout = wait_for_leaders(&mut Client::connect(address), "t", &[address; 2]);
    assert_eq!(layout.nodes.len(), 1);
}

#[test]
fn metadata_counts_the_replicas_and_those_in_sync_at_brokers_and_proxies() {
    let site = masters(&[&[]]);
    let mut slaves = [1, 2].map(|id| slave(&site, 0, id));
    let (_proxy, proxy) = cluster::proxy(site.shell.nameserver, &[]).unwrap();
    let mut clients = [master(&site, 0), slaves[1].1, proxy].map(Client::connect);
    wait_until("the slaves", || {
        clients[0].create_replicated("t", 1, 3, &[("min.insync.replicas", "3")]) == Ok(3)
    });

    let mut wait_for = |copies| {
        for client in &mut clients {
            wait_until("the replicas", || {
                Layout::read(client, "t").is_ok_and(|it| it.copies() == copies)
            });
        }
    };
    wait_for((3, 3));
    let mut client = site.client();
    wait_until("three nodes", || Layout::read(&mut client, "t").unwrap().nodes.len() == 3);
    retry(|| client.produce("t", 0, plain(&[record(1)])));
    assert_eq!(Client::connect(slaves[0].1).values("t", 0), ["1"]);

    slaves[0].0.kill();
    wait_for((3, 2));
    assert_eq!(client.produce("t", 0, plain(&[record(2)])), Err(NotEnoughReplicas));
    let layout = Layout::read(&mut client, "t").unwrap();
    let in_sync =
        Vec::from_iter(layout.partitions[0].isr_nodes.iter().map(|id| layout.nodes[&id.0]));
    assert_eq!(in_sync, [master(&site, 0), slaves[1].1]);

    slaves[0] = slave(&site, 0, 1);
    wait_for((3, 3));
}

#[test]
fn a_connection_outlasts_a_switch_and_a_failover_loses_and_repeats_nothing() {
    let demo = Demo::start(&[]).unwrap();
    let [first, _] = ["broker-a", "broker-b"].map(|it| demo.master_of(it, "").unwrap());
    let shell = Shell { nameserver: demo.nameserver, proxy: demo.proxy, user: None };
    shell.ok("topic create t --queues 1", "");
    let old = master_address(demo.nameserver).unwrap();
    let mut client = Client::connect(old);
    wait_for_leaders(&mut client, "t", &[old]);

    let id = retry(|| client.producer_id());
    let confirm = |client: &mut Client, sequence: i32| {
        assert_eq!(retry(|| client.produce("t", 0, numbered(id, sequence))), i64::from(sequence));
    };
    confirm(&mut client, 0);

    switch_master(&demo.controllers).unwrap();
    let second = demo.master_but(&first.name).unwrap();
    let new =
        wait_until("the route", || master_address(demo.nameserver).ok().filter(|it| *it != old));
    wait_for_leaders(&mut client, "t", &[new]);
    wait_until("the refusal", || client.read("t", 0, 0) == Err(NotLeaderOrFollower));
    confirm(&mut client, 1);
    confirm(&mut Client::connect(new), 2);

    kill_process(second.pid, Signal::KILL).unwrap();
    (2..5).for_each(|sequence| confirm(&mut client, sequence));
    assert_eq!(client.values("t", 0), ["0", "1", "2", "3", "4"]);
    let third = wait_until("the route", || master_address(demo.nameserver).ok());
    wait_for_leaders(&mut client, "t", &[third]);
}

#[test]
fn masters_and_slaves_demand_a_user_and_apply_its_permissions_and_quota() {
    let members = access::members().text();
    let secured = [("auth.enabled", "true"), ("innerClientAuthenticationCredentials", &members)];
    let first = ("initAuthenticationUser", r#"{"username":"root","password":"secret"}"#);
    let mut site =
        masters(&[&[&secured[..], &[first, ("quotas", "User:ann messages=20")]].concat()]);
    site.shell = site.shell.signed_in("root", "secret");
    let role =
        [("brokerName", "broker-0"), ("brokerRole", "SLAVE"), ("brokerId", "1"), ("httpPort", "0")];
    let nameserver = site.shell.nameserver.to_string();
    let settings = [&secured[..], &role].concat();
    let (_slave, slave) =
        cluster::broker(&site.data.path().join("slave"), &nameserver, &settings).unwrap();

    site.shell.ok("user create ann", "secret");
    site.shell.ok("user allow ann Topic:open --actions Pub", "");
    let signed_in = |address, user| {
        let mut client = Client::connect(address);
        client.log_in(user, "secret").unwrap();
        client
    };
    for topic in ["open", "closed"] {
        retry(|| signed_in(site.shell.proxy, "root").create(topic, 1, &[]));
    }
    let parts = ["KafkaCreateTopics", "topic=open", "user=\"root\""];
    site.brokers[0].line(|line| parts.iter().all(|it| line.contains(it)).then_some(())).unwrap();

    for address in [site.shell.proxy, slave] {
        let mut anonymous = Client::connect(address);
        anonymous.send(12, &MetadataRequest::default());
        assert!(anonymous.is_closed());
        assert_eq!(Client::connect(address).log_in("ann", "wrong"), Err(SaslAuthenticationFailed));

        let mut ann = signed_in(address, "ann");
        retry(|| ann.produce("open", 0, plain(&[record(1)])));
        assert_eq!(ann.produce("closed", 0, plain(&[record(1)])), Err(TopicAuthorizationFailed));
        assert_eq!(ann.read("open", 0, 0), Err(TopicAuthorizationFailed));
        assert_eq!(ann.delete("open"), Err(TopicAuthorizationFailed));
    }

    let mut ann = signed_in(site.shell.proxy, "ann");
    wait_until("a delayed response", || {
        let request = crate::client::produce_request("open", 0, plain(&vec![record(1); 20]));
        ann.call(9, &request).throttle_time_ms > 0
    });
    site.shell.ok("user delete ann --yes", "");
    assert!(ann.is_closed());
}

#[test]
fn a_broker_with_access_control_and_without_cluster_credentials_serves_no_kafka_client() {
    let first = ("initAuthenticationUser", r#"{"username":"root","password":"secret"}"#);
    let site = masters(&[&[("auth.enabled", "true"), first]]);
    let mut client = site.client();
    client.send(3, &ApiVersionsRequest::default());
    assert!(client.is_closed());
    let parts = ["Kafka client", "innerClientAuthenticationCredentials"];
    site.brokers[0].line(|line| parts.iter().all(|it| line.contains(it)).then_some(())).unwrap();
}

#[test]
fn an_enforced_schema_holds_from_the_first_batch_although_no_proxy_runs() {
    let mut site = Site::cluster(1, 1);
    let mut client = site.client();
    retry(|| client.create("numbers", 1, &[]));
    site.shell.apply(
        r#"{"subjects": [{"name": "numbers-value", "format": "json", "schema": {"type": "integer"}, "enforce": "reject"}]}"#,
    );
    site.proxies[0].0.kill();

    let mut client = Client::connect(master(&site, 0));
    let mixed = plain(&[record(1), record("\"two\"")]);
    assert_eq!(settled(|| client.produce("numbers", 0, mixed.clone())), Err(InvalidRecord));
    assert_eq!(retry(|| client.produce("numbers", 0, plain(&[record(1)]))), 0);
}

#[test]
fn a_request_that_arrives_byte_by_byte_is_recognized_and_a_stop_closes_its_connection() {
    let mut site = masters(&[&[]]);
    let mut client = site.client();
    // ApiVersions in version 0, without a client id.
    for byte in b"\0\0\0\x0a\0\x12\0\0\0\0\0\x07\xff\xff" {
        client.stream.write_all(&[*byte]).unwrap();
    }
    assert_eq!(client.receive::<ApiVersionsRequest>(0).error_code, 0);

    site.brokers[0].terminate().unwrap();
    assert!(client.is_closed());
    assert!(site.brokers[0].ended().unwrap().success());
}
