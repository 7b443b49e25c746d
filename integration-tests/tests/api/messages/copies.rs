//! A user who may not read a topic may not read the copies of its messages either.

use integration_tests::ask;
use integration_tests::cluster::wait_until;
use integration_tests::wire::Wire;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::pop::PopMessage;
use protocol::header::pull::PeekMessage;
use protocol::header::pull::PullMessage;
use protocol::read_queues::{QueueRead, ReadQueues};
use protocol::record::Record;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use serde_json::{Value, json};

use super::{ROOT, column, dead_letter, run, send, send_back, start};
use crate::client::Api;

const SETTINGS: [(&str, &str); 2] = [
    ("auth.enabled", "true"),
    ("initAuthenticationUser", r#"{"username":"root","password":"sesame"}"#),
];
const TOPICS: [&str; 2] = ["orders", "salaries"];

fn user(root: &Api, name: &str, policies: &Value) -> Api {
    let body = json!({"password": "secret-secret", "policies": policies});
    root.send("PUT", &format!("/v1/users/{name}"), &body).ok();
    root.as_user(name, "secret-secret")
}

fn all_but_salaries(root: &Api) -> Api {
    let deny = json!({"resource": "Topic:sal*", "actions": ["All"], "allow": false});
    user(root, "ann", &json!([{"resource": "*", "actions": ["All"]}, deny]))
}

fn connect(broker: std::net::SocketAddr, user: &str) -> Wire {
    let secret = if user == ROOT.0 { ROOT.1 } else { "secret-secret" };
    Wire::connect(broker).unwrap().signing_as(Some(auth::Credentials::new(user, secret)))
}

fn pull(topic: &str, offset: i64) -> Command<'static> {
    ask::request(&PullMessage::everything("reader", topic, 0, offset, 1))
}

fn request(code: RequestCode, fields: &[(&'static str, &str)]) -> Command<'static> {
    let mut request = Command::request(code.to_wire(), &Empty {});
    for (name, value) in fields {
        request.fields = request.fields.with(name, *value);
    }
    request
}

/// The topics whose bodies the search, the export and SQL show in a topic. All three must agree.
#[track_caller]
fn shown(api: &Api, topic: &str) -> Vec<&'static str> {
    let path = format!("/v1/topics/{}", topic.replace('%', "%25"));
    let sql = json!({"sql": format!("SELECT text FROM topic('{topic}')")});
    let answers = [
        api.get(&format!("{path}/messages")),
        api.get(&format!("{path}/export")),
        api.send("POST", "/v1/sql", &sql),
    ];
    let [search, export, sql] = answers.map(|answer| {
        Vec::from_iter(TOPICS.into_iter().filter(|it| answer.text().contains(&format!("of-{it}"))))
    });
    assert_eq!((&search, &search), (&export, &sql), "{topic}");
    search
}

#[test]
fn retries_dead_letters_and_delayed_messages_of_a_denied_topic_are_hidden() {
    let data = tempfile::tempdir().unwrap();
    let (server, api) = start(data.path(), &SETTINGS);
    let root = api.as_user(ROOT.0, ROOT.1);
    let credentials = Some(auth::Credentials::new(ROOT.0, ROOT.1));
    let mut wire = Wire::connect(server.broker).unwrap().signing_as(credentials);
    let mut ids = Vec::new();
    for topic in TOPICS {
        let sent = run(server.nameserver, &format!("pub {topic} of-{topic} -k k -o json"), "");
        let sent = serde_json::from_str::<Value>(&sent).unwrap()[0].take();
        dead_letter(&mut wire, "billing", topic, &sent["offsetId"]);
        let position = protocol::id::decode_offset_id(sent["offsetId"].as_str().unwrap());
        send_back(&mut wire, "billing", topic, position.unwrap().1, 18);
        send(&root, topic, [json!({"body": format!("of-{topic}"), "delayMs": 3_600_000})]);
        ids.push(sent["id"].as_str().unwrap().to_owned());
    }
    let ann = all_but_salaries(&root);
    let allow = |resource| json!({"resource": resource, "actions": ["Get", "Update"]});
    let operator = user(&root, "operator", &json!([allow("Group:billing"), allow("Topic:orders")]));
    let default = json!({"resource": "Topic:*", "actions": ["All"], "allow": false});
    let collector = user(&root, "collector", &json!([allow("Topic:%DLQ%billing"), default]));
    let letters = "/v1/groups/billing/dead-letters";
    wait_until("the route", || root.get(letters).json()["total"] == 2);

    for api in [&ann, &operator] {
        assert_eq!(column(&api.get(letters).ok()["items"], "body"), "of-orders null");
        assert_eq!(api.get(&format!("{letters}?q=of-salaries")).ok()["total"], 0);
        assert_eq!(api.lines(&format!("{letters}/export")).count(), 1);
        let counted =
            api.send("POST", "/v1/groups/billing/redrive?dryRun=true", &json!({"q": "-x"}));
        assert_eq!(counted.ok()["count"], 1);
        let body = json!({"topic": "%DLQ%billing", "id": ids[1]});
        api.send("POST", "/v1/groups/billing/resend", &body).error(403, "forbidden");
    }
    let found =
        |api: &Api| api.get("/v1/search?q=key:k").ok()["messages"].as_array().unwrap().len();
    wait_until("the figures", || found(&root) == 4);
    assert_eq!(found(&ann), 2);
    ann.get("/v1/catalog/samples?channel=topic:%25DLQ%25billing&type=x")
        .error(403, "superUserRequired");
    assert_eq!(shown(&collector, "%DLQ%billing"), TOPICS);

    let retries = "/v1/topics/%25RETRY%25billing";
    wait_until("the route", || root.get(&format!("{retries}/messages")).status == 200);
    let mut tail = operator.lines(&format!("{retries}/tail"));
    tail.next();
    for topic in ["salaries", "orders"] {
        operator.send("POST", "/v1/groups/billing/redrive", &json!({"topic": topic})).ok();
    }
    assert_eq!(tail.find(|it| it["message"].is_object()).unwrap()["message"]["body"], "of-orders");
    for topic in ["%DLQ%billing", "%RETRY%billing", "rmq_sys_wheel_timer"] {
        assert_eq!(
            (shown(&root, topic), shown(&ann, topic)),
            (TOPICS.into(), vec!["orders"]),
            "{topic}"
        );
    }
    assert_eq!(shown(&operator, "%RETRY%billing"), ["orders"]);
    for api in [&ann, &operator] {
        let page = api.get(&format!("{retries}/messages?q=id:{}", ids[1])).ok();
        assert_eq!((&page["items"], &page["hasHidden"]), (&json!([]), &json!(true)));
        for end in ["", "/body", "/trace"] {
            assert_eq!(api.get(&format!("{retries}/messages/{}{end}", ids[0])).status, 200);
            api.get(&format!("{retries}/messages/{}{end}", ids[1])).error(403, "forbidden");
        }
    }
}

#[test]
fn buses_archives_and_flows_of_a_denied_topic_are_refused() {
    let data = tempfile::tempdir().unwrap();
    let (server, api) = start(data.path(), &SETTINGS);
    let root = api.as_user(ROOT.0, ROOT.1);
    run(server.nameserver, "topic create out", "");
    let ann = all_but_salaries(&root);
    for (name, topic) in [("open", "orders"), ("closed", "salaries")] {
        root.send("PUT", &format!("/v1/buses/{name}"), &json!({"topic": topic})).ok();
        let archive = json!({"bus": name, "retentionDays": 1, "pattern": {"specversion": ["1.0"]}});
        root.send("PUT", &format!("/v1/archives/{name}"), &archive).ok();
        let flow = json!({"source": {"type": "rocketmq", "config": {"topic": topic, "start": "earliest"}},
            "steps": [{"js": "export default e => { throw new Error('no') }"}],
            "targets": [{"name": "out", "type": "rocketmq", "config": {"topic": "out"}}]});
        root.send("PUT", &format!("/v1/flows/{name}"), &flow).ok();
        send(&root, topic, [json!({"body": format!("of-{topic}")})]);
        let letters = format!("/v1/dead-letters/flows/{name}");
        wait_until("the dead letter", || root.get(&letters).json()["total"] == 1);
        let copies = root.get(&format!("/v1/archives/{name}")).ok()["copyTopic"].clone();
        let copies = copies.as_str().unwrap();
        let status = if name == "open" { 200 } else { 403 };
        for path in [
            letters.clone(),
            format!("{letters}/export"),
            format!("/v1/topics/FLOW_DLQ_{name}/messages"),
            format!("/v1/topics/{copies}/export"),
            format!("/v1/archives/{name}/messages"),
            format!("/v1/buses/{name}/events"),
            format!("/v1/dead-letters/buses/{name}"),
        ] {
            wait_until(&path, || root.get(&path).status == 200);
            assert_eq!(ann.get(&path).status, status, "{path}");
        }
        for table in
            [format!("bus('{name}')"), format!("archive('{name}')"), format!("topic('{copies}')")]
        {
            let answer =
                ann.send("POST", "/v1/sql", &json!({"sql": format!("SELECT * FROM {table}")}));
            assert_eq!(answer.status, status, "{table}: {}", answer.text());
        }
        ann.get(&format!("/v1/flows/{name}")).ok();
        for topic in [&format!("FLOW_DLQ_{name}"), copies] {
            let refused = connect(server.broker, "ann").call(pull(topic, 0)).unwrap();
            assert!(refused.remark.unwrap().contains("by its exact name"), "{topic}");
        }
    }
    let allow = |resource| json!({"resource": resource, "actions": ["Sub"]});
    let deny = json!({"resource": "Topic:salaries", "actions": ["All"], "allow": false});
    user(&root, "bob", &json!([allow("*"), allow("Topic:FLOW_DLQ_open"), deny]));
    assert_eq!(connect(server.broker, "bob").call(pull("FLOW_DLQ_open", 0)).unwrap().code, 0);
    // The topics that a deleted flow leaves behind have no known source.
    ann.get("/v1/topics/FLOW_DLQ_gone/messages").error(403, "forbidden");
}

#[test]
fn no_consumer_receives_the_copies_of_a_denied_topic() {
    let data = tempfile::tempdir().unwrap();
    let (server, api) = start(data.path(), &SETTINGS);
    let root = api.as_user(ROOT.0, ROOT.1);
    let ann = all_but_salaries(&root);
    let mut wire = connect(server.broker, ROOT.0);
    let mut anns = connect(server.broker, "ann");
    for (offset, topic) in (0..).zip(TOPICS) {
        let group = format!("g-{topic}");
        let is_denied = topic == "salaries";
        let sent = run(server.nameserver, &format!("pub {topic} of-{topic} -k k -o json"), "");
        let sent = serde_json::from_str::<Value>(&sent).unwrap()[0].take();
        dead_letter(&mut wire, &group, topic, &sent["offsetId"]);
        let letters = format!("/v1/groups/{group}/dead-letters");
        wait_until("the route", || root.get(&letters).json()["total"] == 1);
        root.send("POST", &format!("/v1/groups/{group}/redrive"), &json!({})).ok();
        send(&root, topic, [json!({"body": format!("of-{topic}"), "delayMs": 3_600_000})]);

        let dead = format!("%DLQ%{group}");
        let retries = format!("%RETRY%{group}");
        let mut requests = vec![pull("rmq_sys_wheel_timer", offset)];
        for copies in [&dead, &retries] {
            let stored = wire.call(pull(copies, 0)).unwrap().body;
            let position = Record::decode(&stored).unwrap().0.physical_offset.to_string();
            let consumer_group = "popper".to_owned();
            let topic = copies.clone();
            let times = [("beginTimestamp", "0"), ("endTimestamp", "9999999999999")];
            let query =
                [("topic", copies.as_str()), ("key", "k"), ("maxNum", "8"), times[0], times[1]];
            requests.extend([
                pull(copies, 0),
                ask::request(&PeekMessage { consumer_group, topic, queue_id: 0, max_msg_nums: 1 }),
                ask::request(&PopMessage::plain("popper", copies)),
                request(RequestCode::ViewMessageById, &[("offset", &position)]),
                request(RequestCode::QueryMessage, &query),
            ]);
        }
        for request in requests {
            let reply = anns.call(request.clone()).unwrap();
            let is_shown = String::from_utf8_lossy(&reply.body).contains(&format!("of-{topic}"));
            let is_refused = reply.code == ReplyCode::NoPermission.to_wire();
            assert_eq!((is_shown, is_refused), (!is_denied, is_denied), "{request:?}: {reply:?}");
        }

        let queues =
            vec![QueueRead { topic: dead.clone(), queue_id: 0, offset: 0, bytes_max: 9999 }];
        let read = ReadQueues {
            wait_ms: 0,
            bytes_max: 9999,
            queues,
            consumer: None,
            client: None,
            takes_batches: false,
            master_epoch: None,
        }
        .command()
        .body
        .to_vec();
        let read = anns.ask_plain(RequestCode::ReadQueues, read).unwrap();
        assert_eq!(String::from_utf8_lossy(&read).contains(&format!("of-{topic}")), !is_denied);

        root.send("PUT", "/v1/groups/web", &json!({})).ok();
        let path = format!("/v1/groups/web/receive?topic=%25DLQ%25{group}&waitMs=20000");
        let mut received = ann.send("POST", &path, &json!({}));
        if is_denied {
            assert_eq!(received.status, 403, "{}", received.text());
            // The group has not lost the message.
            received = root.send("POST", &path, &json!({}));
        }
        assert_eq!(column(&received.ok()["messages"], "body"), format!("of-{topic}"));

        // A flow would also read the messages that arrive later.
        let flow = json!({"source": {"type": "rocketmq", "config": {"topic": dead}},
            "targets": [{"name": "out", "type": "rocketmq", "config": {"topic": "orders"}}]});
        ann.send("PUT", "/v1/flows/leak", &flow).error(403, "forbidden");
        ann.send("PUT", "/v1/buses/leak", &json!({"topic": dead})).error(403, "forbidden");
    }
}
