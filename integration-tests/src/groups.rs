//! A workload of batch sends and conditional group appends, and the check that each is whole or absent.
//!
//! Every write has a number and three messages: `NUMBER/0`, `NUMBER/1` and `NUMBER`. A batch puts them into queue 3 of
//! the topic. A group spreads them over queues 1 and 2, and also counts itself in a key of the topic `TOPIC-state`.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use protocol::append::{self, Condition, GroupEntry};
use protocol::header::send::{AppendGroupReply, ReadKey, Send};
use protocol::header::topic::CreateTopic;
use protocol::message::BatchEntry;
use protocol::record::Record;
use protocol::request::RequestCode;

use crate::ask;
use crate::wire::{Wire, success};

/// With this size, a write spans two pages.
const BODY_BYTES: usize = 1400;
const KEY: &str = "count";

/// The number of groups that the key has counted, and the key's offset.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counter {
    pub groups: usize,
    offset: Option<i64>,
}

/// Creates the topic with four queues, and its compacted topic.
pub fn create_topics(wire: &mut Wire, topic: &str) -> Result<()> {
    wire.ask(&ask::topic(topic, 4))?;
    let attributes = Some("+cleanup.policy=COMPACTION".to_owned());
    wire.ask(&CreateTopic { attributes, ..ask::topic(&state_topic(topic), 1) }).map(drop)
}

impl Counter {
    pub fn read(wire: &mut Wire, topic: &str) -> Result<Self> {
        let request = ReadKey { broker_name: None, topic: state_topic(topic), key: KEY.to_owned() };
        let (_, body) = wire.ask(&request)?;
        if body.is_empty() {
            return Ok(Self::default());
        }
        let (record, _) = Record::decode(&body)?;
        let groups = std::str::from_utf8(record.body)?.parse()?;
        Ok(Self { groups, offset: Some(record.queue_offset) })
    }

    /// Appends the next group. After an error, read the counter again.
    pub fn append(&mut self, wire: &mut Wire, topic: &str, number: u64) -> Result<()> {
        let state = state_topic(topic);
        let count = (self.groups + 1).to_string();
        let bodies = bodies(number);
        let properties = format!("KEYS\u{1}{KEY}\u{2}");
        let messages = [
            GroupEntry::plain(topic, 1, bodies[0].as_bytes(), b""),
            GroupEntry::plain(&state, -1, count.as_bytes(), properties.as_bytes()),
            GroupEntry::plain(topic, 2, bodies[1].as_bytes(), b""),
            GroupEntry::plain(topic, 2, bodies[2].as_bytes(), b""),
        ];
        let condition = Condition { topic: &state, key: KEY, expected: self.offset };
        let request = append::request("", Some(condition), &messages, 0)?;
        let reply: AppendGroupReply = success(request.code, wire.call(request)?)?.fields.read()?;
        *self = Self { groups: self.groups + 1, offset: reply.key_offset };
        Ok(())
    }
}

pub fn send_batch(wire: &mut Wire, topic: &str, number: u64) -> Result<()> {
    let mut batch = Vec::new();
    for body in bodies(number) {
        BatchEntry { flag: 0, body: body.as_bytes(), properties: b"" }.encode_into(&mut batch)?;
    }
    let header = Send { batch: true, ..Send::plain("tests", topic, 3) };
    let request = ask::send(RequestCode::SendBatchMessage, &header, batch);
    success(request.code, wire.call(request)?)?;
    Ok(())
}

/// Returns the numbers of the stored groups and those of the stored batches. Fails if one of them is incomplete.
pub fn stored(wire: &mut Wire, topic: &str) -> Result<[BTreeSet<u64>; 2]> {
    let [firsts, rests, batches] = [1, 2, 3].map(|queue_id| wire.bodies(topic, queue_id));
    let first = firsts.len();
    let rest = rests.len();
    ensure!(
        rest == 2 * first,
        "{first} groups have their first message, with {rest} other messages"
    );
    let groups = firsts.iter().zip(rests.chunks(2));
    let groups =
        groups.map(|(first, rest)| number_of(&[std::slice::from_ref(first), rest].concat()));
    Ok([groups.collect::<Result<_>>()?, batches.chunks(3).map(number_of).collect::<Result<_>>()?])
}

/// Like [`stored`], and also checks that the key has counted exactly the stored groups. Returns all numbers.
pub fn check(wire: &mut Wire, topic: &str) -> Result<BTreeSet<u64>> {
    let [groups, batches] = stored(wire, topic)?;
    let counted = Counter::read(wire, topic)?.groups;
    ensure!(counted == groups.len(), "the key has counted {counted} of {} groups", groups.len());
    Ok(&groups | &batches)
}

fn number_of(messages: &[String]) -> Result<u64> {
    let number = messages[0].split_once('/').and_then(|(number, _)| number.parse().ok());
    let number = number.with_context(|| format!("{} lacks its first part", messages[0].trim()))?;
    ensure!(messages == bodies(number), "write {number} is incomplete");
    Ok(number)
}

fn bodies(number: u64) -> [String; 3] {
    ["/0", "/1", ""].map(|part| format!("{:<BODY_BYTES$}", format!("{number}{part}")))
}

fn state_topic(topic: &str) -> String {
    format!("{topic}-state")
}
