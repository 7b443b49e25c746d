//! Writes copies and their checkpoint to the target.

use backend::Failed;
use backend::append::{AppendError, CopyEntry, GroupEntry};
use mirror::batch::Batch;
use mirror::checkpoint::Checkpoint;
use mirror::held::{Arrivals, arrivals_topic};
use protocol::header::topic::CreateTopic;
use protocol::reply::ReplyCode;
use remoting::clock;
use remoting::peer::CallError;
use worker::{Commit, Output, Queue, offsets};

use super::budget::Budget;
use super::sends::{Failure, Sender};
use super::status::{Fault, Status};
use crate::checkpoints::Slot;
use crate::context::{Context, Link};

/// Limit (Mirror copying): Messages in one commit. Each queue has one commit in flight.
const MESSAGES_MAX: usize = 16_384;
/// Limit (Mirror copying): Size of one commit in this cluster.
///
/// Such a commit is short, so that it does not delay other producers.
const LOCAL_BYTES_MAX: usize = 2 << 20;
/// Limit (Mirror copying): Size of one commit to another FerroMQ cluster.
///
/// One commit is in flight for each queue, so its size limits the rate over a link.
const REMOTE_BYTES_MAX: usize = 7 << 20;
/// Limit (Mirror copying): Size of one commit to RocketMQ.
///
/// RocketMQ applies its limit of 4 MiB for a message to a whole batch.
const SENDS_BYTES_MAX: usize = 3 << 20;

/// The state that a task keeps about its target between sessions.
#[derive(Debug)]
pub(super) struct Writer<'t> {
    context: &'t Context,
    link: &'t Link,
    budget: &'t Budget,
    status: &'t Status<'t>,
    pub(super) sender: Sender,
    /// Is halved after each refusal, until the target accepts the copies or refuses a single one.
    pub(super) messages_max: usize,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The checkpoint in the slot has advanced.
    Stored,
    /// Nothing was stored, and a smaller batch may succeed.
    Split,
    /// The target refuses the first copy, for this reason.
    Refused(String),
    /// Another writer has changed the checkpoint.
    Conflict,
}

impl<'t> Writer<'t> {
    pub(super) fn new(
        context: &'t Context,
        link: &'t Link,
        budget: &'t Budget,
        status: &'t Status<'t>,
    ) -> Self {
        Self {
            context,
            link,
            budget,
            status,
            sender: Sender::default(),
            messages_max: MESSAGES_MAX,
        }
    }

    pub(super) fn bytes_max(&self, slot: &Slot) -> usize {
        match slot.is_atomic {
            true if self.context.definition().to.is_local() => LOCAL_BYTES_MAX,
            true => REMOTE_BYTES_MAX,
            false => SENDS_BYTES_MAX,
        }
    }

    /// Stores all copies of a batch, or with plain sends at least the first. The batch must not be empty.
    pub(super) async fn commit(
        &mut self,
        slot: &mut Slot,
        batch: &Batch<'_>,
    ) -> Result<Outcome, Fault> {
        let (stored, failure) = match slot.is_atomic {
            true => self.append(slot, batch).await?,
            false => self.send(slot, batch).await?,
        };
        let counters = &self.context.counters;
        let bytes: usize = batch.entries().take(stored).map(|it| it.message.body.len()).sum();
        counters.copied_messages.add(stored as u64);
        counters.copied_bytes.add(bytes as u64);
        match failure {
            Some(Failure { error: AppendError::Conflict(_), .. }) => Ok(Outcome::Conflict),
            // A later message that is refused becomes the first of the next batch.
            Some(Failure { error: AppendError::Failed(_), .. }) if stored > 0 => {
                Ok(Outcome::Stored)
            }
            Some(failure) => self.judge(failure),
            None => {
                self.messages_max = (self.messages_max * 2).min(MESSAGES_MAX);
                Ok(Outcome::Stored)
            }
        }
    }

    async fn append(
        &self,
        slot: &mut Slot,
        batch: &Batch<'_>,
    ) -> Result<(usize, Option<Failure>), Fault> {
        Ok(match self.store(slot, batch, batch.len()).await? {
            Ok(()) => (batch.len(), None),
            Err(error) => (0, Some(Failure { messages: batch.len(), error })),
        })
    }

    async fn send(
        &mut self,
        slot: &mut Slot,
        batch: &Batch<'_>,
    ) -> Result<(usize, Option<Failure>), Fault> {
        let entries: Vec<_> = batch.entries().collect();
        let broker = &self.link.target.broker;
        let (sent, failure) = self.sender.send(&self.context.target, broker, &entries).await;
        if sent == 0 {
            return Ok((sent, failure));
        }
        match self.store(slot, batch, sent).await? {
            Ok(()) => Ok((sent, failure)),
            Err(error @ AppendError::Conflict(_)) => {
                Ok((sent, Some(Failure { messages: 0, error })))
            }
            Err(error) => Err(Fault::state(format!("cannot write the checkpoint: {error}"))),
        }
    }

    /// Appends the checkpoint for the first `count` copies, and the note that tells which of them had been delayed. If the
    /// checkpoint is on the target broker, the append also contains the copies.
    async fn store(
        &self,
        slot: &mut Slot,
        batch: &Batch<'_>,
        count: usize,
    ) -> Result<Result<(), AppendError>, Fault> {
        let table = &slot.table;
        let key = slot.key.as_str();
        let backend = table.site.backend().map_err(Fault::state)?;
        let broker = &table.stored.broker;
        let checkpoint = self.dated(batch.checkpoint(count));
        let value = checkpoint.encode();
        let mut arrivals = Arrivals::new(&self.link.source.broker);
        let created_ms = self.context.mirror.identity.created_ms;
        batch.sources().take(count).for_each(|record| arrivals.add(record, created_ms));
        let note = arrivals.encode().map(|body| (arrivals_topic(self.context.id()), body));
        let mut entries: Vec<CopyEntry<'_>> = Vec::with_capacity(count + 1);
        entries.extend(batch.entries().take(if slot.is_atomic { count } else { 0 }));
        if let Some((topic, body)) = &note {
            entries.push(GroupEntry::plain(topic, 0, body, b"").into());
        }
        let commit =
            Commit { output: Output::Copies(&entries), ..Commit::new(key, slot.offset, &value) };
        let mut outcome = table.stored.commit(&backend, commit).await;
        if let (Some((topic, _)), Err(error)) = (&note, &outcome)
            && error.refusal(ReplyCode::TopicNotExist).is_some()
        {
            let created = table.site.ask(broker, &CreateTopic::plain(topic, 1)).await;
            created
                .map_err(|it| Fault::state(format!("cannot create the topic `{topic}`: {it}")))?;
            // The broker keeps the notes once they have a mark. After a failure here, the holder sets the first one.
            let notes = Queue { topic: topic.clone(), broker: broker.clone(), id: 0 };
            let _ =
                Box::pin(offsets::commit_first(&backend, mirror::names::GROUP, &notes, 0)).await;
            outcome = table.stored.commit(&backend, commit).await;
        }
        let advance = |offset| (slot.offset, slot.checkpoint) = (Some(offset), Some(checkpoint));
        Ok(outcome.map(|it| it.offset).map(advance).map_err(|error| error.cause))
    }

    fn judge(&mut self, Failure { messages, error }: Failure) -> Result<Outcome, Fault> {
        self.messages_max = (messages / 2).max(1);
        match error {
            AppendError::Failed(Failed::Refused { code, remark })
            | AppendError::Invalid { refusal: Failed::Refused { code, remark }, .. }
                if code == ReplyCode::MessageIllegal.to_wire() =>
            {
                Ok(if messages == 1 { Outcome::Refused(remark) } else { Outcome::Split })
            }
            error => {
                if matches!(error, AppendError::Unknown(Failed::Call(CallError::Timeout { .. }))) {
                    self.budget.timed_out();
                }
                Err(Fault::target(self.link, error))
            }
        }
    }

    /// Adds the time, and the end of the source queue.
    pub(super) fn dated(&self, checkpoint: Checkpoint) -> Checkpoint {
        let source_end = self.status.end().max(checkpoint.next);
        Checkpoint { source_end, written_ms: clock::now_ms(), ..checkpoint }
    }
}
