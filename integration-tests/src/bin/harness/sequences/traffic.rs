//! The producers and the consumer groups. They work in steps on the thread of their seed, so no operation interrupts a request.

use anyhow::{Context, Result};
use integration_tests::ask;
use integration_tests::wire::success;
use protocol::body::DeliveryOutcome;
use protocol::frame::Command;
use protocol::header::offset::QueryConsumerOffsetReply;
use protocol::header::pop::{AckMessage, JoinBroadcast, PopMessage, PopMessageReply};
use protocol::header::send::{ConsumerSendMsgBack, Send, SendMessageReply};
use protocol::header::transaction::EndTransaction;
use protocol::lanes::Lanes;
use protocol::properties;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::clock;
use serde_json::json;

use crate::sequences::client::{self, Client, Message, Queue, READABLE, WRITABLE};
use crate::sequences::deliveries::Delivery;
use crate::sequences::kinds::{CANARY, Kind, Reader, Sending};
use crate::sequences::model::{self, KEYS, Path, Place, Topic, Transaction};
use crate::sequences::site::Site;
use crate::sequences::target::FAILING;
use crate::sequences::{kafka, repeats};
use crate::soak::ledger::{Stamp, Violation};

const PRODUCER_GROUP: &str = "producers";
/// The longer waits outlast most operations.
const DELAYS_MS: [i64; 4] = [300, 1500, 5000, 12_000];
const OPEN_MS: i64 = 3000;
const INVISIBLE_MS: i64 = 8000;
/// A retry blocks an ordered queue, so it is shorter.
const ORDERED_INVISIBLE_MS: i64 = 2000;
/// The level and its delay.
const RETRY: (i32, i64) = (3, 10_000);
/// A retry may come this much earlier, because timers are rounded.
const TOLERANCE_MS: i64 = 1000;
/// Groups make a dead letter of each message whose number is a multiple of this.
pub(super) const DEAD: u64 = 11;
/// The values of `sysFlag` and `commitOrRollback`.
const PREPARED: i32 = 4;
const COMMIT: i32 = 8;
const ROLLBACK: i32 = 12;

/// Sends the next message or batch of a topic, or one of each.
pub(crate) fn send(Site { client, proxies, .. }: &mut Site, topic: &mut Topic) -> Result<()> {
    if topic.kind.sending == Sending::Mixed {
        kafka::send(proxies, topic)?;
    } else if topic.kind.is_kafka() {
        return kafka::send(proxies, topic);
    }
    let &Kind { name, sending, .. } = topic.kind;
    let number = topic.count() + 1;
    let queues = client.queues(name, WRITABLE)?;
    let last = queues.len().checked_sub(1).context("the topic has no writable queue")?;
    let queue =
        &queues[if sending == Sending::Ordered { last } else { number as usize % queues.len() }];
    let is_transaction = sending == Sending::Transactional;
    let delay_ms =
        if sending == Sending::Delayed { DELAYS_MS[number as usize % DELAYS_MS.len()] } else { 0 };
    let now_ms = clock::now_ms();
    let rolled_back = is_transaction && number.is_multiple_of(5);
    let stamp = Stamp { number, due_ms: now_ms + delay_ms, rolled_back };
    let has_window = topic.kind.has_window();
    let id =
        if has_window { repeats::id(number) } else { format!("{:032X}", rand::random::<u128>()) };
    let key = (number % KEYS).to_string();
    let message_group = (number % topic.kind.message_groups()).to_string();
    let due = stamp.due_ms.to_string();
    let own: &[(&str, &str)] = match sending {
        Sending::Spread(properties) => properties,
        Sending::Mixed => &[],
        Sending::Ordered => &[("__SHARDINGKEY", message_group.as_str())],
        Sending::Keyed => &[("KEYS", key.as_str())],
        Sending::Delayed => &[("TIMER_DELIVER_MS", due.as_str())],
        Sending::Transactional => &[("TRAN_MSG", "true"), ("PGROUP", PRODUCER_GROUP)],
    };
    let properties = [own, &[("UNIQ_KEY", id.as_str())]].concat();
    let sys_flag = if is_transaction { PREPARED } else { 0 };
    let request = message(name, queue, number, &properties, sys_flag)?;
    topic.send(stamp);
    let reply = success(request.code, client.call(queue.address, request)?);
    let reply: SendMessageReply =
        reply.with_context(|| format!("message {number}"))?.fields.read()?;
    topic.acknowledge(stamp);
    if has_window {
        topic.receipts.insert(number, reply.queue_offset);
    }
    if topic.kind.has_retention() {
        let broker = queue.broker.clone();
        topic.locate(number, Place { broker, queue_id: queue.id, offset: reply.queue_offset })?;
    }
    if is_transaction {
        // An offset id ends with the position in the log.
        let log_offset = i64::from_str_radix(&reply.msg_id[reply.msg_id.len() - 16..], 16)?;
        let broker = queue.broker.clone();
        let queue_offset = reply.queue_offset;
        let end_ms = now_ms + OPEN_MS;
        topic.open_transactions.push(Transaction {
            stamp,
            end_ms,
            broker,
            id,
            queue_offset,
            log_offset,
        });
        topic.paths.iter_mut().for_each(|path| path.waiting.extend([(number, end_ms)]));
    }
    Ok(())
}

/// The request that sends the message with this number.
pub(crate) fn message(
    topic: &str,
    queue: &Queue,
    number: u64,
    properties: &[(&str, &str)],
    sys_flag: i32,
) -> Result<Command<'static>> {
    let properties = properties::encode(properties.iter().copied());
    let header = Send {
        properties: Some(str::from_utf8(&properties)?),
        born_timestamp: clock::now_ms(),
        sys_flag,
        ..Send::plain(PRODUCER_GROUP, topic, queue.id)
    };
    let body = json!({"number": number, "key": "one", "isEven": number.is_multiple_of(2)});
    Ok(ask::send(RequestCode::SendMessageV2, &header, body.to_string().into_bytes()))
}

/// Ends the transactions that should be ended by a time.
pub(crate) fn end_transactions(site: &mut Site, topic: &mut Topic, time_ms: i64) -> Result<()> {
    kafka::flush(&mut site.proxies, topic, time_ms)?;
    while let Some(open) = topic.open_transactions.first().filter(|it| it.end_ms <= time_ms) {
        let header = EndTransaction {
            topic: Some(topic.kind.name.to_owned()),
            producer_group: PRODUCER_GROUP.to_owned(),
            tran_state_table_offset: open.queue_offset,
            commit_log_offset: open.log_offset,
            commit_or_rollback: if open.stamp.rolled_back { ROLLBACK } else { COMMIT },
            from_transaction_check: Some(false),
            msg_id: open.id.clone(),
            transaction_id: Some(open.id.clone()),
        };
        let reply = site.client.call(site.master(&open.broker)?, ask::request(&header))?;
        let number = topic.open_transactions.remove(0).stamp.number;
        for path in &mut topic.paths {
            path.waiting.remove(&number);
        }
        success(RequestCode::EndTransaction.to_wire(), reply)
            .with_context(|| format!("transaction {number}"))?;
    }
    Ok(())
}

/// One step of a consumer group. A broken promise is an error of the type `Violation`.
pub(crate) struct Consumer<'a> {
    pub(crate) client: &'a mut Client,
    pub(crate) kind: &'static Kind,
    pub(crate) stamps: &'a [Stamp],
    pub(crate) path: &'a mut Path,
}

impl Consumer<'_> {
    /// Processes all messages that the group can get now. A queue that fails does not stop the others.
    pub(crate) fn consume(&mut self) -> Vec<anyhow::Error> {
        let mut topics = vec![self.kind.name.to_owned()];
        if self.path.reader == (Reader::Pull { fails: true }) {
            topics.push(format!("%RETRY%{}", self.path.name));
        }
        let mut errors = Vec::new();
        for topic in topics {
            let queues = self.client.queues(&topic, READABLE);
            for queue in queues.map_err(|error| errors.push(error)).unwrap_or_default() {
                let outcome = match self.path.reader {
                    Reader::Pull { fails } => self.pull(&topic, &queue, fails),
                    Reader::Pop if queue.id == 0 => self.pop(&queue),
                    _ => Ok(()),
                };
                let Queue { broker, id, .. } = queue;
                errors.extend(outcome.with_context(|| format!("{topic} on {broker}/{id}")).err());
            }
        }
        errors
    }

    fn pull(&mut self, topic: &str, queue: &Queue, fails: bool) -> Result<()> {
        let consumed = (self.path.name.to_owned(), topic.to_owned(), queue.id);
        let reply = self.client.call(queue.address, ask::request(&ask::query_offset(&consumed)))?;
        let committed = if reply.code == ReplyCode::QueryNotFound.to_wire() {
            0
        } else {
            let reply = success(RequestCode::QueryConsumerOffset.to_wire(), reply)?;
            reply.fields.read::<QueryConsumerOffsetReply>()?.offset
        };
        let (messages, next) = self.client.pull(self.path.name, topic, queue, committed)?;
        for message in &messages {
            let number = message.body.number;
            let retry_ms = clock::now_ms() + RETRY.1;
            if fails && self.is_first_failure(number) && self.send_back(queue, message, RETRY.0) {
                self.wait_for_retry(number, retry_ms);
            } else {
                self.accept(message)?;
                if fails {
                    self.make_dead_letter(queue, message);
                }
            }
        }
        if next != committed || committed == 0 {
            let outcome = self.client.ask(queue.address, &ask::update_offset(&consumed, next));
            if outcome.is_err() {
                self.path.repeatable.extend(messages.iter().map(|it| it.body.number));
            }
            outcome?;
        }
        Ok(())
    }

    /// Pops from all queues on the broker of `queue`, until it has no message.
    fn pop(&mut self, queue: &Queue) -> Result<()> {
        self.join(queue)?;
        loop {
            // The canary asks first, so its lane never falls back to the main one.
            let has_canary_found = self.kind.lane().is_some() && self.pop_one(queue, CANARY)?;
            if !self.pop_one(queue, self.path.client)? && !has_canary_found {
                return Ok(());
            }
        }
    }

    /// Announces an instance to a broker group once. Its pops do not name its age, as after a
    /// reconnection, so it misses messages if the broker group loses its position.
    fn join(&mut self, queue: &Queue) -> Result<()> {
        if self.kind.broadcasts() && !self.path.joined.contains(&queue.broker) {
            let header = JoinBroadcast {
                consumer_group: self.path.name.to_owned(),
                topic: self.kind.name.to_owned(),
                client_id: self.path.client.to_owned(),
                client_age_ms: clock::now_ms() - self.path.connected_ms,
            };
            self.client.ask(queue.address, &header)?;
            self.path.joined.insert(queue.broker.clone());
        }
        Ok(())
    }

    /// Returns whether the client has got a message.
    fn pop_one(&mut self, queue: &Queue, client: &'static str) -> Result<bool> {
        let is_ordered = self.kind.sending == Sending::Ordered;
        let header = PopMessage {
            // An ordered retry also repeats the later messages of its batch.
            max_msg_nums: 1,
            invisible_time: if is_ordered { ORDERED_INVISIBLE_MS } else { INVISIBLE_MS },
            born_time: clock::now_ms(),
            order: Some(is_ordered),
            client_id: Some(client.to_owned()),
            ..PopMessage::plain(self.path.name, self.kind.name)
        };
        let reply = self.client.call(queue.address, ask::request(&header))?;
        let during_ms = header.born_time..=clock::now_ms();
        let empty = [ReplyCode::PullNotFound, ReplyCode::PollingTimeout].map(ReplyCode::to_wire);
        if empty.contains(&reply.code) {
            return Ok(false);
        }
        let reply = success(RequestCode::PopMessage.to_wire(), reply)?;
        let Some(message) = client::messages(&reply.body)?.pop() else { return Ok(false) };
        self.check_lane(&message, client)?;

        let number = message.body.number;
        let mut outcome = Ok(None);
        if self.is_first_failure(number) {
            self.wait_for_retry(number, header.born_time + header.invisible_time);
        } else {
            self.accept(&message)?;
            let is_dead = self.make_dead_letter(queue, &message);
            let end = if is_dead { DeliveryOutcome::Dead } else { DeliveryOutcome::Acknowledged };
            let pop = reply.fields.read::<PopMessageReply>()?;
            outcome = self.acknowledge(queue, &pop, message).map(|()| Some(end));
        }
        if self.kind.records_deliveries() {
            let outcome = outcome.as_ref().ok().copied().flatten();
            self.path.received.push(Delivery { number, during_ms, outcome, is_checked: false });
        }
        outcome.map(|_| true)
    }

    fn check_lane(&self, message: &Message, client: &'static str) -> Result<()> {
        let Some(lane) = self.kind.lane() else { return Ok(()) };
        let lanes = Lanes::new(vec![lane]).map_err(anyhow::Error::msg)?;
        if lanes.of_message(&message.properties, message.offset) != lanes.of_consumer(client, "") {
            return Err(Violation::OtherLane { number: message.body.number, client }.into());
        }
        Ok(())
    }

    fn acknowledge(
        &mut self,
        queue: &Queue,
        pop: &PopMessageReply,
        message: Message,
    ) -> Result<()> {
        let Message { queue_id, offset, .. } = message;
        let PopMessageReply { pop_time, invisible_time, revive_qid, .. } = pop;
        let broker = &queue.broker;
        let handle = || {
            format!(
                "{offset} {pop_time} {invisible_time} {revive_qid} 0 {broker} {queue_id} {offset}"
            )
        };
        let group = self.path.name;
        let topic = self.kind.name;
        let extra_info = message.handle.unwrap_or_else(handle);
        // The fifth field says from which topic the broker has taken the message.
        let topic = match extra_info.split(' ').nth(4) {
            Some("1") => format!("%RETRY%{group}_{topic}"),
            Some("2") => format!("%RETRY%{group}+{topic}"),
            _ => topic.to_owned(),
        };
        let header = AckMessage {
            consumer_group: group.to_owned(),
            topic,
            queue_id,
            extra_info,
            offset,
            lite_topic: None,
        };
        let outcome = self.client.ask(queue.address, &header);
        self.path.repeatable.extend(outcome.is_err().then_some(message.body.number));
        outcome.map(drop)
    }

    fn is_first_failure(&mut self, number: u64) -> bool {
        number.is_multiple_of(FAILING) && self.path.failed.insert(number)
    }

    fn wait_for_retry(&mut self, number: u64, retry_ms: i64) {
        self.path.waiting.insert(number, retry_ms - TOLERANCE_MS);
    }

    fn accept(&mut self, message: &Message) -> Result<()> {
        let stamp = model::stamp(self.stamps, message.body.number);
        stamp
            .and_then(|stamp| self.path.arrive(stamp, clock::now_ms()))
            .with_context(|| format!("queue {}, offset {}", message.queue_id, message.offset))
    }

    /// Returns whether the message is one of those that become dead letters, and the broker has taken it.
    fn make_dead_letter(&mut self, queue: &Queue, message: &Message) -> bool {
        let number = message.body.number;
        let is_dead = number.is_multiple_of(DEAD) && self.send_back(queue, message, -1);
        self.path.dead.extend(is_dead.then_some(number));
        is_dead
    }

    /// Returns whether the broker has taken the message. The level -1 makes a dead letter.
    fn send_back(&mut self, queue: &Queue, message: &Message, delay_level: i32) -> bool {
        let header = ConsumerSendMsgBack {
            revive_qid: None,
            delivery_attempts: None,
            offset: message.log_offset,
            group: self.path.name.to_owned(),
            delay_level,
            origin_msg_id: message.id.clone(),
            origin_topic: Some(self.kind.name.to_owned()),
            unit_mode: false,
            max_reconsume_times: Some(16),
        };
        self.client.ask(queue.address, &header).is_ok()
    }
}
