//! Ends a decided transaction in one partition. Each append also advances a cursor in the
//! producer's state, so any proxy can continue, and none can repeat a batch.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use backend::Failed;
use backend::append::{AppendError, CopyEntry, GroupEntry};
use bytes::Bytes;
use coordinator::transactions::Orphan;
use kafka_core::batches::{BATCH_BYTES_MAX, Converted, INLINE_BYTES_MAX, convert};
use kafka_core::context::concurrently;
use kafka_core::error::Refusal;
use kafka_core::producers::{self, Decision, Row, Staging, State, StateSlot, StateSource as _};
use kafka_core::topics::Topic;
use kafka_protocol::ResponseError;
use protocol::header::send::ReadKey;
use protocol::kafka::batch::Batch;
use protocol::kafka::{Guard, staged_topic};
use protocol::properties::{self, name};
use protocol::record::Record;
use protocol::reply::ReplyCode;
use remoting::blocking::spawn_blocking;
use worker::Queue;

use super::client::report_dropped;
use super::staging::{append, guard, piece_key};
use crate::server::Server;

/// One append has as many batches as fit into these limits, and at least one.
const STEP_BYTES_MAX: usize = 1 << 20;
const STEP_BATCHES_MAX: usize = 64;
const STEP_TOMBSTONES_MAX: u32 = 256;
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

/// A batch or a piece of one.
pub(super) struct Piece {
    bytes: Bytes,
    /// The address of its producer.
    host: SocketAddr,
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
                (is_lost, Some(sources).filter(|_| !is_replaced && !self.was_recreated))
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
            let Some(mut staging) = row.state.transaction.clone().filter(|_| is_own(&row)) else {
                return Ok(row.state);
            };
            if !row.state.is_pending() {
                let state = row.state.clone();
                server.producers.keep(slot, row);
                return Ok(state);
            }

            let permit = server.commit_steps.acquire().await;
            let mut batches = Vec::new();
            if self.decision.commits && row.state.topic == guard.id {
                let read = self.read(&slot.key, &mut staging, batches_max).await?;
                let is_small = read.len() * staging.largest <= INLINE_BYTES_MAX;
                let topic = topic.clone();
                let partition = self.partition;
                let work = move || decode(read, &topic, partition);
                batches = if is_small {
                    work()?
                } else {
                    spawn_blocking(work).await.map_err(Refusal::unavailable)??
                };
            } else {
                staging.copied = staging.count;
            }

            staging.commits.get_or_insert(self.decision.commits);
            row.state.transaction = Some(Staging { is_closed: true, ..staging });
            row.state.serial += 1;
            row.state.moved = None;

            let copies =
                Vec::from_iter(batches.iter().flat_map(|(batch, host)| batch.copies(*host, queue)));
            match self.write(&slot, Some(&guard), &mut row, copies).await {
                Ok(()) => cached = Some(row),
                Err(AppendError::Conflict(_)) => {}
                Err(AppendError::Failed(failed)) if failed.has_code(ReplyCode::SystemBusy) => {
                    drop((permit, batches));
                    tokio::time::sleep(BUSY_PAUSE).await;
                }
                // Small log files may not have room for several batches.
                Err(_) if batches.len() > 1 => batches_max = 1,
                Err(error) => return Err(error.into()),
            }
        }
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

    /// Reads the next batches, and advances the cursor. If one is missing, the cursor skips all the
    /// rest.
    async fn read(
        &self,
        key: &str,
        staging: &mut Staging,
        max: usize,
    ) -> Result<Vec<Piece>, Refusal> {
        let step = (STEP_BYTES_MAX / staging.largest.max(1)).clamp(1, max) as u32;
        let mut batches = Vec::new();
        let mut rest = Bytes::new();

        while batches.is_empty() && staging.copied < staging.count {
            let end = staging.count.min(staging.copied + step);
            let shared = &*staging;
            let pieces =
                concurrently(staging.copied..end, |index| self.piece(key, shared, index)).await;
            for piece in pieces {
                let Some(Piece { bytes, host }) = piece? else {
                    staging.is_lost = true;
                    staging.copied = staging.count;
                    return Ok(batches);
                };
                rest = if rest.is_empty() { bytes } else { [rest, bytes].concat().into() };
                if Batch::whole_length(&rest).is_some() {
                    batches.push(Piece { bytes: std::mem::take(&mut rest), host });
                }
            }
            staging.copied = end;
        }
        Ok(batches)
    }

    pub(super) async fn piece(
        &self,
        key: &str,
        staging: &Staging,
        index: u32,
    ) -> Result<Option<Piece>, Refusal> {
        let Some((group, _)) = staging.sources.iter().rfind(|(_, first)| *first <= index) else {
            return Ok(None);
        };

        let request = ReadKey {
            broker_name: Some(group.clone()),
            topic: staged_topic(group),
            key: piece_key(key, index),
        };
        let reply = match self.server.backend.ask(group, &request, Vec::new()).await {
            Ok((_, reply)) => reply,
            Err(failed) if failed.has_code(ReplyCode::TopicNotExist) => return Ok(None),
            Err(failed) => {
                self.server.outages.report(group, &failed);
                let exists =
                    Box::pin(self.server.topics.loader.groups()).await?.contains_key(group);
                return if exists { Err(failed.into()) } else { Ok(None) };
            }
        };

        let found = Bytes::from(reply.body.into_owned());
        let Ok((record, _)) = Record::decode(&found) else { return Ok(None) };
        let number = properties::get_str(record.properties, name::TAGS)
            .and_then(|tag| tag.parse::<u64>().ok());
        // A piece with another number belongs to another transaction.
        let is_own = number == Some(self.decision.number);
        Ok(is_own.then(|| Piece { bytes: found.slice_ref(record.body), host: record.born_host }))
    }

    /// Deletes the batches on a broker group that no longer has the partition.
    pub(super) async fn discard(&self, group: &str) -> Result<(), AppendError> {
        let mut row = self.row_on(group).await?;
        while row.state.is_pending() && row.state.number() <= self.decision.number {
            let staging = row.state.transaction.get_or_insert_default();
            staging.is_lost |= staging.copied < staging.count;
            staging.copied = staging.count;
            staging.is_closed = true;
            self.write(&self.slot(group), None, &mut row, Vec::new()).await?;
        }
        Ok(())
    }

    /// Stores records with the state. Once all batches are copied, it also deletes some of them.
    async fn write(
        &self,
        slot: &StateSlot,
        guard: Option<&Guard>,
        row: &mut Row,
        records: Vec<CopyEntry<'_>>,
    ) -> Result<(), AppendError> {
        let topic = staged_topic(&slot.group);
        let end = row.state.pieces;
        let has_room = |staging: &Staging| records.is_empty() || staging.largest <= STEP_BYTES_MAX;
        let can_delete = |staging: &Staging| staging.copied == staging.count && has_room(staging);
        if row.state.transaction.as_ref().is_some_and(can_delete) {
            row.state.pieces = end.saturating_sub(STEP_TOMBSTONES_MAX);
        }

        let keys = |index| properties::encode([(name::KEYS, &*piece_key(&slot.key, index))]);
        let keys = Vec::from_iter((row.state.pieces..end).map(keys));
        let mut all: Vec<CopyEntry<'_>> = records;
        all.extend(
            keys.iter().map(|keys| CopyEntry::from(GroupEntry::plain(&topic, -1, &[], keys))),
        );
        row.offset = append(self.server, slot, guard, row, &all).await?;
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

fn decode(
    batches: Vec<Piece>,
    topic: &Topic,
    partition: i32,
) -> Result<Vec<(Converted, SocketAddr)>, Refusal> {
    let mut all = Vec::new();
    for Piece { mut bytes, host } in batches {
        let batch = Batch::split(&mut bytes)?.ok_or(kafka_wire::Error::Malformed)?;
        let records = batch.records_within(BATCH_BYTES_MAX)?;
        all.push((convert(records, topic, partition, usize::MAX)?, host));
    }
    Ok(all)
}
