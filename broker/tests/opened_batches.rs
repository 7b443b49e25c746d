//! RocketMQ's consumers read a queue with Kafka's batches like any other.

use std::ops::Range;

use protocol::frame::Command;
use protocol::header::pop::PopMessage;
use protocol::header::pull::PullMessage;
use protocol::header::query::ViewMessage;
use protocol::kafka::batch;
use protocol::kafka::codec::Codec;
use protocol::kafka::stored_batch::{self, Options};
use protocol::level::Level;
use protocol::reply::ReplyCode;
use protocol::{id, properties};

use crate::consumer::{GROUP, Got, TOPIC, pop_request, records};
use crate::stage::Stage;

impl Stage {
    /// A queue with the batches 0 to 9 and 11 to 20, and an ordinary message between them.
    async fn with_kafka_batches() -> Self {
        let stage = Self::new().await;
        stage.broker.store.raise_level(Level::NEWEST).unwrap();
        stage.topic(1).await;
        stage.append_batch(0..10).await;
        stage.send(0, "10", "even").await;
        stage.append_batch(11..21).await;
        stage
    }

    /// Appends a batch whose values are their offsets as text.
    async fn append_batch(&self, offsets: Range<i64>) {
        let first = offsets.start;
        let record = |offset: i64| batch::Record {
            time_ms: 1,
            value: Some(offset.to_string().into()),
            headers: vec![
                ("TAGS".into(), Some(if offset % 2 == 0 { "even" } else { "odd" }.into())),
                ("number".into(), Some(offset.to_string().into())),
            ],
            ..batch::Record::default()
        };
        let sent = batch::encode(&Vec::from_iter(offsets.map(record)), Codec::Zstd).unwrap();
        let options = Options { append_time_ms: None, bytes_max: 16 << 20, body_max: 1 << 20 };
        let prepared = stored_batch::prepare(&sent, options).unwrap();

        let broker = &self.broker;
        let properties = stored_batch::properties(prepared.head.count);
        let properties = [properties.as_ref()];
        let message = store::NewMessage {
            sys_flag: stored_batch::sys_flag(false),
            properties: &properties,
            ..store::NewMessage::plain(broker.store_host, 1, &prepared.body)
        };
        let mut batch = store::Batch::new();
        broker.store.push(&mut batch, broker.store.queue(TOPIC, 0).unwrap(), &message).unwrap();
        broker.append(&mut batch).unwrap();
        // Readers see the batch after its flush.
        self.pull_with(TOPIC, first, 1, "*").await;
    }

    /// Pulls as a Java client, and waits for the first message. It has a group of its own, because a pop would skip
    /// the messages that its group has pulled.
    async fn pull_with(
        &self,
        topic: &str,
        from: i64,
        count: i32,
        filter: &str,
    ) -> Command<'static> {
        const MAY_WAIT: i32 = 2;

        let kind = if filter.contains('>') { "SQL92" } else { "TAG" };
        let plain = PullMessage::everything("pullers", topic, 0, from, count);
        let pull = PullMessage {
            sys_flag: plain.sys_flag | MAY_WAIT,
            suspend_timeout_millis: 30_000,
            subscription: Some(filter.to_owned()),
            expression_type: Some(kind.to_owned()),
            max_msg_bytes: Some(i32::MAX),
            ..plain
        };
        let reply = self.call(Command::request(11, &pull)).await;
        assert_eq!(reply.code, 0, "{:?}", reply.remark);
        reply
    }
}

/// The bodies of a response as numbers.
fn numbers(reply: &Command<'_>) -> Vec<i64> {
    records(&reply.body).map(|it| str::from_utf8(it.body).unwrap().parse().unwrap()).collect()
}

fn offsets(got: &[Got]) -> Vec<i64> {
    assert!(got.iter().all(|it| it.body == it.offset.to_string()), "{got:?}");
    got.iter().map(|it| it.offset).collect()
}

#[tokio::test]
async fn a_pull_applies_its_offset_limit_and_filter_to_the_messages_of_a_batch() {
    let stage = Stage::with_kafka_batches().await;
    for (from, count, filter, found) in [
        (8, 5, "*", &[8, 9, 10, 11, 12][..]),
        (5, 4, "even", &[6, 8, 10, 12]),
        (14, 32, "odd || other", &[15, 17, 19]),
        (0, 32, "number > 8 AND number < 13", &[9, 11, 12]),
    ] {
        let reply = stage.pull_with(TOPIC, from, count, filter).await;
        assert_eq!(numbers(&reply), found, "{filter}");
        let next = if count == 32 { 21 } else { found[found.len() - 1] + 1 };
        assert_eq!(reply.fields.get("nextBeginOffset"), Some(&*next.to_string()), "{filter}");
    }
    stage.end().await;
}

#[tokio::test]
async fn only_the_unacknowledged_messages_of_a_batch_are_popped_again() {
    let stage = Stage::with_kafka_batches().await;
    let even = PopMessage { exp: Some("even".to_owned()), max_msg_nums: 4, ..pop_request() };
    let first = stage.pop(&even).await;
    assert_eq!(offsets(&first), [0, 2, 4, 6]);
    for got in [&first[0], &first[2], &first[3]] {
        assert_eq!(stage.ack(got).await, 0);
    }
    let rest = stage.pop(&PopMessage { max_msg_nums: 32, ..even.clone() }).await;
    assert_eq!(offsets(&rest), [8, 10, 12, 14, 16, 18, 20]);

    assert_eq!(stage.change_invisible_time(&first[1], 1).await.0, 0);
    let again = stage.pop(&PopMessage { poll_time: 30_000, ..even }).await;
    assert_eq!((offsets(&again), again[0].times), (vec![2], 1));
    assert_eq!(stage.committed(0).await, 2);
    stage.end().await;
}

#[tokio::test]
async fn an_ordered_pop_passes_a_large_batch_in_order() {
    let stage = Stage::with_kafka_batches().await;
    stage.append_batch(21..2200).await;
    // After a restart, the batch is not yet open.
    let stage = Stage::on(stage.end().await).await;

    let mut seen = Vec::new();
    while seen.len() < 100 {
        let ordered = PopMessage { order: Some(true), poll_time: 30_000, ..pop_request() };
        let got = stage.pop(&ordered).await;
        assert!(!got.is_empty(), "nothing follows {seen:?}");
        seen.extend(offsets(&got));
        for got in &got {
            assert_eq!(stage.ack(got).await, 0);
        }
    }
    assert_eq!(seen, Vec::from_iter(0..seen.len() as i64));
    stage.end().await;
}

#[tokio::test]
async fn one_message_of_a_batch_is_retried_and_another_becomes_a_dead_letter() {
    let stage = Stage::with_kafka_batches().await;
    let pulled = stage.pull_with(TOPIC, 13, 2, "*").await;
    let pulled = Vec::from_iter(records(&pulled.body));

    for (message, level, prefix) in [(&pulled[0], 1, "%RETRY%"), (&pulled[1], -1, "%DLQ%")] {
        assert_eq!(stage.send_back(message, level).await, 0);
        let copies = stage.pull_with(&format!("{prefix}{GROUP}"), 0, 32, "*").await;
        assert_eq!(numbers(&copies), [message.queue_offset]);

        let copy = records(&copies.body).next().unwrap();
        let id = id::encode_offset_id(message.store_host, message.physical_offset);
        for name in ["UNIQ_KEY", "ORIGIN_MESSAGE_ID"] {
            assert_eq!(properties::get_str(copy.properties, name), Some(&*id));
        }
    }
    stage.end().await;
}

#[tokio::test]
async fn a_message_of_a_batch_is_viewed_by_its_id_until_it_is_purged() {
    let stage = Stage::with_kafka_batches().await;
    let pulled = stage.pull_with(TOPIC, 0, 10, "*").await;
    stage.broker.store.set_purged(stage.broker.store.queue(TOPIC, 0).unwrap(), 4);

    for message in records(&pulled.body) {
        let view = ViewMessage { topic: Some(TOPIC.to_owned()), offset: message.physical_offset };
        let reply = stage.call(Command::request(33, &view)).await;
        if message.queue_offset < 4 {
            assert_eq!(reply.code, ReplyCode::SystemError.to_wire());
        } else {
            assert_eq!(numbers(&reply), [message.queue_offset]);
        }
    }
    stage.end().await;
}
