//! The commands, routes, metrics and diagnoses that show and steer both kinds of group.

use integration_tests::cluster::wait_until;
use integration_tests::scrape;
use integration_tests::shell::printed;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, DescribeGroupsRequest, ShareGroupDescribeRequest,
};
use serde_json::{Value, json};

use super::{
    CONSUMER_GROUP, SHARE_GROUP, TOPIC, acquire, coded, consume_partly, fill, join, settle_all,
    shown,
};
use crate::access::{secured, signed_in};
use crate::client::{plain, record, retry, text};
use crate::decoding::call;
use crate::readers::{GroupReader, Protocol};
use crate::setup::Site;
use crate::share_member::ACCEPT;

fn detail(site: &Site, group: &str) -> Value {
    call(site, &format!("groups/{group}"), None)
}

/// Waits until these fields of a group's details have these values.
#[track_caller]
fn wait_for_fields(site: &Site, group: &str, expected: &Value) {
    wait_until(&expected.to_string(), || {
        let found = detail(site, group);
        expected.as_object().unwrap().iter().all(|(name, value)| found[name] == *value)
    });
}

#[test]
fn both_kinds_show_their_type_members_and_lag_without_a_false_alarm() {
    let site = Site::standalone(&[]);
    fill(&site);
    let (_worker, _) = consume_partly(&site);
    let mut consumer = join(&site, Protocol::Consumer);
    consumer.commit(0, 2).unwrap();

    let share =
        json!({"kafkaType": "share", "members": 1, "lag": 2, "inFlight": 2, "deadLetters": 1});
    wait_for_fields(&site, SHARE_GROUP, &share);
    wait_for_fields(
        &site,
        CONSUMER_GROUP,
        &json!({"kafkaType": "consumer", "members": 1, "lag": 3}),
    );

    let port = scrape::port(&site.process).unwrap();
    for (group, label, kind, owner, lag) in [
        (SHARE_GROUP, "workers", "share", Value::Null, 2),
        (CONSUMER_GROUP, "readers", "consumer", "test-reader".into(), 3),
    ] {
        let row = &site.shell.json(&format!("group show {group}"))[0];
        assert_eq!(
            (&row["kafkaType"], &row["kafkaMembers"]),
            (&kind.into(), &json!(["test-reader"]))
        );
        let listed = site.shell.ok("group list", "");
        let is_row = |line: &str| line.starts_with(group) && line.trim_end().ends_with(kind);
        assert!(listed.lines().any(is_row), "{listed}");

        let queue = &site.shell.json(&format!("group lag {group}"))[0];
        assert_eq!((&queue["partition"], &queue["member"]), (&0.into(), &owner));
        assert_eq!(detail(&site, group)["queueList"][0]["client"], owner);

        let parts = ["rocketmq_consumer_lag_messages", label, "a%t"];
        let metric = || scrape::value(&scrape::get(port, "/metrics").unwrap(), &parts);
        wait_until("the lag metric", || metric() == Some(lag.into()));
    }

    let findings = printed(&site.shell.run("doctor", ""));
    assert!(findings.contains("1 dead letter") && !findings.contains("RocketMQ"), "{findings}");
}

#[test]
fn an_operator_redrives_resets_and_pauses_a_share_group_while_it_runs() {
    let site = Site::standalone(&[]);
    let mut client = fill(&site);
    let (mut reader, held) = consume_partly(&site);
    settle_all(&mut reader, &held, ACCEPT);

    site.wait_for_text(&format!("dead list -g {SHARE_GROUP}"), TOPIC);
    site.shell.ok(&format!("dead redrive -g {SHARE_GROUP} --yes"), "");
    let redriven = acquire(&mut reader, 1);
    assert_eq!(shown(&redriven), "4#1");
    settle_all(&mut reader, &redriven, ACCEPT);
    wait_for_fields(&site, SHARE_GROUP, &json!({"members": 1, "lag": 0, "deadLetters": 0}));

    site.shell.ok(&format!("group reset {SHARE_GROUP} -t {TOPIC} --to start --yes"), "");
    let again = acquire(&mut reader, 5);
    assert_eq!(shown(&again), "0#1 1#1 2#1 3#1 4#1");
    settle_all(&mut reader, &again, ACCEPT);

    site.shell.ok(&format!("group update {SHARE_GROUP} --enabled false"), "");
    client.produce(TOPIC, 0, plain(&[record(5)])).unwrap();
    assert_eq!(shown(&reader.acquire().unwrap()), "");
    wait_for_fields(&site, SHARE_GROUP, &json!({"state": "paused", "lag": 1}));
    site.shell.ok(&format!("group update {SHARE_GROUP} --enabled true"), "");
    assert_eq!(shown(&acquire(&mut join(&site, Protocol::Share), 1)), "5#1");
}

#[test]
fn a_group_of_the_consumer_protocol_is_reset_only_while_it_is_paused() {
    let site = Site::standalone(&[]);
    fill(&site);
    let mut reader = join(&site, Protocol::Consumer);
    reader.commit(0, 5).unwrap();
    site.wait_for_text(&format!("group members {CONSUMER_GROUP}"), "a.t:0");

    let reset = format!("group reset {CONSUMER_GROUP} -t {TOPIC} --to start --yes");
    site.shell.fails(&reset, "", &["pause the group"]);
    site.shell.ok(&format!("group update {CONSUMER_GROUP} --enabled false"), "");
    site.wait_for_text(&format!("group members {CONSUMER_GROUP}"), "no member");
    site.shell.ok(&reset, "");

    coded(reader.commit(0, 5)).unwrap_err();
    site.shell.ok(&format!("group update {CONSUMER_GROUP} --enabled true"), "");
    join(&site, Protocol::Consumer);
    assert_eq!(site.shell.json(&format!("group lag {CONSUMER_GROUP}"))[0]["consumed"], 0);
}

#[test]
#[ignore = "needs half a minute"]
fn a_share_group_whose_member_stops_fetching_is_stuck() {
    let site = Site::standalone(&[]);
    let mut client = fill(&site);
    let (mut worker, held) = consume_partly(&site);
    settle_all(&mut worker, &held, ACCEPT);
    let mut consumer = join(&site, Protocol::Consumer);
    consumer.commit(0, 5).unwrap();
    client.produce(TOPIC, 0, plain(&[record(5)])).unwrap();

    let cause = wait_until("the diagnosis", || {
        retry(|| coded(worker.heartbeat().and_then(|()| consumer.heartbeat())));
        let mut group = detail(&site, SHARE_GROUP);
        (group["state"] == "stuck").then(|| group["cause"].take())
    });
    assert_eq!(cause["code"], "notReceiving");
    assert!(cause["text"].as_str().unwrap().contains("stopped calling poll"), "{cause}");

    // Brokers see only the commits of the other group, which may be minutes apart.
    assert_ne!(detail(&site, CONSUMER_GROUP)["state"], "stuck");
}

#[test]
fn a_description_needs_the_permission_for_the_topics_of_the_members() {
    let site = secured(&[]);
    retry(|| signed_in(&site, "root").create(TOPIC, 1, &[]));
    let _members = [(Protocol::Share, SHARE_GROUP), (Protocol::Consumer, CONSUMER_GROUP)].map(
        |(protocol, group)| {
            retry(|| coded(GroupReader::join(signed_in(&site, "root"), protocol, group, TOPIC)))
        },
    );

    for (user, topic, error) in [
        ("viewer", TOPIC, 0),
        ("stranger", "other", ResponseError::TopicAuthorizationFailed.code()),
    ] {
        site.shell.ok(&format!("user create {user}"), "secret");
        site.shell.ok(&format!("user allow {user} Group:* Topic:{topic} --actions Get"), "");
        let mut client = signed_in(&site, user);

        let shares = ShareGroupDescribeRequest::default().with_group_ids(vec![text(SHARE_GROUP)]);
        let share = client.call(1, &shares).groups.remove(0);
        let names = vec![text(CONSUMER_GROUP)];
        let consumers = ConsumerGroupDescribeRequest::default().with_group_ids(names.clone());
        let consumer = client.call(1, &consumers).groups.remove(0);
        let classics = DescribeGroupsRequest::default().with_groups(names);
        let classic = client.call(5, &classics).groups.remove(0);

        assert_eq!([share.error_code, consumer.error_code, classic.error_code], [error; 3]);
        for shown in [format!("{share:?}"), format!("{consumer:?}"), format!("{classic:?}")] {
            assert_eq!(shown.contains(TOPIC), error == 0, "{shown}");
        }
    }
}
