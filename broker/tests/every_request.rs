//! Every request there is, asked of a running broker: which are served, and that none harms it.

use broker::config::Config;
use broker::process;
use protocol::body::{ConsumerOffsetFile, LightConsumerOffsetFile};
use protocol::fields::Fields;
use protocol::frame::{Command, Encoding};
use protocol::header::group::DeleteSubscription;
use protocol::header::pull::PullMessage;
use protocol::header::send::Send;
use protocol::json;
use protocol::reply::ReplyCode;
use protocol::request::{RequestCode, Server};
use remoting::process::Shutdown;

use crate::stage::{Stage, request};

/// What belongs to other kinds of brokers, to what is not there yet, or to nobody any more.
const UNSERVED: &[i32] = &[
    13, 22, 23, 27, 47, 60, 61, 209, 210, 211, 212, 213, 214, 301, 302, 354, 355, 902, 903, 905,
    1008, 2004, 5001, 200072,
];

impl Stage {
    /// Sends a message, and says where it is in its queue.
    async fn send_one(&self) -> i64 {
        let send = Command::request(10, &Send::plain("p", "still_serves", 0));
        let sent = self.call(send.with_body("hello")).await;
        assert_eq!(sent.code, 0, "{:?}", sent.remark);
        sent.fields.get("queueOffset").unwrap().parse().unwrap()
    }

    /// Creates the topic and the group if necessary, sends a message, and commits its end.
    async fn consumed(&self, topic: &str, group: &str) {
        let send = Command::request(10, &Send::plain("p", topic, 0)).with_body("x");
        let sent = self.call(send).await;
        let end = sent.fields.get("queueOffset").unwrap().parse::<i64>().unwrap() + 1;
        let config = format!(r#"{{"groupName":"{group}"}}"#);
        assert_eq!(self.call(request(200, Fields::default(), config.as_bytes())).await.code, 0);
        let key = Fields::default().with("consumerGroup", group).with("topic", topic);
        let commit = key.with("queueId", "0").with("commitOffset", end.to_string());
        assert_eq!(self.call(request(15, commit, b"")).await.code, 0);
    }

    /// A message goes in and comes out.
    async fn still_serves(&self) {
        let offset = self.send_one().await;
        let pull = PullMessage::everything("g", "still_serves", 0, offset, 1);
        let pulled = self.call(Command::request(11, &pull)).await;
        assert_eq!(pulled.code, 0, "{:?}", pulled.remark);
        assert!(pulled.body.windows(5).any(|part| part == b"hello"));
    }
}

#[tokio::test]
async fn what_is_not_served_says_so_and_is_listed_here() {
    let stage = Stage::new().await;
    let mut unserved = Vec::new();
    for &code in RequestCode::ALL {
        let answer = stage.call(request(code.to_wire(), Fields::default(), b"")).await;
        let refused = answer.code == ReplyCode::RequestCodeNotSupported.to_wire();
        if code.server() == Server::Broker && refused {
            unserved.push(code.to_wire());
        } else if code.server() != Server::Broker {
            assert!(refused, "{code:?} is not for a broker");
        }
    }
    let mut expected = UNSERVED.to_vec();
    expected.sort_unstable();
    unserved.sort_unstable();
    assert_eq!(unserved, expected);
    stage.end().await;
}

#[tokio::test]
async fn what_a_stock_master_has_nothing_to_do_for_succeeds() {
    let stage = Stage::new().await;
    let offset = Fields::default().with("masterFlushOffset", "7");
    for (code, fields) in [(908, offset), (200056, Fields::default())] {
        assert_eq!(stage.call(request(code, fields, b"")).await.code, 0, "{code}");
    }
    stage.end().await;
}

/// Field values that a careless, an old or a hostile client might send under every name there is.
fn odd_headers() -> Vec<Fields<'static>> {
    const NAMES: [&str; 44] = [
        "topic",
        "group",
        "consumerGroup",
        "producerGroup",
        "groupName",
        "srcGroup",
        "destGroup",
        "compareGroup",
        "filterGroups",
        "queueId",
        "offset",
        "queueOffset",
        "commitOffset",
        "timestamp",
        "isForce",
        "index",
        "count",
        "key",
        "maxNum",
        "beginTimestamp",
        "endTimestamp",
        "msgId",
        "clientId",
        "clientID",
        "statsName",
        "statsKey",
        "isOrder",
        "readQueueNums",
        "writeQueueNums",
        "perm",
        "topicFilterType",
        "order",
        "attributes",
        "defaultTopic",
        "topicSeq",
        "groupSeq",
        "dataVersion",
        "maxTopicNum",
        "delayLevel",
        "maxMsgNums",
        "sysFlag",
        "suspendTimeoutMillis",
        "subVersion",
        "readable",
    ];
    let odd = ["", "0", "-1", "9223372036854775807", "x y\n\u{1}", "TBW102", "null", "{}", "é+="];
    let all = odd
        .map(|value| NAMES.iter().fold(Fields::default(), |fields, name| fields.with(name, value)));
    let plain = |value: &str| {
        let topic = ["topic", "defaultTopic"];
        NAMES.iter().fold(Fields::default(), |fields, name| {
            let named = topic.contains(name) || name.to_lowercase().contains("group");
            fields.with(name, if named { "odd" } else { value })
        })
    };
    let mut headers = all.to_vec();
    headers.extend([plain("-1"), plain("0"), plain("2147483648"), Fields::default()]);
    headers
}

/// Bodies likewise: among them a lock request of clients that know no `onlyThisBroker`.
const ODD_BODIES: [&[u8]; 12] = [
    b"",
    b"{}",
    b"[]",
    b"null",
    b"0",
    b"\x00\xff\xfe garbage",
    b"{\"clientId\":\"c\",\"consumerGroup\":\"g\",\"mqSet\":[{\"brokerName\":\"b\",\"queueId\":0,\"topic\":\"t\"}]}",
    b"{\"clientID\":\"\",\"consumerDataSet\":[{}],\"producerDataSet\":[{}]}",
    b"{\"groupName\":\"a b\",\"attributes\":{\"x\":\"\",\"\":\"y\"}}",
    b"{\"topicConfigList\":[{\"topicName\":\"t\",\"readQueueNums\":-1},{}],\"groupConfigList\":[{}]}",
    b"{\"offsetTable\":{{}:{}}}",
    b"listenPort=1\nnobody=2\n=\n\\u",
];

#[tokio::test]
async fn no_request_however_odd_is_left_without_answer_or_stops_the_broker() {
    let stage = Stage::new().await;
    let mut deep = Vec::new();
    deep.resize(100_000, b'[');
    for &code in RequestCode::ALL {
        let code = code.to_wire();
        for header in odd_headers() {
            // A refused lock, a refused pull: whatever it is, it is an answer.
            stage.call(request(code, header.clone(), b"{}")).await;
            let binary = Command { encoding: Encoding::Binary, ..request(code, header, b"") };
            stage.call(binary).await;
        }
        for body in ODD_BODIES {
            stage.call(request(code, Fields::default(), body)).await;
            let named = Fields::default().with("topic", "t").with("consumerGroup", "g");
            let old = Command { version: 0, ..request(code, named, body) };
            stage.call(old).await;
        }
        stage.call(request(code, Fields::default(), &deep)).await;
    }
    stage.call(request(i32::MAX, Fields::default(), b"")).await;
    stage.still_serves().await;
    stage.end().await;
}

#[tokio::test]
async fn what_an_operator_changed_is_there_after_a_restart() {
    let stage = Stage::new().await;
    stage.still_serves().await;
    let change = |text: &'static str| request(25, Fields::default(), text.as_bytes());
    assert_eq!(
        stage.call(change("fileReservedTime=48\nautoCreateTopicEnable=false")).await.code,
        0
    );
    let refused = stage.call(change("autoCreateTopicEnabled=true")).await;
    assert_eq!(refused.code, ReplyCode::InvalidParameter.to_wire());
    assert_eq!(stage.broker.store.retention().reserved_ms, 48 * 3_600_000);
    let topic = |topic: &str| Fields::default().with("topic", topic);
    let made = topic("made")
        .with("defaultTopic", "TBW102")
        .with("readQueueNums", "3")
        .with("writeQueueNums", "3")
        .with("perm", "6")
        .with("topicFilterType", "SINGLE_TAG")
        .with("order", "false")
        .with("attributes", "+message.type=FIFO");
    assert_eq!(stage.call(request(17, made, b"")).await.code, 0);
    assert_eq!(stage.call(request(215, topic("still_serves"), b"")).await.code, 0);

    let stage = Stage::on(stage.end().await).await;
    let config = stage.broker.config.load_full();
    assert!(!config.auto_create_topic);
    assert_eq!(stage.broker.store.retention().reserved_ms, 48 * 3_600_000);
    let made = stage.call(request(351, topic("made"), b"")).await;
    assert!(String::from_utf8_lossy(&made.body).contains("\"message.type\":\"FIFO\""));
    let gone = stage.call(request(351, topic("still_serves"), b"")).await;
    assert_eq!(gone.code, ReplyCode::TopicNotExist.to_wire());
    let queue = stage.broker.store.find_queue("still_serves", 0);
    assert_eq!(queue.map_or(0, |queue| stage.broker.store.max_offset(queue)), 0);
    stage.end().await;
}

#[tokio::test]
async fn what_a_stock_broker_wrote_to_the_files_in_between_wins_over_the_log() {
    let stage = Stage::new().await;
    for _ in 0..5 {
        stage.still_serves().await;
    }
    let key = || Fields::default().with("consumerGroup", "g").with("topic", "still_serves");
    let commit = key().with("queueId", "0").with("commitOffset", "5");
    assert_eq!(stage.call(request(15, commit, b"")).await.code, 0);
    let folder = stage.end().await;
    let file = folder.path().join("config/consumerOffset.json");
    let written = std::fs::read_to_string(&file).unwrap();
    assert!(written.contains("5"), "{written}");
    std::fs::write(&file, r#"{"offsetTable":{"still_serves@g":{0:2}}}"#).unwrap();

    // The second restart finds the same in the log.
    let mut folder = folder;
    for _ in 0..2 {
        let stage = Stage::on(folder).await;
        let told = stage.call(request(14, key().with("queueId", "0"), b"")).await;
        assert_eq!(told.fields.get("offset"), Some("2"));
        // Files that nobody else wrote do not win.
        assert!(stage.broker.state.topics.get("still_serves").is_some());
        folder = stage.end().await;
    }
}

#[tokio::test]
async fn who_waits_for_messages_is_sent_back_by_a_reset_meanwhile() {
    let stage = Stage::new().await;
    stage.still_serves().await;
    let commit = Fields::default()
        .with("consumerGroup", "g")
        .with("topic", "still_serves")
        .with("queueId", "0")
        .with("commitOffset", "1");
    assert_eq!(stage.call(request(15, commit, b"")).await.code, 0);
    let mut pull = PullMessage::everything("g", "still_serves", 0, 1, 1);
    pull.suspend_timeout_millis = 20_000;
    pull.sys_flag |= 2; // It may wait.
    let (pulled, ()) = tokio::join!(stage.call(Command::request(11, &pull)), async {
        while stage.broker.waiting_pulls.count() == 0 {
            tokio::task::yield_now().await;
        }
        let reset = Fields::default()
            .with("topic", "still_serves")
            .with("group", "g")
            .with("timestamp", "0")
            .with("isForce", "true");
        let reset = stage.call(request(222, reset, b"")).await;
        assert_eq!(reset.code, 0, "{:?}", reset.remark);
        stage.send_one().await;
    });
    assert_eq!(pulled.code, ReplyCode::PullOffsetMoved.to_wire());
    assert_eq!(pulled.fields.get("nextBeginOffset"), Some("0"));
    stage.end().await;
}

#[tokio::test]
async fn a_group_that_broadcasts_is_found_by_the_route_of_its_retries() {
    let stage = Stage::new().await;
    let beat = br#"{"clientID":"c","consumerDataSet":[{"groupName":"loud","consumeType":"CONSUME_PASSIVELY",
        "messageModel":"BROADCASTING","consumeFromWhere":"CONSUME_FROM_LAST_OFFSET","subscriptionDataSet":[]}],
        "producerDataSet":[]}"#;
    assert_eq!(stage.call(request(34, Fields::default(), beat)).await.code, 0);
    assert!(stage.broker.state.topics.get("%RETRY%loud").is_some());
    stage.end().await;
}

/// A consumer whose heartbeat has not come here yet gives back what it got from another broker.
#[tokio::test]
async fn a_retry_makes_the_group_it_is_for() {
    let stage = Stage::new().await;
    let send = Command::request(10, &Send::plain("p", "%RETRY%late", 0)).with_body("again");
    let sent = stage.call(send).await;
    assert_eq!(sent.code, 0, "{:?}", sent.remark);
    assert!(stage.broker.state.groups.get("late").is_some());
    stage.end().await;
}

#[tokio::test]
async fn names_that_a_client_repeats_for_each_of_its_groups_and_locks_are_short() {
    let stage = Stage::new().await;
    let beat = |client: usize, group: usize| {
        let client = "c".repeat(client);
        let group = "g".repeat(group);
        format!(r#"{{"clientID":"{client}","producerDataSet":[{{"groupName":"{group}"}}]}}"#)
    };
    let lock = |client: usize, group: usize, topic: usize| {
        let client = "c".repeat(client);
        let group = "g".repeat(group);
        let topic = "t".repeat(topic);
        format!(
            r#"{{"clientId":"{client}","consumerGroup":"{group}","mqSet":[{{"brokerName":"b","queueId":0,"topic":"{topic}"}}]}}"#
        )
    };
    for (code, body, fits) in [
        (34, beat(1024, 255), true),
        (34, beat(1025, 1), false),
        (34, beat(1, 256), false),
        (41, lock(1024, 255, 255), true),
        (41, lock(1025, 1, 1), false),
        (41, lock(1, 256, 1), false),
        (41, lock(1, 1, 256), false),
        (42, lock(1024, 255, 255), true),
        (42, lock(1025, 1, 1), false),
    ] {
        let answer = stage.call(request(code, Fields::default(), body.as_bytes())).await;
        let expected = if fits { 0 } else { ReplyCode::InvalidParameter.to_wire() };
        assert_eq!(answer.code, expected, "{code}: {:?}", answer.remark);
    }
    stage.end().await;
}

#[tokio::test]
async fn a_broker_with_dots_in_its_name_and_a_host_name_for_an_address_starts_again() {
    let folder = tempfile::tempdir().unwrap();
    for _ in 0..2 {
        let settings = [
            ("storePathRootDir", folder.path().to_str().unwrap()),
            ("listenPort", "0"),
            ("mappedFileSizeCommitLog", "16777216"),
            ("brokerName", "broker.a"),
            ("brokerIP1", "localhost"),
        ];
        let given = settings.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let shutdown = Shutdown::new();
        let running = process::start(Config::new(given).unwrap(), shutdown.clone()).await.unwrap();
        let broker = running.broker.clone();
        assert!(broker.state.topics.get("broker.a").is_some());
        assert_eq!(broker.config.load().address(), format!("localhost:{}", running.address.port()));
        drop(broker);
        shutdown.cancel();
        running.finished().await.unwrap();
    }
    let rocks = folder.path().join("config/topics");
    std::fs::create_dir_all(&rocks).unwrap();
    std::fs::write(rocks.join("CURRENT"), "MANIFEST-000001\n").unwrap();
    let given = [("storePathRootDir".to_owned(), folder.path().to_str().unwrap().to_owned())];
    let refused = process::start(Config::new(given).unwrap(), Shutdown::new()).await;
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("RocksDB"), "{refused}");
}

#[tokio::test]
async fn a_list_of_topics_or_groups_is_deleted_whole_or_refused_whole() {
    let stage = Stage::new().await;
    for (topic, group) in [("one", "a"), ("two", "b"), ("kept", "b"), ("kept", "c"), ("kept", "d")]
    {
        stage.consumed(topic, group).await;
    }
    let delete = async |code, names: &str, more: &str| {
        let field = if code == 5002 { "topicList" } else { "groupNameList" };
        let body = format!(r#"{{"{field}":[{names}]{more}}}"#);
        stage.call(request(code, Fields::default(), body.as_bytes())).await.code
    };
    let too_many = vec![r#""c""#; 10_001].join(",");
    for (code, names) in [
        (5002, ""),
        (5002, r#""kept","""#),
        (5002, r#""kept","rmq_sys_ferromq_state""#),
        (5002, r#""kept","SCHEDULE_TOPIC_XXXX""#),
        (5002, &too_many),
        (5003, ""),
        (5003, r#""d","z z""#),
        (5003, &too_many),
    ] {
        let refused = delete(code, names, "").await;
        assert_eq!(refused, ReplyCode::InvalidParameter.to_wire(), "{code} {names:.40}");
    }
    assert_eq!(delete(5002, r#""one","two","one","unknown""#, "").await, 0);
    assert_eq!(delete(5003, r#""a","b","unknown""#, r#","cleanOffset":true"#).await, 0);
    assert_eq!(delete(5003, r#""c""#, "").await, 0);

    let stage = Stage::on(stage.end().await).await;
    let state = &stage.broker.state;
    assert_eq!(
        ["one", "two", "kept"].map(|it| state.topics.get(it).is_some()),
        [false, false, true]
    );
    assert_eq!(
        ["a", "b", "c", "d"].map(|it| state.groups.get(it).is_some()),
        [false, false, false, true]
    );
    let offsets = ["b", "c", "d"].map(|group| state.offsets.committed(group, "kept", 0));
    assert_eq!(offsets, [None, Some(2), Some(3)]);
    let queue = stage.broker.store.find_queue("one", 0);
    assert_eq!(queue.map_or(0, |queue| stage.broker.store.max_offset(queue)), 0);
    stage.end().await;
}

#[tokio::test]
async fn a_subscription_is_deleted_only_without_consumers_and_leaves_the_others() {
    let stage = Stage::new().await;
    for (topic, group) in [("t", "g"), ("u", "g"), ("t", "h")] {
        stage.consumed(topic, group).await;
    }
    let beat = br#"{"clientID":"c","consumerDataSet":[{"groupName":"g","subscriptionDataSet":[{"topic":"u"}]}]}"#;
    assert_eq!(stage.call(request(34, Fields::default(), beat)).await.code, 0);
    for (group, topic, expected) in [
        ("g", "u", ReplyCode::IllegalOperation),
        ("unknown", "t", ReplyCode::SubscriptionGroupNotExist),
        ("CID_RMQ_SYS_TRANS", "RMQ_SYS_TRANS_HALF_TOPIC", ReplyCode::InvalidParameter),
        ("g", "t", ReplyCode::Success),
        ("g", "t", ReplyCode::Success),
    ] {
        let header = DeleteSubscription { group: group.to_owned(), topic: topic.to_owned() };
        let answer = stage.call(Command::request(300_055, &header)).await;
        assert_eq!(answer.code, expected.to_wire(), "{group} {topic}: {:?}", answer.remark);
    }
    let stage = Stage::on(stage.end().await).await;
    let committed = |(group, topic)| stage.broker.state.offsets.committed(group, topic, 0);
    assert_eq!([("g", "t"), ("g", "u"), ("h", "t")].map(committed), [None, Some(1), Some(2)]);
    stage.end().await;
}

#[tokio::test]
async fn an_export_writes_the_files_of_a_stock_broker_from_the_log() {
    let stage = Stage::new().await;
    stage.consumed("t", "g").await;
    let folder = stage.end().await;
    let config = folder.path().join("config");
    let saved = ["topics.json", "subscriptionGroup.json", "consumerOffset.json", "ferromq.files"]
        .map(|name| (config.join(name), std::fs::read(config.join(name)).unwrap()));
    let stage = Stage::on(folder).await;
    stage.consumed("t", "g").await;
    stage.consumed("late", "late-group").await;
    let folder = stage.end().await;
    // As after a crash, the files are behind the log. A stock broker has left a static topic that is gone.
    for (path, bytes) in saved {
        std::fs::write(path, bytes).unwrap();
    }
    let mapping = r#"{"topicQueueMappingInfoMap":{"gone":{"topic":"gone"}}}"#;
    std::fs::write(config.join("topicQueueMapping.json"), mapping).unwrap();

    let root = folder.path().to_str().unwrap();
    let given = [
        ("storePathRootDir", root),
        ("mappedFileSizeCommitLog", "16777216"),
        ("brokerName", "other"),
    ];
    let settings =
        Config::new(given.map(|(key, value)| (key.to_owned(), value.to_owned()))).unwrap();
    let store = store::Store::open(settings.store_settings()).unwrap();
    assert_eq!(broker::migration::export::export(settings, &store, [].into()).unwrap(), [""; 0]);
    let text = |name: &str| std::fs::read_to_string(config.join(name)).unwrap();
    assert!(
        text("topics.json").contains(r#""late""#) && !text("topics.json").contains(r#""other""#)
    );
    assert!(text("subscriptionGroup.json").contains("late-group"));
    assert!(!text("topicQueueMapping.json").contains("gone"));
    let plain: ConsumerOffsetFile = json::read(text("consumerOffset.json").as_bytes()).unwrap();
    let light: LightConsumerOffsetFile =
        json::read(text("lmqConsumerOffset.json").as_bytes()).unwrap();
    for table in [plain.offset_table, light.offset_table] {
        assert_eq!((table["t@g"][&0], table["late@late-group"][&0]), (2, 1));
    }
}
