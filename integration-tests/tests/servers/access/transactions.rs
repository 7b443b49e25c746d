//! Transactions of tenants whose producer groups have the same name.

use auth::Credentials;
use integration_tests::ask;
use integration_tests::wire::Wire;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::send::{Send, SendMessageReply};
use protocol::record::{Record, sys_flag};
use protocol::request::RequestCode;

use crate::access::roles::{More, Roles, wire};

const BEAT: &str = r#"{"clientID":"c","producerDataSet":[{"groupName":"producers"}]}"#;

/// A producer of the group who may send to this topic alone.
fn producer(roles: &Roles, topic: &str) -> Wire {
    roles.run(&format!("user create {topic}"), "sesame");
    roles.run(&format!("user allow {topic} Topic:{topic}"), "");
    wire(roles.broker, Some(&Credentials::new(topic, "sesame")))
}

/// Sends a half message, and tells its offset.
fn begin(wire: &mut Wire, topic: &str, more: &str) -> i64 {
    let properties = format!("TRAN_MSG\u{1}true\u{2}PGROUP\u{1}producers\u{2}{more}");
    let send = Send {
        sys_flag: sys_flag::TRANSACTION_PREPARED,
        properties: Some(&properties),
        ..Send::plain("producers", topic, 0)
    };
    let reply = wire.call(ask::send(RequestCode::SendMessageV2, &send, b"x".to_vec())).unwrap();
    assert_eq!(reply.code, 0, "{:?}", reply.remark);
    reply.fields.read::<SendMessageReply>().unwrap().queue_offset
}

#[test]
fn a_tenant_neither_sees_nor_replaces_the_half_messages_of_another() {
    let broker = &[
        ("transactionTimeOut", "1"),
        ("transactionCheckInterval", "20"),
        ("transactionCheckMax", "1000"),
    ];
    let roles = Roles::start(&More { broker, ..More::default() });
    roles.run("topic create salaries", "");
    let [mut shop, mut payroll] = ["orders", "salaries"].map(|topic| producer(&roles, topic));
    let theirs = begin(&mut payroll, "salaries", "");
    begin(&mut shop, "orders", &format!("TRAN_PREPARED_QUEUE_OFFSET\u{1}{theirs}\u{2}"));
    for (wire, topic) in [(&mut shop, "orders"), (&mut payroll, "salaries")] {
        wire.push(Command::request(RequestCode::Heartbeat.to_wire(), &Empty {}).with_body(BEAT));
        wire.flush().unwrap();
        let questions = std::iter::repeat_with(|| wire.receive().unwrap());
        for question in questions.filter(|said| !said.is_reply()).take(3) {
            assert_eq!(Record::decode(&question.body).unwrap().0.topic, topic);
        }
    }
}
