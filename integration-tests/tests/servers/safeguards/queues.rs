//! Fewer queues, or the loss of the permission to read, hide no message without a warning.

use integration_tests::cluster::wait_until;
use protocol::header::topic::CreateTopic;

use super::server::{Server, commit, send};

#[test]
fn commands_ask_before_they_hide_unread_messages() {
    let server = Server::start(&[]);
    let mut wire = server.wire();
    server.ok("topic create orders --queues 4");
    for number in 0..6 {
        send(&mut wire, ("orders", number % 3), &[], &number.to_string());
    }
    server.ok("topic update orders --queues 3");
    server.refuses("topic update orders --queues 1", "", "4 messages that no group has consumed");
    commit(&mut wire, "billing", ("orders", 1), 1);
    commit(&mut wire, "billing", ("orders", 2), 2);
    server.refuses(
        "topic update orders --queues 2",
        "",
        "2 messages that the known groups have read",
    );
    server.ok("topic update orders --queues 2 --yes");
    let unread = "1 message that the group billing has not consumed";
    server.refuses("topic update orders --queues 1", "", unread);
    assert!(server.ok("topic update orders --queues 1 --dry-run").contains(unread));
    server.refuses("topic update orders --access write", "", "3 messages that the group billing");
    let file = server.ok("export");
    server.refuses("apply -f -", &file.replace("queues: 2", "queues: 1"), unread);
    server.refuses(
        "apply -f -",
        &file.replace("access: read-write", "access: write"),
        "3 messages",
    );
    assert_eq!(server.bodies("orders"), ["0", "1", "3", "4"]);
    server.ok("topic update orders --access write --yes");
    server.refuses("topic update orders --queues 1", "", unread);
    server.ok("topic update orders --queues 1 --access read-write --yes");
    assert_eq!(server.bodies("orders"), ["0", "3"]);
}

#[test]
fn a_broker_warns_a_tool_that_cannot_ask() {
    let server = Server::start(&[]);
    let mut wire = server.wire();
    wire.ask(&CreateTopic::plain("orders", 2)).unwrap();
    commit(&mut wire, "billing", ("orders", 0), 0);
    send(&mut wire, ("orders", 1), &[], "unread");
    let ran = server.run("tools admin updateTopic -c DefaultCluster -t orders -r 1 -w 1", "");
    let warning = "hides unread messages: 1 for group billing";
    assert!(ran.is_ok && ran.err.contains(warning), "{ran:?}");
    server
        .standalone
        .process
        .line(|line| line.find(warning).and_then(|_| line.find("WARN")))
        .unwrap();
}

#[test]
fn producers_get_no_unread_queues_without_a_warning() {
    let server = Server::start(&[]);
    let unread = "producers write to 8 queues, but consumers read only 4";
    let yaml = "topics: [{name: orders, readQueues: 4, writeQueues: 8}]";
    server.refuses("apply -f -", yaml, unread);

    assert!(server.run("apply -f -", "topics: [{name: wide, writeQueues: 16}]").is_ok);
    assert!(server.ok("export").contains("name: wide\n    queues: 16\n"));

    let ran = server.run("tools admin updateTopic -c DefaultCluster -t orders -r 4 -w 8", "");
    assert!(ran.is_ok && ran.err.contains("Set readQueueNums=8"), "{ran:?}");
    // The cluster's own export is accepted.
    let ran = server.run("apply -f -", &server.ok("export"));
    assert!(ran.is_ok && ran.err.contains(unread), "{ran:?}");
}

#[test]
fn pending_messages_reach_a_readable_queue_or_are_named() {
    let server = Server::start(&[]);
    let mut wire = server.wire();
    for topic in ["moved", "delayed", "open", "idle"] {
        wire.ask(&CreateTopic::plain(topic, 2)).unwrap();
    }
    wire.ask(&CreateTopic { read_queue_nums: 1, ..CreateTopic::plain("moved", 2) }).unwrap();
    send(&mut wire, ("moved", 1), &[("TIMER_DELAY_MS", "100")], "delayed");
    wait_until("the delivery", || (wire.bodies("moved", 0) == ["delayed"]).then_some(()));
    send(&mut wire, ("delayed", 1), &[("TIMER_DELAY_SEC", "3600")], "later");
    wait_until("the timer", || server.ok("message timer list").find("delayed"));
    send(&mut wire, ("open", 1), &[("TRAN_MSG", "true"), ("PGROUP", "tests")], "half");
    server.refuses(
        "topic update delayed --access write",
        "",
        "delayed messages that are not due yet",
    );
    server.refuses("topic update open --access none", "", "1 open transactions");
    server.ok("topic update idle --access none");
    server.ok("topic update delayed --queues 1");
}
