//! A whole cluster on this machine whose masters are killed: every acknowledged message stays, and all else that a
//! broker remembers.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use integration_tests::ask::{self, Consumed};
use integration_tests::cluster::{self, PATIENCE, a_moment, until};
use integration_tests::demo::{Demo, GROUP, master_address, switch_master};
use integration_tests::wire::{Wire, bodies};
use protocol::body::{LockBatchRequestBody, LockBatchResponseBody, MessageQueue};
use protocol::fields::Sink as _;
use protocol::header::client::GetConsumerListByGroup;
use protocol::header::pop::{AckMessage, PopMessage, PopMessageReply};
use protocol::header::send::{Send, SendMessageReply};
use protocol::header::transaction::EndTransaction;
use protocol::id;
use protocol::json::{self, Dialect};
use protocol::record::sys_flag;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::clock;
use rustix::process::{Signal, kill_process};

const TOPIC: &str = "t";
/// How long the message waits that has a time of its own: longer than the first switch takes.
const WAITS_MS: i64 = 8000;

/// Sends until so many more are acknowledged, to this broker or to the master of the moment, and says for how long none
/// was.
fn send(
    demo: &Demo,
    by: Option<SocketAddr>,
    acknowledged: &mut BTreeSet<String>,
    next: &mut usize,
    count: usize,
) -> Duration {
    let mut wire = None;
    let mut last = clock::instant();
    let mut gap = Duration::ZERO;
    let enough = acknowledged.len() + count;
    while acknowledged.len() < enough {
        *next += 1;
        let body = format!("message {next}");
        wire = wire.or_else(|| by.map_or_else(|| demo.connect(), Wire::connect).ok());
        let request = ask::plain_send(TOPIC, 0, body.as_bytes());
        let reply = wire.as_mut().and_then(|wire| wire.call(request).ok());
        if reply.is_some_and(|reply| reply.code == ReplyCode::Success.to_wire()) {
            acknowledged.insert(body);
            gap = gap.max(last.elapsed());
            last = clock::instant();
        } else {
            wire = None;
            a_moment();
        }
        let said = || demo.process.said();
        assert!(last.elapsed() < PATIENCE, "nothing is acknowledged any more:\n{}", said());
    }
    gap
}

/// What a master was told, and has to be true of the next one.
struct Remembered {
    consumed: Consumed,
    /// Handles of a message that is being worked on.
    popped: AckMessage,
    half: SendMessageReply,
    due_ms: i64,
}

fn pop(wire: &mut Wire, messages: i32) -> (Option<PopMessageReply>, Vec<String>) {
    let request = PopMessage {
        queue_id: 0,
        max_msg_nums: messages,
        born_time: clock::now_ms(),
        ..PopMessage::plain("poppers", "popped")
    };
    match wire.ask(&request) {
        Ok((reply, records)) => (Some(reply), bodies(&records)),
        Err(_) => (None, Vec::new()),
    }
}

/// Which queues a client is granted.
fn lock(wire: &mut Wire, client: &str) -> usize {
    let wanted = LockBatchRequestBody {
        client_id: client.to_owned(),
        consumer_group: "readers".to_owned(),
        mq_set: [MessageQueue::new("kept", GROUP, 1)].into(),
        only_this_broker: true,
    };
    let wanted = json::write(&wanted, Dialect::Fastjson);
    let granted = wire.ask_plain(RequestCode::LockBatchMq, wanted).unwrap();
    json::read::<LockBatchResponseBody>(&granted).unwrap().lock_ok_mq_set.len()
}

impl Remembered {
    fn tell(wire: &mut Wire) -> Self {
        for topic in ["kept", "popped", "late"] {
            wire.ask(&ask::topic(topic, 3)).unwrap();
        }
        ask::make_group(wire, "readers").unwrap();
        assert_eq!(lock(wire, "first"), 1);

        for body in ["acknowledged", "in hand", "new"] {
            let sent = wire.call(ask::plain_send("popped", 0, body.as_bytes())).unwrap();
            assert_eq!(sent.code, 0, "{:?}", sent.remark);
        }
        let (reply, popped) = pop(wire, 2);
        assert_eq!(popped, ["acknowledged", "in hand"]);
        let reply = reply.unwrap();
        let handle = |offset: i64| AckMessage {
            consumer_group: "poppers".to_owned(),
            topic: "popped".to_owned(),
            queue_id: 0,
            extra_info: format!(
                "0 {} {} {} 0 {GROUP} 0 {offset}",
                reply.pop_time, reply.invisible_time, reply.revive_qid
            ),
            offset,
            lite_topic: None,
        };
        wire.ask(&handle(0)).unwrap();

        let due_ms = clock::now_ms() + WAITS_MS;
        let mut late = ask::plain_send("late", 0, b"late");
        late.fields.put("i", format!("TIMER_DELIVER_MS\u{1}{due_ms}\u{2}").as_bytes());
        assert_eq!(wire.call(late).unwrap().code, 0);
        let half = Send {
            sys_flag: sys_flag::TRANSACTION_PREPARED,
            properties: Some("TRAN_MSG\u{1}true\u{2}PGROUP\u{1}tests\u{2}"),
            ..Send::plain("tests", "kept", 0)
        };
        let half = wire.call(ask::send(RequestCode::SendMessageV2, &half, b"half".to_vec()));
        let half = half.unwrap().fields.read().unwrap();
        let consumed = ("readers".to_owned(), "popped".to_owned(), 0);
        wire.ask(&ask::update_offset(&consumed, 2)).unwrap();
        Self { consumed, popped: handle(1), half, due_ms }
    }

    /// What commits change reaches the others within a second.
    fn until_known(&self, demo: &Demo) {
        let started = clock::instant();
        let known = || {
            let master = master_address(demo.nameserver).ok()?;
            let slaves = (0..3).map(|at| demo.broker(at)).filter(|address| *address != master);
            let mut has_it = slaves.map(|address| {
                let mut wire = Wire::connect(address).ok()?;
                let all = wire.ask_plain(RequestCode::GetAllConsumerOffset, Vec::new()).ok()?;
                String::from_utf8_lossy(&all).contains("popped@readers\":{0:2}").then_some(())
            });
            has_it.all(|it| it.is_some()).then_some(())
        };
        while known().is_none() {
            assert!(started.elapsed() < PATIENCE, "slaves do not learn of an offset");
            a_moment();
        }
    }

    fn check(&self, wire: &mut Wire) {
        assert_eq!(wire.ask(&ask::query_offset(&self.consumed)).unwrap().0.offset, 2);
        assert_eq!(lock(wire, "second"), 0, "the queue is another client's");
        assert_eq!(lock(wire, "first"), 1);
        assert_eq!(pop(wire, 32).1, ["new"], "what is acknowledged or in hand does not come again");
        wire.ask(&self.popped).expect("the handle is as good as before");
        let (_, commit_log_offset) = id::decode_offset_id(&self.half.msg_id).unwrap();
        let end = EndTransaction {
            topic: Some("kept".to_owned()),
            producer_group: "tests".to_owned(),
            tran_state_table_offset: self.half.queue_offset,
            commit_log_offset,
            commit_or_rollback: sys_flag::TRANSACTION_COMMIT,
            from_transaction_check: Some(false),
            msg_id: String::new(),
            transaction_id: None,
        };
        wire.ask(&end).unwrap();
        assert_eq!(wire.bodies("kept", 0), ["half"]);
        let started = clock::instant();
        while wire.bodies("late", 0) != ["late"] {
            assert!(started.elapsed() < PATIENCE, "a message does not come at its time");
            a_moment();
        }
        assert!(clock::now_ms() >= self.due_ms, "it came too early");
    }
}

/// A client stays connected over a planned switch: it is served on, and the new role knows its consumers.
fn switch_under_a_client(demo: &Demo) {
    let before = master_address(demo.nameserver).unwrap();
    let mut wire = Wire::connect(before).unwrap();
    let heartbeat = br#"{"clientID":"stays","consumerDataSet":[{"groupName":"readers"}]}"#;
    wire.ask_plain(RequestCode::Heartbeat, heartbeat.to_vec()).unwrap();
    until("a switch", || switch_master(&demo.controllers).ok()).unwrap();
    until("a send that is forwarded", || {
        let reply = wire.call(ask::plain_send("switched", 0, b"x")).expect("it stays connected");
        let stored: SendMessageReply = reply.fields.read().ok()?;
        (id::decode_offset_id(&stored.msg_id).unwrap().0 != before).then_some(())
    })
    .unwrap();
    let members = wire.ask(&GetConsumerListByGroup { consumer_group: "readers".to_owned() });
    assert!(String::from_utf8_lossy(&members.unwrap().1).contains("stays"));
}

#[test]
fn killed_masters_are_replaced_and_nothing_is_forgotten() {
    let demo = Demo::start(&[]).unwrap();
    let mut acknowledged = BTreeSet::new();
    let mut next = 0;
    let mut master = demo.master().unwrap();
    let remembered = Remembered::tell(&mut demo.connect().unwrap());
    send(&demo, None, &mut acknowledged, &mut next, 100);
    remembered.until_known(&demo);
    let kills = std::env::var("FERROMQ_KILLS").ok().and_then(|text| text.parse().ok());
    for kill in 0..kills.unwrap_or(2) {
        kill_process(master.pid, Signal::KILL).unwrap();
        let gap = send(&demo, None, &mut acknowledged, &mut next, 300);
        println!("master killed: {} ms without an acknowledgement", gap.as_millis());
        if kill == 0 {
            remembered.check(&mut demo.connect().unwrap());
        }
        // The one that was killed has come back, follows, and may become master again.
        master = demo.master_but(&master.name).unwrap();
    }
    // Told to end, a master hands over first, and forwards what comes by the old route until nobody does any more.
    let before = master_address(demo.nameserver).unwrap();
    kill_process(master.pid, Signal::TERM).unwrap();
    let mut gap = Duration::ZERO;
    while master_address(demo.nameserver).map_or(true, |master| master == before) {
        gap = gap.max(send(&demo, Some(before), &mut acknowledged, &mut next, 20));
    }
    gap = gap.max(send(&demo, Some(before), &mut acknowledged, &mut next, 100));
    println!("master told to end: {} ms without an acknowledgement", gap.as_millis());
    switch_under_a_client(&demo);
    let found: BTreeSet<String> = demo.connect().unwrap().bodies(TOPIC, 0).into_iter().collect();
    let lost: Vec<_> = acknowledged.difference(&found).collect();
    assert!(lost.is_empty(), "{} of {} are lost: {lost:?}", lost.len(), acknowledged.len());
}

#[test]
fn the_demo_restarts_a_killed_master_although_its_program_was_replaced() {
    let built = cluster::ferromq();
    let built = Path::new(built.get_program());
    let folder = tempfile::tempdir_in(built.parent().unwrap()).unwrap();
    let program = folder.path().join("ferromq");
    std::fs::hard_link(built, &program).unwrap();
    let demo = Demo::start_program(cluster::program(&program), &[]).unwrap();
    let master = demo.master().unwrap();
    let wait_for = |text: String| demo.process.line(|line| line.contains(&text).then_some(()));

    std::fs::remove_file(&program).unwrap();
    kill_process(master.pid, Signal::KILL).unwrap();
    wait_for(format!("cannot start {}", master.name)).unwrap();

    std::fs::hard_link(built, &program).unwrap();
    wait_for(format!("{} was restarted", master.name)).unwrap();
}

#[test]
fn a_poll_through_the_proxy_does_not_stay_with_a_master_that_hangs() {
    const SUSPEND: i32 = 2;
    let demo = Demo::start(&[]).unwrap();
    let master = demo.master().unwrap();
    send(&demo, None, &mut BTreeSet::new(), &mut 0, 1);
    let mut wire = Wire::connect(demo.proxy).unwrap();
    let mut pull = ask::pull(&("readers".to_owned(), TOPIC.to_owned(), 0), 0);
    pull.queue_offset = until("a pull", || wire.ask(&pull).ok()).unwrap().0.max_offset;
    pull.sys_flag |= SUSPEND;
    // Longer than the wire waits.
    pull.suspend_timeout_millis = 4 * PATIENCE.as_millis() as i64;
    kill_process(master.pid, Signal::STOP).unwrap();
    let answer = wire.call(ask::request(&pull));
    kill_process(master.pid, Signal::CONT).unwrap();
    assert_ne!(answer.unwrap().code, 0);
}
