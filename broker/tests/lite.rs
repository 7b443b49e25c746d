//! Light queues and lite topics, as remoting clients and proxies use them.

use std::sync::atomic::Ordering;

use protocol::body::{
    GetLiteGroupInfoResponseBody, GetLiteTopicInfoResponseBody, LiteSubscription,
    LiteSubscriptionAction, LiteSubscriptionCtlRequestBody, OffsetOption, OffsetOptionType,
};
use protocol::fields::Fields;
use protocol::frame::Command;
use protocol::header::lite::PopLiteMessage;
use protocol::header::pop::{AckMessage, ChangeInvisibleTime};
use protocol::header::pull::PullMessage;
use protocol::json::{self, Dialect};
use protocol::light;
use protocol::properties;
use protocol::record::Record;
use protocol::reply::ReplyCode;

use crate::stage::{Stage, request};

const PARENT: &str = "chats";
const GROUP: &str = "agents";

/// A message as a proxy has it.
#[derive(Clone, Debug, PartialEq)]
struct Got {
    body: String,
    lite_topic: String,
    offset: i64,
    times: String,
    handle: String,
}

fn subscription(action: LiteSubscriptionAction, topics: &[&str]) -> LiteSubscription {
    LiteSubscription {
        action,
        client_id: "c1".to_owned(),
        group: GROUP.to_owned(),
        lite_topic_set: Some(topics.iter().map(|topic| (*topic).to_owned()).collect()),
        topic: PARENT.to_owned(),
        ..LiteSubscription::default()
    }
}

impl Stage {
    /// With a parent topic and a group that is bound to it.
    async fn with_lite_topics() -> Self {
        let stage = Self::new().await;
        let fields = Fields::default()
            .with("topic", PARENT)
            .with("defaultTopic", "TBW102")
            .with("readQueueNums", "4")
            .with("writeQueueNums", "4")
            .with("perm", "6")
            .with("topicFilterType", "SINGLE_TAG")
            .with("order", "false")
            .with("attributes", "+message.type=LITE,+lite.topic.expiration=30");
        assert_eq!(stage.call(request(17, fields, b"")).await.code, 0);
        let group =
            format!(r#"{{"groupName":"{GROUP}","attributes":{{"+lite.bind.topic":"{PARENT}"}}}}"#);
        assert_eq!(stage.call(request(200, Fields::default(), group.as_bytes())).await.code, 0);
        stage
    }

    async fn again(self) -> Self {
        Self::on(self.end().await).await
    }

    async fn send_with(
        &self,
        topic: &str,
        body: &str,
        property: &str,
        value: &str,
    ) -> Command<'static> {
        let fields = Fields::default()
            .with("producerGroup", "p")
            .with("topic", topic)
            .with("defaultTopic", "TBW102")
            .with("defaultTopicQueueNums", "4")
            .with("queueId", "2")
            .with("sysFlag", "0")
            .with("bornTimestamp", "1")
            .with("flag", "0")
            .with("properties", format!("{property}\u{1}{value}\u{2}"));
        self.call(request(10, fields, body.as_bytes())).await
    }

    async fn say(&self, lite_topic: &str, body: &str) {
        let sent = self.send_with(PARENT, body, "__LITE_TOPIC", lite_topic).await;
        assert_eq!(sent.code, 0, "{:?}", sent.remark);
    }

    async fn subscribe(&self, change: LiteSubscription) -> Command<'static> {
        let body = LiteSubscriptionCtlRequestBody { subscription_set: vec![change] };
        let body = json::write(&body, Dialect::Fastjson);
        self.call(request(200_071, Fields::default(), &body)).await
    }

    async fn pop_lite(&self, poll_time: i64, invisible_time: i64) -> Vec<Got> {
        let pop = PopLiteMessage {
            client_user: None,
            client_id: "c1".to_owned(),
            consumer_group: GROUP.to_owned(),
            topic: PARENT.to_owned(),
            max_msg_num: 8,
            invisible_time,
            poll_time,
            born_time: 0,
            attempt_id: None,
        };
        let reply = self.call(Command::request(200_070, &pop)).await;
        if reply.code == ReplyCode::PollingTimeout.to_wire() {
            return Vec::new();
        }
        assert_eq!(reply.code, 0, "{:?}", reply.remark);
        let field = |name| reply.fields.get(name).unwrap().to_owned();
        let times = field("orderCountInfo");
        let mut times = times.split(';');
        let head =
            format!("0 {} {} {}", field("popTime"), field("invisibleTime"), field("reviveQid"));
        let mut rest = &reply.body[..];
        let mut got = Vec::new();
        while !rest.is_empty() {
            let (record, size) = Record::decode(rest).unwrap();
            let text = |name| properties::get_str(record.properties, name).unwrap().to_owned();
            let offset = text("INNER_MULTI_QUEUE_OFFSET").parse().unwrap();
            got.push(Got {
                body: String::from_utf8(record.body.to_vec()).unwrap(),
                lite_topic: text("__LITE_TOPIC"),
                offset,
                times: times.next().unwrap().to_owned(),
                handle: format!("{head} 0 b-a 0 {offset}"),
            });
            rest = &rest[size..];
        }
        assert_eq!(times.next(), None);
        got
    }

    async fn ack_lite(&self, got: &Got) -> i32 {
        let ack = AckMessage {
            consumer_group: GROUP.to_owned(),
            topic: PARENT.to_owned(),
            queue_id: 0,
            extra_info: got.handle.clone(),
            offset: got.offset,
            lite_topic: Some(got.lite_topic.clone()),
        };
        self.call(Command::request(200_051, &ack)).await.code
    }
}

fn bodies(got: &[Got]) -> String {
    got.iter().map(|got| format!("{}:{}", got.body, got.times)).collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn a_light_queue_is_read_without_a_topic_by_a_group_that_nobody_made() {
    let quota = [("enableLmqQuota", "true"), ("maxLmqConsumeQueueNum", "2")];
    let none = [("autoCreateSubscriptionGroup", "false")];
    let folder = tempfile::tempdir().unwrap();
    let stage = Stage::with(folder, &[&quota[..], &none].concat()).await;
    for (body, names) in [("one", "%LMQ%a"), ("two", "%LMQ%b,%LMQ%a")] {
        let sent = stage.send_with("devices", body, "INNER_MULTI_DISPATCH", names).await;
        assert_eq!(sent.code, 0, "{:?}", sent.remark);
    }
    let refused = stage.send_with("devices", "x", "INNER_MULTI_DISPATCH", "%LMQ%c").await;
    assert_eq!(refused.code, ReplyCode::LmqQuotaExceeded.to_wire(), "{:?}", refused.remark);
    let refused = stage.send_with("devices", "x", "INNER_MULTI_DISPATCH", "%LMQ%a,b").await;
    assert_eq!(refused.code, ReplyCode::MessageIllegal.to_wire());
    let queue = || Fields::default().with("topic", "%LMQ%a").with("queueId", "0");
    let max = stage.call(request(30, queue(), b"")).await;
    assert_eq!(max.fields.get("offset"), Some("2"));
    let found = stage.call(request(29, queue().with("timestamp", "0"), b"")).await;
    assert_eq!(found.fields.get("offset"), Some("0"));
    let pull = |offset| PullMessage::everything("%LMQ%device", "%LMQ%a", 0, offset, 32);
    let pulled = stage.call(Command::request(11, &pull(1))).await;
    assert_eq!(pulled.code, 0, "{:?}", pulled.remark);
    let (record, _) = Record::decode(&pulled.body).unwrap();
    assert_eq!((record.body, record.topic, record.queue_id), (&b"two"[..], "devices", 2));
    // Who waits is woken by a message that names the queue.
    let waits = PullMessage { suspend_timeout_millis: 20_000, ..pull(2) };
    let waits = PullMessage { sys_flag: waits.sys_flag | 2, ..waits };
    let (pulled, ()) = tokio::join!(stage.call(Command::request(11, &waits)), async {
        while stage.broker.waiting_pulls.count() == 0 {
            tokio::task::yield_now().await;
        }
        stage.send_with("devices", "three", "INNER_MULTI_DISPATCH", "%LMQ%a").await;
    });
    assert_eq!(pulled.code, 0, "{:?}", pulled.remark);
    let group = || queue().with("consumerGroup", "%LMQ%device");
    assert_eq!(stage.call(request(15, group().with("commitOffset", "3"), b"")).await.code, 0);
    let stage = stage.again().await;
    let committed = stage.call(request(14, group(), b"")).await;
    assert_eq!(committed.fields.get("offset"), Some("3"));
    let broker = &stage.broker;
    assert!(broker.state.topics.made("%LMQ%a").is_none());
    assert!(broker.state.groups.get("%LMQ%device").is_none());
    stage.end().await;
}

#[tokio::test]
async fn a_client_gets_what_comes_to_its_lite_topics_in_order_and_once() {
    let stage = Stage::with_lite_topics().await;
    stage.say("s1", "early").await;
    let add = |topics: &[&str]| subscription(LiteSubscriptionAction::PartialAdd, topics);
    let beginning = OffsetOption { r#type: OffsetOptionType::Policy, value: 1 };
    let change = LiteSubscription { offset_option: Some(beginning), ..add(&["s1", "s2"]) };
    let subscribed = stage.subscribe(change).await;
    assert_eq!(subscribed.code, 0, "{:?}", subscribed.remark);
    let early = stage.pop_lite(0, 60_000).await;
    assert_eq!(bodies(&early), "early:0");
    assert_eq!(stage.pop_lite(0, 60_000).await, []);
    // Another lite topic goes on; this one waits until its message is acknowledged.
    let (woken, ()) = tokio::join!(stage.pop_lite(50_000, 60_000), async {
        stage.say("s1", "late").await;
        stage.say("other", "nobody subscribes").await;
        stage.say("s2", "second").await;
    });
    assert_eq!(bodies(&woken), "second:0");
    let (late, acked) = tokio::join!(stage.pop_lite(50_000, 60_000), stage.ack_lite(&early[0]));
    assert_eq!((bodies(&late).as_str(), acked), ("late:0", 0));

    // What is not acknowledged comes again after a restart, when its time is over, and what is does not.
    let hide = ChangeInvisibleTime {
        consumer_group: GROUP.to_owned(),
        topic: PARENT.to_owned(),
        queue_id: 0,
        extra_info: late[0].handle.clone(),
        offset: late[0].offset,
        invisible_time: 1,
        lite_topic: Some("s1".to_owned()),
        suspend: false,
    };
    let hidden = stage.call(Command::request(200_053, &hide)).await;
    assert_eq!(hidden.code, 0, "{:?}", hidden.remark);
    let stage = stage.again().await;
    let all = subscription(LiteSubscriptionAction::CompleteAdd, &["s1", "s2"]);
    assert_eq!(stage.subscribe(all).await.code, 0);
    let again = stage.pop_lite(50_000, 60_000).await;
    assert_eq!(bodies(&again), "late:1");
    // One that was not tried does not count.
    let suspend =
        ChangeInvisibleTime { extra_info: again[0].handle.clone(), suspend: true, ..hide.clone() };
    assert_eq!(stage.call(Command::request(200_053, &suspend)).await.code, 0);
    let again = stage.pop_lite(50_000, 60_000).await;
    assert_eq!(bodies(&again), "late:1");
    assert_eq!(stage.ack_lite(&again[0]).await, 0);
    assert_eq!(stage.ack_lite(&late[0]).await, 0, "an answer may have been lost");

    let group = Fields::default().with("group", GROUP).with("topK", "5");
    let info = stage.call(request(200_078, group, b"")).await;
    let info: GetLiteGroupInfoResponseBody = json::read(&info.body).unwrap();
    assert_eq!(info.total_lag_count, 1, "of s2: {info:?}");
    assert_eq!(info.lag_count_top_k.unwrap()[0].lite_topic, "s2");
    let topic = Fields::default().with("parentTopic", PARENT).with("liteTopic", "s1");
    let info = stage.call(request(200_076, topic, b"")).await;
    let info: GetLiteTopicInfoResponseBody = json::read(&info.body).unwrap();
    assert_eq!((info.topic_offset.max_offset, info.subscriber.len()), (2, 1));
    assert!(info.sharding_to_broker);

    // The parent takes its lite topics along.
    assert_eq!(
        stage.call(request(215, Fields::default().with("topic", PARENT), b"")).await.code,
        0
    );
    let store = &stage.broker.store;
    let queue = store.find_queue(&light::lite_queue(PARENT, "s1"), 0).unwrap();
    assert_eq!(store.max_offset(queue), 0);
    stage.end().await;
}

#[tokio::test]
async fn a_group_gets_only_lite_topics_of_the_parent_that_it_is_bound_to() {
    let stage = Stage::with_lite_topics().await;
    let add = subscription(LiteSubscriptionAction::PartialAdd, &["s"]);
    let other = LiteSubscription { topic: "TBW102".to_owned(), ..add.clone() };
    let unbound = LiteSubscription { group: "nobody".to_owned(), ..add.clone() };
    let odd = LiteSubscription { lite_topic_set: Some(["a$b".to_owned()].into()), ..add };
    for (change, code) in [
        (other, ReplyCode::InvalidParameter),
        (unbound, ReplyCode::SubscriptionGroupNotExist),
        (odd, ReplyCode::InvalidParameter),
    ] {
        let refused = stage.subscribe(change).await;
        assert_eq!(refused.code, code.to_wire(), "{:?}", refused.remark);
    }
    let stranger = stage.send_with("devices", "x", "INNER_MULTI_DISPATCH", "%LMQ%$chats$s").await;
    assert_eq!(stranger.code, ReplyCode::MessageIllegal.to_wire(), "{:?}", stranger.remark);
    stage.end().await;
}

#[tokio::test]
async fn under_a_limit_for_cold_reads_every_lite_topic_has_its_turn() {
    let stage = Stage::with_lite_topics().await;
    let keys = "coldDataFlowControlEnable=true\naccessMessageInMemoryHotRatio=0\ncgColdReadThreshold=1000000";
    assert_eq!(stage.call(request(25, Fields::default(), keys.as_bytes())).await.code, 0);
    let topics = ["a", "b", "c", "d"];
    let all = subscription(LiteSubscriptionAction::CompleteAdd, &topics);
    assert_eq!(stage.subscribe(all).await.code, 0);
    for topic in topics {
        stage.say(topic, &"x".repeat(30_000)).await;
    }
    let started = remoting::clock::instant();
    let mut got = Vec::new();
    while got.len() < topics.len() {
        got.extend(stage.pop_lite(20_000, 60_000).await.into_iter().map(|it| it.lite_topic));
        assert!(started.elapsed().as_secs() < 15, "{got:?}");
    }
    assert!(started.elapsed().as_millis() > 350, "each takes 150 ms");
    got.sort_unstable();
    assert_eq!(got, topics);
    stage.end().await;
}

#[tokio::test]
async fn a_notification_tells_a_client_of_its_own_lite_topics_and_takes_nothing() {
    let stage = Stage::with_lite_topics().await;
    let ask = async |client: &str, poll_time: &str| {
        let fields = Fields::default()
            .with("consumerGroup", GROUP)
            .with("topic", PARENT)
            .with("queueId", "-1")
            .with("pollTime", poll_time)
            .with("bornTime", "0")
            .with("isLiteConsumer", "true")
            .with("clientId", client);
        stage.call(request(200_054, fields, b"")).await
    };
    let has_message = async |client: &str, poll_time: &str| {
        ask(client, poll_time).await.fields.get("hasMsg").unwrap() == "true"
    };
    assert_eq!(ask("", "0").await.code, ReplyCode::InvalidParameter.to_wire());
    let mine = subscription(LiteSubscriptionAction::PartialAdd, &["mine"]);
    assert_eq!(stage.subscribe(mine).await.code, 0);
    stage.say("other", "no").await;
    assert!(!has_message("c1", "0").await);
    let (woken, ()) = tokio::join!(has_message("c1", "30000"), async {
        let inbox = stage.broker.lite.inbox("c1", GROUP, PARENT, 0).unwrap();
        while inbox.waiting.load(Ordering::SeqCst) == 0 {
            tokio::task::yield_now().await;
        }
        stage.say("mine", "first").await;
    });
    assert!(woken && has_message("c1", "0").await && !has_message("c2", "0").await);
    let got = stage.pop_lite(0, 600_000).await;
    assert_eq!(bodies(&got), "first:0");
    // The next message waits for the acknowledgement of the first.
    stage.say("mine", "second").await;
    assert!(!has_message("c1", "0").await);
    assert_eq!(stage.ack_lite(&got[0]).await, 0);
    assert!(has_message("c1", "0").await);
    assert_eq!(bodies(&stage.pop_lite(0, 1000).await), "second:0");
    assert!(has_message("c1", "30000").await, "the redelivery is due");
    assert_eq!(bodies(&stage.pop_lite(0, 600_000).await), "second:1");
    stage.end().await;
}
