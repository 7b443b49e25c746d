//! Topics, messages and offsets of a site, through plain requests to its masters.
//!
//! A `queue` is the position in the list that producers use: the queues of `broker-a`, then those of `broker-b`.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use anyhow::{Context as _, Result, ensure};
use integration_tests::ask;
use integration_tests::cluster::{PATIENCE, until_ok};
use integration_tests::wire::{Refused, Wire, success};
use protocol::body::{ClusterInfo, TopicRouteData};
use protocol::header::offset::{GetMaxOffset, GetMinOffset, QueryConsumerOffset};
use protocol::header::pull::{PullMessage, PullMessageReply};
use protocol::header::route::GetRouteInfo;
use protocol::header::send::{ConsumerSendMsgBack, RecallMessage, Send, SendMessageReply};
use protocol::header::topic::CreateTopic;
use protocol::json;
use protocol::record::Record;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::clock;

use super::Site;

/// A group that every RocketMQ broker has and that mirrors leave out.
const READER: &str = "TOOLS_CONSUMER";

/// A message to send.
#[derive(Debug, Clone, Default)]
pub(crate) struct Outgoing {
    pub(crate) body: Vec<u8>,
    pub(crate) properties: BTreeMap<String, String>,
    pub(crate) flag: i32,
    pub(crate) sys_flag: i32,
    pub(crate) born_ms: i64,
    pub(crate) retries: i32,
}

impl Outgoing {
    /// A message with a new `UNIQ_KEY`, as an official client sends it.
    pub(crate) fn new(body: impl Into<Vec<u8>>) -> Self {
        let message = Self { body: body.into(), born_ms: clock::now_ms(), ..Self::default() };
        message.with("UNIQ_KEY", format!("{:032X}", rand::random::<u128>()))
    }

    pub(crate) fn with(mut self, property: &str, value: impl ToString) -> Self {
        self.properties.insert(property.to_owned(), value.to_string());
        self
    }
}

/// A message in a queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Stored {
    pub(crate) offset: i64,
    pub(crate) physical_offset: i64,
    pub(crate) body: Vec<u8>,
    pub(crate) properties: BTreeMap<String, String>,
    pub(crate) flag: i32,
    pub(crate) sys_flag: i32,
    pub(crate) born_ms: i64,
    pub(crate) born_host: SocketAddr,
    pub(crate) stored_ms: i64,
    pub(crate) retries: i32,
}

impl Stored {
    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    pub(crate) fn property(&self, name: &str) -> Option<&str> {
        self.properties.get(name).map(String::as_str)
    }

    fn of(record: &Record<'_>) -> Self {
        let text = String::from_utf8_lossy(record.properties);
        let pairs = text.split('\u{2}').filter_map(|pair| pair.split_once('\u{1}'));
        Self {
            offset: record.queue_offset,
            physical_offset: record.physical_offset,
            body: record.body.to_vec(),
            properties: pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            flag: record.flag,
            sys_flag: record.sys_flag,
            born_ms: record.born_timestamp,
            born_host: record.born_host,
            stored_ms: record.store_timestamp,
            retries: record.reconsume_times,
        }
    }
}

/// The bodies in each queue.
pub(crate) fn texts(queues: &[Vec<Stored>]) -> Vec<Vec<String>> {
    queues.iter().map(|queue| queue.iter().map(Stored::text).collect()).collect()
}

impl Site {
    /// A connection that the site's user signs.
    pub(crate) fn wire(&self, address: SocketAddr) -> Result<Wire> {
        Ok(Wire::connect(address)?.signing_as(self.user.clone()))
    }

    /// Connections to all masters, in the order of their names.
    pub(crate) fn masters(&self) -> Vec<Wire> {
        let masters = until_ok("the masters", || {
            let mut nameserver = self.wire(self.nameserver)?;
            let info = nameserver.ask_plain(RequestCode::GetBrokerClusterInfo, Vec::new())?;
            let groups = json::read::<ClusterInfo>(&info)?.broker_addr_table.into_values();
            groups
                .map(|it| self.wire(it.broker_addrs.get(&0).context("no master")?.parse()?))
                .collect()
        });
        masters.unwrap()
    }

    /// The master and the id of each queue. A topic that does not exist has no queues.
    pub(crate) fn queues(&self, topic: &str) -> Vec<(SocketAddr, i32)> {
        until_ok("a route", || self.route(topic)).unwrap()
    }

    /// Makes requests to the master of a queue, which get the queue's id. They are repeated after an error.
    #[track_caller]
    pub(crate) fn at_queue<T>(
        &self,
        topic: &str,
        queue: usize,
        mut ask: impl FnMut(&mut Wire, i32) -> Result<T>,
    ) -> T {
        let answer =
            until_ok(&format!("a request for queue {queue} of {topic} at {}", self.name), || {
                let (master, id) = *self.route(topic)?.get(queue).context("no such queue")?;
                ask(&mut self.wire(master)?, id)
            });
        answer.unwrap()
    }

    /// Creates or changes a topic with this many queues on each broker.
    pub(crate) fn create_topic(&self, topic: &str, queues: i32) {
        self.create_topic_with(topic, queues, "");
    }

    /// Like [`Self::create_topic`], with attributes such as `+message.type=FIFO`.
    pub(crate) fn create_topic_with(&self, topic: &str, queues: i32, attributes: &str) {
        let attributes = Some(attributes.to_owned()).filter(|text| !text.is_empty());
        let request = CreateTopic { attributes, ..ask::topic(topic, queues) };
        let mut masters = self.masters();
        for master in &mut masters {
            until_ok("a topic", || master.ask(&request)).unwrap();
        }
        let routed = until_ok("the route of a new topic", || {
            ensure!(self.route(topic)?.len() == masters.len() * queues as usize, "an old route");
            Ok(())
        });
        routed.unwrap();
    }

    pub(crate) fn create_group(&self, group: &str) {
        self.masters().iter_mut().for_each(|master| ask::make_group(master, group).unwrap());
    }

    #[track_caller]
    pub(crate) fn send(&self, topic: &str, queue: usize, body: impl Into<Vec<u8>>) {
        self.send_message(topic, queue, &Outgoing::new(body));
    }

    /// Sends to a queue of the first broker that need not be among the read queues.
    #[track_caller]
    pub(crate) fn send_to_id(&self, topic: &str, id: i32, body: &str) {
        self.at_queue(topic, 0, |wire, _| send(wire, topic, id, &Outgoing::new(body)));
    }

    /// Sends one message for each body, in order.
    #[track_caller]
    pub(crate) fn send_all(
        &self,
        topic: &str,
        queue: usize,
        bodies: impl IntoIterator<Item = impl ToString>,
    ) {
        let mut bodies = bodies.into_iter().map(|it| Outgoing::new(it.to_string())).peekable();
        self.at_queue(topic, queue, |wire, id| {
            while let Some(message) = bodies.peek() {
                send(wire, topic, id, message)?;
                bodies.next();
            }
            Ok(())
        });
    }

    /// Sends a message. A delayed one has the property `DELAY` (a level) or `TIMER_DELIVER_MS`.
    #[track_caller]
    pub(crate) fn send_message(
        &self,
        topic: &str,
        queue: usize,
        message: &Outgoing,
    ) -> SendMessageReply {
        self.at_queue(topic, queue, |wire, id| send(wire, topic, id, message))
    }

    /// Recalls a delayed message that was sent to this queue.
    #[track_caller]
    pub(crate) fn recall(&self, topic: &str, queue: usize, sent: &SendMessageReply) {
        let request = RecallMessage {
            producer_group: Some("tests".to_owned()),
            topic: topic.to_owned(),
            recall_handle: sent.recall_handle.clone().expect("the send returned no handle"),
        };
        self.at_queue(topic, queue, |wire, _| wire.ask(&request));
    }

    /// Returns a message of the first broker as failed. With the level -1, it becomes a dead letter.
    #[track_caller]
    pub(crate) fn send_back(&self, group: &str, topic: &str, message: &Stored, delay_level: i32) {
        let request = ConsumerSendMsgBack {
            delivery_attempts: None,
            revive_qid: None,
            offset: message.physical_offset,
            group: group.to_owned(),
            delay_level,
            origin_msg_id: None,
            origin_topic: Some(topic.to_owned()),
            unit_mode: false,
            max_reconsume_times: Some(16),
        };
        self.at_queue(topic, 0, |wire, _| wire.ask(&request));
    }

    /// All messages in each queue.
    pub(crate) fn read(&self, topic: &str) -> Vec<Vec<Stored>> {
        let queues = 0..self.queues(topic).len();
        queues.map(|queue| self.at_queue(topic, queue, |wire, id| read(wire, topic, id))).collect()
    }

    /// The bodies in each queue.
    pub(crate) fn texts(&self, topic: &str) -> Vec<Vec<String>> {
        texts(&self.read(topic))
    }

    /// Waits until a topic has at least `count` messages, and returns those in each queue.
    #[track_caller]
    pub(crate) fn wait_for(&self, topic: &str, count: usize) -> Vec<Vec<Stored>> {
        self.wait(&format!("{count} messages in {topic}"), || {
            Some(self.read(topic)).filter(|all| all.iter().map(Vec::len).sum::<usize>() >= count)
        })
    }

    /// The offset behind the last message of a queue.
    pub(crate) fn end(&self, topic: &str, queue: usize) -> i64 {
        self.at_queue(topic, queue, |wire, queue_id| {
            let request = GetMaxOffset { topic: topic.to_owned(), queue_id, committed: true };
            Ok(wire.ask(&request)?.0.offset)
        })
    }

    /// Commits an offset of a group that exists.
    pub(crate) fn commit(&self, group: &str, topic: &str, queue: usize, offset: i64) {
        self.at_queue(topic, queue, |wire, id| {
            wire.ask(&ask::update_offset(&(group.to_owned(), topic.to_owned(), id), offset))
        });
    }

    /// The committed offset of a group. RocketMQ 4.9 answers 0 for a new group in a short queue.
    pub(crate) fn offset(&self, group: &str, topic: &str, queue: usize) -> Option<i64> {
        self.at_queue(topic, queue, |wire, id| {
            let request = ask::query_offset(&(group.to_owned(), topic.to_owned(), id));
            match wire.ask(&QueryConsumerOffset { set_zero_if_not_found: Some(false), ..request }) {
                Ok((reply, _)) => Ok(Some(reply.offset)),
                Err(error) if error.is::<Refused>() => Ok(None),
                Err(error) => Err(error),
            }
        })
    }

    /// Waits until a group's offset is at least `offset`, and checks that it is not higher.
    #[track_caller]
    pub(crate) fn wait_for_offset(&self, group: &str, topic: &str, queue: usize, offset: i64) {
        let what = format!("offset {offset} of {group} in queue {queue} of {topic}");
        let found =
            self.wait(&what, || self.offset(group, topic, queue).filter(|it| *it >= offset));
        assert_eq!(found, offset, "{what} at {}", self.name);
    }

    /// Polls a condition. A failure shows the site's mirrors.
    #[track_caller]
    pub(crate) fn wait<T>(&self, what: &str, mut check: impl FnMut() -> Option<T>) -> T {
        let started = clock::instant();
        while started.elapsed() < 2 * PATIENCE {
            if let Some(value) = check() {
                return value;
            }
            super::pause(started.elapsed());
        }
        let list =
            self.proxies.first().map(|_| super::printed(&self.run("mirror list -o json", "")));
        panic!("timed out at {}: {what}\n{}", self.name, list.unwrap_or_default());
    }

    fn route(&self, topic: &str) -> Result<Vec<(SocketAddr, i32)>> {
        let request = GetRouteInfo { topic: topic.to_owned(), accept_standard_json_only: None };
        let request = ask::request(&request);
        let code = request.code;
        let reply = self.wire(self.nameserver)?.call(request)?;
        if reply.code == ReplyCode::TopicNotExist.to_wire() {
            return Ok(Vec::new());
        }
        let reply = success(code, reply)?;
        let mut route: TopicRouteData = json::read(&reply.body)?;
        route.queue_datas.sort_by(|a, b| a.broker_name.cmp(&b.broker_name));
        let mut queues = Vec::new();
        for data in &route.queue_datas {
            let group = route.broker_datas.iter().find(|it| it.broker_name == data.broker_name);
            let master =
                group.and_then(|it| it.broker_addrs.get(&0)).context("no master")?.parse()?;
            queues.extend((0..data.read_queue_nums).map(|id| (master, id)));
        }
        Ok(queues)
    }
}

fn send(wire: &mut Wire, topic: &str, id: i32, message: &Outgoing) -> Result<SendMessageReply> {
    let pairs = message.properties.iter().map(|(name, value)| format!("{name}\u{1}{value}\u{2}"));
    let properties: String = pairs.collect();
    let header = Send {
        properties: Some(&properties),
        flag: message.flag,
        sys_flag: message.sys_flag,
        born_timestamp: message.born_ms,
        reconsume_times: Some(message.retries),
        ..Send::plain("tests", topic, id)
    };
    let request = ask::send(RequestCode::SendMessageV2, &header, message.body.clone());
    Ok(success(request.code, wire.call(request)?)?.fields.read()?)
}

fn read(wire: &mut Wire, topic: &str, queue_id: i32) -> Result<Vec<Stored>> {
    let mut offset = wire.ask(&GetMinOffset { topic: topic.to_owned(), queue_id })?.0.offset.max(0);
    let mut messages = Vec::new();
    loop {
        let request = ask::request(&PullMessage::everything(READER, topic, queue_id, offset, 1000));
        let code = request.code;
        let reply = wire.call(request)?;
        if reply.code == ReplyCode::PullNotFound.to_wire() {
            return Ok(messages);
        }
        let reply = success(code, reply)?;
        let mut records = &reply.body[..];
        while !records.is_empty() {
            let (record, size) = Record::decode(records)?;
            messages.push(Stored::of(&record));
            records = &records[size..];
        }
        offset = reply.fields.read::<PullMessageReply>()?.next_begin_offset;
    }
}
