//! Handles APPEND_GROUP and APPEND_COPIES: stores messages for any queues of this broker, either
//! all of them or none.

use std::cell::OnceCell;
use std::sync::Arc;

use broker_state::compaction::keys::Expected;
use broker_state::compaction::{Condition, catch_up};
use broker_state::config::Config;
use broker_state::error::{
    defect, illegal, invalid, not_durable, not_pushed, refused, topic_missing, unreadable,
};
use broker_state::metrics::traffic::{MessageType, Uncounted};
use broker_state::topics::Topic;
use protocol::append::{self, GroupEntry, PLACEMENT_BYTES, Placement};
use protocol::body::catalog::ProducerKind;
use protocol::copies::{self, CopyEntry};
use protocol::flows::is_of_flows;
use protocol::frame::Command;
use protocol::header::send::{AppendGroup, AppendGroupReply, Send};
use protocol::mirrors::is_of_mirrors;
use protocol::properties;
use protocol::record::sys_flag;
use protocol::reply::{Refusal, ReplyCode};
use protocol::request::RequestCode;
use protocol::{internal, kafka, name, perm};
use remoting::blocking::spawn_blocking;
use remoting::clock;
use remoting::outbox::{Outbox, shown};
use remoting::workers::give_way_in_bulk;
use store::{AppendError, Batch, NewMessage};

use super::counters::count;
use super::message::{Suffix, blank_message};
use super::properties::{SendProperties, separator};
use super::read_key::queue_of_key;
use super::unique_keys::UniqueKeys;
use super::{checks, copy, destination};
use crate::access::permit::takes_super;
use crate::access::quotas;
use crate::answer::{Context, committed, later};
use crate::broker::Broker;
use crate::commit;
use crate::discovery::{
    self,
    tally::{Labels, Pending, Producer},
};
use crate::placement::Check;
use crate::traces::{self, Steps};

/// Limit (Sending): Size of a group append as stored. It must also fit into one log file.
///
/// The records are larger than the request, because each has a header and the properties that the
/// broker adds.
const STORED_BYTES_MAX: usize = 32 << 20;
/// An estimate of the bytes that a stored record needs in addition to its message in the request.
const RECORD_OVERHEAD: usize = 192;
/// The bits of the system flag that a client may set.
const CLIENT_FLAGS: i32 = sys_flag::COMPRESSED | sys_flag::COMPRESSION_MASK | sys_flag::MULTI_TAGS;

/// Loads the keys for the condition on a thread that may block, unless they are in memory.
pub fn load_keys(broker: &Arc<Broker>, request: &Command<'_>) -> Option<Check> {
    // The handler reports an invalid request.
    let header: AppendGroup = request.fields.read().ok()?;
    let queue = queue_of_key(broker, &header.topic?, &header.key?).ok()?;
    if broker.state.compaction.is_loaded(&broker.store, queue) {
        return None;
    }

    let broker = broker.clone();
    let load = move || {
        let keys = broker.state.compaction.keys(queue);
        catch_up(&broker.store, queue, &keys, || !broker.shutdown.is_cancelled())
    };
    Some(Box::pin(
        async move { spawn_blocking(load).await.map_err(|_| defect())?.map_err(unreadable) },
    ))
}

/// Codes 300030 and 300032. The response waits for the disk and the replicas as that of a send
/// does.
pub fn append(context: &Context<'_>, out: &mut Outbox) {
    let Stored { mut reply, end, flushes, replicas, traced } = match store(context) {
        Ok(stored) => stored,
        Err(Refused { index: None, refusal }) => return out.now.refuse(context.to, &refusal),
        Err(Refused { index: Some(index), refusal: Refusal { code, remark } }) => {
            let refusal = Refusal::new(code, shown(&remark).to_owned());
            return out.now.answer(context.to, append::refusal(index, refusal));
        }
    };

    let mut committed = committed(context.broker, end, flushes);
    if replicas > 1 {
        committed = Some(commit::with_copies(context.broker, committed, end, replicas));
    }

    let Some(mut committed) = committed else {
        if let Some(traced) = traced {
            traced.finish();
        }
        return out.now.answer(context.to, reply);
    };
    later(context, out, async move {
        let code = match tokio::time::timeout(committed.timeout(), &mut committed).await {
            Ok(done) => done.map(|()| committed.when_done()).map_err(not_durable)?,
            Err(_) => committed.is_late(),
        };
        if code != ReplyCode::Success {
            reply.code = code.to_wire();
            reply.remark =
                Some("the group was stored, but not flushed or replicated in time".into());
        }
        if let Some(traced) = traced {
            traced.finish();
        }
        Ok(reply)
    });
}

/// Gives a refusal of APPEND_COPIES a code which says that nothing was stored, and why. The clients
/// of other requests know only RocketMQ's codes.
pub(crate) fn with_exact_code(request: &Command<'_>, code: ReplyCode, refusal: Refusal) -> Refusal {
    if request.code == RequestCode::AppendCopies.to_wire() {
        Refusal { code, ..refusal }
    } else {
        refusal
    }
}

/// A group that is in the log.
struct Stored {
    reply: Command<'static>,
    end: u64,
    /// The group changes the configuration of the event bridge, so the response waits for the disk
    /// in either mode.
    flushes: bool,
    /// The number of replicas that its topics demand.
    replicas: usize,
    traced: Option<Steps>,
}

/// The reason why a group is not stored.
struct Refused {
    /// The index of the message that is the cause, if there is one.
    index: Option<usize>,
    refusal: Refusal,
}

impl From<Refusal> for Refused {
    fn from(refusal: Refusal) -> Self {
        Self { index: None, refusal }
    }
}

/// The topics of a group in their order, each with its number of consecutive messages.
type Runs = Vec<(Arc<Topic>, usize)>;

/// A group that is ready to be appended.
struct Encoded<'a> {
    batch: Batch,
    pushed: Vec<Pushed<'a>>,
    runs: Runs,
}

/// The messages of a request.
struct Decoded<'a> {
    messages: Vec<GroupEntry<'a>>,
    /// For APPEND_COPIES, the same messages with their origins. Otherwise it is empty.
    copies: Vec<CopyEntry<'a>>,
}

/// A message that was added to the batch.
struct Pushed<'a> {
    /// The timer topic, if the message waits there.
    waits_in: Option<Arc<Topic>>,
    queue_id: i32,
    kind: MessageType,
    /// It is a value or the deletion of the condition's key.
    has_key: bool,
    labels: Labels<'a>,
}

fn store(context: &Context<'_>) -> Result<Stored, Refused> {
    let broker = context.broker;
    let header = context.header::<AppendGroup>()?;
    let give_way = || give_way_in_bulk(context.request.body.len());
    give_way();

    let config = broker.config.load();
    checks::accepts_sends(&config)?;
    let Decoded { messages, copies } = decode(broker, context.request)?;
    let is_of_mirror = is_of_mirror(context, &copies)?;
    let condition = condition(broker, &header)?;
    quotas::group_may_pass(broker, context.principal, &messages)?;

    let encoder = Encoder {
        context,
        config: &config,
        header: &header,
        suffix: OnceCell::new(),
        is_of_mirror,
    };
    let guarded = copies.first().map_or(Ok(None), |first| encoder.check_guard(&first.message))?;
    let Encoded { mut batch, pushed, runs } = encoder.encode(&messages, &copies)?;

    let replicas = demanded_replicas(context, runs.iter().map(|(topic, _)| topic).chain(&guarded))?;
    let key_index = pushed.iter().rposition(|message| message.has_key);
    if condition.is_some() && key_index.is_none() {
        let remark = "the group must contain a message for the topic and key of its condition";
        return Err(illegal(remark.to_owned()).into());
    }

    give_way();
    let now_ms = clock::now_ms();
    let begun = traces::begin();
    let appended = match &condition {
        Some(condition) => {
            broker.state.compaction.append(&broker.store, &mut batch, condition, now_ms)?
        }
        None => broker.store.append(&mut batch, now_ms),
    };
    let appended = appended.map_err(|error| not_appended(context, error, &batch))?;

    broker.arrived(&batch);
    if pushed.iter().any(|message| message.kind == MessageType::Delay) {
        broker.timers.arrived();
    }

    give_way();
    discover(context, &messages, &pushed, now_ms);
    quotas::group_sent(broker, context.principal, &messages);
    broker.stats.flow.put(batch.len(), batch.bytes());
    broker.stats.flow.sent.add(batch.len() as u64);
    count_traffic(runs, &pushed, &batch);

    let mut body = Vec::with_capacity(pushed.len() * PLACEMENT_BYTES);
    let mut key_offset = None;
    for (index, (message, stored)) in pushed.iter().zip(batch.entries()).enumerate() {
        let queue_offset =
            if message.kind == MessageType::Delay { -1 } else { stored.queue_offset };
        let position = stored.position.cast_signed();
        Placement { queue_id: message.queue_id, queue_offset, position }.encode_into(&mut body);
        if key_index == Some(index) {
            key_offset = Some(queue_offset);
        }
    }

    Ok(Stored {
        reply: Command::reply(&AppendGroupReply { key_offset }).with_body(body),
        end: appended.end,
        flushes: messages.iter().any(|message| internal::is_configuration(message.topic)),
        replicas,
        traced: traces::sent(broker, begun, &batch),
    })
}

/// The highest number of replicas that one of the topics demands. Fails if fewer are in sync.
fn demanded_replicas<'a>(
    context: &Context<'_>,
    topics: impl Iterator<Item = &'a Arc<Topic>>,
) -> Result<usize, Refusal> {
    let limited = topics.filter(|topic| topic.send_limits.is_some());
    let Some(strictest) = limited.max_by_key(|topic| topic.copies()) else { return Ok(1) };
    commit::has_copies(context.broker, strictest).map_err(|refusal| {
        with_exact_code(context.request, ReplyCode::NotEnoughReplicas, refusal)
    })?;
    Ok(strictest.copies())
}

fn not_appended(context: &Context<'_>, error: AppendError, batch: &Batch) -> Refusal {
    context.broker.stats.flow.put_failed(&error, batch.len());
    match error {
        AppendError::DiskFull { .. } => {
            with_exact_code(context.request, ReplyCode::DiskFull, refused(error))
        }
        error => refused(error),
    }
}

/// Updates the shared counters of a topic once for each run of its messages.
fn count_traffic(runs: Runs, pushed: &[Pushed<'_>], batch: &Batch) {
    let mut all = pushed.iter().zip(batch.entries().map(|stored| u64::from(stored.size)));
    for (topic, length) in runs {
        let mut uncounted = Uncounted::default();
        let mut messages = 0;
        let mut bytes = 0;
        for (message, size) in all.by_ref().take(length) {
            if let Some(timers) = &message.waits_in {
                count(timers, 1, 1, size);
                timers.traffic.add(message.kind, size);
            } else {
                uncounted.add(&topic.traffic, message.kind, 1, size);
                messages += 1;
                bytes += size;
            }
        }
        uncounted.count(&topic.traffic);
        count(&topic, messages, messages, bytes);
    }
}

/// Counts the types of a stored group for the catalogue.
fn discover(
    context: &Context<'_>,
    messages: &[GroupEntry<'_>],
    pushed: &[Pushed<'_>],
    now_ms: i64,
) {
    let Context { broker, peer, principal, .. } = *context;
    if !broker.config.load().discovery {
        return;
    }
    let producer = match principal {
        _ if messages.last().is_some_and(|last| is_of_flows(last.topic)) => {
            Producer(ProducerKind::Cluster, b"")
        }
        Some(user) if !user.is_member() => Producer(ProducerKind::User, user.name().as_bytes()),
        _ => Producer(ProducerKind::Address, b""),
    };

    let mut types = Pending::new(peer.remote.ip());
    let mut topic = "";
    let mut is_of_users = false;
    for (message, added) in messages.iter().zip(pushed) {
        if std::mem::replace(&mut topic, message.topic) != message.topic {
            types.change_topic();
            is_of_users = discovery::is_of_users(topic);
        }
        if is_of_users {
            types.add(topic, added.labels, producer, added.queue_id, message.body.len());
        }
    }
    broker.discovery.stored(&broker.discovery.tallies.here(), &types, now_ms);
}

fn decode<'a>(broker: &Broker, request: &'a Command<'_>) -> Result<Decoded<'a>, Refusal> {
    if request.code != RequestCode::AppendCopies.to_wire() {
        let messages = append::decode(&request.body).map_err(|error| illegal(error.to_string()))?;
        // The last message of a flow's commit belongs to the flow, and the others are its output.
        messages.last().map_or(Ok(()), |last| checks::is_open_for(broker, last.topic))?;
        return Ok(Decoded { messages, copies: Vec::new() });
    }
    let copies = copies::decode(&request.body).map_err(|error| illegal(error.to_string()))?;
    Ok(Decoded { messages: copies.iter().map(|copy| copy.message).collect(), copies })
}

/// Whether a mirror sent the copies. The only other sender is a proxy with Kafka records.
fn is_of_mirror(context: &Context<'_>, copies: &[CopyEntry<'_>]) -> Result<bool, Refusal> {
    let Some(CopyEntry { message: last, .. }) = copies.last() else { return Ok(false) };
    // The permission to update that topic separates mirrors from producers, which must not forge a
    // born host.
    if copies.iter().any(|copy| is_of_mirrors(copy.message.topic)) {
        return Ok(true);
    }
    if !kafka::is_of_kafka(last.topic) && !properties::contains(last.properties, kafka::PROPERTY) {
        let remark = "a group of copies must contain a message for an internal topic of mirrors";
        return Err(illegal(remark.to_owned()));
    }
    takes_super(context, "only a super user can store Kafka records").map(|()| false)
}

fn condition(broker: &Broker, header: &AppendGroup) -> Result<Option<Condition>, Refusal> {
    let (topic, key) = match (&header.topic, &header.key, header.expected_offset) {
        (None, None, None) => return Ok(None),
        (Some(topic), Some(key), None | Some(0..)) => (topic, key),
        _ => {
            return Err(invalid(
                "a condition needs the fields topic and key, and its expectedOffset must not be \
                 negative",
            ));
        }
    };
    let expected = header.expected_offset.map_or(Expected::Nothing, Expected::Offset);
    Ok(Some(Condition {
        queue: queue_of_key(broker, topic, key)?,
        key: key.clone().into(),
        expected,
    }))
}

/// Checks the messages of one request as a send would, and encodes them.
struct Encoder<'a> {
    context: &'a Context<'a>,
    config: &'a Config,
    header: &'a AppendGroup,
    /// Copies do not need it.
    suffix: OnceCell<Suffix>,
    is_of_mirror: bool,
}

impl Encoder<'_> {
    fn encode<'m>(
        &self,
        messages: &[GroupEntry<'m>],
        copies: &[CopyEntry<'m>],
    ) -> Result<Encoded<'m>, Refused> {
        let mut batch = Batch::with_limit(STORED_BYTES_MAX);
        self.context.broker.store.begin(&mut batch);
        let bytes: usize =
            messages.iter().map(|message| message.encoded_bytes() + RECORD_OVERHEAD).sum();
        batch.reserve(messages.len(), bytes.min(STORED_BYTES_MAX));

        let mut pushed = Vec::with_capacity(messages.len());
        let mut runs = Runs::new();
        let mut keys = UniqueKeys::new(messages.len());
        for run in messages.chunk_by(|a, b| a.topic == b.topic) {
            let topic = self.topic(run[0].topic, !copies.is_empty());
            let topic = topic.map_err(|refusal| Refused { index: Some(pushed.len()), refusal })?;
            let mut shared = copy::Run { topic: &topic, unique_keys: &mut keys, last_queue: None };
            for message in run {
                let added = match copies.get(pushed.len()) {
                    Some(copy) => self.push_copy(&mut batch, &mut shared, copy),
                    None => self.push(&mut batch, &mut shared, message),
                };
                pushed
                    .push(added.map_err(|refusal| Refused { index: Some(pushed.len()), refusal })?);
            }
            runs.push((topic, run.len()));
        }

        batch.make_group(0);
        Ok(Encoded { batch, pushed, runs })
    }

    fn topic(&self, topic: &str, is_copy: bool) -> Result<Arc<Topic>, Refusal> {
        if is_copy {
            copy::may_copy_to(self.context.broker, topic)?;
        } else if name::retry_group(topic).is_some() {
            return Err(illegal("a group cannot have messages for a retry topic".to_owned()));
        }

        let found = self.context.broker.state.topics.made(topic);
        let found = found.ok_or_else(|| topic_missing(topic))?;
        checks::may_send_to(self.context.broker, self.config, &found)?;
        if !self.is_of_mirror {
            checks::is_not_standby(&found)?;
        }
        // For a send, the route keeps clients away from a read-only topic.
        if !perm::may_write(found.config.perm) {
            let remark = format!("topic {topic} is not writable on this broker");
            return Err(Refusal::new(ReplyCode::NoPermission, remark));
        }
        Ok(found)
    }

    /// Applies the [`kafka::Guard`] of a producer's state. Returns the topic if the group stages a
    /// batch for it.
    fn check_guard(&self, state: &GroupEntry<'_>) -> Result<Option<Arc<Topic>>, Refusal> {
        let guard = properties::get(state.properties, kafka::GUARD_PROPERTY);
        let Some(guard) = guard.filter(|_| kafka::is_of_kafka(state.topic)) else {
            return Ok(None);
        };

        let kafka::Guard { topic: name, queue, id, bytes } =
            serde_json::from_slice(guard).map_err(invalid)?;
        let topic = self.context.broker.topic(&name)?;
        if kafka::short_id(&topic.config.attributes) != Some(id)
            || self.context.broker.state.scaling.is_closed(&name)
            || topic.is_compacted && topic.config.perm == 0
        {
            let remark = format!("topic {name} is moving, or was created again");
            return Err(Refusal::new(ReplyCode::NotLeaderForQueue, remark));
        }

        if let Some(bytes) = bytes {
            self.topic(&name, true)?;
            checks::size(self.config, &name, bytes)?;
        }
        checks::is_open_for(self.context.broker, &name)?;
        topic.check_leads(checks::queue_id(&topic, queue, 0)?)?;
        Ok(bytes.is_some().then_some(topic))
    }

    fn push<'m>(
        &self,
        batch: &mut Batch,
        run: &mut copy::Run<'_>,
        message: &GroupEntry<'m>,
    ) -> Result<Pushed<'m>, Refusal> {
        let Context { broker, peer, request, .. } = *self.context;
        let topic = run.topic;
        let text = std::str::from_utf8(message.properties);
        let text = text.map_err(|_| illegal("the properties are not UTF-8".to_owned()))?;
        let props = SendProperties::of(message.properties);
        check(self.config, topic, message, &props)?;

        let queue_id = match destination::queue_of(topic, &props, message.body)? {
            Some(queue_id) => queue_id,
            None => checks::queue_id(topic, message.queue_id, request.opaque)?,
        };
        topic.check_leads(queue_id)?;

        let send = Send {
            flag: message.flag,
            sys_flag: message.sys_flag,
            born_timestamp: props.own_born_ms().unwrap_or(self.header.born_timestamp),
            properties: Some(text),
            ..Send::plain("", message.topic, queue_id)
        };
        let added: &[u8] =
            if props.unique_key.is_none() { run.unique_keys.next(broker) } else { &[] };
        let suffix = self.suffix.get_or_init(|| Suffix::new(self.config));

        // Only a transactional message needs its unique key here.
        let to =
            destination::choose(broker, self.config, request, &send, &props, topic, queue_id, b"")?;
        let parts = [&*to.properties, separator(&to.properties), added, &suffix.text];
        let new =
            NewMessage { properties: &parts, ..blank_message(broker, peer, &send, message.body) };
        let stored_in = to.other.as_deref().unwrap_or(topic);
        let queue = stored_in.queue(&broker.store, to.queue_id)?;
        broker.store.push(batch, queue, &new).map_err(not_pushed)?;

        let has_key = self.has_key(message, &props, to.other.is_some())?;
        Ok(Pushed {
            waits_in: to.other.clone(),
            queue_id,
            kind: to.message_type(&props),
            has_key,
            labels: props.labels,
        })
    }

    fn push_copy<'m>(
        &self,
        batch: &mut Batch,
        run: &mut copy::Run<'_>,
        entry: &CopyEntry<'m>,
    ) -> Result<Pushed<'m>, Refusal> {
        let Context { broker, peer, request, .. } = *self.context;
        let topic = run.topic;
        let born_ms = self.header.born_timestamp;
        let opaque = request.opaque;
        let defaults = copy::Defaults { born_ms, born_host: peer.remote, opaque };
        let props = SendProperties::of(entry.message.properties);
        let copy::Added { waits_in, queue_id, kind } =
            copy::push(broker, self.config, batch, run, entry, &props, defaults)?;

        let named = entry.message.queue_id;
        if named != queue_id && !self.is_of_mirror && !kafka::is_of_kafka(&topic.name) {
            return Err(illegal(format!(
                "the key belongs to queue {queue_id} of the compacted topic {}, not to queue \
                 {named}",
                topic.name
            )));
        }
        let has_key = self.has_key(&entry.message, &props, waits_in.is_some())?;
        Ok(Pushed { waits_in, queue_id, kind, has_key, labels: props.labels })
    }

    /// Whether a message is a value or the deletion of the condition's key.
    fn has_key(
        &self,
        message: &GroupEntry<'_>,
        props: &SendProperties<'_>,
        is_delayed: bool,
    ) -> Result<bool, Refusal> {
        let has_key = self.header.topic.as_deref() == Some(message.topic)
            && self.header.key.as_ref().is_some_and(|key| key.as_bytes() == props.keys);
        if has_key && is_delayed {
            let remark = "a message for the key of the condition cannot be delayed";
            return Err(illegal(remark.to_owned()));
        }
        Ok(has_key)
    }
}

fn check(
    config: &Config,
    topic: &Topic,
    message: &GroupEntry<'_>,
    props: &SendProperties<'_>,
) -> Result<(), Refusal> {
    let remark = if props.transaction || message.sys_flag & sys_flag::TRANSACTION_MASK != 0 {
        "a group cannot have transactional messages"
    } else if message.sys_flag & !CLIENT_FLAGS != 0 {
        "the system flag has bits that are reserved for brokers"
    } else if props.expected.is_some() && topic.is_compacted {
        "a message of a group cannot have EXPECTED_KEY_OFFSET; use the condition of the request"
    } else {
        checks::has_body(topic, message.body)?;
        if topic.send_limits.is_some() {
            checks::size_in_topic(topic, message.body.len())?;
        }
        return checks::size(config, &topic.name, message.body.len());
    };
    Err(illegal(remark.to_owned()))
}
