//! A message is stored in the same place whether it is sent alone or with others, over every protocol.

use std::io::{Read as _, Write as _};

use protocol::append::{self, GroupEntry};
use protocol::body::{LogicQueueMappingItem, TopicQueueMappingDetail};
use protocol::frame::Command;
use protocol::grpc::*;
use protocol::header::pull::PullMessage;
use protocol::header::send::Send;
use protocol::header::topic::CreateTopic;
use protocol::json::{self, Dialect};
use protocol::message::BatchEntry;
use protocol::record::Record;
use protocol::{light, properties};

use crate::common::*;

type Properties = &'static [(&'static str, &'static str)];

/// A body, and the properties of its message.
type Draft = (&'static str, Properties);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Path {
    Singles,
    Batch,
    Group,
    Grpc,
    Http,
}

const PATHS: [Path; 5] = [Path::Singles, Path::Batch, Path::Group, Path::Grpc, Path::Http];

struct Case {
    /// The beginning of the topic's name.
    name: &'static str,
    attributes: &'static str,
    queues: i32,
    messages: &'static [Draft],
    /// The bodies in each queue of the topic, in the lite topics `s1` and `s2`, and in the light queue of the topic.
    stored: &'static str,
    /// These paths refuse the messages, and store none of them.
    refused: &'static [Path],
}

const PLAIN: Case = Case {
    name: "normal",
    attributes: "+message.type=NORMAL",
    queues: 1,
    messages: &[("a", &[("TAGS", "x"), ("KEYS", "k")]), ("b", &[("colour", "red")]), ("c", &[])],
    stored: "0:a,b,c",
    refused: &[],
};
const LITE: &str = "__LITE_TOPIC";
const PRIORITY: &str = "_SYS_MSG_PRIORITY_";
const LIGHT: &str = "INNER_MULTI_DISPATCH";
const ORDER: Properties = &[("__SHARDINGKEY", "o")];
const LITES: &[Draft] = &[("a", &[(LITE, "s1")]), ("b", &[(LITE, "s2")]), ("c", &[(LITE, "s1")])];
const PRIORITIES: &[Draft] =
    &[("a", &[(PRIORITY, "2")]), ("b", &[(PRIORITY, "0")]), ("c", &[(PRIORITY, "9")])];
const COMPACTED: &str = "+message.type=NORMAL,+cleanup.policy=COMPACTION";

const CASES: &[Case] = &[
    PLAIN,
    Case { name: "static", ..PLAIN },
    Case { name: "whole", attributes: "+message.type=NORMAL,+queue.type=BatchCQ", ..PLAIN },
    Case { name: "%RETRY%g", refused: &[Path::Batch, Path::Group], ..PLAIN },
    Case { name: "%DLQ%g", ..PLAIN },
    Case {
        name: "fifo",
        attributes: "+message.type=FIFO",
        messages: &[("a", ORDER), ("b", ORDER), ("c", ORDER)],
        ..PLAIN
    },
    Case {
        name: "lite",
        attributes: "+message.type=LITE",
        messages: LITES,
        stored: "0:a,b,c s1:a,c s2:b",
        ..PLAIN
    },
    Case {
        name: "whole-lite",
        attributes: "+message.type=LITE,+queue.type=BatchCQ",
        messages: LITES,
        stored: "0:a,b,c s1:a,c s2:b",
        ..PLAIN
    },
    Case {
        name: "bad-lite",
        attributes: "+message.type=LITE",
        messages: &[("a", &[(LITE, "s.1")]), ("b", &[(LITE, "s.2")])],
        refused: &PATHS,
        ..PLAIN
    },
    Case {
        name: "light",
        messages: &[("a", &[(LIGHT, "%LMQ%TOPIC")]), ("b", &[]), ("c", &[(LIGHT, "%LMQ%TOPIC")])],
        stored: "0:a,b,c light:a,c",
        ..PLAIN
    },
    Case {
        name: "priority",
        attributes: "+message.type=PRIORITY",
        queues: 3,
        messages: PRIORITIES,
        stored: "0:b 2:a,c",
        ..PLAIN
    },
    Case {
        name: "whole-priority",
        attributes: "+message.type=PRIORITY,+queue.type=BatchCQ",
        queues: 3,
        messages: PRIORITIES,
        stored: "0:b 2:a,c",
        ..PLAIN
    },
    Case {
        name: "compacted",
        attributes: COMPACTED,
        queues: 2,
        messages: &[("a", &[("KEYS", "a")]), ("d", &[("KEYS", "d")]), ("b", &[("KEYS", "b")])],
        stored: "0:d 1:a,b",
        ..PLAIN
    },
    Case {
        name: "keyless",
        attributes: COMPACTED,
        messages: &[("a", &[]), ("b", &[])],
        refused: &PATHS,
        ..PLAIN
    },
    Case {
        name: "conditional",
        attributes: COMPACTED,
        messages: &[
            ("a", &[("KEYS", "a"), ("EXPECTED_KEY_OFFSET", "none")]),
            ("b", &[("KEYS", "b"), ("EXPECTED_KEY_OFFSET", "none")]),
        ],
        stored: "0:a,b",
        refused: &[Path::Batch, Path::Group],
        ..PLAIN
    },
    Case { name: "empty", messages: &[("", &[]), ("", &[])], refused: &PATHS, ..PLAIN },
    Case {
        name: "delay",
        attributes: "+message.type=DELAY",
        // The time has passed, so the messages are delivered at once.
        messages: &[
            ("a", &[("TIMER_DELIVER_MS", "1100000000000")]),
            ("b", &[("TIMER_DELIVER_MS", "1100000000000")]),
        ],
        stored: "0:a,b",
        refused: &[Path::Batch],
        ..PLAIN
    },
    Case {
        name: "transaction",
        attributes: "+message.type=TRANSACTION",
        messages: &[("a", &[("TRAN_MSG", "true")]), ("b", &[("TRAN_MSG", "true")])],
        stored: "",
        refused: &[Path::Batch, Path::Group, Path::Http],
        ..PLAIN
    },
];

pub(crate) async fn a_message_is_stored_alike_alone_and_with_others(stage: Stage) {
    for case in CASES {
        for path in PATHS {
            let topic = format!("{}-{path:?}", case.name);
            create(&stage, &topic, case.attributes, case.queues).await;
            let is_accepted = send(&stage, path, &topic, case.messages).await;
            let expected = (!case.refused.contains(&path)).then_some(case.stored);
            assert_eq!(is_accepted, expected.is_some(), "{topic}");
            let stored = stored(&stage, &topic, case).await;
            assert_eq!(stored, expected.unwrap_or_default(), "{topic}");
        }
    }
    stage.end().await;
}

pub(crate) async fn a_request_keeps_its_order_and_reports_each_offset(stage: Stage) {
    let large = "x".repeat(3 << 20);
    for (topic, kind) in [("ordered", "FIFO"), ("plain", "NORMAL")] {
        stage.topic(topic, kind, 4).await;
        let message = |(number, form): (i64, &str)| {
            let mut it = message(topic, &number.to_string());
            let system = it.system_properties.as_mut().unwrap();
            system.message_group = (kind == "FIFO").then(|| "o".to_owned());
            system.born_timestamp = Some(prost_types::Timestamp { seconds: 1 + number, nanos: 0 });
            match form {
                "gzip" => (system.body_encoding, it.body) = (Encoding::Gzip.into(), gzip().into()),
                "large" => it.body = large.clone().into(),
                _ => {}
            }
            it
        };
        let forms = ["plain", "gzip", "plain", "plain", "large", "large", "gzip"];
        let answer = stage.send((0..).zip(forms).map(message).collect()).await;
        assert_eq!(codes([answer.status]), [OK], "{topic}");
        let offsets: Vec<_> = answer.entries.iter().map(|entry| entry.offset).collect();
        assert_eq!(offsets, [0, 1, 2, 3, 4, 5, 6], "{topic}");
        let mut born = Vec::new();
        for queue_id in 0..4 {
            read(&stage, topic, queue_id, |record| born.push(record.born_timestamp / 1000)).await;
        }
        assert_eq!(born, [1, 2, 3, 4, 5, 6, 7], "{topic}");
    }
    create(&stage, "keys", COMPACTED, 2).await;
    let drafts: [Draft; 3] =
        [("a", &[("KEYS", "a")]), ("d", &[("KEYS", "d")]), ("b", &[("KEYS", "b")])];
    let answer = stage.send(drafts.iter().map(|it| to_grpc("keys", it)).collect()).await;
    assert_eq!(answer.entries.iter().map(|entry| entry.offset).collect::<Vec<_>>(), [0, 0, 1]);
    stage.end().await;
}

pub(crate) async fn a_failed_message_is_not_overtaken_by_its_group(stage: Stage) {
    stage.topic("t", "FIFO", 1).await;
    let mut messages = ["a", "b", "c"].map(|it| in_group(message("t", it), "o")).to_vec();
    // The broker refuses this name. The compression makes the message a send of its own.
    messages[1].user_properties.insert(LIGHT.to_owned(), "%LMQ%a/b".to_owned());
    messages[1].system_properties.as_mut().unwrap().body_encoding = Encoding::Gzip.into();
    messages.push(in_group(message("t", "d"), "other"));
    let answer = stage.send(messages).await;
    let bad = Code::BadRequest as i32;
    assert_eq!(codes(answer.entries.into_iter().map(|it| it.status)), [OK, bad, bad, OK]);
    assert_eq!(bodies(&stage, "t", 0).await, "a,d");
    stage.end().await;
}

pub(crate) async fn a_mistake_of_a_client_gets_a_client_code(stage: Stage) {
    stage.topic("t", "TRANSACTION", 1).await;
    let half = || to_grpc("t", &("a", &[("TRAN_MSG", "true")]));
    let delayed = to_grpc("t", &("a", &[("TRAN_MSG", "true"), ("TIMER_DELIVER_MS", "1000")]));
    let mut separator = half();
    let mut long = half();
    separator.system_properties.as_mut().unwrap().message_id = "a\u{2}DELAY\u{1}3".to_owned();
    long.system_properties.as_mut().unwrap().trace_context = Some("x".repeat(40_000));
    for (message, code) in [
        (delayed, Code::IllegalDeliveryTime),
        (separator, Code::IllegalMessageId),
        (long, Code::BadRequest),
    ] {
        assert_eq!(stage.send(vec![message]).await.status.unwrap().code(), code);
    }
    stage.topic("u", "TRANSACTION", 1).await;
    let id = stage.send(vec![half()]).await.entries.remove(0).transaction_id;
    for (topic, id, resolution, code) in [
        ("t", "01a@7@0@b-a", TransactionResolution::Commit, Code::InvalidTransactionId),
        ("u", &*id, TransactionResolution::Commit, Code::InvalidTransactionId),
        ("t", &*id, TransactionResolution::Rollback, Code::Ok),
        ("t", &*id, TransactionResolution::Commit, Code::InvalidTransactionId),
    ] {
        let request = EndTransactionRequest {
            topic: named(topic),
            transaction_id: id.to_owned(),
            resolution: resolution.into(),
            ..EndTransactionRequest::default()
        };
        let answer: EndTransactionResponse = stage.ask("EndTransaction", request).await;
        let status = answer.status.unwrap();
        assert_eq!(status.code(), code, "{}", status.message);
    }
    let sql = FilterExpression { r#type: FilterType::Sql.into(), expression: "a >".into() };
    let request = ReceiveMessageRequest { filter_expression: Some(sql), ..receive("t", "g", 0) };
    assert_eq!(stage.receive(request, None).await.0.code(), Code::IllegalFilterExpression);
    stage.end().await;
}

pub(crate) async fn a_client_gets_only_the_compression_that_it_reads(stage: Stage) {
    stage.topic("t", "NORMAL", 1).await;
    let zlib = "785eedc4211100000804b02a8403fd77f41784c06e62d99eadd8b66ddbb66ddbb6edc7078a23bad9";
    let zstd = "28b52ffd0058740000306f726465722001006797be1401010000";
    let stored = [
        gzip(),
        const_hex::decode(zlib).unwrap(),
        const_hex::decode(zstd).unwrap(),
        b"damaged".to_vec(),
    ];
    let clients = [
        ("RUST", "5.2.0", [true, true, true, true]),
        ("RUST", "5.0.0", [false; 4]),
        ("JAVA", "5.2.0", [true, true, false, false]),
        ("JAVA", "5.0.7", [false, true, false, false]),
        ("NODE_JS", "1.0.8", [false; 4]),
    ];
    for number in 0..clients.len() {
        stage.begun("t", &format!("g{number}")).await;
    }
    let compressed = |body: &Vec<u8>| {
        let mut it = Message { body: body.clone().into(), ..message("t", "x") };
        it.system_properties.as_mut().unwrap().body_encoding = Encoding::Gzip.into();
        it
    };
    assert_eq!(codes([stage.send(stored.iter().map(compressed).collect()).await.status]), [OK]);
    for (number, (language, version, unchanged)) in clients.into_iter().enumerate() {
        let mut request = stage.request(receive("t", &format!("g{number}"), 5_000), None);
        request.metadata_mut().insert("x-mq-language", language.parse().unwrap());
        request.metadata_mut().insert("x-mq-client-version", version.parse().unwrap());
        let mut answers =
            stage.stream::<_, ReceiveMessageResponse>("ReceiveMessage", request).await;
        let mut got = Vec::new();
        while let Some(answer) = answers.message().await.unwrap() {
            if let Some(receive_message_response::Content::Message(it)) = answer.content {
                got.push((it.system_properties.unwrap().body_encoding(), it.body.to_vec()));
            }
        }
        let expected =
            stored.iter().zip(unchanged).map(|(body, is_unchanged)| match is_unchanged {
                true => (Encoding::Gzip, body.clone()),
                false if body == b"damaged" => (Encoding::Identity, body.clone()),
                false => (Encoding::Identity, b"order ".repeat(1000)),
            });
        assert_eq!(got, expected.collect::<Vec<_>>(), "{language} {version}");
    }
    stage.end().await;
}

/// `order ` a thousand times.
fn gzip() -> Vec<u8> {
    const_hex::decode("1f8b0800000000000203edc4211100000804b02a8403fd77f41784c06e62d99eadd8b66ddbb66ddbb6edc70773b3911970170000").unwrap()
}

async fn create(stage: &Stage, topic: &str, attributes: &str, queues: i32) {
    let attributes = Some(attributes.to_owned());
    let header = CreateTopic { attributes, ..CreateTopic::plain(topic, queues) };
    if !topic.starts_with("static") {
        return stage.admin(Command::request(17, &header)).await;
    }
    let segment = LogicQueueMappingItem {
        bname: "b-a".to_owned(),
        logic_offset: 0,
        ..LogicQueueMappingItem::default()
    };
    let mapping = TopicQueueMappingDetail {
        bname: "b-a".to_owned(),
        topic: topic.to_owned(),
        epoch: 1,
        total_queues: 1,
        hosted_queues: [(0, vec![segment])].into(),
        ..TopicQueueMappingDetail::default()
    };
    let body = json::write(&mapping, Dialect::Standard);
    stage.admin(Command::request(513, &header).with_body(body)).await;
}

async fn call(stage: &Stage, request: Command<'static>) -> Command<'static> {
    stage.pool.call(&stage.broker_process.address.to_string(), request, WAIT).await.unwrap()
}

/// The properties of a message. `TOPIC` in a value stands for the name of the topic.
fn own(topic: &str, (_, properties): &Draft) -> Vec<(&'static str, String)> {
    properties.iter().map(|(name, value)| (*name, value.replace("TOPIC", topic))).collect()
}

fn encoded(topic: &str, draft: &Draft) -> Vec<u8> {
    properties::encode(own(topic, draft).iter().map(|(name, value)| (*name, value.as_str())))
}

/// Returns whether all messages were accepted. Fails unless the others were all refused as mistakes of the client.
async fn send(stage: &Stage, path: Path, topic: &str, drafts: &[Draft]) -> bool {
    let encoded: Vec<_> = drafts.iter().map(|draft| encoded(topic, draft)).collect();
    let messages = || drafts.iter().map(|it| it.0.as_bytes()).zip(&encoded);
    let request = |properties: &[u8], batch: bool, body: &[u8]| {
        let properties = Some(std::str::from_utf8(properties).unwrap());
        let header = Send { properties, batch, ..Send::plain("p", topic, 0) };
        Command::request(10, &header).with_body(body)
    };
    let mut outcomes = Vec::new();
    let mut note = |code: i32, accepted: i32, refused: std::ops::Range<i32>| {
        assert!(code == accepted || refused.contains(&code), "{topic} got the code {code}");
        outcomes.push(code == accepted);
    };
    match path {
        Path::Singles => {
            for (body, properties) in messages() {
                note(call(stage, request(properties, false, body)).await.code, 0, 13..14);
            }
        }
        Path::Batch => {
            let mut batch = Vec::new();
            for (body, properties) in messages() {
                BatchEntry { flag: 0, body, properties }.encode_into(&mut batch).unwrap();
            }
            note(call(stage, request(b"UNIQ_KEY\x010A\x02", true, &batch)).await.code, 0, 13..14);
        }
        Path::Group => {
            let group: Vec<_> =
                messages().map(|(body, text)| GroupEntry::plain(topic, 0, body, text)).collect();
            let request = append::request("b-a", None, &group, 1).unwrap();
            note(call(stage, request).await.code, 0, 13..14);
        }
        Path::Grpc => {
            let answer = stage.send(drafts.iter().map(|it| to_grpc(topic, it)).collect()).await;
            note(answer.status.unwrap().code, OK, 40_000..50_000);
        }
        Path::Http => {
            for draft in drafts {
                note(publish(stage, topic, draft).await, 200, 400..500);
            }
        }
    }
    assert!(outcomes.iter().all(|it| *it == outcomes[0]), "{topic}: {outcomes:?}");
    outcomes[0]
}

fn to_grpc(topic: &str, draft: &Draft) -> Message {
    let mut message = message(topic, draft.0);
    let system = message.system_properties.as_mut().unwrap();
    for (name, value) in own(topic, draft) {
        match name {
            "TAGS" => system.tag = Some(value),
            "KEYS" => system.keys = vec![value],
            "__SHARDINGKEY" => system.message_group = Some(value),
            LITE => system.lite_topic = Some(value),
            PRIORITY => system.priority = value.parse().ok(),
            "TRAN_MSG" => system.message_type = MessageType::Transaction.into(),
            "TIMER_DELIVER_MS" => {
                let seconds = value.parse::<i64>().unwrap() / 1000;
                system.delivery_timestamp = Some(prost_types::Timestamp { seconds, nanos: 0 });
            }
            _ => drop(message.user_properties.insert(name.to_owned(), value)),
        }
    }
    message
}

/// Returns the HTTP status.
async fn publish(stage: &Stage, topic: &str, draft: &Draft) -> i32 {
    let parameter = |(name, value): (&str, String)| match name {
        "TAGS" => format!("tag={value}"),
        "KEYS" => format!("key={value}"),
        "__SHARDINGKEY" => format!("orderBy={value}"),
        LITE => format!("liteTopic={value}"),
        PRIORITY => format!("priority={value}"),
        "TIMER_DELIVER_MS" => format!("deliverAtMs={value}"),
        _ => format!("property={name}={value}"),
    };
    let query: Vec<_> = own(topic, draft).into_iter().map(parameter).collect();
    let target = format!("/v1/topics/{topic}/publish?{}", query.join("&")).replace('%', "%25");
    let address = stage.proxy.addresses[0];
    let body = draft.0;
    let request = format!(
        "POST {target} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    let exchange = move || {
        let mut stream = std::net::TcpStream::connect(address)?;
        let mut response = String::new();
        stream.set_read_timeout(Some(WAIT))?;
        stream.write_all(request.as_bytes())?;
        stream.read_to_string(&mut response).map(|_| response)
    };
    let response = tokio::task::spawn_blocking(exchange).await.unwrap().unwrap();
    response.split(' ').nth(1).unwrap().parse().unwrap()
}

async fn read(stage: &Stage, topic: &str, queue_id: i32, mut each: impl FnMut(&Record<'_>)) {
    let mut offset = 0;
    loop {
        let pull = PullMessage::everything("readers", topic, queue_id, offset, 32);
        let reply = call(stage, Command::request(11, &pull)).await;
        if reply.code != 0 {
            return;
        }
        let mut rest = &reply.body[..];
        while let Ok((record, size)) = Record::decode(rest) {
            each(&record);
            rest = &rest[size..];
        }
        offset = reply.fields.get("nextBeginOffset").unwrap().parse().unwrap();
    }
}

async fn bodies(stage: &Stage, topic: &str, queue_id: i32) -> String {
    let mut bodies = Vec::new();
    read(stage, topic, queue_id, |it| bodies.push(String::from_utf8_lossy(it.body).into_owned()))
        .await;
    bodies.join(",")
}

/// The places of a topic's messages, in the form of [`Case::stored`]. Also checks that they have kept their properties.
async fn stored(stage: &Stage, topic: &str, case: &Case) -> String {
    let mut places = Vec::new();
    for queue_id in 0..case.queues {
        places.push((queue_id.to_string(), bodies(stage, topic, queue_id).await));
        read(stage, topic, queue_id, |record| {
            let draft = case.messages.iter().find(|it| it.0.as_bytes() == record.body).unwrap();
            let added = ("CLUSTER", "DefaultCluster".to_owned());
            for (name, value) in own(topic, draft).into_iter().chain([added]) {
                assert_eq!(properties::get_str(record.properties, name), Some(&*value), "{topic}");
            }
        })
        .await;
    }
    for lite in ["s1", "s2"] {
        places.push((lite.to_owned(), bodies(stage, &light::lite_queue(topic, lite), 0).await));
    }
    places.push(("light".to_owned(), bodies(stage, &format!("%LMQ%{topic}"), 0).await));
    places.retain(|(_, bodies)| !bodies.is_empty());
    places.iter().map(|(place, bodies)| format!("{place}:{bodies}")).collect::<Vec<_>>().join(" ")
}
