//! Leader epochs in a cluster whose controller elects any replica.

use std::net::SocketAddr;

use integration_tests::cluster::{self, PATIENCE, Process, wait_until};
use integration_tests::demo::{GROUP, free_ports, master_address};
use kafka_protocol::error::ResponseError::*;
use kafka_protocol::messages::*;
use tempfile::TempDir;

use crate::client::{Answer, Client, answer, fetch_request, plain, record, retry, text};
use crate::clients::{java, path};
use crate::setup::Site;

/// A group of two brokers. The topic `t` has the value `both`, and only the master has `lost`.
struct Diverged {
    proxy: SocketAddr,
    nameserver: SocketAddr,
    controller: String,
    master: Process,
    others: Vec<Process>,
    data: TempDir,
}

fn start_broker(data: &TempDir, nameserver: SocketAddr, controller: &str, name: &str) -> Process {
    let settings = [
        ("brokerName", GROUP),
        ("enableControllerMode", "true"),
        ("controllerAddr", controller),
        ("haListenPort", "0"),
    ];
    cluster::broker(&data.path().join(name), &nameserver.to_string(), &settings).unwrap().0
}

fn partition(client: &mut Client) -> metadata_response::MetadataResponsePartition {
    let topic = metadata_request::MetadataRequestTopic::default().with_name(Some(text("t")));
    let request = MetadataRequest::default().with_topics(Some(vec![topic]));
    wait_until("the partition", || client.call(12, &request).topics.remove(0).partitions.pop())
}

impl Diverged {
    fn start() -> Self {
        let data = tempfile::tempdir().unwrap();
        let (port, _claim) = free_ports().unwrap();
        let controller = format!("127.0.0.1:{port}");
        let settings = [
            ("enableControllerInNamesrv", "true"),
            ("controllerDLegerPeers", &format!("n0-{controller}")),
            ("enableElectUncleanMaster", "true"),
        ];
        let (names, nameserver) =
            cluster::nameserver_with(&data.path().join("names"), &settings).unwrap();
        let master = start_broker(&data, nameserver, &controller, "first");
        wait_until("the master", || master_address(nameserver).ok());
        let mut slave = start_broker(&data, nameserver, &controller, "second");
        let (process, proxy) = cluster::proxy(nameserver, &[]).unwrap();

        let client = &mut Client::connect(proxy);
        retry(|| client.create("t", 1, &[]));
        wait_until("the epoch and the slave", || {
            let found = partition(client);
            found.leader_epoch >= 0 && found.isr_nodes.len() == 2
        });
        retry(|| client.produce("t", 0, plain(&[record("both")])));
        slave.kill();
        wait_until("the loss of the slave", || partition(client).isr_nodes.len() == 1);
        retry(|| client.produce("t", 0, plain(&[record("lost")])));
        Self { proxy, nameserver, controller, master, others: vec![names, process], data }
    }

    /// Makes the slave the master, which gives the offset of `lost` to another record.
    fn fail_over(&mut self) {
        self.master.kill();
        self.others.push(start_broker(&self.data, self.nameserver, &self.controller, "second"));
        let client = &mut Client::connect(self.proxy);
        assert_eq!(retry(|| client.produce("t", 0, plain(&[record("new"), record("newer")]))), 1);
    }
}

/// The epoch of the first batch at an offset.
fn fetch(client: &mut Client, offset: i64, epoch: i32) -> Answer<i32> {
    let mut request = fetch_request("t", &[(0, offset)]);
    request.topics[0].partitions[0].current_leader_epoch = epoch;
    let data = client.call(12, &request).responses.remove(0).partitions.remove(0);
    answer(data.error_code, ())?;
    Ok(i32::from_be_bytes(data.records.unwrap()[12..16].try_into().unwrap()))
}

fn end_of(client: &mut Client, epoch: i32, current: i32) -> Answer<i64> {
    use offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
    let asked = OffsetForLeaderPartition::default().with_current_leader_epoch(current);
    let topic = OffsetForLeaderTopic::default().with_topic(text("t"));
    let topics = vec![topic.with_partitions(vec![asked.with_leader_epoch(epoch)])];
    let response = client.call(4, &OffsetForLeaderEpochRequest::default().with_topics(topics));
    let end = &response.topics[0].partitions[0];
    answer(end.error_code, end.end_offset)
}

#[test]
fn a_consumer_is_fenced_after_an_unclean_failover_and_learns_where_the_logs_differ() {
    let mut site = Diverged::start();
    let client = &mut Client::connect(site.proxy);
    let old = partition(client).leader_epoch;
    assert_eq!(retry(|| fetch(client, 1, old)), old);

    site.fail_over();
    wait_until("the new epoch", || {
        let refusal = fetch(client, 2, old).unwrap_err();
        assert!([NotLeaderOrFollower, FencedLeaderEpoch].contains(&refusal), "{refusal:?}");
        refusal == FencedLeaderEpoch
    });
    let new = partition(client).leader_epoch;
    assert!(new > old);
    assert_eq!(end_of(client, old, new), Ok(1));
    assert!(end_of(client, new, new).unwrap() >= 3);
    assert_eq!(fetch(client, 1, new + 1), Err(UnknownLeaderEpoch));
    assert_eq!(retry(|| fetch(client, 1, new)), new);
}

#[test]
fn without_unclean_failovers_a_topic_has_no_epoch() {
    let site = Site::standalone(&[]);
    let client = &mut site.client();
    retry(|| client.create("t", 1, &[]));
    retry(|| client.produce("t", 0, plain(&[record(0)])));
    assert_eq!((partition(client).leader_epoch, fetch(client, 0, 5)), (-1, Ok(-1)));
}

#[test]
#[ignore = "needs Kafka's clients"]
fn java_and_librdkafka_read_the_records_that_have_replaced_others() {
    let mut site = Diverged::start();
    let server = site.proxy.to_string();
    let mut with_java = java(site.data.path(), "connectors/target/kafka");
    with_java.args([
        "org.apache.kafka.tools.consumer.ConsoleConsumer",
        "--bootstrap-server",
        &server,
    ]);
    with_java.args("--topic t --partition 0 --offset earliest".split(' '));
    let mut with_python =
        std::process::Command::new(path("connectors/target/kafka-python/bin/python"));
    with_python.arg(path("connectors/kafka-clients/print_values.py")).args([&server, "t"]);
    let consumers = [with_java, with_python].map(|command| Process::start(command).unwrap());

    let expect = |value: &str| {
        for consumer in &consumers {
            consumer.line_within(2 * PATIENCE, |line| (line == value).then_some(())).unwrap();
        }
    };
    expect("lost");
    site.fail_over();
    expect("new");
}
