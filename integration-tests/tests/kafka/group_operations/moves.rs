//! Both kinds of group continue after a restore, at the target of a mirror, and after a retirement.

use integration_tests::cluster::wait_until;
use integration_tests::shell::printed;

use super::offsets::alter;
use super::{
    CONSUMER_GROUP, GROUP, SHARE_GROUP, TOPIC, acquire, coded, consume_partly, fill, join, leave,
    settle_all, shown, wait_for_share_offsets,
};
use crate::changes::RETIRE;
use crate::client::{plain, record, retry};
use crate::readers::Protocol;
use crate::setup::Site;
use crate::share_member::{ACCEPT, RELEASE};

/// Checks what the group of [`consume_partly`] keeps apart from its ledger, and that the other
/// group has this lag.
#[track_caller]
fn assert_carried(site: &Site, consumer_lag: i64) {
    let mut client = site.client();
    assert_eq!(retry(|| client.given_settings(SHARE_GROUP)), ["share.auto.offset.reset=earliest"]);

    for (group, kind, field, value) in [
        (SHARE_GROUP, "share", "deadLetters", 1),
        (CONSUMER_GROUP, "consumer", "lag", consumer_lag),
    ] {
        wait_until(group, || {
            let groups = site.shell.json("group list");
            let mut rows = groups.as_array().unwrap().iter();
            rows.any(|row| row["kafkaType"] == kind && row[field] == value)
        });
    }
    assert_eq!(site.shell.json(&format!("group show {SHARE_GROUP}"))[0]["retries"], 4);
}

#[test]
fn a_restore_returns_both_kinds_to_the_state_of_the_backup() {
    let mut site = Site::cluster(2, 1);
    let mut client = fill(&site);
    leave(consume_partly(&site).0);
    let mut consumer = join(&site, Protocol::Consumer);
    retry(|| coded(consumer.commit(0, 2)));
    wait_for_share_offsets(&mut client, "a.t:0 1 2");
    site.back_up();

    let mut worker = join(&site, Protocol::Share);
    let rest = acquire(&mut worker, 2);
    settle_all(&mut worker, &rest, ACCEPT);
    leave(worker);
    consumer.commit(0, 5).unwrap();
    client.edit_group(SHARE_GROUP, &[("share.delivery.count.limit", Some("9"))]).unwrap();

    site.restore(&[0, 1]);
    retry(|| coded(consumer.heartbeat()));
    assert_eq!(consumer.assigned.partitions, [0]);
    assert_carried(&site, 3);
    assert_eq!(shown(&acquire(&mut join(&site, Protocol::Share), 2)), "1#2 3#2");
}

#[test]
fn both_kinds_continue_at_the_target_of_a_mirror_after_their_members_have_left() {
    let [source, target] = [(); 2].map(|()| Site::standalone(&[]));
    fill(&source);
    let (worker, _) = consume_partly(&source);
    let mut consumer = join(&source, Protocol::Consumer);
    consumer.commit(0, 2).unwrap();

    let mirror = |line: &str| format!("mirror {line} --proxy {}", target.shell.proxy);
    let sites = format!("--from-site a --from-nameserver {} --to-site b", source.shell.nameserver);
    target.shell.ok(&mirror(&format!("create m {sites} --topics {TOPIC}")), "");
    target.shell.wait_for("a%t", 5);
    wait_until("both groups as obstacles", || {
        let plan = printed(&target.shell.run(&mirror("promote m --dry-run"), ""));
        let names =
            |group| plan.lines().any(|line| line.contains(group) && line.contains("consumers"));
        names("workers") && names(CONSUMER_GROUP)
    });

    leave(worker);
    leave(consumer);
    target.shell.ok(&mirror("promote m --yes"), "");

    let mut worker = join(&target, Protocol::Share);
    let _consumer = join(&target, Protocol::Consumer);
    assert_carried(&target, 3);
    assert_eq!(shown(&acquire(&mut worker, 2)), "1#2 3#2");
}

#[test]
fn a_queue_that_is_removed_during_a_restart_keeps_the_ledger_of_a_share_group() {
    let mut site = Site::cluster(1, 1);
    site.shell.ok(&format!("topic create {TOPIC} --queues 2"), "");
    retry(|| site.client().leaders(TOPIC));
    let mut client = fill(&site);
    retry(|| client.produce(TOPIC, 1, plain(&[5, 6, 7].map(record))));

    let mut worker = join(&site, Protocol::Share);
    let mut all = acquire(&mut worker, 8);
    all.remove(6);
    settle_all(&mut worker, &all, ACCEPT);
    leave(worker);

    site.shell.ok(&format!("topic update {TOPIC} --queues 1 --yes"), "");
    site.brokers[0].kill();
    site.brokers[0] = site.start_broker(0);
    site.shell.ok(&format!("topic update {TOPIC} --queues 2 --yes"), "");
    assert_eq!(shown(&acquire(&mut join(&site, Protocol::Share), 1)), "6#2");
}

#[test]
fn a_new_broker_group_gets_the_settings_of_a_group_that_has_members() {
    let mut site = Site::cluster(1, 1);
    let mut client = fill(&site);
    let _worker = join(&site, Protocol::Share);

    // The coordinator's report of the members creates the group and its retry topic.
    site.brokers.push(site.start_broker(1));
    site.wait_for_text("topic show %RETRY%a%workers", "broker-1");
    site.brokers[0].kill();

    assert_eq!(retry(|| client.given_settings(SHARE_GROUP)), ["share.auto.offset.reset=earliest"]);
    assert_eq!(retry(|| client.setting(GROUP, SHARE_GROUP, "share.delivery.count.limit")), "5");
}

/// `broker-0` is also the coordinator. The members stay connected throughout.
fn check_retirement(is_static: bool) {
    let mut site = Site::cluster(1, 1);
    if !is_static {
        site.shell.ok(&format!("topic create {TOPIC} --queues 1"), "");
        retry(|| site.client().leaders(TOPIC));
    }
    let mut client = fill(&site);
    let (mut worker, held) = consume_partly(&site);
    let mut consumer = join(&site, Protocol::Consumer);
    consumer.commit(0, 5).unwrap();
    site.brokers.push(site.start_broker(1));

    // The first round moves the partition, and must not pass the records that are in flight.
    let round = printed(&site.shell.run("cluster broker retire broker-0 --grace 0s --yes", ""));
    assert!(round.contains("workers"), "{round}");
    assert_eq!(retry(|| client.produce(TOPIC, 0, plain(&[record(5)]))), 5);
    wait_for_share_offsets(&mut client, "a.t:0 1 3");

    settle_all(&mut worker, &held, RELEASE);
    let rest = acquire(&mut worker, 3);
    assert_eq!(shown(&rest), "1#2 3#2 5#1");
    settle_all(&mut worker, &rest, ACCEPT);

    // A reset reaches the records on both broker groups.
    leave(worker);
    retry(|| alter(&mut client, 0, 3));
    wait_for_share_offsets(&mut client, "a.t:0 3 3");
    let mut worker = join(&site, Protocol::Share);
    let again = acquire(&mut worker, 3);
    assert_eq!(shown(&again), "3#1 4#1 5#1");
    settle_all(&mut worker, &again, ACCEPT);

    retry(|| coded(consumer.heartbeat()));
    site.shell.ok(RETIRE, "");
    site.brokers[0].kill();
    for reader in [&mut worker, &mut consumer] {
        retry(|| coded(reader.heartbeat()));
    }

    assert_eq!(retry(|| client.produce(TOPIC, 0, plain(&[record(6)]))), 6);
    assert_eq!(shown(&acquire(&mut worker, 1)), "6#1");
    retry(|| coded(consumer.commit(0, 6)));
    assert_carried(&site, 1);
}

#[test]
fn both_kinds_keep_their_members_and_records_in_the_retirement_of_a_static_topic() {
    check_retirement(true);
}

#[test]
fn both_kinds_keep_their_members_and_records_in_the_retirement_of_an_ordinary_topic() {
    check_retirement(false);
}
