//! The deletion of idle groups.

use std::collections::BTreeSet;
use std::time::Duration;

use integration_tests::cluster::wait_until;
use kafka_protocol::messages::*;
use remoting::clock;

use crate::client::{Answer, Client, answer, plain, record, retry, text};
use crate::groups::OUTSIDER;
use crate::setup::Site;
use crate::share_member::Member;

const RETENTION: Duration = Duration::from_secs(8);
const SETTING: &[(&str, &str)] = &[("kafkaGroupRetentionMs", "8000")];
const DELETED: &str = "deleted a Kafka group";

fn cluster(groups: usize) -> Site {
    let mut site = Site::cluster(groups, 1);
    for number in 0..groups {
        site.brokers[number].kill();
        site.brokers[number] = site.start_broker_with(number, SETTING);
    }
    site
}

fn commit(client: &mut Client, group: &str, topic: &str, partition: i32) -> Answer<()> {
    let part = offset_commit_request::OffsetCommitRequestPartition::default();
    let part = part.with_partition_index(partition).with_committed_offset(0);
    let topic = offset_commit_request::OffsetCommitRequestTopic::default().with_name(text(topic));
    let request = OffsetCommitRequest::default()
        .with_group_id(text(group))
        .with_topics(vec![topic.with_partitions(vec![part])]);
    answer(client.call(8, &request).topics[0].partitions[0].error_code, ())
}

/// Lets a member join and leave a group of the consumer protocol, and a share group.
fn visit_newer_groups(client: &mut Client) {
    for epoch in [0, -1] {
        let joins = epoch == 0;
        let topics = joins.then(|| vec![text("t")]);
        let consumer = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(text("consumer"))
            .with_member_id(text("m"))
            .with_member_epoch(epoch)
            .with_rebalance_timeout_ms(if joins { 60_000 } else { -1 })
            .with_subscribed_topic_names(topics.clone())
            .with_topic_partitions(joins.then(Vec::new));
        retry(|| answer(client.call(1, &consumer).error_code, ()));

        let share = ShareGroupHeartbeatRequest::default()
            .with_group_id(text("share"))
            .with_member_id(text("m"))
            .with_member_epoch(epoch)
            .with_subscribed_topic_names(topics);
        retry(|| answer(client.call(1, &share).error_code, ()));
    }
}

/// The stored names of the groups on any broker, without that of the proxies.
fn groups(site: &Site) -> BTreeSet<String> {
    let listed = site.shell.json("group list");
    let rows = listed.as_array().unwrap().iter();
    let names = rows.map(|row| row["name"].as_str().unwrap().to_owned());
    names.filter(|name| name != protocol::kafka::GROUP).collect()
}

fn has_deleted(site: &Site, broker: usize) -> bool {
    site.brokers[broker].said().contains(DELETED)
}

#[test]
fn only_the_idle_groups_that_kafka_clients_alone_have_used_expire() {
    let site = cluster(2);
    let shell = site.shell;
    let mut client = site.client();
    shell.ok("topic create t --queues 1", "");
    shell.ok("topic create copy --queues 1 --attribute mirror.read.only=m", "");
    wait_until("both partitions", || client.leaders("t") == Ok(vec![true; 2]));
    retry(|| client.produce("t", 1, plain(&[record(1)])));

    let member = retry(|| client.join(""));
    shell.ok("group create created", "");
    retry(|| commit(&mut client, "created", "t", 1));
    retry(|| commit(&mut client, "standby", "copy", 1));
    for (group, line) in [
        ("changed", "group update changed --retries 3"),
        ("paused", "group update paused --enabled false"),
        ("reset", "group reset reset --topic t --to start --yes"),
        ("mixed", "sub t --group mixed --limit 1"),
        ("failing", "topic create %DLQ%failing --queues 1 --yes"),
    ] {
        retry(|| commit(&mut client, group, "t", 1));
        shell.ok(line, "");
    }
    shell.ok("pub %DLQ%failing letter", "");
    Member::new(site.client(), "fetching", "t").available();

    // These become idle last, so the others would not outlast them. A look at a group is no use.
    visit_newer_groups(&mut client);
    for partition in [0, 1] {
        retry(|| commit(&mut client, "anonymous.1", "t", partition));
    }
    shell.ok("group show anonymous.1", "");
    shell.run("doctor", "");

    let kept = "changed committing created failing fetching g mixed paused reset standby";
    let kept = BTreeSet::from_iter(kept.split(' ').map(str::to_owned));
    wait_until("the expiry", || {
        retry(|| commit(&mut client, "committing", "t", 0));
        let left = groups(&site);
        assert!(left.is_superset(&kept), "{left:?}");
        left == kept
    });
    assert_eq!(client.heartbeat(&member), Ok(()));

    let said = site.brokers.iter().map(|broker| broker.said()).collect::<String>();
    let lines = Vec::from_iter(said.lines().filter(|line| line.contains(DELETED)));
    for (group, expected) in [("anonymous%1", 2), ("share", 2), ("committing", 0)] {
        let count = lines.iter().filter(|line| line.contains(group)).count();
        assert_eq!(count, expected, "{group}: {lines:?}");
    }
    wait_until("the end of the listing", || {
        let listed = client.call(5, &ListGroupsRequest::default()).groups;
        listed.iter().all(|group| kept.contains(group.group_id.as_str()))
    });
    assert!(!shell.ok("topic list --all", "").contains("anonymous"));
}

#[test]
fn a_group_stays_while_a_broker_group_is_down_and_then_expires_with_its_offsets() {
    let mut site = cluster(2);
    let mut client = site.client();
    site.shell.ok("topic create t --queues 1", "");
    wait_until("both partitions", || client.leaders("t") == Ok(vec![true; 2]));
    for partition in [0, 1] {
        retry(|| client.commit(OUTSIDER, "t", partition, 0));
    }

    site.brokers[1].kill();
    wait_until("an attempt", || site.brokers[0].said().contains("broker-1 has no master"));
    assert!(!has_deleted(&site, 0));

    site.brokers[1] = site.start_broker_with(1, SETTING);
    wait_until("the expiry", || has_deleted(&site, 0) && has_deleted(&site, 1));
    assert_eq!(retry(|| client.committed(Some("t"))), "-1 -1");
}

#[test]
fn the_idle_time_outlasts_kills_and_excludes_outages() {
    let mut site = cluster(1);
    let mut client = site.client();
    retry(|| client.create("t", 1, &[]));
    let mut started = clock::instant();
    retry(|| client.commit(OUTSIDER, "t", 0, 0));

    // No run is as long as the retention, and the first outage is longer.
    let mut running = Duration::ZERO;
    let mut outage = RETENTION;
    wait_until("the expiry", || {
        std::thread::sleep(RETENTION / 3);
        site.brokers[0].kill();
        running += started.elapsed();
        if has_deleted(&site, 0) {
            return true;
        }

        std::thread::sleep(std::mem::take(&mut outage));
        started = clock::instant();
        site.brokers[0] = site.start_broker_with(0, SETTING);
        false
    });
    assert!(running >= RETENTION, "{running:?}");
}

#[test]
fn a_restore_starts_the_idle_time_anew() {
    let mut site = cluster(1);
    let mut client = site.client();
    retry(|| client.create("t", 1, &[]));
    retry(|| client.commit(OUTSIDER, "t", 0, 0));
    std::thread::sleep(RETENTION / 2);
    site.back_up();
    assert!(!has_deleted(&site, 0), "the backup took too long");

    let started = clock::instant();
    site.restore_with(&[0], SETTING);
    site.resume_expiry(0);
    wait_until("the expiry", || has_deleted(&site, 0));
    assert!(started.elapsed() >= RETENTION, "{:?}", started.elapsed());
}

#[test]
fn no_group_expires_after_a_restore_until_the_operator_agrees() {
    let mut site = Site::cluster(1, 1);
    let mut client = site.client();
    retry(|| client.create("t", 1, &[]));
    retry(|| client.commit(OUTSIDER, "t", 0, 0));
    site.back_up();

    let started = clock::instant();
    site.restore_with(&[0], &[("kafkaGroupRetentionMs", "1000")]);
    wait_until("three times the retention", || started.elapsed() > Duration::from_secs(3));
    assert_eq!(groups(&site), ["g".to_owned()].into());
    site.resume_expiry(0);
    wait_until("the expiry", || has_deleted(&site, 0));
}
