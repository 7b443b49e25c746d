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
use super::outcome::{BatchLimit, Failure, Outcome, Written};
use super::sends::Sender;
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
    pub(super) limit: BatchLimit,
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
            limit: BatchLimit::new(MESSAGES_MAX),
        }
    }

    pub(super) fn bytes_max(&self, slot: &Slot) -> usize {
        if !slot.is_atomic {
            SENDS_BYTES_MAX
        } else if self.context.definition().to.is_local() {
            LOCAL_BYTES_MAX
        } else {
            REMOTE_BYTES_MAX
        }
    }

    /// Stores all copies of a batch, or with plain sends at least the first. The batch must not be
    /// empty.
    pub(super) async fn commit(
        &mut self,
        slot: &mut Slot,
        batch: &Batch<'_>,
    ) -> Result<Outcome, Fault> {
        let written = if slot.is_atomic {
            self.append(slot, batch).await?
        } else {
            self.send(slot, batch).await?
        };

        let counters = &self.context.counters;
        let copies = batch.entries().take(written.stored);
        let bytes: usize = copies.map(|copy| copy.message.body.len()).sum();
        counters.copied_messages.add(written.stored as u64);
        counters.copied_bytes.add(bytes as u64);

        self.limit.judge(written).map_err(|error| {
            if matches!(error, AppendError::Unknown(Failed::Call(CallError::Timeout { .. }))) {
                self.budget.timed_out();
            }
            Fault::target(self.link, error)
        })
    }

    /// Stores the copies and their checkpoint with one conditional append.
    async fn append(&self, slot: &mut Slot, batch: &Batch<'_>) -> Result<Written, Fault> {
        let messages = batch.len();
        Ok(match self.store(slot, batch, messages).await? {
            Ok(()) => Written { stored: messages, failure: None },
            Err(error) => Written { stored: 0, failure: Some(Failure { messages, error }) },
        })
    }

    /// Sends copies first, and then stores the checkpoint for those that the target has accepted.
    async fn send(&mut self, slot: &mut Slot, batch: &Batch<'_>) -> Result<Written, Fault> {
        let entries: Vec<_> = batch.entries().collect();
        let broker = &self.link.target.broker;
        let sent = self.sender.send(&self.context.target, broker, &entries).await;
        if sent.stored == 0 {
            return Ok(sent);
        }

        match self.store(slot, batch, sent.stored).await? {
            Ok(()) => Ok(sent),
            Err(error @ AppendError::Conflict(_)) => {
                Ok(Written { stored: sent.stored, failure: Some(Failure { messages: 0, error }) })
            }
            Err(error) => Err(Fault::state(format!("cannot write the checkpoint: {error}"))),
        }
    }

    /// Appends the checkpoint for the first `count` copies, and the note that tells which of them
    /// had been delayed. If the checkpoint is on the target broker, the append also contains the
    /// copies.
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
        for record in batch.sources().take(count) {
            arrivals.add(record, created_ms);
        }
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
            created.map_err(|failed| {
                Fault::state(format!("cannot create the topic `{topic}`: {failed}"))
            })?;

            // The broker keeps the notes once they have a mark. After a failure here, the holder
            // sets the first one.
            let notes = Queue { topic: topic.clone(), broker: broker.clone(), id: 0 };
            let _ =
                Box::pin(offsets::commit_first(&backend, mirror::names::GROUP, &notes, 0)).await;
            outcome = table.stored.commit(&backend, commit).await;
        }

        Ok(match outcome {
            Ok(committed) => {
                slot.offset = Some(committed.offset);
                slot.checkpoint = Some(checkpoint);
                Ok(())
            }
            Err(error) => Err(error.cause),
        })
    }

    /// Adds the time, and the end of the source queue.
    pub(super) fn dated(&self, checkpoint: Checkpoint) -> Checkpoint {
        let source_end = self.status.end().max(checkpoint.next);
        Checkpoint { source_end, written_ms: clock::now_ms(), ..checkpoint }
    }
}
