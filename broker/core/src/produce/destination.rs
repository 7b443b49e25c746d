//! Chooses the destination of a message: the topic it was sent to, or one for waiting messages or
//! dead letters.
//!
//! Retries that failed too often go to the dead-letter topic, delayed messages to the timer topic,
//! and half messages to the topic of transactions. The properties of a delayed or half message name
//! its real topic.

use std::borrow::Cow;
use std::sync::Arc;

use broker_state::config::Config;
use broker_state::error::{illegal, invalid, topic_missing};
use broker_state::metrics::traffic::MessageType;
use broker_state::topics::{self, Topic};
use protocol::attributes::KEY_PARTITIONER;
use protocol::body::TopicConfig;
use protocol::frame::Command;
use protocol::header::send::Send;
use protocol::kafka::placement;
use protocol::kafka::records::HASHED_KEY_PREFIX;
use protocol::properties::{self, name as property};
use protocol::reply::{Refusal, ReplyCode};
use protocol::{light, name};
use remoting::clock;

use super::properties::{SendProperties, without_broker_only};
use crate::access::quotas::queues;
use crate::broker::Broker;
use crate::capacity;
use crate::delay::recall::Recall;
use crate::delay::wait_until;
use crate::transaction;

/// The room for the properties that a message with a timer gains, without the name of its topic.
const TIMER_BYTES: usize = 160;

/// Where one message goes.
#[derive(Debug)]
pub(super) struct Destination<'a> {
    /// The topic that stores the message, if it is not the one that it was sent to.
    pub other: Option<Arc<Topic>>,
    pub queue_id: i32,
    /// The queue id in the response to the producer.
    pub told_queue_id: i32,
    pub properties: Cow<'a, [u8]>,
    pub is_half: bool,
    pub is_delayed: bool,
    /// Set if the producer may recall the message.
    pub recall: Option<Recall>,
}

impl Destination<'_> {
    /// The type under which the metrics count the message.
    pub(super) fn message_type(&self, props: &SendProperties<'_>) -> MessageType {
        match (self.is_half, self.is_delayed, props.in_order) {
            (true, ..) => MessageType::Transaction,
            (_, true, _) => MessageType::Delay,
            (.., true) => MessageType::Fifo,
            _ => MessageType::Normal,
        }
    }
}

/// Chooses the destination, with the stock broker's checks in its order.
#[expect(clippy::too_many_arguments, reason = "all that is known of one message")]
pub(super) fn choose<'a>(
    broker: &Broker,
    config: &Config,
    request: &Command<'_>,
    send: &Send<'a>,
    props: &SendProperties<'_>,
    sent_to: &Topic,
    mut queue_id: i32,
    unique_key: &[u8],
) -> Result<Destination<'a>, Refusal> {
    let mut other = None;
    let mut properties = Cow::Borrowed(send.properties.unwrap_or_default().as_bytes());
    if props.broker_only {
        properties = Cow::Owned(without_broker_only(&properties));
    }
    enter_light_queues(broker, config, props, send.topic, &mut properties)?;

    let reconsume_times = send.reconsume_times.unwrap_or(0);
    let retried = name::retry_group(send.topic);
    if let Some(group) = retried
        && let Some(dead) = dead_letters(broker, request, send, group, reconsume_times)?
    {
        other = Some(dead);
        queue_id = 0;
    }

    let mut delay_level = props.delay_level;
    if other.as_deref().unwrap_or(sent_to).name.starts_with(name::DEAD_LETTER_PREFIX) {
        // A dead letter is never delayed. The stock broker marks it with level -1.
        delay_level = 0;
        if retried.is_some() {
            properties::set(properties.to_mut(), property::DELAY_TIME_LEVEL, b"-1");
        }
    }

    // Clients before 4.6.1 keep `TRAN_MSG` on a message that they send as a retry.
    let is_half = props.transaction && !(reconsume_times > 0 && delay_level > 0);
    if is_half {
        may_begin(broker, props.timer.is_given() || delay_level > 0)?;
    }

    let told_queue_id = queue_id;
    let mut is_delayed = delay_level > 0;
    let mut recall = None;
    let real_topic = other.as_deref().unwrap_or(sent_to);
    if is_delayed {
        let level = delay_level.min(config.delay_levels_ms.len() as i32);
        let timers = delayed(broker, properties.to_mut(), real_topic, queue_id, level)?;
        other = Some(timers);
        queue_id = 0;
    } else if props.timer.is_given()
        && let Some(Timing { due_ms, now_ms }) = due(broker, config, props)?
    {
        is_delayed = true;
        let mut timed = Vec::with_capacity(properties.len() + real_topic.name.len() + TIMER_BYTES);
        timed.extend_from_slice(&properties);
        let numbers = &broker.timers.send_numbers;
        recall =
            retried.is_none().then(|| Recall { due_ms, send_number: numbers.assign(&mut timed) });
        wait_until(&mut timed, &real_topic.name, queue_id, due_ms, now_ms);
        properties = Cow::Owned(timed);
        other = Some(broker.topic(name::TIMER_TOPIC)?);
        queue_id = 0;
    }

    if is_half {
        let real_topic = other.as_deref().unwrap_or(sent_to);
        let mut half = transaction::half(&properties, unique_key, &real_topic.name, queue_id);
        transaction::recipients::name_user(config, request, &mut half);
        properties = Cow::Owned(half);
        other = Some(broker.topic(name::TRANSACTION_HALF_TOPIC)?);
        queue_id = 0;
    }
    Ok(Destination { other, queue_id, told_queue_id, properties, is_half, is_delayed, recall })
}

/// Names the light queue of a lite message in its properties, and checks the limit of light queues.
pub(super) fn enter_light_queues(
    broker: &Broker,
    config: &Config,
    props: &SendProperties<'_>,
    topic: &str,
    properties: &mut Cow<'_, [u8]>,
) -> Result<(), Refusal> {
    let lite_queue = lite_queue(config, props, topic)?;
    if let Some(queue) = &lite_queue {
        properties::set(properties.to_mut(), property::INNER_MULTI_DISPATCH, queue.as_bytes());
    }
    let names = lite_queue.as_ref().map(String::as_bytes).or(props.light_queues);
    names.map_or(Ok(()), |names| broker.light_queues.check(&broker.store, config, topic, names))
}

/// The light queue of the lite topic that a message is for.
fn lite_queue(
    config: &Config,
    props: &SendProperties<'_>,
    topic: &str,
) -> Result<Option<String>, Refusal> {
    let lite_topic = props.lite_topic.filter(|_| config.light_queues && light::may_enter(topic));
    let Some(lite_topic) = lite_topic else { return Ok(None) };
    let lite_topic = String::from_utf8_lossy(lite_topic);
    name::check_topic(&lite_topic)
        .map_err(|error| illegal(format!("the message has an invalid lite topic: {error}")))?;
    Ok(Some(light::lite_queue(topic, &lite_topic)))
}

/// The due time of a message, and the time from which it was computed.
struct Timing {
    due_ms: i64,
    now_ms: i64,
}

/// The timing of a message with a timer, or `None` if it is already due.
fn due(
    broker: &Broker,
    config: &Config,
    props: &SendProperties<'_>,
) -> Result<Option<Timing>, Refusal> {
    if !config.timers {
        let remark = "timer message is not enabled, timerWheelEnable is false";
        return Err(Refusal::new(ReplyCode::SystemError, remark));
    }

    let now_ms = broker.timers.now_ms();
    let due_ms = props.timer.due_ms(now_ms);
    let due_ms =
        due_ms.ok_or_else(|| illegal("the delay of the message is not a number".to_owned()))?;

    let max_ms = config.timer_max_ms;
    if due_ms.saturating_sub(now_ms) > max_ms {
        return Err(illegal(format!(
            "timer message illegal, the delay time should not be bigger than the max delay \
             {max_ms}ms (timerMaxDelaySec)"
        )));
    }
    Ok((due_ms > now_ms).then_some(Timing { due_ms, now_ms }))
}

/// The queue of a message, if its topic chooses the queue by key or by priority.
pub(super) fn queue_of(
    topic: &Topic,
    props: &SendProperties<'_>,
    body: &[u8],
) -> Result<Option<i32>, Refusal> {
    let queues = topic.config.write_queue_nums;
    if topic.is_compacted {
        if props.keys.trim_ascii().is_empty() {
            return Err(illegal("Required message key is missing".to_owned()));
        }
        // `KEYS` has only the hash of a long key, but Kafka's producers place the key itself.
        if props.keys.starts_with(HASHED_KEY_PREFIX.as_bytes())
            && topic.config.attributes.contains_key(KEY_PARTITIONER)
        {
            return Ok(placement::partition(props.all, body, true, queues));
        }
        return Ok(topic.queue_of_key(props.keys));
    }

    let priority = props.priority.filter(|priority| topic.by_priority && *priority >= 0);
    let is_plain = props.delay_level <= 0 && !props.transaction && !props.timer.is_given();
    Ok(priority.filter(|_| is_plain && queues > 0).map(|priority| priority.min(queues - 1)))
}

/// The queue for a message that names none. The requests of one client rotate through all queues.
pub(super) fn pick_queue(opaque: i32, topic: &Topic) -> Result<i32, Refusal> {
    topic
        .queue_for(opaque.cast_unsigned())
        .ok_or_else(|| Refusal::new(ReplyCode::NoPermission, "the topic has no writable queue"))
}

/// Creates the topic of a send from its template, or as a retry topic.
pub(super) fn create_topic(broker: &Broker, send: &Send<'_>) -> Result<Arc<Topic>, Refusal> {
    name::check_topic(send.topic).map_err(invalid)?;
    if send.topic.starts_with(name::OWN_PREFIX) {
        return Err(topic_missing(send.topic));
    }
    const UNIT: i32 = 1;
    const UNIT_SUBSCRIPTION: i32 = 2;

    let retry = name::retry_group(send.topic).is_some();
    let sys_flag = match (send.unit_mode, retry) {
        (false, _) => 0,
        (true, false) => UNIT,
        (true, true) => UNIT_SUBSCRIPTION,
    };

    match template_topic(broker, send, sys_flag) {
        Some(config) => {
            capacity::check(&broker.state, 0, usize::from(capacity::counts(send.topic)))?;
            queues::check(broker, &[(send.topic, queues::of_config(&config))])?;
            broker.create_topic(config)
        }
        None if retry => broker.topic_or_create(send.topic, 1, sys_flag),
        None => Err(topic_missing(send.topic)),
    }
}

/// The configuration that the template of a send gives to its topic, if the template allows the
/// creation.
pub(super) fn template_topic(
    broker: &Broker,
    send: &Send<'_>,
    sys_flag: i32,
) -> Option<TopicConfig> {
    let template = match send.default_topic {
        // Clients of 4.3 use this name.
        "AUTO_CREATE_TOPIC_KEY" => name::DEFAULT_TOPIC,
        named => named,
    };
    let template = broker.state.topics.get(template).filter(|template| {
        *template.name != *name::DEFAULT_TOPIC || broker.config.load().auto_create_topic
    })?;
    topics::from_template(&template.config, send.topic, send.default_topic_queue_nums, sys_flag)
}

/// Checks whether the broker accepts a half message.
fn may_begin(broker: &Broker, delayed: bool) -> Result<(), Refusal> {
    let config = broker.config.load();
    if config.reject_transactions {
        let ip = config.advertised_ip;
        let remark = format!("the broker[{ip}] sending transaction message is forbidden");
        return Err(Refusal::new(ReplyCode::NoPermission, remark));
    }
    if delayed {
        return Err(illegal("a transactional message cannot be delayed".to_owned()));
    }
    if broker.transactions.is_full() {
        let remark = format!(
            "the broker has reached its limit of {} open transactions",
            transaction::ledger::WAITING_MAX
        );
        return Err(Refusal::new(ReplyCode::SystemBusy, remark));
    }
    Ok(())
}

/// The dead-letter topic of a group, for a message that was retried too often.
fn dead_letters(
    broker: &Broker,
    request: &Command<'_>,
    send: &Send<'_>,
    group: &str,
    reconsume_times: i32,
) -> Result<Option<Arc<Topic>>, Refusal> {
    let config = broker.group(group)?;
    let own = send.max_reconsume_times;
    let own = own.filter(|_| request.version >= protocol::language::version::V3_4_9);
    // An ordered consumer retries in place, so a message that it sends here has finally failed.
    let in_order = broker.state.locks.any_held(group, clock::now_ms());
    if !in_order && reconsume_times <= own.unwrap_or(config.retry_max_times) {
        return Ok(None);
    }
    broker.topic_or_create(&name::dead_letter_topic(group), 1, 0).map(Some)
}

/// Sets the properties with which a message waits for its delay level. Returns the topic in whose
/// first queue it must be stored.
pub fn delayed(
    broker: &Broker,
    properties: &mut Vec<u8>,
    topic: &Topic,
    queue_id: i32,
    level: i32,
) -> Result<Arc<Topic>, Refusal> {
    properties::set(properties, property::DELAY_TIME_LEVEL, level.to_string().as_bytes());
    let now_ms = broker.timers.now_ms();
    let wait_ms = broker.config.load().delay_levels_ms[(level - 1) as usize];
    wait_until(properties, &topic.name, queue_id, now_ms.saturating_add(wait_ms + 1), now_ms);
    broker.topic(name::TIMER_TOPIC)
}
