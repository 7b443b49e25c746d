//! Stores the batch of an open transaction outside its partition.

use backend::append::{AppendError, CopyEntry, GroupEntry};
use coordinator::transactions::{Orphan, Request};
use kafka_core::error::Refusal;
use kafka_core::handlers::StagedBatch;
use kafka_core::producers::{self, Loaded, Row, Staging, StateSlot, Verdict};
use kafka_core::topics::{Target, Topic};
use kafka_protocol::ResponseError;
use protocol::header::topic::CreateTopic;
use protocol::kafka::{Guard, staged_topic};
use protocol::properties::{self, name};
use protocol::reply::ReplyCode;
use worker::Queue;
use worker::topics::{create_on, unavailable};

use super::client::{ask_number, change, check_id, report_dropped, user, without_fenced};
use crate::context::Context;
use crate::server::Server;

/// A larger batch is stored in several pieces, because it can exceed the limit of a message.
const PIECE_BYTES_MAX: usize = 1 << 20;
/// Limit (Kafka transactions): Staged batches of a transaction in one partition. A large batch
/// counts once for each MiB. The error is `POLICY_VIOLATION`.
///
/// The broker has a key in memory for each piece.
const PIECES_MAX: u32 = 1_000_000;
const QUEUES: i32 = 8;

pub(super) fn piece_key(producer_key: &str, index: u32) -> String {
    format!("{producer_key}/{index}")
}

pub(super) fn guard(topic: &Topic, queue: &Queue, bytes: Option<usize>) -> Guard {
    Guard { topic: queue.topic.clone(), queue: queue.id, id: topic.id as u64, bytes }
}

/// Like `Producers::append`. The offset is a forecast, which is exact if the partition has no other
/// writer.
pub(crate) async fn stage(
    context: &Context,
    target: Target<'_>,
    batch: StagedBatch<'_>,
) -> Result<Verdict, AppendError> {
    let Target { topic, partition, queue } = target;
    let server = &context.server;
    let sequence = batch.sequence;
    let id = topic.id as u64;
    if let Err(refusal) = check_id(batch.transactional_id) {
        return Ok(Verdict::Refused(refusal));
    }

    let mut attempts = server.producers.attempts(target, sequence);
    let producer = (sequence.producer, sequence.epoch);
    loop {
        let Loaded { mut row, is_complete } = attempts.row().await?;
        let state = &mut row.state;
        let mut orphan = None;

        // The state of an open transaction cannot have expired.
        let is_complete = is_complete || server.receipts.has(producer.0, topic, partition);
        match Verdict::of(state.judge(id, sequence, is_complete)) {
            None => {}
            // The coordinator decides, because its epochs go back when it is restored from a
            // backup.
            Some(Verdict::OldEpoch) if sequence.first == 0 => {}
            Some(verdict) => return Ok(verdict),
        }

        // The first batch of a transaction in this partition needs the transaction's number.
        if (state.topic, state.epoch) != (id, sequence.epoch) || !state.is_in_transaction() {
            let (number, end) = tokio::join!(
                Box::pin(announce(context, topic, partition, &batch)),
                Box::pin(worker::offsets::max(&server.backend, queue))
            );
            let number = match number {
                Err(refusal) if refusal.code == ResponseError::CoordinatorNotAvailable => {
                    return Err(unavailable(&refusal.message).into());
                }
                Err(refusal) => return Ok(Verdict::Refused(without_fenced(refusal))),
                Ok(number) => number,
            };

            let has_ended =
                |staging: &Staging| (staging.number, staging.is_closed) > (number, false);
            if state.transaction.as_ref().is_some_and(has_ended) {
                return Err(unavailable("the partition has already ended this transaction").into());
            }
            orphan = Orphan::of(state, producer.0, &topic.name, partition)
                .filter(|orphan| orphan.number < number && state.topic == id);
            state.transaction = Some(Staging { number, next_offset: end?, ..Staging::default() });
        }

        if state.transaction.as_ref().is_some_and(|staging| staging.count >= PIECES_MAX) {
            let message = format!(
                "the transaction has {PIECES_MAX} batches in the partition; commit more often"
            );
            return Ok(Verdict::Refused(Refusal::new(ResponseError::PolicyViolation, message)));
        }

        let largest = batch.converted.messages.iter().map(|message| message.body.len()).max();
        let guard = guard(topic, queue, largest);
        let number = state.number();
        let written = write(context, &attempts.slot, &guard, row, &batch).await;
        let Staged { offset, count } = match written {
            Err(AppendError::Conflict(_)) => continue,
            written => written?,
        };

        server.receipts.update(batch.transactional_id, producer, number, |receipt| {
            let counts = receipt.topics.entry(topic.kafka_name.clone()).or_default();
            let known = counts.entry(partition).or_default().entry(id).or_default();
            *known = count.max(*known);
        });
        // Only the append has shown that the state was current.
        report_dropped(server, orphan).await;
        return Ok(Verdict::Stored(offset));
    }
}

/// Gets the transaction's number. If the transaction ends after this question, it changes the key,
/// and the append fails.
async fn announce(
    context: &Context,
    topic: &Topic,
    partition: i32,
    batch: &StagedBatch<'_>,
) -> Result<u64, Refusal> {
    let producer = (batch.sequence.producer, batch.sequence.epoch);
    let name = topic.kafka_name.clone();
    let request = Request::Write { producer, topic: name, partition, topic_id: topic.id as u64 };
    let call = change(context, user(context).await?, batch.transactional_id, None, request);
    ask_number(&context.server, call).await
}

struct Staged {
    /// The forecast for the offset of the batch.
    offset: i64,
    /// The number of pieces that the transaction now has in the partition.
    count: u32,
}

/// Appends the pieces of a batch together with the producer's new state.
async fn write(
    context: &Context,
    slot: &StateSlot,
    guard: &Guard,
    mut row: Row,
    batch: &StagedBatch<'_>,
) -> Result<Staged, AppendError> {
    let pieces = batch.bytes.chunks(PIECE_BYTES_MAX);
    let topic = staged_topic(&slot.group);
    let staging = row.state.transaction.as_mut().expect("the caller has begun it");
    let first = staging.count;
    let offset = staging.next_offset;
    let tag = staging.number.to_string();

    if staging.sources.last().is_none_or(|(group, _)| *group != slot.group) {
        staging.sources.push((slot.group.clone(), first));
    }
    staging.count += pieces.len() as u32;
    staging.next_offset += i64::from(batch.sequence.count);
    staging.largest = staging.largest.max(batch.bytes.len()).max(batch.converted.bytes);

    let keys = |index| {
        properties::encode([(name::KEYS, &*piece_key(&slot.key, index)), (name::TAGS, &*tag)])
    };
    let keys = Vec::from_iter((first..staging.count).map(keys));
    let copies = Vec::from_iter(pieces.zip(&keys).map(|(piece, keys)| CopyEntry {
        born_host: Some(context.remote),
        ..GroupEntry::plain(&topic, -1, piece, keys).into()
    }));

    let count = staging.count;
    row.state.pieces = row.state.pieces.max(count);
    row.state.push(guard.id, batch.sequence);
    row.state.set_last_offset(offset);

    row.offset = append(&context.server, slot, Some(guard), &row, &copies).await?;
    context.server.producers.keep(slot.clone(), row);
    Ok(Staged { offset, count })
}

/// Appends messages with the producer's state, and returns its offset. Creates the topic for staged
/// batches if needed.
pub(super) async fn append(
    server: &Server,
    StateSlot { group, key }: &StateSlot,
    guard: Option<&Guard>,
    row: &Row,
    copies: &[CopyEntry<'_>],
) -> Result<Option<i64>, AppendError> {
    let write = || Box::pin(producers::write(&server.backend, group, key, guard, row, copies));
    let mut outcome = write().await;
    if let Err(AppendError::Failed(failed)) = &outcome
        && failed.has_code(ReplyCode::TopicNotExist)
    {
        let attributes = Some("+cleanup.policy=COMPACTION".to_owned());
        let request =
            CreateTopic { attributes, ..CreateTopic::plain(&staged_topic(group), QUEUES) };
        Box::pin(create_on(&server.backend, group, &request)).await?;
        outcome = write().await;
    }
    outcome.map(|appended| appended.key_offset)
}
