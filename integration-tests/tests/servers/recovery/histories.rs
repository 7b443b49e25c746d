//! Brokers whose logs come from fixed roles or from an earlier registration join a group with a controller.

use std::fs;

use integration_tests::cluster::Process;

use crate::recovery::controlled::{Group, master, master_among};
use crate::recovery::{Settings, assert_holds, connect, logs, send, stop};

const MASTER: Settings<'static> = &[("brokerRole", "SYNC_MASTER"), ("inSyncReplicas", "2")];
const SLAVE: Settings<'static> = &[("brokerRole", "SLAVE"), ("brokerId", "1")];

/// The stopped brokers `a` and `b` with fixed roles. The slave `b` has the first 50 of the 55 messages.
fn fixed_roles() -> (Group, Vec<String>) {
    let group = Group::new();
    let mut sent = Vec::new();
    let master = group.site.start("a", MASTER);
    let slave = group.site.start("b", SLAVE);
    send(&mut connect(&master), &mut sent, 50);
    [master, slave].into_iter().for_each(stop);
    let master = group.site.start("a", &[]);
    send(&mut connect(&master), &mut sent, 5);
    stop(master);
    (group, sent)
}

fn assert_is_rejected(group: &Group, broker: &Process) {
    logs(broker, "the master rejected this slave");
    group.site.doctor_reports("may be the only copy of its messages");
}

fn assert_kept_its_log(group: &Group, store: &str) {
    assert!(!group.site.store(store).join("commitlog.replaced").exists(), "{store}");
}

#[test]
fn a_former_slave_does_not_win_the_first_election_after_a_conversion() {
    let (group, mut sent) = fixed_roles();
    let first = group.start("a");
    send(&mut master(&first), &mut sent, 5);
    drop(first);
    let second = group.start("b");
    logs(&second, "no member of its in-sync set is running");
    let first = group.start("a");
    assert_holds(&mut master(&first), &sent);
    group.until_in_sync(2);
    stop(first);
    assert_holds(&mut master(&second), &sent);
    ["a", "b"].into_iter().for_each(|store| assert_kept_its_log(&group, store));
}

#[test]
fn a_former_master_keeps_its_log_if_the_slave_was_started_first() {
    let (mut group, sent) = fixed_roles();
    let stale = group.start("b");
    assert_holds(&mut master(&stale), &sent[..50]);
    let complete = group.start("a");
    assert_is_rejected(&group, &complete);
    // The rejected log is longer, and must not win an election either.
    drop(stale);
    let stale = group.start("b");
    assert_holds(&mut master(&stale), &sent[..50]);

    // The group is registered again. The stale broker has only added its own state, so it needs no operator.
    [complete, stale].into_iter().for_each(stop);
    group.start_controller("second controller");
    for store in ["a", "b"] {
        fs::remove_file(group.site.store(store).join("brokerIdentity")).unwrap();
    }
    let complete = group.start("a");
    assert_holds(&mut master(&complete), &sent);
    let stale = group.start("b");
    group.until_in_sync(2);
    stop(complete);
    assert_holds(&mut master(&stale), &sent);
}

#[test]
fn a_new_controller_neither_displaces_the_master_nor_takes_an_old_id_for_its_own() {
    let mut group = Group::new();
    let mut sent = Vec::new();
    let old = group.start("a");
    let mut wire = master(&old);
    send(&mut wire, &mut sent, 3);
    group.start_controller("second controller");
    group.controller_logs("received the first heartbeat");
    group.site.doctor_reports("so it has no failover");
    let empty = group.start("b");
    logs(&empty, "the controllers have no record of group broker-a");
    send(&mut wire, &mut sent, 3);

    // The new broker gets the old one's id, and its log has the same epoch and grows longer.
    stop(old);
    let mut others = Vec::new();
    send(&mut master(&empty), &mut others, 8);
    drop(empty);
    let old = group.start("a");
    logs(&old, "its id is outdated");
    let new = group.start("b");
    assert_holds(&mut master(&new), &others);
    assert_is_rejected(&group, &old);
    drop((old, new));
    assert_holds(&mut connect(&group.site.start("a", &[])), &sent);
}

#[test]
fn a_member_that_ran_alone_without_the_controller_keeps_its_messages() {
    let mut group = Group::new();
    let mut sent = Vec::new();
    let brokers = group.start_three(&[]);
    send(&mut master(&brokers[0]), &mut sent, 3);
    group.process = None;
    brokers.into_iter().rev().for_each(stop);
    let alone = group.site.start("1", &[]);
    send(&mut connect(&alone), &mut sent, 3);
    stop(alone);
    group.start_controller("controller");
    let first = group.start("1");
    logs(&first, "The awaited replicas may have more messages");
    let _others = ["2", "3"].map(|store| group.start(store));
    assert_holds(&mut master(&first), &sent);
    group.until_in_sync(3);
}

#[test]
fn a_restored_controller_elects_no_member_that_has_missed_later_epochs() {
    let mut group = Group::new();
    let mut sent = Vec::new();
    let settings = [("flushDiskType", "SYNC_FLUSH")];
    let mut brokers = group.start_three(&settings);
    send(&mut master(&brokers[0]), &mut sent, 3);
    group.process = None;
    group.site.copy("controller", "restored");
    group.start_controller("controller");
    drop(brokers.remove(0));
    send(&mut master_among(&brokers), &mut sent, 3);
    group.process = None;
    drop(brokers);
    group.start_controller("restored");
    let stale = group.start("1");
    logs(&stale, "The awaited replicas may have more messages");
    let others = ["2", "3"].map(|store| group.start(store));
    assert_holds(&mut master_among(&others), &sent);
    group.until_in_sync(3);
}

#[test]
fn a_broker_with_damaged_epochs_stops_and_names_the_file() {
    let group = Group::new();
    let mut sent = Vec::new();
    let broker = group.start("a");
    send(&mut master(&broker), &mut sent, 3);
    stop(broker);
    let epochs = group.site.store("a").join("epochFileCheckpoint");
    fs::write(&epochs, "damaged").unwrap();
    let mut broker = group.start("a");
    assert!(!broker.ended().unwrap().success());
    assert!(broker.said().contains("epochFileCheckpoint is damaged"), "{}", broker.said());
    fs::remove_file(epochs).unwrap();
    assert_holds(&mut master(&group.start("a")), &sent);
}
