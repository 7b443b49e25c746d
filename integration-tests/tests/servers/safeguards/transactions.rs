//! Retention does not end an open transaction, and operators see how a transaction has ended.

use integration_tests::ask;
use integration_tests::cluster::{Standalone, wait_until};
use integration_tests::wire::Wire;
use protocol::body::{HeartbeatData, ProducerData};
use protocol::fields::Sink as _;
use protocol::header::offset::GetMinOffset;
use protocol::header::send::{Send, SendMessageReply};
use protocol::header::transaction::{CheckTransactionState, EndTransaction};
use protocol::json::{self, Dialect};
use protocol::record::sys_flag;
use protocol::request::RequestCode;
use protocol::{id, name, properties};

use super::server::{SMALL_FILES, Server, send};

const SETTINGS: [(&str, &str); 4] = [
    ("fileReservedTime", "0"),
    ("transactionTimeOut", "100"),
    ("transactionCheckInterval", "200"),
    ("transactionCheckMax", "2"),
];

/// Sends a half message whose id and body are `key`, and returns the request that commits it.
pub(super) fn begin(wire: &mut Wire, key: &str) -> EndTransaction {
    let flags = sys_flag::TRANSACTION_PREPARED;
    let header = Send { sys_flag: flags, ..Send::plain("shop", "payments", 0) };
    let mut request = ask::send(RequestCode::SendMessageV2, &header, key.into());
    let pairs = [("TRAN_MSG", "true"), ("PGROUP", "shop"), ("UNIQ_KEY", key)];
    request.fields.put("i", &properties::encode(pairs));
    let sent: SendMessageReply = wire.call(request).unwrap().fields.read().unwrap();
    EndTransaction {
        topic: None,
        producer_group: "shop".to_owned(),
        tran_state_table_offset: sent.queue_offset,
        commit_log_offset: id::decode_offset_id(&sent.msg_id).unwrap().1,
        commit_or_rollback: sys_flag::TRANSACTION_COMMIT,
        from_transaction_check: None,
        msg_id: key.to_owned(),
        transaction_id: None,
    }
}

/// Writes several log files, and waits until retention has deleted everything that came before them.
fn delete_log(server: &Server) {
    let mut wire = server.wire();
    let end = ask::status(&mut wire, "commitLogMaxOffset").unwrap();
    for _ in 0..4 {
        send(&mut wire, ("filler", 0), &[], &"x".repeat(600_000));
    }
    wait_until("the deletion of the log files", || {
        wire.ask_plain(RequestCode::DeleteExpiredCommitLog, Vec::new()).unwrap();
        ask::status(&mut wire, "commitLogMinOffset").unwrap() > end
    });
}

/// Connects a producer, and returns the ids in its first `count` checks.
fn checks(server: &Server, count: usize) -> Vec<String> {
    let mut wire = server.wire();
    let producer_data_set = vec![ProducerData { group_name: "shop".to_owned() }];
    let data = HeartbeatData { client_id: "a".to_owned(), producer_data_set, ..Default::default() };
    let heartbeat = ask::heartbeat("a", "shop", "payments");
    wire.push(heartbeat.with_body(json::write(&data, Dialect::Standard)));
    wire.flush().unwrap();
    let frames = std::iter::repeat_with(|| wire.receive().unwrap());
    let checks = frames.filter(|it| !it.is_reply()).take(count);
    checks.map(|it| it.fields.read::<CheckTransactionState>().unwrap().msg_id.unwrap()).collect()
}

/// Everything that a command prints. A restart changes the address of the nameserver.
fn printed(server: &Server, line: &str) -> String {
    let ran = server.run(&format!("{line} -n {}", server.standalone.nameserver), "");
    ran.out + &ran.err
}

fn restart(server: &mut Server, settings: &[(&str, &str)]) {
    server.standalone.process.kill();
    let settings = [&[SMALL_FILES], settings].concat();
    server.standalone = Standalone::start(server.data.path(), &settings).unwrap();
}

#[test]
fn a_transaction_outlives_its_log_file_and_a_restart_and_gets_all_its_checks() {
    let mut server = Server::start(&SETTINGS);
    server.ok("topic create payments --queues 1");
    let mut wire = server.wire();
    let [before, after, _] = ["before", "after", "unknown"].map(|key| begin(&mut wire, key));
    delete_log(&server);
    let other = EndTransaction { msg_id: "other".to_owned(), ..before.clone() };
    assert!(wire.ask(&other).is_err(), "the offset alone does not name the transaction");
    wire.ask(&before).unwrap();
    assert_eq!(wire.bodies("payments", 0), ["before"]);

    restart(&mut server, &SETTINGS);
    delete_log(&server);
    let mut wire = server.wire();
    wire.ask(&after).unwrap();
    assert_eq!(ask::send_one(&mut wire, "payments", 0).unwrap().queue_offset, 2);

    assert_eq!(checks(&server, 2), ["unknown"; 2]);
    let words = ["WARN", name::TRANSACTION_EXPIRED_TOPIC, "payments", "unknown"];
    let is_report = |line: &str| words.iter().all(|word| line.contains(word));
    server.standalone.process.line(|line| is_report(line).then_some(())).unwrap();
    let undecided = wait_until("the flush of the undecided transaction", || {
        Some(wire.bodies(name::TRANSACTION_EXPIRED_TOPIC, 0)).filter(|bodies| !bodies.is_empty())
    });
    assert_eq!(undecided, ["unknown"]);

    let nameserver = server.standalone.nameserver;
    server.ok(&format!("topic purge TRANS_CHECK_MAX_TIME_TOPIC --yes -n {nameserver}"));
    let topic = name::TRANSACTION_EXPIRED_TOPIC.to_owned();
    assert_eq!(wire.ask(&GetMinOffset { topic, queue_id: 0 }).unwrap().0.offset, 1);
}

#[test]
fn a_discarded_transaction_is_reported_and_its_checks_restart_once() {
    let mut server = Server::start(&SETTINGS[1..]);
    server.ok("topic create payments --queues 1");
    let commit = begin(&mut server.wire(), "order-1");
    checks(&server, 2);
    let is_discarded =
        |server: &Server| printed(server, "message transaction list").contains("discarded");
    wait_until("the discarded transaction", || is_discarded(&server));
    wait_until("the finding", || {
        printed(&server, "doctor").contains("discarded at least 1 transaction")
    });
    assert!(printed(&server, "message track payments order-1").contains("was discarded"));
    assert!(server.wire().ask(&commit).is_err());

    // The broker must not count checks for the connection that has just closed.
    restart(&mut server, &SETTINGS[1..]);
    wait_until("the restart of the checks", || {
        printed(&server, "message transaction check --topic payments").contains("1 discarded")
    });
    restart(&mut server, &SETTINGS[1..]);
    wait_until("the open transaction", || {
        printed(&server, "message transaction list").contains("order-1")
    });
    assert!(!is_discarded(&server));
    assert_eq!(checks(&server, 2), ["order-1"; 2]);
}

#[test]
fn a_search_names_the_state_of_a_message_outside_its_topic() {
    let mut server = Server::start(&[]);
    server.ok("topic create payments --queues 1");
    let mut wire = server.wire();
    let [_, undone] = ["open", "undone"].map(|key| begin(&mut wire, key));
    let rollback = sys_flag::TRANSACTION_ROLLBACK;
    wire.ask(&EndTransaction { commit_or_rollback: rollback, ..undone }).unwrap();
    server.ok("pub payments -k waiting --delay 1h x");
    server.ok("pub payments -k recalled --delay 1h x");
    server.ok("message timer cancel --topic payments recalled");

    // A restart forgets the outcomes of transactions.
    for _ in 0..2 {
        for (line, state) in [
            ("message track payments open", "waits for the outcome"),
            ("message track payments undone", "was rolled back"),
            ("message find payments -k waiting", "is delayed, and is due in"),
            ("message find payments -k recalled", "was cancelled"),
        ] {
            wait_until(state, || printed(&server, line).contains(state));
        }
        restart(&mut server, &[]);
    }
}
