//! Remoting clients through the proxy, in front of two broker groups: FerroMQ's or RocketMQ's.

use std::io::Write as _;
use std::net::SocketAddr;
use std::time::Duration;

use ferromq_client::{Filter, Options, SimpleConsumer};
use integration_tests::ask;
use integration_tests::cluster::{self, PATIENCE, Process, wait_until};
use integration_tests::stock;
use integration_tests::wire::{Wire, success};
use protocol::body::{
    Connection, ConsumeStats, ConsumerConnection, GetConsumerListByGroupResponseBody,
    HeartbeatData, ProducerData, ResetOffsetBody, TopicRouteData, TopicStatsTable,
};
use protocol::frame::{Command, Encoding};
use protocol::header::client::{
    GetConsumerConnectionList, GetConsumerListByGroup, GetProducerConnectionList,
};
use protocol::header::offset::ResetOffset;
use protocol::header::route::GetRouteInfo;
use protocol::header::send::{Send, SendMessageReply};
use protocol::header::stats::GetConsumeStats;
use protocol::header::topic::{CreateTopic, GetTopicStatsInfo};
use protocol::header::transaction::{CheckTransactionState, EndTransaction};
use protocol::json::{self, Dialect};
use protocol::record::sys_flag;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::clock;

/// A nameserver, the broker groups `a` and `b`, and a proxy.
struct Cluster {
    _processes: Vec<Process>,
    _data: tempfile::TempDir,
    nameserver: SocketAddr,
    brokers: Vec<SocketAddr>,
    proxy: SocketAddr,
}

fn cluster() -> Cluster {
    cluster_with(&[])
}

fn cluster_with(settings: &[(&str, &str)]) -> Cluster {
    let data = tempfile::tempdir().unwrap();
    let (name_server, nameserver) = cluster::nameserver(&data.path().join("nameserver")).unwrap();
    let mut processes = vec![name_server];
    let mut brokers = Vec::new();
    for name in ["a", "b"] {
        let settings = [&[("brokerName", name)], settings].concat();
        let store = data.path().join(name);
        let (broker_process, address) =
            cluster::broker(&store, &nameserver.to_string(), &settings).unwrap();
        processes.push(broker_process);
        brokers.push(address);
    }
    let (proxy_process, proxy) = cluster::proxy(nameserver, &[]).unwrap();
    processes.push(proxy_process);
    Cluster { _processes: processes, _data: data, nameserver, brokers, proxy }
}

impl Cluster {
    fn create_on_both(&self, topic: &str) {
        for broker in &self.brokers {
            Wire::connect(*broker).unwrap().ask(&ask::topic(topic, 2)).unwrap();
        }
    }
}

fn route(wire: &mut Wire, topic: &str) -> TopicRouteData {
    let request = GetRouteInfo { topic: topic.to_owned(), accept_standard_json_only: None };
    json::read(&wire.ask(&request).unwrap().1).unwrap()
}

fn members(wire: &mut Wire) -> Vec<String> {
    let request = GetConsumerListByGroup { consumer_group: "group".to_owned() };
    let (_, body) = wire.ask(&request).unwrap();
    let body: GetConsumerListByGroupResponseBody = json::read(&body).unwrap();
    let mut members: Vec<String> = body.consumer_id_list.into_iter().collect();
    members.sort();
    members
}

#[test]
fn what_a_request_names_is_asked_and_nothing_else_is_shown() {
    let cluster = cluster();
    for (broker, queues) in cluster.brokers.iter().zip([2, 3]) {
        Wire::connect(*broker).unwrap().ask(&ask::topic("t", queues)).unwrap();
    }
    let mut wire = Wire::connect(cluster.proxy).unwrap();
    let route = route(&mut wire, "t");
    let names: Vec<&str> = route.broker_datas.iter().map(|it| it.broker_name.as_str()).collect();
    assert_eq!(names, ["a", "b"]);
    for broker in &route.broker_datas {
        let addresses: Vec<&String> = broker.broker_addrs.values().collect();
        assert_eq!(addresses, [&cluster.proxy.to_string()]);
    }

    for (broker, count) in [("a", 2), ("b", 5)] {
        for _ in 0..count {
            let Some(reply) = send(&mut wire, Some(broker)) else { panic!("{broker} is there") };
            assert_eq!(reply, ReplyCode::Success.to_wire());
        }
    }
    for (broker, count) in cluster.brokers.iter().zip([2, 5]) {
        let mut direct = Wire::connect(*broker).unwrap();
        let consumed = ("group".to_owned(), "t".to_owned(), 0);
        let max = protocol::header::offset::GetMaxOffset {
            topic: consumed.1,
            queue_id: 0,
            committed: true,
        };
        assert_eq!(direct.ask(&max).unwrap().0.offset, count);
    }
    assert_eq!(send(&mut wire, None), Some(ReplyCode::VersionNotSupported.to_wire()));
    assert_eq!(send(&mut wire, Some("c")), Some(ReplyCode::ServiceNotAvailable.to_wire()));
}

#[test]
fn a_send_with_a_json_header_gets_a_json_reply_whatever_its_fields_contain() {
    let cluster = cluster();
    cluster.create_on_both("t");
    let mut wire = Wire::connect(cluster.proxy).unwrap();
    for properties in ["KEYS\u{1}k", "KEYS\u{1}\"ü", "", "KEYS\u{1}\u{FFFD}"] {
        let plain = Send::plain("tests", "t", 0);
        let header = Send { broker_name: Some("a"), properties: Some(properties), ..plain };
        let mut request = ask::send(RequestCode::SendMessageV2, &header, b"hello".to_vec());
        wire.user.iter().for_each(|user| user.sign(&mut request));
        let mut frame = Vec::new();
        request.encode(&mut frame);
        // A truncated character takes the place of its replacement.
        if let Some(at) = frame.windows(3).position(|it| it == "\u{FFFD}".as_bytes()) {
            frame[at..at + 3].copy_from_slice(b"\xF0\x9F\x98");
        }
        wire.stream.write_all(&frame).unwrap();
        let reply = success(request.code, wire.receive().unwrap()).unwrap();
        assert_eq!(reply.encoding, Encoding::Json, "{properties:?}");
    }
}

/// Sends a message to queue 0 of topic `t` on a broker; what is answered.
fn send(wire: &mut Wire, broker: Option<&str>) -> Option<i32> {
    let header = Send { broker_name: broker, ..Send::plain("tests", "t", 0) };
    let request = ask::send(RequestCode::SendMessageV2, &header, b"hello".to_vec());
    Some(wire.call(request).unwrap().code)
}

fn producer_heartbeat(wire: &mut Wire, client: &str, group: &str) {
    let producer_data_set = vec![ProducerData { group_name: group.to_owned() }];
    let data =
        HeartbeatData { client_id: client.to_owned(), producer_data_set, ..Default::default() };
    wire.ask_plain(RequestCode::Heartbeat, json::write(&data, Dialect::Standard)).unwrap();
}

/// Sends a half message of the group `p`, whose id and body are the name of its topic. Returns the commit that the Go
/// client would send, which names no broker and no topic.
fn prepare(wire: &mut Wire, topic: &str) -> EndTransaction {
    let properties = format!("TRAN_MSG\u{1}true\u{2}PGROUP\u{1}p\u{2}UNIQ_KEY\u{1}{topic}");
    let half = Send {
        sys_flag: sys_flag::TRANSACTION_PREPARED,
        properties: Some(&properties),
        ..Send::plain("p", topic, 0)
    };
    let reply = wire.call(ask::send(RequestCode::SendMessage, &half, topic.into())).unwrap();
    let stored: SendMessageReply = success(10, reply).unwrap().fields.read().unwrap();
    EndTransaction {
        topic: None,
        producer_group: "p".to_owned(),
        tran_state_table_offset: stored.queue_offset,
        commit_log_offset: protocol::id::decode_offset_id(&stored.msg_id).unwrap().1,
        commit_or_rollback: sys_flag::TRANSACTION_COMMIT,
        from_transaction_check: Some(false),
        msg_id: topic.to_owned(),
        transaction_id: stored.transaction_id,
    }
}

#[test]
fn a_producer_that_only_reconnects_is_asked_about_its_transaction() {
    let cluster = cluster_with(&[
        ("transactionCheckInterval", "200"),
        ("transactionTimeOut", "200"),
        ("transactionCheckMax", "1000"),
    ]);
    let mut direct = Wire::connect(cluster.brokers[1]).unwrap();
    direct.ask(&ask::topic("on-b", 1)).unwrap();
    // The proxy may not know broker b yet.
    let mut producer = wait_until("broker b knows the producer", || {
        let mut producer = Wire::connect(cluster.proxy).unwrap();
        producer_heartbeat(&mut producer, "producer", "p");
        let known = direct.ask(&GetProducerConnectionList { producer_group: "p".to_owned() });
        known.is_ok().then_some(producer)
    });
    let commit = prepare(&mut direct, "on-b");
    let check: CheckTransactionState = producer.receive().unwrap().fields.read().unwrap();
    let answer = EndTransaction {
        tran_state_table_offset: check.tran_state_table_offset,
        commit_log_offset: check.commit_log_offset,
        from_transaction_check: Some(true),
        ..commit
    };
    success(37, producer.call(Command::request(37, &answer)).unwrap()).unwrap();
    assert_eq!(direct.bodies("on-b", 0), ["on-b"]);
}

#[test]
fn a_transaction_ends_on_the_broker_of_its_half_message() {
    let cluster = cluster();
    let mut wire = Wire::connect(cluster.proxy).unwrap();
    let mut ends = Vec::new();
    for (broker, topic) in cluster.brokers.iter().zip(["on-a", "on-b"]) {
        Wire::connect(*broker).unwrap().ask(&ask::topic(topic, 1)).unwrap();
        ends.push(prepare(&mut wire, topic));
    }
    let mut other = Wire::connect(cluster.proxy).unwrap();
    let unknown = EndTransaction { msg_id: "unknown".to_owned(), ..ends[0].clone() };
    let refused = other.call(Command::request(37, &unknown)).unwrap();
    assert_eq!(refused.code, ReplyCode::VersionNotSupported.to_wire());
    for (end, broker) in ends.iter().zip(&cluster.brokers) {
        success(37, other.call(Command::request(37, end)).unwrap()).unwrap();
        assert_eq!(Wire::connect(*broker).unwrap().bodies(&end.msg_id, 0), [end.msg_id.as_str()]);
    }
}

#[test]
fn brokers_know_each_client_and_tell_it_when_another_comes_or_goes() {
    let cluster = cluster();
    cluster.create_on_both("t");
    let mut first = Wire::connect(cluster.proxy).unwrap();
    success(34, first.call(ask::heartbeat("first", "group", "t")).unwrap()).unwrap();
    let mut second = Wire::connect(cluster.proxy).unwrap();
    success(34, second.call(ask::heartbeat("second", "group", "t")).unwrap()).unwrap();
    assert_eq!(members(&mut second), ["first", "second"]);
    told(&mut first);
    // The heartbeat reaches both brokers, and discards the notices that they have sent so far.
    success(34, first.call(ask::heartbeat("first", "group", "t")).unwrap()).unwrap();
    drop(second);
    told(&mut first);
    wait_until("only the first client is a member", || members(&mut first) == ["first"]);
    // Brokers list the client under its own address, not the proxy's.
    let own = [first.stream.local_addr().unwrap().to_string()];
    for server in cluster.brokers.iter().chain([&cluster.proxy]) {
        wait_until("only the first client is listed", || {
            connections(*server).iter().map(|it| &it.client_addr).eq(&own)
        });
    }
}

/// The members of the group `group`, as a tool receives them from a broker or proxy.
fn connections(server: SocketAddr) -> Vec<Connection> {
    let request = GetConsumerConnectionList { consumer_group: "group".to_owned() };
    let reply = Wire::connect(server).unwrap().call(ask::request(&request)).unwrap();
    if reply.code == ReplyCode::ConsumerNotOnline.to_wire() {
        return Vec::new();
    }
    json::read::<ConsumerConnection>(&success(203, reply).unwrap().body).unwrap().connection_set
}

#[test]
fn the_proxy_lists_the_members_of_all_brokers() {
    let cluster = cluster();
    assert_eq!(connections(cluster.proxy), []);
    let _clients =
        [(0, "at a"), (0, "at both"), (1, "at both"), (1, "at b")].map(|(broker, id)| {
            let mut client = Wire::connect(cluster.brokers[broker]).unwrap();
            success(34, client.call(ask::heartbeat(id, "group", "t")).unwrap()).unwrap();
            client
        });
    let listed: Vec<_> = connections(cluster.proxy).into_iter().map(|it| it.client_id).collect();
    assert_eq!(listed, ["at a", "at both", "at b"]);
}

#[test]
fn tools_list_the_grpc_consumers_of_every_proxy_until_that_proxy_stops() {
    let cluster = cluster();
    cluster.create_on_both("t");
    for broker in &cluster.brokers {
        ask::make_group(&mut Wire::connect(*broker).unwrap(), "group").unwrap();
    }
    let (mut other_proxy, other) = cluster::proxy(cluster.nameserver, &[]).unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _entered = runtime.enter();
    let _consumers = [cluster.proxy, other].map(|proxy| runtime.block_on(grpc_consumer(proxy)));
    let servers = [cluster.brokers[0], cluster.brokers[1], cluster.proxy];
    wait_until("every server lists both", || servers.iter().all(|it| connections(*it).len() == 2));
    let members = connections(cluster.proxy);
    assert!(members.iter().all(|it| it.language == "RUST"), "{members:?}");
    for words in [
        &["group", "members", "group"][..],
        &["tools", "admin", "consumerConnection", "-g", "group"],
    ] {
        // The command needs the route of the group's retry topic, which brokers register in the background.
        wait_until(&format!("{words:?} lists both"), || {
            let nameserver = cluster.nameserver.to_string();
            let output = cluster::ferromq().args(words).args(["-n", &nameserver]).output().unwrap();
            let text = String::from_utf8_lossy(&output.stdout);
            members.iter().all(|it| text.contains(&it.client_id))
        });
    }
    other_proxy.kill();
    wait_until("every server lists one", || servers.iter().all(|it| connections(*it).len() == 1));
}

async fn grpc_consumer(proxy: SocketAddr) -> SimpleConsumer {
    let options = Options::new(&proxy.to_string()).unwrap();
    SimpleConsumer::builder(options, "group").subscribe("t", Filter::All).start().await.unwrap()
}

#[test]
fn a_reply_arrives_through_a_broker_to_which_the_requester_has_sent_nothing() {
    let cluster = cluster();
    Wire::connect(cluster.brokers[0]).unwrap().ask(&ask::topic("t", 1)).unwrap();
    let mut requester = Wire::connect(cluster.proxy).unwrap();
    assert_eq!(send(&mut requester, Some("a")), Some(0));
    producer_heartbeat(&mut requester, "requester", "requesters");
    let properties = Some("CORRELATION_ID\u{1}1\u{2}REPLY_TO_CLIENT\u{1}requester");
    let question = Send { broker_name: Some("a"), properties, ..Send::plain("requesters", "t", 0) };
    // On a busy machine, the proxy stops waiting for a slow connection and forwards the request first.
    wait_until("broker b knows the requester", || {
        let request = ask::send(RequestCode::SendMessageV2, &question, b"question".to_vec());
        success(310, requester.call(request).unwrap()).unwrap();
        let known = GetProducerConnectionList { producer_group: "requesters".to_owned() };
        Wire::connect(cluster.brokers[1]).unwrap().ask(&known).is_ok()
    });
    // The Go client names no broker.
    for broker_name in [Some("a"), Some("b"), None] {
        let header =
            Send { broker_name, properties, ..Send::plain("p", "DefaultCluster_REPLY_TOPIC", 0) };
        let mut responder = Wire::connect(cluster.proxy).unwrap();
        responder.push(ask::send(RequestCode::SendReplyMessageV2, &header, b"answer".to_vec()));
        responder.flush().unwrap();
        let pushed = requester.receive().unwrap();
        assert_eq!((pushed.code, &*pushed.body), (326, &b"answer"[..]), "through {broker_name:?}");
    }
}

#[test]
fn tools_get_the_queues_of_all_brokers_without_a_broker_name() {
    let cluster = cluster();
    cluster.create_on_both("t");
    for broker in &cluster.brokers {
        ask::make_group(&mut Wire::connect(*broker).unwrap(), "group").unwrap();
    }
    let mut wire = Wire::connect(cluster.proxy).unwrap();
    wait_until("both brokers have the topic", || route(&mut wire, "t").broker_datas.len() == 2);
    let group = "group".to_owned();
    let topic = "t".to_owned();
    let reset =
        ResetOffset { group, topic, queue_id: -1, offset: None, timestamp: 0, is_force: true };
    let moved: ResetOffsetBody =
        json::read(&success(222, wire.call(Command::request(222, &reset)).unwrap()).unwrap().body)
            .unwrap();
    let queues: Vec<_> =
        moved.offset_table.keys().map(|it| (&*it.broker_name, it.queue_id)).collect();
    assert_eq!(queues, [("a", 0), ("a", 1), ("b", 0), ("b", 1)]);

    let request =
        GetConsumeStats { consumer_group: reset.group.clone(), topic: None, topic_list: None };
    let progress: ConsumeStats = json::read(&wire.ask(&request).unwrap().1).unwrap();
    assert!(progress.offset_table.keys().eq(moved.offset_table.keys()), "{progress:?}");
    let request = GetTopicStatsInfo { topic: reset.topic.clone() };
    let status: TopicStatsTable = json::read(&wire.ask(&request).unwrap().1).unwrap();
    assert!(status.offset_table.keys().eq(moved.offset_table.keys()), "{status:?}");
    wire.call(Command::request(351, &request)).map(|reply| success(351, reply)).unwrap().unwrap();
    let ambiguous =
        wire.call(Command::request(222, &ResetOffset { queue_id: 1, ..reset })).unwrap();
    assert_eq!(ambiguous.code, ReplyCode::VersionNotSupported.to_wire());
}

#[test]
fn a_list_of_topics_is_deleted_without_a_broker_name_only_if_one_broker_has_them() {
    let cluster = cluster();
    for (broker, topic) in [(0, "of-a"), (1, "first-of-b"), (1, "second-of-b")] {
        Wire::connect(cluster.brokers[broker]).unwrap().ask(&ask::topic(topic, 1)).unwrap();
    }
    let mut wire = Wire::connect(cluster.proxy).unwrap();
    let mut delete = |other: &str| {
        let list = format!(r#"{{"topicList":["first-of-b","{other}"]}}"#);
        wire.ask_plain(RequestCode::DeleteTopicInBrokerList, list.into_bytes())
    };
    assert!(delete("of-a").unwrap_err().to_string().contains("bname"));
    delete("second-of-b").unwrap();
    let exists = |(broker, topic): (usize, &str)| {
        let stats = GetTopicStatsInfo { topic: topic.to_owned() };
        Wire::connect(cluster.brokers[broker]).unwrap().ask(&stats).is_ok()
    };
    assert_eq!(
        [(0, "of-a"), (1, "first-of-b"), (1, "second-of-b")].map(exists),
        [true, false, false]
    );
}

#[test]
fn a_topic_is_created_without_a_broker_name() {
    let cluster = cluster();
    // A broker registers after it has become ready.
    wait_until("the registration of both brokers", || {
        let request =
            GetRouteInfo { topic: "DefaultCluster".to_owned(), accept_standard_json_only: None };
        let (_, body) = Wire::connect(cluster.nameserver).ok()?.ask(&request).ok()?;
        (json::read::<TopicRouteData>(&body).unwrap().broker_datas.len() == 2).then_some(())
    });
    let mut wire = Wire::connect(cluster.proxy).unwrap();
    let brokers = |wire: &mut Wire, topic| -> Vec<String> {
        route(wire, topic).broker_datas.into_iter().map(|it| it.broker_name).collect()
    };
    for (topic, key, expected) in [("all", "DefaultCluster", &["a", "b"][..]), ("one", "b", &["b"])]
    {
        wire.ask(&CreateTopic { default_topic: key.to_owned(), ..ask::topic(topic, 1) }).unwrap();
        wait_until(topic, || brokers(&mut wire, topic) == expected);
    }
    assert_eq!(send(&mut wire, None), Some(0), "the first message creates its topic");
}

/// Waits for the notice that the members of a group have changed (40).
fn told(wire: &mut Wire) {
    let started = clock::instant();
    loop {
        let command = wire.receive().unwrap();
        if command.code == RequestCode::NotifyConsumerIdsChanged.to_wire() && !command.is_reply() {
            return;
        }
        assert!(started.elapsed() < PATIENCE);
    }
}

#[test]
fn a_broker_that_comes_back_is_found_again() {
    let data = tempfile::tempdir().unwrap();
    let (_name_server, namesrv) = cluster::nameserver(&data.path().join("nameserver")).unwrap();
    let store = data.path().join("store");
    let settings = [("brokerName", "a")];
    let (mut broker_process, _) = cluster::broker(&store, &namesrv.to_string(), &settings).unwrap();
    let other = [("brokerName", "b")];
    let _other = cluster::broker(&data.path().join("b"), &namesrv.to_string(), &other).unwrap();
    let (_proxy_process, proxy) = cluster::proxy(namesrv, &[]).unwrap();
    let mut wire = Wire::connect(proxy).unwrap();
    assert_eq!(send(&mut wire, Some("a")), Some(0), "topics make themselves");
    broker_process.kill();
    assert_ne!(send(&mut wire, Some("a")), Some(0));
    assert_eq!(send(&mut wire, Some("b")), Some(0), "the other broker still serves");
    // It is somewhere else now, under its name.
    let (_broker_process, _) = cluster::broker(&store, &namesrv.to_string(), &settings).unwrap();
    let started = clock::instant();
    while send(&mut wire, Some("a")) != Some(0) {
        assert!(started.elapsed() < PATIENCE, "the broker is not found again");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Runs an official client's suite through the proxy.
fn passes(client: &[&str]) {
    let cluster = cluster();
    let address = cluster.proxy.to_string();
    let args: Vec<&str> = client.iter().copied().chain([address.as_str()]).collect();
    println!("{}", stock::suite_again(&args, &[]).unwrap().lines().last().unwrap_or_default());
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn java_clients_of_5_5_0_see_no_difference() {
    passes(&["java", "5.5.0"]);
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn java_clients_of_4_9_8_see_no_difference() {
    passes(&["java", "4.9.8"]);
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn go_clients_see_no_difference() {
    passes(&["go"]);
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn clients_of_a_stock_broker_see_no_difference() {
    let data = tempfile::tempdir().unwrap();
    let (_name_server, namesrv) = stock::nameserver(&data.path().join("nameserver")).unwrap();
    let start =
        |name| stock::broker_with(&data.path().join(name), namesrv, name, &stock::PATIENT).unwrap();
    let _brokers = ["broker-a", "broker-b"].map(start);
    let (_proxy_process, proxy) = cluster::proxy(namesrv, &[]).unwrap();
    for client in [&["java", "5.5.0"][..], &["java", "4.9.8"], &["go"]] {
        let address = proxy.to_string();
        let args: Vec<&str> = client.iter().copied().chain([address.as_str()]).collect();
        println!("{client:?}: {}", stock::suite_again(&args, &[]).unwrap().lines().last().unwrap());
    }
}

#[test]
#[ignore = "needs the Spring Boot starter; see docs/internals/testing.md"]
fn the_spring_boot_starter_works_directly_and_through_the_proxy() {
    let cluster =
        cluster_with(&[("transactionCheckInterval", "1000"), ("transactionTimeOut", "1000")]);
    for address in [cluster.nameserver, cluster.proxy] {
        let output = stock::suite(&["spring", &address.to_string()], &[]).unwrap();
        println!("{}", output.lines().last().unwrap_or_default());
    }
}
