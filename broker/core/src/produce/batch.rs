//! Decodes a batch request, and refuses what only a single send can do.

use broker_state::config::Config;
use broker_state::error::illegal;
use broker_state::topics::Topic;
use protocol::header::send::Send;
use protocol::message::{self, BatchEntry};
use protocol::record::sys_flag;
use protocol::reply::Refusal;
use protocol::{name, properties};

use super::properties::SendProperties;
use super::{checks, destination};

/// Limit (Sending): Messages in one batch.
const MESSAGES_MAX: usize = 65_535;
/// Limit (Sending): Messages in a batch that is stored as one record.
///
/// The stock broker reads their number as a `short`.
const WHOLE_MESSAGES_MAX: usize = i16::MAX as usize;

/// One message of a batch.
pub(super) struct Message<'a> {
    pub entry: BatchEntry<'a>,
    /// The encoded properties.
    pub text: &'a str,
    pub props: SendProperties<'a>,
    pub queue_id: i32,
}

/// The messages of a batch that was sent to the queue `queue_id`. `outer` are the properties of the
/// request.
pub(super) fn decode<'a>(
    topic: &Topic,
    queue_id: i32,
    outer: &SendProperties<'_>,
    body: &'a [u8],
) -> Result<Vec<Message<'a>>, Refusal> {
    if name::retry_group(&topic.name).is_some() {
        return Err(illegal("a batch cannot be sent to a retry topic".to_owned()));
    }
    check_properties(topic, outer)?;

    let mut messages = Vec::new();
    for entry in message::batch_entries(body) {
        let entry = entry.map_err(|error| illegal(format!("the batch is malformed: {error}")))?;
        if messages.len() == MESSAGES_MAX {
            return Err(illegal(format!("a batch can contain at most {MESSAGES_MAX} messages")));
        }
        let message = decode_one(topic, queue_id, outer, entry);
        messages.push(message.map_err(|refusal| numbered(messages.len(), &refusal))?);
    }

    if messages.is_empty() {
        return Err(illegal("the batch is empty".to_owned()));
    }
    Ok(messages)
}

/// Names the message for which a batch is refused. The remark comes first, because clients compare
/// its beginning.
pub(super) fn numbered(index: usize, refusal: &Refusal) -> Refusal {
    Refusal::new(refusal.code, format!("{} (message {index} of the batch)", refusal.remark))
}

/// Whether the batch is stored as one record. Queues, indexes and filters see only the properties
/// of a record, so a batch is split if they need those of one of its messages.
pub(super) fn stays_whole(
    config: &Config,
    topic: &Topic,
    send: &Send<'_>,
    outer: &SendProperties<'_>,
    messages: &[Message<'_>],
) -> Result<bool, Refusal> {
    let is_common = |(name, _): (&[u8], &[u8])| matches!(name, b"UNIQ_KEY" | b"WAIT" | b"TAGS");
    let is_plain = |Message { entry, props, .. }: &Message<'_>| {
        props.labels.tag == outer.labels.tag
            && props.keys.is_empty()
            && !props.is_routed()
            && (!config.property_filter || properties::pairs(entry.properties).all(is_common))
    };

    // Clients that know of whole batches give them a key.
    let whole = topic.keeps_batches_whole()
        && outer.unique_key.is_some()
        && send.sys_flag & sys_flag::COMPRESSED == 0
        && messages.iter().all(is_plain);
    if whole && messages.len() > WHOLE_MESSAGES_MAX {
        return Err(illegal(format!(
            "a batch for a topic with queue.type=BatchCQ can contain at most {WHOLE_MESSAGES_MAX} \
             messages"
        )));
    }
    Ok(whole)
}

fn decode_one<'a>(
    topic: &Topic,
    queue_id: i32,
    outer: &SendProperties<'_>,
    entry: BatchEntry<'a>,
) -> Result<Message<'a>, Refusal> {
    let text = std::str::from_utf8(entry.properties);
    let text = text.map_err(|_| illegal("the properties are not UTF-8".to_owned()))?;
    let props = SendProperties::of(entry.properties);

    check_properties(topic, &props)?;
    checks::has_body(topic, entry.body)?;
    if outer.is_routed() && !props.is_routed() {
        let remark = "a lite topic, a light queue or a priority must be set on each message, not \
                      on the batch";
        return Err(illegal(remark.to_owned()));
    }

    let queue_id = destination::queue_of(topic, &props, entry.body)?.unwrap_or(queue_id);
    topic.check_leads(queue_id)?;
    Ok(Message { entry, text, props, queue_id })
}

/// The response to a batch has no room for recall handles, transaction ids, or the outcomes of
/// several conditions.
fn check_properties(topic: &Topic, props: &SendProperties<'_>) -> Result<(), Refusal> {
    let remark = if props.delay_level > 0 || props.transaction || props.timer.is_given() {
        "a batch cannot be delayed or transactional"
    } else if props.expected.is_some() && topic.is_compacted {
        "a batch cannot have EXPECTED_KEY_OFFSET; send the message alone, without automatic \
         batching"
    } else {
        return Ok(());
    };
    Err(illegal(remark.to_owned()))
}
