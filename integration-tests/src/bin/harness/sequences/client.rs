//! A remoting client of one site. It reads the route for every step, and never repeats a request.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::SocketAddr;

use anyhow::{Context, Result};
use integration_tests::ask;
use integration_tests::wire::{Wire, success};
use protocol::body::TopicRouteData;
use protocol::frame::{Command, Encoding};
use protocol::header::pull::{PullMessage, PullMessageReply};
use protocol::header::route::GetRouteInfo;
use protocol::record::Record;
use protocol::reply::ReplyCode;
use protocol::request::Request;
use protocol::{json, properties};
use serde::Deserialize;

pub(crate) const READABLE: i32 = 4;
pub(crate) const WRITABLE: i32 = 2;
/// Brokers know this group, and plans do not count it as a consumer.
pub(crate) const READER_GROUP: &str = "TOOLS_CONSUMER";
/// FerroMQ's own request codes do not fit into a binary header.
const OWN_CODES_MIN: i32 = 300_000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Queue {
    pub(crate) broker: String,
    pub(crate) address: SocketAddr,
    pub(crate) id: i32,
}

/// The body of a message, or of a result of a flow.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Body {
    pub(crate) number: u64,
    /// The messages of a window.
    pub(crate) numbers: Vec<u64>,
    /// The message that a stateful flow has processed before this one, or 0.
    pub(crate) previous: Option<u64>,
}

#[derive(Debug, Clone)]
pub(crate) struct Message {
    pub(crate) body: Body,
    pub(crate) queue_id: i32,
    pub(crate) offset: i64,
    pub(crate) log_offset: i64,
    pub(crate) stored_ms: i64,
    pub(crate) properties: Vec<u8>,
    pub(crate) id: Option<String>,
    pub(crate) handle: Option<String>,
}

#[derive(Debug)]
pub(crate) struct Client {
    nameserver: SocketAddr,
    wires: BTreeMap<SocketAddr, Wire>,
}

impl Client {
    pub(crate) fn new(nameserver: SocketAddr) -> Self {
        Self { nameserver, wires: BTreeMap::new() }
    }

    /// Call this after a server has stopped, so that the next request does not fail.
    pub(crate) fn disconnect(&mut self) {
        self.wires.clear();
    }

    pub(crate) fn call(
        &mut self,
        to: SocketAddr,
        request: Command<'_>,
    ) -> Result<Command<'static>> {
        let wire = match self.wires.entry(to) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(Wire::connect(to)?),
        };
        wire.encoding =
            if request.code < OWN_CODES_MIN { Encoding::Binary } else { Encoding::Json };
        wire.call(request).inspect_err(|_| drop(self.wires.remove(&to)))
    }

    pub(crate) fn ask<R: Request>(
        &mut self,
        to: SocketAddr,
        header: &R,
    ) -> Result<Command<'static>> {
        Ok(success(R::CODE.to_wire(), self.call(to, ask::request(header))?)?)
    }

    /// The queues with a permission, in the order in which producers count them. A topic without a route has none.
    pub(crate) fn queues(&mut self, topic: &str, permission: i32) -> Result<Vec<Queue>> {
        let header =
            GetRouteInfo { topic: topic.to_owned(), accept_standard_json_only: Some(true) };
        let reply = self.call(self.nameserver, ask::request(&header))?;
        if reply.code == ReplyCode::TopicNotExist.to_wire() {
            return Ok(Vec::new());
        }
        let mut route: TopicRouteData = json::read(&success(0, reply)?.body)?;
        route.queue_datas.sort_by(|a, b| a.broker_name.cmp(&b.broker_name));
        let mut places = Vec::new();
        for data in route.queue_datas.iter().filter(|it| it.perm & permission != 0) {
            let count =
                if permission == READABLE { data.read_queue_nums } else { data.write_queue_nums };
            places.extend((0..count).map(|id| (id, &data.broker_name)));
        }
        if let Some(mappings) =
            route.topic_queue_mapping_by_broker.as_ref().filter(|it| !it.is_empty())
        {
            let mut mappings = Vec::from_iter(mappings);
            mappings.sort_by_key(|(_, mapping)| mapping.epoch);
            let leaders = mappings.iter().flat_map(|(broker, mapping)| {
                mapping.curr_id_map.keys().map(move |id| (*id, *broker))
            });
            places = BTreeMap::from_iter(leaders).into_iter().collect();
        }
        let queue = |(id, broker): (i32, &String)| -> Result<Queue> {
            let data = route.broker_datas.iter().find(|it| it.broker_name == *broker);
            let master = data.and_then(|it| it.broker_addrs.get(&0));
            let address = master.with_context(|| format!("{broker} has no master"))?.parse()?;
            Ok(Queue { broker: broker.clone(), address, id })
        };
        places.into_iter().map(queue).collect()
    }

    /// The messages from an offset to the end of a queue, and the offset after them.
    pub(crate) fn pull(
        &mut self,
        group: &str,
        topic: &str,
        queue: &Queue,
        mut offset: i64,
    ) -> Result<(Vec<Message>, i64)> {
        use ReplyCode::{PullNotFound, PullOffsetMoved, PullRetryImmediately};

        let mut found = Vec::new();
        loop {
            let pull = PullMessage::everything(group, topic, queue.id, offset, 1000);
            let mut reply = self.call(queue.address, ask::request(&pull))?;
            let without_messages = [PullNotFound, PullOffsetMoved, PullRetryImmediately];
            if !without_messages.map(ReplyCode::to_wire).contains(&reply.code) {
                reply = success(PullMessage::CODE.to_wire(), reply)?;
                found.extend(messages(&reply.body)?);
            }
            let next = reply.fields.read::<PullMessageReply>()?.next_begin_offset;
            if next <= offset || reply.code == PullNotFound.to_wire() {
                return Ok((found, next));
            }
            offset = next;
        }
    }

    /// All messages that a new consumer can read.
    pub(crate) fn read(&mut self, topic: &str) -> Result<Vec<Body>> {
        let mut bodies = Vec::new();
        for queue in self.queues(topic, READABLE)? {
            let pulled = self.pull(READER_GROUP, topic, &queue, 0);
            let (messages, _) =
                pulled.with_context(|| format!("cannot read {topic} in {queue:?}"))?;
            bodies.extend(messages.into_iter().map(|it| it.body));
        }
        Ok(bodies)
    }

    /// The sorted numbers in these messages.
    pub(crate) fn numbers(&mut self, topic: &str) -> Result<Vec<u64>> {
        Ok(numbers(&self.read(topic)?))
    }
}

pub(crate) fn numbers(bodies: &[Body]) -> Vec<u64> {
    let all = bodies.iter().flat_map(|it| it.numbers.iter().chain([&it.number]));
    let mut numbers: Vec<_> = all.copied().filter(|number| *number > 0).collect();
    numbers.sort_unstable();
    numbers
}

pub(crate) fn messages(mut records: &[u8]) -> Result<Vec<Message>> {
    let mut messages = Vec::new();
    while !records.is_empty() {
        let (record, size) = Record::decode(records)?;
        let property = |name| properties::get_str(record.properties, name).map(str::to_owned);
        messages.push(Message {
            body: serde_json::from_slice(record.body).context("a body is damaged")?,
            queue_id: record.queue_id,
            offset: record.queue_offset,
            log_offset: record.physical_offset,
            stored_ms: record.store_timestamp,
            properties: record.properties.to_vec(),
            id: property("UNIQ_KEY"),
            handle: property("POP_CK"),
        });
        records = &records[size..];
    }
    Ok(messages)
}
