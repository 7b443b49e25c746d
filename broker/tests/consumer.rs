//! What a remoting client does to send, pop and acknowledge.

use std::collections::BTreeMap;

use protocol::fields::Fields;
use protocol::frame::Command;
use protocol::header::pop::{AckMessage, ChangeInvisibleTime, Notification, PopMessage};
use protocol::header::send::ConsumerSendMsgBack;
use protocol::record::Record;
use protocol::reply::ReplyCode;
use protocol::{light, properties};

use crate::stage::{Stage, request};

pub(crate) const TOPIC: &str = "orders";
pub(crate) const GROUP: &str = "workers";

/// A message as a client has it.
#[derive(Clone, Debug)]
pub(crate) struct Got {
    pub(crate) body: String,
    pub(crate) topic: String,
    pub(crate) queue_id: i32,
    pub(crate) offset: i64,
    pub(crate) times: i32,
    /// The receipt handle, made as clients make it.
    pub(crate) handle: String,
}

pub(crate) fn pop_request() -> PopMessage {
    PopMessage { max_msg_nums: 32, ..PopMessage::plain(GROUP, TOPIC) }
}

pub(crate) fn watch(poll_time: i64) -> Notification {
    Notification {
        consumer_group: GROUP.to_owned(),
        topic: TOPIC.to_owned(),
        queue_id: -1,
        poll_time,
        born_time: 0,
        order: None,
        attempt_id: None,
        exp_type: None,
        exp: None,
        is_lite_consumer: None,
        client_id: None,
    }
}

impl Stage {
    pub(crate) async fn topic(&self, queues: u32) {
        let fields = Fields::default()
            .with("topic", TOPIC)
            .with("defaultTopic", "TBW102")
            .with("readQueueNums", queues.to_string())
            .with("writeQueueNums", queues.to_string())
            .with("perm", "6")
            .with("topicFilterType", "SINGLE_TAG")
            .with("order", "false");
        assert_eq!(self.call(request(17, fields, b"")).await.code, 0);
    }

    pub(crate) async fn send(&self, queue_id: i32, body: &str, tag: &str) {
        let sent = self.send_raw(queue_id, body, tag).await;
        assert_eq!(sent.code, 0, "{:?}", sent.remark);
    }

    pub(crate) async fn send_raw(&self, queue_id: i32, body: &str, tag: &str) -> Command<'static> {
        let fields = Fields::default()
            .with("producerGroup", "p")
            .with("topic", TOPIC)
            .with("defaultTopic", "TBW102")
            .with("defaultTopicQueueNums", "1")
            .with("queueId", queue_id.to_string())
            .with("sysFlag", "0")
            .with("bornTimestamp", "1")
            .with("flag", "0")
            .with("properties", format!("TAGS\u{1}{tag}"));
        self.call(request(10, fields, body.as_bytes())).await
    }

    pub(crate) async fn send_all(&self, queue_id: i32, bodies: impl IntoIterator<Item = String>) {
        for body in bodies {
            self.send(queue_id, &body, "t").await;
        }
    }

    /// Messages that nobody wants.
    pub(crate) fn fill(&self, queue: store::QueueRef, count: usize, body: &[u8]) {
        let broker = &self.broker;
        let host = broker.store_host;
        let message = store::NewMessage::plain(host, 0, body);
        let together = (4 << 20) / body.len().max(4096);
        for at in (0..count).step_by(together) {
            let mut batch = store::Batch::new();
            for _ in at..count.min(at + together) {
                broker.store.push(&mut batch, queue, &message).unwrap();
            }
            broker.append(&mut batch).unwrap();
        }
    }

    pub(crate) async fn pop_raw(&self, request: &PopMessage) -> Command<'static> {
        self.call(Command::request(200_050, request)).await
    }

    pub(crate) async fn pop(&self, request: &PopMessage) -> Vec<Got> {
        let reply = self.pop_raw(request).await;
        if reply.code == ReplyCode::PollingTimeout.to_wire() {
            return Vec::new();
        }
        assert_eq!(reply.code, 0, "{:?}", reply.remark);
        read_of(&request.topic, &reply)
    }

    pub(crate) async fn ack(&self, got: &Got) -> i32 {
        let ack = AckMessage {
            consumer_group: GROUP.to_owned(),
            topic: got.topic.clone(),
            queue_id: got.queue_id,
            extra_info: got.handle.clone(),
            offset: got.offset,
            lite_topic: None,
        };
        self.call(Command::request(200_051, &ack)).await.code
    }

    /// Returns the code and the new handle.
    pub(crate) async fn change_invisible_time(&self, got: &Got, invisible_time: i64) -> (i32, Got) {
        self.hide_or_suspend(got, invisible_time, false).await
    }

    pub(crate) async fn hide_or_suspend(&self, got: &Got, time: i64, suspend: bool) -> (i32, Got) {
        let change = ChangeInvisibleTime {
            consumer_group: GROUP.to_owned(),
            topic: got.topic.clone(),
            queue_id: got.queue_id,
            extra_info: got.handle.clone(),
            offset: got.offset,
            invisible_time: time,
            lite_topic: None,
            suspend,
        };
        let reply = self.call(Command::request(200_053, &change)).await;
        let field = |name: &str| reply.fields.get(name).unwrap_or("-").to_owned();
        let retry = i32::from(got.topic != TOPIC);
        let handle = format!(
            "{} {} {} {} {retry} b-a {} {}",
            got.offset,
            field("popTime"),
            field("invisibleTime"),
            field("reviveQid"),
            got.queue_id,
            got.offset
        );
        (reply.code, Got { handle, ..got.clone() })
    }

    /// Returns a message that was pulled. With a negative delay level, it becomes a dead letter.
    pub(crate) async fn send_back(&self, message: &Record<'_>, delay_level: i32) -> i32 {
        let back = ConsumerSendMsgBack {
            delivery_attempts: None,
            revive_qid: None,
            offset: message.physical_offset,
            group: GROUP.to_owned(),
            delay_level,
            origin_msg_id: properties::get_str(message.properties, "UNIQ_KEY").map(str::to_owned),
            origin_topic: Some(message.topic.to_owned()),
            unit_mode: false,
            max_reconsume_times: None,
        };
        self.call(Command::request(36, &back)).await.code
    }

    pub(crate) async fn committed(&self, queue_id: i32) -> i64 {
        let fields = Fields::default()
            .with("consumerGroup", GROUP)
            .with("topic", TOPIC)
            .with("queueId", queue_id.to_string());
        let reply = self.call(request(14, fields, b"")).await;
        reply.fields.get("offset").unwrap().parse().unwrap()
    }

    /// The process dies: what the store and the tails hold is all that is left.
    pub(crate) async fn killed(self) -> tempfile::TempDir {
        let copy = tempfile::tempdir().unwrap();
        let from = self.folder.path().to_owned();
        let to = copy.path().to_owned();
        tokio::task::spawn_blocking(move || copy_all(&from, &to)).await.unwrap();
        self.end().await;
        copy
    }
}

fn copy_all(from: &std::path::Path, to: &std::path::Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_all(&entry.path(), &to);
        } else {
            // What is being renamed just now is there under its other name, or will be written again.
            if let Err(error) = std::fs::copy(entry.path(), &to) {
                assert_eq!(error.kind(), std::io::ErrorKind::NotFound);
            }
        }
    }
}

/// The records in the body of a response.
pub(crate) fn records(mut body: &[u8]) -> impl Iterator<Item = Record<'_>> {
    std::iter::from_fn(move || {
        let (record, size) = (!body.is_empty()).then(|| Record::decode(body).unwrap())?;
        body = &body[size..];
        Some(record)
    })
}

/// Parses a response to a pop of [`TOPIC`].
pub(crate) fn read(reply: &Command<'_>) -> Vec<Got> {
    read_of(TOPIC, reply)
}

/// A header field by retry flag and queue. Like the Java client, this rejects malformed and repeated entries.
fn entries<'c>(reply: &'c Command<'_>, name: &str) -> BTreeMap<(&'c str, String), &'c str> {
    let field = reply.fields.get(name).unwrap_or_default();
    let mut entries = BTreeMap::new();
    for entry in field.split_terminator(';') {
        let [flag, queue, value] = entry.split(' ').collect::<Vec<_>>()[..] else {
            panic!("{name} is malformed: {field}")
        };
        let earlier = entries.insert((flag, queue.to_owned()), value);
        assert!(earlier.is_none(), "{name} repeats a queue: {field}");
    }
    entries
}

/// The queue and offset under which the Java client looks for a record in the header.
fn position(topic: &str, record: &Record<'_>) -> (i32, i64) {
    let property = |name| properties::get_str(record.properties, name).unwrap().as_bytes();
    if !light::is_light(topic) || record.reconsume_times != 0 {
        return (record.queue_id, record.queue_offset);
    }
    let names = property("INNER_MULTI_DISPATCH");
    let offsets = property("INNER_MULTI_QUEUE_OFFSET");
    (0, light::entered(names, offsets).find(|(name, _)| *name == topic).unwrap().1)
}

/// Parses a response by the rules of the Java remoting client, and panics where that client throws or warns.
pub(crate) fn read_of(topic: &str, reply: &Command<'_>) -> Vec<Got> {
    let field = |name: &str| reply.fields.get(name).unwrap();
    let starts = entries(reply, "startOffsetInfo");
    let offsets = entries(reply, "msgOffsetInfo");
    entries(reply, "orderCountInfo").values().for_each(|it| assert!(it.parse::<i32>().is_ok()));
    let mut seen = BTreeMap::new();
    let mut got = Vec::new();
    let mut rest = &reply.body[..];
    while !rest.is_empty() {
        let (record, size) = Record::decode(rest).unwrap();
        rest = &rest[size..];
        let stale = properties::get_str(record.properties, "POP_CK");
        assert_eq!(stale, None, "the client would use a stored handle");
        let retry = if record.topic.starts_with("%RETRY%") { "1" } else { "0" };
        let (queue_id, offset) = position(topic, &record);
        let key = (retry, queue_id.to_string());
        let index: &mut usize = seen.entry(key.clone()).or_default();
        assert_eq!(offsets[&key].split(',').nth(*index), Some(&*offset.to_string()));
        *index += 1;
        let start: i64 = starts[&key].parse().unwrap();
        assert!(start <= offset, "a batch acknowledgement counts from the start offset");
        got.push(Got {
            body: String::from_utf8_lossy(record.body).into_owned(),
            topic: if retry == "1" { format!("%RETRY%{GROUP}_{topic}") } else { topic.to_owned() },
            queue_id,
            offset,
            times: record.reconsume_times,
            handle: format!(
                "{start} {} {} {} {retry} b-a {queue_id} {offset}",
                field("popTime"),
                field("invisibleTime"),
                field("reviveQid"),
            ),
        });
    }
    got
}

pub(crate) fn bodies(got: &[Got]) -> Vec<&str> {
    let mut bodies: Vec<&str> = got.iter().map(|got| got.body.as_str()).collect();
    bodies.sort_unstable();
    bodies
}
