//! The runbook "Moving a queue" of docs/develop/static-topics.md.

mod random;

use std::net::SocketAddr;

use integration_tests::ask::{self, Consumed};
use integration_tests::cluster::{Process, broker, ferromq, nameserver, wait_until};
use integration_tests::load;
use integration_tests::stock;
use integration_tests::wire::{Wire, bodies};
use protocol::body::{
    ConsumeStats, LockBatchRequestBody, LockBatchResponseBody, MessageQueue, OffsetWrapper,
};
use protocol::fields::{Fields, Sink};
use protocol::header::offset::{GetMaxOffset, GetMinOffset, ResetOffset, SearchOffset};
use protocol::header::pop::PopMessage;
use protocol::header::pull::PullMessageReply;
use protocol::header::stats::GetConsumeStats;
use protocol::header::topic::CreateTopic;
use protocol::json::{self, Dialect};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::clock;
use tempfile::TempDir;

const NAMES: [&str; 3] = ["a", "b", "c"];

/// Broker groups, and the static topic `t`, whose queues start on them in turn.
struct Stage {
    brokers: Vec<(Process, SocketAddr)>,
    nameserver: (Process, SocketAddr),
    settings: Vec<(&'static str, String)>,
    user: Option<auth::Credentials>,
    data: TempDir,
}

impl Stage {
    fn start(queues: i32, with_access_control: bool) -> Self {
        Self::with_brokers(2, queues, with_access_control)
    }

    fn with_brokers(count: usize, queues: i32, with_access_control: bool) -> Self {
        let data = tempfile::tempdir().unwrap();
        let nameserver = nameserver(&data.path().join("nameserver")).unwrap();
        let user = with_access_control.then(|| auth::Credentials::new("root", "a-long-secret"));
        let settings = user.as_ref().map(stock::access_settings).unwrap_or_default();
        let mut stage = Self { brokers: Vec::new(), nameserver, settings, user, data };
        stage.brokers = NAMES[..count].iter().map(|name| stage.broker(name)).collect();
        stage.wait_for_brokers();
        stage.run(&format!("topic create t --static --queues {queues}"));
        stage
    }

    fn broker(&self, name: &str) -> (Process, SocketAddr) {
        let mut settings = vec![("brokerName", name)];
        settings.extend(self.settings.iter().map(|(key, value)| (*key, value.as_str())));
        broker(&self.data.path().join(name), &self.nameserver.1.to_string(), &settings).unwrap()
    }

    fn wait_for_brokers(&self) {
        wait_until("the registration of all brokers", || {
            let mut wire = Wire::connect(self.nameserver.1).unwrap();
            let listed = wire.ask_plain(RequestCode::GetBrokerClusterInfo, Vec::new()).unwrap();
            let listed = String::from_utf8(listed).unwrap();
            self.brokers.iter().all(|(_, address)| listed.contains(&format!(":{}", address.port())))
        });
    }

    fn restart(&mut self, at: usize) {
        self.brokers[at].0.kill();
        self.brokers[at] = self.broker(NAMES[at]);
        self.wait_for_brokers();
    }

    fn run(&self, line: &str) -> String {
        let output = self.try_run(line);
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn try_run(&self, line: &str) -> std::process::Output {
        let mut command = ferromq();
        command.args(line.split(' ')).args(["-n", &self.nameserver.1.to_string()]);
        if self.user.is_some() {
            command.env("FERROMQ_ACCESS_KEY", "root").env("FERROMQ_SECRET_KEY", "a-long-secret");
        }
        command.env("TMPDIR", self.data.path()).output().unwrap()
    }

    /// The progress of a group on one broker, by logical queues or as RocketMQ's tools get it.
    fn progress(&self, at: usize, group: &str, is_logical: bool) -> Vec<OffsetWrapper> {
        let consumer_group = group.to_owned();
        let topic = Some("t".to_owned());
        let header = GetConsumeStats { consumer_group, topic, topic_list: None };
        let mut request = ask::request(&header);
        request.fields = Fields::of(&header).with("lo", is_logical.to_string());
        let reply = self.wire(at).call(request).unwrap();
        json::read::<ConsumeStats>(&reply.body).unwrap().offset_table.into_values().collect()
    }

    fn wire(&self, at: usize) -> Wire {
        Wire::connect(self.brokers[at].1).unwrap().signing_as(self.user.clone())
    }

    /// Sends to queue 0, and returns the offset or the reply code.
    fn send(&self, at: usize, body: &str) -> Result<i64, i32> {
        let reply = self.wire(at).call(ask::plain_send("t", 0, body.as_bytes())).unwrap();
        reply.fields.get("queueOffset").map(|it| it.parse().unwrap()).ok_or(reply.code)
    }

    /// Reads queue 0 from its start. Right after a restart, the leader may have an outdated address.
    fn read(&self, at: usize) -> Vec<String> {
        let mut wire = self.wire(at);
        let mut offset = 0;
        let mut read = Vec::new();
        wait_until("the end of the queue", || {
            let reply = wire.call(ask::request(&ask::pull(&consumed(), offset))).unwrap();
            if let Ok(header) = reply.fields.read::<PullMessageReply>() {
                offset = header.next_begin_offset;
                read.extend(bodies(&reply.body));
            }
            reply.code == ReplyCode::PullNotFound.to_wire()
        });
        read
    }

    fn lock(&self, at: usize, client: &str) -> bool {
        let request = LockBatchRequestBody {
            client_id: client.to_owned(),
            consumer_group: "g".to_owned(),
            mq_set: [MessageQueue::new("t", "__syslo__global__", 0)].into(),
            ..LockBatchRequestBody::default()
        };
        let body = json::write(&request, Dialect::Fastjson);
        let reply = self.wire(at).ask_plain(RequestCode::LockBatchMq, body).unwrap();
        !json::read::<LockBatchResponseBody>(&reply).unwrap().lock_ok_mq_set.is_empty()
    }
}

fn consumed() -> Consumed {
    ("g".to_owned(), "t".to_owned(), 0)
}

fn not_leader() -> Result<i64, i32> {
    Err(ReplyCode::NotLeaderForQueue.to_wire())
}

#[test]
fn a_moved_queue_keeps_its_offsets_locks_and_delayed_messages() {
    let mut stage = Stage::start(2, true);
    assert_eq!(["0", "1"].map(|body| stage.send(0, body)), [Ok(0), Ok(1)]);
    ask::make_group(&mut stage.wire(0), "g").unwrap();
    stage.wire(0).ask(&ask::update_offset(&consumed(), 1)).unwrap();
    assert!(stage.lock(0, "first"));
    assert!(stage.run("topic move t --queue 0 --dry-run").contains("queue 0 from a to b"));
    assert!(stage.run("topic move t --from-broker a").contains("queue 0 from a to b at offset 2"));
    assert!(!stage.lock(0, "first") && !stage.lock(1, "second") && stage.lock(1, "first"));
    stage.restart(1);
    assert_eq!([stage.send(0, "x"), stage.send(1, "2")], [not_leader(), Ok(2)]);
    assert_eq!(stage.read(1), ["0", "1", "2"]);
    let mut wire = stage.wire(1);
    let topic = || "t".to_owned();
    assert_eq!(wire.ask(&ask::query_offset(&consumed())).unwrap().0.offset, 1);
    assert_eq!(wire.ask(&GetMinOffset { topic: topic(), queue_id: 0 }).unwrap().0.offset, 0);
    let max = GetMaxOffset { topic: topic(), queue_id: 0, committed: true };
    assert_eq!(wire.ask(&max).unwrap().0.offset, 3);
    let lite_topic = None;
    let boundary_type = None;
    let search =
        SearchOffset { topic: topic(), queue_id: 0, timestamp: 1, lite_topic, boundary_type };
    assert_eq!(wire.ask(&search).unwrap().0.offset, 0);
    let forget = "topic move t --forget a --dry-run";
    assert!(stage.run(forget).contains("with 1 unread"));
    assert!(stage.run(forget).contains("hide messages"));
    wire.ask(&ask::update_offset(&consumed(), 3)).unwrap();
    wait_until("the report of the offset", || stage.run(forget).contains("with 0 unread"));

    let mut delayed = ask::plain_send("t", 0, b"delayed");
    delayed.fields.put("i", b"TIMER_DELAY_SEC\x013\x02");
    assert_eq!(wire.call(delayed).unwrap().code, 0);
    stage.run("topic move t --queue 0 --to-broker a");
    wait_until("the delayed message", || stage.read(0).len() == 4);
    stage.restart(0);
    assert_eq!([stage.send(0, "4"), stage.send(1, "x")], [Ok(4), not_leader()]);
    assert_eq!(stage.read(0), ["0", "1", "2", "delayed", "4"]);
    stage.run("topic move t --from-broker b");
    stage.run("topic move t --forget b --yes");
    stage.brokers[1].0.kill();
    assert!(!stage.read(0).contains(&"2".to_owned()));
}

#[test]
fn the_command_line_keeps_keys_on_their_queue_and_reads_earlier_segments() {
    let stage = Stage::start(4, false);
    stage.run("group create g --ordered true");
    let queue_of = |key: &str, body: &str| {
        let sent = stage.run(&format!("pub t --order-by {key} -o json {key}-{body}"));
        serde_json::from_str::<serde_json::Value>(&sent).unwrap()[0]["queue"].as_i64().unwrap()
    };
    let queues = |body| ["k1", "k2", "k3", "k4"].map(|key| queue_of(key, body));
    let before = queues("1");
    assert!(before.iter().any(|queue| queue % 2 == 0), "no key is on the group a: {before:?}");
    stage.run("cluster broker drain a -y");
    assert_eq!(queues("2"), before);
    stage.run("topic move t --from-broker a");
    assert_eq!(queues("3"), before);
    let read = stage.run("sub t --group g --limit 12 -o body");
    for key in ["k1-", "k2-", "k3-", "k4-"] {
        let bodies: Vec<_> = read.lines().filter_map(|line| line.strip_prefix(key)).collect();
        assert_eq!(bodies, ["1", "2", "3"], "{read}");
    }
}

#[test]
fn an_interrupted_move_is_completed_and_ordered_pops_wait_for_the_earlier_segment() {
    let mut stage = Stage::start(1, false);
    let pop = |stage: &Stage, at| {
        let request = PopMessage {
            max_msg_nums: 32,
            invisible_time: 60_000,
            born_time: clock::now_ms(),
            order: Some(true),
            ..PopMessage::plain("p", "t")
        };
        bodies(&stage.wire(at).call(ask::request(&request)).unwrap().body)
    };
    assert!(pop(&stage, 0).is_empty());
    assert_eq!(stage.send(0, "0"), Ok(0));
    // The first two steps of a move.
    for at in [1, 0] {
        let segments = r#"[{"bname":"a"},{"bname":"b","gen":1,"logicOffset":-1}]"#;
        let name = NAMES[at];
        let epoch = clock::now_ms() + 10_000;
        let body = format!(
            r#"{{"topic":"t","bname":"{name}","epoch":{epoch},"totalQueues":1,"hostedQueues":{{0:{segments}}}}}"#
        );
        let header = CreateTopic { force: Some(false), ..ask::topic("t", 1) };
        let request = protocol::frame::Command::request(513, &header).with_body(body.into_bytes());
        let reply = stage.wire(at).call(request).unwrap();
        assert_eq!(reply.code, 0, "{reply:?}");
    }
    (0..2).for_each(|at| stage.restart(at));
    assert_eq!([stage.send(0, "x"), stage.send(1, "x")], [not_leader(), not_leader()]);
    // RocketMQ would store the message, answer with the offset -1, and deliver it only after the third step.
    let refused = stage.wire(1).call(ask::plain_send("t", 0, b"x")).unwrap();
    assert!(refused.remark.unwrap().contains("`ferromq topic move t` completes"));
    assert!(stage.run("topic move t").contains("from a to b at offset 1 (resumed)"));
    assert_eq!(stage.send(1, "1"), Ok(1));
    assert!(pop(&stage, 1).is_empty(), "message 0 is not consumed yet");
    assert_eq!(pop(&stage, 0), ["0"]);
    let reset = ResetOffset {
        group: "p".to_owned(),
        topic: "t".to_owned(),
        queue_id: 0,
        offset: Some(1),
        timestamp: 0,
        is_force: true,
    };
    let code = RequestCode::InvokeBrokerToResetOffset.to_wire();
    assert_eq!(
        stage.wire(0).call(protocol::frame::Command::request(code, &reset)).unwrap().code,
        0
    );
    wait_until("the message on the new broker", || pop(&stage, 1) == ["1"]);
    stage.run("tools admin remappingStaticTopic -t t -b a");
    assert_eq!(stage.send(0, "2"), Ok(10_000));
    assert_eq!(stage.read(0), ["0", "1", "2"]);
}

#[test]
fn statistics_keep_the_time_of_the_last_consumed_message_after_moves() {
    for command in
        ["tools admin remappingStaticTopic -t t -b", "topic move t --queue 0 --to-broker"]
    {
        let stage = Stage::with_brokers(3, 1, false);
        let before_ms = clock::now_ms();
        assert_eq!(["0", "1"].map(|body| stage.send(0, body)), [Ok(0), Ok(1)]);
        ask::make_group(&mut stage.wire(0), "g").unwrap();
        stage.wire(0).ask(&ask::update_offset(&consumed(), 2)).unwrap();
        let stored_ms = stage.progress(0, "g", false)[0].last_timestamp;
        assert!(stored_ms >= before_ms);
        for at in [1, 2, 0] {
            stage.run(&format!("{command} {}", NAMES[at]));
            stage.send(at, "later").unwrap();
        }
        // The tools show the newest segment that has an offset.
        let rows = (0..3).flat_map(|at| stage.progress(at, "g", false));
        let rows: Vec<_> = rows.map(|it| (it.consumer_offset, it.last_timestamp)).collect();
        assert_eq!(rows, [(2, stored_ms), (-1, 0), (-1, 0), (-1, 0)], "{command}");
        assert_eq!(stage.progress(0, "g", true)[0].last_timestamp, stored_ms, "{command}");
    }
}

#[test]
#[ignore = "needs the official Java client"]
fn an_ordered_queue_moves_under_load() {
    let stage = Stage::start(4, false);
    let nameserver = stage.nameserver.1.to_string();
    let producer = load::Producer::start(&nameserver, "t", "--keys 4 --rate 50");
    let consumer = load::Consumer::start(&nameserver, "t", "g", "--orderly");
    consumer.wait_for_all(&producer.sent());
    stage.run("topic move t --from-broker a --to-broker b");
    producer.wait_for_more(40);
    let remap =
        stock::mqadmin(&["remappingStaticTopic", "-n", &nameserver, "-t", "t", "-b", "a,b"]);
    let remap = remap.unwrap();
    producer.wait_for_more(40);
    let sent = producer.stop();
    assert!(sent.iter().any(|it| it.offset >= 10_000), "mqadmin has moved no queue: {remap}");
    let late = load::Consumer::start(&nameserver, "t", "late", "--orderly");
    for consumer in [consumer, late] {
        consumer.wait_for_all(&sent);
        let received = consumer.stop();
        load::assert_in_order(&received, 4);
        let place = |it: &load::Entry| (it.number, it.queue, it.offset);
        assert!(sent.iter().all(|sent| received.iter().any(|it| place(it) == place(sent))));
    }
}
