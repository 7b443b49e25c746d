//! Consumers with a `client.rack`.

use std::net::SocketAddr;

use integration_tests::ask;
use integration_tests::cluster::{self, Process, wait_until};
use integration_tests::demo::free_ports;
use integration_tests::wire::Wire;
use kafka_protocol::messages::*;

use crate::brokers::{master, masters};
use crate::client::{Client, decode, fetch_request, plain, record, retry, text};
use crate::clients::{java, program, run};
use crate::setup::Site;

/// A master in the rack `a` with the topic `t`, and a slave in `b`.
fn two_racks() -> (Site, Process, SocketAddr) {
    let site = masters(&[&[("kafkaRack", "a")]]);
    let settings = [
        ("brokerName", "broker-0"),
        ("brokerRole", "SLAVE"),
        ("brokerId", "1"),
        ("httpPort", "0"),
        ("kafkaRack", "b"),
    ];
    let data = site.data.path().join("slave");
    let (slave, address) =
        cluster::broker(&data, &site.shell.nameserver.to_string(), &settings).unwrap();

    let client = &mut site.client();
    retry(|| client.create("t", 1, &[]));
    retry(|| client.produce("t", 0, plain(&[record(0)])));
    (site, slave, address)
}

/// The number of records in a response, or the node to which it refers the client.
fn fetch(client: &mut Client, rack: &str, offset: i64) -> Result<usize, BrokerId> {
    let request = fetch_request("t", &[(0, offset)]).with_rack_id(text(rack));
    let mut response = client.call(12, &request.with_max_wait_ms(5000));
    let data = response.responses.remove(0).partitions.remove(0);
    let node = data.preferred_read_replica;
    if node.0 < 0 { Ok(decode(&data).0.len()) } else { Err(node) }
}

/// The address of a node in the rack `b` that Metadata lists as in sync.
fn follower(client: &mut Client, id: BrokerId) -> SocketAddr {
    let metadata = client.call(12, &MetadataRequest::default().with_topics(None));
    let topic = metadata.topics.iter().find(|it| it.name == Some(text("t"))).unwrap();
    assert!(topic.partitions[0].isr_nodes.contains(&id));

    let node = metadata.brokers.iter().find(|it| it.node_id == id).unwrap();
    assert_eq!(node.rack.as_deref(), Some("b"));
    format!("{}:{}", node.host, node.port).parse().unwrap()
}

/// The messages that a broker has given to consumers.
fn served(broker: SocketAddr) -> u64 {
    ask::status(&mut Wire::connect(broker).unwrap(), "msgGetTotalTodayNow").unwrap()
}

/// Follows the referral of the leader, and reads from the slave until that stops.
fn check_referral(
    site: &Site,
    (slave, address): (&mut Process, SocketAddr),
    leader: SocketAddr,
    near: SocketAddr,
) {
    let mut client = Client::connect(leader);
    let node = wait_until("the referral", || fetch(&mut client, "b", 0).err());
    assert_eq!(follower(&mut client, node), near);
    for rack in ["b", "a", "unknown", ""] {
        assert_eq!(fetch(&mut client, rack, 0), Ok(1), "{rack}");
    }

    let mut client = Client::connect(near);
    wait_until("a read from the slave", || {
        fetch(&mut client, "b", 0) == Ok(1) && served(address) > 0
    });
    let before = served(address);
    retry(|| site.client().produce("t", 0, plain(&[record(1)])));
    assert_eq!(fetch(&mut client, "b", 1), Ok(1));
    assert_eq!(served(address), before + 1);

    slave.kill();
    wait_until("no referral", || fetch(&mut Client::connect(leader), "b", 0) == Ok(2));
}

#[test]
fn a_master_refers_a_consumer_to_the_slave_in_its_rack() {
    let (site, mut slave, address) = two_racks();
    check_referral(&site, (&mut slave, address), master(&site, 0), address);
}

#[test]
fn a_proxy_reads_from_the_slave_in_its_rack() {
    let (site, mut slave, address) = two_racks();
    let (port, _claim) = free_ports().unwrap();
    let addresses = [port, port + 1].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
    let _proxies = [0, 1].map(|at| {
        let (port, address) = (addresses[at].port().to_string(), addresses[at].to_string());
        let rack = ["a", "b"][at];
        let settings =
            [("kafka.port", &*port), ("kafka.advertise", &address), ("kafka.rack", rack)];
        cluster::proxy(site.shell.nameserver, &settings).unwrap()
    });

    check_referral(&site, (&mut slave, address), addresses[0], addresses[1]);
    assert_eq!(fetch(&mut Client::connect(addresses[1]), "b", 0), Ok(2));
}

#[test]
#[ignore = "needs Kafka's clients"]
fn java_and_librdkafka_read_from_the_slave_in_their_rack() {
    let (site, _slave, slave) = two_racks();
    let server = master(&site, 0);
    wait_until("the referral", || fetch(&mut Client::connect(server), "b", 0).is_err());

    let line = format!(
        "org.apache.kafka.tools.consumer.ConsoleConsumer --bootstrap-server {server} --topic t \
         --from-beginning --max-messages 1 --command-property client.rack=b"
    );
    assert_eq!(run(java(site.data.path(), "connectors/target/kafka"), &line, ""), "0\n");
    assert_eq!(
        run(program("kcat"), &format!("-b {server} -C -t t -c 1 -X client.rack=b"), ""),
        "0\n"
    );
    assert_eq!(served(slave), 2);
}
