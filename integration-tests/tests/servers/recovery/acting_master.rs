//! A master and a slave with fixed roles, of which one is away.

use integration_tests::ask::{self, Consumed};
use integration_tests::cluster::{Process, wait_until};
use integration_tests::wire::Wire;

use crate::recovery::{Settings, Site, TOPIC, assert_holds, connect, logs, send, stop};

const MASTER: Settings<'static> =
    &[("brokerRole", "SYNC_MASTER"), ("inSyncReplicas", "2"), ("enableSlaveActingMaster", "true")];
const SLAVE: Settings<'static> =
    &[("brokerRole", "SLAVE"), ("brokerId", "1"), ("enableSlaveActingMaster", "true")];

fn queue(group: &str) -> Consumed {
    (group.to_owned(), TOPIC.to_owned(), 0)
}

fn committed(wire: &mut Wire, group: &str) -> Option<i64> {
    wire.ask(&ask::query_offset(&queue(group))).ok().map(|(reply, _)| reply.offset)
}

fn commit(wire: &mut Wire, group: &str, offset: i64) {
    wire.ask(&ask::update_offset(&queue(group), offset)).unwrap();
}

/// The master has stopped with 20 messages and two groups at 5. Consumers have committed at the slave since.
fn slave_with_commits() -> (Site, Process) {
    let site = Site::new(&[("supportActingMaster", "true")]);
    let master = site.start("a", MASTER);
    let slave = site.start("b", SLAVE);
    let mut wire = connect(&master);
    let mut at_slave = connect(&slave);
    send(&mut wire, &mut Vec::new(), 20);
    for group in ["backward", "billing"] {
        ask::make_group(&mut wire, group).unwrap();
        commit(&mut wire, group, 5);
    }
    wait_until("the offsets at the slave", || {
        (committed(&mut at_slave, "billing")? == 5).then_some(())
    });
    stop(master);
    for (group, offset) in [("billing", 12), ("backward", 2), ("new", 7), ("beyond", 99)] {
        commit(&mut at_slave, group, offset);
        assert_eq!(committed(&mut at_slave, group), Some(offset));
    }
    (site, slave)
}

fn assert_taken_over(wire: &mut Wire) {
    let offsets = ["billing", "backward", "new", "beyond"].map(|group| committed(wire, group));
    assert_eq!(offsets, [12, 5, 7, 20].map(Some));
}

#[test]
fn a_returning_master_has_the_offsets_of_its_slave_before_it_serves() {
    let (site, slave) = slave_with_commits();
    stop(slave);
    let slave = site.start("b", SLAVE);
    let master = site.start("a", MASTER);
    let mut wire = connect(&master);
    assert_taken_over(&mut wire);
    // A consumer with the old route commits at the slave for a while longer.
    send(&mut wire, &mut Vec::new(), 1);
    commit(&mut connect(&slave), "billing", 15);
    wait_until("the late commit", || (committed(&mut wire, "billing")? == 15).then_some(()));
}

#[test]
fn a_slave_that_is_made_the_master_keeps_the_offsets_committed_to_it() {
    let (site, slave) = slave_with_commits();
    stop(slave);
    assert_taken_over(&mut connect(&site.start("b", &[])));
}

#[test]
fn automatic_copies_wait_only_for_connected_slaves_down_to_the_minimum() {
    for (min, code) in [("1", 0), ("2", 1)] {
        let site = Site::new(&[]);
        let mut sent = Vec::new();
        let auto = [("enableAutoInSyncReplicas", "true"), ("minInSyncReplicas", min)];
        let master = site.start("a", &[MASTER, &auto].concat());
        let slave = site.start("b", SLAVE);
        let mut wire = connect(&master);
        logs(&slave, "following");
        wait_until("a copy", || wire.ask(&ask::topic(TOPIC, 1)).ok());
        send(&mut wire, &mut sent, 3);
        drop(slave);
        logs(&master, "lost the connection to a follower");
        let reply = wire.call(ask::plain_send(TOPIC, 0, b"alone")).unwrap();
        assert_eq!(reply.code, code, "{:?}", reply.remark);
        sent.extend((code == 0).then(|| "alone".to_owned()));
        assert_holds(&mut wire, &sent);
    }
}
