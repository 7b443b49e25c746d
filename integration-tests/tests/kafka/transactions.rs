//! Transactions on one server.

mod changes;
mod faults;
mod losses;
pub(crate) mod producer;
mod storage;

use std::net::SocketAddr;

use integration_tests::cluster::wait_until;
use integration_tests::demo::master_address_of;
use integration_tests::shell::{Shell, printed};
use integration_tests::wire::Wire;
use kafka_protocol::error::ResponseError::*;
use protocol::header::pull::PullMessage;
use protocol::kafka::batch::{self, Record};
use protocol::kafka::codec::Codec;
use protocol::kafka::producer_state::FirstPiece;
use protocol::properties;
use protocol::record::Record as Stored;

use crate::access::{secured, signed_in};
use crate::client::{Answer, numbered, plain, record, retry};
use crate::groups::{Member, OUTSIDER};
use crate::setup::Site;
use producer::{Producer, sized};

/// Creates `t` with two partitions, and starts the producer `p`.
fn begin(site: &Site) -> Producer {
    retry(|| site.client().create("t", 2, &[]));
    Producer::start(site.client(), "p")
}

/// The number of a producer's pieces for partition 0 of `t` that are still staged in a cluster.
fn staged(site: &Site, producer: &Producer) -> usize {
    let on = |number| staged_on(site.shell.nameserver, &format!("broker-{number}"), producer);
    (0..site.brokers.len()).map(on).sum()
}

fn staged_on(nameserver: SocketAddr, group: &str, producer: &Producer) -> usize {
    let mut wire = Wire::connect(master_address_of(nameserver, group).unwrap()).unwrap();
    let state_key = format!("{}/t/0", producer.id.0);
    let prefix = format!("{state_key}/");
    let topics = ["KAFKA_STAGED", "KAFKA_PRODUCERS"].map(|kind| format!("{kind}_{group}"));
    let mut count = 0;
    for (topic, queue_id) in topics.iter().flat_map(|topic| (0..8).map(move |id| (topic, id))) {
        let mut offset = 0;
        loop {
            let pull = PullMessage::everything("readers", topic, queue_id, offset, 1000);
            let reply = wire.call(integration_tests::ask::request(&pull)).unwrap();
            let mut records = &reply.body[..];
            while let Ok((record, size)) = Stored::decode(records) {
                let key = properties::get_str(record.properties, "KEYS").unwrap();
                count += usize::from(key.starts_with(&prefix) && !record.is_tombstone());
                count += usize::from(key == state_key && FirstPiece::of(record.body).is_some());
                records = &records[size..];
            }

            let next = reply.fields.get("nextBeginOffset").map(|next| next.parse().unwrap());
            match next.filter(|next| *next > offset) {
                Some(next) => offset = next,
                None => break,
            }
        }
    }
    count
}

#[test]
fn only_committed_records_and_offsets_appear_in_every_version_and_for_both_protocols() {
    let site = Site::standalone(&[]);
    let mut reader = begin(&site).client;
    let mut expected = Vec::<String>::new();
    for version in 0..5 {
        let mut client = site.client();
        client.version = version;
        let mut producer = Producer::start(client, "p");
        let at = i64::from(version);
        for commits in [false, true] {
            let value = format!("{commits}{version}");
            assert_eq!([0, 1].map(|it| producer.send("t", it, &value)), [at; 2]);
            producer.offset("t", at);
            assert_eq!(reader.stable_offset("t"), Err(UnstableOffsetCommit));
            assert_eq!(reader.values("t", 0), expected);
            assert_eq!(
                [commits, commits, !commits].map(|it| producer.end(it)),
                [Ok(()), Ok(()), Err(InvalidTxnState)]
            );
            expected.extend(commits.then_some(value));
            assert_eq!(reader.stable_offset("t"), Ok(at - i64::from(!commits)));
            (0..2).for_each(|it| assert_eq!(reader.values("t", it), expected));
        }
    }
    assert_eq!(reader.committed(None).unwrap(), "4note");
    let read = site.shell.ok("sub t --since start --no-follow", "");
    assert!(expected.iter().all(|it| read.contains(it)) && !read.contains("false"), "{read}");
}

#[test]
fn batches_of_any_size_and_number_are_committed_once_and_unchanged() {
    let site = Site::standalone(&[]);
    let mut producer = begin(&site);
    let mut expected = Vec::new();
    let small = Vec::from_iter((0..300).map(|it| (vec![record(it)], Codec::None)));
    let large = Codec::ALL.map(|it| (vec![sized(0, 4 << 20), sized(1, 1 << 20)], it));
    for batches in [&small[..], &large[..], &small[..2]] {
        producer.add("t", 0).unwrap();
        for (records, codec) in batches {
            let batch = batch::encode(records, *codec).unwrap();
            let before = producer.sequences.clone();
            for _ in 0..2 {
                producer.sequences.clone_from(&before);
                assert_eq!(producer.produce("t", 0, &batch), Ok(expected.len() as i64));
            }
            expected.extend(records.clone());
        }
        assert_eq!(producer.produce("t", 0, &plain(&[sized(0, 5 << 20)])), Err(MessageTooLarge));
        producer.end(true).unwrap();
    }
    let expected = Vec::from_iter((0..).zip(expected).map(|(offset, it)| Record { offset, ..it }));
    assert!(producer.client.read("t", 0, 0) == Ok(expected));
}

#[test]
fn a_new_producer_and_a_timeout_abort_the_transaction_and_fence_its_producer() {
    let site = Site::standalone(&[]);
    let batch = plain(&[record("late")]);
    let mut old = begin(&site);
    assert_eq!((old.id.1, old.produce("t", 0, &batch)), (0, Err(InvalidTxnState)));
    old.send("t", 0, "fenced");
    assert_eq!(old.client.produce("t", 0, numbered(old.id.0, 1)), Err(InvalidTxnState));
    let mut new = Producer::start(site.client(), "p");
    assert_eq!([old.end(true), old.add("t", 0), old.init(1).map(drop)], [Err(ProducerFenced); 3]);
    assert_eq!(old.produce("t", 0, &batch), Err(InvalidProducerEpoch));
    assert_eq!([0, 3_600_001].map(|it| new.init(it)), [Err(InvalidTransactionTimeout); 2]);
    new.init(1).unwrap();
    new.add("t", 0).unwrap();
    wait_until("the abort", || new.state().unwrap() == "CompleteAbort");
    assert_eq!(new.end(true), Err(ProducerFenced));
    new.init(600_000).unwrap();
    new.send("t", 0, "kept");
    Producer::resume(site.client(), "p", new.id).end(true).unwrap();
    assert_eq!(new.produce("t", 0, &batch), Err(InvalidTxnState));
    assert_eq!(new.client.values("t", 0), ["kept"]);
    let mut unknown = Producer::resume(site.client(), "q", new.id);
    assert_eq!(
        (unknown.end(true), unknown.state()),
        (Err(InvalidProducerIdMapping), Err(TransactionalIdNotFound))
    );
    unknown.name = "q".repeat(1025);
    assert_eq!(unknown.init(1), Err(InvalidRequest));
}

#[test]
fn a_stale_member_cannot_add_offsets_and_the_end_of_a_changelog_waits_for_those_added() {
    let site = Site::standalone(&[]);
    let mut producer = begin(&site);
    let mut reader = site.client();
    reader.create("log", 1, &[("cleanup.policy", "compact")]).unwrap();
    let member = retry(|| reader.join(""));
    producer.send("log", 0, 1);
    assert_eq!(producer.offset_as(&Member(member.0.clone(), 0), "t", 1), Err(IllegalGeneration));
    assert_eq!(producer.offset_as(&Member("gone".into(), 1), "t", 1), Err(UnknownMemberId));
    assert_eq!(reader.offset("log", 0, -1), Ok(0));
    producer.offset_as(&member, "t", 1).unwrap();
    reader.create("join-changelog", 1, &[]).unwrap();
    producer.send("join-changelog", 0, 1);
    let ends = [(reader, "log"), (site.client(), "join-changelog")]
        .map(|(mut it, topic)| std::thread::spawn(move || retry(|| it.offset(topic, 0, -1))));
    assert_eq!(producer.client.producers("log"), Ok(vec![producer.id.0]));
    assert_eq!(producer.client.transactions("Ongoing"), ["p"]);
    assert!(site.shell.ok("message transaction list -t log", "").contains("Ongoing"));
    assert!(site.shell.ok("message transaction list -t t g", "").contains("Ongoing"));
    producer.end(true).unwrap();
    assert_eq!(
        (ends.map(|it| it.join().unwrap()), producer.client.producers("log")),
        ([1, 1], Ok(vec![]))
    );
}

#[test]
fn every_request_needs_its_permission_and_an_open_transaction_belongs_to_its_user() {
    type Call = fn(&mut Producer) -> Answer<()>;
    let table: [(&str, Call); 5] = [
        ("Pub", |it| it.add("t", 0)),
        ("Pub", |it| it.produce("t", 0, &plain(&[record("private")])).map(drop)),
        ("Sub", |it| it.offset_as(OUTSIDER, "t", 1)),
        ("", |it| it.offset_as(OUTSIDER, "other", 1)),
        ("Pub Sub Get", |it| it.client.producers("t").map(drop)),
    ];
    let site = secured(&[("brokerName", "broker-a")]);
    retry(|| signed_in(&site, "root").create("t", 1, &[]));
    let mut first = Producer::start(signed_in(&site, "root"), "first");
    first.send("t", 0, "private");
    for name in ["Pub", "Sub", "Get", "Update"] {
        site.shell.ok(&format!("user create {name}"), "secret");
        site.shell.ok(
            &format!(
                "user allow {name} Topic:t Topic:KAFKA* Group:g Cluster:DefaultCluster --actions {name}"
            ),
            "",
        );
        let mut it = Producer::resume(signed_in(&site, name), name, (-1, -1));
        let denial =
            (!["Pub", "Sub"].contains(&name)).then_some(TransactionalIdAuthorizationFailed);
        assert_eq!(it.init(600_000).err(), denial);
        for (row, (actions, call)) in table.into_iter().enumerate() {
            match (call(&mut it), actions.contains(name)) {
                (Ok(()), true)
                | (Err(TopicAuthorizationFailed | GroupAuthorizationFailed), false) => {}
                (other, _) => panic!("row {row}, {name}: {other:?}"),
            }
        }
        (it.name, it.id) = (first.name.clone(), first.id);
        assert_eq!(
            [it.end(false), it.init(1).map(drop)],
            [Err(TransactionalIdAuthorizationFailed); 2]
        );
        let sees = [it.state().is_ok(), it.client.transactions("Ongoing").contains(&first.name)];
        assert_eq!(sees, [name == "Get"; 2]);
    }
    let line = |topic| format!("sub {topic}_broker-a --since start --no-follow");
    assert!(printed(&site.shell.run(&line("KAFKA_PRODUCERS"), "")).contains("private"));
    let shell = |name| Shell { user: Some((name, "secret")), ..site.shell };
    for topic in ["KAFKA_STAGED", "KAFKA_PRODUCERS"] {
        shell("Sub").fails(&line(topic), "", &["only a super user"]);
    }
    shell("Pub").fails("pub KAFKA_COORDINATOR -k key", "forged", &["only a super user"]);
}

#[test]
fn only_a_user_who_may_write_takes_over_an_id_between_its_transactions() {
    let site = secured(&[]);
    retry(|| signed_in(&site, "root").create("t", 1, &[]));
    let create = |name: &str, policy: &str| {
        site.shell.ok(&format!("user create {name}"), "secret");
        site.shell.ok(&format!("user allow {name} {policy}"), "");
        Producer::resume(signed_in(&site, name), "p", (-1, -1))
    };
    let mut former = create("former", "Topic:t --actions Pub");
    former.init(600_000).unwrap();
    former.send("t", 0, "first");
    former.end(true).unwrap();

    let mut readers = [
        create("reader", "Topic:t Group:g --actions Sub"),
        create("member", "Group:* --actions All"),
        create("remote", "Topic:t --actions Pub --source-ip 192.0.2.1"),
    ];
    for reader in &mut readers {
        assert_eq!(reader.init(600_000), Err(TransactionalIdAuthorizationFailed));
    }
    let mut next = create("next", "Topic:t* --actions Pub");
    assert_eq!(former.send("t", 0, "second"), 1);
    assert_eq!(next.init(600_000), Err(TransactionalIdAuthorizationFailed));
    former.end(true).unwrap();

    // Flink repeats the last commit when it starts from a savepoint.
    assert_eq!(Producer::resume(signed_in(&site, "next"), "p", former.id).end(true), Ok(()));
    assert_eq!(next.init(600_000), Ok(1));
    assert_eq!(former.add("t", 0), Err(ProducerFenced));
    assert_eq!(next.send("t", 0, "third"), 2);
    former.id = (-1, -1);
    assert_eq!(former.init(600_000), Err(TransactionalIdAuthorizationFailed));
    assert_eq!(next.end(true), Ok(()));
}

#[test]
fn the_quota_of_a_topic_delays_a_commit() {
    let site = Site::standalone(&[("quotas", "Topic:t messages=50")]);
    let mut producer = begin(&site);
    (0..130).for_each(|it| assert_eq!(producer.send("t", 0, it), it));
    producer.end(true).unwrap();
    assert_eq!(producer.client.offset("t", 0, -1), Ok(130));
}
