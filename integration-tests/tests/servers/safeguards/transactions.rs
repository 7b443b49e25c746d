//! Retention does not end an open transaction.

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

    server.standalone.process.kill();
    let settings = [&[SMALL_FILES], &SETTINGS[..]].concat();
    server.standalone = Standalone::start(server.data.path(), &settings).unwrap();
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
