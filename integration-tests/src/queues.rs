//! Writes and reads many messages in a given queue.

use std::time::Duration;

use anyhow::Result;
use protocol::header::pull::{PullMessage, PullMessageReply};
use protocol::header::send::Send;
use protocol::message::BatchEntry;
use protocol::record::Record;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;

use crate::ask::{self, pull_flag};
use crate::wire::{Wire, success};

/// The consumer group of all readers.
pub const GROUP: &str = "readers";

/// Sends one batch. Each message has a unique id, as it has from an official client.
pub fn send(wire: &mut Wire, topic: &str, queue_id: i32, bodies: &[String]) -> Result<()> {
    let mut batch = Vec::new();
    for body in bodies {
        let properties = format!("UNIQ_KEY\u{1}{:032X}\u{2}", rand::random::<u128>());
        BatchEntry { flag: 0, body: body.as_bytes(), properties: properties.as_bytes() }
            .encode_into(&mut batch)?;
    }
    let header = Send { batch: true, ..Send::plain("tests", topic, queue_id) };
    let request = ask::send(RequestCode::SendBatchMessage, &header, batch);
    success(request.code, wire.call(request)?)?;
    Ok(())
}

/// A position in a queue.
#[derive(Debug, Clone)]
pub struct Reader {
    topic: String,
    queue_id: i32,
    offset: i64,
}

impl Reader {
    /// Starts at offset 0.
    pub fn new(topic: &str, queue_id: i32) -> Self {
        Self { topic: topic.to_owned(), queue_id, offset: 0 }
    }

    /// Passes the next messages to `each`, and returns their number. The broker waits up to `wait` for the first one.
    pub fn pull(
        &mut self,
        wire: &mut Wire,
        wait: Duration,
        mut each: impl FnMut(&Record<'_>),
    ) -> Result<usize> {
        let mut pull =
            PullMessage::everything(GROUP, &self.topic, self.queue_id, self.offset, 1000);
        if !wait.is_zero() {
            pull.sys_flag |= pull_flag::SUSPEND;
            pull.suspend_timeout_millis = wait.as_millis() as i64;
        }
        let request = ask::request(&pull);
        let code = request.code;
        let reply = wire.call(request)?;
        if reply.code == ReplyCode::PullNotFound.to_wire() {
            return Ok(0);
        }
        let reply = success(code, reply)?;
        let mut records = &reply.body[..];
        let mut count = 0;
        while !records.is_empty() {
            let (record, size) = Record::decode(records)?;
            each(&record);
            (records, count) = (&records[size..], count + 1);
        }
        self.offset = reply.fields.read::<PullMessageReply>()?.next_begin_offset;
        Ok(count)
    }

    /// Adds the bodies up to the end of the queue to `bodies`. After an error, the next call continues behind them.
    pub fn read(&mut self, wire: &mut Wire, bodies: &mut Vec<String>) -> Result<()> {
        let mut add =
            |record: &Record<'_>| bodies.push(String::from_utf8_lossy(record.body).into());
        while self.pull(wire, Duration::ZERO, &mut add)? > 0 {}
        Ok(())
    }
}
