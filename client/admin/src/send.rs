//! Sends messages to brokers: single requests, and the import of many messages in their order.

pub mod batching;

use std::collections::{BTreeMap, BTreeSet};

use protocol::attributes::{KEY_PARTITIONER, is_compacted};
use protocol::dedup::{FIRST_IDS_FIELD, ID_SEPARATOR};
use protocol::fields::Fields;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::send::{Send, SendMessageReply};
use protocol::id::UniqueIds;
use protocol::kafka::placement::KEEPS_QUEUE;
use protocol::kafka::records::send_flags;
use protocol::properties::{self, name as property};
use protocol::record::PROPERTIES_BYTES_MAX;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use protocol::{name, ordering, perm};
use remoting::{clock, pool};

use crate::cluster::{BrokerQueue, Cluster, queues};
use crate::error::Error;
use crate::handle::Admin;
use crate::ordered_queues::OrderedQueues;
use crate::placement::Placement;
use batching::{Appended, Batching, Outgoing};

/// The producer group of tools, as it appears in a broker's list of producers.
const GROUP: &str = "TOOLS_PRODUCER";
pub const SEND_OK: &str = "SEND_OK";
/// The number of queues of a topic that is created automatically by its first message.
pub const NEW_TOPIC_QUEUES: i32 = 4;
/// The size of one request of an import.
const BATCH_BYTES_MAX: usize = 256 * 1024;
/// The room in the properties that a broker needs for its own.
const BROKER_PROPERTIES_BYTES: usize = 256;

/// The result of sending a message that a broker has stored.
#[derive(Debug, Clone)]
pub struct Sent {
    /// `SEND_OK`, or the status that names the missing confirmation from the disk or a slave.
    pub status: &'static str,
    pub reply: SendMessageReply,
    /// For each message, the id of the earlier send that it repeats, or an empty text.
    first_ids: Vec<String>,
}

impl Sent {
    /// The id under which the message at this place of the request is stored.
    pub fn id<'a>(&'a self, at: usize, own: &'a str) -> &'a str {
        self.first_ids.get(at).filter(|id| !id.is_empty()).map_or(own, String::as_str)
    }
}

/// The optional fields of a send request.
#[derive(Debug, Clone, Copy, Default)]
pub struct Marks {
    /// See [`protocol::enforcement`].
    pub is_checked: bool,
    /// See [`KEEPS_QUEUE`].
    pub keeps_queue: bool,
}

impl Cluster {
    /// Sends one message, or one encoded `batch`, to one queue. The properties are already encoded.
    pub async fn send(
        &self,
        to: &BrokerQueue,
        properties: &str,
        body: Vec<u8>,
        batch: bool,
        now_ms: i64,
    ) -> Result<Sent, Error> {
        self.send_marked(to, properties, body, batch, now_ms, Marks::default()).await
    }

    pub async fn send_marked(
        &self,
        to: &BrokerQueue,
        properties: &str,
        body: Vec<u8>,
        batch: bool,
        now_ms: i64,
        marks: Marks,
    ) -> Result<Sent, Error> {
        // A record states its time and its missing value in its properties.
        let born_ms = properties::get_number(properties.as_bytes(), property::BORN_TIMESTAMP);
        let header = Send {
            sys_flag: send_flags(properties.as_bytes(), &body),
            ..header(to, properties, batch, born_ms.unwrap_or(now_ms))
        };
        self.send_with(to, header, body, marks).await
    }

    /// The queue that has the current value of a message's key, in a topic that [`has_chosen_partitions`]. Returns `None`
    /// if the key has no value, or if the user may not read it.
    pub async fn queue_of_value(
        &self,
        any: &BrokerQueue,
        properties: &[u8],
    ) -> Result<Option<BrokerQueue>, Error> {
        let Some(key) = properties::get_str(properties, property::KEYS) else { return Ok(None) };
        let value = match self.value(&any.address, &any.queue.topic, key).await {
            Err(error) if error.is(ReplyCode::NoPermission) => None,
            value => value?,
        };
        Ok(value.map(|value| {
            let mut found = any.clone();
            found.queue.queue_id = value.queue_id;
            found
        }))
    }

    pub(crate) async fn send_with(
        &self,
        to: &BrokerQueue,
        header: Send<'_>,
        body: Vec<u8>,
        marks: Marks,
    ) -> Result<Sent, Error> {
        let mut fields = Fields::default();
        header.write_letters(&mut fields);
        let code =
            if header.batch { RequestCode::SendBatchMessage } else { RequestCode::SendMessageV2 };
        let mut request = Command::request(code.to_wire(), &Empty {}).with_body(body);
        request.fields = if marks.keeps_queue { fields.with(KEEPS_QUEUE, "true") } else { fields };
        if marks.is_checked {
            protocol::enforcement::mark(&mut request);
        }
        let (status, reply) = self.store(&to.address, request).await?;
        let first_ids = reply.fields.get(FIRST_IDS_FIELD).into_iter();
        let first_ids =
            first_ids.flat_map(|ids| ids.split(ID_SEPARATOR)).map(str::to_owned).collect();
        let reply = reply.fields.read().map_err(|error| Error::unreadable(&to.address, error))?;
        Ok(Sent { status, reply, first_ids })
    }

    /// Returns the [`Sent::status`] and the reply, if the broker has stored the messages of the request.
    async fn store(
        &self,
        address: &str,
        request: Command<'static>,
    ) -> Result<(&'static str, Command<'static>), Error> {
        let code = request.code;
        let mut reply = self.call(address, remoting::sender::named(request)).await?;
        // The cluster's own credentials get this code for a spent rate, and users get the other.
        if reply.code == ReplyCode::FlowControl.to_wire() {
            reply.code = ReplyCode::SystemBusy.to_wire();
        }
        let status = match ReplyCode::from_wire(reply.code) {
            Some(ReplyCode::FlushDiskTimeout) => "FLUSH_DISK_TIMEOUT",
            Some(ReplyCode::FlushSlaveTimeout) => "FLUSH_SLAVE_TIMEOUT",
            Some(ReplyCode::SlaveNotAvailable) => "SLAVE_NOT_AVAILABLE",
            _ => SEND_OK,
        };
        if status != SEND_OK {
            reply.code = ReplyCode::Success.to_wire();
        }
        let reply = pool::successful(reply).map_err(|failed| Error::of(address, code, failed))?;
        Ok((status, reply))
    }
}

/// Whether a topic is compacted, and Kafka's producers choose the partitions of its keys. They differ in their hash.
pub fn has_chosen_partitions(attributes: &BTreeMap<String, String>) -> bool {
    is_compacted(attributes) && attributes.contains_key(KEY_PARTITIONER)
}

pub(crate) fn header<'a>(
    to: &'a BrokerQueue,
    properties: &'a str,
    batch: bool,
    now_ms: i64,
) -> Send<'a> {
    Send {
        producer_group: GROUP,
        topic: &to.queue.topic,
        default_topic: name::DEFAULT_TOPIC,
        default_topic_queue_nums: NEW_TOPIC_QUEUES,
        queue_id: to.queue.queue_id,
        sys_flag: 0,
        born_timestamp: now_ms,
        flag: 0,
        properties: Some(properties),
        reconsume_times: Some(0),
        unit_mode: false,
        max_reconsume_times: None,
        batch,
        broker_name: None,
    }
}

/// Creates a generator of message ids. Generators that are created at different times or in different processes differ.
pub fn ids(now_ms: i64) -> UniqueIds {
    static CREATED: std::sync::atomic::AtomicU32 = std::sync::atomic::AtomicU32::new(0);
    let created = CREATED.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
    let loader = u32::try_from(now_ms & 0x7FFF_FFFF).unwrap_or_default();
    UniqueIds::new(
        std::net::Ipv4Addr::LOCALHOST.into(),
        std::process::id(),
        loader.wrapping_add(created),
    )
}

/// A message to import.
#[derive(Debug, Clone, Default)]
pub struct Draft {
    pub body: Vec<u8>,
    /// These include the tag, the keys and the ordering key. Those that brokers and clients manage are left out.
    pub properties: BTreeMap<String, String>,
    /// Without an id, the message gets a new one.
    pub id: Option<String>,
    pub delay_ms: Option<i64>,
    /// The broker and the queue that the message came from. Messages of one queue stay together and in order.
    pub origin: Option<(String, i32)>,
    /// The partition in a topic that [`has_chosen_partitions`].
    pub partition: Option<i32>,
    /// The names of the properties that [`crate::record::convert`] has made, in the order of the record's headers.
    pub record_properties: Vec<String>,
}

impl Draft {
    pub fn is_record(&self) -> bool {
        self.properties.contains_key(protocol::kafka::PROPERTY)
    }

    /// The properties in the order in which they must be stored.
    pub fn ordered_properties(&self) -> impl Iterator<Item = (&str, &str)> {
        let names = BTreeSet::from_iter(&self.record_properties);
        let first =
            self.record_properties.iter().filter_map(|name| self.properties.get_key_value(name));
        let others = self.properties.iter().filter(move |(name, _)| !names.contains(name));
        first.chain(others).map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Removes the properties of an earlier send or delivery, and returns their names.
    pub fn remove_managed(&mut self) -> Vec<String> {
        let managed = self.properties.keys().filter(|name| is_managed(name));
        let names =
            Vec::from_iter(managed.filter(|name| !self.record_properties.contains(name)).cloned());
        self.properties.retain(|name, _| !names.contains(name));
        names
    }
}

/// Messages that have been checked, and can be sent.
#[derive(Debug)]
pub struct MessageImport {
    admin: Admin,
    queues: Vec<BrokerQueue>,
    ordered: OrderedQueues,
    placement: Option<Placement>,
    messages: Vec<Outgoing<Place>>,
    batching: Batching,
    delay_ms_max: i64,
    /// The names of the properties that are left out.
    pub ignored: BTreeSet<String>,
    /// The caller has checked the messages against the enforced schemas of the topic.
    pub is_checked: bool,
}

/// The queue of an imported message, unless any will do.
#[derive(Debug, Default, PartialEq)]
struct Place {
    fixed: Option<BrokerQueue>,
    /// See [`KEEPS_QUEUE`].
    keeps_queue: bool,
}

/// The result of an import. After an error, the first messages are stored, and the others are not.
#[derive(Debug, Default)]
pub struct Imported {
    pub ids: Vec<String>,
    pub unconfirmed: usize,
    pub error: Option<Error>,
}

impl Admin {
    /// Checks all messages for an existing topic. An error names the first invalid message, counting from 1.
    pub async fn plan_message_import(
        &self,
        topic: &str,
        drafts: Vec<Draft>,
    ) -> Result<MessageImport, Error> {
        if name::is_system_topic(topic) {
            return Err(Error::Invalid(format!("the topic `{topic}` is reserved for the system")));
        }
        let route = match self.cluster.registered_route(topic, true).await {
            Ok(route) => route,
            // This lookup also finds out whether the topic is missing or down.
            Err(_) => self.cluster.route(topic).await.map_err(Error::without_route_remark)?,
        };
        let queues = queues(topic, &route, perm::WRITE);
        let first = queues.first().filter(|_| name::may_send_to(topic)).ok_or_else(|| {
            Error::Invalid(format!("no broker currently accepts messages for the topic `{topic}`"))
        })?;
        let config = self.cluster.topic_config(&first.address, topic).await?;
        let chosen = config
            .as_ref()
            .filter(|it| has_chosen_partitions(&it.attributes))
            .map(|_| first.clone());
        let is_fifo = config.as_ref().is_some_and(|it| ordering::is_fifo(&it.attributes));
        let compacted = config.is_some_and(|it| is_compacted(&it.attributes));
        let settings = self.cluster.settings(&first.address, RequestCode::GetBrokerConfig).await;
        let limit = |key: &str| settings.as_ref().ok()?.get(key)?.parse::<u32>().ok();
        let bytes_max = limit("maxMessageSize").map_or(usize::MAX, |bytes| bytes as usize);
        let mut import = MessageImport {
            admin: self.clone(),
            ordered: OrderedQueues::new(&route, &queues, is_fifo),
            queues,
            placement: Box::pin(Placement::read(&self.cluster, topic, &route)).await?,
            messages: Vec::new(),
            batching: Batching::new(topic, bytes_max.min(BATCH_BYTES_MAX)),
            delay_ms_max: limit("timerMaxDelaySec").map_or(i64::MAX, |it| i64::from(it) * 1000),
            ignored: BTreeSet::new(),
            is_checked: false,
        };
        let now_ms = clock::now_ms();
        let mut ids = ids(now_ms);
        let is_alone = drafts.len() == 1;
        for (index, mut draft) in drafts.into_iter().enumerate() {
            // The counter in an id has 16 bits, so the time in it must advance too.
            let id =
                draft.id.take().unwrap_or_else(|| ids.next(now_ms + (index >> 16) as i64).encode());
            let origin = draft.origin.clone();
            let partition = draft.partition;
            let order_key = draft.properties.get(property::SHARDING_KEY).cloned();
            let checked =
                check_body(&draft, compacted, bytes_max).and_then(|()| import.check(draft, id));
            let mut checked =
                checked.map_err(|why| Error::Invalid(format!("message {}: {why}", index + 1)))?;
            if compacted {
                checked.isolate();
            }
            let is_deletion =
                checked.body.is_empty() || send_flags(&checked.properties, &checked.body) != 0;
            if let Some(partition) = partition {
                let found = import.partition(partition, chosen.is_some());
                let numbered = |why| Error::Invalid(format!("message {}: {why}", index + 1));
                checked.queue.fixed = Some(found.map_err(numbered)?);
                checked.queue.keeps_queue = true;
            } else if let Some(any) = chosen.as_ref().filter(|_| is_alone || is_deletion) {
                checked.queue.fixed =
                    Box::pin(self.cluster.queue_of_value(any, &checked.properties)).await?;
                checked.queue.keeps_queue = checked.queue.fixed.is_some();
            } else if let Some(placement) = &import.placement
                && let Some(partition) =
                    placement.choose(origin.as_ref(), &checked.properties, &checked.body)?
            {
                checked.queue.fixed = Some(placement.locate(&partition)?);
            } else if let Some((broker, queue)) = &origin {
                checked.queue.fixed =
                    Some(import.ordered.locate(import.ordered.like(broker, *queue))?);
            } else if let Some(key) = &order_key {
                checked.queue.fixed = Some(import.ordered.locate(import.ordered.of_key(key)?)?);
            }
            import.messages.push(checked);
        }
        Ok(import)
    }
}

fn check_body(draft: &Draft, compacted: bool, bytes_max: usize) -> Result<(), String> {
    match draft.body.len() {
        _ if compacted && !draft.properties.contains_key(property::KEYS) => {
            Err("a message for a compacted topic needs a key".to_owned())
        }
        0 if !compacted => Err(
            "the body is empty, and brokers refuse such a message; only a `record` can be empty"
                .to_owned(),
        ),
        bytes if bytes > bytes_max => Err(format!(
            "the body has {bytes} bytes, and the broker's maxMessageSize is {bytes_max}"
        )),
        _ => Ok(()),
    }
}

/// Whether a property describes an earlier send or delivery, so that a copy of the message must not have it.
pub fn is_managed(name: &str) -> bool {
    const PREFIXES: [&str; 5] = ["INNER_", "TIMER_", "TRANSACTION_", "__transactionId", "__RMQ."];
    const OTHERS: [&str; 3] =
        [property::EXPECTED_KEY_OFFSET, property::TRANS_OFFSET, protocol::body::REDRIVEN_FROM];
    properties::is_reserved(name) && ![property::TAGS, property::KEYS].contains(&name)
        || PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        || OTHERS.contains(&name)
}

impl MessageImport {
    fn partition(&self, partition: i32, is_chosen: bool) -> Result<BrokerQueue, String> {
        if !is_chosen {
            return Err("`partition` applies only to a compacted topic with Kafka's placement of keys; use `queue`".to_owned());
        }
        let found = self.queues.iter().find(|it| it.queue.queue_id == partition).cloned();
        found.ok_or_else(|| format!("`partition` must be between 0 and {}", self.queues.len() - 1))
    }

    fn check(&mut self, mut draft: Draft, id: String) -> Result<Outgoing<Place>, String> {
        self.ignored.extend(draft.remove_managed());
        let delay_ms = draft.delay_ms.take();
        match (delay_ms.unwrap_or(0), self.delay_ms_max) {
            (..0, _) => return Err("the delay is negative".to_owned()),
            (ms, max) if ms > max => {
                return Err(format!("the delay exceeds {max} ms, the broker's timerMaxDelaySec"));
            }
            _ => {}
        }
        let delay = delay_ms.filter(|ms| *ms > 0).map(|ms| ms.to_string());
        draft.properties.extend(delay.map(|ms| (property::TIMER_DELAY_MS.to_owned(), ms)));
        draft.properties.insert(property::UNIQ_KEY.to_owned(), id.clone());
        let sizes = draft.properties.iter().map(|(name, value)| name.len() + value.len() + 2);
        let mut properties = Vec::with_capacity(sizes.sum());
        for (name, value) in draft.ordered_properties() {
            let is_valid =
                |text: &str| !text.is_empty() && text.bytes().all(|it| it > properties::VALUE_END);
            if !is_valid(name) || !is_valid(value) {
                return Err(format!(
                    "the property `{name}` needs a name and a value, without the characters U+0000 to U+0002"
                ));
            }
            properties::append(&mut properties, name, value.as_bytes());
        }
        let bytes_max = PROPERTIES_BYTES_MAX - BROKER_PROPERTIES_BYTES;
        if properties.len() > bytes_max {
            return Err(format!(
                "the properties have {} bytes, and the limit is {bytes_max}",
                properties.len()
            ));
        }
        Ok(Outgoing::new(draft, id, properties, Place::default()))
    }

    /// Sends the messages in their order, and stops at the first error.
    pub async fn apply(self) -> Imported {
        let Self { admin, queues, messages, mut batching, is_checked, .. } = self;
        let mut imported = Imported::default();
        let mut rest = &messages[..];
        let mut turn = usize::try_from(clock::now_ms()).unwrap_or_default();
        let mut appends = true;
        while let Some(first) = rest.first() {
            turn += 1;
            let to = first.queue.fixed.as_ref().unwrap_or(&queues[turn % queues.len()]);
            let count = batching.batch_length(rest);

            if appends && count < rest.len() {
                let entries =
                    batching.entries(to, (&queues[..], turn), rest, |it| it.queue.fixed.clone());
                let appending = batching.append(&admin.cluster, to, &entries, count, is_checked);
                match Box::pin(appending).await {
                    Appended::Stored(status) => {
                        let stored;
                        (stored, rest) = rest.split_at(entries.len());
                        imported.add(status, stored.iter().map(|it| it.id.as_str()));
                        continue;
                    }
                    Appended::NotTried => {}
                    Appended::InDoubt(error) => {
                        return Imported { error: Some(error), ..imported };
                    }
                    Appended::Failed => appends = false,
                }
            }

            let batch;
            (batch, rest) = rest.split_at(count);
            let marks = Marks { is_checked, keeps_queue: first.queue.keeps_queue };
            let sent = match batching::send(&admin.cluster, to, batch, clock::now_ms(), marks).await
            {
                Ok(sent) => sent,
                Err(error) => return Imported { error: Some(error), ..imported },
            };
            imported.add(sent.status, batch.iter().enumerate().map(|(at, it)| sent.id(at, &it.id)));
        }
        imported
    }
}

impl Imported {
    fn add<'a>(&mut self, status: &str, ids: impl ExactSizeIterator<Item = &'a str>) {
        if status != SEND_OK {
            self.unconfirmed += ids.len();
        }
        self.ids.extend(ids.map(str::to_owned));
    }
}
