//! A group that has consumed a topic receives all messages of new queues and broker groups; a new group does not.
//!
//! The brokers run in this process, so that no queue with a message counts as recent.
#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;

use broker::config::Config;
use broker::process::{self, Running};
use integration_tests::ask;
use integration_tests::cluster::{Process, ferromq, nameserver, wait_until};
use integration_tests::wire::{Wire, bodies};
use protocol::body::{LiteSubscription, LiteSubscriptionAction, LiteSubscriptionCtlRequestBody};
use protocol::fields::{Fields, Sink};
use protocol::frame::Command;
use protocol::header::lite::PopLiteMessage;
use protocol::header::offset::QueryConsumerOffset;
use protocol::header::pop::PopMessage;
use protocol::header::topic::CreateTopic;
use protocol::json::{self, Dialect};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::clock;
use remoting::process::Shutdown;
use tempfile::TempDir;
use tokio::runtime::Runtime;

struct Stage {
    brokers: BTreeMap<&'static str, (Running, Shutdown)>,
    runtime: Runtime,
    nameserver: (Process, SocketAddr),
    data: TempDir,
}

impl Stage {
    fn new(names: &[&'static str]) -> Self {
        let data = tempfile::tempdir().unwrap();
        let nameserver = nameserver(&data.path().join("nameserver")).unwrap();
        let runtime = Runtime::new().unwrap();
        let mut stage = Self { brokers: BTreeMap::new(), runtime, nameserver, data };
        for name in names {
            stage.start(name);
        }
        stage
    }

    fn start(&mut self, name: &'static str) {
        let settings = [
            ("storePathRootDir", self.data.path().join(name).display().to_string()),
            ("namesrvAddr", self.nameserver.1.to_string()),
            ("brokerName", name.to_owned()),
            ("brokerIP1", "127.0.0.1".to_owned()),
            ("listenPort", "0".to_owned()),
            ("mappedFileSizeCommitLog", "16777216".to_owned()),
        ];
        let config = Config::new(settings.map(|(key, value)| (key.to_owned(), value))).unwrap();
        let shutdown = Shutdown::new();
        let running = self.runtime.block_on(process::start(config, shutdown.clone())).unwrap();
        running.broker.recent_ms.store(-60_000, Ordering::Relaxed);
        wait_until("the registration", || {
            let mut wire = Wire::connect(self.nameserver.1).unwrap();
            let listed = wire.ask_plain(RequestCode::GetBrokerClusterInfo, Vec::new()).unwrap();
            String::from_utf8(listed).unwrap().contains(&format!(":{}", running.address.port()))
        });
        self.brokers.insert(name, (running, shutdown));
    }

    fn stop(&mut self, name: &str) {
        let (running, shutdown) = self.brokers.remove(name).unwrap();
        shutdown.cancel();
        self.runtime.block_on(running.finished()).unwrap();
    }

    fn wire(&self, name: &str) -> Wire {
        Wire::connect(self.brokers[name].0.address).unwrap()
    }

    fn run(&self, line: &str) {
        let mut command = ferromq();
        command.args(line.split(' ')).args(["-n", &self.nameserver.1.to_string()]);
        let output = command.output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
    }

    fn set_queues(&self, name: &str, read_queue_nums: i32, write_queue_nums: i32) {
        let header = CreateTopic { read_queue_nums, ..ask::topic("t", write_queue_nums) };
        self.wire(name).ask(&header).unwrap();
    }

    /// Each message is stored in a later millisecond than everything before the call.
    fn send(&self, name: &str, queue_id: i32, bodies: &[&str]) {
        let before_ms = clock::now_ms();
        wait_until("the next millisecond", || clock::now_ms() > before_ms);
        for body in bodies {
            let reply = self.wire(name).call(ask::plain_send("t", queue_id, body.as_bytes()));
            assert_eq!(reply.unwrap().code, 0);
        }
    }

    fn pop(&self, name: &str, group: &str, queue_id: i32) -> Vec<String> {
        let request = PopMessage {
            queue_id,
            max_msg_nums: 32,
            invisible_time: 3_600_000,
            init_mode: 1,
            order: Some(group == "ordered"),
            ..PopMessage::plain(group, "t")
        };
        let reply = self.wire(name).call(ask::request(&request)).unwrap();
        assert!([0, ReplyCode::PollingTimeout.to_wire()].contains(&reply.code), "{reply:?}");
        bodies(&reply.body)
    }

    fn commit(&self, name: &str, group: &str, queue_id: i32, offset: i64) {
        ask::make_group(&mut self.wire(name), group).unwrap();
        let consumed = (group.to_owned(), "t".to_owned(), queue_id);
        self.wire(name).ask(&ask::update_offset(&consumed, offset)).unwrap();
    }

    /// The start offset for a pull consumer; `None` leaves the choice to the client.
    fn offset(&self, name: &str, group: &str, queue_id: i32) -> Option<i64> {
        let query = ask::query_offset(&(group.to_owned(), "t".to_owned(), queue_id));
        self.answer(name, ask::request(&query))
    }

    fn answer(&self, name: &str, query: Command<'_>) -> Option<i64> {
        let reply = self.wire(name).call(query).unwrap();
        assert!([0, ReplyCode::QueryNotFound.to_wire()].contains(&reply.code), "{reply:?}");
        reply.fields.get("offset").map(|it| it.parse().unwrap())
    }

    /// Three groups begin to consume queue 0 on the broker group `a`.
    fn begin(&self) {
        self.set_queues("a", 1, 1);
        assert!(["popping", "ordered"].iter().all(|it| self.pop("a", it, -1).is_empty()));
        self.commit("a", "pulling", 0, 0);
    }

    /// The three groups get the whole queue, and new groups do not.
    fn check(&self, name: &str, queue_id: i32) {
        for group in ["popping", "ordered"] {
            assert_eq!(self.pop(name, group, -1), ["1", "2", "3"], "{group}");
        }
        assert_eq!(self.offset(name, "pulling", queue_id), Some(0));
        assert_eq!(self.offset(name, "new", queue_id), None);
        assert_eq!(self.pop(name, "new", -1), ["3"]);
    }
}

impl Drop for Stage {
    fn drop(&mut self) {
        for (running, shutdown) in std::mem::take(&mut self.brokers).into_values() {
            shutdown.cancel();
            let _ = self.runtime.block_on(running.finished());
        }
    }
}

#[test]
fn a_group_reads_all_of_a_queue_that_was_added_before_a_restart() {
    let mut stage = Stage::new(&["a"]);
    stage.begin();
    let early = ask::update_offset(&("uncreated".to_owned(), "t".to_owned(), 0), 0);
    let refused = stage.wire("a").call(ask::request(&early)).unwrap();
    assert_eq!(refused.code, ReplyCode::SubscriptionGroupNotExist.to_wire());
    stage.set_queues("a", 2, 2);
    stage.send("a", 1, &["1", "2", "3"]);
    stage.stop("a");
    stage.start("a");
    let header = QueryConsumerOffset {
        set_zero_if_not_found: Some(false),
        ..ask::query_offset(&("pulling".to_owned(), "t".to_owned(), 1))
    };
    let mut query = ask::request(&header);
    assert_eq!(stage.answer("a", query.clone()), None, "tools see that nothing is committed");
    query.fields = Fields::of(&header).with("orStart", "true");
    assert_eq!(stage.answer("a", query), Some(0), "the proxy asks like this for `GetOffset`");
    assert_eq!(stage.offset("a", "uncreated", 1), Some(0));
    stage.check("a", 1);
}

#[test]
fn a_group_reads_all_of_a_new_broker_group_while_the_old_one_is_down() {
    let mut stage = Stage::new(&["a", "b"]);
    stage.begin();
    stage.set_queues("b", 1, 1);
    stage.send("b", 0, &["1", "2", "3"]);
    wait_until("the groups of the topic on b", || {
        stage.brokers["b"].0.broker.state.subscriptions.groups_of("t").len() == 3
    });
    stage.stop("a");
    stage.stop("b");
    stage.start("b");
    stage.check("b", 0);
}

#[test]
fn a_group_reads_all_of_a_broker_group_that_was_added_while_the_old_one_was_down() {
    let mut stage = Stage::new(&["a", "b"]);
    stage.begin();
    stage.stop("a");
    stage.set_queues("b", 1, 1);
    stage.send("b", 0, &["1", "2", "3"]);
    stage.start("a");
    stage.check("b", 0);
}

#[test]
fn a_new_group_skips_older_messages_in_every_queue_and_no_later_ones() {
    let stage = Stage::new(&["a", "b"]);
    let queues = [("a", 0), ("a", 1), ("b", 0), ("b", 1)];
    for (name, queue_id) in queues {
        stage.set_queues(name, 2, 2);
        stage.send(name, queue_id, &["old", "old", "last"]);
    }
    // A queue counts as newer than a group if it began less than the duration of a request before the group.
    let sent = clock::instant();
    wait_until("the timeout of requests between brokers", || sent.elapsed().as_secs() >= 4);
    for (name, queue_id) in queues {
        assert_eq!(stage.pop(name, "popping", queue_id), ["last"]);
        assert_eq!(stage.offset(name, "pulling", queue_id), None);
        stage.commit(name, "pulling", queue_id, 3);
    }
    assert_eq!(stage.pop("a", "slow", 0), ["last"]);
    stage.commit("a", "pushing", 0, 3);
    stage.send("a", 1, &["1", "2"]);
    assert_eq!(stage.pop("a", "slow", 1), ["1", "2"]);
    assert_eq!(stage.offset("a", "pushing", 1), None, "it may want the first message");
    let mut member = stage.wire("a");
    assert_eq!(member.call(ask::heartbeat("c", "pushing", "t")).unwrap().code, 0);
    assert_eq!(stage.offset("a", "pushing", 1), Some(3));
    stage.run("tools admin deleteSubGroup -c DefaultCluster -g slow -r true");
    assert_eq!(stage.pop("a", "slow", 1), ["2"], "a deleted group is new again");
}

#[test]
fn a_created_group_gets_the_later_messages_of_an_old_queue() {
    let mut stage = Stage::new(&["a"]);
    stage.set_queues("a", 1, 1);
    stage.send("a", 0, &["old"]);
    for group in ["popping", "pushing"] {
        ask::make_group(&mut stage.wire("a"), group).unwrap();
    }
    stage.send("a", 0, &["1", "2", "3"]);
    stage.stop("a");
    stage.start("a");

    assert_eq!(stage.pop("a", "popping", -1), ["1", "2", "3"]);
    let mut member = stage.wire("a");
    assert_eq!(member.call(ask::heartbeat("c", "pushing", "t")).unwrap().code, 0);
    assert_eq!(stage.offset("a", "pushing", 0), Some(1));
}

#[test]
fn a_group_reads_its_retry_topic_from_the_start() {
    let stage = Stage::new(&["a"]);
    let mut wire = stage.wire("a");
    let topic = "%RETRY%g";
    ask::make_group(&mut wire, "g").unwrap();
    ask::send_one(&mut wire, topic, 0).unwrap();
    for (group, offset) in [("g", Some(0)), ("other", None)] {
        let query = ask::query_offset(&(group.to_owned(), topic.to_owned(), 0));
        assert_eq!(stage.answer("a", ask::request(&query)), offset);
    }
}

#[test]
fn a_group_reads_all_segments_of_a_static_queue_that_was_added_and_moved() {
    let stage = Stage::new(&["a", "b"]);
    stage.run("tools admin updateStaticTopic -t t -qn 1 -b a");
    assert!(stage.pop("a", "popping", -1).is_empty());
    stage.commit("a", "pulling", 0, 0);
    // The new queue goes to the broker group with the fewest.
    stage.run("tools admin updateStaticTopic -t t -qn 2 -b a,b");
    stage.send("b", 1, &["1", "2"]);
    stage.run("topic move t --queue 1 --to-broker a");
    stage.send("a", 1, &["3", "4"]);
    assert_eq!(stage.offset("a", "pulling", 1), Some(0));
    assert_eq!(stage.pop("b", "popping", -1), ["1", "2"]);
    assert_eq!(stage.pop("a", "popping", -1), ["3", "4"]);
    assert_eq!(stage.offset("a", "new", 1), None);
    assert!(stage.pop("b", "new", -1).is_empty());
    assert_eq!(stage.pop("a", "new", -1), ["4"]);
}

#[test]
fn a_group_reads_all_of_a_lite_topic_that_began_while_it_was_away() {
    let mut stage = Stage::new(&["a"]);
    let attributes = Some("+message.type=LITE".to_owned());
    stage.wire("a").ask(&CreateTopic { attributes, ..ask::topic("t", 1) }).unwrap();
    let subscribe = |wire: &mut Wire, group: &str| {
        let attributes = r#"{"+lite.bind.topic":"t","+lite.sub.wildcard":"true"}"#;
        let config = format!(r#"{{"groupName":"{group}","attributes":{attributes}}}"#);
        wire.ask_plain(RequestCode::UpdateSubscriptionGroup, config.into_bytes()).unwrap();
        let subscription_set = vec![LiteSubscription {
            action: LiteSubscriptionAction::CompleteAdd,
            client_id: "c".to_owned(),
            group: group.to_owned(),
            topic: "t".to_owned(),
            ..LiteSubscription::default()
        }];
        let body = LiteSubscriptionCtlRequestBody { subscription_set };
        let body = json::write(&body, Dialect::Fastjson);
        wire.ask_plain(RequestCode::LiteSubscriptionCtl, body).unwrap();
    };
    subscribe(&mut stage.wire("a"), "old");
    stage.stop("a");
    stage.start("a");
    let mut wire = stage.wire("a");
    for body in ["1", "2", "3"] {
        let mut send = ask::plain_send("t", 0, body.as_bytes());
        send.fields.put("i", b"__LITE_TOPIC\x01chat\x02");
        assert_eq!(wire.call(send).unwrap().code, 0);
    }
    for (group, expected) in [("old", &["1", "2", "3"][..]), ("new", &["3"])] {
        subscribe(&mut wire, group);
        let request = PopLiteMessage {
            client_user: None,
            client_id: "c".to_owned(),
            consumer_group: group.to_owned(),
            topic: "t".to_owned(),
            max_msg_num: 8,
            invisible_time: 60_000,
            poll_time: 0,
            born_time: 0,
            attempt_id: None,
        };
        assert_eq!(bodies(&wire.call(ask::request(&request)).unwrap().body), expected, "{group}");
    }
}
