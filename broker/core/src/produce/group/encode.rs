//! Checks the messages of a group as a send would, and encodes them.

use std::cell::OnceCell;
use std::sync::Arc;

use broker_state::config::Config;
use broker_state::error::{illegal, invalid, not_pushed};
use broker_state::metrics::traffic::MessageType;
use broker_state::topics::Topic;
use protocol::append::GroupEntry;
use protocol::copies::CopyEntry;
use protocol::header::send::Send;
use protocol::record::sys_flag;
use protocol::reply::Refusal;
use protocol::{enforcement, kafka, name, properties};
use store::{Batch, NewMessage};

use super::{Group, RECORD_OVERHEAD, Refused, STORED_BYTES_MAX};
use crate::answer::Context;
use crate::discovery::tally::Labels;
use crate::produce::message::{Suffix, blank_message};
use crate::produce::properties::{SendProperties, separator};
use crate::produce::unique_keys::UniqueKeys;
use crate::produce::{checks, copy, destination};

/// The bits of the system flag that a client may set.
const CLIENT_FLAGS: i32 = sys_flag::COMPRESSED | sys_flag::COMPRESSION_MASK | sys_flag::MULTI_TAGS;

/// The topics of a group in their order, each with its number of consecutive messages.
pub(super) type Runs = Vec<(Arc<Topic>, usize)>;

/// A group that is ready to be appended.
pub(super) struct Encoded<'a> {
    pub(super) batch: Batch,
    pub(super) pushed: Vec<Pushed<'a>>,
    pub(super) runs: Runs,
}

/// A message that was added to the batch.
pub(super) struct Pushed<'a> {
    /// The timer topic, if the message waits there.
    pub(super) waits_in: Option<Arc<Topic>>,
    pub(super) queue_id: i32,
    pub(super) kind: MessageType,
    /// It is a value or the deletion of the condition's key.
    pub(super) has_key: bool,
    pub(super) labels: Labels<'a>,
}

pub(super) struct Encoder<'a> {
    group: &'a Group<'a>,
    config: &'a Config,
    /// Copies do not need it.
    suffix: OnceCell<Suffix>,
}

impl<'a> Encoder<'a> {
    pub(super) fn new(group: &'a Group<'a>, config: &'a Config) -> Self {
        Self { group, config, suffix: OnceCell::new() }
    }

    pub(super) fn encode(&self) -> Result<Encoded<'a>, Refused> {
        let Group { messages, copies, .. } = *self.group;
        let mut batch = Batch::with_limit(STORED_BYTES_MAX);
        self.group.broker.store.begin(&mut batch);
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
            copy::may_copy_to(self.group.broker, topic)?;
        } else if name::retry_group(topic).is_some() {
            return Err(illegal("a group cannot have messages for a retry topic".to_owned()));
        }

        let Group { broker, context, is_of_mirror, .. } = *self.group;
        let is_checked = context.is_none_or(|context| enforcement::is_checked(context.request));
        checks::writable(broker, self.config, topic, is_of_mirror, is_checked)
    }

    /// Applies the [`kafka::Guard`] of a producer's state. Returns the topic if the group stages a
    /// batch for it.
    pub(super) fn check_guard(
        &self,
        state: &GroupEntry<'_>,
    ) -> Result<Option<Arc<Topic>>, Refusal> {
        let guard = properties::get(state.properties, kafka::GUARD_PROPERTY);
        let Some(guard) = guard.filter(|_| kafka::is_of_kafka(state.topic)) else {
            return Ok(None);
        };

        let guard: kafka::Guard = serde_json::from_slice(guard).map_err(invalid)?;
        let topic = copy::guarded(self.group.broker, &guard)?;
        let Some(bytes) = guard.bytes else { return Ok(None) };

        self.topic(&guard.topic, true)?;
        checks::size(self.config, &guard.topic, bytes)?;
        Ok(Some(topic))
    }

    fn push<'m>(
        &self,
        batch: &mut Batch,
        run: &mut copy::Run<'_>,
        message: &GroupEntry<'m>,
    ) -> Result<Pushed<'m>, Refusal> {
        let context = self.group.context.expect("a call from this process has only copies");
        let Context { broker, peer, request, .. } = *context;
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
            born_timestamp: props.own_born_ms().unwrap_or(self.group.born_ms),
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
        let new = NewMessage {
            properties: &parts,
            ..blank_message(broker, peer.remote, &send, message.body)
        };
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
        let Group { broker, born_ms, context, .. } = *self.group;
        let topic = run.topic;
        let opaque = context.map_or(0, |context| context.request.opaque);
        let defaults = copy::Defaults { born_ms, born_host: self.group.remote(), opaque };
        let props = SendProperties::of(entry.message.properties);
        let copy::Added { waits_in, queue_id, kind } =
            copy::push(broker, self.config, batch, run, entry, &props, defaults)?;

        if !self.group.is_of_mirror && !kafka::is_of_kafka(&topic.name) {
            copy::is_in_named_queue(topic, entry.message.queue_id, queue_id)?;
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
        let has_key = self.group.condition.is_some_and(|condition| {
            condition.key.as_bytes() == props.keys && condition.topic == message.topic
        });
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
