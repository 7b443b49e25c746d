//! Encodes sends, pops and pulls as commands, and interprets their responses.

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use protocol::body::catalog::CLIENT_FIELD;
use protocol::body::{BatchAckEntry, BatchAckMessageRequestBody};
use protocol::dedup::{FIRST_IDS_FIELD, ID_SEPARATOR};
use protocol::fields::{Header, Sink as _, Value};
use protocol::frame::{Command, Encoding};
use protocol::header::lite::PopLiteMessageReply;
use protocol::header::pop::{AckMessage, PopMessageReply};
use protocol::header::pull::PullMessageReply;
use protocol::header::send::{QUEUE_OFFSETS, Send};
use protocol::id;
use protocol::json::{self, Dialect};
use protocol::message::{BATCH_ENTRY_OVERHEAD, BatchEntry};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use protocol::whole_batch;
use remoting::pool::{Failed, successful};
use remoting::sender;

use super::calls::{
    Entry, PopResult, PoppedMessages, PullResult, SendRequest, SendResult, refused,
};
use crate::handle::Handle;

/// Builds the command that sends these messages.
pub(super) fn send_command(
    outgoing: &SendRequest<'_>,
    client: &str,
) -> Result<Command<'static>, Failed> {
    let (code, header, body) = match outgoing.messages {
        [Entry { body, properties, reconsume_times }] => {
            // The proxy encodes properties from strings, so they are valid UTF-8.
            let properties = std::str::from_utf8(properties).unwrap_or_default();
            (
                RequestCode::SendMessageV2,
                header(outgoing, properties, *reconsume_times, false),
                body.to_vec(),
            )
        }
        messages => (
            RequestCode::SendBatchMessage,
            header(outgoing, "WAIT\u{1}true\u{2}", 0, true),
            batch(messages)?,
        ),
    };

    let mut command = Command::request(code.to_wire(), &protocol::header::Empty {});
    // The binary encoding costs a tenth of JSON, and every broker supports it.
    command.encoding = Encoding::Binary;
    command.body = body.into();
    header.write_letters(&mut command.fields);
    if !client.is_empty() {
        command.fields.put(CLIENT_FIELD, client.as_bytes());
    }
    Ok(sender::named(command))
}

/// Marks a request that stores messages as checked, if this proxy `checks_schemas`.
#[inline]
pub(super) fn marked(
    checks_schemas: &AtomicBool,
    mut command: Command<'static>,
) -> Command<'static> {
    if checks_schemas.load(Ordering::Relaxed) {
        protocol::enforcement::mark(&mut command);
    }
    command
}

/// Encodes the body of a batch.
fn batch(messages: &[Entry]) -> Result<Vec<u8>, Failed> {
    let bytes = messages
        .iter()
        .map(|entry| entry.body.len() + entry.properties.len() + BATCH_ENTRY_OVERHEAD)
        .sum();

    let mut body = Vec::with_capacity(bytes);
    for message in messages {
        let entry = BatchEntry { flag: 0, body: &message.body, properties: &message.properties };
        entry
            .encode_into(&mut body)
            .map_err(|error| refused(ReplyCode::MessageIllegal, error.to_string()))?;
    }
    Ok(body)
}

fn header<'h>(
    outgoing: &SendRequest<'h>,
    properties: &'h str,
    reconsume_times: i32,
    batch: bool,
) -> Send<'h> {
    Send {
        // A gRPC producer has no group, so its topic is used. Brokers address transaction checks to
        // this group.
        producer_group: outgoing.topic,
        topic: outgoing.topic,
        default_topic: "",
        default_topic_queue_nums: 0,
        queue_id: outgoing.queue_id,
        sys_flag: outgoing.sys_flag,
        born_timestamp: outgoing.born_ms,
        flag: 0,
        properties: Some(properties),
        reconsume_times: Some(reconsume_times),
        unit_mode: false,
        max_reconsume_times: None,
        batch,
        broker_name: None,
    }
}

/// Decodes the response to a send of `count` messages.
pub(super) fn stored(reply: &Command<'static>, count: usize) -> Result<Vec<SendResult>, Failed> {
    let code = reply.code;
    let stored_codes = [
        ReplyCode::Success,
        ReplyCode::FlushDiskTimeout,
        ReplyCode::SlaveNotAvailable,
        ReplyCode::FlushSlaveTimeout,
    ];
    if !stored_codes.iter().any(|stored| stored.to_wire() == code) {
        let remark = reply.remark.as_deref().unwrap_or_default().to_owned();
        return Err(Failed::Refused { code, remark });
    }

    let ids: &str = field(reply, "msgId")?;
    let first: i64 = field(reply, "queueOffset")?;
    // Offsets are consecutive, unless the response lists them.
    let mut listed = reply.fields.get(QUEUE_OFFSETS).map(|offsets| offsets.split(','));
    let recall_handle = reply.fields.get("recallHandle").filter(|_| count == 1);
    let mut first_ids = reply.fields.get(FIRST_IDS_FIELD).map(|ids| ids.split(ID_SEPARATOR));

    let mut results = Vec::with_capacity(count);
    for (id, next) in ids.split(',').zip(first..=i64::MAX) {
        results.push(SendResult {
            code,
            queue_offset: listed
                .as_mut()
                .and_then(|offsets| offsets.next()?.parse().ok())
                .unwrap_or(next),
            position: id::position(id).unwrap_or(-1),
            recall_handle: recall_handle.map(str::to_owned),
            first_id: first_ids
                .as_mut()
                .and_then(Iterator::next)
                .filter(|id| !id.is_empty())
                .map(str::to_owned),
        });
    }

    if results.len() != count {
        let text = format!("the response has {} message ids for {count} messages", results.len());
        return Err(Failed::Unreadable(text));
    }
    Ok(results)
}

/// Reads one field of a response without copying the others.
fn field<'r, T: Value<'r>>(reply: &'r Command<'_>, name: &'static str) -> Result<T, Failed> {
    T::read(name, reply.fields.bytes(name)).map_err(|error| Failed::Unreadable(error.to_string()))
}

/// Builds the acknowledgement of one message.
pub(super) fn ack(group: &str, topic: &str, handle: &Handle<'_>) -> AckMessage {
    AckMessage {
        consumer_group: group.to_owned(),
        topic: handle.real_topic(topic, group).into_owned(),
        queue_id: handle.queue_id,
        extra_info: handle.extra_info.to_owned(),
        offset: handle.offset,
        lite_topic: handle.lite_topic.map(str::to_owned),
    }
}

/// Messages of one pop whose offsets differ by this much or more get separate entries in a batch
/// acknowledgement.
const SPAN_MAX: i64 = 4096;

/// Builds a batch acknowledgement. Messages from the same pop and queue share one entry.
pub(super) fn batch_ack(
    broker: &str,
    group: &str,
    topic: &str,
    handles: &[Handle<'_>],
) -> Command<'static> {
    let mut acks: Vec<BatchAckEntry> = Vec::new();
    for handle in handles {
        let fits = |ack: &&mut BatchAckEntry| {
            ack.queue_id == handle.queue_id
                && ack.pop_time == handle.pop_time_ms
                && ack.start_offset <= handle.offset
                && handle.offset - ack.start_offset < SPAN_MAX
                && ack.revive_queue_id == handle.revive_queue_id
                && ack.retry == handle.retry.flag()
                && ack.invisible_time == handle.invisible_ms
        };

        // Prefer the receipt handle's start offset. FerroMQ uses it only as the base of the
        // acknowledgement's bit set.
        let start_offset = match handle.offset - handle.start_offset {
            0..SPAN_MAX => handle.start_offset,
            _ => handle.offset,
        };
        let ack = match acks.iter_mut().find(|ack| fits(ack) && ack.start_offset == start_offset) {
            Some(ack) => ack,
            None => {
                acks.push(BatchAckEntry {
                    bit_set: Vec::new(),
                    consumer_group: group.to_owned(),
                    invisible_time: handle.invisible_ms,
                    pop_time: handle.pop_time_ms,
                    queue_id: handle.queue_id,
                    retry: handle.retry.flag().to_owned(),
                    revive_queue_id: handle.revive_queue_id,
                    start_offset,
                    // For retried messages, the broker derives the retry topic from this topic and
                    // the `retry` flag.
                    topic: topic.to_owned(),
                });
                acks.last_mut().expect("just pushed")
            }
        };

        let bit = usize::try_from(handle.offset - ack.start_offset).expect("within the span");
        if ack.bit_set.len() <= bit / 8 {
            ack.bit_set.resize(bit / 8 + 1, 0);
        }
        ack.bit_set[bit / 8] |= 1 << (bit % 8);
    }

    let body = BatchAckMessageRequestBody { acks, broker_name: Some(broker.to_owned()) };
    let code = RequestCode::BatchAckMessage.to_wire();
    Command::request(code, &protocol::header::Empty {})
        .with_body(json::write(&body, Dialect::Standard))
}

/// Interprets the response to a pop.
pub(super) fn popped(
    answer: Result<(PopMessageReply, Command<'static>), Failed>,
) -> Result<PopResult, Failed> {
    match answer {
        Ok((header, reply)) => {
            let records = vec![Bytes::from(reply.body.into_owned())];
            Ok(PopResult::Found(PoppedMessages { header, records }))
        }
        Err(Failed::Refused { code, remark }) => match ReplyCode::from_wire(code) {
            Some(ReplyCode::PollingTimeout | ReplyCode::PullNotFound) => Ok(PopResult::Nothing),
            Some(ReplyCode::PollingFull) => Ok(PopResult::Full),
            _ => Err(Failed::Refused { code, remark }),
        },
        Err(error) => Err(error),
    }
}

/// Interprets the response to a pop from lite topics, and converts it to the result of an ordinary
/// pop.
pub(super) fn popped_lite(
    answer: Result<(PopLiteMessageReply, Command<'static>), Failed>,
) -> Result<PopResult, Failed> {
    let plain = |header: PopLiteMessageReply| PopMessageReply {
        pop_time: header.pop_time,
        invisible_time: header.invisible_time,
        revive_qid: header.revive_qid,
        rest_num: 0,
        start_offset_info: None,
        msg_offset_info: None,
        order_count_info: header.order_count_info,
    };
    popped(answer.map(|(header, reply)| (plain(header), reply)))
}

/// Interprets the response to a pull from `offset`. RocketMQ and release 0.5.0 send batches whole.
pub(super) fn pulled(reply: Command<'static>, offset: i64) -> Result<PullResult, Failed> {
    let found = match ReplyCode::from_wire(reply.code) {
        Some(ReplyCode::Success) => true,
        Some(
            ReplyCode::PullNotFound | ReplyCode::PullRetryImmediately | ReplyCode::PullOffsetMoved,
        ) => false,
        _ => {
            let unexpected = || refused(ReplyCode::SystemError, "unexpected response to a pull");
            return Err(successful(reply).err().unwrap_or_else(unexpected));
        }
    };

    let header = PullMessageReply::read(&reply.fields);
    let header = header.map_err(|error| Failed::Unreadable(error.to_string()))?;
    let next_offset = header.next_begin_offset;

    if found {
        let records = whole_batch::open_from(Bytes::from(reply.body.into_owned()), offset);
        let records = records.map_err(|error| Failed::Unreadable(error.to_string()))?;
        return Ok(PullResult::Found { records, next_offset });
    }
    if reply.code == ReplyCode::PullOffsetMoved.to_wire() {
        return Ok(PullResult::Moved { next_offset });
    }
    Ok(PullResult::Nothing { next_offset })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_that_were_taken_together_are_acknowledged_by_one_entry() {
        let texts = [
            "10 5 60000 3 0 b 2 10",
            "10 5 60000 3 0 b 2 19",
            "10 6 60000 3 0 b 2 11",
            "10 5 60000 3 1 b 2 12",
            "0 5 60000 3 0 b 2 999999",
        ];
        let handles: Vec<_> = texts.iter().map(|text| Handle::parse(text).unwrap()).collect();
        let command = batch_ack("b", "g", "t", &handles);
        let body: BatchAckMessageRequestBody = json::read(&command.body).unwrap();
        let seen: Vec<_> = body
            .acks
            .iter()
            .map(|ack| (ack.retry.as_str(), ack.pop_time, ack.start_offset, ack.bit_set.clone()))
            .collect();
        assert_eq!(
            seen,
            [
                ("0", 5, 10, vec![1, 2]),
                ("0", 6, 10, vec![2]),
                ("1", 5, 10, vec![4]),
                ("0", 5, 999_999, vec![1]),
            ]
        );
        assert!(body.acks.iter().all(|ack| ack.topic == "t"), "brokers add the retry prefix");
    }
}
