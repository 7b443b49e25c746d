//! A group forgets one topic, and keeps everything of its other topics.

use integration_tests::ask;
use integration_tests::cluster::{self, Process, wait_until};
use integration_tests::wire::Wire;
use protocol::header::send::ConsumerSendMsgBack;
use protocol::id::decode_offset_id;
use serde_json::{Value, json};

use super::server::{Server, commit, send};

/// The delay levels of retries that are due at once, and in an hour.
const LEVELS: (&str, &str) = ("messageDelayLevel", "1s 1h");
const SOON: i32 = 1;
const LATE: i32 = 2;

/// Sends a message, and returns it as a consumer of the group `g` that pulls does after a failure.
pub(super) fn retry(wire: &mut Wire, topic: &str, id: &str, delay_level: i32) {
    let sent = send(wire, (topic, 0), &[("UNIQ_KEY", id)], id);
    let (_, offset) = decode_offset_id(sent.fields.get("msgId").unwrap()).unwrap();
    let request = ConsumerSendMsgBack {
        delivery_attempts: None,
        revive_qid: None,
        offset,
        group: "g".to_owned(),
        delay_level,
        origin_msg_id: None,
        origin_topic: Some(topic.to_owned()),
        unit_mode: false,
        max_reconsume_times: None,
    };
    wire.ask(&request).unwrap();
}

fn wait_for_stored_retries(wire: &mut Wire, count: usize) {
    wait_until("the retries", || wire.bodies("%RETRY%g", 0).len() == count);
}

/// The lag and the topics of the group `g`.
fn standing(server: &Server) -> Value {
    let groups = server.json("group list");
    let group = groups.as_array().unwrap().iter().find(|it| it["name"] == "g").unwrap();
    json!([group["lag"], group["topics"]])
}

#[test]
fn offsets_and_retries_of_one_topic_are_dropped() {
    let server = Server::start(&[LEVELS]);
    let mut wire = server.wire();
    for topic in ["old", "kept"] {
        wire.ask(&ask::topic(topic, 1)).unwrap();
        commit(&mut wire, "g", (topic, 0), 0);
    }
    commit(&mut wire, "other", ("old", 0), 0);
    for (index, (topic, id)) in [("old", "01"), ("kept", "02"), ("old", "03")].iter().enumerate() {
        retry(&mut wire, topic, id, SOON);
        wait_for_stored_retries(&mut wire, index + 1);
    }
    retry(&mut wire, "old", "04", LATE);
    retry(&mut wire, "kept", "05", LATE);

    let before = standing(&server);
    server.refuses("group forget g -t old", "", "--yes");
    let plan = server.run("group forget g -t old --dry-run", "");
    assert!(plan.out.contains("(3 unread messages, 2 retries)"), "{plan:?}");
    assert!(plan.err.contains("leave 1 of the topic's retries"), "{plan:?}");
    assert_eq!(standing(&server), before);

    server.ok("group forget g -t old --yes");
    assert_eq!(server.json("message timer list")[0]["id"], "05");
    assert_eq!(server.json("message timer list").as_array().unwrap().len(), 1);
    let received = server.ok("sub kept --group g --no-follow");
    let mut received = Vec::from_iter(received.lines());
    received.sort_unstable();
    assert_eq!(received, ["02", "02", "05"]);

    assert_eq!(
        server.ok("group forget g -t old --yes"),
        "g forgot old (0 unread messages, 1 retry)\n"
    );
    wait_until("no lag", || standing(&server) == json!([0, ["kept"]]));
    server.refuses("group forget g -t old --yes", "", "has no offsets or retries");
    server.refuses("group forget nobody -t old --yes", "", "does not exist");
    assert_eq!(server.json("group lag other")[0]["lag"], 3);
}

#[test]
fn a_topic_is_forgotten_on_all_brokers_once_its_consumer_has_stopped() {
    let server = Server::start(&[]);
    let _second = server.add_broker("broker-b");
    server.ok("topic create t --queues 1");
    server.ok("group create g");
    let mut command = cluster::ferromq();
    command.args(["sub", "t", "--group", "g", "-n", &server.standalone.nameserver.to_string()]);
    let mut member = Process::start(command).unwrap();
    wait_until("both brokers", || {
        server.ok("pub t read");
        server.json("group lag g").as_array().unwrap().len() == 2
    });

    let url = format!("http://{}/v1/groups/g/topics/t", server.standalone.proxy);
    let delete = |query: &str| -> Value {
        let mut curl = std::process::Command::new("curl");
        curl.args(["-s", "--noproxy", "*", "-X", "DELETE", &format!("{url}{query}")]);
        serde_json::from_slice(&curl.output().unwrap().stdout).unwrap()
    };
    server.refuses("group forget g -t t --yes", "", "stop them first");
    assert_eq!(delete("")["code"], "conflict");

    wait_until("no lag", || standing(&server)[0] == 0);
    member.kill();
    assert!(server.run("pub t", "a\nb\nc\n").is_ok);
    for (query, is_dry_run) in [("?dryRun=true", true), ("", false)] {
        let expected =
            json!({"group": "g", "topic": "t", "dryRun": is_dry_run, "unread": 3, "retries": 0});
        assert_eq!(delete(query), expected);
    }
    assert_eq!(standing(&server), json!([0, []]));

    // Other findings depend on the machine. That about a filling disk also mentions unread messages.
    let doctor = server.run("doctor", "");
    assert!(doctor.out.contains("no problem in 1 group"), "{doctor:?}");
}
