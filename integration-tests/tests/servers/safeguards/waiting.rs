//! The plans of a deletion and a purge count the messages that the queues of the topic do not show.

use integration_tests::ask;
use integration_tests::cluster::wait_until;
use protocol::fields::Sink as _;
use protocol::header::pop::PopMessage;
use protocol::header::send::Send;
use protocol::properties;
use protocol::record::sys_flag;
use protocol::request::RequestCode;

use super::server::{Server, send};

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
    let pruned = server.run("import - --prune --dry-run", "[topics.other]\n");
    assert!(pruned.err.contains(&format!("leave {counts} of reminders ")), "{pruned:?}");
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
