//! OffsetCommit, OffsetFetch and OffsetDelete.

use std::collections::{BTreeSet, HashMap};

use auth::Action;
use coordinator::heartbeats::Partitions;
use coordinator::transactions::{self, Offset};
use coordinator::{Note, Reply, Request, Sender};
use kafka_core::context::Decode;
use kafka_core::error::{Refusal, text};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use kafka_protocol::messages::{OffsetCommitResponse, OffsetDeleteResponse, OffsetFetchResponse};
use kafka_wire::Reader;
use protocol::body::OffsetAction;
use protocol::flows::hash;
use protocol::kafka::stored_group;
use remoting::clock;

use super::client::{ask, call_transactions, permit};
use super::commits::Answer;
use super::listings::{READ, description};
use super::members::sender;
use super::queues::{self, OffsetOwner, RETRY, Slot, Topics, named_slots, slots};
use super::withholding;
use crate::context::{Context, DELETE_OFFSETS};

/// The default of Kafka's `offset.metadata.max.bytes`.
const METADATA_BYTES_MAX: usize = 4096;

pub(crate) struct OffsetCommit {
    group: String,
    sender: Sender,
    topics: Topics,
}

pub(crate) struct OffsetDelete {
    group: String,
    topics: Topics,
}

pub(crate) struct OffsetFetch {
    /// Before version 8, there is exactly one group.
    groups: Vec<FetchedGroup>,
    wants_stable: bool,
}

struct FetchedGroup {
    name: String,
    /// Tools name no member.
    member: Option<Sender>,
    /// `None` asks for all offsets of the group.
    topics: Option<Topics>,
}

impl Decode for OffsetCommit {
    fn decode(reader: &mut Reader, version: i16) -> kafka_wire::Result<Self> {
        let group = reader.string()?;
        let sender = match version {
            0 => Sender { generation: -1, ..Sender::default() },
            _ => sender(reader, version >= 7)?,
        };
        if (2..=4).contains(&version) {
            let _retention_ms = reader.i64()?;
        }

        // Version 1 has a time of the commit where later versions have a leader epoch.
        let unused_bytes = match version {
            1 => 8,
            6.. => 4,
            _ => 0,
        };
        Ok(Self { group, sender, topics: offsets_with(reader, unused_bytes)? })
    }
}

impl Decode for OffsetFetch {
    fn decode(reader: &mut Reader, version: i16) -> kafka_wire::Result<Self> {
        let group = |reader: &mut Reader| {
            let name = reader.string()?;
            let mut member = None;
            if version >= 9 {
                let id = reader.string()?;
                let sender = Sender { member: id, instance: None, generation: reader.i32()? };
                member = Some(sender).filter(|sender| sender.generation > 0);
            }
            Ok(FetchedGroup { name, member, topics: reader.nullable_structs(partitions)? })
        };
        let mut groups = if version >= 8 { reader.structs(group)? } else { vec![group(reader)?] };

        // A repeated name must not multiply the size of the response.
        let mut seen = BTreeSet::new();
        groups.retain(|group| seen.insert(group.name.clone()));
        Ok(Self { groups, wants_stable: version >= 7 && reader.bool()? })
    }
}

impl Decode for OffsetDelete {
    fn decode(reader: &mut Reader, _version: i16) -> kafka_wire::Result<Self> {
        Ok(Self { group: reader.string()?, topics: reader.structs(partitions)? })
    }
}

pub(crate) fn with_offsets(
    reader: &mut Reader,
    has_leader_epoch: bool,
) -> kafka_wire::Result<Topics> {
    offsets_with(reader, if has_leader_epoch { 4 } else { 0 })
}

/// Reads offsets that each have a field of `unused_bytes` before their metadata.
fn offsets_with(reader: &mut Reader, unused_bytes: usize) -> kafka_wire::Result<Topics> {
    let slot = |reader: &mut Reader| {
        let partition = reader.i32()?;
        let offset = reader.i64()?;
        reader.skip(unused_bytes)?;
        Ok(Slot { offset, metadata: reader.string()?, ..Slot::new(partition) })
    };
    reader.structs(|topic| Ok((topic.string()?, topic.structs(slot)?)))
}

pub(crate) fn partitions(reader: &mut Reader) -> kafka_wire::Result<(String, Vec<Slot>)> {
    Ok((reader.string()?, reader.array(|fields| fields.i32().map(Slot::new))?))
}

pub(crate) async fn commit_offsets(
    context: &Context,
    OffsetCommit { group, sender, mut topics }: OffsetCommit,
) -> OffsetCommitResponse {
    let offsets = named_slots(&mut topics).map(|(name, slot)| {
        (partition_key(name, slot), hash(&[&slot.offset.to_be_bytes(), slot.metadata.as_bytes()]))
    });
    let offsets = HashMap::from_iter(offsets);

    let outcome = commit(context, &group, sender.clone(), &mut topics).await;
    if outcome.is_ok() && sender.generation >= 0 {
        Box::pin(answer_unreachable(context, &group, &sender, &offsets, &mut topics)).await;
    }

    let partition = |slot: Slot| {
        let code = context.code(&outcome.clone().and(slot.queue));
        OffsetCommitResponsePartition::default()
            .with_partition_index(slot.partition)
            .with_error_code(code)
    };
    let topics = topics.into_iter().map(|(name, slots)| {
        OffsetCommitResponseTopic::default()
            .with_name(text(name).into())
            .with_partitions(slots.into_iter().map(partition).collect())
    });
    OffsetCommitResponse::default().with_topics(topics.collect())
}

async fn commit(
    context: &Context,
    group: &str,
    sender: Sender,
    topics: &mut Topics,
) -> Result<(), Refusal> {
    let stored = permit(context, group, &[Action::Sub]).await?;
    let notes =
        validate(context, topics, false).await.into_iter().map(|offset| offset.note).collect();
    let confirm = async { ask(context, group, Request::Commit { sender, notes }).await.map(drop) };
    queues::commit(&context.server, OffsetOwner::consumer(&stored), topics, Box::pin(confirm)).await
}

/// Keeps the unreachable partitions of a member's commit from blocking it. `offsets` has the hash
/// of each offset.
async fn answer_unreachable(
    context: &Context,
    group: &str,
    sender: &Sender,
    offsets: &HashMap<u64, u64>,
    topics: &mut Topics,
) {
    let mut overdue = Vec::new();
    let mut partitions = Partitions::new();
    {
        let mut commits = context.commits.lock();
        commits.begin(group, sender);
        for (name, slot) in named_slots(topics) {
            let key = partition_key(name, slot);
            if slot.queue.is_ok() {
                commits.stored(key, offsets[&key]);
            } else if !slot.is_unreachable() {
                commits.forget(key);
            } else {
                match commits.unreachable(key, offsets[&key], clock::instant()) {
                    Answer::Stored => slot.queue = Ok(None),
                    Answer::Repeat => {}
                    Answer::GiveUp => {
                        partitions.entry(name.clone()).or_default().insert(slot.partition);
                        overdue.push(slot);
                    }
                }
            }
        }
    }

    if !overdue.is_empty()
        && let Some(refusal) = withholding::give_up(context, group, sender, partitions).await
    {
        for slot in overdue {
            slot.queue = Err(refusal.clone());
        }
    }
}

fn partition_key(topic: &str, slot: &Slot) -> u64 {
    hash(&[topic.as_bytes(), &slot.partition.to_be_bytes()])
}

/// Returns the offsets that can be committed. The slots of the others get their errors.
pub(crate) async fn validate(
    context: &Context,
    topics: &mut Topics,
    is_transactional: bool,
) -> Vec<Offset> {
    queues::locate(context, topics, &[Action::Sub]).await;
    let mut offsets = Vec::new();
    for (name, slot) in named_slots(topics) {
        if slot.metadata.len() > METADATA_BYTES_MAX {
            let message = format!("the metadata has more than {METADATA_BYTES_MAX} bytes");
            slot.queue = Err(Refusal::new(ResponseError::OffsetMetadataTooLarge, message));
        } else if slot.offset < 0 && is_transactional {
            slot.queue =
                Err(Refusal::new(ResponseError::OffsetOutOfRange, "the offset is negative"));
        } else if let Ok(Some(queue)) = &slot.queue {
            let topic = queue.topic.clone();
            let text = std::mem::take(&mut slot.metadata);
            let note = Note { topic, partition: slot.partition, offset: slot.offset, text };
            offsets.push(Offset { name: name.clone(), topic_id: slot.topic_id, note });
        }
    }
    offsets
}

pub(crate) async fn fetch_offsets(context: &Context, request: OffsetFetch) -> OffsetFetchResponse {
    let mut groups = Vec::new();
    for group in request.groups {
        let name = group.name.clone();
        let response = Box::pin(fetch_group(context, group, request.wants_stable)).await;
        if context.version < 8 {
            return response;
        }
        groups.push(as_group(response).with_group_id(text(name).into()));
    }
    OffsetFetchResponse::default().with_groups(groups)
}

/// From version 8 on, the same fields have other types.
fn as_group(response: OffsetFetchResponse) -> OffsetFetchResponseGroup {
    let partition = |old: OffsetFetchResponsePartition| {
        OffsetFetchResponsePartitions::default()
            .with_partition_index(old.partition_index)
            .with_committed_offset(old.committed_offset)
            .with_metadata(old.metadata)
            .with_error_code(old.error_code)
    };
    let topics = response.topics.into_iter().map(|old| {
        OffsetFetchResponseTopics::default()
            .with_name(old.name)
            .with_partitions(old.partitions.into_iter().map(partition).collect())
    });
    OffsetFetchResponseGroup::default()
        .with_error_code(response.error_code)
        .with_topics(topics.collect())
}

async fn fetch_group(
    context: &Context,
    FetchedGroup { name, member, topics }: FetchedGroup,
    wants_stable: bool,
) -> OffsetFetchResponse {
    let wants_all = topics.is_none();
    let mut topics = topics.unwrap_or_default();
    let outcome = fetch(context, &name, member, wants_all, wants_stable, &mut topics).await;
    if outcome.is_err() && context.version >= 2 {
        return OffsetFetchResponse::default().with_error_code(context.code(&outcome));
    }

    let partition = |slot: Slot| {
        OffsetFetchResponsePartition::default()
            .with_partition_index(slot.partition)
            .with_committed_offset(if outcome.is_ok() { slot.offset } else { -1 })
            .with_metadata(Some(text(slot.metadata)))
            .with_error_code(context.code(&outcome.clone().and(slot.queue)))
    };
    let topics = topics.into_iter().map(|(name, mut slots)| {
        slots.retain(|slot| !wants_all || slot.offset >= 0 || slot.queue.is_err());
        OffsetFetchResponseTopic::default()
            .with_name(text(name).into())
            .with_partitions(slots.into_iter().map(partition).collect())
    });
    OffsetFetchResponse::default().with_topics(topics.collect())
}

async fn fetch(
    context: &Context,
    group: &str,
    member: Option<Sender>,
    wants_all: bool,
    wants_stable: bool,
    topics: &mut Topics,
) -> Result<(), Refusal> {
    let stored = permit(context, group, READ).await?;
    if wants_all {
        *topics = Box::pin(queues::consumed(context, &stored, READ)).await?;
    }
    queues::locate(context, topics, READ).await;

    // This comes before the read, because a transaction may complete between the two.
    let call = transactions::Call::Unstable(group.to_owned());
    if wants_stable
        && let Ok(transactions::Reply::Unstable(all)) =
            call_transactions(&context.server, call).await?
    {
        let all = BTreeSet::from_iter(all.iter().map(|(name, partition)| (name, *partition)));
        for (name, slot) in named_slots(topics) {
            if slot.queue.is_ok() && all.contains(&(name, slot.partition)) {
                let message = "an open transaction has an offset for the partition";
                slot.queue = Err(Refusal::new(ResponseError::UnstableOffsetCommit, message));
            }
        }
    }

    queues::apply(&context.server, OffsetOwner::consumer(&stored), OffsetAction::Read, topics)
        .await;
    // A note applies only while its offset is the committed one.
    let mut texts = HashMap::new();
    if let Reply::Notes(notes) = notes(context, group, member).await? {
        texts.extend(
            notes.into_iter().map(|note| ((note.topic, note.partition, note.offset), note.text)),
        );
    }

    for slot in slots(topics) {
        match &slot.queue {
            Ok(Some(queue)) => {
                slot.metadata = texts
                    .remove(&(queue.topic.clone(), slot.partition, slot.offset))
                    .unwrap_or_default();
            }
            // With -1, the consumer would start at its `auto.offset.reset`.
            Err(refusal) if refusal.code == RETRY => return Err(refusal.clone()),
            Err(refusal) if refusal.code == ResponseError::UnknownTopicOrPartition => {
                slot.queue = Ok(None)
            }
            _ => {}
        }
    }
    Ok(())
}

/// Asks for the notes, which also checks the epoch of a member of the consumer protocol.
async fn notes(context: &Context, group: &str, member: Option<Sender>) -> Result<Reply, Refusal> {
    ask(context, group, member.map_or(Request::Notes, Request::NotesFor)).await
}

pub(crate) async fn delete_offsets(
    context: &Context,
    OffsetDelete { group, mut topics }: OffsetDelete,
) -> OffsetDeleteResponse {
    let outcome = delete(context, &group, &mut topics).await;
    context.audit("OffsetDelete", &format!("group={}", stored_group(&group)), &outcome);

    let partition = |slot: Slot| {
        OffsetDeleteResponsePartition::default()
            .with_partition_index(slot.partition)
            .with_error_code(context.code(&slot.queue))
    };
    let topics = topics.into_iter().filter(|_| outcome.is_ok()).map(|(name, slots)| {
        OffsetDeleteResponseTopic::default()
            .with_name(text(name).into())
            .with_partitions(slots.into_iter().map(partition).collect())
    });
    OffsetDeleteResponse::default()
        .with_error_code(context.code(&outcome))
        .with_topics(topics.collect())
}

async fn delete(context: &Context, group: &str, topics: &mut Topics) -> Result<(), Refusal> {
    let known = description(context, group, &[Action::Delete]).await?;
    let has_members = || Refusal::new(ResponseError::NonEmptyGroup, "the group has members");
    let subscribed = known.subscribed().ok_or_else(has_members)?;

    queues::locate(context, topics, DELETE_OFFSETS).await;
    for (name, slots) in topics.iter_mut() {
        if subscribed.contains(name.as_str()) {
            for slot in slots {
                let code = ResponseError::GroupSubscribedToTopic;
                slot.queue = Err(Refusal::new(code, "members read the topic"));
            }
        }
    }

    let stored = stored_group(group);
    let owner = OffsetOwner::consumer(&stored);
    queues::apply(&context.server, owner, OffsetAction::Remove, topics).await;
    Ok(())
}
