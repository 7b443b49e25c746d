//! The settings of topics that promise safety: retention, replicas and sizes.

use integration_tests::cluster::{self, Process, wait_until};
use integration_tests::demo::master_address_of;
use integration_tests::image::freeze;
use integration_tests::shell::broker_groups;
use integration_tests::wire::Wire;
use kafka_protocol::error::ResponseError::*;
use protocol::frame::Command;
use protocol::header::send::Send;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;

use crate::client::{Client, numbered, patched, plain, produce_request, record, retry, text};
use crate::setup::Site;
use crate::transactions::producer::Producer;

const TWO_COPIES: &[(&str, &str)] = &[("min.insync.replicas", "2")];

fn settings<const N: usize>(client: &mut Client, topic: &str, keys: [&str; N]) -> [String; N] {
    keys.map(|key| retry(|| client.setting(2, topic, key)))
}

/// Sends a message with RocketMQ's protocol, as a producer that does not ask to wait for replicas.
fn send(site: &Site, topic: &str, bytes: usize) -> Option<ReplyCode> {
    let master = master_address_of(site.shell.nameserver, "broker-0").unwrap();
    let header = Send { properties: Some("WAIT\u{1}false"), ..Send::plain("p", topic, 0) };
    let request = Command::request(RequestCode::SendMessage.to_wire(), &header);
    let reply = Wire::connect(master).unwrap().call(request.with_body(vec![b'x'; bytes])).unwrap();
    ReplyCode::from_wire(reply.code)
}

fn start_slave(site: &Site) -> Process {
    let settings =
        [("brokerName", "broker-0"), ("brokerRole", "SLAVE"), ("brokerId", "1"), ("httpPort", "0")];
    let nameserver = site.shell.nameserver.to_string();
    cluster::broker(&site.data.path().join("slave"), &nameserver, &settings).unwrap().0
}

/// An `ASYNC_MASTER` with one slave, and the topic `t`, which demands both.
fn with_slave() -> (Site, Process) {
    let site = Site::cluster(1, 1);
    let slave = start_slave(&site);
    let mut client = site.client();
    wait_until("the slave", || {
        client.setting(4, "1", "default.replication.factor") == Ok("2".into())
    });
    assert_eq!(retry(|| client.create_replicated("t", 1, 2, TWO_COPIES)), 2);
    (site, slave)
}

#[test]
fn the_retention_is_the_same_for_kafka_clients_and_the_command_line() {
    let site = Site::cluster(2, 1);
    let mut client = site.client();
    let keys = ["retention.ms", "retention.bytes"];
    site.shell.ok("topic create t --queues 1", "");
    wait_until("both groups", || client.leaders("t") == Ok(vec![true; 2]));
    assert_eq!(settings(&mut client, "t", keys), ["259200000", "-1"]);

    retry(|| client.set("t", "retention.ms", "604800000"));
    retry(|| client.set("t", "retention.bytes", "1000000"));
    let groups = broker_groups(&site.shell.json("topic show t"));
    assert_eq!(groups.len(), 2);
    for group in groups {
        let attributes = &group["attributes"];
        assert_eq!(keys.map(|key| attributes[key].clone()), ["604800000", "1000000"]);
    }

    site.shell.ok("topic update t --attribute reserve.time=2 --yes", "");
    retry(|| client.set("t", "segment.ms", "5"));
    assert_eq!(settings(&mut client, "t", keys), ["7200000", "1000000"]);
    retry(|| client.reset_settings("t"));
    assert_eq!(settings(&mut client, "t", keys), ["259200000", "-1"]);

    let compacted =
        [("cleanup.policy", "compact"), ("retention.ms", "5"), ("retention.bytes", "5")];
    retry(|| client.create("keys", 1, &compacted));
    assert_eq!(settings(&mut client, "keys", keys), ["5", "5"]);
    retry(|| client.set("keys", "cleanup.policy", "compact,delete"));
    assert_eq!(settings(&mut client, "keys", keys), ["5", "5"]);
}

#[test]
fn producers_and_transactions_outlive_their_expired_records() {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    retry(|| client.create("t", 1, &[("retention.ms", "1")]));
    let id = client.producer_id().unwrap();
    let mut producer = Producer::start(site.client(), "p");
    producer.send("t", 0, "staged");
    assert_eq!([0, 1].map(|number| client.produce("t", 0, numbered(id, number))), [Ok(0), Ok(1)]);

    wait_until("the expiry", || client.offset("t", 0, -2) == Ok(2));
    assert_eq!(client.read("t", 0, 1), Err(OffsetOutOfRange));

    client.set("t", "retention.ms", "604800000").unwrap();
    assert_eq!([0, 2].map(|number| client.produce("t", 0, numbered(id, number))), [Ok(0), Ok(2)]);
    producer.end(true).unwrap();
    let values = client.read("t", 0, 2).unwrap().into_iter().map(|record| record.value.unwrap());
    assert_eq!(Vec::from_iter(values), ["2", "staged"]);
}

#[test]
fn a_single_server_accepts_the_usual_definitions_and_reports_what_it_does() {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    let definition = [
        ("min.insync.replicas", "2"),
        ("max.message.bytes", "16777216"),
        ("unclean.leader.election.enable", "true"),
        ("flush.ms", "1000"),
        ("message.format.version", "2.8-IV1"),
    ];
    assert_eq!(retry(|| client.create_replicated("t", 1, 3, &definition)), 1);
    assert_eq!(
        settings(&mut client, "t", definition.map(|(key, _)| key)),
        ["1", "16777216", "true", "1000", "2.8-IV1"]
    );
    assert_eq!(client.produce("t", 0, plain(&[record(1)])), Ok(0));
}

#[test]
fn several_groups_without_slaves_refuse_to_promise_replicas() {
    let site = Site::cluster(2, 1);
    let mut client = site.client();
    retry(|| client.create("t", 1, &[]));
    assert_eq!(client.create_replicated("new", 1, 2, &[]), Err(InvalidReplicationFactor));
    assert_eq!(client.create("new", 1, TWO_COPIES), Err(InvalidConfig));
    assert_eq!(client.set("t", "min.insync.replicas", "2"), Err(InvalidConfig));
    assert_eq!(client.create_replicated("t", 1, 2, TWO_COPIES), Err(TopicAlreadyExists));
}

#[test]
fn a_topic_refuses_sends_of_both_protocols_while_a_replica_is_down() {
    let (site, mut slave) = with_slave();
    let mut client = site.client();
    assert_eq!(client.create_replicated("new", 1, 3, &[]), Err(InvalidReplicationFactor));
    retry(|| client.create("other", 1, &[]));
    let id = retry(|| client.producer_id());
    assert_eq!(retry(|| client.produce("t", 0, numbered(id, 0))), 0);
    let mut producer = Producer::start(site.client(), "p");
    producer.add("t", 0).unwrap();

    slave.kill();
    wait_until("the refusal", || send(&site, "t", 1) == Some(ReplyCode::SystemError));
    let end = client.offset("t", 0, -1);
    for batch in [plain(&[record(1)]), numbered(id, 1)] {
        assert_eq!(client.produce("t", 0, batch), Err(NotEnoughReplicas));
    }
    let staged = produce_request("t", 0, patched(&numbered(producer.id.0, 0), 22, &[0x10]));
    let response = client.ask(9, &staged.with_transactional_id(Some(text("p"))));
    assert_eq!(response.responses[0].partition_responses[0].error_code, NotEnoughReplicas.code());
    assert_eq!(client.offset("t", 0, -1), end);
    assert_eq!(send(&site, "other", 1), Some(ReplyCode::Success));
    assert_eq!(settings(&mut client, "t", ["min.insync.replicas"]), ["2"]);

    let _slave = start_slave(&site);
    assert_eq!(Ok(retry(|| client.produce("t", 0, numbered(id, 1)))), end);
}

#[test]
fn a_record_that_only_the_master_has_is_not_confirmed_even_when_it_is_repeated() {
    let (site, slave) = with_slave();
    let mut client = site.client();
    let id = retry(|| client.producer_id());
    assert_eq!(retry(|| client.produce("t", 0, numbered(id, 0))), 0);

    freeze(&[&slave]).unwrap();
    let mut other = site.client();
    std::thread::scope(|scope| {
        scope.spawn(|| assert!(other.produce("t", 0, plain(&[record("plain")])).is_err()));
        scope.spawn(|| {
            for _ in 0..2 {
                assert!(client.produce("t", 0, numbered(id, 1)).is_err());
            }
        });
        assert_ne!(send(&site, "t", 1), Some(ReplyCode::Success));
    });

    slave.resume().unwrap();
    retry(|| client.produce("t", 0, numbered(id, 1)));
    assert_eq!(client.values("t", 0).iter().filter(|value| *value == "1").count(), 1);
}

#[test]
fn the_size_limit_of_a_topic_applies_to_both_protocols() {
    let site = Site::cluster(1, 1);
    let mut client = site.client();
    retry(|| client.create("t", 1, &[("max.message.bytes", "200")]));
    let large = plain(&[record("x".repeat(201))]);
    assert_eq!(client.produce("t", 0, large.clone()), Err(MessageTooLarge));
    assert_eq!(
        [200, 201].map(|bytes| send(&site, "t", bytes)),
        [Some(ReplyCode::Success), Some(ReplyCode::MessageIllegal)]
    );

    site.shell.ok("topic update t --attribute max.message.bytes= --yes", "");
    assert_eq!(send(&site, "t", 201), Some(ReplyCode::Success));
    wait_until("the new limit", || client.produce("t", 0, large.clone()).is_ok());
}
