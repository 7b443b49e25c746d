//! Topics whose queues mean something: compacted ones, those that are read by priority, and static ones.

use integration_tests::ask::{self, Consumed};
use integration_tests::cluster::{Standalone, a_moment, broker, ferromq, nameserver};
use integration_tests::wire::{Wire, bodies};
use protocol::body::TopicRouteData;
use protocol::fields::Sink;
use protocol::frame::Command;
use protocol::header::pop::PopMessage;
use protocol::header::route::GetRouteInfo;
use protocol::header::send::SendMessageReply;
use protocol::header::topic::CreateTopic;
use protocol::json;
use protocol::reply::ReplyCode;
use remoting::clock;

fn make(wire: &mut Wire, topic: &str, queues: i32, attribute: &str) {
    let attributes = Some(attribute.to_owned());
    wire.ask(&CreateTopic { attributes, ..ask::topic(topic, queues) }).unwrap();
}

fn send(wire: &mut Wire, topic: &str, properties: &str, body: &[u8]) -> Command<'static> {
    let mut request = ask::plain_send(topic, 0, body);
    request.fields.put("i", properties.as_bytes());
    wire.call(request).unwrap()
}

/// The bodies of what a group that does not pull gets from all queues.
fn pop(wire: &mut Wire, topic: &str, max_msg_nums: i32) -> Vec<String> {
    let request = PopMessage {
        max_msg_nums,
        invisible_time: 1000,
        poll_time: 5000,
        born_time: clock::now_ms(),
        order: Some(false),
        ..PopMessage::plain("poppers", topic)
    };
    bodies(&wire.call(ask::request(&request)).unwrap().body)
}

fn stored(reply: &Command<'_>) -> SendMessageReply {
    assert_eq!(reply.code, 0, "{reply:?}");
    reply.fields.read().unwrap()
}

#[test]
fn a_key_is_changed_only_by_who_knows_its_last_message() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]).unwrap();
    let mut wire = Wire::connect(server.broker).unwrap();
    make(&mut wire, "state", 3, "+cleanup.policy=COMPACTION");
    let mut write = |key: &str, expected: &str, body: &str| {
        let properties = format!("KEYS\u{1}{key}\u{2}EXPECTED_KEY_OFFSET\u{1}{expected}\u{2}");
        send(&mut wire, "state", &properties, body.as_bytes())
    };
    let first = stored(&write("a", "none", "1"));
    let conflict = ReplyCode::PreconditionFailed.to_wire();
    assert_eq!(write("a", "none", "2").code, conflict);
    let second = stored(&write("a", &first.queue_offset.to_string(), "3"));
    assert_eq!(second.queue_id, first.queue_id, "a key has one queue");
    assert_eq!(write("a", &first.queue_offset.to_string(), "4").code, conflict);
    assert_eq!(write("a", "soon", "5").code, ReplyCode::MessageIllegal.to_wire());
    let without_key = send(&mut wire, "state", "", b"x");
    assert_eq!(without_key.code, ReplyCode::MessageIllegal.to_wire());
    let consumed: Consumed = ("readers".to_owned(), "state".to_owned(), first.queue_id);
    let pulled = wire.call(ask::request(&ask::pull(&consumed, 0))).unwrap();
    assert_eq!(bodies(&pulled.body), ["3"]);
}

#[test]
fn the_broker_chooses_the_queue_of_a_priority_and_pops_the_highest_first() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]).unwrap();
    let mut wire = Wire::connect(server.broker).unwrap();
    make(&mut wire, "urgent", 4, "+message.type=PRIORITY");
    for (priority, queue_id) in [(1, 1), (0, 0), (9, 3), (2, 2)] {
        let properties = format!("_SYS_MSG_PRIORITY_\u{1}{priority}\u{2}");
        let reply = send(&mut wire, "urgent", &properties, priority.to_string().as_bytes());
        assert_eq!(stored(&reply).queue_id, queue_id);
    }
    let mut pop = |max_msg_nums| pop(&mut wire, "urgent", max_msg_nums);
    assert_eq!(pop(1), ["9"]);
    assert_eq!(pop(3), ["2", "1", "0"]);
    // What comes again, does so from the highest on, too.
    std::thread::sleep(std::time::Duration::from_millis(1100));
    assert_eq!(pop(32), ["9", "2", "1", "0"]);
}

#[test]
fn a_queue_of_a_static_topic_has_one_number_and_one_broker() {
    let data = tempfile::tempdir().unwrap();
    let (_name_server, namesrv) = nameserver(&data.path().join("nameserver")).unwrap();
    let namesrv = namesrv.to_string();
    let start = |name: &str| {
        let settings = [("brokerName", name)];
        broker(&data.path().join(name), &namesrv, &settings).unwrap()
    };
    let mut brokers = [("a", start("a")), ("b", start("b"))];
    let mut route = Wire::connect(namesrv.parse().unwrap()).unwrap();
    let mut route = |topic: &str| -> Option<TopicRouteData> {
        let accept_standard_json_only = Some(true);
        let request = GetRouteInfo { topic: topic.to_owned(), accept_standard_json_only };
        Some(json::read(&route.ask(&request).ok()?.1).unwrap())
    };
    while route("DefaultCluster").is_none_or(|known| known.broker_datas.len() < 2) {
        a_moment();
    }
    let mut make = ferromq();
    make.args(["tools", "admin", "updateStaticTopic", "-n", &namesrv, "-c", "DefaultCluster"]);
    let made = make.args(["-t", "fixed", "-qn", "4"]).output().unwrap();
    assert!(made.status.success(), "{made:?}");
    for restarted in [false, true] {
        let map = loop {
            let known = route("fixed").and_then(|known| known.topic_queue_mapping_by_broker);
            match known {
                Some(map) if map.len() == brokers.len() => break map,
                _ => a_moment(),
            }
        };
        let mut held = Vec::new();
        for (name, (_, address)) in &brokers {
            let mut wire = Wire::connect(*address).unwrap();
            for queue_id in 0..4 {
                let reply = wire.call(ask::plain_send("fixed", queue_id, b"x")).unwrap();
                if map[*name].curr_id_map.contains_key(&queue_id) {
                    held.push(queue_id);
                    assert_eq!(stored(&reply).queue_id, queue_id);
                    assert_eq!(stored(&reply).queue_offset, i64::from(restarted));
                    let read = wire.bodies("fixed", queue_id);
                    assert_eq!(read.len(), 1 + usize::from(restarted), "queue {queue_id}");
                } else {
                    let elsewhere = ReplyCode::NotLeaderForQueue.to_wire();
                    assert_eq!(reply.code, elsewhere, "{reply:?}");
                    // Nor may it wait here for its time, or for the end of its transaction.
                    for properties in ["DELAY\u{1}1\u{2}", "TRAN_MSG\u{1}true\u{2}"] {
                        let mut later = ask::plain_send("fixed", queue_id, b"x");
                        later.fields.put("i", properties.as_bytes());
                        let reply = wire.call(later).unwrap();
                        assert_eq!(reply.code, elsewhere, "{properties}: {reply:?}");
                    }
                }
            }
            if !restarted {
                let here = map[*name].curr_id_map.len();
                assert_eq!(pop(&mut wire, "fixed", 32).len(), here, "popped from {name}");
            }
        }
        held.sort_unstable();
        assert_eq!(held, [0, 1, 2, 3], "each queue is on one broker");
        if !restarted {
            brokers[1].1.0.kill();
            brokers[1].1 = start("b");
        }
    }
}
