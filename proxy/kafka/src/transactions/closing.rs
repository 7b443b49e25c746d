//! Ends a decided transaction in one partition. Each append also advances a cursor in the
//! producer's state, so any proxy can continue, and none can repeat a batch.

use std::sync::Arc;
use std::time::Duration;

use backend::Failed;
use backend::append::AppendError;
use coordinator::transactions::Orphan;
use kafka_core::error::Refusal;
use kafka_core::producers::{self, Decision, Row, Staging, State, StateSlot, StateSource as _};
use kafka_core::topics::Topic;
use kafka_protocol::ResponseError;
use protocol::kafka::staging::{Action, Read};
use protocol::reply::ReplyCode;
use worker::Queue;

use super::client::{if_group_exists, report_dropped};
use super::migration;
use super::staging::guard;
use crate::server::Server;
use crate::staged::{Response, Writer};

/// One append copies at most this many batches.
const STEP_BATCHES_MAX: u32 = 512;
const BUSY_PAUSE: Duration = Duration::from_millis(50);

/// A partition of a decided transaction.
pub(super) struct Closing<'a> {
    pub(super) server: &'a Server,
    pub(super) producer: i64,
    pub(super) decision: Decision<'a>,
    pub(super) stored_topic: &'a str,
    pub(super) partition: i32,
    /// Batches were also staged for a deleted topic with this name.
    pub(super) was_recreated: bool,
}

impl<'a> Closing<'a> {
    /// An abort without a number, and without any knowledge of the coordinator.
    pub(super) fn new(
        server: &'a Server,
        producer: i64,
        stored_topic: &'a str,
        partition: i32,
    ) -> Self {
        let decision = Decision::default();
        Self { server, producer, decision, stored_topic, partition, was_recreated: false }
    }

    /// Copies or discards the batches. Returns whether the partition may differ from the decision.
    pub(super) async fn run(&self, topic: Option<Arc<Topic>>) -> Result<bool, Refusal> {
        let Decision { commits, written, .. } = self.decision;
        let is_replaced =
            written.is_some_and(|id| topic.as_ref().is_none_or(|topic| topic.id as u64 != id));

        // `sources` has the other groups with pieces, or is `None` if any group may have some.
        let located = topic.as_ref().map(|topic| (topic, topic.queue(self.partition)));
        let (is_lost, sources) = match located {
            Some((topic, Ok(queue))) => {
                let mut closing = Box::pin(self.close(topic, queue));
                let state = self.server.outages.watch(&queue.broker, closing.as_mut()).await??;
                let is_lost = self.decision.is_violated(&state, topic.id as u64);

                let own =
                    state.transaction.filter(|staging| staging.number == self.decision.number);
                // The coordinator is behind, or else the transaction is complete and this result
                // is ignored.
                let Some(Staging { mut sources, .. }) = own else { return Ok(true) };
                sources.retain(|(group, _)| *group != queue.broker);
                (is_lost, (!is_replaced && !self.was_recreated).then_some(sources))
            }
            Some((_, Err(refusal))) if refusal.code == ResponseError::LeaderNotAvailable => {
                return Err(refusal);
            }
            Some((topic, Err(_))) => {
                (commits && topic.is_removed(self.partition) && !is_replaced, None)
            }
            None => (false, None),
        };

        if sources.as_ref().is_none_or(|all| !all.is_empty()) {
            for group in self.server.topics.loader.groups().await?.into_keys() {
                if sources.as_ref().is_none_or(|all| all.iter().any(|(name, _)| *name == group)) {
                    Box::pin(self.discard(&group)).await?;
                }
            }
        }
        Ok(is_lost)
    }

    /// Appends until the partition has ended the transaction, and returns the producer's state.
    async fn close(&self, topic: &Arc<Topic>, queue: &Queue) -> Result<State, Refusal> {
        let server = self.server;
        let slot = self.slot(&queue.broker);
        let guard = guard(topic, queue, None);
        let is_own = |row: &Row| row.state.number() == self.decision.number;

        // Only an append proves that the cache is current. The broker may have been restored since.
        let mut cached =
            server.producers.take(&slot).filter(|row| is_own(row) && row.state.is_pending());
        let mut batches_max = STEP_BATCHES_MAX;

        loop {
            let mut row = match cached.take() {
                Some(row) => row,
                None => Box::pin(self.load(topic, queue, &slot.key)).await?,
            };
            if !is_own(&row) || row.state.transaction.is_none() {
                return Ok(row.state);
            }
            if !row.state.is_pending() {
                let state = row.state.clone();
                server.producers.keep(slot, row);
                return Ok(state);
            }

            let copies = self.decision.commits && row.state.topic == guard.id;
            let staging = row.state.transaction.get_or_insert_default();
            if !copies {
                staging.copied = staging.count;
            }
            staging.commits.get_or_insert(self.decision.commits);
            staging.is_closed = true;
            let batches = batches_max.min(staging.count.saturating_sub(staging.copied));
            let is_prepared = staging.is_prepared;
            row.state.serial += 1;
            row.state.moved = None;

            let writer = Writer { backend: &server.backend, slot: &slot, guard: Some(&guard) };
            let permit = server.commit_steps.acquire().await;
            let written = if batches == 0 {
                Box::pin(delete(writer, &mut row)).await
            } else if is_prepared {
                Box::pin(self.copy(writer, topic, &mut row, batches)).await?
            } else {
                Box::pin(self.convert(writer, (topic, queue), &mut row, batches)).await?
            };
            drop(permit);

            match written {
                Ok(()) => cached = Some(row),
                Err(AppendError::Conflict(_)) => {}
                Err(AppendError::Failed(failed)) if failed.has_code(ReplyCode::SystemBusy) => {
                    tokio::time::sleep(BUSY_PAUSE).await;
                }
                // Small log files may not have room for several batches.
                Err(_) if batches > 1 => batches_max = 1,
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Has the broker copy the next batches. They pass through the proxy only if the partition has
    /// moved since they were staged. The outer error is that of this read.
    async fn copy(
        &self,
        writer: Writer<'_>,
        topic: &Topic,
        row: &mut Row,
        batches_max: u32,
    ) -> Result<Result<(), AppendError>, Refusal> {
        let action = Action::Commit { batches_max, has_append_time: topic.has_append_time() };
        let staging = row.state.transaction.get_or_insert_default();
        let source = staging.source(staging.copied);
        if source.is_some_and(|(group, _)| group == writer.slot.group) {
            return Ok(writer.change(row, action, &[]).await);
        }

        let response = self.read(&writer.slot.key, staging, staging.copied, true).await?;
        let mut batches = response.as_ref().map_or(Ok(Vec::new()), Response::batches)?;
        batches.truncate(batches_max as usize);
        if batches.is_empty() {
            staging.lose_rest();
        }
        Ok(writer.change(row, action, &batches).await)
    }

    /// Like [`Self::copy`], for a transaction that began at level 1.
    async fn convert(
        &self,
        writer: Writer<'_>,
        (topic, queue): (&Arc<Topic>, &Queue),
        row: &mut Row,
        batches_max: u32,
    ) -> Result<Result<(), AppendError>, Refusal> {
        let staging = row.state.transaction.get_or_insert_default();
        let place = (topic, self.partition);
        let read = migration::read_step(self.server, place, &writer.slot.key, staging, batches_max);
        let batches = read.await?;

        let records = batches.iter().flat_map(|(batch, host)| batch.copies(*host, queue)).collect();
        Ok(migration::write(writer, row, records).await)
    }

    /// Reads a state that has this transaction or a later one.
    async fn load(&self, topic: &Topic, queue: &Queue, key: &str) -> Result<Row, Refusal> {
        let loaded = self.server.producer_states.load(topic, queue, self.producer, key).await;
        let mut row = loaded?.row;

        let id = topic.id as u64;
        let has_batches = self.decision.lacks(&row.state, id);
        if has_batches && self.decision.commits {
            // After quick moves, or with wrong clocks, the partition table does not lead to the
            // state.
            self.find_newest(&mut row.state).await?;
        }

        if row.state.number() < self.decision.number {
            let orphan = Orphan::of(&row.state, self.producer, self.stored_topic, self.partition);
            report_dropped(self.server, orphan.filter(|_| row.state.topic == id)).await;
            row.state.transaction = Some(Staging {
                number: self.decision.number,
                is_lost: has_batches,
                ..Staging::default()
            });
        }
        Ok(row)
    }

    /// Replaces a state if any broker group has a newer one.
    pub(super) async fn find_newest(&self, state: &mut State) -> Result<(), Refusal> {
        for group in self.server.topics.loader.groups().await?.into_keys() {
            let other = self.row_on(&group).await?.state;
            if (other.number(), other.serial) > (state.number(), state.serial) {
                state.take_over(other);
            }
        }
        Ok(())
    }

    /// Reads prepared batches from the broker group that has the piece `first`, if it still exists.
    async fn read(
        &self,
        key: &str,
        staging: &Staging,
        first: u32,
        takes_bodies: bool,
    ) -> Result<Option<Response>, Refusal> {
        let Some((group, end)) = staging.source(first) else { return Ok(None) };
        let read =
            Read { key: key.to_owned(), number: staging.number, pieces: first..end, takes_bodies };
        let response = Response::read(&self.server.backend, group, &read).await;
        if_group_exists(self.server, group, response).await
    }

    pub(super) async fn has_piece(
        &self,
        key: &str,
        staging: &Staging,
        index: u32,
    ) -> Result<bool, Refusal> {
        if !staging.is_prepared {
            return Ok(migration::piece(self.server, key, staging, index).await?.is_some());
        }
        let Some(response) = self.read(key, staging, index, false).await? else { return Ok(false) };
        Ok(!response.batches()?.is_empty())
    }

    /// Deletes the batches on a broker group that no longer has the partition.
    pub(super) async fn discard(&self, group: &str) -> Result<(), AppendError> {
        let slot = &self.slot(group);
        let writer = Writer { backend: &self.server.backend, slot, guard: None };
        let mut row = self.row_on(group).await?;
        while row.state.is_pending() && row.state.number() <= self.decision.number {
            let staging = row.state.transaction.get_or_insert_default();
            staging.is_lost |= staging.copied < staging.count;
            staging.copied = staging.count;
            staging.is_closed = true;
            delete(writer, &mut row).await?;
        }
        Ok(())
    }

    pub(super) async fn row_on(&self, group: &str) -> Result<Row, Failed> {
        let elsewhere = Queue { topic: self.stored_topic.to_owned(), broker: String::new(), id: 0 };
        Box::pin(self.server.producer_states.read(group, &self.slot(group).key, &elsewhere)).await
    }

    pub(super) fn slot(&self, group: &str) -> StateSlot {
        producers::slot(self.producer, self.stored_topic, self.partition, group)
    }
}

/// Stores a state that has no batch left to copy, and deletes pieces.
async fn delete(writer: Writer<'_>, row: &mut Row) -> Result<(), AppendError> {
    if row.state.staged.is_some() {
        writer.save(row).await
    } else {
        migration::write(writer, row, Vec::new()).await
    }
}
