//! A slave that is stopped together with its RocketMQ master has every acknowledged message, or says that it may not.

use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use integration_tests::ask;
use integration_tests::cluster::{self, Process, wait_until};
use integration_tests::link::Link;
use integration_tests::wire::Wire;

use super::{end_of_log, history, ours, stock_master};

const COMPLETE: &str = "this slave has its whole log";
const INCOMPLETE: &str = "this slave may lack messages";

/// Waits for a slave to exit, and checks its last statement about its copy.
#[track_caller]
pub(super) fn assert_exits(mut slave: Process, is_complete: bool) {
    let status = slave.ended().unwrap();
    let said = slave.said();
    assert!(status.success(), "{said}");
    assert_eq!(said.contains(COMPLETE), is_complete, "{said}");
    let last = said.lines().rfind(|line| line.contains(COMPLETE) || line.contains(INCOMPLETE));
    assert_eq!(last.map(|line| line.contains(COMPLETE)), Some(is_complete), "{said}");
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn a_stopping_slave_waits_for_the_end_of_the_log_and_warns_without_it() {
    let data = tempfile::tempdir().unwrap();
    let folder = |name: &str| data.path().join(name);
    let (_nameserver, namesrv) = cluster::nameserver(&folder("nameserver")).unwrap();
    let (master, address) = stock_master(&folder("stock"), namesrv);
    let mut wire = Wire::connect(address).unwrap();
    wire.ask(&ask::topic("orders", 1)).unwrap();
    history::send(&mut wire, || ask::plain_send("orders", 0, b"first"));
    let end = end_of_log(&mut wire);
    let [(early, _link), (late, slow), (cut_off, broken)] = ["1", "2", "3"].map(|id| {
        let replication = SocketAddr::new(address.ip(), address.port() + 1);
        let link = Link::transparent(replication, Duration::ZERO).unwrap();
        let through = link.address.to_string();
        let role = [("brokerRole", "SLAVE"), ("brokerId", id), ("haMasterAddress", &through)];
        let (slave, address) = ours(&folder(id), namesrv, &role);
        let mut wire = Wire::connect(address).unwrap();
        wait_until("copying the log", || end_of_log(&mut wire) >= end);
        (slave, link)
    });
    early.terminate().unwrap();
    assert_exits(early, false);

    // As a master without nameservers, the same store gets a message that RocketMQ does not have.
    let (alone, its_address) = cluster::broker(&folder("1"), "", &[history::STOCK_FILES]).unwrap();
    history::send(&mut Wire::connect(its_address).unwrap(), || {
        ask::plain_send("orders", 0, b"other")
    });
    history::stop(alone);
    wire.ask(&ask::topic("padding", 1)).unwrap();
    history::send(&mut wire, || ask::plain_send("padding", 0, &[b'x'; 200_000]));
    let (diverged, _) = ours(&folder("1"), namesrv, &[("brokerRole", "SLAVE"), ("brokerId", "1")]);
    diverged.line(|line| line.contains("log differs from this slave's").then_some(())).unwrap();

    slow.cut();
    broken.heal_for_new_connections();
    history::send(&mut wire, || ask::plain_send("orders", 0, b"last"));
    master.terminate().unwrap();
    wait_until("closing the client port", || TcpStream::connect(address).is_err());
    late.terminate().unwrap();
    cut_off.terminate().unwrap();
    // A slave that does not wait exits within this time.
    std::thread::sleep(Duration::from_millis(500));
    slow.heal();
    assert_exits(late, true);
    assert_exits(cut_off, false);

    let (_promoted, address) = ours(&folder("2"), namesrv, &[]);
    assert_eq!(Wire::connect(address).unwrap().bodies("orders", 0), ["first", "last"]);
}
