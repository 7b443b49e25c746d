//! Handles SEND: validates, encodes outside of any lock, and commits the sends of one socket read as a group.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use auth::Principal;
use broker_state::compaction::Condition;
use broker_state::compaction::keys::Expected;
use broker_state::config::Config;
use broker_state::error::{illegal, not_durable, not_pushed, refused};
use broker_state::metrics::traffic::{MessageType, Uncounted};
use broker_state::topics::Topic;
use parking_lot::Mutex;
use protocol::fields::Sink;
use protocol::frame::{Command, Head};
use protocol::header::send::Send;
use protocol::id;
use protocol::properties::{self, name as property};
use protocol::recall::RecallHandle;
use protocol::record::sys_flag;
use protocol::reply::{Refusal, ReplyCode};
use remoting::clock;
use remoting::outbox::{Chunk, Outbox, ReplyTo};
use remoting::peer::Peer;
use store::{AppendError, Batch, NewMessage, QueueRef, Stored};

use super::destination::{self, Destination, create_topic, template_topic};
use super::properties::{SendProperties, separator, without_broker_only};
use super::rounds::{Member, Rounds};
use super::{batch, checks};
use crate::answer::caught_up;
use crate::broker::Broker;
use crate::commit;
use crate::commit::flush_waiters::FlushWaiters;
use crate::discovery::{
    self,
    tally::{self, Producer, Tally},
};
use crate::traces::{self, Steps};

/// Bytes of a group after which it is committed although more could be collected.
const GROUP_BYTES_MAX: usize = 1 << 20;
/// How long whoever writes waits for a disk that is behind.
pub(crate) const BEHIND_MAX: Duration = Duration::from_secs(1);
/// Limit (Sending): Size of a batch as stored. The limit is three times `maxMessageSize` if that is
/// more. The batch must also fit into one log file.
///
/// The records are larger than the request, because each has a header and the properties that the
/// broker adds.
const STORED_BYTES_MAX: usize = 12 << 20;

/// The sends of one connection that enter the log together.
#[derive(Debug)]
pub struct SendBatch {
    batch: Batch,
    /// While the batch waits for those of other connections.
    member: Option<Member>,
    rounds: Arc<Rounds>,
    pending: Vec<Pending>,
    /// Since when the batch waits for the disk.
    behind_since: Option<Instant>,
    has_delayed: bool,
    /// The connection has pulled or popped, so its thread never flushes the log.
    pub(crate) has_consumer: bool,
    /// A topic was made for one of the pending messages.
    made_topic: bool,
    /// One of the pending messages changes the configuration of the event bridge, so the answers wait for the disk.
    flushes: bool,
    /// The number of replicas that the topics of the pending messages demand. It is the same for all of them.
    copies: usize,
    /// Unique keys of the pending messages, one after another.
    keys: Vec<u8>,
    last: Option<Last>,
    waiters: Arc<FlushWaiters>,
    /// What has to be true for the only pending message to be stored.
    condition: Option<Condition>,
    /// What is added to the properties of every message, and what it was made from.
    suffix: Arc<Suffix>,
    /// The types and producers of the pending messages.
    types: tally::Pending,
    tally: Arc<Mutex<Tally>>,
}

/// Whether a request was added to a [`SendBatch`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Added {
    Yes,
    /// The send would create its topic, which may be a compacted topic of another broker.
    NewTopic,
}

/// The topic of the last message, and what was put to it and is not in its counters yet: many messages go to
/// one topic, and many connections would fight for its counters over each.
#[derive(Debug)]
struct Last {
    topic: Arc<Topic>,
    /// Of the table the topic was found in.
    generation: u64,
    is_of_users: bool,
    requests: u64,
    messages: u64,
    bytes: u64,
    traffic: Uncounted,
}

/// A request whose answer waits for the commit.
#[derive(Debug, Clone, Copy)]
struct Pending {
    to: ReplyTo,
    queue_id: i32,
    messages: usize,
    key: (usize, usize),
    /// Where the recall handle stands among the keys, if there is one.
    handle: (usize, usize),
    /// The answer waits for the disk, where the broker promises that.
    wait: bool,
    /// A batch that is one record; its client has to know, because it counts the ids.
    whole: bool,
}

#[derive(Debug)]
pub(super) struct Suffix {
    pub(super) text: Vec<u8>,
    region: String,
    trace_on: bool,
}

impl Suffix {
    pub(super) fn new(config: &Config) -> Self {
        let trace = if config.trace_on { "true" } else { "false" };
        let text = properties::encode([
            (property::MSG_REGION, config.region.as_str()),
            (property::TRACE_SWITCH, trace),
            (property::CLUSTER, config.cluster.as_str()),
        ]);
        Self { text, region: config.region.clone(), trace_on: config.trace_on }
    }
}

impl SendBatch {
    pub fn new(broker: &Broker, peer: &Peer) -> Self {
        let config = broker.config.load();
        Self {
            batch: Batch::with_limit(
                STORED_BYTES_MAX.max(config.message_bytes_max.saturating_mul(3)),
            ),
            member: None,
            rounds: broker.rounds.here(),
            pending: Vec::new(),
            behind_since: None,
            has_delayed: false,
            has_consumer: false,
            made_topic: false,
            flushes: false,
            copies: 1,
            keys: Vec::new(),
            last: None,
            waiters: broker.flush_waiters.here(),
            condition: None,
            types: tally::Pending::new(peer.remote.ip()),
            tally: broker.discovery.tallies.here(),
            suffix: Arc::new(Suffix::new(&config)),
        }
    }

    /// Checks and encodes one request. It is answered by [`SendBatch::commit`], or here by the refusal. It creates
    /// its topic only if `may_create`.
    pub fn add(
        &mut self,
        broker: &Broker,
        peer: &Peer,
        request: &Command<'_>,
        user: Option<&Principal>,
        may_create: bool,
        out: &mut Outbox,
    ) -> Result<Added, Refusal> {
        let send: Send<'_> = request.fields.read()?;
        let config = broker.config.load();
        // Taken out while its message is added, and put back whatever comes of that.
        let Some(mut last) = self.topic(broker, &config, &send, may_create, out)? else {
            return Ok(Added::NewTopic);
        };
        let producer =
            (config.discovery && last.is_of_users).then(|| Producer::of(request, &send, user));
        let added = self.add_to(&mut last, &config, broker, peer, request, &send, producer, out);
        self.last = Some(last);
        added.map(|()| Added::Yes)
    }

    #[expect(clippy::too_many_arguments, reason = "all that is known of one request")]
    fn add_to(
        &mut self,
        last: &mut Last,
        config: &Config,
        broker: &Broker,
        peer: &Peer,
        request: &Command<'_>,
        send: &Send<'_>,
        producer: Option<Producer<'_>>,
        out: &mut Outbox,
    ) -> Result<(), Refusal> {
        let topic = &last.topic;
        let queue_id = checks::queue_id(topic, send.queue_id, request.opaque)?;
        if send.sys_flag & sys_flag::INNER_BATCH != 0 {
            // It would take as many offsets of the queue as a property says. Ours are counted.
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
            self.add_batch(broker, config, peer, request, send, producer, last, queue_id)?;
        } else {
            self.add_one(broker, config, peer, request, send, producer, last, queue_id, out)?;
        }
        if self.batch.bytes() >= group_bytes_max {
            self.commit(broker, out);
        }
        Ok(())
    }

    /// The topic a message is sent to, made now where that is wanted.
    fn topic(
        &mut self,
        broker: &Broker,
        config: &Config,
        send: &Send<'_>,
        may_create: bool,
        out: &mut Outbox,
    ) -> Result<Option<Last>, Refusal> {
        let generation = broker.state.topics.generation();
        if let Some(last) = self.last.take()
            && last.generation == generation
            && *last.topic.name == *send.topic
        {
            return Ok(Some(last));
        }
        checks::accepts_sends(config)?;
        checks::is_open_for(broker, send.topic)?;
        let known = broker.state.topics.made(send.topic);
        let is_new = known.is_none();
        let topic = match known {
            Some(topic) => topic,
            None if !may_create && template_topic(broker, send, 0).is_some() => return Ok(None),
            None => create_topic(broker, send)?,
        };
        checks::may_send_to(broker, config, &topic)?;
        checks::is_not_standby(&topic)?;
        if topic.copies() != self.copies {
            // The messages of other topics must not wait for the replicas of this one.
            self.commit_all(broker, out)?;
            self.copies = topic.copies();
        }
        self.made_topic |= is_new;
        // The generation from before the look-up: a change in between is seen by the next message.
        let traffic = Uncounted::default();
        let is_of_users = discovery::is_of_users(&topic.name);
        self.types.change_topic();
        Ok(Some(Last {
            topic,
            generation,
            is_of_users,
            requests: 0,
            messages: 0,
            bytes: 0,
            traffic,
        }))
    }

    #[expect(clippy::too_many_arguments, reason = "all that is known of one request")]
    fn add_one(
        &mut self,
        broker: &Broker,
        config: &Config,
        peer: &Peer,
        request: &Command<'_>,
        send: &Send<'_>,
        producer: Option<Producer<'_>>,
        last: &mut Last,
        queue_id: i32,
        out: &mut Outbox,
    ) -> Result<(), Refusal> {
        let props = SendProperties::of(send.properties.unwrap_or_default().as_bytes());
        let queue_id =
            destination::queue_of(&last.topic, &props, &request.body)?.unwrap_or(queue_id);
        // What waits in another topic first has to find its queue here later.
        last.topic.check_leads(queue_id)?;
        if !props.transaction {
            check_enters_queue(send)?;
        }
        let expected = props.expected.filter(|_| last.topic.is_compacted);
        if expected.is_some() {
            // It enters the log alone.
            self.commit_all(broker, out)?;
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
        let to =
            destination::choose(broker, config, request, send, &props, &last.topic, queue_id, key)?;
        self.has_delayed |= to.is_delayed;
        let key_end = self.keys.len();
        let handle = to.recall.map(|recall| recall_handle(config, &last.topic, recall, key));
        self.keys.extend_from_slice(handle.unwrap_or_default().as_bytes());
        let parts = [&*to.properties, separator(&to.properties), &added, &self.suffix.text];
        let mut message = NewMessage {
            reconsume_times: send.reconsume_times.unwrap_or(0),
            properties: &parts,
            ..blank_message(broker, peer, send, &request.body)
        };
        if props.transaction && (to.is_half || !sys_flag::enters_queue(send.sys_flag)) {
            message.sys_flag &= !sys_flag::TRANSACTION_MASK;
        }
        let topic = to.other.as_ref().unwrap_or(&last.topic);
        let queue = topic.queue(&broker.store, to.queue_id)?;
        let bytes_before = self.batch.bytes();
        broker.store.push(&mut self.batch, queue, &message).map_err(not_pushed)?;
        let condition = expected.map(|expected| condition(expected, props.keys, queue, &to));
        self.condition = condition.transpose().inspect_err(|_| self.batch.clear())?;
        if let Some(producer) = producer {
            self.types.add(send.topic, props.labels, producer, queue_id, request.body.len());
        }
        let of = to.message_type(&props);
        self.flushes |= last.topic.is_configuration;
        last.add_one(to.other.as_deref(), of, self.batch.bytes() - bytes_before);
        self.pending.push(Pending {
            to: ReplyTo::new(request),
            queue_id: to.told_queue_id,
            messages: 1,
            key: (key_at, key_end),
            handle: (key_end, self.keys.len()),
            wait: !props.no_wait,
            whole: false,
        });
        if self.condition.is_some() {
            self.commit(broker, out);
        }
        Ok(())
    }

    /// The messages of a batch, one record each or all of them in one; either all of them or none.
    #[expect(clippy::too_many_arguments, reason = "all that is known of one request")]
    fn add_batch(
        &mut self,
        broker: &Broker,
        config: &Config,
        peer: &Peer,
        request: &Command<'_>,
        send: &Send<'_>,
        producer: Option<Producer<'_>>,
        last: &mut Last,
        queue_id: i32,
    ) -> Result<(), Refusal> {
        let topic = last.topic.as_ref();
        let outer = SendProperties::of(send.properties.unwrap_or_default().as_bytes());
        let messages = batch::decode(topic, queue_id, &outer, &request.body)?;
        check_enters_queue(send)?;
        let whole = batch::stays_whole(config, topic, send, &outer, &messages)?;
        let mark = self.batch.len();
        let bytes_before = self.batch.bytes();
        if whole {
            let queue = topic.queue(&broker.store, queue_id)?;
            self.push_whole(broker, peer, request, send, queue, messages.len())?;
        } else {
            for (index, message) in messages.iter().enumerate() {
                let pushed = self.push_entry(broker, config, peer, request, send, topic, message);
                if let Err(refusal) = pushed {
                    self.batch.truncate(mark);
                    return Err(batch::numbered(index, &refusal));
                }
            }
            self.batch.make_group(mark);
        }
        if let Some(producer) = producer {
            for batch::Message { entry, props, queue_id, .. } in &messages {
                self.types.add(send.topic, props.labels, producer, *queue_id, entry.body.len());
            }
        }
        self.flushes |= topic.is_configuration;
        let in_order = outer.in_order || messages[0].props.in_order;
        let of = if in_order { MessageType::Fifo } else { MessageType::Normal };
        last.add(messages.len(), of, self.batch.bytes() - bytes_before);
        let key_at = self.keys.len();
        self.keys.extend_from_slice(outer.unique_key.unwrap_or_default());
        self.pending.push(Pending {
            to: ReplyTo::new(request),
            queue_id: messages[0].queue_id,
            messages: if whole { 1 } else { messages.len() },
            key: (key_at, self.keys.len()),
            handle: (0, 0),
            wait: !outer.no_wait,
            whole,
        });
        Ok(())
    }

    /// Encodes one message of a batch as if it had been sent alone. It gets none of the request's properties.
    #[expect(clippy::too_many_arguments, reason = "all that is known of one request")]
    fn push_entry(
        &mut self,
        broker: &Broker,
        config: &Config,
        peer: &Peer,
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
            ..blank_message(broker, peer, &send, entry.body)
        };
        let queue = topic.queue(&broker.store, to.queue_id)?;
        broker.store.push(&mut self.batch, queue, &new).map_err(not_pushed)
    }

    /// The batch as it came, as one record that takes an offset for each of its messages.
    fn push_whole(
        &mut self,
        broker: &Broker,
        peer: &Peer,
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
            ..blank_message(broker, peer, send, &request.body)
        };
        broker.store.push(&mut self.batch, queue, &message).map_err(not_pushed)
    }

    /// Appends what was collected and answers it: now, or when it is on disk.
    pub fn commit(&mut self, broker: &Broker, out: &mut Outbox) {
        if let Some(last) = &mut self.last {
            last.count();
        }
        if self.pending.is_empty() {
            return;
        }
        let now_ms = clock::now_ms();
        let begun = traces::begin();
        let member = self.member.take();
        let joined = member.and_then(|it| it.append(&broker.store, &mut self.batch, now_ms));
        let end = match joined.map_or_else(|| self.append(broker, now_ms, out), |end| Ok(Some(end)))
        {
            Ok(Some(end)) => end,
            Ok(None) => return,
            Err(refusal) => return self.abandon(&refusal, out),
        };
        broker.arrived(&self.batch);
        broker.discovery.stored(&self.tally, &self.types, now_ms);
        if std::mem::take(&mut self.has_delayed) {
            broker.timers.arrived();
        }
        broker.stats.flow.put(self.batch.len(), self.batch.bytes());
        broker.stats.flow.sent.add(self.batch.len() as u64);
        let traced = traces::sent(broker, begun, &self.batch);
        self.answer(broker, end, traced, out);
        self.clear();
        let suffix = &self.suffix;
        let config = broker.config.load();
        if suffix.region != config.region || suffix.trace_on != config.trace_on {
            self.suffix = Arc::new(Suffix::new(&config));
        }
    }

    /// Commits the pending messages, so that the next one begins a batch.
    fn commit_all(&mut self, broker: &Broker, out: &mut Outbox) -> Result<(), Refusal> {
        self.commit(broker, out);
        if self.pending.is_empty() {
            return Ok(());
        }
        let remark = "the broker is busy writing earlier messages to disk; try again";
        Err(Refusal::new(ReplyCode::SystemBusy, remark))
    }

    /// Whether what was collected is to enter the log with the sends of other connections. [`SendBatch::commit`] follows
    /// when these have had their turn.
    pub fn join_others(&mut self, broker: &Broker) -> bool {
        if !self.pending.is_empty() && self.condition.is_none() && commit::may_begin(broker).is_ok()
        {
            self.member = self.rounds.join(&broker.store, &self.batch);
        }
        self.member.is_some()
    }

    /// Appends the batch by itself; where it ends in the log, or none if the connection is paused for the disk.
    fn append(
        &mut self,
        broker: &Broker,
        now_ms: i64,
        out: &mut Outbox,
    ) -> Result<Option<u64>, Refusal> {
        commit::may_begin(broker)?;
        let appended = if let Some(condition) = &self.condition {
            broker.state.compaction.append(&broker.store, &mut self.batch, condition, now_ms)?
        } else if out.alone
            && !self.has_consumer
            && broker.config.load().sync_flush
            && let Some(_claim) = remoting::workers::claim_thread()
        {
            broker.store.append_alone(&mut self.batch, now_ms)
        } else {
            broker.store.append(&mut self.batch, now_ms)
        };
        match appended {
            Ok(appended) => Ok(Some(appended.end)),
            Err(AppendError::Unsynced { wait_for, .. }) if self.may_wait() => {
                // The disk is behind: nothing more is read from here until it has caught up.
                let durable = broker.store.durable(wait_for);
                out.pause(async move {
                    // A failed disk is reported by the append that follows.
                    let _ = tokio::time::timeout(BEHIND_MAX, durable).await;
                });
                Ok(None)
            }
            Err(error) => {
                broker.stats.flow.put_failed(&error, self.batch.len());
                Err(refused(error))
            }
        }
    }

    /// Whether the disk may still be waited for. Clients give up after three seconds, and send again what was
    /// stored after all; who is told to be busy in time sends to another broker, once.
    fn may_wait(&mut self) -> bool {
        let now = clock::instant();
        now.duration_since(*self.behind_since.get_or_insert(now)) < BEHIND_MAX
    }

    fn answer(&mut self, broker: &Broker, end: u64, traced: Option<Steps>, out: &mut Outbox) {
        let host = broker.store_host;
        let mut committed = commit::wait(broker, &self.waiters, end, self.flushes);
        if self.copies > 1 {
            committed = Some(commit::with_copies(broker, committed, end, self.copies));
            // A producer cannot waive what the topic demands.
            self.pending.iter_mut().for_each(|pending| pending.wait = true);
        }
        // Who learns that a first message is stored may look for its topic at once.
        let announced = std::mem::take(&mut self.made_topic).then(|| caught_up(broker));
        let mut waiting = Vec::with_capacity(committed.as_ref().map_or(0, |_| self.pending.len()));
        let mut entries = self.batch.entries();
        for pending in &self.pending {
            let mut stored_entries = entries.by_ref().take(pending.messages);
            let Some(first) = stored_entries.next() else { break };
            let more: Vec<Stored> = stored_entries.collect();
            if pending.to.oneway {
                out.now.unanswered(pending.to, ReplyCode::Success);
                continue;
            }
            let answer = Answer { pending: *pending, first, more };
            if (committed.is_some() && pending.wait) || announced.is_some() {
                waiting.push(answer);
            } else {
                answer.write(&mut out.now, ReplyCode::Success, host, &self.keys, &self.suffix);
            }
        }
        drop(entries);
        if waiting.is_empty() {
            traced.into_iter().for_each(Steps::finish);
            return;
        }
        let keys = std::mem::take(&mut self.keys);
        let suffix = self.suffix.clone();
        out.later(async move {
            let mut chunk = Chunk::default();
            if let Some(announced) = announced {
                announced.await;
            }
            let outcome = match committed {
                Some(mut committed) => {
                    let waited = tokio::time::timeout(committed.timeout(), &mut committed).await;
                    // Stored, but not known to be on disk or elsewhere: clients have a status for this.
                    waited.map_or_else(
                        |_| Ok(committed.is_late()),
                        |it| it.map(|()| committed.when_done()),
                    )
                }
                None => Ok(ReplyCode::Success),
            };
            let code = match outcome {
                Ok(code) => code,
                Err(error) => {
                    let refusal = not_durable(error);
                    waiting.iter().for_each(|answer| chunk.refuse(answer.pending.to, &refusal));
                    return chunk;
                }
            };
            for answer in &waiting {
                answer.write(&mut chunk, code, host, &keys, &suffix);
            }
            traced.into_iter().for_each(Steps::finish);
            chunk
        });
    }

    /// Refuses what was collected; also after a defect that may have left it half done.
    pub fn abandon(&mut self, refusal: &Refusal, out: &mut Outbox) {
        self.pending.iter().for_each(|pending| out.now.refuse(pending.to, refusal));
        self.clear();
    }

    fn clear(&mut self) {
        self.batch.clear();
        self.behind_since = None;
        self.made_topic = false;
        self.flushes = false;
        self.pending.clear();
        self.types.clear();
        self.keys.clear();
        self.condition = None;
    }
}

/// A request whose messages are in the log, and where.
#[derive(Debug)]
struct Answer {
    pending: Pending,
    first: Stored,
    /// The other messages of a batch.
    more: Vec<Stored>,
}

impl Answer {
    fn write(
        &self,
        chunk: &mut Chunk,
        code: ReplyCode,
        host: SocketAddr,
        keys: &[u8],
        suffix: &Suffix,
    ) {
        let Pending { to, queue_id, key, handle, whole, .. } = self.pending;
        let mut head = Head::reply(code, to.opaque, to.encoding);
        if code == ReplyCode::FlushDiskTimeout {
            head.remark = Some("the message was stored, but was not flushed to disk in time");
        }
        if code == ReplyCode::FlushSlaveTimeout {
            head.remark =
                Some("the message was stored, but not enough slaves confirmed it in time");
        }
        let trace = if suffix.trace_on { "true" } else { "false" };
        let mut ids = id::encode_offset_id(host, self.first.position.cast_signed());
        for Stored { position, .. } in &self.more {
            ids.push(',');
            ids.push_str(&id::encode_offset_id(host, position.cast_signed()));
        }
        let is_spread = self.more.iter().any(|it| it.queue != self.first.queue);
        let offsets = is_spread.then(|| {
            let all = std::iter::once(&self.first).chain(&self.more);
            all.map(|it| it.queue_offset.to_string()).collect::<Vec<_>>().join(",")
        });
        let mut digits = itoa::Buffer::new();
        let fields = |sink: &mut protocol::frame::FieldWriter<'_>| {
            sink.put_bytes(b"queueId", digits.format(queue_id).as_bytes());
            sink.put_bytes(b"TRACE_ON", trace.as_bytes());
            sink.put_bytes(b"MSG_REGION", suffix.region.as_bytes());
            sink.put_bytes(b"msgId", ids.as_bytes());
            sink.put_bytes(b"queueOffset", digits.format(self.first.queue_offset).as_bytes());
            if let Some(offsets) = &offsets {
                sink.put(protocol::header::send::QUEUE_OFFSETS, offsets.as_bytes());
            }
            if key.0 < key.1 {
                sink.put_bytes(b"transactionId", &keys[key.0..key.1]);
                if whole {
                    sink.put("batchUniqId", &keys[key.0..key.1]);
                }
            }
            if handle.0 < handle.1 {
                sink.put("recallHandle", &keys[handle.0..handle.1]);
            }
        };
        chunk.frame(to, &head, fields, &[]);
    }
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

/// What a message of a compacted topic says that its key has to be.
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

/// What the producer of a delayed message takes it back with.
fn recall_handle(config: &Config, topic: &Topic, (due_ms, send): (i64, u64), key: &[u8]) -> String {
    let handle = RecallHandle {
        topic: (&*topic.name).into(),
        broker: config.name.as_str().into(),
        due_ms,
        id: String::from_utf8_lossy(key),
        send: Some(send),
    };
    handle.encode()
}

/// A message as it was sent, without its properties and its number of retries.
pub(super) fn blank_message<'a>(
    broker: &Broker,
    peer: &Peer,
    send: &Send<'_>,
    body: &'a [u8],
) -> NewMessage<'a> {
    NewMessage {
        flag: send.flag,
        sys_flag: send.sys_flag,
        born_timestamp: send.born_timestamp,
        born_host: peer.remote,
        store_host: broker.store_host,
        reconsume_times: 0,
        prepared_transaction_offset: 0,
        body,
        properties: &[],
    }
}

pub(super) fn count(topic: &Topic, requests: u64, messages: u64, bytes: u64) {
    topic.put.add_steps(messages, requests);
    topic.put_bytes.add_steps(bytes, requests);
}

impl Last {
    /// One message, that went to this topic or to another one.
    fn add_one(&mut self, other: Option<&Topic>, of: MessageType, bytes: usize) {
        match other {
            Some(other) => {
                count(other, 1, 1, bytes as u64);
                other.traffic.add(of, bytes as u64);
            }
            None => self.add(1, of, bytes),
        }
    }

    fn add(&mut self, messages: usize, of: MessageType, bytes: usize) {
        self.traffic.add(&self.topic.traffic, of, messages as u64, bytes as u64);
        self.requests += 1;
        self.messages += messages as u64;
        self.bytes += bytes as u64;
    }

    /// Brings the topic's counters up to date.
    fn count(&mut self) {
        if self.requests > 0 {
            count(&self.topic, self.requests, self.messages, self.bytes);
            (self.requests, self.messages, self.bytes) = (0, 0, 0);
            self.traffic.count(&self.topic.traffic);
        }
    }
}

impl Drop for Last {
    fn drop(&mut self) {
        self.count();
    }
}
