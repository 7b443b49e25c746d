//! Encodes the batch of a Kafka producer in the form that its topic stores, and counts it.

use std::net::{IpAddr, SocketAddr};
use std::ops::Range;

use broker_state::config::Config;
use broker_state::error::{illegal, not_pushed};
use broker_state::metrics::traffic::{MessageType, Uncounted};
use broker_state::topics::Topic;
use protocol::append::{GROUP_BYTES_MAX, GroupEntry};
use protocol::attributes::MESSAGE_TYPE;
use protocol::body::catalog::ProducerKind;
use protocol::copies::CopyEntry;
use protocol::kafka::batch;
use protocol::kafka::stored_batch::{self, Head};
use protocol::reply::Refusal;
use remoting::clock;
use store::{Access, Batch, NewMessage};

use crate::broker::Broker;
use crate::discovery;
use crate::discovery::tally::{Pending, Producer};
use crate::produce::copy;
use crate::produce::counters::count;
use crate::produce::properties::SendProperties;
use crate::produce::unique_keys::UniqueKeys;

/// A batch that a proxy has validated.
#[derive(Debug, Clone, Copy)]
pub struct Source<'a> {
    /// The body of a stored batch.
    pub body: &'a [u8],
    pub born_host: SocketAddr,
    /// Whether the catalogue needs the records, because some have a tag or an event type.
    pub has_labels: bool,
}

/// A batch that is ready for its topic.
#[derive(Debug)]
pub struct Form<'a> {
    source: Source<'a>,
    pub head: Head,
    /// The batch is one record of the log. Otherwise each of its records is a message.
    pub is_whole: bool,
    is_ordered: bool,
    /// Empty for a whole batch without labels.
    messages: Vec<Message>,
    bytes: Vec<u8>,
}

/// An opened record, with ranges of `Form::bytes`.
#[derive(Debug)]
struct Message {
    body: Range<usize>,
    properties: Range<usize>,
    sys_flag: i32,
    born_ms: i64,
}

impl<'a> Form<'a> {
    /// Returns `None` if the batch must be opened, and is too costly for [`Access::Cached`].
    pub fn of(topic: &Topic, source: Source<'a>, access: Access) -> Result<Option<Self>, Refusal> {
        let head = Head::of(source.body).ok_or_else(|| malformed(batch::Error::Malformed))?;
        let is_whole = topic.config.stores_kafka_batches();
        let kind = topic.config.attributes.get(MESSAGE_TYPE);
        let is_ordered = kind.is_some_and(|kind| kind == "FIFO");
        let mut form =
            Self { source, head, is_whole, is_ordered, messages: Vec::new(), bytes: Vec::new() };
        if is_whole && !source.has_labels {
            return Ok(Some(form));
        }
        if access == Access::Cached && stored_batch::is_costly(source.body) {
            return Ok(None);
        }

        form.open().map_err(malformed)?;
        Ok(Some(form))
    }

    fn open(&mut self) -> Result<(), batch::Error> {
        let Self { source, head, is_ordered, messages, bytes, .. } = self;
        messages.reserve(head.count as usize);
        stored_batch::each_message(source.body, head, *is_ordered, |message| {
            if messages.is_empty() {
                bytes.reserve(message.plain_bytes);
            }
            let mut put = |part: &[u8]| {
                bytes.extend_from_slice(part);
                bytes.len() - part.len()..bytes.len()
            };
            messages.push(Message {
                body: put(message.body),
                properties: put(message.properties),
                sys_flag: message.sys_flag,
                born_ms: message.born_ms,
            });
            batch::Error::check_size(
                "bytes of the decompressed batch",
                bytes.len(),
                GROUP_BYTES_MAX,
            )
        })
    }

    /// The size of the opened records.
    pub fn opened_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Adds the batch to an append. A whole batch gets `flag`. The caller has checked the topic and
    /// the queue, makes the records an atomic group, and truncates the append after an error.
    pub fn push(
        &self,
        broker: &Broker,
        config: &Config,
        batch: &mut Batch,
        topic: &Topic,
        queue_id: i32,
        flag: i32,
    ) -> Result<(), Refusal> {
        if !self.is_whole {
            return self.push_messages(broker, config, batch, topic, queue_id);
        }

        let Source { body, born_host, .. } = self.source;
        let properties = stored_batch::properties(self.head.count);
        let born_ms = Some(stored_batch::born_ms(&self.head)).filter(|born_ms| *born_ms != 0);
        let message = NewMessage {
            flag,
            sys_flag: stored_batch::sys_flag(self.is_ordered),
            born_host,
            properties: &[properties.as_ref()],
            ..NewMessage::plain(broker.store_host, born_ms.unwrap_or_else(clock::now_ms), body)
        };
        let queue = topic.queue(&broker.store, queue_id)?;
        broker.store.push(batch, queue, &message).map_err(not_pushed)
    }

    fn push_messages(
        &self,
        broker: &Broker,
        config: &Config,
        batch: &mut Batch,
        topic: &Topic,
        queue_id: i32,
    ) -> Result<(), Refusal> {
        let born_host = self.source.born_host;
        let defaults = copy::Defaults { born_ms: clock::now_ms(), born_host, opaque: 0 };
        let mut keys = UniqueKeys::new(self.messages.len());
        let mut run = copy::Run { topic, unique_keys: &mut keys, last_queue: None };

        for message in &self.messages {
            let properties = self.properties_of(message);
            let body = &self.bytes[message.body.clone()];
            let plain = GroupEntry::plain(&topic.name, queue_id, body, properties);
            let entry = CopyEntry::from(GroupEntry { sys_flag: message.sys_flag, ..plain });
            let entry = CopyEntry { born_ms: message.born_ms, ..entry };

            let props = SendProperties::of(properties);
            let added = copy::push(broker, config, batch, &mut run, &entry, &props, defaults)?;
            copy::is_in_named_queue(topic, queue_id, added.queue_id)?;
        }
        Ok(())
    }

    fn properties_of(&self, message: &Message) -> &[u8] {
        &self.bytes[message.properties.clone()]
    }
}

fn malformed(error: batch::Error) -> Refusal {
    illegal(format!("cannot read the record batch: {error}"))
}

/// Counts the records of appended batches for the metrics and for the catalogue.
#[derive(Debug)]
pub struct Counts<'a> {
    broker: &'a Broker,
    producer: Producer<'a>,
    /// `None` if discovery is off.
    types: Option<Pending>,
}

impl<'a> Counts<'a> {
    /// `user` is the sender of the request, unless that is a server of the cluster.
    pub fn new(broker: &'a Broker, peer: IpAddr, user: Option<&'a str>) -> Self {
        let producer = match user {
            Some(user) => Producer(ProducerKind::User, user.as_bytes()),
            None => Producer(ProducerKind::Address, b""),
        };
        Self { broker, producer, types: broker.config.load().discovery.then(|| Pending::new(peer)) }
    }

    /// `bytes` is the size of the batch in the log.
    pub fn add(&mut self, topic: &Topic, queue_id: i32, form: &Form<'_>, bytes: usize) {
        let messages = form.head.count as u64;
        let kind = if form.is_ordered { MessageType::Fifo } else { MessageType::Normal };
        let mut uncounted = Uncounted::default();
        uncounted.add(&topic.traffic, kind, messages, bytes as u64);
        uncounted.count(&topic.traffic);
        count(topic, messages, messages, bytes as u64);
        self.broker.stats.flow.put(messages as usize, bytes);
        self.broker.stats.flow.sent.add(messages);

        let types = self.types.as_mut().filter(|_| discovery::is_of_users(&topic.name));
        let Some(types) = types else { return };
        types.change_topic();
        if form.messages.is_empty() {
            let bytes = form.source.body.len();
            types.add_unlabeled(&topic.name, self.producer, queue_id, messages, bytes);
        }
        for message in &form.messages {
            let labels = SendProperties::of(form.properties_of(message)).labels;
            types.add(&topic.name, labels, self.producer, queue_id, message.body.len());
        }
    }

    pub fn finish(self, now_ms: i64) {
        if let Some(types) = &self.types {
            let discovery = &self.broker.discovery;
            discovery.stored(&discovery.tallies.here(), types, now_ms);
        }
    }
}
