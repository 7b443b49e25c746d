//! Batches of a topic whose queues keep each as one record: sent, pulled, told to be what they are.

use protocol::fields::Fields;
use protocol::frame::Command;
use protocol::header::pull::PullMessage;
use protocol::message::{BatchEntry, batch_entries};
use protocol::record::{Record, sys_flag};
use protocol::reply::ReplyCode;
use protocol::whole_batch;

use crate::consumer::{GROUP, records};
use crate::stage::{Stage, request};

const KEY: &str = "UNIQ_KEY\u{1}0A0B0C\u{2}";

impl Stage {
    /// A broker with the topics `whole` and `plain`.
    async fn with_topics() -> Self {
        let stage = Self::new().await;
        for (topic, attributes) in [("whole", "+queue.type=BatchCQ"), ("plain", "")] {
            let fields = Fields::default()
                .with("topic", topic)
                .with("defaultTopic", "TBW102")
                .with("readQueueNums", "1")
                .with("writeQueueNums", "1")
                .with("perm", "6")
                .with("topicFilterType", "SINGLE_TAG")
                .with("attributes", attributes)
                .with("order", "false");
            assert_eq!(stage.call(request(17, fields, b"")).await.code, 0);
        }
        stage
    }

    async fn send_batch(&self, topic: &str, properties: &str, sys_flag: i32) -> Command<'static> {
        let fields = Fields::default()
            .with("producerGroup", "p")
            .with("topic", topic)
            .with("defaultTopic", "TBW102")
            .with("defaultTopicQueueNums", "1")
            .with("queueId", "0")
            .with("sysFlag", sys_flag.to_string())
            .with("bornTimestamp", "1")
            .with("flag", "0")
            .with("batch", "true")
            .with("properties", properties);
        self.call(request(320, fields, &batch())).await
    }

    async fn pull(&self, topic: &str, from: i64, messages: i32) -> (Command<'static>, i64) {
        // With these fields, the request is that of a Java client.
        let pull = PullMessage {
            expression_type: Some("TAG".to_owned()),
            max_msg_bytes: Some(i32::MAX),
            ..PullMessage::everything("g", topic, 0, from, messages)
        };
        let reply = self.call(Command::request(11, &pull)).await;
        let next = field(&reply, "nextBeginOffset").parse().unwrap();
        (reply, next)
    }
}

fn field(reply: &Command<'_>, name: &str) -> String {
    reply.fields.get(name).unwrap_or_default().to_owned()
}

/// Three messages.
fn batch() -> Vec<u8> {
    let mut bytes = Vec::new();
    for body in [b"a", b"b", b"c"] {
        BatchEntry { flag: 0, body, properties: b"" }.encode_into(&mut bytes).unwrap();
    }
    bytes
}

#[tokio::test]
async fn a_batch_is_one_record_that_takes_an_offset_for_each_message() {
    let stage = Stage::with_topics().await;
    for number in 0..4 {
        // What the client says of the number is not believed.
        let sent = stage.send_batch("whole", &format!("{KEY}INNER_NUM\u{1}9\u{2}"), 0).await;
        assert_eq!(sent.code, 0, "{:?}", sent.remark);
        assert_eq!(field(&sent, "queueOffset"), (number * 3).to_string());
        assert_eq!(field(&sent, "batchUniqId"), "0A0B0C");
        assert!(!field(&sent, "msgId").contains(','));
    }
    // From within the second batch, at most one message: that batch whole, and nothing of another.
    let (pulled, next) = stage.pull("whole", 4, 1).await;
    assert_eq!((field(&pulled, "maxOffset").as_str(), next), ("12", 6));
    let (record, size) = Record::decode(&pulled.body).unwrap();
    assert_eq!(size, pulled.body.len());
    let inner = sys_flag::INNER_BATCH | sys_flag::NEED_UNWRAP;
    assert_eq!((record.queue_offset, record.sys_flag & inner), (3, inner));
    assert_eq!(batch_entries(record.body).count(), 3);
    let properties = String::from_utf8(record.properties.to_vec()).unwrap();
    assert!(properties.contains("INNER_NUM\u{1}3\u{2}"), "{properties:?}");
    assert!(properties.contains("INNER_BASE\u{1}0000000000000000003\u{2}"), "{properties:?}");
    assert!(!properties.contains("INNER_NUM\u{1}9"), "{properties:?}");
    stage.end().await;
}

#[tokio::test]
async fn a_reader_that_opens_no_batches_gets_the_messages_from_its_offset_on() {
    let stage = Stage::with_topics().await;
    for _ in 0..2 {
        assert_eq!(stage.send_batch("whole", KEY, 0).await.code, 0);
    }

    let pull = PullMessage::everything("g", "whole", 0, 1, 3);
    let pulled = stage.call(Command::request(11, &pull)).await;
    let found = Vec::from_iter(records(&pulled.body).map(|it| (it.queue_offset, it.body)));
    assert_eq!(found, [(1, &b"b"[..]), (2, b"c"), (3, b"a")]);
    assert_eq!(field(&pulled, "nextBeginOffset"), "4");
    stage.end().await;
}

#[tokio::test]
async fn a_client_that_has_opened_a_batch_sends_back_one_message_by_its_id() {
    let stage = Stage::with_topics().await;
    assert_eq!(stage.send_batch("whole", KEY, 0).await.code, 0);
    let (whole, _) = stage.pull("whole", 0, 1).await;
    let opened = whole_batch::open_all(whole.body.to_vec().into()).unwrap();
    let second = records(&opened).nth(1).unwrap();
    assert_eq!(second.physical_offset, records(&whole.body).next().unwrap().physical_offset);

    assert_eq!(stage.send_back(&second, -1).await, 0);
    let (dead, _) = stage.pull(&format!("%DLQ%{GROUP}"), 0, 9).await;
    assert_eq!(Vec::from_iter(records(&dead.body).map(|it| it.body)), [b"b"]);
    stage.end().await;
}

#[tokio::test]
async fn a_batch_is_taken_apart_where_topic_or_client_do_not_know_better() {
    let stage = Stage::with_topics().await;
    for (topic, properties) in [("plain", KEY), ("whole", "")] {
        let sent = stage.send_batch(topic, properties, 0).await;
        assert_eq!(sent.code, 0, "{:?}", sent.remark);
        assert_eq!(field(&sent, "msgId").split(',').count(), 3);
        assert_eq!(field(&sent, "batchUniqId"), "");
        let broker = &stage.broker;
        let queue = broker.store.find_queue(topic, 0).unwrap();
        let (_, units) = broker.store.units(queue, 0, 3).unwrap();
        let stored: u64 = units.iter().map(|unit| u64::from(unit.size)).sum();
        assert_eq!(broker.stats.find("TOPIC_PUT_SIZE", topic).unwrap().sum(), stored);
        let (pulled, next) = stage.pull(topic, 0, 2).await;
        assert_eq!(next, 2);
        assert_eq!(Record::decode(&pulled.body).unwrap().0.body, b"a");
    }
    stage.end().await;
}

#[tokio::test]
async fn who_calls_a_message_an_inner_batch_is_refused() {
    let stage = Stage::with_topics().await;
    for topic in ["plain", "whole"] {
        let sent = stage.send_batch(topic, KEY, sys_flag::INNER_BATCH).await;
        assert_eq!(sent.code, ReplyCode::MessageIllegal.to_wire());
    }
    stage.end().await;
}
