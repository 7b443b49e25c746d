//! Send-back: a message that a consumer failed on is retried later, or goes to the dead letters.

use std::sync::Arc;

use broker_state::error::{not_pushed, unreadable};
use broker_state::stats::kind;
use broker_state::topics::Topic;
use protocol::body::SubscriptionGroupConfig;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::send::ConsumerSendMsgBack;
use protocol::id;
use protocol::language::version;
use protocol::name;
use protocol::perm;
use protocol::properties::{self, name as property};
use protocol::record::Record;
use protocol::reply::{Refusal, ReplyCode};
use remoting::outbox::Outbox;
use store::{Batch, NewMessage};

use super::find::is_in_its_queue;
use crate::access::permit::Permit;
use crate::access::quotas::sends;
use crate::answer::{self, Context, Outcome};
use crate::broker::Broker;
use crate::delivery_log;
use crate::pop::reject;
use crate::produce::destination::delayed;
use crate::transaction::copy;

/// Code 36. Reads the message from the log, which may have to wait for the disk.
pub fn send_back(context: &Context<'_>, out: &mut Outbox) {
    answer::blocking_durably(context, out, retry_or_dead_letter);
}

fn retry_or_dead_letter(context: &Context<'_>) -> Outcome {
    let request: ConsumerSendMsgBack = context.header()?;
    let broker = context.broker;
    let group = &request.group;
    let config = broker.group(group)?;
    let own = broker.config.load();
    if !perm::may_write(own.permission) {
        let remark = format!("the broker[{}] sending message is forbidden", own.advertised_ip);
        return Err(Refusal::new(ReplyCode::NoPermission, remark));
    }
    if config.retry_queue_nums <= 0 {
        return Ok(Command::reply(&Empty {}));
    }

    let missing = || {
        let remark = format!("look message by offset failed, {}", request.offset);
        Refusal::new(ReplyCode::SystemError, remark)
    };
    let position = u64::try_from(request.offset).map_err(|_| missing())?;
    let id = request.origin_msg_id.as_deref().unwrap_or_default();
    let record = broker.store.message_with_id(position, id).map_err(unreadable)?;
    let record = record.ok_or_else(missing)?;
    if !is_in_its_queue(broker, &record, position)? {
        return Err(missing());
    }

    let (message, _) = Record::decode(&record).map_err(|_| missing())?;
    if is_from_another_broker(broker, &request, &message) {
        return Err(missing());
    }
    Permit::of(context).check(broker, &message)?;
    // A consumer that retries in its own memory does not notice that its message was rejected.
    if request.revive_qid.is_some_and(|qid| reject::is_settled(broker, group, qid, &message)) {
        return Ok(Command::reply(&Empty {}));
    }

    let max = request.max_reconsume_times.filter(|_| context.request.version >= version::V3_4_9);
    let max = max.unwrap_or(config.retry_max_times);
    let dead = message.reconsume_times >= max || request.delay_level < 0;
    let mut topic = destination(broker, group, &config, dead, request.unit_mode)?;
    sends::check_copy(broker, &topic.name)?;
    let mut queue_id = match topic.config.write_queue_nums {
        // Tools look for dead letters in the first queue, where RocketMQ puts them.
        queues if dead || queues <= 1 => 0,
        queues => (position % queues.unsigned_abs() as u64) as i32,
    };

    let mut properties = of_retried(&message);
    let back = properties::get_str(&properties, property::RETRY_TOPIC).map(str::to_owned);
    if dead {
        // The stock broker leaves this mark.
        properties::set(&mut properties, property::DELAY_TIME_LEVEL, b"0");
    } else {
        const FIRST_LEVEL: i32 = 3;
        let level = match request.delay_level {
            0 => FIRST_LEVEL.saturating_add(message.reconsume_times),
            level => level,
        };
        let level = level.clamp(1, own.delay_levels_ms.len() as i32);
        topic = delayed(broker, &mut properties, &topic, queue_id, level)?;
        queue_id = 0;
    }

    let attempts = request.delivery_attempts.filter(|_| dead).unwrap_or(0);
    let times = message.reconsume_times.saturating_add(1).max(attempts);
    store_copy(broker, &topic, queue_id, &message, &properties, times)?;
    delivery_log::of_send_back(broker, &request, &message, dead);
    if !dead {
        broker.timers.arrived();
    }

    // The property comes from a producer, so it gets a counter only if it names a topic.
    if let Some(back) = back.filter(|back| broker.state.topics.get(back).is_some()) {
        broker.stats.counter(kind::SEND_BACK_PUT_NUMS, &format!("{back}@{group}")).add(1);
    }
    Ok(Command::reply(&Empty {}))
}

/// Whether the consumer means a message from an earlier segment of a moved queue. Its log position
/// is valid only on the broker of that segment. After the refusal, clients send the message to the
/// retry topic themselves.
fn is_from_another_broker(
    broker: &Broker,
    request: &ConsumerSendMsgBack,
    found: &Record<'_>,
) -> bool {
    let topic = request.origin_topic.as_ref().and_then(|name| broker.state.topics.made(name));
    let meant = request.origin_msg_id.as_deref().filter(|id| !id.is_empty());
    let (Some(topic), Some(meant)) = (topic, meant) else { return false };
    topic.mapping.is_some()
        && properties::get_str(found.properties, property::UNIQ_KEY) != Some(meant)
        && id::encode_offset_id(found.store_host, found.physical_offset) != meant
}

/// Stores a message that was popped too often as a dead letter of the group, in the same form as
/// after a send-back.
pub fn dead_letter(
    broker: &Broker,
    group: &str,
    message: &Record<'_>,
    times: i32,
) -> Result<(), Refusal> {
    let config = broker.group(group)?;
    let topic = destination(broker, group, &config, true, false)?;
    let mut properties = of_retried(message);
    properties::set(&mut properties, property::DELAY_TIME_LEVEL, b"0");
    store_copy(broker, &topic, 0, message, &properties, times)
}

/// Stores a copy of a message with a new reconsume count.
fn store_copy(
    broker: &Broker,
    topic: &Topic,
    queue_id: i32,
    message: &Record<'_>,
    properties: &[u8],
    reconsume_times: i32,
) -> Result<(), Refusal> {
    let mut batch = Batch::new();
    let message =
        NewMessage { reconsume_times, properties: &[properties], ..copy(broker, message) };
    let queue = topic.queue(&broker.store, queue_id)?;
    broker.store.push(&mut batch, queue, &message).map_err(not_pushed)?;
    broker.append(&mut batch)?;
    Ok(())
}

/// The properties of a copy, with the original topic and message id. A copy of a copy already has
/// both.
fn of_retried(message: &Record<'_>) -> Vec<u8> {
    let mut properties = message.properties.to_vec();
    if !properties::contains(&properties, property::RETRY_TOPIC) {
        properties::set(&mut properties, property::RETRY_TOPIC, message.topic.as_bytes());
    }
    if !properties::contains(&properties, property::ORIGIN_MESSAGE_ID) {
        let id = id::encode_offset_id(message.store_host, message.physical_offset);
        properties::set(&mut properties, property::ORIGIN_MESSAGE_ID, id.as_bytes());
    }
    properties
}

/// The retry topic of the group, or its dead-letter topic.
fn destination(
    broker: &Broker,
    group: &str,
    config: &SubscriptionGroupConfig,
    dead: bool,
    unit_mode: bool,
) -> Result<Arc<Topic>, Refusal> {
    let unit_subscription = if unit_mode { 2 } else { 0 };
    let topic = if dead {
        broker.topic_or_create(&name::dead_letter_topic(group), 1, 0)?
    } else {
        let queues = config.retry_queue_nums;
        broker.topic_or_create(&name::retry_topic(group), queues, unit_subscription)?
    };
    if !perm::may_write(topic.config.perm) {
        let remark = format!("the topic[{}] sending message is forbidden", topic.name);
        return Err(Refusal::new(ReplyCode::NoPermission, remark));
    }
    Ok(topic)
}
