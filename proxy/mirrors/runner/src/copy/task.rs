//! The task that copies one queue. It works in sessions, each of which begins by reading the checkpoint.

use std::collections::VecDeque;
use std::future::pending;
use std::time::{Duration, Instant};

use backend::Failed;
use mirror::batch::{Batch, Route};
use mirror::checkpoint::{Block, Checkpoint};
use mirror::definition::OnGap;
use mirror::report::ProblemKind;
use mirror::rewrite::Hop;
use mirror::window::{Sizes, Window};
use protocol::name::DEAD_LETTER_PREFIX;
use protocol::reply::ReplyCode;
use remoting::clock;
use tokio::sync::Semaphore;
use tokio::sync::mpsc::{self, UnboundedReceiver};
use tracing::warn;
use worker::topics;

use super::budget::Budget;
use super::commit::{Outcome, Writer};
use super::fetch::{End, Fetcher, Nature, Piece};
use super::lost;
use super::outages::Outages;
use super::source::{History, Source, Survey};
use super::status::{Fault, Status};
use crate::checkpoints::{self, Slot};
use crate::context::{Context, Link};
use crate::{gaps, registration, schemas};

/// The pause between two sessions if nothing has failed.
const SESSION_PAUSE: Duration = Duration::from_millis(50);
/// A checkpoint without copies is written after this time, so that one write covers many messages.
const LINGER: Duration = Duration::from_millis(100);
/// An idle task reads its key after each outage of the broker, and otherwise this often.
const CHECK_PERIOD: Duration = Duration::from_secs(900);

#[derive(Clone, Copy)]
pub(super) struct Task<'t> {
    pub(super) context: &'t Context,
    pub(super) link: &'t Link,
    pub(super) budget: &'t Budget,
    pub(super) source: &'t Source<'t>,
    pub(super) status: &'t Status<'t>,
    pub(super) outages: &'t Outages,
    pub(super) starting: &'t Semaphore,
}

/// The side of a session that commits.
struct Session<'s, 't> {
    task: Task<'t>,
    writer: &'s mut Writer<'t>,
    slot: Slot,
    /// The stored checkpoint, advanced over the messages that need no copy.
    position: Checkpoint,
    pieces: VecDeque<Piece<'t>>,
    /// The epoch of the pieces that are known to continue `position`.
    epoch: u32,
    /// The time at which `position` must be written.
    write_at: Option<Instant>,
}

/// The way in which a session ends.
enum Exit {
    /// The next session finds out what has changed.
    Again,
    Gap {
        until: i64,
    },
    /// Another queue of the topic has a gap.
    TopicStopped,
    Fault(Fault),
}

impl From<Fault> for Exit {
    fn from(fault: Fault) -> Self {
        Self::Fault(fault)
    }
}

impl<'t> Task<'t> {
    pub(super) async fn run(self) {
        let mut writer = Writer::new(self.context, self.link, self.budget, self.status);
        let mut sizes = Sizes::default();
        let mut is_compacted = false;
        loop {
            let pause = match self.session(&mut writer, &mut sizes, &mut is_compacted).await {
                Ok(()) => SESSION_PAUSE,
                Err(fault) => self.status.failed(fault),
            };
            tokio::time::sleep(pause).await;
        }
    }

    async fn session(
        self,
        writer: &mut Writer<'t>,
        sizes: &mut Sizes,
        is_compacted: &mut bool,
    ) -> Result<(), Fault> {
        let Some((slot, survey, is_ferromq)) = Box::pin(self.open()).await? else { return Ok(()) };
        let nature =
            Nature { is_ferromq, is_compacted: *is_compacted, round_trip: survey.round_trip };
        let position = slot.checkpoint.clone().unwrap_or_default();
        sizes.sample(survey.message_bytes);
        let window = Window::new(position.next, survey.end, *sizes);
        let mut fetcher = Fetcher::new(self.source, self.budget, self.status, nature, window);
        let mut session = Session {
            task: self,
            writer,
            slot,
            position,
            pieces: VecDeque::new(),
            epoch: 0,
            write_at: None,
        };
        let (sender, receiver) = mpsc::unbounded_channel();
        let exit = tokio::select! {
            biased;
            () = fetcher.run(sender) => Exit::Again,
            Err(exit) = session.run(receiver) => exit,
        };
        *sizes = fetcher.window.sizes();
        drop(fetcher);
        match exit {
            Exit::Again => Ok(()),
            Exit::Fault(fault) => Err(fault),
            Exit::TopicStopped => {
                // The fetched messages must not occupy the memory budget meanwhile.
                drop(session);
                Box::pin(gaps::wait(self.context, self.link)).await;
                Ok(())
            }
            Exit::Gap { until } => {
                Box::pin(self.require_master()).await?;
                let is_jump = Box::pin(self.source.is_jump(session.position.next, until)).await;
                if is_jump.map_err(|it| self.source_fault(it))? {
                    let passed =
                        Checkpoint { next: until, blocked: None, ..session.position.clone() };
                    return session.slot.write(passed).await.map(drop).map_err(Fault::state);
                }
                *is_compacted = Box::pin(self.source.is_compacted()).await;
                if *is_compacted { Ok(()) } else { Box::pin(session.meet_gap(until)).await }
            }
        }
    }

    /// Returns the checkpoint if the source queue continues it, and whether the source broker is FerroMQ.
    async fn open(self) -> Result<Option<(Slot, Survey, bool)>, Fault> {
        Box::pin(crate::followers::announce(self.context)).await.map_err(Fault::state)?;
        let permit = self.starting.acquire().await;
        let mut slot = Slot::read(self.context, self.link).await.map_err(Fault::state)?;
        let Some(checkpoint) = slot.checkpoint.clone() else {
            slot.write(Box::pin(self.first_checkpoint()).await?).await.map_err(Fault::state)?;
            return Ok(None);
        };
        let restarts = self.context.mirror.restarts;
        if checkpoint.stopped && checkpoint.restarts < restarts {
            // A switch also stops a queue that has not begun, with a checkpoint that has no time and no position.
            let has_begun = checkpoint.written_ms != 0;
            let old =
                if has_begun { checkpoint } else { Box::pin(self.first_checkpoint()).await? };
            // An old time stays, because it says when the end of the source was known.
            let written_ms = if has_begun { old.written_ms } else { clock::now_ms() };
            let continued = Checkpoint { stopped: false, restarts, written_ms, ..old }.encode();
            slot.table.write(&slot.key, slot.offset, &continued).await.map_err(Fault::state)?;
            return Ok(None);
        }
        if checkpoint.stopped {
            drop(permit);
            self.status.recovered();
            return pending().await;
        }
        let (survey, is_ferromq) =
            tokio::join!(self.source.survey(&checkpoint), self.source.is_ferromq());
        let survey = survey.map_err(|it| self.source_fault(it))?;
        drop(permit);
        self.status.saw_end(survey.end);
        if survey.end <= checkpoint.next {
            self.status.recovered();
        }
        match survey.history {
            History::Same => return Ok(Some((slot, survey, is_ferromq))),
            History::Shorter => {
                let poll = self.source.pull(survey.end, 1, 1024, self.source.poll_time());
                poll.await.map_err(|it| self.source_fault(it))?;
            }
            History::Replaced(offset) => {
                Box::pin(self.require_master()).await?;
                if slot.write(checkpoint.restarted_at(offset)).await.map_err(Fault::state)? {
                    let mirror = &self.context.definition().name;
                    let source = &self.link.source;
                    let topic = &source.topic;
                    let queue = source.text();
                    warn!(
                        mirror,
                        topic, queue, offset, "the source queue has new messages at old offsets"
                    );
                }
            }
        }
        Ok(None)
    }

    async fn first_checkpoint(self) -> Result<Checkpoint, Fault> {
        let site = &self.context.source;
        let change = registration::description(self.context);
        let broker = site.current_broker(&self.link.source);
        // After the registration, a retirement moves only the messages that the mirror has passed.
        match Box::pin(registration::send(site, &broker, change, false)).await {
            Ok(Some(answer)) if answer.is_copying => {
                let message = format!(
                    "new queues wait while the retirement of the source broker `{broker}` moves messages; if that \
                     command has ended, run `ferromq cluster broker retire {broker}` there again"
                );
                return Err(Fault { kind: ProblemKind::Warning, message });
            }
            Err(failed @ Failed::Call(_)) => return Err(self.source_fault(failed)),
            // The coordinator reports a refusal.
            _ => {}
        }
        let first = self.source.first_checkpoint().await.map_err(|it| self.source_fault(it))?;
        self.require_master().await?;
        lost::refuse_second_copy(self.context, self.link, first.next).await?;
        Ok(first)
    }

    /// The master may have messages that a slave lacks, so a slave's offsets must not move the checkpoint.
    async fn require_master(self) -> Result<(), Fault> {
        let site = &self.context.source;
        let broker = site.current_broker(&self.link.source);
        site.require_master(&broker).await.map_err(|it| self.source_fault(it))
    }

    fn source_fault(self, failed: Failed) -> Fault {
        if failed.has_code(ReplyCode::TopicNotExist) {
            let topic = &self.link.source.topic;
            let broker = &self.link.source.broker;
            let message = format!("the source broker `{broker}` no longer has the topic `{topic}`");
            return Fault { kind: ProblemKind::Warning, message };
        }
        if failed.has_code(ReplyCode::BrokerNotExist) {
            let message = mirror::map::missing_broker(&self.link.source.broker);
            return Fault { kind: ProblemKind::Source, message };
        }
        Fault::source(self.link, failed)
    }
}

/// Returns the target's name of the topic that a retry or dead letter in `queue` came from, if the mirror copies that topic.
pub(crate) fn rename(context: &Context, queue: &worker::Queue, topic: &str) -> Option<String> {
    // An orderly consumer names the topic of a dead letter without its namespace.
    let name = context.source.short_name(topic).unwrap_or_else(|| topic.to_owned());
    // A mirror without a namespace finds it in the name of the group.
    let group = queue.topic.strip_prefix(DEAD_LETTER_PREFIX);
    let group = group.filter(|_| context.source.namespace().is_none());
    let prefix = group.and_then(|it| it.split_once('%')).filter(|_| !topic.contains('%'));
    let prefixed = prefix.map(|(namespace, _)| format!("{namespace}%{topic}"));
    let mut names = std::iter::once(name).chain(prefixed);
    let name = names.find(|it| context.definition().has_topic(it))?;
    Some(context.target.full_name(&name))
}

impl<'t> Session<'_, 't> {
    async fn run(
        &mut self,
        mut receiver: UnboundedReceiver<Result<Piece<'t>, End>>,
    ) -> Result<std::convert::Infallible, Exit> {
        let mut end = None;
        let mut outages = self.task.outages.of(&self.slot.table);
        loop {
            while let Ok(item) = receiver.try_recv() {
                end = self.take(item).or(end);
            }
            if !self.pieces.is_empty() {
                // After an outage, another value of the key may have the offset that the condition expects.
                if outages.has_changed().unwrap_or(false) {
                    outages.mark_unchanged();
                    Box::pin(self.check_key()).await?;
                }
                Box::pin(self.commit()).await?;
            } else if let Some(end) = end {
                return Err(Box::pin(self.close(end)).await);
            } else {
                let linger = |at: Instant| at.saturating_duration_since(clock::instant());
                let wait = self.write_at.map_or(CHECK_PERIOD, linger);
                tokio::select! {
                    biased;
                    item = receiver.recv() => end = self.take(item.ok_or(Exit::Again)?),
                    Ok(()) = outages.changed() => Box::pin(self.check_key()).await?,
                    () = tokio::time::sleep(wait) => if self.write_at.is_none() {
                        Box::pin(self.check_key()).await?;
                    },
                }
            }
            if self.write_at.is_some_and(|at| at <= clock::instant()) {
                Box::pin(self.write_position()).await?;
            }
        }
    }

    fn take(&mut self, item: Result<Piece<'t>, End>) -> Option<End> {
        item.map(|piece| self.pieces.push_back(piece)).err()
    }

    async fn close(&mut self, end: End) -> Exit {
        if self.write_at.is_some()
            && let Err(exit) = self.write_position().await
        {
            return exit;
        }
        match end {
            End::Gap { until } => Exit::Gap { until },
            End::Stalled => Exit::Again,
            End::Failed(failed) => Exit::Fault(self.task.source_fault(failed)),
        }
    }

    /// Copies the first pieces.
    async fn commit(&mut self) -> Result<(), Exit> {
        let task = self.task;
        let first = &self.pieces[0];
        let epoch = first.epoch;
        let asked = first.asked;
        // A blocked queue continues, because the source may have its missing messages again.
        if self.position.blocked.is_none() && gaps::is_stopped(task.context, task.link) {
            return Err(Exit::TopicStopped);
        }
        if epoch > self.epoch {
            self.check_history().await?;
            self.epoch = epoch;
        }
        let rename = |topic: &str| rename(task.context, &task.link.source, topic);
        let definition = task.context.definition();
        let Link { source, target, .. } = task.link;
        let from_site = &definition.from.site;
        let to_site = &definition.to.site;
        let is_of_group = mirror::map::is_of_group(&source.topic);
        let route = Route {
            hop: Hop { from_site, to_site, hops: definition.hops },
            source_broker: &source.broker,
            source_queue: source.id,
            target_topic: &target.topic,
            target_queue: target.id,
            originals: if is_of_group { Some(&rename) } else { None },
        };
        let backlog = task.status.end() - self.position.next;
        let shares_born_time =
            !self.slot.is_atomic && !is_of_group && self.writer.sender.needs_batches(backlog);
        let bytes_max = self.writer.bytes_max(&self.slot);
        let batch_of = |messages_max| {
            let mut batch = Batch::new(route, &self.position);
            batch.skip_moved(task.context.id());
            if shares_born_time {
                batch.share_born_time();
            }
            let known = self.pieces.iter().take_while(|piece| piece.epoch <= self.epoch);
            fill(&mut batch, known, messages_max, bytes_max);
            batch
        };
        let mut batch = batch_of(self.writer.messages_max);
        if batch.sources().any(|it| schemas::may_have_id(task.context, it)) {
            let records = Vec::from_iter(batch.sources());
            match schemas::admit(task.context, &records).await.map_err(Fault::state)? {
                None => {}
                Some((0, reason)) => {
                    self.position = batch.checkpoint(0);
                    return Err(self.block(Block::Refused { reason }).await);
                }
                Some((readable, _)) => batch = batch_of(readable),
            }
        }
        if !batch.is_empty() {
            match self.writer.commit(&mut self.slot, &batch).await? {
                Outcome::Stored => self.stored(),
                Outcome::Split => return Ok(()),
                Outcome::Conflict => return Err(Exit::Again),
                Outcome::Refused(reason) => {
                    self.position = batch.checkpoint(0);
                    return Err(self.block(Block::Refused { reason }).await);
                }
            }
        } else {
            self.position = batch.checkpoint(0);
            self.write_at.get_or_insert_with(|| clock::instant() + LINGER);
            // Without a request, a long run of such messages would keep the thread from other tasks.
            tokio::task::yield_now().await;
        }
        let done = self.pieces.iter().take_while(|piece| piece.until <= self.position.next).count();
        let bytes = self.pieces.iter().take(done).map(|piece| piece.records.len()).sum();
        task.budget.committed(bytes, asked.elapsed());
        self.pieces.drain(..done);
        Ok(())
    }

    /// Ends the session unless the source queue still continues the position.
    async fn check_history(&mut self) -> Result<(), Exit> {
        let survey = self.task.source.survey(&self.position).await;
        if survey.map_err(|it| self.task.source_fault(it))?.history == History::Same {
            return Ok(());
        }
        // The next session must compare the source with the same position.
        self.write_position().await?;
        Err(Exit::Again)
    }

    async fn write_position(&mut self) -> Result<(), Exit> {
        let checkpoint = self.writer.dated(self.position.clone());
        if !self.slot.write(checkpoint).await.map_err(Fault::state)? {
            return Err(Exit::Again);
        }
        self.stored();
        Ok(())
    }

    fn stored(&mut self) {
        self.position = self.slot.checkpoint.clone().unwrap_or_default();
        self.write_at = None;
        if self.position.blocked.is_none() {
            self.task.status.recovered();
        }
    }

    async fn check_key(&mut self) -> Result<(), Exit> {
        let row = self.slot.table.read(&self.slot.key).await.map_err(Fault::state)?;
        let found = row.map(|row| (row.offset, Checkpoint::decode(&row.value).ok()));
        let expected = self.slot.offset.map(|offset| (offset, self.slot.checkpoint.clone()));
        if found == expected { Ok(()) } else { Err(Exit::Again) }
    }

    async fn meet_gap(mut self, until: i64) -> Result<(), Fault> {
        let Task { context, link, .. } = self.task;
        let gap = Block::Gap { until };
        if context.definition().on_gap == OnGap::Skip {
            self.slot.checkpoint = Some(Checkpoint { blocked: Some(gap), ..self.position });
            let skipping = checkpoints::skip(context, link, &mut self.slot);
            return skipping.await.map(drop).map_err(Fault::state);
        }
        match self.block(gap).await {
            Exit::Fault(fault) if fault.kind == ProblemKind::Gap => {
                gaps::stop(context, link).await.map_err(Fault::state)?;
                Err(fault)
            }
            Exit::Fault(fault) => Err(fault),
            _ => Ok(()),
        }
    }

    /// Records in the checkpoint why it cannot advance, unless that is recorded already.
    async fn block(&mut self, block: Block) -> Exit {
        self.position.blocked = Some(block);
        let stored = self.slot.checkpoint.as_ref().map(|it| (it.next, &it.blocked));
        if stored != Some((self.position.next, &self.position.blocked))
            && let Err(exit) = self.write_position().await
        {
            return exit;
        }
        self.task.status.block(&self.position).map_or(Exit::Again, Exit::Fault)
    }
}

/// Adds the messages of `pieces` to a batch until it is full. A batch has room for its first copy, whatever its size.
fn fill<'a, 't: 'a>(
    batch: &mut Batch<'a>,
    pieces: impl Iterator<Item = &'a Piece<'t>>,
    messages_max: usize,
    bytes_max: usize,
) {
    for piece in pieces {
        for record in topics::decode(&piece.records) {
            let bytes = batch.bytes() + record.body.len() + record.properties.len();
            if !batch.is_empty() && (batch.len() >= messages_max || bytes > bytes_max) {
                return;
            }
            batch.add(record);
        }
        batch.reach(piece.until);
    }
}
