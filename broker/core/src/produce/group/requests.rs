//! The ways in which a group arrives: as APPEND_GROUP or APPEND_COPIES, or as a call from a proxy
//! in this process.

use std::sync::Arc;

use auth::quota::Sender;
use broker_state::compaction::catch_up;
use broker_state::error::{defect, illegal, invalid, unreadable};
use protocol::append::{self, Condition, GroupEntry, PLACEMENT_BYTES};
use protocol::copies::{self, CopyEntry};
use protocol::frame::Command;
use protocol::header::send::{AppendGroup, AppendGroupReply};
use protocol::mirrors::is_of_mirrors;
use protocol::reply::{Refusal, ReplyCode};
use protocol::request::RequestCode;
use protocol::{kafka, properties};
use remoting::blocking::spawn_blocking;
use remoting::clock;
use remoting::outbox::Outbox;
use remoting::workers::give_way_in_bulk;

use super::{Group, Refused, Stored};
use crate::access::permit::takes_super;
use crate::answer::{Context, later};
use crate::broker::Broker;
use crate::placement::Check;
use crate::produce::checks;
use crate::produce::read_key::queue_of_key;
use crate::{commit, producers};

/// Loads the keys for the condition on a thread that may block, unless they are in memory.
pub fn load_keys(broker: &Arc<Broker>, request: &Command<'_>) -> Option<Check> {
    // The handler reports an invalid request.
    let header: AppendGroup = request.fields.read().ok()?;
    let topic = header.topic?;
    let queue = queue_of_key(broker, &topic, &header.key?).ok()?;
    let needs_replay = needs_replay(broker, &topic);
    if !needs_replay && broker.state.compaction.is_loaded(&broker.store, queue) {
        return None;
    }

    let broker = broker.clone();
    let load = move || {
        if needs_replay {
            producers::catch_up(&broker)?;
        }
        let keys = broker.state.compaction.keys(queue);
        catch_up(&broker.store, queue, &keys, || !broker.shutdown.is_cancelled())
            .map_err(unreadable)
    };
    Some(Box::pin(async move { spawn_blocking(load).await.map_err(|_| defect())? }))
}

fn needs_replay(broker: &Broker, topic: &str) -> bool {
    !broker.producers.is_caught_up() && topic.starts_with(kafka::PRODUCERS_PREFIX)
}

/// Codes 300030 and 300032. The response waits for the disk and the replicas as that of a send
/// does.
pub fn append(context: &Context<'_>, out: &mut Outbox) {
    let Stored { key_offset, placements, commit } = match store_request(context) {
        Ok(stored) => stored,
        Err(refused) => return out.now.answer(context.to, refused.into_reply()),
    };

    let mut body = Vec::with_capacity(placements.len() * PLACEMENT_BYTES);
    for placement in placements {
        placement.encode_into(&mut body);
    }
    let mut reply = Command::reply(&AppendGroupReply { key_offset }).with_body(body);

    let Some(commit) = commit else { return out.now.answer(context.to, reply) };
    later(context, out, async move {
        let code = commit.await?;
        if code != ReplyCode::Success {
            reply.code = code.to_wire();
            reply.remark =
                Some("the group was stored, but not flushed or replicated in time".into());
        }
        Ok(reply)
    });
}

/// Stores copies for a proxy in this process, which has checked the permissions of its client and
/// the size of the group.
///
/// Returns `None` if the append may have to wait for replicas, the disk or the keys of its topic.
/// The caller then sends a request, which its session holds for that time.
pub fn append_inside(
    broker: &Broker,
    condition: Option<Condition<'_>>,
    copies: &[CopyEntry<'_>],
    sender: Option<&Sender>,
) -> Option<Result<Stored, Refused>> {
    if !is_ready_inside(broker) {
        return None;
    }
    if let Some(Condition { topic, key, .. }) = condition {
        let queue = queue_of_key(broker, topic, key).ok()?;
        if needs_replay(broker, topic) || !broker.state.compaction.is_loaded(&broker.store, queue) {
            return None;
        }
    }

    let group = Group {
        broker,
        context: None,
        condition,
        born_ms: clock::now_ms(),
        messages: &messages_of(copies),
        copies,
        is_of_mirror: is_of_mirror(copies).ok()?,
        sender,
    };
    Some(group.store())
}

/// Whether a session would serve an append at once.
pub(in crate::produce) fn is_ready_inside(broker: &Broker) -> bool {
    let Some(leader) = broker.leader.get() else { return false };
    let is_leading = leader.is_ready() && leader.handed_over().is_none();
    is_leading && commit::may_begin(broker).is_ok() && broker.store.behind().is_none()
}

/// Gives the refusal of copies or of Kafka's batches a code which says that nothing was stored, and why. The clients
/// of other requests know only RocketMQ's codes.
pub(crate) fn with_exact_code(request: &Command<'_>, code: ReplyCode, refusal: Refusal) -> Refusal {
    use RequestCode::{AppendBatches, AppendCopies, ChangeStaging};

    let is_exact = [AppendCopies, AppendBatches, ChangeStaging]
        .map(RequestCode::to_wire)
        .contains(&request.code);
    if is_exact { Refusal { code, ..refusal } } else { refusal }
}

fn has_copies(request: &Command<'_>) -> bool {
    request.code == RequestCode::AppendCopies.to_wire()
}

fn store_request(context: &Context<'_>) -> Result<Stored, Refused> {
    let Context { broker, request, .. } = *context;
    let header = context.header::<AppendGroup>()?;
    give_way_in_bulk(request.body.len());

    let malformed = |error: append::GroupError| illegal(error.to_string());
    let mut copies = Vec::new();
    let messages = if has_copies(request) {
        copies = copies::decode(&request.body).map_err(malformed)?;
        messages_of(&copies)
    } else {
        let messages = append::decode(&request.body).map_err(malformed)?;
        // The last message of a flow's commit belongs to the flow, and the others are its output.
        messages.last().map_or(Ok(()), |last| checks::is_open_for(broker, last.topic))?;
        messages
    };

    let is_of_mirror = is_of_mirror(&copies)?;
    if !copies.is_empty() && !is_of_mirror {
        takes_super(context, "only a super user can store Kafka records")?;
    }

    let group = Group {
        broker,
        context: Some(context),
        condition: condition(&header)?,
        born_ms: header.born_timestamp,
        messages: &messages,
        copies: &copies,
        is_of_mirror,
        sender: None,
    };
    group.store()
}

fn messages_of<'a>(copies: &[CopyEntry<'a>]) -> Vec<GroupEntry<'a>> {
    copies.iter().map(|copy| copy.message).collect()
}

/// Whether a mirror sent the copies. The only other sender is a proxy with Kafka records.
fn is_of_mirror(copies: &[CopyEntry<'_>]) -> Result<bool, Refusal> {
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
    Ok(false)
}

fn condition(header: &AppendGroup) -> Result<Option<Condition<'_>>, Refusal> {
    match (&header.topic, &header.key, header.expected_offset) {
        (None, None, None) => Ok(None),
        (Some(topic), Some(key), expected @ (None | Some(0..))) => {
            Ok(Some(Condition { topic, key, expected }))
        }
        _ => Err(invalid(
            "a condition needs the fields topic and key, and its expectedOffset must not be \
             negative",
        )),
    }
}
