//! The checks that sends and group appends have in common.

use std::sync::Arc;

use broker_state::config::Config;
use broker_state::error::{illegal, invalid, topic_missing};
use broker_state::topics::Topic;
use protocol::attributes::MIRROR_READ_ONLY;
use protocol::body::scaling::Phase;
use protocol::frame::Command;
use protocol::reply::{Refusal, ReplyCode};
use protocol::{enforcement, flows, kafka, mirrors, name, perm};
use remoting::clock;

use super::destination::pick_queue;
use crate::broker::Broker;

/// Refuses messages before `startAcceptSendRequestTimeStamp`.
pub(super) fn accepts_sends(config: &Config) -> Result<(), Refusal> {
    if config.accept_sends_from_ms > clock::now_ms() {
        let remark = format!(
            "broker unable to service, until {} (startAcceptSendRequestTimeStamp)",
            config.accept_sends_from_ms
        );
        return Err(Refusal::new(ReplyCode::SystemError, remark));
    }
    Ok(())
}

/// The topic, if a group append may write it. `is_checked` says that a proxy has checked the messages
/// against enforced schemas.
pub(super) fn writable(
    broker: &Broker,
    config: &Config,
    topic: &str,
    is_of_mirror: bool,
    is_checked: bool,
) -> Result<Arc<Topic>, Refusal> {
    let found = broker.state.topics.made(topic).ok_or_else(|| topic_missing(topic))?;
    may_send_to(broker, config, &found)?;
    if !is_of_mirror {
        is_not_standby(&found)?;
        if let Some(key) = found.dedup.as_ref().and_then(|rule| rule.key.as_ref()) {
            let remark = format!(
                "topic {topic} deduplicates by {key}, which Kafka's producers, flows and group \
                 appends do not support; send over gRPC, HTTP or remoting"
            );
            return Err(Refusal::new(ReplyCode::NoPermission, remark));
        }
        if !is_checked && broker.state.topics.is_enforced(topic) {
            return Err(enforcement::unchecked(topic));
        }
    }
    // For a send, the route keeps clients away from a read-only topic.
    if !perm::may_write(found.config.perm) {
        let remark = format!("topic {topic} is not writable on this broker");
        return Err(Refusal::new(ReplyCode::NoPermission, remark));
    }
    Ok(found)
}

/// Refuses internal and closed topics, and ordered topics on a read-only broker.
pub(super) fn may_send_to(broker: &Broker, config: &Config, topic: &Topic) -> Result<(), Refusal> {
    if !name::may_send_to(&topic.name) {
        let remark = format!("Sending message to topic[{}] is forbidden.", topic.name);
        return Err(Refusal::new(ReplyCode::NoPermission, remark));
    }
    if !perm::may_write(config.permission) && topic.config.order {
        let remark = format!("the broker[{}] sending message is forbidden", config.advertised_ip);
        return Err(Refusal::new(ReplyCode::NoPermission, remark));
    }
    if !topic.config.attributes.is_empty() && broker.state.scaling.is_closed(&topic.name) {
        let remark = format!(
            "the queues of topic {} continue on another broker group; fetch its route again",
            topic.name
        );
        return Err(Refusal::new(ReplyCode::NoPermission, remark));
    }
    // A value that arrived while the topic moves to another broker group would be lost.
    if topic.is_compacted && !perm::may_write(topic.config.perm) {
        let remark = format!("the compacted topic {} is not writable on this broker", topic.name);
        return Err(Refusal::new(ReplyCode::NoPermission, remark));
    }
    Ok(())
}

/// Refuses a send that the topic's deduplication window on another broker group would not see.
pub(super) fn has_window_here(broker: &Broker, topic: &Topic) -> Result<(), Refusal> {
    if topic.dedup.is_none() || crate::placement::is_home(broker, topic) {
        return Ok(());
    }
    let remark = format!(
        "topic {} has a deduplication window, and this broker group does not accept its messages; \
         fetch its route again",
        topic.name
    );
    Err(Refusal::new(ReplyCode::NoPermission, remark))
}

/// Refuses a topic that a mirror keeps read-only. Copies need not pass this check.
pub(super) fn is_not_standby(topic: &Topic) -> Result<(), Refusal> {
    let Some(mirror) = topic.config.attributes.get(MIRROR_READ_ONLY) else { return Ok(()) };
    let remark = format!(
        "the topic {} is read-only here, because the mirror `{mirror}` copies it from another \
         cluster; send to that cluster, or switch with `ferromq mirror promote {mirror}`",
        topic.name
    );
    Err(Refusal::new(ReplyCode::NoPermission, remark))
}

/// Refuses a message for a topic with an enforced schema, unless a proxy has checked it.
#[inline]
pub(super) fn is_checked(
    broker: &Broker,
    topic: &str,
    request: &Command<'_>,
) -> Result<(), Refusal> {
    if broker.state.topics.is_enforced(topic) && !enforcement::is_checked(request) {
        return Err(enforcement::unchecked(topic));
    }
    Ok(())
}

/// Refuses new messages on a retiring broker group. Retries, rules and flows can still finish their
/// work.
pub(super) fn is_open_for(broker: &Broker, topic: &str) -> Result<(), Refusal> {
    let phase = broker.state.scaling.phase();
    if phase < Phase::Closed
        || topic.starts_with(name::RETRY_PREFIX)
        || topic.starts_with(name::DEAD_LETTER_PREFIX)
        // A proxy with an old route also sends the retries and dead letters of other groups'
        // events.
        || topic.starts_with("EVENTBRIDGE_") && phase < Phase::Retired
        || flows::is_of_flows(topic)
        || mirrors::is_of_mirrors(topic)
        || kafka::is_of_kafka(topic)
        // The queues of a static topic are moved, and this broker forwards their messages.
        || broker.state.topics.made(topic).is_some_and(|known| known.mapping.is_some())
    {
        return Ok(());
    }

    let remark = format!(
        "the broker group {} is being retired and accepts no new messages; fetch the route of the \
         topic again",
        broker.config.load().name
    );
    Err(Refusal::new(ReplyCode::NoPermission, remark))
}

/// The queue that a request names. For a negative `queue_id`, the request's `opaque` number selects
/// the queue.
#[inline]
pub(super) fn queue_id(topic: &Topic, queue_id: i32, opaque: i32) -> Result<i32, Refusal> {
    let queue_id = if queue_id < 0 { pick_queue(opaque, topic)? } else { queue_id };
    if queue_id >= topic.queue_count() {
        let Topic { name, config, .. } = topic;
        return Err(invalid(format_args!(
            "request queueId[{queue_id}] is illegal, topic [{name}] has {} write and {} read \
             queues",
            config.write_queue_nums, config.read_queue_nums
        )));
    }
    Ok(queue_id)
}

/// Refuses an empty body, except on a compacted topic, where it is a tombstone.
#[inline]
pub(super) fn has_body(topic: &Topic, body: &[u8]) -> Result<(), Refusal> {
    if body.is_empty() && !topic.is_compacted {
        return Err(illegal("the body of the message is empty".to_owned()));
    }
    Ok(())
}

/// Applies the topic's own limit to the body of one message.
pub(super) fn size_in_topic(topic: &Topic, bytes: usize) -> Result<(), Refusal> {
    match topic.send_limits.map(|limits| limits.body_bytes_max) {
        Some(max) if bytes > max => Err(illegal(format!(
            "the message body for topic {} has {bytes} bytes, over the limit of {max}; send less, \
             or raise the topic's max.message.bytes",
            topic.name
        ))),
        _ => Ok(()),
    }
}

#[inline]
pub(super) fn size(config: &Config, topic: &str, bytes: usize) -> Result<(), Refusal> {
    let max = config.message_bytes_max;
    if bytes > max {
        let remark = format!(
            "the message body for topic {topic} has {bytes} bytes, over the limit of {max} \
             (maxMessageSize)"
        );
        return Err(illegal(remark));
    }
    Ok(())
}
