//! A slave of a RocketMQ master deletes log files by its own retention, so a long migration does not fill its disk.

use integration_tests::ask;
use integration_tests::cluster::{self, wait_until};
use integration_tests::wire::Wire;
use protocol::request::RequestCode;

use super::{end_of_log, history, ours, stock_master};

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn a_slave_of_a_stock_master_deletes_expired_files_and_can_be_promoted() {
    let data = tempfile::tempdir().unwrap();
    let folder = |name: &str| data.path().join(name);
    let (_nameserver, namesrv) = cluster::nameserver(&folder("nameserver")).unwrap();
    let (master, address) = stock_master(&folder("stock"), namesrv);
    let mut wire = Wire::connect(address).unwrap();
    for topic in ["padding", "orders"] {
        wire.ask(&ask::topic(topic, 1)).unwrap();
    }
    let file_bytes: u64 = history::STOCK_FILES.1.parse().unwrap();
    while end_of_log(&mut wire) <= file_bytes {
        history::send(&mut wire, || ask::plain_send("padding", 0, &[b'x'; 200_000]));
    }
    history::send(&mut wire, || ask::plain_send("orders", 0, b"kept"));
    let end = end_of_log(&mut wire);

    let role = [("brokerRole", "SLAVE"), ("brokerId", "1"), ("fileReservedTime", "0")];
    let (slave, address) = ours(&folder("slave"), namesrv, &role);
    let mut wire = Wire::connect(address).unwrap();
    wait_until("copying the log", || end_of_log(&mut wire) >= end);
    wait_until("deleting the first log file", || {
        wire.ask_plain(RequestCode::DeleteExpiredCommitLog, Vec::new()).unwrap();
        ask::status(&mut wire, "commitLogMinOffset").unwrap() > 0
    });
    history::stop(slave);
    drop(master);

    let (_promoted, address) = ours(&folder("slave"), namesrv, &[]);
    assert_eq!(Wire::connect(address).unwrap().bodies("orders", 0), ["kept"]);
}
