//! InitProducerId, AddPartitionsToTxn, AddOffsetsToTxn, TxnOffsetCommit and EndTxn.

use std::time::Duration;

use auth::Action;
use coordinator::Sender;
use coordinator::transactions::{Call, Error, Partitions, Producer, Reply, Request};
use kafka_core::context::Decode;
use kafka_core::error::{Refusal, text};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnResponse, AddPartitionsToTxnResponse, EndTxnResponse, InitProducerIdResponse,
    TxnOffsetCommitResponse,
};
use kafka_wire::Reader;
use remoting::clock;

use super::client::{
    ask, ask_number, change, check_id, permit_id, refusal, unexpected, user, without_fenced,
};
use super::completion::complete;
use crate::context::Context;
use crate::groups::client::permit;
use crate::groups::queues::{self, RETRY, Slot, Topics, slots};
use crate::groups::{members, offsets};

/// How long a request waits for the completion of a transaction. The client then repeats the
/// request.
const WAIT_MAX: Duration = Duration::from_secs(5);
const BUSY_PAUSE: Duration = Duration::from_millis(50);

pub(crate) struct InitProducer {
    /// The transactional id, which a producer without transactions lacks.
    id: Option<String>,
    timeout_ms: i32,
    /// The producer that asks for a new epoch.
    current: Option<Producer>,
}

pub(crate) struct AddPartitions {
    id: String,
    producer: Producer,
    topics: Topics,
}

pub(crate) struct AddOffsets {
    id: String,
    producer: Producer,
    group: String,
}

pub(crate) struct CommitOffsets {
    id: String,
    group: String,
    producer: Producer,
    sender: Sender,
    topics: Topics,
}

pub(crate) struct End {
    id: String,
    producer: Producer,
    commits: bool,
}

fn producer(reader: &mut Reader) -> kafka_wire::Result<Producer> {
    Ok((reader.i64()?, reader.i16()?))
}

impl Decode for InitProducer {
    fn decode(reader: &mut Reader, version: i16) -> kafka_wire::Result<Self> {
        let id = reader.nullable_string()?;
        let timeout_ms = reader.i32()?;
        let current = (version >= 3).then(|| producer(reader)).transpose()?;
        Ok(Self {
            id: id.filter(|id| !id.is_empty()),
            timeout_ms,
            current: current.filter(|(producer_id, _)| *producer_id >= 0),
        })
    }
}

impl Decode for AddPartitions {
    fn decode(reader: &mut Reader, _: i16) -> kafka_wire::Result<Self> {
        Ok(Self {
            id: reader.string()?,
            producer: producer(reader)?,
            topics: reader.structs(offsets::partitions)?,
        })
    }
}

impl Decode for AddOffsets {
    fn decode(reader: &mut Reader, _: i16) -> kafka_wire::Result<Self> {
        Ok(Self { id: reader.string()?, producer: producer(reader)?, group: reader.string()? })
    }
}

impl Decode for CommitOffsets {
    fn decode(reader: &mut Reader, version: i16) -> kafka_wire::Result<Self> {
        let id = reader.string()?;
        let group = reader.string()?;
        let producer = producer(reader)?;
        let unnamed = Sender { generation: -1, ..Sender::default() };
        let sender = if version >= 3 { members::sender(reader, true)? } else { unnamed };
        let topics = offsets::with_offsets(reader, version >= 2)?;
        Ok(Self { id, group, producer, sender, topics })
    }
}

impl Decode for End {
    fn decode(reader: &mut Reader, _: i16) -> kafka_wire::Result<Self> {
        Ok(Self { id: reader.string()?, producer: producer(reader)?, commits: reader.bool()? })
    }
}

/// Sends a request to the coordinator, and completes the transaction for which it has to wait.
async fn submit(context: &Context, id: &str, request: Request) -> Result<Reply, Refusal> {
    let server = &context.server;
    let started = clock::instant();
    check_id(id)?;
    // A transaction that has begun can still end after its permission was revoked.
    if matches!(request, Request::Init { .. } | Request::Add { .. }) {
        permit_id(context, id).await?;
    }
    let user = user(context).await?;

    let mut number = None;
    if !matches!(request, Request::Add { .. }) {
        // A client closes the connection before it repeats a request elsewhere, and the connection
        // then drops this future. If it is still open after the number was read, the client had not
        // begun its next transaction.
        number = Some(ask_number(server, Call::Number(id.to_owned())).await?);
    }
    // The runtime polls the socket during the first yield, and the connection sees the result
    // during the second.
    tokio::task::yield_now().await;
    tokio::task::yield_now().await;

    while let Some(left) = WAIT_MAX.checked_sub(started.elapsed()) {
        match ask(server, change(context, user.clone(), id, number, request.clone())).await {
            Ok(Reply::Leased(all)) => {
                for transaction in all {
                    // The completion is a task, so that it continues if this request is dropped.
                    let completing = tokio::spawn(complete(server.clone(), transaction));
                    let _ = tokio::time::timeout(left, completing).await;
                }
            }
            Err(refusal) if refusal.code == Code::ConcurrentTransactions => {
                tokio::time::sleep(BUSY_PAUSE).await
            }
            Ok(Reply::Number(count)) => {
                if let (Request::Offsets { producer, .. }, Some(number)) = (&request, number) {
                    server.receipts.update(id, *producer, number, |receipt| {
                        receipt.offset_requests = receipt.offset_requests.max(count)
                    });
                }
                return Ok(Reply::Done);
            }
            reply => return reply,
        }
    }
    Err(refusal(Error::Busy))
}

/// The error code of a request that has `PRODUCER_FENCED` from a version on.
fn code<T: Clone>(context: &Context, outcome: &Result<T, Refusal>, fenced_from: i16) -> i16 {
    if context.version >= fenced_from {
        context.code(outcome)
    } else {
        context.code(&outcome.clone().map_err(without_fenced))
    }
}

pub(crate) async fn init_producer(
    context: &Context,
    InitProducer { id, timeout_ms, current }: InitProducer,
) -> InitProducerIdResponse {
    let init = async {
        let new_id = context.server.producer_ids.new_id().await;
        let new_id = new_id.map_err(|error| Refusal::new(RETRY, error))?;
        let Some(id) = id else { return Ok((new_id, 0)) };
        match submit(context, &id, Request::Init { current, new_id, timeout_ms }).await? {
            Reply::Producer(producer) => Ok(producer),
            _ => Err(unexpected()),
        }
    };
    let outcome = init.await;

    let response = InitProducerIdResponse::default().with_error_code(code(context, &outcome, 4));
    let (id, epoch) = outcome.unwrap_or((-1, -1));
    response.with_producer_id(id.into()).with_producer_epoch(epoch)
}

pub(crate) async fn add_partitions(
    context: &Context,
    AddPartitions { id, producer, mut topics }: AddPartitions,
) -> AddPartitionsToTxnResponse {
    queues::locate(context, &mut topics, &[Action::Pub]).await;
    let outcome = if slots(&mut topics).any(|slot| slot.queue.is_err()) {
        Err(queues::transient_failure(&mut topics).unwrap_or_else(|| {
            Refusal::new(Code::OperationNotAttempted, "another partition was refused")
        }))
    } else {
        let added = |(name, slots): &(String, Vec<Slot>)| {
            // A partition without a queue is left out, and refuses its batches.
            let stored = slots.iter().find_map(|slot| slot.queue.clone().ok()?)?.topic;
            let slots = slots.iter().filter(|slot| matches!(slot.queue, Ok(Some(_))));
            let partitions = slots.map(|slot| (slot.partition, None)).collect();
            Some((name.clone(), Partitions { stored, partitions, ..Partitions::default() }))
        };
        let topics = topics.iter().filter_map(added).collect();
        submit(context, &id, Request::Add { producer, topics, group: None }).await
    };

    let partition = |slot: Slot| {
        let result =
            AddPartitionsToTxnPartitionResult::default().with_partition_index(slot.partition);
        let added = slot.queue.and_then(|_| outcome.clone());
        result.with_partition_error_code(code(context, &added, 2))
    };
    let topics = topics.into_iter().map(|(name, slots)| {
        let topic = AddPartitionsToTxnTopicResult::default().with_name(text(name).into());
        topic.with_results_by_partition(slots.into_iter().map(partition).collect())
    });
    AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(topics.collect())
}

pub(crate) async fn add_offsets(
    context: &Context,
    AddOffsets { id, producer, group }: AddOffsets,
) -> AddOffsetsToTxnResponse {
    let add = async {
        permit(context, &group, &[Action::Sub]).await?;
        submit(context, &id, Request::Add { producer, topics: Vec::new(), group: Some(group) })
            .await
    };
    AddOffsetsToTxnResponse::default().with_error_code(code(context, &add.await, 2))
}

pub(crate) async fn commit_offsets(
    context: &Context,
    CommitOffsets { id, group, producer, sender, mut topics }: CommitOffsets,
) -> TxnOffsetCommitResponse {
    let commit = async {
        permit(context, &group, &[Action::Sub]).await?;
        let offsets = offsets::validate(context, &mut topics, true).await;
        submit(context, &id, Request::Offsets { producer, group, sender, offsets }).await
    };
    let outcome = commit.await.map_err(without_fenced);

    let partition = |slot: Slot| {
        let result =
            TxnOffsetCommitResponsePartition::default().with_partition_index(slot.partition);
        result.with_error_code(context.code(&outcome.clone().and(slot.queue)))
    };
    let topics = topics.into_iter().map(|(name, slots)| {
        let topic = TxnOffsetCommitResponseTopic::default().with_name(text(name).into());
        topic.with_partitions(slots.into_iter().map(partition).collect())
    });
    TxnOffsetCommitResponse::default().with_topics(topics.collect())
}

pub(crate) async fn end(context: &Context, End { id, producer, commits }: End) -> EndTxnResponse {
    let outcome = submit(context, &id, Request::End { producer, commits }).await;
    EndTxnResponse::default().with_error_code(code(context, &outcome, 2))
}
