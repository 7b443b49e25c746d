//! Checks one SEND request, and encodes its messages into the batch of its connection.

use std::net::SocketAddr;

use broker_state::compaction::Condition;
use broker_state::compaction::keys::Expected;
use broker_state::config::Config;
use broker_state::error::{illegal, not_pushed};
use broker_state::metrics::traffic::MessageType;
use broker_state::topics::Topic;
use protocol::attributes::KEY_PARTITIONER;
use protocol::frame::Command;
use protocol::header::send::Send;
use protocol::kafka::placement::KEEPS_QUEUE;
use protocol::properties::{self, name as property};
use protocol::recall::RecallHandle;
use protocol::record::sys_flag;
use protocol::reply::Refusal;
use remoting::outbox::{Outbox, ReplyTo};
use store::{NewMessage, QueueRef};

use super::SendBatch;
use super::repeats::{Judged, Origin, Sent};
use crate::broker::Broker;
use crate::commit;
use crate::dedup::receipt::Receipt;
use crate::delay::recall::Recall;
use crate::discovery::tally::Producer;
use crate::produce::counters::CurrentTopic;
use crate::produce::destination::{self, Destination};
use crate::produce::message::blank_message;
use crate::produce::properties::{SendProperties, separator, without_broker_only};
use crate::produce::response::{KeyRange, Pending};
use crate::produce::{batch, checks};

/// A batch of this size is committed at once, even if the read has more requests.
const GROUP_BYTES_MAX: usize = 1 << 20;

impl SendBatch {
    /// Checks a request for the topic of `current`, and encodes its messages.
    #[expect(clippy::too_many_arguments, reason = "the parts of one request")]
    pub(super) fn add_to(
        &mut self,
        current: &mut CurrentTopic,
        config: &Config,
        broker: &Broker,
        born_host: SocketAddr,
        request: &Command<'_>,
        send: &Send<'_>,
        producer: Option<Producer<'_>>,
        out: &mut Outbox,
    ) -> Result<(), Refusal> {
        let topic = &current.topic;
        let queue_id = checks::queue_id(topic, send.queue_id, request.opaque)?;
        if send.sys_flag & sys_flag::INNER_BATCH != 0 {
            // Such a record takes as many queue offsets as a property says, and only the broker may
            // count them.
            return Err(illegal(
                "the inner batch flag is reserved for brokers; a client cannot set it".to_owned(),
            ));
        }
        checks::has_body(topic, &request.body)?;

        // A group has to fit into one log file.
        let group_bytes_max = GROUP_BYTES_MAX.min(broker.store.file_bytes() as usize / 2);
        if self.batch.bytes() + request.body.len() > group_bytes_max {
            // Commit pending sends first, so that this one fits.
            self.commit(broker, out);
        }

        checks::size(config, &topic.name, request.body.len())?;
        let is_batch = send.batch || request.code == 320;
        if topic.send_limits.is_some() {
            check_limits(broker, topic, send, queue_id, &request.body, is_batch)?;
        }

        if is_batch {
            self.add_batch(broker, config, born_host, request, send, producer, current, queue_id)?;
        } else {
            self.add_one(
                broker, config, born_host, request, send, producer, current, queue_id, out,
            )?;
        }
        if self.batch.bytes() >= group_bytes_max {
            self.commit(broker, out);
        }
        Ok(())
    }

    #[expect(clippy::too_many_arguments, reason = "the parts of one request")]
    fn add_one(
        &mut self,
        broker: &Broker,
        config: &Config,
        born_host: SocketAddr,
        request: &Command<'_>,
        send: &Send<'_>,
        producer: Option<Producer<'_>>,
        current: &mut CurrentTopic,
        queue_id: i32,
        out: &mut Outbox,
    ) -> Result<(), Refusal> {
        let props = SendProperties::of(send.properties.unwrap_or_default().as_bytes());
        let chosen = destination::queue_of(&current.topic, &props, &request.body)?;
        let queue_id = chosen.filter(|_| !keeps_queue(&current.topic, request)).unwrap_or(queue_id);
        // A message that first waits in another topic needs its queue on this broker later.
        current.topic.check_leads(queue_id)?;
        if !props.transaction {
            check_enters_queue(send)?;
        }

        let expected = props.expected.filter(|_| current.topic.is_compacted);
        if expected.is_some() {
            // A conditional message is appended alone.
            self.commit_all(broker, out)?;
        }

        if let Some(rule) = &current.topic.dedup {
            let sent = Sent { props: &props, body: &request.body };
            match self.repeats.judge(broker, &current.topic, rule, &[sent], self.batch.len())? {
                Judged::New => {}
                Judged::Unknown => return Ok(()),
                Judged::Repeated(origins) => {
                    let queue = current.topic.queue(&broker.store, queue_id)?;
                    self.add_repetition(config, request, &current.topic, sent, &origins);
                    self.repeats.push(queue, &[sent], origins);
                    return Ok(());
                }
            }
        }

        let mut added = Vec::new();
        let key_at = self.keys.len();
        match props.unique_key {
            Some(key) => self.keys.extend_from_slice(key),
            None => {
                let key = broker.unique_id();
                self.keys.extend_from_slice(key.as_bytes());
                properties::append(&mut added, property::UNIQ_KEY, key.as_bytes());
            }
        }

        let key = &self.keys[key_at..];
        let to = destination::choose(
            broker,
            config,
            request,
            send,
            &props,
            &current.topic,
            queue_id,
            key,
        )?;
        self.has_delayed |= to.is_delayed;
        let key_end = self.keys.len();
        let handle = to.recall.map(|recall| recall_handle(config, &current.topic, recall, key));
        self.keys.extend_from_slice(handle.unwrap_or_default().as_bytes());

        let parts = [&*to.properties, separator(&to.properties), &added, &self.suffix.text];
        let mut message = NewMessage {
            reconsume_times: send.reconsume_times.unwrap_or(0),
            properties: &parts,
            ..blank_message(broker, born_host, send, &request.body)
        };
        if props.transaction && (to.is_half || !sys_flag::enters_queue(send.sys_flag)) {
            message.sys_flag &= !sys_flag::TRANSACTION_MASK;
        }

        let topic = to.other.as_ref().unwrap_or(&current.topic);
        let queue = topic.queue(&broker.store, to.queue_id)?;
        let bytes_before = self.batch.bytes();
        broker.store.push(&mut self.batch, queue, &message).map_err(not_pushed)?;

        let condition = expected.map(|expected| condition(expected, props.keys, queue, &to));
        self.condition = condition.transpose().inspect_err(|_| self.batch.clear())?;
        if let Some(producer) = producer {
            self.types.add(send.topic, props.labels, producer, queue_id, request.body.len());
        }

        let kind = to.message_type(&props);
        self.flushes |= current.topic.is_configuration;
        current.add_one(to.other.as_deref(), kind, self.batch.bytes() - bytes_before);

        self.pending.push(Pending {
            to: ReplyTo::new(request),
            queue_id: to.told_queue_id,
            messages: 1,
            key: KeyRange { start: key_at, end: key_end },
            handle: KeyRange { start: key_end, end: self.keys.len() },
            wait: !props.no_wait,
            whole: false,
            repeats: false,
        });

        if self.condition.is_some() {
            self.commit(broker, out);
        }
        Ok(())
    }

    /// Adds a request that gets the receipt of its first send.
    #[cold]
    fn add_repetition(
        &mut self,
        config: &Config,
        request: &Command<'_>,
        topic: &Topic,
        sent: Sent<'_>,
        origins: &[Origin],
    ) {
        let [Origin::Earlier(receipt @ Receipt { queue_id, recall, .. })] = origins else {
            unreachable!("a single message can only repeat an earlier request");
        };
        let id = receipt.id_or(sent.id()).as_bytes();
        let handle = recall.map(|recall| recall_handle(config, topic, recall, id));

        let key = KeyRange { start: self.keys.len(), end: self.keys.len() + id.len() };
        self.keys.extend_from_slice(id);
        self.keys.extend_from_slice(handle.unwrap_or_default().as_bytes());
        self.pending.push(Pending {
            to: ReplyTo::new(request),
            queue_id: *queue_id,
            messages: 0,
            key,
            handle: KeyRange { start: key.end, end: self.keys.len() },
            wait: !sent.props.no_wait,
            whole: false,
            repeats: true,
        });
    }

    /// Encodes either all messages of a batch or none, as one record each or together as one
    /// record.
    #[expect(clippy::too_many_arguments, reason = "the parts of one request")]
    fn add_batch(
        &mut self,
        broker: &Broker,
        config: &Config,
        born_host: SocketAddr,
        request: &Command<'_>,
        send: &Send<'_>,
        producer: Option<Producer<'_>>,
        current: &mut CurrentTopic,
        queue_id: i32,
    ) -> Result<(), Refusal> {
        let topic = current.topic.as_ref();
        let outer = SendProperties::of(send.properties.unwrap_or_default().as_bytes());
        let all = batch::decode(topic, queue_id, &outer, &request.body)?;
        check_enters_queue(send)?;
        let whole = batch::stays_whole(config, topic, send, &outer, &all)?;

        let mark = self.batch.len();
        let mut sent = Vec::new();
        let mut origins = Vec::new();
        if let Some(rule) = &topic.dedup {
            sent.extend(all.iter().map(|it| Sent { props: &it.props, body: it.entry.body }));
            match self.repeats.judge(broker, &current.topic, rule, &sent, mark)? {
                Judged::New => {}
                Judged::Unknown => return Ok(()),
                Judged::Repeated(found) => origins = found,
            }
        }
        let is_new = |(index, _): &(usize, _)| {
            origins.get(*index).is_none_or(|it| matches!(it, Origin::New(_)))
        };
        let messages = all.iter().enumerate().filter(is_new);
        let count = if origins.is_empty() { all.len() } else { messages.clone().count() };
        let told_queue_id = match origins.first() {
            Some(Origin::Earlier(receipt)) => receipt.queue_id,
            _ => all[0].queue_id,
        };

        let first_queue = topic.queue(&broker.store, all[0].queue_id)?;
        let bytes_before = self.batch.bytes();
        if whole {
            let queue = topic.queue(&broker.store, queue_id)?;
            self.push_whole(broker, born_host, request, send, queue, count)?;
        } else {
            for (index, message) in messages.clone() {
                let pushed =
                    self.push_entry(broker, config, born_host, request, send, topic, message);
                if let Err(refusal) = pushed {
                    self.batch.truncate(mark);
                    return Err(batch::numbered(index, &refusal));
                }
            }
            if count > 0 {
                self.batch.make_group(mark);
            }
        }

        if let Some(producer) = producer {
            for (_, batch::Message { entry, props, queue_id, .. }) in messages {
                self.types.add(send.topic, props.labels, producer, *queue_id, entry.body.len());
            }
        }

        self.flushes |= topic.is_configuration;
        let in_order = outer.in_order || all[0].props.in_order;
        let kind = if in_order { MessageType::Fifo } else { MessageType::Normal };
        current.add(count, kind, self.batch.bytes() - bytes_before);

        let key_at = self.keys.len();
        self.keys.extend_from_slice(outer.unique_key.unwrap_or_default());
        self.pending.push(Pending {
            to: ReplyTo::new(request),
            queue_id: told_queue_id,
            messages: if whole { 1 } else { count },
            key: KeyRange { start: key_at, end: self.keys.len() },
            handle: KeyRange::default(),
            wait: !outer.no_wait,
            whole,
            repeats: !origins.is_empty(),
        });
        if !origins.is_empty() {
            self.repeats.push(first_queue, &sent, origins);
        }
        Ok(())
    }

    /// Encodes one message of a batch as if it had been sent alone. It gets none of the request's
    /// properties.
    #[expect(clippy::too_many_arguments, reason = "the parts of one request")]
    fn push_entry(
        &mut self,
        broker: &Broker,
        config: &Config,
        born_host: SocketAddr,
        request: &Command<'_>,
        send: &Send<'_>,
        topic: &Topic,
        message: &batch::Message<'_>,
    ) -> Result<(), Refusal> {
        let batch::Message { entry, text, props, queue_id } = message;
        let send = Send {
            flag: entry.flag,
            born_timestamp: props.own_born_ms().unwrap_or(send.born_timestamp),
            properties: Some(text),
            ..*send
        };

        let mut added = Vec::new();
        if props.unique_key.is_none() {
            properties::append(&mut added, property::UNIQ_KEY, broker.unique_id().as_bytes());
        }

        // Only a transactional message needs its unique key here.
        let to = destination::choose(broker, config, request, &send, props, topic, *queue_id, b"")?;
        let parts = [&*to.properties, separator(&to.properties), &added, &self.suffix.text];
        let new = NewMessage {
            reconsume_times: send.reconsume_times.unwrap_or(0),
            properties: &parts,
            ..blank_message(broker, born_host, &send, entry.body)
        };
        let queue = topic.queue(&broker.store, to.queue_id)?;
        broker.store.push(&mut self.batch, queue, &new).map_err(not_pushed)
    }

    /// Encodes the batch as it arrived, as one record that takes an offset for each of its
    /// messages.
    fn push_whole(
        &mut self,
        broker: &Broker,
        born_host: SocketAddr,
        request: &Command<'_>,
        send: &Send<'_>,
        queue: QueueRef,
        messages: usize,
    ) -> Result<(), Refusal> {
        let mut properties = without_broker_only(send.properties.unwrap_or_default().as_bytes());
        properties::set(&mut properties, property::INNER_NUM, messages.to_string().as_bytes());
        let blank = store::INNER_BASE_BLANK.as_bytes();
        properties::set(&mut properties, property::INNER_BASE, blank);
        let cluster = broker.config.load().cluster.clone();
        properties::set(&mut properties, property::CLUSTER, cluster.as_bytes());

        let parts = [properties.as_slice()];
        let message = NewMessage {
            sys_flag: send.sys_flag | sys_flag::NEED_UNWRAP | sys_flag::INNER_BATCH,
            properties: &parts,
            ..blank_message(broker, born_host, send, &request.body)
        };
        broker.store.push(&mut self.batch, queue, &message).map_err(not_pushed)
    }
}

/// See [`KEEPS_QUEUE`].
fn keeps_queue(topic: &Topic, request: &Command<'_>) -> bool {
    topic.is_compacted
        && request.fields.get(KEEPS_QUEUE).is_some()
        && topic.config.attributes.contains_key(KEY_PARTITIONER)
}

/// Refuses the flags with which a message would be stored, but never delivered.
fn check_enters_queue(send: &Send<'_>) -> Result<(), Refusal> {
    if sys_flag::enters_queue(send.sys_flag) {
        return Ok(());
    }
    let remark =
        "the system flag marks a transaction, which must be a single message with TRAN_MSG=true";
    Err(illegal(remark.to_owned()))
}

/// The condition that a message of a compacted topic sets for its key.
fn condition(
    expected: &[u8],
    key: &[u8],
    queue: QueueRef,
    to: &Destination<'_>,
) -> Result<Condition, Refusal> {
    if to.other.is_some() {
        let remark = "a delayed or transactional message cannot have EXPECTED_KEY_OFFSET";
        return Err(illegal(remark.to_owned()));
    }
    let text = String::from_utf8_lossy(expected);
    let Some(expected) = Expected::parse(&text) else {
        let remark = format!("EXPECTED_KEY_OFFSET must be an offset or `none`, not `{text}`");
        return Err(illegal(remark));
    };
    Ok(Condition { queue, key: key.to_vec(), expected })
}

/// Applies the conditions that a topic sets for itself.
#[cold]
fn check_limits(
    broker: &Broker,
    topic: &Topic,
    send: &Send<'_>,
    queue_id: i32,
    body: &[u8],
    is_batch: bool,
) -> Result<(), Refusal> {
    match checks::size_in_topic(topic, body.len()) {
        // Clients and proxies form batches by themselves, so the limit is for each message.
        Err(_) if is_batch => {
            let outer = SendProperties::of(send.properties.unwrap_or_default().as_bytes());
            for (index, message) in batch::decode(topic, queue_id, &outer, body)?.iter().enumerate()
            {
                let checked = checks::size_in_topic(topic, message.entry.body.len());
                checked.map_err(|refusal| batch::numbered(index, &refusal))?;
            }
        }
        checked => checked?,
    }
    commit::has_copies(broker, topic)
}

/// The handle with which the producer can recall a delayed message.
fn recall_handle(config: &Config, topic: &Topic, recall: Recall, key: &[u8]) -> String {
    let handle = RecallHandle {
        topic: (&*topic.name).into(),
        broker: config.name.as_str().into(),
        due_ms: recall.due_ms,
        id: String::from_utf8_lossy(key),
        send: Some(recall.send_number),
    };
    handle.encode()
}
