//! A key of a compacted topic stays in one queue of one broker.

use integration_tests::ask;
use integration_tests::cluster::wait_until;

use integration_tests::wire::Wire;
use protocol::body::{CreateTopicListRequestBody, TopicConfig};
use protocol::header::topic::{CreateTopic, DeleteTopic};
use protocol::json::{self, Dialect};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;

use super::server::{Server, send, try_send};

const CREATE: &str = "topic create prices --queues 2 --attribute cleanup.policy=COMPACTION";
const FIRST_VALUE: [(&str, &str); 2] = [("KEYS", "lamp"), ("EXPECTED_KEY_OFFSET", "none")];

fn compacted(topic: &str) -> CreateTopic {
    CreateTopic {
        attributes: Some("+cleanup.policy=COMPACTION".to_owned()),
        ..ask::topic(topic, 2)
    }
}

fn brokers_of(server: &Server, topic: &str) -> serde_json::Value {
    let topics = server.json("topic list");
    topics.as_array().unwrap().iter().find(|it| it["name"] == topic).unwrap()["brokers"].clone()
}

fn assert_refused<T: std::fmt::Debug>(answer: anyhow::Result<T>, words: &str) {
    let said = answer.unwrap_err().to_string();
    assert!(said.contains(words), "{said}");
}

#[test]
fn the_first_message_fixes_the_number_of_queues() {
    let server = Server::start(&[]);
    let mut wire = server.wire();
    server.ok(CREATE);
    server.ok("topic update prices --queues 3");
    send(&mut wire, ("prices", 0), &FIRST_VALUE, "1");
    for (read_queue_nums, write_queue_nums) in [(4, 4), (1, 1), (3, 0), (2, 3)] {
        let request = CreateTopic { read_queue_nums, write_queue_nums, ..ask::topic("prices", 3) };
        assert_refused(wire.ask(&request), "must keep its 3 queues");
    }
    server.refuses("topic update prices --queues 8 --yes", "", "must keep its 3 queues");
    let file = server.ok("export");
    server.refuses(
        "apply -f - --yes",
        &file.replace("queues: 3", "queues: 4"),
        "must keep its 3 queues",
    );
    assert!(server.run("apply -f -", &file.replace("access: read-write", "access: read")).is_ok);
    server.ok("topic update prices --access read-write");
    let again = try_send(&mut wire, ("prices", 0), &FIRST_VALUE, "2");
    assert_eq!(again.code, ReplyCode::PreconditionFailed.to_wire());
    assert_eq!(server.bodies("prices"), ["1"]);
}

#[test]
fn commands_leave_a_compacted_topic_on_one_broker() {
    let server = Server::start(&[]);
    server.ok("topic create orders");
    let _second = server.add_broker("broker-b");
    server.ok(CREATE);
    server.ok("topic update prices --attribute reserve.time=5");
    let file = server.ok("export");
    let changed = file.replace("reserve.time: \"5", "reserve.time: \"6");
    assert_ne!(file, changed);
    for file in [&file, &changed, &file.replace("prices", "costs")] {
        let ran = server.run("apply -f - --every-broker", file);
        assert!(ran.is_ok, "{ran:?}");
    }
    assert!(server.run("apply -f -", "buses: [{name: prices}]").is_ok);
    let everywhere =
        "tools admin updateTopic -c DefaultCluster -t rates -a +cleanup.policy=COMPACTION";
    server.refuses(everywhere, "", "must be on one broker");
    for topic in ["prices", "costs", "rates", "EVENTBRIDGE_RULES"] {
        assert_eq!(brokers_of(&server, topic).as_array().unwrap().len(), 1, "{topic}");
    }
    assert_eq!(brokers_of(&server, "orders"), serde_json::json!(["broker-a", "broker-b"]));
}

#[test]
fn a_second_broker_refuses_the_topic_also_while_the_first_is_down() {
    let server = Server::start(&[]);
    let (mut holder, address) = server.add_broker("holder");
    let mut first = Wire::connect(address).unwrap();
    let mut second = server.wire();
    for topic in ["prices", "moved"] {
        first.ask(&compacted(topic)).unwrap();
    }
    first.ask(&ask::topic("plain", 1)).unwrap();
    assert_refused(second.ask(&compacted("plain")), "exists on broker holder");
    send(&mut first, ("plain", 0), &[], "1");
    assert_refused(first.ask(&compacted("plain")), "unchangeable");
    first.ask(&DeleteTopic { topic: "moved".to_owned() }).unwrap();
    second.ask(&ask::topic("moved", 1)).unwrap();
    send(&mut first, ("prices", 0), &FIRST_VALUE, "1");
    for is_down in [false, true] {
        if is_down {
            holder.kill();
            wait_until("the end of the route", || {
                (!server.run("tools admin topicRoute -t prices", "").is_ok).then_some(())
            });
        }
        assert_refused(second.ask(&compacted("prices")), "broker holder");
        assert_refused(second.ask(&ask::topic("prices", 2)), "compacted topic on broker holder");
        let config =
            |name: &str| TopicConfig { topic_name: name.to_owned(), ..TopicConfig::default() };
        let list = CreateTopicListRequestBody {
            topic_config_list: vec![config("other"), config("prices")],
        };
        let listed =
            second.ask_plain(RequestCode::UpdateTopicList, json::write(&list, Dialect::Standard));
        assert_refused(listed, "compacted topic on broker holder");
        let mut producer = server.wire();
        let created = try_send(&mut producer, ("prices", 0), &FIRST_VALUE, "2");
        assert!(created.remark.unwrap().contains("compacted topic on broker holder"));
        send(
            &mut producer,
            (&format!("created-{is_down}"), 0),
            &[],
            "the refusal concerns one topic",
        );
    }
    server.ok("tools admin deleteKvConfig -s FERROMQ_COMPACTED_TOPICS -k prices@holder");
    second.ask(&compacted("prices")).unwrap();
}

#[test]
fn a_broker_claims_the_topics_that_it_already_has_at_its_start() {
    let server = Server::start(&[]);
    let (mut holder, address) = server.add_broker("holder");
    Wire::connect(address).unwrap().ask(&compacted("prices")).unwrap();
    holder.kill();
    server.ok("tools admin deleteKvConfig -s FERROMQ_COMPACTED_TOPICS -k prices@holder");
    let _holder = server.add_broker("holder");
    let mut nameserver = Wire::connect(server.standalone.nameserver).unwrap();
    let namespace = "FERROMQ_COMPACTED_TOPICS".to_owned();
    let key = "prices@holder".to_owned();
    let claim = protocol::header::route::GetKvConfig { namespace, key };
    wait_until("the claim", || nameserver.ask(&claim).ok());
    assert_refused(server.wire().ask(&ask::topic("prices", 2)), "compacted topic on broker holder");
}
