//! Fixed roles: a master that returns with less than its slaves have or after it was replaced, and a slave that is lost.

use integration_tests::cluster::{self, Process, wait_until};
use integration_tests::{ask, image};

use crate::recovery::{Settings, Site, TOPIC, assert_holds, connect, logs, send, stop};

const MASTER: Settings<'static> = &[("brokerRole", "SYNC_MASTER"), ("inSyncReplicas", "2")];
const SLAVE: Settings<'static> = &[("brokerRole", "SLAVE"), ("brokerId", "1")];

/// Epochs with fixed roles are numbered by the second.
fn wait_for_a_later_epoch() {
    let second = remoting::clock::now_ms() / 1000;
    wait_until("a later second", || (remoting::clock::now_ms() / 1000 > second + 2).then_some(()));
}

/// A group whose master is dead. The store `old` is a snapshot of it after a clean shutdown, with 10 of the 100 messages.
fn group_with_a_snapshot() -> (Site, Process, Vec<String>) {
    let site = Site::new(&[]);
    let mut sent = Vec::new();
    let master = site.start("a", MASTER);
    let slave = site.start("b", SLAVE);
    send(&mut connect(&master), &mut sent, 10);
    stop(master);
    site.copy("a", "old");
    let master = site.start("a", MASTER);
    send(&mut connect(&master), &mut sent, 90);
    (site, slave, sent)
}

#[test]
fn a_restored_master_waits_for_its_slave_and_fetches_the_rest_of_the_log() {
    let (site, slave, mut sent) = group_with_a_snapshot();
    stop(slave);
    let master = site.start("old", MASTER);
    logs(&master, "waits for slave 1");
    site.doctor_reports("waits for slave 1");
    stop(master);

    let master = site.start("old", MASTER);
    let slave = site.start("b", SLAVE);
    let mut wire = connect(&master);
    assert_holds(&mut wire, &sent);
    send(&mut wire, &mut sent, 5);
    assert_holds(&mut wire, &sent);
    assert!(!slave.said().contains("truncating"), "{}", slave.said());
}

#[test]
fn a_waiting_master_ends_when_its_slave_is_made_the_master() {
    let (site, slave, sent) = group_with_a_snapshot();
    stop(slave);
    let mut waiting = site.start("old", MASTER);
    logs(&waiting, "waits for slave 1");
    let promoted = site.start("b", &[]);
    assert!(!waiting.ended().unwrap().success());
    assert!(waiting.said().contains("already has a running master"), "{}", waiting.said());
    assert_holds(&mut connect(&promoted), &sent);
}

#[test]
fn the_wait_for_an_absent_slave_ends_with_its_timeout() {
    let (site, slave, sent) = group_with_a_snapshot();
    stop(slave);
    let master = site.start("old", &[MASTER, &[("replicaRecoveryTimeoutMillis", "500")]].concat());
    assert_holds(&mut connect(&master), &sent[..10]);
    logs(&master, "messages that exist only on those slaves are lost");
    stop(master);
    // The slave was given up, so the next start does not wait for it again.
    assert_holds(&mut connect(&site.start("old", MASTER)), &sent[..10]);
}

#[test]
fn an_intact_master_does_not_wait_for_a_dead_slave_if_another_slave_agrees() {
    for (flush, is_clean) in [("SYNC_FLUSH", false), ("ASYNC_FLUSH", true)] {
        let site = Site::new(&[]);
        let mut sent = Vec::new();
        let settings = [MASTER, &[("flushDiskType", flush)]].concat();
        let master = site.start("a", &settings);
        let second = [("brokerRole", "SLAVE"), ("brokerId", "2")];
        let slaves = [site.start("b", SLAVE), site.start("c", &second)];
        slaves.iter().for_each(|slave| logs(slave, "following"));
        send(&mut connect(&master), &mut sent, 10);
        [master].into_iter().chain(slaves).for_each(if is_clean { stop } else { drop });
        let master = site.start("a", &settings);
        logs(&master, "waits for slave 1");
        let _slave = site.start("c", &second);
        assert_holds(&mut connect(&master), &sent);
    }
}

#[test]
fn an_async_master_takes_the_log_of_a_running_slave_and_waits_for_no_other() {
    let (site, slave, sent) = group_with_a_snapshot();
    site.copy("old", "stale");
    let master = site.start("old", &[]);
    assert_holds(&mut connect(&master), &sent);
    drop((master, slave));
    assert_holds(&mut connect(&site.start("stale", &[])), &sent[..10]);
}

#[test]
fn a_master_with_an_empty_disk_does_not_empty_its_slave() {
    let site = Site::new(&[]);
    let master = site.start("a", MASTER);
    let slave = site.start("b", SLAVE);
    let mut sent = Vec::new();
    send(&mut connect(&master), &mut sent, 1);
    drop((master, slave));
    wait_for_a_later_epoch();
    // Its new log is longer than the slave's by the time that the slave returns.
    let empty = site.start("empty", &[]);
    send(&mut connect(&empty), &mut Vec::new(), 5);
    let slave = site.start("b", SLAVE);
    logs(&slave, "the master rejected this slave");
    drop((empty, slave));
    assert_holds(&mut connect(&site.start("b", &[])), &sent);
}

#[test]
fn a_master_returns_to_the_log_of_the_slave_that_replaced_it() {
    let site = Site::new(&[]);
    let mut sent = Vec::new();
    let master = site.start("a", MASTER);
    let slave = site.start("b", SLAVE);
    send(&mut connect(&master), &mut sent, 10);
    stop(slave);
    drop(master);
    let alone = site.start("a", &[]);
    send(&mut connect(&alone), &mut sent.clone(), 3);
    drop(alone);
    wait_for_a_later_epoch();
    let promoted = site.start("b", &[]);
    send(&mut connect(&promoted), &mut sent, 2);
    stop(promoted);
    let slave = site.start("b", SLAVE);
    logs(&slave, "registered");
    assert_holds(&mut connect(&site.start("a", MASTER)), &sent);
}

#[test]
fn a_second_master_with_the_same_name_does_not_start() {
    let site = Site::new(&[]);
    let first = site.start("a", &[]);
    logs(&first, "registered");
    let mut second = site.start("copy", &[]);
    assert!(!second.ended().unwrap().success());
    assert!(second.said().contains("already has a running master"), "{}", second.said());
}

#[test]
fn the_tools_report_that_a_sync_master_has_no_slave() {
    let site = Site::new(&[]);
    let master = site.start("a", &[MASTER, &[("slaveTimeout", "100")]].concat());
    logs(&master, "registered");
    site.doctor_reports("sends return FLUSH_SLAVE_TIMEOUT");
    let nameserver = site.nameserver.to_string();
    for (words, error) in [
        (["pub", "orders", "alone"], "stored on the master but not confirmed"),
        (["topic", "create", "other"], "too few replicas confirmed it"),
    ] {
        let output = Site::command(&[&words[..], &["-n", &nameserver]].concat());
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(1) && said.contains(error), "{output:?}");
    }
}

#[test]
fn a_group_is_degraded_while_its_slave_is_dead_and_until_that_is_forgotten() {
    let site = Site::new(&[]);
    let is_reported = || site.output(&["doctor"]).to_string().contains("replica 1 is not in sync");
    let _master = site.start("a", &[]);

    for _ in 0..2 {
        let slave = site.start("b", SLAVE);
        logs(&slave, "following");
        site.wait_for_states(&["ok", "ok"]);
        drop(slave);
        site.wait_for_states(&["degraded", "dead"]);
        assert!(is_reported());
    }

    site.output(&["cluster", "broker", "config", "broker-a", "slaveAbsenceTimeoutMillis", "0"]);
    site.wait_for_states(&["ok"]);
    assert!(!is_reported());
}

#[test]
fn a_hung_master_that_was_replaced_accepts_no_message_and_ends() {
    let site = Site::new(&[]);
    let mut sent = Vec::new();
    let mut old = site.start("a", MASTER);
    let slave = site.start("b", SLAVE);
    send(&mut connect(&old), &mut sent, 3);
    stop(old);
    // Without a wait for its slave, nothing else keeps it from acknowledging.
    old = site.start("a", &[]);
    let mut stale = connect(&old);
    wait_until("the slave", || slave.said().matches(" following ").count() > 1);

    image::freeze(&[&old]).unwrap();
    stop(slave);
    let promoted = site.start("b", &[]);
    logs(&promoted, "registered");
    stale.push(ask::plain_send(TOPIC, 0, b"late"));
    stale.flush().unwrap();
    old.resume().unwrap();

    assert!(!stale.receive().is_ok_and(|reply| reply.code == 0), "{}", old.said());
    assert!(!old.ended().unwrap().success());
    assert!(old.said().contains("already has a running master"), "{}", old.said());
    let address = super::address_after(&promoted, "broker ready").to_string();
    assert_eq!(site.output(&["cluster", "broker", "list"])[0]["address"], address);
    send(&mut connect(&promoted), &mut sent, 2);
    assert_holds(&mut connect(&promoted), &sent);

    // A service manager starts the old master again, perhaps while the new one does not respond.
    stop(promoted);
    let mut again = site.start("a", &[]);
    assert!(!again.ended().unwrap().success());
    assert!(again.said().contains("has replaced this master"), "{}", again.said());

    // After it has followed its replacement, it can be promoted.
    let promoted = site.start("b", MASTER);
    let slave = site.start("a", SLAVE);
    send(&mut connect(&promoted), &mut sent, 2);
    stop(promoted);
    stop(slave);
    let master = site.start("a", &[("replicaRecoveryTimeoutMillis", "500")]);
    assert_holds(&mut connect(&master), &sent);
}

#[test]
fn a_hung_master_without_slaves_also_gives_way_to_its_replacement() {
    let site = Site::new(&[]);
    let mut old = site.start("a", &[]);
    logs(&old, "registered");

    image::freeze(&[&old]).unwrap();
    let new = site.start("b", &[]);
    logs(&new, "registered");
    old.resume().unwrap();

    assert!(!old.ended().unwrap().success());
    send(&mut connect(&new), &mut Vec::new(), 1);
}

#[test]
fn doctor_reports_two_masters_that_do_not_know_each_other() {
    let sites = [Site::new(&[]), Site::new(&[])];
    let masters = sites.each_ref().map(|site| site.start("a", &[]));
    masters.iter().for_each(|master| logs(master, "registered"));

    let both = format!("{};{}", sites[0].nameserver, sites[1].nameserver);
    let output = cluster::ferromq().args(["doctor", "-n", &both]).output().unwrap();
    let is_named = String::from_utf8_lossy(&output.stdout).contains("two masters");
    assert!(is_named && !output.status.success(), "{output:?}");
}
