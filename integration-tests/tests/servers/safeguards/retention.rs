//! The figures of a group: deleted messages, and the time of its last progress.

use integration_tests::cluster::wait_until;
use integration_tests::scrape;

use super::server::{Server, commit, send};

#[test]
fn a_clean_up_that_deletes_unread_messages_names_the_group() {
    let server = Server::start(&[("httpPort", "0"), ("fileReservedTime", "0")]);
    let mut wire = server.wire();
    server.ok("topic create orders --queues 1");
    for (group, offset) in [("billing", 2), ("shipping", 30)] {
        commit(&mut wire, group, ("orders", 0), offset);
    }
    for _ in 0..30 {
        send(&mut wire, ("orders", 0), &[], &"x".repeat(100_000));
    }
    let port = scrape::port(&server.standalone.process).unwrap();
    let counted = |group: &str| {
        let metrics = scrape::get(port, "/metrics").unwrap();
        scrape::value(
            &metrics,
            &["ferromq_consumer_deleted_unread_messages_total", group, "orders"],
        )
    };
    let start = wait_until("the deletion of two log files", || {
        server.ok("tools admin deleteExpiredCommitLog -c DefaultCluster");
        server.json("topic show orders")[0]["start"].as_i64().filter(|start| *start >= 20)
    });
    wait_until("the metric", || counted("billing").filter(|count| *count as i64 == start - 2));
    assert_eq!(counted("shipping"), None);
    let is_warning =
        |line: &str| ["WARN", "billing", "orders"].iter().all(|word| line.contains(word));
    server.standalone.process.line(|line| is_warning(line).then_some(())).unwrap();
    let queue = &server.json("group lag billing -t orders")[0];
    assert_eq!(
        [&queue["consumed"], &queue["deletedUnread"], &queue["lag"]],
        [2, start - 2, 30 - start]
    );
    for listing in ["group list", "topic groups orders"] {
        assert_eq!(server.json(listing)[0]["lag"], 30 - start, "{listing}");
    }
}

#[test]
fn the_last_consumption_is_the_time_of_the_commit() {
    let server = Server::start(&[]);
    let mut wire = server.wire();
    server.ok("topic create orders --queues 1");
    for _ in 0..2 {
        send(&mut wire, ("orders", 0), &[], "old");
    }
    let stored = server.json("topic show orders")[0]["lastStored"].as_str().unwrap().to_owned();
    wait_until("a later commit time", || {
        commit(&mut wire, "billing", ("orders", 0), 0);
        commit(&mut wire, "billing", ("orders", 0), 1);
        let lag = server.json("group lag billing -t orders");
        (lag[0]["lastConsumed"].as_str()? > stored.as_str()).then_some(())
    });
}
