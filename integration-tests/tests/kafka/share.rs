//! ShareFetch and ShareAcknowledge: sessions, acknowledgements, locks, dead letters and the start
//! of a group.

mod faults;

use std::ops::Range;
use std::time::Duration;

use integration_tests::cluster::{a_moment, wait_until};
use integration_tests::demo::master_address;
use integration_tests::wire::Wire;
use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::share_fetch_request::ForgottenTopic;
use protocol::frame::Command;
use protocol::header::pop::{PollingInfo, PopMessage};
use protocol::kafka::batch::Record;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::clock;

use crate::access::{secured, signed_in};
use crate::changes::COMPACT;
use crate::client::{Client, answer, plain, record, retry, text};
use crate::decoding::call;
use crate::setup::Site;
use crate::share_member::{ACCEPT, GAP, Member, REJECT, RELEASE, RENEW, deliveries, shown};

const EARLIEST: &str = "--attribute share.auto.offset.reset=earliest";
const SHORT_LOCK: &str = "--attribute share.record.lock.duration.ms=2000";
/// A wait of 30 seconds that ends within this time was woken.
const WOKEN: Duration = Duration::from_secs(15);

fn produce(client: &mut Client, partition: i32, values: Range<i32>) {
    let batch = plain(&Vec::from_iter(values.map(record)));
    retry(|| client.produce("t", partition, batch.clone()));
}

/// A server with the topic `t`, and a member of the group `g`, which has these flags.
fn start(partitions: i32, flags: &str) -> (Site, Member) {
    let site = Site::standalone(&[]);
    retry(|| site.client().create("t", partitions, &[]));
    site.shell.ok(&format!("group create g {flags}"), "");
    let member = join(&site);
    (site, member)
}

/// A member of the group `g`, whose session is open and holds nothing.
fn join(site: &Site) -> Member {
    let mut member = Member { records_max: 0, ..Member::new(site.client(), "g", "t") };
    member.available();
    Member { records_max: 500, ..member }
}

/// Waits until this number of requests of the group `g` wait for queue 0 of `t`.
fn wait_for_waiting(site: &Site, count: i32) {
    let mut wire = Wire::connect(master_address(site.shell.nameserver).unwrap()).unwrap();
    let request = PollingInfo { consumer_group: "g".into(), topic: "t".into(), queue_id: 0 };
    wait_until("waiting fetches", || wire.ask(&request).unwrap().0.polling_num == count);
}

#[test]
fn each_type_of_acknowledgement_decides_about_its_records_alone() {
    let (site, mut member) = start(1, EARLIEST);
    produce(&mut member.client, 0, 0..200);
    assert_eq!(member.available().len(), 200);

    let mixed = (0, 4, vec![ACCEPT, RELEASE, REJECT, GAP, RENEW]);
    let long = [(5, 99, vec![ACCEPT]), (100, 170, vec![RELEASE]), (172, 199, vec![ACCEPT])];
    member.acknowledge(0, [&[mixed], &long[..]].concat()).unwrap();
    let again = member.available();
    let expected = [1].into_iter().chain(100..=170).map(|value| format!("{value}#2"));
    assert_eq!(shown(&again), Vec::from_iter(expected).join(" "));
    assert_eq!(site.shell.read("%DLQ%g"), ["2"]);

    // One record that the member does not hold fails the whole partition.
    assert_eq!(member.acknowledge(0, vec![(3, 4, vec![ACCEPT])]), Err(E::InvalidRecordState));
    let mut other = join(&site);
    assert_eq!(other.acknowledge(0, vec![(4, 4, vec![ACCEPT])]), Err(E::InvalidRecordState));
    member.settle(&again, ACCEPT).unwrap();

    member.epoch = -1;
    member.acknowledge(0, vec![(171, 171, vec![ACCEPT])]).unwrap();
    assert_eq!(shown(&other.available()), "4#2");
}

#[test]
fn a_record_that_fails_each_of_its_batches_takes_no_other_record_to_the_dead_letters() {
    let (site, mut member) = start(2, &format!("{EARLIEST} --retries 4"));
    produce(&mut member.client, 0, 0..20);
    produce(&mut member.client, 1, 20..40);

    let mut accepted = 0;
    let mut failed_batches = Vec::new();
    while accepted < 39 || failed_batches.len() < 5 {
        let batch = member.take(1);
        if batch.iter().any(|delivery| delivery.value() == "10") {
            failed_batches.push(batch.len());
            member.settle(&batch, RELEASE).unwrap();
        } else {
            accepted += batch.len();
            member.settle(&batch, ACCEPT).unwrap();
        }
    }
    assert!(failed_batches[3] <= 8 && failed_batches[4] == 1, "{failed_batches:?}");
    assert!(member.available().is_empty());
    assert_eq!(site.shell.wait_for("%DLQ%g", 1), ["10"]);
}

#[test]
fn malformed_acknowledgements_change_nothing() {
    let (_site, mut member) = start(1, EARLIEST);
    produce(&mut member.client, 0, 0..3);
    let held = member.available();

    for batches in [
        vec![(1, 0, vec![ACCEPT])],
        vec![(-1, 0, vec![ACCEPT])],
        vec![(0, i64::MAX, vec![ACCEPT])],
        vec![(0, 1, vec![ACCEPT]), (1, 2, vec![ACCEPT])],
        vec![(0, 2, vec![ACCEPT, ACCEPT])],
        vec![(0, 0, vec![])],
        vec![(0, 0, vec![ACCEPT]), (1, 1, vec![5])],
    ] {
        assert_eq!(member.acknowledge(0, batches.clone()), Err(E::InvalidRequest), "{batches:?}");
    }
    let old_version = member.acknowledgement(0, vec![(0, 0, vec![RENEW])]);
    let response = member.client.call(1, &old_version);
    assert_eq!(response.responses[0].partitions[0].error_code, E::InvalidRequest.code());

    let all = vec![(0, i64::MAX - 1, vec![ACCEPT])];
    assert_eq!(member.acknowledge(0, all), Err(E::InvalidRecordState));
    member.settle(&held, ACCEPT).unwrap();
}

#[test]
fn a_session_counts_its_epochs_and_remembers_its_partitions() {
    let (site, mut member) = start(2, EARLIEST);
    produce(&mut member.client, 0, 0..1);
    let held = member.available();
    let error = |member: &mut Member, epoch, accepted: &[_]| {
        let request = member.request(Duration::ZERO, accepted).with_share_session_epoch(epoch);
        member.epoch -= 1;
        answer(member.client.call(1, &request).error_code, ())
    };

    assert_eq!(error(&mut member, 7, &[]), Err(E::InvalidShareSessionEpoch));
    assert_eq!(error(&mut member, 0, &held), Err(E::InvalidRequest));
    let mut stranger = Member::new(site.client(), "g", "t");
    assert_eq!(error(&mut stranger, 2, &[]), Err(E::ShareSessionNotFound));
    assert_eq!(stranger.settle(&held, ACCEPT), Err(E::InvalidShareSessionEpoch));

    // The fetch that forgets a partition can still acknowledge its records.
    produce(&mut member.client, 0, 1..2);
    produce(&mut member.client, 1, 2..3);
    let forgotten = ForgottenTopic::default().with_topic_id(member.topic.topic_id);
    let request = member.request(Duration::ZERO, &held);
    let request = request.with_forgotten_topics_data(vec![forgotten.with_partitions(vec![0])]);
    let response = member.client.call(1, &request);
    assert_eq!(shown(&deliveries(&response).unwrap()), "2#1");
    assert_eq!(response.responses[0].partitions[0].acknowledge_error_code, 0);
    assert_eq!(response.acquisition_lock_timeout_ms, 30_000);

    produce(&mut member.client, 1, 3..4);
    member.topic.partitions.clear();
    assert_eq!(shown(&member.available()), "3#1");

    // The end of the connection releases the records at once.
    let mut other = join(&site);
    let started = clock::instant();
    drop(member);
    let mut rest = other.take(3);
    rest.sort_by_key(|delivery| delivery.value());
    assert_eq!(shown(&rest), "1#1 2#2 3#2");
    assert!(started.elapsed() < WOKEN);

    for number in 1..=16 {
        let request = other.request(Duration::ZERO, &[]).with_share_session_epoch(0);
        let request = request.with_member_id(Some(text(&number.to_string())));
        let expected = if number < 16 { 0 } else { E::ShareSessionLimitReached.code() };
        assert_eq!(other.client.call(1, &request).error_code, expected);
    }
}

#[test]
fn a_fetch_takes_exactly_its_limit_from_all_partitions() {
    let (_site, mut member) = start(4, EARLIEST);
    for partition in 0..4 {
        produce(&mut member.client, partition, 300 * partition..300 * (partition + 1));
    }

    let mut last = Vec::new();
    let mut values = Vec::new();
    for expected in [500, 500, 200, 0] {
        let request = member.request(Duration::ZERO, &last);
        last = deliveries(&member.client.call(1, &request)).unwrap();
        assert_eq!(last.len(), expected);
        values.extend(last.iter().map(|delivery| delivery.value().parse::<i32>().unwrap()));
    }
    values.sort_unstable();
    assert_eq!(values, Vec::from_iter(0..1200));

    produce(&mut member.client, 0, 0..2);
    let request = member.request(Duration::ZERO, &[]).with_max_bytes(1);
    assert_eq!(shown(&deliveries(&member.client.call(1, &request)).unwrap()), "0#1");
}

#[test]
fn a_lock_expires_unless_it_is_renewed() {
    let (site, mut member) = start(1, &format!("{EARLIEST} {SHORT_LOCK}"));
    let mut other = join(&site);
    produce(&mut member.client, 0, 0..2);
    let held = member.available();

    let started = clock::instant();
    other.begin_waiting();
    let expired = std::thread::scope(|scope| {
        let waiting = scope.spawn(|| other.arrived());
        while !waiting.is_finished() {
            member.settle(&held[1..], RENEW).unwrap();
            a_moment();
        }
        waiting.join().unwrap()
    });
    assert_eq!(shown(&expired), "0#2");
    assert!(started.elapsed() < WOKEN);

    assert_eq!(member.settle(&held[..1], REJECT), Err(E::InvalidRecordState));
    member.settle(&held[1..], ACCEPT).unwrap();
    other.settle(&expired, ACCEPT).unwrap();
    assert_eq!(member.fetch(Duration::from_secs(3)), Ok(Vec::new()));
}

#[test]
fn arrivals_releases_and_delayed_messages_wake_the_waiting_members() {
    let (site, first) = start(2, EARLIEST);
    let mut producer = site.client();
    let mut members = [first, join(&site), join(&site)];
    let started = clock::instant();

    for member in &mut members {
        member.records_max = 1;
        member.begin_waiting();
    }
    wait_for_waiting(&site, 3);
    produce(&mut producer, 0, 0..3);
    let held = members.each_mut().map(Member::arrived);
    assert_eq!(held.each_ref().map(Vec::len), [1, 1, 1]);

    let [mut releasing, mut waiting, mut leaving] = members;
    waiting.begin_waiting();
    wait_for_waiting(&site, 1);
    releasing.settle(&held[0], RELEASE).unwrap();
    assert_eq!(shown(&waiting.arrived()), format!("{}#2", held[0][0].value()));

    // The fetch of a member that has left still waits at the broker, and uses up no delivery.
    leaving.settle(&held[2], ACCEPT).unwrap();
    leaving.begin_waiting();
    wait_for_waiting(&site, 1);
    drop(leaving);
    waiting.begin_waiting();
    wait_for_waiting(&site, 2);
    let published = clock::instant();
    site.shell.ok("pub t later --delay 2s", "");
    assert_eq!(shown(&waiting.arrived()), "later#1");
    assert!(published.elapsed() >= Duration::from_secs(1));
    assert!(started.elapsed() < Duration::from_secs(28));
}

#[test]
fn many_members_with_many_partitions_leave_room_for_the_waiting_pops_of_other_groups() {
    // The product of both numbers exceeds the broker's limit of waiting pops.
    let (site, mut first) = start(1000, EARLIEST);
    assert_eq!(first.available(), []);
    let mut members = Vec::from_iter((0..101).map(|_| join(&site)));
    members.iter_mut().for_each(Member::begin_waiting);
    wait_for_waiting(&site, 101);

    let mut wire = Wire::connect(master_address(site.shell.nameserver).unwrap()).unwrap();
    let pop = PopMessage { poll_time: 300, ..PopMessage::plain("other", "t") };
    let reply = wire.call(Command::request(RequestCode::PopMessage.to_wire(), &pop)).unwrap();
    assert_eq!(reply.code, ReplyCode::PollingTimeout.to_wire());

    // The last partition still wakes a member.
    produce(&mut first.client, 999, 0..1);
    wait_for_waiting(&site, 100);
}

#[test]
fn rejected_and_exhausted_records_are_dead_letters_that_can_be_redriven() {
    let site = Site::standalone(&[]);
    retry(|| site.client().create("t", 2, &[]));
    let mut member = Member::new(site.client(), "g", "t");
    assert_eq!(member.available(), []);

    let headers = vec![("h".into(), Some("1".into()))];
    let sent =
        ["rejected", "released"].map(|value| Record { headers: headers.clone(), ..record(value) });
    member.client.produce("t", 1, plain(&sent)).unwrap();
    let mut held = member.take(2);
    member.settle(&[held.remove(0)], REJECT).unwrap();
    for number in 2..=5 {
        member.settle(&held, RELEASE).unwrap();
        held = member.available();
        assert_eq!(shown(&held), format!("released#{number}"));
    }
    member.settle(&held, RELEASE).unwrap();
    assert_eq!(member.available(), []);
    assert_eq!(site.shell.wait_for("%DLQ%g", 2), ["rejected", "released"]);

    // Another group of the topic gets no copy.
    let mut other = Member::new(site.client(), "other", "t");
    assert_eq!(other.available(), []);
    member.begin_waiting();
    site.shell.ok("dead redrive --group g --yes", "");
    let redriven = member.arrived();
    assert_eq!(shown(&redriven), "rejected#1 released#1");
    for (delivery, sent) in redriven.iter().zip(&sent) {
        assert!(delivery.record.offset >= 1 << 62);
        let mut record = Record { offset: 0, ..delivery.record.clone() };
        assert_eq!(record.headers.pop().unwrap().0, "REDRIVEN_FROM");
        assert_eq!(record, *sent);
    }
    assert_eq!(other.available(), []);

    member.settle(&redriven[..1], ACCEPT).unwrap();
    member.settle(&redriven[1..], RELEASE).unwrap();
    produce(&mut member.client, 0, 0..1);
    let mixed = member.available();
    assert_eq!(shown(&mixed), "0#1 released#2");
    assert_eq!(mixed[1].record.offset, redriven[1].record.offset);
    member.settle(&mixed[1..], REJECT).unwrap();
    assert_eq!(site.shell.read("%DLQ%g"), ["rejected", "released", "released"]);
}

#[test]
fn a_message_is_traced_through_its_attempts() {
    let (site, mut member) = start(1, EARLIEST);
    let sent = site.shell.json("pub t x");
    let path = format!("topics/t/messages/{}/trace", sent[0]["id"].as_str().unwrap());
    let trace = || {
        let consumer = call(&site, &path, None)["consumers"][0].take();
        format!("{} {}", consumer["state"].as_str().unwrap(), consumer["attempts"])
    };

    for (expected, kind) in [("inFlight 1", RELEASE), ("retrying 2", REJECT)] {
        let held = member.available();
        assert_eq!(trace(), expected);
        member.settle(&held, kind).unwrap();
    }
    assert_eq!(trace(), "dead 2");

    site.shell.ok("dead redrive --group g --yes", "");
    let held = member.take(1);
    member.settle(&held, ACCEPT).unwrap();
    wait_until("the last attempt", || trace().starts_with("consumed"));
}

#[test]
fn a_new_group_starts_where_its_setting_says_and_misses_no_later_partition() {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    retry(|| client.create("t", 1, &[]));
    produce(&mut client, 0, 0..1);
    let before = clock::instant();
    for (group, start) in
        [("all", "earliest"), ("hour", "by_duration:PT1H"), ("second", "by_duration:PT1S")]
    {
        site.shell
            .ok(&format!("group create {group} --attribute share.auto.offset.reset={start}"), "");
    }
    wait_until("an old record", || before.elapsed() > Duration::from_millis(1100));

    for (group, expected) in [("all", "0#1"), ("hour", "0#1"), ("second", ""), ("g", "")] {
        assert_eq!(shown(&Member::new(site.client(), group, "t").available()), expected, "{group}");
    }

    client.grow("t", 2).unwrap();
    produce(&mut client, 0, 1..2);
    produce(&mut client, 1, 2..3);
    assert_eq!(shown(&Member::new(site.client(), "g", "t").available()), "1#1 2#1");
}

#[test]
fn a_compacted_topic_gives_the_same_records_as_to_a_fetch() {
    let site = Site::standalone(&[]);
    let mut client = site.client();
    site.shell.ok(&format!("group create g {EARLIEST}"), "");
    let keyed = |key: &'static str, value| Record { key: Some(key.into()), ..record(value) };
    let deletion = Record { value: None, ..keyed("c", 0) };
    let batch = plain(&[keyed("a", 0), keyed("b", 1), keyed("b", 2), keyed("c", 3), deletion]);

    retry(|| client.create("t", 1, COMPACT));
    site.shell.ok("topic create gaps --queues 1 --attribute cleanup.policy=COMPACTION", "");
    for topic in ["t", "gaps"] {
        retry(|| client.produce(topic, 0, batch.clone()));
        let mut member = Member::new(site.client(), "g", topic);
        let held = member.available();
        let records = Vec::from_iter(held.iter().map(|delivery| delivery.record.clone()));
        assert_eq!(Ok(records), client.read(topic, 0, 0), "{topic}");

        member.settle(&held, RELEASE).unwrap();
        let again = member.available();
        assert_eq!(again.len(), held.len(), "{topic}");
        member.settle(&again, ACCEPT).unwrap();
    }
}

#[test]
fn a_paused_group_gets_nothing_and_a_reset_or_a_deletion_ends_its_locks() {
    let (site, mut member) = start(1, EARLIEST);
    produce(&mut member.client, 0, 0..2);
    member.records_max = 1;
    let held = member.available();

    site.shell.ok("group update g --enabled false --yes", "");
    member.settle(&held, ACCEPT).unwrap();
    assert_eq!(member.fetch(Duration::from_millis(200)), Ok(Vec::new()));
    site.shell.ok("group update g --enabled true --yes", "");
    let held = member.available();
    assert_eq!(shown(&held), "1#1");

    site.shell.ok("group reset g --topic t --to start --yes", "");
    assert_eq!(member.settle(&held, ACCEPT), Err(E::InvalidRecordState));
    let held = member.take(1);
    assert_eq!(shown(&held), "0#1");

    member.client.delete("t").unwrap();
    member.client.create("t", 1, &[]).unwrap();
    produce(&mut member.client, 0, 0..1);
    assert_eq!(member.settle(&held, ACCEPT), Err(E::InvalidRecordState));
    assert_eq!(member.fetch(Duration::ZERO), Err(E::UnknownTopicId));
}

#[test]
fn a_member_needs_the_permission_for_its_group_and_for_its_topic() {
    let site = secured(&[]);
    let mut root = signed_in(&site, "root");
    retry(|| root.create("t", 1, &[]));
    produce(&mut root, 0, 0..1);
    for line in [
        &format!("group create g {EARLIEST}"),
        "user create ann",
        "user allow ann Topic:t --actions Get",
    ] {
        site.shell.ok(line, "secret");
    }

    let mut member = Member::new(signed_in(&site, "ann"), "g", "t");
    assert_eq!(member.fetch(Duration::ZERO), Err(E::GroupAuthorizationFailed));
    site.shell.ok("user allow ann Group:g --actions Sub", "");
    assert_eq!(member.fetch(Duration::ZERO), Err(E::TopicAuthorizationFailed));
    site.shell.ok("user allow ann Topic:t --actions Sub", "");
    let held = member.available();
    assert_eq!(shown(&held), "0#1");

    site.shell.ok("user deny ann Topic:t --actions Sub", "");
    assert_eq!(member.settle(&held, REJECT), Err(E::TopicAuthorizationFailed));

    // The dead letters of a denied topic are denied too, and stay available to others.
    drop(member);
    let mut member = Member::new(root, "g", "t");
    let held = member.take(1);
    member.settle(&held, REJECT).unwrap();
    site.shell.ok(&format!("group create h {EARLIEST}"), "");
    site.shell.ok("user allow ann Topic:* Group:h --actions Sub", "");
    let mut denied = Member::new(signed_in(&site, "ann"), "h", ".DLQ.g");
    assert_eq!(denied.fetch(Duration::ZERO), Err(E::TopicAuthorizationFailed));
    assert_eq!(Member::new(member.client, "h", ".DLQ.g").take(1)[0].value(), "0");
}
