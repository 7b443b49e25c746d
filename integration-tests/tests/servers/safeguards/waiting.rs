//! The plans of a deletion and a purge count the messages that the queues of the topic do not show, and a deletion
//! cancels them.

use integration_tests::ask;
use integration_tests::cluster::wait_until;
use integration_tests::wire::Wire;
use protocol::fields::Sink as _;
use protocol::header::pop::PopMessage;
use protocol::header::send::Send;
use protocol::header::topic::DeleteTopic;
use protocol::properties;
use protocol::record::sys_flag;
use protocol::request::RequestCode;
use serde_json::json;

use super::forget_topic::retry;
use super::server::{Server, send};
use super::transactions::begin;

#[test]
fn a_deletion_names_delayed_messages_and_open_transactions() {
    let server = Server::start(&[]);
    let mut wire = server.wire();
    for (topic, count) in [("reminders", 1002), ("other", 1)] {
        wire.ask(&ask::topic(topic, 1)).unwrap();
        for _ in 0..count {
            send(&mut wire, (topic, 0), &[("TIMER_DELAY_SEC", "3600")], "later");
        }
    }
    let flags = sys_flag::TRANSACTION_PREPARED;
    let header = Send { sys_flag: flags, ..Send::plain("shop", "reminders", 0) };
    let mut half = ask::send(RequestCode::SendMessageV2, &header, b"open".to_vec());
    half.fields.put("i", &properties::encode([("TRAN_MSG", "true"), ("PGROUP", "shop")]));
    assert_eq!(wire.call(half).unwrap().code, 0);
    let counts = "1002 delayed messages and 1 open transaction";
    wait_until("the counts", || server.ok("topic delete reminders --dry-run").contains(counts));
    let pruned = server.run("apply -f - --prune --dry-run", "topics: [{name: other}]");
    assert!(pruned.err.contains(&format!("cancel {counts} of reminders")), "{pruned:?}");
}

#[test]
fn a_recreated_topic_gets_nothing_that_waited_for_its_predecessor() {
    let server = Server::start(&[("messageDelayLevel", "3s 1h")]);
    let mut wire = server.wire();
    let wait_in_every_way = |wire: &mut Wire, body: &str| {
        wire.ask(&ask::topic("payments", 1)).unwrap();
        for delay in [("TIMER_DELAY_SEC", "3"), ("DELAY", "1")] {
            send(wire, ("payments", 0), &[delay], body);
        }
        retry(wire, "payments", body, 1);
        begin(wire, body)
    };
    wire.ask(&ask::topic("payments", 1)).unwrap();
    send(&mut wire, ("payments", 0), &[("TIMER_DELAY_SEC", "3600")], "old");
    retry(&mut wire, "payments", "old", 2);
    begin(&mut wire, "abandoned");
    let counts = "1 delayed message and 1 pending retry and 1 open transaction";
    wait_until("the counts", || server.ok("topic delete payments --dry-run").contains(counts));

    let old = wait_in_every_way(&mut wire, "old");
    wire.ask(&DeleteTopic { topic: "payments".to_owned() }).unwrap();
    // Retries that were due before the deletion are stored in the topic of their group.
    let stored_retries = wire.bodies("%RETRY%g", 0).len();
    let new = wait_in_every_way(&mut wire, "new");
    let refusal = format!("{:#}", wire.ask(&old).unwrap_err());
    assert!(refusal.contains("its topic was deleted"), "{refusal}");
    wire.ask(&new).unwrap();

    wait_until("no waiting messages", || {
        ["message timer list", "message transaction list"]
            .iter()
            .all(|line| server.json(line) == json!([]))
    });
    assert_eq!(wire.bodies("payments", 0), ["new"; 4]);
    assert_eq!(wire.bodies("%RETRY%g", 0)[stored_retries..], ["new"]);
}

#[test]
fn a_deletion_frees_the_space_of_delayed_messages() {
    let server = Server::start(&[]);
    let mut wire = server.wire();
    wire.ask(&ask::topic("reminders", 1)).unwrap();
    for _ in 0..30 {
        send(&mut wire, ("reminders", 0), &[("TIMER_DELAY_SEC", "3600")], &"x".repeat(100_000));
    }
    server.ok("topic delete reminders --yes");
    wait_until("the deletion of two log files", || {
        ask::status(&mut wire, "commitLogMinOffset").unwrap() >= 2 << 20
    });
}

#[test]
fn a_purge_names_the_retries_of_a_group_that_pops() {
    let server = Server::start(&[]);
    let mut wire = server.wire();
    wire.ask(&ask::topic("mails", 1)).unwrap();
    ask::make_group(&mut wire, "mailer").unwrap();
    for body in ["popped", "unread"] {
        send(&mut wire, ("mails", 0), &[], body);
    }
    assert!(!server.ok("topic purge mails --dry-run").contains("retr"));
    let pop = PopMessage {
        max_msg_nums: 1,
        invisible_time: 600_000,
        ..PopMessage::plain("mailer", "mails")
    };
    wire.ask(&pop).unwrap();
    wait_until("the count", || {
        let plan = server.run("topic purge mails --dry-run", "");
        plan.out.contains("retries of popped messages (1 of mailer)")
            && plan.err.contains("discard 1 popped message that awaits")
    });
}
