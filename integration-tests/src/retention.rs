//! Gives topics a retention, and reads what they still have.

use anyhow::Result;
use protocol::header::offset::{GetMaxOffset, GetMinOffset};
use protocol::header::pull::{PullMessage, PullMessageReply};
use protocol::header::send::SendMessageReply;
use protocol::header::topic::{CreateTopic, PurgeTopic};
use protocol::record::Record;
use protocol::reply::ReplyCode;

use crate::ask;
use crate::queues::GROUP;
use crate::wire::{Wire, success};

/// The attribute change for a retention that outlasts every test.
pub const WEEK: &str = "+retention.ms=604800000";

/// The parts of a message that must not change when it leaves the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    pub offset: i64,
    pub position: i64,
    pub store_ms: i64,
    pub body: String,
}

/// Creates or changes a topic. `changes` is a list of signed attributes, such as [`WEEK`].
pub fn set(wire: &mut Wire, topic: &str, queues: i32, changes: &str) -> Result<()> {
    let attributes = Some(changes.to_owned());
    wire.ask(&CreateTopic { attributes, ..ask::topic(topic, queues) }).map(drop)
}

/// Sends a message to the first queue, and returns its offset.
pub fn send(wire: &mut Wire, topic: &str, body: &str) -> Result<i64> {
    let request = ask::plain_send(topic, 0, body.as_bytes());
    let reply = success(request.code, wire.call(request)?)?;
    Ok(reply.fields.read::<SendMessageReply>()?.queue_offset)
}

/// Purges all messages of the first queue.
pub fn purge(wire: &mut Wire, topic: &str) -> Result<()> {
    let request = ask::request(&PurgeTopic { topic: topic.to_owned(), dry_run: false });
    let code = request.code;
    let ends = format!(r#"{{"0":{}}}"#, i64::MAX);
    success(code, wire.call(request.with_body(ends.into_bytes()))?)?;
    Ok(())
}

/// The offsets of the messages that the first queue still has.
pub fn offsets(wire: &mut Wire, topic: &str) -> Result<std::ops::Range<i64>> {
    let min = GetMinOffset { topic: topic.to_owned(), queue_id: 0 };
    let max = GetMaxOffset { topic: topic.to_owned(), queue_id: 0, committed: true };
    Ok(wire.ask(&min)?.0.offset..wire.ask(&max)?.0.offset)
}

/// The messages that a consumer of the first queue gets if it starts at offset 0.
pub fn read(wire: &mut Wire, topic: &str) -> Result<Vec<Stored>> {
    use ReplyCode::{PullNotFound, PullOffsetMoved, PullRetryImmediately};

    let without_messages = [PullNotFound, PullOffsetMoved, PullRetryImmediately];
    let mut messages = Vec::new();
    let mut offset = 0;
    loop {
        let request = ask::request(&PullMessage::everything(GROUP, topic, 0, offset, 1000));
        let code = request.code;
        let mut reply = wire.call(request)?;
        if !without_messages.map(ReplyCode::to_wire).contains(&reply.code) {
            reply = success(code, reply)?;
            messages.extend(decode(&reply.body)?);
        }

        let next = reply.fields.read::<PullMessageReply>()?.next_begin_offset;
        if next <= offset {
            return Ok(messages);
        }
        offset = next;
    }
}

/// The messages in the answer to a pull, a pop or a query.
pub fn decode(mut records: &[u8]) -> Result<Vec<Stored>> {
    let mut messages = Vec::new();
    while !records.is_empty() {
        let (record, size) = Record::decode(records)?;
        record.check_body()?;
        messages.push(Stored {
            offset: record.queue_offset,
            position: record.physical_offset,
            store_ms: record.store_timestamp,
            body: String::from_utf8_lossy(record.body).into_owned(),
        });
        records = &records[size..];
    }
    Ok(messages)
}
