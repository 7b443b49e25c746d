//! Stores the batches of an open transaction outside their partition.

use backend::append::AppendError;
use coordinator::transactions::{Orphan, Request};
use kafka_core::error::Refusal;
use kafka_core::handlers::StagedBatch;
use kafka_core::producers::{Judgement, Loaded, Row, Sequence, Staging, State, StateSlot, Verdict};
use kafka_core::topics::{Target, Topic};
use kafka_protocol::ResponseError;
use protocol::kafka::Guard;
use protocol::kafka::staging::{Action, Batch, PIECES_MAX};
use worker::Queue;
use worker::topics::unavailable;

use super::client::{ask_number, change, check_id, report_dropped, user, without_fenced};
use super::migration;
use crate::context::Context;
use crate::staged::Writer;

pub(super) fn guard(topic: &Topic, queue: &Queue, bytes: Option<usize>) -> Guard {
    Guard { topic: queue.topic.clone(), queue: queue.id, id: topic.id as u64, bytes }
}

/// Stages the first batch of one producer, and in the same append those that continue its sequence.
/// Their offsets are forecasts, which are exact if the partition has no other writer.
pub(crate) async fn stage(
    context: &Context,
    target: Target<'_>,
    transactional_id: &str,
    batches: &[StagedBatch<'_>],
) -> Result<Vec<Verdict>, AppendError> {
    if let Err(refusal) = check_id(transactional_id) {
        return Ok(vec![Verdict::Refused(refusal); batches.len()]);
    }

    let partition = Partition { context, target, transactional_id };
    match partition.stage(batches).await {
        Ok(offsets) => Ok(offsets.into_iter().map(Verdict::Stored).collect()),
        Err(NotStaged::Verdict(verdict)) => Ok(vec![verdict]),
        Err(NotStaged::Failed(error)) => Err(error),
    }
}

/// The reason why a batch was not appended.
enum NotStaged {
    Verdict(Verdict),
    Failed(AppendError),
}

impl From<AppendError> for NotStaged {
    fn from(error: AppendError) -> Self {
        Self::Failed(error)
    }
}

impl From<Refusal> for NotStaged {
    fn from(refusal: Refusal) -> Self {
        Self::Verdict(Verdict::Refused(refusal))
    }
}

/// A failure after which the client sends its batch again.
fn retriable(reason: &str) -> NotStaged {
    NotStaged::Failed(unavailable(reason).into())
}

/// A partition of an open transaction.
struct Partition<'a> {
    context: &'a Context,
    target: Target<'a>,
    transactional_id: &'a str,
}

impl Partition<'_> {
    /// Returns the offsets of the batches that it has appended.
    async fn stage(&self, batches: &[StagedBatch<'_>]) -> Result<Vec<i64>, NotStaged> {
        let Target { topic, partition, .. } = self.target;
        let server = &self.context.server;
        let sequence = batches[0].sequence;
        let id = topic.id as u64;

        let mut attempts = server.producers.attempts(self.target, sequence);
        let producer = (sequence.producer, sequence.epoch);
        loop {
            let Loaded { mut row, is_complete } = attempts.row().await?;
            let state = &mut row.state;

            // The state of an open transaction cannot have expired.
            let is_complete = is_complete || server.receipts.has(producer.0, topic, partition);
            match Verdict::of(state.judge(id, sequence, is_complete)) {
                None => {}
                // The coordinator decides, because its epochs go back when it is restored from a
                // backup.
                Some(Verdict::OldEpoch) if sequence.first == 0 => {}
                Some(verdict) => return Err(NotStaged::Verdict(verdict)),
            }

            let begins =
                (state.topic, state.epoch) != (id, sequence.epoch) || !state.is_in_transaction();
            let mut orphan = None;
            if begins {
                orphan = Box::pin(self.begin(state, &batches[0])).await?;
            }

            let offsets = match self.write(&attempts.slot, &mut row, batches, begins).await {
                Err(NotStaged::Failed(AppendError::Conflict(_))) => continue,
                written => written?,
            };

            let count = row.state.transaction.as_ref().map_or(0, |staging| staging.count);
            server.receipts.update(
                self.transactional_id,
                producer,
                row.state.number(),
                |receipt| {
                    let counts = receipt.topics.entry(topic.kafka_name.clone()).or_default();
                    let known = counts.entry(partition).or_default().entry(id).or_default();
                    *known = count.max(*known);
                },
            );
            server.producers.keep(attempts.slot, row);
            // Only the append has shown that the state was current.
            report_dropped(server, orphan).await;
            return Ok(offsets);
        }
    }

    /// Opens the transaction in a state. Returns the batches of an earlier one that it replaces.
    async fn begin(
        &self,
        state: &mut State,
        batch: &StagedBatch<'_>,
    ) -> Result<Option<Orphan>, NotStaged> {
        let Target { topic, partition, queue } = self.target;
        let (number, end) = tokio::join!(
            Box::pin(self.announce(batch.sequence)),
            Box::pin(worker::offsets::max(&self.context.server.backend, queue))
        );
        let number = match number {
            Err(refusal) if refusal.code == ResponseError::CoordinatorNotAvailable => {
                return Err(retriable(&refusal.message));
            }
            number => number.map_err(without_fenced)?,
        };

        let has_ended = |staging: &Staging| (staging.number, staging.is_closed) > (number, false);
        if state.transaction.as_ref().is_some_and(has_ended) {
            return Err(retriable("the partition has already ended this transaction"));
        }
        let orphan = Orphan::of(state, batch.sequence.producer, &topic.name, partition)
            .filter(|orphan| orphan.number < number && state.topic == topic.id as u64);

        let next_offset = end.map_err(AppendError::from)?;
        let is_prepared = batch.converted_bytes == 0 || state.staged.is_some();
        state.transaction =
            Some(Staging { number, next_offset, is_prepared, ..Staging::default() });
        Ok(orphan)
    }

    /// Gets the transaction's number. If the transaction ends after this question, it changes the
    /// key, and the append fails.
    async fn announce(&self, Sequence { producer, epoch, .. }: Sequence) -> Result<u64, Refusal> {
        let Self { context, target: Target { topic, partition, .. }, transactional_id } = *self;
        let request = Request::Write {
            producer: (producer, epoch),
            topic: topic.kafka_name.clone(),
            partition,
            topic_id: topic.id as u64,
        };
        let call = change(context, user(context).await?, transactional_id, None, request);
        ask_number(&context.server, call).await
    }

    /// Appends batches in the form with which their transaction has begun.
    async fn write(
        &self,
        slot: &StateSlot,
        row: &mut Row,
        batches: &[StagedBatch<'_>],
        begins: bool,
    ) -> Result<Vec<i64>, NotStaged> {
        let Target { topic, partition, queue } = self.target;
        let state = &mut row.state;
        let staging = state.transaction.as_mut().expect("the caller has begun it");
        if staging.count >= PIECES_MAX {
            let message = format!(
                "the transaction has {PIECES_MAX} batches in the partition; commit more often"
            );
            return Err(Refusal::new(ResponseError::PolicyViolation, message).into());
        }

        let has_moved = staging.sources.last().is_none_or(|(group, _)| *group != slot.group);
        if has_moved {
            staging.sources.push((slot.group.clone(), staging.count));
        }
        let is_prepared = staging.is_prepared;
        let first = &batches[0];
        let largest = batches.iter().map(|batch| batch.prepared.largest_value).max();
        let guard = guard(topic, queue, largest);
        let writer = Writer { backend: &self.context.server.backend, slot, guard: Some(&guard) };
        if !is_prepared {
            let bytes = migration::converted_bytes(topic, partition, first)?;
            let origin = (guard.id, self.context.remote);
            return Ok(vec![migration::stage(writer, origin, row, first, bytes).await?]);
        }

        let follows = state.judge(guard.id, first.sequence, true) == Judgement::Append;
        let continues = follows && !begins && !has_moved && state.moved.is_none();
        let (staged, offsets) = self.add(state, batches);
        writer.change(row, Action::Stage { continues }, &staged).await?;
        Ok(offsets)
    }

    /// Adds the first batch to a state, and those that continue its sequence.
    fn add<'b>(
        &self,
        state: &mut State,
        batches: &'b [StagedBatch<'_>],
    ) -> (Vec<Batch<'b>>, Vec<i64>) {
        let id = self.target.topic.id as u64;
        let mut staged = Vec::with_capacity(batches.len());
        let mut offsets = Vec::with_capacity(batches.len());
        for StagedBatch { sequence, prepared, .. } in batches {
            let follows = sequence.epoch == state.epoch
                && state.judge(id, *sequence, true) == Judgement::Append
                && state.transaction.as_ref().is_some_and(|staging| staging.count < PIECES_MAX);
            if !follows && !staged.is_empty() {
                break;
            }

            let batch = Batch {
                born_host: self.context.remote,
                records: sequence.count,
                has_labels: prepared.has_labels,
                body: &prepared.body,
            };
            offsets.push(state.stage(id, *sequence, batch.pieces()));
            staged.push(batch);
        }
        (staged, offsets)
    }
}
