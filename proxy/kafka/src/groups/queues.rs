//! Reads, commits and removes a group's offsets on the brokers of their queues.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

use auth::Action;
use backend::Failed;
use futures_util::future::{BoxFuture, join_all};
use kafka_core::error::Refusal;
use kafka_core::topics::Topic;
use kafka_protocol::ResponseError;
use protocol::body::{GroupOffsets, OffsetAction, OffsetEntry, OffsetResult};
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::json::{self, Dialect};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use worker::Queue;

use super::client::{consumed_topics, unavailable};
use crate::context::Context;
use crate::server::Server;

/// The error of a partition whose broker cannot answer. Clients repeat offset requests only after
/// errors of a coordinator.
pub(crate) const RETRY: ResponseError = ResponseError::CoordinatorLoadInProgress;

/// The partitions of a request, under the Kafka names of their topics.
pub(crate) type Topics = Vec<(String, Vec<Slot>)>;

/// The group whose offsets are read or changed.
#[derive(Clone, Copy)]
pub(crate) struct OffsetOwner<'a> {
    /// The stored name.
    pub(crate) group: &'a str,
    /// The offsets come from a transaction that is committing.
    pub(crate) is_transactional: bool,
}

impl<'a> OffsetOwner<'a> {
    /// For the requests of consumers and tools.
    pub(crate) fn consumer(group: &'a str) -> Self {
        Self { group, is_transactional: false }
    }
}

/// A partition on its way from the request to the response.
pub(crate) struct Slot {
    pub(crate) partition: i32,
    /// -1 stands for no offset.
    pub(crate) offset: i64,
    pub(crate) metadata: String,
    /// The queue, or the error for this partition. A partition whose queue was removed has no
    /// offset.
    pub(crate) queue: Result<Option<Queue>, Refusal>,
    /// The low 64 bits of the topic's id.
    pub(crate) topic_id: u64,
    /// The result of the last request, which is the condition of a commit.
    pub(crate) seen: Option<OffsetResult>,
    /// The closed queues of the partition, each with its end.
    pub(crate) earlier: Vec<(Self, i64)>,
}

impl Slot {
    pub(crate) fn new(partition: i32) -> Self {
        Self {
            partition,
            offset: -1,
            metadata: String::new(),
            queue: Ok(None),
            topic_id: 0,
            seen: None,
            earlier: Vec::new(),
        }
    }

    /// Whether the partition has failed temporarily, without a response from its broker.
    pub(super) fn is_unreachable(&self) -> bool {
        self.seen.is_none() && self.queue.as_ref().is_err_and(|refusal| refusal.code == RETRY)
    }

    pub(crate) fn locate(&mut self, topic: &Result<Arc<Topic>, Refusal>) {
        self.topic_id = topic.as_ref().map_or(0, |topic| topic.id as u64);
        for (queue, end) in topic.iter().flat_map(|topic| topic.earlier(self.partition)) {
            self.earlier
                .push((Self { queue: Ok(Some(queue.clone())), ..Self::new(self.partition) }, *end));
        }

        let queue = topic.clone().and_then(|topic| topic.queue(self.partition).cloned());
        self.queue = queue.map(Some).or_else(|refusal| match refusal.code {
            ResponseError::PolicyViolation => Ok(None),
            ResponseError::InvalidTopicException => {
                Err(Refusal { code: ResponseError::UnknownTopicOrPartition, ..refusal })
            }
            ResponseError::UnknownTopicOrPartition | ResponseError::TopicAuthorizationFailed => {
                Err(refusal)
            }
            _ => Err(retry(refusal.message)),
        });
    }
}

pub(crate) fn slots(topics: &mut Topics) -> impl Iterator<Item = &mut Slot> {
    topics.iter_mut().flat_map(|(_, slots)| slots)
}

pub(super) fn named_slots(topics: &mut Topics) -> impl Iterator<Item = (&String, &mut Slot)> {
    topics.iter_mut().flat_map(|(name, slots)| std::iter::repeat(&*name).zip(slots))
}

/// The first error after which the request should be repeated.
pub(crate) fn transient_failure(topics: &mut Topics) -> Option<Refusal> {
    slots(topics).find_map(|slot| slot.queue.clone().err().filter(|refusal| refusal.code == RETRY))
}

fn retry(reason: impl Display) -> Refusal {
    Refusal { code: RETRY, ..unavailable(reason) }
}

/// Finds the queue of each partition, and checks the permission for its topic.
pub(crate) async fn locate(context: &Context, topics: &mut Topics, actions: &'static [Action]) {
    for (name, slots) in topics {
        let mut topic = context.topic(name, actions).await;
        // Another proxy may have added the partition, and may already have committed an offset for
        // it.
        let lacks_partition = |topic: &Arc<Topic>| {
            slots.iter().any(|slot| slot.partition as usize >= topic.partitions.len())
        };
        if topic.as_ref().is_ok_and(lacks_partition) {
            topic = context.current_topic(name, actions).await;
        }
        for slot in slots {
            slot.locate(&topic);
        }
    }
}

/// All partitions of the permitted topics in which a group has offsets.
pub(crate) async fn consumed(
    context: &Context,
    group: &str,
    actions: &'static [Action],
) -> Result<Topics, Refusal> {
    let server = &context.server;
    let names = consumed_topics(server, group).await.map_err(|refusal| retry(refusal.message))?;

    let mut topics = Topics::new();
    for stored in names {
        let Some(name) = server.topics.kafka_name(&stored) else { continue };
        match context.topic(&name, actions).await {
            Ok(topic) => {
                topics.push((name, (0..topic.partitions.len() as i32).map(Slot::new).collect()))
            }
            Err(refusal) if refusal.code == ResponseError::LeaderNotAvailable => {
                return Err(retry(refusal.message));
            }
            Err(_) => {}
        }
    }
    Ok(topics)
}

/// Commits the offsets that have not changed since before `confirm`, which asks the coordinator. A
/// proxy that stalls therefore cannot overwrite newer offsets.
pub(crate) async fn commit(
    server: &Server,
    owner: OffsetOwner<'_>,
    topics: &mut Topics,
    confirm: BoxFuture<'_, Result<(), Refusal>>,
) -> Result<(), Refusal> {
    let offsets = Vec::from_iter(slots(topics).map(|slot| slot.offset));
    apply(server, owner, OffsetAction::Read, topics).await;
    for (slot, offset) in slots(topics).zip(offsets) {
        slot.offset = offset;
    }

    confirm.await?;
    for slot in slots(topics) {
        if slot.seen.is_some_and(|seen| seen.topic_id != Some(slot.topic_id.cast_signed())) {
            slot.queue = Err(retry("the topic was created again"));
        }
    }

    // Clients read a negative offset as none, and KafkaJS resets a group by committing one.
    let mut negative = Topics::new();
    for (name, slots) in topics.iter_mut() {
        negative.push((name.clone(), slots.extract_if(.., |slot| slot.offset < 0).collect()));
    }

    apply(server, owner, OffsetAction::Commit, topics).await;
    apply(server, owner, OffsetAction::Remove, &mut negative).await;
    for ((_, slots), (_, removed)) in topics.iter_mut().zip(negative) {
        slots.extend(removed);
    }
    Ok(())
}

/// Applies an action to each partition that has a queue, and stores the outcome in its slot.
///
/// A partition can consist of closed queues and a current one. Each of them stores the offset that
/// is nearest to the group's own, so that lag, resets and mirrors are right.
pub(crate) async fn apply(
    server: &Server,
    OffsetOwner { group, is_transactional }: OffsetOwner<'_>,
    action: OffsetAction,
    topics: &mut Topics,
) {
    let request = GroupOffsets {
        group: group.to_owned(),
        action,
        is_transactional,
        ..GroupOffsets::default()
    };

    let mut earlier = Vec::new();
    for Slot { offset, queue, earlier: parts, .. } in slots(topics) {
        for (part, end) in parts.iter_mut().filter(|_| queue.is_ok()) {
            part.offset = i64::min(*offset, *end);
            *offset = i64::max(*offset, *end);
            earlier.push(part);
        }
    }

    apply_all(server, GroupOffsets { is_earlier: true, ..request.clone() }, earlier).await;
    let current = Vec::from_iter(slots(topics));
    apply_all(server, request, current).await;

    for slot in slots(topics) {
        for (part, end) in slot.earlier.iter().rev() {
            if part.queue.is_err() {
                slot.queue.clone_from(&part.queue);
                slot.seen = part.seen;
            } else if slot.offset == *end || slot.offset < 0 {
                slot.offset = part.offset;
            }
        }
    }

    for (name, slots) in topics {
        if slots.iter().any(|slot| slot.queue.as_ref().is_err_and(|refusal| refusal.code == RETRY))
        {
            server.topic_cache.doubt(name);
        }
    }
}

async fn apply_all(server: &Server, request: GroupOffsets, slots: Vec<&mut Slot>) {
    let mut by_broker = BTreeMap::<String, Vec<(OffsetEntry, &mut Slot)>>::new();
    for slot in slots {
        if let Ok(Some(Queue { topic, broker, id })) = slot.queue.clone() {
            let entry =
                OffsetEntry { topic, queue_id: id, offset: slot.offset, expected: slot.seen };
            by_broker.entry(broker).or_default().push((entry, slot));
        }
    }

    let mut calls = Vec::new();
    for (broker, entries) in &mut by_broker {
        for entries in entries.chunks_mut(GroupOffsets::QUEUES_MAX) {
            let queues = entries.iter().map(|(entry, _)| entry.clone()).collect();
            let request = GroupOffsets { queues, ..request.clone() };
            calls.push(apply_at(server, broker, request, entries));
        }
    }
    join_all(calls).await;
}

async fn apply_at(
    server: &Server,
    broker: &str,
    request: GroupOffsets,
    entries: &mut [(OffsetEntry, &mut Slot)],
) {
    let command = Command::request(RequestCode::GroupOffsets.to_wire(), &Empty {});
    let command = command.with_body(json::write(&request, Dialect::Standard));
    let mut call = Box::pin(server.backend.command(broker, command));
    let reply = server.outages.watch(broker, call.as_mut()).await.unwrap_or_else(Err);
    let results = reply.and_then(|reply| {
        let results = json::read::<Vec<OffsetResult>>(&reply.body);
        results.map_err(|error| Failed::Unreadable(error.to_string()))
    });

    for (at, (_, slot)) in entries.iter_mut().enumerate() {
        slot.queue = Err(match results.as_ref().map(|results| results.get(at)) {
            Ok(Some(result)) if result.code == 0 => {
                slot.offset = result.offset.unwrap_or(-1);
                slot.seen = Some(*result);
                continue;
            }
            Ok(Some(result)) if result.code == ReplyCode::IllegalOperation.to_wire() => {
                let code = match request.action {
                    OffsetAction::Remove => ResponseError::GroupSubscribedToTopic,
                    _ => ResponseError::GroupIdNotFound,
                };
                Refusal::new(code, "consumers of another protocol use the group")
            }
            Ok(Some(result)) if result.code == ReplyCode::PreconditionFailed.to_wire() => {
                retry("another commit has changed the offset")
            }
            Ok(_) => retry(format_args!("the queue is not on {broker}")),
            Err(failed) => retry(failed),
        });
    }
}
