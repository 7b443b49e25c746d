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
    server.ok("topic set orders --queues 3");
    server.refuses("topic set orders --queues 1", "", "4 messages that no group has consumed");
    commit(&mut wire, "billing", ("orders", 1), 1);
    commit(&mut wire, "billing", ("orders", 2), 2);
    server.refuses("topic set orders --queues 2", "", "2 messages that the known groups have read");
    server.ok("topic set orders --queues 2 --yes");
    let unread = "1 message that the group billing has not consumed";
    server.refuses("topic set orders --queues 1", "", unread);
    assert!(server.ok("topic set orders --queues 1 --dry-run").contains(unread));
    server.refuses("topic set orders --access write", "", "3 messages that the group billing");
    let file = server.ok("export");
    server.refuses("import -", &file.replace("readQueues = 2", "readQueues = 1"), unread);
    server.refuses("import -", &file.replace("perm = 6", "perm = 2"), "3 messages");
    assert_eq!(server.bodies("orders"), ["0", "1", "3", "4"]);
    server.ok("topic set orders --access write --yes");
    server.refuses("topic set orders --queues 1", "", unread);
    server.ok("topic set orders --queues 1 --access read-write --yes");
    assert_eq!(server.bodies("orders"), ["0", "3"]);
}

#[test]
fn a_broker_warns_a_tool_that_cannot_ask() {
    let server = Server::start(&[]);
    let mut wire = server.wire();
    wire.ask(&CreateTopic::plain("orders", 2)).unwrap();
    commit(&mut wire, "billing", ("orders", 0), 0);
    send(&mut wire, ("orders", 1), &[], "unread");
    let ran = server.run("admin updateTopic -c DefaultCluster -t orders -r 1 -w 1", "");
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
    server.refuses("import -", "[topics.orders]\nreadQueues = 4\nwriteQueues = 8", unread);

    assert!(server.run("apply -f -", "topics: [{name: wide, writeQueues: 16}]").is_ok);
    assert!(server.ok("export").contains("[topics.wide]\nreadQueues = 16\nwriteQueues = 16"));

    let ran = server.run("admin updateTopic -c DefaultCluster -t orders -r 4 -w 8", "");
    assert!(ran.is_ok && ran.err.contains("Set readQueueNums=8"), "{ran:?}");
    // The cluster's own export is accepted.
    let ran = server.run("import -", &server.ok("export"));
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
    wait_until("the timer", || server.ok("timer list").find("delayed"));
    send(&mut wire, ("open", 1), &[("TRAN_MSG", "true"), ("PGROUP", "tests")], "half");
    server.refuses("topic set delayed --access write", "", "delayed messages that are not due yet");
    server.refuses("topic set open --access none", "", "1 open transactions");
    server.ok("topic set idle --access none");
    server.ok("topic set delayed --queues 1");
}
