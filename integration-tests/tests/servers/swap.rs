//! Half of the cluster is stock, half is ours; or one after the other on one store. Runs with `FERROMQ_CLIENT_SUITES=1`.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use integration_tests::ask;
use integration_tests::cluster::{self, PATIENCE, Process};
use integration_tests::stock::{self, Release};
use integration_tests::wire::Wire;
use protocol::body::{HeartbeatData, ProducerData};
use protocol::fields::Sink;
use protocol::frame::Command;
use protocol::header::offset::GetMaxOffset;
use protocol::header::pop::{AckMessage, PopMessage};
use protocol::header::send::SendMessageReply;
use protocol::header::topic::CreateTopic;
use protocol::header::transaction::{CheckTransactionState, EndTransaction};
use protocol::id;
use protocol::json::{self, Dialect};
use protocol::message::{BatchEntry, batch_entries};
use protocol::record::{Record, sys_flag};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::clock;

/// Something of everything that passes through both halves.
const CASES: &str = "send-sync,send-async,send-one-way,send-batch,send-creates-topic,\
                     send-create-topic-call,consume-rebalance,consume-tags,consume-broadcast,\
                     order-by-key,pull-statuses,query-by-key,retry-then-dead-letter,delay-levels,\
                     offset-over-restart,request-reply";

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn a_stock_broker_of_5_5_0_works_with_our_nameserver() {
    stock_broker_with_our_nameserver(Release::V5_5_0);
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn a_stock_broker_of_5_5_1_works_with_our_nameserver() {
    stock_broker_with_our_nameserver(Release::V5_5_1);
}

fn stock_broker_with_our_nameserver(release: Release) {
    let data = tempfile::tempdir().unwrap();
    let (name_server, namesrv) = cluster::nameserver(&data.path().join("ours")).unwrap();
    let (_broker_process, broker) = release
        .broker(&data.path().join("stock"), namesrv, "stock-broker", &stock::PATIENT)
        .unwrap();
    works(release, namesrv, broker, "stock-broker");
    assert!(!name_server.said().contains("panicked"), "{}", name_server.said());
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn our_broker_works_with_a_stock_nameserver_of_5_5_0() {
    our_broker_with_stock_nameserver(Release::V5_5_0);
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn our_broker_works_with_a_stock_nameserver_of_5_5_1() {
    our_broker_with_stock_nameserver(Release::V5_5_1);
}

fn our_broker_with_stock_nameserver(release: Release) {
    let data = tempfile::tempdir().unwrap();
    let (_name_server, namesrv) = release.nameserver(&data.path().join("stock")).unwrap();
    let settings = [("brokerName", "our-broker")];
    let (broker_process, broker) =
        cluster::broker(&data.path().join("ours"), &namesrv.to_string(), &settings).unwrap();
    works(release, namesrv, broker, "our-broker");
    assert!(!broker_process.said().contains("panicked"), "{}", broker_process.said());
}

/// Clients produce and consume, and `mqadmin` sees the broker and its topics.
fn works(release: Release, namesrv: SocketAddr, broker: SocketAddr, name: &str) {
    registered(namesrv, name);
    let address = namesrv.to_string();
    let said = stock::suite(&["java", release.0, &address, "--only", CASES], &[]);
    println!("{name}: {}", said.unwrap().lines().last().unwrap());
    let clusters = stock::mqadmin(&["clusterList", "-n", &address]).unwrap();
    for word in ["DefaultCluster", name, &broker.to_string()] {
        assert!(clusters.contains(word), "{clusters}");
    }
    let topics = stock::mqadmin(&["topicList", "-n", &address]).unwrap();
    for topic in ["DefaultCluster", name, "TBW102", "SCHEDULE_TOPIC_XXXX"] {
        assert!(topics.lines().any(|line| line.trim() == topic), "{topic} in {topics}");
    }
}

const TOPIC: &str = "both";
const LATER: &str = "later";
/// Messages with a time of their own.
const TIMED: &str = "both-timed";
/// Messages that are popped at the stock broker.
const POPPED: &str = "both-popped";
const POPPERS: &str = "both-poppers";
/// Keeps each batch as one record.
const WHOLE: &str = "whole";
const QUEUES: i32 = 3;
const PRODUCERS: &str = "both-producers";

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn one_store_is_served_by_ours_then_by_5_5_0_then_by_ours_again() {
    there_and_back(Release::V5_5_0);
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn one_store_is_served_by_ours_then_by_5_5_1_then_by_ours_again() {
    there_and_back(Release::V5_5_1);
}

fn there_and_back(release: Release) {
    let home = tempfile::tempdir().unwrap();
    let root = home.path().join("store");
    let (_name_server, namesrv) = cluster::nameserver(&home.path().join("nameserver")).unwrap();
    let consumed = ("both-readers".to_owned(), TOPIC.to_owned(), 1);
    let ours = |timeout| {
        let settings = [
            ("brokerName", "one"),
            ("transactionTimeOut", timeout),
            ("transactionCheckInterval", "1000"),
        ];
        cluster::broker(&root, &namesrv.to_string(), &settings).unwrap()
    };
    let mut sent = Sent::default();

    // Ours: messages, an offset, two messages that come later, two transactions that have not ended.
    let (mut process, address) = ours("600000");
    let mut wire = Wire::connect(address).unwrap();
    for topic in [TOPIC, LATER, TIMED, POPPED].map(|topic| ask::topic(topic, QUEUES)) {
        wire.ask(&topic).unwrap();
    }
    wire.ask(&whole_topic()).unwrap();
    ask::make_group(&mut wire, &consumed.0).unwrap();
    sent.some(&mut wire, "ours");
    wire.ask(&ask::update_offset(&consumed, 5)).unwrap();
    let later = send(&mut wire, LATER, "later", "DELAY\u{1}4\u{2}");
    assert_eq!(later.queue_offset, 0);
    send(&mut wire, TIMED, "timed by ours", "TIMER_DELAY_MS\u{1}12000\u{2}");
    let by_stock = half(&mut wire, "begun by ours, ended with stock");
    let by_ours = half(&mut wire, "begun by ours, ended by ours");
    drop(wire);
    stop(&mut process);
    let exported =
        cluster::ferromq().args(["server", "store", "export"]).arg(&root).status().unwrap();
    assert!(exported.success());

    // Stock: finds all that, adds to it, ends one transaction and begins another.
    let (mut process, address) =
        release.broker(home.path(), namesrv, "one", &[cluster::SMALL_LOG_FILES]).unwrap();
    let mut wire = Wire::connect(address).unwrap();
    sent.are_there(&mut wire);
    assert_eq!(wire.ask(&ask::query_offset(&consumed)).unwrap().0.offset, 5);
    sent.some(&mut wire, "stock");
    pop_at_stock(&mut wire);
    wire.ask(&ask::update_offset(&consumed, 8)).unwrap();
    sent.expect(&by_stock);
    end(&mut wire, &by_stock);
    let across = half(&mut wire, "begun with stock, ended by ours");
    sent.are_there(&mut wire);
    comes(&mut wire, TIMED, &["timed by ours"]);
    send(&mut wire, TIMED, "timed by stock", "TIMER_DELAY_SEC\u{1}20\u{2}");
    wait_for_end_of_transaction(&mut wire);
    drop(wire);
    stop(&mut process);

    // Ours again.
    let (mut process, address) = ours("1000");
    let mut wire = Wire::connect(address).unwrap();
    sent.are_there(&mut wire);
    assert_eq!(wire.ask(&ask::query_offset(&consumed)).unwrap().0.offset, 8);
    let again = wire.call(ask::request(&by_stock.end)).unwrap();
    assert_ne!(again.code, 0, "it has ended with stock");
    // Stock may have asked about the others meanwhile, in vain; ours asks again.
    for asked in questions(address, 2) {
        let half = [&by_ours, &across].into_iter().find(|half| half.body == asked).unwrap();
        sent.expect(half);
    }
    sent.some(&mut wire, "ours again");
    sent.are_there(&mut wire);
    comes(&mut wire, LATER, &["later"]);
    comes(&mut wire, TIMED, &["timed by ours", "timed by stock"]);
    pop_again(&mut wire);
    stop(&mut process);
    assert!(!process.said().contains("panicked"), "{}", process.said());
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn a_killed_store_with_gaps_moves_to_a_stock_broker_with_light_queues_and_back() {
    const SIZE: (&str, &str) = ("mappedFileSizeCommitLog", "16777216");
    let home = tempfile::tempdir().unwrap();
    let root = home.path().join("store");
    let (_name_server, namesrv) = cluster::nameserver(&home.path().join("nameserver")).unwrap();
    let settings = [SIZE, ("enableLmq", "true"), ("enableMultiDispatch", "true")];
    let ours = || {
        let settings = [&settings[..], &[("brokerName", "one")]].concat();
        let (process, address) = cluster::broker(&root, &namesrv.to_string(), &settings).unwrap();
        (process, Wire::connect(address).unwrap())
    };
    // Each topic is named after the place of its gap, and has these messages before and after it.
    let topics = [("middle", 2, 2), ("start", 0, 2), ("end", 2, 0), ("all", 0, 0)];
    let topics = topics.map(|(name, before, after)| {
        [(name.to_owned(), before, after), (format!("{WHOLE}-{name}"), before, after)]
    });
    let topics = topics.concat();
    let mut sent = BTreeMap::<String, Vec<String>>::new();
    let mut send_some = |wire: &mut Wire, topic: &str, count: usize| {
        let bodies = sent.entry(topic.to_owned()).or_default();
        for _ in 0..count {
            bodies.push(format!("m{}", bodies.len()));
            send(wire, topic, &bodies[bodies.len() - 1], "");
        }
    };

    let (mut process, mut wire) = ours();
    for (topic, before, _) in &topics {
        let attributes = whole_topic().attributes.filter(|_| topic.starts_with(WHOLE));
        wire.ask(&CreateTopic { attributes, ..ask::topic(topic, 1) }).unwrap();
        send_some(&mut wire, topic, *before);
    }
    stop(&mut process);
    continue_at_offset_10(
        &root,
        SIZE.1.parse().unwrap(),
        topics.iter().map(|(topic, ..)| topic.as_str()),
    );
    let (mut process, mut wire) = ours();
    for (topic, _, after) in &topics {
        send_some(&mut wire, topic, *after);
    }
    let consumed = ("late-readers".to_owned(), "middle".to_owned(), 0);
    ask::make_group(&mut wire, &consumed.0).unwrap();
    wire.ask(&ask::update_offset(&consumed, 11)).unwrap();
    process.kill();
    let exported =
        cluster::ferromq().args(["server", "store", "export"]).arg(&root).output().unwrap();
    let said = String::from_utf8_lossy(&exported.stdout);
    assert!(exported.status.success() && said.contains("middle (8)"), "{exported:?}");

    let (mut process, address) =
        Release::V5_5_1.broker(home.path(), namesrv, "one", &settings).unwrap();
    let mut wire = Wire::connect(address).unwrap();
    assert_eq!(wire.ask(&ask::query_offset(&consumed)).unwrap().0.offset, 11);
    for (topic, ..) in &topics {
        send_some(&mut wire, topic, 2);
    }
    let all_arrive = |wire: &mut Wire| {
        for (topic, _, after) in &topics {
            let end = GetMaxOffset { topic: topic.clone(), queue_id: 0, committed: true };
            let end_is_right =
                || (wire.ask(&end).unwrap().0.offset == 12 + *after as i64).then_some(());
            cluster::until(&format!("the end of {topic}"), end_is_right).unwrap();
            assert_eq!(read_over_gaps(wire, topic), sent[topic], "{topic}");
        }
    };
    all_arrive(&mut wire);
    wire.ask(&ask::update_offset(&consumed, 13)).unwrap();
    stop(&mut process);

    let (mut process, mut wire) = ours();
    assert_eq!(wire.ask(&ask::query_offset(&consumed)).unwrap().0.offset, 13);
    all_arrive(&mut wire);
    stop(&mut process);
}

/// The bodies in the first queue of a topic, as a consumer gets them from offset 0, without direct repetitions.
fn read_over_gaps(wire: &mut Wire, topic: &str) -> Vec<String> {
    let consumed = ("late-readers".to_owned(), topic.to_owned(), 0);
    let mut bodies = Vec::new();
    let mut offset = 0;
    loop {
        let reply = wire.call(ask::request(&ask::pull(&consumed, offset))).unwrap();
        let mut rest = reply.body.as_ref();
        while let Ok((record, size)) = Record::decode(rest) {
            bodies.push(String::from_utf8_lossy(record.body).into_owned());
            rest = &rest[size..];
        }
        let next = reply.fields.get("nextBeginOffset").unwrap().parse().unwrap();
        if next <= offset {
            bodies.dedup();
            return bodies;
        }
        offset = next;
    }
}

/// Stock writes down that a transaction has ended some seconds later.
fn wait_for_end_of_transaction(wire: &mut Wire) {
    let op = GetMaxOffset { topic: OP_TOPIC.to_owned(), queue_id: 0, committed: true };
    let started = clock::instant();
    while wire.ask(&op).unwrap().0.offset == 0 {
        assert!(started.elapsed() < PATIENCE, "stock never wrote the end of a transaction");
        cluster::a_moment();
    }
}

/// Leaves a message that is acknowledged, one that is invisible, and one whose invisible time is over soon.
fn pop_at_stock(wire: &mut Wire) {
    ask::make_group(wire, POPPERS).unwrap();
    for (offset, (body, invisible_time)) in
        (0..).zip([("acknowledged", 20_000), ("held", 30_000), ("expired", 1500)])
    {
        send(wire, POPPED, body, "");
        let pop = PopMessage {
            queue_id: 0,
            invisible_time,
            poll_time: 10_000,
            born_time: clock::now_ms(),
            ..PopMessage::plain(POPPERS, POPPED)
        };
        let (popped, records) = wire.ask(&pop).unwrap();
        assert_eq!(Record::decode(&records).unwrap().0.body, body.as_bytes());
        if body == "acknowledged" {
            let time = popped.pop_time;
            let revive = popped.revive_qid;
            let ack = AckMessage {
                consumer_group: POPPERS.to_owned(),
                topic: POPPED.to_owned(),
                queue_id: 0,
                extra_info: format!("{offset} {time} {invisible_time} {revive} 0 one 0 {offset}"),
                offset,
                lite_topic: None,
            };
            wire.ask(&ack).unwrap();
        }
    }
}

/// What stock had no acknowledgement for comes as a second delivery.
fn pop_again(wire: &mut Wire) {
    let started = clock::instant();
    let mut bodies = Vec::new();
    while bodies.len() < 2 {
        assert!(started.elapsed() < PATIENCE * 2, "only {bodies:?} came again");
        let reply = wire.call(ask::request(&PopMessage::plain(POPPERS, POPPED))).unwrap();
        if let Ok((record, _)) = Record::decode(&reply.body) {
            assert_eq!(record.reconsume_times, 1);
            bodies.push(String::from_utf8_lossy(record.body).into_owned());
        }
        cluster::a_moment();
    }
    bodies.sort();
    assert_eq!(bodies, ["expired", "held"]);
}

const OP_TOPIC: &str = "RMQ_SYS_TRANS_OP_HALF_TOPIC";

/// What was sent to the topic, by queue, and the first offsets of batches that are kept whole.
#[derive(Debug, Default)]
struct Sent {
    bodies: [Vec<String>; QUEUES as usize],
    batches: Vec<i64>,
}

impl Sent {
    fn some(&mut self, wire: &mut Wire, who: &str) {
        for number in 0..30 {
            let queue_id = number % QUEUES;
            let body = format!("{who} {number}");
            let reply = taken(wire, || ask::plain_send(TOPIC, queue_id, body.as_bytes()));
            let told: SendMessageReply = reply.fields.read().unwrap();
            let bodies = &mut self.bodies[queue_id as usize];
            assert_eq!(
                told.queue_offset,
                bodies.len() as i64,
                "{who} goes on where the other ended"
            );
            bodies.push(body);
        }
        for _ in 0..2 {
            let offset = send_batch(wire);
            assert_eq!(offset, (self.batches.len() * BATCH.len()) as i64, "{who} goes on");
            self.batches.push(offset);
        }
    }

    fn expect(&mut self, half: &Half) {
        self.bodies[0].push(half.body.clone());
    }

    fn are_there(&self, wire: &mut Wire) {
        let expected: Vec<_> = (0..)
            .zip(&self.bodies)
            .flat_map(|(queue, bodies)| {
                (0..).zip(bodies).map(move |(offset, body)| (queue, offset, body.clone()))
            })
            .collect();
        assert_eq!(read(wire, TOPIC), expected);
        assert_eq!(batches(wire), self.batches);
    }
}

fn whole_topic() -> CreateTopic {
    let attributes = Some("+queue.type=BatchCQ".to_owned());
    CreateTopic { attributes, ..ask::topic(WHOLE, 1) }
}

/// A transaction that has begun, and how to end it.
#[derive(Debug)]
struct Half {
    body: String,
    end: EndTransaction,
}

fn half(wire: &mut Wire, body: &str) -> Half {
    let properties = format!("TRAN_MSG\u{1}true\u{2}PGROUP\u{1}{PRODUCERS}\u{2}");
    let told = send(wire, TOPIC, body, &properties);
    let (_, position) = id::decode_offset_id(&told.msg_id).unwrap();
    let end = EndTransaction {
        topic: Some(TOPIC.to_owned()),
        producer_group: PRODUCERS.to_owned(),
        tran_state_table_offset: told.queue_offset,
        commit_log_offset: position,
        commit_or_rollback: sys_flag::TRANSACTION_COMMIT,
        from_transaction_check: Some(false),
        msg_id: String::new(),
        transaction_id: None,
    };
    Half { body: body.to_owned(), end }
}

fn end(wire: &mut Wire, half: &Half) {
    taken(wire, || ask::request(&half.end));
}

/// Commits whatever the broker asks about, in this order.
fn questions(broker: SocketAddr, count: usize) -> Vec<String> {
    let mut wire = Wire::connect(broker).unwrap();
    let beat = HeartbeatData {
        client_id: "both-producer".to_owned(),
        producer_data_set: [ProducerData { group_name: PRODUCERS.to_owned() }].into(),
        ..HeartbeatData::default()
    };
    wire.ask_plain(RequestCode::Heartbeat, json::write(&beat, Dialect::Standard)).unwrap();
    let mut bodies = Vec::new();
    while bodies.len() < count {
        let question = wire.receive().unwrap();
        if question.code != RequestCode::CheckTransactionState.to_wire() {
            continue;
        }
        let asked: CheckTransactionState = question.fields.read().unwrap();
        let (record, _) = Record::decode(&question.body).unwrap();
        let body = String::from_utf8_lossy(record.body).into_owned();
        let end = EndTransaction {
            topic: None,
            producer_group: PRODUCERS.to_owned(),
            tran_state_table_offset: asked.tran_state_table_offset,
            commit_log_offset: asked.commit_log_offset,
            commit_or_rollback: sys_flag::TRANSACTION_COMMIT,
            from_transaction_check: Some(true),
            msg_id: String::new(),
            transaction_id: None,
        };
        if wire.call(ask::request(&end)).unwrap().code == 0 {
            bodies.push(body);
        }
    }
    bodies
}

/// Asks until it is taken: a stock broker that has just started is busy for a while.
fn taken<'c>(wire: &mut Wire, request: impl Fn() -> Command<'c>) -> Command<'static> {
    let started = clock::instant();
    loop {
        let reply = wire.call(request()).unwrap();
        if reply.code != ReplyCode::SystemBusy.to_wire() {
            assert_eq!(reply.code, 0, "{reply:?}");
            return reply;
        }
        assert!(started.elapsed() < PATIENCE, "{reply:?}");
    }
}

fn send(wire: &mut Wire, topic: &str, body: &str, properties: &str) -> SendMessageReply {
    let reply = taken(wire, || {
        let mut request = ask::plain_send(topic, 0, body.as_bytes());
        request.fields.put("i", properties.as_bytes());
        request.fields.put("g", clock::now_ms().to_string().as_bytes());
        request
    });
    reply.fields.read().unwrap()
}

const BATCH: [&str; 3] = ["a", "b", "c"];

/// Sends a batch; the first of its offsets.
fn send_batch(wire: &mut Wire) -> i64 {
    let mut batch = Vec::new();
    for body in BATCH {
        let entry = BatchEntry { flag: 0, body: body.as_bytes(), properties: b"" };
        entry.encode_into(&mut batch).unwrap();
    }
    let reply = taken(wire, || {
        let mut request = ask::plain_send(WHOLE, 0, &batch);
        request.code = RequestCode::SendBatchMessage.to_wire();
        request.fields.put("i", "UNIQ_KEY\u{1}of-the-batch\u{2}".as_bytes());
        request.fields.put("m", b"true");
        request
    });
    let told: SendMessageReply = reply.fields.read().unwrap();
    assert_eq!(told.batch_uniq_id.as_deref(), Some("of-the-batch"));
    told.queue_offset
}

/// The first offset of each batch.
fn batches(wire: &mut Wire) -> Vec<i64> {
    let consumed = ("both-readers".to_owned(), WHOLE.to_owned(), 0);
    // With these fields, the pull is that of a Java client, which opens batches itself.
    let mut pull = ask::pull(&consumed, 0);
    pull.expression_type = Some("TAG".to_owned());
    pull.max_msg_bytes = Some(i32::MAX);
    let reply = wire.call(ask::request(&pull)).unwrap();
    let mut found = Vec::new();
    let mut rest = reply.body.as_ref();
    while !rest.is_empty() {
        let (record, size) = Record::decode(rest).unwrap();
        assert_eq!(batch_entries(record.body).count(), BATCH.len());
        found.push(record.queue_offset);
        rest = &rest[size..];
    }
    found
}

/// Waits until as many are there, and compares them.
fn comes(wire: &mut Wire, topic: &str, bodies: &[&str]) {
    let started = clock::instant();
    loop {
        let found = read(wire, topic);
        if found.len() >= bodies.len() {
            let expected = bodies.iter().enumerate().map(|(at, body)| (0, at as i64, *body));
            let found = found.iter().map(|(queue, offset, body)| (*queue, *offset, body.as_str()));
            assert_eq!(found.collect::<Vec<_>>(), expected.collect::<Vec<_>>());
            return;
        }
        assert!(started.elapsed() < PATIENCE * 2, "of {topic} there is {found:?}");
        cluster::a_moment();
    }
}

/// Every message of a topic: queue, offset, body.
fn read(wire: &mut Wire, topic: &str) -> Vec<(i32, i64, String)> {
    let mut all = Vec::new();
    for queue_id in 0..QUEUES {
        let mut next = 0;
        loop {
            let consumed = ("both-readers".to_owned(), topic.to_owned(), queue_id);
            let reply = wire.call(ask::request(&ask::pull(&consumed, next))).unwrap();
            let mut rest = reply.body.as_ref();
            if rest.is_empty() {
                break;
            }
            while !rest.is_empty() {
                let (record, size) = Record::decode(rest).unwrap();
                let body = String::from_utf8_lossy(record.body).into_owned();
                all.push((queue_id, record.queue_offset, body));
                next = record.queue_offset + 1;
                rest = &rest[size..];
            }
        }
    }
    all
}

/// Ends a process as an operator would.
fn stop(process: &mut Process) {
    process.terminate().unwrap();
    process.ended().unwrap();
}

/// Waits until the nameserver knows the broker; nothing announces it.
fn registered(namesrv: SocketAddr, name: &str) {
    let mut wire = Wire::connect(namesrv).unwrap();
    let started = clock::instant();
    loop {
        let body = wire.ask_plain(RequestCode::GetBrokerClusterInfo, Vec::new()).unwrap();
        if String::from_utf8_lossy(&body).contains(name) {
            return;
        }
        assert!(started.elapsed() < PATIENCE, "{name} never registered");
        cluster::a_moment();
    }
}

/// Makes a gap in the first queue of each topic of a closed store.
fn continue_at_offset_10<'a>(
    root: &std::path::Path,
    segment_bytes: u64,
    topics: impl Iterator<Item = &'a str>,
) {
    let defaults = store::Config::new(root, store::Clock::new(remoting::clock::now_ms, || 0));
    let config = store::Config { segment_bytes, ..defaults };
    let store = store::Store::open(config).unwrap();
    for topic in topics {
        let end = store::QueueEnd { topic: topic.into(), queue_id: 0, end: 10 };
        store.continue_queues(&[end]).unwrap();
    }
    store.close().unwrap();
}
