//! Checks and encodes a message of APPEND_COPIES, which is stored as it was in another cluster.

use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::Arc;

use broker_state::config::Config;
use broker_state::error::{illegal, not_pushed};
use broker_state::metrics::traffic::MessageType;
use broker_state::topics::Topic;
use protocol::attributes::KEY_PARTITIONER;
use protocol::copies::CopyEntry;
use protocol::kafka::{self, Guard, STAGED_PREFIX};
use protocol::mirrors::is_of_mirrors;
use protocol::name;
use protocol::properties::{self, name as property};
use protocol::record::sys_flag;
use protocol::reply::{Refusal, ReplyCode};
use store::{Batch, NewMessage, QueueRef};

use super::properties::{SendProperties, separator};
use super::unique_keys::UniqueKeys;
use super::{checks, destination};
use crate::broker::Broker;
use crate::delay::wait_until;

/// The longest delay of a copy, unless `timerMaxDelaySec` is longer. The source has accepted the
/// delay already, so a lower setting of this broker must not lose the message.
const DELAY_MAX_MS: i64 = 10 * 365 * 86_400_000;
/// The bits of the system flag that a copy may have. The store sets the bits of the hosts again.
const COPY_FLAGS: i32 = sys_flag::COMPRESSED
    | sys_flag::COMPRESSION_MASK
    | sys_flag::MULTI_TAGS
    | sys_flag::TRANSACTION_COMMIT
    | sys_flag::BORN_HOST_V6
    | sys_flag::STORE_HOST_V6;

/// The values of the request that a copy takes if it has none of its own.
#[derive(Clone, Copy)]
pub(super) struct Defaults {
    pub born_ms: i64,
    pub born_host: SocketAddr,
    /// Selects the queue of a message that names none.
    pub opaque: i32,
}

/// The state that consecutive messages for one topic share.
pub(super) struct Run<'a> {
    pub topic: &'a Topic,
    pub unique_keys: &'a mut UniqueKeys,
    /// The queue of the last copy, which this broker leads.
    pub last_queue: Option<(i32, QueueRef)>,
}

/// Where a copy was added.
pub(super) struct Added {
    /// The timer topic, if the message waits there.
    pub waits_in: Option<Arc<Topic>>,
    pub queue_id: i32,
    pub kind: MessageType,
}

/// Refuses the topics whose records brokers interpret, and new messages on a retiring broker group.
pub(super) fn may_copy_to(broker: &Broker, topic: &str) -> Result<(), Refusal> {
    if topic.starts_with(name::SYSTEM_PREFIX) {
        return Err(illegal(format!("the system topic {topic} cannot receive copies")));
    }
    checks::is_open_for(broker, topic)
}

/// The topic of a Kafka transaction's guard. Fails unless this broker has the partition.
pub(super) fn guarded(broker: &Broker, guard: &Guard) -> Result<Arc<Topic>, Refusal> {
    let name = &guard.topic;
    let topic = broker.topic(name)?;
    if kafka::short_id(&topic.config.attributes) != Some(guard.id)
        || broker.state.scaling.is_closed(name)
        || topic.is_compacted && topic.config.perm == 0
    {
        let remark = format!("topic {name} is moving, or was created again");
        return Err(Refusal::new(ReplyCode::NotLeaderForQueue, remark));
    }

    checks::is_open_for(broker, name)?;
    topic.check_leads(checks::queue_id(&topic, guard.queue, 0)?)?;
    Ok(topic)
}

pub(super) fn push(
    broker: &Broker,
    config: &Config,
    batch: &mut Batch,
    run: &mut Run<'_>,
    copy: &CopyEntry<'_>,
    props: &SendProperties<'_>,
    defaults: Defaults,
) -> Result<Added, Refusal> {
    let topic = run.topic;
    let message = &copy.message;
    check(config, topic, copy)?;

    let by_key =
        if topic.is_compacted { destination::queue_of(topic, props, message.body)? } else { None };
    // Kafka's producers choose the partition, and not all of them use Java's hash.
    let by_key = by_key
        .filter(|_| message.queue_id < 0 || !topic.config.attributes.contains_key(KEY_PARTITIONER));
    let named = || checks::queue_id(topic, message.queue_id, defaults.opaque);
    let queue_id = by_key.map_or_else(named, Ok)?;

    let queue = match run.last_queue {
        Some((id, queue)) if id == queue_id => queue,
        _ => topic.check_leads(queue_id).and_then(|()| topic.queue(&broker.store, queue_id))?,
    };
    run.last_queue = Some((queue_id, queue));

    let mut text = Cow::Borrowed(message.properties);
    // A receipt handle of the source would acknowledge another message here.
    if props.broker_only && properties::contains(&text, "POP_CK") {
        properties::remove(text.to_mut(), "POP_CK");
    }
    destination::enter_light_queues(broker, config, props, message.topic, &mut text)?;

    let mut waits_in = None;
    if let Some(due_ms) = copy.due_ms {
        schedule(broker, config, text.to_mut(), topic, queue_id, due_ms)?;
        waits_in = Some(broker.topic(name::TIMER_TOPIC)?);
    }

    let added: &[u8] = if props.unique_key.is_none() { run.unique_keys.next(broker) } else { &[] };
    let between = if added.is_empty() { &[] } else { separator(&text) };
    let new = NewMessage {
        flag: message.flag,
        sys_flag: message.sys_flag,
        born_timestamp: if copy.born_ms == 0 { defaults.born_ms } else { copy.born_ms },
        born_host: copy.born_host.unwrap_or(defaults.born_host),
        store_host: broker.store_host,
        reconsume_times: copy.reconsume_times,
        prepared_transaction_offset: 0,
        body: message.body,
        properties: &[&*text, between, added],
    };

    let (queue, kind) = match &waits_in {
        Some(timers) => (timers.queue(&broker.store, 0)?, MessageType::Delay),
        None if props.in_order => (queue, MessageType::Fifo),
        None => (queue, MessageType::Normal),
    };
    broker.store.push(batch, queue, &new).map_err(not_pushed)?;
    Ok(Added { waits_in, queue_id, kind })
}

/// Refuses a Kafka record whose key has placed it in another queue than its producer has chosen.
pub(super) fn is_in_named_queue(topic: &Topic, named: i32, queue_id: i32) -> Result<(), Refusal> {
    if named != queue_id {
        return Err(illegal(format!(
            "the key belongs to queue {queue_id} of the compacted topic {}, not to queue {named}",
            topic.name
        )));
    }
    Ok(())
}

fn check(config: &Config, topic: &Topic, copy: &CopyEntry<'_>) -> Result<(), Refusal> {
    let flags = copy.message.sys_flag;
    let remark = if !sys_flag::enters_queue(flags) {
        "a prepared or rolled back message cannot be copied"
    } else if flags & (sys_flag::INNER_BATCH | sys_flag::NEED_UNWRAP) != 0 {
        "a batch in one record cannot be copied; send each of its messages"
    } else if flags & !COPY_FLAGS != 0 {
        "the system flag has bits that are reserved for brokers"
    } else if !copy.message.properties.is_ascii()
        && std::str::from_utf8(copy.message.properties).is_err()
    {
        "the properties are not UTF-8"
    } else if copy.reconsume_times < 0 {
        "the reconsume count is negative"
    } else {
        // Such a body is a whole record, or a part of a batch. The limit of the store leaves room
        // for that.
        let is_wrapped = || is_of_mirrors(&topic.name) || topic.name.starts_with(STAGED_PREFIX);
        let checked = checks::size(config, &topic.name, copy.message.body.len());
        return if checked.is_err() && is_wrapped() { Ok(()) } else { checked };
    };
    Err(illegal(remark.to_owned()))
}

/// Sets the properties with which a message waits in the timer topic.
fn schedule(
    broker: &Broker,
    config: &Config,
    text: &mut Vec<u8>,
    topic: &Topic,
    queue_id: i32,
    due_ms: i64,
) -> Result<(), Refusal> {
    let now_ms = broker.timers.now_ms();
    let max_ms = config.timer_max_ms.max(DELAY_MAX_MS);
    let delay_ms = due_ms.saturating_sub(now_ms);
    if delay_ms > max_ms {
        return Err(illegal(format!("the message is due in more than {max_ms} ms")));
    }

    // Delay levels and retries work without timers, so their copies must be accepted too.
    let level_ms = config.delay_levels_ms.iter().copied().max().unwrap_or(0);
    if !config.timers && delay_ms > level_ms {
        return Err(illegal(format!(
            "the message is due after the longest delay level of {level_ms} ms, and \
             timerWheelEnable is false"
        )));
    }

    // With this property, the record would recall another message.
    properties::remove(text, property::TIMER_DEL_UNIQKEY);
    // The message keeps the number of its send, so that the recall handle from the source still
    // selects it.
    wait_until(text, &topic.name, queue_id, due_ms.max(now_ms + 1), now_ms);
    Ok(())
}
